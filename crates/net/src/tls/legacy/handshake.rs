//! The handshake of TLS 1.2 (RFC 5246 §7.3), from a client without a certificate.
//!
//! Start reading at [`Legacy::shake`].
//! Does not know how records are sealed, nor whom to trust.

use std::future::poll_fn;
use std::io;

use num_bigint::BigUint;
use ring::agreement::{self, EphemeralPrivateKey, UnparsedPublicKey, agree_ephemeral};
use ring::rand::SystemRandom;
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{AlertDescription, Error as TlsError, InvalidMessage};
use tokio::net::TcpStream;
use webpki::EndEntityCert;
use x509_parser::certificate::X509Certificate;
use x509_parser::prelude::FromDer;
use x509_parser::public_key::PublicKey;

use super::Legacy;
use super::record::{ALERT, HANDSHAKE, Records, SWITCH, garbled};
use super::suites::{SUITES, Secrets, Suite};
use crate::tls::chain::Verifier;

/// Kinds of messages.
const CLIENT_HELLO: u8 = 1;
const SERVER_HELLO: u8 = 2;
const CERTIFICATE: u8 = 11;
const SERVER_KEY: u8 = 12;
const CERTIFICATE_REQUEST: u8 = 13;
const SERVER_DONE: u8 = 14;
const CLIENT_KEY: u8 = 16;
const FINISHED: u8 = 20;

/// No chain of certificates is longer.
const MESSAGE_MAX: usize = 128 << 10;

const VERSION: [u8; 2] = [3, 3];

impl Legacy {
    /// Shakes hands with a server; gives its certificate, which `verifier` has taken, too.
    pub(crate) async fn shake(
        stream: TcpStream,
        name: &ServerName<'_>,
        protocols: &[Vec<u8>],
        verifier: &Verifier,
    ) -> io::Result<(Self, CertificateDer<'static>)> {
        let mut talk = Talk {
            records: Records::new(stream),
            heard: Vec::new(),
            all: Vec::new(),
        };
        let mut random = [0; 32];
        getrandom::fill(&mut random).map_err(io::Error::other)?;
        talk.say(CLIENT_HELLO, &hello(&random, name, protocols))
            .await?;
        let answer = talk.hear(SERVER_HELLO).await?;
        let (suite, server_random) = chosen(&answer).ok_or_else(refused)?;
        let chain = talk.hear(CERTIFICATE).await?;
        let chain = certificates(&chain).ok_or_else(|| garbled("no certificate"))?;
        let (leaf, rest) = chain
            .split_first()
            .ok_or_else(|| garbled("no certificate"))?;
        verifier
            .verify_server_cert(leaf, rest, name, &[], UnixTime::now())
            .map_err(io::Error::other)?;
        let (mut key, mut is_asked) = (None, false);
        loop {
            match talk.next().await? {
                (SERVER_DONE, _) => break,
                (SERVER_KEY, message) => key = Some(message),
                (CERTIFICATE_REQUEST, _) => is_asked = true,
                _ => {}
            }
        }
        if is_asked {
            talk.say(CERTIFICATE, &[0; 3]).await?;
        }
        let randoms = [&random[..], &server_random];
        let (secret, message) = if suite.is_sent {
            send_secret(leaf).ok_or_else(|| garbled("a certificate without an RSA key"))?
        } else {
            let key = key.ok_or_else(|| garbled("no key"))?;
            agree(verifier, leaf, &randoms.concat(), &key).ok_or_else(|| garbled("a wrong key"))?
        };
        talk.say(CLIENT_KEY, &message).await?;
        let secrets = Secrets::new(suite, &secret, randoms);
        let [seals, opens] = secrets.ciphers(randoms);
        talk.records.send(SWITCH, &[1]).await?;
        talk.records.seals = Some(seals);
        let finished = secrets.finished("client finished", &talk.all);
        talk.say(FINISHED, &finished).await?;
        let expected = secrets.finished("server finished", &talk.all);
        match talk.record().await? {
            (SWITCH, _) => talk.records.opens = Some(opens),
            _ => return Err(garbled("something else than the end of the handshake")),
        }
        if talk.hear(FINISHED).await? != expected {
            return Err(garbled("a wrong end of the handshake"));
        }
        let legacy = Self {
            records: talk.records,
            heard: Default::default(),
        };
        Ok((legacy, leaf.clone()))
    }
}

