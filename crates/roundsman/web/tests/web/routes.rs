//! The behavior of each route. Every response is validated against `openapi.json`.

use axum::Router;
use axum::body::Body;
use axum::http::{Method, Request, StatusCode};
use base::{Duration, Wall};
use health::alerting::Warning;
use health::{Reason, State};
use roundsman_web as web;
use serde_json::{Value, json};

use crate::fake;
use crate::schema::{assert_documented, assert_text, call, encoded, execute, get, read, validator};

async fn refused(router: &Router, target: &str, status: u16) -> String {
    let reply = call(router, "GET", target, "").await;
    assert_eq!(reply.status.as_u16(), status, "{target}: {}", reply.text);
    reply.json()["detail"]
        .as_str()
        .expect("a detail")
        .to_owned()
}

#[tokio::test]
async fn targets_in_every_state_match_the_schema() {
    let router = web::router(fake::populated(120));
    let list = read(&router, "/v1/targets?limit=1000").await;
    for target in list["items"].as_array().unwrap() {
        let name = target["name"].as_str().unwrap();
        for route in ["", "/history", "/uptime", "/explain"] {
            read(&router, &format!("/v1/targets/{name}{route}")).await;
        }
    }
    for path in ["/v1/summary", "/v1/members", "/openapi.json"] {
        read(&router, path).await;
    }
    for path in ["/healthz", "/readyz", "/metrics"] {
        assert_eq!(call(&router, "GET", path, "").await.status, 200);
    }
}

#[tokio::test]
async fn pages_add_up_to_all_targets_in_the_order_of_their_names() {
    let router = web::router(fake::populated(250));
    let (mut names, mut cursor) = (Vec::new(), String::new());
    loop {
        let page = read(&router, &format!("/v1/targets?limit=60{cursor}")).await;
        let items = page["items"].as_array().unwrap();
        names.extend(items.iter().map(|t| t["name"].as_str().unwrap().to_owned()));
        let Some(next) = page["next"].as_str() else {
            break;
        };
        cursor = format!("&cursor={next}");
    }
    assert_eq!(names.len(), 250);
    assert!(names.is_sorted());
}

#[tokio::test]
async fn every_filter_narrows_and_all_must_hold() {
    let router = web::router(fake::populated(120));
    let count = async |query: &str| {
        let list = read(&router, &format!("/v1/targets?limit=1000&{query}")).await;
        list["items"].as_array().unwrap().len()
    };
    let (down, all) = (count("state=down").await, count("").await);
    assert!(down > 0 && down < all);
    assert_eq!(count("state=down,up,unknown,paused").await, all);
    assert!(count("group=mail").await > 0);
    assert!(count("label=team%3Dpay").await > count("label=team%3Dpay&label=zone%3Deu-1").await);
    assert_eq!(count("label=team%3Dnobody").await, 0);
    assert!(count("q=SHOP").await > 0);
    assert!(count("q=refused").await > 0);
    assert_eq!(
        count("q=hunter2").await,
        0,
        "a password must not be searchable"
    );
    assert_eq!(count("stale=true").await + count("stale=false").await, all);
}

#[tokio::test]
async fn invalid_parameters_are_rejected_with_a_hint() {
    let router = web::router(fake::populated(3));
    let cases = [
        ("stat=up", "'state'"),
        ("state=dead", "'dead'"),
        ("limit=0", "1 to 1000"),
        ("limit=1001", "1 to 1000"),
        ("cursor=%21", "'cursor'"),
        ("label=x", "key=value"),
        ("min_version=1", "ORIGIN-NUMBER"),
        ("within=soon", "50ms or 2s"),
        ("within=1h", "50ms or 2s"),
        ("within=61s", "at most 60s"),
        (
            "consistency=linearizable",
            "'consistency' is not in this version",
        ),
    ];
    for (query, part) in cases {
        let detail = refused(&router, &format!("/v1/targets?{query}"), 400).await;
        assert!(detail.contains(part), "{query}: {detail}");
    }
    refused(&router, "/v1/targets/nobody", 404).await;
    refused(&router, "/v1/targets/%FF", 400).await;

    refused(&router, "/v1/targets/login-eu-0001/history?since=noon", 400).await;
    assert_eq!(
        get(&router, "/v1/nothing").await.status,
        StatusCode::NOT_FOUND
    );
}

