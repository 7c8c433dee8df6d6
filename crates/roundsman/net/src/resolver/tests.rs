//! Resolver tests against scripted name servers on loopback.

use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::{Duration, Instant};

use model::{CheckResult, InconclusiveReason, Reason};

use super::Resolver;
use super::fake::{Behavior, FakeDns, give};
use crate::options::Family;
use crate::trace::ProbeError;

fn run<T>(future: impl Future<Output = T>) -> T {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_all().build().unwrap();
    runtime.block_on(future)
}

fn resolve(names: &Resolver, name: &str, family: Family) -> Result<String, ProbeError> {
    let until = Instant::now() + Duration::from_millis(900);
    let found = run(names.resolve(name, family, until))?;
    let ips = found.list.iter().map(|at| at.ip().to_string());
    Ok(ips.collect::<Vec<_>>().join(" "))
}

fn any(names: &Resolver, name: &str) -> Result<String, ProbeError> {
    resolve(names, name, Family::Any)
}

#[track_caller]
fn fails(found: Result<String, ProbeError>, result: CheckResult, words: &str) {
    let fault = found.unwrap_err();
    assert_eq!(fault.result, result, "{fault:?}");
    let detail = fault.detail.unwrap_or_default();
    assert!(
        detail.contains(words),
        "{detail:?} does not contain {words:?}"
    );
}

const NO_NAME: CheckResult = CheckResult::Failed(Reason::NameNotFound);
const FAILED: CheckResult = CheckResult::Failed(Reason::NameServer);
const INCONCLUSIVE: CheckResult = CheckResult::Inconclusive(InconclusiveReason::NameServer);

#[test]
fn names_are_found_however_they_are_written() {
    let net = FakeDns::new(1);
    net.write("hosts", "10.0.0.1 my_shop\n10.0.0.2 web.test\n");
    net.set(0, "web_1.compose.test.", give(&["10.0.0.3"]));
    net.set(0, "web.test.", give(&["10.0.0.4"]));
    net.set(
        0,
        "alias.test.",
        Behavior::Alias(vec!["10.0.0.5".parse().unwrap()]),
    );
    net.set(
        0,
        "large.test.",
        Behavior::TooMuch("10.0.0.6".parse().unwrap()),
    );
    let names = net.names();
    for (name, ip) in [
        ("my_shop", "10.0.0.1"),
        ("web.test", "10.0.0.2"),
        ("web.test.", "10.0.0.2"),
        ("web_1.compose.test", "10.0.0.3"),
        ("web_1.compose.test.", "10.0.0.3"),
        ("alias.test", "10.0.0.5"),
        ("large.test", "10.0.0.6"),
        ("localhost", "127.0.0.1 ::1"),
        ("app.localhost.", "127.0.0.1 ::1"),
        ("fe80::7%1", "fe80::7"),
    ] {
        assert_eq!(any(&names, name).as_deref(), Ok(ip), "{name}");
    }
    fails(any(&names, "nobody.test"), NO_NAME, "does not exist");
}

#[test]
fn the_family_decides_which_addresses_are_used_and_which_come_first() {
    let net = FakeDns::with_records(&[
        ("both.test.", &["10.0.0.1", "fd00::1"]),
        ("four.test.", &["10.0.0.4"]),
    ]);
    let names = net.names();
    assert_eq!(
        resolve(&names, "both.test", Family::Any).as_deref(),
        Ok("10.0.0.1")
    );
    assert_eq!(
        resolve(&names, "both.test", Family::PreferV6).as_deref(),
        Ok("fd00::1")
    );
    assert_eq!(
        resolve(&names, "four.test", Family::PreferV6).as_deref(),
        Ok("10.0.0.4")
    );
    let none = resolve(&names, "four.test", Family::OnlyV6);
    fails(none, NO_NAME, "has no IPv6 address");
    let until = Instant::now() + Duration::from_millis(900);
    let others = run(names.others("both.test", Family::Any, until));
    assert_eq!(others.len(), 1, "the other family is known, too");
}

