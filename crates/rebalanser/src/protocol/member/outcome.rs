//! Handles the outcomes of a member's writes.

use registry::{Change, Compare, Entry, Revision};

use super::rejections::Rejection;
use super::{Member, Phase};
use crate::protocol::pen::{Outcome, Purpose, Wish};
use crate::protocol::record::{Lock, Name, Place, read};
use crate::protocol::view::Touched;
use crate::protocol::{Defect, Ending, Output, Said};

impl Member {
    pub(super) fn learn(&mut self, outcome: Outcome) {
        match outcome {
            Outcome::Nothing => {}
            Outcome::Doubt => self.rests = self.now.long + self.timing.retry_delay,
            Outcome::Passed(wish, revision) => self.passed(wish, revision),
            Outcome::Refused(wish, revision, present) => self.refused(&wish, revision, present),
            Outcome::Settled => {
                self.applied(true);
                self.renewed();
            }
            Outcome::Over { .. } if self.leaving.is_some() && self.work.is_idle() => {
                self.end(Ending::Left);
            }
            Outcome::Over { went_back } => self.lose(went_back),
            Outcome::Failed(purpose, why) => {
                self.rests = self.now.long + self.timing.retry_delay;
                // The registry rejects this one lock, which must not block those after it.
                if let Purpose::Take(names) = &purpose
                    && self.rejections.batch(self.now.long) == 1
                {
                    self.work
                        .hold_back(&names[0], self.now.long + self.config.ttl);
                    self.unsettle(&self.keys.lock(&names[0]));
                }
                self.rejections
                    .rejected(Rejection::Error, self.now.long, self.config.ttl);
                self.think_again(&purpose);
                self.complain(why);
            }
        }
    }

    fn applied(&mut self, is_heartbeat: bool) {
        if self
            .rejections
            .applied(is_heartbeat, self.now.long, self.config.ttl)
        {
            self.complain(
                "the registry confirms heartbeats, but larger writes keep timing out; \
                 reducing the batch size"
                    .to_owned(),
            );
        }
    }

    fn renewed(&mut self) {
        // Work that is still stopping from an earlier session keeps its old deadline.
        if self.phase == Phase::Present && !self.work.is_idle() {
            self.outputs.push_back(Output::Until(self.pen.until()));
        }
    }

    fn joined(&mut self) {
        self.phase = Phase::Present;
        self.work.notice(true);
        self.say(Said::Joined(self.life));
        let charter = self.view.charter.as_ref();
        if charter.is_some_and(|charter| !charter.value.open) {
            self.say(Said::Closed(self.config.ttl));
        }
        self.settle_all();
        self.heed(Touched::Gain);
    }

    fn passed(&mut self, wish: Wish, revision: Revision) {
        self.say_took(&wish);
        self.applied(wish.purpose == Purpose::Beat);
        let count = wish.changes.len();
        let mut touched = Touched::Nothing;
        // Apply the write to the view before the watch delivers it.
        for change in wish.changes {
            if let Change::Put(key, value) = change {
                self.unsettle(&key);
                let entry = Entry {
                    key,
                    value,
                    revision,
                };
                let learnt = self
                    .view
                    .learn(&self.keys, &entry.key, Some(&entry), revision);
                touched = touched.max(learnt);
            }
        }
        self.heed(touched);
        self.renewed();
        match wish.purpose {
            Purpose::Join => self.joined(),
            Purpose::Evict(lives) => {
                for life in lives {
                    let name = self.beats.get(life).map(|still| still.name.clone());
                    self.beats.forget(life);
                    self.say(Said::Evicted(name.unwrap_or_default(), life));
                }
            }
            Purpose::Report(marks) => self.failures.written(&marks),
            Purpose::Lead => self.took_lead(),
            Purpose::Plan => self.planned(Some(count)),
            Purpose::Farewell => self.end(Ending::Left),
            Purpose::Beat
            | Purpose::Take(_)
            | Purpose::Give(_)
            | Purpose::Ready
            | Purpose::Stopped
            | Purpose::Tidy
            | Purpose::Collect
            | Purpose::Leave => {}
        }
    }

    /// Logs the resources that a write acquired or released.
    fn say_took(&mut self, wish: &Wish) {
        let (Purpose::Take(names) | Purpose::Give(names)) = &wish.purpose else {
            return;
        };
        for (name, change) in names.iter().zip(&wish.changes) {
            let Change::Put(_, value) = change else {
                continue;
            };
            let Some(lock) = read::<Lock>(value) else {
                continue;
            };
            let said = if matches!(wish.purpose, Purpose::Take(_)) {
                let from = self.view.locks.get(name).and_then(|seen| seen.value.holder);
                Said::Took(name.clone(), lock.token, from)
            } else {
                Said::Gave(name.clone(), lock.holder)
            };
            self.say(said);
        }
    }

    /// Handles a failed comparison: updates the view from the response and re-evaluates the
    /// affected resources.
    fn refused(&mut self, wish: &Wish, revision: Revision, present: Vec<Option<Entry>>) {
        let mut touched = Touched::Nothing;
        let mut holders_live = false;
        self.rejections
            .rejected(Rejection::Conflict, self.now.long, self.config.ttl);
        for (compare, entry) in wish.compares.iter().zip(present) {
            let key = compare.key();
            self.unsettle(key);
            holders_live |= matches!(compare, Compare::Absent(_))
                && entry.is_some()
                && self.keys.life(key).is_some();
            // Only a heartbeat that has changed starts its TTL again, not the others of the same eviction.
            if let (Compare::Unchanged(_, seen), Some(life)) = (compare, self.keys.life(key))
                && entry.as_ref().is_none_or(|entry| entry.revision != *seen)
            {
                self.beats.forget(life);
            }
            let learnt = self.view.learn(&self.keys, key, entry.as_ref(), revision);
            touched = touched.max(learnt);
        }
        self.heed(touched);
        self.think_again(&wish.purpose);
        if let Purpose::Take(names) = &wish.purpose {
            if self.config.defect == Some(Defect::RefusalEndsLife) {
                self.lose(false);
                return;
            }
            self.reconsider(names, holders_live);
        }
    }

    /// Re-evaluates resources. If a holder that the view lacks is alive, the view is stale and the
    /// watch will update it.
    fn reconsider(&mut self, names: &[Name], holders_live: bool) {
        for name in names {
            if holders_live {
                self.work
                    .hold_back(name, self.now.long + self.config.ttl / 50);
            }
            self.unsettle(&self.keys.at(&Place::Lock(name.clone())));
        }
    }

    fn think_again(&mut self, purpose: &Purpose) {
        if *purpose == Purpose::Plan {
            self.planned(None);
        }
    }
}
