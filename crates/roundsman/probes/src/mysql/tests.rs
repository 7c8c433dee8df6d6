//! The `mysql` probe's settings, and its checks of servers that misbehave.

mod logins;
mod mock;
mod real;
mod server;

use std::io::Write;
use std::net::SocketAddr;
use std::sync::{Arc, mpsc};
use std::thread::sleep;
use std::time::{Duration, Instant};

use model::{CheckResult, Outcome, Phase, Reason};
use net::{Guard, Trust};
use serde_json::json;
use testkit::fixtures::{Authority, TempFile, closed_port, hang_after, serve};

use crate::target::target_to_json;
use crate::tests::servers::{
    Target, assert_denied, assert_failed, assert_passed, assert_stored, parse, parse_request,
};
use crate::{Shared, prepare, safe_address};
use mock::{END, NATIVE, OK, error, greeting, logged_in, packet, read, write};

const PASSWORD: &str = "hunter2hunter2";
const WAIT_MAX: Duration = Duration::from_secs(30);

fn target(address: SocketAddr, keys: &str) -> Target {
    let url = format!("mysql://app:{PASSWORD}@{address}/shop");
    Target::new(&format!("mysql: {{ url: '{url}', {keys} }}"))
}

fn check(address: SocketAddr) -> Outcome {
    target(address, "").check()
}

/// A server that accepts any login, and responds to the query with these packets.
fn responding(packets: &[&[u8]]) -> SocketAddr {
    let packets = Vec::from_iter(packets.iter().flat_map(|it| packet(1, it)));
    serve(move |mut stream| {
        logged_in(&mut stream);
        let _ = stream.write_all(&packets);
    })
}

#[test]
fn each_kind_of_broken_server_has_its_reason() {
    let endless = |start: &'static [&[u8]], repeated: &'static [u8]| {
        serve(move |mut stream| {
            logged_in(&mut stream);
            start.iter().for_each(|it| write(&mut stream, 1, it));
            while stream.write_all(&packet(1, repeated).repeat(500)).is_ok() {}
        })
    };
    let switching = serve(|mut stream| {
        write(&mut stream, 0, &greeting(NATIVE, false));
        while read(&mut stream).is_some() {
            write(&mut stream, 2, &mock::switch(NATIVE));
        }
    });
    let huge = serve(|mut stream| {
        logged_in(&mut stream);
        let _ = stream.write_all(b"\xff\xff\xff\x01");
    });
    let first = |payload: &[u8]| hang_after_greeting(packet(0, payload));
    let more_results = b"\0\0\0\x08\0\0\0";
    #[rustfmt::skip]
    let cases = [
        (closed_port(), Reason::Refused, ""),
        (serve(drop), Reason::ClosedEarly, "closed"),
        (hang_after_greeting(b"SSH-2.0\r\n".into()), Reason::Unexpected, "not a MySQL server; received \"SSH"),
        (first(b""), Reason::Unexpected, "not a MySQL server"),
        (first(&greeting(NATIVE, false)[..20]), Reason::Unexpected, "not a MySQL server"),
        (first(b"\xff\x10\x04Too many connections"), Reason::NotServing, "Too many connections (error 1040)"),
        (switching, Reason::Unexpected, "did not end"),
        (responding(&[]), Reason::ClosedEarly, "closed"),
        (responding(&[b"\0"]), Reason::Unexpected, "invalid packet"),
        (responding(&[b"\x01", b"c", END, b"\x09a"]), Reason::Unexpected, "invalid packet"),
        (responding(&[b"\x01", b"c", END, &error(1053, "Shutdown")]), Reason::NotServing, "Shutdown"),
        (huge, Reason::TooLarge, "256 KiB"),
        (endless(&[], b""), Reason::TooLarge, "256 KiB"),
        (endless(&[], more_results), Reason::TooLarge, "256 KiB"),
        (endless(&[b"\x01", b"c", END], b"\x011"), Reason::TooLarge, "256 KiB"),
    ];
    for (address, reason, detail) in cases {
        assert_failed(&check(address), reason, detail);
    }
}

/// A server that speaks first, and then keeps the connection open.
fn hang_after_greeting(bytes: Vec<u8>) -> SocketAddr {
    serve(move |mut stream| {
        let _ = stream.write_all(&bytes);
        while read(&mut stream).is_some() {}
    })
}

#[test]
fn silent_and_slow_servers_time_out() {
    let dripping = serve(|mut stream| {
        for byte in packet(0, &greeting(NATIVE, false)) {
            let _ = stream.write_all(&[byte]);
            sleep(Duration::from_secs(1));
        }
    });
    let stuck = serve(|mut stream| {
        logged_in(&mut stream);
        while read(&mut stream).is_some() {}
    });
    let greeting_only = |offers_tls| hang_after_greeting(packet(0, &greeting(NATIVE, offers_tls)));
    let cases = [
        (hang_after(""), Phase::Processing),
        (dripping, Phase::Processing),
        (greeting_only(false), Phase::Processing),
        (greeting_only(true), Phase::Tls),
        (stuck, Phase::Transfer),
    ];
    let started = Instant::now();
    std::thread::scope(|scope| {
        for (address, phase) in cases {
            scope.spawn(move || {
                let outcome = target(address, "").check_within(Duration::from_secs(2));
                let detail = match phase {
                    Phase::Tls => "within 'timeout' (2s)",
                    _ => "after 2s",
                };
                assert_failed(&outcome, Reason::Timeout(phase), detail);
            });
        }
    });
    assert!(started.elapsed() < WAIT_MAX);
}

