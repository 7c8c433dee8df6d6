//! Records of TLS 1.2 on a socket: what is sent is sealed, what comes is opened.
//!
//! Start reading at [`Records`].
//! Does not know what stands in them.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use aes::cipher::{BlockCipherDecrypt, BlockCipherEncrypt, KeyInit};
use aes::{Aes128, Aes256, Block};
use ring::aead::{self, Aad, LessSafeKey, Nonce, UnboundKey};
use ring::hmac;
use rustls::Error as TlsError;
use tokio::io::{AsyncRead, AsyncWriteExt, ReadBuf};
use tokio::net::TcpStream;

use super::suites::Mode;

/// Kinds of records.
pub(crate) const SWITCH: u8 = 20;
pub(crate) const ALERT: u8 = 21;
pub(crate) const HANDSHAKE: u8 = 22;
pub(crate) const DATA: u8 = 23;

/// What one record holds at most; sealed, it may be longer by 2 KiB.
pub(crate) const PLAIN_MAX: usize = 16 << 10;
const SEALED_MAX: usize = PLAIN_MAX + (2 << 10);
const HEADER: usize = 5;
const NUMBER: usize = 8;
const BLOCK: usize = 16;

/// Its kind and its content.
pub(crate) type Record = (u8, Vec<u8>);

/// Both directions of a connection; in the clear until there are ciphers.
pub(crate) struct Records {
    pub(crate) stream: TcpStream,
    /// What came of the next records.
    heard: Vec<u8>,
    pub(crate) seals: Option<Cipher>,
    pub(crate) opens: Option<Cipher>,
}

impl Records {
    pub(crate) const fn new(stream: TcpStream) -> Self {
        Self {
            stream,
            heard: Vec::new(),
            seals: None,
            opens: None,
        }
    }

    /// Sends one record.
    pub(crate) async fn send(&mut self, kind: u8, bytes: &[u8]) -> io::Result<()> {
        let sealed = match &mut self.seals {
            None => bytes.to_vec(),
            Some(cipher) => cipher.seal(kind, bytes)?,
        };
        let record = [&header(kind, sealed.len())[..], &sealed].concat();
        self.stream.write_all(&record).await
    }

    /// The next record's kind and content; `None` once the peer has closed.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Option<Record>>> {
        loop {
            if let Some(header) = self.heard.first_chunk::<HEADER>() {
                let kind = header[0];
                let end = HEADER + usize::from(u16::from_be_bytes([header[3], header[4]]));
                if header[1] != 3 || end > HEADER + SEALED_MAX {
                    return Poll::Ready(Err(garbled("a record that is none")));
                }
                if self.heard.len() >= end {
                    let sealed = self.heard.drain(..end).skip(HEADER).collect();
                    let opened = match &mut self.opens {
                        None => Some(sealed),
                        Some(cipher) => cipher.open(kind, sealed),
                    };
                    let opened =
                        opened.ok_or_else(|| garbled("a record that its keys do not open"));
                    return Poll::Ready(opened.map(|bytes| Some((kind, bytes))));
                }
            }
            let mut room = [0; 4_096];
            let mut buffer = ReadBuf::new(&mut room);
            ready!(Pin::new(&mut self.stream).poll_read(cx, &mut buffer))?;
            if buffer.filled().is_empty() {
                return Poll::Ready(Ok(None));
            }
            self.heard.extend_from_slice(buffer.filled());
        }
    }
}

/// What the peer sent can't be right.
pub(crate) fn garbled(what: &str) -> io::Error {
    io::Error::other(TlsError::General(format!("the server sent {what}")))
}

fn header(kind: u8, length: usize) -> [u8; HEADER] {
    let [high, low] = u16::try_from(length).unwrap_or(u16::MAX).to_be_bytes();
    [kind, 3, 3, high, low]
}

/// One direction's keys, and the number of its next record.
pub(crate) struct Cipher {
    number: u64,
    keys: Keys,
}

enum Keys {
    Gcm(Box<LessSafeKey>, [u8; 4]),
    Cbc(Box<Aes>, Box<hmac::Key>),
}

enum Aes {
    Short(Aes128),
    Long(Aes256),
}

impl Cipher {
    /// Of keys as long as the suite says.
    pub(crate) fn new(mode: Mode, mac: &[u8], key: &[u8], salt: &[u8]) -> Self {
        let fits = "a suite's key has its length";
        let cbc = |kind| {
            let aes = match key.len() {
                16 => Aes::Short(Aes128::new_from_slice(key).expect(fits)),
                _ => Aes::Long(Aes256::new_from_slice(key).expect(fits)),
            };
            Keys::Cbc(Box::new(aes), Box::new(hmac::Key::new(kind, mac)))
        };
        let keys = match mode {
            Mode::Gcm => {
                let kind = match key.len() {
                    16 => &aead::AES_128_GCM,
                    _ => &aead::AES_256_GCM,
                };
                let key = LessSafeKey::new(UnboundKey::new(kind, key).expect(fits));
                Keys::Gcm(Box::new(key), salt.try_into().expect(fits))
            }
            Mode::CbcSha1 => cbc(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY),
            Mode::CbcSha256 => cbc(hmac::HMAC_SHA256),
            Mode::CbcSha384 => cbc(hmac::HMAC_SHA384),
        };
        Self { number: 0, keys }
    }

