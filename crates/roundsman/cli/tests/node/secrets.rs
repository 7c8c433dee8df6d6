//! Plants a distinct marker in every field that can hold a secret, and searches every output.
//!
//! In the templates, `<L>` is a literal marker, `<V>` a variable, `<F>` a file and `<X>` a marker in
//! hexadecimal. A line with `<S>` is used twice, with `<L>` and with `<V>`. All servers and plugins
//! echo the secrets that they receive.

use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use testkit::fixtures::{Identity, serve, serve_udp};
use testkit::free_address;

use crate::support::client::TOKEN;
use crate::support::node::Node;
use crate::support::process::roundsman_with;

/// Part of every marker. It has no digits, so it does not look like a generated token.
const STEM: &str = "zqxwkvjqz";

const TARGETS: &str = r#"http: { url: "http://<S>:<S>@ECHO/", QUOTE }
http: { url: "http://ECHO/?token=<S>&appid=<S>#<S>", QUOTE }
http: { url: "http://ECHO/?<S>", QUOTE }
http: { url: "http://ECHO/<V>", QUOTE }
http: { url: "http://ECHO/loop/<V>?key=<S>" }
http: { url: "http://ECHO/?x=${UNSET:-<L>}", QUOTE }
http: { url: "http://ECHO/", headers: { X-Acme: "<S>", Cookie: "a=<S>" }, QUOTE }
http: { url: "http://ECHO/", headers: { X-Acme: { file: <F> } }, QUOTE }
http: { url: "http://ECHO/", auth: { basic: { username: "<S>", password: "<S>" } }, QUOTE }
http: { url: "http://ECHO/", auth: { basic: { username: bob, password_file: <F> } }, QUOTE }
http: { url: "http://ECHO/", auth: { bearer: { token: "<S>" } }, QUOTE }
http: { url: "http://ECHO/", auth: { bearer: { token_file: <F> } }, QUOTE }
http: { url: "http://ECHO/", method: POST, body: "user=bob&pwd=<S>", QUOTE }
http: { url: "http://ECHO/", method: POST, body: "<S>", QUOTE }
http: { url: "http://ECHO/", expect: { body: { matches: "<V>" } } }
http: { url: "https://ECHO/", proxy: "http://bob:<S>@ECHO" }
http: { url: "http://ECHO/", proxy: "socks5://bob:<S>@ECHO" }
tcp: { address: "ECHO", dialogue: [{ send: "a LOGIN bob <S>\r\n" }, { expect: "^<V>" }] }
tcp: { address: "ECHO", dialogue: [{ send_hex: "<X>" }, { expect: never }] }
udp: { address: "DATAGRAMS", dialogue: [{ send: "<S>" }, { expect: never }] }
tls: { address: "ECHO", cert_file: DIR/client.pem, key_file: DIR/client.pem }
grpc: { address: "ECHO", service: "<V>" }
dns: { name: a.test, server: "DATAGRAMS", type: TXT, expect: { records: ["<V>"] } }
exec: "sh DIR/plugin --password=<S> -p<S>"
exec: [sh, DIR/plugin, -C, "<S>", "<V>"]
exec: ["false", "<S>"]
exec: "DB_PASSWORD=<S> sh DIR/plugin"
exec: ["/missing/plugin --token <S>", x]
push: { every: 1h, token: "<S>" }
push: { every: 1h, token_file: <F> }"#;

const SINKS: &str = r#"webhook: { url: "http://bob:<S>@ECHO/refuse/<S>?k=<S>", headers: { X-Acme: "<S>" } }
webhook: { url: "http://ECHO/refuse", body: { api_key: "<S>" } }
webhook: "https://ECHO/refuse", proxy: "http://bob:<S>@ECHO"
alertmanager: "http://bob:<S>@ECHO/refuse"
slack: "http://ECHO/refuse/<S>"
discord: "http://ECHO/refuse/<L>"
teams: "http://ECHO/refuse?sig=<L>"
ntfy: { url: "http://ECHO/refuse", topic: "<L>", token: "<V>" }
gotify: { url: "http://ECHO/refuse", token_file: <F> }
pushover: { url: "http://ECHO/refuse", token: "<V>", user: "<L>" }
telegram: { url: "http://ECHO/refuse", token: "<L>", chat: "1" }
pagerduty: { url: "http://ECHO/refuse", key_file: <F> }
apprise: { url: "http://ECHO/refuse", urls: ["pbul://<L>", "json://bob:<V>@a.test"] }
mail: { server: "ECHO", tls: tls, user: bob, password: "<S>", from: a@a.test, to: b@a.test }
exec: [sh, DIR/plugin, --token, "<S>"]
alive: { url: "http://ECHO/refuse/<L>" }"#;

