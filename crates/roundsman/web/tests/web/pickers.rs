//! The lists of checkboxes in the forms of windows, sinks and status pages, and their search.

use std::sync::Arc;

use agent::handle::NodeHandle;
use axum::Router;
use roundsman_web as web;
use serde_json::{Value, json};
use testkit::http::{Server, empty};

use crate::browser::{browser, serve};
use crate::maintenance::submit;
use crate::page_settings::apply;
use crate::schema::{assert_text, call, put};
use crate::user::{User, between, configure, node};
use crate::{fake, notifications};

/// The first and the last target by name.
const FIRST: &str = "cart-ap-0019";
const LAST: &str = "shop-us-2984";

fn fleet() -> (Arc<NodeHandle>, Router) {
    let handle = fake::populated(3_000);
    configure(&handle, |_| {});
    fake::redefine(&handle, LAST, |it| {
        (it.title, it.group) = (Some("Zebra Café".into()), Some("zoo".into()));
        it.labels = [("rare".into(), "yes".into())].into();
    });
    (Arc::clone(&handle), web::router(handle))
}

fn stored(handle: &NodeHandle, section: &str, name: &str) -> Value {
    let item = handle.items().get(section, name).cloned();
    item.map(|it| it.settings.clone()).unwrap_or_default()
}

#[tokio::test]
async fn a_search_finds_any_target_keeps_the_input_and_saves_nothing() {
    let (handle, router) = fleet();
    let ada = User::sign_in(&router, "ada-token").await;
    let (tick, last) = (format!("target:{FIRST}"), format!("name=\"target:{LAST}\""));
    for path in ["/page", "/maintenance/new", "/notifications/new?kind=slack"] {
        assert_text(
            &ada.get(path).await.text,
            &["<noscript><button name=\"search:targets\""],
            &[&last],
        );
        for text in ["CAFÉ zeb", "us-2984"] {
            let fields = [
                (&*tick, "on"),
                ("scope", "only"),
                ("find:targets", text),
                ("search:targets", "true"),
            ];
            let reply = ada.post(path, &fields).await;
            let list = between(&reply.text, "id=\"targets-picker\"", "</ul>");
            assert_text(list, &[&last, &format!("{tick}\" checked")], &[]);
            assert_eq!(
                (reply.status.as_u16(), list.matches("<li").count()),
                (200, 2),
                "{path}"
            );
        }
    }
    let fields = [
        ("find:labels", "RARE="),
        ("find:groups", "zo"),
        ("search:labels", "true"),
    ];
    let page = submit(&ada, "/maintenance/new", &fields).await.text;
    assert_text(
        &page,
        &["label:rare=yes", "group:zoo"],
        &["label:team", "group:web"],
    );
    for section in ["status_page", "maintenance", "alerts"] {
        assert_eq!(handle.items().section(section).count(), 0);
    }
}

#[test]
fn the_script_searches_while_the_user_types_and_keeps_the_ticks() {
    let Some(mut browser) = browser() else { return };
    let handle = fleet().0;
    let address = serve(Arc::clone(&handle));
    browser.open(&format!("http://{address}/sign-in?next=/page"));
    browser.fill("#token", "ada-token");
    browser.follow("#use-token");
    browser.click(&format!("[name='target:{FIRST}']"));
    browser.fill(&format!("[name='group:{FIRST}']"), "Sales");
    browser.fill("[data-filter]", "zebra");
    browser.click(&format!("[name='target:{LAST}']"));
    browser.follow("#save");
    let settings = stored(&handle, "status_page", "page");
    assert_eq!(settings["targets"], json!([FIRST, LAST]));
    assert_eq!(
        settings["groups"],
        json!([{ "name": "Sales", "services": [FIRST] }])
    );
    assert_eq!(browser.console_errors(), [""; 0]);
}

