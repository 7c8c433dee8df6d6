//! Which write comes next. One at a time, the most urgent first; each is a sign of life as well.

use std::time::Duration;

use registry::{Change, Compare, Key, Revision};

use super::settle::Want;
use super::{Member, Phase};
use crate::protocol::pen::{Purpose, Wish};
use crate::protocol::record::{
    self, Card, Charter, Lock, Name, Place, Ready, Round, VERSION, millis,
};
use crate::protocol::{Defect, Output};

/// What fits into one write, whatever the registry.
#[derive(Debug, Default)]
pub(super) struct Room {
    keys: usize,
    bytes: usize,
}

impl Room {
    pub(super) fn takes(&mut self, key: &Key) -> bool {
        self.keys += 1;
        self.bytes += 2 * key.len() + 100;
        self.keys <= 60 && self.bytes <= 300 * 1024
    }
}

impl Member {
    pub(super) fn write(&mut self) {
        if !self.pen.is_free() || self.now.long < self.rests {
            return;
        }
        let Some(wish) = self.next_wish() else {
            return;
        };
        let ticket = self.ticket();
        let op = self.pen.write(self.now.long, ticket, wish);
        self.outputs.push_back(Output::Submit(ticket, op));
    }

    pub(super) fn write_due(&self) -> Option<Duration> {
        if !self.pen.is_free() || self.phase == Phase::Gone {
            return None;
        }
        // Who enters waits for what it reads and sees, or for the rest after a failure.
        if self.phase != Phase::Present && !self.pen.is_begun() {
            return Some(self.rests).filter(|at| *at > self.now.long);
        }
        let beat = self.pen.renewed() + self.config.ttl / 3;
        let due = self.lead_due().map_or(beat, |lead| lead.min(beat));
        Some(due.max(self.rests))
    }

    fn next_wish(&mut self) -> Option<Wish> {
        match self.phase {
            Phase::Entering { after } => return self.entry(after),
            Phase::Present => {}
            Phase::Gone => return None,
        }
        if self.pen.doubts() {
            return Some(simple(Purpose::Beat));
        }
        if self.config.defect == Some(Defect::StopHoldsBeats) && self.work.stops_something() {
            return None;
        }
        if self.work.gathers(self.now.long) {
            return None;
        }
        self.farewell()
            .or_else(|| self.gives())
            .or_else(|| self.takes())
            .or_else(|| self.tells())
            .or_else(|| self.eviction())
            .or_else(|| self.lead_wish())
            .or_else(|| self.beat())
    }

    /// A sign of life, if it is time.
    fn beat(&self) -> Option<Wish> {
        let due = self.now.long >= self.pen.renewed() + self.config.ttl / 3;
        due.then(|| simple(Purpose::Beat))
    }

    /// What stands at a place must be as it was seen.
    pub(super) fn as_seen(&self, place: &Place, revision: Option<Revision>) -> Compare {
        let key = self.keys.at(place);
        match revision {
            Some(revision) => Compare::Unchanged(key, revision),
            None => Compare::Absent(key),
        }
    }

    fn card(&self) -> Card {
        Card {
            life: Some(self.life),
            share: self.config.share,
            most: self.config.most,
            leaving: self.leaving.is_some(),
            grace_ms: millis(self.config.grace),
            prepares: self.config.prepares,
            process: self.config.process.clone(),
        }
    }

    /// What a life writes before it is in the group. It begins with a beat, which the join compares as every later write does:
    /// a join that was given up can't pass once the life is over, when both its name and its beat are free again.
    fn entry(&mut self, after: Duration) -> Option<Wish> {
        if self.config.defect == Some(Defect::JoinsAgain) && self.pen.doubts() {
            self.live_again();
            self.name = self.life.to_string().into();
            self.begin_life(after);
        }
        if self.pen.doubts() {
            return Some(simple(Purpose::Beat));
        }
        if self.leaving.is_some() {
            return self.pen.is_begun().then(|| simple(Purpose::Farewell));
        }
        if self.now.long < after {
            return if self.pen.is_begun() {
                self.beat()
            } else {
                Some(simple(Purpose::Beat))
            };
        }
        if !self.sync.watching {
            return self.pen.is_begun().then(|| self.beat()).flatten();
        }
        if let Some(ending) = self.disagreement() {
            self.end(ending);
            return None;
        }
        if !self.pen.is_begun() && self.config.defect != Some(Defect::JoinsAtOnce) {
            return Some(simple(Purpose::Beat));
        }
        self.join().or_else(|| self.beat())
    }

