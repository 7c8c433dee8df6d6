//! Passwords on real nodes: replication, backups, partitions and older members.

use testkit::free_address;

use super::{
    call, cli, create, generated, link_in, logged_link, pair, sign_in_with_cli, start, visit,
    without_token,
};
use crate::cluster::member;
use crate::support::client::{Response, request};
use crate::support::node::{IN_OWN_DIRECTORY, Node};

const ACCOUNT: &str = "/access/account";
const OFFER: &str = "password-offer";

pub(crate) fn submit(node: &Node, cookie: &str, path: &str, fields: &str) -> Response {
    let page = visit(node, ACCOUNT, cookie).text;
    let (_, rest) = page.split_once("\"form_token\" value=\"").expect("a form");
    let (form_token, _) = rest.split_once('"').expect("a value");

    let body = format!("form_token={form_token}&{fields}");
    request("POST", &node.url(path), &[("cookie", cookie)], &body)
}

pub(super) fn set_password(node: &Node, cookie: &str, password: &str) -> Response {
    change_password(node, cookie, "", password)
}

pub(super) fn change_password(node: &Node, cookie: &str, old: &str, new: &str) -> Response {
    let fields = format!("old_password={old}&password={new}");
    submit(node, cookie, ACCOUNT, &fields)
}

pub(crate) fn sign_in(node: &Node, name: &str, password: &str) -> Response {
    let body = format!("username={name}&password={password}");
    request("POST", &node.url("/sign-in"), &[], &body)
}

pub(super) fn is_signed_in(node: &Node, cookie: &str) -> bool {
    visit(node, ACCOUNT, cookie).status == 200
}

/// Invites Anna Müller, who chooses `first-secret` and then changes it to `second-secret`. Returns her ended session.
pub(super) fn add_anna(node: &Node) -> String {
    let owner = sign_in_with_cli(node);
    let page = submit(node, &owner, "/access", "person=Anna+M%C3%BCller").text;
    let link = link_in(&page.replace('<', "\n"));
    let (path, code) = link.split_once('?').expect("a query");

    let body = format!("{code}&password=first-secret");
    let ended = request("POST", &node.url(path), &[], &body).cookie();
    assert_eq!(set_password(node, &ended, "second-secret").status, 303);
    ended
}

fn assert_anna_is_kept(node: &Node, ended: &str) {
    assert_eq!(
        sign_in(node, "Anna+M%C3%BCller", "second-secret").status,
        303
    );
    assert!(!is_signed_in(node, ended));
}

#[test]
fn a_password_and_its_change_reach_the_other_node_and_the_command_still_signs_in() {
    let [a, b] = pair();
    a.wait("the offer appears", || {
        visit(&a, "/", &sign_in_with_cli(&a)).text.contains(OFFER)
    });
    let laptop = sign_in_with_cli(&a);
    assert_eq!(set_password(&a, &laptop, "first-secret").status, 303);
    b.wait("the password arrives", || {
        visit(&b, ACCOUNT, &laptop).text.contains("Change password")
    });

    let phone = sign_in(&b, "owner", "first-secret").cookie();
    assert!(is_signed_in(&a, &phone));
    assert_eq!(
        change_password(&b, &phone, "first-secret", "second-secret").status,
        303
    );
    a.wait("the change arrives", || !is_signed_in(&a, &laptop));

    assert_eq!(sign_in(&a, "owner", "first-secret").status, 422);
    assert_eq!(sign_in(&a, "owner", "second-secret").status, 303);
    assert!(is_signed_in(&b, &sign_in_with_cli(&a)));
    for node in [&a, &b] {
        let log = node.log();
        assert!(
            log.contains("password_set") && !log.contains("-secret") && !log.contains("argon2")
        );
    }
}

#[test]
fn the_logged_link_works_after_a_change() {
    let node = start(&[]);
    let link = logged_link(&node);
    let owner = sign_in_with_cli(&node);
    for password in ["first-secret", "second-secret"] {
        assert_eq!(set_password(&node, &owner, password).status, 303);
    }

    assert!(is_signed_in(&node, &visit(&node, &link, "").cookie()));
}

#[test]
fn a_backup_keeps_a_password() {
    let mut node = start(&[]);
    let ended = add_anna(&node);
    let file = node.path("backup");
    cli(&node, &["backup", &file]).success();

    node.kill();
    std::fs::remove_dir_all(node.data()).unwrap();
    node.restore(&file, &[]).success();
    node.boot();
    assert_anna_is_kept(&node, &ended);
}

#[test]
fn no_role_changes_while_a_member_would_ignore_that() {
    let addresses = [free_address(), free_address()];
    let members = [("new", &[][..], 0), ("old", &["--announced-wire", "8"], 1)];
    let mut nodes = members.map(|(name, flags, at)| {
        let mut node = member(IN_OWN_DIRECTORY, flags, name, addresses[at], &addresses, "");
        without_token(&mut node);
        node
    });
    Node::boot_all(&mut nodes);
    let [new, _] = &nodes;
    create(new, "ben");

    let put = |body| call(new, &generated(new), ("PUT", "/v1/tokens/ben/person"), body);
    assert_eq!(put("{}").status, 204);
    let refused = put(r#"{"role": "admin"}"#);
    assert!(refused.status == 409 && refused.text.contains("node 'old'"));
}
