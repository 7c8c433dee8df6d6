//! Signing in again without an administrator: renewed sessions, sign-in keys and links for another device.

use std::sync::Arc;

use agent::handle::NodeHandle;
use axum::Router;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::hmac;
use serde_json::json;
use service::access::sign;
use service::access::tokens::Tokens;

use crate::schema::{Reply, call, send_as};
use crate::user::{User, between, node, private};

const ACCOUNT: &str = "/access/account";
const HOUR_MS: i64 = 3_600_000;

/// Stores the cookies of `reply` as a browser does, follows its redirect, and returns the page.
pub(crate) async fn follow(user: &mut User, mut reply: Reply) -> String {
    loop {
        for line in reply.headers.get_all("set-cookie") {
            let cookie = between(line.to_str().expect("ASCII"), "", ";");
            let name = between(cookie, "", "=");
            let others = user.cookie.split("; ").filter(|it| !it.starts_with(name));
            let new = Some(cookie).filter(|it| !it.ends_with('='));
            user.cookie = Vec::from_iter(others.chain(new)).join("; ");
        }
        if reply.status != 303 {
            user.form_token = between(&reply.text, "\"form_token\" value=\"", "\"").to_owned();
            return reply.text;
        }
        reply = user.get(reply.header("location")).await;
    }
}

async fn press(user: &mut User, secret: &str) -> String {
    let reply = user.post(ACCOUNT, &[("show", secret)]).await;
    follow(user, reply).await
}

/// A sign-in key of the token `name`, as people may still hold it.
pub(crate) fn released_key(handle: &NodeHandle, name: &str) -> String {
    let tokens = Tokens::of(handle);
    let token = tokens.all().find(|token| *token.name == *name);
    let tag = sign(&token.expect("a token"), "key", "nonce");
    format!("{name}.nonce.{tag}")
}

async fn accepts(router: &Router, key: &str) -> bool {
    let user = User::anonymous(router);
    user.post("/sign-in", &[("token", key)]).await.status == 303
}

#[tokio::test]
async fn an_invited_user_of_any_role_signs_in_again_on_another_node_until_revoked() {
    for role in ["read", "operate", "admin"] {
        let ((first, router), (second, other)) = (node(private), node(private));
        let replicate = || second.publish_items(Arc::clone(&first.items()));
        let token = json!({ "name": "b.en", "role": role }).to_string();
        call(&router, "POST", "/v1/tokens", &token).await;
        call(&router, "PUT", "/v1/tokens/b.en/person", "{}").await;
        let link = call(&router, "POST", "/v1/sign-in-links", r#"{"name": "b.en"}"#).await;
        let mut ben = User::anonymous(&router);
        let code = between(&link.text, "?code=", "\"");
        let accepted = ben.post("/invitation", &[("code", code)]).await;
        follow(&mut ben, accepted).await;
        let key = released_key(&first, "b.en");
        let mut links = Vec::new();
        for _ in 0..2 {
            let page = press(&mut ben, "link").await;
            links.push(between(&page, "<code>http://node:7717", "<").to_owned());
        }

        replicate();
        assert!(accepts(&other, &key).await);
        assert!(!accepts(&other, &key.replacen("b.en", "ada", 1)).await);
        let bearer = format!("Bearer {key}");
        assert_eq!(
            send_as(&other, &bearer, "GET", "/metrics", "").await.status,
            401
        );
        let mut phone = User::anonymous(&other);
        let opened = phone.get(&links[0]).await;
        follow(&mut phone, opened).await;
        phone
            .assert_sees(ACCOUNT, &format!("<b>b.en</b>, with the role <b>{role}"))
            .await;
        assert_eq!(User::anonymous(&other).get(&links[0]).await.status, 410);

        call(&router, "DELETE", "/v1/tokens/b.en", "").await;
        call(&router, "POST", "/v1/tokens", &token).await;
        replicate();
        assert!(!accepts(&other, &key).await);
        assert_eq!(phone.get(&links[1]).await.status, 400);
        assert_eq!(phone.get("/").await.status, 401);
    }
}

#[tokio::test]
async fn a_visitor_has_no_account_page() {
    let mut visitor = User::anonymous(&node(|_| {}).1);
    visitor.cookie = "roundsman_show=link".to_owned();
    let reply = visitor.get(ACCOUNT).await;
    assert!(reply.header("location").starts_with("/sign-in?next="));
}

/// The session of `otto` as it would be if it had begun `hours` earlier.
fn aged(user: &User, hours: i64) -> User {
    let (name, value) = user.cookie.split_once('=').expect("a cookie");
    let expiry: i64 = between(value, "", ".").parse().expect("a number");
    let claim = format!("{}.{}", expiry - hours * HOUR_MS, between(value, ".", "."));
    let key = hmac::Key::new(hmac::HMAC_SHA256, b"otto-token");
    let tag = hmac::sign(&key, format!("roundsman session\0otto\0{claim}").as_bytes());
    User {
        cookie: format!("{name}={claim}.{}", URL_SAFE_NO_PAD.encode(tag)),
        ..user.clone()
    }
}

#[tokio::test]
async fn a_session_in_use_is_renewed_and_keeps_its_forms_and_its_sign_out() {
    let (handle, router) = node(private);
    let by_token = User::sign_in(&router, "otto-token").await;
    let key = released_key(&handle, "otto");
    let by_key = User::sign_in(&router, &key).await;
    for (user, hours) in [(by_token, 24), (by_key, 720)] {
        assert_eq!(user.get("/").await.header("set-cookie"), "");
        assert_eq!(aged(&user, hours + 1).get("/").await.status, 401);
        let old = aged(&user, hours - 1);
        assert_eq!(old.get("/status").await.header("set-cookie"), "");
        let (reply, mut renewed) = (old.get("/").await, old.clone());
        let age = format!("Max-Age={}", hours * 3_600);
        assert!(reply.header("set-cookie").contains(&age));
        follow(&mut renewed, reply).await;
        assert_eq!(aged(&renewed, hours - 1).get("/").await.status, 200);
        // The form token is that of the page before the renewal.
        assert_eq!(renewed.post("/sign-out", &[]).await.status, 303);
        assert_eq!(old.get("/").await.status, 401);
    }
}

#[tokio::test]
async fn a_renewal_keeps_a_cookie_secure_behind_a_proxy_that_has_no_public_address() {
    let router = node(private).1;
    for (origin, is_secure) in [("https://node:7717", true), ("http://node:7717", false)] {
        let (mut user, token) = (User::anonymous(&router), [("token", "otto-token")]);
        let origin = [("origin", origin)];
        let reply = user.send("POST", "/sign-in", &origin, &token).await;
        follow(&mut user, reply).await;
        let reply = aged(&user, 2).get("/").await;
        let cookie = reply.header("set-cookie");
        assert!(cookie.ends_with("Max-Age=86400"));
        assert_eq!(cookie.contains("; Secure"), is_secure);
    }
}
