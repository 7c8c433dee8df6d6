//! One token request of the client credentials grant, for native checks and `/probe`.
//!
//! Redirects are not followed, because the request carries the client secret.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use config_reader::secret::Redactor;
use model::{Detail, Reason};
use net::ProbeError;
use net::connect::connect;
use net::proxy::basic;
use serde_json::Value;
use url::{Url, form_urlencoded};

use super::is_public_parameter;
use crate::Run;
use crate::http::exchange;
use crate::http::request::Request;
use crate::http::response::{Body, ReadOptions, Response};

/// The name of a token request in errors.
pub(crate) const ACTIVITY: &str = "OAuth2 token request";

const RESPONSE_MAX: u32 = 256 << 10;
/// The most characters that are quoted from an error response.
const QUOTED_MAX: usize = 200;
const RETRY_AFTER_MAX: Duration = Duration::from_hours(1);

/// The parameters of a token request, apart from the secret.
#[derive(Debug)]
pub(crate) struct Grant {
    pub(crate) url: Url,
    pub(crate) client_id: String,
    pub(crate) scopes: Vec<String>,
    pub(crate) parameters: Vec<(String, String)>,
}

/// Where the client credentials are sent. Some providers accept only one of the two.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Style {
    #[default]
    Header,
    Body,
}

pub(crate) struct Issued {
    /// The authorization scheme, such as `Bearer`.
    pub(crate) scheme: String,
    pub(crate) token: String,
    /// `None` if `expires_in` is missing, zero or not a number.
    pub(crate) lifetime: Option<Duration>,
    pub(crate) style: Style,
}

/// A failed token request.
pub(crate) struct Denied {
    pub(crate) error: ProbeError,
    pub(crate) retry_after: Option<Duration>,
}

impl Grant {
    /// Requests a token from the endpoint of `run`. If the endpoint rejects the credentials in the
    /// style `first`, the other style is tried. Errors contain no secrets.
    pub(crate) async fn fetch(
        &self,
        run: &Run<'_>,
        secret: &str,
        first: Style,
    ) -> Result<Issued, Denied> {
        if secret.is_empty() {
            return self.attempt(run, secret, Style::Body).await;
        }

        let error = match self.attempt(run, secret, first).await {
            Err(Denied {
                error,
                retry_after: None,
            }) if may_be_wrong_style(&error) => error,
            result => return result,
        };

        let (other, place) = match first {
            Style::Header => (Style::Body, "body"),
            Style::Body => (Style::Header, "header"),
        };
        self.attempt(run, secret, other).await.map_err(|second| {
            // Either error may be the relevant one, depending on the style that the provider uses.
            if second.error == error {
                return second;
            }
            let first = error.detail.unwrap_or_default();
            let words = second.error.description();
            let detail = format!("{first}; with the credentials in the {place}: {words}");
            let error = ProbeError {
                result: error.result,
                detail: Some(detail.into()),
            };
            Denied { error, ..second }
        })
    }

    async fn attempt(&self, run: &Run<'_>, secret: &str, style: Style) -> Result<Issued, Denied> {
        let request = self.request(secret, style);
        let response = loop {
            match send(run, &request).await {
                Err(error) if run.retries_with_openssl(&error) => {}
                result => break result,
            }
        };

        let retry_after = response.as_ref().ok().and_then(retry_after);
        let retry_after = retry_after.map(|delay| delay.min(RETRY_AFTER_MAX));
        let result = response.and_then(|response| issued(&response, style));

        result.map_err(|error| {
            let mut secrets = Redactor::default();
            secrets.url(&request.path);
            secrets.add(secret);
            secrets.add(&encode(secret));
            let login = String::from_utf8_lossy(request.header("Authorization"));
            secrets.add(login.trim_start_matches("Basic "));
            for (name, value) in &self.parameters {
                if !is_public_parameter(name) {
                    secrets.add(value);
                }
            }

            let detail = error.detail.map(|detail| secrets.redact(&detail).into());
            let error = ProbeError { detail, ..error };
            Denied { error, retry_after }
        })
    }