const SOURCES: &str = r#"probe: http, file_sd: { files: [DIR/list.json] }
probe: http, file_sd: { files: [DIR/invalid.json] }
probe: { http: { headers: { X-Acme: "<S>" }, QUOTE } }, http_sd: { url: "http://bob:<S>@ECHO/list?k=<S>" }
probe: tcp, http_sd: { url: "http://ECHO/", headers: { X-Acme: "<S>" }, auth: { bearer: { token_file: <F> } } }"#;

const MODULES: &str = r#"modules:
  basic: { prober: http, http: { headers: { X-Acme: <L> }, body: <L>, basic_auth: { username: bob, password: <L> } } }
  bearer: { prober: http, http: { bearer_token_file: <F> } }
  proxy: { prober: http, http: { proxy_url: "http://bob:<L>@ECHO", proxy_connect_header: { X-Acme: [<L>] } } }
  oauth: { prober: http, http: { oauth2: { client_id: a, client_secret: <L>, token_url: "http://ECHO/?k=<L>", endpoint_params: { a: <L> } } } }
  tcp: { prober: tcp, tcp: { query_response: [{ send: "AUTH <L>" }, { expect: never }] } }"#;

const INVALID_TARGETS: &str = r#"http: "htp://bob:<S>@ECHO/?token=<S>"
http: { "http://bob:<L>@ECHO/" }
http: { url: "http://ECHO/", proxy: "ftp://bob:<S>@ECHO" }
http: { url: "http://ECHO/", headers: { Authorization:Bearer <L>, X-Acme: "<S>\n" } }
http: { url: "http://ECHO/", auth: { bearer: { token:<L> } } }
http: { url: "http://ECHO/", auth: { basic: { username: bob, password: a,<L> } } }
http: { url: "http://ECHO/", expect: { body: { matches: "(<V>" } } }
tcp: "redis://bob:<S>@ECHO"
icmp: "bob:<S>@ECHO"
push: { every: 1h, token: "<S>\n" }"#;

const INVALID_SINKS: &str = r#"slack: "htps://ECHO/<S>"
slack: "ECHO/<S>"
webhook: { url: "http://ECHO/", headers: { X-Acme: "<S>\n" } }
webhook: "http://ECHO/", proxy: "ftp://bob:<S>@ECHO"
mail: { server: "smtp://bob:<S>@ECHO", from: a@a.test, to: b@a.test }"#;

/// Fills in templates.
struct Markers {
    directory: tempfile::TempDir,
    places: Vec<(&'static str, String)>,
    variables: Vec<(String, String)>,
    count: usize,
}

impl Markers {
    fn fill(&mut self, template: &str) -> String {
        let mut text = template.to_owned();
        for (name, value) in &self.places {
            text = text.replace(name, value);
        }
        while let Some(at) = text.find('<') {
            self.count += 1;
            let id: String = format!("{:03}", self.count)
                .bytes()
                .map(|digit| char::from(digit - b'0' + b'a'))
                .collect();
            let marker = format!("{id}{STEM}");
            let value = match &text[at..at + 3] {
                "<V>" => {
                    self.variables.push((format!("V_{id}"), marker));
                    format!("${{V_{id}}}")
                }
                "<F>" => self.file(&id, &marker),
                "<X>" => hex(&marker, ""),
                _ => marker,
            };
            text.replace_range(at..at + 3, &value);
        }
        text
    }

    fn file(&mut self, name: &str, template: &str) -> String {
        let path = self.directory.path().join(name);
        fs::write(&path, self.fill(template)).expect("a writable directory");
        path.display().to_string()
    }

