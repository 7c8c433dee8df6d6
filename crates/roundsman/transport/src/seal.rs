//! The envelope of all cluster traffic: version, key hint, label, nonce and authentication tag.
//!
//! The cipher is XChaCha20-Poly1305 with random nonces (draft-irtf-cfrg-xchacha-03). The header,
//! the cluster label and the context (a datagram, or a frame's position) are associated data, so
//! sealed bytes are invalid anywhere else. Without a key, a checksum replaces the nonce and tag. It
//! detects corruption but not forgery, so only loopback is allowed.
//!
//! ```text
//! version 1 | key hint 1 | label 4 | nonce 24 | encrypted content | tag 16
//! version 1 | 0          | label 4 | sum 8    | content
//! ```

use std::sync::Arc;

use arc_swap::ArcSwap;
use base::hash64;

use crate::entropy;
use crate::keyring::{Keyring, NONCE, PLAIN, TAG};
use crate::traffic::reason::Reason;

/// The wire version that this node writes, and the newest that it reads.
pub(crate) const VERSION: u8 = 1;
/// The header length in bytes: version, key hint and label.
const HEADER: usize = 6;
const CHECKSUM: usize = 8;
/// The overhead of encryption in bytes. A checksum adds less.
pub(crate) const SEAL: usize = HEADER + NONCE + TAG;

/// Encrypts and decrypts the traffic of one cluster.
#[derive(Debug)]
pub struct Seal {
    label: Box<str>,
    label_fingerprint: [u8; 4],
    ring: ArcSwap<Keyring>,
}

impl Seal {
    #[must_use]
    pub fn new(label: &str, ring: Keyring) -> Self {
        let hash = hash64(label.as_bytes()).to_be_bytes();
        Self {
            label: label.into(),
            label_fingerprint: [hash[0], hash[1], hash[2], hash[3]],
            ring: ArcSwap::from_pointee(ring),
        }
    }

    pub(crate) fn rekey(&self, ring: Keyring) {
        self.ring.store(Arc::new(ring));
    }

    /// Appends the bytes that `fill` writes to `out`, sealed for `context`.
    pub fn close(&self, context: &[u8], out: &mut Vec<u8>, fill: impl FnOnce(&mut Vec<u8>)) {
        let ring = self.ring.load();
        let header = self.header(ring.hint());
        let associated = self.associated(&header, context);
        out.extend_from_slice(&header);
        if ring.is_plain() {
            let at = out.len();
            out.extend_from_slice(&[0; CHECKSUM]);
            fill(out);
            let sum = sum(&associated, &out[at + CHECKSUM..]);
            out[at..at + CHECKSUM].copy_from_slice(&sum);
            return;
        }
        let mut nonce = [0; NONCE];
        entropy::fill(&mut nonce);
        out.extend_from_slice(&nonce);
        let at = out.len();
        fill(out);
        let tag = ring.seal(&nonce, &associated, &mut out[at..]);
        out.extend_from_slice(&tag);
    }

    /// Verifies and decrypts `sealed` in place for `context`, and returns its content.
    ///
    /// # Errors
    /// The likely reason, judged from the unauthenticated header.
    pub fn open<'a>(&self, context: &[u8], sealed: &'a mut [u8]) -> Result<&'a mut [u8], Reason> {
        if sealed.first().is_some_and(|&version| version != VERSION) {
            return Err(Reason::Version);
        }

        let (header, rest) = sealed
            .split_first_chunk_mut::<HEADER>()
            .ok_or(Reason::Truncated)?;
        if header[2..] != self.label_fingerprint {
            return Err(Reason::Label);
        }

        let hint = header[1];
        let associated = self.associated(header, context);
        let ring = self.ring.load();
        if ring.is_plain() != (hint == PLAIN) {
            return Err(Reason::Key);
        }

        if hint == PLAIN {
            let (given, content) = rest
                .split_first_chunk_mut::<CHECKSUM>()
                .ok_or(Reason::Truncated)?;
            let fits = *given == sum(&associated, content);
            return if fits { Ok(content) } else { Err(Reason::Seal) };
        }

        let (nonce, rest) = rest
            .split_first_chunk_mut::<NONCE>()
            .ok_or(Reason::Truncated)?;
        let (content, tag) = rest
            .split_last_chunk_mut::<TAG>()
            .ok_or(Reason::Truncated)?;
        match ring.open(hint, nonce, &associated, content, tag) {
            None => Err(Reason::Key),
            Some(false) => Err(Reason::Seal),
            Some(true) => Ok(content),
        }
    }

    fn header(&self, hint: u8) -> [u8; HEADER] {
        let [a, b, c, d] = self.label_fingerprint;
        [VERSION, hint, a, b, c, d]
    }

    /// The associated data. It is unambiguous because only its last part varies in length.
    fn associated(&self, header: &[u8; HEADER], context: &[u8]) -> Vec<u8> {
        let kind = u8::try_from(context.len()).expect("a context is a few bytes");
        [header, &[kind][..], context, self.label.as_bytes()].concat()
    }
}