#[test]
fn files_are_reloaded_even_if_created_after_startup() {
    let net = FakeDns::new(2);
    std::fs::remove_file(net.files.path().join("resolv.conf")).unwrap();
    net.set(0, "*", Behavior::Silence);
    net.set(1, "shop.test.", give(&["10.0.0.2"]));
    let names = net.names();
    fails(
        any(&names, "shop.test"),
        INCONCLUSIVE,
        "resolv.conf lists no name server",
    );
    net.write("resolv.conf", "nameserver 127.0.0.2\n");
    thread::sleep(super::RELOAD_INTERVAL);
    assert_eq!(any(&names, "shop.test").as_deref(), Ok("10.0.0.2"));
    net.write("hosts", "10.0.0.9 shop.test\n");
    thread::sleep(super::RELOAD_INTERVAL);
    assert_eq!(any(&names, "shop.test").as_deref(), Ok("10.0.0.9"));
}

#[test]
fn nxdomain_from_the_second_server_is_ignored_if_the_first_times_out() {
    let net = FakeDns::new(2);
    let names = net.names();
    net.set(0, "shop.test.", give(&["10.0.0.1"]));
    assert_eq!(any(&names, "shop.test").as_deref(), Ok("10.0.0.1"));
    net.set(0, "*", Behavior::Silence);
    fails(
        any(&names, "slow.test"),
        INCONCLUSIVE,
        "127.0.0.2 returned no address",
    );
    // A positive response from the second server is used.
    net.set(1, "slow.test.", give(&["10.0.0.2"]));
    assert_eq!(any(&names, "slow.test").as_deref(), Ok("10.0.0.2"));
    net.set(0, "bad.test.", Behavior::Fail);
    net.set(1, "bad.test.", give(&["10.0.0.3"]));
    assert_eq!(any(&names, "bad.test").as_deref(), Ok("10.0.0.3"));
    // After NXDOMAIN from the first server, the second is not queried.
    net.zones[0].lock().unwrap().remove("*");
    net.set(1, "gone.test.", give(&["10.0.0.4"]));
    fails(any(&names, "gone.test"), NO_NAME, "does not exist");
}

#[test]
fn a_search_list_never_turns_a_failing_server_into_no_such_name() {
    let net = FakeDns::new(1);
    net.write("resolv.conf", "search corp.test\nnameserver 127.0.0.1\n");
    let names = net.names();
    net.set(0, "db.corp.test.", give(&["10.0.0.1"]));
    assert_eq!(any(&names, "db").as_deref(), Ok("10.0.0.1"));
    net.set(0, "shop.test.", Behavior::Fail);
    fails(any(&names, "shop.test"), FAILED, "127.0.0.1 returned");
}

#[test]
fn all_names_of_a_broken_domain_fail_at_once_despite_their_last_known_addresses() {
    for behavior in [Behavior::Fail, Behavior::Silence] {
        let all = ["www.acme.com.", "shop.acme.com.", "api.acme.com."];
        let net = FakeDns::with_records(&all.map(|name| (name, &["198.51.100.1"][..])));
        let names = net.names();
        for name in all {
            any(&names, name).unwrap();
            net.set(0, name, behavior.clone());
        }
        thread::sleep(Duration::from_millis(1_100));
        for name in all {
            let until = Instant::now() + Duration::from_secs(3);
            let found = run(names.resolve(name, Family::OnlyV4, until));
            assert_eq!(found.unwrap_err().result, FAILED, "{name} {behavior:?}");
        }
    }
}

#[test]
fn a_name_is_blamed_although_the_first_server_returns_errors_for_all_names() {
    let net = FakeDns::new(2);
    net.write(
        "resolv.conf",
        "nameserver 127.0.0.1\nnameserver 127.0.0.2\n",
    );
    net.set(0, "*", Behavior::Fail);
    net.set(1, "shop.test.", Behavior::Fail);
    let found = resolve(&net.names(), "shop.test.", Family::OnlyV4);
    fails(found, FAILED, "returned");
}

#[test]
fn a_control_from_before_a_failure_proves_nothing() {
    let net = FakeDns::new(1);
    let names = net.names();
    net.set(0, "shop.test.", Behavior::Fail);
    fails(
        resolve(&names, "shop.test.", Family::OnlyV4),
        FAILED,
        "returned",
    );
    net.set(0, "*", Behavior::Fail);
    fails(any(&names, "blog.test."), INCONCLUSIVE, "returned");
}

