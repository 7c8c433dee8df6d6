//! Uptime, badges, and what the public page reveals.

use std::collections::BTreeMap;
use std::sync::Arc;

use agent::handle::NodeHandle;
use axum::Router;
use axum::body::Body;
use axum::http::{Request, StatusCode};
use base::{Duration, Slot, Wall};
use health::State;
use history::ledger::{self, Month, Profile, Span};
use history::{Cell, Message, Note, Record, Resolution, Seen, Step, Terms};
use roundsman_web as web;
use serde_json::Value;

use crate::schema::{call, execute, read};
use crate::user::{configure, private};
use crate::{company, fake};

/// Records a check per minute for the last `minutes`. The first target was down for the last five.
pub(crate) fn record_history(handle: &Arc<NodeHandle>, minutes: i64) {
    let directory = tempfile::tempdir().expect("a directory").keep();
    let around: std::sync::Weak<NodeHandle> = Arc::downgrade(handle);
    let started = handle.history().start(
        (&directory, false),
        handle.clock(),
        around,
        (1, Box::new(|_, _| {})),
    );
    started.expect("a thread");
    let view = handle.view_owned();
    let now = handle.clock().wall().0;
    let mut notes = Vec::new();
    for row in view.all_rows() {
        let terms = Terms {
            name: base::hash64(row.name().as_bytes()),
            good_for: Duration::from_secs(130),
            content: Duration::from_millis(if row.is_overall() { 0 } else { 500 }),
        };
        notes.push(Note::Terms(row.slot, terms));
    }
    for ago in (0..=minutes).rev() {
        let at = Wall(now - ago * 60_000);
        for row in view.all_rows() {
            let is_down = row.slot == Slot(0) && ago <= 5;
            let millis = 20 + u64::from(row.slot.0 % 7) * 10 + (ago % 9).unsigned_abs();
            let seen = Seen {
                at,
                state: if is_down { State::Down } else { State::Up },
                passed: (!is_down).then(|| Duration::from_millis(millis)),
                phases: health::Phases::default(),
                counts: true,
                is_excused: false,
            };
            notes.push(Note::Seen(row.slot, seen));
        }
    }
    assert!(handle.history().note(notes).is_ok());
}

/// Adds records of earlier times to the ledger.
pub(crate) fn record_past(handle: &NodeHandle, records: BTreeMap<Month, Vec<ledger::Record>>) {
    let added = handle.history().with_ledger(|it| it.add_converted(records));
    added.expect("a ledger");
}

/// Simulates a year of history from a peer, with occasional outages and slower days.
pub(crate) fn record_a_year(handle: &Arc<NodeHandle>) {
    let (view, now) = (handle.view_owned(), handle.clock().wall());
    for row in view.rows(None) {
        let mut rng = base::Rng::new(row.slot.0.into());
        let mut records = Vec::new();
        for resolution in [Resolution::Hours, Resolution::Days, Resolution::Weeks] {
            let (last, length) = (
                resolution.period_at(now),
                resolution.period_ms().unsigned_abs(),
            );
            for period in last + 2 - resolution.count()..last {
                let down = if rng.chance(6) {
                    rng.below(length / 20)
                } else {
                    0
                };
                let base = 20_000 + 8_000 * (period % 24).abs_diff(12) + rng.below(6_000) as u32;
                let cell = Cell {
                    up_ms: (length - down) as u32,
                    down_ms: down as u32,
                    score: 250,
                    steps: [10, 12, 19, 30, 60]
                        .map(|tenths| Step::of(Duration::from_micros((base * tenths / 12).into()))),
                    ..Cell::default()
                };
                records.push(Record {
                    name: base::hash64(row.name().as_bytes()),
                    resolution,
                    period,
                    cell,
                });
            }
        }
        let weeks = records
            .iter()
            .filter(|it| it.resolution == Resolution::Weeks);
        let outages = Vec::from_iter(weeks.filter(|it| it.cell.down_ms > 0).map(|it| {
            let from = Resolution::Weeks.start(it.period).0;
            let until = from + i64::from(it.cell.down_ms);
            Span { from, until }
        }));
        let year = Span {
            from: now.0 - 372 * 86_400_000,
            until: now.0,
        };
        record_past(handle, company::records(Profile::of(row), year, &outages));
        let message = Message::Cells(records).encode();
        handle.history().receive("bob".into(), message);
    }
}

#[tokio::test]
async fn uptime_counts_only_observed_time() {
    let handle = fake::populated(3);
    let clock = handle.clock();
    let started = clock.wall();
    record_history(&handle, 50);
    let router = web::router(handle);
    for over in ["1h", "24h", "7d", "30d", "90d", "365d"] {
        let path = format!("/v1/targets/shop-eu-0000/uptime?over={over}&periods=true");
        let uptime = read(&router, &path).await;
        let (up, down) = (uptime["up_ms"].as_i64(), uptime["down_ms"].as_i64());
        assert_eq!(up, Some(45 * 60_000), "{over}: {uptime}");
        // The outage goes on while the test runs.
        let longest = 300_000 + clock.wall().0 - started.0;
        let down = down.unwrap();
        assert!((300_000..=longest).contains(&down), "{over}: {uptime}");
        let percent = uptime["uptime_percent"].as_f64().unwrap();
        let expected = 100.0 * 2_700_000.0 / (2_700_000 + down) as f64;
        assert!((percent - expected).abs() < 0.001, "{over}: {uptime}");
        assert!(uptime["unseen_ms"].as_i64().unwrap() > 0 || over == "1h");
        let median = uptime["latency_ms"]["p50"].as_f64().unwrap();
        assert!((20.0..30.0).contains(&median), "{uptime}");
        assert_eq!(uptime["partial"], false);
        assert!(!uptime["periods"].as_array().unwrap().is_empty());
    }
    let list = read(&router, "/v1/uptime?limit=2").await;
    assert_eq!(list["items"].as_array().unwrap().len(), 2);
    let next = format!(
        "/v1/uptime?limit=2&cursor={}",
        list["next"].as_str().unwrap()
    );
    let rest = read(&router, &next).await;
    assert_eq!(
        (rest["items"].as_array().unwrap().len(), &rest["next"]),
        (1, &Value::Null)
    );
}

