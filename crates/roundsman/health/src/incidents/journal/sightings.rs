//! Decides which sightings this node writes, by comparing what it observes with what the journal holds.
//!
//! All nodes observe most incidents, so they take turns by rank, and write only what is still missing. A
//! sighting is ended by its observer, or by any node once the observer is gone. Start reading at
//! [`Sightings::begin`] and [`Sightings::end`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Duration, Time, Wall};
use model::alerting::Item;

use super::sighting::{Cause, Sighting, SightingEntry, SightingFact, SightingId, Topic};
use super::{Ending, IncidentKind, Notification, RecordId};
use crate::context::Context;

/// The most gaps that are recorded at a time. Their common cause usually has an incident of its own.
pub const GAPS_MAX: usize = 2_000;
/// Each node waits this much longer than the previous one, up to `TURNS_MAX` times.
const TURN: Duration = Duration::from_secs(2);
const TURNS_MAX: u32 = 15;
/// If the journal has ended an incident that this node still observes, this node's knowledge is probably
/// outdated. It continues the incident only after this long.
const CONTINUE_AFTER: Duration = Duration::from_secs(30);
/// The time for a restarted node to find that a path is still lost.
const PATH_FOUND_WITHIN: Duration = Duration::from_secs(30);
/// Any node ends the sighting of a live observer after this long, as that may have lost track of it.
const ABANDONED_AFTER: Duration = Duration::from_hours(24);

/// An incident that this node observes.
#[derive(Clone, Debug)]
pub(crate) struct Observed {
    pub(crate) topic: Topic,
    pub(crate) began: Wall,
    pub(crate) cause: Cause,
}

/// The sightings in the journal, and the entries that this node has yet to write.
#[derive(Debug, Default)]
pub(super) struct Sightings {
    /// Each sighting has the newest record with its start or end, and is dropped with that record.
    all: BTreeMap<SightingId, (Sighting, Option<RecordId>)>,
    /// The newest record with the start of each sighting.
    starts: BTreeMap<SightingId, RecordId>,
    open: BTreeSet<SightingId>,
    /// Since when each observed incident has been missing from the journal.
    missing: BTreeMap<Topic, Time>,
    /// Since when this node has known that an open sighting is over, and its end.
    over: BTreeMap<SightingId, (Time, (Wall, Ending))>,
    pub(super) unwritten: Vec<SightingEntry>,
}

impl Sightings {
    pub(super) fn get(&self, id: &SightingId) -> Option<&Sighting> {
        self.all.get(id).map(|(sighting, _)| sighting)
    }

    /// The sightings of a topic with their starts, oldest first.
    pub(super) fn of(&self, topic: &Topic) -> impl DoubleEndedIterator<Item = (Wall, &Sighting)> {
        let range = (topic.clone(), Wall(i64::MIN))..=(topic.clone(), Wall(i64::MAX));
        self.all.range(range).map(|(id, (it, _))| (id.1, it))
    }

    /// Adds an entry of the journal. Adding it twice changes nothing.
    pub(super) fn add(&mut self, entry: &SightingEntry, record: Option<RecordId>) {
        if matches!(
            entry.fact,
            SightingFact::Notified(_) | SightingFact::Acknowledged(_)
        ) {
            return;
        }
        let (sighting, newest) = self.all.entry(entry.id.clone()).or_default();
        sighting.add(entry.at, &entry.fact);
        *newest = record.max(*newest);
        if let (SightingFact::Seen(..), Some(record)) = (&entry.fact, record) {
            let start = self.starts.entry(entry.id.clone()).or_insert(record);
            *start = record.max(*start);
        }
        self.over.remove(&entry.id);
        if sighting.is_open() {
            self.open.insert(entry.id.clone());
        } else {
            self.open.remove(&entry.id);
        }
    }

    /// The records with the starts of the sightings that `record` ends.
    pub(super) fn started_in(&self, record: &[u8]) -> impl Iterator<Item = RecordId> {
        let entries = SightingEntry::all(record, |_, _| true);
        let ends = entries.filter(|it| matches!(it.fact, SightingFact::Ended(_)));
        ends.filter_map(|it| self.starts.get(&it.id).copied())
    }

    /// Drops the sightings whose records have been deleted.
    pub(super) fn retain(&mut self, exists: impl Fn(RecordId) -> bool) {
        self.all.retain(|_, (_, it)| it.is_none_or(&exists));
        self.starts.retain(|_, it| exists(*it));
        self.open.retain(|id| self.all.contains_key(id));
        self.over.retain(|id, _| self.all.contains_key(id));
    }

    pub(super) fn append(&mut self, id: SightingId, at: Wall, fact: SightingFact) {
        let entry = SightingEntry { id, at, fact };
        self.add(&entry, None);
        self.unwritten.push(entry);
    }

