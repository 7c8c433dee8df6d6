//! The stored form of the `udp` probe.

use base::wire::{DecodeError, Reader, Writer};
use net::options::{Family, family_number, get_family};

use super::Udp;
use crate::dialogue::{get_step, put_dialogue};

pub(super) fn encode(w: &mut Writer, udp: &Udp) {
    w.field_bytes(1, udp.address.as_bytes());
    put_dialogue(w, &udp.dialogue);
    w.field_number(6, family_number(udp.family));
}

pub(super) fn decode(mut r: Reader<'_>) -> Result<Udp, DecodeError> {
    let mut udp = Udp {
        address: "".into(),
        dialogue: Box::default(),
        family: Family::Any,
    };
    let mut dialogue = Vec::new();
    while let Some((tag, field)) = r.field()? {
        match tag {
            1 => udp.address = field.rest_text()?.into(),
            4 | 5 | 9 => dialogue.push(get_step(tag, field)?),
            6 => udp.family = get_family(field)?,
            _ => {}
        }
    }
    udp.dialogue = dialogue.into();
    Ok(udp)
}
