//! The form for a report, its downloads and the printed page, in Chromium.

use std::sync::atomic::Ordering::Relaxed;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::json;
use testkit::browser::{Browser, artifacts};

use crate::{Access, Site, target_server};

#[test]
fn a_report_is_chosen_downloaded_and_printed_behind_nginx() {
    let Some(mut browser) = Browser::installed() else {
        return;
    };
    let (server, is_up) = target_server();
    let config = format!(
        "api: {{ url: '$URL' }}\ndefaults: {{ interval: 500ms, timeout: 400ms }}\ntargets:\n\
         - {{ name: shop, http: 'http://{server}/shop', labels: {{ team: '<b>läden' }} }}\n\
         - {{ name: blog, http: 'http://{server}/blog' }}\n"
    );
    let Some(site) = Site::start(Access::Proxied("/"), &config) else {
        return;
    };
    site.node.wait_state("shop", "up");
    is_up.store(false, Relaxed);
    site.node.wait_state("shop", "down");
    browser.call(
        "Emulation.setTimezoneOverride",
        json!({ "timezoneId": "UTC" }),
    );
    browser.set_screen(1280, 900, "light");
    browser.open(&format!("{}/", site.url));
    browser.follow("header nav a[href$='/reports']");
    browser.until_text("#summary", "Total uptime");

    browser.click("form.report summary");
    browser.eval("month.value = ''; from.value = '2020-01-01'; by.value = 'label:team'");
    browser.fill("#time_zone", "Europe/Berlin");
    browser.fill("#objective", "high");
    browser.follow("#show");
    browser.until_text("[role=alert]", "such as 99.9");
    browser.fill("#objective", "99.9");
    browser.follow("#show");
    browser.until_text("#range", "(Europe/Berlin), objective 99.9 %");
    browser.until_text("#figures tbody tr", "met");
    browser.until_text("#figures tbody tr + tr", "<b>läden");
    browser.until_text("#figures tbody tr + tr", "missed");
    browser.until_text("#incidents tbody", "ongoing");
    browser.screenshot(&artifacts().join("report.png"));
    let csv =
        browser.eval("fetch(document.querySelector('#downloads a').href).then(it => it.text())");
    let csv = csv.as_str().expect("text");
    assert!(csv.contains("label:team,<b>läden,2020-01-01,"), "{csv}");

    assert_printable(&mut browser);
}

/// An A4 page has only the report, all of its columns, and dark text even in the dark scheme.
fn assert_printable(browser: &mut Browser) {
    browser.set_screen(718, 1000, "dark");
    let dark = json!([{ "name": "prefers-color-scheme", "value": "dark" }]);
    let media = json!({ "media": "print", "features": dark });
    browser.call("Emulation.setEmulatedMedia", media);
    browser.screenshot(&artifacts().join("report-printed.png"));
    let seen = browser.eval(
        "[['header.bar', 'form.report', '#downloads', 'h1', '#caveats', '#incidents']
            .map(it => document.querySelector(it).checkVisibility()),
          document.documentElement.scrollWidth <= innerWidth, getComputedStyle(document.body).color]",
    );
    let shown = [false, false, false, true, true, true];
    assert_eq!(seen, json!([shown, true, "rgb(0, 0, 0)"]));
    let pdf = browser.call("Page.printToPDF", json!({}));
    let pdf = BASE64_STANDARD.decode(pdf["data"].as_str().expect("text"));
    let pdf = pdf.expect("base64");
    assert!(
        String::from_utf8_lossy(&pdf).contains("/Count 1\n"),
        "one page"
    );
}
