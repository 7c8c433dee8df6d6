//! Explains why a certificate was rejected, and how to fix it. Also names certificates in warnings.

use std::error::Error;
use std::fmt;

use base::Wall;
use model::{Detail, Reason, TlsAdvice};
use rustls::pki_types::{CertificateDer, UnixTime};
use webpki::Error as PathError;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{GeneralName, ParsedExtension};
use x509_parser::objects::oid_registry;
use x509_parser::oid_registry::{OID_PKIX_ACCESS_DESCRIPTOR_CA_ISSUERS, OidRegistry};
use x509_parser::prelude::FromDer;
use x509_parser::public_key::PublicKey;

use super::chain::{Roots, Validity, validity_of};

/// The size limit of a subject in a warning, in bytes.
const SUBJECT_MAX: usize = 200;

/// A verification error, which is passed through the handshake inside a rustls error.
#[derive(Clone, Debug)]
pub(crate) struct CertificateProblem {
    pub(crate) cause: Cause,
    pub(crate) validity: Option<Validity>,
    /// The subject of the certificate that has this validity.
    pub(crate) subject: Option<String>,
}

impl fmt::Display for CertificateProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.cause.detail())
    }
}

impl Error for CertificateProblem {}

#[derive(Clone, Debug)]
pub(crate) struct Cause {
    pub(crate) reason: Reason,
    pub(crate) finding: String,
    /// A hint on how to correct the target's config. The CLI gives its own.
    advice: Option<String>,
}

impl Cause {
    fn new(reason: Reason, finding: impl Into<String>) -> Self {
        Self {
            reason,
            finding: finding.into(),
            advice: None,
        }
    }

    fn with_advice(self, advice: impl Into<String>) -> Self {
        Self {
            advice: Some(advice.into()),
            ..self
        }
    }

    pub(crate) fn detail(&self) -> String {
        match &self.advice {
            Some(advice) => Detail::join_advice(&self.finding, advice),
            None => self.finding.clone(),
        }
    }
}

