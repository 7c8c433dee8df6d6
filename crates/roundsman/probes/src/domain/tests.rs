//! Checks against a local registry that counts its requests. Tests advance the cache's clocks.

use std::io::Write;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, SystemTime};

use jiff::Timestamp;
use model::{CheckResult, InconclusiveReason, Outcome, Reason};
use net::resolver::fake::FakeDns;
use net::{Guard, Trust, lock};
use serde_json::{Value, json};
use testkit::fixtures::{
    Authority, closed_port, header, respond_and_wait, response, serve, serve_tls,
};
use testkit::http::Server;

use super::public_domain;
use crate::Shared;
use crate::tests::servers::{Target, assert_denied, assert_failed, parse_request};

mod names;
mod registrar;

const MINUTE: Duration = Duration::from_mins(1);
const HOUR: Duration = Duration::from_hours(1);
const DAY: Duration = Duration::from_hours(24);
const UNAVAILABLE: InconclusiveReason = InconclusiveReason::RegistryUnavailable;

fn rdap(body: &Value) -> String {
    let headers = "Content-Type: application/rdap+json\r\n";
    response(200, headers, &body.to_string())
}

/// A domain object that expires in so many days, with one status.
fn object(name: &str, days: i64, status: &str) -> String {
    let expiry = Timestamp::now() + jiff::SignedDuration::from_hours(days * 24);
    rdap(&json!({
        "rdapConformance": ["rdap_level_0"], "objectClassName": "domain",
        "ldhName": name.to_uppercase(), "status": [status],
        "events": [
            { "eventAction": "registration", "eventDate": "2001-02-03T04:05:06Z" },
            { "eventAction": "expiration", "eventDate": expiry.to_string() },
        ],
    }))
}

fn path(request: &str) -> &str {
    request.split(' ').nth(1).unwrap()
}

/// An RDAP server, and the cache of one process.
struct Registry {
    server: Server,
    /// Replaces the usual response, which is a domain with a year left.
    response: Arc<Mutex<Option<String>>>,
    shared: Arc<Shared>,
    /// Only `live.example` and `mail-only.example` exist in it.
    _dns: FakeDns,
}

impl Registry {
    fn start() -> Self {
        let response = Arc::<Mutex<Option<String>>>::default();
        let fixed = Arc::clone(&response);
        let server = Server::start(move |request| {
            let name = path(request).rsplit('/').next().unwrap();
            let fixed = lock(&fixed).clone();
            fixed.unwrap_or_else(|| object(name, 365, "active"))
        });
        let dns = FakeDns::with_records(&[
            ("live.example.", &["127.0.0.1"]),
            ("mail-only.example.", &[]),
        ]);
        let shared = Arc::new(Shared {
            names: dns.names(),
            ..Shared::new()
        });
        Self {
            server,
            response,
            shared,
            _dns: dns,
        }
    }

    fn responding(response: String) -> Self {
        let registry = Self::start();
        registry.respond(response);
        registry
    }

    fn respond(&self, response: String) {
        *lock(&self.response) = Some(response);
    }

    fn url(&self) -> String {
        format!("http://{}/rdap/", self.server.address)
    }

    fn target(&self, trust: Trust, name: &str, keys: &str) -> Target {
        let yaml = format!("domain: {{ name: {name}, {keys} }}");
        Target::on(&self.shared, trust, &yaml)
    }

    /// Checks `name` after `pause`.
    fn check(&self, pause: Duration, name: &str) -> Outcome {
        self.check_with(pause, name, &format!("server: '{}'", self.url()))
    }

    fn check_with(&self, pause: Duration, name: &str, keys: &str) -> Outcome {
        *lock(&self.shared.registries.ahead) += pause;
        self.target(Trust::File, name, keys).check()
    }

    fn count(&self) -> usize {
        self.server.requests().len()
    }
}

#[track_caller]
fn assert_passed(outcome: &Outcome) {
    assert_eq!(outcome.result, CheckResult::Passed, "{outcome:?}");
    let detail = outcome.detail.as_deref().unwrap();
    assert!(detail.ends_with(" is registered"), "{detail}");
}

#[track_caller]
fn assert_inconclusive(outcome: &Outcome, reason: InconclusiveReason, detail: &str) {
    let has_detail = outcome.detail.as_deref().unwrap_or("").contains(detail);
    let is_expected = outcome.result == CheckResult::Inconclusive(reason);
    assert!(is_expected && has_detail, "{detail}: {outcome:?}");
}

