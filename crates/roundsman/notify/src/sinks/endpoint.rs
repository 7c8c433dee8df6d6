//! An HTTP endpoint of a sink, and what its responses mean for delivery.

use base::Duration;
use config_reader::decode::{Decoder, Fields};
use config_reader::secret::Secret;
use config_reader::yaml::{Kind, Node};
use config_reader::{Diagnostic, Message, message, term};
use hyper::Method;
use hyper::header::{self, HeaderMap, HeaderName, HeaderValue};
use model::alerting::Answer;
use net::http_client::{HttpClient, HttpRequest, Proxy, Route};
use serde_json::Value;
use url::Url;

use crate::redact::Redactor;
use crate::sinks::parser::{Parser, unused_tls};

const RETRY_AFTER_MAX: Duration = Duration::from_mins(15);

// The statuses that errors in a response body are mapped to.
pub(crate) const BAD_MESSAGE: u16 = 400;
pub(crate) const BAD_SINK: u16 = 403;
pub(crate) const THROTTLED: u16 = 429;
pub(crate) const UNKNOWN: u16 = 502;

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Endpoint {
    pub(crate) url: Url,
    pub(crate) headers: Vec<(String, Secret)>,
    /// Values besides the URL and headers to redact from errors.
    pub(crate) redacted: Vec<Secret>,
    route: Route,
}

impl Parser<'_, '_> {
    /// Notes that the sink is reached through `endpoint`.
    pub(crate) fn connects_to(&mut self, endpoint: &Endpoint) {
        self.sink.servers.extend(endpoint.server());
        self.hosts.extend(endpoint.hosts());
        if endpoint.url.scheme() == "http" && self.route.as_ref().is_some_and(|it| it.tls.is_some())
        {
            self.warn(unused_tls());
        }
        let mut names = endpoint.headers.iter().map(|(name, _)| name);
        if !endpoint.url.username().is_empty()
            && names.any(|it| it.eq_ignore_ascii_case("authorization"))
        {
            self.warn(
                "the credentials in the URL are not sent beside others; remove one of them from",
            );
        }
    }
}

pub(crate) fn url(decoder: &mut Decoder<'_>, key: &str, node: &Node<'_>) -> Option<Url> {
    let url = Url::parse(&decoder.expanded(key, node)?).ok();
    let url = url.filter(|url| matches!(url.scheme(), "http" | "https") && url.has_host());
    // The URL may be a secret, so the error omits it.
    let message = || {
        message!(
            "{} must be a URL that starts with http:// or https://",
            term::key(key)
        )
    };
    decoder.value(node.at, url.ok_or_else(message))
}

/// The keys of an HTTP sink besides `url` and `headers`, and the endpoint that they may modify.
pub(crate) struct Keys<'a, 'e, 'f> {
    pub(crate) decoder: &'a mut Decoder<'e>,
    pub(crate) fields: &'a mut Fields<'f>,
    pub(crate) endpoint: &'a mut Endpoint,
    /// The required key that is absent, if there is one.
    missing: &'static str,
}

impl Keys<'_, '_, '_> {
    pub(crate) fn text(&mut self, key: &'static str) -> Option<String> {
        self.fields.read(self.decoder, key, Decoder::expanded)
    }

    /// Reads a secret from either key, and redacts it from errors.
    pub(crate) fn secret(&mut self, key: &'static str, file_key: &'static str) -> Option<Secret> {
        let secret = config_reader::values::secret(self.decoder, self.fields, (key, file_key))?;
        self.endpoint.redacted.push(secret.clone());
        Some(secret)
    }

    /// Like [`Self::secret`]. If the secret is absent, the sink's error is about `key`.
    pub(crate) fn required_secret(
        &mut self,
        key: &'static str,
        file_key: &'static str,
    ) -> Option<Secret> {
        let secret = self.secret(key, file_key);
        if secret.is_none() {
            self.missing = key;
        }
        secret
    }
}

impl Endpoint {
    pub(crate) fn new(url: Url, route: &Option<Route>) -> Self {
        Self {
            url,
            headers: Vec::new(),
            redacted: Vec::new(),
            route: route.clone().unwrap_or_default(),
        }
    }

