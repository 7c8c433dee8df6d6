//! The `postgres` probe against a real PostgreSQL server.

use std::fs;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use model::{CheckResult, Outcome, Phase, Reason};
use tempfile::TempDir;
use testkit::fixtures::Authority;
use testkit::{Graceful, Postgres, Signal, Wait};

use super::{check, check_within};
use crate::tests::servers::{Target, assert_failed, assert_passed, reason};

const ACCESS: &str = "host all postgres,idle all trust\nhost all all all scram-sha-256\n";

struct Server {
    process: Graceful,
    address: SocketAddr,
    folder: TempDir,
}

impl Server {
    fn start(authority: &Authority) -> io::Result<Self> {
        let (folder, address) = (tempfile::tempdir()?, testkit::free_address());
        let (files, identity) = (Postgres::new(folder.path())?, authority.leaf(|_| {}));
        files.create("data", "fsync = off\nssl = on\n")?;
        files.write("password", "p@ss w/rd\n")?;
        files.write("data/server.crt", &identity.pem)?;
        files.write("data/server.key", &identity.key.serialize_pem())?;
        files.write("data/pg_hba.conf", ACCESS)?;
        let process = files.serve("data", address)?;
        files.sql(
            address,
            "CREATE ROLE probe LOGIN SUPERUSER PASSWORD 'p@ss w/rd'",
        )?;
        Ok(Self {
            process,
            address,
            folder,
        })
    }

    fn log(&self) -> String {
        fs::read_to_string(self.folder.path().join("server.log")).unwrap()
    }

    fn wait_until(&self, condition: impl Fn() -> bool) {
        Wait::secs(60).until("the server's state", condition, || self.log());
    }

    fn settings(&self, keys: &str) -> String {
        let url = format!("postgres://probe:p%40ss%20w%2Frd@{}/postgres", self.address);
        format!("{{ url: '{url}', {keys} }}")
    }

    fn check(&self, keys: &str) -> Outcome {
        check(&self.settings(keys))
    }
}

/// One test, because creating a database takes most of the time.
#[test]
fn checks_of_a_real_server_report_its_state() {
    if !Postgres::is_installed() {
        return;
    }
    let authority = Authority::default();
    let server = Server::start(&authority).unwrap();
    sessions_use_tls_as_configured_and_are_not_logged(&server, &authority);
    results_are_compared(&server);
    errors_carry_the_message_and_sqlstate(&server);
    a_rotated_password_file_is_read_again(&server);
    a_query_is_cancelled_at_the_timeout(&server);
    a_server_that_shuts_down_is_not_serving(&server);
}

fn sessions_use_tls_as_configured_and_are_not_logged(server: &Server, authority: &Authority) {
    const USES_TLS: &str = "query: 'SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()'";
    let before = server.log();
    let ca = format!("ca_file: '{}'", authority.file);
    for (keys, uses_tls) in [
        ("sslmode: disable", false),
        ("ip: any", true),
        ("sslmode: require", true),
        (&*format!("sslmode: verify-full, tls: {{ {ca} }}"), true),
    ] {
        let outcome = server.check(&format!(
            "{keys}, {USES_TLS}, expect: {{ value: {uses_tls} }}"
        ));
        assert_passed(&outcome);
        assert_eq!(outcome.cert_expiry.is_some(), uses_tls);
    }
    let file = server.folder.path().join("password");
    let bound = |sslmode: &str| {
        let (address, file) = (server.address, file.display());
        let url = format!("postgres://probe@{address}/postgres?channel_binding=require");
        check(&format!(
            "{{ url: '{url}', password_file: '{file}', sslmode: {sslmode} }}"
        ))
    };
    assert_passed(&bound("require"));
    assert_eq!(server.log(), before);
    assert_failed(&bound("disable"), Reason::LoginFailed, "channel binding");
    for keys in ["sslmode: verify-ca", "sslmode: verify-full", "tls: true"] {
        let reason = reason(&server.check(keys));
        assert!(
            reason.code().starts_with("certificate_"),
            "{keys}: {reason:?}"
        );
    }
    let other_name = server.check(&format!("tls: {{ {ca}, server_name: other.test }}"));
    assert_failed(&other_name, Reason::CertWrongHost, "");
}