/// Messages of a handshake, which may lie across records.
struct Talk {
    records: Records,
    heard: Vec<u8>,
    /// All that both have said: the end of the handshake vouches for it.
    all: Vec<u8>,
}

impl Talk {
    async fn say(&mut self, kind: u8, body: &[u8]) -> io::Result<()> {
        let message = [&[kind][..], &sized(3, body)].concat();
        self.all.extend_from_slice(&message);
        self.records.send(HANDSHAKE, &message).await
    }

    async fn hear(&mut self, kind: u8) -> io::Result<Vec<u8>> {
        match self.next().await? {
            (found, body) if found == kind => Ok(body),
            (found, _) => Err(garbled(&format!("message {found} in place of {kind}"))),
        }
    }

    async fn next(&mut self) -> io::Result<(u8, Vec<u8>)> {
        loop {
            if let Some(&[kind, a, b, c]) = self.heard.first_chunk() {
                let end = 4 + u32::from_be_bytes([0, a, b, c]) as usize;
                if end > MESSAGE_MAX {
                    return Err(garbled("an endless message"));
                }
                if self.heard.len() >= end {
                    let message: Vec<u8> = self.heard.drain(..end).collect();
                    self.all.extend_from_slice(&message);
                    return Ok((kind, message[4..].to_vec()));
                }
            }
            match self.record().await? {
                (HANDSHAKE, bytes) => self.heard.extend(bytes),
                _ => {
                    return Err(io::Error::other(TlsError::InvalidMessage(
                        InvalidMessage::InvalidContentType,
                    )));
                }
            }
        }
    }

    /// The next record that is no mere warning.
    async fn record(&mut self) -> io::Result<(u8, Vec<u8>)> {
        loop {
            match poll_fn(|cx| self.records.poll(cx)).await? {
                None => return Err(io::ErrorKind::UnexpectedEof.into()),
                Some((ALERT, alert)) => match alert[..] {
                    [1, what] if what != 0 => {}
                    [_, what] => {
                        let what = AlertDescription::from(what);
                        return Err(io::Error::other(TlsError::AlertReceived(what)));
                    }
                    _ => return Err(garbled("an alert that says nothing")),
                },
                Some(record) => return Ok(record),
            }
        }
    }
}

fn refused() -> io::Error {
    io::Error::other(TlsError::AlertReceived(AlertDescription::HandshakeFailure))
}

fn hello(random: &[u8; 32], name: &ServerName<'_>, protocols: &[Vec<u8>]) -> Vec<u8> {
    let suites: Vec<u8> = SUITES
        .iter()
        .flat_map(|suite| suite.id.to_be_bytes())
        .collect();
    let mut extensions = Vec::new();
    let mut add = |kind: u16, content: &[u8]| {
        extensions.extend(kind.to_be_bytes());
        extensions.extend(sized(2, content));
    };
    if let ServerName::DnsName(name) = name {
        let name = [&[0][..], &sized(2, name.as_ref().as_bytes())].concat();
        add(0, &sized(2, &name));
    }
    // P-256, P-384, uncompressed; signatures with SHA-2 before those with SHA-1.
    add(10, &sized(2, &[0, 23, 0, 24]));
    add(11, &sized(1, &[0]));
    let signatures = [
        4, 1, 5, 1, 6, 1, 8, 4, 8, 5, 8, 6, 4, 3, 5, 3, 6, 3, 2, 1, 2, 3,
    ];
    add(13, &sized(2, &signatures));
    if !protocols.is_empty() {
        let protocols: Vec<u8> = protocols.iter().flat_map(|name| sized(1, name)).collect();
        add(16, &sized(2, &protocols));
    }
    // No handshake went before.
    add(0xFF01, &[0]);
    let parts = [
        &VERSION[..],
        random,
        &[0],
        &sized(2, &suites),
        &[1, 0],
        &sized(2, &extensions),
    ];
    parts.concat()
}

/// The suite that the server chose, and its random bytes; `None` if it is none of ours.
fn chosen(mut hello: &[u8]) -> Option<(Suite, [u8; 32])> {
    if take(&mut hello, 2)? != VERSION {
        return None;
    }
    let random = take(&mut hello, 32)?.try_into().ok()?;
    list(&mut hello, 1)?;
    let id = u16::from_be_bytes(take(&mut hello, 2)?.try_into().ok()?);
    let suite = SUITES.iter().find(|suite| suite.id == id)?;
    Some((*suite, random))
}

