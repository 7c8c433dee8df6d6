//! Decides which targets this node checks, and when each check starts.
//!
//! If the node has a [`Role`] for a target (`roles.rs`), the target has due times (`due_times.rs`),
//! at which its checks start or queue (`checks.rs`, `pace.rs`). Start reading at
//! [`Scheduler::next_check`], and drain [`Scheduler::poll`] after every call that takes a
//! [`Context`].

mod changes;
mod checks;
mod deadlines;
mod dependencies;
mod due_times;
mod extra_checks;
mod overload;
mod pace;
mod progress;
mod roles;
mod scan;
mod streaks;
mod unchecked_period;
mod watermarks;

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use base::{Duration, Slot, Time};
use model::{Definition, Source, State};

use crate::cluster::{Owned, Write};
use crate::context::Context;
use crate::explain::Explanation;
use crate::targets::{ActiveCheck, Role, Row};
use crate::timing::{NodeClock, NodeTime, Slice};
use crate::verdicts::Verdicts;
pub(crate) use changes::{CheckChange, StoredStatus};
pub(crate) use checks::Start;
use deadlines::Deadlines;
use due_times::Schedule;
pub(crate) use due_times::{next_due, phase};
use extra_checks::ExtraChecks;
pub(crate) use overload::Load;
use overload::Overload;
use pace::Pace;
use progress::Progress;
use roles::RoleReview;
use scan::Scan;
use streaks::Streaks;
pub(crate) use streaks::pass_on_streak;
pub(crate) use unchecked_period::UncheckedPeriod;
pub(crate) use unchecked_period::previous_due;
pub(crate) use watermarks::update_checksum;
use watermarks::{HangingSearch, remove_from_checksum};

/// One turn may scan this many slices of targets, because a scan only reads a few fields of each target.
const SLICES_PER_SCAN: usize = 32;

/// A target's slot, its interval, and the offset of its checks within the interval in microseconds.
type Timing = (Slot, Duration, u64);

/// A target that is to be added to the schedule or removed from it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct ScheduleChange {
    timing: Timing,
    /// Numbers the additions and removals of one input in the order in which they were requested.
    sequence: usize,
}

/// An action that the scheduler requests from the rest of the node.
#[derive(Debug)]
pub(crate) enum Effect {
    /// Have the agent prepare the probe of this target.
    Define(Slot, Arc<Definition>, Source),
    /// Add this write to the next batch for the disk.
    Write(Write),
    /// Store this [`Owned`] record for the target: its owner, its standbys and which watermarks cover it.
    Owners(Slot, Owned),
    /// This node has become the target's owner.
    Acquired(Slot),
    /// A target must be checked again at this time, ahead of its schedule.
    Retry(Slot, Time),
    /// This node no longer owns the target, or the target's definition is being replaced.
    Disowned(Slot),
    /// This node no longer checks the target.
    Stopped(Slot),
}

#[derive(Debug, Default)]
pub(crate) struct Scheduler {
    due_times: Schedule,
    pace: Pace,
    /// Whether the current input may start due checks. A busy node lets due checks wait briefly,
    /// and starts them as a *group* to save CPU time. If every input started due checks, each
    /// arriving result would start the few that are waiting, and no large group would form.
    is_group_due: bool,
    overload: Overload,
    /// The targets to remove from and add to `due_times` at the end of the current input.
    removals: Vec<ScheduleChange>,
    additions: Vec<ScheduleChange>,
    /// Due times that previous owners missed, for targets taken over during the current input.
    missed_due_times: Vec<(NodeTime, Slot)>,
    /// When the [`NodeClock`], on which checks are scheduled, last jumped to follow the wall clock.
    clock_jumped_at: Time,
    streaks: Streaks,
    extra_checks: ExtraChecks,
    /// For each target that has moved to a new owner, when this node stops checking it.
    handovers: Deadlines,
    /// For each target that this node has recently stopped checking, the start of its last check. The time
    /// prevents a duplicate check if the target is assigned to this node again.
    last_starts_of_stopped: Deadlines,
    role_reviews: VecDeque<RoleReview>,
    /// The search for the owned targets that keep a watermark from advancing.
    hanging: Scan<HangingSearch>,
    progress: Progress,
    /// The most targets that one turn may process (`slice`), and the most that it may scan (`scan_max`).
    slice: usize,
    scan_max: usize,
    /// Limits how many obsolete entries are removed from the check queues between two ticks.
    drop_budget: Slice,
    /// The members that the failure detector suspects of being dead.
    suspects: BTreeSet<Arc<str>>,
    is_stopping: bool,
    totals: Totals,
    effects: VecDeque<Effect>,
}

impl Scheduler {
    pub(crate) fn new(in_flight_max: u32, slice: usize) -> Self {
        let slice = slice.max(1);
        let scan_max = slice.saturating_mul(SLICES_PER_SCAN);
        let mut drop_budget = Slice::default();
        drop_budget.renew(scan_max);
        Self {
            pace: Pace::new(in_flight_max),
            slice,
            scan_max,
            drop_budget,
            ..Self::default()
        }
    }

    pub(crate) fn poll(&mut self) -> Option<Effect> {
        crate::context::pop(&mut self.effects)
    }

