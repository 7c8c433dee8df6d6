//! Tests STARTTLS with mail servers and other protocols.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};

use model::{Outcome, Reason};
use testkit::fixtures::{Authority, serve, serve_tls};

use crate::Probe;
use crate::dialogue::Step;
use crate::tcp::{StartTls, Tcp};
use crate::tests::servers::{assert_failed, assert_passed, run_probe, run_tcp, trusting};

/// Pairs of an expected line prefix and its response. TLS starts after the last response.
type Script = &'static [(&'static str, &'static str)];

const SMTP: Script = &[
    ("", "220-mail.test\r\n220 ready\r\n"),
    (
        "EHLO [127.0.0.1]",
        "250-mail.test\r\n250-SIZE 1\r\n250 STARTTLS\r\n",
    ),
    ("STARTTLS", "220 go ahead\r\n"),
];
const IMAP: Script = &[
    ("", "* OK [CAPABILITY IMAP4] ready\r\n"),
    ("a STARTTLS", "* 1 EXISTS\r\na OK begin\r\n"),
];
const POP3: Script = &[("", "+OK ready\r\n"), ("STLS", "+OK begin\r\n")];
const FTP: Script = &[("", "220 ready\r\n"), ("AUTH TLS", "234 begin\r\n")];

fn talk(stream: &TcpStream, script: Script) -> bool {
    let mut lines = BufReader::with_capacity(1, stream);
    let mut writer = stream;
    script.iter().all(|(heard, said)| {
        let mut line = String::new();
        let is_expected =
            heard.is_empty() || lines.read_line(&mut line).is_ok() && line.starts_with(heard);
        is_expected && writer.write_all(said.as_bytes()).is_ok()
    })
}

fn secured(address: SocketAddr, protocol: StartTls, authority: &Authority) -> Tcp {
    let mut tcp = Tcp::connect(&address.to_string());
    (tcp.tls, tcp.starttls) = (Some(trusting(authority)), Some(protocol));
    tcp
}

/// Checks a server that follows the script, then starts TLS and echoes its input in upper case.
fn ask(protocol: StartTls, script: Script, steps: &[Step]) -> Outcome {
    let authority = Authority::default();
    let address = serve_tls(authority.leaf(|_| {}).config(), move |mut stream| {
        if !talk(&stream.sock, script) {
            return;
        }
        let mut buffer = [0; 100];
        while let Ok(count @ 1..) = stream.read(&mut buffer) {
            let _ = stream.write_all(&buffer[..count].to_ascii_uppercase());
        }
    });
    let mut tcp = secured(address, protocol, &authority);
    tcp.dialogue = steps.into();
    run_tcp(tcp)
}

#[test]
fn each_protocol_is_asked_for_tls_in_its_own_words() {
    for (protocol, script) in [
        (StartTls::Smtp, SMTP),
        (StartTls::Imap, IMAP),
        (StartTls::Pop3, POP3),
        (StartTls::Ftp, FTP),
    ] {
        let outcome = ask(protocol, script, &[]);
        assert_passed(&outcome);
        assert!(outcome.cert_expiry.is_some(), "{protocol:?}");
    }
}

#[test]
fn a_dialogue_goes_on_behind_tls() {
    let steps = [
        Step::Send("ehlo me\r\n".into()),
        Step::Expect("^EHLO ME".into()),
    ];
    assert_passed(&ask(StartTls::Smtp, SMTP, &steps));
}

#[test]
fn a_server_that_offers_no_tls_says_so() {
    const PLAIN: Script = &[
        ("", "220 ready\r\n"),
        ("EHLO", "250-mail.test\r\n250 SIZE 1\r\n"),
    ];
    let outcome = ask(StartTls::Smtp, PLAIN, &[]);
    assert_failed(&outcome, Reason::TlsHandshake, "does not offer STARTTLS");
    const BUSY: Script = &[("", "421 too many connections\r\n")];
    let outcome = ask(StartTls::Smtp, BUSY, &[]);
    assert_failed(&outcome, Reason::Unexpected, "421 too many connections");
}

#[test]
fn postgres_is_asked_by_eight_bytes() {
    let authority = Authority::default();
    let address = serve_tls(authority.leaf(|_| {}).config(), |mut stream| {
        let mut request = [0; 8];
        stream.sock.read_exact(&mut request).unwrap();
        assert_eq!(request, [0, 0, 0, 8, 4, 210, 22, 47]);
        stream.sock.write_all(b"S").unwrap();
        let _ = stream.read(&mut [0; 9]);
    });
    let tcp = secured(address, StartTls::Postgres, &authority);
    assert_passed(&run_tcp(tcp.clone()));
    // The same exchange in a `tls` probe.
    let probe = Probe::Tls(Box::new(crate::tls::TlsProbe(tcp)));
    let outcome = run_probe(probe, std::time::Duration::from_secs(10));
    assert!(outcome.cert_expiry.is_some());
}

/// ProFTPD sends a multiline banner before its greeting.
#[test]
fn between_the_first_and_the_last_line_ftp_may_say_anything() {
    const WORDY: Script = &[
        (
            "",
            "120 in a minute\r\n220-Welcome\r\n\r\n Authorized use only\r\n123 calls\r\n220 ready\r\n",
        ),
        ("AUTH TLS", "234 begin\r\n"),
    ];
    assert_passed(&ask(StartTls::Ftp, WORDY, &[]));
}

#[test]
fn postgres_that_refuses_everybody_says_why() {
    let address = serve(|mut stream| {
        let _ = stream.read(&mut [0; 8]);
        let _ = stream.write_all(b"E\0\0\0\x24SFATAL\0C53300\0Mtoo many clients\0\0");
    });
    let authority = Authority::default();
    let tcp = secured(address, StartTls::Postgres, &authority);
    assert_failed(&run_tcp(tcp), Reason::Unexpected, "too many clients");
}
