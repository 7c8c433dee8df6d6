//! The change log in the API and on its page, Restore and Undo.

use axum::Router;
use serde_json::{Value, json};

use crate::fake::TOKEN;
use crate::schema::{assert_text, send, send_as};
use crate::user::{User, between, node};

async fn write(router: &Router, method: &str, path: &str, body: &Value) -> Value {
    let reply = send(router, method, path, &body.to_string()).await;
    assert!(reply.status.is_success(), "{path}: {}", reply.text);
    serde_json::from_str(&reply.text).unwrap_or_default()
}

async fn get(router: &Router, path: &str) -> Value {
    serde_json::from_str(&send(router, "GET", path, "").await.text).expect("a log")
}

async fn log(router: &Router, search: &str) -> Vec<Value> {
    let found = get(router, &format!("/v1/changes?limit=1000&search={search}")).await;
    found["items"].as_array().expect("a log").clone()
}

fn restore_path(entry: &Value) -> String {
    format!(
        "/v1/changes/{}/restore",
        entry["id"].as_str().expect("a log")
    )
}

#[tokio::test]
async fn a_diff_hides_secrets_and_a_restore_brings_them_back() {
    let (handle, router) = node(|_| {});
    let sink = |secret: &str| json!({ "slack": format!("https://hooks.example.org/{secret}") });
    let target = |secret: &str| json!({ "http": { "url": "https://example.org/", "headers": { "Authorization": secret } } });
    for secret in ["first-secret", "second-secret", "second-secret"] {
        write(&router, "PUT", "/v1/sinks/mine", &sink(secret)).await;
        write(&router, "PUT", "/v1/targets/mine", &target(secret)).await;
    }
    let entries = log(&router, "mine").await;
    assert_eq!(
        entries.len(),
        4,
        "a write that changes nothing is not logged"
    );
    let page = User::sign_in(&router, TOKEN)
        .await
        .get("/-/changes")
        .await
        .text;
    for text in [&page, &json!(entries).to_string()] {
        assert_text(text, &["http.headers.Authorization", "slack"], &["-secret"]);
    }
    let (edits, additions): (Vec<_>, Vec<_>) =
        entries.iter().partition(|it| it["restorable"] == true);
    for entry in edits {
        write(&router, "POST", &restore_path(entry), &Value::Null).await;
    }
    assert_eq!(
        handle.items.load().get("alerts", "mine").unwrap().settings,
        sink("first-secret")
    );
    let restored = handle.view.load().get("mine").unwrap().definition();
    assert!(
        probes::target::target_with_secrets(&restored)
            .to_string()
            .contains("first-secret")
    );
    assert_eq!(
        log(&router, "mine").await.len(),
        6,
        "a restore can be undone too"
    );
    assert_eq!(
        send(&router, "POST", &restore_path(additions[0]), "")
            .await
            .status,
        409
    );
}

#[tokio::test]
async fn undo_restores_the_last_deletions_with_their_titles_and_places() {
    let (_, router) = node(|_| {});
    for name in ["a", "b"] {
        let body = json!({ "icmp": "example.org", "title": format!("<Shop {name}>") });
        write(&router, "PUT", &format!("/v1/targets/{name}"), &body).await;
    }
    let page = json!({ "targets": [{ "target": "a", "name": "Checkout" }, "b"] });
    write(&router, "PUT", "/v1/status-page", &page).await;
    let user = User::sign_in(&router, TOKEN).await;
    assert_text(
        &user.get("/targets/a").await.text,
        &["Added by "],
        &["/-/changes/undo"],
    );
    let mut ids = Vec::new();
    for name in ["a", "b"] {
        write(
            &router,
            "DELETE",
            &format!("/v1/targets/{name}"),
            &Value::Null,
        )
        .await;
        let overview = user.get("/").await.text;
        assert_text(
            &overview,
            &["You deleted the target", &format!("&lt;Shop {name}&gt;")],
            &[],
        );
        ids.push(between(between(&overview, "id=\"undo\"", ">"), "value=\"", "\"").to_owned());
    }
    // Whether the deletions count as one action depends on the machine's speed.
    for id in ids.iter().rev() {
        assert_eq!(
            user.post("/-/changes/undo", &[("id", id)]).await.status,
            303
        );
    }
    assert_eq!(get(&router, "/v1/targets/a").await["title"], "<Shop a>");
    assert_eq!(
        get(&router, "/v1/status-page").await["settings"]["targets"],
        page["targets"]
    );
    assert_text(&user.get("/").await.text, &[], &["/-/changes/undo"]);
    let again = user.post("/-/changes/restore", &[("id", &ids[0])]).await;
    assert!(
        again.status == 409 && again.text.contains("exists again"),
        "{}",
        again.text
    );
}

#[tokio::test]
async fn an_operator_restores_only_windows_and_sees_no_tokens() {
    let (_, router) = node(|_| {});
    write(
        &router,
        "POST",
        "/v1/tokens",
        &json!({ "name": "deploy", "role": "read" }),
    )
    .await;
    let window = json!({ "cron": "0 2 * * *", "for": "1h" });
    for (path, body) in [
        ("/v1/maintenance/w", window),
        ("/v1/targets/t", json!({ "icmp": "example.org" })),
    ] {
        write(&router, "PUT", path, &body).await;
        write(&router, "DELETE", path, &Value::Null).await;
    }
    assert_eq!(log(&router, "deploy").await.len(), 1);
    let otto = "Bearer otto-token";
    assert_text(
        &send_as(&router, otto, "GET", "/v1/changes", "").await.text,
        &["maintenance"],
        &["deploy"],
    );
    for entry in log(&router, "")
        .await
        .iter()
        .filter(|it| it["restorable"] == true)
    {
        let expected = if entry["changes"][0]["name"] == "w" {
            200
        } else {
            403
        };
        assert_eq!(
            send_as(&router, otto, "POST", &restore_path(entry), "")
                .await
                .status,
            expected
        );
    }
    assert_eq!(
        send(&router, "GET", "/v1/maintenance/w", "").await.status,
        200
    );
}

#[tokio::test]
async fn a_busy_item_keeps_its_latest_versions_and_displaces_no_other() {
    let (_, router) = node(|_| {});
    let window = |minutes: usize| json!({ "cron": "0 2 * * *", "for": format!("{minutes}m") });
    write(&router, "PUT", "/v1/maintenance/quiet", &window(1)).await;
    for minutes in 1..=60 {
        write(&router, "PUT", "/v1/maintenance/busy", &window(minutes)).await;
    }
    let busy = log(&router, "busy").await;
    assert_eq!((busy.len(), log(&router, "quiet").await.len()), (50, 1));
    assert_eq!(
        busy[0]["changes"][0]["keys"],
        json!([{ "key": "for", "old": "59m", "new": "60m" }])
    );
    let first = get(&router, "/v1/changes?search=busy&limit=30").await;
    let after = first["next"].as_str().unwrap();
    let second = get(
        &router,
        &format!("/v1/changes?search=busy&limit=30&after={after}"),
    )
    .await;
    assert_eq!(second, json!({ "items": busy[30..], "next": null }));
}

#[tokio::test]
async fn the_log_is_bounded() {
    let (handle, _) = node(|_| {});
    for nth in 0..11_000 {
        let subject = agent::handle::changes::Subject::new("targets", &nth.to_string());
        handle
            .log_change(subject, api::LoggedChange::default(), None)
            .await;
    }
    let kept = handle.items.load().changes(base::Wall(0)).len();
    assert!((10_000..=10_240).contains(&kept), "{kept}");
}
