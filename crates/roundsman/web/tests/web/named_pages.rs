//! The forms of named status pages, the degraded state, and links in notices.

use base::Wall;
use health::alerting::Warning;
use health::{Reason, State};
use roundsman_web as web;
use serde_json::json;

use crate::maintenance::submit;
use crate::schema::{assert_text, call, get, put, visit};
use crate::user::{User, node, private};
use crate::{fake, public};

#[test]
fn no_page_can_have_the_path_of_a_route() {
    for route in web::paths().into_iter().filter(|it| *it != "/") {
        let path = route.split("/{").next().unwrap_or(route);
        let text = format!("status_pages: [{{ name: a, path: '{path}' }}]");
        let parsed = config::parse("c", &text, &|_| None);
        assert!(
            parsed.is_err(),
            "add {path} to config/src/sections/public_paths.rs"
        );
    }
}

#[tokio::test]
async fn the_form_creates_edits_and_deletes_a_page_and_never_shows_its_password() {
    let (handle, router) = node(private);
    let ada = User::sign_in(&router, "ada-token").await;
    let stored = || Some(handle.items().get("status_pages", "acme")?.settings.clone());
    call(&router, "PUT", "/v1/targets/a", r#"{"push": "1h"}"#).await;
    let fields = [
        ("name", "acme"),
        ("target:a", "on"),
        ("match", "team: pay"),
        ("password", " s3cret ${a}"),
        ("host", "status.example.org"),
    ];
    assert_eq!(submit(&ada, "/page?new=1", &fields).await.status, 303);
    let password = stored().unwrap()["password"].clone();
    assert_eq!(password, " s3cret $${a}");
    for (change, error) in [
        (&[("name", "acme")][..], "this name exists"),
        (&[("name", "Not valid")], "lower-case"),
        (&[("name", "b"), ("path", "/status/acme/b")], "collides"),
        (
            &[("name", "b"), ("host", "STATUS.example.org")],
            "same host",
        ),
    ] {
        let reply = submit(&ada, "/page?new=1", change).await;
        assert!(reply.status == 422 && reply.text.contains(error), "{error}");
    }

    let saved = submit(&ada, "/page?name=acme", &[("title", "Acme")]).await;
    assert_eq!(saved.status, 303);
    let mut read = call(&router, "GET", "/v1/status-pages/acme", "")
        .await
        .json();
    assert_eq!(read["settings"]["password"], "***");
    read["settings"]["days"] = 90.into();
    for (name, body, status) in [
        ("acme", &read["settings"], 200),
        ("new", &json!({ "password": "***" }), 422),
    ] {
        let reply = put(&router, &format!("/v1/status-pages/{name}"), body).await;
        assert_eq!(reply.status, status, "{name}");
    }
    let expected = json!({
        "title": "Acme", "targets": ["a"], "match": { "team": "pay" }, "days": 90,
        "password": password, "host": "status.example.org",
    });
    assert_eq!(stored(), Some(expected));
    let form = ada.get("/page?name=acme").await.text;
    assert!(form.contains("status_pages:") && !form.contains("s3cret"));
    ada.assert_sees("/page", "/page?name=acme").await;

    submit(&ada, "/page?name=acme", &[("password", "")]).await;
    assert!(stored().unwrap().get("password").is_none());
    assert_eq!(
        ada.post("/page/delete", &[("name", "acme")]).await.status,
        303
    );
    assert_eq!(stored(), None);
}

#[tokio::test]
async fn a_service_is_degraded_by_what_visitors_notice_and_not_by_an_expiry() {
    let names = ["Slow", "Zonal", "Flapping", "Expiring"];
    let handle = public::handle(names.map(|name| (name, State::Up)));
    let second = base::Duration::from_secs(1);
    handle.set_warnings(
        "t0".into(),
        [Warning::Slow(Wall(0), second * 2, second)].into(),
    );
    handle.set_warnings("t1".into(), [Warning::Partial(Wall(0))].into());
    for _ in 0..3 {
        fake::change(&handle, "t2", State::Down, Reason::Refused);
        fake::change(&handle, "t2", State::Up, Reason::None);
    }
    handle.set_warnings(
        "t3".into(),
        [Warning::Expiry(
            health::Expiry::certificate(Wall(0)),
            1,
            None,
        )]
        .into(),
    );
    let (page, router) = (public::text(&handle).await, web::router(handle));
    assert_text(
        &page,
        &["Degraded performance Affects Flapping, Slow, Zonal"],
        &["All systems operational"],
    );
    for (n, state) in ["degraded", "degraded", "degraded", "up"]
        .into_iter()
        .enumerate()
    {
        let word = if n < 3 { "Degraded" } else { "Operational" };
        assert!(page.contains(&format!("{} {word}", names[n])), "{page}");
        let badge = get(&router, &format!("/v1/targets/t{n}/badge.svg")).await;
        assert!(
            badge.text.contains(&format!("{}: {state}", names[n])),
            "{n}"
        );
    }
}

#[tokio::test]
async fn only_http_urls_in_a_notice_become_links() {
    let link =
        |url: &str, text: &str| format!("<a href=\"{url}\" rel=\"nofollow noopener\">{text}</a>");
    let bare = |url: &str| link(url, url);
    let unchanged = "[a](javascript:b) [c](/d) ftp://e xhttps://f https://";
    for (text, expected) in [
        (
            "See https://a.example/b.",
            format!("See {}.", bare("https://a.example/b")),
        ),
        ("(http://a/b_(c))", format!("({})", bare("http://a/b_(c)"))),
        (
            "[x] [<i>](https://a/?b&c)!",
            format!("[x] {}!", link("https://a/?b&amp;c", "&lt;i&gt;")),
        ),
        (
            "https://a/\"onclick=b",
            format!("{}&quot;onclick=b", bare("https://a/")),
        ),
        (unchanged, unchanged.to_owned()),
    ] {
        let router = web::router(public::handle([]));
        let notice = json!({ "title": "a", "text": text }).to_string();
        call(&router, "POST", "/v1/notices", &notice).await;
        let page = visit(&router, "/status").await.text;
        assert!(page.contains(&format!("<p>{expected}</p>")), "{page}");
        let feed = visit(&router, "/status/feed.atom").await.text;
        assert!(
            feed.contains(&maud::html! { (expected) }.into_string()),
            "{feed}"
        );
    }
}
