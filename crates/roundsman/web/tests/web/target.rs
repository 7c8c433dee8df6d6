//! A target's page: its chart, its rules, its times and the layout of a heartbeat.

mod slowness;

use std::sync::Arc;

use agent::handle::NodeHandle;
use axum::Router;
use base::{Duration, Slot, Wall};
use health::alerting::Warning;
use health::{CheckResult, Outcome, Reason, State};
use history::ledger::{Month, Phase, Record, Span, Summary};
use history::{Resolution, name_of};
use serde_json::{Value, json};

use crate::browser::{browser, serve};
use crate::fake;
use crate::schema::{assert_text, get, send};
use crate::uptime::{record_a_year, record_history, record_past};
use crate::user::{User, between, configure, node};

const UP: &str = "/targets/shop-eu-0000";
const DOWN: &str = "/targets/login-eu-0001";

async fn chart(router: &Router, path: &str) -> Value {
    let page = get(router, path).await.text;
    let text = between(&page, "data-chart=\"", "\"").replace("&quot;", "\"");
    serde_json::from_str(&text).expect("JSON")
}

fn column<'a>(items: &'a Value, key: &str) -> Vec<&'a str> {
    let items = items.as_array().expect("a list").iter();
    items.map(|it| it[key].as_str().expect("text")).collect()
}

async fn create(router: &Router, name: &str, body: Value) {
    let reply = send(
        router,
        "PUT",
        &format!("/v1/targets/{name}"),
        &body.to_string(),
    )
    .await;
    assert!(reply.status.is_success(), "{}", reply.text);
}

fn record(handle: &NodeHandle, slot: Slot, outcome: &Outcome) {
    let (now, wall) = (handle.clock().now(), handle.clock().wall());
    handle
        .statistics()
        .record(slot, now, wall, outcome.result, outcome);
}

#[tokio::test]
async fn the_chart_of_a_new_target_shows_its_first_check() {
    let (handle, router) = node(|_| {});
    create(&router, "new", json!({ "tcp": "10.0.0.9:80" })).await;
    record(&handle, Slot(3), &Outcome::new(CheckResult::Passed));
    let chart = chart(&router, "/targets/new").await;
    let [from, until] = ["from", "until"].map(|key| chart[key].as_i64().unwrap());
    let at = chart["lines"][0]["runs"][0][0]["at"]
        .as_i64()
        .expect("a point");
    assert!(
        from <= at && at <= until && until - from < 600_000,
        "{chart}"
    );
}

#[tokio::test]
async fn the_chart_shades_outages_and_past_maintenance() {
    let (handle, router) = node(|_| {});
    record_history(&handle, 1);
    let period = Resolution::Hours.period_at(handle.clock().wall()) - 9;
    let from = Resolution::Hours.start(period).0;
    let span = Span {
        from,
        until: from + 600_000,
    };
    let mut summary = Summary::default();
    summary.millis[Phase::MaintenanceDown as usize] = span.length();
    let record = Record::Summary(name_of("login-eu-0001"), span, summary.into());
    record_past(&handle, [(Month::of(Wall(from)), vec![record])].into());
    let path = format!("{DOWN}?over=24h");
    let shades = &chart(&router, &path).await["shades"];
    let texts = column(shades, "text");
    assert_eq!(texts[0], "Maintenance in this period");
    assert_eq!(
        texts[1..],
        [
            "Outage: refused: 10.0.0.1:443",
            "Outage: 503 Service Unavailable"
        ]
    );
    assert_eq!(shades[0]["from"], Resolution::Hours.start(period).0);
}

#[tokio::test]
async fn each_zone_has_a_line() {
    let router = roundsman_web::router(crate::zones::handle());
    let lines = &chart(&router, "/targets/shop").await["lines"];
    assert_eq!(column(lines, "name"), ["ap", "eu-1", "us"]);
    assert_eq!(lines[1]["runs"][0][0]["median"], 12.0);
}

#[tokio::test]
async fn the_chart_without_javascript_has_round_ticks() {
    let (handle, router) = node(|_| {});
    record_history(&handle, 1_500);
    // The recent checks of the fake node are slower than its history.
    handle.statistics().clear(Slot(0));
    let page = get(&router, UP).await.text;
    let texts = between(&page, "class=\"fallback\"", "</div>").split("</text>");
    let labels = Vec::from_iter(texts.filter_map(|it| it.rsplit('>').next()));
    assert_eq!(labels[..4], ["0 ms", "10 ms", "20 ms", "30 ms"]);
    for time in ["00:00", "06:00", "12:00", "18:00"] {
        assert!(labels.contains(&time), "{labels:?}");
    }
}

