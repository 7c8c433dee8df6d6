//! The coordinator's tasks: planning, removing absent members and opening a new group.
//!
//! Every write of a plan compares the epoch in `lead`. If two members both act as coordinator, only
//! one can write.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use registry::{Change, Compare, Revision};

use super::collect::Collector;
use super::look::{LEAD_INTERVAL, WATCHERS};
use super::wish::Room;
use super::{Member, Phase};
use crate::protocol::pen::{Purpose, Wish};
use crate::protocol::record::{self, Card, Life, Name, Place, Round, Target};
use crate::protocol::view::{Seen, Touched};
use crate::protocol::{Said, Strategy};

/// The delay between successive members' attempts to become coordinator.
const STAGGER: Duration = Duration::from_millis(50);

#[derive(Clone, Debug, Default)]
pub(super) struct Lead {
    /// When the next plan is due.
    due: Option<Duration>,
    /// Since when there has been no coordinator.
    vacant: Option<Duration>,
    /// The assignments of the last plan that are not yet written.
    rest: VecDeque<(Name, Option<Name>)>,
    /// Whether moves are waiting for other moves to finish.
    waits: bool,
    /// When the last write of its record was sent.
    renewed: Duration,
    /// Since when each member has been absent.
    away: BTreeMap<Name, (Revision, Duration)>,
    /// When this member first saw the group closed.
    closed: Option<(Revision, Duration)>,
    /// The last epoch in which it coordinated.
    epoch: Option<u64>,
    pub(super) collector: Collector,
}

impl Member {
    /// Schedules a new plan if a change requires one.
    pub(super) fn heed(&mut self, touched: Touched) {
        let now = self.now.long;
        if touched != Touched::Nothing {
            self.lead.collector.schedule(now);
        }
        let at = match touched {
            Touched::Nothing => return,
            Touched::Lock if !self.lead.waits => return,
            Touched::Loss => now,
            Touched::Lock => now + self.config.debounce / 10,
            Touched::Gain => now + self.config.debounce,
        };
        self.lead.due = Some(self.lead.due.map_or(at, |due| due.min(at)));
    }

    /// Becomes the coordinator, or renews the coordinator record.
    pub(super) fn leadership(&mut self) -> Option<Wish> {
        if !self.is_coordinator() {
            return self.candidacy();
        }
        self.lead.vacant = None;
        (self.now.long >= self.renewal_due()).then(|| self.renewal())?
    }

    /// Opens a new group, and removes members whose grace has ended.
    pub(super) fn housekeeping(&mut self) -> Option<Wish> {
        if !self.is_coordinator() {
            return None;
        }
        self.reopening().or_else(|| self.farewell_of_absent())
    }

    fn renewal_due(&self) -> Duration {
        let interval = match self.view.cards.len() > WATCHERS {
            true => self.timing.heartbeat.min(LEAD_INTERVAL),
            false => self.timing.heartbeat,
        };
        self.lead.renewed + interval
    }

    pub(super) fn lead_due(&self) -> Option<Duration> {
        if self.phase != Phase::Present {
            return None;
        }
        if !self.is_coordinator() {
            let vacant = self.lead.vacant?;
            return Some(vacant + STAGGER * u32::try_from(self.rank()).unwrap_or(u32::MAX));
        }
        let closed = self.lead.closed.map(|(_, at)| at + self.config.ttl);
        let away = self.lead.away.iter().filter_map(|(name, (_, since))| {
            let card = self.view.cards.get(name)?;
            Some(*since + Duration::from_millis(card.value.grace_ms))
        });
        let renewal = Some(self.renewal_due());
        let due = [
            self.lead.due,
            closed,
            renewal,
            self.lead.collector.deadline(),
        ];
        due.into_iter().flatten().chain(away).min()
    }

