//! Signature algorithms that `ring` lacks but private CAs use. OpenSSL provides them.

use std::sync::{Arc, LazyLock};

use openssl::bn::BigNumContext;
use openssl::ec::{EcGroup, EcKey, EcPoint};
use openssl::error::ErrorStack;
use openssl::hash::MessageDigest;
use openssl::nid::Nid;
use openssl::pkey::{PKey, Private};
use openssl::rsa::{Padding, Rsa};
use openssl::sign::{RsaPssSaltlen, Verifier};
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{
    AlgorithmIdentifier, InvalidSignature, PrivateKeyDer, SignatureVerificationAlgorithm,
    SubjectPublicKeyInfoDer, alg_id,
};
use rustls::sign::{Signer, SigningKey};
use rustls::{SignatureAlgorithm, SignatureScheme};

use super::setup::provider;
use super::verified::Remembering;

/// The identifier of a key that is restricted to RSA-PSS, without parameters.
const RSA_PSS_KEY: AlgorithmIdentifier =
    AlgorithmIdentifier::from_slice(&[6, 9, 0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 10]);

/// All algorithms of `ring`, plus P-521, ECDSA with SHA-512 and more variants of RSA-PSS.
pub(crate) fn algorithms() -> WebPkiSupportedAlgorithms {
    // rustls requires static lifetimes, so the lists are leaked once per process.
    static ALL: LazyLock<WebPkiSupportedAlgorithms> = LazyLock::new(|| {
        let ring = provider().signature_verification_algorithms;
        let extra = additional().leak().iter();
        let all = ring.all.iter().copied().chain(extra.map(|it| it as _));
        let all: &[_] = all.collect::<Vec<_>>().leak();
        let mut mapping = ring.mapping.to_vec();
        mapping.push((
            SignatureScheme::ECDSA_NISTP521_SHA512,
            &all[ring.all.len()..][..1],
        ));
        // `all` verifies certificates, and `mapping` verifies handshakes.
        let remembering = Vec::from_iter(all.iter().copied().map(Remembering)).leak();
        let remembering = Vec::from_iter(remembering.iter().map(|it| it as _));
        WebPkiSupportedAlgorithms {
            all: remembering.leak(),
            mapping: mapping.leak(),
        }
    });
    *ALL
}

/// The first entry is P-521 with SHA-512, which is also used in handshakes.
fn additional() -> Vec<Algorithm> {
    let p521 = (alg_id::ECDSA_P521, Nid::SECP521R1);
    let p384 = (alg_id::ECDSA_P384, Nid::SECP384R1);
    let p256 = (alg_id::ECDSA_P256, Nid::X9_62_PRIME256V1);
    let ecdsa = [
        (p521, alg_id::ECDSA_SHA512, Nid::SHA512),
        (p521, alg_id::ECDSA_SHA384, Nid::SHA384),
        (p521, alg_id::ECDSA_SHA256, Nid::SHA256),
        (p384, alg_id::ECDSA_SHA512, Nid::SHA512),
        (p256, alg_id::ECDSA_SHA512, Nid::SHA512),
    ];

    let mut all = Vec::new();
    let mut add = |key, signature, digest, scheme| {
        all.push(Algorithm {
            key,
            signature,
            digest,
            scheme,
        })
    };

    for ((key, curve), signature, digest) in ecdsa {
        add(key, signature, digest, Scheme::Ecdsa(curve));
    }

    for (signature, digest, size) in [
        (alg_id::RSA_PSS_SHA256, Nid::SHA256, 32),
        (alg_id::RSA_PSS_SHA384, Nid::SHA384, 48),
        (alg_id::RSA_PSS_SHA512, Nid::SHA512, 64),
    ] {
        add(RSA_PSS_KEY, signature, digest, Scheme::Pss(size));
        // OpenSSL before 3.1 signs with the longest salt that fits the key.
        for salt in [256, 384, 512].map(|key_bytes| key_bytes - size - 2) {
            let signature = with_salt(signature, salt);
            add(RSA_PSS_KEY, signature, digest, Scheme::Pss(salt));
            add(alg_id::RSA_ENCRYPTION, signature, digest, Scheme::Pss(salt));
        }
    }
    all
}

