//! The config keys of the `grpc` probe.

use config_reader::check::Check;
use config_reader::decode::Decoder;
use config_reader::export::{Object, choice_name, put, put_if};
use config_reader::yaml::{Kind, Node};
use net::options::{self, FAMILIES};
use net::tls::options::tls_or_not;

use super::Grpc;
use crate::tcp::config::{cert_valid_for, put_optional_tls};

/// `host:port`, or a mapping.
pub(super) fn parse(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Grpc> {
    if matches!(node.kind, Kind::Scalar { .. }) {
        let address = decoder.text("grpc", &node, Check::ADDRESS)?;
        return Some(Grpc::check(&address));
    }
    let mut fields = decoder.fields("'grpc'", node)?;
    let address = fields
        .require(decoder, "address")
        .text(decoder, "address", Check::ADDRESS);
    let service = fields.text(decoder, "service", Check::ANY);
    let tls = fields
        .take("tls")
        .and_then(|node| tls_or_not(decoder, node));
    let cert_valid_for = cert_valid_for(decoder, &mut fields, tls.is_some());
    let family = options::family(decoder, &mut fields);
    fields.finish(decoder, &[]);
    Some(Grpc {
        address: address?,
        service: service.unwrap_or_default(),
        tls,
        cert_valid_for,
        family,
    })
}

pub(super) fn to_json(grpc: &Grpc) -> Object {
    let mut out = Object::new();
    put(&mut out, "address", &*grpc.address);
    put_if(&mut out, "service", &*grpc.service, "");
    put_optional_tls(&mut out, grpc.tls.as_ref(), grpc.cert_valid_for);
    put_if(&mut out, "ip", choice_name(&FAMILIES, grpc.family), "any");
    out
}
