//! Numbers the state changes of targets, also across restarts.
//!
//! The last [`KEPT`] events are in a circular buffer on disk, so a reader that resumes after a restart sees each
//! exactly once. Serving readers is the agent's job.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use base::{Origin, Version, Wall};
use model::definition::is_zone_check;
use model::{Event, Reason, State, Status, Transition};

use crate::cluster::{Key, Write, status_key};
use crate::context::Context;
use crate::targets::encoding;
use crate::targets::{Row, StatusEntry};

pub(crate) const KEPT: u64 = 8_192;
/// A new node emits events only for state changes at most this many milliseconds before its boot. Nodes that
/// start together then miss no events, but a node that joins later does not report old changes as new.
const BEFORE_BOOT_MS: i64 = 60_000;

/// The disk key of the event with the number `seq`. Keys are reused after [`KEPT`] events.
pub(crate) const fn place(seq: u64) -> Key {
    Key::Event(seq % KEPT)
}

/// The recent transitions stored in a status, as events.
pub(crate) fn recent(name: &Arc<str>, status: &Status) -> Vec<Event> {
    let event = |transition: &Transition| Event {
        target: Arc::clone(name),
        transition: *transition,
        detail: (transition.number == status.transition)
            .then(|| status.detail.clone())
            .flatten(),
        seen_only_by: None,
    };
    status.recent.iter().map(event).collect()
}

/// What the rest of the node must do.
#[derive(Debug)]
pub(crate) enum Effect {
    /// These events were read from the disk. The log is complete after the given version.
    Restored(Version, Vec<Event>),
    /// Add this write to the next disk batch.
    Write(Write),
    /// Publish this event once the next disk batch is committed.
    Publish(Event),
}

#[derive(Debug)]
pub(crate) struct EventLog {
    /// The number of the latest event. `written` is the latest event number that was handed to the disk.
    version: Version,
    written: Version,
    /// The time of the last emitted event of each target that has a status but no definition.
    emitted: BTreeMap<Arc<str>, Wall>,
    effects: VecDeque<Effect>,
}

impl EventLog {
    pub(crate) fn new(origin: Origin) -> Self {
        Self {
            version: Version { origin, seq: 0 },
            written: Version::default(),
            emitted: BTreeMap::new(),
            effects: VecDeque::new(),
        }
    }

    pub(crate) fn poll(&mut self) -> Option<Effect> {
        crate::context::pop(&mut self.effects)
    }

    pub(crate) const fn version(&self) -> Version {
        self.version
    }

    /// The disk write that saves the event counter, if the counter has changed. It must be committed together
    /// with the events, so that no number is reused after a crash.
    pub(crate) fn take_counter(&mut self) -> Option<Write> {
        let has_changed = std::mem::replace(&mut self.written, self.version) != self.version;
        has_changed.then(|| Write::Set(Key::Origin, encoding::encode_version(self.version)))
    }

    /// Numbers an event and appends it to the circular buffer on disk.
    fn emit_event(&mut self, mut event: Event) {
        if !is_zone_check(&event.target) {
            self.version.seq += 1;
            event.transition.seq = self.version.seq;
            let write = Write::Set(place(self.version.seq), encoding::encode_event(&event));
            self.effects.push_back(Effect::Write(write));
        }
        self.effects.push_back(Effect::Publish(event));
    }

    /// Drops a target's entry in `emitted`. Called once both its definition and its status are deleted.
    pub(crate) fn remove(&mut self, name: &str) {
        self.emitted.remove(name);
    }

    /// Restores the event counter from disk, and returns the events to replay.
    pub(crate) fn restore(
        &mut self,
        cx: &Context<'_>,
        saved: SavedEvents,
        is_first_boot: bool,
    ) -> Vec<Event> {
        if let Some(version) = saved.counter {
            (self.version, self.written) = (version, version);
            return saved.events;
        }

        // The numbers of events mean nothing without the counter's origin.
        let places = saved.events.iter().map(|it| place(it.transition.seq));
        self.effects
            .extend(places.map(Write::Remove).map(Effect::Write));
        if !is_first_boot || !cx.members().is_sole {
            // Start at `KEPT`, so that the lower numbers are free for earlier events in the statuses.
            self.version.seq = KEPT;
        }
        Vec::new()
    }

    /// Emits those of a status's recent transitions that are new to this node.
    pub(crate) fn emit_transitions(
        &mut self,
        name: &Arc<str>,
        entry: &StatusEntry,
        is_new: impl Fn(&Transition) -> bool,
    ) {
        for &transition in entry.status.recent.iter().filter(|it| is_new(it)) {
            let is_newest = transition.number == entry.status.transition;
            self.emit_event(Event {
                target: Arc::clone(name),
                transition,
                detail: entry.status.detail.clone().filter(|_| is_newest),
                seen_only_by: entry.sole_voter().filter(|_| is_newest).cloned(),
            });
        }
    }

    /// Emits the transitions of a status that arrived before its target's definition took effect.
    pub(crate) fn emit_early_transitions(&mut self, cx: &Context<'_>, name: &Arc<str>, row: &Row) {
        let emitted = self.emitted.remove(name);
        // Emit nothing at boot, because `replay` emits the transitions of the statuses on disk.
        if cx.is_booting || row.transition() == 0 {
            return;
        }
        let boot = cx.clock.wall(cx.members().began());
        let start = Wall(boot.0.saturating_sub(BEFORE_BOOT_MS));
        let after = emitted.max(cx.cluster.is_syncing().then_some(start));
        self.emit_transitions(name, &row.entry(), |it| Some(it.at) > after);
    }

