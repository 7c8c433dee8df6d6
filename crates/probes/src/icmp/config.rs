//! The `icmp` probe of a target.

use config_reader::check::Check;
use config_reader::decode::Decoder;
use config_reader::export::{Object, put, put_if, word};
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
    if !fields.has("address") {
        decoder.error(fields.at, "'icmp' needs an 'address'");
    }
    let address = fields.read(decoder, "address", |r, k, n| r.text(k, n, Check::HOST));
    let packets = fields.read(decoder, "packets", |r, k, n| r.whole(k, n, 1..=100));
    let max_loss = fields.read(decoder, "max_loss", |r, k, n| r.whole(k, n, 0..=99));
    let family = options::family(decoder, &mut fields);
    fields.finish(decoder, &[]);
    let small = |number: Option<u64>, default| {
        number
            .and_then(|number| u8::try_from(number).ok())
            .unwrap_or(default)
    };
    Some(Icmp {
        address: address?,
        packets: small(packets, 1),
        max_loss: small(max_loss, 0),
        family,
    })
}

/// The probe as a PUT takes it.
pub(super) fn to_json(icmp: &Icmp) -> Object {
    let mut out = Object::new();
    put(&mut out, "address", &*icmp.address);
    put_if(&mut out, "packets", icmp.packets, 1);
    put_if(&mut out, "max_loss", icmp.max_loss, 0);
    put_if(&mut out, "ip", word(&FAMILIES, icmp.family), "any");
    out
}
