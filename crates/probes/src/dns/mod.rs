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

/// A DNS query and the conditions on its response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Dns {
    /// The fully qualified name to query; no search list applies. May contain `${…}`.
    pub name: Box<str>,
    /// The record type, such as `A`, `MX` or `TXT`. Default: `A`.
    pub kind: Box<str>,
    /// `host` or `host:port`. Default: the system's name servers, in order.
    pub server: Option<Box<str>>,
    /// The transport protocol.
    pub transport: Transport,
    /// The options for [`Transport::Tls`].
    pub tls: Tls,
    /// The expected response code. Default: 0 (NOERROR).
    pub code: u8,
    /// Whether the record must be absent, regardless of whether the name exists.
    pub absent: bool,
    /// If not empty, the exact set of expected records.
    pub records: Box<[Box<str>]>,
    /// Regexes that must each match some record.
    pub matches: Box<[Box<str>]>,
    /// Regexes that must not match any record.
    pub not_matches: Box<[Box<str>]>,
    /// The address family used to reach the server.
    pub family: Family,
}

/// The transport protocol of a DNS query.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Transport {
    /// UDP, with a retry over TCP if the response is truncated.
    #[default]
    Udp,
    /// TCP.
    Tcp,
    /// DNS over TLS (RFC 7858).
    Tls,
}

impl Dns {
    /// An `A` query for `name` with default settings.
    #[must_use]
    pub fn query(name: &str) -> Self {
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
    const TAGS: &'static [u64] = &[11, 32, 411];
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
            ..Self::query(name)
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
        if self.tls.allows_legacy_versions() {
            return Self::TAGS[2];
        }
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