#[test]
fn controls_are_shared_and_sent_only_after_failures_without_the_search_list() {
    let net = FakeDns::with_records(&[("db.corp.test.", &["10.0.0.1"])]);
    net.write(
        "resolv.conf",
        "search corp.test\noptions attempts:1 ndots:5\nnameserver 127.0.0.1\n",
    );
    let (names, asked) = (net.names(), || net.asked.load(Ordering::SeqCst));
    any(&names, "db").unwrap();
    assert_eq!(asked(), 1);
    net.set(0, "shop.test.", Behavior::Fail);
    let start = Instant::now();
    for _ in 0..50 {
        fails(
            resolve(&names, "shop.test.", Family::OnlyV4),
            FAILED,
            "returned",
        );
    }
    let controls = asked() - 51;
    assert!(
        controls as u64 <= 1 + start.elapsed().as_secs(),
        "{controls}"
    );
}

#[test]
fn without_internet_access_another_name_proves_the_servers_only_for_private_names() {
    let net = FakeDns::with_records(&[("wiki.example.org.", &["10.0.0.1"])]);
    let names = net.names();
    any(&names, "wiki.example.org").unwrap();
    for name in ["wiki.example.org.", "*"] {
        net.set(0, name, Behavior::Fail);
    }
    thread::sleep(Duration::from_millis(1_100));
    any(&names, "wiki.example.org").expect("the last known address");
    for name in ["shop.test.", "db.lan."] {
        fails(any(&names, name), INCONCLUSIVE, "returned");
    }
    net.set(0, "nas.lan.", give(&["192.168.7.2"]));
    any(&names, "nas.lan.").unwrap();
    names.v4.expire();
    fails(any(&names, "wiki.example.org"), FAILED, "returned");
    fails(any(&names, "db.lan."), FAILED, "returned");
    fails(any(&names, "shop.test."), INCONCLUSIVE, "returned");
}

#[test]
fn the_last_known_addresses_are_used_while_the_servers_fail() {
    let net = FakeDns::with_records(&[("shop.test.", &["10.0.0.1"])]);
    let names = net.names();
    assert_eq!(any(&names, "shop.test").as_deref(), Ok("10.0.0.1"));
    for name in ["shop.test.", "*"] {
        net.set(0, name, Behavior::Silence);
    }
    thread::sleep(Duration::from_millis(1_100));
    let until = Instant::now() + Duration::from_millis(600);
    let found = run(names.resolve("shop.test", Family::Any, until)).unwrap();
    assert_eq!(found.list[0], SocketAddr::from(([10, 0, 0, 1], 0)));
    let note = found.note.expect("the addresses are marked as outdated");
    assert!(note.contains("127.0.0.1 did not respond"), "{note}");
}

#[test]
fn concurrent_lookups_share_one_query() {
    let net = FakeDns::with_records(&[("shop.test.", &["10.0.0.1"])]);
    let names = net.names();
    let until = Instant::now() + Duration::from_secs(5);
    run(async {
        let resolve = || async {
            names
                .resolve("shop.test", Family::OnlyV4, until)
                .await
                .is_ok()
        };
        let (a, b, c) = tokio::join!(resolve(), resolve(), resolve());
        assert!(a && b && c);
    });
    assert_eq!(net.asked.load(Ordering::SeqCst), 1);
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn an_unreadable_hosts_file_is_not_taken_for_an_empty_one() {
    let net = FakeDns::new(1);
    let hosts = net.files.path().join("hosts");
    let _ = std::fs::remove_file(&hosts);
    // Reading it at offset 0 fails with EIO.
    std::os::unix::fs::symlink("/proc/self/mem", hosts).unwrap();
    let (names, until) = (net.names(), Instant::now() + Duration::from_secs(10));
    let fault = names.resolve("db", Family::Any, until).await.unwrap_err();
    assert_eq!(
        fault.result,
        CheckResult::Inconclusive(InconclusiveReason::NameServer)
    );
}

#[test]
fn an_offline_router_that_answers_for_a_public_name_server_proves_nothing() {
    let dns = FakeDns::new(1);
    let fails = || {
        let test = super::test_recursion(dns.server().parse().unwrap(), Duration::from_secs(30));
        matches!(run(test), model::Connection::Failed(_))
    };
    assert!(!fails());
    for behavior in [Behavior::Fail, give(&["192.168.1.1"])] {
        dns.set(0, "*", behavior);
        assert!(fails());
    }
}
