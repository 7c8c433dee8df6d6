//! The `dns` probe: a query and conditions on its response.

mod codec;
pub mod config;
mod prepare;
pub(crate) mod run;
#[cfg(test)]
mod tests;

use std::net::IpAddr;

use base::wire::{DecodeError, Reader, Writer};
use config_reader::decode::Decoder;
use config_reader::export::Object;
use config_reader::yaml::Node;
use net::connect::ConnectOptions;
use net::options::Family;
use net::tls::options::Tls;
use net::trace::ProbeError;

use crate::discovered::Discovered;
use crate::prepare::Preparer;
use crate::{ProbeKind, Run};

/// A question to a name server, and what its answer must hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Dns {
    /// The whole name that is asked for; no search list completes it. May hold `${…}`.
    pub name: Box<str>,
    /// The type of the records: `A`, `MX`, `TXT`… Default `A`.
    pub kind: Box<str>,
    /// `host` or `host:port`; without one those of the machine are asked in their order.
    pub server: Option<Box<str>>,
    /// How the question travels.
    pub transport: Transport,
    /// Used over TLS.
    pub tls: Tls,
    /// The code that the answer must have; default 0, no error.
    pub code: u8,
    /// There must be no such record, whether the name exists or not.
    pub absent: bool,
    /// If not empty: exactly these records, in any order.
    pub records: Box<[Box<str>]>,
    /// Regexes, each found in some record.
    pub matches: Box<[Box<str>]>,
    /// Regexes, found in no record.
    pub not_matches: Box<[Box<str>]>,
    /// Which addresses of the server are used.
    pub family: Family,
}

/// How a question travels to a name server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Transport {
    /// In a datagram, and over TCP where the answer does not fit.
    #[default]
    Udp,
    /// Over a TCP connection.
    Tcp,
    /// Over TLS (RFC 7858).
    Tls,
}

impl Dns {
    /// A question for the IPv4 addresses of `name`, with every default.
    #[must_use]
    pub fn ask(name: &str) -> Self {
        Self {
            name: name.into(),
            kind: "A".into(),
            server: None,
            transport: Transport::Udp,
            tls: Tls::default(),
            code: 0,
            absent: false,
            records: Box::default(),
            matches: Box::default(),
            not_matches: Box::default(),
            family: Family::Any,
        }
    }
}

impl ProbeKind for Dns {
    const NAME: &'static str = "dns";
    const TAGS: &'static [u64] = &[11, 32];
    const SCHEMES: &'static [&'static str] = &["dns"];

    type Prepared = Box<run::PreparedDns>;

    fn parse(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Self> {
        config::parse(decoder, node)
    }

    fn to_json(&self) -> Object {
        config::to_json(self)
    }

    fn from_url(_: &str, rest: &str) -> Result<Self, &'static str> {
        let rest = rest.trim_end_matches('/');
        let (server, name) = rest.split_once('/').unwrap_or(("", rest));
        if name.is_empty() || name.contains([':', '/']) || name.parse::<IpAddr>().is_ok() {
            return Err("SERVER/NAME or dns://NAME");
        }
        let server = (!server.is_empty()).then(|| server.into());
        Ok(Self {
            server,
            ..Self::ask(name)
        })
    }

    fn from_discovered(target: &mut Discovered<'_>) -> Result<(&'static str, String), String> {
        let authority = target.authority();
        Ok(
            match target.settings.iter().any(|(key, _)| key.text == "name") {
                true => ("server", authority),
                false => ("name", target.host.clone()),
            },
        )
    }

    fn tag(&self) -> u64 {
        Self::TAGS[usize::from(self.tls.is_newer())]
    }

    fn encode(&self, w: &mut Writer) {
        codec::encode(w, self);
    }

    fn decode(r: Reader<'_>) -> Result<Self, DecodeError> {
        codec::decode(r)
    }

    fn address(&self) -> &str {
        &self.name
    }

    fn reads_files(&self) -> bool {
        self.tls.reads_files()
    }

    fn prepare(&self, preparer: &mut Preparer<'_>) -> Option<(ConnectOptions, Self::Prepared)> {
        preparer.dns(self)
    }

    async fn run(run: &Run<'_>, prepared: &Self::Prepared) -> Result<(), ProbeError> {
        run::run(run, prepared).await
    }
}
