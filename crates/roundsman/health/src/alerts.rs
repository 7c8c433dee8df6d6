//! The alerts state machine: decides what to send to each sink, when, and from which node.
//!
//! Each sink is notified at least once of an outage, unless the outage ends before the alert can be
//! sent. A sink that may have received the alert is also notified of the recovery. Messages are not
//! stored. Instead, the store holds *delivery records* for each sink: what may have been delivered
//! (written before the request) and what was delivered (written after the response). One node sends
//! to a sink, and the next takes over if that node fails (`sender.rs`). An alert passes through
//! `evaluation.rs`, `due.rs`, `sorting.rs`, `groups.rs`, `waiting.rs`, `batching.rs`,
//! `dispatch.rs`, `writes.rs`, `message.rs`, `outcome.rs` and `retry.rs`.
//!
//! - A *sink* is a destination for notifications, such as a chat channel or a pager.
//! - A *subject* is a target or a node. An *incident* is one thing that is wrong with it: an
//!   outage, or a *warning*, such as an expiring certificate.
//! - A *gap* is a time in which no node can check a target (`Subject::is_unchecked`). It counts as
//!   an outage, although the target may be healthy.
//! - A target is *flapping* if it has gone down three times in ten minutes. It is *stable* again
//!   after ten minutes without a change of state.
//! - An *evaluation* searches for the alerts that are due, by comparing a sink's delivery records
//!   with the current incidents, and queues them. It runs in *slices* of a limited number of
//!   subjects, one per turn, so that it does not delay checks.
//! - To *dispatch* is to send the queued messages, and to time out those in flight.
//! - A *silence* or a maintenance window suppresses the alerts that it matches. Each turn has a
//!   budget for this matching, and the incidents that exceed it form the silences' *backlog*.
//!
//! `now` is the monotonic clock, and `wall` the wall clock. Start reading at [`Alerts::turn`].
//! Message formats and transports are outside this module.

mod acknowledgements;
mod batching;
mod cursor;
mod delivery;
mod dispatch;
mod due;
mod evaluation;
mod groups;
mod inputs;
mod message;
mod open;
mod outcome;
mod queries;
mod record;
mod rest;
mod retention;
mod retry;
mod sender;
mod silences;
mod sorting;
mod status;
mod subjects;
#[cfg(test)]
mod tests;
mod uncertain_delivery;
mod usable_sinks;
mod waiting;
mod warnings;
mod writes;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use base::{Duration, Time, Wall};
use ownership::Member;

pub(crate) use crate::cluster::keys::alerts::Key;
pub use acknowledgements::{AlertId, AlertKind, Scope};
use delivery::Delivery;
pub(crate) use model::alerting::*;
pub use open::{AlertQuery, OpenAlert, OpenAlerts};
pub(crate) use record::DeliveryRecord;
use rest::Rest;
pub use sender::Failure;
use silences::Silences;
pub use status::{AlertStatus, AwaitedRun, Standing};
use subjects::SharedTexts;
pub(crate) use usable_sinks::UsableSinks;
pub(crate) use writes::RecordsWrite;

use crate::defect::Defect;
use crate::uplink::Avoided;

/// The minimum time between two evaluations. If many subjects are tracked, the minimum rises to
/// `EVALUATE_PER_SUBJECT` times their number.
const EVALUATE_EVERY: Duration = Duration::from_millis(50);
const EVALUATE_PER_SUBJECT: Duration = Duration::from_micros(40);
/// Searches, writes and the matching of silences are done in slices. This pause between them
/// lets checks run.
pub(crate) const SLICE_EVERY: Duration = Duration::from_millis(10);

