//! The public page for customers: its days, permanent links, words and look.

use std::io::Read as _;
use std::sync::Arc;

use agent::handle::NodeHandle;
use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::Request;
use config::status_page::{Access, Logo, StatusPage};
use health::{Reason, State};
use roundsman_web as web;
use serde_json::{Value, json};
use testkit::browser::artifacts;
use tower::ServiceExt as _;

use crate::browser::{browser, runtime, serve};
use crate::schema::{assert_text, call, visit};
use crate::{fake, public, uptime};

fn configure(handle: &NodeHandle, change: impl FnOnce(&mut StatusPage)) {
    let mut page = StatusPage::clone(&handle.status_page());
    change(&mut page);
    handle.publish_status_page(Arc::new(page));
}

async fn post(router: &Router, path: &str, body: Value) -> String {
    let notice = call(router, "POST", path, &body.to_string()).await.json();
    notice["id"].as_str().expect("an ID").to_owned()
}

/// Posts a notice about Shop, resolves it, and returns its ID.
async fn past_incident(router: &Router, title: &str) -> String {
    let body = json!({ "title": title, "text": "Looking", "services": ["Shop"] });
    let id = post(router, "/v1/notices", body).await;
    let body = json!({ "text": "Fixed", "state": "resolved" });
    post(router, &format!("/v1/notices/{id}/updates"), body).await
}

#[tokio::test]
async fn an_incident_keeps_its_link_and_its_end_after_it_has_left_the_overview() {
    let router = web::router(public::handle([("Shop", State::Up)]));
    let mut ids = Vec::new();
    for n in 0..26 {
        ids.push(past_incident(&router, &format!("Fault {n}")).await);
    }
    let overview = visit(&router, "/status").await.text;
    let id = ids
        .iter()
        .find(|it| !overview.contains(&format!("notice-{it}")));
    let id = id.unwrap();
    let history = visit(&router, "/status?history=1").await.text
        + &visit(&router, "/status?history=2").await.text;
    assert!(
        ids.iter()
            .all(|it| history.contains(&format!("?incident={it}")))
    );

    let link = format!("/status?utm=a&incident={id}");
    let times = async || {
        let page = visit(&router, &link).await.text;
        page[page.find("<dl").unwrap()..page.find("</dl>").unwrap()].to_owned()
    };
    let before = times().await;
    assert_text(&before, &["Started", "Ended", "Duration"], &[]);
    let body = json!({ "text": "Post-mortem", "state": "resolved" });
    post(&router, &format!("/v1/notices/{id}/updates"), body).await;
    assert_eq!(times().await, before);
    visit(&router, &link).await.assert_is(200, "Post-mortem");
    for query in ["incident=none", "history=3", "service=t0"] {
        let reply = visit(&router, &format!("/status?{query}")).await;
        reply.assert_is(404, "does not exist");
    }
}

#[tokio::test]
async fn a_paused_service_does_not_change_the_headline() {
    let handle = public::handle([("Shop", State::Up), ("Blog", State::Up)]);
    fake::change(&handle, "t1", State::Unknown, Reason::None);
    fake::redefine(&handle, "t1", |it| it.paused = true);
    let page = public::text(&handle).await;
    assert_text(
        &page,
        &["All systems operational", "Blog Not monitored"],
        &[],
    );
}

#[tokio::test]
async fn a_password_protects_the_default_page_and_the_badges_of_its_targets() {
    let handle = public::handle([("Shop", State::Up)]);
    crate::user::configure(&handle, crate::user::private);
    configure(&handle, |page| {
        page.access = Access::Password(config_reader::Secret::new("sesame"));
    });
    let router = web::router(handle);
    for path in [
        "/status?service=Shop",
        "/status/feed.atom",
        "/v1/targets/t0/badge.svg",
    ] {
        let reply = visit(&router, path).await;
        assert!(
            reply.status == 401 && !reply.text.contains("Operational"),
            "{path}"
        );
    }
}

#[tokio::test]
async fn a_page_of_200_services_and_90_days_is_small_and_has_few_tab_stops() {
    let handle = public::handle([("true", State::Up); 200]);
    configure(&handle, |page| page.days = 90);
    let request = Request::get("/status").header("accept-encoding", "br, gzip;q=0.5");
    let response = web::router(handle).oneshot(request.body(Body::empty()).unwrap());
    let body = to_bytes(response.await.unwrap().into_body(), 100_000)
        .await
        .unwrap();
    let mut page = String::new();
    flate2::read::GzDecoder::new(&body[..])
        .read_to_string(&mut page)
        .unwrap();
    assert_eq!(page.matches("</i>").count(), 200 * 90);
    assert_eq!(page.matches("tabindex=\"0\"").count(), 200);
    assert!(page.len() < 1_000_000, "{}", page.len());
}

