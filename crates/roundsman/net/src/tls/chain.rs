//! Verifies a server's certificate chain and determines when it expires.
//!
//! webpki builds the path, and only certificates on that path count. webpki rejects a server
//! certificate that is also marked as a CA or has version 1, but other clients accept those, so
//! their paths are built here.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, Mutex};
use std::time::SystemTime;

use arc_swap::ArcSwap;
use base::{Duration, Wall};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{
    WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature,
    verify_tls13_signature_with_raw_key,
};
use rustls::pki_types::{
    CertificateDer, ServerName, SubjectPublicKeyInfoDer, TrustAnchor, UnixTime,
};
use rustls::{
    CertificateError, DigitallySignedStruct, Error as TlsError, OtherError, RootCertStore,
    SignatureScheme,
};
use webpki::{
    EndEntityCert, Error as PathError, ExtendedKeyUsageValidator, KeyPurposeId, KeyPurposeIdIter,
    KeyUsage, RawPublicKeyEntity, RequiredEkuNotFoundContext,
};
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::FromDer;
use x509_parser::x509::{X509Name, X509Version};

use super::NameRule;
use super::certificate::explain;
use crate::lock;

/// The maximum length of a path that is built here.
const DEPTH: usize = 6;
/// The maximum number of cached expiry times.
const CERTIFICATES: usize = 32_768;

/// The validity period of a certificate.
///
/// A chain is represented by its minimum: the certificate that expires first. Some CAs end a leaf together
/// with its issuer. The minimum is then the older certificate, whose warning begins earlier.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Validity {
    pub(crate) not_after: Wall,
    not_before: Wall,
}

impl Validity {
    /// The time until the expiry, or zero after it.
    pub(crate) fn left(self) -> Duration {
        let since_epoch = Duration::from_millis(u64::try_from(self.not_after.0).unwrap_or(0));
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        since_epoch.saturating_sub(now)
    }

    /// `None` if the period is empty, which is possible without verification.
    pub(crate) fn lifetime(self) -> Option<Duration> {
        let millis = self.not_after.0.abs_diff(self.not_before.0);
        (self.not_before < self.not_after).then(|| Duration::from_millis(millis))
    }
}

/// Trusted certificates.
#[derive(Debug)]
pub(crate) struct Roots {
    store: RootCertStore,
    /// The complete certificates of `store`.
    certificates: Vec<CertificateDer<'static>>,
    /// Whether they come from `ca_file`, in which case a server may present one of them directly.
    pub(crate) are_custom: bool,
}

impl Roots {
    pub(crate) fn new(certificates: Vec<CertificateDer<'static>>, are_custom: bool) -> Self {
        let mut store = RootCertStore::empty();
        store.add_parsable_certificates(certificates.iter().cloned());
        Self {
            store,
            certificates,
            are_custom,
        }
    }

    /// Mozilla's roots, for a system that has none.
    pub(crate) fn mozilla() -> Self {
        Self {
            store: webpki_roots::TLS_SERVER_ROOTS.iter().cloned().collect(),
            certificates: Vec::new(),
            are_custom: false,
        }
    }

    /// Whether a root has this subject, regardless of its key.
    pub(crate) fn know(&self, name: &X509Name<'_>) -> bool {
        self.named(name).next().is_some()
    }

