//! Access that has ended stays ended: on other nodes, after a restart or a restore, and across a partition.

use super::passwords::{add_anna, change_password, is_signed_in, set_password, sign_in, submit};
use super::{call, cli, create, generated, invite, may_read, pair, sign_in_with_cli, start, visit};
use crate::support::node::Node;

const ANNA: &str = "Anna+M%C3%BCller";
const ANNAS_TOKEN: &str = "/v1/tokens/anna-m%C3%BCller";

fn accepts(node: &Node, password: &str) -> bool {
    sign_in(node, ANNA, password).status == 303
}

#[track_caller]
fn as_administrator(node: &Node, request: (&str, &str), body: &str) {
    let response = call(node, &generated(node), request, body);
    assert!(response.status < 300, "{}", response.text);
}

fn save_backup(node: &Node, name: &str) -> String {
    let file = node.path(name);
    cli(node, &["backup", &file]).success();
    file
}

/// Restores a backup over the node's store, and returns what the command has printed.
fn restore(node: &mut Node, backup: &str, flags: &[&str]) -> String {
    node.stop();
    let printed = node.restore(backup, &[&["--force"], flags].concat());
    node.boot();
    printed.success()
}

#[test]
fn a_sign_out_holds_after_a_crash_and_on_a_node_that_was_down() {
    let [mut a, mut b] = pair();
    let (borrowed, own) = (sign_in_with_cli(&a), sign_in_with_cli(&a));
    b.wait("the session is valid", || is_signed_in(&b, &borrowed));
    b.kill();

    assert_eq!(submit(&a, &borrowed, "/sign-out", "").status, 303);
    a.kill_and_restart();
    b.spawn();
    b.wait("it listens", || b.status("/healthz").is_some());
    b.wait("it accepts the other session", || {
        let is_back = is_signed_in(&b, &own);
        assert!(!is_signed_in(&b, &borrowed));
        is_back
    });
    assert!(is_signed_in(&a, &own) && !is_signed_in(&a, &borrowed));
}

