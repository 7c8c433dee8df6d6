//! The time limits of the manual, scaled to a scenario's settings, distances and size.

use base::{Duration, Time};

use super::{Moment, SECOND, Truth};
use crate::scenario::{Action, Target};
use crate::spans::Spans;

/// The assumed size of a target's definition in bytes, without the path of its URL.
const TARGET_BYTES: u64 = 128;
/// The traffic that each node may receive, as a multiple of the size of the changed data.
pub(crate) const AMPLIFICATION: u64 = 4;

/// The longest time between two checks of a streak.
pub(crate) fn streak_step(target: &Target) -> Duration {
    let after_timeout = |retry: Duration| (retry + target.timeout).min(target.interval);
    target.retry.map_or(target.interval, after_timeout)
}

/// The longest time from a change of the target until the last of `checks` checks in a row starts.
pub(crate) fn streak_time(target: &Target, checks: u16) -> Duration {
    target.interval + streak_step(target) * u32::from(checks.saturating_sub(1))
}

/// The time from the start of an outage until every node must show it.
pub(crate) fn verdict_time(target: &Target) -> Duration {
    streak_time(target, target.fall) + target.timeout * 2 + SECOND * 2
}

/// The time from the end of an outage until every node must show the target as up.
pub(crate) fn recovery_time(target: &Target) -> Duration {
    streak_time(target, target.rise + 1) + target.timeout * 2 + SECOND * 2
}

/// Returns the age at which a check result becomes stale, according to the manual.
pub(crate) fn stale_age(target: &Target) -> Duration {
    target.interval * 2 + target.timeout + SECOND * 5
}

/// The time for which a warning or its recovery may wait for others of its kind.
pub(crate) fn warning_wait(target: &Target) -> Duration {
    (target.interval + target.timeout + SECOND).min(Duration::from_mins(5))
}

/// The bounds T and B within which a sink must be notified.
#[derive(Clone, Debug)]
pub(crate) struct Bounds {
    pub(crate) t: Duration,
    pub(crate) b: Duration,
    /// The times at which only B applies.
    eventful: Spans,
}

impl Bounds {
    /// Returns the times when a problem has lasted for T, if that applies.
    pub(crate) fn past_t(&self, problem: &Spans) -> Spans {
        problem.held(self.t) - &self.eventful
    }

    pub(crate) fn past_b(&self, problem: &Spans) -> Spans {
        problem.held(self.b)
    }
}

