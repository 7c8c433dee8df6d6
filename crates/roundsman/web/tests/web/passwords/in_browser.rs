//! The pages for passwords in Chromium.

use config::ReadCredentials;
use serde_json::json;
use testkit::browser::{Browser, artifacts};

use super::{ANNA, FIRST, code_in, quick_start};
use crate::browser::{browser, runtime, serve};
use crate::schema::send_as;
use crate::user::configure;

/// Asserts that the page fits and that axe-core finds nothing, and saves its pictures.
fn inspect(browser: &mut Browser, name: &str) {
    let axe = testkit::program("ROUNDSMAN_TEST_AXE", "axe-core");
    let axe = axe.map(|path| std::fs::read_to_string(path).expect("a script"));

    for (width, scheme) in [(1_180, "light"), (390, "dark")] {
        browser.set_screen(width, 900, scheme);
        browser.screenshot(&artifacts().join(format!("password-{name}-{width}.png")));
        let fits = browser.eval("document.documentElement.scrollWidth <= innerWidth");
        assert_eq!(fits, true, "{name}");

        if let Some(axe) = &axe {
            browser.eval(axe);
            let violations = "axe.run().then(result => result.violations.map(found => `${found.id}: ${found.nodes[0].html}`))";
            assert_eq!(browser.eval(violations), json!([]), "{name}");
        }
    }
}

#[test]
fn a_person_who_follows_an_alerts_link_on_a_phone_returns_to_it_after_signing_in() {
    let Some(mut browser) = browser() else { return };
    let (handle, router) = quick_start();
    let url = format!("http://{}", serve(handle.clone()));
    let request = send_as(&router, "Bearer generated", "POST", "/v1/sign-in-links", "");
    let code = code_in(&runtime().block_on(request).text);

    browser.visit(&format!("{url}/sign-in?code={code}"));
    inspect(&mut browser, "offer");
    browser.fill("#password", FIRST);
    browser.follow("#set-password");

    browser.open(&format!("{url}/access"));
    browser.until_text("#people", "owner");
    browser.fill("#person", ANNA);
    browser.follow("#invite");
    let invitation = browser.text("#link code");
    browser.open(&format!("{url}/access"));
    inspect(&mut browser, "access");

    browser.open(&invitation);
    inspect(&mut browser, "invitation");
    browser.fill("#password", FIRST);
    let reveal =
        "document.querySelector('#reveal').click(), document.querySelector('#password').type";
    assert_eq!(browser.eval(reveal), "text");
    browser.follow("#accept");
    browser.follow("header a.user");
    inspect(&mut browser, "account");
    browser.follow("header button");
    inspect(&mut browser, "sign-in");

    // While reads are open, the link shows the page, whose header leads to the sign-in.
    let alert = format!("{url}/targets/login-eu-0001?over=30d");
    browser.open(&alert);
    browser.follow("header .account a");
    // The sign-in page has the same link, which must not lose the way back.
    browser.follow("header .account a");
    sign_in_after_a_typo(&mut browser);
    assert_eq!(browser.eval("location.href"), alert);

    browser.follow("header button");
    configure(&handle, |settings| {
        settings.readers = Some(ReadCredentials::default())
    });
    browser.open(&alert);
    sign_in_after_a_typo(&mut browser);
    assert_eq!(browser.eval("location.href"), alert);
}

fn sign_in_after_a_typo(browser: &mut Browser) {
    browser.fill("#username", ANNA);
    browser.fill("#password", "a typo");
    browser.follow("#sign-in");

    browser.until_text("[role=alert]", "wrong");
    browser.fill("#password", FIRST);
    browser.follow("#sign-in");
}
