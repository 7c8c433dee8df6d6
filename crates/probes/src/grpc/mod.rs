//! The `grpc` probe: a call of the standard health service.

mod codec;
mod config;
pub(crate) mod run;
#[cfg(test)]
pub(crate) mod tests;

use base::Duration;
use base::wire::{DecodeError, Reader, Writer};
use config_reader::decode::Decoder;
use config_reader::export::Object;
use config_reader::yaml::Node;
use net::connect::ConnectOptions;
use net::endpoint::has_port;
use net::options::Family;
use net::tls::Alpn;
use net::tls::options::Tls;
use net::trace::ProbeError;

use crate::discovered::Discovered;
use crate::prepare::Preparer;
use crate::{ProbeKind, Run};

/// A call of `grpc.health.v1.Health/Check`, which must return `SERVING`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Grpc {
    /// `host:port`. May contain `${…}`.
    pub address: Box<str>,
    /// The service to check, or empty for the whole server.
    pub service: Box<str>,
    /// The TLS options, or `None` for plaintext.
    pub tls: Option<Tls>,
    /// The minimum remaining validity of the certificate.
    pub cert_valid_for: Option<Duration>,
    /// The address family.
    pub family: Family,
}

impl Grpc {
    /// A plaintext check of the whole server at `address`.
    #[must_use]
    pub fn check(address: &str) -> Self {
        Self {
            address: address.into(),
            service: "".into(),
            tls: None,
            cert_valid_for: None,
            family: Family::Any,
        }
    }
}

impl ProbeKind for Grpc {
    const NAME: &'static str = "grpc";
    const TAGS: &'static [u64] = &[15, 415];
    const SCHEMES: &'static [&'static str] = &["grpc", "grpcs"];

    type Prepared = Box<run::PreparedGrpc>;

    fn parse(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Self> {
        config::parse(decoder, node)
    }

    fn to_json(&self) -> Object {
        config::to_json(self)
    }

    fn from_url(scheme: &str, rest: &str) -> Result<Self, &'static str> {
        let (address, service) = rest.split_once('/').unwrap_or((rest, ""));
        let grpc = Self {
            service: service.into(),
            tls: (scheme == "grpcs").then(Tls::default),
            ..Self::check(address)
        };
        has_port(address).then_some(grpc).ok_or("HOST:PORT")
    }

    fn from_discovered(target: &mut Discovered<'_>) -> Result<(&'static str, String), String> {
        target.address()
    }

    fn tag(&self) -> u64 {
        Self::TAGS[usize::from(self.tls.as_ref().is_some_and(Tls::allows_legacy_versions))]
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
        preparer.hide_variables(&self.service);
        let prepared = run::PreparedGrpc {
            authority: preparer.expanded(&self.address)?.into(),
            service: preparer.expanded(&self.service)?.into(),
        };
        let endpoint = preparer.endpoint(&self.address, None)?;
        let tls = self
            .tls
            .as_ref()
            .map(|tls| (tls, self.cert_valid_for, Alpn::Grpc));
        Some((
            preparer.options(endpoint, self.family, tls)?,
            Box::new(prepared),
        ))
    }

    async fn run(run: &Run<'_>, prepared: &Self::Prepared) -> Result<(), ProbeError> {
        run::run(run, prepared).await
    }
}
