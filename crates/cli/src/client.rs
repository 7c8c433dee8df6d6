//! Asks a node over its HTTP API.
//!
//! Blocking: one question at a time is all that the verbs need. Every answer is bounded in time
//! and size, except the stream of events. Does not know what the answers mean.

use std::fs;
use std::io::{self, BufReader};
use std::time::Duration;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::DeserializeOwned;
use serde_json::Value;
use thiserror::Error;
use ureq::http::{Response, StatusCode};
use ureq::tls::{Certificate, RootCerts, TlsConfig};
use ureq::typestate::WithoutBody;
use ureq::{Agent, Body, BodyReader, RequestBuilder};

use crate::arguments::NodeAddress;
use crate::failure::Failure;
use crate::table::plain;

/// The longest answer that is read, in bytes; a page of targets has far less.
const ANSWER_MAX: u64 = 256 << 20;

/// A stream that is read line by line.
pub(crate) type Lines = BufReader<BodyReader<'static>>;

/// Mail servers may look at a message for minutes.
const PATIENCE: Duration = Duration::from_mins(15);

/// How long a node may take to say that it lives, where there are others to ask.
const ALIVE_WITHIN: Duration = Duration::from_secs(2);

/// A node.
pub(crate) struct Client {
    http: Agent,
    base: String,
    /// All that may be asked, that one included.
    bases: Vec<String>,
    token: Option<String>,
}

/// Why a node did not answer as asked.
#[derive(Debug, Error)]
pub(crate) enum Trouble {
    /// Nobody answers there.
    #[error("can't reach {bases}: {why}; is `roundsman run` up? --api URL names another node")]
    Unreachable {
        /// Where.
        bases: String,
        /// What went wrong.
        why: String,
    },
    /// The node said no.
    #[error("{title}: {detail}{}", listed(.errors))]
    Problem {
        /// HTTP's status.
        status: u16,
        /// What kind of thing went wrong.
        title: String,
        /// What went wrong.
        detail: String,
        /// One line per mistake, where there are several.
        errors: Vec<String>,
    },
    /// Something answers, but not as a node does.
    #[error("{base} does not answer like a roundsman node: {what}")]
    NotANode {
        /// Where.
        base: String,
        /// What it does instead.
        what: String,
    },
}

/// What a node answered, if it did.
type Answered = Result<Response<Body>, ureq::Error>;

impl From<Trouble> for Failure {
    fn from(trouble: Trouble) -> Self {
        Self::Other(trouble.to_string())
    }
}

fn listed(errors: &[String]) -> String {
    errors.iter().map(|error| format!("\n{error}")).collect()
}

impl Client {
    /// The node that the arguments name; of several the first that answers, unless only one can be
    /// meant.
    pub(crate) fn new(node: &NodeAddress, is_for_one: bool) -> Result<Self, Failure> {
        let bases: Vec<String> = node
            .api
            .iter()
            .map(|api| base(api))
            .collect::<Result<_, _>>()?;
        if is_for_one && bases.len() > 1 {
            let text = "this changes the node that is asked: name that one alone with --api URL";
            return Err(Failure::Input(text.to_owned()));
        }
        let http = Agent::config_builder()
            .http_status_as_error(false)
            .max_redirects(0)
            .proxy(None)
            .user_agent(concat!("roundsman/", env!("CARGO_PKG_VERSION")))
            .tls_config(trust(&bases))
            .timeout_connect(Some(Duration::from_secs(5)))
            .timeout_recv_response(Some(Duration::from_secs(15)))
            .timeout_per_read(Some(Duration::from_secs(60)))
            .build()
            .new_agent();
        let first = bases.first().cloned();
        let mut client = Self {
            http,
            base: first.ok_or_else(|| Failure::Input("--api: no address is given".to_owned()))?,
            bases,
            token: token(node)?,
        };
        client.choose();
        Ok(client)
    }

    /// Goes on with the first node that answers, if there are several.
    pub(crate) fn choose(&mut self) {
        if self.bases.len() < 2 {
            return;
        }
        let is_alive = |base: &&String| {
            let asked = self.http.get(format!("{base}/healthz")).config();
            let asked = asked.timeout_global(Some(ALIVE_WITHIN)).build();
            asked
                .call()
                .is_ok_and(|answer| answer.status().is_success())
        };
        if let Some(alive) = self.bases.iter().find(is_alive) {
            self.base = alive.clone();
        }
    }

    /// The document at `path`. The token is shown only to a node that wants to see it.
    pub(crate) fn get(&self, path: &str) -> Result<Value, Trouble> {
        let request = || self.http.get(format!("{}{path}", self.base));
        self.document(self.read(request))
    }

    /// Like [`Self::get`], but decodes into `T`, which is much cheaper for large documents.
    pub(crate) fn get_as<T: DeserializeOwned>(&self, path: &str) -> Result<T, Trouble> {
        let request = || self.http.get(format!("{}{path}", self.base));
        let text = self.body(&mut self.accepted(self.read(request))?)?;
        serde_json::from_str(&text).map_err(|error| self.not_a_node(error))
    }