    fn request(&self, secret: &str, style: Style) -> Request {
        let mut form = form_urlencoded::Serializer::new(String::new());
        // Some providers have their own name for this grant.
        if !self.parameters.iter().any(|(name, _)| name == "grant_type") {
            form.append_pair("grant_type", "client_credentials");
        }
        if !self.scopes.is_empty() {
            form.append_pair("scope", &self.scopes.join(" "));
        }
        form.extend_pairs(&self.parameters);

        let header = |name: &str, value: &str| (name.to_owned(), value.to_owned());
        let mut headers = vec![
            header("Accept", "application/json"),
            header("Content-Type", "application/x-www-form-urlencoded"),
        ];
        if style == Style::Header {
            // RFC 6749, section 2.3.1, requires this encoding before Base64.
            let login = basic(&encode(&self.client_id), &encode(secret));
            headers.push(header("Authorization", &login));
        } else {
            form.append_pair("client_id", &self.client_id);
            if !secret.is_empty() {
                form.append_pair("client_secret", secret);
            }
        }

        Request::new("POST", &self.url, headers, Some(&form.finish()), false)
    }
}

fn encode(text: &str) -> String {
    form_urlencoded::byte_serialize(text.as_bytes()).collect()
}

/// An endpoint that is unreachable or overloaded gets no second request.
fn may_be_wrong_style(error: &ProbeError) -> bool {
    matches!(
        error.reason(),
        Some(Reason::Status(400..=428 | 430..=500) | Reason::Unexpected)
    )
}

async fn send(run: &Run<'_>, request: &Request) -> Result<Response, ProbeError> {
    let endpoint = &run.options.endpoint;
    let socket = connect(run, endpoint, run.options.secure.as_deref(), true).await?;
    let mut response = Response::new(ReadOptions {
        bodiless: false,
        head: true,
        redirect: false,
        body: Body::Store,
        max_body: RESPONSE_MAX,
    });
    exchange::once(run, socket, endpoint, &request.bytes(), &mut response).await?;
    Ok(response)
}

/// The delay that the `Retry-After` header requests. The caller must limit it.
pub(crate) fn retry_after(response: &Response) -> Option<Duration> {
    let header = |name| Some(str::from_utf8(response.header(name).first()?).ok()?.trim());
    let date = |name| httpdate::parse_http_date(header(name)?).ok();
    Some(match header("Retry-After")?.parse() {
        Ok(seconds) => Duration::from_secs(seconds),
        // The server's own date makes the delay independent of this node's clock.
        Err(_) => {
            let now = date("Date").unwrap_or_else(SystemTime::now);
            date("Retry-After")?.duration_since(now).ok()?
        }
    })
}

/// The members of a JSON object or a form. Providers do not always declare the right type.
fn members(body: &[u8]) -> BTreeMap<String, String> {
    let Ok(object) = serde_json::from_slice::<BTreeMap<String, Value>>(body) else {
        let form = form_urlencoded::parse(body.trim_ascii());
        return form.into_owned().collect();
    };
    let text = |(name, value)| match value {
        Value::String(text) => Some((name, text)),
        Value::Number(number) => Some((name, number.to_string())),
        _ => None,
    };
    object.into_iter().filter_map(text).collect()
}

fn issued(response: &Response, style: Style) -> Result<Issued, ProbeError> {
    let members = members(&response.text()?);
    let member = |name: &str| members.get(name).map_or("", String::as_str);
    let error = ["error", "error_description"].map(member);
    let error = Vec::from_iter(error.into_iter().filter(|text| !text.is_empty())).join(": ");
    let error: String = error.chars().take(QUOTED_MAX).collect();
    let error = error.replace(char::is_control, " ");

    let status = response.status();
    let token = member("access_token");
    let scheme = match member("token_type") {
        kind if kind.is_empty() || kind.eq_ignore_ascii_case("bearer") => "Bearer",
        kind => kind,
    };

    let (reason, detail) = match status {
        // Some providers report errors with status 200.
        200..300 if !member("error").is_empty() => (Reason::Unexpected, &*error),
        200..300 if token.is_empty() => (Reason::Unexpected, "the response has no 'access_token'"),
        200..300
            if [scheme, token]
                .iter()
                .any(|it| it.contains(char::is_control)) =>
        {
            (Reason::Unexpected, "the token contains control characters")
        }
        200..300 => {
            let seconds = member("expires_in").trim().parse::<f64>().ok();
            let seconds = seconds.filter(|seconds| seconds.is_normal());
            return Ok(Issued {
                scheme: scheme.to_owned(),
                token: token.to_owned(),
                lifetime: seconds.map(|it| Duration::from_secs_f64(it.clamp(1.0, 86_400.0))),
                style,
            });
        }
        300..400 => (
            Reason::Status(status),
            "redirects are not followed; set 'token_url' to the final URL",
        ),
        _ if error.is_empty() => {
            let detail = Detail::Expected("200-299").to_string();
            return Err(ProbeError::new(Reason::Status(status), detail));
        }
        _ => (Reason::Status(status), &*error),
    };
    Err(ProbeError::new(reason, detail))
}