#[test]
fn a_restore_ends_sessions_and_invitations_and_keeps_later_restrictions() {
    for flags in [&[][..], &["--reset-origins"]] {
        let mut node = start(&[]);
        add_anna(&node);
        let role = format!("{ANNAS_TOKEN}/person");
        as_administrator(&node, ("PUT", &role), r#"{"role": "admin"}"#);
        as_administrator(&node, ("PUT", "/v1/settings"), r#"{"read": "open"}"#);
        let [kept, revoked, _] = ["kept", "revoked", "ben"].map(|name| create(&node, name));
        let invitation = invite(&node, "ben");
        let owner = sign_in_with_cli(&node);
        let backup = save_backup(&node, "backup");

        let anna = sign_in(&node, ANNA, "second-secret").cookie();
        change_password(&node, &anna, "second-secret", "third-secret");
        as_administrator(&node, ("PUT", &role), r#"{"role": "operate"}"#);
        as_administrator(&node, ("DELETE", "/v1/tokens/revoked"), "");
        as_administrator(&node, ("DELETE", "/v1/settings"), "");

        // The second restore replaces a store that has never seen these changes being made.
        for _ in 0..2 {
            let printed = restore(&mut node, &backup, flags);
            assert!(printed.contains("`roundsman sign-in`"), "{printed}");
            assert!(may_read(&node, &kept) && !may_read(&node, &revoked));
            assert!(!is_signed_in(&node, &owner) && !is_signed_in(&node, &anna));
            assert_eq!(visit(&node, &invitation, "").status, 400);
            assert!(accepts(&node, "third-secret") && !accepts(&node, "second-secret"));
            let anna = sign_in(&node, ANNA, "third-secret").cookie();
            assert_eq!(visit(&node, "/access", &anna).status, 403);

            let access = visit(&node, "/access", &sign_in_with_cli(&node));
            assert!(access.status == 200 && !access.text.contains("Invitation pending"));
        }
    }
}

#[test]
fn a_revocation_outlasts_the_restore_of_a_backup_from_before_its_token() {
    let mut node = start(&[]);
    let earlier = save_backup(&node, "earlier");
    let [kept, revoked] = ["kept", "revoked"].map(|name| create(&node, name));
    let later = save_backup(&node, "later");
    as_administrator(&node, ("DELETE", "/v1/tokens/revoked"), "");

    restore(&mut node, &earlier, &[]);
    assert!(!may_read(&node, &kept));
    restore(&mut node, &later, &[]);
    assert!(may_read(&node, &kept) && !may_read(&node, &revoked));
}

#[test]
fn a_restore_over_the_store_of_a_new_installation_revokes_nothing() {
    let old = start(&[]);
    add_anna(&old);
    set_password(&old, &sign_in_with_cli(&old), "owners-secret");
    let backup = save_backup(&old, "backup");

    let mut new = start(&[]);
    set_password(&new, &sign_in_with_cli(&new), "other-secret");
    restore(&mut new, &backup, &[]);
    assert!(accepts(&new, "second-secret"));
    assert_eq!(sign_in(&new, "owner", "owners-secret").status, 303);
}

#[test]
fn a_restore_in_a_running_cluster_ends_sessions_on_every_node() {
    let [mut a, b] = pair();
    let earlier = r#"{"read": "open", "url": "http://earlier.example"}"#;
    as_administrator(&a, ("PUT", "/v1/settings"), earlier);
    let backup = save_backup(&a, "backup");
    let later = r#"{"url": "http://later.example"}"#;
    as_administrator(&a, ("PUT", "/v1/settings"), later);
    let cookie = sign_in_with_cli(&b);
    assert!(is_signed_in(&b, &cookie));

    restore(&mut a, &backup, &[]);
    b.wait("the session ends", || !is_signed_in(&b, &cookie));
    assert!(is_signed_in(&a, &sign_in_with_cli(&b)));
    let settings = call(&b, &generated(&b), ("GET", "/v1/settings"), "");
    assert!(settings.text.contains("later.example"), "{}", settings.text);
}

/// A thief has Anna's session and password. While the nodes cannot reach each other, `defend` runs on the first,
/// and then the thief changes the password on the second. Anna must end up with `new-secret` on both.
fn assert_thief_loses(defend: impl FnOnce(&Node)) {
    let [mut a, mut b] = pair();
    add_anna(&a);
    let thief = sign_in(&a, ANNA, "second-secret").cookie();
    b.wait("the password arrives", || is_signed_in(&b, &thief));

    b.kill();
    defend(&a);
    a.kill();
    b.boot();
    let changed = change_password(&b, &thief, "second-secret", "stolen-secret");
    let thief = [thief, changed.cookie()].join("; ");
    assert!(accepts(&b, "stolen-secret"));
    let backup = save_backup(&b, "cut-off.bak");

    a.boot();
    b.wait("the thief is signed out", || {
        let sessions = sign_in(&a, ANNA, "new-secret").cookie();
        is_signed_in(&b, &sessions) && !is_signed_in(&b, &thief)
    });
    // A write of the second node arrives after its earlier ones.
    let token = create(&b, "marker");
    a.wait("the nodes agree", || may_read(&a, &token));
    for node in [&a, &b] {
        assert!(accepts(node, "new-secret") && !accepts(node, "stolen-secret"));
    }

    b.kill();
    restore(&mut a, &backup, &[]);
    assert!(!accepts(&a, "stolen-secret") && !accepts(&a, "second-secret"));
}

#[test]
fn a_session_that_a_change_has_ended_cannot_void_it_from_the_other_side_of_a_partition() {
    assert_thief_loses(|node| {
        let anna = sign_in(node, ANNA, "second-secret").cookie();
        let changed = change_password(node, &anna, "second-secret", "new-secret");
        assert_eq!(changed.status, 303);
    });
}

#[test]
fn a_revoked_session_cannot_void_the_password_of_a_person_who_was_invited_again() {
    assert_thief_loses(|node| {
        as_administrator(node, ("DELETE", ANNAS_TOKEN), "");
        add_anna(node);
        let anna = sign_in(node, ANNA, "second-secret").cookie();
        change_password(node, &anna, "second-secret", "new-secret");
    });
}
