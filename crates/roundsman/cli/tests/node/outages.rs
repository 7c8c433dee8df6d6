//! Tests alerts for hundreds of outages while five nodes are killed, stalled, partitioned or
//! restarted in turn.

use std::io::Write;
use std::net::SocketAddr;
use std::process::Command;
use std::time::{Duration, Instant};

use testkit::webhook::Webhook;

use crate::alerts::with_hook;
use crate::cluster::Cluster;
use crate::support::process::run;
use crate::support::targets::{Mode, Targets};

/// Blocks a node's traffic except for its outgoing TCP connections. `None` removes the block.
fn partition(node: Option<SocketAddr>) {
    let mut rules = "table inet cut; delete table inet cut;".to_owned();
    if let Some(port) = node.map(|node| node.port()) {
        rules += &format!(
            "table inet cut {{ chain in {{ type filter hook input priority 0; \
             udp sport {port} drop; udp dport {port} drop; tcp dport {port} drop; }}; }}"
        );
    }
    run(Command::new("nft").arg(rules)).success();
}

#[test]
#[ignore = "a quarter of an hour; part of the campaign"]
fn two_hundred_outages_are_notified_within_seconds() {
    if !testkit::enter_network() {
        return;
    }
    let (targets, (webhook, hook)) = (Targets::start(), Webhook::start());
    // Each target fails only once, because three outages in ten minutes count as flapping.
    let mut cluster = Cluster::converged(5, &with_hook(&targets, 300, hook));
    let outages = std::env::var("ROUNDSMAN_OUTAGES").ok();
    let outages = outages.and_then(|text| text.parse().ok()).unwrap_or(200);
    let mut took = Vec::new();
    for n in 0..outages {
        let at = n / 2 % 5;
        match n % 10 {
            1 => {
                cluster.nodes[at].stop();
                cluster.nodes[at].spawn();
            }
            3 => partition(Some(cluster.addresses[at])),
            5 => cluster.nodes[at].signal("STOP"),
            8 => {
                cluster.nodes[at].kill();
                cluster.nodes[at].spawn();
            }
            _ => {}
        }
        let name = format!("t{n}");
        targets.set(n, Mode::Status503);
        let began = Instant::now();
        let watch = &cluster.nodes[(at + 1) % 5];
        watch.wait("the outage is notified", || webhook.outages(&name).0 > 0);
        took.push(began.elapsed());
        targets.set(n, Mode::Up);
        watch.wait("its recovery is notified", || webhook.outages(&name).1 > 0);
        match n % 10 {
            3 => partition(None),
            5 => cluster.nodes[at].signal("CONT"),
            _ => {}
        }
        std::thread::sleep(Duration::from_millis(200));
    }
    took.sort();
    let incidents = webhook.incidents();
    let is_doubled = |(begins, ends): &(u32, u32)| *begins > 1 || *ends > 1;
    let doubled: Vec<_> = incidents
        .iter()
        .filter(|(_, counts)| is_doubled(counts))
        .collect();
    let summary = format!(
        "{outages} outages, from failure to notification: median {:?}, 90th percentile {:?}, worst {:?}; doubled {}: {doubled:?}",
        took[took.len() / 2],
        took[took.len() * 9 / 10],
        took[took.len() - 1],
        doubled.len()
    );
    writeln!(std::io::stderr(), "{summary}").expect("a line fits");
    assert!(doubled.len() <= 4, "{summary}");
    assert!(took[took.len() - 1] < Duration::from_secs(60), "{summary}");
}
