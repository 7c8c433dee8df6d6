//! Pings to loopback addresses. The unit tests of `Pinger` cover lost packets.

use std::time::Duration;

use health::Finding;

use super::Icmp;
use crate::Probe;
use crate::tests::servers::run_probe;

#[test]
fn loopback_replies_over_ipv4_and_ipv6() {
    if !testkit::enter_network() {
        return;
    }
    for (address, packets) in [("127.0.0.1", 1), ("localhost", 5), ("::1", 1)] {
        let mut icmp = Icmp::ping(address);
        (icmp.packets, icmp.max_loss) = (packets, 20);
        let outcome = run_probe(Probe::Icmp(Box::new(icmp)), Duration::from_millis(500));
        assert_eq!(outcome.finding, Finding::Passed, "{address}: {outcome:?}");
        assert!(outcome.address.is_some_and(|ip| ip.is_loopback()));
    }
}