#[tokio::test]
async fn an_impossible_version_token_is_rejected_immediately() {
    let router = web::router(fake::populated(3));
    let list = read(&router, "/v1/targets?limit=1").await;
    let good = list["version"].as_str().expect("a version").to_owned();
    read(&router, &format!("/v1/targets?min_version={good}")).await;
    let (origin, rest) = good.split_once('-').expect("ORIGIN-NUMBER-HASH");
    let (number, fingerprint) = rest.split_once('-').expect("NUMBER-HASH");
    let without_fingerprint = format!("{origin}-{number}");
    read(
        &router,
        &format!("/v1/targets?min_version={without_fingerprint}"),
    )
    .await;
    let bad = [
        ("x".to_owned(), "unchanged"),
        (format!("{origin}-"), "unchanged"),
        (format!("{origin}-%2B1"), "unchanged"),
        (format!("{origin}-1e9"), "unchanged"),
        (format!("{}-{number}", &origin[1..]), "unchanged"),
        (format!("{good}-0"), "unchanged"),
        (format!("{origin}-{number}-{fingerprint}0"), "another label"),
        (
            format!("{origin}-{}-{fingerprint}", u64::MAX),
            "too far ahead",
        ),
        (format!("{:016x}-{}", 7, u64::MAX), "too far ahead"),
        (format!("{origin}-{}9", u64::MAX), "unchanged"),
        ("9".repeat(5_000), "too long"),
        ("%E2%98%95".repeat(400), "too long"),
    ];
    for (token, part) in bad {
        let detail = refused(&router, &format!("/v1/targets?min_version={token}"), 400).await;
        assert!(
            detail.contains(part) && detail.len() < 400,
            "{token}: {detail}"
        );
    }
}

#[tokio::test]
async fn a_missing_version_times_out_with_details() {
    let router = web::router(fake::populated(3));
    let list = read(&router, "/v1/targets?limit=1").await;
    let own = list["version"].as_str().expect("a version");
    let (origin, rest) = own.split_once('-').expect("ORIGIN-NUMBER-HASH");
    let (_, fingerprint) = rest.split_once('-').expect("NUMBER-HASH");
    let cases = [
        (
            format!("{origin}-900-{fingerprint}"),
            Value::from(1),
            "number 1",
        ),
        (
            format!("{:016x}-1-{fingerprint}", 7),
            Value::Null,
            "no write from that origin",
        ),
    ];
    for (token, seen, part) in cases {
        for path in ["/v1/targets", "/v1/targets/nobody"] {
            let reply = get(&router, &format!("{path}?min_version={token}&within=20ms")).await;
            assert_eq!(reply.status, StatusCode::GATEWAY_TIMEOUT);
            assert_eq!(reply.header("content-type"), "application/problem+json");
            let document = reply.json();
            let detail = document["detail"].as_str().expect("a detail");
            assert_text(detail, &[part, "within 20 ms"], &[]);
            let missing =
                json!({ "version": token, "seen": seen, "members_seen": 1, "members_known": 1 });
            assert_eq!(document["missing"], missing);
        }
    }
}

#[tokio::test]
async fn unusual_names_round_trip_through_urls() {
    let router = web::router(fake::odd());
    for name in fake::ODD {
        let encoded = encoded(name);
        let target = read(&router, &format!("/v1/targets/{encoded}")).await;
        assert_eq!(target["name"], name);
        let page = get(&router, &format!("/targets/{encoded}")).await;
        assert_eq!(page.status, StatusCode::OK, "{name}");
        assert!(
            !page.text.contains("<script>alert"),
            "{name} is not escaped"
        );
    }
}

