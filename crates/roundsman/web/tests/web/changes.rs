//! The change log in the API and on its page, Restore and Undo.

use axum::Router;
use serde_json::{Value, json};

use crate::fake::TOKEN;
use crate::schema::{Reply, assert_text, send, send_as};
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
        handle.items().get("alerts", "mine").unwrap().settings,
        sink("first-secret")
    );
    let restored = handle.view().get("mine").unwrap().definition();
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
    for path in ["/-/changes/restore", "/-/changes/undo"] {
        let again = user.post(path, &[("id", &ids[0])]).await;
        assert!(
            again.status == 409 && again.text.contains("exists again"),
            "{}",
            again.text
        );
        assert_eq!(user.post(path, &[("id", "f-f-f")]).await.status, 404);
    }
}

/// Submits the form at `action` of a page, as a browser would.
async fn submit(user: &User, page: &str, action: &str, fields: &[(&str, &str)]) -> Reply {
    let form = between(page, &format!("action=\"{action}\""), "</form>");
    let values = form
        .split('<')
        .filter(|it| it.contains("name=\"") && it.contains("value=\""));
    let values = values.map(|it| (between(it, "name=\"", "\""), between(it, "value=\"", "\"")));
    let values = values.filter(|it| it.0 != "form_token" && fields.iter().all(|own| own.0 != it.0));
    user.post(
        action,
        &Vec::from_iter(values.chain(fields.iter().copied())),
    )
    .await
}

#[tokio::test]
async fn a_selection_is_restored_as_a_whole_also_later_and_by_a_colleague() {
    let (handle, router) = node(|_| {});
    let body = json!({ "push": "1h" });
    for name in ["a", "b", "c"] {
        write(&router, "PUT", &format!("/v1/targets/{name}"), &body).await;
    }
    let (user, ada) = (
        User::sign_in(&router, TOKEN).await,
        User::sign_in(&router, "ada-token").await,
    );
    write(&router, "DELETE", "/v1/targets/c", &Value::Null).await;
    let ticked = [("target:a", "on"), ("target:b", "on")];
    let confirmation = user.post("/selection/delete", &ticked).await.text;
    submit(&user, &confirmation, "/selection/delete", &[]).await;
    // A script that shares the token does not take Undo away.
    write(&router, "PUT", "/v1/targets/d", &body).await;
    user.assert_sees("/", " and 1 more.").await;
    let page = ada.get("/-/changes").await.text;
    assert_text(
        &page,
        &["Restore all 2", "Older ones are dropped"],
        &["You deleted"],
    );
    assert_eq!(
        submit(&ada, &page, "/-/changes/undo", &[]).await.status,
        303
    );
    assert_eq!(
        ["a", "b", "c"].map(|it| handle.view().get(it).is_some()),
        [true, true, false]
    );
}

#[tokio::test]
async fn an_older_version_of_a_deleted_target_returns_to_its_page_and_a_diff_names_what_changed() {
    let (_, router) = node(|_| {});
    for every in ["1h", "2h"] {
        write(&router, "PUT", "/v1/targets/job", &json!({ "push": every })).await;
    }
    let mut names = Vec::from_iter((0..50).map(|it| format!("a-long-name-{it}")));
    for _ in 0..2 {
        write(
            &router,
            "PUT",
            "/v1/status-page",
            &json!({ "targets": names }),
        )
        .await;
        let sink = json!({ "slack": "https://example.org/", "match": { "target": names } });
        write(&router, "PUT", "/v1/sinks/chat", &sink).await;
        names.push("job".to_owned());
    }
    let entries = log(&router, "").await;
    let keys = |at: usize| &entries[at]["changes"][0]["keys"];
    assert_text(&keys(0)[0]["new"].to_string(), &["job"], &[]);
    assert_eq!(
        *keys(1),
        json!([{ "key": "targets.job", "old": null, "new": "listed" }])
    );
    let user = User::sign_in(&router, TOKEN).await;
    for path in ["/page", "/notifications/chat/edit"] {
        user.assert_sees(path, "Changed by ").await;
    }
    write(&router, "DELETE", "/v1/targets/job", &Value::Null).await;
    write(
        &router,
        "POST",
        &restore_path(&log(&router, "job").await[1]),
        &Value::Null,
    )
    .await;
    assert_text(
        &get(&router, "/v1/status-page").await.to_string(),
        &["\"job\""],
        &[],
    );
}

#[tokio::test]
async fn the_first_change_of_the_access_settings_can_be_undone() {
    let (_, router) = node(|_| {});
    write(
        &router,
        "PUT",
        "/v1/settings",
        &json!({ "url": "https://example.org" }),
    )
    .await;
    write(
        &router,
        "POST",
        &restore_path(&log(&router, "").await[0]),
        &Value::Null,
    )
    .await;
    assert_eq!(get(&router, "/v1/settings").await["url"], Value::Null);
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
async fn the_log_is_bounded_and_an_import_or_edits_displace_no_deletion() {
    let (handle, router) = node(|_| {});
    write(&router, "PUT", "/v1/targets/old", &json!({ "push": "1h" })).await;
    write(&router, "DELETE", "/v1/targets/old", &Value::Null).await;
    for version in [None, Some(&Value::Null)] {
        for nth in 0..6_000 {
            let subject = agent::handle::changes::Subject::new("targets", &nth.to_string());
            handle
                .log_change((subject, nth), api::LoggedChange::default(), version)
                .await;
        }
    }
    let kept = handle.items().changes(|_| true).len();
    assert!((10_000..=10_241).contains(&kept), "{kept}");
    write(
        &router,
        "POST",
        &restore_path(&log(&router, "old").await[0]),
        &Value::Null,
    )
    .await;
}
