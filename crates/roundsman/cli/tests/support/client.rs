//! A client for a node's API. Methods that return an `Option` return `None` without a response.

use std::io::Read;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use serde_json::Value;
use ureq::http::{HeaderMap, Request};
use ureq::{Agent, Body, RequestBuilder};

use super::process::{Exit, roundsman_with};

/// The API token of all nodes. Only writes send it.
pub(crate) const TOKEN: &str = "for-tests-only";

/// Usable from any thread, even while the node is stopped.
#[derive(Clone)]
pub(crate) struct Client {
    /// The node's name in failure messages.
    pub(crate) name: String,
    pub(crate) address: SocketAddr,
    pub(crate) is_ready: Arc<AtomicBool>,
    agent: Agent,
}

#[derive(Debug)]
pub(crate) struct Response {
    pub(crate) status: u16,
    pub(crate) headers: HeaderMap,
    pub(crate) text: String,
}

impl Response {
    fn read(result: Result<ureq::http::Response<Body>, ureq::Error>) -> Option<Self> {
        let (head, mut body) = result.ok()?.into_parts();
        Some(Self {
            status: head.status.as_u16(),
            headers: head.headers,
            text: body.with_config().limit(100 << 20).read_to_string().ok()?,
        })
    }

    /// The first header with this name. Empty if there is none.
    pub(crate) fn header(&self, name: &str) -> &str {
        let value = self.headers.get(name);
        value.map_or("", |it| it.to_str().expect("ASCII"))
    }

    /// The name and value of the first cookie that it sets. Empty if there is none.
    pub(crate) fn cookie(&self) -> String {
        let pair = self.header("set-cookie").split(';').next();
        pair.unwrap_or_default().to_owned()
    }

    /// The body, or null if it is not JSON.
    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.text).unwrap_or_default()
    }
}

impl Client {
    pub(crate) fn new(name: &str, address: SocketAddr, timeout: Duration) -> Self {
        let config = Agent::config_builder()
            .http_status_as_error(false)
            // A node closes an idle connection after 10 s, and a request at that moment would fail.
            .max_idle_age(Duration::from_secs(5))
            .proxy(None);
        Self {
            name: name.to_owned(),
            address,
            is_ready: Arc::default(),
            agent: config.timeout_global(Some(timeout)).build().into(),
        }
    }

    pub(crate) fn at(address: impl Into<SocketAddr>) -> Self {
        Self::new("test", address.into(), Duration::from_secs(20))
    }

