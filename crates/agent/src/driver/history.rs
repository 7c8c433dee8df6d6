//! Collects check results and changes of ownership for the history, and hands it over on shutdown.
//!
//! Nothing here waits: results that the history thread cannot take are dropped and counted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use base::{Duration, Slot, Time, Wall};
use health::history::{Note, Seen, Terms};
use health::{Definition, Event, Finding, Input, Reason, Seat, State};

use super::{DRAIN, Driver};
use crate::storage::history::name_of;

/// The results collected since the last flush.
#[derive(Debug, Default)]
pub(super) struct HistoryBuffer {
    notes: Vec<Note>,
    pub(super) is_due: bool,
    at: Time,
    /// Whether any maintenance window is active. Usually none is, which saves a lookup per check.
    has_window: bool,
    /// The members as last seen. Owners change together with them.
    members: Arc<[Seat]>,
    /// In a cluster: whether the history takes this node for the owner of a slot.
    owned: BTreeMap<Slot, bool>,
    /// Slots whose owner may have changed.
    moved: BTreeSet<Slot>,
    /// When the shutdown began, while it waits for the history.
    leaving_since: Option<Time>,
    has_left: bool,
}

const FLUSH_INTERVAL: Duration = Duration::from_secs(1);
/// The number of notes that triggers an early flush.
const NOTES: usize = 16_384;
const APDEX_THRESHOLD: Duration = Duration::from_millis(500);

/// An unconfirmed outage counts as downtime, because users of the target experience it.
const fn counted(state: State, is_outage: bool) -> State {
    match is_outage {
        true => State::Down,
        false => state,
    }
}

impl HistoryBuffer {
    pub(super) fn forget(&mut self, slot: Slot) {
        self.owned.remove(&slot);
        self.moved.remove(&slot);
        self.notes.push(Note::Gone(slot));
    }
}

impl Driver {
    pub(super) fn record_definition(&mut self, slot: Slot, definition: &Definition) {
        let alerting = definition.alerting.as_deref();
        let terms = Terms {
            name: name_of(&definition.name),
            // A result is valid until it would be reported as stale.
            good_for: definition.interval * 2 + definition.timeout + Duration::from_secs(5),
            content: match definition.is_overall() {
                true => Duration::ZERO,
                false => alerting.and_then(|a| a.latency).unwrap_or(APDEX_THRESHOLD),
            },
        };
        self.history.notes.push(Note::Terms(slot, terms));
        if self.cluster.is_some() {
            self.history.owned.entry(slot).or_default();
            self.history.moved.insert(slot);
        }
    }

    /// Moves recording together with ownership, without waiting for a check that may be hours away.
    fn follow_owners(&mut self) {
        let (view, wall) = (Arc::clone(self.node.view()), self.handle.clock.wall());
        let this = &mut self.history;
        if let Some(fleet) = view
            .fleet()
            .filter(|fleet| !Arc::ptr_eq(&fleet.members, &this.members))
        {
            (this.members, this.is_due) = (Arc::clone(&fleet.members), true);
            let moved = this
                .owned
                .iter()
                .filter(|(slot, was)| self.node.owns(**slot) != **was);
            this.moved.extend(moved.map(|(slot, _)| *slot));
        }
        for slot in std::mem::take(&mut this.moved) {
            let is_owner = self.node.owns(slot);
            // A target that is not in the view yet is looked at again with the next members.
            let (Some(state), Some(defined)) = (view.state(slot), self.defined.get(&slot)) else {
                continue;
            };
            let span =
                defined.definition.interval + defined.definition.timeout + Duration::from_secs(5);
            let note = match is_owner && !self.is_maintained(slot, wall) {
                true => Note::Trusted(slot, wall, counted(state, view.is_outage(slot)), span),
                false => Note::Left(slot),
            };
            if self.history.owned.insert(slot, is_owner) != Some(is_owner) {
                self.history.notes.push(note);
            }
        }
    }

