//! The config keys of the `tcp` probe.

use base::Duration;
use config_reader::check::Check;
use config_reader::decode::{Decoder, Fields};
use config_reader::export::{Object, choice_name, put, put_duration, put_some};
use config_reader::yaml::{Kind, Node};
use net::options;
use net::tls::options::{Tls, tls_json, tls_or_not};

use super::{StartTls, Tcp};
use crate::dialogue::{dialogue, dialogue_json};

/// The values of `starttls`.
pub(crate) const STARTTLS_PROTOCOLS: [(&str, StartTls); 5] = [
    ("smtp", StartTls::Smtp),
    ("imap", StartTls::Imap),
    ("pop3", StartTls::Pop3),
    ("ftp", StartTls::Ftp),
    ("postgres", StartTls::Postgres),
];

/// `host:port`, or a mapping.
pub(super) fn parse(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Tcp> {
    if matches!(node.kind, Kind::Scalar { .. }) {
        let address = decoder.text("tcp", &node, Check::ADDRESS)?;
        return Some(Tcp::connect(&address));
    }
    let mut fields = decoder.fields("'tcp'", node)?;
    let address = fields
        .require(decoder, "address")
        .text(decoder, "address", Check::ADDRESS);
    let is_disabled =
        |node: &Node<'_>| matches!(&node.kind, Kind::Scalar { text, .. } if text == "false");
    let tls = fields
        .take("tls")
        .map(|node| (node.at, is_disabled(&node), tls_or_not(decoder, node)));
    let starttls = fields.read(decoder, "starttls", |r, k, n| {
        r.choice(k, n, &STARTTLS_PROTOCOLS)
    });
    let has_tls = starttls.is_some() || matches!(tls, Some((_, _, Some(_))));
    let cert_valid_for = cert_valid_for(decoder, &mut fields, has_tls);
    let dialogue = fields.take("dialogue").and_then(|n| dialogue(decoder, n));
    let family = options::family(decoder, &mut fields);
    let close = options::close(decoder, &mut fields);
    fields.finish(decoder, &[]);
    let tls = match tls {
        Some((at, true, _)) if starttls.is_some() => {
            decoder.error(at, "'starttls' conflicts with 'tls: false'; remove one");
            None
        }
        Some((_, _, tls)) => tls,
        None => None,
    };
    let tls = tls.or_else(|| starttls.map(|_| Tls::default()));
    Some(Tcp {
        address: address?,
        tls,
        cert_valid_for,
        starttls,
        dialogue: dialogue.unwrap_or_default(),
        family,
        close,
    })
}

/// Reads `cert_valid_for` of a probe whose TLS is optional.
pub(crate) fn cert_valid_for(
    decoder: &mut Decoder<'_>,
    fields: &mut Fields<'_>,
    has_tls: bool,
) -> Option<Duration> {
    let (valid_for, at) = fields.read_at(decoder, "cert_valid_for", Decoder::duration)?;
    if !has_tls {
        decoder.error(at, "'cert_valid_for' requires 'tls: true'");
    }
    Some(valid_for)
}

/// Exports `tls` and `cert_valid_for` of a probe whose TLS is optional.
pub(crate) fn put_optional_tls(out: &mut Object, tls: Option<&Tls>, valid_for: Option<Duration>) {
    match tls.map(tls_json) {
        Some(options) if options.is_empty() => put(out, "tls", true),
        Some(options) => put(out, "tls", options),
        None => {}
    }
    put_duration(out, "cert_valid_for", valid_for);
}

pub(super) fn to_json(tcp: &Tcp) -> Object {
    let mut out = Object::new();
    put(&mut out, "address", &*tcp.address);
    put_optional_tls(&mut out, tcp.tls.as_ref(), tcp.cert_valid_for);
    let starttls = tcp.starttls.map(|it| choice_name(&STARTTLS_PROTOCOLS, it));
    put_some(&mut out, "starttls", starttls);
    if !tcp.dialogue.is_empty() {
        put(&mut out, "dialogue", dialogue_json(&tcp.dialogue));
    }
    options::put_connection(&mut out, tcp.family, tcp.close);
    out
}
