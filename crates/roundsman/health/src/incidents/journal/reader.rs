//! A copy of the journal for readers, and the search for incidents in it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::Wall;
use model::{State, split_zone};

use super::entry::RawEntry;
use super::incident::assemble;
use super::sighting::{self, SightingEntry, SightingFact};
use super::{Entry, Fact, Incident, IncidentKind, RecordId};
use crate::targets::Row;
use crate::view::View;

/// The start, target and zone of an incident. Incidents are listed in descending order of these. In place of
/// a zone, one that is not an outage has its kind and cause.
pub type Cursor = (Wall, Arc<str>, Option<Arc<str>>);

/// The incidents to find.
#[derive(Clone, Debug, Default)]
pub struct Selection {
    /// Only those of this kind.
    pub kind: Option<IncidentKind>,
    /// Only the outages and gaps of this target, which need not exist any more.
    pub target: Option<Arc<str>>,
    /// Only those that had not ended before this time.
    pub since: Option<Wall>,
    /// Only those that began no later than this time.
    pub until: Option<Wall>,
    /// Only those that are listed after this one.
    pub after: Option<Cursor>,
    /// Only those that have ended.
    pub has_ended: bool,
    /// The most incidents to return.
    pub limit: usize,
}

impl Selection {
    fn includes(&self, (began, target): (Wall, &str), ended: Wall) -> bool {
        let is_later = |after: &Cursor| (began, target) > (after.0, &*after.1);
        self.since.is_none_or(|since| since <= ended)
            && self.until.is_none_or(|until| began <= until)
            && !self.after.as_ref().is_some_and(is_later)
    }

    fn matches(&self, it: &Incident) -> bool {
        self.includes((it.began, &it.target), it.until())
            && (!self.has_ended || it.ended.is_some())
            && self.after.as_ref().is_none_or(|after| it.cursor() < *after)
    }

    fn first_page(&self, mut found: Vec<Incident>) -> Vec<Incident> {
        found.sort_by_cached_key(|it| std::cmp::Reverse(it.cursor()));
        found.truncate(self.limit);
        found
    }
}

impl Incident {
    #[must_use]
    pub fn cursor(&self) -> Cursor {
        let rest = match self.kind {
            IncidentKind::Outage => self.zone.clone(),
            kind => {
                let cause = self.cause().summary.as_deref().unwrap_or_default();
                Some(format!("{} {:x}", kind.name(), base::hash64(cause.as_bytes())).into())
            }
        };
        (self.began, Arc::clone(&self.target), rest)
    }
}

/// The records that a node has reported with [`Output::Journal`](crate::Output::Journal). A clone shares
/// their contents.
#[derive(Clone, Debug, Default)]
pub struct Journal(BTreeMap<RecordId, (Arc<[u8]>, usize)>);

impl Journal {
    /// Adds a record, which begins at an offset in a buffer, or deletes it.
    pub fn set(&mut self, id: RecordId, record: Option<(Arc<[u8]>, usize)>) {
        match record {
            Some(record) => self.0.insert(id, record),
            None => self.0.remove(&id),
        };
    }

    /// The selected incidents, newest first. The time grows with the size of the journal.
    #[must_use]
    pub fn incidents(&self, view: &View, selection: &Selection) -> Vec<Incident> {
        let is_selected = |kind| selection.kind.is_none_or(|it| it == kind);
        let mut found = sighting::assemble(self.sightings(|kind, name| {
            let is_named = |target| kind.is_of_target() && target == name;
            is_selected(kind) && selection.target.as_deref().is_none_or(is_named)
        }));
        found.retain(|it| selection.matches(it));
        if is_selected(IncidentKind::Outage) {
            found.extend(self.outages(view, selection));
        }
        selection.first_page(found)
    }

    fn sightings(
        &self,
        is_wanted: impl Fn(IncidentKind, &str) -> bool + Copy,
    ) -> impl Iterator<Item = SightingEntry> {
        let records = self.0.iter().filter(|(id, _)| id.has_sightings());
        records.flat_map(move |(_, (bytes, from))| SightingEntry::all(&bytes[*from..], is_wanted))
    }

