//! A blocking client for a node's HTTP API.
//!
//! Every response has a time limit and a size limit, except for the event stream and backups.

pub(crate) mod local_token;

use std::cell::OnceCell;
use std::fs;
use std::io::{self, BufReader, Read as _};
use std::time::Duration;

use api::{Problem, ValidationError};
use config_reader::encoding::decode_lossy;
use net::http_client::cli::{Error as HttpError, Method, Request, Response, StatusCode};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Serialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::Value;
use thiserror::Error;

use crate::failure::Failure;
use crate::options::NodeAddress;
use crate::table::{plain, prefixed};
use local_token::Lookup;

/// Maximum response size in bytes. A page of targets is much smaller.
const RESPONSE_MAX: u64 = 256 << 20;

/// A stream that is read line by line.
pub(crate) type Lines = BufReader<Response>;

/// How long a node may take to begin its response.
const TIMEOUT: Duration = Duration::from_secs(15);

/// Timeout for test notifications. A mail server can take minutes to accept a message.
const LONG_TIMEOUT: Duration = Duration::from_mins(15);

/// Timeout of the health check that selects one of several nodes.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(2);

/// A client for one node, selected from those in `--api`.
pub(crate) struct Client {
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
    #[error("{detail}{}", listed(.errors))]
    Problem {
        status: u16,
        detail: String,
        /// One line per validation error.
        errors: Vec<String>,
    },
    #[error(
        "unexpected response from {base}: {what}; check that this is the address of a \
         roundsman node"
    )]
    NotANode { base: String, what: String },
}

