//! How a TLS peer is verified and who is asking, as types and as bytes.
//!
//! Does not know certificates or secrets: only where they lie.

use base::wire::{DecodeError, Reader, Writer};

use super::codec::{put_flag, put_pair};

/// How a TLS peer is verified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tls {
    /// Trust these certificates (PEM) instead of the machine's.
    pub ca_file: Option<Box<str>>,
    /// Ask for and verify this name instead of the one connected to.
    pub server_name: Option<Box<str>>,
    /// Default true. Without it every certificate is taken.
    pub verify: bool,
    /// Who is asking: a certificate and its key (PEM) on the probing node.
    pub client: Option<Box<(Box<str>, Box<str>)>>,
    /// The oldest version that the server may choose.
    pub min_version: Option<TlsVersion>,
}

impl Default for Tls {
    fn default() -> Self {
        Self {
            ca_file: None,
            server_name: None,
            verify: true,
            client: None,
            min_version: None,
        }
    }
}

impl Tls {
    /// Whether it asks for what older nodes would leave out.
    pub(super) const fn is_newer(&self) -> bool {
        self.client.is_some() || self.min_version.is_some()
    }
}

/// A version of TLS that can be asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum TlsVersion {
    /// TLS 1.2.
    V1_2,
    /// TLS 1.3.
    V1_3,
}

/// Who is asking.
#[derive(Clone, PartialEq, Eq)]
pub enum Auth {
    /// HTTP basic authentication.
    Basic(Box<str>, SecretSource),
    /// A bearer token.
    Bearer(SecretSource),
}

/// Where a secret comes from; never the secret itself once it is behind `${…}` or in a file.
#[derive(Clone, PartialEq, Eq)]
pub enum SecretSource {
    /// Text that is expanded on the probing node.
    Text(Box<str>),
    /// The content of a file on the probing node, without its last line break.
    File(Box<str>),
}

pub(super) fn put_tls(w: &mut Writer, tls: &Tls) {
    if let Some(file) = &tls.ca_file {
        w.field_bytes(1, file.as_bytes());
    }
    if let Some(name) = &tls.server_name {
        w.field_bytes(2, name.as_bytes());
    }
    put_flag(w, 3, !tls.verify);
    if let Some(client) = &tls.client {
        put_pair(w, 4, &client.0, &client.1);
    }
    if let Some(version) = tls.min_version {
        w.field_number(5, version as u64);
    }
}

pub(super) fn get_tls(mut r: Reader<'_>) -> Result<Tls, DecodeError> {
    let mut tls = Tls::default();
    while let Some((tag, mut field)) = r.field()? {
        match tag {
            1 => tls.ca_file = Some(field.rest_text()?.into()),
            2 => tls.server_name = Some(field.rest_text()?.into()),
            3 => tls.verify = false,
            4 => tls.client = Some(Box::new((field.text()?.into(), field.text()?.into()))),
            5 => {
                tls.min_version = Some(match field.number()? {
                    0 => TlsVersion::V1_2,
                    1 => TlsVersion::V1_3,
                    value => {
                        let what = "version of TLS";
                        return Err(DecodeError::Unknown { what, value });
                    }
                });
            }
            _ => {}
        }
    }
    Ok(tls)
}

pub(super) fn put_auth(w: &mut Writer, auth: &Auth) {
    let (kind, user, source) = match auth {
        Auth::Basic(user, source) => (0, &**user, source),
        Auth::Bearer(source) => (1, "", source),
    };
    w.number(kind);
    w.bytes(user.as_bytes());
    put_source(w, source);
}

pub(super) fn get_auth(mut r: Reader<'_>) -> Result<Auth, DecodeError> {
    let (kind, user) = (r.number()?, r.text()?);
    let source = get_source(&mut r)?;
    match kind {
        0 => Ok(Auth::Basic(user.into(), source)),
        1 => Ok(Auth::Bearer(source)),
        value => Err(DecodeError::Unknown {
            what: "kind of auth",
            value,
        }),
    }
}

pub(super) fn put_source(w: &mut Writer, source: &SecretSource) {
    let (place, text) = match source {
        SecretSource::Text(text) => (0, text),
        SecretSource::File(path) => (1, path),
    };
    w.number(place);
    w.bytes(text.as_bytes());
}

pub(super) fn get_source(r: &mut Reader<'_>) -> Result<SecretSource, DecodeError> {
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
