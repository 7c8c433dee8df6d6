//! DNS checks against servers that respond, refuse, stall or send garbage.

use std::net::UdpSocket;
use std::time::Duration;

use model::{Outcome, Phase, Reason};
use net::resolver::fake::FakeDns;
use testkit::fixtures::{closed_port, serve};

use crate::tests::servers::{Target, assert_failed, assert_passed, reason};

fn query(server: &str, name: &str, keys: &str) -> Outcome {
    let target = Target::new(&format!(
        "dns: {{ name: {name}, server: '{server}', {keys} }}"
    ));
    target.check_within(Duration::from_millis(600))
}

#[test]
fn records_are_compared_with_what_is_expected() {
    let net = FakeDns::with_records(&[("shop.test.", &["10.0.0.1", "10.0.0.2"])]);
    let at = &*net.server();
    let check = |keys: &str| query(at, "shop.test", keys);
    assert_passed(&check(""));
    assert_passed(&check("transport: tcp"));
    assert_passed(&check(r"expect: { matches: '^10\.0\.0\.2$' }"));
    let both = "expect: { records: [10.0.0.2, 10.0.0.1] }";
    assert_passed(&query(at, "shop.test.", both));
    for (expect, detail) in [
        (
            "records: 10.0.0.1",
            "expected only 10.0.0.1, found 10.0.0.1, 10.0.0.2",
        ),
        ("records: 10.0.0.9", "expected 10.0.0.9, found"),
        (
            r"not_matches: '^10\.'",
            r"unexpected match of ^10\. in 10.0.0.1",
        ),
        ("absent: true", "found 10.0.0.1"),
        ("code: NXDOMAIN", "shop.test"),
    ] {
        let outcome = check(&format!("expect: {{ {expect} }}"));
        assert_failed(&outcome, Reason::Unexpected, detail);
    }
    assert_failed(&check("type: AAAA"), Reason::NameNotFound, "no AAAA record");
}

#[test]
fn absent_passes_for_a_missing_name() {
    let net = FakeDns::with_records(&[("shop.test.", &["10.0.0.1"])]);
    let at = &*net.server();
    let missing = |keys| query(at, "nobody.test", keys);
    assert_failed(&missing(""), Reason::NameNotFound, "nobody.test");
    assert_passed(&missing("expect: { absent: true }"));
    assert_passed(&missing("expect: { code: NXDOMAIN }"));
    let other_type = "type: AAAA, expect: { absent: true }";
    assert_passed(&query(at, "shop.test", other_type));
}

#[test]
fn servers_that_misbehave_fail_the_check_in_time() {
    let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
    let at = silent.local_addr().unwrap().to_string();
    let timeout = Reason::Timeout(Phase::Processing);
    assert_failed(&query(&at, "shop.test", ""), timeout, "");
    let responder = std::thread::spawn(move || {
        // A response to another query, and bytes that are not a DNS message.
        let (length, peer) = silent.recv_from(&mut [0; 512]).unwrap();
        silent.send_to(&vec![0xFF; length], peer).unwrap();
        silent.send_to(b"hello", peer).unwrap();
        silent
    });
    assert_failed(&query(&at, "shop.test", ""), timeout, "");
    drop(responder.join().unwrap());
    let by_tcp = "transport: tcp";
    let closes = serve(drop).to_string();
    let closed = query(&closes, "shop.test", by_tcp);
    let found = reason(&closed);
    assert!(
        matches!(found, Reason::ClosedEarly | Reason::Reset),
        "{closed:?}"
    );
    let refused = query(&closed_port().to_string(), "shop.test", by_tcp);
    assert_failed(&refused, Reason::Refused, "");
}
