//! An HTTP endpoint of a sink, and what its responses mean for delivery.

use std::fmt;

use base::Duration;
use config_reader::secret::Secret;
use health::alerting::Answer;
use hyper::Method;
use hyper::header::{self, HeaderMap, HeaderName, HeaderValue};
use net::http_client::{HttpClient, HttpRequest, Proxy, Route};
use serde_json::Value;
use url::Url;

use crate::redact::Redactor;

/// The longest delay that a rate limit can impose.
const RETRY_AFTER_MAX: Duration = Duration::from_mins(15);

/// A URL with its headers and route.
#[derive(Clone, PartialEq, Eq)]
pub struct Hook {
    pub(crate) url: Url,
    pub(crate) headers: Vec<(String, Secret)>,
    pub(crate) route: Route,
}

impl fmt::Debug for Hook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Hook").finish_non_exhaustive()
    }
}

impl Hook {
    /// A hook without headers, on the default route.
    pub(crate) fn to(url: Url) -> Self {
        Self {
            url,
            headers: Vec::new(),
            route: Route::default(),
        }
    }

    /// Fails if a header could never be sent.
    pub(crate) fn check(&self) -> Result<(), String> {
        for (name, value) in &self.headers {
            if name.parse::<HeaderName>().is_err() {
                return Err("a name in 'headers' is invalid; use letters, digits and '-'".into());
            }
            if HeaderValue::from_str(value.expose()).is_err() {
                return Err(format!(
                    "the value of header '{name}' contains a line break or another control character"
                ));
            }
        }
        Ok(())
    }

    pub(crate) fn post(&self, kind: &'static str, body: Vec<u8>) -> HttpRequest {
        let headers = self.headers.iter();
        let headers = headers.map(|(name, value)| (name.clone(), value.expose().to_owned()));
        HttpRequest {
            method: Method::POST,
            url: self.url.clone(),
            headers: headers.collect(),
            kind,
            body,
            route: self.route.clone(),
        }
    }

    pub(crate) fn json(&self, body: &Value) -> HttpRequest {
        self.post("application/json", body.to_string().into_bytes())
    }

    pub(crate) fn secrets(&self) -> Redactor {
        let mut secrets = Redactor::default();
        secrets.add_url(&self.url);
        for (_, value) in &self.headers {
            secrets.add(value.expose());
        }
        if let Proxy::At(proxy) = &self.route.proxy
            && let Ok(url) = proxy.expose().parse()
        {
            secrets.add_url(&url);
        }
        secrets
    }
}

/// A sink's response.
pub(crate) struct Response {
    pub(crate) status: u16,
    pub(crate) text: String,
    /// Null unless the body is JSON.
    pub(crate) json: Value,
    headers: HeaderMap,
}

/// Sends a request. `meaning` returns the status that a response stands for, if it differs from
/// the status line.
pub(crate) async fn send(
    postman: &HttpClient,
    post: &HttpRequest,
    secrets: &Redactor,
    meaning: impl FnOnce(&Response) -> Option<u16>,
) -> Answer {
    let (head, body) = match postman.send(post).await {
        Ok(response) => response,
        Err(answer) => return answer,
    };
    let response = Response {
        status: head.status.as_u16(),
        text: String::from_utf8_lossy(&body).trim().to_owned(),
        json: serde_json::from_slice(&body).unwrap_or_default(),
        headers: head.headers,
    };
    let why = || response.describe(secrets).into();
    match meaning(&response).unwrap_or(response.status) {
        200..=299 => Answer::Heard,
        429 => Answer::Later(response.retry_after(), why()),
        503 if response.headers.contains_key(header::RETRY_AFTER) => {
            Answer::Later(response.retry_after(), why())
        }
        // The server may have acted on the request before it failed or redirected.
        302 | 303 | 500.. => Answer::Lost(why()),
        // These errors are temporary, or apply to every message.
        ..=399 | 401..=403 | 405 | 407 | 408 | 421 | 423..=426 => Answer::Refused(why()),
        _ => Answer::Rejected(why()),
    }
}

impl Response {
    pub(crate) const fn is_success(&self) -> bool {
        matches!(self.status, 200..=299)
    }

    fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    fn describe(&self, secrets: &Redactor) -> String {
        let status = self.status;
        if matches!(status, 300..=399) {
            // The new path is as secret as the old one, and the body usually repeats it.
            let to = self.header("location").and_then(|to| Url::parse(to).ok());
            let to = to.map(|to| secrets.excerpt(&to.origin().ascii_serialization()));
            let to = to.as_deref().unwrap_or("another path");
            return format!(
                "status {status}: redirect to {to} not followed; configure the final URL"
            );
        }
        match &self.json {
            _ if self.text.is_empty() => format!("status {status}"),
            Value::Null => format!("status {status}: {}", secrets.excerpt(&self.text)),
            // Serializing again undoes `\u` escapes, which would disguise a secret.
            json => format!("status {status}: {}", secrets.excerpt(&json.to_string())),
        }
    }

    /// The delay that the headers or the body (Telegram, Discord) ask for.
    fn retry_after(&self) -> Duration {
        let seconds = |name| self.header(name)?.trim().parse::<f64>().ok();
        let date = |name| httpdate::parse_http_date(self.header(name)?).ok();
        // The server's own date makes the delay independent of this node's clock.
        let now = date("date").unwrap_or_else(std::time::SystemTime::now);
        let until = date("retry-after").and_then(|at| at.duration_since(now).ok());
        let delays = [
            seconds("retry-after"),
            until.map(|delay| delay.as_secs_f64()),
            self.json["parameters"]["retry_after"].as_f64(),
            self.json["retry_after"].as_f64(),
            seconds("x-ratelimit-reset-after"),
        ];
        let mut delays = delays.into_iter().flatten();
        let delay = delays.find(|delay| *delay >= 0.0).unwrap_or(30.0);
        Duration::from_secs_f64(delay.clamp(1.0, RETRY_AFTER_MAX.as_secs_f64()))
    }
}
