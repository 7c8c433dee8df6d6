//! Writing notices: Markdown, previews, corrections, removals and forms from old tabs.

use axum::Router;
use health::State;
use roundsman_web as web;
use serde_json::{Value, json};

use crate::browser::{browser, serve};
use crate::public;
use crate::schema::{Reply, assert_text, call, read, visit};
use crate::user::{User, between, configure};

async fn post(router: &Router, path: &str, body: Value) -> Reply {
    call(router, "POST", path, &body.to_string()).await
}

/// A node with one notice, an operator, and the notice's paths in the web UI and the API.
async fn posted() -> (Router, User, String, String) {
    let handle = public::handle([("Shop", State::Up)]);
    configure(&handle, |_| {});
    let router = web::router(handle);
    let body = json!({ "title": "Slwo", "text": "Lookign" });
    let notice = post(&router, "/v1/notices", body).await.json();
    let path = format!("/notices/{}", notice["id"].as_str().expect("an ID"));
    let (otto, api) = (
        User::sign_in(&router, "otto-token").await,
        format!("/v1{path}"),
    );
    (router, otto, path, api)
}

/// Submits `fields` from a tab that shows `page`.
async fn submit(user: &User, page: &str, path: &str, fields: &[(&str, &str)]) -> Reply {
    let hidden = ["revision", "initial"].map(|name| {
        (
            name,
            between(page, &format!("name=\"{name}\" value=\""), "\""),
        )
    });
    user.post(path, &[&hidden[..], fields].concat()).await
}

#[tokio::test]
async fn a_correction_is_public_at_once_and_is_logged() {
    let (router, _, _, api) = posted().await;
    let before = read(&router, &api).await;
    visit(&router, "/status").await;
    let body = json!({ "update": "0", "title": "Slow", "text": "Looking", "services": ["Shop"] });
    let after = post(&router, &format!("{api}/corrections"), body)
        .await
        .json();
    assert!(after["updated_at"].as_str() > before["updated_at"].as_str());
    assert_eq!(after["created_at"], before["created_at"]);
    assert_eq!(after["services"], json!(["Shop"]));
    assert!(after["updates"][0]["corrected_at"].is_string());
    for path in ["/status", "/status/feed.atom"] {
        let text = visit(&router, path).await.text;
        assert_text(&text, &["Slow", "Looking"], &["Slwo", "Lookign"]);
    }
    let log = call(&router, "GET", "/v1/changes", "").await.text;
    assert_text(&log, &["update.text", "Looking"], &[]);
}

#[tokio::test]
async fn a_post_mortem_keeps_the_time_of_resolution_and_a_removal_can_reopen() {
    let (router, _, _, api) = posted().await;
    let (updates, corrections) = (format!("{api}/updates"), format!("{api}/corrections"));
    let resolved = post(
        &router,
        &updates,
        json!({ "text": "Fixed", "state": "resolved" }),
    )
    .await;
    // The clock counts milliseconds, and the two times must differ.
    tokio::time::sleep(std::time::Duration::from_millis(2)).await;
    let notice = post(&router, &updates, json!({ "text": "é".repeat(8_192) }))
        .await
        .json();
    assert_eq!(notice["resolved_at"], resolved.json()["updates"][1]["at"]);

    let id = |index: usize| notice["updates"][index]["id"].as_str().unwrap();
    for (body, status, part) in [
        (
            json!({ "update": id(1), "title": "a" }),
            422,
            "does not set the title",
        ),
        (
            json!({ "update": id(1), "text": " " }),
            422,
            "must not be empty",
        ),
        (
            json!({ "update": "0", "services": ["t0"] }),
            422,
            "no public service",
        ),
        (json!({ "update": "7", "text": "a" }), 404, "no update '7'"),
    ] {
        post(&router, &corrections, body)
            .await
            .assert_is(status, part);
    }
    for (index, status) in [(0, 422), (2, 204), (2, 404), (1, 204)] {
        let path = format!("{updates}?update={}", id(index));
        assert_eq!(call(&router, "DELETE", &path, "").await.status, status);
    }
    let notice = read(&router, &api).await;
    assert!(notice["state"] == "investigating" && notice["resolved_at"].is_null());
    assert!(
        !visit(&router, "/status/feed.atom")
            .await
            .text
            .contains("Fixed")
    );
}

#[tokio::test]
async fn an_update_from_an_old_tab_restores_neither_title_nor_state() {
    let (router, otto, path, api) = posted().await;
    let tab = otto.get(&path).await.text;
    let other = json!({ "title": "Slow", "text": "Fixed", "state": "resolved" });
    let before = post(&router, &format!("{api}/updates"), other).await.json();

    let old = [
        ("title", "Slwo"),
        ("state", "investigating"),
        ("text", "Mine"),
    ];
    let conflict = submit(&otto, &tab, &path, &old).await;
    assert_eq!(conflict.status, 409);
    let merged = [
        "value=\"Slow\"",
        "value=\"resolved\" selected",
        "Mine</textarea>",
    ];
    assert_text(&conflict.text, &merged, &[]);
    assert_eq!(
        read(&router, &api).await["updated_at"],
        before["updated_at"]
    );

    let new = [("title", "Slow"), ("state", "resolved"), ("text", "Mine")];
    assert_eq!(submit(&otto, &conflict.text, &path, &new).await.status, 303);
}

#[tokio::test]
async fn a_correction_from_an_old_tab_keeps_another_correction() {
    let (router, otto, path, api) = posted().await;
    let path = format!("{path}/correct?update=0");
    let tab = otto.get(&path).await.text;
    let other = json!({ "update": "0", "text": "Looking" });
    post(&router, &format!("{api}/corrections"), other).await;
    let old = [
        ("title", "Slow"),
        ("state", "investigating"),
        ("text", "Lookign"),
    ];
    let conflict = submit(&otto, &tab, &path, &old).await;
    assert_eq!(conflict.status, 409);
    assert_text(
        &conflict.text,
        &["value=\"Slow\"", "Looking</textarea>"],
        &[],
    );
}

#[test]
fn an_operator_previews_publishes_corrects_and_removes_an_update() {
    let Some(mut browser) = browser() else { return };
    let handle = public::handle([("Shop", State::Down)]);
    configure(&handle, |_| {});
    let address = serve(std::sync::Arc::clone(&handle));
    browser.open(&format!(
        "http://{address}/sign-in?next=/notices%3Ftarget%3Dt0"
    ));
    browser.fill("#token", "otto-token");
    browser.follow("#use-token");
    browser.fill("#text", "**Crads** fail <i>\n\n- Visa");
    browser.follow("[name=preview]");
    assert_eq!(browser.text("#preview strong"), "Crads");
    assert!(handle.view().notices.is_empty());
    browser.follow("main button.primary");

    browser.fill("#text", "Wrong incident");
    browser.follow("[name=resolve]");
    browser.follow(".updates > li:first-child a.correct");
    browser.click("details.delete summary");
    browser.follow("details.delete button");
    browser.follow("a.correct");
    browser.eval("document.querySelector('#text').value = ''");
    browser.fill("#text", "**Cards** fail <i>\n\n- Visa");
    browser.follow("main button.primary");

    browser.open(&format!("http://{address}/status"));
    assert_eq!(browser.text(".text strong"), "Cards");
    assert_eq!(browser.text(".text li"), "Visa");
    let shown = ["Shop is unavailable", "fail <i>"];
    assert_text(&browser.text("main"), &shown, &["Crads", "Wrong incident"]);
}
