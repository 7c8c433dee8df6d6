//! Holds a node's status page notices, and turns changes and expiry into writes to the store.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use base::{Duration, Time, Wall};
use model::alerting::after;

use super::{Notice, Progress, Update};
use crate::cluster::Answer;

pub const OPEN_MAX: usize = 50;
/// The most updates in one notice. An update that resolves an open notice is accepted beyond the limit.
pub const UPDATES_MAX: usize = 50;
/// Beyond this many resolved notices, a post deletes the oldest.
const RESOLVED_MAX: usize = 1_000;
/// The same for the bytes of their texts, which every node holds in memory.
const RESOLVED_BYTES_MAX: usize = 32 << 20;
/// How long a resolved notice is kept: 25 months.
const KEPT: Duration = Duration::from_hours(762 * 24);
/// An expired notice is deleted only after this process has seen no change to it for this long.
const HELD_MIN: Duration = Duration::from_hours(24);

/// A key of the store with its new value, or `None` to delete it.
type Write = (Vec<u8>, Option<Vec<u8>>);

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Adds an update. [`Update::FIRST`] creates the notice.
    Post(Arc<str>, Box<Update>),
    /// Replaces the text, state, title and services of the update with the same ID.
    Correct(Arc<str>, Box<Update>),
    /// Removes the update with this ID, which must not be the first.
    Remove(Arc<str>, u64),
    Delete(Arc<str>),
}

/// All notice updates in the store, including this node's writes that are not on disk yet.
#[derive(Debug, Default)]
pub struct Notices {
    /// The notices by ID, each with the time when this process last saw the notice change. A notice whose
    /// first update is missing, or that is marked as deleted, is in this map too, but is not shown to users.
    entries: BTreeMap<Arc<str>, (Notice, Time)>,
    is_changed: bool,
}

impl Notices {
    /// Applies a change and returns its store writes. The change is durable once the first write is on disk.
    ///
    /// # Errors
    /// [`Answer::NotFound`], or [`Answer::Full`] at a limit. Nothing was changed.
    pub fn apply(&mut self, now: Time, wall: Wall, change: Change) -> Result<Vec<Write>, Answer> {
        match change {
            Change::Post(id, update) => self.post(now, wall, &id, *update),
            Change::Correct(id, update) => self.correct(now, wall, &id, *update),
            Change::Remove(_, Update::FIRST) => Err(Answer::NotFound),
            Change::Remove(id, update) => self.rewrite(now, &id, update, None),
            Change::Delete(id) => {
                let marker = Update {
                    id: Update::MARKER,
                    pages: self.get(&id).ok_or(Answer::NotFound)?.pages().to_vec(),
                    ..Update::default()
                };
                let mut writes = self.delete(&id);
                writes.push((update_key(&id, &marker), Some(marker.encode())));
                self.set(now, &id, marker.id, Some(marker));
                Ok(writes)
            }
        }
    }

    fn post(
        &mut self,
        now: Time,
        wall: Wall,
        id: &Arc<str>,
        mut update: Update,
    ) -> Result<Vec<Write>, Answer> {
        let known = self.get(id);
        let is_deleted = self.entries.get(id).is_some_and(|(a, _)| a.is_deleted());
        if is_deleted || known.is_none() && update.id != Update::FIRST {
            return Err(Answer::NotFound);
        }

        let was_open = known.is_some_and(Notice::is_open);
        let is_open = update.progress != Progress::Resolved;
        let is_long = known.is_some_and(|known| known.updates.len() >= UPDATES_MAX);
        let open = self.visible().filter(|one| one.is_open()).count();
        let is_full = match (was_open, is_open) {
            (true, false) => false,
            (false, true) => is_long || open >= OPEN_MAX,
            _ => is_long,
        };
        if is_full {
            return Err(Answer::Full);
        }

        let next = known.map(|known| Wall(known.latest().order.0.saturating_add(1)));
        (update.at, update.order) = (wall, next.map_or(wall, |next| next.max(wall)));
        if let Some(known) = known {
            update.pages = known.pages().to_vec();
        }

        let mut writes = vec![(update_key(id, &update), Some(update.encode()))];
        self.set(now, id, update.id, Some(update));
        writes.extend(self.make_room(id));
        Ok(writes)
    }

