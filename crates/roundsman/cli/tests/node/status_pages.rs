//! Named status pages on real nodes: what each reveals, and its password.

mod changes;

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;

use crate::cluster::Cluster;
use crate::support::client::TOKEN;
use crate::support::node::{IN_OWN_DIRECTORY, Node};

/// The whole response, so that a search covers the headers too.
struct Reply(String);

impl Reply {
    fn status(&self) -> u16 {
        self.0[9..12].parse().expect("a status")
    }

    fn header(&self, name: &str) -> &str {
        let start = format!("{name}: ");
        let mut lines = self.0.lines().take_while(|it| !it.is_empty());
        lines
            .find_map(|it| it.strip_prefix(&start))
            .unwrap_or_default()
    }

    fn body(&self) -> &str {
        self.0.split_once("\r\n\r\n").expect("a head").1
    }
}

fn send(address: SocketAddr, (host, line): (&str, &str), header: &str, body: &str) -> Reply {
    let mut stream = TcpStream::connect(address).expect("the node listens");
    let head = format!(
        "Host: {host}\r\nConnection: close\r\nContent-Length: {}",
        body.len()
    );
    let head = [&*head, header].join("\r\n");
    let request = format!("{line} HTTP/1.1\r\n{}\r\n\r\n{body}", head.trim_end());
    stream.write_all(request.as_bytes()).expect("a request");
    let mut text = String::new();
    stream.read_to_string(&mut text).expect("a response");
    Reply(text)
}

fn get(node: &Node, path: &str, header: &str) -> Reply {
    send(node.address, ("node", &format!("GET {path}")), header, "")
}

/// Everything that belongs to a page has the page's word in it.
const WORDS: [&str; 3] = ["apple", "birch", "cedar"];

fn three_pages(public: SocketAddr) -> Node {
    let [apple, birch, cedar] = WORDS.map(|word| {
        let logo = STANDARD.encode(format!("GIF89a {word}-logo"));
        format!("title: {word}-title, logo: 'data:image/gif;base64,{logo}'")
    });
    let api = format!("public_listen: '{public}', token: {TOKEN}, url: 'http://ops.example/up'");
    let config = format!(
        "status_page: {{ {cedar} }}
status_pages:
  - {{ name: a, {apple}, match: {{ team: [a, z] }}, host: a.example }}
  - {{ name: b, {birch}, targets: [{{ target: internal-1, name: birch/service }}], path: /for/b, host: b.example }}
maintenance:
  - {{ name: all, cron: '0 3 * * *', for: 1m, text: for-everyone }}
  - {{ name: a, cron: '0 4 * * *', for: 1m, text: apple-window, match: {{ team: a }} }}
  - {{ name: b, cron: '0 5 * * *', for: 1m, text: birch-window, match: {{ team: b }} }}
  - {{ name: c, cron: '0 6 * * *', for: 1m, text: cedar-window, match: {{ team: c }} }}
targets:
  - {{ name: apple/service, push: 1h, labels: {{ team: a }} }}
  - {{ name: internal-1, push: 1h, labels: {{ team: b }} }}
  - {{ name: internal-2, push: 1h, labels: {{ team: c, status_page: cedar/service }} }}
  - {{ name: internal-3, push: 1h, labels: {{ owner: a }} }}"
    );
    let node = Node::start_with_api(&api, &config);
    let post = |title: &str, options: &str| {
        let command = ["notice", "post", title, "--text", "text"].into_iter();
        node.cli(&Vec::from_iter(command.chain(options.split_whitespace())))
            .success();
    };
    post("apple-notice", "--page a");
    post("birch-notice", "--page b --service birch/service");
    post("cedar-notice", "");
    let services = WORDS
        .map(|word| format!("--service {word}/service"))
        .join(" ");
    post(
        "shared-notice",
        &format!("--page a --page b --page default {services}"),
    );
    node
}

