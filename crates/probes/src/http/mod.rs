//! The `http` probe: a request and conditions on its response.

pub mod auth;
mod codec;
pub mod config;
pub(crate) mod content;
mod cookie;
pub(crate) mod exchange;
mod expect;
mod export;
mod follow;
pub(crate) mod http2;
pub(crate) mod idle;
pub(crate) mod json;
mod keep;
pub(crate) mod prepare;
pub(crate) mod redirect;
pub(crate) mod request;
pub(crate) mod response;
pub(crate) mod run;
#[cfg(test)]
pub(crate) mod tests;

use base::Duration;
use base::wire::{DecodeError, Reader, Writer};
use config_reader::decode::Decoder;
use config_reader::export::Object;
use config_reader::yaml::Node;
use health::redact;
use health::{Reason, SecretSource};
use net::connect::ConnectOptions;
use net::options::{Close, Family};
use net::tls::options::Tls;
use net::trace::ProbeError;

use auth::Auth;

use crate::discovered::Discovered;
use crate::prepare::Preparer;
use crate::{ProbeKind, Run};

/// An HTTP/1.1 request and what is expected of the answer.
#[derive(Clone, PartialEq, Eq)]
pub struct Http {
    /// `http://` or `https://`, may hold `${…}`.
    pub url: Box<str>,
    /// Default GET.
    pub method: Box<str>,
    /// Sent besides Host, User-Agent, Accept and Connection; may replace them.
    pub headers: Box<[(Box<str>, Box<str>)]>,
    /// Sent with the request.
    pub body: Option<Box<str>>,
    /// How many redirects are followed; 0 takes a redirect as the answer. Default 10.
    pub redirects: u8,
    /// What the answer must look like.
    pub expect: Expect,
    /// The longest body that is read, in bytes. Default 10 MiB.
    pub max_body: u32,
    /// Used for `https://`.
    pub tls: Tls,
    /// Sent as `Authorization`.
    pub auth: Option<Auth>,
    /// Keep the connection for the next check. Default false: connecting is part of the check.
    pub keep_alive: bool,
    /// Which addresses of a name are used.
    pub family: Family,
    /// How a fresh connection is closed.
    pub close: Close,
    /// Headers whose values are the contents of files on the probing node.
    pub header_files: Box<[(Box<str>, Box<str>)]>,
    /// An `http://` proxy through which the target is asked; may hold `${…}`.
    pub proxy: Option<Box<str>>,
    /// Let the server choose HTTP/2, over TLS.
    pub http2: bool,
    /// The name server that is asked in place of the machine's; may hold `${…}`.
    pub resolver: Option<Box<str>>,
}

impl Http {
    /// The default of [`Http::max_body`]: 10 MiB.
    pub const MAX_BODY: u32 = 10 << 20;
    /// The default of [`Http::redirects`].
    pub const REDIRECTS: u8 = 10;

    /// Whether it asks for what older nodes would leave out.
    pub(crate) fn is_newer(&self) -> bool {
        self.http2
            || self.proxy.is_some()
            || self.resolver.is_some()
            || !self.header_files.is_empty()
            || self.tls.is_newer()
    }

    /// A GET of `url` with every default.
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
        }
    }
}

/// What an HTTP answer must look like; everything given must hold.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Expect {
    /// Ranges of the status, inclusive; empty means 200–299.
    pub status: Box<[(u16, u16)]>,
    /// Conditions on the body.
    pub body: Box<[BodyRule]>,
    /// Conditions on headers.
    pub headers: Box<[HeaderRule]>,
    /// The certificate must hold at least this much longer.
    pub cert_valid_for: Option<Duration>,
    /// The whole answer must take no longer.
    pub latency: Option<Duration>,
}

/// One condition on a body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BodyRule {
    /// The regex is found.
    Matches(Box<str>),
    /// The regex is not found.
    NotMatches(Box<str>),
    /// A JSONPath (RFC 9535) compared with a value.
    Json(JsonRule),
}

/// A JSONPath compared with a value: holds when all selected values compare, and there is one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JsonRule {
    /// RFC 9535.
    pub path: Box<str>,
    /// How the nodes are compared.
    pub compare: Compare,
    /// JSON text; unused by [`Compare::Exists`] and [`Compare::Absent`].
    pub value: Box<str>,
    /// One selected value that compares is enough.
    pub any: bool,
}

/// How a selected JSON node is compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compare {
    /// At least one node is selected.
    Exists,
    /// No node is selected.
    Absent,
    /// Equal.
    Equals,
    /// Not equal.
    NotEquals,
    /// A smaller number, or text that sorts before.
    Less,
    /// Less or equal.
    AtMost,
    /// Greater.
    Greater,
    /// Greater or equal.
    AtLeast,
    /// Text in which the regex is found.
    Matches,
}

/// One condition on a header.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeaderRule {
    /// The header's name; case does not matter.
    pub name: Box<str>,
    /// What its value must do.
    pub condition: HeaderCondition,
}

/// What a header must do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HeaderCondition {
    /// It is there.
    Present,
    /// It is not there.
    Absent,
    /// The regex is found in a value.
    Matches(Box<str>),
    /// The regex is found in no value.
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
    const TAGS: &'static [u64] = &[2, 30];
    const SCHEMES: &'static [&'static str] = &["http", "https"];

    type Prepared = prepare::PreparedHttp;

    fn parse(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Self> {
        config::parse(decoder, node)
    }

    fn to_json(&self) -> Object {
        export::to_json(self)
    }

    fn from_url(scheme: &str, rest: &str) -> Result<Self, &'static str> {
        Ok(Self::get(&format!("{scheme}://{rest}")))
    }

    fn from_discovered(target: &mut Discovered<'_>) -> Result<(&'static str, String), String> {
        target.url("http", "https")
    }

    fn tag(&self) -> u64 {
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
        let secret = self
            .auth
            .as_ref()
            .map(|(Auth::Basic(_, it) | Auth::Bearer(it))| it);
        matches!(secret, Some(SecretSource::File(_)))
            || !self.header_files.is_empty()
            || self.tls.reads_files()
    }

    fn prepare(&self, preparer: &mut Preparer<'_>) -> Option<(ConnectOptions, Self::Prepared)> {
        preparer.http(self)
    }

    async fn run(run: &Run<'_>, prepared: &Self::Prepared) -> Result<(), ProbeError> {
        run::run(run, prepared).await?;
        let secure = run.options.secure.as_deref();
        if secure.is_some_and(|it| it.valid_for.is_some()) && !run.trace.is_certified() {
            let detail = "'cert_valid_for' expects a certificate, and http:// has none";
            return Err(ProbeError::new(Reason::CertInvalid, detail));
        }
        run.trace.took_at_most(prepared.slowest)
    }
}
