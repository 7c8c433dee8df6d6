//! What a visitor without credentials gets from a node with default settings.

use std::collections::BTreeSet;

use super::{call, generated, start, visit};
use crate::support::client::request;

/// The routes that respond without credentials. Before you add one, make sure that it reveals only what was
/// published.
const PUBLIC: [(&str, &[&str]); 12] = [
    ("/-/healthy", GET),
    ("/healthz", GET),
    ("/readyz", GET),
    ("/sign-in", &["GET", "HEAD", "POST"]),
    ("/sign-in/oidc", GET),
    ("/sign-in/oidc/callback", GET),
    ("/invitation", &["GET", "HEAD", "POST"]),
    // No request below `/static` or `/status` reaches another route, whatever its method is.
    ("/static/{file}", METHODS),
    ("/status", METHODS),
    ("/status/feed.atom", METHODS),
    ("/status/logo", METHODS),
    // The name is the token of a job.
    ("/api/push/{name}", &["GET", "HEAD", "POST", "PUT", "PATCH"]),
];
const GET: &[&str] = &["GET", "HEAD"];
const METHODS: &[&str] = &["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE"];
/// Each private fact contains this.
const PRIVATE: &str = "payroll";

#[test]
fn only_the_public_routes_respond_without_credentials() {
    let node = start(&[]);
    let job = r#"{"push": "1h", "labels": {"team": "payroll-team"}}"#;
    let created = call(
        &node,
        &generated(&node),
        ("PUT", "/v1/targets/payroll"),
        job,
    );
    assert_eq!(created.status, 201);

    let mut responding = BTreeSet::new();
    for route in web::paths() {
        let path = route.replace("{name}", PRIVATE).replace("{file}", "x");
        for &method in METHODS {
            for accept in ["*/*", "text/html"] {
                let response = request(method, &node.url(&path), &[("accept", accept)], "");
                if response.status != 401 {
                    responding.insert((route, method));
                }
                // The sign-in page repeats the path that it returns to.
                let is_leak = response.text.contains("payroll-team")
                    || response.text.contains(PRIVATE) && !path.contains(PRIVATE);
                assert!(!is_leak, "{method} {path}: {}", response.text);
            }
        }
    }
    let public = PUBLIC.map(|(route, methods)| methods.iter().map(move |&method| (route, method)));
    assert_eq!(responding, public.into_iter().flatten().collect());
}

#[test]
fn a_visitor_gets_the_files_of_the_sign_in_page_and_is_told_where_to_get_a_token() {
    let node = start(&[]);
    let page = visit(&node, "/sign-in", "").text;
    let (_, rest) = page.split_once("\"stylesheet\" href=\"").unwrap();
    let (stylesheet, _) = rest.split_once('"').unwrap();
    assert_eq!(visit(&node, stylesheet, "").status, 200);

    let refused = visit(&node, "/metrics", "");
    assert!(refused.status == 401 && refused.text.contains("on the Access page"));
}

#[test]
fn nothing_is_readable_while_a_node_starts() {
    let mut node = start(&[]);
    node.kill();
    node.spawn();
    node.wait("it is ready", || {
        let is_ready = node.status("/readyz") == Some(200);
        assert_ne!(node.status("/v1/targets"), Some(200));
        is_ready
    });
}
