//! The `http` probe: a request and conditions on its response.
//!
//! Requests are written directly, and responses parsed with `httparse`. An HTTP client library costs about 20% more
//! CPU for each new connection, and hides the phase timings.

pub mod auth;
mod codec;
pub mod config;
pub(crate) mod content;
pub(crate) mod cookie;
mod discard;
pub(crate) mod dynamic;
pub(crate) mod excerpt;
pub(crate) mod exchange;
pub(crate) mod expect;
mod export;
pub(crate) mod follow;
pub(crate) mod http2;
pub(crate) mod idle;
pub(crate) mod json;
pub(crate) mod keep;
pub mod oauth2;
pub(crate) mod prepare;
pub(crate) mod redirect;
pub(crate) mod request;
pub(crate) mod response;
pub(crate) mod run;
pub(crate) mod secret_file;
#[cfg(test)]
mod tests;

use base::Duration;
use base::wire::{DecodeError, Reader, Writer};
use config_reader::{Decoder, Node, Object};
use model::{Reason, SecretSource, redact};
use net::{Close, ConnectOptions, Family, ProbeError, Tls};

use auth::Auth;
use oauth2::OAuth2;
use prepare::HttpCheck;
use request::Request;

use crate::profile::{Address, Scheme, Transport};
use crate::{Discovered, Preparer, ProbeKind, Run};

/// An HTTP request and the conditions on its response.
#[derive(Clone, PartialEq, Eq)]
pub struct Http {
    /// An `http://` or `https://` URL. May contain `${…}`.
    pub url: Box<str>,
    /// The request method. Default: GET.
    pub method: Box<str>,
    /// Additional request headers, which override the default ones.
    pub headers: Box<[(Box<str>, Box<str>)]>,
    pub body: Option<Box<str>>,
    /// The maximum number of redirects to follow. With 0, a redirect is the final response.
    /// Default: 10.
    pub redirects: u8,
    pub expect: Expect,
    /// The maximum size of the response body in bytes. Default: 10 MiB.
    pub max_body: u32,
    /// The options for `https://`.
    pub tls: Tls,
    /// The credentials for the `Authorization` header.
    pub auth: Option<Auth>,
    /// Whether to reuse the connection. Default: false, so that every check tests connecting.
    pub keep_alive: bool,
    pub family: Family,
    pub close: Close,
    /// Headers whose values are read from files on the probing node.
    pub header_files: Box<[(Box<str>, Box<str>)]>,
    /// The URL of an HTTP or SOCKS proxy. May contain `${…}`.
    pub proxy: Option<Box<str>>,
    pub http2: bool,
    /// The name server to use instead of the system's. May contain `${…}`.
    pub resolver: Option<Box<str>>,
    /// The source of a token for the `Authorization` header, in place of `auth`.
    pub oauth2: Option<Box<OAuth2>>,
    /// Whether to send a W3C `traceparent` header.
    pub traceparent: bool,
    /// Whether the body is endless, whatever its content type.
    pub stream: bool,
}

impl Http {
    /// The default of [`Http::max_body`]: 10 MiB.
    pub(crate) const MAX_BODY: u32 = 10 << 20;
    pub(crate) const REDIRECTS: u8 = 10;

    /// Whether the probe has settings that its first tag lacks.
    pub(crate) fn is_newer(&self) -> bool {
        self.http2
            || self.proxy.is_some()
            || self.resolver.is_some()
            || !self.header_files.is_empty()
            || self.tls.is_newer()
    }

    /// Whether `keep_alive` is set together with a setting that prevents connection reuse.
    #[must_use]
    pub(crate) const fn ignores_keep_alive(&self) -> bool {
        self.keep_alive && (self.http2 || self.proxy.is_some())
    }

    /// Whether a header or `auth` takes its value from a file.
    fn has_secret_files(&self) -> bool {
        let secret = self
            .auth
            .as_ref()
            .map(|(Auth::Basic(_, it) | Auth::Bearer(it))| it);
        matches!(secret, Some(SecretSource::File(_))) || !self.header_files.is_empty()
    }

    /// A GET request for `url` with default settings.
    #[must_use]
    pub fn get(url: &str) -> Self {
        Self {
            url: url.into(),
            method: "GET".into(),
            headers: Box::default(),
            body: None,
            redirects: Self::REDIRECTS,
            expect: Expect::default(),
            max_body: Self::MAX_BODY,
            tls: Tls::default(),
            auth: None,
            keep_alive: false,
            family: Family::Any,
            close: Close::Reset,
            header_files: Box::default(),
            proxy: None,
            http2: false,
            resolver: None,
            oauth2: None,
            traceparent: false,
            stream: false,
        }
    }
}