/// An event that the alerts state machine handles.
#[derive(Clone, Debug)]
pub(crate) enum Input {
    /// The config in effect.
    Plan(Arc<Plan>),
    /// The live members, each with the sinks that it can send to.
    Members(Vec<(Member, UsableSinks)>),
    /// The current state of the target or node with this id; `None` if it was removed. The state is kept only
    /// while the target or node has an incident or a delivery record.
    Subject(Arc<str>, Option<Arc<Subject>>),
    /// All targets and nodes that have an incident have been passed in as [`Input::Subject`]. Until then, no
    /// alerts are evaluated, because a missing incident would look like a recovery.
    Complete,
    /// The current values of a store key. There are several if they were written concurrently.
    Stored(Key, Vec<Vec<u8>>),
    /// The [`Output::Write`] with this number is on two nodes' disks, or on this node's if it has no peers.
    Safe(u64),
    /// The result of an attempt to deliver a message.
    Answered(u64, Answer),
    /// These servers of sinks have failed this node's uplink tests, so this node must avoid sending to them.
    Avoid(Avoided),
    /// This process was stalled.
    StoodStill,
    /// A node has returned, perhaps from the other side of a partition.
    Reconnected,
    /// The delivery records were restored from a backup.
    Restored,
    /// Whether this node is about to pass its sinks to other nodes. It starts no message meanwhile,
    /// because the next sender would not know of it.
    HandingOver(bool),
    /// The process is about to exit, so no further message may be started.
    Stopping,
}

/// An effect that the node must execute.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Output {
    /// Write or delete this key in the replicated store, and confirm the write's number with [`Input::Safe`].
    Write(u64, Key, Option<Vec<u8>>),
    /// Deliver this message to its sink.
    Send(Box<Message>),
    /// The state shown to readers has changed.
    AlertStatus(Arc<AlertStatus>),
}

/// The state machine that decides which alerts this node sends; see the module documentation.
#[derive(Debug, Default)]
pub(crate) struct Alerts {
    me: Arc<str>,
    /// The live members and the sinks that each can send to; `None` on a standalone node.
    members: Option<Vec<(Member, UsableSinks)>>,
    /// The silences and maintenance windows. `silences` is the index for matching them.
    quiet: Arc<Quiet>,
    /// The targets and nodes that have an incident or a delivery record, by id.
    subjects: BTreeMap<Arc<str>, Arc<Subject>>,
    shared_texts: SharedTexts,
    /// The last subject that the search for healthy ones has visited; `None` between two searches.
    last_swept: Option<Arc<str>>,
    /// The next timeout of each flapping target, earliest first.
    flapping_timeouts: BTreeSet<(Wall, Arc<str>)>,
    /// When each flapping target will count as stable again. A wrong wall clock cannot affect these times.
    stable_at: BTreeMap<Arc<str>, Time>,
    /// A dead man's switch is an external monitor that raises an alarm when this node stops calling it. The
    /// calls are suspended until this time, because some alerts may not have been delivered yet.
    all_switches_suspended_until: Time,
    silences: Silences,
    /// See [`AlertStatus::lapsed`].
    lapsed: Arc<BTreeSet<Arc<str>>>,
    /// When this process received each silence.
    silences_received: BTreeMap<Arc<str>, Time>,
    /// The delivery state of each sink, by name.
    deliveries: BTreeMap<Arc<str>, Delivery>,
    /// The sinks' servers that are unreachable from this node, or to which its link is lossy.
    bad_links: Avoided,
    /// See [`Input::Complete`].
    has_received_incidents: bool,
    /// A config revision is waiting to be applied, and may define targets that this node does not know yet.
    awaits_targets: bool,
    /// See [`Input::HandingOver`].
    is_handing_over: bool,
    is_stopping: bool,
    /// Contact with a peer is intermittent, so its changes to delivery records may take minutes to arrive.
    pub(crate) has_lossy_peer: bool,
    /// After a stall or a reconnection, no message starts before this time, so that the writes of peers can
    /// arrive first.
    catch_up_until: Time,
    /// Something has changed since the last evaluation began, so another is needed.
    needs_evaluation: bool,
    /// When the last evaluation began.
    evaluated_at: Time,
    /// When the next evaluation is needed even if no input arrives.
    evaluation_due: Option<Time>,
    /// The maximum number of subjects in one slice of an evaluation.
    slice_size: usize,
    /// When the next slice runs; `None` unless an evaluation is in progress.
    next_slice_at: Option<Time>,
    /// The queued writes of delivery records wait until this time.
    writes_paused_until: Time,
    rest: Rest,
    /// How many alerts the passes of all sortings have visited.
    #[cfg(test)]
    pub(crate) sorted: usize,
    /// When `dispatch` must next run, to send the queued messages or to time out those in flight.
    next_dispatch: Option<Time>,
    /// When this node last saw a target whose checks were failing but that was not marked as down yet.
    failing_seen_at: Option<Time>,
    /// The last number that was given to a store write or a message.
    last_number: u64,
    status: Arc<AlertStatus>,
    outputs: VecDeque<Output>,
    defect: Option<Defect>,
}

