//! What the editor of a status page offers for customers: a preview, an order, a channel and ways to subscribe.

use std::sync::Arc;

use agent::handle::NodeHandle;
use health::State;
use roundsman_web as web;
use serde_json::json;

use crate::maintenance::submit;
use crate::page_settings::apply;
use crate::public;
use crate::schema::{assert_text, call, read, visit};
use crate::user::{User, configure};

async fn editor() -> (Arc<NodeHandle>, User) {
    let handle = public::handle(["API", "Blog", "Shop"].map(|name| (name, State::Up)));
    configure(&handle, |_| {});
    let user = User::sign_in(&web::router(Arc::clone(&handle)), "ada-token").await;
    (handle, user)
}

#[tokio::test]
async fn a_preview_shows_the_form_and_saves_nothing() {
    let (handle, ada) = editor().await;
    let reply = submit(
        &ada,
        "/page",
        &[("title", "Draft <b>"), ("preview", "true")],
    )
    .await;
    reply.assert_is(200, "Draft &lt;b&gt;");
    assert_text(&reply.text, &["Nothing has been saved", "Blog"], &[]);
    assert!(handle.items().get("status_page", "page").is_none());
    assert_text(&visit(&ada.router, "/status").await.text, &[], &["Draft"]);
}

#[tokio::test]
async fn services_keep_the_chosen_order_through_later_saves() {
    let (handle, ada) = editor().await;
    for changes in [[("place:Shop", "1")], [("title", "Acme")]] {
        assert_eq!(submit(&ada, "/page", &changes).await.status, 303);
        apply(&handle);
        let page = public::text(&handle).await;
        let places = ["Shop", "API", "Blog"].map(|name| page.find(name).expect("a service"));
        assert!(places.is_sorted(), "{page}");
    }
}

#[tokio::test]
async fn a_channel_from_the_editor_is_notified_by_the_page_and_gets_no_alerts() {
    let (handle, ada) = editor().await;
    ada.assert_sees("/page", "kind=slack&amp;page=default")
        .await;
    let form = "/notifications/new?kind=slack&page=default";
    ada.assert_sees(form, "name=\"page\" value=\"default\"")
        .await;
    let fields = [
        ("name", "customers"),
        ("page", "default"),
        ("url", "https://chat.example/hook"),
    ];
    let reply = ada.post("/notifications/new?kind=slack", &fields).await;
    assert_eq!(reply.status, 303, "{}", reply.text);
    assert_eq!(apply(&handle).notify, ["customers".into()]);
    let sink = read(&ada.router, "/v1/sinks/customers").await;
    assert_eq!(sink["settings"]["alerts"], false, "{sink}");
}

#[tokio::test]
async fn get_updates_offers_the_feed_and_the_mailing_list() {
    let (handle, ada) = editor().await;
    let list = "https://lists.example.org/join?a=1&b=2";
    assert_eq!(
        submit(&ada, "/page", &[("subscribe_url", list)])
            .await
            .status,
        303
    );
    apply(&handle);
    let page = visit(&ada.router, "/status").await.text;
    assert_text(&page, &["Get updates", "?updates"], &[]);
    let page = visit(&ada.router, "/status?updates").await.text;
    assert_text(&page, &["feed.atom", "join?a=1&amp;b=2"], &["<form"]);
}

#[tokio::test]
async fn the_feed_links_to_the_node_only_if_its_address_is_public() {
    for (url, is_public) in [
        ("http://roundsman.monitoring.svc.cluster.local:7717", false),
        ("http://10.0.0.9:7717", false),
        ("https://checks.example.org", true),
    ] {
        let (handle, ada) = editor().await;
        configure(&handle, |settings| settings.url = Some(url.into()));
        let notice = json!({ "title": "Cards", "text": "Sorry" }).to_string();
        call(&ada.router, "POST", "/v1/notices", &notice).await;
        let feed = visit(&ada.router, "/status/feed.atom").await.text;
        assert_eq!(feed.contains(url), is_public, "{feed}");
        assert_text(&feed, &["?incident="], &["alice"]);
    }
}
