//! References to secrets and their stored form.

use base::wire::{DecodeError, Reader, Writer};

/// Where a secret comes from; never the secret itself once it is behind `${…}` or in a file.
#[derive(Clone, PartialEq, Eq)]
pub enum SecretSource {
    /// Text that is expanded on the probing node.
    Text(Box<str>),
    /// The content of a file on the probing node, without its last line break.
    File(Box<str>),
}

/// Writes a reference to a secret.
pub fn put_source(w: &mut Writer, source: &SecretSource) {
    let (place, text) = match source {
        SecretSource::Text(text) => (0, text),
        SecretSource::File(path) => (1, path),
    };
    w.number(place);
    w.bytes(text.as_bytes());
}

/// Reads what [`put_source`] wrote.
pub fn get_source(r: &mut Reader<'_>) -> Result<SecretSource, DecodeError> {
    let (place, text) = (r.number()?, r.text()?);
    match place {
        0 => Ok(SecretSource::Text(text.into())),
        1 => Ok(SecretSource::File(text.into())),
        value => Err(DecodeError::Unknown {
            what: "secret's place",
            value,
        }),
    }
}
