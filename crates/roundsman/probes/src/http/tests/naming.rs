//! Tests the name of a certificate that expires soon.

use std::net::SocketAddr;
use std::time::{Duration, SystemTime};

use testkit::fixtures::{Authority, Identity, params, respond_with, response, serve_https};

use crate::tests::servers::Target;

const DAY: Duration = Duration::from_hours(24);

fn expiring(authority: &Authority, days: u32) -> Identity {
    authority.leaf(|params| params.not_after = (SystemTime::now() + days * DAY).into())
}

fn name_of(yaml: &str) -> Option<String> {
    let outcome = Target::new(yaml).check();
    assert!(outcome.cert_expiry.is_some(), "{outcome:?}");
    outcome.asset_name().as_deref().map(str::to_owned)
}

fn target(address: SocketAddr, root: &Authority, tls: &str) -> String {
    let file = root.file.path();
    format!("http: {{ url: 'https://{address}/', tls: {{ ca_file: '{file}', {tls} }} }}")
}

#[test]
fn only_a_certificate_that_can_cause_a_warning_is_named() {
    let root = Authority::default();
    let name = |days, warn: &str| {
        let address = serve_https(expiring(&root, days).config());
        name_of(&format!("{}\n{warn}", target(address, &root, "")))
    };

    assert_eq!(name(10, "").unwrap(), "CN=shop, presented by 127.0.0.1");
    assert_eq!(name(40, ""), None);
    assert!(name(40, "warn: { cert_valid_for: 45d }").is_some());
    assert_eq!(name(10, "warn: { cert_valid_for: off }"), None);
}

#[test]
fn an_intermediate_is_named_if_it_expires_first() {
    let root = Authority::default();
    let mut middle = params("Test Middle");
    middle.not_after = (SystemTime::now() + 5 * DAY).into();
    let middle = Authority::from_params(middle, Some(&root));
    let mut identity = expiring(&middle, 10);
    identity.chain.push(middle.der);
    let address = serve_https(identity.config());

    for tls in ["", "server_name: shop.test"] {
        let name = name_of(&target(address, &root, tls)).unwrap();
        assert_eq!(name, "CN=Test Middle, presented by 127.0.0.1", "{tls}");
    }
}

#[test]
fn a_rejected_certificate_is_named() {
    let address = serve_https(expiring(&Authority::default(), 10).config());

    let name = name_of(&target(address, &Authority::default(), "")).unwrap();
    assert_eq!(name, "CN=shop, presented by 127.0.0.1");
}

#[test]
fn the_host_is_the_destination_of_a_redirect() {
    let port = serve_https(expiring(&Authority::default(), 10).config()).port();
    let location = format!("Location: https://localhost:{port}/\r\n");
    let origin = respond_with(response(302, &location, ""));

    let name = name_of(&format!(
        "http: {{ url: 'http://{origin}/', tls: {{ verify: false }} }}"
    ));
    assert_eq!(name.unwrap(), "CN=shop, presented by localhost");
}

#[test]
fn a_subject_is_one_short_line_and_an_empty_one_is_replaced() {
    let root = Authority::default();
    let name = |subject: Option<&str>| {
        let mut params = params(subject.unwrap_or_default());
        params.not_after = (SystemTime::now() + 10 * DAY).into();
        if subject.is_none() {
            params.distinguished_name = Default::default();
        }
        let address = serve_https(Identity::new(&params, Some(&root)).config());
        name_of(&target(address, &root, "")).unwrap()
    };

    assert_eq!(name(None), "shop.test, presented by 127.0.0.1");
    assert_eq!(name(Some("a\n\x1bb")), "CN=a  b, presented by 127.0.0.1");
    let long = name(Some(&"ü".repeat(2_000)));
    assert!(
        long.len() < 250 && long.ends_with("ü…, presented by 127.0.0.1"),
        "{long}"
    );
}

#[test]
fn a_host_from_a_variable_is_not_named() {
    let port = serve_https(expiring(&Authority::default(), 10).config()).port();
    let literal = format!("https://127.0.0.1:{port}");
    let variable = format!("https://${{UNSET_HOST:-127.0.0.1}}:{port}");
    let tls = "tls: { verify: false }";

    for probe in [
        format!("http: {{ url: '{variable}', {tls} }}"),
        format!("http: {{ url: '${{UNSET_URL:-{literal}/}}', {tls} }}"),
        format!(
            "http: {{ url: '{literal}', tls: {{ verify: false, server_name: '${{UNSET_HOST:-a.test}}' }} }}"
        ),
        format!("tcp: {{ address: '${{UNSET_HOST:-127.0.0.1}}:{port}', {tls} }}"),
        format!(
            "http_steps: [{{ name: a, url: '{literal}', {tls} }}, {{ name: b, url: '{variable}', {tls} }}]"
        ),
    ] {
        assert_eq!(name_of(&probe), None, "{probe}");
    }

    let path = format!("http: {{ url: '{literal}/${{UNSET_PATH:-health}}', {tls} }}");
    assert!(name_of(&path).is_some());
}
