//! Pings to loopback addresses. The unit tests of `Pinger` cover lost packets.

use std::io::Read;
use std::time::Duration;

use model::{CheckResult, InconclusiveReason};
use socket2::{Domain, Protocol, Socket, Type};

use super::Icmp;
use crate::Probe;
use crate::tests::servers::{Target, parsed, run_probe, run_resolving};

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
        let (probe, timeout) = (parsed("icmp: router.test"), Duration::from_secs(seconds));
        let outcome = run_resolving(probe, "router.test.", &[first, "::1"], timeout);
        assert_eq!(outcome.result, CheckResult::Passed, "{outcome:?}");
        assert_eq!(outcome.address, "::1".parse().ok());
        assert!(outcome.detail.unwrap().contains(first));
    }
}

#[test]
fn requests_have_the_configured_source_address_and_ttl() {
    if !testkit::enter_network() {
        return;
    }
    let mut observer = Socket::new(Domain::IPV4, Type::RAW, Some(Protocol::ICMPV4)).unwrap();
    let limit = Some(Duration::from_secs(20));
    observer.set_read_timeout(limit).unwrap();
    let outcome = Target::new("icmp: { address: 127.0.0.1, source: 127.0.0.9, ttl: 7 }").check();
    assert_eq!(outcome.result, CheckResult::Passed, "{outcome:?}");
    let mut packet = [0; 128];
    assert!(observer.read(&mut packet).unwrap() > 20);
    let (ttl, source, kind) = (packet[8], &packet[12..16], packet[20]);
    assert_eq!((kind, ttl, source), (8, 7, &[127, 0, 0, 9][..]));

    let outcome = Target::new("icmp: { address: 127.0.0.1, source: 192.0.2.7 }").check();
    let unable = CheckResult::Inconclusive(InconclusiveReason::Unable);
    assert_eq!(outcome.result, unable, "{outcome:?}");
    assert!(outcome.detail.unwrap().contains("192.0.2.7 is not"));
}
