//! One test run: a fleet, its observers and the final invariants.
//!
//! A test starts a [`Course`], injects faults one at a time, measures each with [`Course::gap`] or
//! [`Course::equal`], and finishes with [`Course::end`].

use std::time::{Duration, Instant};

use crate::fleet::{EQUAL, Fleet, INTERVAL, is_ill};
use crate::ground::{Ground, NODES};
use crate::machine::Machine;
use crate::report::Report;
use crate::targets::Mood;
use crate::watch::{Fallen, Watch};
use crate::writer::Writer;

/// The deadline for all connected nodes to report an outage: three failures, two timeouts and 2 s.
const SHOWN: Duration = Duration::from_secs(3 + 1 + 2);

/// The size and duration of a run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Size {
    /// Targets in the config file.
    pub(crate) targets: usize,
    /// How long a partition lasts.
    pub(crate) partition: Duration,
    /// How long a process is stalled.
    pub(crate) pause: Duration,
    /// How many nodes are killed, restarted and so on.
    pub(crate) nodes: usize,
}

/// For the regular test run.
pub(crate) const SHORT: Size = Size {
    targets: 60,
    partition: Duration::from_secs(14),
    pause: Duration::from_secs(10),
    nodes: 1,
};

/// The full size that the requirements specify.
pub(crate) const LONG: Size = Size {
    targets: 500,
    partition: Duration::from_secs(60),
    pause: Duration::from_secs(20),
    nodes: 5,
};

/// A target that started failing, and when.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Outage {
    pub(crate) target: usize,
    from: Instant,
}

/// A check that would be this late is skipped by design, so one check may be missing if a process
/// was delayed this long.
const SKIPPED: Duration = Duration::from_millis(100);

/// A fleet with all its watchers.
pub(crate) struct Course {
    pub(crate) fleet: Fleet,
    pub(crate) report: Report,
    machine: Machine,
    pub(crate) watch: Watch,
    writer: Writer,
    fallen: Fallen,
    size: Size,
    zero: Instant,
}

impl Course {
    pub(crate) fn start(title: &str, ground: Ground, size: Size, more: &[&str]) -> Self {
        Self::over(title, Fleet::start(ground, size.targets, more), size)
    }

    /// Starts to observe a running fleet.
    pub(crate) fn over(title: &str, fleet: Fleet, size: Size) -> Self {
        let machine = Machine::watch();
        let mut report = Report::default();
        report.part(&format!(
            "{title}: 5 nodes, {} targets, one of 16 ill, every {INTERVAL:?}",
            size.targets
        ));
        let fallen = Fallen::default();
        Self {
            watch: Watch::over(&fleet, &fallen),
            fallen,
            writer: Writer::over(&fleet, u64::from(std::process::id())),
            fleet,
            report,
            machine,
            size,
            zero: Instant::now(),
        }
    }

    /// Seconds since the beginning.
    pub(crate) fn seconds(&self) -> f64 {
        self.zero.elapsed().as_secs_f64()
    }

    /// Has the machine watch the nodes' processes, as they are now.
    pub(crate) fn watch_processes(&self) {
        let ids = self.fleet.nodes.iter().filter_map(crate::node::Node::pid);
        self.machine.processes(ids.collect());
    }

    /// Lets the fleet run undisturbed for a while.
    pub(crate) fn rest(&self, span: Duration) {
        self.watch_processes();
        std::thread::sleep(span);
    }

    /// Requires that no healthy target went longer than `most` without a request since `from`.
    pub(crate) fn gap(&mut self, what: &str, from: Instant, most: Duration) {
        let until = Instant::now();
        let size = self.size.targets;
        let gaps = self.fleet.targets.gaps(from, until, |nth| nth < size);
        // The machine may have stalled during a gap other than the longest.
        let over = |gap: &crate::targets::Gap| {
            let mut still = self.machine.stood_still(gap.from, gap.until);
            if still >= SKIPPED {
                still += INTERVAL;
            }
            (gap.length().saturating_sub(still), still)
        };
        let longest = gaps.first().expect("targets");
        let worst = if longest.length() <= most {
            longest
        } else {
            gaps.iter().max_by_key(|gap| over(gap)).expect("targets")
        };
        let many = gaps.iter().filter(|gap| gap.length() > most).count();
        if many > 0 {
            let longest = longest.length().as_secs_f64();
            let note = format!("{many} targets went longer than that, {longest:.2} s at most");
            self.report.note(&note);
        }
        let (length, still) = (worst.length(), over(worst).1);
        self.report.span(
            &format!("{what}: longest gap of a target"),
            most,
            length,
            still,
        );
        for gap in gaps.iter().filter(|gap| gap.length() > most).take(5) {
            let seen = self.fleet.targets.around(gap, self.zero);
            let from = (gap.from - self.zero).as_secs_f64();
            let still = self.machine.stood_still(gap.from, gap.until).as_secs_f64();
            let target = gap.target;
            self.report.note(&format!(
                "t{target} from {from:.2} s (machine {still:.2} s): {seen}"
            ));
        }
    }