/// The conditions on an HTTP response, all of which must hold.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Expect {
    /// Inclusive ranges of status codes. Empty means 200–299.
    pub status: Box<[(u16, u16)]>,
    pub body: Box<[BodyRule]>,
    pub headers: Box<[HeaderRule]>,
    pub cert_valid_for: Option<Duration>,
    /// The maximum time until the response is complete.
    pub latency: Option<Duration>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BodyRule {
    Matches(Box<str>),
    NotMatches(Box<str>),
    /// A JSONPath (RFC 9535) compared with a value.
    Json(JsonRule),
}

/// Compares the values that a JSONPath selects. It must select at least one, and all must match.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JsonRule {
    /// RFC 9535.
    pub path: Box<str>,
    /// How the nodes are compared.
    pub compare: Compare,
    /// JSON text; unused by [`Compare::Exists`] and [`Compare::Absent`].
    pub value: Box<str>,
    /// Whether one matching value is enough.
    pub any: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compare {
    Exists,
    /// No node is selected.
    Absent,
    Equals,
    NotEquals,
    /// A smaller number, or text that sorts before.
    Less,
    AtMost,
    Greater,
    AtLeast,
    Matches,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeaderRule {
    /// The header's name; case does not matter.
    pub name: Box<str>,
    pub condition: HeaderCondition,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HeaderCondition {
    Present,
    Absent,
    /// Some value matches the regex.
    Matches(Box<str>),
    /// No value matches the regex.
    NotMatches(Box<str>),
}

impl std::fmt::Debug for Http {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Http")
            .field("method", &self.method)
            .field("url", &redact::url(&self.url))
            .field("expect", &self.expect)
            .finish_non_exhaustive()
    }
}

impl ProbeKind for Http {
    const NAME: &'static str = "http";
    const TAGS: &'static [u64] = &[2, 30, 402, 450];
    const SCHEMA: &'static str = include_str!("schema.yaml");
    const LABEL: Option<&'static str> = Some("Website (HTTP)");
    const RANK: u8 = 10;
    const ADDRESS: Option<Address> = Some(Address::Url);
    const SCHEMES: &'static [Scheme] = &[
        Scheme::over("http", Transport::Tcp),
        Scheme::over("https", Transport::Tls),
    ];
    const HAS_CERTIFICATE: bool = true;

    type Prepared = HttpCheck;

    fn parse(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Self> {
        config::parse(decoder, node)
    }

    fn to_json(&self) -> Object {
        export::to_json(self)
    }

    fn reveal(&self, json: &mut serde_json::Value) {
        export::reveal(self, json);
    }

    fn from_url(scheme: &str, rest: &str) -> Result<Self, &'static str> {
        Ok(Self::get(&format!("{scheme}://{rest}")))
    }

    fn from_discovered(target: &mut Discovered<'_>) -> Result<(&'static str, String), String> {
        target.url("http", "https")
    }

    fn tag(&self) -> u64 {
        if self.oauth2.is_some() || self.traceparent {
            return Self::TAGS[3];
        }
        if self.tls.allows_legacy_versions() {
            return Self::TAGS[2];
        }
        Self::TAGS[usize::from(self.is_newer())]
    }

    fn encode(&self, w: &mut Writer) {
        codec::encode(w, self);
    }

    fn decode(r: Reader<'_>) -> Result<Self, DecodeError> {
        codec::decode(r)
    }

    fn address(&self) -> &str {
        &self.url
    }

    fn reads_files(&self) -> bool {
        self.has_secret_files()
            || self.tls.reads_files()
            || self.oauth2.as_deref().is_some_and(OAuth2::reads_files)
    }

    fn prepare(&self, preparer: &mut Preparer<'_>) -> Option<(ConnectOptions, Self::Prepared)> {
        let (options, http) = preparer.http(self)?;
        let check = if self.is_dynamic() {
            HttpCheck::Dynamic(Box::new(preparer.dynamic(self, http)?))
        } else {
            HttpCheck::Fixed(http)
        };
        Some((options, check))
    }

    async fn run(run: &Run<'_>, prepared: &Self::Prepared) -> Result<(), ProbeError> {
        let slowest = match prepared {
            HttpCheck::Fixed(http) => {
                run::run(run, http).await?;
                http.slowest
            }
            HttpCheck::Dynamic(http) => {
                let send = async |request: &Request| run::run(run, &http.prepared(request)).await;
                Box::pin(http.run(run, http.request.clone(), send)).await?;
                http.base.slowest
            }
        };
        let secure = run.options.secure.as_deref();
        if secure.is_some_and(|it| it.valid_for.is_some()) && !run.trace.is_certified() {
            let detail =
                "'cert_valid_for' requires a certificate, but http:// has none; use https://";
            return Err(ProbeError::new(Reason::CertInvalid, detail));
        }
        run.trace.check_latency(slowest)
    }
}
