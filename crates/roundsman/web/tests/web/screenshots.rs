//! The manual's screenshots, and their dark, phone and print versions for review.

use std::fs;
use std::path::Path;

use base::Wall;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use history::ledger::Month;
use serde_json::json;
use testkit::browser::{Browser, artifacts};
use testkit::wait_until;

use crate::browser::{browser, serve};
use crate::company;

const SCREENS: [(u32, &str); 4] = [
    (1180, "light"),
    (1180, "dark"),
    (375, "light"),
    (375, "dark"),
];

/// With `ROUNDSMAN_UPDATE=1`, it also replaces the pictures in `docs`.
#[test]
#[ignore = "takes pictures for people"]
fn screenshots_of_a_company() {
    let Some(mut browser) = browser() else { return };
    let handle = company::node();
    let previous = Month::of(Wall(Month::of(handle.clock().wall()).start().0 - 1));
    let report = format!("/reports?month={previous}&time_zone=Europe/Berlin&objective=99.9");
    let url = format!("http://{}", serve(handle));
    let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs");
    browser.call(
        "Emulation.setTimezoneOverride",
        json!({ "timezoneId": "Europe/Berlin" }),
    );
    browser.open(&format!("{url}/status"));
    // History records the three months in the background.
    let is_complete = "refresh().then(() => \
        document.querySelector('.periods') !== null && !document.querySelector('.days > .none'))";
    wait_until("every day has data", || browser.eval(is_complete) == true);
    browser.open(&format!("{url}/sign-in"));
    browser.fill("#token", "ada-token");
    browser.follow("#use-token");
    browser.eval("document.cookie = 'roundsman_first_steps=hidden; path=/'");
    for (name, path, folder) in [
        ("report", report.as_str(), "guides/images"),
        (
            "page-report",
            &format!("{report}&page=default"),
            "guides/images",
        ),
        ("status-page", "/status", "guides/images"),
        ("incident", "/targets/Payments?over=30d", "guides/images"),
        ("add-target", "/new-target", "guides/images"),
        ("notifications", "/notifications", "guides/images"),
        ("page", "/", ""),
    ] {
        for (width, scheme) in SCREENS {
            browser.set_screen(width, 600, scheme);
            browser.open(&format!("{url}{path}"));
            browser.until("(document.querySelector('#pulse') ?? { dataset: { state: 'live' } }).dataset.state === 'live'");
            // The prepared history has no journal, so the report's incidents have no causes.
            if name == "report" {
                browser.eval("document.querySelector('#incidents').remove()");
            }
            let height = browser.eval("document.documentElement.scrollHeight");
            browser.set_screen(width, height.as_u64().expect("a height") as u32, scheme);
            browser.screenshot(&artifacts().join(format!("company-{name}-{width}-{scheme}.png")));
        }
        print(&mut browser, name);
        if std::env::var_os("ROUNDSMAN_UPDATE").is_some() {
            let taken = artifacts().join(format!("company-{name}-1180-light.png"));
            fs::copy(taken, docs.join(folder).join(format!("{name}.png"))).expect("a copy");
        }
    }
}

/// Saves the page as a PDF, and as a picture of the width of an A4 page.
fn print(browser: &mut Browser, name: &str) {
    browser.set_screen(718, 1_400, "light");
    browser.call("Emulation.setEmulatedMedia", json!({ "media": "print" }));
    browser.screenshot(&artifacts().join(format!("company-{name}-print.png")));
    let pdf = browser.call("Page.printToPDF", json!({}));
    let pdf = BASE64_STANDARD.decode(pdf["data"].as_str().expect("text"));
    let file = artifacts().join(format!("company-{name}.pdf"));
    fs::write(file, pdf.expect("base64")).expect("a file");
    browser.call("Emulation.setEmulatedMedia", json!({ "media": "" }));
}
