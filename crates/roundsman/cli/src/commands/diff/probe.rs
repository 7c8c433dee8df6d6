//! `diff --probe`: runs the new and changed checks once.
//!
//! They run in this process. On a node, they would let an API client send the node's secrets to any
//! address and run programs there.

use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;

use api::ConfigDiff;
use config::PartialConfig;
use health::{CheckResult, Definition};
use net::guard::Trust;
use probes::{Probe, Shared, prepare, probe_once};
use serde::Serialize;
use tokio::task::{JoinSet, LocalSet};

use crate::failure::Failure;
use crate::out;
use crate::table::{plain, prefixed, thousands};

/// The maximum number of checks in progress. It fits the usual limit of 1,024 file descriptors.
const CONCURRENCY: usize = 128;

/// The result of one new or changed target.
#[derive(Serialize)]
pub(super) struct Trial {
    target: String,
    /// The current state; `None` for a new target.
    state: Option<String>,
    /// `passed`, `failed`, `inconclusive` or `skipped`.
    result: &'static str,
    detail: String,
    /// Whether the result contradicts the current state. A new target is expected to pass.
    differs: bool,
}

impl Trial {
    pub(super) fn is_new_failure(&self) -> bool {
        self.differs && self.result == "failed"
    }
}

/// Runs the checks that `report` lists as affected.
pub(super) fn run(files: &[(String, String)], report: &ConfigDiff) -> Result<Vec<Trial>, Failure> {
    if !report.unknown_variables.is_empty() {
        let text = "cannot run the checks, because their settings contain stand-ins; give the new \
             variables defaults, as in ${NAME:-default}";
        return Err(Failure::Other(text.to_owned()));
    }

    // The node's values yield the same names and timeouts as in its report.
    let env = |name: &str| report.variables.get(name).cloned();
    let new = PartialConfig::parse(files, &env, &|_| false).map_err(Failure::Config)?;
    let changes = report.changes.iter();
    let states: HashMap<&str, Option<&str>> = changes
        .filter(|it| it.affects_check == Some(true))
        .filter_map(|it| Some((it.name.as_deref()?, it.state.as_deref())))
        .collect();

    let runtime = crate::commands::check::runtime()?;
    let mut trials = LocalSet::new().block_on(&runtime, async {
        let shared = Rc::new(Shared::new());
        let mut running = JoinSet::new();
        let mut done = Vec::new();

        for target in &new.config.targets {
            let Some(state) = states.get(&*target.name) else {
                continue;
            };
            if running.len() >= CONCURRENCY {
                let next = running.join_next().await;
                done.extend(next.map(|it| it.expect("a probe does not panic")));
            }
            let state = state.map(str::to_owned);
            running.spawn_local(trial(Arc::clone(target), state, Rc::clone(&shared)));
        }

        done.extend(running.join_all().await);
        done
    });

    trials.sort_by(|a: &Trial, b| a.target.cmp(&b.target));
    Ok(trials)
}

async fn trial(target: Arc<Definition>, state: Option<String>, shared: Rc<Shared>) -> Trial {
    let (result, detail) = check(&target, &shared).await;
    let differs = match result {
        "passed" => state.as_deref() == Some("down"),
        "failed" => state.as_deref() != Some("down"),
        _ => false,
    };
    Trial {
        target: target.name.to_string(),
        state,
        result,
        detail,
        differs,
    }
}

async fn check(target: &Definition, shared: &Shared) -> (&'static str, String) {
    let skipped = match Probe::of(target) {
        _ if target.paused => Some("the target is paused"),
        Probe::Push(_) => Some("a push target only receives heartbeats"),
        Probe::Exec(_) => Some("the program must run on a node; use `roundsman check` there"),
        _ if probes::needs_node(&target.probe) => {
            Some("only its node can check it; use `roundsman check` there")
        }
        _ => None,
    };
    if let Some(why) = skipped {
        return ("skipped", why.to_owned());
    }

    let prepared = match prepare(target, Trust::File, shared) {
        Ok(prepared) => prepared,
        Err(error) => return ("skipped", format!("on this machine, {error}")),
    };
    let outcome = probe_once(&prepared, shared, target.timeout).await;
    let detail = outcome
        .detail
        .map_or_else(String::new, |it| format!(" ({it})"));

    let zones = target.from.as_ref().map(|from| match from.named() {
        Some(zones) => format!("nodes check it from {}", zones.join(", ")),
        None => "nodes check it from every zone".to_owned(),
    });
    match (outcome.result, zones) {
        (CheckResult::Passed, zones) => ("passed", zones.unwrap_or_default()),
        (CheckResult::Failed(reason), None) => ("failed", reason.description() + &detail),
        // The target may be reachable only from its zones.
        (CheckResult::Failed(reason), Some(zones)) => {
            let reason = reason.description();
            (
                "inconclusive",
                format!("{reason}{detail} here, but {zones}"),
            )
        }
        (CheckResult::Inconclusive(inconclusive), _) => (
            "inconclusive",
            inconclusive.description().to_owned() + &detail,
        ),
    }
}

pub(super) fn print(trials: &[Trial]) {
    let host = config::host_name();
    let mut lines = vec![format!(
        "\nchecks from this machine ({host}), not from the cluster's nodes:"
    )];
    lines.extend(trials.iter().map(|trial| {
        let sign = if trial.differs { '!' } else { ' ' };
        let target = &trial.target;
        let result = trial.result;
        let state = trial.state.as_deref().unwrap_or("new");
        let detail = prefixed(": ", &trial.detail);
        plain(&format!("{sign} {target}: {state} -> {result}{detail}"))
    }));
    let count =
        |is: &dyn Fn(&Trial) -> bool| thousands(trials.iter().filter(|it| is(it)).count() as u64);
    let results = ["passed", "failed", "inconclusive", "skipped"];
    let counts = results.map(|result| format!("{} {result}", count(&|it| it.result == result)));
    let differing = count(&|it| it.differs);
    lines.push(format!(
        "checks: {}; {differing} would differ",
        counts.join(", ")
    ));
    out::print_line(lines.join("\n"));
}
