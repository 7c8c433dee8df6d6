//! Converts the HTTP client and TLS settings that Prometheus and its exporters share.

use std::path::Path;

use probes::http::config::is_reserved_header;

use crate::builder::{Entry, Keys, Message, Node};
use crate::input::Input;

#[derive(Clone)]
pub(super) struct Client {
    headers: Vec<(String, Node)>,
    auth: Option<Node>,
    pub(super) tls: Keys,
    pub(super) proxy: Option<String>,
    pub(super) follows_redirects: bool,
    pub(super) offers_http2: bool,
}

impl Client {
    /// Paths in `input` are relative to `folder`.
    pub(super) fn read(input: Input<'_>, folder: &Path, report: &mut Entry) -> Self {
        let proxy = input.get("proxy_url").text();
        input.get("proxy_from_environment").accept(&["false"]);
        let mut client = Self {
            headers: Vec::new(),
            auth: None,
            tls: tls(input.get("tls_config"), folder),
            proxy,
            follows_redirects: input.get("follow_redirects").flag() != Some(false),
            offers_http2: input.get("enable_http2").flag() != Some(false),
        };
        client.read_auth(input, folder, report);
        client.read_headers(input.get("http_headers"), folder, report);
        client
    }

    fn read_auth(&mut self, input: Input<'_>, folder: &Path, report: &mut Entry) {
        let mut bearer = Keys::default();
        bearer.put_text("token", input.get("bearer_token").text());
        bearer.put_text("token_file", path(input.get("bearer_token_file"), folder));

        let authorization = input.get("authorization");
        let scheme = authorization.get("type").text();
        let credentials = authorization.get("credentials").text();
        match scheme.filter(|scheme| !scheme.eq_ignore_ascii_case("bearer")) {
            Some(scheme) => {
                if let Some(secret) = credentials {
                    let value = Node::text(format!("{scheme} {secret}"));
                    self.add_header("Authorization", value, report);
                }
            }
            None => {
                let file = path(authorization.get("credentials_file"), folder);
                bearer.put_text("token", credentials);
                bearer.put_text("token_file", file);
            }
        }
        if !bearer.is_empty() {
            self.auth = Some(Node::single("bearer", bearer.map()));
        }

        let basic = input.get("basic_auth");
        if let Some(username) = basic.get("username").string() {
            let mut keys = Keys::default();
            keys.put("username", Node::text(username));
            match path(basic.get("password_file"), folder) {
                Some(file) => keys.put("password_file", Node::text(file)),
                None => {
                    let password = basic.get("password").string().unwrap_or_default();
                    keys.put("password", Node::text(password));
                }
            }
            self.auth = Some(Node::single("basic", keys.map()));
        }
    }

    /// Reads `oauth2`, which only `http` probes support.
    pub(super) fn read_oauth2(&mut self, input: Input<'_>, folder: &Path) {
        let grant = input.get("grant_type");
        grant.accept(&["client_credentials"]);
        if !input.exists() || grant.exists() && grant.peek() != "client_credentials" {
            return;
        }
        let mut keys = Keys::default();
        for key in ["token_url", "client_id", "client_secret"] {
            keys.put_text(key, input.get(key).text());
        }
        let file = path(input.get("client_secret_file"), folder);
        keys.put_text("client_secret_file", file);
        let scopes = input.get("scopes").strings().into_iter();
        keys.put("scopes", Node::List(scopes.map(Node::Text).collect()));
        let parameters = input.get("endpoint_params").pairs();
        keys.put("endpoint_params", Node::pairs(parameters));
        keys.put("tls", tls(input.get("tls_config"), folder).map());
        self.auth = Some(Node::single("oauth2", keys.map()));
    }

    /// Reads a mapping in the format of `http_headers`.
    pub(super) fn read_headers(&mut self, input: Input<'_>, folder: &Path, report: &mut Entry) {
        for (name, header) in input.entries() {
            for text in ["values", "secrets"]
                .map(|key| header.get(key).strings())
                .concat()
            {
                self.add_header(name, Node::text(text), report);
            }
            for file in header.get("files").items() {
                if let Some(file) = path(file, folder) {
                    self.add_header(name, Node::single("file", Node::text(file)), report);
                }
            }
        }
    }

    pub(super) fn add_header(&mut self, name: &str, value: Node, report: &mut Entry) {
        if is_reserved_header(name) {
            report.warn(Message::new(
                "header {} is set by the probe and is not imported",
                [Message::quoted(name)],
            ));
        } else if self.header(name).is_some() {
            report.warn(Message::new(
                "only the first value of header {} is sent",
                [Message::quoted(name)],
            ));
        } else {
            self.headers.push((name.to_owned(), value));
        }
    }

    pub(super) fn header(&self, name: &str) -> Option<&Node> {
        let mut headers = self.headers.iter();
        let found = headers.find(|(key, _)| key.eq_ignore_ascii_case(name));
        found.map(|(_, value)| value)
    }

    /// Adds `headers`, `auth` and `tls`, which `http`, `websocket` and `http_sd` have in common.
    pub(super) fn put_request(self, keys: &mut Keys) {
        // Prometheus applies its credentials only if the request has none.
        let has_own = self.header("authorization").is_some();
        keys.put("headers", Node::Map(self.headers));
        if let Some(auth) = self.auth.filter(|_| !has_own) {
            keys.put("auth", auth);
        }
        keys.put("tls", self.tls.map());
    }

    /// Adds the settings of an `http` probe. `url` is `None` if discovery supplies it.
    pub(super) fn put_probe(mut self, keys: &mut Keys, url: Option<&str>) {
        let may_use_tls = url.is_none_or(is_https);
        if !self.follows_redirects {
            keys.put("follow_redirects", Node::plain(false));
            if !may_use_tls {
                self.tls = Keys::default();
            }
        }
        keys.put_plain("http2", (self.offers_http2 && may_use_tls).then_some(true));
        keys.put_text("proxy", self.proxy.take());
        self.put_request(keys);
    }
}

pub(super) fn tls(input: Input<'_>, folder: &Path) -> Keys {
    let mut keys = Keys::default();
    if input.get("insecure_skip_verify").is_true() {
        keys.put("verify", Node::plain(false));
        input.irrelevant(&["ca", "ca_file"]);
    } else {
        keys.put_text("ca_file", path(input.get("ca_file"), folder));
    }
    keys.put_text("server_name", input.get("server_name").text());
    for key in ["cert_file", "key_file"] {
        keys.put_text(key, path(input.get(key), folder));
    }
    // An explicit "1.2" would also exclude cipher suites that Go accepts.
    input.get("min_version").accept(&["TLS12"]);
    let version = input.get("min_version").parse(|version| match version {
        "TLS10" => Some("1.0"),
        "TLS11" => Some("1.1"),
        "TLS13" => Some("1.3"),
        _ => None,
    });
    keys.put_text("min_version", version.map(str::to_owned));
    input.get("max_version").accept(&["TLS13"]);
    keys
}

pub(super) fn is_https(url: &str) -> bool {
    url.to_ascii_lowercase().starts_with("https://")
}

fn path(input: Input<'_>, folder: &Path) -> Option<String> {
    Some(folder.join(input.text()?).display().to_string())
}