    /// Joins the group, under a name that is free or whose last bearer has fallen silent.
    fn join(&self) -> Option<Wish> {
        let place = Place::Card(self.name.clone());
        let seen = self.view.cards.get(&self.name).map(|card| card.revision);
        let mut wish = Wish {
            purpose: Purpose::Join,
            compares: vec![self.as_seen(&place, seen)],
            changes: vec![Change::Put(
                self.keys.at(&place),
                record::write(&self.card()),
            )],
        };
        if let Some(life) = self.namesake() {
            let key = self.keys.beat(life);
            if let Some(still) = self.beats.get(life) {
                let is_over = self.config.replaces == Some(life);
                if !is_over && self.now.short < still.since + still.ttl {
                    return None;
                }
                let revision = still.revision;
                wish.compares
                    .push(Compare::Unchanged(key.clone(), revision));
                wish.changes.push(Change::Delete(key));
            } else {
                wish.compares.push(Compare::Absent(key));
            }
        }
        if self.view.charter.is_none() {
            let charter = Charter {
                version: VERSION,
                strategy: self.config.strategy,
                open: !self.config.wary,
                paused: false,
            };
            wish.compares.push(self.as_seen(&Place::Charter, None));
            let key = self.keys.at(&Place::Charter);
            wish.changes.push(Change::Put(key, record::write(&charter)));
        }
        Some(wish)
    }

    /// Goes, once nothing is left to give.
    fn farewell(&mut self) -> Option<Wish> {
        self.leaving?;
        let early = self.config.defect == Some(Defect::FarewellFirst);
        let has = self.view.held_by(self.life).next().is_some();
        let shall_have = self.view.share_of(&self.name).next().is_some();
        let empty = self.work.is_idle() && !has && (!shall_have || self.is_emptying());
        let place = Place::Card(self.name.clone());
        let card = self.view.cards.get(&self.name)?;
        if !empty && !early {
            if card.value.leaving {
                return None;
            }
            let key = self.keys.at(&place);
            return Some(Wish {
                purpose: Purpose::Leave,
                compares: vec![self.as_seen(&place, Some(card.revision))],
                changes: vec![Change::Put(key, record::write(&self.card()))],
            });
        }
        Some(Wish {
            purpose: Purpose::Farewell,
            compares: vec![self.as_seen(&place, Some(card.revision))],
            changes: vec![self.absence(&self.name, &card.value)],
        })
    }

    /// The card of a member that is no more: gone, or kept for its grace.
    fn absence(&self, name: &Name, card: &Card) -> Change {
        let key = self.keys.at(&Place::Card(name.clone()));
        if card.grace_ms == 0 {
            return Change::Delete(key);
        }
        let away = Card {
            life: None,
            leaving: false,
            ..card.clone()
        };
        Change::Put(key, record::write(&away))
    }

    fn wanted(&self, of: impl Fn(&Want) -> bool) -> Vec<(Name, Want)> {
        let mut room = Room::default();
        let wants = self.work.wants.iter().filter(|(_, want)| of(want));
        wants
            .take_while(|(name, _)| room.takes(&self.keys.at(&Place::Lock((*name).clone()))))
            .map(|(name, want)| (name.clone(), *want))
            .collect()
    }

    /// A token above all earlier ones; the clock keeps it so if the registry forgets them.
    pub(super) fn next_token(&self, last: u64) -> u64 {
        let micros = u64::try_from(self.now.long.as_micros()).unwrap_or(u64::MAX);
        (last + 1).max(self.birth.wall_micros.saturating_add(micros))
    }

