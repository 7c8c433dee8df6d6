//! The `tcp` probe of a target, and `tls`, which is one for the sake of the certificate.

use config_reader::check::Check;
use config_reader::decode::Decoder;
use config_reader::export::{Object, put, put_some, word};
use config_reader::quantity::duration_text;
use config_reader::yaml::{Kind, Node};
use net::options;
use net::tls::options::{Tls, tls_json, tls_or_not};
use serde_json::Value;

use super::{StartTls, Tcp};
use crate::dialogue::{dialogue, shown_dialogue};

/// The words for protocols that ask for TLS.
pub(crate) const STARTS: [(&str, StartTls); 5] = [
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
    if !fields.has("address") {
        decoder.error(fields.at, "'tcp' needs an 'address'");
    }
    let address = fields.read(decoder, "address", |r, k, n| r.text(k, n, Check::ADDRESS));
    let is_denied =
        |node: &Node<'_>| matches!(&node.kind, Kind::Scalar { text, .. } if text == "false");
    let tls = fields
        .take("tls")
        .map(|node| (node.at, is_denied(&node), tls_or_not(decoder, node)));
    let starttls = fields.read(decoder, "starttls", |r, k, n| r.choice(k, n, &STARTS));
    let valid_for = fields.read_at(decoder, "cert_valid_for", Decoder::duration);
    let dialogue = fields.take("dialogue").and_then(|n| dialogue(decoder, n));
    let family = options::family(decoder, &mut fields);
    let close = options::close(decoder, &mut fields);
    fields.finish(decoder, &[]);
    let tls = match tls {
        Some((at, true, _)) if starttls.is_some() => {
            decoder.error(
                at,
                "'starttls' asks for TLS, and 'tls: false' forbids it; remove one",
            );
            None
        }
        Some((_, _, tls)) => tls,
        None => None,
    };
    let tls = tls.or_else(|| starttls.map(|_| Tls::default()));
    if let (Some((_, at)), None) = (valid_for, &tls) {
        let message = "'cert_valid_for' needs 'tls: true': without TLS there is no certificate";
        decoder.error(at, message);
    }
    Some(Tcp {
        address: address?,
        tls,
        cert_valid_for: valid_for.map(|(span, _)| span),
        starttls,
        dialogue: dialogue.unwrap_or_default(),
        family,
        close,
    })
}

/// A `tcp` probe as a PUT takes it.
pub(super) fn to_json(tcp: &Tcp) -> Object {
    let mut out = Object::new();
    put(&mut out, "address", &*tcp.address);
    if let Some(given) = &tcp.tls {
        let given = tls_json(given);
        let value = match given.is_empty() {
            true => Value::Bool(true),
            false => given.into(),
        };
        put(&mut out, "tls", value);
    }
    put_some(
        &mut out,
        "starttls",
        tcp.starttls.map(|start| word(&STARTS, start)),
    );
    if let Some(span) = tcp.cert_valid_for {
        put(&mut out, "cert_valid_for", duration_text(span));
    }
    if !tcp.dialogue.is_empty() {
        put(&mut out, "dialogue", shown_dialogue(&tcp.dialogue));
    }
    options::put_connection(&mut out, tcp.family, tcp.close);
    out
}