/// Detects corruption, not forgery.
fn sum(associated: &[u8], content: &[u8]) -> [u8; CHECKSUM] {
    (hash64(content) ^ hash64(associated).rotate_left(1)).to_be_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keyring::fresh_key;

    fn ring() -> Keyring {
        Keyring::parse(fresh_key().expose()).unwrap()
    }

    fn closed(seal: &Seal, context: &[u8]) -> Vec<u8> {
        let mut out = Vec::new();
        seal.close(context, &mut out, |out| out.extend_from_slice(b"hello"));
        out
    }

    fn opened(seal: &Seal, context: &[u8], sealed: &[u8]) -> Result<Vec<u8>, Reason> {
        let mut copy = sealed.to_vec();
        seal.open(context, &mut copy)
            .map(|content| content.to_vec())
    }

    #[test]
    fn sealed_bytes_open_only_in_the_same_cluster_and_context() {
        let keys = ring();
        for keys in [keys, Keyring::plain()] {
            let ours = Seal::new("prod", keys.clone());
            let sealed = closed(&ours, b"d");
            assert_eq!(opened(&ours, b"d", &sealed), Ok(b"hello".to_vec()));
            assert_eq!(opened(&ours, b"s", &sealed), Err(Reason::Seal));
            let test = Seal::new("test", keys);
            assert_eq!(opened(&test, b"d", &sealed), Err(Reason::Label));
        }
    }

    #[test]
    fn the_full_label_is_authenticated() {
        let keys = ring();
        let ours = Seal::new("prod", keys.clone());
        let mut forged = Seal::new("other", keys);
        forged.label_fingerprint = ours.label_fingerprint;
        assert_eq!(
            opened(&ours, b"d", &closed(&forged, b"d")),
            Err(Reason::Seal)
        );
    }

    #[test]
    fn an_unknown_or_missing_key_is_distinguished_from_corruption() {
        let ours = Seal::new("", ring());
        let plain = Seal::new("", Keyring::plain());
        assert_eq!(opened(&ours, b"d", &closed(&plain, b"d")), Err(Reason::Key));
        assert_eq!(opened(&plain, b"d", &closed(&ours, b"d")), Err(Reason::Key));
        // One key in 255 has the same hint, and fails authentication instead.
        let reasons: Vec<Reason> = (0..20)
            .map(|_| opened(&ours, b"d", &closed(&Seal::new("", ring()), b"d")).unwrap_err())
            .collect();
        assert!(reasons.contains(&Reason::Key), "{reasons:?}");
        assert!(
            reasons
                .iter()
                .all(|r| matches!(r, Reason::Key | Reason::Seal))
        );
    }

    #[test]
    fn flipped_bits_and_truncation_are_detected() {
        for keys in [ring(), Keyring::plain()] {
            let seal = Seal::new("prod", keys);
            let sealed = closed(&seal, b"d");
            for at in 0..sealed.len() * 8 {
                let mut wrong = sealed.clone();
                wrong[at / 8] ^= 1 << (at % 8);
                let why = opened(&seal, b"d", &wrong).unwrap_err();
                let expected = match at / 8 {
                    0 => Reason::Version,
                    1 => Reason::Key,
                    2..6 => Reason::Label,
                    _ => Reason::Seal,
                };
                assert_eq!(why, expected, "bit {at}");
            }
            for len in 0..sealed.len() {
                let why = opened(&seal, b"d", &sealed[..len]).unwrap_err();
                assert!(matches!(why, Reason::Truncated | Reason::Seal), "{len}");
            }
        }
    }

    #[test]
    fn equal_content_is_sealed_differently() {
        let seal = Seal::new("", ring());
        assert_ne!(closed(&seal, b"d"), closed(&seal, b"d"));
    }
}
