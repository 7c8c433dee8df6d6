//! Tests which handshakes a server sees, and that no session hides a replaced certificate.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use model::Reason;
use rustls::HandshakeKind::{self, Full, FullWithHelloRetryRequest};
use rustls::crypto::ring::kx_group;
use rustls::version::{TLS12, TLS13};
use rustls::{ServerConfig, SupportedProtocolVersion};
use testkit::fixtures::{Authority, Identity, accept_tls, respond_ok, serve, serve_tls};

use super::secure::https;
use crate::tests::servers::{Target, assert_failed, assert_passed, trusting};
use crate::{Probe, Shared};

const DAY: Duration = Duration::from_hours(24);

type Handshakes = Arc<Mutex<Vec<HandshakeKind>>>;

fn target(address: SocketAddr, authority: &Authority) -> Target {
    let http = https(address, trusting(authority));
    Target::of(Probe::Http(Box::new(http)), Shared::new())
}

fn recording(config: ServerConfig) -> (SocketAddr, Handshakes) {
    let handshakes = Handshakes::default();
    let recorded = Arc::clone(&handshakes);

    let address = serve_tls(config, move |mut stream| {
        stream.conn.complete_io(&mut stream.sock).unwrap();
        recorded
            .lock()
            .unwrap()
            .extend(stream.conn.handshake_kind());
        respond_ok(stream);
    });
    (address, handshakes)
}

/// An address whose connections alternate between two certificates. Each server can resume the
/// other's sessions, as behind a load balancer or after a reload.
fn alternating(
    identities: [&Identity; 2],
    version: &'static SupportedProtocolVersion,
) -> SocketAddr {
    let mut configs = identities.map(|identity| identity.config_with(&[version], None));
    configs[1].session_storage = Arc::clone(&configs[0].session_storage);

    let served = AtomicUsize::new(0);
    serve(move |stream| {
        let turn = served.fetch_add(1, Ordering::SeqCst);
        respond_ok(accept_tls(&configs[turn % 2], stream));
    })
}

#[test]
fn a_server_that_offers_only_x25519_needs_no_further_round_trip() {
    let authority = Authority::default();
    let config = authority.leaf(|_| {}).config_with_group(kx_group::X25519);
    let (address, handshakes) = recording(config);

    assert_passed(&target(address, &authority).check());

    assert_eq!(*handshakes.lock().unwrap(), [Full]);
}

#[test]
fn a_server_that_offers_another_group_can_ask_for_it() {
    for group in [kx_group::SECP256R1, kx_group::SECP384R1] {
        let authority = Authority::default();
        let (address, handshakes) = recording(authority.leaf(|_| {}).config_with_group(group));

        assert_passed(&target(address, &authority).check());

        assert_eq!(*handshakes.lock().unwrap(), [FullWithHelloRetryRequest]);
    }
}

#[test]
fn a_wrong_certificate_fails_the_next_check() {
    for version in [&TLS12, &TLS13] {
        let authority = Authority::default();
        let right = authority.leaf(|_| {});
        let wrong = authority.issue("other.test");
        let target = target(alternating([&right, &wrong], version), &authority);

        for _ in 0..2 {
            assert_passed(&target.check());
            assert_failed(&target.check(), Reason::CertWrongHost, "other.test");
        }
    }
}

#[test]
fn each_check_reports_the_expiry_of_the_server_that_it_has_reached() {
    let now = SystemTime::now();
    for version in [&TLS12, &TLS13] {
        let authority = Authority::default();
        let [soon, late] = [5, 50]
            .map(|days| authority.leaf(|params| params.not_after = (now + days * DAY).into()));
        let target = target(alternating([&soon, &late], version), &authority);

        let expiries = [(); 4].map(|()| target.check().cert_expiry.unwrap());

        assert!(expiries[0] < expiries[1], "{version:?}");
        assert_eq!(expiries[..2], expiries[2..], "{version:?}");
    }
}
