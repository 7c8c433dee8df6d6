//! A blocking client for a node's HTTP API.
//!
//! Every response has a time limit and a size limit, except for the event stream and backups.

pub(crate) mod local_token;
pub(crate) mod resolver;
mod tls;

use std::cell::OnceCell;
use std::fs;
use std::io::{self, BufReader};
use std::time::Duration;

use api::{Problem, ValidationError};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Serialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::Value;
use thiserror::Error;
use ureq::http::{Response, StatusCode};
use ureq::typestate::WithoutBody;
use ureq::unversioned::transport::{Connector as _, TcpConnector};
use ureq::{Agent, Body, BodyReader, RequestBuilder};

use crate::failure::Failure;
use crate::options::NodeAddress;
use crate::table::{plain, prefixed};
use local_token::Lookup;

/// Maximum response size in bytes. A page of targets is much smaller.
const RESPONSE_MAX: u64 = 256 << 20;

/// A stream that is read line by line.
pub(crate) type Lines = BufReader<BodyReader<'static>>;

/// Timeout for test notifications. A mail server can take minutes to accept a message.
const LONG_TIMEOUT: Duration = Duration::from_mins(15);

/// Timeout of the health check that selects one of several nodes.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(2);

/// A client for one node, selected from those in `--api`.
pub(crate) struct Client {
    http: Agent,
    base: String,
    /// All base URLs, including the selected one.
    bases: Vec<String>,
    /// The token from the options or the environment.
    token: Option<String>,
    /// The token of the selected node, which is looked up only if a request needs it.
    local: OnceCell<Lookup>,
}

#[derive(Debug, Error)]
pub(crate) enum RequestError {
    /// The connection failed or timed out.
    #[error("cannot reach {bases}: {why}")]
    Unreachable { bases: String, why: String },
    /// The node returned an error.
    #[error("{detail}{}", listed(.errors))]
    Problem {
        status: u16,
        detail: String,
        /// One line per validation error.
        errors: Vec<String>,
    },
    /// The server is not a roundsman node.
    #[error(
        "unexpected response from {base}: {what}; check that this is the address of a \
         roundsman node"
    )]
    NotANode { base: String, what: String },
}

type HttpResult = Result<Response<Body>, ureq::Error>;

impl From<RequestError> for Failure {
    fn from(error: RequestError) -> Self {
        Self::Other(error.to_string())
    }
}

fn listed(errors: &[String]) -> String {
    errors.iter().map(|error| format!("\n{error}")).collect()
}

impl Client {
    /// Selects the first reachable node in `--api`. With `is_for_one`, only one URL is allowed.
    pub(crate) fn new(node: &NodeAddress, is_for_one: bool) -> Result<Self, Failure> {
        let bases: Vec<String> = node
            .api
            .iter()
            .map(|api| base(api))
            .collect::<Result<_, _>>()?;
        if is_for_one && bases.len() > 1 {
            let text = "this command acts on a single node; specify exactly one URL with --api";
            return Err(Failure::Input(text.to_owned()));
        }

        let config = Agent::config_builder()
            .http_status_as_error(false)
            .max_redirects(0)
            .proxy(None)
            .user_agent(concat!("roundsman/", env!("CARGO_PKG_VERSION")))
            .timeout_connect(Some(Duration::from_secs(5)))
            .timeout_recv_response(Some(Duration::from_secs(15)))
            .timeout_per_read(Some(Duration::from_secs(60)))
            .build();
        let connector = ().chain(TcpConnector::default()).chain(tls::Tls::default());
        let http = Agent::with_parts(config, connector, resolver::OwnResolver);

        let first = bases.first().cloned();
        let mut client = Self {
            http,
            base: first.ok_or_else(|| Failure::Input("--api requires a URL".to_owned()))?,
            bases,
            token: token(node)?,
            local: OnceCell::new(),
        };
        client.choose();
        Ok(client)
    }

    /// Switches to the first reachable node if there are several.
    pub(crate) fn choose(&mut self) {
        // Another process may listen at the same address by now.
        self.local.take();
        if self.bases.len() < 2 {
            return;
        }
        let is_alive = |base: &&String| {
            let request = self.http.get(format!("{base}/healthz")).config();
            let request = request.timeout_global(Some(HEALTH_TIMEOUT)).build();
            request
                .call()
                .is_ok_and(|result| result.status().is_success())
        };
        if let Some(alive) = self.bases.iter().find(is_alive) {
            self.base = alive.clone();
        }
    }

