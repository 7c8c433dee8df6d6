//! Incident notices, the feed, and the `status_page` section on the public page.

use std::sync::Arc;

use agent::handle::NodeHandle;
use axum::Router;
use axum::http::StatusCode;
use base::Wall;
use config::status_page::{Logo, StatusPage};
use health::alerting::{AlertStatus, Matcher, Quieting, Silence};
use health::{Reason, State};
use roundsman_web as web;
use serde_json::{Value, json};
use testkit::browser::artifacts;

use crate::browser::{browser, runtime, serve};
use crate::fake;
use crate::schema::{Reply, assert_text, call, get, read, send, visit};
use crate::user::{self, User};

const SVG: &str = "<svg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 9 9' width='900' height='900'>\
    <circle cx='4.5' cy='4.5' r='4' fill='teal'/><script>window.hasRun = true</script></svg>";

/// `t0`, `t1`, … are up, and public under these names.
fn node(names: &[&str]) -> Arc<NodeHandle> {
    crate::public::handle(names.iter().map(|name| (*name, State::Up)))
}

fn configure(handle: &NodeHandle, groups: &[(&str, &[&str])]) {
    let group = |(name, services): &(&str, &[&str])| {
        (
            Arc::from(*name),
            services.iter().copied().map(Arc::from).collect(),
        )
    };
    handle.publish_status_page(Arc::new(StatusPage {
        title: "Acme & Co".into(),
        logo: Logo::new(SVG.as_bytes()),
        groups: groups.iter().map(group).collect(),
        ..StatusPage::default()
    }));
}

/// Posts a notice, or an update of the notice `id`.
async fn post(router: &Router, id: Option<&str>, body: Value) -> Reply {
    let path = id.map_or("/v1/notices".to_owned(), |id| {
        format!("/v1/notices/{id}/updates")
    });
    call(router, "POST", &path, &body.to_string()).await
}

async fn open(router: &Router, body: Value) -> String {
    let notice = post(router, None, body).await.json();
    notice["id"].as_str().expect("an ID").to_owned()
}

#[track_caller]
fn assert_in_order(page: &str, texts: &[&str]) {
    texts
        .iter()
        .fold(page, |rest, text| match rest.split_once(text) {
            Some((_, rest)) => rest,
            None => panic!("{text} is missing or too early in {page}"),
        });
}

#[tokio::test]
async fn every_change_to_a_notice_is_public_at_once() {
    let router = web::router(node(&["Shop"]));
    let page = async || visit(&router, "/status").await.text;
    let feed = async || visit(&router, "/status/feed.atom").await.text;
    assert!(page().await.contains("All systems operational") && !feed().await.contains("<entry>"));

    let id = open(
        &router,
        json!({ "title": "Slow", "text": "one", "services": ["Shop"] }),
    )
    .await;
    assert_in_order(
        &page().await,
        &[
            "We are working on an incident",
            "Slow",
            "Affects Shop",
            "one",
        ],
    );
    assert!(!page().await.contains("All systems operational"));
    let updated = |feed: &str| {
        feed.rsplit("<updated>")
            .next()
            .map(|rest| rest[..24].to_owned())
    };
    let before = updated(&feed().await);

    let body = json!({ "text": "two", "state": "resolved" });
    let notice = post(&router, Some(&id), body).await.json();
    assert_eq!(
        (&notice["title"], &notice["services"]),
        (&json!("Slow"), &json!(["Shop"]))
    );
    assert_in_order(
        &page().await,
        &["All systems operational", "Past incidents", "two", "one"],
    );
    let link = format!("\"./?incident={id}#notice-{id}");
    assert_in_order(
        &feed().await,
        &[&format!("urn:uuid:{id}"), &link, "two", "one"],
    );
    assert!(updated(&feed().await) > before);
    read(&router, "/v1/notices").await;

    for expected in [StatusCode::NO_CONTENT, StatusCode::NOT_FOUND] {
        let deleted = send(&router, "DELETE", &format!("/v1/notices/{id}"), "").await;
        assert_eq!(deleted.status, expected);
        assert!(!page().await.contains("Slow") && !feed().await.contains("Slow"));
    }
}