#[test]
fn the_bootstrap_file_leads_to_the_registered_domain_and_is_kept_for_a_day() {
    let registry = Registry::start();
    let (url, closed) = (registry.url(), closed_port());
    let file = json!({ "version": "1.0", "publication": "2026-01-01T00:00:00Z", "services": [
        [["org", "uk", "cn", "io", "example"], [url]],
        [["sub.example"], [format!("{url}longer")]],
        [["net"], [url, format!("https://{closed}/")]],
    ] });
    let bootstrap = Server::start(move |_| rdap(&file));
    let keys = format!("bootstrap: 'http://{}/dns.json'", bootstrap.address);
    for (name, expected) in [
        ("WWW.Example.org.", "/rdap/domain/example.org"),
        ("a.www.example.co.uk", "/rdap/domain/example.co.uk"),
        ("www.bücher.example", "/rdap/domain/xn--bcher-kva.example"),
        ("www.a.公司.cn", "/rdap/domain/a.xn--55qx5d.cn"),
        ("a.github.io", "/rdap/domain/a.github.io"),
        ("www.a.sub.example", "/rdap/longer/domain/a.sub.example"),
        ("a.notsub.example", "/rdap/domain/notsub.example"),
    ] {
        let outcome = registry.check_with(MINUTE, name, &keys);
        assert_passed(&outcome);
        assert_eq!(path(&registry.server.last()), expected);
        assert!(outcome.domain_expiry.is_some());
    }
    assert!(header(&registry.server.last(), "Accept").starts_with("application/rdap+json"));
    let prefers_https = registry.check_with(MINUTE, "example.net", &keys);
    assert_inconclusive(&prefers_https, UNAVAILABLE, &closed.to_string());
    let unlisted = registry.check_with(MINUTE, "example.de", &keys);
    assert_inconclusive(&unlisted, InconclusiveReason::NoExpiryDate, "no RDAP");
    assert_eq!((bootstrap.requests().len(), registry.count()), (1, 7));
    assert_passed(&registry.check_with(DAY, "example.org", &keys));
    assert_eq!(bootstrap.requests().len(), 2);
}

