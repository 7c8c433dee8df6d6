//! Makes every [`Dialect`] a kind of probe.

use base::wire::{DecodeError, Reader, Writer};
use config_reader::{Decoder, Node, Object};
use net::{ConnectOptions, ProbeError};

use super::{Dialect, Prepared, Settings, codec, config, from_discovered};
use crate::profile::{Address, Scheme};
use crate::{Discovered, Preparer, ProbeKind, Run};

impl<D: Dialect> ProbeKind for D {
    const NAME: &'static str = <D as Dialect>::NAME;
    const TAGS: &'static [u64] = <D as Dialect>::TAGS;
    const SCHEMA: &'static str = <D as Dialect>::SCHEMA;
    const LABEL: Option<&'static str> = Some(<D as Dialect>::LABEL);
    const RANK: u8 = <D as Dialect>::RANK;
    const ADDRESS: Option<Address> = Some(Address::UrlOrSocket);
    const SCHEMES: &'static [Scheme] = <D as Dialect>::SCHEMES;
    const HAS_CERTIFICATE: bool = true;

    type Prepared = Box<Prepared<D>>;

    fn parse(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Self> {
        config::parse::<D>(decoder, node).map(D::new)
    }

    fn to_json(&self) -> Object {
        config::to_json(self.settings())
    }

    fn reveal(&self, json: &mut serde_json::Value) {
        self.settings().reveal(json);
    }

    fn from_url(scheme: &str, rest: &str) -> Result<Self, &'static str> {
        Settings::from_url::<D>(scheme, rest).map(D::new)
    }

    fn from_discovered(target: &mut Discovered<'_>) -> Result<(&'static str, String), String> {
        from_discovered::<D>(target)
    }

    fn encode(&self, w: &mut Writer) {
        codec::encode(w, self.settings());
    }

    fn decode(r: Reader<'_>) -> Result<Self, DecodeError> {
        codec::decode(r).map(D::new)
    }

    fn address(&self) -> &str {
        self.settings().address()
    }

    fn reads_files(&self) -> bool {
        self.settings().reads_files()
    }

    fn prepare(&self, preparer: &mut Preparer<'_>) -> Option<(ConnectOptions, Self::Prepared)> {
        self.settings().prepare(preparer)
    }

    async fn run(run: &Run<'_>, prepared: &Self::Prepared) -> Result<(), ProbeError> {
        D::check(run, prepared).await
    }
}
