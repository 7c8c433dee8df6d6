//! The card of an incident: what shares one, how long it stays open, and its offer to resolve a notice.

use std::sync::Arc;

use agent::handle::NodeHandle;
use base::{Duration, Wall};
use health::alerting::Warning;
use health::{Reason, State};
use serde_json::json;

use crate::browser::{browser, runtime, serve};
use crate::fake;
use crate::maintenance::submit;
use crate::schema::{assert_text, call, visit};
use crate::user::{User, between, configure, page_for};

const OFFER: &str = "Resolve the notice?";

/// A node whose targets `cart` and `pay` are public as "Cart" and "Checkout", and whose target `db` is private.
fn shop() -> Arc<NodeHandle> {
    let targets = [(20, "cart"), (21, "pay"), (22, "db")];
    let handle = fake::handle(targets.map(|(slot, name)| fake::row(slot, name)).into());
    configure(&handle, |_| {});
    fake::label(&handle, "cart", "status_page", "Cart");
    fake::label(&handle, "pay", "status_page", "Checkout");
    handle
}

async fn operator(handle: &Arc<NodeHandle>) -> User {
    User::sign_in(&roundsman_web::router(Arc::clone(handle)), "otto-token").await
}

fn fail(handle: &NodeHandle, name: &str) {
    fake::change(handle, name, State::Down, Reason::Refused);
}

fn recover(handle: &NodeHandle, name: &str) {
    fake::change(handle, name, State::Up, Reason::None);
}

/// Publishes the prefilled notice at `link`, and returns its path.
async fn announce(user: &User, link: &str) -> String {
    let choices = [("state", "investigating"), ("impact", "outage")];
    let reply = submit(user, link, &choices).await;
    assert_eq!(reply.status, 303, "{}", reply.text);
    reply.header("location").to_owned()
}

async fn open_cards(user: &User) -> String {
    let page = user.get("/incidents").await.text;
    between(&page, "id=\"ongoing\"", "</section>").to_owned()
}

fn count_cards(html: &str) -> usize {
    let all = html.matches("<li class=\"incident ").count();
    all - html.matches("brief\" id=\"part").count()
}

#[tokio::test]
async fn only_a_public_target_offers_to_tell_customers() {
    let handle = shop();
    let otto = operator(&handle).await;
    fail(&handle, "db");
    let cards = open_cards(&otto).await;
    assert_text(&cards, &["Acknowledge"], &["Tell customers"]);

    fail(&handle, "pay");
    let cards = open_cards(&otto).await;
    assert_eq!(cards.matches("Tell customers").count(), 1);
    let link = between(&cards, "post\" href=\"", "\"").replace("&amp;", "&");
    announce(&otto, &link).await;

    let cards = open_cards(&otto).await;
    assert_eq!(count_cards(&cards), 2);
    let expected = ["Update customers", "Checkout is unavailable"];
    assert_text(&cards, &expected, &["Tell customers", OFFER]);
}

#[tokio::test]
async fn a_notice_is_offered_for_resolving_only_when_all_its_targets_have_recovered() {
    let handle = shop();
    let otto = operator(&handle).await;
    fail(&handle, "cart");
    fail(&handle, "pay");
    let notice = announce(&otto, "/notices?target=cart&target=pay").await;
    let resolve = format!("{notice}/resolve");

    let cards = open_cards(&otto).await;
    assert_eq!(count_cards(&cards), 1);
    assert_text(&cards, &["2 targets: cart, pay"], &[]);

    recover(&handle, "pay");
    for path in ["/", "/incidents", "/targets/pay"] {
        assert_text(&otto.get(path).await.text, &[], &[OFFER]);
    }
    let early = otto.post(&resolve, &[("text", "Too early.")]).await;
    assert_eq!(early.status, 409);
    assert_text(&early.text, &["Too early.</textarea>"], &[]);

    recover(&handle, "cart");
    for path in ["/", "/incidents", "/targets/pay"] {
        let question = "cart, pay have recovered. Resolve the notice?";
        otto.assert_sees(path, question).await;
    }
    let for_reader = page_for(&otto.router, "rita-token", "/incidents").await;
    assert_text(&for_reader, &["Notice posted"], &["/resolve", "customers"]);
    let for_visitor = visit(&otto.router, "/incidents").await.text;
    assert_text(&for_visitor, &["Notice posted"], &["otto"]);

    let invalid = [("text", "Fixed."), ("ended_at", "2001-01-01T00:00")];
    let reply = otto.post(&resolve, &invalid).await;
    assert_text(&reply.text, &["before the start", "Fixed.</textarea>"], &[]);
    for text in ["Fixed.", "Fixed by two people."] {
        let fields = [("text", text), ("target", "pay")];
        let reply = otto.post(&resolve, &fields).await;
        assert_eq!(reply.header("location"), "/targets/pay#incidents");
    }

    let notices = call(&otto.router, "GET", "/v1/notices", "").await;
    assert_text(&notices.text, &["Fixed."], &["two people"]);
    assert_eq!(
        notices.json()["items"][0]["services"],
        json!(["Cart", "Checkout"])
    );
    let page = otto.get("/incidents").await.text;
    assert_text(&page, &["Notice resolved"], &["id=\"ongoing\"", OFFER]);
}

