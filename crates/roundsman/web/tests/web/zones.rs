//! Targets with `from` in the API, the metrics and the pages, on a node in the zone `eu-1`.

use std::sync::Arc;

use agent::handle::NodeHandle;
use axum::Router;
use axum::http::StatusCode;
use base::{Duration, Slot, Wall};
use health::{
    CheckResult, Definition, DownIf, Locations, OpenRow, Outcome, Phases, Reason, Source, State,
    Status, zone_check_name,
};
use roundsman_web as web;
use serde_json::{Value, json};

use crate::fake;
use crate::metrics::assert_promtool_accepts;
use crate::schema::{get, read, send};
use crate::uptime::record_history;

const PARTIAL: &str = "down from ap (refused), up from eu-1, no data from us";
const EXPIRY: Wall = Wall(1_900_000_000_000);

fn row(slot: u32, name: &str, from: Locations, status: (State, Reason, &str)) -> OpenRow {
    let plain = fake::row(0, "plain");
    let definition = Definition {
        name: name.into(),
        from: Some(from),
        labels: [("status_page".into(), "true".into())].into(),
        // Nothing becomes stale during a test, but a status from a day ago is.
        interval: Duration::from_hours(1),
        ..Definition::clone(&plain.definition)
    };
    let (since, (state, reason, detail)) = (plain.status.since, status);
    let detail = (!detail.is_empty()).then(|| detail.into());
    let status = Status::new(since).changed(state, since, reason, detail, 1);
    OpenRow::new(
        Slot(slot),
        definition.into(),
        (Source::Api, false),
        status,
        None,
    )
}

fn record(handle: &NodeHandle, slot: u32, micros: u64) {
    let mut outcome = Outcome::new(CheckResult::Passed);
    (outcome.phases, outcome.cert_expiry) = (Phases([0, micros, 0, 0, 0]), Some(EXPIRY));
    let (now, wall) = (
        handle.clock().now() + Duration::from_micros(1),
        handle.clock().wall(),
    );
    handle
        .statistics()
        .record(Slot(slot), now, wall, CheckResult::Passed, &outcome);
}

/// `shop` is checked from this zone, from a stale zone and from one without a live node.
pub(crate) fn handle() -> Arc<NodeHandle> {
    let only = |zone| Locations::Only(Locations::zones([zone]));
    let each = Locations::Each(
        Some(Locations::zones(["ap", "eu-1", "us"])),
        DownIf::Majority,
    );
    let of_shop =
        |slot, zone, status| row(slot, &zone_check_name("shop", zone), only(zone), status);
    let lost = |detail| (State::Unknown, Reason::NoLiveNode, detail);
    let handle = fake::handle(vec![
        of_shop(0, "ap", (State::Down, Reason::Refused, "10.0.0.1:443")),
        row(1, "shop", each, (State::Up, Reason::None, PARTIAL)),
        of_shop(2, "us", lost("no live node in zone us")),
        of_shop(3, "eu-1", (State::Up, Reason::None, "")),
        row(
            4,
            "printer",
            only("office"),
            lost("no live node in zone office"),
        ),
        fake::row(5, "plain"),
    ]);
    record(&handle, 3, 12_000);
    // Results from before `each` was set, and from a zone that is stale now.
    record(&handle, 1, 999_000);
    record(&handle, 0, 500_000);
    handle
}

fn column(list: &Value, key: &str) -> Value {
    let items = list.as_array().expect("a list").iter();
    items.map(|item| item[key].clone()).collect()
}

async fn target(router: &Router, name: &str, route: &str) -> Value {
    read(router, &format!("/v1/targets/{name}{route}")).await
}

