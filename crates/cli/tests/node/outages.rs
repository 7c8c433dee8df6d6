//! Tests alerts for hundreds of outages while five nodes are killed, stalled, partitioned or
//! restarted in turn.

use std::io::Write;
use std::net::SocketAddr;
use std::process::Command;
use std::time::{Duration, Instant};

use crate::alerts::{Judge, with_hook};
use crate::cluster::Fleet;
use crate::server::{Mode, Targets};

/// Blocks a node's traffic except for its outgoing TCP connections. `None` removes the block.
fn cut(node: Option<SocketAddr>) {
    let mut rules = "table inet cut; delete table inet cut;".to_owned();
    if let Some(port) = node.map(|node| node.port()) {
        rules += &format!(
            "table inet cut {{ chain in {{ type filter hook input priority 0; \
             udp sport {port} drop; udp dport {port} drop; tcp dport {port} drop; }}; }}"
        );
    }
    let done = Command::new("nft").arg(rules).status();
    assert!(done.expect("nft runs").success());
}

#[test]
#[ignore = "a quarter of an hour; part of the campaign"]
fn two_hundred_outages_are_told_within_seconds() {
    if !testkit::enter_network() {
        return;
    }
    let (targets, (judge, hook)) = (Targets::start(), Judge::start());
    // Each target fails only once, because three outages in ten minutes count as flapping.
    let mut fleet = Fleet::start(5, &with_hook(&targets, 300, hook));
    fleet.wait_until("all answer alike", |fleet| fleet.agrees());
    let outages = std::env::var("ROUNDSMAN_OUTAGES").ok();
    let outages = outages.and_then(|text| text.parse().ok()).unwrap_or(200);
    let mut took = Vec::new();
    for n in 0..outages {
        let at = n as usize / 2 % 5;
        match n % 10 {
            1 => {
                fleet.nodes[at].signal("TERM");
                fleet.nodes[at].wait_end();
                fleet.nodes[at].spawn();
            }
            3 => cut(Some(fleet.addresses[at])),
            5 => fleet.nodes[at].signal("STOP"),
            8 => {
                fleet.nodes[at].kill();
                fleet.nodes[at].spawn();
            }
            _ => {}
        }
        let name = format!("t{n}");
        targets.set(n, Mode::Status503);
        let began = Instant::now();
        let watch = &fleet.nodes[(at + 1) % 5];
        watch.wait("the outage is told", || judge.of(&name).0 > 0);
        took.push(began.elapsed());
        targets.set(n, Mode::Up);
        watch.wait("its end is told", || judge.of(&name).1 > 0);
        match n % 10 {
            3 => cut(None),
            5 => fleet.nodes[at].signal("CONT"),
            _ => {}
        }
        std::thread::sleep(Duration::from_millis(200));
    }
    took.sort();
    let heard = judge.heard.lock().expect("nobody panics here").clone();
    let is_doubled = |(begins, ends): &(u32, u32)| *begins > 1 || *ends > 1;
    let doubled: Vec<_> = heard
        .iter()
        .filter(|(_, counts)| is_doubled(counts))
        .collect();
    let figures = format!(
        "{outages} outages, from failing to told: median {:?}, ninth tenth {:?}, worst {:?}; doubled {}: {doubled:?}",
        took[took.len() / 2],
        took[took.len() * 9 / 10],
        took[took.len() - 1],
        doubled.len()
    );
    writeln!(std::io::stderr(), "{figures}").expect("a line fits");
    assert!(doubled.len() <= 4, "{figures}");
}
