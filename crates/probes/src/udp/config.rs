//! The config keys of the `udp` probe.

use config_reader::check::Check;
use config_reader::decode::Decoder;
use config_reader::export::{Object, choice_name, put, put_if};
use config_reader::yaml::Node;
use net::options::{self, FAMILIES};

use super::Udp;
use crate::dialogue::{Step, dialogue, dialogue_json};

/// There is no short form, because the probe needs a payload.
pub(super) fn parse(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Udp> {
    let mut fields = decoder.fields("'udp'", node)?;
    let address = fields
        .require(decoder, "address")
        .text(decoder, "address", Check::ADDRESS);
    let at = fields.at;
    let steps = fields.require(decoder, "dialogue").take("dialogue");
    let steps = steps.and_then(|node| dialogue(decoder, node));
    let family = options::family(decoder, &mut fields);
    fields.finish(decoder, &[]);
    let sends_first =
        |steps: &[Step]| matches!(steps.first(), Some(Step::Send(_) | Step::Bytes(_)));
    if steps.as_deref().is_some_and(|steps| !sends_first(steps)) {
        decoder.error(at, "'udp.dialogue' must start with 'send' or 'send_hex'");
    }
    Some(Udp {
        address: address?,
        dialogue: steps?,
        family,
    })
}

pub(super) fn to_json(udp: &Udp) -> Object {
    let mut out = Object::new();
    put(&mut out, "address", &*udp.address);
    put(&mut out, "dialogue", dialogue_json(&udp.dialogue));
    put_if(&mut out, "ip", choice_name(&FAMILIES, udp.family), "any");
    out
}