#[tokio::test]
async fn a_target_lists_its_zones_and_has_the_latency_of_the_slowest_fresh_one() {
    let router = web::router(handle());
    let list = read(&router, "/v1/targets").await;
    assert_eq!(
        column(&list["items"], "name"),
        json!(["plain", "printer", "shop"])
    );
    assert!(list["items"][0].get("zones").is_none() && list["items"][0].get("from").is_none());
    let shop = &list["items"][2];
    assert_eq!(
        shop["from"],
        json!({"each": ["ap", "eu-1", "us"], "down_if": "majority"})
    );
    assert_eq!(
        (&shop["latency_ms"], &shop["stale"]),
        (&json!(12.0), &json!(false))
    );
    assert_eq!(shop["error"], PARTIAL);
    for (key, values) in [
        ("zone", json!(["ap", "eu-1", "us"])),
        ("state", json!(["down", "up", "unknown"])),
        ("reason", json!(["refused", null, "no_live_node"])),
        ("stale", json!([true, false, true])),
        ("latency_ms", json!([500.0, 12.0, null])),
    ] {
        assert_eq!(column(&shop["zones"], key), values, "{key}");
    }
    let explanation = target(&router, "shop", "/explain").await;
    assert_eq!(
        (&explanation["recent"], &explanation["partial"]),
        (&json!([]), &json!(false))
    );
    assert_eq!(explanation["zones"][1]["recent"][0]["latency_ms"], 12.0);
    assert_eq!(
        column(&explanation["zones"], "partial"),
        json!([true, false, true])
    );
    assert!(
        explanation["locations"]
            .as_str()
            .unwrap()
            .contains("more than half")
    );
    assert_eq!(
        target(&router, "shop", "/history").await["outcomes"],
        json!([])
    );
    let history = target(&router, "shop", "/history?zone=eu-1").await;
    assert_eq!(column(&history["outcomes"], "latency_ms"), json!([12.0]));
}

#[tokio::test]
async fn a_target_without_a_live_node_is_unknown_and_unowned() {
    let router = web::router(handle());
    let explanation = target(&router, "printer", "/explain").await;
    let printer = &explanation["target"];
    assert_eq!(
        (&printer["owner"], &printer["from"]),
        (&Value::Null, &json!(["office"]))
    );
    assert_eq!(printer["error"], "no live node in zone office");
    assert!(
        explanation["why"]
            .as_str()
            .unwrap()
            .contains(": no live node in zone office;")
    );
    assert_eq!(
        get(&router, "/v1/targets").await.json()["coverage"]["unowned"],
        1
    );
    let member = &read(&router, "/v1/members").await["items"][0];
    assert_eq!(
        (&member["owned"], &member["zone_checks"]),
        (&json!(2), &json!(1))
    );
    let badge = get(&router, "/v1/targets/printer/badge.svg").await.text;
    assert!(badge.contains("printer: unknown"), "{badge}");
    let page = get(&router, "/status").await.text;
    assert!(page.contains("some systems is unknown") && !page.contains("utage"));
    assert!(!page.contains("office") && !page.contains("eu-1"), "{page}");
}

#[tokio::test]
async fn uptime_exists_per_zone_and_overall_response_times_are_the_slowest_zones() {
    let handle = handle();
    record_history(&handle, 50);
    let router = web::router(handle);
    let shop = target(&router, "shop", "/uptime").await;
    let (zones, percent) = (&shop["zones"], |it: &Value| {
        it["uptime_percent"].as_f64().unwrap()
    });
    assert_eq!(column(zones, "zone"), json!(["ap", "eu-1", "us"]));
    assert!(percent(&zones[0]) < 91.0 && percent(&zones[1]) == 100.0 && percent(&shop) == 100.0);
    // This node has the ledger of a zone that it cannot reach.
    assert_eq!(percent(&zones[2]), 100.0);
    let median = shop["latency_ms"]["p50"].as_f64().unwrap();
    assert!((47.0..62.0).contains(&median), "{shop}");
    let ap = target(&router, "shop", "/uptime?zone=ap&periods=true").await;
    assert_eq!((&ap["target"], &ap["zone"]), (&json!("shop"), &json!("ap")));
    assert!(percent(&ap) < 91.0);
    let list = read(&router, "/v1/uptime").await;
    assert_eq!(
        column(&list["items"], "target"),
        json!(["plain", "printer", "shop"])
    );
    assert!(percent(&list["items"][2]["zones"][0]) < 91.0);
}

