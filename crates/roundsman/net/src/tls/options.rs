//! The `tls` options of a target or sink, with their config keys and stored form.

use base::wire::{DecodeError, Reader, Writer};
use config_reader::secret::read_bounded;
use config_reader::{
    Check, Decoder, Fields, Kind, Message, Node, Object, choice_name, message, put, put_if,
    put_some, term,
};
use model::codec::{put_flag, put_pair};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};

use crate::{choice_number, get_choice};

/// The values of `min_version`, in the order of their stored numbers.
pub(crate) const VERSIONS: [(&str, TlsVersion); 4] = [
    ("1.2", TlsVersion::V1_2),
    ("1.3", TlsVersion::V1_3),
    ("1.0", TlsVersion::V1_0),
    ("1.1", TlsVersion::V1_1),
];

pub fn parse_tls(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Tls> {
    let mut fields = decoder.fields(term::key("tls"), node)?;
    let tls = tls_fields(decoder, &mut fields);
    fields.finish(decoder, &[]);
    Some(tls)
}

/// Parses `true`, `false` or a mapping.
pub fn tls_or_not(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Tls> {
    if matches!(node.kind, Kind::Scalar { .. }) {
        let is_enabled = decoder.boolean("tls", &node)?;
        return is_enabled.then(Tls::default);
    }
    parse_tls(decoder, node)
}

pub fn tls_fields(decoder: &mut Decoder<'_>, fields: &mut Fields<'_>) -> Tls {
    let ca_file = fields.read_at(decoder, "ca_file", |r, k, n| {
        r.text(k, n, Check::File("ca", check_ca_file))
    });
    let server_name = fields.text(decoder, "server_name", Check::Text(check_server_name));
    let verify = fields.read(decoder, "verify", Decoder::boolean);
    let client = client(decoder, fields);
    let min_version = fields.read(decoder, "min_version", |r, k, n| r.choice(k, n, &VERSIONS));
    let verify = verify.unwrap_or(true);
    if let Some((_, at)) = &ca_file
        && !verify
    {
        let message = message!(
            "{} is not used with {}; remove one of them",
            term::key("ca_file"),
            term::setting("verify", "false")
        );
        decoder.error(*at, message);
    }
    Tls {
        ca_file: ca_file.map(|(path, _)| path),
        server_name,
        verify,
        client,
        min_version,
    }
}

/// Reads the paths of the client certificate and its key.
fn client(decoder: &mut Decoder<'_>, fields: &mut Fields<'_>) -> Option<Box<(Box<str>, Box<str>)>> {
    let has_cert = fields.has("cert_file");
    let has_key = fields.has("key_file");
    let cert = fields.text(decoder, "cert_file", Check::File("ca", check_ca_file));
    let key = fields.text(decoder, "key_file", Check::File("key", check_key_file));
    if has_cert != has_key {
        let message = message!(
            "a client certificate requires both {} and {}; they may be the same file",
            term::key("cert_file"),
            term::key("key_file")
        );
        decoder.error(fields.at, message);
    }
    Some(Box::new((cert?, key?)))
}

pub fn tls_json(tls: &Tls) -> Object {
    let mut out = Object::new();
    put_some(&mut out, "ca_file", tls.ca_file.as_deref());
    put_some(&mut out, "server_name", tls.server_name.as_deref());
    put_if(&mut out, "verify", tls.verify, true);
    if let Some(client) = &tls.client {
        put(&mut out, "cert_file", &*client.0);
        put(&mut out, "key_file", &*client.1);
    }
    put_some(
        &mut out,
        "min_version",
        tls.min_version.map(|v| choice_name(&VERSIONS, v)),
    );
    out
}

/// The maximum size of a PEM file in bytes.
const CA_FILE_MAX: u64 = 16 << 20;

pub(crate) fn check_server_name(text: &str) -> Result<(), Message> {
    match ServerName::try_from(text) {
        Ok(_) => Ok(()),
        Err(_) => Err("the server name must be a host name or an IP address".into()),
    }
}

pub(crate) fn check_ca_file(path: &str) -> Result<(), Message> {
    let pem = read_bounded(path, CA_FILE_MAX).map_err(|error| error.to_string())?;
    let mut certificates = 0;
    for certificate in CertificateDer::pem_slice_iter(&pem) {
        certificate.map_err(|error| format!("file '{path}' is not PEM: {error}"))?;
        certificates += 1;
    }
    if certificates == 0 {
        return Err(message!(
            "file '{path}' contains no PEM certificate (-----BEGIN CERTIFICATE-----)"
        ));
    }
    Ok(())
}

pub(crate) fn check_key_file(path: &str) -> Result<(), Message> {
    let pem = read_bounded(path, CA_FILE_MAX).map_err(|error| error.to_string())?;
    config_reader::secret::has_read(path);
    match PrivateKeyDer::from_pem_slice(&pem) {
        Ok(_) => Ok(()),
        Err(_) => Err(message!(
            "file '{path}' contains no unencrypted PEM private key (-----BEGIN PRIVATE \
                 KEY-----)"
        )),
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tls {
    /// A PEM file with certificates to trust instead of the system's.
    pub ca_file: Option<Box<str>>,
    /// The name to send and verify instead of the host's.
    pub server_name: Option<Box<str>>,
    /// Whether the certificate is verified. The default is true.
    pub verify: bool,
    /// The paths of the client certificate and its key (PEM) on the probing node.
    pub client: Option<Box<(Box<str>, Box<str>)>>,
    /// The oldest version that the server may choose. The default is TLS 1.2 with any supported
    /// cipher suite; an explicit 1.2 also requires ECDHE with AES-GCM or ChaCha20.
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
    /// Whether it names certificate or key files.
    #[must_use]
    pub const fn reads_files(&self) -> bool {
        self.ca_file.is_some() || self.client.is_some()
    }

    /// Whether it has settings that nodes before wire version 3 would ignore.
    pub const fn is_newer(&self) -> bool {
        self.client.is_some() || self.min_version.is_some()
    }

    /// Whether it allows TLS 1.0 or 1.1, which nodes before wire version 4 cannot decode.
    pub fn allows_legacy_versions(&self) -> bool {
        self.min_version.is_some_and(TlsVersion::is_legacy)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum TlsVersion {
    V1_0,
    V1_1,
    V1_2,
    V1_3,
}

impl TlsVersion {
    pub(super) fn is_legacy(self) -> bool {
        self < Self::V1_2
    }
}

impl std::fmt::Display for TlsVersion {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "TLS {}", choice_name(&VERSIONS, *self))
    }
}

pub fn put_tls(w: &mut Writer, tls: &Tls) {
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
        w.field_number(5, choice_number(&VERSIONS, version));
    }
}

pub fn get_tls(mut r: Reader<'_>) -> Result<Tls, DecodeError> {
    let mut tls = Tls::default();
    while let Some((tag, mut field)) = r.field()? {
        match tag {
            1 => tls.ca_file = Some(field.rest_text()?.into()),
            2 => tls.server_name = Some(field.rest_text()?.into()),
            3 => tls.verify = false,
            4 => tls.client = Some(Box::new((field.text()?.into(), field.text()?.into()))),
            5 => tls.min_version = Some(get_choice(&mut field, "version of TLS", &VERSIONS)?),
            _ => {}
        }
    }
    Ok(tls)
}
