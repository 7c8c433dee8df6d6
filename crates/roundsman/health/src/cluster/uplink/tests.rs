//! What a node sends to servers while nothing fails, and what name servers prove in networks that the
//! simulator lacks. `sim/tests/scenarios/paths.rs` tests the rule itself.

use super::*;

/// Runs for an hour, in which every server accepts connections. Returns the connections to each server.
fn connections(uplink: &mut Uplink, glances: bool) -> Vec<(Arc<str>, usize)> {
    let mut counts = BTreeMap::new();
    for second in 0..3_600 {
        let now = Time::ZERO + Duration::from_secs(second);
        uplink.handle(now, Input::Peers(Vec::new()));
        if glances && second % 60 == 0 {
            uplink.handle(now, Input::Glance);
        }
        while let Some(output) = uplink.poll() {
            if let Output::Contact(Contact::Server(server, is_ipv6), _) = output {
                *counts.entry(Arc::clone(&server.address)).or_default() += 1;
                let address = if is_ipv6 { "2001:db8::1" } else { "198.18.0.1" };
                let contact = Contact::Server(server, is_ipv6);
                uplink.handle(
                    now,
                    Input::Contacted(contact, address.parse().ok(), Connection::Prompt),
                );
            }
        }
    }
    counts.into_iter().collect()
}

#[test]
fn a_server_of_node_uplink_gets_at_most_120_connections_in_a_quiet_hour() {
    let mut uplink = Uplink::default();
    uplink.handle(Time::ZERO, Input::Configured(vec!["anchor:443".into()]));
    let counts = connections(&mut uplink, true);
    assert!(matches!(counts[..], [(_, 60..=120)]), "{counts:?}");
}

#[test]
fn a_sink_is_tested_only_at_the_start_while_nothing_fails() {
    let mut uplink = Uplink::default();
    let sinks = vec![("chat".into(), "chat:443".into())];
    uplink.handle(Time::ZERO, Input::Sinks(sinks));
    let counts = connections(&mut uplink, false);
    assert!(matches!(counts[..], [(_, 2..=12)]), "{counts:?}");
}

const LAN: [&str; 2] = ["192.168.1.20", "192.168.1.21"];
const VPN: [&str; 2] = ["10.8.0.20", "10.8.0.21"];
const INTERNET: [&str; 2] = ["198.18.1.1", "198.18.2.1"];

fn link(address: &str, name_servers: &[&str]) -> Subnet {
    Subnet {
        address: address.parse().unwrap(),
        length: 24,
        distance: Distance::Link,
        name_servers: name_servers.iter().map(|it| it.parse().unwrap()).collect(),
    }
}

fn with_links(subnets: Vec<Subnet>) -> Uplink {
    let mut uplink = Uplink::default();
    uplink.handle(Time::ZERO, Input::Subnets(subnets));
    uplink
}

/// Answers all tests. Only the servers at the addresses in `responding` respond.
fn answer(uplink: &mut Uplink, now: Time, responding: &[&str]) {
    while let Some(output) = uplink.poll() {
        let Output::Contact(contact, _) = output else {
            continue;
        };
        let host = match &contact {
            Contact::Server(server, false) => server.address.split(':').next(),
            _ => None,
        };
        let result = if host.is_some_and(|it| responding.contains(&it)) {
            Connection::Prompt
        } else {
            Connection::Failed("".into())
        };
        let address = host.and_then(|it| it.parse().ok());
        uplink.handle(now, Input::Contacted(contact, address, result));
    }
}

/// Lets the targets at these addresses time out three times, and returns whether the last timeout counts.
fn are_down(uplink: &mut Uplink, targets: &[&str], responding: &[&str]) -> bool {
    let mut proof = Proof::Pending;
    for second in [10, 20, 30] {
        let started = Time::ZERO + Duration::from_secs(second);
        let now = started + Duration::from_secs(2);
        for (address, slot) in targets.iter().zip(0..) {
            let attempt = Attempt {
                slot: Slot(slot),
                route: uplink.locate(address.parse().unwrap()),
                symptom: Symptom::Silence,
                state: State::Up,
                started,
                since: started,
            };
            uplink.evaluate(now, &attempt, &mut 0);
            uplink.handle(now, Input::TestRequested(None, false));
            answer(uplink, now, responding);
            proof = uplink.evaluate(now, &attempt, &mut 0);
        }
    }
    assert!(matches!(proof, Proof::Given | Proof::Missing), "{proof:?}");
    proof == Proof::Given
}

