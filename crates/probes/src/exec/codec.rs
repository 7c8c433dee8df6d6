//! The stored form of the `exec` probe.

use base::wire::{DecodeError, Reader, Writer};
use health::codec::put_flag;

use super::Exec;

pub(super) fn encode(w: &mut Writer, exec: &Exec) {
    for part in &exec.command {
        w.field_bytes(1, part.as_bytes());
    }
    put_flag(w, 2, exec.fail_on_warning);
}

pub(super) fn decode(mut r: Reader<'_>) -> Result<Exec, DecodeError> {
    let (mut command, mut fail_on_warning) = (Vec::new(), false);
    while let Some((tag, field)) = r.field()? {
        match tag {
            1 => command.push(field.rest_text()?.into()),
            2 => fail_on_warning = true,
            _ => {}
        }
    }
    Ok(Exec {
        command: command.into(),
        fail_on_warning,
    })
}
