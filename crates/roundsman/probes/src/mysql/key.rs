//! Validates the RSA key with which a login without TLS encrypts the password.
//!
//! `mysql_common` panics on a malformed or short key, and a huge one would block the thread. It
//! therefore receives only a key that was checked and encoded again here.

use mysql_common::crypto::der::{PubKeyFileType, pem_to_der};
use x509_parser::prelude::FromDer;
use x509_parser::public_key::{PublicKey, RSAPublicKey};
use x509_parser::x509::SubjectPublicKeyInfo;

/// The lengths of a modulus from 1,024 to 8,192 bits.
const MODULUS_BYTES: std::ops::RangeInclusive<usize> = 128..=1024;
const EXPONENT_BYTES: std::ops::RangeInclusive<usize> = 1..=4;
/// OAEP's padding with SHA-1, the password's terminator, and a partly used first byte of the modulus.
const OVERHEAD_BYTES: usize = 42 + 1 + 1;

const SEQUENCE: u8 = 0x30;
const INTEGER: u8 = 0x02;

/// Returns the key in PEM format, or `None` if it is invalid or cannot encrypt `password`.
pub(super) fn checked(pem: &[u8], password: &str) -> Option<Vec<u8>> {
    let (der, PubKeyFileType::Pkcs8) = pem_to_der(pem).ok()? else {
        return None;
    };
    let (_, info) = SubjectPublicKeyInfo::from_der(&der).ok()?;
    let PublicKey::RSA(RSAPublicKey { modulus, exponent }) = info.parsed().ok()? else {
        return None;
    };
    let modulus_bytes = modulus.iter().skip_while(|&&byte| byte == 0).count();
    let is_usable = MODULUS_BYTES.contains(&modulus_bytes)
        && EXPONENT_BYTES.contains(&exponent.len())
        && password.len() + OVERHEAD_BYTES <= modulus_bytes;
    if !is_usable {
        return None;
    }
    let numbers = [element(INTEGER, modulus)?, element(INTEGER, exponent)?];
    let body = net::to_base64(&element(SEQUENCE, &numbers.concat())?);
    Some(format!("-----BEGIN RSA PUBLIC KEY-----\n{body}\n-----END RSA PUBLIC KEY-----").into())
}

/// An ASN.1 element whose length has two bytes.
fn element(tag: u8, content: &[u8]) -> Option<Vec<u8>> {
    let length = u16::try_from(content.len()).ok()?.to_be_bytes();
    Some([&[tag, 0x82], &length[..], content].concat())
}
