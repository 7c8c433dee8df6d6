//! Checks the packaged files against the program.

mod support;

use std::path::PathBuf;

use support::node::Node;
use support::process::roundsman;
use testkit::fixtures::TempFile;

fn packaging(name: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
        .join("../../../packaging")
        .join(name)
}

/// The unmodified default config must start a node.
#[test]
fn the_configs_of_package_and_container_work_as_they_are() {
    let token = TempFile::new("secret\n");
    for name in ["roundsman.yaml", "container/roundsman.yaml"] {
        let text = std::fs::read_to_string(packaging(name)).expect("a config");
        let config = TempFile::new(text.replace("/etc/roundsman/token", token.path()));
        let valid = roundsman(&["validate", config.path()]);
        assert!(valid.code == 0, "{name}: {valid:?}");
    }
}

/// Fails if a packaged file uses an argument that the program no longer accepts.
#[test]
fn the_commands_of_unit_and_container_have_valid_arguments() {
    let unit = std::fs::read_to_string(packaging("roundsman.service")).expect("the unit");
    let runs = unit
        .lines()
        .filter_map(|line| line.split_once("=/usr/bin/roundsman "));
    let mut runs: Vec<Vec<String>> = runs
        .map(|(_, rest)| rest.split(' ').map(str::to_owned).collect())
        .collect();
    let containerfile = packaging("container/Containerfile");
    let containerfile = std::fs::read_to_string(containerfile).expect("the recipe");
    let last = containerfile
        .lines()
        .find_map(|line| line.strip_prefix("CMD "));
    runs.push(serde_json::from_str(last.expect("a command")).expect("a list"));
    assert_eq!(
        runs.len(),
        3,
        "run and validate of the unit, run of the container"
    );
    for mut arguments in runs {
        arguments.push("--help".to_owned());
        let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
        let exit = roundsman(&arguments);
        assert!(exit.code == 0, "{arguments:?}: {exit:?}");
    }
}

/// Each start uses up an origin, and the alerting guarantee allows 20 s for a restart with its boot.
#[test]
fn the_unit_restarts_slowly_and_never_gives_up() {
    let unit = std::fs::read_to_string(packaging("roundsman.service")).expect("the unit");
    let (general, service) = unit.split_once("[Service]").expect("two sections");
    assert!(
        general
            .lines()
            .any(|line| line == "StartLimitIntervalSec=0")
    );

    let delay = service
        .lines()
        .find_map(|line| line.strip_prefix("RestartSec="));
    let seconds: u32 = delay.expect("a delay").parse().expect("seconds");
    assert!((10..=15).contains(&seconds), "{seconds}");
}

/// Compose passes an unset variable as empty text, which must leave reads closed.
#[test]
fn the_compose_files_pass_on_roundsman_read_and_leave_reads_closed() {
    for name in ["../compose.yaml", "compose/compose.yaml"] {
        let text = std::fs::read_to_string(packaging(name)).expect("a Compose file");
        assert!(
            text.contains("ROUNDSMAN_READ: ${ROUNDSMAN_READ:-}"),
            "{name}"
        );
    }
    for (variable, status) in [("ROUNDSMAN_READ=", 401), ("ROUNDSMAN_READ=open", 200)] {
        let node = Node::start_under(&["env", variable], "");
        assert_eq!(node.status("/v1/summary"), Some(status), "{variable}");
    }
}
