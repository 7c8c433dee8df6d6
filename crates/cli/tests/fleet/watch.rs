//! Polls every node throughout a run to detect healthy targets that are reported as down.
//!
//! Each node has its own thread, so a stalled node does not delay the polling of the others.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use crate::fleet::{Fleet, is_ill};
use crate::node::Door;

/// The polling interval.
const EVERY: Duration = Duration::from_millis(300);

/// Targets that were made to fail during the run.
pub(crate) type Fallen = Arc<Mutex<BTreeSet<usize>>>;

/// The watch over all nodes.
pub(crate) struct Watch {
    alarms: Arc<Mutex<Vec<String>>>,
    answers: Arc<Mutex<u64>>,
    is_over: Arc<AtomicBool>,
    has_results: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

impl Watch {
    pub(crate) fn over(fleet: &Fleet, fallen: &Fallen) -> Self {
        let mut watch = Self {
            alarms: Arc::default(),
            answers: Arc::default(),
            is_over: Arc::default(),
            has_results: Arc::default(),
            threads: Vec::new(),
        };
        let zero = Instant::now();
        for node in &fleet.nodes {
            let door = node.door.clone();
            let (alarms, answers) = (Arc::clone(&watch.alarms), Arc::clone(&watch.answers));
            let is_over = Arc::clone(&watch.is_over);
            let (fallen, has_results) = (Arc::clone(fallen), Arc::clone(&watch.has_results));
            watch.threads.push(std::thread::spawn(move || {
                while !is_over.load(Relaxed) {
                    std::thread::sleep(EVERY);
                    if !door.is_open.load(Relaxed) {
                        continue;
                    }
                    let Some(found) = false_alarms(&door, &fallen, &has_results) else {
                        continue;
                    };
                    *answers.lock().expect("nobody panics") += 1;
                    let at = zero.elapsed().as_secs_f64();
                    let said = found.into_iter().map(|name| format!("at {at:.1} s {name}"));
                    alarms.lock().expect("nobody panics").extend(said);
                }
            }));
        }
        watch
    }

    /// Sets whether every node must have recent results. One that was disconnected, suspended or
    /// restarted has none at first, and rightly shows targets as unchecked.
    pub(crate) fn require_results(&self, is_required: bool) {
        self.has_results.store(is_required, Relaxed);
    }

    /// Stops polling, and returns every false alarm and the number of requests.
    pub(crate) fn end(mut self) -> (Vec<String>, u64) {
        self.is_over.store(true, Relaxed);
        for thread in self.threads.drain(..) {
            thread.join().expect("it only asks");
        }
        let alarms = std::mem::take(&mut *self.alarms.lock().expect("nobody panics"));
        let answers = *self.answers.lock().expect("nobody panics");
        (alarms, answers)
    }
}

/// The healthy targets from the config file that a node reports as down or unknown. Empty if the
/// node does not respond.
fn false_alarms(door: &Door, fallen: &Fallen, has_results: &AtomicBool) -> Option<Vec<String>> {
    let mut found = Vec::new();
    for state in ["down", "unknown"] {
        for target in door.targets(&format!("&state={state}"))? {
            let name = target["name"].as_str().expect("a name");
            let number = name.strip_prefix('t').and_then(|n| n.parse().ok());
            // A target that has never been checked is not a false alarm.
            let is_new = state == "unknown" && target["transition"] == 0;
            // A result may have arrived while the node built its response.
            let is_excused = target["state"] == "up"
                || is_new
                || target["reason"] == "unchecked" && !has_results.load(Relaxed);
            let may_be = |nth| is_ill(nth) || fallen.lock().expect("nobody panics").contains(&nth);
            if number.is_some_and(|nth: usize| !may_be(nth)) && !is_excused {
                let (reason, votes) = (&target["reason"], &target["votes"]);
                found.push(format!(
                    "{} calls {name} {state}: {reason} {votes}",
                    door.name
                ));
            }
        }
    }
    Some(found)
}
