//! "Require sign-in to read" and the public address, on the Access page and in the API.

use agent::handle::NodeHandle;
use axum::Router;
use health::{Reason, State};
use serde_json::json;
use tower::ServiceExt as _;

use crate::fake::{self, TOKEN};
use crate::schema::{assert_text, call, put, read, request_as, send, send_as, visit};
use crate::user::{User, between, configure, node, private};

const FORM: &str = "/access?form=settings";
const API: &str = "/v1/settings";

async fn is_open(router: &Router) -> bool {
    visit(router, "/v1/targets").await.status == 200
}

#[tokio::test]
async fn the_form_closes_reads_and_open_streams_and_an_old_tab_does_not_open_them() {
    let (handle, router) = node(|_| {});
    let admin = User::sign_in(&router, "ada-token").await;
    send(&router, "PUT", "/v1/targets/job", r#"{"push": "1h"}"#).await;
    let events = router
        .clone()
        .oneshot(request_as("", "GET", "/v1/events", ""));
    let events = events.await.unwrap().into_body();
    assert_text(
        &admin.get("/access").await.text,
        &["Anyone who can reach"],
        &["reload"],
    );

    assert_eq!(admin.post(FORM, &[("read", "on")]).await.status, 303);
    for path in ["/", "/v1/targets", "/metrics", "/v1/push/job", API] {
        assert_eq!(visit(&router, path).await.status, 401, "{path}");
    }
    assert_eq!(visit(&router, "/status").await.status, 200);
    admin
        .assert_sees("/targets/job", "Heartbeats without credentials are refused")
        .await;
    fake::change(&handle, "shop-eu-0000", State::Down, Reason::Refused);
    let events = axum::body::to_bytes(events, 1 << 20).await.unwrap();
    assert!(!String::from_utf8_lossy(&events).contains("shop"));

    admin.post(FORM, &[("url", "http://node:7717")]).await;
    let expected = json!({ "read": "tokens", "url": "http://node:7717" });
    assert_eq!(read(&router, API).await["settings"], expected);
    admin.post(FORM, &[("was_read", "on")]).await;
    assert!(is_open(&router).await);
}

#[tokio::test]
async fn the_public_address_applies_wherever_api_url_does() {
    let (handle, router) = node(|_| {});
    let admin = User::sign_in(&router, "ada-token").await;
    send(&router, "PUT", "/v1/targets/job", r#"{"push": "1h"}"#).await;
    let saved = put(&router, API, &json!({ "url": "HTTPS://ops.example/up/" })).await;
    assert_eq!(saved.json()["settings"]["url"], "https://ops.example/up");
    assert_eq!(&*handle.origin().page, "https://ops.example/up");
    admin
        .assert_sees("/targets/job", "https://ops.example/up/v1/push/job")
        .await;
    let invitation = admin.post("/access", &[("person", "Anna")]).await;
    invitation.assert_is(200, "https://ops.example/up/invitation?code=");
    let (origin, token) = ([("origin", "https://ops.example")], [("token", TOKEN)]);
    let reply = admin.send("POST", "/sign-in", &origin, &token).await;
    assert_eq!(reply.header("location"), "/up/");
    let mut cookies = reply.headers.get_all("set-cookie").iter();
    let cookie = cookies.next_back().unwrap().to_str().unwrap();
    assert!(cookie.contains("HttpOnly; SameSite=Lax; Secure; Path=/up;"));

    assert_eq!(call(&router, "DELETE", API, "").await.status, 204);
    assert_eq!(&*handle.origin().page, "http://127.0.0.1:7717");
    assert_eq!(call(&router, "DELETE", API, "").await.status, 404);
}

#[tokio::test]
async fn sending_the_settings_back_does_not_open_the_reads_of_other_nodes() {
    let (handle, router) = node(|_| {});
    let (peer, peers_router) = node(|it| it.opens_reads_by_default = false);
    let mut settings = read(&router, API).await["settings"].take();
    settings["url"] = "https://ops.example".into();

    assert_eq!(put(&router, API, &settings).await.status, 200);
    peer.publish_items(handle.items_owned());
    assert!(is_open(&router).await && !is_open(&peers_router).await);
}

#[tokio::test]
async fn invalid_settings_are_refused() {
    let router = node(|_| {}).1;
    put(
        &router,
        "/v1/status-pages/acme",
        &json!({ "host": "acme.example" }),
    )
    .await;
    for (settings, error) in [
        (json!({ "read": true }), "'open' or 'tokens'"),
        (json!({ "read": { "token": "x" } }), "'open' or 'tokens'"),
        (json!({ "listen": "x" }), "unknown key 'listen'"),
        (json!({ "url": "ops.example" }), "http:// or https://"),
        (json!({ "url": "https://a:b@ops.example" }), "only a host"),
        (json!({ "url": "https://ops.example//x" }), "simple path"),
        (json!({ "url": "https://ops.example/a;b" }), "simple path"),
        (json!({ "url": "http://0.0.0.0:7717" }), "wildcard"),
        (
            json!({ "url": "https://ops.example/status" }),
            "status page",
        ),
        (json!({ "url": "https://acme.example" }), "'acme'"),
    ] {
        put(&router, API, &settings).await.assert_is(422, error);
    }
    let admin = User::sign_in(&router, TOKEN).await;
    let page = admin.post(FORM, &[("read", "on"), ("url", "<b>")]).await;
    assert_text(
        &page.text,
        &["aria-invalid", "value=\"&lt;b&gt;\"", "checked"],
        &[],
    );
    assert!(page.status == 422 && is_open(&router).await);
}

#[tokio::test]
async fn the_file_wins_key_by_key() {
    let (handle, router) = node(|_| {});
    let admin = User::sign_in(&router, "ada-token").await;
    let both = json!({ "read": "tokens", "url": "http://stored.example" });
    put(&router, API, &both).await;
    configure(&handle, |it| it.is_read_open = true);
    assert!(is_open(&router).await);
    let present = ["<code>api.read</code>", "name=\"url\"", "/etc/checks.yaml"];
    assert_text(
        &admin.get("/access").await.text,
        &present,
        &["name=\"read\""],
    );
    admin.post(FORM, &[("url", "http://new.example")]).await;

    configure(&handle, |it| it.url = Some("http://file.example".into()));
    let expected = json!({ "settings": { "read": "tokens", "url": "http://file.example" }, "from_file": ["url"] });
    assert_eq!(read(&router, API).await, expected);
    put(&router, API, &both)
        .await
        .assert_is(409, "'api.url' is set in the config file");
    configure(&handle, private);
    put(&router, API, &json!({ "read": "open" }))
        .await
        .assert_is(409, "'api.read'");
    assert_eq!(
        read(&router, API).await["settings"]["url"],
        "http://new.example"
    );
}

/// Makes the node look restarted, or new and receiving its peers' data.
fn set_behind(handle: &NodeHandle, is_new: bool, is_behind: bool) {
    handle.set_ready(false);
    handle.set_awaits_peers(is_behind && !is_new);
    handle.set_syncing(is_behind && is_new);
}

#[tokio::test]
async fn a_node_that_may_lack_the_setting_admits_only_tokens_until_it_has_caught_up() {
    for is_new in [false, true] {
        for (read, status) in [("tokens", 401), ("open", 200)] {
            let (handle, router) = node(|_| {});
            let session = User::sign_in(&router, "ada-token").await;
            set_behind(&handle, is_new, true);
            let sign_in = visit(&router, "/sign-in").await;
            assert_text(&sign_in.text, &[], &["alice", " down)"]);
            assert_eq!(send(&router, "GET", "/v1/targets", "").await.status, 200);
            let by_proxy = || send_as(&router, "Bearer of-a-proxy", "GET", "/v1/targets", "");
            by_proxy().await.assert_is(503, "catching up");
            session.get("/").await.assert_is(503, "catching up");

            put(&router, API, &json!({ "read": read })).await;
            set_behind(&handle, is_new, false);
            assert_eq!(visit(&router, "/v1/targets").await.status, status);
            assert_eq!(by_proxy().await.status, status);
        }
    }
}

#[tokio::test]
async fn a_node_that_may_lack_a_password_delays_the_default_page() {
    for is_new in [false, true] {
        for (settings, status) in [(json!({ "password": "a" }), 401), (json!({}), 200)] {
            let (handle, router) = node(|_| {});
            set_behind(&handle, is_new, true);
            let arrival = async {
                put(&router, "/v1/status-page", &settings).await;
                crate::page_settings::apply(&handle);
                set_behind(&handle, is_new, false);
            };
            let (page, ()) = tokio::join!(biased; visit(&router, "/status"), arrival);
            assert_eq!(page.status, status);
        }
    }
}

#[tokio::test]
async fn a_node_that_cannot_catch_up_serves_its_page_and_open_reads_in_the_end() {
    let ((restarted, first), (new, second)) = (node(|_| {}), node(|_| {}));
    set_behind(&restarted, false, true);
    set_behind(&new, true, true);
    let (page, no_page) = tokio::join!(visit(&first, "/status"), visit(&second, "/status"));
    assert_eq!([page.status, no_page.status], [200, 503]);

    new.set_sync_deadline(new.clock().now());
    new.set_syncing(true);
    assert_eq!(visit(&second, "/metrics").await.status, 200);
}

#[tokio::test]
async fn a_wrong_address_can_be_corrected_behind_a_proxy_that_replaces_the_host() {
    let router = node(|_| {}).1;
    let admin = User::sign_in(&router, "ada-token").await;
    put(&router, API, &json!({ "url": "https://wrong.example/x" })).await;
    let page = admin.get("/access").await.text;
    assert!(
        between(&page, "id=\"access-settings\"", "</form>").contains("action=\"?form=settings\"")
    );
    // A link that is opened over HTTP must not get a cookie that the browser drops.
    let link = send(&router, "POST", "/v1/sign-in-links", "").await.text;
    let link = between(&link, "wrong.example/x", "\"");
    let reply = User::anonymous(&router).get(link).await;
    assert!(reply.header("set-cookie").contains("SameSite=Lax; Path="));

    let origin = [("origin", "http://ops.example")];
    let post = async |user: &User, url| user.send("POST", FORM, &origin, &[("url", url)]).await;
    let forged = User {
        form_token: String::new(),
        ..admin.clone()
    };
    post(&forged, "http://ops.example")
        .await
        .assert_is(403, "another site");
    post(&admin, "http://third.example")
        .await
        .assert_is(403, "public address");
    let saved = post(&admin, "http://ops.example/up").await;
    assert_eq!(saved.header("location"), "/up/access?saved=1");
    assert!(saved.header("set-cookie").contains("; Path=/;"));
}