#[tokio::test]
async fn a_rule_is_ticked_only_if_the_last_check_evaluated_it() {
    let (handle, router) = node(|_| {});
    let rules = ["$.a", "$.b", "$.c", "$.c"].map(|path| json!({ "path": path, "equals": "ok" }));
    let expect = json!({ "body": { "json": rules } });
    let body = json!({ "http": { "url": "https://example.org/", "expect": expect } });
    create(&router, "new", body).await;
    let mismatch = CheckResult::Failed(Reason::JsonMismatch);
    for (result, status, detail, expected) in [
        (CheckResult::Passed, 200, "", "✓✓✓✓✓"),
        (CheckResult::Failed(Reason::Refused), 0, "", "–––––"),
        (
            CheckResult::Failed(Reason::Status(503)),
            503,
            "expected 200-299",
            "✗––––",
        ),
        (mismatch, 200, "expected $.b == \"ok\", found 1", "✓✓✗––"),
        (mismatch, 200, "expected $.c == \"ok\", found 1", "✓✓✓––"),
        (mismatch, 200, "not JSON: expected value", "–––––"),
    ] {
        let mut outcome = Outcome::new(result);
        (outcome.http_status, outcome.detail) = (Some(status), Some(detail.into()));
        record(&handle, Slot(3), &outcome);
        let page = get(&router, "/targets/new").await.text;
        let signs = between(&page, "class=\"rules\"", "</ul>").matches(['✓', '✗', '–']);
        assert_eq!(String::from_iter(signs), expected, "{detail}");
    }
}

#[tokio::test]
async fn an_outage_can_be_acknowledged_once() {
    let router = node(|_| {}).1;
    let otto = User::sign_in(&router, "otto-token").await;
    otto.assert_sees(DOWN, "id=\"acknowledge\"").await;
    otto.post(&format!("{DOWN}/acknowledge"), &[]).await;
    let page = otto.get(DOWN).await.text;
    assert!(page.contains("Acknowledged by <b>otto") && !page.contains("id=\"acknowledge\""));
    assert!(between(&page, "Acknowledged by", "</li>").contains(">Undo</button>"));
}

#[tokio::test]
async fn an_outage_that_the_journal_lacks_is_listed_as_ongoing() {
    let page = get(&node(|_| {}).1, "/incidents").await.text;
    assert!(between(&page, "id=\"ongoing\"", "</section>").contains("refused: 10.0.0.1:443"));
}

#[tokio::test]
async fn only_an_admin_sees_the_token_in_a_heartbeat_url() {
    let (handle, router) = node(|_| {});
    create(
        &router,
        "my%20job",
        json!({ "push": { "every": "1d", "token": "s3cret&" } }),
    )
    .await;
    let path = "/targets/my%20job";
    let admin = User::sign_in(&router, "ada-token").await;
    let page = admin.get(path).await.text;
    let command = r"3 'http://node:7717/v1/push/my'\%'20job/token=s3cret'\%'26'";
    assert!(page.contains(command), "{page}");
    for absent in ["Apdex", "Median", "0.00 ms", "resolve", "/api/push/"] {
        assert!(!page.contains(absent), "{absent}");
    }
    let operator = User::sign_in(&router, "otto-token").await;
    for user in [operator, User::anonymous(&router)] {
        let page = user.get(path).await.text;
        assert!(page.contains("/token=TOKEN") && !page.contains("s3cret"));
    }
    configure(&handle, |it| it.url = Some("https://example.org/up".into()));
    let page = get(&router, path).await.text;
    assert!(
        page.contains(r"'https://example.org/up/v1/push/my'\%'20job/")
            && !page.contains("data-origin")
    );
}

fn turn_into_job(handle: &NodeHandle, name: &str) {
    let push = health::Push::every(Duration::from_hours(1));
    fake::redefine(handle, name, |definition| {
        definition.probe = probes::Probe::Push(push.into()).spec();
    });
}

#[tokio::test]
async fn the_runs_of_a_job_precede_even_its_open_incident() {
    let (handle, router) = node(|_| {});
    turn_into_job(&handle, "login-eu-0001");

    let page = get(&router, DOWN).await.text;
    let above_runs = between(&page, "aria-label=\"Actions\"", "id=\"runs\"");
    assert_text(above_runs, &[], &["id=\"incidents\"", "id=\"heartbeat\""]);
    assert_eq!(page.matches("id=\"incidents\"").count(), 1);
}

#[tokio::test]
async fn a_job_without_an_owner_does_not_claim_to_have_no_runs() {
    let handle = crate::zones::handle();
    turn_into_job(&handle, "printer");
    let router = roundsman_web::router(handle);

    let page = get(&router, "/targets/printer").await.text;
    let runs = between(&page, "id=\"runs\"", "</section>");
    assert_text(runs, &["no reachable node owns"], &["No runs"]);
}

