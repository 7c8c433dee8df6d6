//! DNS checks against servers that respond, refuse, stall or send garbage.

use std::net::UdpSocket;
use std::time::Duration;

use model::{Outcome, Phase, Reason};
use net::resolver::fake::FakeDns;

use super::{Dns, Transport};
use crate::Probe;
use crate::tests::servers::{assert_failed, assert_passed, closed_port, run_probe, serve};

fn query(server: &str, name: &str, change: impl FnOnce(&mut Dns)) -> Outcome {
    let mut dns = Dns::query(name);
    dns.server = Some(server.into());
    change(&mut dns);
    run_probe(Probe::Dns(Box::new(dns)), Duration::from_millis(600))
}

#[test]
fn records_are_compared_with_what_is_expected() {
    let net = FakeDns::with_records(&[("shop.test.", &["10.0.0.1", "10.0.0.2"])]);
    let at = &*net.server();
    let found = |change: fn(&mut Dns)| query(at, "shop.test", change);
    let list = |texts: &[&str]| texts.iter().map(|&text| text.into()).collect::<Box<[_]>>();
    assert_passed(&found(|_| {}));
    assert_passed(&found(|dns| dns.transport = Transport::Tcp));
    assert_passed(&found(|dns| {
        dns.matches = ["^10\\.0\\.0\\.2$".into()].into()
    }));
    let both = query(at, "shop.test.", |dns| {
        dns.records = list(&["10.0.0.2", "10.0.0.1"])
    });
    assert_passed(&both);
    let one = query(at, "shop.test", |dns| dns.records = list(&["10.0.0.1"]));
    assert_failed(
        &one,
        Reason::Unexpected,
        "expected only 10.0.0.1, found 10.0.0.1, 10.0.0.2",
    );
    let other = query(at, "shop.test", |dns| dns.records = list(&["10.0.0.9"]));
    assert_failed(&other, Reason::Unexpected, "expected 10.0.0.9, found");
    let bad = found(|dns| dns.not_matches = ["^10\\.".into()].into());
    assert_failed(
        &bad,
        Reason::Unexpected,
        "unexpected match of ^10\\. in 10.0.0.1",
    );
    assert_failed(
        &found(|dns| dns.absent = true),
        Reason::Unexpected,
        "found 10.0.0.1",
    );
    assert_failed(
        &found(|dns| dns.kind = "AAAA".into()),
        Reason::NameNotFound,
        "no AAAA record",
    );
    assert_failed(&found(|dns| dns.code = 3), Reason::Unexpected, "shop.test");
}

#[test]
fn absent_passes_for_a_missing_name() {
    let net = FakeDns::with_records(&[("shop.test.", &["10.0.0.1"])]);
    let at = &*net.server();
    assert_failed(
        &query(at, "nobody.test", |_| {}),
        Reason::NameNotFound,
        "nobody.test",
    );
    assert_passed(&query(at, "nobody.test", |dns| dns.absent = true));
    assert_passed(&query(at, "nobody.test", |dns| dns.code = 3));
    assert_passed(&query(at, "shop.test", |dns| {
        (dns.kind, dns.absent) = ("AAAA".into(), true);
    }));
}

#[test]
fn servers_that_misbehave_fail_the_check_in_time() {
    let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
    let at = silent.local_addr().unwrap().to_string();
    let timeout = Reason::Timeout(Phase::Processing);
    assert_failed(&query(&at, "shop.test", |_| {}), timeout, "");
    let responder = std::thread::spawn(move || {
        // A response to another query, and bytes that are not a DNS message.
        let (length, peer) = silent.recv_from(&mut [0; 512]).unwrap();
        silent.send_to(&vec![0xFF; length], peer).unwrap();
        silent.send_to(b"hello", peer).unwrap();
        silent
    });
    assert_failed(&query(&at, "shop.test", |_| {}), timeout, "");
    drop(responder.join().unwrap());
    let by_tcp = |dns: &mut Dns| dns.transport = Transport::Tcp;
    let closes = serve(drop).to_string();
    let closed = query(&closes, "shop.test", by_tcp);
    let found = crate::tests::servers::reason(&closed);
    assert!(
        matches!(found, Reason::ClosedEarly | Reason::Reset),
        "{closed:?}"
    );
    let refused = query(&closed_port().to_string(), "shop.test", by_tcp);
    assert_failed(&refused, Reason::Refused, "");
}
