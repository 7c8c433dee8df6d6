//! The `udp` probe: a dialogue of datagrams.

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

use crate::dialogue::{PreparedStep, Step};
use crate::discovered::Discovered;
use crate::prepare::Preparer;
use crate::{ProbeKind, Run};

/// Datagrams to send and the responses to expect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Udp {
    /// `host:port`. May contain `${…}`.
    pub address: Box<str>,
    /// The steps to perform. Each step is one datagram.
    pub dialogue: Box<[Step]>,
    /// The address family.
    pub family: Family,
}

impl ProbeKind for Udp {
    const NAME: &'static str = "udp";
    const TAGS: &'static [u64] = &[14];

    type Prepared = Box<[PreparedStep]>;

    fn parse(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Self> {
        config::parse(decoder, node)
    }

    fn to_json(&self) -> Object {
        config::to_json(self)
    }

    fn from_discovered(target: &mut Discovered<'_>) -> Result<(&'static str, String), String> {
        target.address()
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
        let endpoint = preparer.endpoint(&self.address, None);
        let steps = preparer.dialogue(&self.dialogue);
        Some((preparer.options(endpoint?, self.family, None)?, steps))
    }

    async fn run(run: &Run<'_>, prepared: &Self::Prepared) -> Result<(), ProbeError> {
        run::run(run, prepared).await
    }
}