    fn gives(&self) -> Option<Wish> {
        let gives = self.wanted(|want| matches!(want, Want::Give(_)));
        let mut wish = simple(Purpose::Give(names(&gives)));
        for (name, want) in gives {
            let lock = self.view.locks.get(&name)?;
            let to = match want {
                Want::Give(to) => to,
                _ => None,
            };
            let last = lock.value.token;
            // Who gets it starts under a new token, without a write of its own.
            let token = to.map_or(last, |_| self.next_token(last));
            let place = Place::Lock(name.clone());
            wish.compares
                .push(self.as_seen(&place, Some(lock.revision)));
            let lock = record::write(&Lock {
                holder: to,
                token,
                restarts: 0,
            });
            wish.changes.push(Change::Put(self.keys.at(&place), lock));
        }
        (!wish.changes.is_empty()).then_some(wish)
    }

    fn takes(&self) -> Option<Wish> {
        let takes = self.wanted(|want| *want == Want::Take);
        let unseen = self.config.defect == Some(Defect::TakesUnseen);
        let mut wish = simple(Purpose::Take(names(&takes)));
        for (name, _) in takes {
            let lock = self.view.locks.get(&name);
            let place = Place::Lock(name.clone());
            if !unseen {
                wish.compares
                    .push(self.as_seen(&place, lock.map(|lock| lock.revision)));
            }
            let holder = lock.and_then(|lock| lock.value.holder);
            if let Some(holder) = holder.filter(|life| *life != self.life) {
                let gone = Compare::Absent(self.keys.beat(holder));
                let trusts = self.config.defect == Some(Defect::TakesFromLiving);
                if !trusts && !wish.compares.contains(&gone) {
                    wish.compares.push(gone);
                }
            }
            let token = self.next_token(lock.map_or(0, |lock| lock.value.token));
            let lock = record::write(&Lock {
                holder: Some(self.life),
                token,
                restarts: self.work.restarts(&name),
            });
            wish.changes.push(Change::Put(self.keys.at(&place), lock));
        }
        (!wish.changes.is_empty()).then_some(wish)
    }

    /// Says that it is ready for resources, or has stopped for a round.
    fn tells(&self) -> Option<Wish> {
        if self.is_to_tell_stopped() {
            let key = self.keys.at(&Place::Stopped(self.name.clone()));
            let number = self.round();
            let mut wish = simple(Purpose::Stopped);
            wish.changes
                .push(Change::Put(key, record::write(&Round { number })));
            return Some(wish);
        }
        let mut wish = simple(Purpose::Ready);
        for (name, _) in self.wanted(|want| *want == Want::TellReady) {
            let target = self.view.targets.get(&name)?.revision.0;
            let life = self.life;
            let key = self.keys.at(&Place::Ready(name));
            let ready = record::write(&Ready { life, target });
            wish.changes.push(Change::Put(key, ready));
        }
        (!wish.changes.is_empty()).then_some(wish)
    }

    /// Removes who has been silent for its whole time to live.
    fn eviction(&self) -> Option<Wish> {
        // To a member that no longer reads the beats everybody seems silent. Its evictions would all be
        // refused, but in a group that started together they are n² writes.
        if !self.looks() {
            return None;
        }
        let silent = self.beats.silent(self.now.short);
        let (life, still) = silent
            .filter(|(life, _)| *life != self.life)
            .min_by_key(|(_, still)| still.since)?;
        let place = Place::Card(still.name.clone());
        let card = self.view.cards.get(&still.name);
        let mut wish = simple(Purpose::Evict(life));
        let key = self.keys.beat(life);
        if self.config.defect != Some(Defect::EvictsUnseen) {
            let still = Compare::Unchanged(key.clone(), still.revision);
            wish.compares.push(still);
        }
        wish.changes.push(Change::Delete(key));
        wish.compares
            .push(self.as_seen(&place, card.map(|card| card.revision)));
        if let Some(card) = card.filter(|card| card.value.life == Some(life)) {
            wish.changes.push(self.absence(&still.name, &card.value));
        }
        Some(wish)
    }
}

const fn simple(purpose: Purpose) -> Wish {
    Wish {
        purpose,
        compares: Vec::new(),
        changes: Vec::new(),
    }
}

fn names(wanted: &[(Name, Want)]) -> Vec<Name> {
    wanted.iter().map(|(name, _)| name.clone()).collect()
}