    /// Continues the work that did not fit into earlier turns. Call this on ticks only. If it ran on every
    /// input, each result in a batch of check results would wait for another slice of work.
    pub(crate) fn tick(&mut self, cx: &mut Context<'_>, verdicts: &Verdicts) {
        self.drop_budget.renew(self.scan_max);
        self.continue_flush(cx, verdicts);
        self.continue_repeats(cx);
        self.scan_hanging(cx);
        let watermarks = self.progress.advance(cx, self.scan_max);
        if !watermarks.is_empty() {
            cx.freshness.publish(cx.cluster, cx.now, watermarks);
        }
    }

    /// When the scheduler needs its next tick: to start checks, flush streaks, end a handover or continue a
    /// scan.
    pub(crate) fn deadline(&self, now: Time, clock: &NodeClock) -> Option<Time> {
        let has_unfinished_work = self.streaks.is_flushing()
            || self.hanging.is_running()
            || self.progress.scan.is_running();
        if has_unfinished_work {
            return Some(now);
        }

        // Picks the earlier of two deadlines. An iterator chain would be slower on this hot path.
        let earlier = |a: Option<Time>, b: Option<Time>| match (a, b) {
            (Some(a), Some(b)) => Some(a.min(b)),
            _ => a.or(b),
        };
        let flush_or_handover = earlier(self.streaks.deadline(), self.handovers.first());
        if self.is_stopping {
            return flush_or_handover;
        }

        let next_start = earlier(self.next_group(clock), self.pace.deadline());
        let next_check = earlier(next_start, self.next_extra_checks());
        earlier(flush_or_handover, next_check)
    }

    /// When the next group of scheduled checks starts.
    fn next_group(&self, clock: &NodeClock) -> Option<Time> {
        Some(clock.time(self.due_times.deadline()?) + self.pace.grouping())
    }

    /// When the next extra checks are queued. Like scheduled checks, they wait briefly for others.
    fn next_extra_checks(&self) -> Option<Time> {
        Some(self.extra_checks.deadline()? + self.pace.grouping())
    }

    /// Whether [`Self::queue_extra_checks`] has work.
    pub(crate) fn are_extra_checks_due(&self, now: Time) -> bool {
        !self.is_stopping && self.next_extra_checks().is_some_and(|at| at <= now)
    }

    /// Forgets a deleted target, whose slot will be reused. `row` is the target's last row.
    pub(crate) fn remove(&mut self, cx: &mut Context<'_>, row: &Row) {
        let slot = row.slot;
        let role = cx.active[slot.index()].role;

        if role == Role::Owner {
            self.leave_round(cx, row);
        }
        remove_from_checksum(cx, row);

        self.delete_saved_streak(row.name());
        if role != Role::None {
            self.unschedule(slot, &row.scheduled());
        }
        self.extra_checks.remove(slot);
        cx.active.deactivate(slot);

        // Clear the slot's record, or the next target in this slot would look recently checked.
        self.effects
            .push_back(Effect::Owners(slot, Owned::default()));
    }

    /// Stops starting checks, and saves and sends the changed streaks without the usual delay.
    pub(crate) const fn stop(&mut self, now: Time) {
        self.is_stopping = true;
        self.streaks.flush_at = now;
    }

    pub(crate) const fn is_stopping(&self) -> bool {
        self.is_stopping
    }

    pub(crate) fn totals(&self) -> Totals {
        Totals {
            in_flight: self.pace.in_flight,
            waiting: self.pace.waiting(),
            ..self.totals
        }
    }

    pub(crate) const fn suspects(&self) -> &BTreeSet<Arc<str>> {
        &self.suspects
    }

    /// Describes for a user how close a target is to a change of status: its state, its counters and
    /// its next check. If this node does not check the target, only the state is known.
    pub(crate) fn explain(
        &self,
        now: Time,
        clock: &NodeClock,
        row: &Row,
        active: &ActiveCheck,
    ) -> Explanation {
        if !active.is_live {
            return Explanation {
                state: row.state(),
                ..Explanation::default()
            };
        }

        let phase = phase(row.name(), row.probe_tag(), active.interval);
        let next = next_due(clock.node(now), active.interval, phase);
        let next_check = self
            .extra_checks
            .next_check(row.slot, active, clock.time(next));
        let is_scheduled = active.counters.state != State::Paused && active.role != Role::None;
        Explanation {
            state: active.counters.state,
            failures: active.counters.failures,
            successes: active.counters.successes,
            window: active.counters.window,
            in_flight: active.in_flight,
            next_due: is_scheduled.then_some(next_check),
        }
    }
}

/// Counters of a node's own work.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// Checks started.
    pub started: u64,
    /// Checks skipped because the process stalled, or the previous check was still queued or running.
    pub skipped: u64,
    /// Checks in flight.
    pub in_flight: u32,
    /// Checks that are due but held back by the rate or concurrency limit.
    pub waiting: usize,
    /// Outcomes of checks whose target is gone or was redefined meanwhile.
    pub dropped: u64,
    /// Stored records that could not be read. Their targets start without a status.
    pub unreadable: u64,
    /// Probes that this node ran in order to vote at another node's request.
    pub confirmation_probes: u64,
}