impl Truth<'_> {
    /// The largest value of `limit` among all versions of a target's definition.
    pub(crate) fn longest(&self, target: usize, limit: impl Fn(&Target) -> Duration) -> Duration {
        let limits = self.env.editions(target).map(limit);
        limits.max().unwrap_or_default()
    }

    /// The longer of a target's bounds T for an alert and for a recovery.
    pub(crate) fn limit(&self, target: usize) -> Duration {
        self.longest(target, |it| verdict_time(it).max(recovery_time(it))) + SECOND * 60
    }

    /// A target's bound B.
    pub(crate) fn bound(&self, target: usize) -> Duration {
        let of = |it: &Target| it.interval * (u32::from(it.fall) + 3) + it.timeout;
        self.longest(target, |it| of(it).max(verdict_time(it))) + SECOND * 60
    }

    pub(crate) fn bounds(&self, t: Duration, b: Duration) -> Bounds {
        let b = b.max(t);
        let eventful = self.eventful(t);
        Bounds { t, b, eventful }
    }

    /// Returns the times when, within the last `span`, a link or a machine was degraded, or there was more than
    /// one interruption, such as a restart, a stall or a partition.
    pub(crate) fn eventful(&self, span: Duration) -> Spans {
        let absences = self.runs.iter().map(Spans::complement);
        let absences = absences.flat_map(|it| Vec::from_iter(it.iter()));
        let faults = self.env.effects.iter().filter(|it| {
            let action = it.step.action;
            action.is_infrastructure_fault() && !action.stops_process() && action != Action::Stall
        });
        let interruptions = absences.chain(faults.map(|it| (it.from, it.until)));
        let mut once = Spans::default();
        let mut twice = Spans::default();
        for edges in interruptions.filter(|it| it.1 > Time::ZERO + SECOND) {
            // A takeover is still under way for some time after its cause.
            let recent = Spans::after(<[Time; 2]>::from(edges), span + self.detection_times()[2]);
            twice = twice | &(recent.clone() & &once);
            once = once | &recent;
        }
        twice | &(self.rough.clone() | &self.lossy).recently(span)
    }

    /// Returns three limits on the time that the nodes take to notice that a node is gone. They apply with
    /// good links, with lossy links, and without a majority to confirm the loss, in that order.
    pub(crate) fn detection_times(&self) -> [Duration; 3] {
        let has_moves = self.env.effects_of(&[Action::Move]).next().is_some();
        let is_hard = self.runs.len() > 10 || has_moves;
        let seconds = if is_hard { [8, 14, 25] } else { [6, 10, 22] };
        seconds.map(|it| SECOND * it + self.distance() * 20 + self.transfer_time())
    }

    /// Returns the longest one-way delay between two sites, through a relay if any site is behind NAT.
    pub(crate) fn distance(&self) -> Duration {
        let sites = self.env.sites.iter();
        let hops = if sites.clone().all(|it| it.access.is_dialable()) {
            2
        } else {
            4
        };
        sites.map(|it| it.delay).max().unwrap_or_default() * hops
    }

    /// Returns the times when the nodes may still be adapting to the latest start, exit or fault.
    pub(crate) fn unsettled(&self) -> Spans {
        let [usual, lossy, lonely] = self.detection_times();
        let is_split = |moment: &Moment, at| {
            let members = self.members(at).count();
            moment
                .running()
                .any(|node| moment.side(node).count() * 2 <= members)
        };
        let is_lonely = self.when(None, is_split);
        let is_lossy = self.lossy.recently(SECOND * 30);
        let time = |at| match (is_lonely.contains(at), is_lossy.contains(at)) {
            (true, _) => lonely,
            (false, true) => lossy,
            (false, false) => usual,
        };
        let changes = self.changes.iter().map(|&at| (at, at + time(at)));
        changes.collect::<Spans>() | &self.rough.recently(lossy)
    }

    /// Returns the times when an uplink is back, but the nodes' connection tests may not have noticed yet.
    pub(crate) fn reconnecting(&self) -> Spans {
        let times = [
            (Action::Offline, SECOND * 12),
            (Action::Congest, SECOND * 22),
        ];
        let after = |(action, time)| {
            Spans::after(self.during(|it| it == action).iter().map(|it| it.1), time)
        };
        times.into_iter().map(after).collect()
    }

    /// The total size of all target definitions, in bytes.
    pub(crate) fn config_bytes(&self) -> u64 {
        let of = |it: &Target| u64::from(it.count.max(1)) * (TARGET_BYTES + u64::from(it.path));
        self.env.scenario.targets.iter().map(of).sum()
    }

    /// The time that the slowest link and the slowest node may need to transfer and apply all definitions, in
    /// whole seconds. It is zero in all but large scenarios.
    pub(crate) fn transfer_time(&self) -> Duration {
        // Double the size, because each target also has a status of about the same size as its definition.
        let bits = self.config_bytes() * 2 * 8 * AMPLIFICATION * self.runs.len() as u64;
        let sites = &self.env.sites;
        let nodes = &self.env.scenario.nodes;
        let kbits = sites.iter().map(|it| it.kbits).filter(|it| *it > 0).min();
        let slowness = nodes.iter().map(|it| u64::from(it.slowness)).max();
        let work = self.env.targets.len() as u64 * slowness.unwrap_or(1) / 5_000;
        Duration::from_secs(kbits.map_or(0, |kbits| bits / kbits / 1_000) + work)
    }
}
