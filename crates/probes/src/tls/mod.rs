//! The `tls` probe: a handshake that checks the certificate.

pub(crate) mod config;

use base::wire::{DecodeError, Reader, Writer};
use config_reader::decode::Decoder;
use config_reader::export::Object;
use config_reader::yaml::Node;
use net::connect::ConnectOptions;
use net::tls::options::Tls;
use net::trace::ProbeError;

use crate::discovered::Discovered;
use crate::prepare::Preparer;
use crate::tcp::Tcp;
use crate::{ProbeKind, Run};

/// A `tcp` probe with TLS, no dialogue and 443 as its default port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsProbe(pub Tcp);

impl ProbeKind for TlsProbe {
    const NAME: &'static str = "tls";
    const TAGS: &'static [u64] = &[13, 413];
    const SCHEMES: &'static [&'static str] = &["tls"];

    type Prepared = <Tcp as ProbeKind>::Prepared;

    fn parse(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Self> {
        config::parse(decoder, node)
    }

    fn to_json(&self) -> Object {
        config::to_json(&self.0)
    }

    fn from_url(_: &str, rest: &str) -> Result<Self, &'static str> {
        let mut tcp = Tcp::connect(rest.trim_end_matches('/'));
        tcp.tls = Some(Tls::default());
        (!tcp.address.is_empty())
            .then_some(Self(tcp))
            .ok_or("HOST or tls://HOST:PORT")
    }

    fn from_discovered(target: &mut Discovered<'_>) -> Result<(&'static str, String), String> {
        Ok(("address", target.authority()))
    }

    fn tag(&self) -> u64 {
        Self::TAGS[usize::from(self.0.tls.as_ref().is_some_and(Tls::allows_legacy_versions))]
    }

    fn encode(&self, w: &mut Writer) {
        self.0.encode(w);
    }

    fn decode(r: Reader<'_>) -> Result<Self, DecodeError> {
        Tcp::decode(r).map(Self)
    }

    fn address(&self) -> &str {
        &self.0.address
    }

    fn reads_files(&self) -> bool {
        self.0.reads_files()
    }

    fn prepare(&self, preparer: &mut Preparer<'_>) -> Option<(ConnectOptions, Self::Prepared)> {
        self.0.prepare(preparer)
    }

    async fn run(run: &Run<'_>, prepared: &Self::Prepared) -> Result<(), ProbeError> {
        Tcp::run(run, prepared).await
    }
}
