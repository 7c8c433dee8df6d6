//! A log server without TLS listens only on loopback, unless `--insecure` is set.

use std::process::Command;

use tempfile::TempDir;
use testkit::{Process, wait_until};

use super::{assert_contains, program};

const OPEN: &str = "serve --listen 0.0.0.0:7440 --join 127.0.0.1:7440";

/// Starts the server `command`, and waits until a client with these flags can write.
fn assert_serves(folder: &TempDir, command: &mut Command, flags: &[&str]) {
    let _server = Process::spawn(command.current_dir(folder));
    let mut add = program();
    add.args(["add", "--group", "orders", "one"]).args(flags);
    add.current_dir(folder);
    wait_until("the server accepts a write", || {
        add.output().expect("the program").status.success()
    });
}

#[test]
fn a_server_refuses_the_network_and_shows_the_commands_for_tls() {
    if !testkit::enter_network() {
        return;
    }
    let folder = TempDir::new().expect("a folder");
    let refusal = |line: &str| {
        let output = program()
            .args(line.split(' '))
            .current_dir(&folder)
            .output();
        let output = output.expect("the program");
        assert_eq!(output.status.code(), Some(2), "{output:?}");
        String::from_utf8(output.stderr).expect("text")
    };
    let of_member =
        refusal("run -g orders --registry log://127.0.0.1:7440 --serve [::]:7440 -- true");
    assert_contains(&of_member, "--insecure");

    let error = refusal(OPEN);
    let openssl = error
        .lines()
        .find(|line| line.contains("openssl"))
        .expect("a command");
    testkit::run(
        Command::new("sh")
            .args(["-c", openssl])
            .current_dir(&folder),
    );
    let flags = Vec::from_iter(error.split('`').nth(1).expect("flags").split(' '));
    assert_serves(
        &folder,
        program().args(OPEN.split(' ')).args(&flags),
        &flags,
    );
}

#[test]
fn the_flag_or_the_variable_opens_a_server() {
    if !testkit::enter_network() {
        return;
    }
    let folder = TempDir::new().expect("a folder");
    assert_serves(
        &folder,
        program().args(OPEN.split(' ')).arg("--insecure"),
        &[],
    );
    assert_serves(
        &folder,
        program()
            .args(OPEN.split(' '))
            .env("REBALANSER_INSECURE", "true"),
        &[],
    );
}
