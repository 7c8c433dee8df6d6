//! Turns a node's outputs into [`Note`]s for the uptime history.
//!
//! The agent and the simulator share it, so both count the same time as up and as down.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Duration, Slot, Wall};
use model::{CheckResult, Definition, Event, Reason, State};

use crate::history::{Note, Seen, Terms, name_of};
use crate::{MemberView, Node, Row};

const APDEX_THRESHOLD: Duration = Duration::from_millis(500);
/// A margin for late results, added to a result's validity. Time without a valid result counts as unobserved.
const LATE: Duration = Duration::from_secs(5);

/// Collects [`Note`]s until [`Recorder::take`] is called.
#[derive(Debug, Default)]
pub struct Recorder {
    notes: Vec<Note>,
    is_urgent: bool,
    /// The members in the last view, to detect membership changes, which also move targets.
    members: Arc<[MemberView]>,
    /// The ownership of each slot. The map is empty on a standalone node.
    owned: BTreeMap<Slot, Ownership>,
    /// Slots whose owner may have changed.
    moved: BTreeSet<Slot>,
}

/// What the notes so far say about the owner of a target.
#[derive(Debug, Default)]
struct Ownership {
    /// Whether the notes show this node as the owner.
    is_owner: bool,
    /// How long the previous owner's state stays valid after a takeover.
    trusted_for: Duration,
}

/// The state that is counted for uptime. An unconfirmed outage counts as down, because users experience it.
const fn counted(state: State, is_outage: bool) -> State {
    if is_outage { State::Down } else { state }
}

impl Recorder {
    /// Handles [`crate::Output::Define`].
    pub fn define(&mut self, slot: Slot, definition: &Definition, is_clustered: bool) {
        let alerting = definition.alerting.as_deref();
        let until_next = definition.interval + definition.timeout + LATE;
        let latency_threshold = if definition.is_overall() {
            Duration::ZERO
        } else {
            alerting
                .and_then(|alerting| alerting.latency)
                .unwrap_or(APDEX_THRESHOLD)
        };
        let terms = Terms {
            name: name_of(&definition.name),
            // A check result counts for uptime until the target would be reported as stale.
            good_for: definition.interval + until_next,
            content: latency_threshold,
        };
        self.notes.push(Note::Terms(slot, terms));

        if is_clustered {
            self.owned.entry(slot).or_default().trusted_for = until_next;
        }
        self.moved.insert(slot);
    }

    /// Handles [`crate::Output::Undefine`].
    pub fn undefine(&mut self, slot: Slot) {
        self.owned.remove(&slot);
        self.moved.remove(&slot);
        self.notes.push(Note::Gone(slot));
    }

    /// Records a change of state.
    pub fn transition(&mut self, event: &Event) {
        let transition = event.transition;
        let to = counted(transition.to, transition.reason == Reason::Unconfirmed);
        let name = name_of(&event.target);
        self.notes.push(Note::StateChanged(name, transition.at, to));
        // Send the note to the history at once, because an outage that readers can see must survive a crash.
        self.is_urgent = true;
    }

    /// Records a check's time, result and latency. Only the owner's results count towards uptime.
    pub fn check(
        &mut self,
        node: &Node,
        slot: Slot,
        (at, result, took): (Wall, CheckResult, Duration),
        is_maintained: impl Fn(&Row) -> bool,
    ) {
        if !node.owns(slot) {
            return self.notes.push(Note::Left(slot));
        }

        // After a takeover, a result can arrive before the view shows the new owner. Note the takeover first.
        let may_have_moved = self.moved.remove(&slot);
        if may_have_moved || self.owned.get(&slot).is_some_and(|noted| !noted.is_owner) {
            self.follow_owner(node, slot, at, &is_maintained);
        }

        // Slots are reused, so drop the result if the view still shows a deleted target in this slot.
        let is_same = |row: &&Row| {
            node.latest_row(slot)
                .is_some_and(|latest| latest.name() == row.name())
        };
        let Some(row) = node.view().row(slot).filter(is_same) else {
            return;
        };

        let mut state = counted(row.state(), row.is_outage());
        let has_failed = matches!(result, CheckResult::Failed(_));
        let mut is_excused = node.is_excused(slot, has_failed);
        if is_excused && node.has_risen(slot) {
            // This result ends the outage, so the time until the next check counts as up.
            state = State::Up;
            is_excused = false;
        }
        let is_excused = is_excused || is_maintained(row) || row.awaits_first_heartbeat();

        let seen = Seen {
            at,
            state,
            passed: (result == CheckResult::Passed).then_some(took),
            counts: !matches!(result, CheckResult::Inconclusive(_)) && !is_excused,
            is_excused,
        };
        self.notes.push(Note::Seen(slot, seen));
    }

