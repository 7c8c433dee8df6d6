//! The coordinator deletes the keys of removed resources and departed members.
//!
//! A lock holds its resource's last token. The write that deletes locks therefore raises the group's token floor, and a
//! new lock starts above the floor. A lock is deleted only while its resource is absent, and is created only while the
//! resource's record is unchanged, so the creating member has seen every floor that matters to it.

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::time::Duration;

use registry::{Change, Compare};

use super::Member;
use super::wish::Room;
use crate::protocol::pen::{Purpose, Wish};
use crate::protocol::record::{self, Floor, Lock, Place};
use crate::protocol::{Defect, Seen};

/// A scan costs time in proportion to the group's size, so changes are collected for this long.
const SCAN_DELAY: Duration = Duration::from_secs(1);
/// A member stays drained while it is down for maintenance. Beyond this many, the oldest such marks are deleted.
const DRAINED_KEPT: usize = 1_000;

#[derive(Clone, Debug, Default)]
pub(super) struct Collector {
    scan: Option<Duration>,
    /// Found by the last scan. Each is checked again when it is written.
    queue: VecDeque<Place>,
}

impl Collector {
    pub(super) fn schedule(&mut self, now: Duration) {
        self.scan.get_or_insert(now + SCAN_DELAY);
    }

    pub(super) const fn deadline(&self) -> Option<Duration> {
        self.scan
    }
}

impl Member {
    pub(super) fn collection(&mut self) -> Option<Wish> {
        if !self.is_coordinator() {
            return None;
        }
        let now = self.now.long;
        let collector = &mut self.lead.collector;
        if collector.queue.is_empty() && collector.scan.take_if(|at| *at <= now).is_some() {
            self.lead.collector.queue = self.garbage();
        }
        // Deleting a lock takes three comparisons, where other writes take two.
        let mut room = Room::new((self.rejections.batch(now) * 2 / 3).max(1));
        let mut wish = Wish::new(Purpose::Collect);
        let mut floor = 0;
        while let Some(place) = self.lead.collector.queue.pop_front() {
            if !self.is_garbage(&place) {
                continue;
            }
            if !room.takes(&self.keys.at(&place)) {
                self.lead.collector.queue.push_front(place);
                break;
            }
            floor = floor.max(self.delete(&place, &mut wish));
        }
        if floor > self.view.floor() && self.config.defect != Some(Defect::FloorStays) {
            let seen = self.view.floor.as_ref().map(|seen| seen.revision);
            wish.compare(self.as_seen(&Place::Floor, seen));
            let value = record::write(&Floor { token: floor });
            wish.changes
                .push(Change::Put(self.keys.at(&Place::Floor), value));
        }
        if wish.changes.is_empty() {
            return None;
        }
        // If the write is not applied, the next scan finds these keys again.
        self.lead.collector.schedule(now);
        Some(wish)
    }

    fn garbage(&self) -> VecDeque<Place> {
        let view = &self.view;
        let failing = view
            .failing
            .iter()
            .flat_map(|(name, marks)| marks.keys().map(|life| Place::Failing(*life, name.clone())));
        let drained = view.drained_at.iter();
        let mut drained: Vec<_> = drained
            .filter(|(name, _)| !view.cards.contains_key(*name))
            .collect();
        drained.sort_by_key(|(_, revision)| Reverse(**revision));
        let drained = drained.into_iter().skip(DRAINED_KEPT);
        (view.locks.keys().cloned().map(Place::Lock))
            .chain(view.ready.keys().cloned().map(Place::Ready))
            .chain(view.stopped.keys().cloned().map(Place::Stopped))
            .chain(failing)
            .chain(drained.map(|(name, _)| Place::Drain(name.clone())))
            .filter(|place| self.is_garbage(place))
            .collect()
    }

    fn is_garbage(&self, place: &Place) -> bool {
        let view = &self.view;
        match place {
            Place::Lock(name) => {
                let is_free =
                    |lock: &Seen<Lock>| lock.value.holder.is_none_or(|life| !view.lives(life));
                // An older member would create the lock again without reading the floor.
                view.all_read_floor()
                    && !view.resources.contains_key(name)
                    && view.locks.get(name).is_some_and(is_free)
            }
            Place::Ready(name) => !view.resources.contains_key(name),
            Place::Stopped(name) | Place::Drain(name) => !view.cards.contains_key(name),
            Place::Failing(life, _) => !view.lives(*life),
            _ => false,
        }
    }

    /// Adds the deletion of one key to `wish`. Returns the token if the key is a lock, and 0 otherwise.
    fn delete(&self, place: &Place, wish: &mut Wish) -> u64 {
        wish.changes.push(Change::Delete(self.keys.at(place)));
        match place {
            Place::Lock(name) => {
                let lock = &self.view.locks[name];
                wish.compare(self.as_seen(place, Some(lock.revision)));
                wish.compare(self.as_seen(&Place::Resource(name.clone()), None));
                if let Some(holder) = lock.value.holder {
                    wish.compare(Compare::Absent(self.keys.beat(holder)));
                }
                return lock.value.token;
            }
            Place::Stopped(name) | Place::Drain(name) => {
                wish.compare(self.as_seen(&Place::Card(name.clone()), None));
            }
            Place::Failing(life, _) => wish.compare(Compare::Absent(self.keys.beat(*life))),
            _ => {}
        }
        0
    }
}