#[test]
fn a_name_server_proves_only_the_way_to_itself() {
    for (node, name_server, targets, is_proof) in [
        ("192.168.1.9", "192.168.1.1", LAN, true),
        ("192.168.1.9", "192.168.1.1", VPN, false),
        ("192.168.1.9", "192.168.1.1", INTERNET, false),
        ("192.168.1.9", "198.18.0.53", LAN, true),
        ("192.168.1.9", "198.18.0.53", VPN, false),
        ("192.168.1.9", "198.18.0.53", INTERNET, true),
        ("192.168.1.9", "127.0.0.53", LAN, false),
        ("172.17.0.2", "192.168.1.1", LAN, true),
        ("172.17.0.2", "192.168.1.1", VPN, false),
        ("172.17.0.2", "172.17.0.1", LAN, false),
    ] {
        let uplink = || with_links(vec![link(node, &[name_server])]);
        let case = format!("{node} {name_server} {targets:?}");
        assert_eq!(
            are_down(&mut uplink(), &targets, &[name_server]),
            is_proof,
            "{case}"
        );
        assert!(!are_down(&mut uplink(), &targets, &[]), "{case}");
    }
}

#[test]
fn a_name_server_in_a_container_of_an_unplugged_node_proves_nothing() {
    let bridge = link("172.17.0.1", &["172.17.0.2"]);
    let mut uplink = with_links(vec![link("192.168.1.9", &[]), bridge]);
    assert!(!are_down(&mut uplink, &LAN, &["172.17.0.2"]));
}

#[test]
fn a_silent_name_server_excuses_no_timeout() {
    let mut uplink = with_links(vec![link("192.168.1.9", &["192.168.1.2"])]);
    assert!(are_down(&mut uplink, &LAN[..1], &[]));
}

#[test]
fn node_uplink_overrides_a_name_server() {
    for (anchor, targets) in [("192.168.1.2", LAN), ("198.18.0.2", INTERNET)] {
        let mut uplink = with_links(vec![link("192.168.1.9", &["198.18.0.53"])]);
        uplink.handle(
            Time::ZERO,
            Input::Configured(vec![format!("{anchor}:443").into()]),
        );
        answer(&mut uplink, Time::ZERO, &[anchor]);
        assert!(
            !are_down(&mut uplink, &targets, &["198.18.0.53"]),
            "{anchor}"
        );
    }
}

#[test]
fn a_name_server_is_not_tested_while_nothing_fails() {
    let mut uplink = with_links(vec![link("192.168.1.9", &["192.168.1.1"])]);
    assert_eq!(connections(&mut uplink, true), []);
}

#[test]
fn all_targets_of_a_silent_network_name_it() {
    let mut uplink = Uplink::default();
    assert!(!are_down(&mut uplink, &VPN, &[]));
    for slot in [Slot(0), Slot(1)] {
        let loss = uplink.describe_loss(slot, Some(PRIVATE));
        assert_eq!(loss.reason.description(), "network unreachable");
        assert_eq!(loss.detail.as_deref(), Some("no response from 10.8.0.0/24"));
    }
}

#[test]
fn the_network_of_node_uplink_is_the_uplink_even_if_it_was_lost_before_the_first_test() {
    let mut uplink = Uplink::default();
    uplink.handle(Time::ZERO, Input::Configured(vec!["10.8.0.1:443".into()]));
    assert!(!are_down(&mut uplink, &VPN, &[]));
    let loss = uplink.describe_loss(Slot(0), Some(PRIVATE));
    assert_eq!(loss.reason.description(), "no uplink");
}

#[test]
fn a_sink_gets_no_outdated_alerts_if_the_uplink_returns_during_its_test() {
    let sink = Server::from("198.18.0.2:443");
    let mut uplink = Uplink::default();
    let sinks = vec![("chat".into(), sink.clone())];
    uplink.handle(Time::ZERO, Input::Sinks(sinks));
    answer(&mut uplink, Time::ZERO, &["198.18.0.2"]);
    assert!(!are_down(&mut uplink, &INTERNET, &[]));

    let now = Time::ZERO + Duration::from_secs(60);
    uplink.handle(now, Input::Tick);
    for result in [Connection::Slow, Connection::Prompt, Connection::Slow] {
        let contact = Contact::Server(sink.clone(), false);
        let address = "198.18.0.2".parse().ok();
        uplink.handle(now, Input::Contacted(contact, address, result));
    }
    assert!(uplink.avoided(now).unreachable.contains_key(&sink));
    let later = now + Duration::from_secs(60);
    assert!(uplink.avoided(later).unreachable.is_empty());
}