    /// A YAML list section, and the names of its items.
    fn section(&mut self, key: &str, lines: &str) -> (String, Vec<String>) {
        let mut lines: Vec<String> = lines
            .lines()
            .flat_map(|line| ["<L>", "<V>"].map(|form| line.replace("<S>", form)))
            .collect();
        lines.dedup();
        let names: Vec<String> = (0..lines.len()).map(|n| format!("{key}{n}")).collect();
        let items: String = names
            .iter()
            .zip(&lines)
            .map(|(name, line)| format!("- {{ name: {name}, {line} }}\n"))
            .collect();
        (format!("{key}:\n{}", self.fill(&items)), names)
    }
}

fn hex(text: &str, separator: &str) -> String {
    let pairs: Vec<String> = text.bytes().map(|byte| format!("{byte:02x}")).collect();
    pairs.join(separator)
}

/// A secret as plain text, hexadecimal, percent-encoding, a byte list, and base64 at any offset.
fn forms(secret: &str) -> Vec<String> {
    let bytes = format!("{:?}", secret.as_bytes()).replace(['[', ']'], "");
    let mut forms = vec![secret.to_owned(), secret.to_uppercase(), bytes];
    forms.extend(["", " ", "%"].map(|separator| hex(secret, separator)));
    forms.extend((0..3).map(|at| BASE64_STANDARD.encode(&secret[at..at + 6])));
    forms
}

/// Responds with the words of the request that contain a marker. Records posts to `/notify`.
fn echo(mut stream: &TcpStream, notifications: &Mutex<String>) {
    let address = stream.local_addr().expect("it is connected");
    let mut request = vec![0];
    let _ = stream.read_exact(&mut request);
    let _ = stream.set_read_timeout(Some(Duration::from_millis(20)));
    let _ = stream.read_to_end(&mut request);
    let request = String::from_utf8_lossy(&request);
    let forms = forms(STEM);
    let words = request
        .split([' ', '\r', '\n', '"'])
        .filter(|word| forms.iter().any(|form| word.contains(form)));
    let quoted = format!("echoed {}", words.collect::<Vec<_>>().join(" "));
    let http = |status: &str, body: &str| {
        format!(
            "HTTP/1.1 {status}\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        )
    };
    let path = request.split(' ').nth(1).unwrap_or_default();
    let response = match path.split(['/', '?']).nth(1) {
        _ if !request.contains(" HTTP/1.1") => format!("{quoted}\r\n"),
        Some("raw") => quoted,
        None | Some("refuse") => http(&format!("403 {quoted}"), &quoted),
        Some("loop") => http(&format!("302 Found\r\nLocation: {path}"), ""),
        Some("list") => http("200 OK", &format!(r#"[{{"targets":["{address}"]}}]"#)),
        Some("notify") => {
            notifications.lock().expect("no panic").push_str(&request);
            http("200 OK", "")
        }
        Some(_) => http("200 OK", &format!("{quoted:?}")),
    };
    let _ = stream.write_all(response.as_bytes());
}

fn start_servers(notifications: Arc<Mutex<String>>) -> (SocketAddr, SocketAddr) {
    let tcp = serve(move |stream| echo(&stream, &notifications));
    (tcp, serve_udp("127.0.0.1:0", |bytes| Some(bytes.to_vec())))
}

/// The raw response, with its headers. An event stream is read until it pauses.
fn request(node: &Node, method: &str, path: &str, body: &str) -> String {
    let mut response = vec![0];
    let _ = TcpStream::connect(node.address).and_then(|mut stream| {
        let (host, length) = (node.address, body.len());
        let text = format!("{method} {path} HTTP/1.0\r\nHost: {host}\r\nAuthorization: Bearer {TOKEN}\r\nContent-Length: {length}\r\n\r\n{body}");
        stream.write_all(text.as_bytes())?;
        stream.read_exact(&mut response)?;
        stream.set_read_timeout((path == "/v1/events").then_some(Duration::from_millis(200)))?;
        stream.read_to_end(&mut response)
    });
    String::from_utf8_lossy(&response).into_owned()
}

#[test]
fn no_secret_reaches_any_output() {
    let notifications = Arc::<Mutex<String>>::default();
    let (server, datagrams) = start_servers(Arc::clone(&notifications));
    let directory = tempfile::tempdir().unwrap();
    let places = vec![
        (
            "QUOTE",
            "expect: { body: { json: { path: $, equals: ok } } }".to_owned(),
        ),
        ("ECHO", server.to_string()),
        ("DATAGRAMS", datagrams.to_string()),
        ("DIR", directory.path().display().to_string()),
    ];
    let client = Identity::self_signed("a.test");
    let private_key = client.key.serialize_pem();
    fs::write(directory.path().join("client.pem"), client.bundle()).unwrap();
    let variables = vec![("INHERITED_TOKEN".to_owned(), format!("env{STEM}"))];
    let mut markers = Markers {
        directory,
        places,
        variables,
        count: 0,
    };
    markers.file(
        "plugin",
        "echo echoed \"$@\" $DB_PASSWORD $INHERITED_TOKEN >&2; exit 2",
    );
    markers.file(
        "list.json",
        r#"[{"targets": ["http://bob:<L>@ECHO/?token=<L>", "ftp://bob:<L>@ECHO"]}]"#,
    );
    markers.file("invalid.json", r#"["http://bob:<L>@ECHO"]"#);
    markers.file("modules.yml", MODULES);
    markers.file("key", &BASE64_STANDARD.encode(format!("{STEM:-<32}")));
    let (targets, names) = markers.section("targets", TARGETS);
    let (sinks, sink_names) = markers.section("alerts", SINKS);
    let sources = markers.section("discover", SOURCES).0;
    let invalid =
        markers.section("targets", INVALID_TARGETS).0 + &markers.section("alerts", INVALID_SINKS).0;
    let (api, cluster) = (free_address(), free_address());
    let config = markers.fill(&format!(r#"node: {{ name: test, exec: true }}
api: {{ listen: "{api}", token: {TOKEN}, allow_targets: [127.0.0.1/32], read: {{ token_file: <F>, basic: {{ username: bob, password: "<V>" }} }} }}
cluster: {{ listen: "{cluster}", key_file: DIR/key }}
probe_modules: DIR/modules.yml
defaults: {{ interval: 1s, fall: 1, confirm: 0 }}
{sources}{sinks}- {{ name: working, webhook: "http://ECHO/notify" }}
{targets}- {{ name: job, push: {{ every: 1h, token: job{STEM} }}, labels: {{ status_page: "true" }} }}
"#));
    let variables = markers.variables.clone();
    let assignments: Vec<String> = variables
        .iter()
        .map(|(name, value)| format!("{name}={value}"))
        .collect();
    let prefix: Vec<&str> = ["env"]
        .into_iter()
        .chain(assignments.iter().map(String::as_str))
        .collect();
    let mut node = Node::prepare(&prefix, &["--log", "trace"], "");
    node.client.address = api;
    let path = node.config();
    fs::write(&path, &config).unwrap();
    let variable = |name: &str| {
        variables
            .iter()
            .find(|(known, _)| known == name)
            .map(|(_, value)| value.clone())
    };
    let parsed = config::parse(&path, &config, &variable).unwrap();
    let mut outputs = vec![("Debug".to_owned(), format!("{parsed:?}"))];
    node.boot();

    let call = |method: &str, path: &str, body: &str| {
        (
            format!("{method} {path}"),
            request(&node, method, path, body),
        )
    };
    let url = node.url("");
    let mut environment = vec![("ROUNDSMAN_API", &*url), ("ROUNDSMAN_TOKEN", TOKEN)];
    environment.extend(variables.iter().map(|(name, value)| (&**name, &**value)));
    let run = |arguments: &str| {
        let mut all = vec!["--log", "trace"];
        all.extend(arguments.split(' '));
        (
            arguments.to_owned(),
            roundsman_with(&all, &environment).text(),
        )
    };
    for body in [
        r#"{"http": "http://bob:<L>@ECHO/raw?k=<L>"}"#,
        r#"{"http": "bob:<L>@ECHO"}"#,
    ] {
        outputs.push(call("PUT", "/v1/targets/written", &markers.fill(body)));
    }
    outputs.push(call(
        "POST",
        &format!("/v1/push/job?exit=1&token=job{STEM}"),
        &format!("+ curl ?token=job{STEM}"),
    ));
    outputs.push(call("GET", "/v1/events", ""));
    for name in &sink_names {
        outputs.push(call("POST", &format!("/v1/alerts/{name}/test"), ""));
    }
    for module in ["basic", "bearer", "proxy", "oauth", "tcp"] {
        let path = if module == "tcp" { "" } else { "/raw" };
        outputs.push(call(
            "GET",
            &format!("/probe?debug=true&module={module}&target={server}{path}"),
            "",
        ));
    }
    outputs.push(run(&format!("check {path} {}", names.join(" "))));
    node.wait("discovery and a notification", || {
        let list = request(&node, "GET", "/v1/targets", "");
        list.contains("discover0/")
            && list.contains("discover3/")
            && notifications.lock().unwrap().contains("echoed")
    });
    let list = request(&node, "GET", "/v1/targets?limit=1000", "");
    let list: serde_json::Value =
        serde_json::from_str(list.split_once("\r\n\r\n").unwrap().1).unwrap();
    // A backup holds the definitions by design and needs the write token.
    let routes = web::api::paths()
        .into_iter()
        .filter(|route| !matches!(*route, "/v1/backup" | "/v1/events"));
    for route in routes.chain(["/", "/status", "/targets/{name}"]) {
        let count = if route.contains("targets/{name}") {
            usize::MAX
        } else {
            1
        };
        for target in list["items"].as_array().unwrap().iter().take(count) {
            let name = format!("%{}", hex(target["name"].as_str().unwrap(), "%"));
            outputs.push(call("GET", &route.replace("{name}", &name), ""));
        }
    }
    outputs.extend(
        [
            "status",
            "status --json",
            "members",
            "events",
            "explain targets0",
            "explain targets2 --json",
            "status --help",
        ]
        .map(run),
    );
    outputs.push(run(&format!("validate {path}")));
    for url in [
        "http://bob:<L>@ECHO/raw?k=<L> --json",
        "http://bob:<L>@ECHO:x/",
        "tcp://bob:<L>@ECHO",
    ] {
        outputs.push(run(&format!("check {}", markers.fill(url))));
    }
    fs::write(&path, invalid).unwrap();
    outputs.extend([
        run(&format!("validate {path}")),
        call("POST", "/-/reload", ""),
        call("GET", "/", ""),
    ]);
    outputs.push(("log".to_owned(), node.log()));
    outputs.push((
        "notifications".to_owned(),
        notifications.lock().unwrap().clone(),
    ));

    let mut leaks = Vec::new();
    for form in [STEM, TOKEN, private_key.lines().nth(2).unwrap()]
        .into_iter()
        .flat_map(forms)
    {
        for (place, text) in outputs.iter().filter(|(_, text)| text.contains(&form)) {
            for (at, _) in text.match_indices(&form).take(20) {
                let excerpt =
                    &text[text.floor_char_boundary(at.saturating_sub(90))..at + form.len()];
                leaks.push(format!("{place:.40}: {excerpt:?}"));
            }
        }
    }
    assert!(leaks.is_empty(), "{}", leaks.join("\n"));
    // An output that is empty or an error page would pass the search too.
    for place in [
        "GET /v1/targets",
        "GET /targets/",
        "GET /probe",
        "POST /v1/alerts",
        "check",
        "explain",
        "log",
    ] {
        assert!(
            outputs
                .iter()
                .any(|(name, text)| name.starts_with(place) && text.contains("echoed")),
            "{place} quotes no response"
        );
    }
}

#[test]
fn the_log_hides_the_password_in_the_nodes_own_url() {
    let keys = format!("token: {TOKEN}, url: 'https://bob:{STEM}@ops.example'");
    let node = Node::start_with_api(&keys, "");
    node.wait("it logs its page", || {
        node.log().contains("page=\"https://ops.example/")
    });
    assert!(!node.log().contains(STEM), "{}", node.log());
}