fn certificates(mut message: &[u8]) -> Option<Vec<CertificateDer<'static>>> {
    let mut all = list(&mut message, 3)?;
    let mut chain = Vec::new();
    while !all.is_empty() {
        chain.push(CertificateDer::from(list(&mut all, 3)?.to_vec()));
    }
    Some(chain)
}

/// A new secret, and the message that carries it under the server's RSA key (RFC 8017 §7.2).
fn send_secret(leaf: &CertificateDer<'_>) -> Option<(Vec<u8>, Vec<u8>)> {
    let (_, leaf) = X509Certificate::from_der(leaf).ok()?;
    let Ok(PublicKey::RSA(key)) = leaf.public_key().parsed() else {
        return None;
    };
    let modulus = BigUint::from_bytes_be(key.modulus);
    let length = usize::try_from(modulus.bits().div_ceil(8)).ok()?;
    let mut block = vec![0; length];
    // At least eight bytes of padding, none of which is zero.
    let padding = length.checked_sub(3 + 48).filter(|&padding| padding >= 8)?;
    getrandom::fill(&mut block[2..]).ok()?;
    block[1] = 2;
    for byte in &mut block[2..2 + padding] {
        *byte = (*byte).max(1);
    }
    block[2 + padding] = 0;
    let secret = &mut block[3 + padding..];
    secret[..2].copy_from_slice(&VERSION);
    let secret = secret.to_vec();
    let sealed = BigUint::from_bytes_be(&block);
    let sealed = sealed.modpow(&BigUint::from_bytes_be(key.exponent), &modulus);
    let sealed = sealed.to_bytes_be();
    let mut message = vec![0; length - sealed.len()];
    message.extend(sealed);
    Some((secret, sized(2, &message)))
}

/// The secret that follows from the server's signed key, and the message with ours.
fn agree(
    verifier: &Verifier,
    leaf: &CertificateDer<'_>,
    randoms: &[u8],
    mut message: &[u8],
) -> Option<(Vec<u8>, Vec<u8>)> {
    let whole = message;
    let curve = match take(&mut message, 3)? {
        [3, 0, 23] => &agreement::ECDH_P256,
        [3, 0, 24] => &agreement::ECDH_P384,
        _ => return None,
    };
    let theirs = list(&mut message, 1)?;
    let signed = &whole[..whole.len() - message.len()];
    let scheme = u16::from_be_bytes(take(&mut message, 2)?.try_into().ok()?);
    let signature = list(&mut message, 2)?;
    if verifier.roots.is_some() {
        let mut known = verifier.algorithms.mapping.iter();
        let (_, algorithms) = known.find(|(known, _)| u16::from(*known) == scheme)?;
        let leaf = EndEntityCert::try_from(leaf).ok()?;
        let text = [randoms, signed].concat();
        let fits = |algorithm: &&_| leaf.verify_signature(**algorithm, &text, signature).is_ok();
        algorithms.iter().find(fits)?;
    }
    let random = SystemRandom::new();
    let own = EphemeralPrivateKey::generate(curve, &random).ok()?;
    let ours = own.compute_public_key().ok()?;
    let theirs = UnparsedPublicKey::new(curve, theirs);
    let secret = agree_ephemeral(own, &theirs, <[u8]>::to_vec).ok()?;
    Some((secret, sized(1, ours.as_ref())))
}

/// `bytes` behind their length in `width` bytes.
fn sized(width: usize, bytes: &[u8]) -> Vec<u8> {
    let length = bytes.len().to_be_bytes();
    [&length[length.len() - width..], bytes].concat()
}

/// The next `length` bytes.
fn take<'a>(bytes: &mut &'a [u8], length: usize) -> Option<&'a [u8]> {
    let (taken, rest) = bytes.split_at_checked(length)?;
    *bytes = rest;
    Some(taken)
}

/// The next bytes that stand behind their length in `width` bytes.
fn list<'a>(bytes: &mut &'a [u8], width: usize) -> Option<&'a [u8]> {
    let length = take(bytes, width)?.iter();
    let length = length.fold(0, |length, byte| length << 8 | usize::from(*byte));
    take(bytes, length)
}