#[tokio::test]
async fn invalid_notices_are_refused_with_the_reason() {
    let router = web::router(node(&["Shop", "false"]));
    for (body, expected) in [
        (json!({ "text": "b" }), "'title'"),
        (json!({ "title": "a\nb", "text": "b" }), "'title'"),
        (json!({ "title": "a", "text": " " }), "'text'"),
        (
            json!({ "title": "a", "text": "é".repeat(8_193) }),
            "limit: 16384",
        ),
        (
            json!({ "title": "a", "text": "b", "state": "over" }),
            "or resolved",
        ),
        (
            json!({ "title": "a", "text": "b", "services": ["Shop", "t1"] }),
            "service 't1'",
        ),
        (
            json!({ "title": "a", "text": "b", "status": "resolved" }),
            "unknown field",
        ),
    ] {
        let response = post(&router, None, body).await;
        assert!(response.status.is_client_error(), "{}", response.text);
        assert!(response.text.contains(expected), "{}", response.text);
    }
    let valid = || json!({ "title": "a", "text": "b" });
    let mut id = String::new();
    for _ in 0..50 {
        id = open(&router, valid()).await;
    }
    let refused = post(&router, None, valid()).await.text;
    assert!(refused.contains("open notices (limit: 50)"), "{refused}");
    for _ in 1..50 {
        assert_eq!(
            post(&router, Some(&id), valid()).await.status,
            StatusCode::CREATED
        );
    }
    let refused = post(&router, Some(&id), valid()).await.text;
    assert!(refused.contains("updates (limit: 50)"), "{refused}");
}

#[tokio::test]
async fn an_operator_manages_a_notice_with_forms_and_is_not_named_in_public() {
    let handle = node(&["Blog", "Shop"]);
    user::configure(&handle, |_| {});
    let router = web::router(handle);
    let otto = User::sign_in(&router, "otto-token").await;
    otto.assert_sees("/page", "href=\"/notices\"").await;
    let mut fields = vec![
        ("title", "Slow"),
        ("state", "identified"),
        ("service:Shop", "on"),
    ];
    let refused = otto.post("/notices", &fields).await;
    assert_eq!(refused.status, StatusCode::UNPROCESSABLE_ENTITY);
    let kept = [
        "value=\"Slow\"",
        "text-notes\"><p class=\"invalid\"",
        "service:Shop\" checked",
    ];
    assert_in_order(&refused.text, &kept);

    fields.push(("text", "one"));
    let path = otto
        .post("/notices", &fields)
        .await
        .header("location")
        .to_owned();
    let shown = [
        "Affects Shop",
        "Identified",
        "by otto",
        "service:Shop\" checked",
    ];
    assert_in_order(&otto.get(&path).await.text, &shown);
    fields.push(("resolve", "true"));
    assert_eq!(
        otto.post(&path, &fields).await.status,
        StatusCode::SEE_OTHER
    );
    let notice = get(&router, &format!("/v1{path}")).await.json();
    assert!(notice["state"] == "resolved" && notice["updates"][1]["by"] == "otto");
    for public in [
        "/status",
        "/status/feed.atom",
        "/v1/notices",
        &format!("/v1{path}"),
    ] {
        let text = visit(&router, public).await.text;
        assert!(text.contains("Slow") && !text.contains("otto"), "{text}");
    }

    otto.post(&format!("{path}/delete"), &[]).await;
    let late = otto.post(&path, &fields).await;
    assert_in_order(&late.text, &["There is no notice", "one</textarea>"]);
}

#[tokio::test]
async fn the_feed_and_the_logo_need_no_credentials() {
    let handle = node(&["Shop"]);
    configure(&handle, &[]);
    user::configure(&handle, |settings| {
        user::private(settings);
        settings.url = Some("https://ops.example/up".into());
    });
    let router = web::router(handle);
    let links = [
        "href=\"./status/feed.atom\"",
        "src=\"./status/logo?v=",
        "Acme &amp; Co",
    ];
    assert_in_order(&visit(&router, "/status").await.text, &links);
    let feed = visit(&router, "/status/feed.atom").await;
    assert!(
        feed.text
            .contains("href=\"https://ops.example/up/status/feed.atom\"")
    );
    assert_eq!(visit(&router, "/status/logo").await.text, SVG);
    assert_eq!(
        visit(&router, "/v1/notices").await.status,
        StatusCode::UNAUTHORIZED
    );
}

#[tokio::test]
async fn groups_come_from_the_config_and_from_labels_and_keep_their_order_in_outages() {
    let handle = node(&["Api", "Blog", "Cart", "Docs", "Edge", "false"]);
    configure(&handle, &[("Zulu", &["Cart", "Api"]), ("Empty", &["Gone"])]);
    for (target, group) in [("t0", "Ignored"), ("t3", "Help"), ("t5", "Private")] {
        fake::label(&handle, target, "status_page_group", group);
    }
    let page = crate::public::text(&handle).await;
    assert_in_order(
        &page,
        &[
            "Zulu Cart",
            "Api",
            "Help Docs",
            "Other services Blog",
            "Edge",
        ],
    );
    // `web` is the `group` of these targets.
    assert_text(&page, &[], &["Ignored", "Empty", "Gone", "Private", "web"]);
    fake::change(&handle, "t4", State::Down, Reason::Refused);
    let page = crate::public::text(&handle).await;
    assert_in_order(&page, &["Zulu", "Other services Blog", "Edge Outage"]);
}

