//! Records store traces: each node's visible state after every input that changes it.
//!
//! Three nodes share two keys. A run has concurrent writes, writes during a partition, deletes, a
//! crash and a disk rollback. `specs/README.md` describes the format.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use ::store::Defect;
use base::{Duration, Origin, Rng, Time};

use crate::store::{Call, Detector, Instrumentation, Replica, View};
use world::{DiskAfter, Fault, Happened, Host, Link, Plan, Step, World};

const NODES: u32 = 3;
const SPAN: Duration = Duration::from_secs(32);

#[must_use]
pub fn store(seed: u64, defect: Option<Defect>) -> String {
    let mut scenario = Scenario::generate(seed);
    let tuning = Instrumentation {
        sealed: true,
        marker: None,
    };
    let mut world = World::new(scenario.plan.clone(), move |boot| {
        Replica::new(&boot, &tuning, |config| config.defect = defect)
    });
    for (at, host, call) in scenario.calls.drain(..) {
        world.call_at(at, host, call);
    }

    let mut detector = Detector::new(NODES, scenario.retention);
    let is_rolled_back = |(_, fault): &(Time, Fault)| match fault {
        Fault::Crash(host, _, DiskAfter::RolledBack) => Some(*host),
        _ => None,
    };
    let mut recorder = Recorder {
        rolled_back: scenario.plan.faults.iter().find_map(is_rolled_back),
        trace: format!("# seed {seed}, {defect:?}\ntrace store\nnodes n1 n2 n3\n"),
        ..Recorder::default()
    };

    loop {
        detector.update(&mut world);
        let Some(step) = world.step() else {
            return recorder.trace;
        };
        recorder.note(&world, &step);
    }
}

/// The faults and writes of a run.
struct Scenario {
    plan: Plan,
    retention: Duration,
    calls: Vec<(Time, Host, Call)>,
}

impl Scenario {
    fn generate(seed: u64) -> Self {
        let mut rng = Rng::new(seed ^ 0x7ace);
        let mut plan = Plan::fault_free(seed, NODES, SPAN);
        plan.link = Link::lossy(rng.below(150));

        let first = u32::try_from(rng.below(3)).expect("below three");
        let [one, two, three] = [0, 1, 2].map(|n| Host((first + n) % NODES));
        let mut at = |second: u64| Time(second * 1_000_000 + rng.below(900_000));
        // A node that is partitioned for longer than the retention is no longer waited for.
        plan.faults = vec![
            (at(7), Fault::Partition(vec![one], Duration::from_secs(6))),
            (at(15), Fault::BackUp(three)),
            (
                at(18),
                Fault::Crash(two, Duration::from_secs(1), DiskAfter::Kept),
            ),
            (
                at(24),
                Fault::Crash(three, Duration::from_secs(1), DiskAfter::RolledBack),
            ),
        ];

        let put = |key: &str| Call::Put(key.into(), vec![b'x'; 100]);
        let delete = |key: &str| Call::Delete(key.into());
        let mut calls = vec![
            (at(2), two, put("k")),
            (at(3), one, put("j")),
            // While `one` is partitioned, `two` overwrites its earlier write.
            (at(8), two, put("k")),
            (at(9), two, put("j")),
            (at(10), two, put("k")),
            (at(11), one, put("k")),
            (at(16), three, delete("j")),
            (at(19), one, put("j")),
            (at(22), three, put("k")),
            (at(27), three, put("j")),
            (at(28), two, delete("k")),
        ];
        calls.sort_by_key(|(at, ..)| *at);

        let retention = [4, 25][usize::from(rng.chance(50))];
        Self {
            plan,
            retention: Duration::from_secs(retention),
            calls,
        }
    }
}

#[derive(Default)]
struct Recorder {
    /// The host and boot number of each origin.
    origins: BTreeMap<Origin, (Host, u64)>,
    /// Each host's state as it was last recorded.
    rows: BTreeMap<Host, String>,
    /// The host whose disk is rolled back when it crashes.
    rolled_back: Option<Host>,
    trace: String,
}