type HttpResult = Result<Response, HttpError>;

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

        let first = bases.first().cloned();
        let mut client = Self {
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
            let response = Request::new(Method::GET, base, "/healthz", HEALTH_TIMEOUT).send();
            response.is_ok_and(|response| response.status.is_success())
        };
        if let Some(alive) = self.bases.iter().find(is_alive) {
            self.base = alive.clone();
        }
    }

    pub(crate) fn base(&self) -> &str {
        &self.base
    }

    pub(crate) fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, RequestError> {
        self.document(self.read(|| self.request(Method::GET, path, TIMEOUT)))
    }

    /// Returns the body of a response that the node may take long to compute.
    pub(crate) fn get_text(&self, path: &str) -> Result<String, RequestError> {
        let result = self.read(|| self.request(Method::GET, path, LONG_TIMEOUT));
        self.body(self.accepted(result)?)
    }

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
    fn read(&self, request: impl Fn() -> Request) -> HttpResult {
        let response = self.send(request())?;
        if response.status == StatusCode::SERVICE_UNAVAILABLE
            && self.token().is_some()
            && let Ok(open) = request().send()
            && open.status.is_success()
        {
            return Ok(open);
        }
        Ok(response)
    }

    pub(crate) fn post(&self, path: &str) -> Result<IgnoredAny, RequestError> {
        self.document(self.send(self.request(Method::POST, path, TIMEOUT)))
    }

    /// Like [`Self::post`], for requests in which the node waits for an external service or a large file.
    pub(crate) fn post_with_long_timeout(&self, path: &str) -> Result<Value, RequestError> {
        self.document(self.send(self.request(Method::POST, path, LONG_TIMEOUT)))
    }

    pub(crate) fn post_json<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &impl Serialize,
    ) -> Result<T, RequestError> {
        let request = self.request(Method::POST, path, TIMEOUT);
        self.document(self.send(request.json(json(body))))
    }

    /// Like [`Self::post_json`], for a large body that takes long to process.
    pub(crate) fn upload(&self, path: &str, body: &impl Serialize) -> Result<Value, RequestError> {
        // Without `Expect`, a node that rejects the token resets the connection during the upload.
        let request = self.request(Method::POST, path, LONG_TIMEOUT);
        let request = request.header("Expect", "100-continue");
        self.document(self.send(request.json(json(body))))
    }

    pub(crate) fn delete(&self, path: &str) -> Result<IgnoredAny, RequestError> {
        self.document(self.send(self.request(Method::DELETE, path, TIMEOUT)))
    }

    /// Opens the event stream at `path`, resuming after event `last`.
    pub(crate) fn stream(&self, path: &str, last: Option<&str>) -> Result<Lines, RequestError> {
        let request = || {
            let request = self.request(Method::GET, path, TIMEOUT);
            let request = request.header("Accept", "text/event-stream");
            match last {
                Some(id) => request.header("Last-Event-ID", id),
                None => request,
            }
        };
        self.accepted(self.read(request)).map(BufReader::new)
    }

    /// Streams the body of an authenticated GET request.
    pub(crate) fn download(&self, path: &str) -> Result<Response, RequestError> {
        self.accepted(self.send(self.request(Method::GET, path, TIMEOUT)))
    }

    fn request(&self, method: Method, path: &str, timeout: Duration) -> Request {
        Request::new(method, &self.base, path, timeout)
    }

    fn token(&self) -> Option<&str> {
        let local = || match self.local.get_or_init(|| local_token::find(&self.base)) {
            Lookup::Found { token, .. } => Some(token.as_str()),
            Lookup::Unreadable(_) | Lookup::Missing => None,
        };
        self.token.as_deref().or_else(local)
    }

    /// Sends the request with the token, if there is one.
    fn send(&self, request: Request) -> HttpResult {
        match self.token() {
            Some(token) => request.header("Authorization", &format!("Bearer {token}")),
            None => request,
        }
        .send()
    }

    fn document<T: DeserializeOwned>(&self, result: HttpResult) -> Result<T, RequestError> {
        let text = self.body(self.accepted(result)?)?;
        let text = if text.is_empty() { "null" } else { &text };
        serde_json::from_str(text).map_err(|error| self.not_a_node(error))
    }

    /// Returns the response if its status is 2xx, and an error otherwise.
    fn accepted(&self, result: HttpResult) -> Result<Response, RequestError> {
        let response = result.map_err(|error| self.unreachable(error))?;
        let status = response.status;
        if status.is_success() {
            return Ok(response);
        }
        let text = self.body(response)?;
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

    fn body(&self, response: Response) -> Result<String, RequestError> {
        let mut bytes = Vec::new();
        let length = response.take(RESPONSE_MAX + 1).read_to_end(&mut bytes);
        let failed = |error: io::Error| self.unreachable(HttpError::Unreachable(error.to_string()));
        if length.map_err(failed)? as u64 > RESPONSE_MAX {
            return Err(self.not_a_node("the response is too large"));
        }
        Ok(String::from_utf8_lossy_owned(bytes))
    }

    fn unreachable(&self, error: HttpError) -> RequestError {
        let why = match error {
            HttpError::NotHttp(why) => return self.not_a_node(why),
            HttpError::Certificate(rejection) => plain(&rejection),
            HttpError::Unreachable(why) => format!(
                "{}; start a node with `roundsman run`, or specify another node with --api URL",
                io_message(&why)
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

fn json(body: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(body).expect("all keys of a request are strings")
}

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
        Some(path) => {
            let bytes = fs::read(path).map_err(|error| {
                let (path, why) = (path.display(), io_message(&error));
                Failure::Input(format!("cannot read --token-file {path}: {why}"))
            })?;
            Some(decode_lossy(&bytes).into_owned())
        }
    };
    let token = token.map(|token| token.trim().to_owned());
    match token {
        Some(token) if token.chars().any(|c| !c.is_ascii_graphic()) => Err(Failure::Input(
            "the API token must contain only printable ASCII characters, without spaces".to_owned(),
        )),
        other => Ok(other.filter(|token| !token.is_empty())),
    }
}

/// Formats an OS error in lower case, without the error number.
fn io_message(error: &impl ToString) -> String {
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
