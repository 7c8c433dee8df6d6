//! The `mysql` probe against real servers.

use std::net::{Shutdown, TcpStream};
use std::time::Duration;

use model::{Phase, Reason};
use testkit::Signal;
use testkit::fixtures::{Authority, set_years};
use testkit::network::ROUTER;

use super::mock::read;
use super::server::{ERRORS_MAX, Product, Server};
use crate::tests::servers::{assert_failed, assert_passed};

const LOGIN: &str = "user: probe, password: p@ss";

#[test]
fn checks_of_mariadb_report_its_state_and_never_block_the_node() {
    check_product(Product::MariaDb);
}

#[test]
#[ignore = "needs MySQL from conda-forge; the campaign's suite `mysql`"]
fn checks_of_mysql_report_its_state_and_never_block_the_node() {
    check_product(Product::MySql);
}

/// One test for each product, because creating a database takes most of the time.
fn check_product(product: Product) {
    let Some(mut server) = Server::create(product) else {
        return;
    };
    let authority = Authority::default();
    let ca = format!("ca_file: '{}', server_name: shop.test", authority.file);
    let verified = format!("{LOGIN}, tls: {{ {ca} }}");

    // The first login after each start finds the cache of caching_sha2_password empty.
    server.restart(Some(&authority.leaf(|it| set_years(it, 2001, 2002))));
    assert_passed(&server.check(LOGIN));
    fails_without_blocking(&server, &verified, Reason::CertExpired, "");

    server.restart(None);
    assert_passed(&server.check(LOGIN));
    fails_without_blocking(
        &server,
        &verified,
        Reason::TlsHandshake,
        "does not support TLS",
    );

    server.restart(Some(&authority.leaf(|_| {})));
    assert_passed(&server.check(&verified));
    many_checks_end_cleanly(&server, &verified);
    a_stall_does_not_block(&server);
    failed_logins_do_not_block(&server);
    results_are_compared(&server);
    a_query_ends_at_the_timeout(&server);
    aborted_handshakes_block_until_a_login_succeeds(&server);
}

#[track_caller]
fn fails_without_blocking(server: &Server, keys: &str, reason: Reason, detail: &str) {
    for _ in 0..2 * ERRORS_MAX {
        assert_failed(&server.check(keys), reason, detail);
    }
    assert_passed(&server.check(LOGIN));
}

fn many_checks_end_cleanly(server: &Server, verified: &str) {
    let plain = format!("{LOGIN}, sslmode: disable");
    for _ in 0..100 {
        for (keys, uses_tls) in [(verified, true), (&plain, false)] {
            let outcome = server.check(keys);
            assert_passed(&outcome);
            assert_eq!(outcome.cert_expiry.is_some(), uses_tls);
        }
    }
    server.wait_for_status("Threads_connected", 1);
    server.wait_for_status("Aborted_clients", 0);
    server.wait_for_status("Aborted_connects", 0);
}

fn a_stall_does_not_block(server: &Server) {
    let count = ERRORS_MAX + 2;
    server.signal(Signal::STOP);
    for _ in 0..count {
        let outcome = server.check_within(LOGIN, Duration::from_millis(200));
        assert_failed(&outcome, Reason::Timeout(Phase::Processing), "");
    }
    server.signal(Signal::CONT);
    // This also counts rejected logins.
    server.wait_for_status("Aborted_connects", count);
    assert_passed(&server.check(LOGIN));
}

