//! The units, the configuration and the container use only flags and variables that the program has.
//!
//! These tests are in this executable because, like it, they need files from outside the crate.

use std::path::Path;

use crate::process::program;

fn read(file: &str) -> String {
    let packaging = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../packaging/rebalanser");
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
    let output = program().args(&flags).arg("--help").output();
    let output = output.expect("the program starts");
    assert!(output.status.success(), "{flags:?}: {output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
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

#[test]
fn the_container_command_matches_the_program() {
    let recipe = read("container/Containerfile");
    let command = recipe.lines().find_map(|line| line.strip_prefix("CMD "));
    let command: Vec<String> = serde_json::from_str(command.unwrap()).unwrap();
    parse(command.iter().map(String::as_str));
}
