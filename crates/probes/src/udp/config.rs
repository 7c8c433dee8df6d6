//! The `udp` probe of a target.

use config_reader::check::Check;
use config_reader::decode::Decoder;
use config_reader::export::{Object, put, put_if, word};
use config_reader::yaml::Node;
use net::options::{self, FAMILIES};

use super::Udp;
use crate::dialogue::{Step, dialogue, shown_dialogue};

/// A mapping: a datagram means nothing without what is in it.
pub(super) fn parse(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Udp> {
    let mut fields = decoder.fields("'udp'", node)?;
    if !fields.has("address") {
        decoder.error(fields.at, "'udp' needs an 'address'");
    }
    let address = fields.read(decoder, "address", |r, k, n| r.text(k, n, Check::ADDRESS));
    let at = fields.at;
    let steps = fields.take("dialogue");
    let is_given = steps.is_some();
    let steps = steps.and_then(|node| dialogue(decoder, node));
    let family = options::family(decoder, &mut fields);
    fields.finish(decoder, &[]);
    let begins = |steps: &[Step]| matches!(steps.first(), Some(Step::Send(_) | Step::Bytes(_)));
    if !is_given || steps.as_deref().is_some_and(|steps| !begins(steps)) {
        let message = "'udp' needs a 'dialogue' that begins with what is sent: nobody answers a silent caller";
        decoder.error(at, message);
    }
    Some(Udp {
        address: address?,
        dialogue: steps?,
        family,
    })
}

/// The probe as a PUT takes it.
pub(super) fn to_json(udp: &Udp) -> Object {
    let mut out = Object::new();
    put(&mut out, "address", &*udp.address);
    put(&mut out, "dialogue", shown_dialogue(&udp.dialogue));
    put_if(&mut out, "ip", word(&FAMILIES, udp.family), "any");
    out
}