    pub(crate) fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.address)
    }

    pub(crate) fn try_get(&self, path: &str) -> Option<Response> {
        Response::read(authorized(self.agent.get(self.url(path))).call())
    }

    /// The body of a response, as it arrives.
    pub(crate) fn stream(&self, path: &str) -> impl Read + use<> {
        let response = authorized(self.agent.get(self.url(path))).call();
        response.expect("a response").into_body().into_reader()
    }

    /// Like [`Self::try_get`], without the token.
    pub(crate) fn visit(&self, path: &str) -> Option<Response> {
        Response::read(self.agent.get(self.url(path)).call())
    }

    pub(crate) fn status(&self, path: &str) -> Option<u16> {
        Some(self.visit(path)?.status)
    }

    /// The body with any status, or null without a JSON response.
    pub(crate) fn get_or_null(&self, path: &str) -> Value {
        self.try_get(path).map(|it| it.json()).unwrap_or_default()
    }

    /// Whether the node responds with a body that contains `text`.
    pub(crate) fn shows(&self, path: &str, text: &str) -> bool {
        self.try_get(path).is_some_and(|it| it.text.contains(text))
    }

    /// The body of a response that must have status 200.
    #[track_caller]
    pub(crate) fn text(&self, path: &str) -> String {
        let response = self.try_get(path).expect("the API responds");
        assert_eq!(response.status, 200, "{path}: {}", response.text);
        response.text
    }

    #[track_caller]
    pub(crate) fn get(&self, path: &str) -> Value {
        serde_json::from_str(&self.text(path)).expect("JSON")
    }

    /// All targets that match the parameters in `query`, if the node lists them.
    pub(crate) fn try_targets(&self, query: &str) -> Option<Vec<Value>> {
        let list = self.get_or_null(&format!("/v1/targets?limit=1000{query}"));
        assert!(list["next"].is_null(), "more than a page");
        list["items"].as_array().cloned()
    }

    #[track_caller]
    pub(crate) fn targets(&self) -> Vec<Value> {
        self.try_targets("").expect("the node lists its targets")
    }

    #[track_caller]
    pub(crate) fn members(&self) -> Vec<Value> {
        list(&self.get("/v1/members")["items"])
    }

    /// The names of the members in this state. Empty without a response.
    pub(crate) fn members_in(&self, state: &str) -> Vec<String> {
        let mut members = list(&self.get_or_null("/v1/members")["items"]);
        members.retain(|member| member["state"] == state);
        column(&members, "name")
    }

    pub(crate) fn state(&self, name: &str) -> String {
        let target = self.get(&format!("/v1/targets/{name}"));
        target["state"].as_str().expect("a state").to_owned()
    }

    pub(crate) fn count(&self, state: &str) -> usize {
        let summary = self.get("/v1/summary");
        summary["counts"][state].as_u64().expect("a count") as usize
    }

    /// The value of the first metric whose line starts with `name`.
    pub(crate) fn metric(&self, name: &str) -> f64 {
        let text = self.text("/metrics");
        let line = text.lines().find(|line| line.starts_with(name));
        let value = line.and_then(|line| line.rsplit(' ').next()?.parse().ok());
        value.unwrap_or_else(|| panic!("no metric {name}"))
    }

    pub(crate) fn try_put(&self, name: &str, body: &str) -> Option<Response> {
        let request = authorized(self.agent.put(self.url(&format!("/v1/targets/{name}"))));
        Response::read(request.content_type("application/json").send(body))
    }

    #[track_caller]
    pub(crate) fn put(&self, name: &str, body: &str) -> Response {
        self.try_put(name, body).expect("the API responds")
    }

    /// Creates a target, and returns the version of that write.
    #[track_caller]
    pub(crate) fn create(&self, name: &str, body: &str) -> String {
        let response = self.put(name, body);
        assert_eq!(response.status, 201, "{name}: {}", response.text);
        response.json()["version"]
            .as_str()
            .expect("a version")
            .to_owned()
    }

    /// Posts an empty body, and returns the status.
    pub(crate) fn post(&self, path: &str) -> Option<u16> {
        let request = authorized(self.agent.post(self.url(path)));
        Some(request.send_empty().ok()?.status().as_u16())
    }

    pub(crate) fn post_json(&self, path: &str, body: &Value) -> Option<Response> {
        Response::read(authorized(self.agent.post(self.url(path))).send_json(body))
    }

    /// Sends any request with the token.
    #[track_caller]
    pub(crate) fn send(&self, method: &str, path: &str, body: &str) -> Response {
        let request = Request::builder().method(method).uri(self.url(path));
        let request = request.header("Authorization", format!("Bearer {TOKEN}"));
        let request = request.body(body).expect("a request");
        Response::read(self.agent.run(request)).expect("the API responds")
    }

    pub(crate) fn delete(&self, name: &str) -> Option<u16> {
        let request = self.agent.delete(self.url(&format!("/v1/targets/{name}")));
        Some(authorized(request).call().ok()?.status().as_u16())
    }

    /// Runs a subcommand against the node.
    pub(crate) fn cli(&self, arguments: &[&str]) -> Exit {
        let url = self.url("");
        let variables = [("ROUNDSMAN_API", &*url), ("ROUNDSMAN_TOKEN", TOKEN)];
        roundsman_with(arguments, &variables)
    }
}

/// Sends a request with exactly these headers, and follows no redirect.
#[track_caller]
pub(crate) fn request(method: &str, url: &str, headers: &[(&str, &str)], body: &str) -> Response {
    let config = Agent::config_builder().http_status_as_error(false);
    let agent = Agent::from(config.max_redirects(0).proxy(None).build());
    let mut request = Request::builder().method(method).uri(url);
    for &(name, value) in headers {
        request = request.header(name, value);
    }
    Response::read(agent.run(request.body(body).expect("a request"))).expect("a response")
}

fn authorized<B>(request: RequestBuilder<B>) -> RequestBuilder<B> {
    request.header("Authorization", format!("Bearer {TOKEN}"))
}

/// The elements of a JSON array. Empty for any other value.
pub(crate) fn list(value: &Value) -> Vec<Value> {
    value.as_array().cloned().unwrap_or_default()
}

/// The string at `key` in each of the objects.
pub(crate) fn column(items: &[Value], key: &str) -> Vec<String> {
    let text = |item: &Value| item[key].as_str().expect("a string").to_owned();
    items.iter().map(text).collect()
}