    /// Gives all targets away. The node leaves once peers have their history, or after [`DRAIN`].
    pub(super) fn drain_and_leave(&mut self) {
        self.is_leaving = true;
        self.handle.ready.store(false, Relaxed);
        self.history
            .leaving_since
            .get_or_insert(self.handle.clock.now());
        self.last_request.0 += 1;
        self.feed(Input::Drain(self.last_request));
    }

    /// Whether the shutdown is waiting for the history, which does not wake the driver.
    pub(super) const fn awaits_history(&self) -> bool {
        self.history.leaving_since.is_some()
    }

    fn leave_once_handed_over(&mut self) {
        let Some(since) = self.history.leaving_since else {
            return;
        };
        let live = self
            .history
            .members
            .iter()
            .filter(|seat| matches!(seat.state, "alive" | "suspect"));
        // A draining node keeps only targets that no other node can take, as in a one-node zone.
        let is_drained = |seat: &Seat| seat.name == self.handle.identity.name && seat.is_draining;
        let is_final = live.clone().any(is_drained) || live.clone().all(|seat| seat.is_draining);
        if is_final && !std::mem::replace(&mut self.history.has_left, true) {
            self.handle.history.leave();
        }
        let remaining = DRAIN.saturating_sub(self.handle.clock.now().since(since));
        if !self.handle.history.is_handed_over() {
            if !remaining.is_zero() {
                return;
            }
            tracing::warn!(
                event = "history_handover_timeout",
                backlog = self.handle.history.tally().backlog,
                "handing over the history timed out; keep this data directory until roundsman_history_backlog is 0 on the other nodes"
            );
        }
        self.history.leaving_since = None;
        self.feed(Input::Leave(remaining));
    }

    pub(super) fn record_transition(&mut self, event: &Event) {
        let at = event.transition.at;
        let is_outage = event.transition.reason == Reason::Unconfirmed;
        let to = counted(event.transition.to, is_outage);
        let name = name_of(&event.target);
        self.history.notes.push(Note::Turned(name, at, to));
        // An outage that readers can see must survive a crash.
        self.history.is_due = true;
    }

    /// Records a check result. Only the owner's results count towards uptime.
    pub(super) fn record_check(&mut self, slot: Slot, at: Wall, finding: Finding, took: Duration) {
        if !self.node.owns(slot) {
            return self.history.notes.push(Note::Left(slot));
        }
        let view = self.node.view();
        let Some(state) = view.state(slot) else {
            return;
        };
        let state = counted(state, view.is_outage(slot));
        let is_conclusive = !matches!(finding, Finding::Inconclusive(_));
        let seen = Seen {
            at,
            state,
            passed: (finding == Finding::Passed).then_some(took),
            counts: is_conclusive && !(self.history.has_window && self.is_maintained(slot, at)),
        };
        self.history.notes.push(Note::Seen(slot, seen));
    }

    fn is_maintained(&self, slot: Slot, now: Wall) -> bool {
        let name = self
            .defined
            .get(&slot)
            .map(|defined| &defined.definition.name);
        let row = name.and_then(|name| self.node.view().find(name));
        row.is_some_and(|row| self.handle.is_maintained(row, now))
    }

    /// Passes what was collected to the history thread.
    pub(super) fn hand_over(&mut self) {
        self.follow_owners();
        self.send_notes();
        self.leave_once_handed_over();
    }

    fn send_notes(&mut self) {
        let now = self.handle.clock.now();
        let is_due = now.since(self.history.at) >= FLUSH_INTERVAL || self.history.is_due;
        if !is_due && self.history.notes.len() < NOTES {
            return;
        }
        (self.history.at, self.history.is_due) = (now, false);
        let wall = self.handle.clock.wall();
        let board = self.handle.board.load();
        let mut windows = board.quiet.windows.iter();
        self.history.has_window = windows.any(|window| window.is_active(wall));
        let notes = std::mem::take(&mut self.history.notes);
        if let Err(mut refused) = self.handle.history.note(notes) {
            self.handle.meters.history_dropped.add(1);
            // Without these, a target would not be recorded at all.
            refused.retain(|note| matches!(note, Note::Terms(..) | Note::Gone(_)));
            refused.push(Note::Dropped);
            self.history.notes = refused;
        }
    }
}