#[test]
fn an_expired_unregistered_or_suspended_domain_fails() {
    let name = "example.co.uk";
    let check = |response| Registry::responding(response).check(MINUTE, "www.example.co.uk");
    let expired = check(object(name, -1, "active"));
    assert_failed(&expired, Reason::DomainExpired, "example.co.uk expired at");
    for (headers, body) in [
        ("Content-Type: application/rdap+json\r\n", ""),
        ("content-type: Application/RDAP+JSON; charset=utf-8\r\n", ""),
        ("", r#"{"errorCode":404}"#),
        ("", r#"{"errorCode":"404"}"#),
    ] {
        let unknown = check(response(404, headers, body));
        assert_failed(&unknown, Reason::DomainNotRegistered, name);
    }
    for (status, expected) in [
        ("client hold", "client hold"),
        ("serverHold", "server hold"),
        ("redemption period", "redemption period"),
        ("pending delete", "pending delete"),
    ] {
        let outcome = check(object(name, 9, status));
        assert_failed(&outcome, Reason::DomainSuspended, expected);
    }
    assert_passed(&check(object(name, 9, "client delete prohibited")));
    let undated = check(rdap(&json!({ "objectClassName": "domain" })));
    assert_inconclusive(&undated, InconclusiveReason::NoExpiryDate, "publishes no");
}

#[test]
fn expiry_dates_are_read_in_the_formats_that_registries_use() {
    for (date, expected) in [
        ("2099-08-13T04:00:00Z", "2099-08-13T04:00:00Z"),
        ("2099-08-13T04:00:00.120000Z", "2099-08-13T04:00:00.12Z"),
        ("2099-08-13T04:00:00+0200", "2099-08-13T02:00:00Z"),
        ("2099-08-13 04:00:00", "2099-08-13T04:00:00Z"),
        ("2099-08-13", "2099-08-13T23:59:59Z"),
    ] {
        let event = json!({ "eventAction": "expiration", "eventDate": date });
        let reply = rdap(&json!({ "objectClassName": "domain", "events": [event] }));
        let outcome = Registry::responding(reply).check(MINUTE, "example.org");
        let expected = expected.parse::<Timestamp>().unwrap().as_millisecond();
        assert_eq!(outcome.domain_expiry.unwrap().0, expected, "{date}");
    }
}

#[test]
fn a_renewal_by_the_registry_is_pointed_out_and_refreshed_hourly() {
    let registry = Registry::responding(object("example.org", 364, "auto renew period"));
    let outcome = registry.check(MINUTE, "example.org");
    assert_eq!(outcome.result, CheckResult::Passed);
    assert!(outcome.detail.unwrap().contains("may be unpaid"));
    registry.respond(object("example.org", 364, "client hold"));
    let held = registry.check(HOUR, "example.org");
    assert_failed(&held, Reason::DomainSuspended, "client hold");
}

#[test]
fn a_failure_of_the_registry_is_inconclusive() {
    let event = json!({ "eventAction": "expiration", "eventDate": "soon" });
    let undated = json!({ "objectClassName": "domain", "events": [event] });
    for (reply, detail) in [
        (response(503, "", ""), "status 503"),
        (response(429, "", ""), "status 429"),
        (response(403, "", ""), "status 403"),
        (response(404, "", ""), "status 404"),
        (
            response(404, "Content-Type: text/html\r\n", ""),
            "status 404",
        ),
        (response(404, "", r#"{"errorCode":"E1"}"#), "status 404"),
        (response(404, "", "<h1>Not Found</h1>"), "status 404"),
        (response(404, "", r#"{"message":"no route"}"#), "status 404"),
        (response(200, "", "<html>"), "not an RDAP domain"),
        (response(200, "", &" ".repeat(2 << 20)), "too large"),
        (response(302, "Location: ftp://a/\r\n", ""), "bad redirect"),
        (object("co.uk", 365, "active"), "another domain"),
        (rdap(&undated), "invalid expiry date"),
        ("garbage\r\n\r\n".to_owned(), "not http"),
    ] {
        let outcome = Registry::responding(reply).check(MINUTE, "example.co.uk");
        assert_inconclusive(&outcome, UNAVAILABLE, detail);
    }
    let endless = serve(|mut stream| {
        let _ = stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n");
        while stream.write_all(&[b' '; 4_096]).is_ok() {}
    });
    let registry = Registry::responding(response(404, "", ""));
    for address in [closed_port(), serve(drop), endless] {
        let keys = format!("server: 'http://{address}'");
        let outcome = registry.check_with(MINUTE, "example.org", &keys);
        assert_inconclusive(&outcome, UNAVAILABLE, &address.to_string());
    }
    let keys = format!("bootstrap: '{}'", registry.url());
    let outcome = registry.check_with(MINUTE, "example.org", &keys);
    assert_inconclusive(&outcome, UNAVAILABLE, "status 404");
}

#[test]
#[ignore = "waits for the timeout of a request"]
fn a_silent_registry_or_a_redirect_loop_is_inconclusive() {
    let looping = response(302, "Location: /a\r\n", "");
    for (reply, detail) in [(String::new(), "timeout"), (looping, "redirect loop")] {
        let registry = Registry::responding(reply);
        let keys = format!("server: '{}'", registry.url());
        let target = registry.target(Trust::File, "example.org", &keys);
        assert_inconclusive(&target.check_within(MINUTE / 600), UNAVAILABLE, detail);
    }
}

#[test]
fn a_response_is_kept_for_hours_and_for_less_near_the_expiry() {
    for (days, fresh_for) in [(365, HOUR * 6), (20, HOUR), (-1, MINUTE * 15)] {
        let registry = Registry::responding(object("example.org", days, "active"));
        let first = registry.check(MINUTE, "example.org").domain_expiry;
        registry.respond(object("example.org", 730, "active"));
        let cached = registry.check(fresh_for - MINUTE * 2, "www.example.org");
        assert_eq!((cached.domain_expiry, registry.count()), (first, 1));
        let renewed = registry.check(MINUTE * 2, "example.org");
        assert_passed(&renewed);
        assert!(renewed.domain_expiry > first);
    }
}

#[test]
fn an_old_response_is_used_for_days_but_never_proves_an_expiry() {
    let registry = Registry::start();
    assert_passed(&registry.check(MINUTE, "example.org"));
    registry.respond(object("example.net", 2, "active"));
    assert_passed(&registry.check(MINUTE, "example.net"));
    registry.respond(response(500, "", ""));
    let stale = registry.check(DAY * 6, "example.org");
    assert_eq!(stale.result, CheckResult::Passed);
    assert!(stale.detail.unwrap().contains("status 500"));
    let overdue = registry.check(HOUR, "example.net");
    assert_inconclusive(&overdue, UNAVAILABLE, "may have been renewed");
    assert_inconclusive(&registry.check(DAY, "example.org"), UNAVAILABLE, "500");
    registry.respond(object("example.net", 2, "active"));
    let confirmed = registry.check(HOUR, "example.net");
    assert_failed(&confirmed, Reason::DomainExpired, "expired at");
}

#[test]
fn retry_after_holds_for_the_whole_server_and_is_limited() {
    let date = httpdate::fmt_http_date(SystemTime::now() + HOUR * 3);
    for (value, pause) in [
        ("7200", HOUR * 2),
        (&*date, HOUR * 3),
        ("999999999999", DAY),
    ] {
        let registry = Registry::start();
        registry.respond(response(429, &format!("Retry-After: {value}\r\n"), ""));
        registry.check(MINUTE, "example.org");
        registry.respond(object("example.net", 365, "active"));
        let early = registry.check(pause - MINUTE * 2, "example.net");
        assert_inconclusive(&early, UNAVAILABLE, "status 429");
        assert_eq!(registry.count(), 1);
        assert_passed(&registry.check(MINUTE * 2, "example.net"));
    }
}

#[test]
fn a_registry_that_is_down_for_an_hour_gets_few_requests() {
    let registry = Registry::responding(response(503, "", ""));
    for nth in 0..720 {
        let outcome = registry.check(MINUTE / 12, &format!("d{}.example", nth % 50));
        assert_inconclusive(&outcome, UNAVAILABLE, "status 503");
    }
    assert!(
        (10..=20).contains(&registry.count()),
        "{}",
        registry.count()
    );
}

#[test]
fn threads_share_one_request_for_a_domain_and_take_turns_for_others() {
    let (registry, began) = (Registry::start(), Instant::now());
    std::thread::scope(|scope| {
        for name in ["example.org", "www.example.org", "example.net"].repeat(3) {
            scope.spawn(|| assert_passed(&registry.check(Duration::ZERO, name)));
        }
    });
    assert_eq!(registry.count(), 2);
    assert!(began.elapsed() >= Duration::from_secs(1));
}

#[test]
fn address_rules_apply_to_redirects_and_to_the_cache() {
    let registry = Registry::start();
    let location = format!("Location: {}domain/example.org\r\n", registry.url());
    let referrer =
        testkit::http::serve([127, 0, 0, 2].into(), move |_| response(301, &location, ""));
    let keys = format!("server: 'http://{referrer}'");
    assert_passed(&registry.check_with(MINUTE, "example.org", &keys));
    *lock(&registry.shared.registries.ahead) += MINUTE;
    let guard = Guard::opening(vec!["127.0.0.2/32".parse().unwrap()]);
    let target = registry.target(Trust::Api(Arc::new(guard)), "example.org", &keys);
    assert_denied(&target.check(), "to allow it");
    assert_eq!(registry.count(), 1);
}

#[test]
fn the_certificate_of_the_registry_is_verified_but_not_reported() {
    let authority = Authority::new("Root", None);
    let address = serve_tls(authority.leaf(|_| {}).config(), |stream| {
        respond_and_wait(stream, object("example.org", 99, "active"));
    });
    let (registry, keys) = (Registry::start(), format!("server: 'https://{address}'"));
    let trusting = format!("{keys}, tls: {{ ca_file: '{}' }}", authority.file);
    let outcome = registry.check_with(MINUTE, "example.org", &trusting);
    assert_passed(&outcome);
    assert_eq!((outcome.cert_expiry, outcome.address), (None, None));
    let outcome = registry.check_with(MINUTE, "example.org", &keys);
    assert_inconclusive(&outcome, UNAVAILABLE, "certificate");
}

#[test]
fn requests_use_the_proxy_whose_password_is_hidden() {
    let (proxy, server) = (Registry::start(), closed_port());
    let address = proxy.server.address;
    let keys = format!("server: 'http://{server}', proxy: 'http://u:hunter2@{address}'");
    assert_passed(&proxy.check_with(MINUTE, "example.org", &keys));
    let expected = format!("http://{server}/domain/example.org");
    assert_eq!(path(&proxy.server.last()), expected);
    let target = parse_request(&format!("domain: {{ name: example.org, {keys} }}")).unwrap();
    let shown = crate::target::target_to_json(&target).to_string();
    assert!(
        shown.contains("***") && !shown.contains("hunter2"),
        "{shown}"
    );
}

#[test]
fn only_a_name_below_a_public_suffix_is_accepted() {
    for (settings, error) in [
        ("co.uk", "public suffix"),
        ("{ name: a.de, expires: 2027-02-30 }", "YYYY-MM-DD"),
        ("{ name: a.de, expires: 27-03-01 }", "YYYY-MM-DD"),
        ("{ name: a.de, expires: 01.03.2027 }", "YYYY-MM-DD"),
        ("localhost", "public suffix"),
        ("192.0.2.1", "expected a domain name"),
        ("'https://example.org/'", "expected a domain name"),
        ("a..example", "expected a domain name"),
        (
            "{ name: a.example, server: 'http://u:p@a/' }",
            "credentials",
        ),
    ] {
        let found = parse_request(&format!("domain: {settings}")).unwrap_err();
        assert!(found.contains(error), "{settings}: {found}");
    }
    assert_eq!(public_domain("nas.lan"), None);
}
