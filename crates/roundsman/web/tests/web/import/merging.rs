//! Imports into a node that already has items.

use serde_json::{Value, json};

use super::{admin, count, database, import, section, settings, ticks};
use crate::schema::{assert_text, call, get, put};

#[tokio::test]
async fn a_sink_with_an_inferred_filter_is_reused() {
    let (user, router) = admin().await;
    let sink = json!({ "slack": "https://192.0.2.2/hook-secret", "match": { "group": "old" } });
    put(&router, "/v1/sinks/Team", &sink).await;
    import(
        &user,
        &database("INSERT INTO monitor_notification VALUES (2, 1)"),
    )
    .await;
    assert_eq!(count(&router, "/v1/sinks").await, 1);
    assert_eq!(ticks(&router, "Backup").await, json!(["Team"]));
}

#[tokio::test]
async fn a_repeat_names_the_existing_targets_that_the_source_has_changed() {
    let (user, _) = admin().await;
    import(&user, &database("")).await;
    let unchanged = import(&user, &database("")).await;
    assert_text(section(&unchanged, "check"), &[], &["already exist"]);
    for (change, warning) in [
        (
            "UPDATE monitor SET interval = 7200 WHERE id = 2",
            "other settings",
        ),
        (
            "INSERT INTO monitor_notification VALUES (2, 1)",
            "other notifications",
        ),
        (
            "INSERT INTO monitor_maintenance VALUES (2, 1)",
            "keep their maintenance",
        ),
        (
            "INSERT INTO monitor_group VALUES (2, 1)",
            "publishes them differently",
        ),
    ] {
        let saved = import(&user, &database(change)).await;
        saved.assert_is(200, "0 items added");
        assert_text(rest_of_warning(&saved, warning), &["Backup"], &["Shop"]);
    }
}

fn rest_of_warning<'a>(page: &'a crate::schema::Reply, text: &str) -> &'a str {
    crate::user::between(section(page, "check"), text, "</li>")
}

#[tokio::test]
async fn the_default_notification_applies_to_a_later_list_but_not_to_a_monitor_without_it() {
    let (user, router) = admin().await;
    import(
        &user,
        &database("ALTER TABLE notification ADD is_default DEFAULT 1"),
    )
    .await;
    import(&user, b"name,address\nlater,192.0.2.1:1").await;
    assert_eq!(ticks(&router, "later").await, json!(["Team"]));
    assert_eq!(ticks(&router, "Backup").await, Value::Null);
}

#[tokio::test]
async fn a_default_page_that_labels_have_filled_is_left_as_it_is() {
    let (user, router) = admin().await;
    put(
        &router,
        "/v1/targets/own",
        &json!({ "tcp": "192.0.2.1:1", "labels": { "status_page": "true" } }),
    )
    .await;
    import(&user, &database(""))
        .await
        .assert_is(200, "/status/imported");
    assert!(!get(&router, "/v1/status-page").await.text.contains("Acme"));
    assert_eq!(
        settings(&router, "/v1/status-pages/imported").await["title"],
        "Acme"
    );
    import(&user, &database(""))
        .await
        .assert_is(200, "0 items added");
}

#[tokio::test]
async fn the_filters_of_an_older_client_apply_only_to_its_own_targets() {
    let (_, router) = admin().await;
    let body = json!({ "items": [
        { "section": "targets", "name": "lab", "settings": { "tcp": "192.0.2.1:1" } },
        { "section": "alerts", "name": "chat", "settings": { "slack": "http://192.0.2.2/" } },
        { "section": "maintenance", "name": "night", "settings": { "cron": "0 0 * * *", "for": "8h" } },
    ] });
    call(&router, "POST", "/v1/import", &body.to_string()).await;
    assert_eq!(ticks(&router, "lab").await, json!(["chat"]));
    assert_eq!(settings(&router, "/v1/sinks/chat").await["match"], "none");
    assert_eq!(
        settings(&router, "/v1/maintenance/night").await["match"],
        json!({ "target": ["lab"] })
    );
}

#[tokio::test]
async fn a_window_and_a_page_may_have_more_names_than_fit_one_item() {
    let (handle, router) = crate::user::node(crate::user::private);
    let user = crate::user::User::sign_in(&router, "ada-token").await;
    put(&router, "/v1/status-page", &json!({ "title": "Mine" })).await;
    let names = Vec::from_iter((0..420).map(|at| format!("{at:.<150}")));
    let endpoints = names.iter().map(|name| json!({ "name": name, "url": "tcp://192.0.2.1:1", "conditions": ["[CONNECTED] == true"] }));
    let file = json!({ "endpoints": Value::from_iter(endpoints), "maintenance": { "start": "01:00", "duration": "1h" } });
    import(&user, file.to_string().as_bytes()).await;
    for (name, effects) in super::property::observe(&handle) {
        assert_eq!(effects.hours.len(), usize::from(names.contains(&name)));
        assert!(effects.pages.is_empty());
    }
    assert_eq!(handle.view().len(), 423);
}
