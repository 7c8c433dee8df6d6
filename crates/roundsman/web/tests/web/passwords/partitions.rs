//! Which password is in effect after both sides of a partition have set one.

use std::sync::Arc;

use agent::handle::NodeHandle;
use axum::Router;
use base::Duration;
use health::{ApiItem, ItemId};

use super::{
    ACCOUNT, ANNA, ANNAS_TOKEN, FIRST, SECOND, accepts, at, change_password, code_in,
    create_shared_person, enter, invite, invite_again, is_signed_in, join, set_password, sign_in,
};
use crate::account::follow;
use crate::schema::call;
use crate::user::{User, node, private};

const STOLEN: &str = "the password of a thief";

/// A node that has the items of `handle`, and receives no further ones.
fn cut_off(handle: &NodeHandle) -> (Arc<NodeHandle>, Router) {
    let (other, router) = node(private);
    other.publish_items(handle.items_owned());
    (other, router)
}

/// Gives `handle` the passwords and sign-outs that `other` has. Of two writes of one item, the later wins.
fn heal(handle: &NodeHandle, other: &NodeHandle) {
    let theirs = other.items_owned();
    for section in ["passwords", "password_history", "ended_sessions"] {
        for (name, item) in theirs.section(section) {
            let ours = handle.items_owned();
            if ours.get(section, name).is_some_and(|it| it.at >= item.at) {
                continue;
            }
            let id = ItemId {
                section: section.into(),
                name: Arc::clone(name),
            };
            let item = ApiItem {
                content: item.settings.to_string().into_bytes().into(),
                by: Arc::clone(&item.by),
                at: item.at,
            };
            handle.publish_items(ours.with(id, Some(&item)).into());
        }
    }
}

async fn accept(router: &Router, code: &str, password: &str) -> User {
    enter(
        router,
        "/invitation",
        &[("code", code), ("password", password)],
    )
    .await
}

#[tokio::test]
async fn an_ended_session_loses_however_often_it_changes_the_password() {
    let (handle, router) = node(private);
    let mut anna = join(&router, ANNA).await;
    let (other, other_router) = cut_off(&handle);
    let mut thief = at(&other_router, &anna);

    set_password(&mut anna, SECOND).await;
    set_password(&mut thief, STOLEN).await;
    for _ in 0..4 {
        change_password(&mut thief, STOLEN, STOLEN).await;
        change_password(&mut anna, SECOND, SECOND).await;
    }
    heal(&handle, &other);

    assert!(accepts(&router, ANNA, SECOND).await && !accepts(&router, ANNA, STOLEN).await);
    assert!(is_signed_in(&anna).await && !is_signed_in(&at(&router, &thief)).await);
    change_password(&mut anna, SECOND, FIRST).await;
    assert!(accepts(&router, ANNA, FIRST).await);
}

#[tokio::test]
async fn a_first_password_on_a_cut_off_node_revives_no_session() {
    let (handle, router) = node(private);
    let value = create_shared_person(&router, "ben").await;
    let mut ben = User::sign_in(&router, &value).await;
    let (other, other_router) = cut_off(&handle);
    let mut thief = at(&other_router, &User::sign_in(&router, &value).await);

    set_password(&mut ben, FIRST).await;
    change_password(&mut ben, FIRST, SECOND).await;
    set_password(&mut thief, STOLEN).await;
    heal(&handle, &other);

    assert!(accepts(&router, "ben", SECOND).await && !is_signed_in(&at(&router, &thief)).await);
}

#[tokio::test]
async fn a_replaced_invitation_cannot_void_the_password_of_its_successor() {
    let (handle, router) = node(private);
    let leaked = code_in(&invite(&router, ANNA).await.text);
    let (other, other_router) = cut_off(&handle);

    accept(&router, &invite_again(&router, ANNAS_TOKEN).await, FIRST).await;
    let thief = accept(&other_router, &leaked, STOLEN).await;
    heal(&handle, &other);

    assert!(accepts(&router, ANNA, FIRST).await && !accepts(&router, ANNA, STOLEN).await);
    assert!(!is_signed_in(&at(&router, &thief)).await);
}

#[tokio::test]
async fn a_replaced_invitation_loses_even_if_it_is_accepted_first() {
    let (handle, router) = node(private);
    let leaked = code_in(&invite(&router, ANNA).await.text);
    let (other, other_router) = cut_off(&handle);
    let mut thief = accept(&other_router, &leaked, STOLEN).await;
    let code = invite_again(&router, ANNAS_TOKEN).await;

    set_password(&mut thief, STOLEN).await;
    change_password(&mut thief, STOLEN, STOLEN).await;
    accept(&router, &code, FIRST).await;
    heal(&handle, &other);

    assert!(accepts(&router, ANNA, FIRST).await && !is_signed_in(&at(&router, &thief)).await);
}

