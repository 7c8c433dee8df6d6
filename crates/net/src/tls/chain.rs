//! The path from a server's certificate to a trusted one, and when that path ends.
//!
//! webpki finds it; only what lies on it counts, whatever else a server sends. Where it refuses a
//! certificate merely because it is also marked as an authority, the path is walked here: other
//! clients take such a certificate. Start reading at [`Verifier`].
//! Does not know words for people (`certificate.rs`) or sockets.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, Mutex, PoisonError};

use arc_swap::ArcSwap;
use base::Wall;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{
    CertificateError, DigitallySignedStruct, Error as TlsError, OtherError, RootCertStore,
    SignatureScheme,
};
use webpki::{
    EndEntityCert, Error as PathError, ExtendedKeyUsageValidator, KeyPurposeId, KeyPurposeIdIter,
    KeyUsage, RequiredEkuNotFoundContext,
};
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::FromDer;
use x509_parser::x509::X509Name;

use super::certificate::explain;

/// The longest chain that is walked here.
const DEPTH: usize = 6;
/// So many certificates' paths are remembered.
const CERTIFICATES: usize = 32_768;

/// Certificates that are trusted.
#[derive(Debug)]
pub(crate) struct Roots {
    store: RootCertStore,
    /// The same, whole.
    certificates: Vec<CertificateDer<'static>>,
    /// They stand in a target's `ca_file`: a server that presents one of them itself is trusted.
    pub(crate) are_own: bool,
}

impl Roots {
    pub(crate) fn new(certificates: Vec<CertificateDer<'static>>, are_own: bool) -> Self {
        let mut store = RootCertStore::empty();
        store.add_parsable_certificates(certificates.iter().cloned());
        Self {
            store,
            certificates,
            are_own,
        }
    }

    /// Mozilla's list, for a machine that has none.
    pub(crate) fn mozilla() -> Self {
        Self {
            store: webpki_roots::TLS_SERVER_ROOTS.iter().cloned().collect(),
            certificates: Vec::new(),
            are_own: false,
        }
    }

    /// Whether one of them has this name, with whatever key.
    pub(crate) fn know(&self, name: &X509Name<'_>) -> bool {
        let name = name.as_raw();
        let mut anchors = self.store.roots.iter();
        // An anchor's name lacks the tag and length before it.
        anchors.any(|anchor| {
            let header = name.len().wrapping_sub(anchor.subject.len());
            (2..=4).contains(&header) && name.ends_with(&anchor.subject)
        })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.store.is_empty()
    }
}

/// Verifies what servers present; without roots takes everything.
#[derive(Debug)]
pub(crate) struct Verifier {
    pub(crate) roots: Option<Arc<ArcSwap<Roots>>>,
    pub(crate) algorithms: WebPkiSupportedAlgorithms,
    pub(crate) ends: Ends,
}

impl Verifier {
    /// When the verified path ends; without verification the server's own certificate.
    pub(super) fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        rest: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        now: UnixTime,
    ) -> Result<Option<Wall>, TlsError> {
        let Some(roots) = &self.roots else {
            return Ok(end_of(leaf));
        };
        let roots = roots.load();
        let path = self.path(&roots, leaf, rest, now);
        let path = path.and_then(|end| {
            EndEntityCert::try_from(leaf)?.verify_is_valid_for_subject_name(name)?;
            Ok(end)
        });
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
    ) -> Result<Option<Wall>, PathError> {
        if roots.are_own && roots.certificates.iter().any(|own| own == leaf) {
            let (_, parsed) = X509Certificate::from_der(leaf).map_err(|_| PathError::BadDer)?;
            in_time(&parsed, now)?;
            return Ok(end_of(leaf));
        }
        let entity = EndEntityCert::try_from(leaf)?;
        let found = entity.verify_for_usage(
            self.algorithms.all,
            &roots.store.roots,
            rest,
            now,
            ForServers,
            None,
            None,
        );
        match found {
            Ok(path) => {
                let between = path.intermediate_certificates();
                let ends = between
                    .map(|cert| end_of(&cert.der()))
                    .chain([end_of(leaf)]);
                Ok(ends.flatten().min())
            }
            Err(PathError::CaUsedAsEndEntity) => self
                .climb(roots, leaf, rest, now, DEPTH)
                .ok_or(PathError::CaUsedAsEndEntity),
            Err(error) => Err(error),
        }
    }

    /// The end of a path from `below` to a trusted certificate, through `rest`.
    fn climb(
        &self,
        roots: &Roots,
        below: &CertificateDer<'_>,
        rest: &[CertificateDer<'_>],
        now: UnixTime,
        depth: usize,
    ) -> Option<Option<Wall>> {
        let (_, cert) = X509Certificate::from_der(below).ok()?;
        in_time(&cert, now).ok()?;
        let signs = |issuer: &CertificateDer<'_>| {
            let parsed = X509Certificate::from_der(issuer);
            // Limits that an authority has are webpki's business: whoever has any is left to it.
            let may = parsed.is_ok_and(|(_, by)| {
                by.subject() == cert.issuer()
                    && by.is_ca()
                    && in_time(&by, now).is_ok()
                    && by.name_constraints().is_ok_and(|limits| limits.is_none())
            });
            may && self.is_signed(&cert, issuer)
        };
        if roots.certificates.iter().any(signs) {
            return Some(end_of(below));
        }
        let depth = depth.checked_sub(1)?;
        let mut above = rest
            .iter()
            .filter(|issuer| *issuer != below && signs(issuer));
        let end = above.find_map(|issuer| self.climb(roots, issuer, rest, now, depth))?;
        Some(end.min(end_of(below)))
    }

    fn is_signed(&self, cert: &X509Certificate<'_>, issuer: &CertificateDer<'_>) -> bool {
        let Ok(issuer) = EndEntityCert::try_from(issuer) else {
            return false;
        };
        let (text, signature) = (cert.tbs_certificate.as_ref(), &cert.signature_value.data);
        let mut all = self.algorithms.all.iter();
        all.any(|algorithm| issuer.verify_signature(*algorithm, text, signature).is_ok())
    }
}