fn failed_logins_do_not_block(server: &Server) {
    for database in ["", "database: shop"] {
        let untrusted = format!("{LOGIN}, sslmode: verify-full, {database}");
        fails_without_blocking(server, &untrusted, Reason::CertUntrusted, "");
    }
    let expiring = format!("{LOGIN}, cert_valid_for: 3000000d");
    fails_without_blocking(server, &expiring, Reason::CertExpiresSoon, "");
    for sslmode in ["sslmode: disable", "sslmode: require"] {
        // The server requests a switch to this account's plugin.
        assert_passed(&server.check(&format!("user: other, password: p@ss, {sslmode}")));
        for (keys, detail) in [
            (
                "user: probe, password: wrong",
                "for user 'probe'@'node.test'",
            ),
            ("user: probe", "(error 1045)"),
            ("user: other, password: wrong", "(error 1045)"),
            ("user: other", "(error 1045)"),
            ("user: locked, password: p@ss", "is locked"),
            (
                "user: probe, password: p@ss, database: none",
                "(error 1044)",
            ),
        ] {
            let keys = format!("{keys}, {sslmode}");
            fails_without_blocking(server, &keys, Reason::LoginFailed, detail);
        }
        // For an unknown user, the server pretends that the account has one of its plugins.
        for number in 0..12 {
            let keys = format!("user: unknown{number}, {sslmode}");
            fails_without_blocking(server, &keys, Reason::LoginFailed, "");
        }
    }
    if server.product == Product::MariaDb {
        let keys = "user: unsupported, password: p@ss";
        fails_without_blocking(
            server,
            keys,
            Reason::LoginFailed,
            "plugin 'dialog' is not supported",
        );
    }
    assert_passed(&server.administer("SET GLOBAL require_secure_transport = ON", ""));
    let plain = format!("{LOGIN}, sslmode: disable");
    fails_without_blocking(server, &plain, Reason::LoginFailed, "");
    assert_passed(&server.administer("SET GLOBAL require_secure_transport = OFF", ""));
}

fn results_are_compared(server: &Server) {
    let check = |query: &str, expect: &str| {
        server.check(&format!(
            "{LOGIN}, database: shop, query: \"{query}\", expect: {{ {expect} }}"
        ))
    };
    for (query, expect) in [
        ("SELECT DATABASE()", "value: shop"),
        ("SELECT @@read_only", "value: false"),
        ("SELECT '', 1", "value: ''"),
        ("SELECT CHAR_LENGTH('é🙂')", "value: 2"),
        (
            "SELECT 0; SELECT 7 UNION SELECT 8; DO 1",
            "rows: 2, value: 7, matches: '7'",
        ),
        ("CREATE TABLE t (a TEXT)", "rows: 0"),
    ] {
        assert_passed(&check(query, expect));
    }
    #[rustfmt::skip]
    let failures = [
        ("SELECT 1 = 2", "value: true", Reason::Unexpected, "\"0\", expected \"true\""),
        ("SELECT NULL", "value: ''", Reason::Unexpected, "NULL, expected \"\""),
        ("SELECT a FROM t", "min_rows: 1", Reason::Unexpected, "0 rows, expected at least 1"),
        ("SELECT 1; SELECT a FROM u", "", Reason::QueryFailed, "'shop.u' doesn't exist (error 1146)"),
        ("SELECT REPEAT('a', 300000)", "", Reason::TooLarge, "256 KiB"),
        ("LOAD DATA LOCAL INFILE '/etc/hosts' INTO TABLE t", "", Reason::QueryFailed, "local"),
    ];
    for (query, expect, reason, detail) in failures {
        assert_failed(&check(query, expect), reason, detail);
    }
    assert_passed(&check("SELECT a FROM t", "rows: 0"));
}

fn a_query_ends_at_the_timeout(server: &Server) {
    // Unlike SLEEP, this does not notice a closed connection.
    let keys = format!("{LOGIN}, query: 'SELECT BENCHMARK(100000000000, SHA2(RAND(), 256))'");
    let outcome = server.check_within(&keys, Duration::from_secs(2));
    assert_failed(&outcome, Reason::Timeout(Phase::Transfer), "after 2s");
    server.wait_for_status("Threads_connected", 1);
}

/// The control: this server does block a client that aborts.
fn aborted_handshakes_block_until_a_login_succeeds(server: &Server) {
    let abort = |count| {
        for _ in 0..count {
            let mut stream = TcpStream::connect((ROUTER, 3306)).unwrap();
            read(&mut stream);
            stream.shutdown(Shutdown::Write).unwrap();
            while read(&mut stream).is_some() {}
        }
    };
    for _ in 0..2 {
        abort(ERRORS_MAX - 1);
        assert_passed(&server.check(LOGIN));
    }
    // A rejected login does not reset the count.
    abort(ERRORS_MAX - 1);
    assert_failed(
        &server.check("user: probe"),
        Reason::LoginFailed,
        "(error 1045)",
    );
    abort(1);
    let remedy = match server.product {
        Product::MariaDb => "FLUSH HOSTS",
        Product::MySql => "TRUNCATE performance_schema.host_cache",
    };
    for detail in ["(error 1129)", remedy] {
        assert_failed(&server.check(LOGIN), Reason::LoginFailed, detail);
    }
    assert_passed(&server.administer(remedy, ""));
    assert_passed(&server.check(LOGIN));
}
