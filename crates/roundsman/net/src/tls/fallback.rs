//! The OpenSSL client, for servers that rustls cannot reach.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex};

use model::{InconclusiveReason, Phase, Reason, TlsFallback};
use openssl::error::ErrorStack;
use openssl::pkey::{Id, PKey};
use openssl::ssl::{
    Ssl, SslContext, SslMethod, SslMode, SslOptions, SslRef, SslSessionCacheMode, SslVerifyMode,
    SslVersion,
};
use openssl::x509::{X509, X509StoreContext};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio::net::TcpStream;
use tokio_openssl::SslStream;

use super::chain::{Validity, validity_of};
use super::error::classify;
use super::options::TlsVersion;
use super::setup::Identity;
use super::{Failure, TlsStream, TlsTarget, accept, record_certificate};
use crate::{Connector, ProbeError, lock};

/// Forward secrecy first, then AEAD. Every suite authenticates the server and encrypts.
const CIPHERS: &str = "ECDHE+AESGCM:ECDHE+CHACHA20:DHE+AESGCM:DHE+CHACHA20:ECDHE:DHE:kRSA+AESGCM:\
                       kRSA:!aNULL:!eNULL:!EXPORT:!LOW:!RC4:!MD5:!PSK:!SRP";
const MINIMAL_CIPHERS: &str = "ECDHE+AESGCM:ECDHE+AES:kRSA+AESGCM:kRSA+AES:!AESCCM:!aNULL:!PSK";
/// Excludes the FFDHE groups: a server with a custom DH group refuses DHE if they are listed.
const GROUPS: &str = "X25519:P-256:P-384:P-521:X448:brainpoolP256r1:brainpoolP384r1:\
                      brainpoolP512r1";
/// These follow [`GROUPS`], so their key shares are sent only on request: they are too large for many old devices.
const POST_QUANTUM_GROUPS: &str = "X25519MLKEM768:SecP256r1MLKEM768:SecP384r1MLKEM1024";
/// OpenSSL 3.5. The vendored library is newer, but a build with `OPENSSL_NO_VENDOR` may be older.
const POST_QUANTUM_SINCE: i64 = 0x3050_0000;
/// Listed explicitly, like the ciphers and groups, so that all nodes reach the same servers
/// regardless of the defaults in their `openssl.cnf`.
const SIGNATURES: &str = "ECDSA+SHA256:ECDSA+SHA384:ECDSA+SHA512:ed25519:ed448:\
                          rsa_pss_pss_sha256:rsa_pss_pss_sha384:rsa_pss_pss_sha512:\
                          rsa_pss_rsae_sha256:rsa_pss_rsae_sha384:rsa_pss_rsae_sha512:\
                          RSA+SHA256:RSA+SHA384:RSA+SHA512:ECDSA+SHA224:RSA+SHA224:\
                          ECDSA+SHA1:RSA+SHA1";
/// `SSL_OP_LEGACY_SERVER_CONNECT`: allows servers without secure renegotiation (RFC 5746).
const LEGACY_SERVER_CONNECT: SslOptions = SslOptions::from_bits_retain(0x4);

/// The contents of the ClientHello.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Offer {
    /// Includes TLS 1.3, so a current server that rejected one handshake is not downgraded.
    Full,
    /// No TLS 1.3 and no DHE, for servers that reject unknown versions or have an unusable group.
    Minimal,
}

pub(super) fn context(
    identity: Option<&Identity>,
    protocols: &[Vec<u8>],
) -> Result<SslContext, ErrorStack> {
    #[expect(
        clippy::disallowed_methods,
        reason = "this crate builds the TLS clients"
    )]
    let mut context = SslContext::builder(SslMethod::tls_client())?;

    // Level 0 allows TLS 1.0, SHA-1 handshake signatures and 1024-bit DH groups.
    context.set_security_level(0);
    context.set_cipher_list(CIPHERS)?;
    if openssl::version::number() >= POST_QUANTUM_SINCE {
        context.set_groups_list(&format!("{GROUPS}:{POST_QUANTUM_GROUPS}"))?;
    } else {
        context.set_groups_list(GROUPS)?;
    }
    context.set_sigalgs_list(SIGNATURES)?;

    context.set_options(
        SslOptions::ALL
            | SslOptions::NO_TICKET
            | SslOptions::IGNORE_UNEXPECTED_EOF
            | LEGACY_SERVER_CONNECT,
    );
    context.set_mode(
        SslMode::ENABLE_PARTIAL_WRITE
            | SslMode::ACCEPT_MOVING_WRITE_BUFFER
            | SslMode::RELEASE_BUFFERS,
    );
    context.set_session_cache_mode(SslSessionCacheMode::OFF);

    let mut alpn = Vec::new();
    for name in protocols {
        alpn.push(u8::try_from(name.len()).expect("protocol names are short constants"));
        alpn.extend_from_slice(name);
    }
    context.set_alpn_protos(&alpn)?;

    if let Some((chain, key)) = identity
        && let Some((leaf, intermediates)) = chain.split_first()
    {
        context.set_certificate(&*X509::from_der(leaf)?)?;
        for certificate in intermediates {
            context.add_extra_chain_cert(X509::from_der(certificate)?)?;
        }
        context.set_private_key(&*PKey::private_key_from_der(key.secret_der())?)?;
    }

    Ok(context.build())
}

