//! The event log, whose numbers survive a restart.
//!
//! Each node numbers the events that it emits and keeps the last [`KEPT`] in a ring on disk. A
//! reader that resumes after a restart therefore sees each event exactly once. Does not know
//! readers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Version, Wall};

use super::Node;
use crate::definition::is_zone_check;
use crate::input::{Event, Key, Output, Write};
use crate::outcome::Reason;
use crate::record;
use crate::row::Row;
use crate::status::{State, Status, Transition};
use crate::status_entry::StatusEntry;
use crate::verdict::Counters;

/// How many events are kept.
const KEPT: u64 = 8_192;
/// How far before its boot a new node's events begin, in milliseconds. This covers nodes that start
/// together, without reporting an established cluster's history as news.
const BEFORE_BOOT_MS: i64 = 60_000;

/// Where an event lies in the ring.
const fn place(seq: u64) -> Key {
    Key::Event(seq % KEPT)
}

/// The recent transitions stored in a status, as events.
fn recent(name: &Arc<str>, status: &Status) -> Vec<Event> {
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

impl Node {
    /// Numbers an event and appends it to the ring. Readers see it once it is on disk.
    pub(super) fn emit_event(&mut self, mut event: Event) {
        if is_zone_check(&event.target) {
            return self.staging.open.events.push(event);
        }
        self.version.seq += 1;
        event.transition.seq = self.version.seq;
        let key = place(event.transition.seq);
        let open = &mut self.staging.open;
        open.writes
            .push(Write::Set(key, record::encode_event(&event)));
        open.events.push(event);
    }

    /// Emits those of a status's recent transitions that are new to this node.
    pub(super) fn emit_transitions(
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
    pub(super) fn emit_early_transitions(&mut self, name: &Arc<str>, row: &Row) {
        let emitted = self.orphans.emitted.remove(name);
        // `replay_events` has covered the statuses that were on disk.
        if self.is_booting || row.transition() == 0 {
            return;
        }
        let boot = self.clock.wall(self.cluster.began());
        let start = Wall(boot.0.saturating_sub(BEFORE_BOOT_MS));
        let after = emitted.max(self.cluster.is_syncing().then_some(start));
        self.emit_transitions(name, &row.entry(), |it| Some(it.at) > after);
    }

    /// Keeps the transitions of an undefined target from being emitted again if it is defined
    /// before its status is deleted.
    pub(super) fn mark_emitted(&mut self, name: Arc<str>, status: &Status) {
        if let Some(last) = status.recent.iter().map(|it| it.at).max() {
            self.orphans.emitted.insert(name, last);
        }
    }

    /// Emits a closing event if the target is deleted or replaced during an outage.
    pub(super) fn close_outage(&mut self, row: &Row) {
        if row.is_outage() {
            self.close_outage_of(&row.title(), &row.status());
        }
    }

    pub(super) fn close_outage_of(&mut self, name: &Arc<str>, status: &Status) {
        let at = self.clock.wall(self.now);
        let closed = status.changed(State::Paused, at, Reason::Deleted, None, 0);
        let event = recent(name, &closed).pop();
        self.emit_event(event.expect("a change is among the recent ones"));
    }

    /// Restarts the numbering under a new origin. Early clustered releases stored a counter that
    /// does not match their events.
    pub(super) fn number_anew(&mut self, told: Vec<Event>) {
        let stale = told.into_iter().map(|event| place(event.transition.seq));
        self.staging.open.writes.extend(stale.map(Write::Remove));
        self.version = Version {
            origin: self.config.fresh_origin,
            seq: KEPT,
        };
    }

    /// Initialises the ring and returns its events, migrating those that an older lone node kept
    /// only in its statuses.
    pub(super) fn begin_the_ring(
        &mut self,
        told: Vec<Event>,
        statuses: &BTreeMap<Arc<str>, (Status, Counters)>,
    ) -> Vec<Event> {
        if self.version.seq == 0 && !self.cluster.is_sole {
            // Reserve the lower numbers for earlier events learned from peers.
            self.version.seq = KEPT;
        }
        let of = |event: Event| (event.transition.seq, event);
        let mut past: BTreeMap<u64, Event> = told.into_iter().map(of).collect();
        let mut complete_after = self.version.seq.saturating_sub(KEPT);
        for (name, (status, _)) in statuses {
            // A status keeps only its last transitions, so the log is incomplete before those.
            let lost = usize::try_from(status.transition).is_ok_and(|n| n > status.recent.len());
            if let Some(oldest) = status.recent.first().filter(|_| lost) {
                complete_after = complete_after.max(oldest.seq.saturating_sub(1));
            }
            past.extend(recent(name, status).into_iter().map(of));
        }
        let kept = past.split_off(&(complete_after + 1));
        let writes = &mut self.staging.open.writes;
        writes.extend(past.keys().map(|seq| Write::Remove(place(*seq))));
        let set =
            |(seq, event): (&u64, &Event)| Write::Set(place(*seq), record::encode_event(event));
        writes.extend(kept.iter().map(set));
        kept.into_values().collect()
    }

    /// Replays past events at boot. Those from the ring keep their numbers; other transitions found
    /// in statuses are numbered before them.
    pub(super) fn replay_events(&mut self, mut told: Vec<Event>) {
        told.sort_unstable_by_key(|event| event.transition.seq);
        let untold = self.untold_beside(&told);
        let first = told
            .first()
            .map_or(self.version.seq + 1, |event| event.transition.seq);
        let room = (first - 1).min(KEPT - told.len() as u64);
        let room = usize::try_from(room).unwrap_or(usize::MAX);
        let mut past = self.older_than(told.iter().chain(&untold), room);
        let begin = first - past.len() as u64;
        for (seq, event) in (begin..).zip(&mut past) {
            event.transition.seq = seq;
        }
        past.extend(told);
        let complete_after = Version {
            origin: self.version.origin,
            seq: first - 1,
        };
        self.outputs.push_back(Output::Past(complete_after, past));
        for event in untold {
            self.emit_event(event);
        }
    }

    fn targets_with_status(&self) -> impl Iterator<Item = Arc<str>> {
        let names = self.cluster.names_with_status();
        names.filter(|name| !is_zone_check(name))
    }

    /// Events lost to a crash between a status write and its event write: transitions after their
    /// target's last event that are no older than the ring.
    fn untold_beside(&self, told: &[Event]) -> Vec<Event> {
        let is_whole = self.cluster.is_sole && self.version.seq == told.len() as u64;
        let Some(since) = (match told.first() {
            _ if is_whole => Some(Wall(i64::MIN)),
            first => first.map(|event| event.transition.at),
        }) else {
            return Vec::new();
        };
        let mut last: BTreeMap<&str, u32> = BTreeMap::new();
        for event in told {
            last.insert(&event.target, event.transition.number);
        }
        let mut untold = Vec::new();
        for name in self.targets_with_status() {
            let last = last.get(&*name).copied().unwrap_or(0);
            let held = self.cluster.held_status(&name).0;
            let held = held.filter(|entry| entry.status.transition > last);
            let events = held.map_or_else(Vec::new, |entry| recent(&name, &entry.status));
            let is_news = |event: &Event| {
                let transition = &event.transition;
                transition.number > last && transition.at >= since
            };
            untold.extend(events.into_iter().filter(is_news));
        }
        untold.sort_by_key(|event| event.transition.at);
        untold
    }

    /// The newest `most` transitions in statuses that are not in `told`, oldest first.
    fn older_than<'a>(&self, told: impl Iterator<Item = &'a Event>, most: usize) -> Vec<Event> {
        if most == 0 {
            return Vec::new();
        }
        type Place = (Wall, Arc<str>, u32);
        let place = |event: &Event| -> Place {
            let transition = &event.transition;
            (transition.at, Arc::clone(&event.target), transition.number)
        };
        let known: BTreeSet<Place> = told.map(place).collect();
        let mut past = BTreeMap::new();
        let mut take = |name: &Arc<str>, status: &Status| {
            for event in recent(name, status) {
                let place = place(&event);
                if !known.contains(&place) {
                    past.insert(place, event);
                }
            }
            while past.len() > most {
                past.pop_first();
            }
        };
        for name in self.targets_with_status() {
            if let Some(entry) = self.cluster.held_status(&name).0 {
                take(&name, &entry.status);
            }
        }
        past.into_values().collect()
    }
}