    /// The base URL of the selected node.
    pub(crate) fn base(&self) -> &str {
        &self.base
    }

    pub(crate) fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, RequestError> {
        let request = || self.http.get(format!("{}{path}", self.base));
        self.document(self.read(request))
    }

    /// Returns the body of a response that the node may take long to compute.
    pub(crate) fn get_text(&self, path: &str) -> Result<String, RequestError> {
        let request = || {
            let request = self.http.get(format!("{}{path}", self.base)).config();
            request.timeout_recv_response(Some(LONG_TIMEOUT)).build()
        };
        self.body(&mut self.accepted(self.read(request))?)
    }

    /// Decodes the result of [`Self::get_text`].
    pub(crate) fn parse<T: DeserializeOwned>(&self, text: &str) -> Result<T, RequestError> {
        serde_json::from_str(text).map_err(|error| self.not_a_node(error))
    }

    /// Prints the response as it is, including the fields of a newer release.
    pub(crate) fn print(&self, path: &str) -> Result<(), Failure> {
        crate::out::json(&self.get::<Value>(path)?);
        Ok(())
    }

    /// Decodes a response that is also needed as it is.
    pub(crate) fn decode<T: DeserializeOwned>(&self, document: &Value) -> Result<T, RequestError> {
        T::deserialize(document).map_err(|error| self.not_a_node(error))
    }

    /// Sends a read request with the token, because a visitor gets no private text. A node that is starting
    /// cannot verify some tokens yet, so the request is then repeated without it.
    fn read(&self, request: impl Fn() -> RequestBuilder<WithoutBody>) -> HttpResult {
        let response = self.with_token(request()).call()?;
        if response.status() == StatusCode::SERVICE_UNAVAILABLE
            && self.token().is_some()
            && let Ok(open) = request().call()
            && open.status().is_success()
        {
            return Ok(open);
        }
        Ok(response)
    }

    pub(crate) fn post(&self, path: &str) -> Result<IgnoredAny, RequestError> {
        let request = self.http.post(format!("{}{path}", self.base));
        self.document(self.with_token(request).send_empty())
    }

    /// Like [`Self::post`], for requests in which the node waits for an external service or a large file.
    pub(crate) fn post_with_long_timeout(&self, path: &str) -> Result<Value, RequestError> {
        let request = self.http.post(format!("{}{path}", self.base)).config();
        let request = request.timeout_recv_response(Some(LONG_TIMEOUT)).build();
        self.document(self.with_token(request).send_empty())
    }

