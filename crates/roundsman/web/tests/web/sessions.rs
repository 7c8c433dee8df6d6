//! Signing in and out, and the protection of forms against other sites.

use agent::handle::Settings;
use axum::body::{Body, to_bytes};
use axum::http::{Request, StatusCode};
use config::ReadCredentials;
use config_reader::Secret;
use health::{Reason, State};
use roundsman_web as web;
use tower::ServiceExt as _;

use crate::fake;
use crate::schema::{assert_text, send};
use crate::user::{User, between, configure, node, private};

const SILENCE: &str = "/targets/login-eu-0001/silence";
const FIELDS: &[(&str, &str)] = &[("duration", "1h"), ("comment", "<b>disk")];
const BASIC: (&str, &str) = ("authorization", "Basic b3BzOnBhc3M=");

#[tokio::test]
async fn a_session_is_valid_wherever_and_as_long_as_its_token_is() {
    let user = User::sign_in(&node(private).1, "otto-token").await;
    assert!(!user.cookie.contains("otto-token"));
    let (handle, router) = node(private);
    let user = User { router, ..user };
    assert_eq!(user.post(SILENCE, FIELDS).await.status, 303);
    let page = user.get("/targets/login-eu-0001").await.text;
    assert!(page.contains("Silenced by <b>otto</b>") && page.contains("&lt;b&gt;disk"));
    assert_eq!(user.get("/v1/summary").await.status, 200);

    configure(&handle, |it| it.tokens[1].role = config::Role::Read);
    let refused = user.post(SILENCE, FIELDS).await;
    assert!(
        refused.status == 403
            && refused
                .text
                .contains("Only operators and administrators can do this")
    );
    configure(&handle, |it| it.tokens[1].secret = Secret::new("rotated"));
    assert_eq!(user.post(SILENCE, FIELDS).await.status, 401);
    configure(&handle, |it| it.tokens.clear());
    assert_eq!(user.post(SILENCE, FIELDS).await.status, 401);
}

#[tokio::test]
async fn signing_out_removes_the_cookie_and_rejects_a_copy() {
    let router = node(private).1;
    let user = User::sign_in(&router, "reader").await;
    let other = User::sign_in(&router, "reader").await;
    let reply = user.post("/sign-out", &[]).await;
    let removed = format!(
        "{}=; HttpOnly; SameSite=Lax; Path=/; Max-Age=0",
        between(&user.cookie, "", "=")
    );
    assert!(reply.header("set-cookie").starts_with(&removed));
    assert_eq!(user.get("/").await.status, 401);
    assert_eq!(other.get("/").await.status, 200);
}

#[tokio::test]
async fn nodes_with_different_tokens_on_one_host_keep_their_sessions() {
    let second = node(|it| it.tokens[1].secret = Secret::new("another")).1;
    let first = User::sign_in(&node(private).1, "otto-token").await;
    let second = User::sign_in(&second, "another").await;
    assert_ne!(
        between(&first.cookie, "", "="),
        between(&second.cookie, "", "=")
    );
    let cookie = format!("städte=1; {}; {}", first.cookie, second.cookie);
    for user in [first, second] {
        let user = User {
            cookie: cookie.clone(),
            ..user
        };
        assert_eq!(user.post(SILENCE, FIELDS).await.status, 303);
    }
}

#[tokio::test]
async fn the_cookie_and_the_redirect_follow_the_external_url() {
    let user = User::anonymous(&node(|it| it.url = Some("https://ops.example/up".into())).1);
    let sign_in = async |origin, next| {
        let fields = [("token", "ada-token"), ("next", next)];
        user.send("POST", "/sign-in", &[("origin", origin)], &fields)
            .await
    };
    let proxied = sign_in("https://ops.example", "/targets/a%2Fb?over=7d").await;
    assert_eq!(proxied.header("location"), "/up/targets/a%2Fb?over=7d");
    let attributes = "; HttpOnly; SameSite=Lax; Secure; Path=/up; Max-Age=86400";
    assert!(proxied.header("set-cookie").ends_with(attributes));
    for next in [
        "//other.example",
        "/\\other.example",
        "/\t/other.example",
        "https://other.example",
    ] {
        let direct = sign_in("http://node:7717", next).await;
        assert_eq!(direct.header("location"), "/up/");
        assert!(direct.header("set-cookie").contains("SameSite=Lax; Path="));
    }
    user.assert_sees("/sign-in", "action=\"/up/sign-in\"").await;
}

