//! What a scripted server receives during a login.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};
use std::thread::sleep;
use std::time::Duration;

use model::{Phase, Reason};
use openssl::rsa::{Padding, Rsa};
use rustls::ServerConfig;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use testkit::fixtures::{Authority, accept_tls, serve, set_years};

use super::mock::{NATIVE, NONCE, OK, SHA2, error, greeting, read, switch, write};
use super::{PASSWORD, WAIT_MAX, check, target};
use crate::tests::servers::{Target, assert_failed, assert_passed};

/// The packets that the server has received in each connection.
type Transcripts = Receiver<Vec<Vec<u8>>>;

/// Sends each response after a packet of the client, and returns all of the client's packets.
fn converse(mut stream: impl Read + Write, responses: &[Vec<u8>]) -> Vec<Vec<u8>> {
    let mut responses = responses.iter();
    let mut received = Vec::new();
    while let Some(packet) = read(&mut stream) {
        received.push(packet);
        if let Some(response) = responses.next() {
            write(&mut stream, 2, response);
        }
    }
    received
}

fn recorded(
    keys: &str,
    script: impl Fn(TcpStream) -> Vec<Vec<u8>> + Send + Sync + 'static,
) -> (Target, Transcripts) {
    let (sender, transcripts) = channel();
    let address = serve(move |stream| _ = sender.send(script(stream)));
    (target(address, keys), transcripts)
}

fn plain(keys: &str, responses: &[&[u8]]) -> (Target, Transcripts) {
    let responses = Vec::from_iter(responses.iter().map(|it| it.to_vec()));
    recorded(keys, move |mut stream| {
        write(&mut stream, 0, &greeting(SHA2, false));
        converse(stream, &responses)
    })
}

/// The handshake starts after `delay`.
fn secure(
    keys: &str,
    config: ServerConfig,
    delay: Duration,
    responses: &[&[u8]],
) -> (Target, Transcripts) {
    let responses = Vec::from_iter(responses.iter().map(|it| it.to_vec()));
    recorded(keys, move |mut stream| {
        write(&mut stream, 0, &greeting(SHA2, true));
        read(&mut stream);
        sleep(delay);
        converse(accept_tls(&config, stream), &responses)
    })
}

fn next(transcripts: &Transcripts) -> Vec<Vec<u8>> {
    transcripts.recv_timeout(WAIT_MAX).unwrap()
}

/// The handshake was completed, with neither the user, a proof of the password nor the database.
#[track_caller]
fn assert_declined(transcripts: &Transcripts) {
    let [login] = &next(transcripts)[..] else {
        panic!("expected one packet");
    };
    assert!(
        login[32..].starts_with(b"roundsman-no-login\0\0\0"),
        "{}",
        login.escape_ascii()
    );
}

#[test]
fn a_cold_cache_gets_the_password_through_rsa_or_tls() {
    let terminated = [PASSWORD.as_bytes(), b"\0"].concat();
    let key = Rsa::generate(2048).unwrap();
    let pem = [b"\x01", &key.public_key_to_pem().unwrap()[..]].concat();
    let (target, transcripts) = plain("", &[b"\x01\x04", &pem, OK, OK]);
    assert_passed(&target.check());
    let received = next(&transcripts);
    let mut masked = [0; 256];
    let length = key.private_decrypt(&received[2], &mut masked, Padding::PKCS1_OAEP);
    let masked = masked[..length.unwrap()].iter();
    assert_eq!(
        Vec::from_iter(masked.zip(NONCE).map(|(a, b)| a ^ b)),
        terminated
    );
    assert_eq!(received[3..], [&b"\x03SELECT 1"[..], b"\x01"]);
    assert_eq!(received[0][0] & 0x80, 0, "CLIENT_LOCAL_FILES is set");

    let config = Authority::default().leaf(|_| {}).config();
    let (target, transcripts) = secure("", config, Duration::ZERO, &[b"\x01\x04", OK, OK]);
    assert_passed(&target.check());
    assert_eq!(next(&transcripts)[1], terminated);
}

#[test]
fn an_unusable_key_or_plugin_gets_an_empty_password() {
    let denied = error(1045, "Access denied");
    let truncated = b"-----BEGIN PUBLIC KEY-----\nMIIBIjAN\n-----END PUBLIC KEY-----".to_vec();
    let short = Rsa::generate(512).unwrap().public_key_to_pem().unwrap();
    for key in [truncated, short] {
        let (target, transcripts) =
            plain("", &[b"\x01\x04", &[b"\x01", &key[..]].concat(), &denied]);
        assert_failed(&target.check(), Reason::LoginFailed, "RSA key is invalid");
        assert_eq!(next(&transcripts)[2..], [b"\0"]);
    }
    for plugin in ["mysql_clear_password", "mysql_old_password", "dialog"] {
        let (target, transcripts) = plain("", &[&switch(plugin), &denied]);
        let detail = format!("plugin '{plugin}' is not supported; use an account with");
        assert_failed(&target.check(), Reason::LoginFailed, &detail);
        assert_eq!(next(&transcripts)[1..], [b"\0"]);
    }
}

