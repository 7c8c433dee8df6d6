//! The `tcp` probe: a connection, with optional TLS and dialogue.

mod codec;
pub(crate) mod config;
pub(crate) mod run;
mod starttls;
#[cfg(test)]
mod tests;

use base::Duration;
use base::wire::{DecodeError, Reader, Writer};
use config_reader::decode::Decoder;
use config_reader::export::Object;
use config_reader::yaml::Node;
use net::connect::ConnectOptions;
use net::endpoint::has_port;
use net::options::{Close, Family};
use net::tls::Alpn;
use net::tls::options::Tls;
use net::trace::ProbeError;

use crate::dialogue::Step;
use crate::discovered::Discovered;
use crate::prepare::Preparer;
use crate::{ProbeKind, Run};

/// A TCP connection with optional TLS and dialogue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tcp {
    /// `host:port`. May contain `${…}`.
    pub address: Box<str>,
    /// The TLS options, or `None` for plaintext.
    pub tls: Option<Tls>,
    /// The minimum remaining validity of the certificate.
    pub cert_valid_for: Option<Duration>,
    /// The protocol that negotiates the upgrade to TLS, or `None` to start with TLS.
    pub starttls: Option<StartTls>,
    /// The steps to perform. If empty, a successful connection passes the check.
    pub dialogue: Box<[Step]>,
    /// The address family.
    pub family: Family,
    /// How the connection is closed.
    pub close: Close,
}

impl Tcp {
    /// Whether the probe has settings that older nodes would ignore.
    pub(crate) fn is_newer(&self) -> bool {
        let has_bytes = |step: &Step| matches!(step, Step::Bytes(_));
        self.starttls.is_some()
            || self.tls.as_ref().is_some_and(Tls::is_newer)
            || self.dialogue.iter().any(has_bytes)
    }

    /// A connection to `address` with default settings.
    #[must_use]
    pub fn connect(address: &str) -> Self {
        Self {
            address: address.into(),
            tls: None,
            cert_valid_for: None,
            starttls: None,
            dialogue: Box::default(),
            family: Family::Any,
            close: Close::Reset,
        }
    }
}

/// A protocol that can upgrade a connection to TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartTls {
    /// SMTP.
    Smtp,
    /// IMAP.
    Imap,
    /// POP3.
    Pop3,
    /// FTP.
    Ftp,
    /// PostgreSQL.
    Postgres,
}

impl ProbeKind for Tcp {
    const NAME: &'static str = "tcp";
    const TAGS: &'static [u64] = &[3, 31, 403];
    const SCHEMES: &'static [&'static str] = &["tcp"];

    type Prepared = Box<run::PreparedTcp>;

    fn parse(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Self> {
        config::parse(decoder, node)
    }

    fn to_json(&self) -> Object {
        config::to_json(self)
    }

    fn from_url(_: &str, rest: &str) -> Result<Self, &'static str> {
        let address = rest.trim_end_matches('/');
        has_port(address)
            .then(|| Self::connect(address))
            .ok_or("HOST:PORT")
    }

    fn from_discovered(target: &mut Discovered<'_>) -> Result<(&'static str, String), String> {
        target.address()
    }

    fn tag(&self) -> u64 {
        if self.tls.as_ref().is_some_and(Tls::allows_legacy_versions) {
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
        &self.address
    }

    fn reads_files(&self) -> bool {
        self.tls.as_ref().is_some_and(Tls::reads_files)
    }

    fn prepare(&self, preparer: &mut Preparer<'_>) -> Option<(ConnectOptions, Self::Prepared)> {
        let endpoint = preparer.endpoint(&self.address, self.tls.as_ref().map(|_| 443));
        let lines = preparer.dialogue(&self.dialogue);
        let tls = self
            .tls
            .as_ref()
            .map(|tls| (tls, self.cert_valid_for, Alpn::None));
        let mut options = preparer.options(endpoint?, self.family, tls)?;
        // Mail servers log clients that end a STARTTLS session with a reset.
        options.close = self.starttls.map_or(self.close, |_| Close::Fin);
        let starttls = self.starttls;
        Some((options, Box::new(run::PreparedTcp { starttls, lines })))
    }

    async fn run(run: &Run<'_>, prepared: &Self::Prepared) -> Result<(), ProbeError> {
        run::run(run, prepared).await
    }
}
