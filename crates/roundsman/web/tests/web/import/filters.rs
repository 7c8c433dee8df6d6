//! An import keeps the filters that its caller has written, and confines those of a conversion.

use axum::Router;
use serde_json::{Value, json};

use super::{admin, settings, ticks};
use crate::schema::{execute, put, read, request_as};

/// A node that has the target `gateway` of the team `pay`.
async fn node() -> Router {
    let (_, router) = admin().await;
    put(&router, "/v1/targets/gateway", &target()).await;
    router
}

fn target() -> Value {
    json!({ "tcp": "192.0.2.1:1", "labels": { "team": "pay" } })
}

fn filter() -> Value {
    json!({ "team": "pay" })
}

/// Imports the target `cart` of the team `pay`, with the team's sink, window and pages. Returns the outcomes.
async fn import_as(router: &Router, agent: &str, hook: &str) -> Vec<Value> {
    let body = json!({ "items": [
        { "section": "alerts", "name": "pager", "settings": { "slack": hook, "match": filter() } },
        { "section": "maintenance", "name": "night", "settings": { "cron": "0 0 * * *", "for": "1h", "match": filter() } },
        { "section": "status_pages", "name": "pay", "settings": { "match": filter() } },
        { "section": "status_page", "settings": { "targets": ["cart", "gateway"] } },
        { "section": "targets", "name": "cart", "settings": target() },
    ] });
    let mut request = request_as("Bearer ada-token", "POST", "/v1/import", &body.to_string());
    request
        .headers_mut()
        .insert("user-agent", agent.parse().expect("a header"));

    let result = execute(router, request).await.json();
    let items = result["items"].as_array().expect("a list");
    items.iter().map(|item| item["outcome"].clone()).collect()
}

#[tokio::test]
async fn a_script_keeps_the_filters_of_its_sink_window_and_pages() {
    let router = node().await;

    let outcomes = import_as(&router, "curl/8.5.0", "http://192.0.2.2/a").await;

    assert_eq!(outcomes, ["added"; 5]);
    for path in [
        "/v1/sinks/pager",
        "/v1/maintenance/night",
        "/v1/status-pages/pay",
    ] {
        assert_eq!(settings(&router, path).await["match"], filter(), "{path}");
    }
    assert_eq!(
        settings(&router, "/v1/status-page").await["targets"],
        json!(["cart", "gateway"])
    );
    assert_eq!(ticks(&router, "cart").await, Value::Null);
}

#[tokio::test]
async fn a_repeated_script_adds_nothing() {
    let router = node().await;
    import_as(&router, "curl/8.5.0", "http://192.0.2.2/a").await;

    let outcomes = import_as(&router, "curl/8.5.0", "http://192.0.2.2/a").await;

    assert_eq!(outcomes, ["exists"; 5]);
    assert_eq!(read(&router, "/v1/sinks").await["items"][1], Value::Null);
}

#[tokio::test]
async fn the_targets_of_a_script_do_not_get_the_sink_or_window_of_another_team() {
    let router = node().await;
    let other = json!({ "team": "search" });
    let sink = json!({ "slack": "http://192.0.2.2/search", "match": other });
    put(&router, "/v1/sinks/pager", &sink).await;
    let window = json!({ "cron": "0 5 * * *", "for": "1h", "match": other });
    put(&router, "/v1/maintenance/night", &window).await;

    import_as(&router, "curl/8.5.0", "http://192.0.2.2/pay").await;

    assert_eq!(ticks(&router, "cart").await, json!(["pager (imported)"]));
    for (path, of_copy) in [
        ("/v1/sinks/pager", json!("none")),
        ("/v1/maintenance/night", json!({ "target": ["cart"] })),
    ] {
        assert_eq!(settings(&router, path).await["match"], other, "{path}");
        let copy = settings(&router, &format!("{path}%20(imported)")).await;
        assert_eq!(copy["match"], of_copy, "{path}");
    }
}

#[tokio::test]
async fn a_repeated_script_does_not_bring_back_a_window_that_was_moved() {
    let router = node().await;
    import_as(&router, "curl/8.5.0", "http://192.0.2.2/a").await;
    let moved = json!({ "cron": "0 5 * * *", "for": "1h", "match": filter() });
    put(&router, "/v1/maintenance/night", &moved).await;

    import_as(&router, "curl/8.5.0", "http://192.0.2.2/a").await;

    assert_eq!(
        read(&router, "/v1/maintenance").await["items"][1],
        Value::Null
    );
}

#[tokio::test]
async fn the_filters_from_the_cli_select_no_existing_target() {
    let router = node().await;

    import_as(&router, "roundsman/0.5.0", "http://192.0.2.2/a").await;

    assert_eq!(settings(&router, "/v1/sinks/pager").await["match"], "none");
    assert_eq!(ticks(&router, "cart").await, json!(["pager"]));
    let window = settings(&router, "/v1/maintenance/night").await;
    assert_eq!(window["match"], json!({ "target": ["cart"] }));
    for path in ["/v1/status-page", "/v1/status-pages/pay"] {
        let page = settings(&router, path).await;
        assert_eq!(page["targets"], json!(["cart"]), "{path}");
        assert_eq!(page["match"], Value::Null, "{path}");
    }
}
