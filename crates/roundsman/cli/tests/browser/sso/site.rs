//! Two nodes behind a proxy that alternates between them, and a provider on another site.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use serde_json::{Value, json};
use testkit::fixtures::serve;
use testkit::{Process, free_address};

use crate::support::client::{Response, TOKEN, request};
use crate::support::node::Node;

/// It has characters that Basic authentication must encode.
pub(super) const SECRET: &str = "for+tests/only:0123456789";

pub(super) struct Site {
    pub(super) nodes: [Node; 2],
    /// The URL of the web UI, which has a path prefix.
    pub(super) url: String,
    pub(super) issuer: String,
    pub(super) provider: Option<Process>,
    provider_command: [std::path::PathBuf; 2],
    peers: [SocketAddr; 2],
}

impl Site {
    /// Starts the nodes while the provider is still down. `None` if a tool is missing.
    pub(super) fn start() -> Option<Self> {
        let node = testkit::program("ROUNDSMAN_TEST_NODE", "node")?;
        let library = testkit::program("ROUNDSMAN_TEST_OIDC", "oidc-provider")?;
        let nodes = [(); 2].map(|()| Node::prepare(&[], &[], ""));
        let proxy = alternate(nodes.each_ref().map(|it| it.address));
        let mut site = Self {
            nodes,
            url: format!("http://localhost:{}/up", proxy.port()),
            issuer: format!("http://{}", free_address()),
            provider: None,
            provider_command: [node, library],
            peers: [(); 2].map(|()| free_address()),
        };
        site.write_configs(&json!({}));
        Node::boot_all(&mut site.nodes);
        Some(site)
    }

    fn write_configs(&self, changes: &Value) {
        let mut oidc = json!({
            "issuer": self.issuer, "client_id": "roundsman", "client_secret": SECRET,
            "roles": { "read": ["staff"], "operate": ["on-call"], "admin": ["leads"] },
        });
        for (key, value) in changes.as_object().expect("a mapping") {
            oidc[key] = value.clone();
        }
        for (at, node) in self.nodes.iter().enumerate() {
            let read = json!({ "basic": { "username": "ops", "password": "pass" } });
            let config = json!({
                "node": { "name": format!("n{at}") },
                "cluster": { "listen": self.peers[at], "join": self.peers },
                "api": { "listen": node.address, "url": self.url, "token": TOKEN, "read": read, "oidc": oidc },
                "targets": [{ "name": "shop", "tcp": self.nodes[0].address }],
            });
            node.replace_config(&config.to_string());
        }
    }

    /// Reloads both nodes with these keys of `api.oidc` in place of the usual ones.
    pub(super) fn reload(&self, changes: &Value) {
        self.write_configs(changes);
        for node in &self.nodes {
            assert_eq!(node.post("/-/reload"), Some(202), "{}", node.log());
        }
    }

    /// Starts the provider, or restarts it with new keys. A minimal one has a slash after its issuer.
    pub(super) fn start_provider(&mut self, algorithm: &str, is_minimal: bool) {
        self.provider = None;
        let [node, library] = &self.provider_command;
        let options = json!({
            "library": library, "secret": SECRET, "algorithm": algorithm, "minimal": is_minimal,
            "issuer": format!("{}{}", self.issuer, if is_minimal { "/" } else { "" }),
            "redirect": format!("{}/sign-in/oidc/callback", self.url),
        });
        let script = self.nodes[0].write("provider.mjs", include_str!("provider.mjs"));
        let log = File::create(self.nodes[0].path("provider.log")).expect("a log");
        let mut command = Command::new(node);
        command.arg(script).arg(options.to_string());
        let child = command.stdin(Stdio::piped()).stdout(log).spawn();
        self.provider = Some(Process(child.expect("Node.js starts")));
        self.nodes[0].wait("the provider is ready", || self.requests("ready") > 0);
    }

    /// How many lines of the provider's log start with `line`.
    pub(super) fn requests(&self, line: &str) -> usize {
        let log = fs::read_to_string(self.nodes[0].path("provider.log")).expect("a log");
        log.lines().filter(|it| it.starts_with(line)).count()
    }