/// Requests every file of a page, and checks that they show all of its own things and no others.
fn assert_isolated(address: SocketAddr, (host, base): (&str, &str), word: &str) {
    let get = |file: &str| send(address, (host, &format!("GET {base}{file}")), "", "");
    let badge = |name: &str| format!("/services/{name}/badge.svg");
    let (own, affected) = (
        format!("{word}/service"),
        format!("Affects {word}/service<"),
    );
    let [title, window, notice, logo] =
        ["title", "window", "notice", "logo"].map(|it| format!("{word}-{it}"));
    let page = [
        &*title,
        &window,
        &notice,
        &affected,
        "shared-notice",
        "for-everyone",
    ];
    for (file, expected) in [
        (if base.is_empty() { "/?a" } else { "" }, &page[..]),
        ("/", &page),
        ("/feed.atom", &[&*title, &notice, &own, "shared-notice"]),
        ("/logo", &[&*logo]),
        (&badge(&own), &[&*own]),
        (
            &(badge(&own.replace('/', "%2F")) + "?show=uptime"),
            &[&*own],
        ),
    ] {
        let Reply(text) = get(file);
        for expected in expected {
            assert!(
                text.contains(expected),
                "no {expected} at {host}{base}{file}: {text}"
            );
        }
        for other in WORDS
            .into_iter()
            .filter(|it| *it != word)
            .chain(["internal"])
        {
            assert!(
                !text.contains(other),
                "{other} at {host}{base}{file}: {text}"
            );
        }
    }
    let unknown = get(&badge("nothing"));
    let others = WORDS.map(|it| format!("{it}%2Fservice"));
    let others = others
        .iter()
        .filter(|it| !it.starts_with(word))
        .map(String::as_str);
    for name in others.chain(["internal-1", "internal-2", "internal-3"]) {
        let reply = get(&badge(name));
        assert_eq!(
            (reply.status(), reply.body()),
            (404, unknown.body()),
            "{name}"
        );
    }
}

#[test]
fn no_file_of_a_page_reveals_anything_of_another() {
    let public = testkit::free_address();
    let node = three_pages(public);
    for address in [node.address, public] {
        for (place, word) in [
            (("node", "/status/a"), "apple"),
            (("node", "/up/for/b"), "birch"),
            (("node", "/for/b"), "birch"),
            (("node", "/status"), "cedar"),
            (("A.Example.:8443", ""), "apple"),
            (("b.example", ""), "birch"),
        ] {
            assert_isolated(address, place, word);
        }
        let token = format!("Authorization: Bearer {TOKEN}\r\nAccept: text/html");
        let others = [
            "/for/b",
            "/for/b/feed.atom",
            "/status/services/cedar%2Fservice/badge.svg",
        ];
        for path in web::paths()
            .into_iter()
            .chain(others)
            .filter(|it| *it != "/")
        {
            for start in ["GET ", "POST ", "GET /up", "GET /status/a/.."] {
                let line = format!(
                    "{start}{}",
                    path.replace("{name}", "internal-2").replace("{file}", "a")
                );
                let reply = send(address, ("a.example", &line), &token, "");
                assert!(
                    reply.status() == 404 && !reply.0.contains("<html"),
                    "{line}"
                );
            }
        }
    }
    for (target, status) in [
        ("internal-1", 404),
        ("apple%2Fservice", 404),
        ("internal-2", 200),
    ] {
        let line = format!("GET /v1/targets/{target}/badge.svg");
        assert_eq!(send(public, ("node", &line), "", "").status(), status);
    }
    assert!(
        get(&node, "/for/b/feed.atom", "")
            .0
            .contains("\"https://b.example/feed.atom\"")
    );

    let id = node.get("/v1/notices")["items"][0]["id"].clone();
    let updates = format!("/v1/notices/{}/updates", id.as_str().unwrap());
    for (path, body) in [
        (
            "/v1/notices",
            json!({ "title": "a", "text": "b", "pages": ["c"] }),
        ),
        (
            "/v1/notices",
            json!({ "title": "a", "text": "b", "pages": [] }),
        ),
        (
            "/v1/notices",
            json!({ "title": "a", "text": "b", "services": ["apple/service"] }),
        ),
        (&updates, json!({ "text": "b", "pages": ["a"] })),
    ] {
        assert_eq!(node.post_json(path, &body).unwrap().status, 422, "{body}");
    }
}

/// Waits until the node accepts the page.
fn store(node: &Node, page: &str, body: &str) {
    let path = format!("/v1/status-pages/{page}");
    node.wait("the page is stored", || {
        node.send("PUT", &path, body).status < 300
    });
}

fn enter(node: &Node, page: &str, password: &str) -> Reply {
    let (line, body) = (
        format!("POST /status/{page}/"),
        format!("password={password}"),
    );
    send(node.address, ("node", &line), "", &body)
}

