//! Saving a form after someone else has changed or deleted its item.

use serde_json::{Value, json};

use super::{Filled, admin};
use crate::schema::{assert_text, call, put, read};
use crate::user::between;

#[tokio::test]
async fn both_changes_survive_a_conflict_and_the_input_survives_a_deletion() {
    let window = json!({ "cron": "0 3 * * *", "for": "1h" });
    #[rustfmt::skip]
    let items = [
        ("/v1/targets/t", "/targets/t/edit", "/edit", json!({ "icmp": "127.0.0.1", "interval": "1m" }),
            ("interval", "7m", "Check every"), ("group", "mine")),
        ("/v1/sinks/t", "/notifications/t/edit", "/edit", json!({ "slack": "http://127.0.0.1:9/", "after": "1m" }),
            ("after", "7m", "Notify after"), ("remind", "9h")),
        ("/v1/maintenance/t", "/maintenance/edit?name=t", "/edit", window,
            ("for", "7m", "Duration"), ("text", "mine")),
        ("/v1/status-pages/t", "/page?name=t", "/page", json!({ "title": "Old" }),
            ("title", "7m", "Title"), ("host", "mine.example")),
    ];
    for (item, path, end, mut settings, (key, theirs, label), mine) in items {
        let (handle, user) = admin().await;
        let saved = async || match handle.view_owned().get("t") {
            Some(row) => probes::target::target_to_json(&row.definition()).to_string(),
            None => read(&user.router, item).await.to_string(),
        };
        put(&user.router, item, &settings).await;
        let form = Filled::open(&user, path, end).await.with(&[mine]);
        let old = std::mem::replace(&mut settings[key], theirs.into());
        // A sink's revision is the millisecond of its last write.
        tokio::time::sleep(std::time::Duration::from_millis(2)).await;
        put(&user.router, item, &settings).await;
        let page = form.send(&user).await;
        let old = old.as_str().unwrap();
        page.assert_is(
            409,
            &format!("<b>{label}</b> was changed from <code>{old}</code> to <code>{theirs}</code>"),
        );
        assert_eq!(
            between(&page.text, "id=\"conflict\"", "</div>")
                .matches("<li>")
                .count(),
            1
        );
        assert_text(&saved().await, &[], &[mine.1]);
        assert_eq!(
            Filled::of(&page.text, end).send(&user).await.status,
            303,
            "{item}"
        );
        assert_text(&saved().await, &[theirs, mine.1], &[]);

        let form = Filled::open(&user, path, end).await.with(&[(key, "8m")]);
        call(&user.router, "DELETE", item, "").await;
        let page = form.send(&user).await;
        assert!(
            page.status.is_client_error() && page.text.contains("was deleted"),
            "{}",
            page.text
        );
        let again = Filled::of(&page.text, "").send(&user).await;
        assert_eq!(again.status, 303, "{}", again.text);
        assert_text(&saved().await, &["8m", mine.1], &[]);
    }
}

#[tokio::test]
async fn a_field_that_both_changed_is_named_and_a_new_secret_is_kept_unseen() {
    let (handle, user) = admin().await;
    let job = |token: &str, group: &str| json!({ "push": { "every": "1h", "token": token }, "group": group });
    put(&user.router, "/v1/targets/t", &job("hunter1", "old")).await;
    let form = Filled::open(&user, "/targets/t/edit", "/edit").await;
    put(&user.router, "/v1/targets/t", &job("hunter2", "<theirs>")).await;
    let page = form.with(&[("group", "mine")]).send(&user).await;
    let change = "<b>Group</b> was changed to <code>&lt;theirs&gt;</code>. You changed it too";
    assert_text(&page.text, &[change], &["hunter"]);
    Filled::of(&page.text, "/edit").send(&user).await;
    let definition = handle.view().get("t").unwrap().definition();
    let keys: Value = probes::target::target_with_secrets(&definition);
    assert!(
        keys["group"] == "mine" && keys["push"]["token"] == "hunter2",
        "{keys}"
    );
}

#[tokio::test]
async fn ticks_are_merged_one_by_one() {
    let (_, user) = admin().await;
    let page = |targets: &[&str]| json!({ "targets": targets });
    put(&user.router, "/v1/status-page", &page(&["shop-eu-0000"])).await;
    let form = Filled::open(&user, "/page", "/page").await;
    put(&user.router, "/v1/status-page", &page(&["login-eu-0001"])).await;
    let conflict = form
        .with(&[("target:search-eu-0002", "on")])
        .send(&user)
        .await;
    Filled::of(&conflict.text, "/page").send(&user).await;
    let saved = read(&user.router, "/v1/status-page").await;
    assert_eq!(
        saved["settings"]["targets"],
        json!(["login-eu-0001", "search-eu-0002"])
    );
}

#[tokio::test]
async fn a_public_address_that_was_changed_meanwhile_is_shown_before_it_is_replaced() {
    let (handle, user) = admin().await;
    let page = user.get("/access").await.text;
    let send = async |page: &str| {
        let was = between(page, "name=\"was_url\" value=\"", "\"");
        let fields = [("was_url", was), ("url", "http://mine.example")];
        user.post("/access?form=settings", &fields).await
    };
    let theirs = json!({ "url": "http://theirs.example" });
    put(&user.router, "/v1/settings", &theirs).await;
    let conflict = send(&page).await;
    conflict.assert_is(409, "changed to http://theirs.example");
    assert_text(&conflict.text, &["value=\"http://mine.example\""], &[]);
    assert_eq!(send(&conflict.text).await.status, 303);
    assert_eq!(handle.url().as_deref(), Some("http://mine.example"));
}
