//! Turns a node's outputs into [`Note`]s for the uptime history.
//!
//! The agent and the simulator share it, so both count the same time as up and as down. Only a target's owner
//! records its uptime. Time is *excused* if it counts as neither, as during a maintenance window.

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

/// The time from which a node that takes a target over at `now` answers for its checks. If a node has yielded
/// the target, its last check is assumed to have had no result, so the time is one interval earlier.
fn resumed_at(node: &Node, row: &Row, now: Wall) -> Wall {
    if !node.is_yielded(row) {
        return now;
    }
    let (interval, _timeout) = row.pace();
    Wall(now.0 - i64::try_from(interval.as_millis()).unwrap_or(0))
}

/// A target's row as readers see it. Slots are reused, so this returns `None` if the view still shows a
/// deleted target in the slot.
fn row_in_view(node: &Node, slot: Slot) -> Option<&Row> {
    let shown = node.view().row(slot)?;
    let latest = node.latest_row(slot)?;
    (shown.name() == latest.name()).then_some(shown)
}

impl Recorder {
    /// Handles [`crate::Output::Define`]: tells the history how to count the results of the target in `slot`.
    /// `is_clustered` is whether the node may have peers, and so may gain and lose the target.
    pub fn define(&mut self, slot: Slot, definition: &Definition, is_clustered: bool) {
        // Responses up to this time are satisfactory for the Apdex score. The overall state of a target that
        // is checked from each zone has no response times.
        let latency_threshold = if definition.is_overall() {
            Duration::ZERO
        } else {
            let alerting = definition.alerting.as_deref();
            alerting
                .and_then(|alerting| alerting.latency)
                .unwrap_or(APDEX_THRESHOLD)
        };

        let until_next_result = definition.interval + definition.timeout + LATE;
        let terms = Terms {
            name: name_of(&definition.name),
            // A check result counts for uptime until the target would be reported as stale.
            good_for: definition.interval + until_next_result,
            content: latency_threshold,
        };
        self.notes.push(Note::Terms(slot, terms));

        // After a takeover, the previous owner's state counts until this node can have a result of its own.
        if is_clustered {
            self.owned.entry(slot).or_default().trusted_for = until_next_result;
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

    /// Records a check's time, result and latency, with the target's state. Only the owner's results count
    /// towards uptime. `is_maintained` returns whether a target is in a maintenance window.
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
        let is_noted_as_foreign = || self.owned.get(&slot).is_some_and(|noted| !noted.is_owner);
        if may_have_moved || is_noted_as_foreign() {
            self.follow_owner(node, slot, at, &is_maintained);
        }

        let Some(row) = row_in_view(node, slot) else {
            return;
        };

        // An outage that has outlasted a maintenance window is excused until a check confirms it. If this
        // result ends it instead, the time until the next check counts as up.
        let has_failed = matches!(result, CheckResult::Failed(_));
        let is_after_maintenance = node.is_held_after_maintenance(slot, has_failed);
        let has_recovered = is_after_maintenance && node.is_up_by_own_checks(slot);
        let state = if has_recovered {
            State::Up
        } else {
            counted(row.state(), row.is_outage())
        };

        let awaits_confirmation = is_after_maintenance && !has_recovered;
        let is_excused = awaits_confirmation || is_maintained(row) || row.awaits_first_heartbeat();
        let is_conclusive = matches!(result, CheckResult::Passed | CheckResult::Failed(_));
        let seen = Seen {
            at,
            state,
            passed: (result == CheckResult::Passed).then_some(took),
            counts: is_conclusive && !is_excused,
            is_excused,
        };
        self.notes.push(Note::Seen(slot, seen));
    }

    /// Starts or stops recording uptime for the targets that this node has gained or lost. This cannot wait
    /// for their next check, which may be hours away.
    pub fn follow_owners(&mut self, node: &Node, now: Wall, is_maintained: impl Fn(&Row) -> bool) {
        // The view has a new list of members whenever targets have moved, so only then compare all owners.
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

    /// Tells the history that this node has gained or lost a target, unless the notes already show that.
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
        let is_excused = || node.is_held_after_maintenance(slot, has_failed) || is_maintained(row);

        // Only a node in a cluster tracks the ownership. A new owner trusts the previous owner's state for a
        // while.
        if let Some(noted) = self.owned.get_mut(&slot) {
            if noted.is_owner == is_owner {
                return;
            }
            noted.is_owner = is_owner;
            let note = if is_owner && !is_excused() {
                let state = counted(row.state(), row.is_outage());
                Note::Trusted(slot, at, state, noted.trusted_for)
            } else {
                Note::Left(slot)
            };
            self.notes.push(note);
        }

        // The rest continues the record of a target that some node has been checking.
        let has_status = row.transition() > 0;
        let is_paused = row.state() == State::Paused || row.is_paused();
        let was_being_checked = has_status && !is_paused;
        if !is_owner || !was_being_checked {
            return;
        }

        self.notes.push(Note::Resumed {
            slot,
            at: resumed_at(node, row, at),
            since: row.since(),
            is_excused: is_excused() || row.awaits_first_heartbeat(),
        });

        // If one node after another yields the target, no node owns it for long enough to notice that the
        // target is not being checked. Record the gap now instead.
        if node.is_passed_around(row) && !is_excused() {
            self.notes.push(Note::Unchecked(slot));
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