#[test]
fn no_change_of_one_byte_makes_a_check_panic() {
    let packets = [
        &greeting(NATIVE, false)[..],
        &mock::switch(NATIVE),
        OK,
        b"\x01",
        b"c",
        END,
        b"\x011",
        END,
    ];
    let session = Vec::from_iter(packets.iter().flat_map(|it| packet(0, it)));
    let (sender, sessions) = mpsc::channel::<Vec<u8>>();
    let sessions = std::sync::Mutex::new(sessions);
    let address = serve(move |mut stream| {
        let _ = stream.write_all(&sessions.lock().unwrap().recv().unwrap());
        let _ = stream.shutdown(std::net::Shutdown::Write);
        while read(&mut stream).is_some() {}
    });
    let target = target(address, "sslmode: disable, expect: { value: 1 }");
    sender.send(session.clone()).unwrap();
    assert_passed(&target.check());
    for index in 0..session.len() {
        for byte in [0, 0x80, 0xfe, 0xff] {
            let mut changed = session.clone();
            changed[index] = byte;
            sender.send(changed).unwrap();
            assert!(!matches!(
                target.check().result,
                CheckResult::Inconclusive(_)
            ));
        }
    }
}

#[test]
fn a_request_for_a_local_file_gets_no_content() {
    let file = TempFile::new("private");
    let request = [b"\xfb", file.path().as_bytes()].concat();
    let (sender, received) = mpsc::channel();
    let address = serve(move |mut stream| {
        logged_in(&mut stream);
        write(&mut stream, 1, &request);
        let _ = sender.send(Vec::from_iter(std::iter::from_fn(|| read(&mut stream))));
    });
    assert_failed(&check(address), Reason::QueryFailed, "LOAD DATA LOCAL");
    // The end of the file, and COM_QUIT.
    assert_eq!(received.recv_timeout(WAIT_MAX).unwrap(), [vec![], vec![1]]);
}

#[test]
fn neither_a_target_nor_an_outcome_shows_the_password() {
    let echoing = responding(&[&error(1064, &format!("near '{PASSWORD}'"))]);
    assert_failed(
        &check(echoing),
        Reason::QueryFailed,
        "near '***' (error 1064)",
    );
    for settings in [
        "'mysql://u:hunter2@a/d'",
        "'mariadb://u@a/d?password=hunter2'",
        "{ address: a, user: u, password: hunter2 }",
    ] {
        let target = parse_request(&format!("mysql: {settings}")).unwrap();
        let shown = format!(
            "{} {}",
            target_to_json(&target),
            safe_address(&target.probe)
        );
        assert!(!shown.contains("hunter2"), "{shown}");
    }
}

#[test]
fn a_target_from_the_api_reads_no_files_or_variables_and_obeys_the_address_rules() {
    let shared = Arc::new(Shared::new());
    let guard = Arc::new(Guard::only("192.0.2.0/24"));
    let trust = || Trust::Api(Arc::clone(&guard));
    let file = TempFile::new("private");
    let ca_file = Authority::default().file;
    for keys in [
        format!("password_file: '{file}'"),
        format!("tls: {{ ca_file: '{ca_file}' }}"),
        "password: '${PATH}'".to_owned(),
        "query: 'SELECT ${PATH}'".to_owned(),
    ] {
        let definition = parse(&format!("mysql: {{ address: a, user: u, {keys} }}")).unwrap();
        let error = prepare(&definition, trust(), &shared).unwrap_err();
        assert!(error.to_string().contains("through the API"), "{error}");
    }
    let local = format!("mysql: 'mysql://u@{}'", responding(&[OK]));
    assert_denied(&Target::on(&shared, trust(), &local).check(), "127.0.0.1");
}

#[test]
fn invalid_settings_are_errors_without_the_password() {
    for (settings, error) in [
        (
            "'postgres://u:hunter2@a/'",
            "must start with mysql:// or mariadb://",
        ),
        ("'mysql://a/d'", "use mysql://USER@HOST"),
        ("'mysql://u@a?options=hunter2'", "parameter 'options'"),
        ("{ user: u }", "'mysql' requires exactly one"),
        (
            &format!("'mysql://{}@a'", "hunter2".repeat(20)),
            "'user' must have at most",
        ),
    ] {
        let message = parse_request(&format!("mysql: {settings}")).unwrap_err();
        assert!(message.contains(error), "{settings}: {message}");
        assert!(!message.contains("hunter2"), "{message}");
    }
}

#[test]
fn the_json_form_reads_back_and_the_stored_form_never_changes() {
    const STORED: &str = "0103613a3102017503016404017105017606016d0801020901040a01030b000c060004247b507d\
                          0d030201630e0680c08e87cd11";
    let settings = json!({
        "address": "a:1", "user": "u", "password": "${P}", "database": "d", "query": "q",
        "sslmode": "verify-full", "tls": { "server_name": "c" }, "cert_valid_for": "7d",
        "expect": { "value": "v", "matches": "m", "min_rows": 2 }, "ip": "ipv4",
    });
    assert_stored("mysql", &settings, 700, STORED);
}