    /// For a target that has a status but no definition, records that its transitions have been emitted. If
    /// the target is defined again while the status still exists, they are not emitted twice.
    pub(crate) fn mark_emitted(&mut self, name: Arc<str>, status: &Status) {
        if let Some(last) = status.recent.iter().map(|it| it.at).max() {
            self.emitted.insert(name, last);
        }
    }

    /// Emits an event that ends a target's outage, if the target is deleted or replaced during one.
    pub(crate) fn close_outage(&mut self, cx: &Context<'_>, name: &Arc<str>, status: &Status) {
        if !status.is_outage() {
            return;
        }
        let at = cx.wall();
        let closed = status.changed(State::Paused, at, Reason::Deleted, None, 0);
        let event = recent(name, &closed).pop();
        self.emit_event(event.expect("a change is among the recent ones"));
    }

    /// Replays past events at boot. Events from the circular buffer keep their numbers, and other transitions
    /// found in statuses get lower numbers.
    pub(crate) fn replay(&mut self, cx: &Context<'_>, mut stored: Vec<Event>) {
        stored.sort_unstable_by_key(|event| event.transition.seq);
        let lost = self.lost_events(cx, &stored);
        let first = stored
            .first()
            .map_or(self.version.seq + 1, |event| event.transition.seq);
        let capacity = (first - 1).min(KEPT - stored.len() as u64);
        let capacity = usize::try_from(capacity).unwrap_or(usize::MAX);
        let mut past = older_transitions(cx, stored.iter().chain(&lost), capacity);
        let begin = first - past.len() as u64;
        for (seq, event) in (begin..).zip(&mut past) {
            event.transition.seq = seq;
        }
        past.extend(stored);
        let complete_after = Version {
            origin: self.version.origin,
            seq: first - 1,
        };
        self.effects
            .push_back(Effect::Restored(complete_after, past));
        for event in lost {
            self.emit_event(event);
        }
    }

    /// Finds the events lost in a crash after a status was written but before its event was. These are the
    /// transitions that follow their target's last stored event and do not predate the oldest stored event.
    fn lost_events(&self, cx: &Context<'_>, stored: &[Event]) -> Vec<Event> {
        let is_whole = cx.members().is_sole && self.version.seq == stored.len() as u64;
        let Some(since) = (match stored.first() {
            _ if is_whole => Some(Wall(i64::MIN)),
            first => first.map(|event| event.transition.at),
        }) else {
            return Vec::new();
        };

        // A full ring may have dropped all events of a target. Events are only roughly ordered by time, so
        // those can be newer than its oldest event. A lost event would be among the newest.
        let since_if_absent = if stored.len() as u64 == KEPT {
            since.max(stored[stored.len() / 2].transition.at)
        } else {
            since
        };

        let mut last: BTreeMap<&str, u32> = BTreeMap::new();
        for event in stored {
            last.insert(&event.target, event.transition.number);
        }

        let mut lost = Vec::new();
        for name in targets_with_status(cx) {
            let last = last.get(&*name).copied().unwrap_or(0);
            let since = if last == 0 { since_if_absent } else { since };
            let held = cx.cluster.held_status(&name).0;
            let held = held.filter(|entry| entry.status.transition > last);
            let events = held.map_or_else(Vec::new, |entry| recent(&name, &entry.status));
            let is_new = |event: &Event| {
                let transition = &event.transition;
                transition.number > last && transition.at >= since
            };
            lost.extend(events.into_iter().filter(is_new));
        }

        lost.sort_by_key(|event| event.transition.at);
        lost
    }
}

fn targets_with_status(cx: &Context<'_>) -> impl Iterator<Item = Arc<str>> {
    let names = cx.cluster.names_under(status_key(""));
    names.filter(|name| !is_zone_check(name))
}

/// Collects the statuses' transitions that `stored` lacks, and returns the newest `limit`, oldest first.
fn older_transitions<'a>(
    cx: &Context<'_>,
    stored: impl Iterator<Item = &'a Event>,
    limit: usize,
) -> Vec<Event> {
    if limit == 0 {
        return Vec::new();
    }

    // As on a running node, the number identifies a transition. Its time does not: two nodes may write the
    // same transition concurrently, and the write that this node has emitted may lose.
    let known: BTreeSet<(&str, u32)> = stored
        .map(|event| (&*event.target, event.transition.number))
        .collect();

    let mut past = BTreeMap::new();
    let mut take = |name: &Arc<str>, status: &Status| {
        for event in recent(name, status) {
            let number = event.transition.number;
            if !known.contains(&(&**name, number)) {
                past.insert((event.transition.at, Arc::clone(name), number), event);
            }
        }
        while past.len() > limit {
            past.pop_first();
        }
    };

    for name in targets_with_status(cx) {
        if let Some(entry) = cx.cluster.held_status(&name).0 {
            take(&name, &entry.status);
        }
    }
    past.into_values().collect()
}

/// What the disk holds of the log.
#[derive(Debug, Default)]
pub(crate) struct SavedEvents {
    pub(crate) counter: Option<Version>,
    pub(crate) events: Vec<Event>,
}
