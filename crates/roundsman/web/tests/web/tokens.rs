//! Named tokens, sign-in links, invitations, the Access page, and forms whose session has ended.

use agent::handle::{NodeHandle, Settings};
use axum::Router;
use axum::http::StatusCode;
use config::ReadCredentials;
use config_reader::Secret;
use health::{ApiItem, ItemId, Reason, State};
use serde_json::json;
use tower::ServiceExt as _;

use crate::fake::{self, TOKEN};
use crate::schema::{Reply, assert_documented, call, read, request_as, send, send_as};
use crate::user::{User, between, configure, node, private};

const SILENCE: &str = "/targets/login-eu-0001/silence";
const LINKS: &str = "/v1/sign-in-links";

async fn create(router: &Router, name: &str, role: &str) -> String {
    let body = json!({ "name": name, "role": role }).to_string();
    let reply = call(router, "POST", "/v1/tokens", &body).await;
    assert_eq!(reply.status, 201, "{}", reply.text);
    reply.json()["token"].as_str().expect("a value").to_owned()
}

async fn with(router: &Router, token: &str, method: &str, path: &str, body: &str) -> Reply {
    send_as(router, &format!("Bearer {token}"), method, path, body).await
}

async fn status(router: &Router, token: &str, path: &str) -> StatusCode {
    with(router, token, "GET", path, "").await.status
}

/// The code of a new link.
async fn code(router: &Router, token: &str, body: &str) -> String {
    let reply = with(router, token, "POST", LINKS, body).await;
    assert_documented(LINKS, "POST", &reply);
    between(&reply.text, "?code=", "\"").to_owned()
}

/// The browser after it has received the cookie in `reply`.
fn after(user: &User, reply: &Reply) -> User {
    let cookie = between(reply.header("set-cookie"), "", ";");
    User {
        cookie: format!("{}; {cookie}", user.cookie),
        ..user.clone()
    }
}

fn stored(handle: &NodeHandle, section: &str) -> Vec<String> {
    let items = handle.items();
    let items = items.section(section);
    items
        .map(|it| format!("{} {}", it.0, it.1.settings))
        .collect()
}

