//! Signing in with a name and a password: invitations, the overview's offer, and changes.

mod in_browser;
mod names;
mod partitions;
mod people;
mod secrecy;
mod slowing;

use std::sync::Arc;

use agent::handle::{NodeHandle, Settings};
use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::Request;
use config_reader::Secret;
use health::{ApiItem, ItemId, Reason, State};
use serde_json::{Value, json};
use tower::ServiceExt as _;

use crate::account::{follow, released_key};
use crate::fake;
use crate::schema::{Reply, assert_text, call, send_as};
use crate::user::{User, between, configure, node, private};

const ACCOUNT: &str = "/access/account";
const OFFER: &str = "id=\"password-offer\"";
const ANNA: &str = "Anna Müller";
const ANNAS_TOKEN: &str = "anna-müller";
const FIRST: &str = "first password";
const SECOND: &str = "second password";

/// The code of the link in a page or in a response of the API.
fn code_in(text: &str) -> String {
    let (_, rest) = text.split_once("?code=").expect("a link");
    let code = rest.split(['<', '"']).next().unwrap_or_default();
    let decoded = percent_encoding::percent_decode_str(code).decode_utf8_lossy();
    decoded.into_owned()
}

async fn invite(router: &Router, name: &str) -> Reply {
    let admin = User::sign_in(router, "ada-token").await;
    let fields = [("person", name), ("person_role", "admin")];
    admin.post("/access", &fields).await
}

/// The code of a new invitation for an existing token.
async fn invite_again(router: &Router, token_name: &str) -> String {
    let body = json!({ "name": token_name }).to_string();
    code_in(&call(router, "POST", "/v1/sign-in-links", &body).await.text)
}

/// A new browser that has posted `fields` to `path`, and is signed in by that.
async fn enter(router: &Router, path: &str, fields: &[(&str, &str)]) -> User {
    let mut user = User::anonymous(router);
    let reply = user.post(path, fields).await;
    assert_eq!(reply.status, 303, "{}", reply.text);

    follow(&mut user, reply).await;
    user
}

/// The browser of a new person, who has chosen the password `FIRST`.
async fn join(router: &Router, name: &str) -> User {
    let code = code_in(&invite(router, name).await.text);
    enter(
        router,
        "/invitation",
        &[("code", &code), ("password", FIRST)],
    )
    .await
}

async fn sign_in(router: &Router, name: &str, password: &str) -> User {
    enter(
        router,
        "/sign-in",
        &[("username", name), ("password", password)],
    )
    .await
}

async fn accepts(router: &Router, name: &str, password: &str) -> bool {
    let fields = [("username", name), ("password", password)];
    let reply = User::anonymous(router).post("/sign-in", &fields).await;
    assert!(
        [303, 422].contains(&reply.status.as_u16()),
        "{}",
        reply.text
    );
    reply.status == 303
}

/// Sets a password where the old one is not needed, and returns the page that follows.
async fn set_password(user: &mut User, password: &str) -> String {
    change_password(user, "", password).await
}

async fn change_password(user: &mut User, old: &str, new: &str) -> String {
    let fields = [("old_password", old), ("password", new)];
    let reply = user.post(ACCOUNT, &fields).await;
    assert_eq!(reply.status, 303, "{}", reply.text);
    follow(user, reply).await
}

async fn is_signed_in(user: &User) -> bool {
    user.get(ACCOUNT).await.status == 200
}

/// The same browser, whose requests reach another node.
fn at(router: &Router, user: &User) -> User {
    User {
        router: router.clone(),
        ..user.clone()
    }
}

/// Creates an API token, and returns its value.
async fn create_token(router: &Router, name: &str) -> String {
    let body = json!({ "name": name, "role": "read" }).to_string();
    let reply = call(router, "POST", "/v1/tokens", &body).await;
    reply.json()["token"].as_str().expect("a value").to_owned()
}

/// Creates an API token and turns it into a person. Returns its value.
async fn create_shared_person(router: &Router, name: &str) -> String {
    let value = create_token(router, name).await;
    let path = format!("/v1/tokens/{name}/person");
    assert_eq!(call(router, "PUT", &path, "{}").await.status, 204);
    value
}

fn stored(handle: &NodeHandle, section: &str, name: &str) -> Option<Value> {
    Some(handle.items().get(section, name)?.settings.clone())
}