#[tokio::test]
async fn a_sink_is_filtered_by_ticks_and_keeps_a_filter_that_they_cannot_hold() {
    let (handle, router) =
        node(|it| it.allow_targets = vec!["127.0.0.1/32".parse().expect("valid")]);
    let server = Server::start(|_| empty(200));
    let (ada, path) = (
        User::sign_in(&router, "ada-token").await,
        "/notifications/chat/edit",
    );
    put(&router, "/v1/sinks/chat", &json!({ "slack": server.url })).await;
    assert_text(
        &ada.get(path).await.text,
        &["name=\"group:web\""],
        &["name=\"match\""],
    );
    notifications::submit(&ada, path, &[("scope", "only"), ("group:web", "on")]).await;
    assert_eq!(
        stored(&handle, "alerts", "chat")["match"],
        json!({ "group": "web" })
    );
    notifications::submit(&ada, path, &[("scope", "all")]).await;
    assert_eq!(
        stored(&handle, "alerts", "chat"),
        json!({ "slack": server.url })
    );
    for filter in [
        json!({ "a=b": "c" }),
        json!({ "target": "gone", "team": ["a, b", "c"] }),
    ] {
        put(
            &router,
            "/v1/sinks/chat",
            &json!({ "slack": server.url, "match": filter }),
        )
        .await;
        assert_eq!(notifications::submit(&ada, path, &[]).await.status, 303);
        assert_eq!(stored(&handle, "alerts", "chat")["match"], filter);
    }
}

#[tokio::test]
async fn the_groups_of_a_page_are_set_beside_its_targets_and_keep_their_order() {
    let (handle, router) = node(|_| {});
    let ada = User::sign_in(&router, "ada-token").await;
    fake::label(&handle, "search-eu-0002", "status_page", "Search");
    let page = json!({
        "targets": [{ "target": "shop-eu-0000", "name": "Shop" }],
        "groups": [{ "name": "Z", "services": ["Shop", "Absent"] }, { "name": "By label" }],
    });
    put(&router, "/v1/status-page", &page).await;
    let login = [
        ("target:login-eu-0001", "on"),
        ("name:login-eu-0001", "Shop"),
    ];
    for (changes, expected) in [
        (&login[..], "Z=Shop+Absent, By label="),
        (
            &[("group:search-eu-0002", "a: b")],
            "Z=Shop+Absent, By label=, a: b=Search",
        ),
        (
            &[("name:login-eu-0001", "Login")],
            "Z=Shop+Absent+Login, By label=, a: b=Search",
        ),
        (
            &[("position:a: b", "1")],
            "a: b=Search, Z=Shop+Absent+Login, By label=",
        ),
        (
            &[("target:shop-eu-0000", ""), ("group:search-eu-0002", "Z")],
            "Z=Absent+Login+Search, By label=",
        ),
        (
            &[("group:login-eu-0001", " ")],
            "Z=Absent+Search, By label=",
        ),
        // After a search, an unticked target has no fields.
        (
            &[("group:login-eu-0001", "Y")],
            "Z=Absent+Search, By label=, Y=Login",
        ),
        (
            &[("target:login-eu-0001", ""), ("group:login-eu-0001", "")],
            "Z=Absent+Search, By label=",
        ),
    ] {
        assert_eq!(
            submit(&ada, "/page", changes).await.status,
            303,
            "{changes:?}"
        );
        let page = apply(&handle);
        let groups = page
            .groups
            .iter()
            .map(|it| format!("{}={}", it.0, it.1.join("+")));
        assert_eq!(Vec::from_iter(groups).join(", "), expected);
    }
}

#[tokio::test]
async fn a_search_lists_a_group_or_label_that_is_part_of_many_others() {
    let rows = (0..300).map(|n| {
        let row = fake::row(n, &format!("t{n:03}"));
        let text = if n == 299 {
            "db".to_owned()
        } else {
            format!("a{n}-db")
        };
        let definition = health::Definition {
            group: Some(text.as_str().into()),
            labels: [(text.into(), "1".into())].into(),
            ..health::Definition::clone(&row.definition)
        };
        let origin = (health::Source::Api, false);
        health::OpenRow::new(
            row.slot,
            definition.into(),
            origin,
            row.status.clone(),
            None,
        )
    });
    let handle = fake::handle(rows.collect());
    configure(&handle, |_| {});
    let ada = User::sign_in(&web::router(handle), "ada-token").await;
    let fields = [
        ("find:groups", "db"),
        ("find:labels", "db=1"),
        ("search:groups", "true"),
    ];
    let page = ada.post("/maintenance/new", &fields).await.text;
    assert_text(&page, &["\"group:db\"", "\"label:db=1\""], &[]);
}