fn cookie(reply: &Reply) -> String {
    assert_eq!(reply.status(), 303, "{}", reply.0);
    format!(
        "Cookie: {}",
        reply
            .header("set-cookie")
            .split(';')
            .next()
            .expect("a value")
    )
}

fn basic(password: &str) -> String {
    format!(
        "Authorization: Basic {}",
        STANDARD.encode(format!("anyone:{password}"))
    )
}

#[test]
fn a_cookie_opens_one_page_on_every_node_until_the_password_changes() {
    let cluster = Cluster::converged(2, "targets: [{ name: shop, push: 1h }]");
    let [first, second] = [&cluster.nodes[0], &cluster.nodes[1]];
    let put = |page: &str, password: &str| {
        let body = json!({ "title": "Acme", "targets": ["shop"], "password": password });
        store(first, page, &body.to_string());
    };
    put("a", "s3cret");
    put("b", "s3cret");
    cluster.wait_all("the pages exist", |it| {
        get(it, "/status/b", "").status() == 401
    });
    let notice = json!({ "title": "shop fails", "text": "a", "pages": ["a"] });
    assert_eq!(first.post_json("/v1/notices", &notice).unwrap().status, 201);
    let entered = enter(first, "a", "s3cret");
    assert!(entered.header("set-cookie").contains("; HttpOnly"));
    let own = cookie(&entered);
    second.wait("the cookie works", || {
        get(second, "/status/a", &own).0.contains("shop fails")
    });
    for file in ["", "/", "/feed.atom", "/services/shop/badge.svg"] {
        let path = format!("/status/a{file}");
        let (closed, open) = (get(second, &path, ""), get(second, &path, &own));
        assert!(
            closed.status() == 401 && !closed.0.contains("shop"),
            "{}",
            closed.0
        );
        assert_eq!(open.status(), 200, "{path}");
        assert_eq!(open.header("cache-control"), "private, no-store");
        assert_eq!(open.header("x-robots-tag"), "noindex");
        let is_for_programs = file.len() > 1;
        assert_eq!(
            get(second, &path, &basic("s3cret")).status() == 200,
            is_for_programs
        );
        assert_eq!(
            closed.header("www-authenticate").starts_with("Basic"),
            is_for_programs
        );
    }
    assert_eq!(
        get(second, "/status/a/services/none/badge.svg", "").status(),
        401
    );
    assert_eq!(
        get(second, "/status/b", &own.replace("page_a", "page_b")).status(),
        401
    );
    assert_eq!(
        get(second, "/status/a", &own.replacen("=1", "=2", 1)).status(),
        401
    );

    // The form and Basic share the limit.
    assert_eq!(enter(second, "a", "wrong").status(), 401);
    let guess = || get(second, "/status/a/feed.atom", &basic("wrong")).status();
    assert!((0..200).any(|_| guess() == 429));
    assert!((0..5).any(|_| enter(second, "a", "wrong").status() == 429));
    assert_eq!(get(second, "/status/a", &own).status(), 200);
    assert_eq!(enter(second, "b", "s3cret").status(), 303);

    let id = &second.get("/v1/notices")["items"][0]["id"];
    let id = id.as_str().unwrap();
    second
        .cli(&["notice", "update", id, "--text", "Nearly fixed"])
        .success();
    let shows = |text: &str| get(first, "/status/a", &own).0.contains(text);
    first.wait("the update arrives", || shows("Nearly fixed"));
    assert!(!first.text("/status").contains("shop fails"));
    second.cli(&["notice", "delete", id]).success();
    first.wait("the notice is gone", || !shows("shop fails"));

    put("a", "another");
    cluster.wait_all("the cookie has ended", |it| {
        get(it, "/status/a", &own).status() == 401
    });
}

