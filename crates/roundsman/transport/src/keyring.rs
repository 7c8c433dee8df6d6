//! The cluster keys. The first key encrypts, and all keys decrypt.
//!
//! A key file has one 32-byte key per line, as base64 or hex; `#` starts a comment. To rotate
//! without downtime, add the new key second on every node, move it first on every node, then remove
//! the old key. A one-byte hint in each packet selects the key. Keys are never printed, and only
//! the cipher holds their bytes, which it zeroizes.

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use chacha20poly1305::aead::{AeadInOut, KeyInit};
use chacha20poly1305::{Tag, XChaCha20Poly1305, XNonce};
use config_reader::secret::{Secret, SecretError, read_file};
use data_encoding::HEXLOWER_PERMISSIVE;
use thiserror::Error;

use crate::entropy;

/// The most keys in a keyring. Rotation needs two.
const KEYS_MAX: usize = 16;
const KEY: usize = 32;
/// The nonce length in bytes, long enough for random nonces never to collide.
pub(crate) const NONCE: usize = 24;
pub(crate) const TAG: usize = 16;
pub(crate) const PLAIN: u8 = 0;

/// An invalid key file. The message never includes its content.
#[derive(Debug, Error)]
pub enum KeyringError {
    #[error(transparent)]
    Unreadable(#[from] SecretError),
    /// A line is neither a key nor a comment.
    #[error(
        "line {0}: not a key; expected 32 bytes as base64 (44 characters) or hex (64), as \
             printed by `roundsman keygen`"
    )]
    NotAKey(usize),
    /// A key is clearly not random.
    #[error("line {0}: all bytes of this key are the same; generate a key with `roundsman keygen`")]
    NotRandom(usize),
    #[error("line {line}: duplicate of the key on line {first}; remove one of them")]
    Duplicate { line: usize, first: usize },
    /// More keys than `KEYS_MAX`.
    #[error("line {0}: more than 16 keys; remove the keys that are no longer in use")]
    TooMany(usize),
    /// The file contains no key.
    #[error("the file contains no key; generate one with `roundsman keygen`")]
    Empty,
}

#[derive(Clone)]
struct Key {
    cipher: XChaCha20Poly1305,
    /// Identifies the key without revealing it.
    fingerprint: [u8; TAG],
}

impl Key {
    fn new(bytes: &[u8; KEY]) -> Self {
        let cipher = XChaCha20Poly1305::new(bytes.into());
        // Packets use random nonces, so none has this one.
        let nonce = XNonce::from([0xff; NONCE]);
        let fingerprint = cipher
            .encrypt_inout_detached(&nonce, b"roundsman key mark", (&mut [][..]).into())
            .expect("an empty message can be encrypted");
        Self {
            cipher,
            fingerprint: fingerprint.into(),
        }
    }

    /// The byte that identifies this key in packets; never [`PLAIN`].
    fn hint(&self) -> u8 {
        self.fingerprint[0].max(PLAIN + 1)
    }
}

/// The keys of a cluster. Without a key, traffic is unencrypted and restricted to loopback.
#[derive(Clone, Default)]
pub struct Keyring(Vec<Key>);

impl Keyring {
    /// An empty keyring. Packets have a checksum instead of encryption.
    #[must_use]
    pub const fn plain() -> Self {
        Self(Vec::new())
    }

    /// Reads the key file at `path`.
    ///
    /// # Errors
    /// If the file cannot be read or [`Self::parse`] fails.
    pub fn load(path: &str) -> Result<Self, KeyringError> {
        Self::parse(read_file(path)?.expose())
    }

    /// Parses one key per line.
    ///
    /// # Errors
    /// If a line is invalid or there is no key.
    pub fn parse(text: &str) -> Result<Self, KeyringError> {
        let mut ring = Self::plain();
        let mut lines: Vec<usize> = Vec::new();

        for (nth, line) in text.lines().enumerate() {
            let line_number = nth + 1;
            let line = line.split('#').next().unwrap_or("").trim();
            if line.is_empty() {
                continue;
            }

            let bytes = decoded(line).ok_or(KeyringError::NotAKey(line_number))?;
            if bytes.iter().all(|&b| b == bytes[0]) {
                return Err(KeyringError::NotRandom(line_number));
            }

            let key = Key::new(&bytes);
            if let Some(at) = ring
                .0
                .iter()
                .position(|known| known.fingerprint == key.fingerprint)
            {
                let first = lines[at];
                return Err(KeyringError::Duplicate {
                    line: line_number,
                    first,
                });
            }
            if ring.0.len() == KEYS_MAX {
                return Err(KeyringError::TooMany(line_number));
            }

            ring.0.push(key);
            lines.push(line_number);
        }

        if ring.is_plain() {
            return Err(KeyringError::Empty);
        }
        Ok(ring)
    }

    /// Whether there is no key.
    #[must_use]
    pub const fn is_plain(&self) -> bool {
        self.0.is_empty()
    }

    /// The hint of the encryption key.
    pub(crate) fn hint(&self) -> u8 {
        self.0.first().map_or(PLAIN, Key::hint)
    }

    /// Encrypts `content` in place with the first key and returns the tag. Panics if there is no
    /// key.
    pub(crate) fn seal(
        &self,
        nonce: &[u8; NONCE],
        associated: &[u8],
        content: &mut [u8],
    ) -> [u8; TAG] {
        let key = self.0.first().expect("the keyring has a key");
        key.cipher
            .encrypt_inout_detached(&XNonce::from(*nonce), associated, content.into())
            .expect("content is far below 256 GiB")
            .into()
    }

