//! People and programs: invitations, roles, and what a change of password requires.

use axum::Router;
use serde_json::{Value, json};

use super::{
    ACCOUNT, ANNA, ANNAS_TOKEN, FIRST, OFFER, SECOND, accepts, change_password, code_in,
    create_token, enter, invite, invite_again, join, open_owners_link, quick_start, receive,
    set_password, sign_in, stored,
};
use crate::account::follow;
use crate::schema::{assert_text, call, read, send_as};
use crate::user::{User, node, private};

const PENDING: &str = "Invitation pending";

async fn status_of(router: &Router, code: &str) -> u16 {
    let path = format!("/invitation?code={code}");
    User::anonymous(router).get(&path).await.status.as_u16()
}

async fn listed(router: &Router, name: &str) -> Value {
    let tokens = read(router, "/v1/tokens").await;
    let mut tokens = tokens["items"].as_array().expect("a list").iter();
    tokens
        .find(|it| it["name"] == name)
        .expect("a token")
        .clone()
}

#[tokio::test]
async fn a_person_has_one_invitation_which_is_listed_and_can_be_cancelled() {
    let (_, router) = node(private);
    let admin = User::sign_in(&router, "ada-token").await;
    let first = code_in(&invite(&router, ANNA).await.text);
    admin.assert_sees("/access", PENDING).await;

    let second = invite_again(&router, ANNA).await;
    assert_eq!(status_of(&router, &first).await, 410);
    assert_eq!(status_of(&router, &second).await, 200);

    admin.post("/access/cancel", &[("name", ANNAS_TOKEN)]).await;
    let fields = [("code", &*second), ("password", FIRST)];
    let refused = User::anonymous(&router).post("/invitation", &fields).await;
    refused.assert_is(410, "was cancelled");
    assert_text(&admin.get("/access").await.text, &[ANNA], &[PENDING]);

    let third = invite_again(&router, ANNAS_TOKEN).await;
    assert!(listed(&router, ANNAS_TOKEN).await["invitation_expires_at"].is_string());
    let path = "/v1/tokens/anna-m%C3%BCller/invitation";
    assert_eq!(call(&router, "DELETE", path, "").await.status, 204);
    assert_eq!(status_of(&router, &third).await, 410);
    assert!(listed(&router, ANNAS_TOKEN).await["invitation_expires_at"].is_null());
}

#[tokio::test]
async fn an_invitation_ends_when_its_issuer_is_no_longer_an_administrator() {
    for (action, role) in [("/access/revoke", ""), ("/access/role", "operate")] {
        let (_, router) = node(private);
        let admin = User::sign_in(&router, "ada-token").await;
        join(&router, ANNA).await;
        let leaver = join(&router, "Ben").await;
        let kept = leaver
            .post("/access/invite", &[("name", ANNAS_TOKEN)])
            .await;
        let kept = code_in(&kept.text);
        assert_eq!(status_of(&router, &kept).await, 200);

        admin.post(action, &[("name", "Ben"), ("role", role)]).await;
        assert_eq!(status_of(&router, &kept).await, 410);
        admin
            .post("/access/role", &[("name", "Ben"), ("role", "admin")])
            .await;
        assert_eq!(status_of(&router, &kept).await, 410);
    }
}

#[tokio::test]
async fn a_chosen_password_ends_the_invitation() {
    let (_, router) = node(private);
    let admin = User::sign_in(&router, "ada-token").await;
    let mut anna = join(&router, ANNA).await;
    assert_text(&admin.get("/access").await.text, &[], &[PENDING]);

    let code = invite_again(&router, ANNAS_TOKEN).await;
    set_password(&mut anna, SECOND).await;
    assert_eq!(status_of(&router, &code).await, 410);
    assert_text(&admin.get("/access").await.text, &[], &[PENDING]);
}

#[tokio::test]
async fn a_program_gets_no_invitation_and_no_password_until_it_is_turned_into_a_person() {
    let (_, router) = node(private);
    let admin = User::sign_in(&router, "ada-token").await;
    let value = create_token(&router, "wall").await;
    let mut wall = User::sign_in(&router, &value).await;

    assert_text(&admin.get("/access").await.text, &[], &["New invitation"]);
    for name in ["wall", "otto", "admin"] {
        let refused = admin.post("/access/invite", &[("name", name)]).await;
        refused.assert_is(409, "belongs to a program");
    }
    assert_text(&wall.get("/").await.text, &[], &[OFFER]);
    assert_eq!(wall.post(ACCOUNT, &[("password", FIRST)]).await.status, 403);
    assert_eq!(
        admin
            .post("/access/person", &[("name", "otto")])
            .await
            .status,
        409
    );

    let turned = admin.post("/access/person", &[("name", "wall")]).await;
    enter(&router, "/invitation", &[("code", &code_in(&turned.text))]).await;
    set_password(&mut wall, FIRST).await;
    assert!(accepts(&router, "wall", FIRST).await);
    let bearer = format!("Bearer {value}");
    assert_eq!(
        send_as(&router, &bearer, "GET", "/metrics", "")
            .await
            .status,
        200
    );
}

