//! One outage on a phone, from the alert to the resolved notice.

use std::sync::atomic::Ordering::Relaxed;

use serde_json::json;
use testkit::browser::{Browser, artifacts};
use testkit::webhook::Webhook;

use crate::sign_in;
use crate::support::node::Node;
use crate::support::targets::shop;

const QUESTION: &str = "Checkout has recovered. Resolve the notice?";
const ALL_CLEAR: &str = "Orders work again.";

fn assert_order(browser: &mut Browser, selector: &str, texts: &[&str]) {
    let shown = browser.text(selector);
    let mut rest = shown.as_str();
    for text in texts {
        let found = rest.split_once(text);
        rest = found.unwrap_or_else(|| panic!("no {text} in {shown}")).1;
    }
}

#[test]
fn an_outage_is_acknowledged_announced_and_resolved_from_one_card() {
    let Some(mut browser) = Browser::installed() else {
        return;
    };
    let (server, is_up) = shop("no database");
    let (_webhook, hook) = Webhook::start();
    let node = Node::start(&format!(
        "alerts: [{{ name: pager, webhook: 'http://{hook}/' }}]\n\
         status_page: {{ targets: [Checkout] }}\n\
         targets: [{{ name: Checkout, http: 'http://{}/', interval: 1s, timeout: 1s, fall: 2, rise: 1 }}]\n",
        server.address
    ));
    node.wait_state("Checkout", "up");
    browser.set_screen(390, 800, "light");
    let zone = json!({ "timezoneId": "Asia/Kolkata" });
    browser.call("Emulation.setTimezoneOverride", zone);
    sign_in(&mut browser, &node);

    is_up.store(false, Relaxed);
    browser.until_text("#open-now", "Checkout");
    browser.follow("#open-now h2 a");
    browser.until_text("#ongoing", "Notified pager");
    browser.screenshot(&artifacts().join("outage-alert.png"));
    let quiet = || node.get("/v1/targets/Checkout")["quiet"]["kind"].clone();
    browser.follow("#ongoing .acknowledge");
    assert_eq!(quiet(), "acknowledgement");
    browser.follow("#ongoing .undo button");
    assert!(quiet().is_null());
    browser.follow("#ongoing .acknowledge");

    browser.follow("#ongoing .post");
    browser.screenshot(&artifacts().join("outage-notice.png"));
    browser.follow("main button.primary");
    node.wait_shows("/status", "Checkout is unavailable");
    browser.go_to("/incidents");
    browser.until_text("#ongoing .events", "Acknowledged");
    let buttons = ["Undo", "Update customers"];
    let events = [
        "First failed check",
        "Down",
        "Notified pager",
        "Acknowledged",
        "Notice posted",
    ];
    assert_order(&mut browser, "#ongoing .buttons", &buttons);
    assert_order(&mut browser, "#ongoing .events", &events);
    assert_eq!(
        browser.eval("document.querySelectorAll('.incident, .offer').length"),
        1
    );
    browser.screenshot(&artifacts().join("outage-announced.png"));

    // The offer arrives with an update of the page, and later updates keep the input.
    is_up.store(true, Relaxed);
    browser.until_text("#ongoing", QUESTION);
    browser.screenshot(&artifacts().join("outage-recovered.png"));
    browser.fill(".offer textarea", ALL_CLEAR);
    browser.until_text("#ongoing", "pager (resolved)");
    browser.eval("refresh()");
    browser.follow(".offer button");

    node.wait_shows("/status", ALL_CLEAR);
    assert!(node.shows("/status", "All systems operational"));
    assert_eq!(
        browser.eval("document.querySelector('#ongoing')"),
        json!(null)
    );
    browser.until_text("#past", "Notice: Resolved");
    assert_eq!(browser.text("#past a.button.exclude"), "Do not count");
    browser.click("#past summary");
    let ending = ["Notice posted", "Recovered", "Notice resolved"];
    assert_order(&mut browser, "#past .events", &ending);
    browser.screenshot(&artifacts().join("outage-past.png"));

    let second = |time: &serde_json::Value| time.as_str().expect("a time")[..19].to_owned();
    assert_eq!(
        second(&node.get("/v1/notices")["items"][0]["ended_at"]),
        second(&node.get("/v1/incidents")["items"][0]["ended_at"])
    );
    assert_eq!(browser.console_errors(), [""; 0]);
}
