//! The list of known failures: scenarios in which the product violates an invariant.
//!
//! An entry explains only the invariants that it names, and only in exactly its own scenario, so it cannot
//! hide another bug. It holds the scenario's full text, and therefore outlives a change of the generators.

use std::collections::BTreeSet;

use serde_json::json;

use crate::scenario::{Scenario, Step, Subject, parse_all};
use crate::{Defect, Harm, Invariant, Run, Violation};

/// A serious failure that needs fewer independent faults must be fixed.
const FAULTS_MIN: usize = 3;

/// A scenario in which the product violates invariants. Its name is `INVARIANT,INVARIANT/SUMMARY`.
#[derive(Clone, Debug)]
pub struct KnownFailure {
    pub invariants: Vec<Invariant>,
    pub scenario: Scenario,
}

/// Parses a list of known failures.
///
/// # Panics
/// If the list is malformed.
#[must_use]
pub fn parse(text: &str) -> Vec<KnownFailure> {
    let entry = |scenario: Scenario| {
        let (names, _) = scenario
            .name
            .split_once('/')
            .expect("a name such as INVARIANT/SUMMARY");
        let invariant = |name: &str| serde_json::from_value(name.into()).expect("an invariant");
        let invariants = names.split(',').map(invariant).collect();
        KnownFailure {
            invariants,
            scenario,
        }
    };
    let scenarios = parse_all(text).unwrap_or_else(|error| panic!("{error}"));
    scenarios.into_iter().map(entry).collect()
}

/// Formats a scenario as an entry of the list, with the first violation of each invariant as a comment.
pub fn entry<'a>(
    scenario: &Scenario,
    violations: impl IntoIterator<Item = &'a Violation>,
) -> String {
    let mut names = Vec::new();
    let mut lines = Vec::new();
    for violation in violations {
        let name = json!(violation.invariant);
        let name = name.as_str().unwrap_or_default().to_owned();
        if !names.contains(&name) {
            names.push(name);
            lines.push(format!("# {violation}"));
        }
    }
    let summary = scenario.name.rsplit('/').next().unwrap_or_default();
    let named = Scenario {
        name: format!("{}/{summary}", names.join(",")),
        ..scenario.clone()
    };
    format!("\n{}\n{named}", lines.join("\n"))
}

/// The violations of a run that no known failure explains.
pub fn unexplained<'a>(
    known: &'a [KnownFailure],
    run: &'a Run,
) -> impl Iterator<Item = &'a Violation> {
    let listed = known.iter().filter(|it| it.is_about(&run.env.scenario));
    let listed: BTreeSet<Invariant> = listed.flat_map(|it| it.invariants.clone()).collect();
    let violations = run.violations.iter();
    violations.filter(move |it| !listed.contains(&it.invariant))
}

impl KnownFailure {
    /// Whether the scenarios are equal, apart from their names.
    fn is_about(&self, scenario: &Scenario) -> bool {
        let renamed = Scenario {
            name: scenario.name.clone(),
            ..self.scenario.clone()
        };
        renamed == *scenario
    }

    /// Runs the scenario with an optional planted bug, and returns the reason why it must not be listed, if
    /// there is one.
    #[must_use]
    pub fn objection(&self, defect: Option<Defect>) -> Option<String> {
        self.invariants.iter().find_map(|&invariant| {
            let mut fails = |steps: &[Step]| {
                let scenario = Scenario {
                    steps: steps.to_vec(),
                    ..self.scenario.clone()
                };
                let violations = crate::run(&scenario, defect).violations;
                violations.iter().any(|it| it.invariant == invariant)
            };

            if !fails(&self.scenario.steps) {
                return Some(format!(
                    "{invariant:?} holds now; move it to regressions.txt"
                ));
            }
            if invariant.harm() == Harm::Minor {
                return None;
            }

            // A generated scenario has faults that play no part in its failure.
            let faults = independent_faults(&world::cut_down(&self.scenario.steps, &mut fails));
            (faults < FAULTS_MIN).then(|| {
                format!(
                    "{invariant:?} is serious and needs {faults} independent faults, fewer than \
                     {FAULTS_MIN}; fix it"
                )
            })
        })
    }
}

/// Counts the faults of machines, networks and sinks. Those that begin together have one cause, as when a
/// laptop sleeps and loses its uplink.
fn independent_faults(steps: &[Step]) -> usize {
    let is_fault =
        |it: &&Step| it.action.is_infrastructure_fault() || it.action.subject() == Subject::Sink;
    BTreeSet::from_iter(steps.iter().filter(is_fault).map(|it| it.at)).len()
}