    /// The open sighting of a topic, or else the last one that lasted until `began`, with its end.
    fn covering(&self, topic: &Topic, began: Wall, wall: Wall) -> Option<(Wall, Option<Wall>)> {
        let range = (topic.clone(), Wall(i64::MIN))..=(topic.clone(), Wall(i64::MAX));
        if let Some((_, start)) = self.open.range(range).next() {
            return Some((*start, None));
        }
        // A sighting in the future is from before the clock was set back.
        let past = self
            .of(topic)
            .filter(|it| it.0 <= wall && it.1.seen.is_some());
        let ends = past.filter_map(|(start, it)| Some((it.ended()?.0.max(start), start)));
        let (end, start) = ends.max().filter(|(end, _)| *end >= began)?;
        Some((start, Some(end)))
    }

    fn has_room(&self, topic: &Topic) -> bool {
        // Gaps sort before all other kinds.
        let others = (Topic::new(IncidentKind::Node, &"".into()), Wall(i64::MIN));
        let gaps = self.open.len() - self.open.range(others..).count();
        topic.kind != IncidentKind::Gap || gaps < GAPS_MAX
    }

    fn open(&mut self, cx: &Context<'_>, observed: Observed) {
        let seen = SightingFact::Seen(Arc::clone(&cx.members().name), observed.cause);
        self.append((observed.topic, observed.began), observed.began, seen);
    }

    /// Records those of the `observed` incidents that no other node has recorded in time.
    pub(super) fn begin(&mut self, cx: &Context<'_>, observed: Vec<Observed>) {
        let before = std::mem::take(&mut self.missing);
        let turn = turn(cx);
        for mut one in observed {
            let wait = match self.covering(&one.topic, one.began, cx.wall()) {
                Some((_, None)) => continue,
                Some((_, Some(end))) => {
                    one.began = Wall(end.0.saturating_add(1));
                    CONTINUE_AFTER + turn
                }
                None => turn,
            };
            let since = before.get(&one.topic).copied().unwrap_or(cx.now);
            if cx.now.since(since) >= wait && self.has_room(&one.topic) {
                self.open(cx, one);
            } else {
                self.missing.insert(one.topic, since);
            }
        }
    }

    /// Ends the open sightings for which `end_of` returns an end, once it is this node's turn.
    pub(super) fn end(
        &mut self,
        cx: &Context<'_>,
        end_of: impl Fn(&SightingId, &Sighting) -> Option<(Wall, Ending)>,
    ) {
        let before = std::mem::take(&mut self.over);
        let turn = turn(cx);
        let mut due = Vec::new();
        for id in &self.open {
            let (sighting, _) = &self.all[id];
            let Some((end, (observer, _))) = end_of(id, sighting).zip(sighting.seen.as_ref())
            else {
                continue;
            };

            let wait = if *observer == cx.members().name {
                Duration::ZERO
            } else if cx.members().living(observer).is_some() {
                ABANDONED_AFTER
            } else {
                TURN + turn
            };
            let wait = wait + PATH_FOUND_WITHIN * u32::from(id.0.kind == IncidentKind::Uplink);

            let (since, end) = before.get(id).copied().unwrap_or((cx.now, end));
            if cx.now.since(since) >= wait {
                due.push((id.clone(), end));
            } else {
                self.over.insert(id.clone(), (since, end));
            }
        }

        for (id, (at, ending)) in due {
            self.append(id, at, SightingFact::Ended(ending));
        }
    }

    /// The start of the incident that an alert from `began` is about, and its end if this node knows it.
    pub(super) fn span(
        &self,
        topic: &Topic,
        began: Wall,
        wall: Wall,
    ) -> Option<(Wall, Option<Wall>)> {
        let (start, end) = self.covering(topic, began, wall)?;
        let known = || self.over.get(&(topic.clone(), start)).map(|it| it.1.0);
        Some((
            start,
            end.or_else(known)
                .filter(|end| (began..=wall).contains(end)),
        ))
    }

    /// Records a delivered notification. Whatever pages is an incident, so this begins one if necessary.
    pub(super) fn notified(&mut self, cx: &Context<'_>, about: Observed, sent: Notification) {
        let topic = about.topic.clone();
        let wall = cx.wall();
        let began = match self.covering(&topic, about.began, wall) {
            Some((began, _)) => began,
            None if sent.is_recovery || !self.has_room(&topic) => return,
            None => {
                let began = about.began;
                self.open(cx, about);
                began
            }
        };
        self.append((topic, began), wall, SightingFact::Notified(sent));
    }
}

impl Observed {
    /// The incident that a notification is about, unless that is an outage or a warning.
    pub(super) fn of_item(item: &Item) -> Option<Self> {
        let kind = item.incident_kind();
        let kind = kind.filter(|kind| *kind != IncidentKind::Outage)?;
        Some(Self {
            topic: Topic::new(kind, &item.subject.name),
            began: item.since,
            cause: Cause::of(&item.subject),
        })
    }
}

fn turn(cx: &Context<'_>) -> Duration {
    TURN * cx.cluster.rank().min(TURNS_MAX)
}