    pub(super) fn logs(&self) -> String {
        self.nodes.each_ref().map(Node::log).concat()
    }

    #[track_caller]
    pub(super) fn wait_log(&self, text: &str) {
        self.nodes[0].wait(text, || self.logs().contains(text));
    }
}

/// A proxy that sends each request to the next node.
fn alternate(nodes: [SocketAddr; 2]) -> SocketAddr {
    let count = AtomicUsize::new(0);
    serve(move |client| {
        drop(forward(&client, || nodes[count.fetch_add(1, Relaxed) % 2]));
    })
}

fn forward(mut client: &TcpStream, next: impl Fn() -> SocketAddr) -> io::Result<()> {
    let (mut request, mut line) = (BufReader::new(client), String::new());
    if request.read_line(&mut line)? == 0 {
        return Ok(());
    }
    let node = TcpStream::connect(next())?;
    write!(&node, "{line}Connection: close\r\n")?;
    std::thread::scope(|scope| {
        scope.spawn(|| {
            drop(io::copy(&mut request, &mut &node));
            drop(node.shutdown(Shutdown::Both));
        });
        drop(io::copy(&mut &node, &mut client));
        client.shutdown(Shutdown::Both)
    })
}

/// A client with cookies that never expire, which follows redirects only on request.
#[derive(Clone, Default)]
pub(super) struct Visitor {
    pub(super) cookies: BTreeMap<String, String>,
}

impl Visitor {
    pub(super) fn get(&mut self, url: &str) -> Response {
        self.send("GET", url, "")
    }

    fn header(&self) -> String {
        let cookies = self.cookies.iter().map(|(k, v)| format!("{k}={v}"));
        Vec::from_iter(cookies).join("; ")
    }

    /// Opens the event stream of `node`. Reading it fails after a minute.
    pub(super) fn events(&self, node: &Node) -> impl io::Read + use<> {
        let request = ureq::get(node.url("/v1/events")).header("Cookie", self.header());
        let config = request.config().proxy(None);
        let request = config.timeout_global(Some(Duration::from_secs(60))).build();
        request.call().expect("a stream").into_body().into_reader()
    }

    pub(super) fn send(&mut self, method: &str, url: &str, form: &str) -> Response {
        let headers = [("Cookie", &*self.header()), ("Accept", "text/html")];
        let response = request(method, url, &headers, form);
        for cookie in response.headers.get_all("set-cookie") {
            let cookie = cookie.to_str().expect("ASCII");
            let pair = cookie.split(';').next().and_then(|it| it.split_once('='));
            match pair.expect("a name and a value") {
                (name, "") => self.cookies.remove(name),
                (name, value) => self.cookies.insert(name.to_owned(), value.to_owned()),
            };
        }
        response
    }

    /// Goes through the provider as `user`, and returns the URL of the callback.
    pub(super) fn authorize(&mut self, site: &Site, user: &str, next: &str) -> String {
        let start = self.get(&format!("{}/sign-in/oidc?next={next}", site.url));
        assert_eq!(start.status, 303, "{}", site.logs());
        let mut at_provider = Self::default();
        let form = at_provider.get(start.header("location"));
        let form = format!("{}{}", site.issuer, form.header("location"));
        let resume = at_provider.send("POST", &form, &format!("user={user}"));
        let callback = at_provider.get(resume.header("location"));
        callback.header("location").to_owned()
    }

    /// A new visitor who has tried to sign in, and the response to the callback.
    pub(super) fn sign_in(site: &Site, user: &str) -> (Self, Response) {
        let mut visitor = Self::default();
        let callback = visitor.authorize(site, user, "/");
        let reply = visitor.get(&callback);
        (visitor, reply)
    }

    /// The highest role whose page both nodes show to the visitor.
    pub(super) fn role(&mut self, site: &Site) -> &'static str {
        let pages = [("admin", "/access"), ("operate", "/notices"), ("read", "/")];
        let roles = site.nodes.each_ref().map(|node| {
            let open = pages
                .iter()
                .find(|it| self.get(&node.url(it.1)).status == 200);
            open.map_or("none", |it| it.0)
        });
        assert_eq!(roles[0], roles[1]);
        roles[0]
    }
}