    /// What a request for reading is answered with.
    fn read(&self, request: impl Fn() -> RequestBuilder<WithoutBody>) -> Answered {
        let answer = request().call();
        let is_refused = |answer: &Response<Body>| answer.status() == StatusCode::UNAUTHORIZED;
        match &answer {
            Ok(refused) if self.token.is_some() && is_refused(refused) => {
                self.signed(request()).call()
            }
            _ => answer,
        }
    }

    /// The document that a write to `path` is answered with.
    pub(crate) fn post(&self, path: &str) -> Result<Value, Trouble> {
        let request = self.http.post(format!("{}{path}", self.base));
        self.document(self.signed(request).send_empty())
    }

    /// The same where the node waits for others, each of which has a deadline of its own.
    pub(crate) fn post_patiently(&self, path: &str) -> Result<Value, Trouble> {
        let request = self.http.post(format!("{}{path}", self.base)).config();
        let request = request.timeout_recv_response(Some(PATIENCE)).build();
        self.document(self.signed(request).send_empty())
    }

    /// The same with a document to write.
    pub(crate) fn post_json(&self, path: &str, body: &Value) -> Result<Value, Trouble> {
        let request = self.http.post(format!("{}{path}", self.base));
        self.document(self.signed(request).send_json(body))
    }

    /// Takes what is at `path` away.
    pub(crate) fn delete(&self, path: &str) -> Result<Value, Trouble> {
        let request = self.http.delete(format!("{}{path}", self.base));
        self.document(self.signed(request).call())
    }

    /// The lines of the stream at `path`, from after event `last` on.
    pub(crate) fn stream(&self, path: &str, last: Option<&str>) -> Result<Lines, Trouble> {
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

    /// The bytes at `path`, which the node gives only to who shows the token.
    pub(crate) fn download(&self, path: &str) -> Result<BodyReader<'static>, Trouble> {
        let request = self.http.get(format!("{}{path}", self.base));
        let response = self.accepted(self.signed(request).call())?;
        Ok(response.into_body().into_reader())
    }

    /// The request with the token, where there is one: reading may need it, too.
    fn signed<Any>(&self, request: RequestBuilder<Any>) -> RequestBuilder<Any> {
        match &self.token {
            Some(token) => request.header("Authorization", format!("Bearer {token}")),
            None => request,
        }
    }

    fn document(&self, answer: Answered) -> Result<Value, Trouble> {
        let mut response = self.accepted(answer)?;
        let text = self.body(&mut response)?;
        if text.is_empty() {
            return Ok(Value::Null);
        }
        serde_json::from_str(&text).map_err(|error| self.not_a_node(error))
    }

    /// The answer if the node said yes.
    fn accepted(&self, answer: Answered) -> Result<Response<Body>, Trouble> {
        let mut response = answer.map_err(|error| self.unreachable(&error))?;
        if response.status().is_success() {
            return Ok(response);
        }
        let status = response.status();
        let text = self.body(&mut response)?;
        match serde_json::from_str::<Value>(&text) {
            Ok(_) if status == StatusCode::UNAUTHORIZED => Err(self.unauthorized()),
            Ok(problem) if problem["title"].is_string() => {
                Err(read_problem(status.as_u16(), &problem))
            }
            _ => Err(self.not_a_node(format!("status {status}"))),
        }
    }

    /// The node speaks of headers; whoever runs a command gives a file.
    fn unauthorized(&self) -> Trouble {
        let detail = match self.token {
            None => {
                "this needs the node's token: give the file that holds it with --token-file, or set ROUNDSMAN_TOKEN"
            }
            Some(_) => {
                "this is not the node's token; it is what api.token_file or api.token of its config says"
            }
        };
        Trouble::Problem {
            status: StatusCode::UNAUTHORIZED.as_u16(),
            title: "Unauthorized".to_owned(),
            detail: detail.to_owned(),
            errors: Vec::new(),
        }
    }

    fn body(&self, response: &mut Response<Body>) -> Result<String, Trouble> {
        response
            .body_mut()
            .with_config()
            .limit(ANSWER_MAX)
            .read_to_string()
            .map_err(|error| match error {
                ureq::Error::BodyExceedsLimit(_) => self.not_a_node("the answer is too large"),
                other => self.unreachable(&other),
            })
    }

