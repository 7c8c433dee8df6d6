//! Turns a node's outputs into [`Note`]s for the history.
//!
//! The agent and the simulator share it, so both count the same time as up and as down. Only a target's owner
//! records its uptime, so the notes also say when this node gains or loses a target.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Duration, Slot, Wall};
use health::{MemberView, Node, Row};
use model::{CheckResult, Definition, Event, Phases, Reason, State};

use crate::{Note, Seen, Terms, name_of as hash_name};

const APDEX_THRESHOLD: Duration = Duration::from_millis(500);
/// A margin for late results, added to a result's validity. Time without a valid result counts as unobserved.
const LATENESS_MARGIN: Duration = Duration::from_secs(5);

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
    trusted_for_ms: u32,
}

/// Whether a target is held after a maintenance window, and what its checks have shown since. While
/// it is held, the view still shows its old outage, and its time stays excused until a new check has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Hold {
    /// The target is not held, or a new failure has confirmed its outage.
    None,
    /// The checks show the target as up, so the time until the next check counts as up.
    Recovered,
    /// The time stays excused until a failure confirms the outage.
    AwaitsFailure,
}

impl Hold {
    /// The hold of the target in `slot`, whose latest check has just had this `result`.
    fn after_result(result: CheckResult, node: &Node, slot: Slot) -> Self {
        // A failure can end the hold, even if the node has not acted on it yet.
        let has_failed = matches!(result, CheckResult::Failed(_));
        if !node.is_held_after_maintenance(slot, has_failed) {
            Self::None
        } else if node.is_up_by_own_checks(slot) {
            Self::Recovered
        } else {
            Self::AwaitsFailure
        }
    }
}

/// The state that is counted for uptime. An unconfirmed outage counts as down, because users experience it.
const fn state_for_uptime(state: State, is_outage: bool) -> State {
    if is_outage { State::Down } else { state }
}

/// The longest time between two results of a target if no check is missed.
fn longest_wait_for_result(definition: &Definition) -> Duration {
    definition.interval + definition.timeout + LATENESS_MARGIN
}

/// The longest response time that is satisfactory for a target's Apdex score.
fn apdex_threshold(definition: &Definition) -> Duration {
    // A target that is checked separately from each zone has no response times of its own.
    if definition.is_overall() {
        return Duration::ZERO;
    }
    let alerting = definition.alerting.as_deref();
    alerting
        .and_then(|alerting| alerting.latency)
        .unwrap_or(APDEX_THRESHOLD)
}

fn terms_of(definition: &Definition) -> Terms {
    // A result counts for uptime until the target would be reported as stale, which allows for one
    // missed check.
    let one_missed_check = definition.interval;
    Terms {
        name: hash_name(&definition.name),
        good_for: one_missed_check + longest_wait_for_result(definition),
        content: apdex_threshold(definition),
    }
}

/// A target's row as readers see it. Slots are reused, so this returns `None` if the view still
/// shows a deleted target in the slot.
fn row_in_view(node: &Node, slot: Slot) -> Option<&Row> {
    let shown = node.view().row(slot)?;
    let latest = node.latest_row(slot)?;
    (shown.name() == latest.name()).then_some(shown)
}

impl Recorder {
    /// Handles [`health::Output::Define`]: tells the history how to count the results of the target in `slot`.
    /// `is_clustered` is whether the node may have peers, and so may gain and lose the target.
    pub fn define(&mut self, slot: Slot, definition: &Definition, is_clustered: bool) {
        self.notes.push(Note::Terms(slot, terms_of(definition)));

        // After a takeover, the previous owner's state counts until this node can have a result of
        // its own.
        if is_clustered {
            let noted = self.noted_ownership.entry(slot).or_default();
            let trusted_for = longest_wait_for_result(definition);
            noted.trusted_for_ms = u32::try_from(trusted_for.as_millis()).unwrap_or(u32::MAX);
            self.maybe_moved.insert(slot);
        }
    }

    /// Handles [`health::Output::Undefine`].
    pub fn undefine(&mut self, slot: Slot) {
        self.noted_ownership.remove(&slot);
        self.maybe_moved.remove(&slot);
        self.notes.push(Note::Gone(slot));
    }

    pub fn transition(&mut self, event: &Event) {
        let transition = event.transition;
        let to = state_for_uptime(transition.to, transition.reason == Reason::Unconfirmed);
        let name = hash_name(&event.target);
        self.notes.push(Note::StateChanged(name, transition.at, to));
        // Send the note to the history at once, because an outage that readers can see must survive a crash.
        self.is_urgent = true;
    }