#[test]
fn the_heartbeat_url_has_the_origin_that_the_browser_uses() {
    let Some(mut browser) = browser() else { return };
    let handle = fake::populated(1);
    turn_into_job(&handle, "shop-eu-0000");
    // Like nginx by default, this replaces the Host header.
    let node = serve(handle);
    let proxy = testkit::http::Server::start(move |request| {
        use std::io::{Read as _, Write as _};
        let mut stream = std::net::TcpStream::connect(node).expect("the node listens");
        let line = request.line.replace("/v1/events", "/healthz");
        let head = format!(
            "{} HTTP/1.1\r\nHost: {node}\r\nConnection: close\r\n\r\n",
            line.trim()
        );
        let mut response = String::new();
        stream.write_all(head.as_bytes()).expect("a request");
        let _ = stream.read_to_string(&mut response);
        response
    });
    browser.open(&format!("http://{}{UP}", proxy.address));
    browser.until_text("#heartbeat", &format!("'http://{}/v1/push/", proxy.address));
}

#[test]
fn no_time_is_shown_in_utc() {
    let Some(mut browser) = browser() else { return };
    let handle = fake::populated(3);
    let second = Duration::from_secs(1);
    let slow = Warning::Slow(Wall(0), second, second / 2);
    handle.set_warnings("login-eu-0001".into(), [slow].into());
    let address = serve(handle);
    browser.call(
        "Emulation.setTimezoneOverride",
        json!({ "timezoneId": "Asia/Kolkata" }),
    );
    for path in ["/incidents", DOWN] {
        browser.open(&format!("http://{address}{path}"));
        browser.until("document.querySelector('.incident')");
        let texts = "document.querySelector('main').innerText + [...document.querySelectorAll('main [title]')].map((it) => it.title)";
        browser.until(&format!("!/UTC|\\dT\\d/.test({texts})"));
    }
    browser.until_text(".notes .warning", "05:30:00");
    browser.open(&format!("http://{address}/incidents"));
    browser.until("/^Asia/.test(document.querySelector('[name=tz]').value)");
}

#[test]
fn the_chart_keeps_its_zoom_and_its_cursor_when_the_data_changes() {
    let Some(mut browser) = browser() else { return };
    let handle = fake::populated(3);
    record_history(&handle, 100);
    record_a_year(&handle);
    let address = serve(Arc::clone(&handle));
    browser.set_screen(375, 1_400, "light");
    browser.open(&format!("http://{address}/targets/search-eu-0002?over=7d"));
    browser.until("document.querySelector('#plot canvas')");
    let touch = |browser: &mut testkit::browser::Browser| {
        let script = "(({ x, y }) => ({ x: x + 20, y: y + 50 }))(document.querySelector('.u-over').getBoundingClientRect())";
        let point = browser.eval(script);
        for (kind, points) in [("touchStart", json!([point])), ("touchEnd", json!([]))] {
            browser.call(
                "Input.dispatchTouchEvent",
                json!({ "type": kind, "touchPoints": points }),
            );
        }
        browser.until_text(".tip", "Median");
        browser.eval("document.querySelector('.tip b').textContent")
    };
    browser.eval("document.querySelector('.zoom button').click()");
    let zoomed = touch(&mut browser);

    fake::change(&handle, "search-eu-0002", State::Down, Reason::Refused);
    browser.until_text("#chart .key", "Outage");
    let tip = "document.querySelector('.tip:not([hidden]) b').textContent";
    assert_eq!(browser.eval(tip), zoomed);
    browser.eval("document.querySelector('.zoom button + button').click()");
    let unzoomed = touch(&mut browser);
    assert_ne!(unzoomed, zoomed);

    // The zoom keeps the tapped time in its place, also once the cursor has left the chart.
    browser.eval("document.querySelector('.u-over').dispatchEvent(new MouseEvent('mouseleave'))");
    browser.eval("document.querySelector('.zoom button').click()");
    assert_ne!(touch(&mut browser), zoomed);
    assert_eq!(browser.console_errors(), [""; 0]);
}

#[tokio::test]
async fn rare_figures_and_periods_beyond_the_targets_life_are_folded() {
    let (handle, router) = node(|_| {});
    record_history(&handle, 200);
    let page = get(&router, UP).await.text;
    let (open, more) = page.split_once("<summary>More figures").expect("a fold");
    let folded = [
        ">7 days<",
        ">Year<",
        "p95",
        "Apdex",
        "Until down",
        "Source",
        "Show as YAML",
        "/explain",
    ];
    assert_text(open, &[">Hour<", ">24 hours<"], &folded);
    assert_text(more, &folded, &[]);

    record_a_year(&handle);
    // Reads and messages from peers take turns, and each of the three targets has a message.
    for _ in 0..3 {
        get(&router, UP).await;
    }
    let page = get(&router, UP).await.text;
    assert_text(
        between(&page, "aria-label=\"Period\"", "</ul>"),
        &[">90 days<"],
        &[],
    );
}

