//! The harness of all tests and benchmarks: processes, polling, ports, mock and real servers,
//! certificates, partitioned networks and a browser.
//!
//! Rust's test runners cannot skip a test at run time, so a test that returns early looks like a
//! pass. Such a test must call [`skip`]: `cargo xtask test` counts these calls, and CI fails on them.

pub mod account;
mod background;
pub mod browser;
mod clock;
pub mod command_reference;
pub mod docker;
pub mod ensemble;
pub mod fixtures;
pub mod http;
mod name_service;
pub mod network;
mod nginx;
mod postgres;
mod process;
mod releases;
pub mod rfc3339;
mod wait;
pub mod webhook;

use std::env;
use std::fs::File;
use std::io::{self, Write};
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::path::PathBuf;
use std::process::Command;

pub use background::Background;
pub use clock::set_clock;
pub use name_service::enter_foreign_name_service;
pub use nginx::Nginx;
pub use postgres::Postgres;
pub use process::{Graceful, Process, ProcessGroup, children, command, log, run, succeeds};
pub use releases::{LAST_RELEASE, released};
pub use rustix::process::Signal;
pub use wait::{Wait, until, wait_until};

/// Set for the process that [`enter_network`] starts.
const INSIDE: &str = "ROUNDSMAN_TEST_INSIDE";

/// The path of the `roundsman` under test: `ROUNDSMAN_TEST_BINARY`, or the one that Cargo built.
#[macro_export]
macro_rules! roundsman {
    () => {
        $crate::under_test("ROUNDSMAN_TEST_BINARY", env!("CARGO_BIN_EXE_roundsman"))
    };
}

/// The path of the `rebalanser` under test: `ROUNDSMAN_TEST_REBALANSER`, or the one that Cargo built.
#[macro_export]
macro_rules! rebalanser {
    () => {
        $crate::under_test(
            "ROUNDSMAN_TEST_REBALANSER",
            env!("CARGO_BIN_EXE_rebalanser"),
        )
    };
}

/// Returns the path in `variable`, or else `built`. Tests call it through [`roundsman!`] and
/// [`rebalanser!`], because Cargo provides `built` only while it compiles a test.
///
/// # Panics
/// If the variable is not the absolute path of a file.
#[must_use]
pub fn under_test(variable: &str, built: &'static str) -> &'static str {
    let Some(path) = env::var_os(variable).map(PathBuf::from) else {
        return built;
    };
    assert!(
        path.is_absolute() && path.is_file(),
        "{variable} is {path:?}; expected the absolute path of a program"
    );
    path.display().to_string().leak()
}

/// Records that the current test did not run, for example because it "needs chromium".
pub fn skip(reason: &str) {
    // One line in one write, because tests append concurrently and lines are counted.
    let line = format!("{}\n", reason.replace('\n', " "));
    if let Some(path) = env::var_os("ROUNDSMAN_TEST_SKIPS") {
        let list = File::options().append(true).create(true).open(path);
        list.and_then(|mut list| list.write_all(line.as_bytes()))
            .expect("the list of skipped tests is writable");
    }
    write!(io::stderr(), "SKIPPED: {line}").expect("standard error is writable");
}

/// Whether this is a run of the basic tests, which use no other program and no namespace, even where
/// these are available. Records a skip if so.
fn skip_in_basic_run() -> bool {
    let is_basic = env::var_os("ROUNDSMAN_TEST_BASIC").is_some();
    if is_basic {
        skip("needs --all");
    }
    is_basic
}

/// Returns the program that `variable` names, or `name` in `PATH`. Records a skip if neither exists.
#[must_use]
pub fn program(variable: &str, name: &str) -> Option<PathBuf> {
    if skip_in_basic_run() {
        return None;
    }
    let found = env::var_os(variable).map(PathBuf::from).or_else(|| {
        env::split_paths(&env::var_os("PATH")?)
            .map(|folder| folder.join(name))
            .find(|file| file.is_file())
    });
    if found.is_none() {
        skip(&format!("needs {name}"));
    }
    found
}

/// Reserves a loopback port, for TCP and UDP, until this process exits.
///
/// A port found by binding to port 0 can be taken by any connection while its server restarts. These
/// ports are below the ephemeral range, and a lock file keeps other tests away from them.
///
/// # Panics
/// If every port of the range is in use.
#[must_use]
pub fn free_address() -> SocketAddr {
    // Another user's lock files would not be writable.
    let user = rustix::process::getuid().as_raw();
    let folder = env::temp_dir().join(format!("roundsman-test-ports-{user}"));
    std::fs::create_dir_all(&folder).expect("the temporary directory is writable");
    // Processes start at different ports, so that a port is not reused right after a test ends.
    let ports = 20_000..22_000_u16;
    let first = std::process::id() as usize * 16 % ports.len();
    let reserve = |port: u16| {
        let lock = File::create(folder.join(port.to_string())).ok()?;
        lock.try_lock().ok()?;
        let address = SocketAddr::from(([127, 0, 0, 1], port));
        TcpListener::bind(address)
            .and(UdpSocket::bind(address))
            .ok()?;
        std::mem::forget(lock);
        Some(address)
    };
    let found = ports.clone().skip(first).chain(ports).find_map(reserve);
    found.unwrap_or_else(|| panic!("no port is free, or {} is not writable", folder.display()))
}

/// Runs the current test again as root in a network namespace that has only loopback.
///
/// Returns `true` inside the namespace. Outside, it returns `false` once the inner run has passed or
/// a skip has been recorded, and the test should then return.
///
/// # Panics
/// If the inner run fails.
#[must_use]
pub fn enter_network() -> bool {
    enter(|_| {})
}

/// Like [`enter_network`], and lets `prepare` change the command. Mounts are private too.
fn enter(prepare: impl FnOnce(&mut Command)) -> bool {
    if env::var_os(INSIDE).is_some() {
        return true;
    }
    if skip_in_basic_run() {
        return false;
    }

    let unshare = || {
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--net", "--mount", "sh", "-c"]);
        command.arg(r#"ip link set lo up && exec "$0" "$@""#);
        command
    };
    if !succeeds(unshare().arg("true")) {
        skip("needs network namespaces, unshare and ip");
        return false;
    }

    let thread = std::thread::current();
    let test = thread.name().expect("a test's thread has the test's name");
    let mut command = unshare();
    prepare(&mut command);
    let output = command
        .arg(env::current_exe().expect("the test has a path"))
        .args(["--exact", test, "--include-ignored", "--nocapture"])
        .env(INSIDE, "1")
        .stderr(io::stderr())
        .output()
        .expect("unshare starts");

    // A name that matches no test would also exit with 0.
    let report = String::from_utf8_lossy(&output.stdout);
    assert!(report.contains(" 1 passed;"), "{test}: {report}");
    false
}
