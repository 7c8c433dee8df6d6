//! The `grpc` probe of a target.

use config_reader::check::Check;
use config_reader::decode::Decoder;
use config_reader::export::{Object, put, put_if, word};
use config_reader::quantity::duration_text;
use config_reader::yaml::{Kind, Node};
use net::options::{self, FAMILIES};
use net::tls::options::{tls_json, tls_or_not};
use serde_json::Value;

use super::Grpc;

/// `host:port`, or a mapping.
pub(super) fn parse(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Grpc> {
    if matches!(node.kind, Kind::Scalar { .. }) {
        let address = decoder.text("grpc", &node, Check::ADDRESS)?;
        return Some(Grpc::check(&address));
    }
    let mut fields = decoder.fields("'grpc'", node)?;
    if !fields.has("address") {
        decoder.error(fields.at, "'grpc' needs an 'address'");
    }
    let address = fields.read(decoder, "address", |r, k, n| r.text(k, n, Check::ADDRESS));
    let service = fields.read(decoder, "service", |r, k, n| r.text(k, n, Check::ANY));
    let tls = fields
        .take("tls")
        .and_then(|node| tls_or_not(decoder, node));
    let valid_for = fields.read_at(decoder, "cert_valid_for", Decoder::duration);
    let family = options::family(decoder, &mut fields);
    fields.finish(decoder, &[]);
    if let (Some((_, at)), None) = (valid_for, &tls) {
        let message = "'cert_valid_for' needs 'tls: true': without TLS there is no certificate";
        decoder.error(at, message);
    }
    Some(Grpc {
        address: address?,
        service: service.unwrap_or_default(),
        tls,
        cert_valid_for: valid_for.map(|(span, _)| span),
        family,
    })
}

/// The probe as a PUT takes it.
pub(super) fn to_json(grpc: &Grpc) -> Object {
    let mut out = Object::new();
    put(&mut out, "address", &*grpc.address);
    put_if(&mut out, "service", &*grpc.service, "");
    if let Some(given) = &grpc.tls {
        let given = tls_json(given);
        let value = match given.is_empty() {
            true => Value::Bool(true),
            false => given.into(),
        };
        put(&mut out, "tls", value);
    }
    if let Some(span) = grpc.cert_valid_for {
        put(&mut out, "cert_valid_for", duration_text(span));
    }
    put_if(&mut out, "ip", word(&FAMILIES, grpc.family), "any");
    out
}