/// The most recently presented chain and the result of verifying it.
type Verified = Option<(
    Vec<CertificateDer<'static>>,
    Result<Option<Validity>, rustls::Error>,
)>;

pub(super) async fn handshake(
    connector: &Connector<'_>,
    target: &TlsTarget,
    stream: TcpStream,
    offer: Offer,
) -> Result<Box<TlsStream>, Failure> {
    connector.enter(Phase::Tls);
    let verified = Arc::default();
    let stream = session(target, offer, &verified).and_then(|ssl| SslStream::new(ssl, stream));
    let mut stream = stream.map_err(|error| {
        let detail = format!("cannot set up OpenSSL: {error}");
        Failure::Fatal(ProbeError::local(InconclusiveReason::Unable, detail))
    })?;

    let result = Pin::new(&mut stream).connect().await;
    let verified = lock(&verified).take();
    let verifies = target.setup.verifier.roots.is_some();
    let validity = match (verified, result) {
        (Some((_, Err(error))), _) => {
            return Err(classify(connector, target, &io::Error::other(error)));
        }
        (_, Err(error)) => {
            let error = error.into_io_error().unwrap_or_else(io::Error::other);
            return Err(classify(connector, target, &error));
        }
        (Some((_, Ok(validity))), Ok(())) => validity,
        (None, Ok(())) if verifies => return Err(invalid("the server sent no certificate")),
        (None, Ok(())) => peer_chain(stream.ssl()).first().and_then(validity_of),
    };

    let has_short_key = verifies && has_short_key(stream.ssl());
    let stream = Box::new(TlsStream::OpenSsl(stream));
    connector.trace.set_fallback(Some(Arc::new(TlsFallback {
        version: stream.version().to_string().into(),
        cipher: stream.cipher().into(),
    })));

    if has_short_key {
        record_certificate(connector, target, &stream, validity);
        return Err(invalid("the server's RSA key has fewer than 2048 bits"));
    }
    accept(connector, target, stream, validity)
}

fn invalid(detail: &str) -> Failure {
    Failure::Fatal(ProbeError::new(Reason::CertInvalid, detail))
}

fn session(
    target: &TlsTarget,
    offer: Offer,
    verified: &Arc<Mutex<Verified>>,
) -> Result<Ssl, ErrorStack> {
    let mut ssl = Ssl::new(target.setup.openssl()?)?;

    let mut max = target.setup.max_version.unwrap_or(TlsVersion::V1_3);
    if offer == Offer::Minimal {
        max = max.min(TlsVersion::V1_2);
        ssl.set_cipher_list(MINIMAL_CIPHERS)?;
    }
    ssl.set_min_proto_version(Some(protocol(target.oldest_offered())))?;
    ssl.set_max_proto_version(Some(protocol(max)))?;
    if target.min_version.is_some_and(|min| !min.is_legacy()) {
        // Like rustls, level 1 rejects SHA-1 handshake signatures.
        ssl.set_security_level(1);
    }

    if let ServerName::DnsName(name) = &target.name {
        ssl.set_hostname(name.as_ref())?;
    }

    if target.setup.verifier.roots.is_none() {
        return Ok(ssl);
    }

    let verifier = Arc::clone(&target.setup.verifier);
    let name = target.name.clone();
    let verified = Arc::clone(verified);
    let index = X509StoreContext::ssl_idx()?;
    // OpenSSL's own result is ignored: it has no trusted roots. The callback runs before the client
    // certificate is sent, several times per handshake, and again for every renegotiation.
    ssl.set_verify_callback(SslVerifyMode::PEER, move |_, store| {
        let chain = store.ex_data(index).map(peer_chain).unwrap_or_default();
        let Some((leaf, rest)) = chain.split_first() else {
            return false;
        };
        let mut verified = lock(&verified);
        if verified.as_ref().is_none_or(|(known, _)| *known != chain) {
            let result = verifier.verify(leaf, rest, &name, UnixTime::now());
            *verified = Some((chain, result));
        }
        matches!(*verified, Some((_, Ok(_))))
    });
    Ok(ssl)
}

/// rustls rejects short RSA keys in ECDHE and TLS 1.3 handshakes, so this client does too. Devices
/// that are limited to RSA or DHE key exchange often cannot use a longer key.
fn has_short_key(ssl: &SslRef) -> bool {
    let exchange = ssl.current_cipher().map(|cipher| cipher.name());
    let is_legacy = |name: &str| !name.starts_with("ECDHE") && !name.starts_with("TLS_");
    let key = ssl
        .peer_certificate()
        .and_then(|leaf| leaf.public_key().ok());
    !exchange.is_some_and(is_legacy)
        && key.is_some_and(|key| matches!(key.id(), Id::RSA | Id::RSA_PSS) && key.bits() < 2_048)
}

/// The certificates that the server sent, starting with its own.
pub(super) fn peer_chain(ssl: &SslRef) -> Vec<CertificateDer<'static>> {
    let chain = ssl.peer_cert_chain().into_iter().flatten();
    chain
        .map_while(|certificate| Some(certificate.to_der().ok()?.into()))
        .collect()
}

pub(super) const fn protocol(version: TlsVersion) -> SslVersion {
    match version {
        TlsVersion::V1_0 => SslVersion::TLS1,
        TlsVersion::V1_1 => SslVersion::TLS1_1,
        TlsVersion::V1_2 => SslVersion::TLS1_2,
        TlsVersion::V1_3 => SslVersion::TLS1_3,
    }
}