#[test]
fn days_tell_their_story_in_the_companys_words_and_look() {
    let Some(mut browser) = browser() else { return };
    let handle = public::handle([("Shop", State::Up), ("Blog", State::Up)]);
    uptime::record_history(&handle, 3_000);
    configure(&handle, |page| {
        (page.days, page.language, page.accent) = (90, "de".into(), Some([0x66, 0x33, 0x99]));
        page.description = Some("Alle **Dienste**".into());
        page.footer = Some("Impressum".into());
        page.support_url = Some("mailto:help@example.org".into());
        page.stylesheet = Some("h1 { letter-spacing: 3px }".into());
        page.icon = Logo::new(b"<svg xmlns='http://www.w3.org/2000/svg'/>");
        for (key, text) in [
            ("operational", "<i>In Betrieb"),
            ("no_downtime", "Kein \"Ausfall\""),
            ("resolved", "Wiederherstellungsende"),
            ("date", "{day}.{month}.{year}"),
        ] {
            page.strings.set(key, text).unwrap();
        }
    });
    let router = web::router(Arc::clone(&handle));
    let id = runtime().block_on(past_incident(&router, "Slow checkout"));
    let url = format!("http://{}/status", serve(handle));
    browser.call(
        "Emulation.setFocusEmulationEnabled",
        json!({ "enabled": true }),
    );
    browser.set_screen(1100, 900, "light");
    browser.open(&url);
    browser.until("refresh().then(() => document.querySelector('.days > :is(.brief, .long)'))");
    let words = [
        "Alle Dienste",
        "<i>In Betrieb",
        "90 days ago",
        "Today",
        "Impressum",
    ];
    assert_text(&browser.text("main"), &words, &[]);
    let look = "[getComputedStyle(document.querySelector('.support')).backgroundColor, \
        getComputedStyle(document.querySelector('h1')).letterSpacing]";
    assert_eq!(browser.eval(look), json!(["rgb(102, 51, 153)", "3px"]));
    let lines = "(it => (it.selectNodeContents(document.querySelector('.update > b')), \
        it.getClientRects().length))(new Range())";
    assert_eq!(browser.eval(lines), 1, "a long state must stay one word");
    let mut fetch = |url: &str| {
        browser
            .eval(&format!("fetch({url}).then(it => it.text())"))
            .to_string()
    };
    assert_text(
        &fetch("document.querySelector('[rel=icon]').href"),
        &["2000/svg'/>"],
        &[],
    );
    assert_text(
        &fetch("'/status/badge.svg'"),
        &["Status: &lt;i&gt;In Betrieb"],
        &[],
    );

    // Blog has no downtime, and Shop has the notice.
    browser.eval("document.querySelector('.days > [tabindex=\"0\"]').focus()");
    browser.press("ArrowLeft");
    browser.eval("refresh()");
    let tip = browser.eval("getComputedStyle(document.activeElement, '::after').content");
    let yesterday = "new Date(Date.parse(document.querySelector('.days').dataset.from) + 88 * 864e5)\
        .toLocaleDateString('de', { year: 'numeric', month: 'short', day: 'numeric', timeZone: 'UTC' })";
    let yesterday = browser.eval(yesterday);
    assert_text(
        tip.as_str().unwrap(),
        &[yesterday.as_str().unwrap(), "Ausfall"],
        &[],
    );
    browser.screenshot(&artifacts().join("public-days.png"));

    browser.call(
        "Emulation.setScriptExecutionDisabled",
        json!({ "value": true }),
    );
    browser.set_screen(375, 900, "dark");
    browser.open(&format!("{url}?service=Shop"));
    let day = "document.querySelector('.days > :has(a)')";
    let place = format!("(it => ({{ x: it.x + 3, y: it.y + 9 }}))({day}.getBoundingClientRect())");
    let mut pointer = browser.eval(&place);
    pointer["type"] = "mouseMoved".into();
    browser.call("Input.dispatchMouseEvent", pointer);
    browser.until_text(".days", "Slow checkout");
    assert_text(&browser.text("main"), &["Downtime: ", "30 days ago"], &[]);
    assert_eq!(
        browser.eval("document.documentElement.scrollWidth <= 375"),
        true
    );
    browser.screenshot(&artifacts().join("public-days-phone.png"));
    let link = browser.eval(&format!("{day}.querySelector('a').href"));
    assert_eq!(link, format!("{url}?incident={id}"));
    assert_eq!(browser.console_errors(), [""; 0]);
}