    /// Tries to become coordinator if there is none; the first member in rank tries immediately. It
    /// also replaces a silent coordinator that is waited for, so that the other resources are still
    /// planned. The epoch fences the old coordinator.
    fn candidacy(&mut self) -> Option<Wish> {
        let lead = self.view.lead.clone();
        let holder = lead.as_ref().map(|lead| lead.value.life);
        let living = holder.filter(|life| self.view.lives(*life));
        if (living.is_some() && !self.is_leaderless()) || self.leaving.is_some() {
            self.lead.vacant = None;
            return None;
        }
        let since = *self.lead.vacant.get_or_insert(self.now.long);
        let rank = u32::try_from(self.rank()).unwrap_or(u32::MAX);
        if self.now.long < since + STAGGER * rank {
            return None;
        }
        let epoch = lead.as_ref().map_or(0, |lead| lead.value.epoch) + 1;
        let mut compares = vec![self.as_seen(&Place::Lead, lead.map(|lead| lead.revision))];
        let gone = holder.filter(|_| living.is_none());
        compares.extend(gone.map(|life| Compare::Absent(self.keys.beat(life))));
        Some(self.lead_record(epoch, compares))
    }

    fn lead_record(&self, epoch: u64, compares: Vec<Compare>) -> Wish {
        let life = self.life;
        let value = record::write(&record::Lead { epoch, life });
        Wish {
            purpose: Purpose::Lead,
            compares,
            changes: vec![Change::Put(self.keys.at(&Place::Lead), value)],
        }
    }

    /// Rewrites the coordinator record to show that the coordinator is alive.
    fn renewal(&self) -> Option<Wish> {
        let lead = self.view.lead.as_ref()?;
        let compares = vec![self.as_seen(&Place::Lead, Some(lead.revision))];
        Some(self.lead_record(lead.value.epoch, compares))
    }

    pub(super) fn took_lead(&mut self) {
        let Some(epoch) = self.view.lead.as_ref().map(|lead| lead.value.epoch) else {
            return;
        };
        self.lead.renewed = self.pen.renewed();
        if self.lead.epoch != Some(epoch) {
            self.lead.epoch = Some(epoch);
            self.lead.due = Some(self.now.long);
            self.lead.collector.schedule(self.now.long);
            self.say(Said::Leads(epoch));
        }
    }

    /// Opens a new group once it has been seen closed for a TTL.
    fn reopening(&mut self) -> Option<Wish> {
        let charter = self.view.charter.clone().filter(|c| !c.value.open);
        let Some(Seen { value, revision }) = charter else {
            self.lead.closed = None;
            return None;
        };
        let now = self.now.long;
        let known = self.lead.closed.filter(|(at, _)| *at == revision);
        let (_, since) = *self.lead.closed.insert(known.unwrap_or((revision, now)));
        if now < since + self.config.ttl {
            return None;
        }
        let open = record::Charter {
            open: true,
            ..value
        };
        let key = self.keys.at(&Place::Charter);
        Some(Wish {
            purpose: Purpose::Tidy,
            compares: vec![self.as_seen(&Place::Charter, Some(revision))],
            changes: vec![Change::Put(key, record::write(&open))],
        })
    }

    /// Removes a member that has been absent for longer than its grace period.
    fn farewell_of_absent(&mut self) -> Option<Wish> {
        let now = self.now.long;
        let cards = self.view.cards.iter();
        let away = cards.filter(|(_, card)| card.value.life.is_none());
        let before = std::mem::take(&mut self.lead.away);
        let since = |name: &Name, revision| {
            let known = before.get(name).filter(|(at, _)| *at == revision);
            known.copied().unwrap_or((revision, now))
        };
        self.lead.away = away
            .map(|(name, card)| (name.clone(), since(name, card.revision)))
            .collect();
        let (name, (revision, _)) = self.lead.away.iter().find(|(name, (_, since))| {
            let grace = self.view.cards[*name].value.grace_ms;
            now >= *since + Duration::from_millis(grace)
        })?;
        let place = Place::Card(name.clone());
        Some(Wish {
            purpose: Purpose::Tidy,
            compares: vec![self.as_seen(&place, Some(*revision))],
            changes: vec![Change::Delete(self.keys.at(&place))],
        })
    }