#[tokio::test]
async fn no_token_can_stand_in_for_the_owner() {
    let (_, router) = quick_start();
    let owner = open_owners_link(&router).await;

    let invited = owner.post("/access/invite", &[("name", "admin")]).await;
    invited.assert_is(409, "belongs to a program");
    assert_eq!(
        owner.post("/access", &[("name", "Owner")]).await.status,
        409
    );
    let demoted = [("name", "owner"), ("role", "read")];
    assert_eq!(owner.post("/access/role", &demoted).await.status, 409);
}

#[tokio::test]
async fn a_changed_role_applies_to_open_sessions_and_keeps_the_password() {
    let (_, router) = node(private);
    let admin = User::sign_in(&router, "ada-token").await;
    let anna = join(&router, ANNA).await;
    admin.assert_sees("/access", "Role of Anna Müller").await;

    for (role, access, notices) in [
        ("read", 403, 403),
        ("operate", 403, 200),
        ("admin", 200, 200),
    ] {
        let fields = [("name", ANNAS_TOKEN), ("role", role)];
        assert_eq!(admin.post("/access/role", &fields).await.status, 303);
        for user in [&anna, &sign_in(&router, ANNA, FIRST).await] {
            assert_eq!(user.get("/access").await.status, access);
            assert_eq!(user.get("/notices").await.status, notices);
        }
        assert_eq!(listed(&router, ANNAS_TOKEN).await["role"], role);
    }
    let changes = read(&router, "/v1/changes?search=anna").await;
    assert_text(&changes["items"][0].to_string(), &["operate", "admin"], &[]);
}

#[tokio::test]
async fn a_session_alone_cannot_change_the_password() {
    let (_, router) = node(private);
    join(&router, ANNA).await;
    let mut stolen = sign_in(&router, ANNA, FIRST).await;

    let reply = stolen.post(ACCOUNT, &[("show", "link")]).await;
    let code = code_in(&follow(&mut stolen, reply).await);
    let mut by_link = User::anonymous(&router);
    let opened = by_link.get(&format!("/sign-in?code={code}")).await;
    follow(&mut by_link, opened).await;

    for thief in [&stolen, &by_link] {
        thief.assert_sees(ACCOUNT, "Current password").await;
        for old in ["", "a wrong guess"] {
            let fields = [("old_password", old), ("password", SECOND)];
            let refused = thief.post(ACCOUNT, &fields).await;
            refused.assert_is(422, "current password is wrong");
        }
    }
    let own = [("name", ANNAS_TOKEN)];
    assert_eq!(stolen.post("/access/invite", &own).await.status, 409);
    assert!(accepts(&router, ANNA, FIRST).await);
}

#[tokio::test]
async fn a_change_is_confirmed() {
    let (_, router) = node(private);
    join(&router, ANNA).await;
    let anna = &mut sign_in(&router, ANNA, FIRST).await;
    let page = anna.get(ACCOUNT).await.text;
    let next = crate::user::between(&page, "name=\"next\" value=\"", "\"");

    let fields = [
        ("old_password", FIRST),
        ("password", SECOND),
        ("next", next),
    ];
    let reply = anna.post(ACCOUNT, &fields).await;
    let page = follow(anna, reply).await;
    assert_text(&page, &["Your password is saved"], &["type=\"password\""]);
}

#[tokio::test]
async fn a_token_that_got_a_password_in_the_last_release_is_a_person_and_can_change_it() {
    let (handle, router) = node(private);
    let (other, other_router) = node(private);
    join(&other_router, "ben").await;
    let token = stored(&other, "tokens", "ben").unwrap();
    let password = stored(&other, "passwords", "ben").unwrap();
    let token = json!({ "role": "read", "sha256": token["sha256"] });
    let password = json!({ "hash": password["hash"], "token": password["token"] });
    receive(&handle, "tokens", "ben", &token);
    receive(&handle, "passwords", "ben", &password);

    assert_eq!(listed(&router, "ben").await["person"], "ben");
    let mut ben = sign_in(&router, "ben", FIRST).await;
    change_password(&mut ben, FIRST, SECOND).await;
    assert!(accepts(&router, "ben", SECOND).await && !accepts(&router, "ben", FIRST).await);
}