    /// Records a check in the uptime history. Only the owner's results count. `is_maintained`
    /// returns whether a target is in a maintenance window.
    pub fn check(
        &mut self,
        node: &Node,
        slot: Slot,
        (at, result, phases): (Wall, CheckResult, Phases),
        is_maintained: impl Fn(&Row) -> bool,
    ) {
        if !node.owns(slot) {
            self.notes.push(Note::Left(slot));
            return;
        }

        self.note_takeover_if_missing(node, slot, at, &is_maintained);
        let Some(row) = row_in_view(node, slot) else {
            return;
        };

        // After maintenance, the view may still show an old outage. That outage counts as downtime
        // only once a new failure confirms it.
        let hold = Hold::after_result(result, node, slot);
        let is_outage_unconfirmed = hold == Hold::AwaitsFailure;
        let state = if hold == Hold::Recovered {
            State::Up
        } else {
            state_for_uptime(row.state(), row.is_outage())
        };

        let is_excused =
            is_outage_unconfirmed || is_maintained(row) || row.awaits_first_heartbeat();
        let is_conclusive = matches!(result, CheckResult::Passed | CheckResult::Failed(_));
        let seen = Seen {
            at,
            state,
            passed: (result == CheckResult::Passed).then(|| phases.total()),
            phases,
            counts: is_conclusive && !is_excused,
            is_excused,
        };
        self.notes.push(Note::Seen(slot, seen));
    }

    /// Notes the takeover of a target that this node owns, if the notes do not show it yet. A
    /// result can arrive before the view shows the new owner, and must follow the takeover in the
    /// notes.
    fn note_takeover_if_missing(
        &mut self,
        node: &Node,
        slot: Slot,
        at: Wall,
        is_maintained: &impl Fn(&Row) -> bool,
    ) {
        let was_queued = self.maybe_moved.remove(&slot);
        let noted = self.noted_ownership.get(&slot);
        if was_queued || noted.is_some_and(|noted| !noted.is_owner) {
            self.note_ownership_change(node, slot, at, is_maintained);
        }
    }

    /// Starts or stops recording uptime for the targets that this node has gained or lost. This cannot wait
    /// for their next check, which may be hours away.
    pub fn follow_owners(&mut self, node: &Node, now: Wall, is_maintained: impl Fn(&Row) -> bool) {
        // Search for moved targets only if the view has a new list of members. Every move causes a
        // new list, and the search is expensive.
        if let Some(cluster_view) = node.view().cluster_view()
            && !Arc::ptr_eq(&cluster_view.members, &self.members)
        {
            self.members = Arc::clone(&cluster_view.members);
            // Pass the notes to the history at once, in case they include a takeover.
            self.is_urgent = true;
            for (slot, noted) in &self.noted_ownership {
                if node.owns(*slot) != noted.is_owner {
                    self.maybe_moved.insert(*slot);
                }
            }
        }

        for slot in std::mem::take(&mut self.maybe_moved) {
            self.note_ownership_change(node, slot, now, &is_maintained);
        }
    }

    /// Tells the uptime history that this node has gained or lost a target, so that only the owner
    /// counts the target's uptime.
    fn note_ownership_change(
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

        let noted = self.noted_ownership.get_mut(&slot);
        let Some(noted) = noted.filter(|noted| noted.is_owner != is_owner) else {
            return;
        };
        noted.is_owner = is_owner;

        let has_new_failure = false;
        let counts_uptime = is_owner
            && !node.is_held_after_maintenance(row.slot, has_new_failure)
            && !is_maintained(row);
        self.notes.push(if counts_uptime {
            // A new owner has no result yet, so it trusts the state that the previous one left.
            let inherited_state = state_for_uptime(row.state(), row.is_outage());
            let trusted_for = Duration::from_millis(noted.trusted_for_ms.into());
            Note::Trusted(slot, at, inherited_state, trusted_for)
        } else {
            // Stop counting: the target has another owner, or its time is excused by maintenance.
            Note::Left(slot)
        });
    }

    /// Whether the notes must be passed to the history at once: one is urgent, or there are `limit` or more.
    #[must_use]
    pub const fn is_due(&self, limit: usize) -> bool {
        self.is_urgent || self.notes.len() >= limit
    }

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
