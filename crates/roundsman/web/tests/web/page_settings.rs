//! Publishing targets with `status_page.targets`, through the API and through the form.

use std::sync::Arc;

use agent::handle::NodeHandle;
use config::replicated::Resolved;
use config::status_page::StatusPage;
use health::State;
use roundsman_web as web;
use serde_json::json;

use crate::fake;
use crate::maintenance::{copied, submit};
use crate::schema::{assert_text, call, get, put, visit};
use crate::user::{User, between, configure, node, page_for, private};

/// Does what the driver does after a write.
pub(crate) fn apply(handle: &NodeHandle) -> Arc<StatusPage> {
    let items = handle.items();
    let Some(Ok(Resolved::Page(page))) =
        &items.get("status_page", "page").expect("settings").resolved
    else {
        panic!("the settings are invalid");
    };
    handle.publish_status_page(Arc::clone(page));
    Arc::clone(page)
}

#[tokio::test]
async fn one_form_publishes_the_ticked_targets_and_no_others() {
    let (handle, router) = node(private);
    let ada = User::sign_in(&router, "ada-token").await;
    let fields = [
        ("title", "Acme"),
        ("target:shop-eu-0000", "on"),
        ("name:shop-eu-0000", "Web shop"),
        ("group:shop-eu-0000", "Sales"),
    ];
    assert_eq!(submit(&ada, "/page", &fields).await.status, 303);
    let saved = apply(&handle);
    let page = visit(&router, "/status").await.text;
    assert_text(&page, &["<h1>Acme", "Sales", "Web shop"], &["-eu-"]);
    for (target, status, service, posted) in [
        ("shop-eu-0000", 200, "Web shop", 201),
        ("login-eu-0001", 401, "login-eu-0001", 422),
    ] {
        assert_eq!(
            visit(&router, &format!("/v1/targets/{target}/badge.svg"))
                .await
                .status,
            status
        );
        let notice = json!({ "title": "a", "text": "b", "services": [service] }).to_string();
        assert_eq!(
            call(&router, "POST", "/v1/notices", &notice).await.status,
            posted
        );
    }
    let page = page_for(&router, "otto-token", "/page").await;
    let parts = ["Web shop"];
    assert_text(&page, &parts, &["action=\"/page\""]);
    assert_eq!(copied(&page).status_page, Some(saved));

    submit(&ada, "/page", &[("target:shop-eu-0000", "")]).await;
    apply(&handle);
    assert!(
        !visit(&router, "/status")
            .await
            .text
            .contains("class=\"services\"")
    );
}

#[tokio::test]
async fn a_large_fleet_has_a_bounded_list() {
    let handle = fake::populated(1_000);
    configure(&handle, |_| {});
    fake::label(&handle, "shop-eu-0000", "status_page", "Shop");
    let ada = User::sign_in(&web::router(Arc::clone(&handle)), "ada-token").await;
    let page = ada.get("/page").await.text;
    assert_eq!(page.matches("name=\"target:").count(), 200);
    let parts = ["checked disabled>shop-eu-0000", "The list is incomplete"];
    assert_text(&page, &parts, &[]);
    for (field, value, error) in [
        ("target:shpo", "on", "no target 'shpo'"),
        (
            "settings",
            "groups: [{ name: A, services: [Shop, Blog] }]",
            "shown as 'Blog'",
        ),
        ("url", "a", "must be an http"),
    ] {
        let reply = submit(&ada, "/page", &[(field, value)]).await;
        assert!(reply.status == 422 && reply.text.contains(error), "{field}");
    }
    assert!(!page.contains("Select all"));
    let ticks = [
        ("target:shop-us-0008", "on"),
        ("target:shop-eu-0000", "on"),
        ("name:shop-eu-0000", "Web shop"),
    ];
    submit(&ada, "/page", &ticks).await;
    let saved = apply(&handle);
    assert_eq!(saved.targets["shop-us-0008"], None);
    assert_eq!(saved.targets["shop-eu-0000"].as_deref(), Some("Web shop"));
    // The entry of the target with the label has no checkbox.
    assert_eq!(submit(&ada, "/page", &[]).await.status, 303);
    assert_eq!(apply(&handle), saved);
}