#[tokio::test]
async fn a_single_node_offers_zones_only_to_a_target_that_uses_them() {
    let router = node(|_| {}).1;
    let ada = User::sign_in(&router, "ada-token").await;
    assert_text(&ada.get("/new-target").await.text, &[], &["<summary>Zones"]);
    create(
        &router,
        "far",
        json!({ "tcp": "10.0.0.9:80", "from": "us" }),
    )
    .await;
    ada.assert_sees("/targets/far/edit", "<summary>Zones").await;
}

#[tokio::test]
async fn every_date_has_its_zone_and_long_durations_are_in_days() {
    let router = node(|_| {}).1;
    let page = get(&router, DOWN).await.text;
    let dates = Vec::from_iter(page.split("data-as=\"second\">").skip(1));
    assert!(
        dates.len() > 1
            && dates
                .iter()
                .all(|it| between(it, "", "<").ends_with(" UTC"))
    );
    create(&router, "job", json!({ "push": "45d 90m" })).await;
    assert_text(
        &get(&router, "/targets/job").await.text,
        &["every 45d 1h 30m"],
        &[],
    );
}

#[tokio::test]
async fn a_certificate_is_highlighted_only_while_it_has_a_warning() {
    let (handle, router) = node(|_| {});
    let name = "shop-eu-0000";
    let slot = handle.view().get(name).expect("a target").slot;
    let ends = Wall(handle.clock().wall().0 + 5 * 86_400_000);
    let mut outcome = Outcome::new(CheckResult::Passed);
    outcome.cert_expiry = Some(ends);
    record(&handle, slot, &outcome);
    let is_highlighted = async || {
        let page = get(&router, UP).await.text;
        between(&page, "<dt>Certificate</dt>", "</dd>").contains("unknown")
    };
    assert!(!is_highlighted().await);

    let warning = Warning::Expiry(health::Expiry::certificate(ends), 2, None);
    handle.set_warnings(name.into(), [warning].into());
    assert!(is_highlighted().await);
}

#[tokio::test]
async fn a_failure_right_after_an_edit_is_not_shown_as_a_long_gap() {
    let (handle, router) = node(|_| {});

    // The driver discards a target's results when its probe changes.
    handle.statistics().clear(Slot(0));
    let failure = Outcome::new(CheckResult::Failed(Reason::Refused));
    record(&handle, Slot(0), &failure);

    let page = get(&router, UP).await.text;
    assert_text(
        between(&page, "class=\"who\"", "</header>"),
        &[
            "it was up before the last edit",
            "1 check failed since (refused)",
        ],
        &["stale", "<small>for ", "no recent result"],
    );
}

#[tokio::test]
async fn a_target_without_recent_checks_is_stale_since_a_readable_time() {
    let (handle, router) = node(|_| {});
    handle.statistics().clear(Slot(0));

    let page = get(&router, UP).await.text;
    let head = between(&page, "class=\"who\"", "</header>");
    assert_text(head, &["stale", "no recent result since <time"], &[]);
}

#[tokio::test]
async fn a_single_node_is_not_mentioned_and_the_words_are_plain() {
    let router = roundsman_web::router(crate::zones::handle());
    let page = get(&router, "/targets/shop?zone=eu-1").await.text;
    assert_text(
        between(&page, "<main", "</main>"),
        &[">Duration<", "server response <b>"],
        &[
            "checked by",
            "evaluated by",
            "alice",
            ">For<",
            "processing <b>",
        ],
    );
}

#[test]
fn one_menu_silences_pauses_and_starts_maintenance_and_escape_closes_it() {
    let Some(mut browser) = browser() else { return };
    let (handle, _) = node(|_| {});
    browser.set_screen(390, 844, "light");
    browser.open(&format!("http://{}{UP}", serve(handle)));
    browser.follow(".actions a");
    browser.fill("#token", "otto-token");
    browser.follow("#use-token");
    assert_eq!(browser.text(".actions").trim(), "Silence or pause");

    browser.click("#quiet > summary");
    for effect in ["downtime counts", "No checks", "downtime does not count"] {
        browser.until_text("#quiet", effect);
    }
    browser.click("#silence summary");
    browser.fill("#comment", "new disk");
    browser.press("Escape");
    browser.until("!document.querySelector('#quiet').open");
    browser.until("document.activeElement.matches('#quiet > summary')");

    // Escape on the menu's button must not also leave the page.
    browser.click("#quiet > summary");
    browser.press("Escape");
    browser.click("#quiet > summary");
    browser.follow("#maintain");
    assert_eq!(
        browser.eval("location.pathname + location.search"),
        "/maintenance/new?target=shop-eu-0000&start=now"
    );
}
