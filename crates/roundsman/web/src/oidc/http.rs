//! Sends requests to the provider, and follows no redirects.
//!
//! Responses are read as plain JSON, because the types of `openidconnect` reject a whole document
//! for one unexpected field, even if we never use it.

use axum::http::{Method, StatusCode};
use base::Duration;
use config::Oidc;
use net::http_client::{HttpClient, HttpRequest};
use serde_json::Value;
use url::Url;

use super::Failure;

const TIMEOUT: Duration = Duration::from_secs(10);
const RESPONSE_MAX: usize = 1 << 20;

pub(super) struct Request<'a> {
    /// The request's name in errors.
    pub(super) step: &'static str,
    pub(super) url: &'a str,
    pub(super) authorization: Option<String>,
    /// The body of a POST request.
    pub(super) form: Option<String>,
}

pub(super) struct Response {
    /// The step and the URL, for errors.
    source: String,
    status: StatusCode,
    is_jwt: bool,
    body: Vec<u8>,
}

impl<'a> Request<'a> {
    pub(super) const fn new(step: &'static str, url: &'a str) -> Self {
        Self {
            step,
            url,
            authorization: None,
            form: None,
        }
    }

    pub(super) async fn send(self, oidc: &Oidc) -> Result<Response, Failure> {
        let source = format!("{}: {}", self.step, self.url);
        let response = tokio::time::timeout(TIMEOUT, self.fetch(oidc, source.clone())).await;
        let response = response.unwrap_or_else(|_| Err(format!("timed out after {TIMEOUT:?}")));
        response.map_err(|why| Failure::provider(format!("{source}: {why}")))
    }

    async fn fetch(self, oidc: &Oidc, source: String) -> Result<Response, String> {
        let url = Url::parse(self.url).map_err(|why| why.to_string())?;
        if !Oidc::is_secure(&url) {
            return Err("the provider's endpoints must use https".to_owned());
        }

        let (method, kind) = match self.form {
            Some(_) => (Method::POST, Some("application/x-www-form-urlencoded")),
            None => (Method::GET, None),
        };
        let headers = [
            ("accept", Some("application/json")),
            ("content-type", kind),
            ("authorization", self.authorization.as_deref()),
        ];
        let headers = headers.map(|(name, value)| Some((name.to_owned(), value?.to_owned())));
        let request = HttpRequest {
            method,
            url,
            headers: headers.into_iter().flatten().collect(),
            kind: "",
            body: self.form.unwrap_or_default().into_bytes(),
            route: oidc.route.clone(),
        };

        let client = HttpClient::new();
        let (head, mut body) = client.stream(&request).await?;
        let kind = head.headers.get("content-type");
        let kind = kind.map(|it| it.as_bytes().to_ascii_lowercase());
        Ok(Response {
            source,
            status: head.status,
            is_jwt: kind.is_some_and(|it| it.starts_with(b"application/jwt")),
            body: body.read_to_end(RESPONSE_MAX).await?,
        })
    }
}

impl Response {
    pub(super) fn json(&self) -> Result<Value, Failure> {
        let why = match serde_json::from_slice(&self.body) {
            _ if self.status != StatusCode::OK => {
                let status = Some(format!("status {}", self.status));
                let parts = [status, self.field("error"), self.field("error_description")];
                Vec::from_iter(parts.into_iter().flatten()).join(": ")
            }
            Ok(document) => return Ok(document),
            Err(why) => format!("the response is not JSON: {why}"),
        };
        Err(Failure::provider(format!("{}: {why}", self.source)))
    }

    /// The body of a successful response that is signed.
    pub(super) fn jwt(&self) -> Option<&str> {
        let text = std::str::from_utf8(self.body.trim_ascii()).ok();
        text.filter(|_| self.is_jwt && self.status == StatusCode::OK)
    }

    /// A string in the body, whatever the status.
    pub(super) fn field(&self, name: &str) -> Option<String> {
        let document: Value = serde_json::from_slice(&self.body).ok()?;
        document[name].as_str().map(str::to_owned)
    }
}
