//! The log's data directory and the backup that each release has written open whole.
//!
//! `stored/COMMIT/` has those files, and the status that the release gave last.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};
use tempfile::TempDir;
use testkit::{Process, run};

use super::{SLEEP, TestGroup};

/// The releases, oldest first, and whether they have backups.
const RELEASES: [(&str, bool); 6] = [
    ("bc4e453", false),
    ("f063056", false),
    ("ce347832", true),
    ("c1c009b0", true),
    ("242475f3", true),
    ("b0805461", true),
];
/// Tests run in their own network, where this port is free.
const ADDRESS: &str = "127.0.0.1:7440";

fn file(commit: &str, name: &str) -> PathBuf {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/program/stored");
    [folder, commit, name].iter().collect()
}

/// Serves the log in `folder`.
fn serve(program: &Path, folder: TempDir) -> TestGroup {
    let mut serve = testkit::command(program);
    serve.args(["serve", "--listen", ADDRESS, "--data", "data"]);
    serve
        .current_dir(&folder)
        .stderr(testkit::log(folder.path(), "serve"));
    let group = TestGroup {
        serve: Process::spawn(&mut serve),
        registry: format!("log://{ADDRESS}"),
        folder,
    };
    group.wait_until_succeeds(&["status"]);
    group
}

fn column(status: &Value, key: &str) -> Vec<Value> {
    let resources = status["resources"].as_array().expect("resources");
    Vec::from_iter(resources.iter().map(|it| it[key].clone()))
}

/// Asserts that the group has the recorded resources and settings, and issues larger tokens.
fn assert_whole(group: &TestGroup, commit: &str) {
    let Some(faketime) = testkit::program("ROUNDSMAN_TEST_FAKETIME", "faketime") else {
        return;
    };
    let known = fs::read(file(commit, "status.json")).expect("a recording");
    let known: Value = serde_json::from_slice(&known).expect("JSON");
    let _members = ["ann", "drained"].map(|name| {
        let mut member = group.command(&["run", "--name", name, "--ttl", "4s"]);
        // Tokens follow the clock, which would hide the loss of the stored ones.
        testkit::set_clock(&mut member, &faketime, "2020-01-01 00:00:00");
        group.spawn(name, member.arg("--").args(SLEEP))
    });
    group.wait_for_members(2);
    group.wait("ann has all", || group.holds(&["ann"]) == [3]);

    let status = group.status();
    for key in ["name", "weight"] {
        assert_eq!(column(&status, key), column(&known, key), "{commit}");
    }
    let tokens = |status| {
        column(status, "token")
            .into_iter()
            .map(|it| it.as_u64().expect("a token"))
    };
    assert!(tokens(&status).min() > tokens(&known).max(), "{commit}");
    assert_eq!(
        [&status["paused"], &status["members"][1]["state"]],
        [&json!(true), &json!("drained")],
        "{commit}"
    );
}

#[test]
fn the_data_directory_of_each_release_opens() {
    if !testkit::enter_network() {
        return;
    }
    for (commit, _) in RELEASES {
        let folder = TempDir::new().expect("a folder");
        let mut tar = Command::new("tar");
        tar.args(["--extract", "--no-same-owner", "--file"])
            .arg(file(commit, "data.tar.gz"));
        run(tar.current_dir(&folder));
        assert_whole(&serve(Path::new(testkit::rebalanser!()), folder), commit);
    }
}

#[test]
fn the_backup_of_each_release_is_restored() {
    for (commit, _) in RELEASES.into_iter().filter(|(_, has_backup)| *has_backup) {
        let group = TestGroup::unopened();
        group.succeeds(&[
            "restore",
            file(commit, "groups.json").to_str().expect("UTF-8"),
        ]);
        assert_whole(&group, commit);
    }
}

/// Records the release whose commit is in `ROUNDSMAN_RECORD`. Never record one again, because its files are evidence.
#[test]
#[ignore = "builds the released program"]
fn a_release_writes_its_data() {
    let wanted = std::env::var("ROUNDSMAN_RECORD").unwrap_or_default();
    let Some((commit, has_backup)) = RELEASES.into_iter().find(|(commit, _)| *commit == wanted)
    else {
        return;
    };
    let program = testkit::released(
        env!("CARGO_TARGET_TMPDIR"),
        commit,
        "rebalanser-cli",
        "rebalanser",
    );
    if !testkit::enter_network() {
        return;
    }

    let mut group = serve(&program, TempDir::new().expect("a folder"));
    let old = |line: &str| {
        let mut command = testkit::command(&program);
        command
            .args(line.split(' '))
            .env("REBALANSER_GROUP", "orders");
        command.env("REBALANSER_REGISTRY", format!("log://{ADDRESS}"));
        command
    };
    run(&mut old("add q1 läden/2"));
    run(&mut old("add --weight 3 heavy"));
    let mut members = ["ann", "drained"].map(|name| {
        group.spawn(
            name,
            &mut old(&format!("run --name {name} --ttl 4s -- sleep 300")),
        )
    });
    group.wait_for_members(2);
    run(&mut old("drain drained"));
    group.wait("ann has all", || group.holds(&["ann"]) == [3]);
    run(&mut old("pause"));

    fs::create_dir_all(file(commit, "")).expect("a folder");
    fs::write(file(commit, "status.json"), run(&mut old("status --json"))).expect("a file");
    if has_backup {
        run(old("backup").arg(file(commit, "groups.json")));
    }
    assert!(members.iter_mut().all(Process::terminate) && group.serve.terminate());
    let mut tar = Command::new("tar");
    tar.args(["--create", "--gzip", "--owner=0", "--group=0", "--file"]);
    run(tar
        .arg(file(commit, "data.tar.gz"))
        .arg("data")
        .current_dir(&group.folder));
}