    pub(crate) fn post_json<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &impl Serialize,
    ) -> Result<T, RequestError> {
        let request = self.http.post(format!("{}{path}", self.base));
        self.document(self.with_token(request).send_json(body))
    }

    /// Like [`Self::post_json`], for a large body that takes long to process.
    pub(crate) fn upload(&self, path: &str, body: &impl Serialize) -> Result<Value, RequestError> {
        // Without `Expect`, a node that rejects the token resets the connection during the upload.
        let request = self.http.post(format!("{}{path}", self.base));
        let request = request.header("Expect", "100-continue").config();
        let request = request.timeout_recv_response(Some(LONG_TIMEOUT)).build();
        self.document(self.with_token(request).send_json(body))
    }

    pub(crate) fn delete(&self, path: &str) -> Result<IgnoredAny, RequestError> {
        let request = self.http.delete(format!("{}{path}", self.base));
        self.document(self.with_token(request).call())
    }

    /// Opens the event stream at `path`, resuming after event `last`.
    pub(crate) fn stream(&self, path: &str, last: Option<&str>) -> Result<Lines, RequestError> {
        let request = || {
            let request = self.http.get(format!("{}{path}", self.base));
            let request = request.header("Accept", "text/event-stream");
            match last {
                Some(id) => request.header("Last-Event-ID", id),
                None => request,
            }
        };
        let response = self.accepted(self.read(request))?;
        Ok(BufReader::new(response.into_body().into_reader()))
    }

    /// Streams the body of an authenticated GET request.
    pub(crate) fn download(&self, path: &str) -> Result<BodyReader<'static>, RequestError> {
        let request = self.http.get(format!("{}{path}", self.base));
        let response = self.accepted(self.with_token(request).call())?;
        Ok(response.into_body().into_reader())
    }

    fn token(&self) -> Option<&str> {
        let local = || match self.local.get_or_init(|| local_token::find(&self.base)) {
            Lookup::Found { token, .. } => Some(token.as_str()),
            Lookup::Unreadable(_) | Lookup::Missing => None,
        };
        self.token.as_deref().or_else(local)
    }

    /// Adds the token to the request, if there is one.
    fn with_token<Any>(&self, request: RequestBuilder<Any>) -> RequestBuilder<Any> {
        match self.token() {
            Some(token) => request.header("Authorization", format!("Bearer {token}")),
            None => request,
        }
    }

    fn document<T: DeserializeOwned>(&self, result: HttpResult) -> Result<T, RequestError> {
        let mut response = self.accepted(result)?;
        let text = self.body(&mut response)?;
        let text = if text.is_empty() { "null" } else { &text };
        serde_json::from_str(text).map_err(|error| self.not_a_node(error))
    }

    /// Returns the response if its status is 2xx, and an error otherwise.
    fn accepted(&self, result: HttpResult) -> Result<Response<Body>, RequestError> {
        let mut response = result.map_err(|error| self.unreachable(&error))?;
        if response.status().is_success() {
            return Ok(response);
        }
        let status = response.status();
        let text = self.body(&mut response)?;
        let is_json = serde_json::from_str::<IgnoredAny>(&text).is_ok();
        match serde_json::from_str::<Problem>(&text) {
            _ if is_json && status == StatusCode::UNAUTHORIZED => Err(self.unauthorized()),
            Ok(problem) if !problem.title.is_empty() => {
                Err(read_problem(status.as_u16(), &problem))
            }
            _ if text.trim() == api::phrases::HTTPS_REQUIRED => Err(RequestError::Unreachable {
                bases: self.base.clone(),
                why: "the node requires TLS; pass --api with a URL that starts with https://"
                    .to_owned(),
            }),
            _ => Err(self.not_a_node(format!("status {status}"))),
        }
    }

    /// Replaces the node's 401 message, which refers to HTTP headers, with one about CLI options.
    fn unauthorized(&self) -> RequestError {
        // A token in a config file would disable the generated token and the owner's password.
        const REMEDY: &str = "use --token-file or set ROUNDSMAN_TOKEN, with a token from the Access page of the web UI";
        let detail = match (&self.token, self.local.get()) {
            (Some(_), _) => {
                "invalid API token; it must be in the node's config or on its Access page"
                    .to_owned()
            }
            (None, Some(Lookup::Found { path, .. })) => format!(
                "the node does not accept the token in {}; if that file has changed, send SIGHUP to the node, or else {REMEDY}",
                path.display()
            ),
            (None, Some(Lookup::Unreadable(why))) => {
                format!("{why}; run this command as root, or inside the container, or {REMEDY}")
            }
            (None, _) => format!("this command requires a token; {REMEDY}"),
        };
        RequestError::Problem {
            status: StatusCode::UNAUTHORIZED.as_u16(),
            detail: plain(&detail),
            errors: Vec::new(),
        }
    }

    fn body(&self, response: &mut Response<Body>) -> Result<String, RequestError> {
        response
            .body_mut()
            .with_config()
            .limit(RESPONSE_MAX)
            .read_to_string()
            .map_err(|error| match error {
                ureq::Error::BodyExceedsLimit(_) => self.not_a_node("the response is too large"),
                other => self.unreachable(&other),
            })
    }

    fn unreachable(&self, error: &ureq::Error) -> RequestError {
        let why = match error {
            ureq::Error::Io(error) => io_message(error),
            ureq::Error::HostNotFound => "name not found".to_owned(),
            ureq::Error::Timeout(_) => "timed out".to_owned(),
            ureq::Error::ConnectionFailed => "connection failed".to_owned(),
            ureq::Error::Protocol(_) => return self.not_a_node(error),
            other => other.to_string(),
        };

        let rejection = match error {
            ureq::Error::Io(error) => net::tls::cli::rejection(error),
            _ => None,
        };
        let why = match rejection {
            Some(rejection) => plain(&rejection),
            None => format!(
                "{why}; start a node with `roundsman run`, or specify another node with --api URL"
            ),
        };
        RequestError::Unreachable {
            // List all URLs: either none was reachable, or the selected node has since stopped.
            bases: self.bases.join(" or "),
            why,
        }
    }

    fn not_a_node(&self, what: impl ToString) -> RequestError {
        RequestError::NotANode {
            base: self.base.clone(),
            what: plain(&what.to_string()),
        }
    }
}