#[tokio::test]
async fn a_later_invitation_replaces_a_password_that_its_node_has_not_seen() {
    let (handle, router) = node(private);
    join(&router, ANNA).await;
    let (other, other_router) = cut_off(&handle);

    let mut thief = sign_in(&other_router, ANNA, FIRST).await;
    change_password(&mut thief, FIRST, STOLEN).await;
    // A link has its time in whole seconds.
    tokio::time::sleep(Duration::from_secs(1)).await;
    accept(&router, &invite_again(&router, ANNAS_TOKEN).await, SECOND).await;
    heal(&handle, &other);

    assert!(accepts(&router, ANNA, SECOND).await && !is_signed_in(&at(&router, &thief)).await);
}

#[tokio::test]
async fn a_signed_out_session_neither_sets_a_password_nor_voids_a_later_one() {
    let (handle, router) = node(private);
    let stolen = join(&router, ANNA).await;
    let mut anna = sign_in(&router, ANNA, FIRST).await;
    let (other, other_router) = cut_off(&handle);
    let mut thief = at(&other_router, &stolen);

    stolen.post("/sign-out", &[]).await;
    set_password(&mut thief, STOLEN).await;
    // More changes than the history holds.
    for _ in 0..21 {
        change_password(&mut thief, STOLEN, STOLEN).await;
    }
    heal(&other, &handle);
    assert!(accepts(&other_router, ANNA, FIRST).await && !is_signed_in(&thief).await);

    change_password(&mut anna, FIRST, SECOND).await;
    heal(&handle, &other);
    assert!(accepts(&router, ANNA, SECOND).await && !accepts(&router, ANNA, STOLEN).await);
    assert!(is_signed_in(&anna).await);
}

#[tokio::test]
async fn a_second_sign_out_does_not_make_a_first_password_valid() {
    let (handle, router) = node(private);
    let ben = User::sign_in(&router, &create_shared_person(&router, "ben").await).await;
    let (other, other_router) = cut_off(&handle);
    let mut thief = at(&other_router, &ben);

    ben.post("/sign-out", &[]).await;
    set_password(&mut thief, STOLEN).await;
    thief.post("/sign-out", &[]).await;
    heal(&handle, &other);

    assert!(!accepts(&router, "ben", STOLEN).await);
}

#[tokio::test]
async fn a_signed_out_session_begins_none_that_can_set_a_first_password() {
    let (handle, router) = node(private);
    let value = create_shared_person(&router, "ben").await;
    let stolen = User::sign_in(&router, &value).await;
    let (other, other_router) = cut_off(&handle);
    let mut thief = at(&other_router, &stolen);
    stolen.post("/sign-out", &[]).await;

    let reply = thief.post(ACCOUNT, &[("show", "link")]).await;
    let code = code_in(&follow(&mut thief, reply).await);
    let mut by_link = User::anonymous(&other_router);
    let opened = by_link.get(&format!("/sign-in?code={code}")).await;
    follow(&mut by_link, opened).await;
    let reply = by_link.post(ACCOUNT, &[("password", STOLEN)]).await;
    assert!(reply.text.contains("cannot set your first password"));
    assert!(!accepts(&other_router, "ben", STOLEN).await);

    set_password(&mut thief, STOLEN).await;
    let by_password = sign_in(&other_router, "ben", STOLEN).await;
    heal(&handle, &other);
    let by_password = at(&router, &by_password);
    by_password.post(ACCOUNT, &[("password", STOLEN)]).await;
    assert!(!accepts(&router, "ben", STOLEN).await);

    set_password(&mut User::sign_in(&router, &value).await, FIRST).await;
    assert!(accepts(&router, "ben", FIRST).await);
}

#[tokio::test]
async fn a_password_outlives_the_later_sign_out_of_the_session_that_has_set_it() {
    let (handle, router) = node(private);
    let ben = User::sign_in(&router, &create_shared_person(&router, "ben").await).await;
    let (other, other_router) = cut_off(&handle);

    set_password(&mut at(&other_router, &ben), FIRST).await;
    tokio::time::sleep(Duration::from_millis(2)).await;
    ben.post("/sign-out", &[]).await;
    heal(&handle, &other);

    assert!(accepts(&router, "ben", FIRST).await);
}