#[tokio::test]
async fn a_token_from_the_api_works_like_one_from_the_file_until_it_is_revoked() {
    let (handle, router) = node(private);
    let value = create(&router, "ben", "admin").await;
    send(
        &router,
        "PUT",
        "/v1/targets/job",
        r#"{"push": {"every": "1h", "token": "own"}}"#,
    )
    .await;
    assert_eq!(
        with(&router, &value, "POST", "/v1/push/job", "")
            .await
            .status,
        200
    );
    assert_eq!(status(&router, &value, "/probe").await, 404);
    // Nobody else can write under its name.
    for (token, recorded) in [(&*value, "\"ben\""), (TOKEN, "\"admin (ben)\"")] {
        with(
            &router,
            token,
            "POST",
            "/v1/targets/login-eu-0001/ack",
            r#"{"by": "ben"}"#,
        )
        .await;
        assert!(
            read(&router, "/api/v2/silences")
                .await
                .to_string()
                .contains(recorded)
        );
    }

    let (list, item) = (
        read(&router, "/v1/tokens").await.to_string(),
        stored(&handle, "tokens").concat(),
    );
    let hash = between(&item, "\"sha256\":\"", "\"");
    assert!(list.contains("\"ben\"") && !list.contains(hash) && !(list + &item).contains(&value));
    assert_eq!(status(&router, hash, "/metrics").await, 401);
    assert_eq!(
        User::anonymous(&router)
            .post("/sign-in", &[("token", hash)])
            .await
            .status,
        422
    );

    let user = User::sign_in(&router, &value).await;
    call(&router, "PUT", "/v1/tokens/ben/person", "{}").await;
    let invitation = code(&router, TOKEN, r#"{"name": "ben"}"#).await;
    let events = request_as(&format!("Bearer {value}"), "GET", "/v1/events", "");
    let events = router.clone().oneshot(events).await.unwrap().into_body();
    assert_eq!(
        call(&router, "DELETE", "/v1/tokens/ben", "").await.status,
        204
    );
    fake::change(&handle, "shop-eu-0000", State::Down, Reason::Refused);
    let events = axum::body::to_bytes(events, 1 << 20).await.unwrap();
    assert!(!String::from_utf8_lossy(&events).contains("shop"));
    // A new token of the same name revives nothing.
    create(&router, "ben", "admin").await;
    assert_eq!(status(&router, &value, "/metrics").await, 401);
    assert_eq!(user.get("/").await.status, 401);
    assert_eq!(
        user.post("/invitation", &[("code", &invitation)])
            .await
            .status,
        400
    );
}

#[tokio::test]
async fn names_are_valid_unique_and_limited_and_the_file_wins() {
    let (handle, router) = node(private);
    let value = create(&router, "ben", "admin").await;
    let post = async |name: &str, role: &str| {
        let body = json!({ "name": name, "role": role }).to_string();
        call(&router, "POST", "/v1/tokens", &body).await.status
    };
    for name in ["ben", "ada", "admin", "owner", "reader"] {
        assert_eq!(post(name, "read").await, 409, "{name}");
    }
    for (name, role) in [("", "read"), ("a (b)", "read"), ("cem", "root")] {
        assert_eq!(post(name, role).await, 422, "{name}");
    }
    for (name, status) in [("ada", 409), ("nobody", 404)] {
        let path = format!("/v1/tokens/{name}");
        assert_eq!(call(&router, "DELETE", &path, "").await.status, status);
    }
    for n in 1..256 {
        assert_eq!(post(&format!("t{n}"), "read").await, 201);
    }
    assert_eq!(post("more", "read").await, 507);

    configure(&handle, |it| it.tokens[0].name = "ben".into());
    assert_eq!(status(&router, &value, "/v1/tokens").await, 401);
    let list = read(&router, "/v1/tokens").await.to_string();
    assert_eq!(list.matches("\"shadowed\":true").count(), 1);
}

#[tokio::test]
async fn a_sign_in_link_works_once_and_only_as_it_was_issued() {
    let router = node(private).1;
    let value = create(&router, "jö.rg@example.org", "operate").await;
    let code = code(&router, &value, "").await;
    let (link, user) = (format!("/sign-in?code={code}"), User::anonymous(&router));
    assert_eq!(
        user.send("HEAD", &link, &[], &[])
            .await
            .header("set-cookie"),
        ""
    );
    let renamed = format!(
        "/sign-in?code=ada{}",
        code.split_once("example.org").unwrap().1
    );
    for wrong in [
        &renamed,
        &link[..link.len() - 1],
        &format!("/invitation?code={code}"),
    ] {
        assert_eq!(user.get(wrong).await.status, 400, "{wrong}");
    }

    let first = user.get(&link).await;
    assert_eq!(first.header("location"), "/");
    assert!(first.header("set-cookie").ends_with("Max-Age=2592000"));
    let signed_in = after(&user, &first);
    assert_eq!(signed_in.get("/notices").await.status, 200);
    assert_eq!(signed_in.get("/access").await.status, 403);
    assert_eq!(signed_in.get(&link).await.header("location"), "/");
    let second = user.get(&link).await;
    assert!(second.status == 410 && second.header("set-cookie").is_empty());
    assert!(second.text.contains("already been used") && second.text.contains("roundsman sign-in"));
}

#[tokio::test]
async fn links_require_a_token_and_invitations_an_admin() {
    let router = node(|_| {}).1;
    for (token, body, status) in [
        ("wrong", "", 401),
        ("rita-token", "{}", 201),
        ("otto-token", r#"{"name": "ada"}"#, 403),
        ("ada-token", r#"{"name": "otto"}"#, 409),
        ("ada-token", r#"{"name": "nobody"}"#, 404),
        ("ada-token", r#"{"role": "read"}"#, 400),
    ] {
        let reply = with(&router, token, "POST", LINKS, body).await;
        assert_documented(LINKS, "POST", &reply);
        assert_eq!(reply.status, status, "{token} {body}");
    }
    let session = User::sign_in(&router, "ada-token").await;
    assert_eq!(session.post(LINKS, &[]).await.status, 401);
}

#[tokio::test]
async fn used_links_are_bounded_for_each_token_and_deleted_after_their_expiry() {
    let (handle, router) = node(private);
    let open = async |token: &str| {
        let link = format!("/sign-in?code={}", code(&router, token, "").await);
        User::anonymous(&router).get(&link).await.status
    };
    let id = ItemId {
        section: "used_links".into(),
        name: "old".into(),
    };
    let old = ApiItem {
        content: br#"{"expiry": 1}"#[..].into(),
        by: "rita".into(),
        at: base::Wall(0),
    };
    handle.publish_items(handle.items().with(id, Some(&old)).into());
    for _ in 0..100 {
        assert_eq!(open("rita-token").await, 303);
    }
    assert_eq!(open("rita-token").await, 429);
    assert_eq!(open("ada-token").await, 303);
    assert_eq!(stored(&handle, "used_links").len(), 101);
}

#[tokio::test]
async fn an_invited_colleague_can_read_until_the_token_is_revoked() {
    let (handle, router) = node(|_| {});
    let admin = User::sign_in(&router, "ada-token").await;
    admin.assert_sees("/access", "Anyone who can reach").await;
    configure(&handle, |it| it.readers = Some(ReadCredentials::default()));
    let taken = admin.post("/access", &[("name", "otto")]).await;
    assert!(taken.status == 409 && taken.text.contains("value=\"otto\""));

    // Without `api.url`, the link leads to the proxy that the admin uses.
    let headers = [
        ("origin", "https://ops.example.org"),
        ("sec-fetch-site", "same-origin"),
    ];
    let page = admin
        .send("POST", "/access", &headers, &[("person", "ben")])
        .await
        .text;
    let code = between(&page, "https://ops.example.org/invitation?code=", "<");
    let list = admin.get("/access").await.text;
    assert!(!list.contains(code) && !list.contains("ada-token") && !list.contains("Anyone who"));
    assert_eq!(list.matches("/access/revoke?").count(), 1);

    let (link, ben) = (format!("/invitation?code={code}"), User::anonymous(&router));
    for _scanner in 0..2 {
        let page = ben.get(&link).await;
        assert!(page.text.contains("Sign in as ben") && page.header("set-cookie").is_empty());
    }
    assert_eq!(ben.get(&format!("/sign-in?code={code}")).await.status, 400);
    let accepted = ben.post("/invitation", &[("code", code)]).await;
    ben.assert_sees(&link, "ask an administrator for a new invitation")
        .await;
    let ben = after(&ben, &accepted);
    assert_eq!(ben.get("/").await.status, 200);
    assert_eq!(ben.get("/notices").await.status, 403);

    let again = admin.post("/access/invite", &[("name", "ben")]).await.text;
    assert!(
        again.contains("http://node:7717/invitation?code=ben.") && !again.contains("Copy token")
    );
    admin
        .assert_sees("/access/revoke?name=ben", "Revoke ben?")
        .await;
    assert_eq!(
        admin
            .post("/access/revoke", &[("name", "ben")])
            .await
            .status,
        303
    );
    assert_eq!(ben.get("/").await.status, 401);
}

#[tokio::test]
async fn the_generated_token_gives_way_to_any_token_in_the_file() {
    let (handle, router) = node(|it| *it = Settings::default());
    handle.init_generated_token(|| Secret::new("generated"));
    let list = with(&router, "generated", "GET", "/v1/tokens", "")
        .await
        .json();
    assert_eq!(list["items"][0]["source"], "generated");
    assert!(code(&router, "generated", "").await.starts_with("owner."));
    configure(&handle, |it| it.token = None);
    assert_eq!(status(&router, "generated", "/v1/tokens").await, 401);
}

#[tokio::test]
async fn the_generated_token_signs_in_as_owner_once_the_node_is_ready() {
    let (handle, router) = node(|it| *it = Settings::default());
    handle.init_generated_token(|| Secret::new("generated"));
    handle.set_ready(false);
    assert!(code(&router, "generated", "").await.starts_with("admin."));
    let early = User::sign_in(&router, "generated").await;
    early
        .assert_sees("/access", "disables the generated one")
        .await;
    assert!(stored(&handle, "tokens").is_empty());

    handle.set_ready(true);
    let user = User::sign_in(&router, "generated").await;
    let link = format!("/sign-in?code={}", code(&router, "generated", "").await);
    assert_eq!(user.get("/access").await.status, 200);
    let refused = with(&router, "generated", "DELETE", "/v1/tokens/admin", "").await;
    assert!(refused.text.contains("and revoke 'owner'"));
    with(&router, "generated", "DELETE", "/v1/tokens/owner", "").await;
    assert_eq!(user.get("/access").await.status, 401);
    user.assert_sees(&link, "incomplete or was revoked").await;
}

#[tokio::test]
async fn a_member_accepts_tokens_from_the_api_only_after_it_has_caught_up() {
    let (handle, router) = node(private);
    let value = create(&router, "ben", "admin").await;
    let user = User::sign_in(&router, &value).await;
    let link = format!("/sign-in?code={}", code(&router, &value, "").await);
    let status = async |token: &str, path: &str| status(&router, token, path).await;
    handle.set_ready(false);
    handle.set_awaits_peers(true);
    assert_eq!(status(&value, "/v1/tokens").await, 503);
    assert_eq!(status("not-synced-yet", "/v1/tokens").await, 503);
    assert_eq!(user.get("/access").await.status, 503);
    assert_eq!(user.get(&link).await.status, 503);
    assert_eq!(status(&value, "/healthz").await, 200);
    assert_eq!(status(TOKEN, "/v1/tokens").await, 200);

    // A member that drains is not ready either.
    handle.set_awaits_peers(false);
    assert_eq!(status(&value, "/v1/tokens").await, 200);
    assert_eq!(user.get("/access").await.status, 200);
}

#[tokio::test]
async fn a_used_link_is_reported_to_a_session_with_a_lower_role() {
    let router = node(private).1;
    let link = format!("/sign-in?code={}", code(&router, TOKEN, "").await);
    assert_eq!(User::anonymous(&router).get(&link).await.status, 303);
    for (token, status) in [("rita-token", 410), ("ada-token", 303)] {
        let user = User::sign_in(&router, token).await;
        assert_eq!(user.get(&link).await.status, status, "{token}");
    }
}

#[tokio::test]
async fn an_invitation_for_another_address_than_the_browsers_has_a_hint() {
    let router = node(|it| it.url = Some("http://internal.example.org".into())).1;
    let admin = User::sign_in(&router, "ada-token").await;
    for (origin, has_hint) in [
        ("https://ops.example.org", true),
        ("http://internal.example.org", false),
    ] {
        let headers = [("origin", origin), ("sec-fetch-site", "same-origin")];
        let fields = [("person", if has_hint { "Anna" } else { "Ben" })];
        let page = admin.send("POST", "/access", &headers, &fields).await;
        assert_eq!(page.text.contains("change its start"), has_hint, "{origin}");
    }
}

#[tokio::test]
async fn a_form_whose_session_has_ended_is_submitted_again_on_another_node() {
    let fields = [("duration", "1h"), ("comment", "hunter2 & <b>")];
    let user = User::anonymous(&node(private).1);
    let refused = user.post(SILENCE, &fields).await;
    assert!(refused.status == 401 && !refused.text.contains("hunter2"));
    assert!(refused.text.contains(&format!("action=\"{SILENCE}\"")));
    let kept = |page: &str| between(page, "name=\"kept_input\" value=\"", "\"").to_owned();
    // Pressing the button too early loses nothing.
    let user = after(&user, &refused);
    let input = kept(
        &user
            .post(SILENCE, &[("kept_input", &kept(&refused.text))])
            .await
            .text,
    );
    let input = [("kept_input", &*input)];

    let (handle, router) = node(private);
    let other = User::sign_in(&router, "otto-token").await;
    let cookie = format!("{}; {}", user.cookie, other.cookie);
    let user = User {
        router,
        cookie,
        ..user
    };
    assert_eq!(other.post(SILENCE, &input).await.status, 403);
    assert_eq!(
        user.post("/targets/shop-eu-0000/silence", &input)
            .await
            .status,
        403
    );
    assert!(handle.alert_status().quiet.silences.is_empty());
    assert_eq!(user.post(SILENCE, &input).await.status, 303);
    user.assert_sees("/api/v2/silences", "hunter2 & <b>").await;

    // The same page appears for a form that was opened before the user signed in again.
    let outdated = user.post(SILENCE, &fields).await;
    assert_eq!(outdated.status, 403);
    assert_eq!(
        user.post(SILENCE, &[("kept_input", &kept(&outdated.text))])
            .await
            .status,
        303
    );
    // Another site cannot prepare such a page.
    let anonymous = User::anonymous(&user.router);
    let foreign = anonymous
        .send(
            "POST",
            SILENCE,
            &[("sec-fetch-site", "cross-site")],
            &fields,
        )
        .await;
    assert!(foreign.status == 401 && !foreign.text.contains("kept_input"));
}

#[tokio::test]
async fn the_heading_of_an_error_page_is_the_problem() {
    let admin = User::sign_in(&node(|_| {}).1, TOKEN).await;
    let page = admin.post("/access/revoke", &[("name", "ada")]).await.text;
    assert_eq!(
        between(&page, "<h1>", "</h1>"),
        "The token 'ada' is defined in the config file"
    );
    assert!(page.contains("Remove it there and reload.") && !page.contains("Conflict"));
}
