//! The list of the basic tests.
//!
//! A basic test takes at most a few CPU seconds without optimization, and passes on a busy machine.
//! A test that needs another program requires no exception here, because `testkit` skips it.

use anyhow::{Result, ensure};

use super::executable::Executable;
use super::targets::Target;

/// Some tests of an executable, by parts of their names.
#[derive(Clone, Copy, Debug)]
enum Tests {
    All,
    Only(&'static [&'static str]),
    Except(&'static [&'static str]),
}

/// The executables that have basic tests. Those that wait longest start first.
const BASIC: &[(&str, Tests)] = &[
    ("roundsman::node", Tests::Only(&["main_job::"])),
    (
        "rebalanser-cli::program",
        Tests::Only(&["resources_move_after_a_crash", "operators_can_add"]),
    ),
    (
        "roundsman-sim::scenarios",
        Tests::Only(&["mixed_scenarios_have_no", "standalone_scenarios_have_no"]),
    ),
    (
        "roundsman-sim-protocols::scenarios",
        Tests::Only(&["every_invariant_holds"]),
    ),
    (
        "rebalanser::group",
        Tests::Except(&[
            "blocked::",
            "a_hanging_handler",
            "work_that_hangs",
            "only_after_ten_seconds",
        ]),
    ),
    ("roundsman::commands", Tests::Except(&["simulate::"])),
    (
        "roundsman-web::web",
        Tests::Except(&[
            "passwords::slowing::",
            "random::",
            "sockets::",
            "the_log_is_bounded",
        ]),
    ),
    (
        "rebalanser",
        Tests::Except(&["tests::timing::", "stability::", "fails_on_every_member"]),
    ),
    ("rebalanser-cli::bin/rebalanser", Tests::All),
    ("rebalanser-registry", Tests::All),
    ("roundsman::bin/roundsman", Tests::All),
    ("roundsman-agent", Tests::All),
    ("roundsman-base", Tests::All),
    (
        "roundsman-config",
        Tests::Except(&["hostile::", "startup::", "twenty_thousand"]),
    ),
    ("roundsman-config-reader", Tests::All),
    ("roundsman-discovery", Tests::All),
    (
        "roundsman-health",
        Tests::Except(&[
            "cluster_tests::",
            "a_full_journal",
            "after_six_hours",
            "times_a_day",
        ]),
    ),
    ("roundsman-history", Tests::Except(&["ledger::tests::"])),
    (
        "roundsman-import",
        Tests::Except(&["sharing_defaults", "each_sink_and_window", "reference::"]),
    ),
    ("roundsman-membership", Tests::Except(&["cluster_tests::"])),
    ("roundsman-membership::transcripts", Tests::All),
    ("roundsman-model", Tests::All),
    ("roundsman-net", Tests::All),
    ("roundsman-notify", Tests::All),
    ("roundsman-ownership", Tests::All),
    (
        "roundsman-probes",
        Tests::Except(&[
            // These need IPv6.
            "a_relative_redirect_stays",
            "the_other_family_is_tried",
            // These have deadlines that a busy machine can miss.
            "capacity::",
            "silent::",
            "a_loop_that_stood_still",
            "a_reset_does_not_end",
            "a_short_timeout_does_not_fail",
            "a_stream_is_not_awaited",
            "an_early_response",
            "share_a_failure_and_a_timeout",
        ]),
    ),
    ("roundsman-service", Tests::All),
    (
        "roundsman-store",
        Tests::Except(&[
            "reset::",
            "transfer::",
            "replicas_converge",
            "syncing_replicas",
            "independent_crdt",
        ]),
    ),
    ("roundsman-transport", Tests::All),
    ("roundsman-web", Tests::All),
];

/// Returns those of `targets` that have basic tests, in the order in which they should start.
pub(super) fn targets(targets: &[Target]) -> Vec<Target> {
    BASIC
        .iter()
        .filter_map(|(id, _)| targets.iter().find(|target| target.id() == *id))
        .cloned()
        .collect()
}

/// Returns the names of an executable's basic tests.
pub(super) fn tests(executable: &Executable) -> Result<Vec<String>> {
    match BASIC.iter().find(|(id, _)| *id == executable.target.id()) {
        Some((id, tests)) => tests.select(id, executable.tests()?),
        None => Ok(Vec::new()),
    }
}

impl Tests {
    /// Fails if a part matches no name, so that renaming a test cannot change the list unnoticed.
    fn select(self, id: &str, mut names: Vec<String>) -> Result<Vec<String>> {
        let (parts, keeps_matches) = match self {
            Self::All => return Ok(names),
            Self::Only(parts) => (parts, true),
            Self::Except(parts) => (parts, false),
        };
        for part in parts {
            ensure!(
                names.iter().any(|name| name.contains(part)),
                "no test of {id} has '{part}' in its name; update {}",
                file!()
            );
        }
        names.retain(|name| parts.iter().any(|part| name.contains(part)) == keeps_matches);
        Ok(names)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test::targets::Workspace;

    #[test]
    fn every_listed_executable_exists() {
        let workspace = Workspace::load().unwrap();
        let found = Vec::from_iter(targets(workspace.targets()).iter().map(Target::id));
        let listed = Vec::from_iter(BASIC.iter().map(|(id, _)| *id));
        assert_eq!(found, listed);
    }

    #[test]
    fn an_entry_selects_by_name_and_must_match_a_test() {
        let select = |tests: Tests| tests.select("web", vec!["a::one".into(), "b::two".into()]);
        assert_eq!(select(Tests::Only(&["a::"])).unwrap(), ["a::one"]);
        assert_eq!(select(Tests::Except(&["a::"])).unwrap(), ["b::two"]);
        let error = select(Tests::Only(&["a::", "three"])).unwrap_err();
        assert!(error.to_string().contains("'three'"), "{error}");
    }
}
