//! A node behind real nginx, on its public listener, and under the container's health check.

use std::io::{BufRead, BufReader};

use testkit::fixtures::{Identity, TempFile};
use testkit::{Nginx, free_address};

use crate::support::client::{Client, TOKEN, request};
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
    node.write_api_config(&format!("token: {TOKEN}, {api}"), TARGETS);
    node.spawn();
    node
}

/// The links of the page at `path`, resolved as a browser does.
fn links(site: &Client, path: &str) -> Vec<String> {
    let page = site.text(path);
    let folder = &path[..path.rfind('/').expect("a path")];
    let values = page
        .split(" href=\"")
        .skip(1)
        .chain(page.split(" src=\"").skip(1));
    let values = values.filter_map(|rest| Some(rest.split_once('"')?.0.replace("&amp;", "&")));
    let resolved = values.filter_map(|link| match link.strip_prefix("./") {
        Some(rest) => Some(format!("{folder}/{rest}")),
        None => link.starts_with('/').then(|| link.clone()),
    });
    resolved.collect()
}

fn assert_links_open(site: &Client, path: &str) {
    let links = links(site, path);
    assert!(links.len() > 3, "{path}: {links:?}");
    for link in links {
        assert_eq!(site.send("GET", &link, "").status, 200, "{link} on {path}");
    }
}

#[test]
fn everything_works_behind_nginx_whether_or_not_it_rewrites_the_path() {
    // With a path in `proxy_pass`, nginx strips the prefix, decodes `%2F` and merges slashes.
    for (prefix, upstream_path) in [("", ""), ("", "/"), ("/up", ""), ("/up", "/")] {
        let address = free_address();
        let (site, base) = (Client::at(address), format!("http://{address}{prefix}"));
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
            assert_links_open(&site, &format!("{prefix}{page}"));
        }
        let mut names = Vec::new();
        for link in links(&site, &format!("{prefix}/")) {
            if link.contains("/targets/") && !link.ends_with("/new") {
                let explained = site.get(&(link.replace("/targets/", "/v1/targets/") + "/explain"));
                names.extend(explained["target"]["name"].as_str().map(str::to_owned));
            }
        }
        for name in ["/var", "shop/api", "shop/api/"] {
            assert!(names.iter().any(|it| it == name), "{name} in {names:?}");
        }
        assert_eq!(site.post(&format!("{prefix}/v1/push/var")), Some(404));
        for route in ["", "/history", "/badge.svg"] {
            let path = format!("{prefix}/v1/targets/{NAME}{route}");
            assert_eq!(site.send("GET", &path, "").status, 200, "{path}");
        }
        let pushed = site.post(&format!("{prefix}/v1/push/{NAME}"));
        assert!(matches!(pushed, Some(200..300)), "{pushed:?}");
        let events = site.stream(&format!("{prefix}/v1/events"));
        let first = BufReader::new(events).lines().next();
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
        let site = Client::at(public);
        let status = |method: &str, path: &str| site.send(method, path, "").status;
        for page in ["/", "/status", "/acme/status", "/acme/status/"] {
            assert_links_open(&site, page);
        }
        assert_eq!(status("GET", "/acme"), 200);
        let feed = site.text("/status/feed.atom");
        assert!(feed.contains("\"https://status.example/acme/status\"") && !feed.contains("ops."));
        for prefix in ["", "/status", "/acme/status"] {
            let badge = format!("{prefix}/v1/targets/{NAME}/badge.svg");
            assert_eq!(status("GET", &badge), 200, "{badge}");
        }
        assert_eq!(status("GET", "/feed.atom"), 200);

        let headers = [("Accept", "text/html")];
        let refusal = request("GET", &node.url("/acme/status/x"), &headers, "").text;
        assert!(!refusal.contains("<html"), "the web UI responds");

        let is_public = |path: &&str| path.starts_with("/status") || *path == "/";
        for path in web::paths().into_iter().filter(|it| !is_public(it)) {
            let path = path.replace("{name}", "secret").replace("{file}", "secret");
            for prefix in ["", "/acme", "/status", "/status/..", url] {
                for method in ["GET", "POST"] {
                    let status = status(method, &format!("{prefix}{path}"));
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