#[tokio::test]
async fn a_target_that_is_paused_or_unknown_has_not_recovered() {
    for state in [State::Paused, State::Unknown] {
        let handle = shop();
        let otto = operator(&handle).await;
        fail(&handle, "pay");
        announce(&otto, "/notices?target=pay").await;
        fake::change(&handle, "pay", state, Reason::None);
        assert_text(&open_cards(&otto).await, &["Update customers"], &[OFFER]);
    }
}

#[tokio::test]
async fn a_target_that_was_paused_while_down_prevents_the_offer_for_the_others() {
    let handle = shop();
    let otto = operator(&handle).await;
    fail(&handle, "cart");
    fail(&handle, "pay");
    let notice = announce(&otto, "/notices?target=cart&target=pay").await;
    fake::change(&handle, "cart", State::Paused, Reason::None);
    recover(&handle, "pay");

    assert_text(&open_cards(&otto).await, &["Update customers"], &[OFFER]);
    let resolve = format!("{notice}/resolve");
    assert_eq!(otto.post(&resolve, &[("text", "Fixed.")]).await.status, 409);

    recover(&handle, "cart");
    fake::change(&handle, "cart", State::Paused, Reason::None);
    assert_text(&open_cards(&otto).await, &[OFFER], &[]);
}

#[tokio::test]
async fn the_overview_shows_both_notices_about_one_outage() {
    let handle = shop();
    let otto = operator(&handle).await;
    fail(&handle, "pay");
    let titles = ["Cards are declined", "Invoices are late"];
    for title in titles {
        let notice = json!({ "title": title, "text": "Sorry.", "services": ["Checkout"] });
        call(&otto.router, "POST", "/v1/notices", &notice.to_string()).await;
    }

    let overview = otto.get("/").await.text;
    let lines = between(&overview, "id=\"open-now\"", "</section>");
    assert_text(lines, &titles, &[" more"]);
}

#[tokio::test]
async fn the_page_says_when_alerts_have_no_card() {
    let names = Vec::from_iter((20..65).map(|slot| (slot, format!("t{slot}"))));
    let rows = names.iter().map(|(slot, name)| fake::row(*slot, name));
    let handle = fake::handle(rows.collect());
    configure(&handle, |_| {});
    for (_, name) in &names {
        fake::redefine(&handle, name, |target| target.group = None);
        fail(&handle, name);
    }

    let otto = operator(&handle).await;
    let path = format!("/incidents?key={:016x}", fake::KEY);
    otto.assert_sees(&path, "Further alerts are listed once")
        .await;
}

#[test]
fn acknowledge_leaves_out_an_alert_that_has_only_just_joined_the_card() {
    let Some(mut browser) = browser() else { return };
    let handle = shop();
    fail(&handle, "pay");
    let link = "/notices?target=cart&target=pay";
    runtime().block_on(async { announce(&operator(&handle).await, link).await });

    let url = format!("http://{}", serve(Arc::clone(&handle)));
    browser.open(&format!("{url}/sign-in"));
    browser.fill("#token", "otto-token");
    browser.follow("main form:has(#token) button");
    browser.open(&format!("{url}/incidents"));

    // The page's clock is paused until the test advances it.
    browser.eval("performance.now = () => 0");
    fail(&handle, "cart");
    browser.until_text("#ongoing .acknowledge", "Acknowledge all 2");
    let submitted = "[...new FormData(document.querySelector('.acknowledge').form).keys()]\
        .filter((name) => name.startsWith('alert:')).sort().join()";
    assert_eq!(browser.eval(submitted), "alert:outage/pay");

    browser.eval("performance.now = () => 1000");
    let both = "alert:outage/cart,alert:outage/pay";
    assert_eq!(browser.eval(submitted), both);
}