#[test]
fn a_server_that_fails_the_tls_requirements_learns_nothing() {
    let authority = Authority::default();
    let ca = format!("ca_file: '{}'", authority.file);
    let denied = error(1045, "Access denied");
    let valid = authority.leaf(|_| {});
    let expired = authority.leaf(|it| set_years(it, 2001, 2002));
    let forged = Authority::new("Other", None).leaf(|_| {});
    for (identity, keys, reason) in [
        (&expired, format!("tls: {{ {ca} }}"), Reason::CertExpired),
        (
            &forged,
            format!("tls: {{ {ca} }}"),
            Reason::CertIncompleteChain,
        ),
        (
            &valid,
            format!("tls: {{ {ca}, server_name: other.test }}"),
            Reason::CertWrongHost,
        ),
        (
            &expired,
            "cert_valid_for: 1d".to_owned(),
            Reason::CertExpiresSoon,
        ),
    ] {
        let (target, transcripts) = secure(&keys, identity.config(), Duration::ZERO, &[&denied]);
        // The second check must verify the certificate again.
        for _ in 0..2 {
            assert_failed(&target.check(), reason, "");
            assert_declined(&transcripts);
        }
    }
    let (target, transcripts) = plain("sslmode: require", &[&denied]);
    assert_failed(
        &target.check(),
        Reason::TlsHandshake,
        "does not support TLS",
    );
    assert_declined(&transcripts);
}

#[test]
fn a_copy_of_the_certificate_without_its_key_is_rejected() {
    let authority = Authority::default();
    let impostor = authority.leaf(|_| {});
    let mut config = impostor.config();
    let key = impostor.key.serialize_der().try_into().unwrap();
    let key = rustls::crypto::ring::sign::any_supported_type(&key).unwrap();
    let copy = CertifiedKey::new(authority.leaf(|_| {}).chain, key);
    config.cert_resolver = Arc::new(SingleCertAndKey::from(copy));
    let keys = format!("tls: {{ ca_file: '{}' }}", authority.file);
    let (target, transcripts) = secure(&keys, config, Duration::ZERO, &[OK, OK]);
    assert_failed(&target.check(), Reason::CertInvalid, "signature");
    assert_eq!(next(&transcripts), [b""; 0]);
}

#[test]
fn a_handshake_that_misses_a_deadline_is_still_completed() {
    const TIMEOUT: Duration = Duration::from_secs(1);
    const DELAY: Duration = Duration::from_millis(1200);
    let config = Authority::default().leaf(|_| {}).config();
    let (target, transcripts) = secure("", config, DELAY, &[&error(1045, "Access denied")]);
    assert_failed(
        &target.check_within(TIMEOUT),
        Reason::Timeout(Phase::Tls),
        "",
    );
    assert_declined(&transcripts);

    let (target, transcripts) = recorded("", |mut stream| {
        write(&mut stream, 0, &greeting(SHA2, false));
        sleep(DELAY);
        converse(stream, &[switch(NATIVE), OK.to_vec()])
    });
    assert_failed(
        &target.check_within(TIMEOUT),
        Reason::Timeout(Phase::Processing),
        "",
    );
    assert_eq!(next(&transcripts)[2..], [b"\x01"]);
}

#[test]
fn a_tls_library_that_the_server_rejects_is_replaced() {
    let identity = Authority::default().leaf(|_| {});
    let mut context = crate::tests::servers::openssl_server(&identity);
    context
        .set_max_proto_version(Some(openssl::ssl::SslVersion::TLS1_2))
        .unwrap();
    context.set_cipher_list("ECDHE-ECDSA-AES128-SHA").unwrap();
    let context = context.build();
    let address = serve(move |mut stream| {
        write(&mut stream, 0, &greeting(NATIVE, true));
        read(&mut stream);
        if let Ok(stream) = openssl::ssl::Ssl::new(&context).unwrap().accept(stream) {
            converse(stream, &[OK.to_vec(), OK.to_vec()]);
        }
    });
    let outcome = check(address);
    assert_passed(&outcome);
    assert!(outcome.tls_fallback.is_some());
}
