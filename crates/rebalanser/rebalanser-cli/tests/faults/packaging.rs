//! The units, the configuration and the container use only flags and variables that the program has.
//!
//! These tests are in this executable because, like it, they need files from outside the crate.

use std::path::Path;
use std::process::Command;

use testkit::{Process, wait_until};

fn program() -> Command {
    testkit::command(testkit::rebalanser!())
}

fn read(file: &str) -> String {
    let packaging = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../packaging/rebalanser");
    std::fs::read_to_string(packaging.join(file)).expect(file)
}

/// The values of `key` in a unit or an environment file, including commented examples.
fn values(text: &str, key: &str) -> Vec<String> {
    let value = |line: &str| {
        let line = line.trim_start_matches('#');
        let value = line.strip_prefix(key)?.strip_prefix('=')?;
        Some(value.trim_matches('"').to_owned())
    };
    let values: Vec<String> = text.lines().filter_map(value).collect();
    assert!(!values.is_empty(), "{key} is missing");
    values
}

/// Parses the arguments without running anything, and returns the subcommand's help.
fn parse<'a>(arguments: impl Iterator<Item = &'a str>) -> String {
    let flags: Vec<&str> = arguments.take_while(|word| *word != "--").collect();
    testkit::run(program().args(&flags).arg("--help"))
}

#[test]
fn the_units_and_their_configuration_match_the_program() {
    for (unit, config, variable) in [
        ("rebalanser-log.service", "log.env", "SERVER_OPTIONS"),
        ("rebalanser@.service", "group.env.example", "MEMBER_OPTIONS"),
    ] {
        let text = read(unit) + &read(config);
        let start = values(&text, "ExecStart").concat();
        assert!(start.contains(variable), "{unit} ignores {variable}");
        for options in values(&text, variable) {
            let line = start.replace(&format!("${variable}"), &options);
            let help = parse(
                line.strip_prefix("/usr/bin/rebalanser ")
                    .unwrap()
                    .split(' '),
            );
            let words = text.split(|c: char| !c.is_ascii_uppercase() && c != '_');
            for name in words.filter(|word| word.starts_with("REBALANSER_")) {
                assert!(help.contains(&format!("env: {name}")), "{unit}: {name}");
            }
        }
    }
}

/// Fails for a wildcard listen address without `--join`, which parses but does not start.
#[test]
fn the_default_commands_of_the_container_and_the_unit_serve_a_log() {
    if !testkit::enter_network() {
        return;
    }
    let recipe = read("container/Containerfile");
    let container = recipe.lines().find_map(|line| line.strip_prefix("CMD "));
    let container: Vec<String> = serde_json::from_str(container.unwrap()).unwrap();
    let options = &values(&read("log.env"), "SERVER_OPTIONS")[0];
    let unit = values(&read("rebalanser-log.service"), "ExecStart").concat();
    let unit = unit.replace("$SERVER_OPTIONS", options);
    let unit = unit.split(' ').skip(1).map(str::to_owned).collect();
    for arguments in [container, unit] {
        let folder = tempfile::tempdir().unwrap();
        // This makes the data directory relative.
        let arguments = arguments.iter().map(|word| word.trim_start_matches('/'));
        let mut server = program();
        server.args(arguments).env("REBALANSER_INSECURE", "true");
        let mut server = Process::spawn(server.current_dir(&folder));
        let mut add = program();
        add.args(["add", "--group", "orders", "one"]);
        wait_until("the server accepts a write", || {
            assert_eq!(server.0.try_wait().unwrap(), None, "the server exited");
            add.output().unwrap().status.success()
        });
    }
}
