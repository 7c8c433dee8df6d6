//! The list of known failures, and the recognition of their violations in other scenarios.
//!
//! A known failure is a minimized scenario that triggers a known bug. It explains a violation in another
//! scenario if the invariant is the same, and all its features and steps also occur in that scenario. The
//! invariants therefore need no exemptions for known bugs. Removing an entry from the list makes the
//! generated tests fail for that bug again.

use base::Duration;

use crate::environment::{Effect, Environment};
use crate::scenario::{Action, Node, Scenario, Step, Subject, Target, parse_all};
use crate::{Invariant, Run, Violation};

/// The time after the end of a scenario step during which the step can be the cause of a violation.
const AFTERMATH: Duration = Duration::from_secs(150);

/// A minimized scenario in which the product violates invariants.
#[derive(Clone, Debug)]
pub struct KnownFailure {
    /// The invariants that the scenario violates. The scenario's name lists them before its first slash.
    pub invariants: Vec<Invariant>,
    /// The scenario.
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

/// The violations of a run that no known failure explains.
pub fn unexplained<'a>(
    known: &'a [KnownFailure],
    run: &'a Run,
) -> impl Iterator<Item = &'a Violation> {
    let is_new = |violation: &&Violation| !known.iter().any(|it| it.explains(&run.env, violation));
    run.violations.iter().filter(is_new)
}

/// Whether the action `have` can stand in for `want`, because it has at least the same effect. For example,
/// `Wipe` also kills the node.
fn includes(have: Action, want: Action) -> bool {
    use Action::{Ahead, Behind, Blackout, Congest, Cut, Drop, Error, Hang, Kill, Offline};
    use Action::{Partition, Refuse, Restore, SinkDown, SinkHang, Stall, Stop, Throttle, Wipe};
    let others: &[Action] = match want {
        Kill => &[Stop, Wipe, Restore, Blackout],
        Wipe => &[Restore],
        Partition => &[Offline, Congest, Cut, Stall],
        Offline => &[Congest],
        Drop => &[Blackout, Offline, Congest],
        Refuse => &[Drop, Hang, Error, Blackout, Offline, Congest],
        SinkDown => &[SinkHang, Throttle, Blackout, Offline, Congest],
        Ahead => &[Behind],
        Behind => &[Ahead],
        _ => &[],
    };
    have == want || others.contains(&have)
}

impl KnownFailure {
    /// Whether this failure can be the cause of a violation in another scenario.
    #[must_use]
    pub fn explains(&self, env: &Environment, violation: &Violation) -> bool {
        let features: [fn(&Target) -> bool; 6] = [
            |it| it.each.is_some(),
            Target::is_restricted,
            Target::is_job,
            |it| it.by_name,
            |it| !it.depends_on.is_empty(),
            |it| it.count >= 100,
        ];
        let has = |scenario: &Scenario, feature| scenario.targets.iter().any(feature);
        let (own, other) = (&self.scenario, &env.scenario);
        let conditions: [fn(&Scenario) -> bool; 5] = [
            |it| it.targets.iter().map(|it| it.count.max(1)).sum::<u32>() >= 10,
            |it| it.nodes.iter().any(|it| !it.alias_of.is_empty()),
            |it| it.sites.iter().any(|it| it.loss > 0),
            |it| it.sites.iter().any(|it| it.kbits > 0),
            |it| {
                it.nodes
                    .iter()
                    .any(|it| it.slowness > 1 || it.disk > Node::default().disk)
            },
        ];
        let is_same_kind = |it| {
            own.targets
                .iter()
                .any(|own| own.is_job() == env.original(it).is_job())
        };
        self.invariants.contains(&violation.invariant)
            && conditions.iter().all(|has| !has(own) || has(other))
            && features.iter().all(|feature| !has(own, feature) || has(other, feature))
            // A known bug with jobs cannot explain a violation about a probed target, or the reverse.
            && (own.targets.is_empty() || violation.target.is_none_or(is_same_kind))
            // A known failure without steps happens at startup, so it explains only early violations.
            && (!own.steps.is_empty() || violation.at.since(base::Time::ZERO) <= own.end + AFTERMATH)
            && (own.nodes.iter().map(|it| it.count.max(1)).sum::<u32>() == 1 || env.nodes.len() > 1)
            && own.steps.iter().all(|step| env.effects.iter().any(|it| is_counterpart(it, step, env, violation)))
    }
}

fn is_counterpart(effect: &Effect, step: &Step, env: &Environment, violation: &Violation) -> bool {
    let is_about_target = effect.step.action.subject() == Subject::Target;
    // A step explains a violation only within `AFTERMATH`, unless the violation is at the end of the run.
    // Uptime and history are read only at the end, long after the step that made them wrong.
    let is_recent = violation.at <= effect.until + AFTERMATH || violation.at == env.end();
    includes(effect.step.action, step.action)
        && effect.from <= violation.at
        && is_recent
        && (!is_about_target || violation.target.is_none_or(|it| effect.on.contains(&it)))
}