    fn named(&self, name: &X509Name<'_>) -> impl Iterator<Item = &TrustAnchor<'static>> {
        let name = name.as_raw();
        // An anchor's name lacks the tag and length before it.
        self.store.roots.iter().filter(move |anchor| {
            let header = name.len().wrapping_sub(anchor.subject.len());
            (2..=4).contains(&header) && name.ends_with(&anchor.subject)
        })
    }

    /// Whether this certificate or its root restricts the names that may be issued.
    fn constrain_names(&self, der: &CertificateDer<'_>) -> bool {
        X509Certificate::from_der(der).is_ok_and(|(_, cert)| {
            !matches!(cert.name_constraints(), Ok(None))
                || (self.named(cert.issuer())).any(|root| root.name_constraints.is_some())
        })
    }

    /// Whether this very certificate is trusted, and neither lists nor restricts names.
    fn pin_without_names(&self, der: &CertificateDer<'_>) -> bool {
        self.certificates.iter().any(|own| own == der)
            && !self.constrain_names(der)
            && X509Certificate::from_der(der)
                .is_ok_and(|(_, cert)| matches!(cert.subject_alternative_name(), Ok(None)))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.store.is_empty()
    }
}

/// Verifies server certificates. Without roots, it accepts all of them.
#[derive(Debug)]
pub(crate) struct Verifier {
    pub(crate) roots: Option<Arc<ArcSwap<Roots>>>,
    pub(crate) names: NameRule,
    pub(crate) algorithms: WebPkiSupportedAlgorithms,
    pub(crate) ends: ExpiryCache,
    /// Whether rustls verifies only the handshake's signature. Its caller must then call [`Self::verify`].
    pub(crate) is_deferred: bool,
}

impl Verifier {
    /// Returns when the verified path expires or, without verification, when the leaf does.
    pub(super) fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        rest: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        now: UnixTime,
    ) -> Result<Option<Validity>, TlsError> {
        let Some(roots) = &self.roots else {
            return Ok(validity_of(leaf));
        };

        let roots = roots.load();
        let path = self.path(&roots, leaf, rest, now);
        let names = match self.names {
            // webpki applies constraints only to the names that the web's rule accepts.
            NameRule::Libpq
                if rest
                    .iter()
                    .chain([leaf])
                    .any(|it| roots.constrain_names(it)) =>
            {
                NameRule::Web
            }
            NameRule::WebOrPinned if roots.pin_without_names(leaf) => NameRule::Any,
            names => names,
        };

        let path = path.and_then(|end| names.verify(leaf, name).map(|()| end));
        path.map_err(|error| {
            let fault = explain(&error, leaf, rest, &roots, now);
            let other = OtherError(Arc::new(fault));
            TlsError::InvalidCertificate(CertificateError::Other(other))
        })
    }

    fn path(
        &self,
        roots: &Roots,
        leaf: &CertificateDer<'_>,
        rest: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<Option<Validity>, PathError> {
        if roots.are_custom && roots.certificates.iter().any(|own| own == leaf) {
            let (_, parsed) = X509Certificate::from_der(leaf).map_err(|_| PathError::BadDer)?;
            check_validity(&parsed, now)?;
            return Ok(validity_of(leaf));
        }

        if self.version_1_key(leaf).is_some() {
            let (_, parsed) = X509Certificate::from_der(leaf).map_err(|_| PathError::BadDer)?;
            check_validity(&parsed, now)?;
            let path = self.build_path(roots, leaf, rest, now, DEPTH);
            return path.ok_or(PathError::UnknownIssuer);
        }

        let entity = EndEntityCert::try_from(leaf)?;
        let found = entity.verify_for_usage(
            self.algorithms.all,
            &roots.store.roots,
            rest,
            now,
            ServerUsage,
            None,
            None,
        );
        match found {
            Ok(path) => {
                let between = path.intermediate_certificates();
                let ends = between
                    .map(|cert| validity_of(&cert.der()))
                    .chain([validity_of(leaf)]);
                Ok(ends.flatten().min())
            }
            Err(PathError::CaUsedAsEndEntity) => self
                .build_path(roots, leaf, rest, now, DEPTH)
                .ok_or(PathError::CaUsedAsEndEntity),
            Err(error) => Err(error),
        }
    }

    /// The key of a version 1 certificate. It lists no alternative names, so the web's rule
    /// accepts none.
    fn version_1_key<'a>(
        &self,
        der: &'a CertificateDer<'_>,
    ) -> Option<SubjectPublicKeyInfoDer<'a>> {
        if self.names == NameRule::Web {
            return None;
        }
        let (_, cert) = X509Certificate::from_der(der).ok()?;
        (cert.version() == X509Version::V1).then(|| cert.tbs_certificate.subject_pki.raw.into())
    }

    /// Builds a path from `below` through `rest` to a root, and returns when it expires.
    fn build_path(
        &self,
        roots: &Roots,
        below: &CertificateDer<'_>,
        rest: &[CertificateDer<'_>],
        now: UnixTime,
        depth: usize,
    ) -> Option<Option<Validity>> {
        let (_, cert) = X509Certificate::from_der(below).ok()?;
        check_validity(&cert, now).ok()?;
        let usage = cert.extended_key_usage().ok()?;
        if usage.is_some_and(|it| !it.value.server_auth && !it.value.any) {
            return None;
        }

        let intermediates_below = u32::try_from(DEPTH - depth).ok()?;
        let signs = |issuer: &CertificateDer<'_>, is_root: bool| {
            X509Certificate::from_der(issuer).is_ok_and(|(_, by)| {
                let is_authority = match by.basic_constraints() {
                    Ok(Some(it)) => {
                        let depth = it.value.path_len_constraint;
                        it.value.ca && depth.is_none_or(|max| intermediates_below <= max)
                    }
                    // Version 1 has no extensions. Like OpenSSL, accept it for a self-issued root.
                    _ => is_root && by.version() == X509Version::V1 && by.subject() == by.issuer(),
                };
                // Only webpki evaluates name constraints, so a CA that has any is rejected here.
                is_authority
                    && by.subject() == cert.issuer()
                    && check_validity(&by, now).is_ok()
                    && by.name_constraints().is_ok_and(|limits| limits.is_none())
                    && self.is_signed(&cert, &by)
            })
        };

        if roots.certificates.iter().any(|root| signs(root, true)) {
            return Some(validity_of(below));
        }

        let depth = depth.checked_sub(1)?;
        let mut above = rest
            .iter()
            .filter(|issuer| *issuer != below && signs(issuer, false));
        let end = above.find_map(|issuer| self.build_path(roots, issuer, rest, now, depth))?;
        Some(end.min(validity_of(below)))
    }

    fn is_signed(&self, cert: &X509Certificate<'_>, issuer: &X509Certificate<'_>) -> bool {
        let key = SubjectPublicKeyInfoDer::from(issuer.public_key().raw);
        let Ok(issuer) = RawPublicKeyEntity::try_from(&key) else {
            return false;
        };
        let text = cert.tbs_certificate.as_ref();
        let signature = &cert.signature_value.data;
        let mut all = self.algorithms.all.iter();
        all.any(|algorithm| issuer.verify_signature(*algorithm, text, signature).is_ok())
    }
}

