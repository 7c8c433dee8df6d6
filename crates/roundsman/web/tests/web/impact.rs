//! The impact, start and end of a notice, as customers see them.

use axum::Router;
use health::State;
use roundsman_web as web;
use serde_json::{Value, json};

use crate::maintenance::submit;
use crate::public;
use crate::schema::{assert_text, call, read, visit};
use crate::user::{User, between, configure};

/// Returns the path of the new notice.
async fn post(router: &Router, notice: Value) -> String {
    let reply = call(router, "POST", "/v1/notices", &notice.to_string()).await;
    assert_eq!(reply.status, 201, "{}", reply.text);
    format!(
        "/v1/notices/{}",
        reply.json()["id"].as_str().expect("an ID")
    )
}

async fn badge(router: &Router, target: &str) -> String {
    let path = format!("/v1/targets/{target}/badge.svg");
    let svg = visit(router, &path).await.text;
    between(between(&svg, "<title>", "/title>"), ": ", "<").to_owned()
}

#[tokio::test]
async fn a_service_has_the_worse_of_its_checks_and_its_open_notices() {
    for (state, impact, expected, word) in [
        (State::Up, "none", "Operational", "up"),
        (State::Up, "degraded", "Degraded", "degraded"),
        (
            State::Up,
            "partial_outage",
            "Partial outage",
            "partial outage",
        ),
        (State::Up, "outage", "Outage", "down"),
        (State::Down, "degraded", "Outage", "down"),
    ] {
        let handle = public::handle([("Shop", state), ("Blog", State::Up)]);
        let router = web::router(handle.clone());
        let notice =
            json!({ "title": "Cards", "text": "Sorry", "services": ["Shop"], "impact": impact });
        let path = post(&router, notice).await;
        assert_eq!(badge(&router, "t0").await, word);
        assert_eq!(badge(&router, "t1").await, "up");
        let page = public::text(&handle).await;
        assert_text(
            &page,
            &[&format!("Shop {expected}"), "Blog Operational"],
            &[],
        );
        if impact != "none" {
            assert_text(&page, &[], &["All systems operational"]);
        }

        let update = json!({ "text": "Fixed", "state": "resolved" }).to_string();
        call(&router, "POST", &format!("{path}/updates"), &update).await;
        assert_eq!(badge(&router, "t0").await, state.name());
    }
}

#[tokio::test]
async fn the_impact_of_a_notice_without_services_applies_to_all() {
    let router = web::router(public::handle([("Shop", State::Up), ("Blog", State::Up)]));
    post(
        &router,
        json!({ "title": "All", "text": "Sorry", "impact": "outage" }),
    )
    .await;
    for target in ["t0", "t1"] {
        assert_eq!(badge(&router, target).await, "down");
    }
    let page = visit(&router, "/status").await.text;
    assert_eq!(page.matches("<i class=\"severe").count(), 2, "{page}");
}

#[tokio::test]
async fn a_notice_about_the_past_has_its_own_times_which_can_be_corrected() {
    let handle = public::handle([("Shop", State::Up)]);
    configure(&handle, |_| {});
    let router = web::router(handle);
    let notice = json!({
        "title": "Cards", "text": "Sorry", "state": "resolved", "impact": "outage",
        "started_at": "2025-03-01T10:00:00Z", "ended_at": "2025-03-01T11:30:00Z",
    });
    let path = post(&router, notice).await;
    let id = path.rsplit('/').next().expect("an ID");
    let public = async || visit(&router, &format!("/status?incident={id}")).await.text;
    assert_text(
        &public().await,
        &["2025-03-01T10:00", "2025-03-01T11:30"],
        &[],
    );

    let ada = User::sign_in(&router, "ada-token").await;
    let update = read(&router, &path).await["updates"][0]["id"].clone();
    let form = format!(
        "/notices/{id}/correct?update={}",
        update.as_str().expect("an ID")
    );
    let change = |start| {
        [
            ("started_at", start),
            ("times_zone", "Europe/Berlin"),
            ("ended_at", "2025-03-01T12:30"),
        ]
    };
    let reply = submit(&ada, &form, &change("2025-03-01T13:00")).await;
    assert_eq!(reply.status, 422, "the start is after the end");
    let reply = submit(&ada, &form, &change("2025-03-01T09:15")).await;
    assert_eq!(reply.status, 303, "{}", reply.text);
    assert_text(
        &public().await,
        &["2025-03-01T08:15", "2025-03-01T11:30"],
        &["2025-03-01T10:00"],
    );
    assert_eq!(read(&router, &path).await["impact"], "outage");
}

#[tokio::test]
async fn impossible_times_and_impacts_are_refused() {
    let router = web::router(public::handle([("Shop", State::Up)]));
    for (key, value) in [
        ("started_at", "2999-01-01T00:00:00Z"),
        ("started_at", "yesterday"),
        ("ended_at", "2025-03-01T11:30:00Z"),
        ("impact", "terrible"),
    ] {
        let notice = json!({ "title": "Cards", "text": "Sorry", key: value }).to_string();
        let reply = crate::schema::send(&router, "POST", "/v1/notices", &notice).await;
        reply.assert_is(422, key);
    }
    let notice = json!({
        "title": "Cards", "text": "Sorry", "state": "resolved", "started_at": "2025-03-01T10:00:00Z",
    });
    let reply = call(&router, "POST", "/v1/notices", &notice.to_string()).await;
    reply.assert_is(422, "'ended_at' is required");
}
