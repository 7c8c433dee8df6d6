//! Pings to loopback addresses. The unit tests of `Pinger` cover lost packets.

use std::time::Duration;

use model::CheckResult;
use net::resolver::fake::FakeDns;

use super::Icmp;
use crate::tests::servers::{prepared, run_prepared, run_probe};
use crate::{Probe, Shared};

#[test]
fn loopback_replies_over_ipv4_and_ipv6() {
    if !testkit::enter_network() {
        return;
    }
    for (address, packets) in [("127.0.0.1", 1), ("localhost", 5), ("::1", 1)] {
        let mut icmp = Icmp::ping(address);
        (icmp.packets, icmp.max_loss) = (packets, 20);
        let outcome = run_probe(Probe::Icmp(Box::new(icmp)), Duration::from_millis(500));
        assert_eq!(
            outcome.result,
            CheckResult::Passed,
            "{address}: {outcome:?}"
        );
        assert!(outcome.address.is_some_and(|ip| ip.is_loopback()));
    }
}

#[test]
fn the_next_address_is_tried_if_one_has_no_route_or_is_silent() {
    if !testkit::enter_network() {
        return;
    }
    // Only this namespace is affected.
    std::fs::write("/proc/sys/net/ipv4/icmp_echo_ignore_all", "1").unwrap();
    for (first, seconds) in [("192.0.2.1", 10), ("127.0.0.2", 3)] {
        let dns = FakeDns::with_records(&[("router.test.", &[first, "::1"])]);
        let shared = Shared {
            names: dns.names(),
            ..Shared::new()
        };
        let prepared = prepared(Probe::Icmp(Icmp::ping("router.test").into()), &shared).unwrap();
        let outcome = run_prepared(&prepared, &shared, Duration::from_secs(seconds));
        assert_eq!(outcome.result, CheckResult::Passed, "{outcome:?}");
        assert_eq!(outcome.address, "::1".parse().ok());
        assert!(outcome.detail.unwrap().contains(first));
    }
}