#[tokio::test]
async fn a_cancelled_invitation_grants_neither_a_password_nor_a_session() {
    let (handle, router) = node(private);
    let leaked = code_in(&invite(&router, ANNA).await.text);
    let (first, first_router) = cut_off(&handle);
    let (_, second_router) = cut_off(&handle);

    let path = "/v1/tokens/anna-m%C3%BCller/invitation";
    assert_eq!(call(&router, "DELETE", path, "").await.status, 204);
    let with_password = accept(&first_router, &leaked, STOLEN).await;
    let without = enter(&second_router, "/invitation", &[("code", &leaked)]).await;
    heal(&handle, &first);

    assert!(!accepts(&router, ANNA, STOLEN).await);
    for thief in [with_password, without] {
        assert!(is_signed_in(&thief).await && !is_signed_in(&at(&router, &thief)).await);
    }
}

#[tokio::test]
async fn a_signed_out_session_cannot_void_a_later_password_even_with_the_old_one() {
    let (handle, router) = node(private);
    let mut anna = join(&router, ANNA).await;
    let stolen = sign_in(&router, ANNA, FIRST).await;
    let (other, other_router) = cut_off(&handle);
    let mut thief = at(&other_router, &stolen);

    stolen.post("/sign-out", &[]).await;
    change_password(&mut thief, FIRST, STOLEN).await;
    change_password(&mut thief, STOLEN, STOLEN).await;
    change_password(&mut anna, FIRST, SECOND).await;
    heal(&handle, &other);

    assert!(accepts(&router, ANNA, SECOND).await && !accepts(&router, ANNA, STOLEN).await);
}

#[tokio::test]
async fn the_invitation_of_a_former_administrator_grants_no_password() {
    for (action, role) in [("/access/revoke", ""), ("/access/role", "operate")] {
        let (handle, router) = node(private);
        let admin = User::sign_in(&router, "ada-token").await;
        join(&router, ANNA).await;
        let leaver = join(&router, "Ben").await;
        let kept = leaver
            .post("/access/invite", &[("name", ANNAS_TOKEN)])
            .await;
        let (other, other_router) = cut_off(&handle);

        admin.post(action, &[("name", "Ben"), ("role", role)]).await;
        accept(&other_router, &code_in(&kept.text), STOLEN).await;
        heal(&handle, &other);

        assert!(accepts(&router, ANNA, FIRST).await && !accepts(&router, ANNA, STOLEN).await);
    }
}

#[tokio::test]
async fn the_invitation_of_a_session_grants_a_password_only_if_it_precedes_the_sign_out() {
    for is_signed_out_first in [true, false] {
        let (handle, router) = node(private);
        let mut anna = join(&router, ANNA).await;
        let admin = join(&router, "Ben").await;
        let (other, other_router) = cut_off(&handle);

        if is_signed_out_first {
            admin.post("/sign-out", &[]).await;
        }
        let copy = at(&other_router, &admin);
        let shown = copy.post("/access/invite", &[("name", ANNAS_TOKEN)]).await;
        tokio::time::sleep(Duration::from_millis(2)).await;
        admin.post("/sign-out", &[]).await;
        accept(&other_router, &code_in(&shown.text), STOLEN).await;
        change_password(&mut anna, FIRST, SECOND).await;
        heal(&handle, &other);

        assert_eq!(accepts(&router, ANNA, SECOND).await, is_signed_out_first);
    }
}

#[tokio::test]
async fn the_invitation_of_a_session_grants_a_password_only_if_it_precedes_the_new_password() {
    for is_changed_first in [true, false] {
        let (handle, router) = node(private);
        let mut anna = join(&router, ANNA).await;
        let mut admin = join(&router, "Ben").await;
        let (other, other_router) = cut_off(&handle);
        let copy = at(&other_router, &admin);

        if is_changed_first {
            change_password(&mut admin, FIRST, SECOND).await;
        }
        let shown = copy.post("/access/invite", &[("name", ANNAS_TOKEN)]).await;
        tokio::time::sleep(Duration::from_millis(2)).await;
        if !is_changed_first {
            change_password(&mut admin, FIRST, SECOND).await;
        }
        accept(&other_router, &code_in(&shown.text), STOLEN).await;
        change_password(&mut anna, FIRST, SECOND).await;
        heal(&handle, &other);

        assert_eq!(accepts(&router, ANNA, SECOND).await, is_changed_first);
    }
}
