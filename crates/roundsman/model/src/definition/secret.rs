//! References to secrets and their stored form.

use base::wire::{DecodeError, Reader, Writer};

/// An unexpanded reference to a secret.
#[derive(Clone, PartialEq, Eq)]
pub enum SecretSource {
    /// Text that is expanded on the probing node.
    Text(Box<str>),
    /// The content of a file on the probing node, without its last line break.
    File(Box<str>),
}

pub fn put_source(w: &mut Writer, source: &SecretSource) {
    let (kind, text) = match source {
        SecretSource::Text(text) => (0, text),
        SecretSource::File(path) => (1, path),
    };
    w.number(kind);
    w.bytes(text.as_bytes());
}

pub fn get_source(r: &mut Reader<'_>) -> Result<SecretSource, DecodeError> {
    let kind = r.number()?;
    let text = r.text()?;
    match kind {
        0 => Ok(SecretSource::Text(text.into())),
        1 => Ok(SecretSource::File(text.into())),
        value => Err(DecodeError::Unknown {
            what: "secret source",
            value,
        }),
    }
}
