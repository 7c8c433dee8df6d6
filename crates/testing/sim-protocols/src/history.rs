//! Uptime history under node replacement, crashes, wrong clocks, full disks and damaged files.
//!
//! After every fault, each period that a reader gets is compared with what the target really did.
//! Start reading at [`run`].

mod cluster;
mod node;
mod pages;

use base::{Duration, Wall};
use health::State;
use history::{Defect, Resolution, Slice};

use cluster::{Cluster, TARGETS};
use pages::File;

/// Something that happens to the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// One by one, a new node joins and an old one stops as soon as the new one is ready.
    ReplaceNodes,
    /// One by one, each node stops and returns with an empty disk.
    ReplaceDisks,
    /// Three nodes join, and three of the others leave.
    Scale,
    /// An owner is killed shortly after an outage, and returns later.
    Crash,
    /// One node's clock is wrong by hours to decades, in either direction.
    WrongClock,
    /// All disks are full for a while; later all nodes restart.
    FullDisks,
    /// The file of a stopped node is damaged.
    Damage,
    /// All nodes are off for up to a month.
    Shutdown,
    /// Two of five or more nodes are killed and stay away for this long while recording continues.
    /// Each may return with an empty disk.
    Absence(Duration),
}

impl Fault {
    /// Every kind that is quick to simulate.
    pub const ALL: [Self; 8] = [
        Self::ReplaceNodes,
        Self::ReplaceDisks,
        Self::Scale,
        Self::Crash,
        Self::WrongClock,
        Self::FullDisks,
        Self::Damage,
        Self::Shutdown,
    ];
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Invariant {
    /// No period has less time than was observed. A crash may cost a minute.
    NothingLost,
    /// No period has more time than was observed.
    NothingCountedTwice,
    /// No period with an outage shows 100 %.
    OutageShown,
    /// A node becomes ready in time, and then holds the history of its targets by itself.
    ReadyMeansCopied,
    /// Damage and failed writes are reported.
    FaultReported,
    /// No result is partial once all faults are repaired.
    PartialClears,
}

/// A violated invariant, with the details.
pub type Violation = (Invariant, String);

/// The tolerance for rounding and for a handover that overlaps a checkpoint, in milliseconds.
const SLACK: u64 = 2_000;
/// The tolerance for a week, whose rounding alone can exceed `SLACK` (docs/internals/history.md).
const WEEK_SLACK: u64 = 3_100;

struct Run {
    cluster: Cluster,
    /// Spans that may be missing: before a crash, and while no majority could correct a wrong
    /// clock.
    excused: Vec<(Wall, Wall)>,
    /// Spans into which a wrong clock may have recorded.
    misdated: Vec<(Wall, Wall)>,
    began: Wall,
}

/// Runs `rounds` faults drawn from `faults` on a cluster of `nodes`, and returns the time at the end.
///
/// # Errors
/// The first violation.
pub fn run(
    seed: u64,
    nodes: usize,
    faults: &[Fault],
    rounds: usize,
    defect: Option<Defect>,
) -> Result<Wall, Violation> {
    let cluster = Cluster::new(seed, defect);
    let mut run = Run {
        began: cluster.now(),
        cluster,
        excused: Vec::new(),
        misdated: Vec::new(),
    };
    for _ in 0..nodes {
        run.cluster.add();
    }

    for round in 0..rounds {
        run.cluster.work(Duration::from_mins(25));
        let fault = faults[run.cluster.rng.below(faults.len() as u64) as usize];
        let result = run.inject(fault).and_then(|()| run.check());
        result.map_err(|(invariant, why)| {
            (
                invariant,
                format!("seed {seed}, {nodes} nodes, round {round}, {fault:?}: {why}"),
            )
        })?;
    }
    Ok(run.cluster.now())
}

impl Run {
    fn inject(&mut self, fault: Fault) -> Result<(), Violation> {
        let nodes: Vec<usize> = self.cluster.live.iter().copied().collect();
        let owner = self.cluster.replicas(0)[0];
        match fault {
            // A standalone node has no other copy. The unit tests of `history` cover its
            // damage.
            Fault::ReplaceDisks | Fault::Damage if nodes.len() == 1 => {}
            Fault::ReplaceNodes => {
                for old in nodes {
                    let new = self.cluster.add();
                    self.await_ready(new)?;
                    self.cluster.stop(old);
                }
            }
            Fault::ReplaceDisks => {
                for node in nodes {
                    self.cluster.stop(node);
                    self.cluster.files[node] = File::default();
                    self.cluster.start(node);
                    self.await_ready(node)?;
                }
            }
            Fault::Scale => {
                let new = [(); 3].map(|()| self.cluster.add());
                nodes
                    .into_iter()
                    .chain(new)
                    .take(3)
                    .for_each(|node| self.cluster.stop(node));
            }
            Fault::Crash => self.crash(owner)?,
            Fault::Absence(span) => self.absence(span)?,
            Fault::WrongClock => self.wrong_clock(owner),
            Fault::FullDisks => self.fill_disks(&nodes)?,
            Fault::Damage => {
                self.cluster.stop(owner);
                self.cluster.files[owner].damage(&mut self.cluster.rng);
                self.cluster.start(owner);
                if self.cluster.node_at(owner).history.totals().damaged == 0 {
                    return Err((Invariant::FaultReported, "no damaged block".into()));
                }
                self.await_ready(owner)?;
            }
            Fault::Shutdown => {
                let hours = self.cluster.rng.below(31 * 24);
                self.restart(&nodes, Duration::from_hours(hours));
            }
        }
        Ok(())
    }

