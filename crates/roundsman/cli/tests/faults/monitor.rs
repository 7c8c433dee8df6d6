//! Polls every node throughout a run to detect healthy targets that are reported as down.
//!
//! Each node has its own thread, so a stalled node does not delay the polling of the others.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use testkit::Background;

use crate::fleet::{Fleet, always_fails};
use crate::support::client::Client;

const EVERY: Duration = Duration::from_millis(300);

/// Targets that were made to fail during the run.
pub(crate) type FailedTargets = Arc<Mutex<BTreeSet<usize>>>;

/// A node's false alarms and its number of polls.
type Polls = (Vec<String>, u64);

pub(crate) struct Monitor {
    has_results: Arc<AtomicBool>,
    threads: Vec<Background<Polls>>,
}

impl Monitor {
    pub(crate) fn observe(fleet: &Fleet, failed: &FailedTargets) -> Self {
        let (has_results, zero) = (Arc::default(), Instant::now());
        let poll = |client: Client| {
            let (failed, has_results) = (Arc::clone(failed), Arc::clone(&has_results));
            Background::repeat(EVERY, move |state: &Mutex<Polls>| {
                if client.is_ready.load(Relaxed)
                    && let Some(found) = false_alarms(&client, &failed, &has_results)
                {
                    let (alarms, polls) = &mut *state.lock().expect("no panic");
                    *polls += 1;
                    let at = zero.elapsed().as_secs_f64();
                    alarms.extend(found.iter().map(|it| format!("at {at:.1} s {it}")));
                }
            })
        };
        let threads = fleet.nodes.iter().map(|it| poll(it.client.clone()));
        Self {
            threads: threads.collect(),
            has_results,
        }
    }

    /// Sets whether every node must have recent results. One that was disconnected, suspended or
    /// restarted has none at first, and rightly shows targets as unchecked.
    pub(crate) fn require_results(&self, is_required: bool) {
        self.has_results.store(is_required, Relaxed);
    }

    /// Stops polling, and returns every false alarm and the number of polls.
    pub(crate) fn end(self) -> Polls {
        let results = self.threads.into_iter().map(Background::end);
        let (alarms, polls): (Vec<_>, Vec<_>) = results.unzip();
        (alarms.concat(), polls.iter().sum())
    }
}

/// The healthy targets from the config file that a node reports as down or unknown. `None` if the
/// node does not respond.
fn false_alarms(
    client: &Client,
    failed: &FailedTargets,
    has_results: &AtomicBool,
) -> Option<Vec<String>> {
    let mut found = Vec::new();
    for state in ["down", "unknown"] {
        for target in client.try_targets(&format!("&state={state}"))? {
            let name = target["name"].as_str().expect("a name");
            let number = name.strip_prefix('t').and_then(|n| n.parse().ok());
            // A target that has never been checked is not a false alarm.
            let is_new = state == "unknown" && target["transition"] == 0;
            // A result may have arrived while the node built its response.
            let is_allowed = target["state"] == "up"
                || is_new
                || target["reason"] == "unchecked" && !has_results.load(Relaxed);
            let may_fail =
                |nth| always_fails(nth) || failed.lock().expect("no panic").contains(&nth);
            if number.is_some_and(|nth: usize| !may_fail(nth)) && !is_allowed {
                let (reason, votes) = (&target["reason"], &target["votes"]);
                found.push(format!(
                    "{} reports {name} as {state}: {reason} {votes}",
                    client.name
                ));
            }
        }
    }
    Some(found)
}