    /// Decrypts `content` in place with the keys that match `hint`. Returns `None` if no key
    /// matches, and `Some(false)`, leaving `content` unchanged, if authentication fails.
    pub(crate) fn open(
        &self,
        hint: u8,
        nonce: &[u8; NONCE],
        associated: &[u8],
        content: &mut [u8],
        tag: &[u8; TAG],
    ) -> Option<bool> {
        let nonce = XNonce::from(*nonce);
        let tag = Tag::from(*tag);
        let mut keys = self.0.iter().filter(|key| key.hint() == hint).peekable();
        keys.peek()?;
        let mut opens = |key: &Key| {
            key.cipher
                .decrypt_inout_detached(&nonce, associated, (&mut *content).into(), &tag)
                .is_ok()
        };
        Some(keys.any(&mut opens))
    }
}

impl PartialEq for Keyring {
    fn eq(&self, other: &Self) -> bool {
        let id = |key: &Key| key.fingerprint;
        self.0.iter().map(id).eq(other.0.iter().map(id))
    }
}

impl Eq for Keyring {}

impl fmt::Debug for Keyring {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Keyring({} keys)", self.0.len())
    }
}

/// Generates a random key, formatted for a key file.
#[must_use]
pub fn fresh_key() -> Secret {
    let mut bytes = [0; KEY];
    entropy::fill(&mut bytes);
    Secret::new(&STANDARD.encode(bytes))
}

/// Decodes a key from base64 or hex.
fn decoded(text: &str) -> Option<[u8; KEY]> {
    let bytes = if text.len() == 2 * KEY {
        HEXLOWER_PERMISSIVE.decode(text.as_bytes()).ok()
    } else {
        STANDARD.decode(text).ok()
    };
    bytes?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line() -> String {
        fresh_key().expose().to_owned()
    }

    fn hex(line: &str) -> String {
        HEXLOWER_PERMISSIVE.encode(&STANDARD.decode(line).unwrap())
    }

    #[test]
    fn generated_keys_have_44_characters_and_differ() {
        assert_eq!(line().len(), 44);
        assert_ne!(line(), line());
    }

    #[test]
    fn base64_and_hex_are_equivalent_and_comments_are_ignored() {
        let one = line();
        let two = line();
        let text = format!("# new\n{one}  # since May\r\n\n   {two}\n");
        let ring = Keyring::parse(&text).unwrap();
        let same = Keyring::parse(&format!("{}\n{}", hex(&one).to_uppercase(), hex(&two))).unwrap();
        assert_eq!(ring, same);
        assert_ne!(ring, Keyring::parse(&format!("{two}\n{one}")).unwrap());
        assert_ne!(ring, Keyring::parse(&one).unwrap());
    }

    #[test]
    fn errors_name_the_line_but_not_its_content() {
        let good = line();
        let secret = "hunter2hunter2hunter2hunter2hunter2hunter2hu";
        let message = |text: &str| Keyring::parse(text).unwrap_err().to_string();
        for wrong in [
            secret,
            &good[..43],
            &format!("{good}A"),
            &hex(&good)[..63],
            "k3y",
        ] {
            let error = message(&format!("{good}\n# one\n{wrong}"));
            assert!(error.starts_with("line 3: not a key"), "{error}");
            assert!(!error.contains(wrong), "{error}");
        }
        let twice = message(&format!("{good}\n{}", hex(&good)));
        assert!(
            twice.starts_with("line 2: duplicate of the key on line 1"),
            "{twice}"
        );
        assert!(message("").contains("contains no key"));
        assert!(message("# nothing\n").contains("contains no key"));
        let zeros = "00".repeat(32);
        assert!(message(&zeros).starts_with("line 1: all bytes"));
        let many: Vec<String> = (0..=KEYS_MAX).map(|_| line()).collect();
        assert!(message(&many.join("\n")).starts_with("line 17: more than 16"));
        assert!(Keyring::parse(&many[1..].join("\n")).is_ok());
        let nowhere = Keyring::load("/no/such/keys").unwrap_err().to_string();
        assert!(
            nowhere.contains("cannot read file '/no/such/keys'"),
            "{nowhere}"
        );
    }

    #[test]
    fn debug_output_hides_the_keys() {
        let one = line();
        let ring = Keyring::parse(&one).unwrap();
        assert_eq!(
            format!("{ring:?} {:#?}", Some(&ring)),
            "Keyring(1 keys) Some(\n    Keyring(1 keys),\n)"
        );
    }

    #[test]
    fn the_first_key_encrypts_and_every_key_decrypts() {
        let old = line();
        let new = line();
        let ring = |lines: &[&str]| Keyring::parse(&lines.join("\n")).unwrap();
        let sealing = ring(&[&old, &new]);
        let nonce = [7; NONCE];
        let mut content = *b"who is there";
        let tag = sealing.seal(&nonce, b"bound", &mut content);
        assert_ne!(&content, b"who is there");
        let open = |ring: &Keyring, associated: &[u8]| {
            let mut copy = content;
            let opened = ring.open(sealing.hint(), &nonce, associated, &mut copy, &tag);
            (opened, &copy == b"who is there", copy == content)
        };
        for opening in [ring(&[&new, &old]), ring(&[&old])] {
            assert_eq!(open(&opening, b"bound"), (Some(true), true, false));
            assert_eq!(open(&opening, b"other"), (Some(false), false, true));
        }
        let unknown_key = open(&ring(&[&new]), b"bound");
        assert!(matches!(unknown_key, (None | Some(false), false, true)));
        assert_eq!(open(&Keyring::plain(), b"bound"), (None, false, true));
    }
}
