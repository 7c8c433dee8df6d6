//! The `icmp` probe: echo requests and a limit on their loss.

mod codec;
mod config;
pub(crate) mod run;
#[cfg(test)]
mod tests;

use base::wire::{DecodeError, Reader, Writer};
use config_reader::decode::Decoder;
use config_reader::export::Object;
use config_reader::yaml::Node;
use net::connect::ConnectOptions;
use net::options::Family;
use net::trace::ProbeError;

use crate::discovered::Discovered;
use crate::prepare::Preparer;
use crate::{ProbeKind, Run};

/// ICMP echo requests and the acceptable packet loss.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Icmp {
    /// A host without a port. May contain `${…}`.
    pub address: Box<str>,
    /// The number of requests per check. Default: 1.
    pub packets: u8,
    /// The maximum packet loss in percent. Default: 0.
    pub max_loss: u8,
    /// The address family.
    pub family: Family,
}

impl Icmp {
    /// One echo request to `address`.
    #[must_use]
    pub fn ping(address: &str) -> Self {
        Self {
            address: address.into(),
            packets: 1,
            max_loss: 0,
            family: Family::Any,
        }
    }
}

impl ProbeKind for Icmp {
    const NAME: &'static str = "icmp";
    const TAGS: &'static [u64] = &[12];
    const SCHEMES: &'static [&'static str] = &["icmp"];

    type Prepared = run::PreparedIcmp;

    fn parse(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Self> {
        config::parse(decoder, node)
    }

    fn to_json(&self) -> Object {
        config::to_json(self)
    }

    fn from_url(_: &str, rest: &str) -> Result<Self, &'static str> {
        let host = rest.trim_end_matches('/').trim_matches(['[', ']']);
        let is_host = !host.is_empty() && !host.contains('/');
        is_host.then(|| Self::ping(host)).ok_or("HOST")
    }

    fn from_discovered(target: &mut Discovered<'_>) -> Result<(&'static str, String), String> {
        Ok(("address", target.host.trim_matches(['[', ']']).to_owned()))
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
        false
    }

    fn prepare(&self, preparer: &mut Preparer<'_>) -> Option<(ConnectOptions, Self::Prepared)> {
        // The address parser requires a port, but ICMP has none.
        let mut endpoint = preparer.endpoint(&self.address, Some(1))?;
        endpoint.port = 0;
        let allowed_loss = u16::from(self.packets) * u16::from(self.max_loss) / 100;
        let prepared = run::PreparedIcmp {
            packets: self.packets,
            needed: self.packets - u8::try_from(allowed_loss).unwrap_or(0),
        };
        Some((preparer.options(endpoint, self.family, None)?, prepared))
    }

    async fn run(run: &Run<'_>, prepared: &Self::Prepared) -> Result<(), ProbeError> {
        run::run(run, prepared).await
    }
}