/// Applies a write that has arrived from another node.
fn receive(handle: &NodeHandle, section: &str, name: &str, settings: &Value) {
    let id = ItemId {
        section: section.into(),
        name: name.into(),
    };
    let item = ApiItem {
        content: settings.to_string().into_bytes().into(),
        by: "peer".into(),
        at: handle.clock().wall(),
    };
    handle.publish_items(handle.items().with(id, Some(&item)).into());
}

/// A node without a config file, whose generated token is `generated`.
fn quick_start() -> (Arc<NodeHandle>, Router) {
    let (handle, router) = node(|settings| *settings = Settings::default());
    handle.init_generated_token(|| Secret::new("generated"));
    (handle, router)
}

/// Opens a link like that of `roundsman sign-in`.
async fn open_owners_link(router: &Router) -> User {
    let link = send_as(router, "Bearer generated", "POST", "/v1/sign-in-links", "").await;
    let mut owner = User::anonymous(router);
    let opened = owner
        .get(&format!("/sign-in?code={}", code_in(&link.text)))
        .await;
    assert_eq!(opened.header("location"), "/");

    follow(&mut owner, opened).await;
    owner
}

#[tokio::test]
async fn after_the_first_link_the_overview_offers_a_password_until_one_is_set() {
    let (_, router) = quick_start();
    let mut owner = open_owners_link(&router).await;
    let overview = owner.get("/").await.text;
    assert_text(
        &overview,
        &[OFFER, "the name <b>owner</b>", "shop-eu-0000"],
        &[],
    );
    assert_text(&owner.get("/nodes").await.text, &[], &[OFFER]);

    let next = between(&overview, "name=\"next\" value=\"", "\"");
    let reply = owner
        .post(ACCOUNT, &[("password", FIRST), ("next", next)])
        .await;
    let overview = follow(&mut owner, reply).await;
    assert_text(
        &overview,
        &["shop-eu-0000", "Your password is saved"],
        &[OFFER],
    );
    assert!(accepts(&router, "owner", FIRST).await);
}

#[tokio::test]
async fn a_dismissed_offer_remains_on_the_account_page() {
    let (_, router) = quick_start();
    let mut owner = open_owners_link(&router).await;

    let fields = [("password", FIRST), ("dismiss", "1")];
    let reply = owner.post(ACCOUNT, &fields).await;
    assert_text(&follow(&mut owner, reply).await, &[], &[OFFER]);

    assert!(!accepts(&router, "owner", FIRST).await);
    owner.assert_sees(ACCOUNT, "Set password").await;
}

#[tokio::test]
async fn a_sign_in_link_is_the_way_back_in_after_a_forgotten_password() {
    let (_, router) = quick_start();
    let mut lost = open_owners_link(&router).await;
    set_password(&mut lost, FIRST).await;
    set_password(&mut lost, SECOND).await;

    let mut owner = open_owners_link(&router).await;
    set_password(&mut owner, "third password").await;

    assert!(accepts(&router, "owner", "third password").await);
    assert!(!is_signed_in(&lost).await);
}

#[tokio::test]
async fn an_invitation_asks_for_a_password_and_a_link_for_another_device_does_not() {
    let (_, router) = node(private);
    let code = code_in(&invite(&router, "Ben").await.text);
    let guest = User::anonymous(&router);
    let page = guest.get(&format!("/invitation?code={code}")).await;
    page.assert_is(200, "autocomplete=\"new-password\"");

    // A refused password leaves the invitation unused.
    let refused = guest
        .post("/invitation", &[("code", &code), ("password", "")])
        .await;
    refused.assert_is(422, "8 to 256 characters");
    let fields = [("code", &*code), ("password", FIRST)];
    let mut ben = enter(&router, "/invitation", &fields).await;

    let reuse = [("code", &*code), ("password", SECOND)];
    assert_eq!(guest.post("/invitation", &reuse).await.status, 410);
    assert!(accepts(&router, "Ben", FIRST).await);

    let reply = ben.post(ACCOUNT, &[("show", "link")]).await;
    let link = format!("/sign-in?code={}", code_in(&follow(&mut ben, reply).await));
    let mut phone = User::anonymous(&router);
    let opened = phone.get(&link).await;
    let overview = follow(&mut phone, opened).await;
    assert_text(&overview, &["shop-eu-0000"], &["type=\"password\""]);
}

