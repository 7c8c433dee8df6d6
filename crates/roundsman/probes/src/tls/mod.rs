//! The `tls` probe: a handshake that checks the certificate.

use base::wire::{DecodeError, Reader, Writer};
use config_reader::{
    Check, Decoder, Kind, Node, Object, choice_name, put, put_duration, put_some, term,
};
use net::options::{close, family};
use net::tls::options::tls_fields;
use net::{ConnectOptions, ProbeError, Tls, put_connection, tls_json};

use crate::profile::{Address, Scheme, Transport};
use crate::tcp::{STARTTLS_PROTOCOLS, Tcp};
use crate::{Discovered, Preparer, ProbeKind, Run};

/// A `tcp` probe with TLS, no dialogue and 443 as its default port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsProbe(pub Tcp);

impl ProbeKind for TlsProbe {
    const NAME: &'static str = "tls";
    const TAGS: &'static [u64] = &[13, 413];
    const SCHEMA: &'static str = include_str!("schema.yaml");
    const LABEL: Option<&'static str> = Some("Certificate (TLS)");
    const RANK: u8 = 60;
    const ADDRESS: Option<Address> = Some(Address::Socket(&[Transport::Tls]));
    const SCHEMES: &'static [Scheme] = &[Scheme::over("tls", Transport::Tls)];
    const HAS_CERTIFICATE: bool = true;

    type Prepared = <Tcp as ProbeKind>::Prepared;

    /// `host`, `host:port`, or a mapping with the TLS options at its top level.
    fn parse(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Self> {
        if matches!(node.kind, Kind::Scalar { .. }) {
            let address = decoder.text("tls", &node, Check::ANY_PORT)?;
            let mut tcp = Tcp::connect(&address);
            tcp.tls = Some(Tls::default());
            return Some(Self(tcp));
        }
        let mut fields = decoder.fields(term::key("tls"), node)?;
        let address = fields.required_text(decoder, "address", Check::ANY_PORT);
        let tls = tls_fields(decoder, &mut fields);
        let tcp = Tcp {
            tls: Some(tls),
            starttls: fields.read(decoder, "starttls", |r, k, n| {
                r.choice(k, n, &STARTTLS_PROTOCOLS)
            }),
            cert_valid_for: fields.read(decoder, "cert_valid_for", Decoder::duration),
            family: family(decoder, &mut fields),
            close: close(decoder, &mut fields),
            ..Tcp::connect(address.as_deref().unwrap_or_default())
        };
        fields.finish(decoder, &[]);
        address?;
        Some(Self(tcp))
    }

    fn to_json(&self) -> Object {
        let tcp = &self.0;
        let mut out = tcp.tls.as_ref().map(tls_json).unwrap_or_default();
        put(&mut out, "address", &*tcp.address);
        let starttls = tcp.starttls.map(|it| choice_name(&STARTTLS_PROTOCOLS, it));
        put_some(&mut out, "starttls", starttls);
        put_duration(&mut out, "cert_valid_for", tcp.cert_valid_for);
        put_connection(&mut out, tcp.family, tcp.close);
        out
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
