//! Forms show the effect of an edit before they save it.

use serde_json::{Value, json};

use super::browser::Browser;
use super::{HOOK, job, put, start};
use crate::support::assert_has;
use crate::support::node::Node;

const CHANGE: &str = "/selection/change";
const UNSAVED: &str = "Nothing has been saved yet";

/// A node with the group `shop`, for which it has a pager, a window, a silence and a status page.
fn shop(config: &str) -> Node {
    let node = start(config);
    for name in ["cart", "till"] {
        let target = json!({ "tcp": "127.0.0.1:1", "group": "shop", "interval": "1h" });
        put(&node, &format!("/v1/targets/{name}"), &target);
    }
    put(&node, "/v1/targets/wiki", &job(&json!({ "group": "docs" })));

    let filter = json!({ "group": "shop" });
    let pager = json!({ "slack": format!("{HOOK}hunter2"), "match": filter, "after": "5m" });
    put(&node, "/v1/sinks/pager", &pager);
    let window = json!({ "cron": "0 3 * * *", "for": "1h", "match": filter });
    put(&node, "/v1/maintenance/nightly", &window);
    put(
        &node,
        "/v1/status-pages/customers",
        &json!({ "match": filter }),
    );

    let silence = json!({
        "matchers": [{ "name": "group", "value": "shop" }],
        "startsAt": "2020-01-01T00:00:00Z", "endsAt": "2099-01-01T00:00:00Z",
        "createdBy": "ada", "comment": "move",
    });
    let posted = node.send("POST", "/api/v2/silences", &silence.to_string());
    assert_eq!(posted.status, 200);
    node
}

/// The values of `group` in the filters of the pager, the window and the page.
fn groups(node: &Node) -> [Value; 3] {
    let paths = [
        "sinks/pager",
        "maintenance/nightly",
        "status-pages/customers",
    ];
    paths.map(|path| node.get(&format!("/v1/{path}"))["settings"]["match"]["group"].clone())
}

/// Selects targets in the overview, chooses Change, and submits that form with `fields`.
fn change(browser: &Browser<'_>, names: &[&str], fields: &[(&str, &str)]) -> String {
    let boxes = Vec::from_iter(names.iter().map(|name| format!("target:{name}")));
    let ticks = Vec::from_iter(boxes.iter().map(|name| (&**name, "on")));

    let form = browser.submit(&browser.open("/"), CHANGE, &ticks);
    browser.submit(&form, CHANGE, fields)
}

#[test]
fn a_renamed_group_keeps_its_filters_once_the_user_has_confirmed_that() {
    let node = shop("targets: []");
    let browser = Browser::sign_in(&node);

    let review = change(&browser, &["cart", "till"], &[("group", "web $hop")]);
    assert_has(
        &review,
        &[
            UNSAVED,
            "notification 'pager' no longer receives the alerts of 'cart', 'till'",
            "window 'nightly' no longer covers",
            "silence 'move' no longer covers",
            "page 'customers' no longer shows",
        ],
    );
    assert_eq!(node.get("/v1/targets/cart")["group"], "shop");
    assert_eq!(groups(&node), ["shop"; 3]);

    let updates = ["update:0", "update:1", "update:2", "update:3"].map(|name| (name, "on"));
    assert_has(
        &browser.submit(&review, CHANGE, &updates),
        &["Changed 2 targets"],
    );
    let cart = node.get("/v1/targets/cart");
    assert_eq!(
        [&cart["group"], &cart["quiet"]["why"]],
        ["web $hop", "move"]
    );
    assert_eq!(groups(&node), ["web $hop"; 3]);
    node.wait_shows("/status/customers", "cart");

    let export = node.text("/v1/export?secrets=true");
    assert_has(&export, &["hunter2", "5m"]);
}

#[test]
fn no_update_is_offered_that_would_select_other_targets_or_change_a_file() {
    let node = shop(&format!(
        "alerts: [{{ name: filed, webhook: '{HOOK}', match: {{ group: shop }} }}]\ntargets: []"
    ));
    let browser = Browser::sign_in(&node);

    let review = change(&browser, &["cart", "till"], &[("group", "store")]);
    assert_has(
        &review,
        &["'filed' no longer", "Update the notification 'pager'"],
    );
    assert!(!review.contains("Update the notification 'filed'"));

    // The group `docs` has a target that the filters do not select.
    let review = change(&browser, &["cart", "till"], &[("group", "docs")]);
    assert!(review.contains(UNSAVED) && !review.contains("Update the"));

    browser.submit(&review, CHANGE, &[("update:0", "on")]);
    assert_eq!(node.get("/v1/targets/cart")["group"], "docs");
    assert_eq!(groups(&node), ["shop"; 3]);
}