    /// Makes a healthy target fail, chosen from those of `owner` if one is given.
    pub(crate) fn outage(&self, owner: Option<usize>) -> Outage {
        let asked = &self.fleet.nodes[owner.unwrap_or(0)].door;
        let is_owned = |nth: &usize| {
            let answer = asked.get(&format!("/v1/targets/t{nth}"));
            let target = answer.expect("it runs").1;
            owner.is_none_or(|owner| target["owner"] == format!("n{owner}"))
        };
        let fallen = self.fallen.lock().expect("nobody panics").clone();
        let mut well = (0..self.size.targets).filter(|nth| !is_ill(*nth) && !fallen.contains(nth));
        self.fail(well.find(is_owned).expect("everybody owns some"))
    }

    /// Makes this healthy target fail.
    pub(crate) fn fail(&self, target: usize) -> Outage {
        self.fallen.lock().expect("nobody panics").insert(target);
        self.fleet.targets.set(target, Mood::Ill);
        Outage {
            target,
            from: Instant::now(),
        }
    }

    /// Like [`Self::seen`], and then restores the target.
    pub(crate) fn shown(&mut self, what: &str, outage: Outage, nodes: &[usize], more: Duration) {
        self.seen(what, outage, nodes, more);
        self.fleet.targets.set(outage.target, Mood::Well);
    }

    /// Requires all `nodes` to report the failure within the deadline plus `more`: as down, or as
    /// unknown without a majority.
    pub(crate) fn seen(&mut self, what: &str, outage: Outage, nodes: &[usize], more: Duration) {
        let Outage { target, from } = outage;
        let path = format!("/v1/targets/t{target}");
        for &nth in nodes {
            let node = &self.fleet.nodes[nth];
            let is_many = self.fleet.seen_by(nth).len() * 2 > NODES;
            node.wait("an outage is shown", || {
                let answer = node.door.get(&path);
                answer.is_some_and(|(_, target)| {
                    target["state"] == "down" || (!is_many && target["state"] == "unknown")
                })
            });
        }
        let took = from.elapsed();
        let still = self.machine.stood_still(from, Instant::now());
        let what = format!("{what}: an outage is shown after");
        self.report.span(&what, SHOWN + more, took, still);
    }

    /// Waits until a node sees exactly these members alive, which proves that the fault took
    /// effect. With few members left to confirm a suspicion, this takes up to 30 s.
    pub(crate) fn sees(&mut self, nth: usize, expected: &[usize]) {
        let names: Vec<String> = expected.iter().map(|nth| format!("n{nth}")).collect();
        let end = Instant::now() + Duration::from_secs(30);
        let mut alive = self.fleet.seen_by(nth);
        while alive != names && Instant::now() < end {
            std::thread::sleep(Duration::from_millis(200));
            alive = self.fleet.seen_by(nth);
        }
        let (required, measured) = (names.join(" "), alive.join(" "));
        let what = format!("meanwhile n{nth} sees alive");
        self.report
            .line(&what, &required, &measured, alive == names);
    }

    /// Requires all nodes to agree within 5 s.
    pub(crate) fn equal(&mut self, what: &str, from: Instant) {
        self.writer.rest(true);
        self.watch_processes();
        let (took, settled) = self.fleet.wait_equal(from);
        let still = self.machine.stood_still(from, from + took);
        self.report.span(
            &format!("{what}: all answer equally after"),
            EQUAL,
            took,
            still,
        );
        let settled = settled.as_secs_f64();
        let note = format!("all of it fresh, and everybody alive, after {settled:.2} s");
        self.report.note(&note);
        self.writer.rest(false);
    }

    /// Checks the invariants of the whole run.
    pub(crate) fn end(mut self) {
        let written = self.writer.end();
        self.fleet.wait_equal(Instant::now());
        let (alarms, answers) = self.watch.end();
        self.report.part("over the whole run");
        self.report
            .none("answers that call a well target down", &alarms);
        self.report
            .note(&format!("of {answers} times that a node was asked"));
        let invented: Vec<String> = self
            .fleet
            .changes()
            .into_iter()
            .filter(|(name, number, _, _)| name.starts_with('t') && *number > 1)
            .filter(|(name, _, _, to)| {
                let nth = name[1..].parse().expect("a number");
                let has_fallen = self.fallen.lock().expect("nobody panics").contains(&nth);
                let is_so = has_fallen || (is_ill(nth) && to == "down");
                !is_so
            })
            .map(|change| format!("{change:?}"))
            .collect();
        self.report.none("changes that no target made", &invented);
        let doors = self.fleet.nodes.iter().map(|node| &node.door);
        let lost: Vec<String> = doors.flat_map(|door| written.against(door)).collect();
        self.report.none("acknowledged writes lost, or back", &lost);
        let (made, deleted) = written.acknowledged();
        self.report.note(&format!(
            "of {made} targets made and {deleted} deleted through the API"
        ));
        let worst = self.machine.worst().as_millis();
        self.report
            .note(&format!("the machine stood still for {worst} ms at most"));
        self.report.end();
    }
}