/// Explains why `leaf` has no path to `roots` or does not match the name.
pub(crate) fn explain(
    error: &PathError,
    leaf: &CertificateDer<'_>,
    rest: &[CertificateDer<'_>],
    roots: &Roots,
    now: UnixTime,
) -> CertificateProblem {
    let chain: Vec<X509Certificate<'_>> = std::iter::once(leaf)
        .chain(rest)
        .filter_map(|der| X509Certificate::from_der(der).ok().map(|(_, cert)| cert))
        .collect();

    let cause = match (chain.first(), X509Certificate::from_der(leaf)) {
        (Some(first), Ok(_)) => classify(error, first, &chain, roots, now),
        _ => Cause::new(Reason::CertInvalid, "the certificate cannot be parsed"),
    };
    CertificateProblem {
        cause,
        validity: validity_of(leaf),
        subject: subject_of(leaf),
    }
}

fn classify(
    error: &PathError,
    leaf: &X509Certificate<'_>,
    chain: &[X509Certificate<'_>],
    roots: &Roots,
    now: UnixTime,
) -> Cause {
    let seconds = |at: &UnixTime| i64::try_from(at.as_secs()).unwrap_or(i64::MAX);
    let here = date(seconds(&now));

    match error {
        PathError::CertExpired { not_after, .. } => {
            let ended = seconds(not_after);
            let mut all = chain.iter();
            let cert = all.find(|cert| cert.validity.not_after.timestamp() == ended);
            let subject = cert.unwrap_or(leaf).subject();
            let finding = format!("{subject} expired on {}", date(ended));
            Cause::new(Reason::CertExpired, finding)
        }
        PathError::CertNotValidYet { not_before, .. } => {
            let begins = seconds(not_before);
            let mut all = chain.iter();
            let cert = all.find(|cert| cert.validity.not_before.timestamp() == begins);
            let subject = cert.unwrap_or(leaf).subject();
            let begins = date(begins);
            let finding = format!("{subject} is not valid before {begins}");
            Cause::new(Reason::CertNotYetValid, finding)
                .with_advice(format!("this node's time is {here}"))
        }
        PathError::CertNotValidForName(_) => {
            Cause::new(Reason::CertWrongHost, format!("for {}", names(leaf)))
        }
        PathError::UnknownIssuer => unknown_issuer(leaf, chain, roots),
        PathError::InvalidSignatureForPublicKey => {
            let short = chain.iter().find_map(short_key);
            short.unwrap_or_else(|| unknown_issuer(leaf, chain, roots))
        }
        _ if leaf.subject() == leaf.issuer() => unknown_issuer(leaf, chain, roots),
        PathError::CaUsedAsEndEntity => unknown_issuer(leaf, chain, roots),
        other => invalid(other, leaf, chain),
    }
}

/// Describes certificates that roundsman rejects although some clients accept them.
fn invalid(error: &PathError, leaf: &X509Certificate<'_>, chain: &[X509Certificate<'_>]) -> Cause {
    let subject = leaf.subject();
    let fault = match error {
        PathError::UnsupportedCertVersion => format!(
            "{subject} is an X.509 version {} certificate, which cannot list server names",
            leaf.version().0 + 1
        ),
        PathError::RequiredEkuNotFoundContext(_) => {
            format!("{subject} or its CA is not valid for server authentication (extendedKeyUsage)")
        }
        PathError::UnsupportedSignatureAlgorithmContext(_)
        | PathError::UnsupportedSignatureAlgorithmForPublicKeyContext(_) => {
            let signed = chain.iter().map(signature_of).collect::<Vec<_>>();
            format!(
                "the chain uses an unsupported signature algorithm (found: {})",
                signed.join(", ")
            )
        }
        PathError::NameConstraintViolation => {
            format!(
                "the CA of {subject} is not allowed to sign for {}",
                names(leaf)
            )
        }
        PathError::PathLenConstraintViolated | PathError::EndEntityUsedAsCa => {
            format!("{} is not allowed to sign certificates", leaf.issuer())
        }
        PathError::UnsupportedCriticalExtension => {
            format!("{subject} or its CA has an unsupported critical extension")
        }
        other => format!("{subject}: {other}"),
    };
    Cause::new(Reason::CertInvalid, fault).with_advice(TlsAdvice::SkipVerification.text())
}

/// Describes an RSA key that is too short.
fn short_key(cert: &X509Certificate<'_>) -> Option<Cause> {
    let Ok(PublicKey::RSA(key)) = cert.public_key().parsed() else {
        return None;
    };
    let bits = key.key_size();
    let is_short = (1..2_048).contains(&bits);
    is_short.then(|| {
        let finding = format!("the key of {} has {bits} bits", cert.subject());
        Cause::new(Reason::CertInvalid, finding).with_advice("at least 2048 are required")
    })
}

/// The name of the signature algorithm, such as "sha1WithRSAEncryption".
fn signature_of(cert: &X509Certificate<'_>) -> String {
    let id = &cert.signature_algorithm.algorithm;
    let registry = OidRegistry::default().with_crypto();
    let known = registry.get(id).map(|entry| entry.sn().to_owned());
    known.unwrap_or_else(|| id.to_id_string())
}

/// Distinguishes an untrusted CA from an intermediate certificate that the server did not send.
fn unknown_issuer(
    leaf: &X509Certificate<'_>,
    chain: &[X509Certificate<'_>],
    roots: &Roots,
) -> Cause {
    let mut last = leaf;
    for _ in 0..chain.len() {
        let next = chain.iter().find(|c| c.subject() == last.issuer());
        match next {
            Some(cert) if last.subject() != last.issuer() => last = cert,
            _ => break,
        }
    }

    let issuer = last.issuer();
    let advice = if roots.are_custom {
        TlsAdvice::NotInCaFile
    } else {
        TlsAdvice::AddToCaFile
    };

    if leaf.subject() == leaf.issuer() {
        let finding = format!("{} is self-signed", leaf.subject());
        Cause::new(Reason::CertUntrusted, finding).with_advice(advice.text())
    } else if roots.know(issuer) {
        // The CA was recreated with the same name and a new key.
        let finding =
            format!("the certificate's signature does not match the trusted CA named {issuer}");
        Cause::new(Reason::CertUntrusted, finding)
    } else if last.subject() != issuer
        && has_issuer_above(last).unwrap_or(roots.are_custom && last.subject() == leaf.subject())
    {
        let finding = format!(
            "the certificate chain is incomplete: the server did not send the certificate of the issuer {issuer}"
        );
        Cause::new(Reason::CertIncompleteChain, finding)
    } else {
        let finding = format!("the chain ends at {issuer}, which is not trusted");
        Cause::new(Reason::CertUntrusted, finding).with_advice(advice.text())
    }
}

/// Whether the issuer of `cert` is an intermediate CA, if `cert` reveals that. It may name its
/// issuer's issuer, or a URL for downloading the intermediate.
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

/// The subject as one line of limited length, or the first alternative name if the subject is empty.
pub(super) fn subject_of(der: &CertificateDer<'_>) -> Option<String> {
    let (_, cert) = X509Certificate::from_der(der).ok()?;
    let subject = cert.subject().to_string_with_registry(oid_registry());
    let subject = subject.ok().filter(|text| !text.is_empty());
    let mut subject = subject.or_else(|| alternative_names(&cert).into_iter().next())?;

    if subject.len() > SUBJECT_MAX {
        subject.truncate(subject.floor_char_boundary(SUBJECT_MAX));
        subject.push('…');
    }
    Some(subject.replace(char::is_control, " "))
}

fn alternative_names(cert: &X509Certificate<'_>) -> Vec<String> {
    let listed = cert.subject_alternative_name().ok().flatten();
    let general = listed.map(|ext| ext.value.general_names.as_slice());
    general
        .unwrap_or_default()
        .iter()
        .filter_map(|name| match name {
            GeneralName::DNSName(name) => Some((*name).to_owned()),
            GeneralName::IPAddress(bytes) => Some(ip_text(bytes)),
            _ => None,
        })
        .collect()
}

/// Lists up to five of the certificate's names.
fn names(cert: &X509Certificate<'_>) -> String {
    let mut names = alternative_names(cert);
    if names.is_empty() {
        let subject = cert.subject();
        return format!(
            "no host name: {subject} has no subjectAltName, and the common name is ignored"
        );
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

/// Formats a Unix time, such as "2026-11-21T00:00:00Z".
pub(crate) fn date(seconds: i64) -> String {
    crate::text::rfc3339_seconds(Wall(seconds.saturating_mul(1_000)))
}