#[test]
fn the_form_of_one_target_asks_again_if_the_effect_has_changed() {
    let node = shop("targets: []");
    let browser = Browser::sign_in(&node);
    let path = "/targets/cart/edit";

    let fields = [("kind", "tcp"), ("group", "basket")];
    let review = browser.submit(&browser.open(path), path, &fields);
    assert_has(&review, &[UNSAVED, "to group 'shop' or 'basket'"]);

    let late = json!({ "webhook": HOOK, "match": { "group": "shop" } });
    put(&node, "/v1/sinks/second", &late);
    let review = browser.submit(&review, path, &fields);
    assert_has(&review, &[UNSAVED, "'second' no longer"]);
    assert_eq!(node.get("/v1/targets/cart")["group"], "shop");

    browser.submit(&review, path, &[fields[0], ("update:0", "on")]);
    assert_eq!(node.get("/v1/targets/cart")["group"], "basket");
    assert_eq!(
        groups(&node),
        [json!(["shop", "basket"]), json!("shop"), json!("shop")]
    );

    // An edit without an effect is saved at once.
    browser.submit(&browser.open(path), path, &[fields[0], ("interval", "2h")]);
    assert_eq!(node.get("/v1/targets/cart")["interval_ms"], 7_200_000);
}

#[test]
fn a_change_counts_only_real_changes_and_names_a_filter_that_still_applies() {
    let node = shop("targets: []");
    let browser = Browser::sign_in(&node);

    let review = change(&browser, &["cart"], &[("untick:pager", "on")]);
    assert_has(&review, &["'pager' still receives the alerts of 'cart'"]);
    let result = browser.submit(&review, CHANGE, &[]);
    assert_has(&result, &["Changed 0 targets", "nothing to change"]);

    change(&browser, &["cart"], &[("labels", "tier=1")]);
    let result = change(&browser, &["cart", "till"], &[("labels", "tier=1")]);
    assert_has(&result, &["Changed 1 target", "Skipped 1 target"]);
}

#[test]
fn only_where_ticked_ticks_the_present_targets_and_names_the_others() {
    let node = shop("targets: [{ name: filed, push: 1d, group: shop }]");
    let browser = Browser::sign_in(&node);
    let path = "/notifications/pager/edit";
    let is_ticked = |name: &str| {
        let form = browser.open(&format!("/targets/{name}/edit"));
        form.contains("name=\"notify:pager\" checked>")
    };

    let review = browser.submit(&browser.open(path), path, &[("group:shop", "")]);
    assert_has(
        &review,
        &[UNSAVED, "alerts of 'filed'. Targets of a config file"],
    );
    assert_eq!(groups(&node), ["shop"; 3]);

    let restricted = [("group:shop", ""), ("url", "http://127.0.0.2:9/")];
    let refused = browser.submit(&review, path, &restricted);
    assert!(refused.contains("restricted address") && !is_ticked("cart"));

    browser.submit(&review, path, &[("group:shop", "")]);
    assert_eq!(node.get("/v1/sinks/pager")["settings"]["match"], "none");
    assert_eq!(["cart", "till", "wiki"].map(is_ticked), [true, true, false]);
}

#[test]
fn a_filter_is_updated_only_on_request_and_never_that_of_an_unticked_sink() {
    let node = shop("targets: []");
    let browser = Browser::sign_in(&node);

    let fields = [("group", "retired"), ("untick:pager", "on")];
    let review = change(&browser, &["cart", "till"], &fields);
    assert!(review.contains("Update the silence") && !review.contains("Update the notification"));

    browser.submit(&review, CHANGE, &[]);
    let cart = node.get("/v1/targets/cart");
    assert!(
        cart["group"] == "retired" && cart["quiet"].is_null(),
        "{cart}"
    );
    assert_eq!(groups(&node), ["shop"; 3]);
}

#[test]
fn a_sink_for_some_kinds_of_alerts_is_not_ticked() {
    let node = shop("targets: []");
    let browser = Browser::sign_in(&node);
    let filter = json!({ "alertname": "CertificateEndsSoon" });
    put(
        &node,
        "/v1/sinks/renewals",
        &json!({ "webhook": HOOK, "match": filter }),
    );

    let path = "/notifications/renewals/edit";
    let untick = [("label:alertname=CertificateEndsSoon", "")];
    let review = browser.submit(&browser.open(path), path, &untick);
    assert_has(
        &review,
        &["'cart', 'till', 'wiki'. A tick would bring all alerts"],
    );

    browser.submit(&review, path, &untick);
    assert_eq!(node.get("/v1/sinks/renewals")["settings"]["match"], "none");
    assert!(!node.text("/v1/export").contains("notify"));
}