/// Accepts certificates whose extended key usage is serverAuth, any, or absent.
struct ServerUsage;

impl ExtendedKeyUsageValidator for ServerUsage {
    fn validate(&self, purposes: KeyPurposeIdIter<'_, '_>) -> Result<(), PathError> {
        const SERVER: KeyPurposeId<'_> = KeyPurposeId::new(&[43, 6, 1, 5, 5, 7, 3, 1]);
        const ANY: KeyPurposeId<'_> = KeyPurposeId::new(&[85, 29, 37, 0]);
        let mut present = Vec::new();
        for purpose in purposes {
            let purpose = purpose?;
            if purpose == SERVER || purpose == ANY {
                return Ok(());
            }
            present.push(purpose.to_decoded_oid());
        }
        if present.is_empty() {
            return Ok(());
        }
        let required = KeyUsage::server_auth();
        let context = RequiredEkuNotFoundContext { required, present };
        Err(PathError::RequiredEkuNotFoundContext(context))
    }
}

fn check_validity(cert: &X509Certificate<'_>, now: UnixTime) -> Result<(), PathError> {
    let at = |seconds: i64| {
        let seconds = u64::try_from(seconds).unwrap_or(0);
        UnixTime::since_unix_epoch(Duration::from_secs(seconds))
    };
    let not_before = at(cert.validity.not_before.timestamp());
    let not_after = at(cert.validity.not_after.timestamp());
    if now < not_before {
        return Err(PathError::CertNotValidYet {
            time: now,
            not_before,
        });
    }
    if now > not_after {
        return Err(PathError::CertExpired {
            time: now,
            not_after,
        });
    }
    Ok(())
}

