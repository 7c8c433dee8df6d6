//! A node without a configured token: its sign-in link, and replicated tokens.

mod ended;
pub(crate) mod passwords;
mod visitors;

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::time::{SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::hmac;
use serde_json::{Value, json};
use testkit::free_address;
use testkit::http::Server;

use crate::cluster::{member, prepare_pair};
use crate::support::client::{Client, Response, TOKEN, request};
use crate::support::node::{IN_OWN_DIRECTORY, Node};
use crate::support::process::{Exit, roundsman};

const READ_CREDENTIALS: [&str; 2] = [
    "read: { basic: { username: ops, password: a-password } }",
    "read: { token: a-token-for-reading }",
];

fn only_token(role: &str) -> String {
    format!("read: tokens, tokens: [{{ name: ada, role: {role}, token: {TOKEN} }}]")
}

/// Opens the link of `roundsman sign-in`, and returns the session's cookie.
fn sign_in_with_cli(node: &Node) -> String {
    let link = link_in(&cli(node, &["sign-in"]).success());
    visit(node, &link, "").cookie()
}

/// Gives the node the default settings, and a terminal.
fn without_token(node: &mut Node) {
    node.opens_reads = false;
    node.uses_terminal = true;
    node.write_api_config("", "targets: []");
}

fn start(flags: &[&str]) -> Node {
    let mut node = Node::prepare(IN_OWN_DIRECTORY, flags, "");
    without_token(&mut node);
    node.boot();
    node
}

/// Two nodes, each with its own generated token.
fn pair() -> [Node; 2] {
    let mut nodes = prepare_pair(&[], "");
    for node in &mut nodes {
        without_token(node);
        node.boot();
    }
    for node in &nodes {
        node.wait("the nodes have met", || {
            let members = cli(node, &["members", "--json"]).json();
            let members = members["items"].as_array().expect("members").iter();
            members.filter(|it| it["state"] == "alive").count() == 2
        });
    }
    nodes
}

fn generated(node: &Node) -> String {
    let text = fs::read_to_string(node.data().join("token"));
    text.expect("a token file").trim().to_owned()
}

/// Runs a subcommand without a token, outside the node's directory.
fn cli(node: &Node, arguments: &[&str]) -> Exit {
    roundsman(&[arguments, &["--api", &node.url("")]].concat())
}

/// The path and query of the link in `text`.
fn link_in(text: &str) -> String {
    let start = text
        .find("/sign-in?code=")
        .or_else(|| text.find("/invitation?code="));
    let rest = &text[start.unwrap_or_else(|| panic!("no link in {text}"))..];
    rest.split(['\n', '\\', '"'])
        .next()
        .expect("a link")
        .to_owned()
}

fn logged_link(node: &Node) -> String {
    node.wait_log("/sign-in?code=");
    link_in(&node.log())
}

fn visit(node: &Node, path: &str, cookie: &str) -> Response {
    request("GET", &node.url(path), &[("cookie", cookie)], "")
}

fn call(node: &Node, token: &str, (method, path): (&str, &str), body: &str) -> Response {
    let headers = [("authorization", &*format!("Bearer {token}"))];
    request(method, &node.url(path), &headers, body)
}

fn may_read(node: &Node, token: &str) -> bool {
    call(node, token, ("GET", "/v1/summary"), "").status == 200
}

/// Turns the token `name` into a person, and returns the link of an invitation.
fn invite(node: &Node, name: &str) -> String {
    let path = format!("/v1/tokens/{name}/person");
    assert_eq!(
        call(node, &generated(node), ("PUT", &path), "{}").status,
        204
    );
    link_in(&cli(node, &["sign-in", name]).success())
}

fn create(node: &Node, name: &str) -> String {
    let (admin, mut value) = (generated(node), Value::Null);
    let body = json!({ "name": name, "role": "read" }).to_string();
    // A node refuses until it knows the release of its peer.
    node.wait("the token is created", || {
        let reply = call(node, &admin, ("POST", "/v1/tokens"), &body);
        value = serde_json::from_str(&reply.text).expect("JSON");
        reply.status != 409
    });
    value["token"].as_str().expect("a value").to_owned()
}

#[test]
fn the_first_run_prints_a_link_that_works_once_even_after_a_restart() {
    let mut node = start(&[]);
    let (token, link) = (generated(&node), logged_link(&node));
    let mode = fs::metadata(node.data().join("token"))
        .unwrap()
        .permissions()
        .mode();
    assert_eq!(mode & 0o777, 0o600);
    assert!(
        node.log()
            .lines()
            .any(|line| line.trim() == node.url(&link))
    );
    assert_eq!(visit(&node, "/", "").status, 401);
    let cookie = visit(&node, &link, "").cookie();
    assert!(
        visit(&node, "/access", &cookie)
            .text
            .contains("Revoke owner")
    );
    assert!(!node.log().contains(&token));

    node.kill();
    node.spawn();
    // Neither the session nor the use of the link is forgotten while the node loads.
    node.wait("it listens", || node.status("/healthz").is_some());
    assert!([200, 503].contains(&visit(&node, "/access", &cookie).status));
    assert_eq!(visit(&node, &link, "").cookie(), "");
    node.wait_ready();
    assert_eq!(generated(&node), token);
    assert_eq!(visit(&node, &link, "").status, 410);
    assert_eq!(visit(&node, "/access", &cookie).status, 200);
}

#[test]
fn a_link_expires_after_an_hour_and_an_invitation_after_a_week() {
    let node = start(&[]);
    let now = || {
        SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap()
            .as_secs()
    };
    create(&node, "ben");
    let before = now();
    let sign_in = link_in(&cli(&node, &["sign-in"]).success());
    for (link, lifetime) in [(sign_in, 3_600), (invite(&node, "ben"), 7 * 86_400)] {
        let expiry: u64 = link.split('.').nth(1).unwrap().parse().unwrap();
        let issued = expiry - lifetime;
        assert!((before - 1..=now() + 1).contains(&issued), "{link}");
    }

    // The links that the node would have printed earlier.
    let key = hmac::Key::new(hmac::HMAC_SHA256, generated(&node).as_bytes());
    let open = |expiry: u64| {
        let claim = format!("{expiry}.nonce{expiry}");
        let tag = hmac::sign(
            &key,
            format!("roundsman sign-in\0admin\0{claim}").as_bytes(),
        );
        let tag = URL_SAFE_NO_PAD.encode(tag);
        visit(&node, &format!("/sign-in?code=admin.{claim}.{tag}"), "")
    };
    assert_eq!(open(now() + 600).status, 303);
    let expired = open(now() - 2);
    assert!(expired.status == 410 && expired.text.contains("This link has expired; "));
}

#[test]
fn a_link_is_used_up_on_all_nodes_and_its_session_outlives_its_node() {
    let [mut a, b] = pair();
    let cookie = visit(&a, &logged_link(&a), "").cookie();
    let link = link_in(&cli(&a, &["sign-in"]).success());
    assert_eq!(visit(&a, &link, "").status, 303);
    // Writes arrive in order.
    let token = create(&a, "ben");
    b.wait("the token arrives", || may_read(&b, &token));
    a.kill();
    assert_eq!(visit(&b, &link, "").status, 410);
    assert_eq!(visit(&b, "/access", &cookie).status, 200);
    assert!(may_read(&b, &token) && !may_read(&b, &generated(&a)));
}

#[test]
fn a_logged_link_works_on_any_node_until_owner_is_revoked() {
    let [a, b] = pair();
    let (first, second) = (logged_link(&a), logged_link(&b));
    // Writes arrive in order.
    let token = create(&a, "ben");
    b.wait("the token arrives", || may_read(&b, &token));
    assert_eq!(visit(&b, &first, "").status, 303);
    let revoked = call(&b, &generated(&b), ("DELETE", "/v1/tokens/owner"), "");
    assert_eq!(revoked.status, 204);
    assert_eq!(visit(&b, &second, "").status, 400);
}

#[test]
fn a_token_can_be_created_after_a_restart_while_a_peer_is_dead() {
    let [mut a, mut b] = pair();
    logged_link(&a);
    logged_link(&b);
    create(&a, "ben");
    b.kill();
    a.kill_and_restart();
    let token = create(&a, "cy");
    assert!(may_read(&a, &token));
}

#[test]
fn a_revocation_on_one_node_ends_sessions_and_invitations_on_another() {
    let [a, b] = pair();
    let token = create(&a, "ben");
    b.wait("the token arrives", || may_read(&b, &token));
    let used = invite(&a, "ben");
    b.wait("the invitation arrives", || {
        visit(&b, &used, "").status == 200
    });
    let (path, form) = used.split_once('?').unwrap();
    let cookie = request("POST", &b.url(path), &[("cookie", "")], form).cookie();
    let unused = invite(&b, "ben");
    assert_eq!(
        (
            visit(&b, "/", &cookie).status,
            visit(&b, &unused, "").status
        ),
        (200, 200)
    );

    assert_eq!(
        call(&a, &generated(&a), ("DELETE", "/v1/tokens/ben"), "").status,
        204
    );
    assert_eq!(visit(&a, "/", &cookie).status, 401);
    b.wait("the revocation arrives", || !may_read(&b, &token));
    assert_eq!(
        (
            visit(&b, "/", &cookie).status,
            visit(&b, &unused, "").status
        ),
        (401, 400)
    );
}

#[test]
fn a_backup_restores_tokens_without_containing_one() {
    let mut node = start(&[]);
    let (old, token) = (generated(&node), create(&node, "ben"));
    let file = node.path("backup");
    cli(&node, &["backup", &file]).success();
    let content = String::from_utf8_lossy(&fs::read(&file).unwrap()).into_owned();
    assert!(content.contains("sha256") && !content.contains(&token) && !content.contains(&old));
    node.kill();
    assert!(node.recover(&file).contains("repeat them"));
    assert!(may_read(&node, &token) && !may_read(&node, &old));
}

#[test]
fn a_node_with_a_configured_token_generates_none() {
    let node = Node::start("");
    let link = link_in(&node.cli(&["sign-in"]).success());
    assert!(link.starts_with("/sign-in?code=admin.") && !link.contains(TOKEN));
    assert_eq!(visit(&node, &link, "").status, 303);
    assert!(!node.data().join("token").exists() && !node.log().contains("sign-in?"));
}

#[test]
fn a_token_file_that_cannot_be_written_is_a_warning() {
    let mut node = Node::prepare(&[], &[], "");
    without_token(&mut node);
    fs::create_dir_all(node.data().join("token.new")).unwrap();
    node.boot();
    node.wait_log("token_file_unusable");
    assert_eq!(visit(&node, &logged_link(&node), "").status, 303);
}

#[test]
fn on_all_interfaces_the_link_is_for_localhost_also_in_a_json_log() {
    if !testkit::enter_network() {
        return;
    }
    let mut node = Node::prepare(&[], &["--log-format", "json"], "");
    node.client = Client::at(([127, 0, 0, 1], 7717));
    node.uses_terminal = true;
    node.replace_config("api: { listen: \"0.0.0.0:7717\" }");
    node.boot();
    let link = logged_link(&node);
    let log = node.log();
    let line = log.lines().find(|line| line.contains(&link)).unwrap();
    let line: Value = serde_json::from_str(line).unwrap();
    assert_eq!(line["fields"]["event"], "sign_in_link");
    let message = line["fields"]["message"].as_str().unwrap();
    assert!(message.contains(&format!(" http://localhost:7717{link}\n")));
    for api in [&[][..], &["--api", "localhost:7717"]] {
        roundsman(&[&["sign-in"], api].concat()).success();
    }
}

#[test]
fn an_invalid_start_time_gets_an_example() {
    let exit = roundsman(&["silence", "shop", "--for", "1h", "--from", "tonight"]);
    exit.assert_error(2, "such as 2026-12-24T22:00:00Z");
}

#[test]
fn a_log_that_is_not_a_terminal_has_no_link() {
    let mut node = Node::prepare(IN_OWN_DIRECTORY, &[], "");
    without_token(&mut node);
    node.uses_terminal = false;
    node.boot();
    node.wait_log("sign_in_hint");
    assert!(!node.log().contains("/sign-in?code="));
    let link = link_in(&cli(&node, &["sign-in"]).success());
    assert_eq!(visit(&node, &link, "").status, 303);
}

#[test]
fn read_credentials_keep_the_generated_token_but_end_logged_links_and_their_sessions() {
    let mut node = start(&[]);
    let token = generated(&node);
    let unused_link = logged_link(&node);
    let cookie = sign_in_with_cli(&node);
    let provider = Server::accepting();
    let single_sign_on = format!(
        "read: tokens, url: '{}', oidc: {{ issuer: '{}', client_id: a, \
         client_secret: a-client-secret-that-is-long-enough, roles: {{ read: [staff] }} }}",
        node.url(""),
        provider.url
    );
    for keys in READ_CREDENTIALS.into_iter().chain([&*single_sign_on]) {
        node.kill();
        node.write_api_config(keys, "targets: []");
        node.boot();
        assert!(may_read(&node, &token), "{keys}");
        cli(&node, &["reload"]).success();
        assert_eq!(
            visit(&node, "/access", &sign_in_with_cli(&node)).status,
            200
        );
        assert_ne!(visit(&node, "/access", &cookie).status, 200);
        assert_ne!(visit(&node, &unused_link, "").status, 303);
        let report = roundsman(&["validate", &node.config()]).success();
        assert!(!report.contains("no credential"), "{report}");
    }
}

#[test]
fn new_members_with_read_credentials_accept_their_generated_tokens_and_log_no_link() {
    let mut nodes = prepare_pair(&[], "");
    for (node, keys) in nodes.iter_mut().zip(READ_CREDENTIALS) {
        node.write_api_config(keys, "targets: []");
        node.uses_terminal = true;
        node.boot();
    }
    for node in &nodes {
        node.wait_log("sign_in_hint");
        node.wait("the token is valid", || may_read(node, &generated(node)));
        assert!(!node.log().contains("/sign-in?code="));
    }

    let [a, b] = &nodes;
    b.write_api_config(&only_token("read"), "targets: []");
    b.signal("HUP");
    a.wait("the token ends", || !may_read(a, &generated(a)));
    a.wait_log("no credential can write");
    b.wait_log("no credential can write");
}

#[test]
fn the_log_and_validate_report_that_no_credential_can_write() {
    let mut node = Node::start("");
    for (role, warning) in [
        ("read", "no credential can write"),
        ("operate", "no credential has the role admin"),
    ] {
        assert!(!node.log().contains(warning));
        node.write_api_config(&only_token(role), "targets: []");
        let report = roundsman(&["validate", "--strict", &node.config()]).success();
        assert!(
            report.contains(warning) && report.contains("api.token_file"),
            "{report}"
        );
        node.signal("HUP");
        node.wait_log(warning);
    }

    without_token(&mut node);
    node.signal("HUP");
    node.wait("the reload generates a token", || {
        node.data().join("token").exists() && may_read(&node, &generated(&node))
    });

    let member = node.write("member.yaml", "cluster: { listen: '127.0.0.1:7718' }");
    let report = roundsman(&["validate", "--strict", &member]).success();
    assert!(
        report.contains("if another member's config has an API token"),
        "{report}"
    );
}

#[test]
fn credentials_on_one_member_end_generated_tokens_and_their_sessions_even_while_it_is_down() {
    let [mut a, mut b] = pair();
    let (token, link) = (generated(&a), logged_link(&a));
    let cookie = visit(&a, &logged_link(&b), "").cookie();
    b.wait("the session is valid", || {
        visit(&b, "/access", &cookie).status == 200
    });
    b.write_api_config(&format!("token: {TOKEN}"), "targets: []");
    b.signal("HUP");
    a.wait("the generated token ends", || !may_read(&a, &token));
    assert_ne!(visit(&b, "/access", &cookie).status, 200);
    b.kill();
    a.kill_and_restart();
    assert!(!may_read(&a, &token));
    assert_ne!(visit(&a, "/access", &cookie).status, 200);
    assert_ne!(visit(&a, &link, "").status, 303);
}

#[test]
fn a_bare_node_that_joins_a_cluster_with_credentials_gives_no_access_until_they_are_forgotten() {
    let addresses = [free_address(), free_address()];
    let mut a = member(&[], &[], "a", addresses[0], &addresses[..1], "targets: []");
    a.boot();
    let mut b = member(&[], &[], "b", addresses[1], &addresses[..1], "");
    without_token(&mut b);
    b.boot();
    b.wait_log("generated_token_disabled");
    assert!(!may_read(&b, &generated(&b)) && !b.log().contains("/sign-in?code="));

    let admin = a.post_json("/v1/tokens", &json!({ "name": "ada", "role": "admin" }));
    let admin = admin.unwrap().json()["token"].as_str().unwrap().to_owned();
    a.stop();
    assert!(!may_read(&b, &generated(&b)));
    b.wait("the member is forgotten", || {
        call(&b, &admin, ("POST", "/v1/members/a/forget"), "");
        may_read(&b, &generated(&b))
    });
}

#[test]
fn the_generated_token_stays_valid_while_a_member_with_a_slow_disk_joins() {
    let Some(strace) = testkit::program("ROUNDSMAN_TEST_STRACE", "strace") else {
        return;
    };
    let addresses = [free_address(), free_address()];
    let mut a = member(&[], &[], "a", addresses[0], &addresses[..1], "");
    without_token(&mut a);
    a.boot();
    let token = generated(&a);
    let slow_disk = [
        strace.to_str().expect("a plain path"),
        "--daemonize",
        "--follow-forks",
        "--output=/dev/null",
        "--trace=fdatasync",
        "--inject=fdatasync:delay_enter=700ms",
    ];
    let mut b = member(&slow_disk, &[], "b", addresses[1], &addresses[..1], "");
    without_token(&mut b);
    b.spawn();
    b.wait("both have declared their credentials", || {
        assert!(may_read(&a, &token));
        b.log().contains("/sign-in?code=")
    });
}
