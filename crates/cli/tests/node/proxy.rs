//! A node behind real nginx, on its public listener, and under the container's health check.

use std::io::{BufRead, BufReader};
use std::time::Duration;

use testkit::fixtures::{Identity, TempFile};
use testkit::{Nginx, free_address};
use ureq::http::Response;
use ureq::{Agent, Body};

use crate::support::client::TOKEN;
use crate::support::node::Node;
use crate::support::process::roundsman;

const TARGETS: &str = "
status_page: { url: 'https://status.example/acme/status' }
targets:
  - { name: 'jobs/http://a/b c', push: 1h, labels: { status_page: Backup } }
  - { name: secret, push: 1h }
  - { name: /var, push: 1h }
  - { name: shop/api, push: 1h }
  - { name: shop/api/, push: 2h }
";
const NAME: &str = "jobs%2Fhttp%3A%2F%2Fa%2Fb%20c";

fn start(api: &str) -> Node {
    let mut node = Node::prepare(&[], &[], "");
    let api = format!(
        "api: {{ listen: '{}', token: {TOKEN}, {api} }}",
        node.address
    );
    node.replace_config(&(api + TARGETS));
    node.spawn();
    node
}

fn call(method: &str, url: &str) -> Response<Body> {
    let config = Agent::config_builder()
        .http_status_as_error(false)
        .proxy(None);
    let agent: Agent = config
        .timeout_global(Some(Duration::from_secs(20)))
        .build()
        .into();
    let request = ureq::http::Request::builder().method(method).uri(url);
    let request = request.header("Authorization", format!("Bearer {TOKEN}"));
    agent
        .run(request.body("").expect("a request"))
        .expect("a response")
}

/// The links of the page at `url`, resolved as a browser does.
fn links(url: &str) -> Vec<String> {
    let mut response = call("GET", url);
    assert_eq!(response.status(), 200, "{url}");
    let page = response.body_mut().read_to_string().expect("text");
    let origin = &url[..url[7..].find('/').expect("a path") + 7];
    let folder = &url[..url.rfind('/').expect("a path")];
    let values = page
        .split(" href=\"")
        .skip(1)
        .chain(page.split(" src=\"").skip(1));
    let values = values.filter_map(|rest| Some(rest.split_once('"')?.0.replace("&amp;", "&")));
    let resolved = values.filter_map(|link| match link.strip_prefix("./") {
        Some(rest) => Some(format!("{folder}/{rest}")),
        None => link.starts_with('/').then(|| format!("{origin}{link}")),
    });
    resolved.collect()
}

fn assert_links_open(url: &str) {
    let links = links(url);
    assert!(links.len() > 3, "{url}: {links:?}");
    for link in links {
        assert_eq!(call("GET", &link).status(), 200, "{link} on {url}");
    }
}

#[test]
fn everything_works_behind_nginx_whether_or_not_it_rewrites_the_path() {
    // With a path in `proxy_pass`, nginx strips the prefix, decodes `%2F` and merges slashes.
    for (prefix, upstream_path) in [("", ""), ("", "/"), ("/up", ""), ("/up", "/")] {
        let address = free_address();
        let base = format!("http://{address}{prefix}");
        let node = start(&format!("url: '{base}'"));
        node.wait_ready();
        let location = format!(
            "location {prefix}/ {{ proxy_pass http://{}{upstream_path}; }}",
            node.address
        );
        let Some(_nginx) = Nginx::start(node.directory.path(), address, &location) else {
            return;
        };
        for page in ["/", &format!("/targets/{NAME}"), "/status", "/status/"] {
            assert_links_open(&format!("{base}{page}"));
        }
        let mut names = Vec::new();
        for link in links(&format!("{base}/")) {
            if link.contains("/targets/") && !link.ends_with("/new") {
                let url = link.replace("/targets/", "/v1/targets/") + "/explain";
                let text = call("GET", &url).body_mut().read_to_string();
                let explained: serde_json::Value =
                    serde_json::from_str(&text.expect("text")).expect("JSON");
                names.extend(explained["target"]["name"].as_str().map(str::to_owned));
            }
        }
        for name in ["/var", "shop/api", "shop/api/"] {
            assert!(names.iter().any(|it| it == name), "{name} in {names:?}");
        }
        assert_eq!(call("POST", &format!("{base}/v1/push/var")).status(), 404);
        for route in ["", "/history", "/badge.svg"] {
            let url = format!("{base}/v1/targets/{NAME}{route}");
            assert_eq!(call("GET", &url).status(), 200, "{url}");
        }
        let pushed = call("POST", &format!("{base}/v1/push/{NAME}"));
        assert!(pushed.status().is_success());
        let events = call("GET", &format!("{base}/v1/events")).into_body();
        let first = BufReader::new(events.into_reader()).lines().next();
        let first = first.expect("a line").expect("it is not buffered");
        assert!(first.starts_with("retry:"));
    }
}

