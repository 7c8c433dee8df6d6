//! Lets `openidconnect` verify a token whose unused claims it could not parse.
//!
//! The library gets an excerpt: the token's header and signature, the claims that it checks, and
//! the text that the provider has signed. [`Key`] verifies the signature against that text. The
//! library thus still selects the algorithm and the key, and none of its checks is disabled.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use openidconnect::core::{
    CoreJsonWebKey, CoreJsonWebKeyType, CoreJsonWebKeyUse, CoreJwsSigningAlgorithm as Algorithm,
};
use openidconnect::{JsonWebKey, JsonWebKeyAlgorithm, JsonWebKeyId, SignatureVerificationError};
use serde::de::DeserializeOwned;
use serde_json::Value;

/// The claim of an excerpt that holds the signed text.
const SIGNED: &str = "signed";

/// A token that has not been verified.
pub(super) struct Jwt<'a> {
    parts: [&'a str; 3],
    pub(super) claims: Value,
}

impl<'a> Jwt<'a> {
    pub(super) fn parse(text: &'a str) -> Option<Self> {
        Some(Self {
            parts: Vec::from_iter(text.split('.')).try_into().ok()?,
            claims: payload(text.as_bytes())?,
        })
    }

    /// The token with only the `checked` claims, which the caller must take from `self.claims`.
    pub(super) fn excerpt<T: DeserializeOwned>(&self, mut checked: Value) -> serde_json::Result<T> {
        let [header, payload, signature] = self.parts;
        checked[SIGNED] = format!("{header}.{payload}").into();
        let checked = URL_SAFE_NO_PAD.encode(checked.to_string());
        serde_json::from_value(format!("{header}.{checked}.{signature}").into())
    }
}

fn payload(token: &[u8]) -> Option<Value> {
    let encoded = token.split(|byte| *byte == b'.').nth(1)?;
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(encoded).ok()?).ok()
}

/// A key for the results of [`Jwt::excerpt`]. Never use it for a token as it was received, whose
/// sender could choose the signed text.
#[derive(Clone, Debug, serde::Deserialize, serde::Serialize)]
pub(super) struct Key(pub(super) CoreJsonWebKey);

impl JsonWebKey for Key {
    type KeyUse = CoreJsonWebKeyUse;
    type SigningAlgorithm = Algorithm;

    fn verify_signature(
        &self,
        algorithm: &Algorithm,
        excerpt: &[u8],
        signature: &[u8],
    ) -> Result<(), SignatureVerificationError> {
        let excerpt = payload(excerpt).unwrap_or_default();
        let signed = excerpt[SIGNED].as_str();
        let signed = signed.ok_or(SignatureVerificationError::NoSignature)?;
        self.0
            .verify_signature(algorithm, signed.as_bytes(), signature)
    }

    fn key_id(&self) -> Option<&JsonWebKeyId> {
        self.0.key_id()
    }

    fn key_type(&self) -> &CoreJsonWebKeyType {
        self.0.key_type()
    }

    fn key_use(&self) -> Option<&CoreJsonWebKeyUse> {
        self.0.key_use()
    }

    fn signing_alg(&self) -> JsonWebKeyAlgorithm<&Algorithm> {
        self.0.signing_alg()
    }

    fn new_symmetric(key: Vec<u8>) -> Self {
        Self(CoreJsonWebKey::new_symmetric(key))
    }

    fn hash_bytes(&self, bytes: &[u8], algorithm: &Algorithm) -> Result<Vec<u8>, String> {
        self.0.hash_bytes(bytes, algorithm)
    }
}
