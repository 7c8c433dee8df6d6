//! The manual's recipe that mails a report every month.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::process::Command;

use super::{boot_at, outage};
use crate::cluster::config;
use crate::support::assert_has;
use crate::support::node::Node;
use crate::support::process::run;
use crate::support::targets::Targets;

const GUIDE: &str = include_str!("../../../../../../docs/guides/uptime.md");

/// Accepts one message, and returns all that the client has sent.
fn receive(listener: &TcpListener) -> String {
    let (stream, _) = listener.accept().expect("a client");
    let reply = |text: &str| write!(&stream, "{text}\r\n").expect("the client reads");
    let (mut all, mut is_message) = (String::new(), false);
    reply("220 test");
    for line in BufReader::new(&stream).lines().map_while(Result::ok) {
        match (is_message, line.as_str()) {
            (false, "QUIT") => reply("221 bye"),
            (false, "DATA") => reply("354 go on"),
            (false, _) | (true, ".") => reply("250 ok"),
            (true, _) => {}
        }
        is_message = line == "DATA" || is_message && line != ".";
        all += &format!("{line}\n");
    }
    all
}

#[test]
fn the_manuals_cron_job_mails_the_previous_month() {
    let Some(faketime) = testkit::program("ROUNDSMAN_TEST_FAKETIME", "faketime") else {
        return;
    };
    let targets = Targets::start();
    let mut node = Node::prepare(&[], &[], &config(&targets, 1));
    boot_at(&mut node, &faketime, "2025-10-15 12:00:00");
    outage(&targets, &node, 100);
    node.stop();
    boot_at(&mut node, &faketime, "2025-11-02 08:00:00");

    let (_, recipe) = GUIDE
        .split_once("### Mailing a report")
        .expect("the recipe");
    let blocks = Vec::from_iter(
        recipe
            .split("```")
            .filter_map(|it| it.strip_prefix("console\n")),
    );
    let (path, job) = blocks[1].split_once('\n').expect("two lines");
    assert!(!job.contains('%'), "cron would cut the line there");
    let (_, command) = job.trim().split_once(" root ").expect("a command");
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let server = listener.local_addr().expect("an address").to_string();
    assert_has(blocks[0], &["smtp://localhost:25 "]);
    let script = node.write(command, blocks[0].replace("localhost:25", &server));
    fs::set_permissions(script, fs::Permissions::from_mode(0o755)).expect("a script");
    symlink(testkit::roundsman!(), node.path("roundsman")).expect("a link");
    let path = path.strip_prefix("PATH=").expect("a path");
    let mut cron = Command::new("/bin/sh");
    cron.args(["-c", command])
        .env_clear()
        .env("PATH", path.replace("/usr/local/bin", &node.path("")))
        .env("ROUNDSMAN_API", node.url(""));

    let mail = std::thread::spawn(move || receive(&listener));
    assert_eq!(run(&mut cron).success(), "");
    let parts = [
        "RCPT TO:<management@example.org>",
        "Subject: Uptime report, October 2025",
        "1 of 1 target missed the objective of 99.9 %",
        "filename=\"uptime.csv\"",
    ];
    // The encoding breaks long lines.
    let mail = mail.join().expect("a message").replace("=\n", "");
    assert_has(&mail, &parts);
    node.stop();
    let failed = run(&mut cron);
    assert!(
        failed.code != 0 && !failed.err.contains("curl"),
        "{failed:?}"
    );
}