/// Percent-encodes `name` as one path segment.
pub(crate) fn segment(name: &str) -> String {
    utf8_percent_encode(name, NON_ALPHANUMERIC).to_string()
}

/// Encodes `pairs` as a query string with a leading `?`, or as "" if there are none.
pub(crate) fn query(pairs: &[(&str, &str)]) -> String {
    let pairs: Vec<String> = pairs
        .iter()
        .map(|(key, value)| format!("{key}={}", segment(value)))
        .collect();
    prefixed("?", &pairs.join("&"))
}

/// Reads `application/problem+json`.
fn read_problem(status: u16, problem: &Problem) -> RequestError {
    let errors = problem.errors.iter().map(error_line);
    // The title is only the text of the status, which does not name the problem.
    let detail = plain(if problem.detail.is_empty() {
        &problem.title
    } else {
        &problem.detail
    });
    RequestError::Problem {
        status,
        errors: errors.filter(|line| *line != detail).collect(),
        detail,
    }
}

/// Formats an error as `file:line:column: message`, omitting unknown parts.
pub(crate) fn error_line(error: &ValidationError) -> String {
    let location: String = [
        error.file.clone(),
        error.line.map(|line| line.to_string()),
        error.column.map(|column| column.to_string()),
    ]
    .into_iter()
    .flatten()
    .map(|part| part + ":")
    .collect();
    let gap = if location.is_empty() { "" } else { " " };
    plain(&format!("{location}{gap}{}", error.message))
}

pub(crate) fn base(api: &str) -> Result<String, Failure> {
    let api = api.trim_end_matches('/');
    match api.split_once("://") {
        Some(("http" | "https", host)) if !host.is_empty() => Ok(api.to_owned()),
        None if !api.is_empty() => Ok(format!("http://{api}")),
        _ => Err(Failure::Input(format!(
            "--api {api}: expected http://HOST:PORT or https://HOST:PORT"
        ))),
    }
}

fn token(node: &NodeAddress) -> Result<Option<String>, Failure> {
    let token = match &node.token_file {
        None => std::env::var("ROUNDSMAN_TOKEN").ok(),
        Some(path) => Some(fs::read_to_string(path).map_err(|error| {
            Failure::Input(format!(
                "cannot read --token-file {}: {}",
                path.display(),
                io_message(&error)
            ))
        })?),
    };
    let token = token.map(|token| token.trim_start_matches('\u{feff}').trim().to_owned());
    match token {
        Some(token) if token.chars().any(|c| !c.is_ascii_graphic()) => Err(Failure::Input(
            "the API token must contain only printable ASCII characters, without spaces".to_owned(),
        )),
        other => Ok(other.filter(|token| !token.is_empty())),
    }
}

/// Formats an OS error in lower case, without the error number.
fn io_message(error: &io::Error) -> String {
    let text = error.to_string();
    let text = text.split(" (os error").next().unwrap_or(&text);
    text.to_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_encoded_as_one_path_segment() {
        assert_eq!(segment("a/b c?ü.."), "a%2Fb%20c%3F%C3%BC%2E%2E");
    }

    #[test]
    fn a_query_carries_every_pair() {
        assert_eq!(query(&[]), "");
        assert_eq!(query(&[("label", "k=v"), ("q", "x")]), "?label=k%3Dv&q=x");
    }

    #[test]
    fn an_api_may_be_named_by_host_and_port_alone() {
        assert_eq!(base("h:1").unwrap(), "http://h:1");
        assert_eq!(base("http://h:1/").unwrap(), "http://h:1");
        assert_eq!(base("https://h/up/").unwrap(), "https://h/up");
        assert!(base("ftp://h").is_err());
        assert!(base("").is_err());
    }

    #[test]
    fn a_problem_lists_its_errors_with_their_locations() {
        let problem = serde_json::json!({
            "title": "Unprocessable Content", "detail": "2 errors",
            "errors": [{"file": "a.yaml", "line": 3, "column": 5, "message": "no"}, {"message": "x"}],
        });
        assert_eq!(
            read_problem(422, &serde_json::from_value(problem).unwrap()).to_string(),
            "2 errors\na.yaml:3:5: no\nx"
        );
    }
}
