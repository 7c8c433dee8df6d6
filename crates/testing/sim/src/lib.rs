//! Runs whole nodes in a simulated world, and checks invariants on what users can observe.
//!
//! | Module | Job |
//! |---|---|
//! | [`scenario`] | A deployment and what happens to it, as data and as text |
//! | [`generators`] | Draw scenarios from seeds |
//! | [`Cluster`] | Runs a scenario, and writes a [`Record`] of what was observable |
//! | [`checkers`] | Find violations of the [`Invariant`]s in a record |
//! | [`known`], [`minimize`] | Recognize known failures; reduce a failing scenario |
//! | [`forecast`] | The scenario and the measurements of `roundsman simulate` |
//!
//! A run is a pure function of its scenario. Start reading at [`run`].

pub mod checkers;
mod cluster;
mod environment;
pub mod forecast;
pub mod generators;
pub mod known;
mod minimize;
mod record;
pub mod scenario;
mod spans;

pub use checkers::{Harm, Invariant, Violation};
pub use cluster::{Cluster, Defect, EdgeDefect, definition};
pub use environment::{Effect, Environment, Path, Server};
pub use minimize::minimize;
pub use record::*;
pub use scenario::Scenario;
pub use spans::{NEVER, Series, Spans};

#[derive(Debug)]
pub struct Run {
    /// The scenario.
    pub env: Environment,
    pub record: Record,
    /// The violated invariants, earliest first.
    pub violations: Vec<Violation>,
}

/// Runs a scenario with an optional planted bug, and checks every invariant.
#[must_use]
pub fn run(scenario: &Scenario, defect: Option<Defect>) -> Run {
    let observe = |it: &Scenario| {
        (
            Environment::new(it),
            Cluster::new(it).with_defect(defect).run(),
        )
    };
    let (env, record) = observe(scenario);
    let mut violations = checkers::check(&env, &record);
    if let Some((other_env, other)) = checkers::without_unrelated(scenario).as_ref().map(observe) {
        violations.extend(checkers::check_independence(
            (&env, &record),
            (&other_env, &other),
        ));
        violations.sort_by_key(|it| it.at);
    }
    Run {
        env,
        record,
        violations,
    }
}
