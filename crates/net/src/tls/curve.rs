//! Signatures on elliptic curves that `ring` lacks: private authorities use them, and other clients
//! take them.
//!
//! Start reading at [`algorithms`].
//! Does not know certificates.

use std::sync::LazyLock;

use p521::ecdsa::signature::hazmat::PrehashVerifier;
use rustls::SignatureScheme;
use rustls::crypto::{WebPkiSupportedAlgorithms, ring};
use rustls::pki_types::{
    AlgorithmIdentifier, InvalidSignature, SignatureVerificationAlgorithm, alg_id,
};
use sha2::{Digest, Sha256, Sha384, Sha512};

/// Everything that `ring` verifies, P-521, and the smaller curves with SHA-512.
pub(crate) fn algorithms() -> WebPkiSupportedAlgorithms {
    static ALL: LazyLock<WebPkiSupportedAlgorithms> = LazyLock::new(|| {
        let ring = ring::default_provider().signature_verification_algorithms;
        let mut all = ring.all.to_vec();
        all.extend(MORE);
        let mut mapping = ring.mapping.to_vec();
        mapping.push((SignatureScheme::ECDSA_NISTP521_SHA512, &MORE[..1]));
        // Once per process: rustls wants them for ever.
        WebPkiSupportedAlgorithms {
            all: all.leak(),
            mapping: mapping.leak(),
        }
    });
    *ALL
}

static MORE: [&dyn SignatureVerificationAlgorithm; 5] = [
    &Ecdsa(Curve::P521, Hash::Sha512),
    &Ecdsa(Curve::P521, Hash::Sha384),
    &Ecdsa(Curve::P521, Hash::Sha256),
    &Ecdsa(Curve::P384, Hash::Sha512),
    &Ecdsa(Curve::P256, Hash::Sha512),
];

#[derive(Debug)]
struct Ecdsa(Curve, Hash);

#[derive(Clone, Copy, Debug)]
enum Curve {
    P256,
    P384,
    P521,
}

#[derive(Clone, Copy, Debug)]
enum Hash {
    Sha256,
    Sha384,
    Sha512,
}

/// Each crate has types of its own for the same two steps.
macro_rules! verify {
    ($curve:ident, $key:expr, $hash:expr, $signature:expr) => {{
        let key = $curve::ecdsa::VerifyingKey::from_sec1_bytes($key).ok();
        let signature = $curve::ecdsa::Signature::from_der($signature).ok();
        let both = key.zip(signature);
        both.and_then(|(key, signature)| key.verify_prehash($hash, &signature).ok())
    }};
}

impl SignatureVerificationAlgorithm for Ecdsa {
    fn verify_signature(
        &self,
        public_key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        // The number that is signed stays the same with zeros before it; the crate takes no hash
        // that is shorter than half of the curve's own numbers.
        let mut hash = [0; 64];
        match self.1 {
            Hash::Sha256 => hash[32..].copy_from_slice(&Sha256::digest(message)),
            Hash::Sha384 => hash[16..].copy_from_slice(&Sha384::digest(message)),
            Hash::Sha512 => hash.copy_from_slice(&Sha512::digest(message)),
        }
        let verified = match self.0 {
            Curve::P256 => verify!(p256, public_key, &hash, signature),
            Curve::P384 => verify!(p384, public_key, &hash, signature),
            Curve::P521 => verify!(p521, public_key, &hash, signature),
        };
        verified.ok_or(InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        match self.0 {
            Curve::P256 => alg_id::ECDSA_P256,
            Curve::P384 => alg_id::ECDSA_P384,
            Curve::P521 => alg_id::ECDSA_P521,
        }
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        match self.1 {
            Hash::Sha256 => alg_id::ECDSA_SHA256,
            Hash::Sha384 => alg_id::ECDSA_SHA384,
            Hash::Sha512 => alg_id::ECDSA_SHA512,
        }
    }
}