#[tokio::test]
async fn further_holders_of_a_shared_token_need_no_password_and_sign_nobody_out() {
    let (_, router) = node(private);
    create_shared_person(&router, "on-call").await;

    let mut holders = Vec::new();
    for password in ["", FIRST, ""] {
        let code = invite_again(&router, "on-call").await;
        let guest = User::anonymous(&router);
        let page = guest.get(&format!("/invitation?code={code}")).await;
        assert_text(&page.text, &["Password (optional)"], &[" required"]);

        let fields = [("code", &*code), ("password", password)];
        holders.push(enter(&router, "/invitation", &fields).await);
    }

    for holder in &holders {
        assert!(is_signed_in(holder).await);
    }
    assert!(accepts(&router, "on-call", FIRST).await);
}

#[tokio::test]
async fn the_password_comes_first_on_the_sign_in_page_and_replaces_new_keys() {
    let (_, router) = node(private);
    let page = User::anonymous(&router).get("/sign-in").await.text;
    let parts = [
        "\"username\"",
        "\"current-password\"",
        "roundsman sign-in",
        "name=\"token\"",
    ];
    assert!(parts.map(|part| page.find(part).expect(part)).is_sorted());

    assert_eq!(page.matches(" open>").count(), 2);

    let account = join(&router, ANNA).await.get(ACCOUNT).await.text;
    let page = User::anonymous(&router).get("/sign-in").await.text;
    assert_text(&page, &["name=\"token\""], &[" open>"]);
    assert_text(&account, &["Change password"], &["Get a sign-in key"]);
}

#[tokio::test]
async fn the_first_password_ends_no_session_and_a_change_ends_all_else_on_every_node() {
    let (handle, router) = node(private);
    let (peer, peers_router) = node(private);
    let value = create_shared_person(&router, "ben").await;
    let key = released_key(&handle, "ben");
    let invitation = format!("/invitation?code={}", invite_again(&router, "ben").await);
    let mut laptop = User::sign_in(&router, &value).await;
    let phone = at(&peers_router, &User::sign_in(&router, &key).await);
    let guest = User::anonymous(&peers_router);

    set_password(&mut laptop, FIRST).await;
    peer.publish_items(handle.items_owned());
    let tablet = sign_in(&peers_router, "ben", FIRST).await;
    assert!(is_signed_in(&phone).await);
    // A password manager has saved the key as the password.
    assert!(accepts(&peers_router, "ben", &key).await);
    assert_eq!(guest.get(&invitation).await.status, 410);

    let copy_of_laptop = laptop.clone();
    change_password(&mut laptop, FIRST, SECOND).await;
    peer.publish_items(handle.items_owned());
    assert!(is_signed_in(&at(&peers_router, &laptop)).await);
    for ended in [&phone, &tablet, &copy_of_laptop] {
        assert!(!is_signed_in(ended).await);
    }
    assert_eq!(guest.post("/sign-in", &[("token", &key)]).await.status, 422);
    assert_eq!(guest.get(&invitation).await.status, 410);
    assert!(!accepts(&peers_router, "ben", FIRST).await);
    assert!(accepts(&peers_router, "ben", SECOND).await);

    let bearer = format!("Bearer {value}");
    assert_eq!(
        send_as(&peers_router, &bearer, "GET", "/metrics", "")
            .await
            .status,
        200
    );
    assert!(is_signed_in(&User::sign_in(&peers_router, &value).await).await);
}

#[tokio::test]
async fn a_double_click_on_change_password_leaves_the_browser_signed_in() {
    let open_reads: fn(&mut Settings) = |_| {};
    for settings in [private, open_reads] {
        let (_, router) = node(settings);
        let mut anna = join(&router, ANNA).await;
        let fields = [("form_id", "1"), ("password", SECOND)];

        // The browser discards the first response, which has the new session.
        anna.post(ACCOUNT, &fields).await;
        let other_password = [("form_id", "1"), ("password", FIRST)];
        let refused = anna.post(ACCOUNT, &other_password).await;
        assert!(!refused.headers.contains_key("set-cookie"));

        let second = anna.post(ACCOUNT, &fields).await;
        follow(&mut anna, second).await;
        assert!(is_signed_in(&anna).await);
    }
}