#[tokio::test]
async fn a_warning_and_a_notice_without_an_outage_each_have_a_card_and_a_line() {
    let handle = shop();
    let otto = operator(&handle).await;
    let slow = Warning::Slow(Wall(0), Duration::from_secs(2), Duration::from_secs(1));
    handle.set_warnings("db".into(), [slow].into());
    let notice = json!({ "title": "Invoices are late", "text": "Sorry.", "services": ["Cart"] });
    call(&otto.router, "POST", "/v1/notices", &notice.to_string()).await;

    let cards = open_cards(&otto).await;
    assert_eq!(count_cards(&cards), 2);
    assert_text(&cards, &["slow since", "Invoices are late"], &[OFFER]);
    let overview = otto.get("/").await.text;
    let lines = between(&overview, "id=\"open-now\"", "</section>");
    assert_text(lines, &["slower than 1s", "Invoices are late"], &[" more"]);
}

#[tokio::test]
async fn a_mass_outage_has_one_card_and_one_acknowledge_which_can_be_undone() {
    let names = Vec::from_iter((20..80).map(|slot| (slot, format!("t{slot}"))));
    let rows = names.iter().map(|(slot, name)| fake::row(*slot, name));
    let handle = fake::handle(rows.collect());
    configure(&handle, |_| {});
    for (_, name) in &names {
        fake::redefine(&handle, name, |target| target.group = Some("rack".into()));
        fail(&handle, name);
    }
    let otto = operator(&handle).await;

    let cards = open_cards(&otto).await;
    assert_eq!(count_cards(&cards), 1);
    assert_eq!(cards.matches(">Acknowledge").count(), 1);
    let listed = cards.split('"').filter(|text| text.starts_with("alert:"));
    let fields = Vec::from_iter(listed.map(|name| (name, "on")));

    otto.post("/incidents/acknowledge", &fields).await;
    let expected = ["Acknowledged by <b>otto", ">Undo<"];
    assert_text(&open_cards(&otto).await, &expected, &["Acknowledge all"]);
    otto.post("/incidents/unacknowledge", &fields).await;
    assert_text(&open_cards(&otto).await, &["Acknowledge all 60"], &["Undo"]);
}

#[tokio::test]
async fn a_single_node_offers_only_the_kinds_of_incidents_that_targets_have() {
    let otto = operator(&shop()).await;
    let page = otto.get("/incidents").await.text;
    let hidden = ["Node lost", "Zone lost", "Network path lost"];
    assert_text(&page, &["Cannot be checked"], &hidden);
    otto.assert_sees("/incidents?kind=uplink", "selected>Network path lost")
        .await;
}

#[test]
fn the_offer_keeps_what_was_typed_and_a_phone_shows_whole_times() {
    let Some(mut browser) = browser() else { return };
    let handle = shop();
    fail(&handle, "pay");
    runtime().block_on(async { announce(&operator(&handle).await, "/notices?target=pay").await });
    recover(&handle, "pay");

    let url = format!("http://{}", serve(Arc::clone(&handle)));
    let zone = json!({ "timezoneId": "Asia/Kolkata" });
    browser.call("Emulation.setTimezoneOverride", zone);
    browser.set_screen(390, 800, "light");
    browser.open(&format!("{url}/sign-in"));
    browser.fill("#token", "otto-token");
    browser.follow("main form:has(#token) button");

    // A field that may take the width it needs must not become wider.
    let fits = "[...document.querySelectorAll('[type=datetime-local]')].every((field) => { \
        const given = field.offsetWidth; field.style.width = 'max-content'; return field.offsetWidth <= given; })";
    for path in ["/notices?target=pay", "/targets/pay"] {
        browser.open(&format!("{url}{path}"));
        assert_eq!(browser.eval(fits), true, "{path}");
    }

    browser.open(&format!("{url}/targets/pay"));
    let input = "[...new FormData(document.querySelector('.offer form')).values()].join()";
    browser.until_text(".offer", "pay has recovered. Resolve the notice?");
    let suggested = browser.eval(input).to_string();
    assert_text(&suggested, &["Checkout is available again."], &[]);
    browser.fill(".offer textarea", "Fixed at last.");
    let typed = browser.eval(input);
    browser.eval("refresh()");
    assert_eq!(browser.eval(input), typed);

    fail(&handle, "pay");
    browser.until("!document.querySelector('.offer')");
    recover(&handle, "pay");
    browser.until("document.querySelector('.offer textarea')?.value === 'Fixed at last.'");
    assert_eq!(browser.console_errors(), [""; 0]);
}