    /// Starts or stops recording uptime for the targets that this node has gained or lost. This cannot wait
    /// for their next check, which may be hours away.
    pub fn follow_owners(&mut self, node: &Node, now: Wall, is_maintained: impl Fn(&Row) -> bool) {
        if let Some(cluster_view) = node.view().cluster_view()
            && !Arc::ptr_eq(&cluster_view.members, &self.members)
        {
            self.members = Arc::clone(&cluster_view.members);
            self.is_urgent = true;
            for (slot, noted) in &self.owned {
                if node.owns(*slot) != noted.is_owner {
                    self.moved.insert(*slot);
                }
            }
        }

        for slot in std::mem::take(&mut self.moved) {
            self.follow_owner(node, slot, now, &is_maintained);
        }
    }

    /// Notes that this node has gained or lost a target, unless the notes already show that.
    fn follow_owner(
        &mut self,
        node: &Node,
        slot: Slot,
        at: Wall,
        is_maintained: &impl Fn(&Row) -> bool,
    ) {
        let Some(row) = node.latest_row(slot) else {
            return;
        };
        let is_owner = node.owns(slot);
        let has_failed = false;
        let is_maintained = |row: &Row| node.is_excused(slot, has_failed) || is_maintained(row);

        if let Some(noted) = self.owned.get_mut(&slot) {
            if noted.is_owner == is_owner {
                return;
            }
            noted.is_owner = is_owner;
            let note = if is_owner && !is_maintained(row) {
                let state = counted(row.state(), row.is_outage());
                Note::Trusted(slot, at, state, noted.trusted_for)
            } else {
                Note::Left(slot)
            };
            self.notes.push(note);
        }

        let has_status = row.transition() > 0;
        if is_owner && has_status && row.state() != State::Paused && !row.is_paused() {
            // If a node has yielded the target, assume that the target's last check had no result. Backdate
            // the `Resumed` note by one interval to account for that check.
            let (interval, _timeout) = row.pace();
            let missed = if node.is_yielded(row) {
                interval
            } else {
                Duration::ZERO
            };
            self.notes.push(Note::Resumed {
                slot,
                at: Wall(at.0 - i64::try_from(missed.as_millis()).unwrap_or(0)),
                since: row.since(),
                is_excused: is_maintained(row) || row.awaits_first_heartbeat(),
            });

            // If one node after another yields the target, no node owns it for long enough to notice that the
            // target is not being checked. Record the gap now instead.
            if node.is_passed_around(row) && !is_maintained(row) {
                self.notes.push(Note::Unchecked(slot));
            }
        }
    }

    /// Whether the notes must be passed to the history at once: one is urgent, or there are `limit` or more.
    #[must_use]
    pub const fn is_due(&self, limit: usize) -> bool {
        self.is_urgent || self.notes.len() >= limit
    }

    /// Removes and returns the notes.
    pub fn take(&mut self) -> Vec<Note> {
        self.is_urgent = false;
        std::mem::take(&mut self.notes)
    }

    /// Takes back notes that the history could not accept. Only the notes that add or remove a target are
    /// kept, because the history of those targets would be wrong without them.
    pub fn put_back(&mut self, mut refused: Vec<Note>) {
        refused.retain(|note| matches!(note, Note::Terms(..) | Note::Gone(_)));
        refused.push(Note::Dropped);
        self.notes = refused;
    }
}