#[test]
fn a_node_that_lacks_the_password_refuses_the_page() {
    let cluster = Cluster::converged(2, "targets: [{ name: shop, push: 1h }]");
    let [first, second] = [&cluster.nodes[0], &cluster.nodes[1]];
    let config = |password: &str| {
        format!(
            "status_pages: [{{ name: a, targets: [shop], host: a.example, password: {password} }}]"
        )
    };
    assert!(first.reload(&config("s3cret")).contains("+ status_pages"));
    second.wait("the page is refused", || {
        get(second, "/status/a", "").status() == 503
    });
    assert_eq!(enter(second, "a", "s3cret").status(), 503);
    for (line, status) in [
        ("GET /", 503),
        ("GET /feed.atom", 503),
        ("GET /v1/targets", 404),
    ] {
        assert_eq!(
            send(second.address, ("a.example", line), "", "").status(),
            status
        );
    }
    let own = cookie(&enter(first, "a", "s3cret"));

    let changed = first.write(
        "changed.yaml",
        first.read_config().replace("s3cret", "s3cret-2"),
    );
    let diff = first.cli(&["diff", &changed]).out;
    assert!(
        diff.contains("password") && !diff.contains("s3cret"),
        "{diff}"
    );
    let backup = second.backup();
    assert!(!String::from_utf8_lossy(&std::fs::read(backup).unwrap()).contains("s3cret"));
    for path in ["/v1/status-pages", "/v1/config", "/page?name=a"] {
        assert!(!first.text(path).contains("s3cret"), "{path}");
    }

    second.reload(&config("s3cret"));
    second.wait("the cookie works", || {
        get(second, "/status/a", &own).status() == 200
    });
}

#[test]
fn a_restarted_node_never_serves_a_page_that_has_got_a_password() {
    let config = |keys: &str| format!("status_pages: [{{ name: file, {keys} }}]");
    let mut cluster = Cluster::converged(2, &config("title: A"));
    store(&cluster.nodes[0], "api", "{}");
    let paths = ["/status/api", "/status/file"];
    let all_are = |node: &Node, status| paths.iter().all(|it| node.status(it) == Some(status));
    cluster.wait_all("the pages are open", |it| all_are(it, 200));

    cluster.nodes[1].kill();
    store(&cluster.nodes[0], "api", r#"{ "password": "s3cret" }"#);
    cluster.nodes[1].write_config(&config("title: A, password: s3cret"));
    cluster.nodes[1].spawn();
    let [first, second] = [&cluster.nodes[0], &cluster.nodes[1]];
    second.wait("the pages ask for the password", || {
        for path in paths {
            assert_ne!(second.status(path), Some(200), "{path}");
        }
        all_are(second, 401)
    });
    assert_eq!(enter(second, "file", "s3cret").status(), 303);

    // A reload that removes the password applies to the nodes whose files still have it.
    first.reload(&config("title: A, password: s3cret"));
    first.reload(&config("title: B"));
    cluster.wait_all("the page is open", |it| it.status(paths[1]) == Some(200));
}

#[test]
fn the_first_visitor_can_enter_while_the_disk_is_full() {
    let config = "status_pages: [{ name: a, password: s3cret }]";
    let mut node = Node::start_under(IN_OWN_DIRECTORY, config);
    let write = |node: &Node| node.put("job", r#"{ "push": "1h" }"#).status;
    node.limit_file_size("1");
    node.wait("the disk fails", || {
        let notice = json!({ "title": "a", "text": "b" });
        node.post_json("/v1/notices", &notice).unwrap().status == 503
    });
    let own = cookie(&enter(&node, "a", "s3cret"));
    assert_eq!(get(&node, "/status/a", &own).status(), 200);

    node.limit_file_size("unlimited");
    node.wait("the disk works", || write(&node) < 300);
    cookie(&enter(&node, "a", "s3cret"));
    node.kill_and_restart();
    assert_eq!(get(&node, "/status/a", &own).status(), 200);
}

#[test]
fn an_empty_label_value_cannot_publish_the_targets_without_the_label() {
    let node = Node::start("targets: [{ name: internal, push: 1h }]");
    for value in [json!(""), json!(["acme", ""])] {
        let body = json!({ "match": { "customer": value } }).to_string();
        assert_eq!(node.send("PUT", "/v1/status-pages/a", &body).status, 422);
    }
}

#[test]
fn badges_ignore_cache_busting_parameters_but_not_invalid_options() {
    let closed = testkit::free_address();
    let node = Node::start(&format!(
        "targets: [{{ name: shop, tcp: '{closed}', labels: {{ status_page: Shop }} }}]"
    ));
    for (path, invalid) in [
        ("/v1/targets/shop", "show=price"),
        ("/status", "show=uptime"),
        ("/status/services/Shop", "over=7d"),
    ] {
        let badge = format!("{path}/badge.svg?v=1&v=2&label=Store&_=3&1767225600");
        node.wait_shows(&badge, "Store: ");
        assert_eq!(node.status(&format!("{badge}&{invalid}")), Some(400));
    }
}
