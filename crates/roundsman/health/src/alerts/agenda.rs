//! Keeps the times at which the next steps of the work on alerts are due.

use base::{Duration, Time};

/// The minimum time between two evaluations. If many subjects are tracked, the minimum rises to
/// `EVALUATE_PER_SUBJECT` times their number.
const EVALUATE_EVERY: Duration = Duration::from_millis(50);
const EVALUATE_PER_SUBJECT: Duration = Duration::from_micros(40);
/// The pause between two slices of work, which lets checks run.
pub(crate) const SLICE_EVERY: Duration = Duration::from_millis(10);
/// A step is large if it handles this many alerts or writes, whatever the size of a slice.
const LARGE_STEP: usize = 1_000;
/// Several inputs may carry the same time. One that is this much later was read after the step.
const CLOCK_ADVANCE: Duration = Duration::from_millis(1);

/// The times of the next evaluation, dispatch and writes.
///
/// An *evaluation* finds the alerts that are due, and fills each sink's queue. It may take several
/// turns. An alert that must wait is dropped, and a later evaluation finds it again. To *dispatch*
/// is to send the queued messages, and to time out those in flight.
#[derive(Debug, Default)]
pub(super) struct Agenda {
    /// When the next evaluation is needed even if no input arrives.
    evaluation_due: Option<Time>,
    evaluated_at: Time,
    /// `None` unless an evaluation is in progress.
    next_slice: Option<Time>,
    next_dispatch: Option<Time>,
    writes_paused_until: Time,
    rest: Rest,
}

/// The pause of all work on alerts that follows a large step, so that such steps do not add up to
/// one long delay of the checks.
#[derive(Clone, Copy, Debug, Default)]
enum Rest {
    #[default]
    Over,
    /// The step may take longer than the rest, and only its start is known. The rest therefore
    /// begins with the first turn at or after this time.
    BeginsAt(Time),
    EndsAt(Time),
}

impl Agenda {
    /// Requests an evaluation, because something has changed since the last one began.
    pub(super) const fn evaluate_soon(&mut self) {
        self.evaluation_due = Some(Time::ZERO);
    }

    pub(super) fn evaluate_at(&mut self, at: Time) {
        lower(&mut self.evaluation_due, at);
    }

    /// Requests the next slice of the evaluation in progress.
    pub(super) fn continue_at(&mut self, at: Time) {
        lower(&mut self.next_slice, at);
    }

    pub(super) fn dispatch_at(&mut self, at: Time) {
        lower(&mut self.next_dispatch, at);
    }

    /// When the next slice runs or, between evaluations, the next evaluation begins.
    pub(super) fn next_evaluation(&self, tracked_subjects: usize) -> Option<Time> {
        let count = u32::try_from(tracked_subjects).unwrap_or(u32::MAX);
        let earliest = self.evaluated_at + EVALUATE_EVERY.max(EVALUATE_PER_SUBJECT * count);
        let next_begin = self.evaluation_due.map(|due| due.max(earliest));
        self.next_slice.or(next_begin)
    }

    /// Begins an evaluation if one is due and the previous one has ended. Returns whether it did.
    pub(super) fn begin_evaluation_if_due(&mut self, now: Time, tracked_subjects: usize) -> bool {
        let next = self.next_evaluation(tracked_subjects);
        let is_due = self.next_slice.is_none() && next.is_some_and(|at| at <= now);
        if is_due {
            self.evaluated_at = now;
            self.evaluation_due = None;
            self.next_slice = Some(now);
        }
        is_due
    }

    /// When the last evaluation began.
    pub(super) const fn evaluated_at(&self) -> Time {
        self.evaluated_at
    }

    pub(super) const fn next_slice(&self) -> Option<Time> {
        self.next_slice
    }

    /// Returns whether a slice is due. Work that remains after it must request the next one.
    pub(super) fn take_due_slice(&mut self, now: Time) -> bool {
        self.next_slice.take_if(|at| *at <= now).is_some()
    }

    pub(super) const fn next_dispatch(&self) -> Option<Time> {
        self.next_dispatch
    }

    /// Call this before a dispatch. Work that remains after it must request the next one.
    pub(super) const fn clear_dispatch(&mut self) {
        self.next_dispatch = None;
    }

    pub(super) const fn writes_paused_until(&self) -> Time {
        self.writes_paused_until
    }

    pub(super) fn pause_writes(&mut self, now: Time) {
        self.writes_paused_until = now + SLICE_EVERY;
    }

    /// Notes a step that has handled `size` alerts or writes, in the turn that began at `now`.
    pub(super) fn note_step(&mut self, size: usize, now: Time) {
        if size >= LARGE_STEP {
            self.rest = Rest::BeginsAt(now + CLOCK_ADVANCE);
        }
    }

    /// Begins or ends the rest, if that is due.
    pub(super) fn advance_rest(&mut self, now: Time) {
        match self.rest {
            Rest::BeginsAt(at) if at <= now => self.rest = Rest::EndsAt(now + SLICE_EVERY),
            Rest::EndsAt(at) if at <= now => self.rest = Rest::Over,
            _ => {}
        }
    }

    /// When [`Self::advance_rest`] must be called next; `None` if the rest is over.
    pub(super) const fn rest_deadline(&self) -> Option<Time> {
        match self.rest {
            Rest::Over => None,
            Rest::BeginsAt(at) | Rest::EndsAt(at) => Some(at),
        }
    }
}

/// Sets `earliest` to `at`, unless it is earlier already.
pub(super) fn lower<T: Copy + Ord>(earliest: &mut Option<T>, at: T) {
    *earliest = Some(earliest.map_or(at, |other| other.min(at)));
}
