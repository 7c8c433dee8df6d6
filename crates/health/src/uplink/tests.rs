//! What a node sends to servers while nothing fails. `sim/tests/scenarios/paths.rs` tests the rule itself.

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
