//! Decides whether a certificate belongs to the server that a client wants to reach.

use std::net::IpAddr;

use rustls::pki_types::{CertificateDer, ServerName};
use webpki::{EndEntityCert, Error as PathError, InvalidNameContext};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::FromDer;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum NameRule {
    /// As browsers do: only subject alternative names count.
    Web,
    /// Like `Web`, but a certificate without alternative names, which `openssl req -x509` creates by
    /// default, is valid for any host if it is itself trusted. Its key could sign for any host anyway.
    WebOrPinned,
    /// As libpq's `verify-full` does: the common name counts if there is no alternative name of the
    /// host's kind, and an IP address may be listed as a DNS name.
    Libpq,
    /// As libpq's `verify-ca` does: not at all.
    Any,
}

impl NameRule {
    pub(super) fn verify(
        self,
        leaf: &CertificateDer<'_>,
        name: &ServerName<'_>,
    ) -> Result<(), PathError> {
        let is_accepted = match self {
            Self::Web | Self::WebOrPinned => {
                return EndEntityCert::try_from(leaf)?.verify_is_valid_for_subject_name(name);
            }
            Self::Libpq => matches_as_in_libpq(leaf, &name.to_str()).ok_or(PathError::BadDer)?,
            Self::Any => true,
        };
        is_accepted.then_some(()).ok_or_else(|| {
            PathError::CertNotValidForName(InvalidNameContext {
                expected: name.to_owned(),
                presented: Vec::new(),
            })
        })
    }
}

/// `None` if the certificate is malformed.
fn matches_as_in_libpq(leaf: &CertificateDer<'_>, host: &str) -> Option<bool> {
    let (_, cert) = X509Certificate::from_der(leaf).ok()?;
    let ip = host.parse().ok().map(|ip| match ip {
        IpAddr::V4(ip) => ip.octets().to_vec(),
        IpAddr::V6(ip) => ip.octets().to_vec(),
    });
    let alternatives = cert.subject_alternative_name().ok()?;
    let mut has_kind = false;
    for alternative in alternatives.iter().flat_map(|it| &it.value.general_names) {
        match alternative {
            GeneralName::DNSName(name) if covers(name, host) => return Some(true),
            GeneralName::IPAddress(bytes) if ip.as_deref() == Some(*bytes) => return Some(true),
            GeneralName::DNSName(_) => has_kind |= ip.is_none(),
            GeneralName::IPAddress(_) => has_kind |= ip.is_some(),
            _ => {}
        }
    }
    let common = cert.subject().iter_common_name().next();
    let common = common.and_then(|it| it.as_str().ok());
    Some(!has_kind && common.is_some_and(|name| covers(name, host)))
}

/// A leading `*` stands for exactly one label.
fn covers(pattern: &str, host: &str) -> bool {
    let host = host.trim_end_matches('.');
    match pattern.strip_prefix("*.").zip(host.split_once('.')) {
        Some((suffix, (_, rest))) => suffix.eq_ignore_ascii_case(rest),
        None => pattern.eq_ignore_ascii_case(host),
    }
}
