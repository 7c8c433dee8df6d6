//! Chooses the next write. A member sends one at a time, and each is a heartbeat as well.

use std::time::Duration;

use registry::{Change, Compare, Key, Revision};

use super::rejections::Rejection;
use super::settle::Want;
use super::{Member, Phase};
use crate::protocol::pen::{Purpose, Wish};
use crate::protocol::record::{
    self, Card, Charter, Life, Lock, Name, Place, Ready, Round, StoredCard, VERSION, millis,
};
use crate::protocol::{Defect, Output, Silence};

/// The capacity left in one write, within the limits of every backend.
#[derive(Debug)]
pub(super) struct Room {
    limit: usize,
    keys: usize,
    bytes: usize,
}

impl Room {
    pub(super) const fn new(limit: usize) -> Self {
        Self {
            limit,
            keys: 0,
            bytes: 0,
        }
    }

    pub(super) fn takes(&mut self, key: &Key) -> bool {
        self.keys += 1;
        // A name occurs in up to two comparisons and one change.
        self.bytes += 3 * key.len() + 100;
        self.keys <= self.limit && self.bytes <= 300 * 1024
    }
}

/// Finds the next write of one kind.
type Source = fn(&mut Member) -> Option<Wish>;

/// The kinds of writes of a member that has joined. They take turns, so that no backlog blocks another kind.
const SOURCES: [Source; 11] = [
    Member::farewell,
    |member| member.gives(),
    |member| member.takes(),
    |member| member.tells(),
    |member| member.eviction(),
    |member| member.silence_report(),
    Member::leadership,
    Member::housekeeping,
    Member::failure_report,
    Member::planning,
    Member::collection,
];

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
        let now = self.now.long;
        // A joining member waits for its reads, or for the delay after a failure.
        if self.phase != Phase::Present && !self.pen.is_begun() {
            return Some(self.rests).filter(|at| *at > now);
        }
        if self.rests > now {
            return Some(self.rests);
        }
        let delayed = self.rejections.deadline(now);
        // A write that is overdue waits for its delay to end.
        let lead = self.lead_due().filter(|at| *at > now || delayed.is_none());
        [Some(self.beat_due()), lead, delayed]
            .into_iter()
            .flatten()
            .min()
    }

    fn next_wish(&mut self) -> Option<Wish> {
        match self.phase {
            Phase::Entering { after } => return self.entry(after),
            Phase::Present => {}
            Phase::Gone => return None,
        }
        if self.pen.doubts() {
            return Some(Wish::new(Purpose::Beat));
        }
        if self.config.defect == Some(Defect::StopHoldsBeats) && self.work.stops_something() {
            return None;
        }
        if self.work.gathers(self.now.long) {
            return None;
        }
        self.first_of(&SOURCES)
    }

    /// The next write in turn that is not delayed after rejections, or else a heartbeat if one is due.
    fn first_of(&mut self, sources: &[Source]) -> Option<Wish> {
        let heartbeat = match self.rejections.last() {
            Some(Rejection::Error) => Some(Wish::new(Purpose::Beat)),
            Some(Rejection::Conflict) => self.beat(),
            None => None,
        };
        if heartbeat.is_some() {
            return heartbeat;
        }
        let first = self.rejections.next_kind();
        for kind in (first..first + sources.len()).map(|kind| kind % sources.len()) {
            if self.rejections.allows(kind, self.now.long)
                && let Some(wish) = sources[kind](self)
            {
                self.rejections.sent(kind);
                return Some(wish);
            }
        }
        self.beat()
    }

    fn beat_due(&self) -> Duration {
        self.pen.renewed() + self.timing.heartbeat
    }

    /// A heartbeat, if one is due.
    fn beat(&self) -> Option<Wish> {
        (self.now.long >= self.beat_due()).then(|| Wish::new(Purpose::Beat))
    }

    /// A comparison that holds if the key is unchanged since it was seen.
    pub(super) fn as_seen(&self, place: &Place, revision: Option<Revision>) -> Compare {
        let key = self.keys.at(place);
        match revision {
            Some(revision) => Compare::Unchanged(key, revision),
            None => Compare::Absent(key),
        }
    }

    fn card(&self) -> StoredCard {
        let card = Card {
            life: Some(self.life),
            share: self.config.share,
            most: self.config.most,
            leaving: self.leaving.is_some(),
            grace_ms: millis(self.config.grace),
            prepares: self.config.prepares,
            process: self.config.process.clone(),
        };
        let reads_floor = true;
        StoredCard { card, reads_floor }
    }

    /// The writes of a session before it has joined. The first is a heartbeat, which the join
    /// compares like every later write. An abandoned join therefore cannot be applied after the
    /// session has ended, when both its name and its heartbeat key are free again.
    fn entry(&mut self, after: Duration) -> Option<Wish> {
        if self.config.defect == Some(Defect::JoinsAgain) && self.pen.doubts() {
            self.live_again();
            self.name = self.life.to_string().into();
            self.begin_life(after);
        }
        if self.pen.doubts() {
            return Some(Wish::new(Purpose::Beat));
        }
        if self.leaving.is_some() {
            return self.pen.is_begun().then(|| Wish::new(Purpose::Farewell));
        }
        if self.now.long < after {
            return if self.pen.is_begun() {
                self.beat()
            } else {
                Some(Wish::new(Purpose::Beat))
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
            return Some(Wish::new(Purpose::Beat));
        }
        self.first_of(&[|member| member.join()])
    }

    /// Whether `life`, which has this member's name, is known to do no work any more.
    fn is_over(&self, life: Life) -> bool {
        let own = self.past_lives.contains(&life) && self.work.is_idle();
        own || self.config.replaces == Some(life)
    }

    /// Whether `life` keeps this member's name however long it is silent: it may only be paused.
    pub(super) fn waits_for(&self, life: Life) -> bool {
        let silence = self.beats.get(life).map(|still| still.silence);
        let broken = self.config.defect == Some(Defect::NamesakeTakesOver);
        silence == Some(Silence::Wait) && !self.is_over(life) && !broken
    }

    /// Joins the group, if the name is free or its previous holder is silent.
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
                let is_silent = self.now.short >= still.since + still.ttl;
                if self.waits_for(life) || !(is_silent || self.is_over(life)) {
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

    /// Leaves the group once all resources can be released.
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
            changes: self.absence(&self.name, &card.value),
        })
    }

    /// The changes that remove a departed member's record, or keep it for the grace period.
    fn absence(&self, name: &Name, card: &Card) -> Vec<Change> {
        let key = self.keys.at(&Place::Card(name.clone()));
        if card.grace_ms == 0 {
            // A generated name never comes back, so it need not stay drained.
            let is_generated = card.life.is_some_and(|life| life.to_string() == **name);
            let drain = (is_generated && self.view.drained.contains(name))
                .then(|| self.keys.at(&Place::Drain(name.clone())));
            return [key].into_iter().chain(drain).map(Change::Delete).collect();
        }
        let away = Card {
            life: None,
            leaving: false,
            ..card.clone()
        };
        vec![Change::Put(key, record::write(&away))]
    }

    fn wanted(&self, of: impl Fn(&Want) -> bool) -> Vec<(Name, Want)> {
        let mut room = Room::new(self.rejections.batch(self.now.long));
        let wants = self.work.wants.iter().filter(|(_, want)| of(want));
        wants
            .take_while(|(name, _)| room.takes(&self.keys.at(&Place::Lock((*name).clone()))))
            .map(|(name, want)| (name.clone(), *want))
            .collect()
    }

    /// Returns a token above all earlier ones. The clock ensures this even if the registry has lost
    /// them.
    pub(super) fn next_token(&self, last: u64) -> u64 {
        let micros = u64::try_from(self.now.long.as_micros()).unwrap_or(u64::MAX);
        (last + 1).max(self.birth.wall_micros.saturating_add(micros))
    }

    fn gives(&self) -> Option<Wish> {
        let gives = self.wanted(|want| matches!(want, Want::Give(_)));
        let mut wish = Wish::new(Purpose::Give(names(&gives)));
        for (name, want) in gives {
            let lock = self.view.locks.get(&name)?;
            let to = match want {
                // A member that is waited for may already be dead, and would keep the lock. It
                // acquires the free lock itself.
                Want::Give(to) if self.config.silence != Silence::Wait => to,
                _ => None,
            };
            let last = lock.value.token;
            // The next owner starts with a new token, without a write of its own.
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
        let mut wish = Wish::new(Purpose::Take(names(&takes)));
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
                if !trusts {
                    wish.compare(gone);
                }
            }
            if lock.is_none() {
                let seen = self.view.resources.get(&name)?.revision;
                wish.compare(self.as_seen(&Place::Resource(name.clone()), Some(seen)));
            }
            let last = lock.map_or(self.view.floor(), |lock| lock.value.token);
            let token = self.next_token(last);
            let lock = record::write(&Lock {
                holder: Some(self.life),
                token,
                restarts: self.work.restarts(&name),
            });
            wish.changes.push(Change::Put(self.keys.at(&place), lock));
        }
        (!wish.changes.is_empty()).then_some(wish)
    }

    /// Reports that the member has prepared for resources, or has stopped for a round.
    fn tells(&self) -> Option<Wish> {
        if self.is_to_tell_stopped() {
            let key = self.keys.at(&Place::Stopped(self.name.clone()));
            let number = self.round();
            let mut wish = Wish::new(Purpose::Stopped);
            wish.changes
                .push(Change::Put(key, record::write(&Round { number })));
            return Some(wish);
        }
        let mut wish = Wish::new(Purpose::Ready);
        for (name, _) in self.wanted(|want| *want == Want::TellReady) {
            let target = self.view.targets.get(&name)?.revision.0;
            let life = self.life;
            let key = self.keys.at(&Place::Ready(name));
            let ready = record::write(&Ready { life, target });
            wish.changes.push(Change::Put(key, ready));
        }
        (!wish.changes.is_empty()).then_some(wish)
    }

    /// Removes the members that have been silent for their whole TTL.
    fn eviction(&self) -> Option<Wish> {
        if !self.is_watcher() {
            return None;
        }
        // An eviction takes up to three changes, where other writes take two comparisons.
        let mut room = Room::new((self.rejections.batch(self.now.long) / 2).max(1));
        let (mut lives, mut wish) = (Vec::new(), Wish::new(Purpose::Beat));
        for (life, still) in self.beats.silent(self.now.short) {
            // A heartbeat without a member record has no work: its session never joined, or its
            // first write was applied late.
            if life == self.life || (still.silence == Silence::Wait && self.view.lives(life)) {
                continue;
            }
            let place = Place::Card(still.name.clone());
            if !room.takes(&self.keys.at(&place)) {
                break;
            }
            let card = self.view.cards.get(&still.name);
            let key = self.keys.beat(life);
            if self.config.defect != Some(Defect::EvictsUnseen) {
                wish.compare(Compare::Unchanged(key.clone(), still.revision));
            }
            wish.changes.push(Change::Delete(key));
            wish.compare(self.as_seen(&place, card.map(|card| card.revision)));
            if let Some(card) = card.filter(|card| card.value.life == Some(life)) {
                wish.changes.extend(self.absence(&still.name, &card.value));
            }
            lives.push(life);
        }
        wish.purpose = Purpose::Evict(lives);
        (!wish.changes.is_empty()).then_some(wish)
    }
}

fn names(wanted: &[(Name, Want)]) -> Vec<Name> {
    wanted.iter().map(|(name, _)| name.clone()).collect()
}
