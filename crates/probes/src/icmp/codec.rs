//! The stored form of the `icmp` probe.

use base::wire::{DecodeError, Reader, Writer};
use net::options::{family_number, get_family};

use super::Icmp;

pub(super) fn encode(w: &mut Writer, icmp: &Icmp) {
    w.field_bytes(1, icmp.address.as_bytes());
    w.field_number(2, u64::from(icmp.packets));
    w.field_number(3, u64::from(icmp.max_loss));
    w.field_number(4, family_number(icmp.family));
}

pub(super) fn decode(mut r: Reader<'_>) -> Result<Icmp, DecodeError> {
    let mut icmp = Icmp::ping("");
    while let Some((tag, mut field)) = r.field()? {
        match tag {
            1 => icmp.address = field.rest_text()?.into(),
            2 => icmp.packets = field.small("packets")?,
            3 => icmp.max_loss = field.small("max_loss")?,
            4 => icmp.family = get_family(field)?,
            _ => {}
        }
    }
    Ok(icmp)
}