    /// Deletes the oldest resolved notices beyond the limits, except `kept`.
    fn make_room(&mut self, kept: &str) -> Vec<Write> {
        let mut resolved = Vec::from_iter(self.visible().filter(|one| !one.is_open()));
        resolved.sort_by_key(|one| Reverse((*one.id == *kept, one.latest().order)));
        let mut bytes = 0;
        let mut excess = Vec::new();
        for (index, one) in resolved.into_iter().enumerate() {
            bytes += one.updates.iter().map(|u| u.text.len()).sum::<usize>();
            if index >= RESOLVED_MAX || bytes > RESOLVED_BYTES_MAX {
                excess.push(Arc::clone(&one.id));
            }
        }
        excess.iter().flat_map(|id| self.delete(id)).collect()
    }

    fn correct(
        &mut self,
        now: Time,
        wall: Wall,
        id: &Arc<str>,
        new: Update,
    ) -> Result<Vec<Write>, Answer> {
        let known = self.get(id).ok_or(Answer::NotFound)?;
        let old = known.update(new.id).ok_or(Answer::NotFound)?;
        let update = Update {
            corrected: Some(wall.max(Wall(known.updated().0.saturating_add(1)))),
            progress: new.progress,
            text: new.text,
            title: new.title,
            services: new.services,
            impact: new.impact,
            started: new.started,
            ended: new.ended,
            ..old.clone()
        };
        self.rewrite(now, id, update.id, Some(update))
    }

    fn rewrite(
        &mut self,
        now: Time,
        id: &Arc<str>,
        update: u64,
        value: Option<Update>,
    ) -> Result<Vec<Write>, Answer> {
        let known = self.get(id).ok_or(Answer::NotFound)?;
        let key = update_key(id, known.update(update).ok_or(Answer::NotFound)?);

        let latest = known.updates.iter().rev().find_map(|u| {
            if u.id == update {
                value.as_ref().map(|new| new.progress)
            } else {
                Some(u.progress)
            }
        });
        let reopens = !known.is_open() && latest != Some(Progress::Resolved);
        if reopens && self.visible().filter(|one| one.is_open()).count() >= OPEN_MAX {
            return Err(Answer::Full);
        }

        let mut writes = vec![(key, value.as_ref().map(Update::encode))];
        self.set(now, id, update, value);
        writes.extend(self.make_room(id));
        Ok(writes)
    }

    fn delete(&mut self, id: &str) -> Vec<Write> {
        let removed = self.entries.remove(id).into_iter();
        let mut updates = Vec::from_iter(removed.flat_map(|(a, _)| a.updates));
        // Delete the notice's first update first, because that one write hides the whole notice.
        updates.sort_unstable_by_key(|update| update.id);
        self.is_changed = true;
        let write = |update: Arc<Update>| (update_key(id, &update), None);
        updates.into_iter().map(write).collect()
    }

    /// Sets one update of the notice `id`, or removes that update if `value` is `None`.
    pub(crate) fn set(&mut self, now: Time, id: &Arc<str>, update: u64, value: Option<Update>) {
        let held = self.entries.get(id).map_or(&[][..], |(a, _)| &a.updates);
        if held.iter().find(|u| u.id == update).map(|u| &**u) == value.as_ref() {
            return;
        }
        let others = held.iter().filter(|u| u.id != update).cloned();
        let mut updates: Vec<Arc<Update>> = others.chain(value.map(Arc::new)).collect();
        updates.sort_by_key(|u| (u.order, u.id));
        self.is_changed = true;
        self.entries.remove(id);
        if !updates.is_empty() {
            let id = Arc::clone(id);
            self.entries
                .insert(Arc::clone(&id), (Notice { id, updates }, now));
        }
    }

    /// Deletes old resolved notices, and updates whose notice has no first update. Returns the store writes.
    pub(crate) fn expire(&mut self, now: Time, wall: Wall) -> Vec<Write> {
        let expired = self.entries.values().filter(|(one, changed)| {
            let held = now.since(*changed);
            let is_old = held >= KEPT || after(one.latest().order, KEPT) <= wall;
            held >= HELD_MIN && (!one.is_visible() || !one.is_open() && is_old)
        });
        let ids: Vec<Arc<str>> = expired.map(|(one, _)| Arc::clone(&one.id)).collect();
        Vec::from_iter(ids.iter().flat_map(|id| self.delete(id)))
    }

    fn get(&self, id: &str) -> Option<&Notice> {
        let entry = self.entries.get(id);
        entry.map(|(one, _)| one).filter(|one| one.is_visible())
    }

    fn visible(&self) -> impl Iterator<Item = &Notice> {
        let all = self.entries.values().map(|(one, _)| one);
        all.filter(|one| one.is_visible())
    }