#[tokio::test]
async fn a_save_changes_only_the_keys_that_were_edited() {
    let router = node(|it| it.allow_targets = vec!["127.0.0.1/32".parse().expect("valid")]).1;
    let server = Server::start(|_| empty(200));
    let ada = User::sign_in(&router, "ada-token").await;
    let filter = json!({ "target": ["shop-eu-0000", "gone", "login-eu-0001"] });
    let log = async || call(&router, "GET", "/v1/changes", "").await.json()["items"].take();
    for (route, settings, form, (key, value)) in [
        (
            "/v1/sinks/chat",
            json!({ "webhook": { "url": server.url }, "match": filter, "states": ["up", "down"] }),
            "/notifications/chat/edit",
            ("after", "1m"),
        ),
        (
            "/v1/maintenance/once",
            json!({ "start": "2099-01-01T10:00:00+02:00", "for": "2h", "match": filter }),
            "/maintenance/edit?name=once",
            ("text", "Soon"),
        ),
        (
            "/v1/maintenance/weekly",
            json!({ "cron": "00 3 * * 7,1", "for": "1h", "match": { "group": ["web"] } }),
            "/maintenance/edit?name=weekly",
            ("text", "Soon"),
        ),
        (
            "/v1/status-page",
            json!({
                "targets": filter["target"], "days": 30, "embed": "https://example.org",
                "groups": [{ "name": "Z", "services": ["shop-eu-0000", "gone"] }, { "name": "A" }],
            }),
            "/page",
            ("title", "Acme"),
        ),
    ] {
        assert_eq!(put(&router, route, &settings).await.status, 201, "{route}");
        let item = async || call(&router, "GET", route, "").await.text;
        let (saved, before) = (item().await, log().await);
        assert_eq!(submit(&ada, form, &[]).await.status, 303, "{route}");
        assert_eq!(log().await, before);
        assert_eq!(item().await, saved);
        submit(&ada, form, &[(key, value)]).await;
        let (after, before) = (log().await, before.as_array().unwrap());
        let mut added = after.as_array().unwrap().iter();
        let keys = &added.find(|it| !before.contains(it)).unwrap()["changes"][0]["keys"];
        assert!(keys[0]["key"] == key && keys[1].is_null(), "{keys}");
    }
}

#[tokio::test]
async fn a_conflict_keeps_the_other_change_of_a_group() {
    let router = node(|_| {}).1;
    let ada = User::sign_in(&router, "ada-token").await;
    let field = "group:shop-eu-0000";
    submit(
        &ada,
        "/page",
        &[("target:shop-eu-0000", "on"), (field, "Old")],
    )
    .await;
    let page = ada.get("/page").await.text;
    let hidden = |name| {
        (
            name,
            between(&page, &format!("name=\"{name}\" value=\""), "\""),
        )
    };
    submit(&ada, "/page", &[(field, "New")]).await;
    let stale = [
        hidden("revision"),
        hidden("initial"),
        (field, "Old"),
        ("title", "Mine"),
    ];
    let reply = submit(&ada, "/page", &stale).await;
    assert_eq!(reply.status, 409);
    let parts = [
        "Group: shop-eu-0000",
        "\"group:shop-eu-0000\" value=\"New\"",
        "value=\"Mine\"",
    ];
    assert_text(&reply.text, &parts, &[]);
}

#[tokio::test]
async fn the_public_page_sorts_services_without_regard_to_case() {
    let (handle, router) = node(|_| {});
    fake::label(&handle, "shop-eu-0000", "status_page", "iPhone app");
    fake::label(&handle, "search-eu-0002", "status_page", "Website");
    let page = crate::schema::visit(&router, "/status").await.text;
    assert!(page.find("iPhone app").unwrap() < page.find("Website").unwrap());
}
