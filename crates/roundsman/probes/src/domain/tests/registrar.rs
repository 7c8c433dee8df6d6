//! Checks of a domain whose registry links to a registrar.

use super::*;

const NAME: &str = "example.org";
const AUTO_RENEWED: &str = "auto renew period";

fn event(action: &str, days: i64) -> Value {
    let at = Timestamp::now() + jiff::SignedDuration::from_hours(days * 24 + 12);
    json!({ "eventAction": action, "eventDate": at.to_string() })
}

fn link(href: &str) -> Value {
    json!({ "rel": "related", "type": "application/rdap+json", "href": href })
}

fn registry_with(days: i64, status: &str, links: &[Value]) -> Registry {
    Registry::responding(rdap(&json!({
        "objectClassName": "domain", "ldhName": NAME, "status": [status],
        "events": [event("expiration", days)], "links": links,
    })))
}

fn linking_to(registrar: &Registry, days: i64, status: &str) -> Registry {
    let page = json!({ "rel": "related", "type": "text/html", "href": registrar.url() });
    let record = link(&format!("{}domain/EXAMPLE.ORG", registrar.url()));
    registry_with(days, status, &[page, record])
}

/// A registrar's record, which repeats the registry's date as ICANN's profile requires.
fn paid_for(days: i64) -> String {
    let events = [
        event("expiration", 360),
        event("registrar expiration", days),
    ];
    rdap(&json!({ "objectClassName": "domain", "ldhName": NAME, "events": events }))
}

/// The whole days until the expiry that a passed check reports.
#[track_caller]
fn days_left(outcome: &Outcome) -> Option<i64> {
    assert_eq!(outcome.result, CheckResult::Passed, "{outcome:?}");
    let left = outcome.domain_expiry?.0 - Timestamp::now().as_millisecond();
    Some(left.div_euclid(86_400_000))
}

#[test]
fn an_automatic_renewal_counts_only_once_the_registrar_confirms_it() {
    for status in [AUTO_RENEWED, "active"] {
        let registrar = Registry::responding(paid_for(-5));
        let registry = linking_to(&registrar, 360, status);
        assert_eq!(days_left(&registry.check(MINUTE, NAME)), Some(-5));
        assert_eq!(path(&registrar.server.last()), "/rdap/domain/EXAMPLE.ORG");
        registrar.respond(paid_for(361));
        assert_eq!(days_left(&registry.check(MINUTE, NAME)), Some(-5));
        assert_eq!(registrar.count(), 1);
        assert_eq!(days_left(&registry.check(HOUR, NAME)), Some(360));
    }
}

#[test]
fn a_registrar_may_state_its_date_as_the_expiration_and_its_statuses_fail_no_check() {
    let registrar = Registry::responding(object(NAME, -5, "client hold"));
    let outcome = linking_to(&registrar, 360, AUTO_RENEWED).check(MINUTE, NAME);
    assert!(days_left(&outcome).is_some_and(|days| days < 0));
}

#[test]
fn a_registrar_is_not_queried_before_the_expiry_or_long_after_it() {
    let registrar = Registry::responding(paid_for(9));
    for days in [9, 300, 374] {
        let outcome = linking_to(&registrar, days, "active").check(MINUTE, NAME);
        assert_eq!(days_left(&outcome), Some(days));
    }
    assert_eq!(registrar.count(), 0);
}

#[test]
fn a_check_passes_without_a_date_if_the_registrar_gives_none() {
    for reply in [
        response(503, "", ""),
        response(404, "", r#"{"errorCode":404}"#),
        response(200, "", "<html>"),
        rdap(&json!({ "objectClassName": "domain" })),
        object("example.net", 360, "active"),
        paid_for(-370),
    ] {
        let registrar = Registry::responding(reply);
        for status in [AUTO_RENEWED, "active"] {
            let outcome = linking_to(&registrar, 360, status).check(MINUTE, NAME);
            assert_eq!(days_left(&outcome), None);
            assert!(outcome.detail.unwrap().contains("may be unpaid"));
        }
    }
    let unlinked = |status| registry_with(360, status, &[]).check(MINUTE, NAME);
    assert_eq!(days_left(&unlinked(AUTO_RENEWED)), None);
    assert_eq!(days_left(&unlinked("active")), Some(360));
}

#[test]
fn a_registrar_that_sends_retry_after_is_left_alone_and_its_old_record_is_not_used() {
    let registrar = Registry::responding(paid_for(-5));
    let registry = linking_to(&registrar, 360, AUTO_RENEWED);
    assert_eq!(days_left(&registry.check(MINUTE, NAME)), Some(-5));
    registrar.respond(response(429, "Retry-After: 7200\r\n", ""));
    assert_eq!(days_left(&registry.check(HOUR, NAME)), None);
    registrar.respond(paid_for(360));
    assert_eq!(days_left(&registry.check(HOUR, NAME)), None);
    assert_eq!(registrar.count(), 2);
    assert_eq!(days_left(&registry.check(HOUR, NAME)), Some(360));
}

#[test]
fn a_link_with_https_is_preferred() {
    let registrar = Registry::responding(paid_for(360));
    let secure = format!("https://{}/", closed_port());
    let links = [link(&registrar.url()), link(&secure)];
    let outcome = registry_with(360, AUTO_RENEWED, &links).check(MINUTE, NAME);
    assert_eq!((days_left(&outcome), registrar.count()), (None, 0));
}