    /// The open notices and then the resolved ones, each most recently updated first.
    #[must_use]
    pub fn list(&self) -> Arc<[Notice]> {
        let mut all: Vec<Notice> = self.visible().cloned().collect();
        all.sort_by_key(|one| Reverse((one.is_open(), one.latest().order)));
        all.into()
    }

    /// Returns [`Self::list`] if the notices may have changed since the last call.
    pub(crate) fn take_changed(&mut self) -> Option<Arc<[Notice]>> {
        std::mem::take(&mut self.is_changed).then(|| self.list())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }
}

pub(crate) fn update_key(notice: &str, update: &Update) -> Vec<u8> {
    let kind = if update.pages.is_empty() { b'i' } else { b'I' };
    [&[kind][..], &update.id.to_be_bytes(), notice.as_bytes()].concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use Progress::{Investigating, Resolved};

    const DAY: i64 = 86_400_000;

    /// Posts an update. Returns the number of store writes, or `None` if the post is refused.
    fn post(notices: &mut Notices, id: usize, update: u64, progress: Progress) -> Option<usize> {
        let update = Box::new(Update {
            id: update,
            progress,
            ..Update::default()
        });
        let wall = Wall(id.try_into().ok()?);
        let id = id.to_string().into();
        let writes = notices.apply(Time::ZERO, wall, Change::Post(id, update));
        writes.ok().map(|writes| writes.len())
    }

    #[test]
    fn a_post_beyond_a_limit_is_refused_unless_it_resolves_an_open_notice() {
        let notices = &mut Notices::default();
        assert!((0..OPEN_MAX).all(|id| post(notices, id, 0, Investigating).is_some()));
        assert_eq!(post(notices, OPEN_MAX, 0, Investigating), None);
        let last = UPDATES_MAX as u64;
        assert!((1..last).all(|update| post(notices, 0, update, Investigating).is_some()));
        assert_eq!(post(notices, 0, last, Investigating), None);
        assert_eq!(post(notices, 0, last, Resolved), Some(1));
        assert_eq!(post(notices, 0, last + 1, Resolved), None);
        assert_eq!(post(notices, OPEN_MAX, 0, Investigating), Some(1));
    }

    #[test]
    fn the_oldest_resolved_notice_is_replaced_at_the_limit() {
        let notices = &mut Notices::default();
        post(notices, 0, 0, Investigating);
        assert!((1..=RESOLVED_MAX).all(|id| post(notices, id, 0, Resolved) == Some(1)));
        assert_eq!(post(notices, RESOLVED_MAX + 1, 0, Resolved), Some(2));
        assert!(notices.get("0").is_some() && notices.get("1").is_none());
    }

    #[test]
    fn long_resolved_notices_are_replaced_earlier() {
        let notices = &mut Notices::default();
        let update = Box::new(Update {
            progress: Resolved,
            text: "a".repeat(RESOLVED_BYTES_MAX / 2).into(),
            ..Update::default()
        });
        for id in 0..3 {
            let change = Change::Post(id.to_string().into(), update.clone());
            notices.apply(Time::ZERO, Wall(id), change).unwrap();
        }
        assert!(notices.get("0").is_none() && notices.get("1").is_some());
    }

    #[test]
    fn a_removal_cannot_reopen_a_notice_beyond_the_limit() {
        let notices = &mut Notices::default();
        post(notices, 0, 0, Investigating);
        post(notices, 0, 1, Resolved);
        assert!((1..=OPEN_MAX).all(|id| post(notices, id, 0, Investigating).is_some()));
        let result = notices.apply(Time::ZERO, Wall(0), Change::Remove("0".into(), 1));
        assert_eq!(result, Err(Answer::Full));
    }

    #[test]
    fn a_resolved_notice_expires_once_it_is_25_months_old_and_was_held_unchanged_for_a_day() {
        let remaining = |held_days: u64, wall_days: i64| {
            let mut notices = Notices::default();
            post(&mut notices, 0, 0, Investigating);
            post(&mut notices, 1, 0, Resolved);
            let orphan = Update {
                id: 7,
                ..Update::default()
            };
            notices.set(Time::ZERO, &"2".into(), 7, Some(orphan));
            let now = Time::ZERO + Duration::from_hours(24 * held_days);
            let writes = notices.expire(now, Wall(wall_days * DAY));
            assert_eq!(writes.len() + notices.entries.len(), 3);
            Vec::from_iter(notices.entries.into_keys()).join("")
        };
        assert_eq!(remaining(0, 1_000), "012");
        assert_eq!(remaining(761, 761), "01");
        assert_eq!(remaining(1, 763), "0");
        assert_eq!(remaining(762, -1_000), "0");
    }
}