    fn outages(&self, view: &View, selection: &Selection) -> Vec<Incident> {
        if let Some(target) = &selection.target {
            return self.of_targets(view, selection, [&**target].into());
        }
        let starts = self.starts(view, selection);
        // Several starts can belong to one incident, such as those of its zones, so more may be needed.
        let mut count = selection.limit.max(1);
        loop {
            let targets = starts.iter().take(count).map(|(_, target)| *target);
            let found = self.of_targets(view, selection, targets.collect());
            let is_complete = |next: &(Wall, &str)| {
                let last = found.last().filter(|_| found.len() == selection.limit);
                last.is_some_and(|last| (last.began, &*last.target) > *next)
            };
            if selection.limit == 0 || starts.get(count).is_none_or(is_complete) {
                return found;
            }
            count *= 2;
        }
    }

    /// When each sink last accepted a notification about an incident.
    #[must_use]
    pub fn last_notified(&self) -> BTreeMap<Arc<str>, Wall> {
        let mut last = BTreeMap::new();
        let others = self.entries(|_| true).filter(|it| !it.is_failing());
        let mut add = |sink, at: Wall| {
            let latest = last.entry(sink).or_insert(at);
            *latest = at.max(*latest);
        };
        for entry in others.filter_map(|it| it.decode().ok()) {
            if let Fact::Notified(notification) = entry.fact {
                add(notification.sink, entry.at);
            }
        }
        for entry in self.sightings(|_, _| true) {
            if let SightingFact::Notified(notification) = entry.fact {
                add(notification.sink, entry.at);
            }
        }
        last
    }

    fn entries(&self, is_wanted: impl Fn(&RecordId) -> bool) -> impl Iterator<Item = RawEntry<'_>> {
        let records = self
            .0
            .iter()
            .filter(move |(id, _)| !id.has_sightings() && is_wanted(id));
        records.flat_map(|(_, (bytes, from))| RawEntry::all(&bytes[*from..]))
    }

    /// The start and the target of each outage that may be selected, newest first.
    fn starts<'a>(&'a self, view: &'a View, selection: &Selection) -> Vec<(Wall, &'a str)> {
        let mut ends: BTreeMap<(Wall, &str), Wall> = BTreeMap::new();
        for entry in self.entries(|_| true) {
            if entry.is_end() {
                ends.insert((entry.outage, entry.name), entry.at);
            } else if entry.is_failing() {
                let end = ends.entry((entry.outage, entry.name));
                end.or_insert(Wall(i64::MAX));
            }
        }

        let is_down = |row: &&Row| row.state() == State::Down;
        if selection.has_ended {
            // This saves assembling the ongoing incidents of a mass outage.
            let since = |name| view.get(name).filter(is_down).map(Row::since);
            ends.retain(|(began, name), end| end.0 < i64::MAX || since(*name) != Some(*began));
        } else {
            // A stored status may have an outage from before the journal.
            for row in view
                .rows(None)
                .take_while(|_| view.counts().down > 0)
                .filter(is_down)
            {
                ends.entry((row.since(), row.name()))
                    .or_insert(Wall(i64::MAX));
            }
        }

        let all = ends.into_iter().rev();
        let all = all.map(|((began, name), end)| ((began, split_zone(name).0), end));
        let selected = all.filter(|(start, end)| selection.includes(*start, *end));
        selected.map(|(start, _)| start).collect()
    }

    fn of_targets(
        &self,
        view: &View,
        selection: &Selection,
        names: BTreeSet<&str>,
    ) -> Vec<Incident> {
        let hashes = BTreeSet::from_iter(names.iter().map(|name| RecordId::hash_of(name)));
        let mut by_target: BTreeMap<&str, Vec<Entry>> =
            names.into_iter().map(|name| (name, Vec::new())).collect();
        let may_have = |id: &RecordId| id.target == RecordId::MIXED || hashes.contains(&id.target);
        for entry in self.entries(may_have) {
            if let Some(entries) = by_target.get_mut(split_zone(entry.name).0) {
                entries.extend(entry.decode().ok());
            }
        }

        let mut found = Vec::new();
        for (name, entries) in by_target {
            let row = view.get(name).into_iter();
            let rows = row.flat_map(|row| view.zone_rows(row).map(|it| it.1).chain([row]));
            let statuses = Vec::from_iter(rows.map(|row| (row.shared_name(), row.status())));
            let assembled = assemble(entries, &statuses).into_iter();
            found.extend(assembled.filter(|it| selection.matches(it)));
        }

        selection.first_page(found)
    }
}