#[test]
fn the_public_listener_serves_only_the_public_page() {
    for url in ["", "/up", "/status", "/v1"] {
        let public = free_address();
        let node = start(&format!(
            "public_listen: '{public}', url: 'http://ops.example{url}'"
        ));
        node.wait_ready();
        for page in ["/", "/status", "/acme/status", "/acme/status/"] {
            assert_links_open(&format!("http://{public}{page}"));
        }
        assert_eq!(call("GET", &format!("http://{public}/acme")).status(), 200);
        let mut feed = call("GET", &format!("http://{public}/status/feed.atom"));
        let feed = feed.body_mut().read_to_string().expect("text");
        assert!(feed.contains("\"https://status.example/acme/status\"") && !feed.contains("ops."));
        for prefix in ["", "/status", "/acme/status"] {
            let badge = format!("http://{public}{prefix}/v1/targets/{NAME}/badge.svg");
            assert_eq!(call("GET", &badge).status(), 200, "{badge}");
        }
        let stripped = format!("http://{public}/feed.atom");
        assert_eq!(call("GET", &stripped).status(), 200);

        let request = ureq::get(node.url("/acme/status/x")).header("Accept", "text/html");
        let request = request.config().http_status_as_error(false).build();
        let mut body = request.call().unwrap().into_body();
        let refusal = body.read_to_string().unwrap();
        assert!(!refusal.contains("<html"), "the web UI responds");

        let is_public = |path: &&str| path.starts_with("/status") || *path == "/";
        for path in web::paths().into_iter().filter(|it| !is_public(it)) {
            let path = path.replace("{name}", "secret").replace("{file}", "secret");
            for prefix in ["", "/acme", "/status", "/status/..", url] {
                for method in ["GET", "POST"] {
                    let status = call(method, &format!("http://{public}{prefix}{path}")).status();
                    assert_eq!(status, 404, "{method} {prefix}{path}");
                }
            }
        }
    }
}

#[test]
fn the_health_check_needs_neither_a_token_nor_a_trusted_certificate() {
    let path = TempFile::new(Identity::self_signed("a.example").bundle());
    let mut node = start(&format!(
        "read: tokens, tls: {{ cert_file: '{path}', key_file: '{path}' }}"
    ));
    let api = node.address.to_string();
    let health = || roundsman(&["health", "--api", &api]).code;
    node.wait("the node is healthy", || health() == 0);
    node.cli(&["status"])
        .assert_error(1, "starts with https://");
    node.kill();
    assert_eq!(health(), 1);
}

#[test]
fn a_config_warning_is_logged_and_shown_and_fails_strict_validation() {
    let node = Node::start("targets: [{ name: a, push: 1h, timeout: 5s }]");
    let page = node.text("/");
    assert!(page.contains("does not delay") && node.log().contains("does not delay"));
    let path = node.config();
    let status = |flags: &[&str]| node.cli(&[&["validate", &path], flags].concat()).code;
    assert_eq!([status(&[]), status(&["--strict"])], [0, 2]);
    node.write_config("targets: [{ name: a, push: 1h }]");
    assert_eq!(status(&["--strict"]), 0);
}
