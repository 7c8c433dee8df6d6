//! A program that says how a target is, as a type and as bytes.
//!
//! Does not know processes.

use base::wire::{DecodeError, Reader, Writer};

use super::codec::put_flag;

/// A program whose exit status counts as a Nagios plugin's: 0 is well, 1 a warning, 3 unknown, and
/// all else a failure.
#[derive(Clone, PartialEq, Eq)]
pub struct Exec {
    /// The program and its arguments, each may hold `${…}`. One text alone is the shell's to read.
    pub command: Box<[Box<str>]>,
    /// A warning fails the check, too.
    pub fail_on_warning: bool,
}

pub(super) fn put_exec(w: &mut Writer, exec: &Exec) {
    for part in &exec.command {
        w.field_bytes(1, part.as_bytes());
    }
    put_flag(w, 2, exec.fail_on_warning);
}

pub(super) fn get_exec(mut r: Reader<'_>) -> Result<Exec, DecodeError> {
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
