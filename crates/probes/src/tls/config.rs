//! The config keys of the `tls` probe.

use config_reader::check::Check;
use config_reader::decode::Decoder;
use config_reader::export::{Object, put, put_some, word};
use config_reader::quantity::duration_text;
use config_reader::yaml::{Kind, Node};
use net::options::{close, family, put_connection};
use net::tls::options::{Tls, tls_fields, tls_json};

use super::TlsProbe;
use crate::tcp::Tcp;
use crate::tcp::config::STARTS;

/// `host`, `host:port` or a mapping that says at once what elsewhere stands under `tls`.
pub(super) fn parse(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<TlsProbe> {
    if matches!(node.kind, Kind::Scalar { .. }) {
        let address = decoder.text("tls", &node, Check::ANY_PORT)?;
        let mut tcp = Tcp::connect(&address);
        tcp.tls = Some(Tls::default());
        return Some(TlsProbe(tcp));
    }
    let mut fields = decoder.fields("'tls'", node)?;
    if !fields.has("address") {
        decoder.error(fields.at, "'tls' needs an 'address'");
    }
    let address = fields.read(decoder, "address", |r, k, n| r.text(k, n, Check::ANY_PORT));
    let tls = tls_fields(decoder, &mut fields);
    let tcp = Tcp {
        tls: Some(tls),
        starttls: fields.read(decoder, "starttls", |r, k, n| r.choice(k, n, &STARTS)),
        cert_valid_for: fields.read(decoder, "cert_valid_for", Decoder::duration),
        family: family(decoder, &mut fields),
        close: close(decoder, &mut fields),
        ..Tcp::connect(address.as_deref().unwrap_or_default())
    };
    fields.finish(decoder, &[]);
    address?;
    Some(TlsProbe(tcp))
}

/// A `tls` probe as a PUT takes it.
pub(super) fn to_json(tcp: &Tcp) -> Object {
    let mut out = tcp.tls.as_ref().map(tls_json).unwrap_or_default();
    put(&mut out, "address", &*tcp.address);
    put_some(
        &mut out,
        "starttls",
        tcp.starttls.map(|start| word(&STARTS, start)),
    );
    if let Some(span) = tcp.cert_valid_for {
        put(&mut out, "cert_valid_for", duration_text(span));
    }
    put_connection(&mut out, tcp.family, tcp.close);
    out
}
