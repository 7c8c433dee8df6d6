//! One test run: a fleet, its observers and the final invariants.
//!
//! A test starts a [`Scenario`], injects faults one at a time, measures each with
//! [`Scenario::expect_gaps`] or [`Scenario::expect_agreement`], and finishes with [`Scenario::end`].

use std::time::{Duration, Instant};

use testkit::Wait;

use crate::fleet::{AGREEMENT, Fleet, INTERVAL, always_fails};
use crate::gaps::Gap;
use crate::monitor::{FailedTargets, Monitor};
use crate::network::{NODES, Network, NetworkFault};
use crate::report::Report;
use crate::responses::ResponseMeter;
use crate::stalls::StallMeter;
use crate::support::node::Node;
use crate::support::targets::Mode;
use crate::writer::Writer;

/// The deadline for all connected nodes to report an outage: three failures, two timeouts and 2 s.
const REPORT_DEADLINE: Duration = Duration::from_secs(3 + 1 + 2);

#[derive(Clone, Copy, Debug)]
pub(crate) struct Size {
    /// Targets in the config file.
    pub(crate) targets: usize,
    pub(crate) partition: Duration,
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

pub(crate) struct Scenario {
    pub(crate) fleet: Fleet,
    pub(crate) report: Report,
    stalls: StallMeter,
    responses: ResponseMeter,
    pub(crate) monitor: Monitor,
    writer: Writer,
    failed: FailedTargets,
    size: Size,
    zero: Instant,
}

impl Scenario {
    pub(crate) fn start(title: &str, network: Network, size: Size) -> Self {
        Self::observe(title, Fleet::start(network, size.targets), size)
    }

    pub(crate) fn observe(title: &str, fleet: Fleet, size: Size) -> Self {
        let stalls = StallMeter::start();
        let mut report = Report::default();
        report.part(&format!(
            "{title}: 5 nodes, {} targets, one in 16 failing, every {INTERVAL:?}",
            size.targets
        ));
        let failed = FailedTargets::default();
        Self {
            monitor: Monitor::observe(&fleet, &failed),
            responses: ResponseMeter::start(&fleet.targets),
            failed,
            writer: Writer::start(&fleet, u64::from(std::process::id())),
            fleet,
            report,
            stalls,
            size,
            zero: Instant::now(),
        }
    }

    pub(crate) fn seconds(&self) -> f64 {
        self.zero.elapsed().as_secs_f64()
    }

    /// Measures the stalls of the processes that are running now.
    pub(crate) fn watch_processes(&self) {
        let running = self.fleet.nodes.iter().filter(|it| it.is_running());
        self.stalls.processes(running.map(Node::pid).collect());
    }

    /// Replaces the network's fault, and returns how many packets were dropped so far.
    pub(crate) fn set_fault(&self, fault: &NetworkFault) -> u64 {
        self.fleet.network.set_fault(fault)
    }

    /// Lets the fleet run undisturbed for a while.
    pub(crate) fn sleep(&self, span: Duration) {
        self.watch_processes();
        std::thread::sleep(span);
    }