    fn crash(&mut self, owner: usize) -> Result<(), Violation> {
        let began = Resolution::Minutes.period_at(self.cluster.now());
        for state in [State::Down, State::Up] {
            self.cluster.check(0, state);
            self.cluster.pass(Duration::from_secs(5));
        }

        let now = self.cluster.now();
        self.excused.push((Wall(now.0 - 65_000), now));
        self.cluster.kill(owner);
        self.cluster.work(Duration::from_mins(10));
        self.cluster.start(owner);
        (0..TARGETS).for_each(|target| self.cluster.check(target, State::Up));

        // The minute that a crash may cost never includes an outage that has ended.
        let periods = self.cluster.read(
            owner,
            0,
            &self.cluster.replicas(0),
            &[(
                Resolution::Minutes,
                began,
                Resolution::Minutes.period_at(now),
            )],
        );
        match periods.values().map(|cell| cell.down_ms).sum::<u32>() {
            5_000.. => Ok(()),
            shown => Err((
                Invariant::OutageShown,
                format!("{shown} ms of a 5 s outage are left"),
            )),
        }
    }

    fn absence(&mut self, span: Duration) -> Result<(), Violation> {
        let target = self.cluster.rng.below(TARGETS as u64) as usize;
        let absent = &self.cluster.replicas(target)[..2];
        let now = self.cluster.now();
        self.excused.push((Wall(now.0 - 65_000), now));
        absent.iter().for_each(|node| self.cluster.kill(*node));
        self.cluster.work(span);
        self.check()?;
        for node in absent {
            if self.cluster.rng.chance(20) {
                self.cluster.files[*node] = File::default();
            }
            self.cluster.start(*node);
            self.await_ready(*node)?;
        }
        Ok(())
    }

    fn wrong_clock(&mut self, node: usize) {
        let hours = [2, 24, 170, 93 * 24, 371 * 24, 30 * 8_760][self.cluster.rng.below(6) as usize];
        let skew = hours
            * if self.cluster.rng.chance(50) {
                3_600_000
            } else {
                -3_600_000
            };
        let from = self.cluster.now().0;
        self.cluster.node_at(node).skew_ms = skew;
        self.cluster.work(Duration::from_mins(15));
        self.cluster.node_at(node).skew_ms = 0;
        (0..TARGETS).for_each(|target| self.cluster.check(target, State::Up));
        if self.cluster.live.len() < 3 {
            let until = self.cluster.now().0;
            self.excused.push((Wall(from), Wall(until)));
            self.misdated.push((Wall(from + skew), Wall(until + skew)));
        }
    }

    fn fill_disks(&mut self, nodes: &[usize]) -> Result<(), Violation> {
        let owner = self.cluster.replicas(0)[0];
        for node in nodes {
            self.cluster.files[*node].fill(*node == owner || self.cluster.rng.chance(50));
        }
        self.cluster.check(0, State::Up);
        self.cluster.pass(Duration::from_mins(6));
        if self.cluster.node_at(owner).history.totals().failures == 0 {
            return Err((Invariant::FaultReported, "no failed write".into()));
        }
        self.cluster.files.iter().for_each(File::free_space);
        self.restart(nodes, Duration::ZERO);
        Ok(())
    }

