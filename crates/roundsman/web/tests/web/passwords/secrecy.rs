//! What the node stores and shows of a password, and what a failure reveals.

use super::{
    ACCOUNT, ANNA, ANNAS_TOKEN, FIRST, SECOND, accepts, code_in, enter, invite, join, set_password,
    stored,
};
use crate::schema::{assert_text, get, read};
use crate::user::{User, between, node, private};

#[tokio::test]
async fn only_a_salted_argon2id_hash_is_stored_and_nothing_shows_it() {
    let (handle, router) = node(private);
    join(&router, "Ben").await;
    let mut anna = join(&router, ANNA).await;
    set_password(&mut anna, FIRST).await;

    let record = stored(&handle, "passwords", ANNAS_TOKEN).unwrap();
    let hash = record["hash"].as_str().unwrap();
    assert!(
        hash.starts_with("$argon2id$v=19$m=19456,t=2,p=1$"),
        "{hash}"
    );
    assert_ne!(stored(&handle, "passwords", "Ben").unwrap()["hash"], hash);
    assert!(!format!("{:?}", handle.items_owned()).contains(FIRST));

    let generation = record["generation"].as_str().unwrap();
    let secrets = [
        FIRST,
        "argon2",
        generation,
        record["token"].as_str().unwrap(),
    ];
    for path in [
        "/v1/tokens",
        "/v1/export",
        "/v1/changes",
        "/v1/settings",
        "/v1/passwords",
    ] {
        assert_text(&get(&router, path).await.text, &[], &secrets);
    }
    for path in ["/access", ACCOUNT, "/-/changes"] {
        assert_text(&anna.get(path).await.text, &[], &secrets);
    }

    let changes = read(&router, "/v1/changes?search=anna").await;
    assert_text(
        &changes.to_string(),
        &["\"password\""],
        &["\"restorable\":true"],
    );
}

#[tokio::test]
async fn no_stored_id_depends_on_the_password() {
    let (handle, router) = node(private);
    let code = code_in(&invite(&router, ANNA).await.text);
    let mut records = Vec::new();

    for password in [FIRST, SECOND] {
        let (copy, router) = node(private);
        copy.publish_items(handle.items_owned());
        let fields = [("form_id", "1"), ("code", &code), ("password", password)];
        enter(&router, "/invitation", &fields).await;

        let items = copy.items_owned();
        let (_, used_link) = items.section("used_links").next().unwrap();
        records.push(used_link.settings.clone());
    }
    assert_eq!(records[0], records[1]);
}

#[tokio::test]
async fn a_form_with_another_password_is_not_a_duplicate() {
    let (_, router) = node(private);
    join(&router, ANNA).await;

    for (password, status) in [(FIRST, 303), (SECOND, 422)] {
        let fields = [("form_id", "1"), ("username", ANNA), ("password", password)];
        let reply = User::anonymous(&router).post("/sign-in", &fields).await;
        assert_eq!(reply.status, status);
    }
}

#[tokio::test]
async fn no_stored_id_depends_on_the_old_password() {
    let (handle, router) = node(private);
    let anna = join(&router, ANNA).await;
    let mut actions = Vec::new();

    // This session needs no old password, so both changes succeed.
    for old in [FIRST, SECOND] {
        let (copy, router) = node(private);
        copy.publish_items(handle.items_owned());
        let fields = [
            ("form_id", "1"),
            ("old_password", old),
            ("password", SECOND),
        ];
        assert_eq!(
            super::at(&router, &anna)
                .post(ACCOUNT, &fields)
                .await
                .status,
            303
        );
        let changes = read(&router, "/v1/changes").await;
        let id = changes["items"][0]["id"].as_str().unwrap();
        actions.push(agent::handle::changes::action_of(id).unwrap().to_owned());
    }
    assert_eq!(actions[0], actions[1]);
}

#[tokio::test]
async fn the_form_of_an_ended_session_does_not_keep_its_password() {
    let (_, router) = node(private);
    let mut outdated = join(&router, ANNA).await;
    outdated.form_token = "earlier".to_owned();

    for user in [outdated, User::anonymous(&router)] {
        let reply = user.post(ACCOUNT, &[("password", SECOND)]).await;
        assert_text(&reply.text, &["has ended"], &["kept_input", SECOND]);
    }
    assert!(accepts(&router, ANNA, FIRST).await);
}

#[tokio::test]
async fn an_unknown_name_and_a_name_without_a_password_look_like_a_wrong_password() {
    let (_, router) = node(private);
    join(&router, "Wrong-1").await;
    invite(&router, "Unset-2").await;
    let mut responses = Vec::new();

    for name in ["Wrong-1", "Unset-2", "Other-3"] {
        let fields = [("username", name), ("password", SECOND)];
        let reply = User::anonymous(&router).post("/sign-in", &fields).await;
        assert_text(&reply.text, &["name or the password is wrong"], &[SECOND]);

        let form_id = between(&reply.text, "\"form_id\" value=\"", "\"");
        let page = reply.text.replace(form_id, "").replace(name, "");
        responses.push((reply.status, reply.headers, page));
    }
    assert_eq!(responses[0], responses[1]);
    assert_eq!(responses[0], responses[2]);
}