impl Alerts {
    /// Creates the state machine of the node `me`, without any sinks or incidents. `slice_size`
    /// limits how many targets and nodes one step of the search for due alerts visits.
    pub(crate) fn new(
        me: Arc<str>,
        patterns: Patterns,
        slice_size: usize,
        defect: Option<Defect>,
    ) -> Self {
        let quiet = Quiet {
            patterns,
            ..Quiet::default()
        };
        Self {
            me,
            quiet: Arc::new(quiet),
            silences: Silences::new(patterns),
            slice_size,
            defect,
            ..Self::default()
        }
    }

    /// The next output; drain until `None`.
    pub(crate) fn poll(&mut self) -> Option<Output> {
        let output = self.outputs.pop_front();
        if output.is_none() {
            for delivery in self.deliveries.values_mut() {
                delivery.writes.renew_slice();
            }
        }
        output
    }

    pub(crate) fn has_outputs(&self) -> bool {
        !self.outputs.is_empty()
    }

    /// When [`Self::turn`] must be called next.
    pub(crate) fn deadline(&self) -> Option<Time> {
        let next_evaluation = self.next_slice_at.or(self.next_evaluation());
        let deadlines = [next_evaluation, self.next_dispatch, self.next_writes()];
        let next_work = deadlines.into_iter().flatten().min();
        self.rest.deadline().or(next_work)
    }

    /// When work that did not fit into one turn continues: an evaluation, the silences' backlog, or
    /// the queued writes.
    pub(crate) fn next_slice(&self) -> Option<Time> {
        let silences = self.next_dispatch.filter(|_| self.silences.has_backlog());
        let slices = [self.next_slice_at, silences, self.next_writes()];
        let next_slice = slices.into_iter().flatten().min();
        self.rest.deadline().or(next_slice)
    }

    /// When the next evaluation begins; `None` if nothing calls for one.
    fn next_evaluation(&self) -> Option<Time> {
        let wanted = if self.needs_evaluation {
            Time::ZERO
        } else {
            self.evaluation_due?
        };
        Some(wanted.max(self.evaluated_at + self.evaluation_interval()))
    }

    /// The least time between two evaluations, each of which visits every tracked subject.
    fn evaluation_interval(&self) -> Duration {
        let count = u32::try_from(self.subjects.len()).unwrap_or(u32::MAX);
        EVALUATE_EVERY.max(EVALUATE_PER_SUBJECT * count)
    }

    /// Begins or continues the evaluations, dispatches each sink's messages, and publishes the
    /// status. Does nothing before the time that `deadline` returns.
    ///
    /// The callback `is_any_target_failing` returns whether any target has failed a check but is
    /// not marked as down yet. New alerts wait briefly for such a target, so that they can share a
    /// message.
    pub(crate) fn turn(&mut self, now: Time, wall: Wall, is_any_target_failing: &dyn Fn() -> bool) {
        self.rest.advance(now);

        let is_due = self.deadline().is_some_and(|at| at <= now);
        if !is_due {
            return;
        }
        // The steps below set `next_dispatch` again if they leave work for later.
        self.next_dispatch = None;
        self.silences.renew_budget();

        // The backlog is the incidents that have yet to be matched against the silences. New
        // evaluations discard the backlog, so work on it only if none begin.
        if self.should_begin_evaluations(now) {
            self.begin_evaluations(now, wall);
        } else if self.silences.has_backlog() {
            self.work_off_silence_backlog();
        }

        if self.next_slice_at.is_some_and(|at| at <= now) {
            self.continue_evaluations(now, wall, is_any_target_failing);
        }
        if self.silences.has_backlog() {
            // Request another turn for the rest of the backlog.
            self.dispatch_at(now + SLICE_EVERY);
        }

        self.for_each_sink(|this, sink, delivery| this.dispatch(sink, delivery, now, wall));
        self.continue_writes(now);
        self.publish_status();
    }

    /// Whether an evaluation is due, and the previous one, which may take several turns, has ended.
    fn should_begin_evaluations(&self, now: Time) -> bool {
        let is_evaluating = self.next_slice_at.is_some();
        !is_evaluating && self.next_evaluation().is_some_and(|due| due <= now)
    }