fn results_are_compared(server: &Server) {
    for (query, expect, error) in [
        (
            "SELECT pg_is_in_recovery()",
            "value: true",
            "\"f\", expected \"true\"",
        ),
        ("SELECT NULL", "value: ''", "NULL, expected \"\""),
        (
            "SELECT 1 WHERE false",
            "matches: ''",
            "0 rows, expected a match",
        ),
        (
            "SELECT 12",
            "matches: ^1$",
            "\"12\", expected a match of ^1$",
        ),
        ("SELECT 1", "rows: 0", "1 row, expected 0"),
        ("SELECT 1", "min_rows: 2", "1 row, expected at least 2"),
        (
            "SELECT 0; VALUES (7), (8); RESET ALL",
            "rows: 2, value: 7, matches: '7'",
            "",
        ),
    ] {
        let outcome = server.check(&format!("query: '{query}', expect: {{ {expect} }}"));
        match error {
            "" => assert_passed(&outcome),
            _ => assert_failed(&outcome, Reason::Unexpected, error),
        }
    }
    let large = server.check("query: 'SELECT generate_series(1, 100000)'");
    assert_failed(&large, Reason::TooLarge, "256 KiB");
}

fn errors_carry_the_message_and_sqlstate(server: &Server) {
    for (keys, detail) in [
        (
            "password: wrong",
            "failed for user \"probe\" (SQLSTATE 28P01)",
        ),
        ("ip: any", "the server requires a password"),
        (
            "password: p@ss w/rd, database: none",
            "does not exist (SQLSTATE 3D000)",
        ),
    ] {
        let settings = format!("{{ address: '{}', user: probe, {keys} }}", server.address);
        assert_failed(&check(&settings), Reason::LoginFailed, detail);
    }
    let failing = server.check("query: SELECT 1/0");
    assert_failed(
        &failing,
        Reason::QueryFailed,
        "division by zero (SQLSTATE 22012)",
    );
    let killed = server.check("query: 'SELECT pg_terminate_backend(pg_backend_pid())'");
    assert_failed(&killed, Reason::NotServing, "57P01");
}

fn a_rotated_password_file_is_read_again(server: &Server) {
    let (address, file) = (server.address, server.folder.path().join("rotated"));
    fs::write(&file, "old").unwrap();
    let url = format!("postgres://probe@{address}/postgres");
    let settings = format!("{{ url: '{url}', password_file: '{}' }}", file.display());
    let target = Target::new(&format!("postgres: {settings}"));
    fs::write(&file, "p@ss w/rd").unwrap();
    server.wait_until(|| target.check().result == CheckResult::Passed);
}

fn a_query_is_cancelled_at_the_timeout(server: &Server) {
    let settings = server.settings("query: SELECT pg_sleep(600)");
    // On a busy machine, a short timeout expires before the query has started.
    let timeouts = (0..7).map(|doublings| Duration::from_millis(500 << doublings));
    let in_query = CheckResult::Failed(Reason::Timeout(Phase::Transfer));
    let mut outcomes = timeouts.map(|timeout| check_within(&settings, timeout));
    let is_confirmed = |it: &Outcome| !format!("{:?}", it.detail).contains("could not");
    assert!(outcomes.any(|outcome| outcome.result == in_query && is_confirmed(&outcome)));
    server.wait_until(|| {
        server
            .log()
            .contains("canceling statement due to user request")
    });
}

fn a_server_that_shuts_down_is_not_serving(server: &Server) {
    assert_passed(&server.check("query: CREATE ROLE idle LOGIN"));
    // A smart shutdown waits for this session.
    let mut idle = TcpStream::connect(server.address).unwrap();
    idle.write_all(b"\0\0\0\x25\0\x03\0\0user\0idle\0database\0postgres\0\0")
        .unwrap();
    let mut response = [0];
    idle.read_exact(&mut response).unwrap();
    assert_eq!(&response, b"R");
    server.process.signal(Signal::TERM);
    server.wait_until(|| server.log().contains("smart shutdown"));
    assert_failed(
        &server.check(""),
        Reason::NotServing,
        "shutting down (SQLSTATE 57P03)",
    );
}
