//! Which password is in effect after both sides of a partition have set one.

use std::sync::Arc;

use agent::handle::NodeHandle;
use axum::Router;
use base::Duration;
use health::{ApiItem, ItemId};

use super::{
    ANNA, ANNAS_TOKEN, FIRST, SECOND, accepts, at, change_password, code_in, create_shared_person,
    enter, invite, invite_again, is_signed_in, join, set_password, sign_in,
};
use crate::user::{User, node, private};

const STOLEN: &str = "the password of a thief";

/// A node that has the items of `handle`, and receives no further ones.
fn cut_off(handle: &NodeHandle) -> (Arc<NodeHandle>, Router) {
    let (other, router) = node(private);
    other.publish_items(handle.items_owned());
    (other, router)
}

/// Gives `handle` the passwords that `other` has. Of two writes of one item, the later wins.
fn heal(handle: &NodeHandle, other: &NodeHandle) {
    let theirs = other.items_owned();
    for section in ["passwords", "password_history"] {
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
    // A link has its time in whole seconds.
    tokio::time::sleep(Duration::from_secs(1)).await;
    let code = invite_again(&router, ANNAS_TOKEN).await;

    let mut thief = accept(&other_router, &leaked, STOLEN).await;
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