#[tokio::test]
async fn an_invalid_window_is_rejected_with_a_hint() {
    let router = web::router(fake::populated(1));
    for over in ["1m", "2y", "soon", "0s"] {
        let path = format!("/v1/targets/shop-eu-0000/uptime?over={over}");
        let reply = call(&router, "GET", &path, "").await;
        assert_eq!(reply.status, StatusCode::BAD_REQUEST);
        assert!(reply.text.contains("24h or 30d"), "{}", reply.text);
    }
}

#[tokio::test]
async fn badges_show_state_uptime_and_latency_and_are_not_kept_by_caches() {
    let handle = fake::odd();
    record_history(&handle, 50);
    let router = web::router(handle);
    for name in fake::ODD {
        let name = percent_encoding::utf8_percent_encode(name, percent_encoding::NON_ALPHANUMERIC);
        for (show, text) in [("state", ""), ("uptime&over=30d", " %"), ("latency", " ms")] {
            let path = format!("/v1/targets/{name}/badge.svg?show={show}");
            let reply = call(&router, "GET", &path, "").await;
            assert_eq!(reply.status, StatusCode::OK, "{}", reply.text);
            assert!(reply.text.contains(text), "{}", reply.text);
            assert!(!reply.text.contains("<script"), "{}", reply.text);
            assert!(reply.header("cache-control").contains("no-cache"));
            assert!(reply.header("content-security-policy").contains("'none'"));
        }
    }
}

/// Two targets: one public under another name, and one private.
fn half_public() -> Arc<NodeHandle> {
    let handle = fake::populated(2);
    fake::label(&handle, "shop-eu-0000", "status_page", "Web <shop>");
    configure(&handle, |settings| {
        private(settings);
        settings
            .readers
            .as_mut()
            .expect("`private` sets them")
            .basic = None;
    });
    record_history(&handle, 50);
    handle
}

async fn browse(router: &Router, path: &str) -> (StatusCode, String) {
    let request = Request::get(path).header("accept", "text/html");
    let reply = execute(router, request.body(Body::empty()).expect("a request")).await;
    (reply.status, reply.text)
}

/// uptime-kuma #691 and #1947, Lunalytics #191, Checkmate #3758: status pages that revealed private
/// monitors and the addresses of public ones.
#[tokio::test]
async fn anonymous_clients_see_only_public_targets() {
    let router = web::router(half_public());
    let (status, page) = browse(&router, "/status").await;
    assert_eq!(status, StatusCode::OK);
    assert!(
        page.contains("Web &lt;shop&gt;") && page.contains("All systems operational"),
        "{page}"
    );
    // The other target is down: neither its name nor a count of it may show.
    for secret in [
        "login",
        "shop-eu-0000",
        ".example",
        "alice",
        "down)",
        "refused",
        "/targets/",
    ] {
        assert!(!page.contains(secret), "{secret} in {page}");
    }
    let badge = |name: &str| format!("/v1/targets/{name}/badge.svg");
    assert_eq!(
        browse(&router, &badge("shop-eu-0000")).await.0,
        StatusCode::OK
    );
    let hidden = browse(&router, &badge("login-eu-0001")).await;
    assert_eq!(hidden.0, StatusCode::UNAUTHORIZED);
    assert_eq!(hidden, browse(&router, &badge("nobody")).await);
    for path in [
        "/",
        "/static/none.css",
        "/targets/shop-eu-0000",
        "/v1/targets/shop-eu-0000/uptime",
        "/v1/uptime",
    ] {
        let (status, text) = browse(&router, path).await;
        assert_eq!(status, StatusCode::UNAUTHORIZED, "{path}");
        // The sign-in form returns to the requested path.
        let rest = text
            .replace(path, "")
            .replace(&path.replace('/', "%2F"), "");
        assert!(!rest.contains("eu-0"), "{text}");
    }
    let links = page.split("=\"./status/static/").skip(1);
    for link in links.map(|rest| &rest[..rest.find('"').unwrap()]) {
        assert_eq!(
            browse(&router, &format!("/static/{link}")).await.0,
            StatusCode::OK
        );
    }
}

/// uptime-kuma #2287: a paused monitor was shown as up.
#[tokio::test]
async fn a_paused_target_is_not_shown_as_up() {
    let handle = half_public();
    fake::change(&handle, "shop-eu-0000", State::Paused, health::Reason::None);
    let (_, page) = browse(&web::router(handle), "/status").await;
    assert!(page.contains("Not monitored"), "{page}");
}
