//! The settings that every status page has, through the form and the API.

use std::sync::Arc;

use serde_json::json;
use testkit::http::{Server, empty};

use crate::browser::{browser, serve};
use crate::maintenance::submit;
use crate::page_settings::apply;
use crate::schema::{assert_text, put, read, send};
use crate::user::{User, node};

#[test]
fn the_form_gives_the_default_page_a_look_and_a_password() {
    let Some(mut browser) = browser() else { return };
    let handle = node(|_| {}).0;
    let address = serve(Arc::clone(&handle));
    browser.open(&format!("http://{address}/sign-in?next=/page"));
    browser.fill("#token", "ada-token");
    browser.follow("#use-token");
    browser.fill("#match", "target: shop-eu-0000");
    browser.click("#page-look > summary");
    browser.fill("#description", "Plans from ${5}");
    browser.click("#page-language > summary");
    browser.fill("#language", "de");
    browser.follow("#save");
    apply(&handle);
    browser.open(&format!("http://{address}/status"));
    browser.until_text("body", "Plans from ${5}");
    browser.until_text("body", "shop-eu-0000");
    assert_eq!(browser.eval("document.documentElement.lang"), "de");

    browser.open(&format!("http://{address}/page"));
    browser.fill("#password", "open sesame");
    browser.follow("#save");
    apply(&handle);
    browser.open(&format!("http://{address}/status"));
    assert!(!browser.text("body").contains("shop-eu-0000"));
    browser.fill("[type=password]", "open sesame");
    browser.follow("form button");
    browser.until_text("body", "Plans from ${5}");
}

#[tokio::test]
async fn both_kinds_of_page_keep_every_setting_and_never_show_the_password() {
    let (handle, router) = node(|_| {});
    let ada = User::sign_in(&router, "ada-token").await;
    for (api, form, section, name) in [
        ("/v1/status-page", "/page", "status_page", "page"),
        ("/v1/status-pages/a", "/page?name=a", "status_pages", "a"),
    ] {
        let mut settings = json!({
            "title": "Acme", "password": "hunter2", "host": format!("{name}.example"),
            "match": { "team": "pay" }, "description": "One\n\n$${two}", "footer": "Acme Ltd",
            "support_url": "mailto:help@example.org", "accent": "#0a66c2", "language": "de",
            "icon": "data:image/gif;base64,R0lGODlh", "stylesheet": "h1 { margin: 0 }",
            "timezone": "Europe/Berlin",
        });
        assert_eq!(put(&router, api, &settings).await.status, 201);
        let shown = read(&router, api).await["settings"].clone();
        assert_eq!(shown["password"], "***");
        assert_eq!(put(&router, api, &shown).await.status, 200);
        let page = ada.get(form).await.text;
        assert_text(
            &page,
            &["Europe/Berlin", "Acme Ltd</textarea>"],
            &["hunter2"],
        );
        assert_eq!(submit(&ada, form, &[("title", "New")]).await.status, 303);
        settings["title"] = "New".into();
        assert_eq!(
            handle.items().get(section, name).unwrap().settings,
            settings
        );
        let reply = submit(&ada, form, &[("accent", "blue")]).await;
        reply.assert_is(422, "#rrggbb");
    }
    for path in ["/v1/export", "/v1/changes"] {
        let reply = send(&router, "GET", path, "").await;
        assert_text(&reply.text, &["Europe/Berlin"], &["hunter2"]);
    }
    let taken = json!({ "host": "a.example" });
    let reply = put(&router, "/v1/status-page", &taken).await;
    reply.assert_is(422, "the same host");
}

#[tokio::test]
async fn a_page_notifies_only_suitable_sinks_and_warns_if_one_has_alerts() {
    let server = Server::start(|_| empty(200));
    let (handle, router) =
        node(|it| it.allow_targets = vec!["127.0.0.1/32".parse().expect("valid")]);
    let ada = User::sign_in(&router, "ada-token").await;
    put(&router, "/v1/sinks/chat", &json!({ "slack": server.url })).await;
    let other = json!({ "alertmanager": server.url });
    assert_eq!(put(&router, "/v1/sinks/pager", &other).await.status, 201);
    for (name, error) in [("pager", "cannot receive"), ("absent", "no sink")] {
        let reply = put(&router, "/v1/status-page", &json!({ "notify": name })).await;
        reply.assert_is(422, error);
    }
    let reply = submit(&ada, "/page", &[("notify:chat", "on")]).await;
    assert_eq!(reply.status, 303);
    apply(&handle);
    let parts = [
        "notify:chat\" checked",
        "also receives alerts",
        "select <b>Send no alerts",
    ];
    assert_text(&ada.get("/page").await.text, &parts, &["notify:pager"]);
    let quiet = json!({ "slack": server.url, "alerts": false });
    put(&router, "/v1/sinks/chat", &quiet).await;
    assert_text(&ada.get("/page").await.text, &parts[..1], &parts[1..]);
}