/// When a certificate is valid; `None` if it cannot be parsed.
pub(crate) fn validity_of(cert: &CertificateDer<'_>) -> Option<Validity> {
    let (_, cert) = X509Certificate::from_der(cert).ok()?;
    let wall = |seconds: i64| Wall(seconds.saturating_mul(1_000));
    Some(Validity {
        not_after: wall(cert.validity.not_after.timestamp()),
        not_before: wall(cert.validity.not_before.timestamp()),
    })
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        rest: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, TlsError> {
        if !self.is_deferred {
            let end = self.verify(leaf, rest, name, now)?;
            self.ends.put(leaf, end);
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, TlsError> {
        let key = match (&self.roots, self.version_1_key(cert)) {
            (None, _) => return Ok(HandshakeSignatureValid::assertion()),
            (_, None) => return verify_tls12_signature(message, cert, signed, &self.algorithms),
            (_, Some(key)) => key,
        };

        // rustls has no function for a bare key in TLS 1.2.
        let key = RawPublicKeyEntity::try_from(&key).map_err(|_| CertificateError::BadEncoding)?;
        let schemes = self.algorithms.mapping.iter();
        let schemes = schemes.filter(|(scheme, _)| *scheme == signed.scheme);
        let mut algorithms = schemes.flat_map(|(_, algorithms)| *algorithms);
        let is_valid = algorithms.any(|it| {
            key.verify_signature(*it, message, signed.signature())
                .is_ok()
        });

        if is_valid {
            Ok(HandshakeSignatureValid::assertion())
        } else {
            Err(CertificateError::BadSignature.into())
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, TlsError> {
        let algorithms = &self.algorithms;
        match (&self.roots, self.version_1_key(cert)) {
            (None, _) => Ok(HandshakeSignatureValid::assertion()),
            (_, None) => verify_tls13_signature(message, cert, signed, algorithms),
            (_, Some(key)) => {
                verify_tls13_signature_with_raw_key(message, &key, signed, algorithms)
            }
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        let mut schemes = self.algorithms.supported_schemes();
        if self.roots.is_none() {
            // The signature is not verified, so any algorithm is acceptable.
            schemes.extend([
                SignatureScheme::ED448,
                SignatureScheme::RSA_PKCS1_SHA1,
                SignatureScheme::ECDSA_SHA1_Legacy,
            ]);
        }
        schemes
    }
}

/// The expiry of the last verified path of each leaf certificate.
///
/// rustls does not expose the path, so the verifier, which all connections share, leaves the result here.
#[derive(Debug, Default)]
pub(crate) struct ExpiryCache(Mutex<HashMap<u64, Validity>>);

impl ExpiryCache {
    fn put(&self, leaf: &CertificateDer<'_>, end: Option<Validity>) {
        let mut ends = lock(&self.0);
        if ends.len() >= CERTIFICATES {
            ends.clear();
        }
        if let Some(end) = end {
            ends.insert(hash(leaf), end);
        }
    }

    /// When the path from `leaf` expires, or the leaf's own expiry if the entry was evicted.
    pub(crate) fn of(&self, leaf: &CertificateDer<'_>) -> Option<Validity> {
        let ends = lock(&self.0);
        let end = ends.get(&hash(leaf)).copied();
        drop(ends);
        end.or_else(|| validity_of(leaf))
    }
}

fn hash(leaf: &CertificateDer<'_>) -> u64 {
    let mut hasher = DefaultHasher::new();
    leaf.hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tls::signature;
    use rustls::pki_types::pem::PemObject;

    /// A leaf and its root, three times: signed on P-521 with SHA-256, SHA-384 and SHA-512.
    const PEM: &[u8] = include_bytes!("p521.pem");

    #[test]
    fn authorities_on_p521_are_verified() {
        let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(PEM).collect();
        let all = all.unwrap();
        let begin = X509Certificate::from_der(&all[5])
            .unwrap()
            .1
            .validity
            .not_before;
        let begin = u64::try_from(begin.timestamp()).unwrap();
        let now = UnixTime::since_unix_epoch(Duration::from_secs(begin + 86_400));
        let name = ServerName::try_from("shop.test").unwrap();
        let verify = |leaf: usize, root: usize| {
            let roots = Roots::new(vec![all[root].clone()], true);
            let verifier = Verifier {
                is_deferred: false,
                roots: Some(Arc::new(ArcSwap::from_pointee(roots))),
                names: NameRule::Web,
                algorithms: signature::algorithms(),
                ends: ExpiryCache::default(),
            };
            verifier.verify(&all[leaf], &[], &name, now)
        };
        for pair in [0, 2, 4] {
            assert!(
                verify(pair, pair + 1).is_ok_and(|end| end.is_some()),
                "{pair}"
            );
        }
        assert!(verify(0, 3).is_err(), "a different root did not sign it");
    }
}