#[tokio::test]
async fn an_entry_follows_its_target_and_a_stale_form_cannot_restore_it() {
    let (handle, router) = node(|_| {});
    let ada = User::sign_in(&router, "ada-token").await;
    call(&router, "PUT", "/v1/targets/a", r#"{"push": "1h"}"#).await;
    submit(&ada, "/page", &[("target:a", "on"), ("name:a", "Job")]).await;
    let renamed = r#"{"push": "1h", "title": "b"}"#;
    call(&router, "PUT", "/v1/targets/a", renamed).await;
    let kept = [("a".into(), Some("Job".into()))];
    assert_eq!(Vec::from_iter(apply(&handle).targets.clone()), kept);
    let form = ada.get("/targets/b/edit").await.text;
    assert!(form.contains("This target is public") && !form.contains("Not shown"));

    let stale = ada.get("/page").await.text;
    assert_eq!(
        call(&router, "DELETE", "/v1/targets/b", "").await.status,
        204
    );
    let revision = between(&stale, "name=\"revision\" value=\"", "\"");
    let fields = [
        ("revision", revision),
        ("title", "Mine"),
        ("target:b", "on"),
    ];
    let reply = submit(&ada, "/page", &fields).await;
    assert!(reply.status == 409 && reply.text.contains("value=\"Mine\""));
    assert!(apply(&handle).targets.is_empty());
}

#[tokio::test]
async fn entries_and_groups_that_were_given_by_title_survive_the_next_rename() {
    let (handle, router) = node(|_| {});
    let rename = async |title| {
        let body = json!({ "push": "1h", "title": title }).to_string();
        call(&router, "PUT", "/v1/targets/a", &body).await
    };
    rename("Backup").await;
    let page =
        json!({ "targets": ["Backup"], "groups": [{ "name": "Jobs", "services": "Backup" }] });
    call(&router, "PUT", "/v1/status-page", &page.to_string()).await;
    rename("Archive").await;
    apply(&handle);
    let page = visit(&router, "/status").await.text;
    assert!(between(&page, "<h2>Jobs", "</section>").contains("Archive"));
}

#[tokio::test]
async fn saving_the_form_preserves_the_settings_from_the_api() {
    let (handle, router) = node(|_| {});
    let body = json!({
        "title": "$${a}", "url": "https://status.example.org", "logo": "data:image/gif;base64,R0lGODlh",
        "targets": ["gone", { "target": "shop-eu-0000", "name": "A, B" }],
        "groups": [{ "name": "Z", "services": ["A, B"] }, { "name": "Y" }],
    });
    assert_eq!(put(&router, "/v1/status-page", &body).await.status, 201);
    let before = apply(&handle);
    let ada = User::sign_in(&router, "ada-token").await;
    assert_eq!(submit(&ada, "/page", &[]).await.status, 303);
    assert_eq!(apply(&handle), before);
    assert_eq!(get(&router, "/status/logo").await.text, "GIF89a");
}

#[tokio::test]
async fn a_logo_from_the_api_is_a_small_image_and_never_a_file() {
    let router = node(|_| {}).1;
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "GIF89a").unwrap();
    for (body, error) in [
        (
            json!({ "logo_file": file.path() }),
            "cannot read this node's files",
        ),
        (
            json!({ "logo": "https://example.org/logo.png" }),
            "data:image/png;base64,",
        ),
        (
            json!({ "logo": "data:image/png;base64,PGh0bWw+" }),
            "must be a PNG",
        ),
        (
            json!({ "logo": format!("data:image/gif;base64,{}", "R0lGODlh".repeat(5_500)) }),
            "limit: 32 KiB",
        ),
        (
            json!({ "targets": Vec::from_iter(0..1_001) }),
            "limit: 1000",
        ),
    ] {
        let reply = put(&router, "/v1/status-page", &body).await;
        reply.assert_is(422, error);
    }
}

#[tokio::test]
async fn the_public_page_has_one_headline() {
    let router = web::router(crate::public::handle([
        ("A", State::Down),
        ("B", State::Unknown),
    ]));
    call(
        &router,
        "POST",
        "/v1/notices",
        r#"{"title": "a", "text": "b"}"#,
    )
    .await;
    let page = get(&router, "/status").await.text;
    assert_eq!(page.matches("class=\"why").count(), 1);
    assert!(page.contains("class=\"why partial\"><p>Partial outage"));
}
