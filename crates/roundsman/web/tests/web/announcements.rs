//! Which maintenance windows the page and its feed announce.

use std::sync::Arc;

use agent::handle::NodeHandle;
use health::State;
use serde_json::{Value, json};

use crate::browser::{browser, serve};
use crate::{fake, maintenance};

fn settings(handle: &NodeHandle) -> Value {
    let item = handle.items().get("maintenance", "Maintenance").cloned();
    item.expect("the window is stored").settings.clone()
}

#[test]
fn a_window_from_the_form_is_announced_only_if_the_user_asks() {
    let Some(mut browser) = browser() else { return };
    let handle = crate::public::handle([("Shop", State::Up)]);
    let address = serve(Arc::clone(&handle));
    browser.open(&format!("http://{address}/sign-in?next=/maintenance/new"));
    browser.fill("#token", fake::TOKEN);
    browser.follow("#use-token");
    browser.fill("[name='text']", "New disks");
    for is_announced in [false, true] {
        if is_announced {
            browser.open(&format!(
                "http://{address}/maintenance/edit?name=Maintenance"
            ));
            browser.click("[name='announce']");
        }
        browser.follow("#save");
        maintenance::apply(&handle);
        assert_eq!(settings(&handle).get("announce").is_none(), is_announced);
        for path in ["/status", "/status/feed.atom"] {
            let script = format!(
                "fetch('{path}').then(it => it.text()).then(it => it.includes('New disks'))"
            );
            let shows = browser.eval(&script);
            assert_eq!(shows, json!(is_announced), "{path}");
        }
    }
}
