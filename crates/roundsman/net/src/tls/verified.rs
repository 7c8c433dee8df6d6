//! Remembers the certificate signatures that have been verified.
//!
//! A target presents the same chain at every check, and one signature on P-384 costs more than the
//! rest of the handshake. Whether a key has signed a text never changes, so only that is remembered.
//! The path is still built for every handshake, with the current time, name and trusted roots.

use std::collections::HashSet;
use std::sync::{LazyLock, Mutex};

use ring::digest::{Context, SHA256, SHA256_OUTPUT_LEN};
use rustls::pki_types::{AlgorithmIdentifier, InvalidSignature, SignatureVerificationAlgorithm};

use crate::lock;

/// The maximum number of remembered signatures, which take 8 MiB.
const SIGNATURES_MAX: usize = 200_000;

static VERIFIED: LazyLock<Signatures> = LazyLock::new(|| Signatures::new(SIGNATURES_MAX));

type Digest = [u8; SHA256_OUTPUT_LEN];

/// The digests of valid signatures with their algorithms, keys and texts.
#[derive(Debug)]
struct Signatures {
    digests: Mutex<HashSet<Digest>>,
    capacity: usize,
}

impl Signatures {
    fn new(capacity: usize) -> Self {
        Self {
            digests: Mutex::default(),
            capacity,
        }
    }

    fn verify(
        &self,
        algorithm: &dyn SignatureVerificationAlgorithm,
        key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        let key_kind = algorithm.public_key_alg_id();
        let signature_kind = algorithm.signature_alg_id();
        let digest = digest_of(&[&key_kind, &signature_kind, key, message, signature]);
        if lock(&self.digests).contains(&digest) {
            return Ok(());
        }
        algorithm.verify_signature(key, message, signature)?;

        let mut digests = lock(&self.digests);
        // This also drops the signatures of replaced certificates.
        if digests.len() >= self.capacity {
            digests.clear();
        }
        digests.insert(digest);
        Ok(())
    }
}

/// Each part is preceded by its length, so that no other list of parts has the same bytes.
fn digest_of(parts: &[&[u8]]) -> Digest {
    let mut context = Context::new(&SHA256);
    for part in parts {
        context.update(&part.len().to_le_bytes());
        context.update(part);
    }
    let mut digest = Digest::default();
    digest.copy_from_slice(context.finish().as_ref());
    digest
}

/// An algorithm that verifies each valid signature once. A handshake's own signature never repeats, so
/// use it only for certificates.
#[derive(Debug)]
pub(super) struct Remembering(pub(super) &'static dyn SignatureVerificationAlgorithm);

impl SignatureVerificationAlgorithm for Remembering {
    fn verify_signature(
        &self,
        key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        VERIFIED.verify(self.0, key, message, signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.0.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.0.signature_alg_id()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;
    use std::sync::atomic::Ordering::Relaxed;

    use rustls::pki_types::alg_id;

    use super::*;

    /// Accepts a signature that equals the key, and counts its calls.
    #[derive(Debug)]
    struct Counting(AlgorithmIdentifier, AtomicUsize);

    impl SignatureVerificationAlgorithm for Counting {
        fn verify_signature(
            &self,
            key: &[u8],
            _message: &[u8],
            signature: &[u8],
        ) -> Result<(), InvalidSignature> {
            self.1.fetch_add(1, Relaxed);
            (key == signature).then_some(()).ok_or(InvalidSignature)
        }

        fn public_key_alg_id(&self) -> AlgorithmIdentifier {
            alg_id::ECDSA_P384
        }

        fn signature_alg_id(&self) -> AlgorithmIdentifier {
            self.0
        }
    }

    /// Whether `KEY MESSAGE SIGNATURE` is valid, and whether the algorithm has run.
    fn verify(signatures: &Signatures, kind: AlgorithmIdentifier, text: &str) -> (bool, bool) {
        let algorithm = Counting(kind, AtomicUsize::new(0));
        let parts = Vec::from_iter(text.split(' ').map(str::as_bytes));
        let result = signatures.verify(&algorithm, parts[0], parts[1], parts[2]);
        (result.is_ok(), algorithm.1.into_inner() == 1)
    }

    #[test]
    fn only_the_same_valid_signature_is_not_verified_again() {
        let signatures = Signatures::new(10);
        let sha384 = |text| verify(&signatures, alg_id::ECDSA_SHA384, text);
        assert_eq!(sha384("a text a"), (true, true));
        assert_eq!(sha384("a text a"), (true, false));
        assert_eq!(sha384("a other a"), (true, true));
        for invalid in ["b text a", "a text b", "at ext a", "a text b"] {
            assert_eq!(sha384(invalid), (false, true), "{invalid}");
        }
        let sha256 = verify(&signatures, alg_id::ECDSA_SHA256, "a text a");
        assert_eq!(sha256, (true, true));
    }

    #[test]
    fn the_number_of_remembered_signatures_is_bounded() {
        let signatures = Signatures::new(10);
        for number in 0..100 {
            verify(&signatures, alg_id::ECDSA_SHA384, &format!("a {number} a"));
            assert!(lock(&signatures.digests).len() <= 10);
        }
    }
}
