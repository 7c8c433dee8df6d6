//! The config keys of the `tls` probe.

use config_reader::check::Check;
use config_reader::decode::Decoder;
use config_reader::export::{Object, choice_name, put, put_duration, put_some};
use config_reader::yaml::{Kind, Node};
use net::options::{close, family, put_connection};
use net::tls::options::{Tls, tls_fields, tls_json};

use super::TlsProbe;
use crate::tcp::Tcp;
use crate::tcp::config::STARTTLS_PROTOCOLS;

/// `host`, `host:port`, or a mapping with the TLS options at its top level.
pub(super) fn parse(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<TlsProbe> {
    if matches!(node.kind, Kind::Scalar { .. }) {
        let address = decoder.text("tls", &node, Check::ANY_PORT)?;
        let mut tcp = Tcp::connect(&address);
        tcp.tls = Some(Tls::default());
        return Some(TlsProbe(tcp));
    }
    let mut fields = decoder.fields("'tls'", node)?;
    let address = fields
        .require(decoder, "address")
        .text(decoder, "address", Check::ANY_PORT);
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
    Some(TlsProbe(tcp))
}

pub(super) fn to_json(tcp: &Tcp) -> Object {
    let mut out = tcp.tls.as_ref().map(tls_json).unwrap_or_default();
    put(&mut out, "address", &*tcp.address);
    let starttls = tcp.starttls.map(|it| choice_name(&STARTTLS_PROTOCOLS, it));
    put_some(&mut out, "starttls", starttls);
    put_duration(&mut out, "cert_valid_for", tcp.cert_valid_for);
    put_connection(&mut out, tcp.family, tcp.close);
    out
}
