//! Turns a node's outputs into [`Note`]s for the uptime history.
//!
//! The agent and the simulator share it, so both count the same time as up and as down. Only a
//! target's *owner*, the node that checks it, records its uptime. So besides each check result, the
//! notes say when this node gains a target (a *takeover*) and when it loses one.
//!
//! Time is *excused* if it counts as neither up nor down, as during a maintenance window. After the
//! window, a target that is still shown as down is *held*: its time stays excused until a new check
//! has failed.
//!
//! A *slot* is a target's index on this node, and its *row* holds its definition and status. The
//! *view* is the copy of the rows that readers see, which lags behind until changes are on disk. A
//! node *yields* a target that it cannot check, which passes it to the next node.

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
    /// Whether the notes must be passed to the history at once, instead of waiting for more.
    is_urgent: bool,
    /// The members in the last view, to detect membership changes, which also move targets.
    members: Arc<[MemberView]>,
    /// The ownership of each slot. The map is empty on a standalone node.
    noted_ownership: BTreeMap<Slot, Ownership>,
    /// Slots whose owner may have changed.
    maybe_moved: BTreeSet<Slot>,
}

/// What the notes so far say about the owner of a target.
#[derive(Debug, Default)]
struct Ownership {
    /// Whether the notes show this node as the owner.
    is_owner: bool,
    /// How long the previous owner's state stays valid after a takeover.
    trusted_for: Duration,
}

/// Whether a target is held after a maintenance window, and what its checks have shown since. While
/// it is held, the view still shows its old outage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Hold {
    /// The target is not held, or a new failure has confirmed its outage.
    None,
    /// The checks show the target as up, so the time until the next check counts as up.
    Recovered,
    /// The time stays excused until a failure confirms the outage.
    Unconfirmed,
}

impl Hold {
    /// The hold of the target in `slot`, whose latest check has just had this `result`.
    fn after(result: CheckResult, node: &Node, slot: Slot) -> Self {
        // A failure can end the hold, even if the node has not acted on it yet.
        let has_failed = matches!(result, CheckResult::Failed(_));
        if !node.is_held_after_maintenance(slot, has_failed) {
            Self::None
        } else if node.is_up_by_own_checks(slot) {
            Self::Recovered
        } else {
            Self::Unconfirmed
        }
    }
}

/// The state that is counted for uptime. An unconfirmed outage counts as down, because users experience it.
const fn state_for_uptime(state: State, is_outage: bool) -> State {
    if is_outage { State::Down } else { state }
}

/// The time from which a node that takes a target over at `now` answers for its checks. If a node has yielded
/// the target, its last check is assumed to have had no result, so the time is one interval earlier.
fn resumed_at(node: &Node, row: &Row, now: Wall) -> Wall {
    if !node.is_yielded(row) {
        return now;
    }
    let (interval, _timeout) = row.interval_and_timeout();
    Wall(now.0 - i64::try_from(interval.as_millis()).unwrap_or(0))
}

/// Whether some node has been checking the target: it has a status, and is not paused.
fn was_being_checked(row: &Row) -> bool {
    let has_status = row.transition() > 0;
    let is_paused = row.state() == State::Paused || row.is_paused();
    has_status && !is_paused
}

/// A target's row as readers see it. Slots are reused, so this returns `None` if the view still
/// shows a deleted target in the slot.
fn row_in_view(node: &Node, slot: Slot) -> Option<&Row> {
    let shown = node.view().row(slot)?;
    let latest = node.latest_row(slot)?;
    (shown.name() == latest.name()).then_some(shown)
}

impl Recorder {
    /// Handles [`crate::Output::Define`]: tells the history how to count the results of the target in `slot`.
    /// `is_clustered` is whether the node may have peers, and so may gain and lose the target.
    pub fn define(&mut self, slot: Slot, definition: &Definition, is_clustered: bool) {
        // Responses up to this time are satisfactory for the Apdex score. A target that is checked
        // separately from each zone (`is_overall`) has no response times of its own.
        let apdex_threshold = if definition.is_overall() {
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
            // A result counts for uptime until the target would be reported as stale, which allows
            // for one missed check.
            good_for: definition.interval + until_next_result,
            // The longest response time that users are content with.
            content: apdex_threshold,
        };
        self.notes.push(Note::Terms(slot, terms));

        // After a takeover, the previous owner's state counts until this node can have a result of its own.
        if is_clustered {
            self.noted_ownership.entry(slot).or_default().trusted_for = until_next_result;
        }

        // Have `follow_owner` look at the target. A standalone node needs that too, to note that
        // the target's checks resume.
        self.maybe_moved.insert(slot);
    }