    pub(super) fn planning(&mut self) -> Option<Wish> {
        if !self.is_coordinator() {
            return None;
        }
        if self.lead.due.is_some_and(|due| due <= self.now.long) {
            self.lead.due = None;
            self.plan_anew();
        }
        if self.lead.rest.is_empty() {
            return None;
        }
        self.plan_wish()
    }

    /// Computes the changed assignments, which are then written in batches.
    fn plan_anew(&mut self) {
        let current = self.view.plan();
        let next = self.view.next_plan();
        self.lead.rest.clear();
        self.lead.waits = false;
        let (mut moving, mut moved) = (self.on_their_way(), 0);
        for (name, to) in &next {
            let owner = current.get(name).filter(|owner| *owner != to);
            if owner.is_none() && current.contains_key(name) {
                continue;
            }
            let alive = owner.and_then(|owner| self.view.cards.get(owner));
            if alive.is_some_and(|card| card.value.life.is_some()) {
                if moving >= self.config.moves_at_once as usize {
                    self.lead.waits = true;
                    continue;
                }
                moving += 1;
                moved += 1;
            }
            self.lead.rest.push_back((name.clone(), Some(to.clone())));
        }
        let gone = current.keys().filter(|name| !next.contains_key(*name));
        self.lead.rest.extend(gone.map(|name| (name.clone(), None)));
        let changed = self.lead.rest.len();
        if changed > 0 {
            self.say(Said::Planned { changed, moved });
        }
    }

    /// How many resources are held by a live member but assigned to another.
    fn on_their_way(&self) -> usize {
        let moves = |(name, lock): &(&Name, &Seen<record::Lock>)| {
            let holder = lock.value.holder.and_then(|life| self.view.name_of(life));
            let target = self.view.targets.get(*name).map(|seen| &seen.value.to);
            holder.is_some() && target.is_some() && holder != target
        };
        self.view.locks.iter().filter(moves).count()
    }

    /// The next batch of the plan.
    fn plan_wish(&mut self) -> Option<Wish> {
        let lead = self.view.lead.as_ref()?.revision;
        let mut wish = Wish {
            purpose: Purpose::Plan,
            compares: vec![self.as_seen(&Place::Lead, Some(lead))],
            changes: Vec::new(),
        };
        let mut room = Room::new(self.rejections.batch(self.now.long));
        for (name, to) in &self.lead.rest {
            let place = Place::Target(name.clone());
            let key = self.keys.at(&place);
            if !room.takes(&key) {
                break;
            }
            let revision = self.view.targets.get(name).map(|seen| seen.revision);
            wish.compares.push(self.as_seen(&place, revision));
            wish.changes.push(match to {
                Some(to) => Change::Put(key, record::write(&Target { to: to.clone() })),
                None => Change::Delete(key),
            });
        }
        if self.config.strategy != Strategy::Handover {
            let number = self.view.round.as_ref().map_or(0, |seen| seen.value.number) + 1;
            let round = record::write(&Round { number });
            wish.changes
                .push(Change::Put(self.keys.at(&Place::Round), round));
        }
        Some(wish)
    }

    /// Handles the outcome of a batch. After a rejection, the plan is computed again.
    pub(super) fn planned(&mut self, changes: Option<usize>) {
        match changes {
            Some(written) => {
                let rounds = usize::from(self.config.strategy != Strategy::Handover);
                let written = (written - rounds).min(self.lead.rest.len());
                self.lead.rest.drain(..written);
            }
            None => {
                self.lead.rest.clear();
                self.lead.due = Some(self.now.long);
            }
        }
    }

    /// Whether this member releases its resources even if they have no next owner.
    pub(super) fn is_emptying(&self) -> bool {
        let Some(since) = self.leaving else {
            return false;
        };
        let takes = |(name, seen): (&Name, &Seen<Card>)| {
            let card = &seen.value;
            card.life.is_some_and(|life: Life| life != self.life)
                && !card.leaving
                && !self.view.drained.contains(name)
        };
        self.config.strategy != Strategy::Handover
            || !self.config.grace.is_zero()
            || self.now.long >= since + self.config.ttl / 2
            || !self.view.cards.iter().any(takes)
    }
}