#[tokio::test]
async fn a_change_through_a_new_invitation_ends_sessions_and_their_event_streams() {
    let (handle, router) = node(private);
    let stolen = join(&router, ANNA).await;
    let request = Request::get("/v1/events").header("cookie", &stolen.cookie);
    let stream = router
        .clone()
        .oneshot(request.body(Body::empty()).unwrap())
        .await
        .unwrap();
    assert_eq!(stream.status(), 200);

    let code = invite_again(&router, ANNAS_TOKEN).await;
    let anna = enter(
        &router,
        "/invitation",
        &[("code", &code), ("password", SECOND)],
    )
    .await;
    fake::change(&handle, "shop-eu-0000", State::Down, Reason::Refused);

    assert!(is_signed_in(&anna).await && !is_signed_in(&stolen).await);
    let events = to_bytes(stream.into_body(), 1 << 20).await.unwrap();
    assert!(!String::from_utf8_lossy(&events).contains("shop"));
}

#[tokio::test]
async fn a_password_never_rewrites_its_token_and_works_only_with_that_very_token() {
    let (handle, router) = node(private);
    let code = code_in(&invite(&router, ANNA).await.text);
    let token = || Arc::clone(handle.items().get("tokens", ANNAS_TOKEN).unwrap());
    let as_created = token();

    let mut anna = enter(
        &router,
        "/invitation",
        &[("code", &code), ("password", FIRST)],
    )
    .await;
    set_password(&mut anna, SECOND).await;
    assert!(Arc::ptr_eq(&as_created, &token()));

    let record = stored(&handle, "passwords", ANNAS_TOKEN).unwrap();
    let admin = User::sign_in(&router, "ada-token").await;
    admin.post("/access/revoke", &[("name", ANNAS_TOKEN)]).await;
    assert_eq!(stored(&handle, "passwords", ANNAS_TOKEN), None);

    // A concurrent change on another node wins over the deletion of the record.
    receive(&handle, "passwords", ANNAS_TOKEN, &record);
    assert!(!accepts(&router, ANNA, SECOND).await);
    assert_eq!(invite(&router, ANNA).await.status, 200);
    assert!(!accepts(&router, ANNA, SECOND).await && !is_signed_in(&anna).await);
}

#[tokio::test]
async fn a_password_does_not_work_while_its_token_is_overridden_or_in_doubt() {
    let (handle, router) = node(private);
    join(&router, "Ben").await;

    handle.set_ready(false);
    handle.set_awaits_peers(true);
    let fields = [("username", "Ben"), ("password", FIRST)];
    assert_eq!(
        User::anonymous(&router)
            .post("/sign-in", &fields)
            .await
            .status,
        503
    );

    handle.set_awaits_peers(false);
    configure(&handle, |settings| settings.tokens[0].name = "Ben".into());
    assert!(!accepts(&router, "Ben", FIRST).await);
}

#[tokio::test]
async fn tokens_that_are_not_from_the_api_get_no_password_and_no_offer() {
    let (_, configured) = node(private);
    let (handle, generated) = quick_start();
    // Before it is ready, a node cannot replace the generated token by `owner`.
    handle.set_ready(false);

    for (router, token) in [
        (&configured, "ada-token"),
        (&configured, fake::TOKEN),
        (&configured, "reader"),
        (&generated, "generated"),
    ] {
        let user = User::sign_in(router, token).await;
        for page in ["/", ACCOUNT] {
            assert_text(&user.get(page).await.text, &[], &["type=\"password\""]);
        }
        let refused = user.post(ACCOUNT, &[("password", FIRST)]).await;
        refused.assert_is(403, "cannot have a password");
    }
}

#[tokio::test]
async fn a_password_has_8_to_256_characters_of_any_kind_and_is_normalized() {
    let (_, router) = node(private);
    let mut anna = join(&router, ANNA).await;

    for refused in ["u\u{308}".repeat(7), "a".repeat(257)] {
        let reply = anna.post(ACCOUNT, &[("password", &refused)]).await;
        reply.assert_is(422, "8 to 256 characters");
        assert_text(&reply.text, &[], &[&refused]);
    }

    let mut old = FIRST.to_owned();
    for (chosen, typed) in [
        ("aaaaaaaa".to_owned(), "aaaaaaaa".to_owned()),
        ("u\u{308}".repeat(256), "ü".repeat(256)),
        (" ü space ".to_owned(), " u\u{308} space ".to_owned()),
    ] {
        change_password(&mut anna, &old, &chosen).await;
        assert!(accepts(&router, ANNA, &typed).await, "{typed}");
        old = typed;
    }
    assert!(!accepts(&router, ANNA, "ü space").await);
}