#[tokio::test]
async fn no_response_contains_a_password() {
    let router = web::router(fake::populated(20));
    for path in [
        "/v1/targets",
        "/v1/targets/shop-eu-0000",
        "/v1/targets/shop-eu-0000/explain",
        "/",
        "/targets/shop-eu-0000",
    ] {
        let reply = get(&router, path).await;
        assert_eq!(reply.status, StatusCode::OK);
        assert!(!reply.text.contains("hunter2"), "{path}");
    }
}

#[tokio::test]
async fn a_target_is_defined_replaced_and_removed() {
    let router = web::router(fake::populated(3));
    let body = r#"{"http": "http://127.0.0.1:9/", "interval": "5s"}"#;
    let made = call(&router, "PUT", "/v1/targets/a%2Fb", body).await;
    assert_eq!(made.status, StatusCode::CREATED, "{}", made.text);
    assert_eq!(made.header("location"), "/v1/targets/a%2Fb");
    assert_eq!(made.json()["target"]["interval_ms"], 5_000);
    let again = call(&router, "PUT", "/v1/targets/a%2Fb", body).await;
    assert_eq!(again.status, StatusCode::OK);
    let gone = call(&router, "DELETE", "/v1/targets/a%2Fb", "").await;
    assert_eq!((gone.status, &*gone.text), (StatusCode::NO_CONTENT, ""));
    let twice = call(&router, "DELETE", "/v1/targets/a%2Fb", "").await;
    assert_eq!(twice.status, StatusCode::NOT_FOUND);
    let from_file = call(&router, "DELETE", "/v1/targets/login-eu-0001", "").await;
    assert_eq!(from_file.status, StatusCode::CONFLICT);
}

