//! The config keys of the `icmp` probe.

use config_reader::check::Check;
use config_reader::decode::{Decoder, narrow};
use config_reader::export::{Object, choice_name, put, put_if};
use config_reader::yaml::{Kind, Node};
use net::options::{self, FAMILIES};

use super::Icmp;

/// A host, or a mapping.
pub(super) fn parse(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Icmp> {
    if matches!(node.kind, Kind::Scalar { .. }) {
        let address = decoder.text("icmp", &node, Check::HOST)?;
        return Some(Icmp::ping(&address));
    }
    let mut fields = decoder.fields("'icmp'", node)?;
    let address = fields
        .require(decoder, "address")
        .text(decoder, "address", Check::HOST);
    let packets = fields.read(decoder, "packets", |r, k, n| r.integer(k, n, 1..=100));
    let max_loss = fields.read(decoder, "max_loss", |r, k, n| r.integer(k, n, 0..=99));
    let family = options::family(decoder, &mut fields);
    fields.finish(decoder, &[]);
    Some(Icmp {
        address: address?,
        packets: packets.map_or(1, narrow),
        max_loss: max_loss.map_or(0, narrow),
        family,
    })
}

pub(super) fn to_json(icmp: &Icmp) -> Object {
    let mut out = Object::new();
    put(&mut out, "address", &*icmp.address);
    put_if(&mut out, "packets", icmp.packets, 1);
    put_if(&mut out, "max_loss", icmp.max_loss, 0);
    put_if(&mut out, "ip", choice_name(&FAMILIES, icmp.family), "any");
    out
}