/// Replaces the one-byte salt length that ends an RSA-PSS identifier with a two-byte one.
fn with_salt(identifier: AlgorithmIdentifier, salt: u16) -> AlgorithmIdentifier {
    let mut der = identifier[..identifier.len() - 5].to_vec();
    // The length of the parameter sequence follows the OID and the sequence's tag.
    der[RSA_PSS_KEY.len() + 1] += 1;
    der.extend([0xa2, 4, 2, 2].into_iter().chain(salt.to_be_bytes()));
    AlgorithmIdentifier::from_slice(der.leak())
}

#[derive(Debug)]
struct Algorithm {
    key: AlgorithmIdentifier,
    signature: AlgorithmIdentifier,
    digest: Nid,
    scheme: Scheme,
}

#[derive(Clone, Copy, Debug)]
enum Scheme {
    /// With the curve.
    Ecdsa(Nid),
    /// With the salt length.
    Pss(u16),
}

impl Algorithm {
    fn verify(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<bool, ErrorStack> {
        let key = match self.scheme {
            Scheme::Ecdsa(curve) => {
                let group = EcGroup::from_curve_name(curve)?;
                let point = EcPoint::from_bytes(&group, key, &mut *BigNumContext::new()?)?;
                let key = EcKey::from_public_key(&group, &point)?;
                key.check_key()?;
                PKey::from_ec_key(key)?
            }
            Scheme::Pss(_) => PKey::from_rsa(Rsa::public_key_from_der_pkcs1(key)?)?,
        };
        let digest = MessageDigest::from_nid(self.digest).ok_or_else(ErrorStack::get)?;
        let mut verifier = Verifier::new(digest, &key)?;
        if let Scheme::Pss(salt) = self.scheme {
            if key.bits() < 2_048 {
                return Ok(false);
            }
            verifier.set_rsa_padding(Padding::PKCS1_PSS)?;
            verifier.set_rsa_pss_saltlen(RsaPssSaltlen::custom(salt.into()))?;
        }
        verifier.verify_oneshot(signature, message)
    }
}

impl SignatureVerificationAlgorithm for Algorithm {
    fn verify_signature(
        &self,
        key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        let is_valid = self.verify(key, message, signature).unwrap_or(false);
        // An error left in the thread's queue would be attributed to the next TLS operation.
        drop(ErrorStack::get());
        is_valid.then_some(()).ok_or(InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.key
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.signature
    }
}

/// The key of a client certificate on P-521.
#[derive(Clone, Debug)]
pub(super) struct P521Key(PKey<Private>);

impl P521Key {
    /// `None` for any other kind of key.
    pub(super) fn parse(der: &PrivateKeyDer<'_>) -> Option<Arc<dyn SigningKey>> {
        let key = PKey::private_key_from_der(der.secret_der()).ok()?;
        let curve = key.ec_key().ok()?.group().curve_name()?;
        (curve == Nid::SECP521R1).then(|| Arc::new(Self(key)) as _)
    }
}

impl SigningKey for P521Key {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        let is_offered = offered.contains(&self.scheme());
        is_offered.then(|| Box::new(self.clone()) as _)
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        self.0.public_key_to_der().ok().map(Into::into)
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ECDSA
    }
}

impl Signer for P521Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rustls::Error> {
        openssl::sign::Signer::new(MessageDigest::sha512(), &self.0)
            .and_then(|mut signer| signer.sign_oneshot_to_vec(message))
            .map_err(|error| rustls::Error::General(format!("cannot sign with the key: {error}")))
    }

    fn scheme(&self) -> SignatureScheme {
        SignatureScheme::ECDSA_NISTP521_SHA512
    }
}