/// Takes certificates for servers, for any purpose, and those that name none.
struct ForServers;

impl ExtendedKeyUsageValidator for ForServers {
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

fn in_time(cert: &X509Certificate<'_>, now: UnixTime) -> Result<(), PathError> {
    let at = |seconds: i64| {
        let seconds = u64::try_from(seconds).unwrap_or(0);
        UnixTime::since_unix_epoch(std::time::Duration::from_secs(seconds))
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

/// When a certificate ends; `None` if it can't be read.
pub(crate) fn end_of(cert: &CertificateDer<'_>) -> Option<Wall> {
    let (_, cert) = X509Certificate::from_der(cert).ok()?;
    Some(Wall(
        cert.validity.not_after.timestamp().saturating_mul(1_000),
    ))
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
        let end = self.verify(leaf, rest, name, now)?;
        self.ends.put(leaf, end);
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, TlsError> {
        match self.roots {
            Some(_) => verify_tls12_signature(message, cert, signed, &self.algorithms),
            None => Ok(HandshakeSignatureValid::assertion()),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, TlsError> {
        match self.roots {
            Some(_) => verify_tls13_signature(message, cert, signed, &self.algorithms),
            None => Ok(HandshakeSignatureValid::assertion()),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        let mut schemes = self.algorithms.supported_schemes();
        if self.roots.is_none() {
            // Nobody looks at the signature, so that a server with any key may sign.
            schemes.extend([
                SignatureScheme::ED448,
                SignatureScheme::RSA_PKCS1_SHA1,
                SignatureScheme::ECDSA_SHA1_Legacy,
            ]);
        }
        schemes
    }
}

/// When the last verified path of each server's certificate ends.
///
/// rustls tells nobody which path was taken, and resumes sessions only under the verifier that saw
/// them begin: so there is one for all, and it remembers.
#[derive(Debug, Default)]
pub(crate) struct Ends(Mutex<HashMap<u64, Wall>>);

impl Ends {
    fn put(&self, leaf: &CertificateDer<'_>, end: Option<Wall>) {
        let mut ends = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if ends.len() >= CERTIFICATES {
            ends.clear();
        }
        if let Some(end) = end {
            ends.insert(hash(leaf), end);
        }
    }

    /// The end of the path from `leaf`; its own if that was long ago.
    pub(crate) fn of(&self, leaf: &CertificateDer<'_>) -> Option<Wall> {
        let ends = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let end = ends.get(&hash(leaf)).copied();
        drop(ends);
        end.or_else(|| end_of(leaf))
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
        let now = UnixTime::since_unix_epoch(std::time::Duration::from_secs(begin + 86_400));
        let name = ServerName::try_from("shop.test").unwrap();
        let verify = |leaf: usize, root: usize| {
            let roots = Roots::new(vec![all[root].clone()], true);
            let verifier = Verifier {
                roots: Some(Arc::new(ArcSwap::from_pointee(roots))),
                algorithms: signature::algorithms(),
                ends: Ends::default(),
            };
            verifier.verify(&all[leaf], &[], &name, now)
        };
        for pair in [0, 2, 4] {
            assert!(
                verify(pair, pair + 1).is_ok_and(|end| end.is_some()),
                "{pair}"
            );
        }
        assert!(verify(0, 3).is_err(), "another root has not signed it");
    }
}