    /// Reads a URL, or a mapping with `url`, `headers` and the keys that `rest` reads. After a plain
    /// URL, `rest` receives no keys. Its error completes the sentence "'KIND' needs …".
    pub(crate) fn parse<T>(
        parser: &mut Parser<'_, '_>,
        mut node: Node<'_>,
        mut default_url: Option<Url>,
        rest: impl FnOnce(&mut Keys<'_, '_, '_>) -> Result<T, Message>,
    ) -> Option<(Self, T)> {
        let decoder = &mut *parser.decoder;
        let kind = parser.kind;
        if matches!(node.kind, Kind::Scalar { .. }) {
            default_url = Some(url(decoder, kind, &node)?);
            node.kind = Kind::Map(Vec::new());
        }

        let mut fields = decoder.fields(message!("the {}'s settings", term::sink()), node)?;
        let headers = fields.take("headers");
        let url = fields.read(decoder, "url", url).or(default_url);
        let mut key = if url.is_none() { "url" } else { "" };
        let parsed = url
            .ok_or_else(|| message!("a {}", term::key("url")))
            .and_then(|url| {
                let mut endpoint = Self::new(url, &parser.route);
                let headers = headers.and_then(|node| decoder.pairs(term::key("headers"), node));
                for (key, value) in headers.unwrap_or_default() {
                    let value =
                        Secret::new(&decoder.expanded(&key.text, &value).unwrap_or_default());
                    endpoint.headers.push((key.text.into_owned(), value));
                }

                let mut keys = Keys {
                    decoder,
                    fields: &mut fields,
                    endpoint: &mut endpoint,
                    missing: "",
                };
                let rest = rest(&mut keys).inspect_err(|_| key = keys.missing)?;
                Ok((endpoint, rest))
            });

        fields.finish(decoder, &[]);
        let parsed = parsed.map_err(|missing| {
            Diagnostic::missing(key, message!("{} needs {}", term::key(kind), missing))
        });
        let (endpoint, rest) = decoder.value(parser.at, parsed)?;
        decoder.value(parser.at, endpoint.check_headers())?;

        parser.connects_to(&endpoint);
        Some((endpoint, rest))
    }

    pub(crate) fn server(&self) -> Option<model::Server> {
        self.route.destination(&self.url)
    }

    /// The host of the URL, and that of a configured proxy.
    pub(crate) fn hosts(&self) -> impl Iterator<Item = String> {
        let proxy = match &self.route.proxy {
            Proxy::Url(proxy) => Url::parse(proxy.expose()).ok(),
            Proxy::None | Proxy::FromEnvironment => None,
        };
        let urls = [self.url.clone()].into_iter().chain(proxy);
        urls.filter_map(|url| url.host_str().map(str::to_owned))
    }

    fn check_headers(&self) -> Result<(), Message> {
        self.headers.iter().try_for_each(|(name, value)| {
            let invalid = |_| {
                message!(
                    "invalid header name in {}; use letters, digits and '-'",
                    term::key("headers")
                )
            };
            name.parse::<HeaderName>().map_err(invalid)?;
            let error = |_| message!("header '{name}' contains a line break or control character");
            // Unlike `from_str`, this accepts text that is not ASCII.
            HeaderValue::from_bytes(value.expose().as_bytes())
                .map(drop)
                .map_err(error)
        })
    }

    pub(crate) fn append_path(&mut self, suffix: &str) {
        let path = format!("{}{suffix}", self.url.path().trim_end_matches('/'));
        self.url.set_path(&path);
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
        let headers = self.headers.iter().map(|(_, value)| value);
        for value in headers.chain(&self.redacted) {
            secrets.add(value.expose());
        }
        if let Some(login) = self.route.proxy_login(&self.url) {
            secrets.add(login.expose());
        }
        secrets
    }
}

pub(crate) struct Response {
    pub(crate) status: u16,
    pub(crate) text: String,
    /// Null unless the body is JSON.
    pub(crate) json: Value,
    headers: HeaderMap,
}

/// Sends a request. `classify` returns the effective status of a response, if it differs from the
/// status line.
pub(crate) async fn send(
    client: &HttpClient,
    request: &HttpRequest,
    secrets: &Redactor,
    classify: impl FnOnce(&Response) -> Option<u16>,
) -> Answer {
    let (head, body) = match client.send(request).await {
        Ok(response) => response,
        Err(answer) => return answer,
    };

    let response = Response {
        status: head.status.as_u16(),
        text: String::from_utf8_lossy(&body).trim().to_owned(),
        json: serde_json::from_slice(&body).unwrap_or_default(),
        headers: head.headers,
    };
    let why = || {
        let why = response.describe(secrets);
        client.without_secret_hosts(why, request).into()
    };

    match classify(&response).unwrap_or(response.status) {
        200..=299 => Answer::Delivered,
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

    /// The delay that the headers or the body (Telegram, Discord) specify.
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
