//! What is wrong with a certificate, in words that name its own facts and the way out.
//!
//! Start reading at [`explain`].
//! Does not know how a certificate is verified (`chain.rs`), sockets or targets.

use std::error::Error;
use std::fmt;
use std::time::{Duration, SystemTime};

use base::Wall;
use health::Reason;
use rustls::pki_types::{CertificateDer, UnixTime};
use webpki::Error as PathError;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{GeneralName, ParsedExtension};
use x509_parser::oid_registry::{OID_PKIX_ACCESS_DESCRIPTOR_CA_ISSUERS, OidRegistry};
use x509_parser::prelude::FromDer;
use x509_parser::public_key::PublicKey;

use super::chain::{Roots, end_of};

/// A certificate's fault, carried out of the handshake inside rustls' error.
#[derive(Clone, Debug)]
pub(crate) struct CertificateFault {
    pub(crate) reason: Reason,
    pub(crate) detail: String,
    pub(crate) expiry: Option<Wall>,
}

impl fmt::Display for CertificateFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.detail)
    }
}

impl Error for CertificateFault {}

/// Why no path was found from `leaf` to `roots`, or why its name is wrong.
pub(crate) fn explain(
    error: &PathError,
    leaf: &CertificateDer<'_>,
    rest: &[CertificateDer<'_>],
    roots: &Roots,
    now: UnixTime,
) -> CertificateFault {
    let chain: Vec<X509Certificate<'_>> = std::iter::once(leaf)
        .chain(rest)
        .filter_map(|der| X509Certificate::from_der(der).ok().map(|(_, cert)| cert))
        .collect();
    let (reason, detail) = match (chain.first(), X509Certificate::from_der(leaf)) {
        (Some(first), Ok(_)) => classify(error, first, &chain, roots, now),
        _ => (
            Reason::CertInvalid,
            "the certificate can't be read".to_owned(),
        ),
    };
    CertificateFault {
        reason,
        detail,
        expiry: end_of(leaf),
    }
}

fn classify(
    error: &PathError,
    leaf: &X509Certificate<'_>,
    chain: &[X509Certificate<'_>],
    roots: &Roots,
    now: UnixTime,
) -> (Reason, String) {
    let seconds = |at: &UnixTime| i64::try_from(at.as_secs()).unwrap_or(i64::MAX);
    let here = date(seconds(&now));
    match error {
        PathError::CertExpired { not_after, .. } => {
            let ended = seconds(not_after);
            let mut all = chain.iter();
            let cert = all.find(|cert| cert.validity.not_after.timestamp() == ended);
            let subject = cert.unwrap_or(leaf).subject();
            let detail = format!("{subject} ended {}", date(ended));
            (Reason::CertExpired, detail)
        }
        PathError::CertNotValidYet { not_before, .. } => {
            let begins = seconds(not_before);
            let mut all = chain.iter();
            let cert = all.find(|cert| cert.validity.not_before.timestamp() == begins);
            let subject = cert.unwrap_or(leaf).subject();
            let begins = date(begins);
            let detail = format!("{subject} begins {begins}, and here it is {here}");
            (Reason::CertNotYetValid, detail)
        }
        PathError::CertNotValidForName(_) => {
            (Reason::CertWrongHost, format!("for {}", names(leaf)))
        }
        PathError::UnknownIssuer => unknown_issuer(leaf, chain, roots),
        PathError::InvalidSignatureForPublicKey => match chain.iter().find_map(short_key) {
            Some(detail) => (Reason::CertInvalid, detail),
            None => unknown_issuer(leaf, chain, roots),
        },
        _ if leaf.subject() == leaf.issuer() => unknown_issuer(leaf, chain, roots),
        PathError::CaUsedAsEndEntity => unknown_issuer(leaf, chain, roots),
        other => (Reason::CertInvalid, invalid(other, leaf, chain)),
    }
}

/// What this program refuses though some clients may take it.
fn invalid(error: &PathError, leaf: &X509Certificate<'_>, chain: &[X509Certificate<'_>]) -> String {
    let subject = leaf.subject();
    let fault = match error {
        PathError::UnsupportedCertVersion => format!(
            "{subject} is of X.509 version {}, which has no place for the names of servers",
            leaf.version().0 + 1
        ),
        PathError::RequiredEkuNotFoundContext(_) => {
            format!("{subject} or its authority is not made for servers (extendedKeyUsage)")
        }
        PathError::UnsupportedSignatureAlgorithmContext(_)
        | PathError::UnsupportedSignatureAlgorithmForPublicKeyContext(_) => {
            let signed = chain.iter().map(signature_of).collect::<Vec<_>>();
            format!(
                "signed with {}, not all of which is taken",
                signed.join(", ")
            )
        }
        PathError::NameConstraintViolation => {
            format!(
                "the authority of {subject} may not sign for {}",
                names(leaf)
            )
        }
        PathError::PathLenConstraintViolated | PathError::EndEntityUsedAsCa => {
            format!("{} may not sign other certificates", leaf.issuer())
        }
        PathError::UnsupportedCriticalExtension => {
            format!("{subject} or its authority has a critical extension that is not known here")
        }
        other => format!("{subject}: {other}"),
    };
    format!("{fault}; 'tls.verify: false' takes any certificate")
}

/// What is wrong with an RSA key that nobody here can use.
fn short_key(cert: &X509Certificate<'_>) -> Option<String> {
    let Ok(PublicKey::RSA(key)) = cert.public_key().parsed() else {
        return None;
    };
    let bits = key.key_size();
    let is_short = (1..2_048).contains(&bits);
    is_short.then(|| {
        format!(
            "the key of {} has {bits} bits; at least 2048 are taken",
            cert.subject()
        )
    })
}

/// "sha1WithRSAEncryption".
fn signature_of(cert: &X509Certificate<'_>) -> String {
    let id = &cert.signature_algorithm.algorithm;
    let registry = OidRegistry::default().with_crypto();
    let known = registry.get(id).map(|entry| entry.sn().to_owned());
    known.unwrap_or_else(|| id.to_id_string())
}

/// Where the chain ends at somebody unknown: an authority that is not trusted here, or one between
/// that the server should have sent.
fn unknown_issuer(
    leaf: &X509Certificate<'_>,
    chain: &[X509Certificate<'_>],
    roots: &Roots,
) -> (Reason, String) {
    let mut last = leaf;
    for _ in 0..chain.len() {
        let next = chain.iter().find(|c| c.subject() == last.issuer());
        match next {
            Some(cert) if last.subject() != last.issuer() => last = cert,
            _ => break,
        }
    }
    let issuer = last.issuer();
    let way_out = match roots.are_own {
        true => "'tls.ca_file' does not hold it",
        false => "if it is your own, name its certificate in 'tls.ca_file'",
    };
    if leaf.subject() == leaf.issuer() {
        let detail = format!("{} signed itself; {way_out}", leaf.subject());
        (Reason::CertUntrusted, detail)
    } else if roots.know(issuer) {
        // An authority that was made anew under its old name: the one trusted has another key.
        let detail = format!("not signed by the {issuer} that is trusted");
        (Reason::CertUntrusted, detail)
    } else if last.subject() == issuer {
        let detail = format!("the chain ends at {issuer}, which is not trusted here; {way_out}");
        (Reason::CertUntrusted, detail)
    } else if has_issuer_above(last).unwrap_or(roots.are_own && last.subject() == leaf.subject()) {
        let detail = format!("signed by {issuer}, which the server does not send");
        (Reason::CertIncompleteChain, detail)
    } else {
        let detail = format!("the chain ends at {issuer}, which is not trusted here; {way_out}");
        (Reason::CertUntrusted, detail)
    }
}

/// Whether whoever signed `cert` was signed by somebody else, as far as `cert` tells: it may name
/// its issuer's issuer, and public authorities say where an intermediate can be had.
fn has_issuer_above(cert: &X509Certificate<'_>) -> Option<bool> {
    for extension in cert.extensions() {
        match extension.parsed_extension() {
            ParsedExtension::AuthorityKeyIdentifier(id) => {
                let above = id.authority_cert_issuer.iter().flatten();
                let mut names = above.filter_map(|name| match name {
                    GeneralName::DirectoryName(name) => Some(name),
                    _ => None,
                });
                if let Some(above) = names.next() {
                    return Some(above != cert.issuer());
                }
            }
            ParsedExtension::AuthorityInfoAccess(access) => {
                let mut all = access.accessdescs.iter();
                if all.any(|one| one.access_method == OID_PKIX_ACCESS_DESCRIPTOR_CA_ISSUERS) {
                    return Some(true);
                }
            }
            _ => {}
        }
    }
    None
}

/// The names that a certificate is for, at most five of them.
fn names(cert: &X509Certificate<'_>) -> String {
    let listed = cert.subject_alternative_name().ok().flatten();
    let general = listed.map(|ext| ext.value.general_names.as_slice());
    let mut names: Vec<String> = general
        .unwrap_or_default()
        .iter()
        .filter_map(|name| match name {
            GeneralName::DNSName(name) => Some((*name).to_owned()),
            GeneralName::IPAddress(bytes) => Some(ip_text(bytes)),
            _ => None,
        })
        .collect();
    if names.is_empty() {
        let subject = cert.subject();
        return format!("no name at all: {subject} has no subjectAltName, and only that counts");
    }
    let more = names.len().saturating_sub(5);
    names.truncate(5);
    let listed = names.join(", ");
    if more == 0 {
        listed
    } else {
        format!("{listed} and {more} more")
    }
}

fn ip_text(bytes: &[u8]) -> String {
    if let Ok(v4) = <[u8; 4]>::try_from(bytes) {
        return std::net::Ipv4Addr::from(v4).to_string();
    }
    <[u8; 16]>::try_from(bytes).map_or_else(
        |_| "an unreadable address".to_owned(),
        |v6| std::net::Ipv6Addr::from(v6).to_string(),
    )
}

/// A Unix time for people: "2026-11-21T00:00:00Z".
pub(crate) fn date(seconds: i64) -> String {
    let seconds = u64::try_from(seconds).unwrap_or(0);
    // Four-digit years are all that RFC 3339 has.
    let seconds = seconds.min(253_402_300_799);
    let at = SystemTime::UNIX_EPOCH + Duration::from_secs(seconds);
    humantime::format_rfc3339_seconds(at).to_string()
}