impl Recorder {
    /// Records a step unless it has no visible effect.
    fn note(&mut self, world: &World<Replica>, step: &Step<Replica>) {
        let Some(host) = step.host else {
            return;
        };
        let Some(node) = world.node(host) else {
            return;
        };

        let boot = world.boot_count(host) - 1;
        if let Some(origin) = node.store().origin() {
            self.origins.entry(origin).or_insert((host, boot));
        }
        let row = self.row(host, boot, node.store());

        let (action, key) = match &step.what {
            Happened::Booted if boot == 0 => return,
            Happened::Booted if self.rolled_back == Some(host) => ("Rollback", None),
            Happened::Booted => ("Crash", None),
            Happened::Called(Call::Put(key, _)) => ("Put", Some(key)),
            Happened::Called(Call::Delete(key)) => ("Delete", Some(key)),
            Happened::Called(Call::Peers(..)) => ("Peers", None),
            Happened::Received(..) => ("Received", None),
            Happened::Persisted(_) => ("Persisted", None),
            _ => ("Tick", None),
        };

        let request = key.map(|key| format!(" asks {}", String::from_utf8_lossy(key)));
        let has_changed = self.rows.get(&host) != Some(&row);
        if has_changed || request.is_some() {
            let (name, request) = (name(host), request.unwrap_or_default());
            writeln!(self.trace, "{name} {action}{request}{row}")
                .expect("writing to a string cannot fail");
        }
        self.rows.insert(host, row);
    }

    /// Formats a node's visible state.
    fn row(&self, host: Host, boot: u64, store: &::store::Store) -> String {
        let view = View::of(store);
        let mut row = String::new();
        let mut field = |name: &str, values: Vec<String>| {
            if !values.is_empty() {
                write!(row, " {name} {}", values.join(" "))
                    .expect("writing to a string cannot fail");
            }
        };

        let numbered = |(origin, seq): (&Origin, &u64)| format!("{}:{seq}", self.origin(*origin));
        let seen = view.prefix.iter().chain(&view.retired);
        let seen = seen.filter(|(_, seq)| **seq > 0);
        field("vector", seen.clone().map(numbered).collect());

        let held = view.held.iter().map(|held| {
            let key = String::from_utf8_lossy(&held.key);
            let origin = self.origin(held.dot.origin);
            let end = if held.value.is_none() { "!" } else { "" };
            let context = if held.context > 0 { "*" } else { "" };
            format!("{key}={origin}#{}{end}{context}", held.dot.seq)
        });
        field("live", held.collect());

        let floors = self.origins.keys();
        let floors = floors.map(|origin| (*origin, store.floor(*origin)));
        let floors = floors.filter(|(_, floor)| *floor > 0);
        field("floor", floors.map(|(o, f)| numbered((&o, &f))).collect());
        field("closed", view.retired.iter().map(numbered).collect());

        let own = store.origin().map(|origin| self.origins[&origin]);
        let (owner, boot) = own.unwrap_or((host, boot));
        field("own", vec![format!("{}.{boot}", name(owner))]);
        row
    }

    fn origin(&self, origin: Origin) -> String {
        let (host, boot) = self.origins[&origin];
        format!("{}.{boot}", name(host))
    }
}

fn name(host: Host) -> String {
    format!("n{}", host.0 + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_same_seed_gives_the_same_trace() {
        let trace = store(7, None);
        assert_eq!(trace, store(7, None));
        assert_ne!(trace, store(8, None));
    }

    #[test]
    fn traces_contain_siblings_deletes_floors_closed_origins_crashes_and_rollbacks() {
        for seed in 0..10 {
            let trace = store(seed, None);
            for word in [
                " Crash ",
                " Rollback ",
                " Put asks ",
                "!*",
                " floor ",
                " closed ",
                ".1#1",
            ] {
                assert!(trace.contains(word), "seed {seed} lacks {word}:\n{trace}");
            }
            let siblings = |line: &str| line.matches(" k=").count() > 1;
            assert!(trace.lines().any(siblings), "seed {seed}:\n{trace}");
        }
    }

    #[test]
    fn a_defect_changes_the_trace() {
        let sound = store(0, None);
        for defect in [Defect::TruncateAndAdvance, Defect::NoCollapse] {
            let broken = store(0, Some(defect));
            assert!(!sound.lines().skip(1).eq(broken.lines().skip(1)));
        }
    }

    #[test]
    fn a_trace_is_short_enough_to_be_checked() {
        for seed in 0..20 {
            let steps = store(seed, None).lines().count();
            assert!(steps < 100, "seed {seed}: {steps} steps");
        }
    }
}