    /// Matches more of the backlog against the silences. The last evaluation has left out the
    /// alerts of those incidents, so this requests another.
    fn work_off_silence_backlog(&mut self) {
        self.silences.match_backlog(&self.subjects);
        self.needs_evaluation = true;
    }

    /// Begins each sink's evaluation, which is the search for its due alerts. Flapping, silences
    /// and acknowledgements are brought up to date first, because they decide what is due.
    fn begin_evaluations(&mut self, now: Time, wall: Wall) {
        self.evaluated_at = now;
        self.needs_evaluation = false;
        self.evaluation_due = None;

        self.expire_flapping(now, wall);
        self.forget_old_silences(now, wall);
        self.review_acknowledgements(now, wall);
        self.refresh_silences(now, wall);

        self.for_each_sink(|this, sink, delivery| this.begin_evaluation(sink, delivery, now, wall));
        self.next_slice_at = Some(now);

        // Evaluate again when the next silence or maintenance window begins or ends.
        if let Some(next) = self.quiet.next(wall) {
            self.evaluate_at_wall(now, wall, next);
        }
    }

    /// Runs one slice of each sink's evaluation. Once all have finished, drops one slice of the
    /// subjects that are no longer needed.
    fn continue_evaluations(
        &mut self,
        now: Time,
        wall: Wall,
        is_any_target_failing: &dyn Fn() -> bool,
    ) {
        // Each evaluation that remains unfinished sets `next_slice_at` again.
        self.next_slice_at = None;
        self.for_each_sink(|this, sink, delivery| {
            this.continue_evaluation(sink, delivery, now, wall, is_any_target_failing)
        });

        if self.next_slice_at.is_some() {
            return;
        }

        let has_visited_all = self.drop_healthy_subjects();
        if !has_visited_all {
            // Continue at the next tick, because the next evaluation waits for this.
            self.continue_at(now);
        }
    }

    /// Whether an incident that this node lacks has really ended. After a start, a stall or a
    /// reconnection, it may be missing only because this node has not learned of it yet.
    fn knows_all_incidents(&self, now: Time) -> bool {
        self.has_received_incidents && now >= self.catch_up_until
    }

    /// Sets whether a config revision is waiting to be applied. While one is waiting, an unknown target does
    /// not count as removed and gets no recovery, because the revision may define the target.
    pub(crate) const fn set_revision_pending(&mut self, awaits: bool) {
        self.needs_evaluation |= self.awaits_targets && !awaits;
        self.awaits_targets = awaits;
    }

    /// Calls `visit` for each sink that this node can send to, and resets `usable_since` for the
    /// others. `self.deliveries` is empty during the calls.
    fn for_each_sink(&mut self, mut visit: impl FnMut(&mut Self, &Sink, &mut Delivery)) {
        let mut deliveries = std::mem::take(&mut self.deliveries);
        for delivery in deliveries.values_mut() {
            if let Some(sink) = delivery.sink.clone() {
                visit(self, &sink, delivery);
            } else {
                delivery.usable_since = None;
            }
        }
        self.deliveries = deliveries;
    }

    /// Ensures that the queued and in-flight messages are attended to by the time `at`.
    fn dispatch_at(&mut self, at: Time) {
        self.next_dispatch = Some(self.next_dispatch.map_or(at, |next| next.min(at)));
    }

    /// Ensures that the next slice of the evaluations runs by the time `at`.
    fn continue_at(&mut self, at: Time) {
        self.next_slice_at = Some(self.next_slice_at.map_or(at, |next| next.min(at)));
    }

    /// Ensures that an evaluation begins at the time `at`, even if no input arrives.
    fn evaluate_at(&mut self, at: Time) {
        self.evaluation_due = Some(self.evaluation_due.map_or(at, |due| due.min(at)));
    }

    /// Like [`Self::evaluate_at`], for a time on the wall clock.
    fn evaluate_at_wall(&mut self, now: Time, wall: Wall, at: Wall) {
        let millis = u64::try_from(at.0.saturating_sub(wall.0)).unwrap_or(0);
        // Wake after at most 15 s, because the wall clock may be corrected during a long wait.
        self.evaluate_at(now + Duration::from_millis(millis.clamp(10, 15_000)));
    }
}