/// Each window has a target, and a start and an end in hours from the current hour.
fn schedule(handle: &NodeHandle, windows: &[(&str, i64, i64)]) -> impl Fn(i64) -> Wall + use<> {
    let hour = handle.clock().wall().0 / 3_600_000;
    let at = move |hours: i64| Wall((hour + hours) * 3_600_000);
    let mut alert_status = AlertStatus::default();
    let windows = windows.iter().map(|&(target, from, until)| Silence {
        id: format!("secret-{target}").into(),
        of: [Matcher::equal("target", target)].into(),
        from: at(from),
        until: at(until),
        by: "secret".into(),
        why: notify::MaintenanceWindow::NO_TEXT.into(),
        kind: Quieting::Window("UTC".into()),
        updated: Wall(0),
    });
    Arc::make_mut(&mut alert_status.quiet).windows = windows.map(Arc::new).collect();
    handle.publish_alert_status(Arc::new(alert_status));
    at
}

#[tokio::test]
async fn maintenance_of_public_services_is_announced_without_private_details() {
    let handle = node(&["Api", "Blog", "false", "Docs"]);
    let windows = [
        ("t1", -9, -8),
        ("t1", 24, 25),
        ("t1", 48, 49),
        ("t0", -1, 2),
        ("t0", 2, 3),
        ("t2", 5, 6),
        ("t3", 999, 1_000),
    ];
    let at = schedule(&handle, &windows);
    let time = |hours| net::text::rfc3339(at(hours))[..16].replace('T', " ") + " UTC";
    let page = crate::public::text(&handle).await;
    let expected = format!(
        "Maintenance In progress {} to {} Affects Api Scheduled {} to {} Affects Blog Services",
        time(-1),
        time(3),
        time(24),
        time(25)
    );
    assert_text(&page, &[&expected], &["secret"]);
}

#[test]
fn on_a_phone_outages_are_visible_at_once_and_notices_and_logos_run_no_scripts() {
    let Some(mut browser) = browser() else { return };
    let names = Vec::from_iter((0..40).map(|n| format!("Service {n}")));
    let handle = node(&Vec::from_iter(names.iter().map(String::as_str)));
    for n in 0..40 {
        fake::label(
            &handle,
            &format!("t{n}"),
            "status_page_group",
            &format!("Group {}", n / 4),
        );
    }
    configure(&handle, &[]);
    let windows = [
        ("t0", 3, 4),
        ("t1", 4, 5),
        ("t2", 5, 6),
        ("t3", 6, 7),
        ("t4", 7, 8),
    ];
    let _ = schedule(&handle, &windows);
    fake::change(&handle, "t39", State::Down, Reason::Refused);
    let (router, address) = (web::router(Arc::clone(&handle)), serve(handle));
    let is_visible = |selector: &str| {
        format!("document.querySelector('{selector}').getBoundingClientRect().bottom < 660")
    };
    browser.set_screen(390, 660, "light");
    browser.open(&format!("http://{address}/status"));
    browser.until("document.querySelector('header img').naturalWidth > 0");
    assert_eq!(browser.eval(&is_visible(".why.partial .names")), true);

    let text = "<b>x</b> &amp; ]]>\r\n\u{0}\u{1b}\u{ffff}<script>window.hasRun = true</script>";
    let body = json!({ "title": "W".repeat(199) + "\u{8}", "text": text });
    runtime().block_on(open(&router, body));
    browser.open(&format!("http://{address}/status?again"));
    assert_eq!(browser.eval(&is_visible(".incident h3")), true);
    assert_eq!(browser.eval(&is_visible(".why.partial .names")), true);
    assert_eq!(
        browser.eval("document.documentElement.scrollWidth <= 390"),
        true
    );
    let shown = "<b>x</b> &amp; ]]>\n\u{fffd}\u{fffd}\u{fffd}<script>window.hasRun = true</script>";
    assert_eq!(
        browser.eval("document.querySelector('.text').innerText"),
        shown
    );
    browser.screenshot(&artifacts().join("public-phone.png"));

    browser.eval(
        "fetch(document.querySelector('[rel=alternate]').href).then(r => r.text()).then(xml => {
            window.feed = new DOMParser().parseFromString(xml, 'application/xml');
        })",
    );
    browser.until("!!window.feed");
    assert_eq!(browser.eval("!!feed.querySelector('parsererror')"), false);
    let content = "new DOMParser().parseFromString(feed.querySelector('content').textContent, \
        'text/html').body.textContent";
    assert!(
        browser
            .eval(content)
            .as_str()
            .unwrap()
            .ends_with(&shown.replace('\n', ""))
    );
    assert_eq!(browser.console_errors(), [""; 0]);

    browser.open(&format!("http://{address}/status/logo"));
    assert_eq!(
        browser.eval("document.documentElement.tagName + !!window.hasRun"),
        "svgfalse"
    );
}