    /// Handles [`crate::Output::Undefine`].
    pub fn undefine(&mut self, slot: Slot) {
        self.noted_ownership.remove(&slot);
        self.maybe_moved.remove(&slot);
        self.notes.push(Note::Gone(slot));
    }

    /// Records a change of state.
    pub fn transition(&mut self, event: &Event) {
        let transition = event.transition;
        let to = state_for_uptime(transition.to, transition.reason == Reason::Unconfirmed);
        let name = name_of(&event.target);
        self.notes.push(Note::StateChanged(name, transition.at, to));
        // Send the note to the history at once, because an outage that readers can see must survive a crash.
        self.is_urgent = true;
    }

    /// Records a check's time, result and latency, with the target's state. Only the owner's
    /// results count towards uptime, so any other node only notes that it does not own the target.
    /// `is_maintained` returns whether a target is in a maintenance window.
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
        let may_have_moved = self.maybe_moved.remove(&slot);
        let is_noted_as_not_owned = || {
            self.noted_ownership
                .get(&slot)
                .is_some_and(|noted| !noted.is_owner)
        };
        if may_have_moved || is_noted_as_not_owned() {
            self.follow_owner(node, slot, at, &is_maintained);
        }

        let Some(row) = row_in_view(node, slot) else {
            return;
        };

        let hold = Hold::after(result, node, slot);
        let state = if hold == Hold::Recovered {
            State::Up
        } else {
            state_for_uptime(row.state(), row.is_outage())
        };
        let is_excused =
            hold == Hold::Unconfirmed || is_maintained(row) || row.awaits_first_heartbeat();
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
        // Comparing all owners is expensive. The view gets a new list of members whenever targets
        // have moved, so compare them only then.
        if let Some(cluster_view) = node.view().cluster_view()
            && !Arc::ptr_eq(&cluster_view.members, &self.members)
        {
            self.members = Arc::clone(&cluster_view.members);
            // The history must learn of any takeovers at once. It is not known yet if there are
            // any.
            self.is_urgent = true;
            for (slot, noted) in &self.noted_ownership {
                if node.owns(*slot) != noted.is_owner {
                    self.maybe_moved.insert(*slot);
                }
            }
        }

        for slot in std::mem::take(&mut self.maybe_moved) {
            self.follow_owner(node, slot, now, &is_maintained);
        }
    }

    /// Tells the history that this node has gained or lost a target, unless the notes already show
    /// that. If this node is the owner, also notes that it resumes the target's checks: after a
    /// takeover in a cluster, or after a restart on a standalone node.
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
        // No check result is at hand here that could end a hold.
        let has_new_failure = false;
        let is_excused =
            || node.is_held_after_maintenance(slot, has_new_failure) || is_maintained(row);

        // Only a node in a cluster has an entry here.
        if let Some(noted) = self.noted_ownership.get_mut(&slot) {
            if noted.is_owner == is_owner {
                return;
            }
            noted.is_owner = is_owner;
            let note = if is_owner && !is_excused() {
                // A new owner has no result yet, so it counts the state that the previous one left.
                let state = state_for_uptime(row.state(), row.is_outage());
                Note::Trusted(slot, at, state, noted.trusted_for)
            } else {
                // `Left` stops the counting. That also suits a new owner while the time is excused.
                Note::Left(slot)
            };
            self.notes.push(note);
        }

        // The owner here is either a standalone node, or has just taken the target over.
        if is_owner && was_being_checked(row) {
            self.note_resumed_checks(node, row, at, is_excused);
        }
    }

    /// Tells the history that this node has taken up the checks of a target at the time `at`, so
    /// that it can account for the time since the previous check. `is_excused` returns whether the
    /// target is in a maintenance window, or held after one.
    fn note_resumed_checks(
        &mut self,
        node: &Node,
        row: &Row,
        at: Wall,
        is_excused: impl Fn() -> bool,
    ) {
        let slot = row.slot;
        self.notes.push(Note::Resumed {
            slot,
            // This is an interval before `at` if a node has yielded the target, because the last
            // check is then assumed to have had no result.
            at: resumed_at(node, row, at),
            since: row.since(),
            // No result is expected either from a job that has yet to send its first heartbeat.
            is_excused: is_excused() || row.awaits_first_heartbeat(),
        });

        // If one node after another yields the target, no node owns it for long enough to notice
        // that it is not being checked. Record that now instead, unless maintenance excuses it.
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