#[tokio::test]
async fn an_unknown_zone_is_an_error_and_internal_names_are_neither_shown_nor_accepted() {
    let router = web::router(handle());
    for route in ["uptime", "history"] {
        let unknown = get(&router, &format!("/v1/targets/shop/{route}?zone=mars")).await;
        assert_eq!(unknown.status, StatusCode::NOT_FOUND);
        assert!(
            unknown
                .text
                .contains("zone 'mars' (it is checked from ap, eu-1, us)")
        );
        let plain = get(&router, &format!("/v1/targets/printer/{route}?zone=office")).await;
        assert_eq!(plain.status, StatusCode::BAD_REQUEST);
    }
    for route in ["", "/explain", "/history", "/uptime", "/badge.svg"] {
        let internal = get(&router, &format!("/v1/targets/shop%1Fap{route}")).await;
        assert_eq!(internal.status, StatusCode::NOT_FOUND, "{route}");
        let text = get(&router, &format!("/v1/targets/shop{route}")).await.text;
        assert!(!text.contains("u001f"), "{text}");
    }
    let deleted = send(&router, "DELETE", "/v1/targets/shop%1Fap", "").await;
    assert_eq!(deleted.status, StatusCode::NOT_FOUND);
    for (path, text) in [
        ("/", "eu-1<span class=\"unseen\"> up</span> 12"),
        ("/targets/shop", "refused: 10.0.0.1:443"),
        ("/targets/shop?zone=eu-1", "total <b>12.0 ms"),
        ("/targets/shop?zone=mars", "is not checked from zone"),
        ("/targets/printer", "only nodes in zone office check it"),
    ] {
        let page = get(&router, path).await.text;
        assert!(page.contains(text), "{path}: {page}");
        assert!(!page.contains('\u{1f}') && !page.contains("%1F"), "{path}");
    }
}

#[tokio::test]
async fn zones_have_their_own_metrics_and_other_metrics_count_a_target_once() {
    let handle = handle();
    record_history(&handle, 50);
    let text = get(&web::router(handle), "/metrics").await.text;
    assert_promtool_accepts(&text);
    let is_per_target =
        |line: &&str| line.contains("\"shop\"") && !line.starts_with("roundsman_zone_");
    assert_eq!(
        Vec::from_iter(text.lines().filter(is_per_target)),
        [
            r#"probe_success{target="shop"} 1"#,
            r#"probe_duration_seconds{target="shop"} 0.012"#,
            r#"probe_ssl_earliest_cert_expiry{target="shop"} 1900000000"#,
            r#"roundsman_target_state{target="shop",group="web",state="up"} 1"#,
        ]
    );
    for line in [
        r#"roundsman_target_state{target="printer",group="web",state="unknown"} 1"#,
        r#"roundsman_zone_target_state{target="shop",zone="ap",state="down"} 1"#,
        r#"roundsman_zone_target_stale{target="shop",zone="ap"} 1"#,
        r#"roundsman_zone_target_stale{target="shop",zone="eu-1"} 0"#,
        r#"roundsman_zone_target_duration_seconds{target="shop",zone="eu-1"} 0.012"#,
        r#"roundsman_zone_target_uptime_ratio{target="shop",zone="eu-1"} 1"#,
        r#"roundsman_zone_live_nodes{zone="eu-1"} 1"#,
        r#"roundsman_zone_live_nodes{zone="office"} 0"#,
        "roundsman_owned_targets 2",
        "roundsman_owned_zone_checks 1",
    ] {
        assert!(text.lines().any(|it| it == line), "{line} in {text}");
    }
    assert!(!text.contains(r#"duration_seconds{target="shop",zone="ap"}"#));
}