    /// Requires that no healthy target went longer than `most` without a request since `from`.
    pub(crate) fn expect_gaps(&mut self, what: &str, from: Instant, most: Duration) {
        let until = Instant::now();
        let longest_of = |nth| Gap::longest(&self.fleet.targets, nth, from, until);
        let mut gaps: Vec<Gap> = (0..self.size.targets).map(longest_of).collect();
        gaps.sort_by_key(|gap| std::cmp::Reverse(gap.length()));
        // The machine may have stalled during a gap other than the longest.
        let over = |gap: &Gap| {
            let mut stall = self.stalls.stalled(gap.from, gap.until);
            if stall >= SKIPPED {
                stall += INTERVAL;
            }
            (gap.length().saturating_sub(stall), stall)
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
        let (length, stall) = (worst.length(), over(worst).1);
        self.report.span(
            &format!("{what}: longest gap of a target"),
            most,
            length,
            stall,
        );
        for gap in gaps.iter().filter(|gap| gap.length() > most).take(5) {
            let seen = gap.surroundings(&self.fleet.targets, self.zero);
            let from = (gap.from - self.zero).as_secs_f64();
            let stall = self.stalls.stalled(gap.from, gap.until).as_secs_f64();
            let target = gap.target;
            self.report.note(&format!(
                "t{target} from {from:.2} s (machine {stall:.2} s): {seen}"
            ));
        }
    }

    /// Makes a healthy target fail, chosen from those of `owner` if one is given.
    pub(crate) fn outage(&self, owner: Option<usize>) -> Outage {
        let node = &self.fleet.nodes[owner.unwrap_or(0)];
        let is_owned = |nth: &usize| {
            let target = node.get(&format!("/v1/targets/t{nth}"));
            owner.is_none_or(|owner| target["owner"] == format!("n{owner}"))
        };
        let failed = self.failed.lock().expect("no panic").clone();
        let mut healthy =
            (0..self.size.targets).filter(|nth| !always_fails(*nth) && !failed.contains(nth));
        self.fail(healthy.find(is_owned).expect("every node owns some"))
    }

    pub(crate) fn fail(&self, target: usize) -> Outage {
        self.failed.lock().expect("no panic").insert(target);
        self.fleet.targets.set(target, Mode::Status503);
        Outage {
            target,
            from: Instant::now(),
        }
    }

    /// Like [`Self::expect_down`], and then restores the target.
    pub(crate) fn expect_down_and_restore(
        &mut self,
        what: &str,
        outage: Outage,
        nodes: &[usize],
        more: Duration,
    ) {
        self.expect_down(what, outage, nodes, more);
        self.fleet.targets.set(outage.target, Mode::Up);
    }

    /// Requires all `nodes` to report the failure within the deadline plus `more`: as down, or as
    /// unknown without a majority.
    pub(crate) fn expect_down(
        &mut self,
        what: &str,
        outage: Outage,
        nodes: &[usize],
        more: Duration,
    ) {
        let Outage { target, from } = outage;
        let path = format!("/v1/targets/t{target}");
        for &nth in nodes {
            let node = &self.fleet.nodes[nth];
            let has_majority = self.fleet.nodes[nth].members_in("alive").len() * 2 > NODES;
            node.wait("an outage is shown", || {
                let state = &node.get_or_null(&path)["state"];
                state == "down" || (!has_majority && state == "unknown")
            });
        }
        let took = from.elapsed();
        let stall = self.stalls.stalled(from, Instant::now());
        let what = format!("{what}: an outage is shown after");
        self.report.span(&what, REPORT_DEADLINE + more, took, stall);
    }

    /// Waits until a node sees exactly these members alive, which proves that the fault took
    /// effect. With few members left to confirm a suspicion, this takes up to 30 s.
    pub(crate) fn expect_members(&mut self, nth: usize, expected: &[usize]) {
        let names: Vec<String> = expected.iter().map(|nth| format!("n{nth}")).collect();
        let mut alive = Vec::new();
        let is_met = Wait::secs(30).every_ms(200).holds(|| {
            alive = self.fleet.nodes[nth].members_in("alive");
            alive == names
        });
        let (required, measured) = (names.join(" "), alive.join(" "));
        let what = format!("meanwhile n{nth} sees alive");
        self.report.line(&what, &required, &measured, is_met);
    }

    /// Starts a node that is not running, and requires all nodes to agree once it is ready.
    pub(crate) fn rejoin(&mut self, what: &str, nth: usize) {
        self.fleet.start_one(nth);
        self.fleet.nodes[nth].wait_ready();
        self.expect_agreement(what, Instant::now());
    }

    /// Requires all nodes to agree within 5 s.
    pub(crate) fn expect_agreement(&mut self, what: &str, from: Instant) {
        self.writer.set_paused(true);
        self.watch_processes();
        let (took, settled) = self.fleet.wait_agreement(from);
        let stall = self.stalls.stalled(from, from + took);
        self.report
            .span(&format!("{what}: all agree after"), AGREEMENT, took, stall);
        let settled = settled.as_secs_f64();
        let note = format!("all statuses fresh and all members alive after {settled:.2} s");
        self.report.note(&note);
        self.writer.set_paused(false);
    }

    /// Checks the invariants of the whole run, and returns the fleet.
    pub(crate) fn end(mut self) -> Fleet {
        let written = self.writer.end();
        self.fleet.wait_agreement(Instant::now());
        let (alarms, polls) = self.monitor.end();
        self.report.part("over the whole run");
        self.report
            .none("responses that report a healthy target as down", &alarms);
        self.report.note(&format!("of {polls} polls"));
        self.report.note(&self.responses.summary());
        let changes = self.fleet.changes();
        // Without these, the logs would say nothing about spurious changes either.
        let unlogged: Vec<String> = (0..self.size.targets)
            .filter(|nth| always_fails(*nth))
            .map(|nth| format!("t{nth}"))
            .filter(|name| {
                let mut own = changes.iter().filter(|it| it.0 == *name);
                !own.any(|(_, number, _, to)| *number >= 1 && to == "down")
            })
            .collect();
        self.report
            .none("failing targets that no log reports", &unlogged);
        let spurious: Vec<String> = changes
            .into_iter()
            .filter(|(name, number, _, _)| name.starts_with('t') && *number > 1)
            .filter(|(name, _, _, to)| {
                let nth = name[1..].parse().expect("a number");
                let has_failed = self.failed.lock().expect("no panic").contains(&nth);
                let is_expected = has_failed || (always_fails(nth) && to == "down");
                !is_expected
            })
            .map(|change| format!("{change:?}"))
            .collect();
        self.report.none("spurious state changes", &spurious);
        let nodes = self.fleet.nodes.iter();
        let lost: Vec<String> = nodes.flat_map(|node| written.against(node)).collect();
        self.report
            .none("acknowledged writes lost or undone", &lost);
        let (made, deleted) = written.acknowledged();
        self.report.note(&format!(
            "of {made} targets created and {deleted} deleted through the API"
        ));
        let worst = self.stalls.worst().as_millis();
        self.report
            .note(&format!("the machine stalled for {worst} ms at most"));
        self.report.end();
        self.fleet
    }
}