    /// The number of the next record.
    const fn next(&mut self) -> [u8; 8] {
        let number = self.number.to_be_bytes();
        self.number += 1;
        number
    }

    fn seal(&mut self, kind: u8, bytes: &[u8]) -> io::Result<Vec<u8>> {
        let number = self.next();
        let place = place(number, kind, bytes.len());
        match &self.keys {
            Keys::Gcm(key, salt) => {
                let mut sealed = bytes.to_vec();
                key.seal_in_place_append_tag(nonce(*salt, number), Aad::from(place), &mut sealed)
                    .expect("no record is longer than a cipher takes");
                Ok([&number[..], &sealed].concat())
            }
            Keys::Cbc(aes, mac) => {
                let tag = hmac::sign(mac, &[&place, bytes].concat());
                let mut plain = [bytes, tag.as_ref()].concat();
                let padding = (BLOCK - 1 - plain.len() % BLOCK) as u8;
                plain.resize(plain.len() + usize::from(padding) + 1, padding);
                let mut last = [0; BLOCK];
                getrandom::fill(&mut last).map_err(io::Error::other)?;
                let mut sealed = last.to_vec();
                for block in plain.as_chunks().0 {
                    last = aes.encrypt(xor(last, *block));
                    sealed.extend(last);
                }
                Ok(sealed)
            }
        }
    }

    /// What a record says; `None` if it is not the next one that the peer sealed.
    fn open(&mut self, kind: u8, mut sealed: Vec<u8>) -> Option<Vec<u8>> {
        let number = self.next();
        match &self.keys {
            Keys::Gcm(key, salt) => {
                let length = sealed.len().checked_sub(NUMBER + aead::MAX_TAG_LEN)?;
                let (own, sealed) = sealed.split_first_chunk_mut::<NUMBER>()?;
                let place = Aad::from(place(number, kind, length));
                let opened = key.open_in_place(nonce(*salt, *own), place, sealed);
                Some(opened.ok()?.to_vec())
            }
            Keys::Cbc(aes, mac) => {
                let (first, blocks) = sealed.as_chunks::<BLOCK>().0.split_first()?;
                let before = std::iter::once(first).chain(blocks);
                let opened = before
                    .zip(blocks)
                    .map(|(last, block)| xor(aes.decrypt(*block), *last));
                let mut plain: Vec<u8> = opened.flatten().collect();
                let tag = mac.algorithm().digest_algorithm().output_len();
                let padding = usize::from(*plain.last()?) + 1;
                let length = plain.len().checked_sub(tag + padding)?;
                let said = plain[length..][..tag].to_vec();
                plain.truncate(length);
                let vouched = [&place(number, kind, length)[..], &plain].concat();
                hmac::verify(mac, &vouched, &said).ok()?;
                Some(plain)
            }
        }
    }
}

/// What vouches for a record beside its bytes: its number and its header.
fn place(number: [u8; NUMBER], kind: u8, length: usize) -> [u8; NUMBER + HEADER] {
    let mut place = [0; NUMBER + HEADER];
    place[..NUMBER].copy_from_slice(&number);
    place[NUMBER..].copy_from_slice(&header(kind, length));
    place
}

fn nonce(salt: [u8; 4], number: [u8; NUMBER]) -> Nonce {
    let mut nonce = [0; 12];
    nonce[..4].copy_from_slice(&salt);
    nonce[4..].copy_from_slice(&number);
    Nonce::assume_unique_for_key(nonce)
}

fn xor(mut one: [u8; BLOCK], other: [u8; BLOCK]) -> [u8; BLOCK] {
    for (byte, with) in one.iter_mut().zip(other) {
        *byte ^= with;
    }
    one
}

impl Aes {
    fn encrypt(&self, block: [u8; BLOCK]) -> [u8; BLOCK] {
        let mut block = Block::from(block);
        match self {
            Self::Short(aes) => aes.encrypt_block(&mut block),
            Self::Long(aes) => aes.encrypt_block(&mut block),
        }
        block.into()
    }

    fn decrypt(&self, block: [u8; BLOCK]) -> [u8; BLOCK] {
        let mut block = Block::from(block);
        match self {
            Self::Short(aes) => aes.decrypt_block(&mut block),
            Self::Long(aes) => aes.decrypt_block(&mut block),
        }
        block.into()
    }
}