#[tokio::test]
async fn an_invalid_body_is_explained() {
    let router = web::router(fake::populated(3));
    let put = async |body: &str| call(&router, "PUT", "/v1/targets/new", body).await;
    assert_eq!(put("{").await.status, 400);
    let too_large = format!("\"{}\"", "x".repeat(70_000));
    assert_eq!(put(&too_large).await.status, 413);
    let invalid = put(r#"{"htp": "x"}"#).await;
    assert_eq!(invalid.status.as_u16(), 422);
    assert!(!invalid.json()["errors"].as_array().unwrap().is_empty());
    let body = r#"{"tcp": "169.254.169.254:80"}"#;
    let denied = call(&router, "PUT", "/v1/targets/denied", body).await;
    assert_eq!(denied.status.as_u16(), 422);
}

#[tokio::test]
async fn writes_need_the_token() {
    let handle = fake::populated(3);
    let router = web::router(handle.clone());
    let with = |value: Option<&str>| {
        let mut request = Request::builder()
            .method(Method::DELETE)
            .uri("/v1/targets/shop-eu-0000");
        if let Some(value) = value {
            request = request.header("authorization", value);
        }
        request.body(Body::empty()).unwrap()
    };
    for value in [
        None,
        Some("Bearer wrong"),
        Some("Basic correct-horse"),
        Some("Bearer"),
        Some(""),
    ] {
        let reply = execute(&router, with(value)).await;
        assert_documented("/v1/targets/{name}", "DELETE", &reply);
        assert_eq!(reply.status, StatusCode::UNAUTHORIZED, "{value:?}");
        assert!(reply.header("www-authenticate").starts_with("Bearer"));
    }
    handle.publish_settings(Default::default());
    let reply = execute(&router, with(Some("Bearer correct-horse"))).await;
    assert_eq!(reply.status, StatusCode::FORBIDDEN);
    assert!(reply.text.contains("api.token_file"));
}

#[tokio::test]
async fn a_reload_returns_its_changes_or_errors() {
    let router = web::router(fake::populated(3));
    let done = call(&router, "POST", "/-/reload", "").await;
    assert_eq!(done.status, StatusCode::ACCEPTED);
    assert_eq!(done.json()["added"], json!(["new"]));
    let wrong = call(&router, "POST", "/-/reload", "").await;
    assert_eq!(wrong.status.as_u16(), 422);
    assert_eq!(wrong.json()["errors"][0]["line"], 3);
}

#[tokio::test]
async fn the_state_is_explained_in_one_sentence() {
    let router = web::router(fake::populated(10));
    let details = read(&router, "/v1/targets/login-eu-0001/explain").await;
    let why = details["why"].as_str().unwrap();
    assert!(why.starts_with("down since "), "{why}");
    assert!(
        why.contains("because 3 checks in a row failed (fall 3): refused: 10.0.0.1:443"),
        "{why}"
    );
}

#[tokio::test]
async fn the_summary_counts_every_target_once() {
    let router = web::router(fake::populated(120));
    let summary = read(&router, "/v1/summary").await;
    assert_eq!(summary["counts"]["total"], 120);
    let groups = summary["groups"].as_array().unwrap();
    let sum: u64 = groups
        .iter()
        .map(|g| g["counts"]["total"].as_u64().unwrap())
        .sum();
    assert_eq!(sum, 120);
    assert!(groups.last().unwrap()["group"].is_null());
}

fn events(text: &str) -> Vec<(&str, Value)> {
    text.split("\n\n")
        .filter_map(|block| {
            let part = |name: &str| block.lines().find_map(|line| line.strip_prefix(name));
            let body = serde_json::from_str(part("data: ")?).expect("JSON");
            Some((part("event: ")?, body))
        })
        .collect()
}

#[tokio::test]
async fn events_resume_after_an_id_and_report_gaps() {
    let handle = fake::populated(10);
    let router = web::router(handle.clone());
    for (to, reason) in [
        (State::Down, Reason::Refused),
        (State::Up, Reason::None),
        (State::Down, Reason::Reset),
    ] {
        fake::change(&handle, "shop-eu-0000", to, reason);
    }
    let all = call(&router, "GET", "/v1/events?follow=false", "").await;
    let seen = events(&all.text);
    assert_eq!(seen.len(), 3);
    let transition = validator(&json!({"$ref": "#/components/schemas/EventTransition"}));
    for (name, body) in &seen {
        assert_eq!(*name, "transition");
        assert!(transition.is_valid(body), "{body}");
    }
    assert_eq!(seen[0].1["error"], "refused: 10.0.0.9:80");
    let ids: Vec<&str> = all
        .text
        .lines()
        .filter_map(|line| line.strip_prefix("id: "))
        .collect();
    let rest = get(
        &router,
        &format!("/v1/events?follow=false&after={}", ids[1]),
    )
    .await;
    assert_eq!(events(&rest.text).len(), 1);
    let other = get(&router, "/v1/events?follow=false&after=00000000000000aa-7").await;
    let seen = events(&other.text);
    assert_eq!((seen[0].0, seen.len()), ("gap", 4));
    assert!(validator(&json!({"$ref": "#/components/schemas/EventGap"})).is_valid(&seen[0].1));
    refused(&router, "/v1/events?after=x", 400).await;
}

#[tokio::test]
async fn a_warning_is_seen_beside_the_state() {
    let handle = fake::populated(3);
    let name = "login-eu-0001";
    let second = Duration::from_secs(1);
    let slow = Warning::Slow(Wall(0), second, second / 2);
    handle.set_warnings(name.into(), [slow].into());
    let router = web::router(handle.clone());

    let explained = format!("/v1/targets/{name}/explain");
    let document = read(&router, &explained).await;
    let text = "slow since 1970-01-01T00:00:00.000Z: 1.00 s (limit: 500ms)";
    assert_eq!(
        document["warnings"],
        json!([{ "kind": "slow", "text": text }])
    );
    let page = get(&router, &format!("/targets/{name}")).await;
    assert!(page.text.contains("1.00 s (limit: 500ms)"), "{}", page.text);
    handle.set_warnings(name.into(), [].into());
    let document = read(&router, &explained).await;
    assert_eq!(document["warnings"], json!([]));
}