    fn unreachable(&self, error: &ureq::Error) -> Trouble {
        let why = match error {
            ureq::Error::Io(error) => words(error),
            ureq::Error::HostNotFound => "name not found".to_owned(),
            ureq::Error::Timeout(_) => "no answer in time".to_owned(),
            ureq::Error::ConnectionFailed => "connection failed".to_owned(),
            ureq::Error::Protocol(_) => return self.not_a_node(error),
            other => other.to_string(),
        };
        let lower = why.to_lowercase();
        let why = match () {
            () if lower.contains("causedasendentity") => "its certificate is an authority's (CA:TRUE), not a server's; make one with `-addext basicConstraints=critical,CA:FALSE`".to_owned(),
            () if lower.contains("unknownissuer") => "nobody whom this machine trusts has signed its certificate; name the authority's file in SSL_CERT_FILE".to_owned(),
            () => why,
        };
        Trouble::Unreachable {
            // Where there are several, none answered when one was chosen, or that one has ended since.
            bases: self.bases.join(" or "),
            why,
        }
    }

    fn not_a_node(&self, what: impl ToString) -> Trouble {
        Trouble::NotANode {
            base: self.base.clone(),
            what: plain(&what.to_string()),
        }
    }
}

/// `name` as one segment of a path.
pub(crate) fn segment(name: &str) -> String {
    utf8_percent_encode(name, NON_ALPHANUMERIC).to_string()
}

/// `pairs` as a query string with its question mark; empty when there are none.
pub(crate) fn query(pairs: &[(&str, &str)]) -> String {
    let pairs: Vec<String> = pairs
        .iter()
        .map(|(key, value)| format!("{key}={}", segment(value)))
        .collect();
    match pairs.is_empty() {
        true => String::new(),
        false => format!("?{}", pairs.join("&")),
    }
}

/// Reads `application/problem+json`.
fn read_problem(status: u16, problem: &Value) -> Trouble {
    let text = |key| plain(problem[key].as_str().unwrap_or_default());
    let errors = problem["errors"].as_array();
    Trouble::Problem {
        status,
        title: text("title"),
        detail: text("detail"),
        errors: errors.map_or_else(Vec::new, |all| all.iter().map(mistake).collect()),
    }
}

/// A mistake as `file:line:column: message`, as far as it says where it is.
fn mistake(error: &Value) -> String {
    let message = error.as_str().or(error["message"].as_str());
    let message = message.map_or_else(|| error.to_string(), str::to_owned);
    let place: String = [
        error["file"].as_str().map(str::to_owned),
        error["line"].as_u64().map(|line| line.to_string()),
        error["column"].as_u64().map(|column| column.to_string()),
    ]
    .into_iter()
    .flatten()
    .map(|part| part + ":")
    .collect();
    let gap = if place.is_empty() { "" } else { " " };
    plain(&format!("{place}{gap}{message}"))
}

/// What the machine trusts, or the file that `SSL_CERT_FILE` names; read only where it is needed.
fn trust(bases: &[String]) -> TlsConfig {
    let roots = match bases.iter().any(|base| base.starts_with("https://")) {
        true => net::tls::trust::machine_roots(),
        false => Vec::new(),
    };
    let roots: Vec<Certificate<'static>> = roots
        .iter()
        .map(|der| Certificate::from_der(der).to_owned())
        .collect();
    TlsConfig::builder()
        .root_certs(RootCerts::new_with_certs(&roots))
        .build()
}

fn base(api: &str) -> Result<String, Failure> {
    let api = api.trim_end_matches('/');
    match api.split_once("://") {
        Some(("http" | "https", host)) if !host.is_empty() => Ok(api.to_owned()),
        None if !api.is_empty() => Ok(format!("http://{api}")),
        _ => Err(Failure::Input(format!(
            "--api {api}: write it as http://HOST:PORT or https://HOST:PORT"
        ))),
    }
}

fn token(node: &NodeAddress) -> Result<Option<String>, Failure> {
    let token = match &node.token_file {
        None => std::env::var("ROUNDSMAN_TOKEN").ok(),
        Some(path) => Some(fs::read_to_string(path).map_err(|error| {
            Failure::Input(format!(
                "--token-file {}: {}",
                path.display(),
                words(&error)
            ))
        })?),
    };
    let token = token.map(|token| token.trim().to_owned());
    match token {
        Some(token) if token.chars().any(|c| !c.is_ascii_graphic()) => Err(Failure::Input(
            "the token holds a character that no header can carry".to_owned(),
        )),
        other => Ok(other.filter(|token| !token.is_empty())),
    }
}

/// What the system said, without its number and in lower case.
fn words(error: &io::Error) -> String {
    let text = error.to_string();
    let text = text.split(" (os error").next().unwrap_or(&text);
    text.to_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_travel_as_one_segment_whatever_they_hold() {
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
    fn a_problem_lists_its_mistakes_with_their_places() {
        let problem = serde_json::json!({
            "title": "Unprocessable Content", "detail": "2 mistakes",
            "errors": [{"file": "a.yaml", "line": 3, "column": 5, "message": "no"}, {"message": "x"}],
        });
        assert_eq!(
            read_problem(422, &problem).to_string(),
            "Unprocessable Content: 2 mistakes\na.yaml:3:5: no\nx"
        );
    }
}
