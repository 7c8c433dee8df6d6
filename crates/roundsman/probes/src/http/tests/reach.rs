//! Names with several addresses, some of which fail.

use std::time::Duration;

use model::{CheckResult, Reason};
use net::resolver::fake::FakeDns;
use testkit::fixtures::{ok, respond_ok, respond_with, serve_at};

use crate::http::Http;
use crate::tests::servers::{assert_failed, parsed, run_http, run_resolving};

/// Checks `shop.test` on a port that is open only at `served`.
fn check(addresses: &[&str], served: &str) -> model::Outcome {
    let port = serve_at(&format!("{served}:0"), respond_ok).port();
    let probe = parsed(&format!("http: http://shop.test:{port}/"));
    run_resolving(probe, "shop.test.", addresses, Duration::from_secs(5))
}

#[test]
fn the_next_address_is_tried_after_a_refusal() {
    let outcome = check(&["127.0.0.2", "127.0.0.3"], "127.0.0.3");
    assert_eq!(outcome.result, CheckResult::Passed, "{outcome:?}");
    assert_eq!(outcome.address, "127.0.0.3".parse().ok());
    let detail = outcome.detail.expect("it says who did not answer");
    assert!(detail.starts_with("refused: 127.0.0.2:"), "{detail}");
}

#[test]
fn the_other_family_is_tried_too() {
    let outcome = check(&["127.0.0.2", "::1"], "[::1]");
    assert_eq!(outcome.result, CheckResult::Passed, "{outcome:?}");
}

#[test]
fn every_refusing_address_is_reported() {
    let outcome = check(&["127.0.0.2", "127.0.0.3"], "127.0.0.4");
    assert_failed(&outcome, Reason::Refused, "127.0.0.2:");
    assert_failed(&outcome, Reason::Refused, "; refused: 127.0.0.3:");
}

#[test]
fn a_target_may_have_a_name_server_of_its_own() {
    let address = respond_with(ok("hi"));
    let net = FakeDns::with_records(&[("inner.test.", &["127.0.0.1"])]);
    let mut http = Http::get(&format!("http://inner.test:{}/", address.port()));
    for way in ["", "tcp://"] {
        http.resolver = Some(format!("{way}{}", net.server()).into());
        let outcome = run_http(http.clone());
        assert_eq!(outcome.result, CheckResult::Passed, "{outcome:?}");
    }
}