    fn restart(&mut self, nodes: &[usize], pause: Duration) {
        nodes.iter().for_each(|node| self.cluster.stop(*node));
        (0..TARGETS).for_each(|target| self.cluster.check(target, State::Unknown));
        self.cluster.pass(pause);
        nodes.iter().for_each(|node| self.cluster.start(*node));
    }

    fn await_ready(&mut self, node: usize) -> Result<(), Violation> {
        // Standbys are up to one checkpoint behind.
        let until = Wall(self.cluster.now().0 - 70_000);
        if !self
            .cluster
            .wait(node, Duration::from_secs(9), |totals| totals.is_ready)
        {
            return Err((
                Invariant::ReadyMeansCopied,
                format!("node {node} is not ready"),
            ));
        }
        for target in 0..TARGETS {
            if self.cluster.replicas(target).contains(&node) {
                self.compare(node, target, &[], until)
                    .map_err(|(_, why)| (Invariant::ReadyMeansCopied, why))?;
            }
        }
        Ok(())
    }

    fn check(&mut self) -> Result<(), Violation> {
        self.cluster.pass(Duration::from_secs(10));
        for target in 0..TARGETS {
            let nth = self.cluster.rng.below(self.cluster.live.len() as u64) as usize;
            let reader = *self
                .cluster
                .live
                .iter()
                .nth(nth)
                .expect("a node is running");
            self.compare(
                reader,
                target,
                &self.cluster.replicas(target),
                Wall(i64::MAX),
            )?;
        }
        Ok(())
    }

    fn has_misdated_time(&self, period: u32) -> bool {
        let (from, until) = (
            Resolution::Minutes.start(period),
            Resolution::Minutes.start(period + 1),
        );
        self.misdated.iter().any(|(a, b)| *a < until && from < *b)
    }

    /// Compares every period of every resolution that ends by `limit` with the truth.
    fn compare(
        &mut self,
        reader: usize,
        target: usize,
        peers: &[usize],
        limit: Wall,
    ) -> Result<(), Violation> {
        let slices: [Slice; 4] = Resolution::ALL.map(|resolution| {
            let last = resolution.period_at(self.cluster.now());
            (resolution, last + 1 - resolution.count(), last)
        });
        let periods = self.cluster.read(reader, target, peers, &slices);

        for (resolution, first, last) in slices {
            let slack = match resolution {
                Resolution::Minutes | Resolution::Hours | Resolution::Days => SLACK,
                Resolution::Weeks => WEEK_SLACK,
            };
            for period in (first..=last).filter(|period| resolution.start(period + 1) <= limit) {
                let (from, until) = (resolution.start(period), resolution.start(period + 1));
                let parts = self.cluster.truth[target].range(
                    Resolution::Minutes.period_at(from)..Resolution::Minutes.period_at(until),
                );
                // A period that also holds misdated time is scaled down to its length, by at most half.
                let overfull = parts.clone().filter(|it| self.has_misdated_time(*it.0));
                let scaled: u64 = overfull.map(|(_, part)| part.1 / 2).sum();
                let (up, down) =
                    parts.fold((0, 0), |(up, down), (_, part)| (up + part.0, down + part.1));

                let overlap = |(a, b): &(Wall, Wall)| {
                    (b.0.min(until.0) - a.0.max(from.0)).max(0).unsigned_abs()
                };
                let misdated: u64 = self.misdated.iter().map(overlap).sum();
                let excused: u64 = self.excused.iter().map(overlap).sum();

                let cell = periods
                    .get(&(resolution, period))
                    .copied()
                    .unwrap_or_default();
                let (seen, shown) = (cell.seen_ms(), u64::from(cell.down_ms));
                let (missing, extra) = (excused + slack, misdated + slack);
                // History that is dated before the first result makes the time up to that result a gap.
                let ends_gap = (from..until).contains(&self.began)
                    && self.misdated.iter().any(|(at, _)| *at < self.began);

                let violated = if down > missing && shown == 0 {
                    Invariant::OutageShown
                } else if seen + missing < up + down
                    || shown + missing + scaled.min(misdated) < down
                {
                    Invariant::NothingLost
                } else if seen > up + down + extra || shown > down + extra {
                    Invariant::NothingCountedTwice
                } else if cell.is_partial && !ends_gap {
                    Invariant::PartialClears
                } else {
                    continue;
                };
                return Err((
                    violated,
                    format!(
                        "target {target}, {resolution:?} {period} of {last}: {up} ms up and {down} ms down, but node {reader} has {cell:?}"
                    ),
                ));
            }
        }
        Ok(())
    }
}
