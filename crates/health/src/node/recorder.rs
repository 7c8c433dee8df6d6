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
    /// Maps each slot to whether the notes so far show this node as the owner, and to how long the previous
    /// owner's state stays valid after a takeover. The map is empty on a standalone node.
    owned: BTreeMap<Slot, (bool, Duration)>,
    /// Slots whose owner may have changed.
    moved: BTreeSet<Slot>,
}

/// The state that is counted for uptime. An unconfirmed outage counts as down, because users experience it.
const fn counted(state: State, is_outage: bool) -> State {
    match is_outage {
        true => State::Down,
        false => state,
    }
}

impl Recorder {
    /// Handles [`crate::Output::Define`].
    pub fn define(&mut self, slot: Slot, definition: &Definition, is_clustered: bool) {
        let alerting = definition.alerting.as_deref();
        let until_next = definition.interval + definition.timeout + LATE;
        let terms = Terms {
            name: name_of(&definition.name),
            // A check result counts for uptime until the target would be reported as stale.
            good_for: definition.interval + until_next,
            content: match definition.is_overall() {
                true => Duration::ZERO,
                false => alerting.and_then(|a| a.latency).unwrap_or(APDEX_THRESHOLD),
            },
        };
        self.notes.push(Note::Terms(slot, terms));
        if is_clustered {
            self.owned.entry(slot).or_default().1 = until_next;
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
        if self.moved.remove(&slot) || self.owned.get(&slot).is_some_and(|(was, _)| !was) {
            self.follow_owner(node, slot, at, &is_maintained);
        }
        // Slots are reused, so drop the result if the view still shows a deleted target in this slot.
        let is_same = |row: &&Row| {
            node.latest_row(slot)
                .is_some_and(|it| it.name() == row.name())
        };
        let Some(row) = node.view().row(slot).filter(is_same) else {
            return;
        };
        let mut state = counted(row.state(), row.is_outage());
        let mut is_excused = node.is_excused(slot, matches!(result, CheckResult::Failed(_)));
        if is_excused && node.has_risen(slot) {
            // This result ends the outage, so the time until the next check counts as up.
            (state, is_excused) = (State::Up, false);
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
        let view = node.view();
        let members = view
            .cluster_view()
            .map(|cluster_view| &cluster_view.members);
        if let Some(members) = members.filter(|it| !Arc::ptr_eq(it, &self.members)) {
            (self.members, self.is_urgent) = (Arc::clone(members), true);
            let owned = self.owned.iter();
            let moved = owned.filter(|(slot, (was, _))| node.owns(**slot) != *was);
            self.moved.extend(moved.map(|(slot, _)| *slot));
        }
        for slot in std::mem::take(&mut self.moved) {
            self.follow_owner(node, slot, now, &is_maintained);
        }
    }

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
        let is_maintained = |row: &Row| node.is_excused(slot, false) || is_maintained(row);
        if let Some((was, span)) = self.owned.get_mut(&slot) {
            if std::mem::replace(was, is_owner) == is_owner {
                return;
            }
            self.notes.push(match is_owner && !is_maintained(row) {
                true => Note::Trusted(slot, at, counted(row.state(), row.is_outage()), *span),
                false => Note::Left(slot),
            });
        }
        if is_owner && row.transition() > 0 && row.state() != State::Paused && !row.is_paused() {
            // If a node has yielded the target, assume that the target's last check had no result. Backdate
            // the `Resumed` note by one interval to account for that check.
            let missed = row.pace().0 * u32::from(node.is_yielded(row));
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