#[tokio::test]
async fn no_form_accepts_a_request_from_another_site() {
    let (handle, router) = node(private);
    let user = User::sign_in(&router, "ada-token").await;
    let stale = User {
        form_token: User::sign_in(&router, "ada-token").await.form_token,
        ..user.clone()
    };
    let api = web::api::paths();
    let mut forms = 0;
    for path in web::paths().into_iter().filter(|it| !api.contains(it)) {
        let path = path
            .replace("{name}", "login-eu-0001")
            .replace(['{', '}'], "");
        let methods = send(&router, "TRACE", &path, "").await;
        if !methods.header("allow").contains("POST") {
            continue;
        }
        forms += 1;
        for header in [
            ("sec-fetch-site", "cross-site"),
            ("sec-fetch-site", "same-site"),
            ("origin", "http://node:8080"),
            ("origin", "null"),
        ] {
            let reply = user.send("POST", &path, &[header], FIELDS).await;
            assert_eq!(reply.status, 403, "{path} {header:?}");
        }
        if !["/sign-in", "/invitation"].contains(&&*path) {
            assert_eq!(stale.post(&path, FIELDS).await.status, 403, "{path}");
        }
    }
    assert!(forms >= 5 && handle.alert_status().quiet.silences.is_empty());
}

#[tokio::test]
async fn credentials_that_a_browser_adds_by_itself_do_not_write_through_the_api() {
    let router = node(private).1;
    let user = User::sign_in(&router, "ada-token").await;
    for (method, path) in [
        ("POST", "/-/reload"),
        ("DELETE", "/v1/targets/shop-eu-0000"),
        ("GET", "/v1/backup"),
    ] {
        assert_eq!(
            user.send(method, path, &[BASIC], &[]).await.status,
            401,
            "{path}"
        );
    }
    let reader = User::anonymous(&router);
    assert_eq!(
        reader.send("POST", SILENCE, &[BASIC], FIELDS).await.status,
        401
    );
    // A browser keeps sending its Basic credentials after signing in.
    assert_eq!(
        user.send("POST", SILENCE, &[BASIC], FIELDS).await.status,
        303
    );

    send(&router, "PUT", "/v1/targets/job", r#"{"push": "1h"}"#).await;
    let forged = [BASIC, ("sec-fetch-site", "cross-site")];
    assert_eq!(
        user.send("GET", "/v1/push/job", &forged, &[]).await.status,
        401
    );
    assert_eq!(user.get("/v1/push/job").await.status, 401);
    assert_eq!(
        reader
            .send("GET", "/v1/push/job", &[BASIC], &[])
            .await
            .status,
        200
    );
}

#[tokio::test]
async fn a_private_node_shows_only_the_sign_in_form() {
    let user = User::anonymous(&node(|it| it.readers = Some(ReadCredentials::default())).1);
    let page = user.get("/targets/login-eu-0001").await;
    assert_eq!(page.status, StatusCode::UNAUTHORIZED);
    assert!(
        page.text
            .contains("name=\"next\" value=\"/targets/login-eu-0001\"")
    );
    let wrong = user.post("/sign-in", &[("token", "guess")]).await;
    assert!(wrong.text.contains("aria-invalid") && wrong.header("set-cookie").is_empty());
    for text in [page.text, wrong.text] {
        assert_text(&text, &[], &["alice", " down)", "guess"]);
    }
}

#[tokio::test]
async fn a_node_without_a_token_explains_how_to_create_one() {
    let user = User::anonymous(&node(|it| *it = Settings::default()).1);
    let page = user.get("/sign-in").await.text;
    assert!(page.contains("Set api.token_file in its config"));
    assert!(!page.contains("type=\"password\""));
    assert_eq!(user.post("/sign-in", &[("token", "")]).await.status, 422);
}

#[tokio::test]
async fn a_page_above_ones_role_says_who_can_open_it() {
    let operator = User::sign_in(&node(private).1, "otto-token").await;
    let page = operator.get("/access").await;
    page.assert_is(403, "<h1>Only administrators can do this</h1>");
    assert_text(&page.text, &["<b>otto</b>"], &["type=\"password\""]);
}

#[tokio::test]
async fn no_number_of_sign_outs_revives_a_session_or_ends_that_of_another_holder() {
    let (handle, router) = node(private);
    let bystander = User::sign_in(&router, "otto-token").await;
    let mut ended = Vec::new();
    for token in ["otto-token"].into_iter().chain(["rita-token"; 1_100]) {
        let user = User::sign_in(&router, token).await;
        assert_eq!(user.post("/sign-out", &[]).await.status, 303);
        ended.push(user);
    }

    for user in &ended {
        assert_eq!(user.get("/v1/summary").await.status, 401);
    }
    assert!(handle.items().section("ended_sessions").count() < 600);
    assert_eq!(bystander.get("/").await.status, 200);
}

#[tokio::test]
async fn a_sign_out_ends_the_event_stream_of_its_session() {
    let (handle, router) = node(private);
    let user = User::sign_in(&router, "otto-token").await;
    let request = Request::get("/v1/events").header("cookie", &user.cookie);
    let stream = router.oneshot(request.body(Body::empty()).unwrap());
    let stream = stream.await.unwrap().into_body();

    user.post("/sign-out", &[]).await;
    fake::change(&handle, "shop-eu-0000", State::Down, Reason::Refused);
    let events = to_bytes(stream, 1 << 20).await.unwrap();
    assert!(!String::from_utf8_lossy(&events).contains("shop"));
}
