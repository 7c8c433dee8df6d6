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

/// A TCP connection and, if wanted, what is said over it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tcp {
    /// `host:port`, may hold `${…}`.
    pub address: Box<str>,
    /// Speak TLS once connected.
    pub tls: Option<Tls>,
    /// The certificate must hold at least this much longer.
    pub cert_valid_for: Option<Duration>,
    /// Ask for TLS in the words of this protocol, instead of speaking it from the start.
    pub starttls: Option<StartTls>,
    /// What is sent and expected, in turn; empty means that connecting is enough.
    pub dialogue: Box<[Step]>,
    /// Which addresses of a name are used.
    pub family: Family,
    /// How the connection is closed.
    pub close: Close,
}

impl Tcp {
    /// Whether it asks for what older nodes would leave out.
    pub(crate) fn is_newer(&self) -> bool {
        let has_bytes = |step: &Step| matches!(step, Step::Bytes(_));
        self.starttls.is_some()
            || self.tls.as_ref().is_some_and(Tls::is_newer)
            || self.dialogue.iter().any(has_bytes)
    }

    /// A connection to `address` with every default.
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

/// A protocol in whose words a client asks for TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartTls {
    /// Mail, from server to server and from clients.
    Smtp,
    /// Mailboxes.
    Imap,
    /// Mailboxes.
    Pop3,
    /// Files.
    Ftp,
    /// PostgreSQL.
    Postgres,
}

impl ProbeKind for Tcp {
    const NAME: &'static str = "tcp";
    const TAGS: &'static [u64] = &[3, 31];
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
            .map(|tls| (tls, self.cert_valid_for, Alpn::Own));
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
