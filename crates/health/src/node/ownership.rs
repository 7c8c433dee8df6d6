//! This node's role for each target: owner, active standby, or handing over.
//!
//! A target's beat depends on its name, so a new owner continues the old owner's schedule. A node
//! that loses a target keeps checking it for one interval plus a second, because the new owner may
//! not know yet. The first standby of a suspected owner starts checking at once. A beat that fell
//! between an owner's death and the takeover is made up for immediately ([`Lapse`]).

use std::sync::Arc;

use base::{Duration, Slot, Time};
use ownership::Change;

use super::{Defect, Node};
use crate::active_checks::{ActiveCheck, Role};
use crate::clock::{NodeTime, micros};
use crate::cluster::{OwnWatermark, Stamp};
use crate::definition::Definition;
use crate::fleet::{Basis, Dated, NOBODY, Owned};
use crate::input::Output;
use crate::row::Row;
use crate::schedule::{Schedule, phase};
use crate::status::State;
use crate::verdict::Counters;
use crate::verdicts::Verdicts;

/// The most hanging slots collected per round. Too many hold the watermark back.
const HANGING_MAX: usize = 64;

/// How long a node can have been down before its boot without being declared dead.
const AWAY: Duration = Duration::from_secs(10);
/// After its boot, others know within this that a node has its targets no longer.
const NOTICED: Duration = Duration::from_secs(1);
/// The longest lapse assumed for a previous owner that was last heard long ago, or never.
const SILENT_MAX: Duration = Duration::from_secs(30);
/// The longest time that a peer's last packet is assumed to have been on its way.
const TRANSIT: Duration = Duration::from_millis(250);
/// A missed beat is not made up for if the next one is this close.
const SOON: Duration = Duration::from_secs(1);

/// A span in which nobody may have checked a target, on the node clock: beats after `from` and not
/// after `until` were missed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Lapse {
    from: NodeTime,
    until: NodeTime,
}

impl Lapse {
    /// The last beat of a target before now, if it falls into the lapse and the next is not soon.
    fn missed(self, now: NodeTime, interval: Duration, phase: u64) -> Option<NodeTime> {
        let next = Schedule::next_of(now, interval, phase);
        let last = NodeTime(next.0.checked_sub(micros(interval))?);
        let is_far = next.0 - now.0 > micros(SOON);
        (is_far && last > self.from && last <= self.until).then_some(last)
    }
}

/// A pass over all targets that updates this node's roles, a slice at a time.
#[derive(Debug)]
pub(super) struct Review {
    /// Only the targets of this owner for which this node is first standby; `None` for all.
    suspect: Option<Arc<str>>,
    next: Slot,
}

impl Node {
    /// Applies a change of a target's owner or standbys.
    pub(super) fn owners_changed(&mut self, change: &Change) {
        let slot = change.slot;
        let is_live = self.is_live(slot);
        let mut three = [NOBODY; 3];
        if !(change.is_fallback && Defect::EveryNodeYields.is_in(self.config.defect)) {
            for (place, name) in three.iter_mut().zip(&change.after) {
                *place = self.cluster.assignments.place(name);
            }
        }
        let before = match self.staging.owned(slot) {
            before if before.three[0] == three[0] => before,
            _ => self.carry_freshness(slot),
        };
        let is_owner = self.active[slot.index()].role == Role::Owner;
        let changes_rounds = is_owner && before.is_fallback != change.is_fallback;
        if changes_rounds {
            self.leave_rounds(slot);
        }
        let owned = Owned {
            three,
            is_fallback: change.is_fallback,
            ..before
        };
        self.staging.own(slot, owned);
        if changes_rounds {
            self.own_again(slot);
        }
        self.count_assignment(slot);
        if is_live {
            if before.is_fallback
                || change.is_fallback
                || self.verdicts.yields().cause(slot).is_some()
            {
                self.incidents.touch(slot);
            }
            self.mask(slot);
            self.note_move(change);
            if self.is_left_alone(change) || !self.is_concerned(slot) {
                return;
            }
            let mut lapse = self.lapse_of(change.before.first());
            let (yields, target) = (self.verdicts.yields(), self.row(slot).name());
            let has_yielded = |node: &Arc<str>| yields.has_yielded(node, target);
            if change.before.first().is_some_and(has_yielded)
                && !has_yielded(&self.cluster.name)
                && (self.row(slot).pace().0 > AWAY || yields.nodes(target).count() > 2)
            {
                // The previous owner's last check had no result. The next one may be far off, or
                // the target may have to pass through many nodes before its gap is known.
                (lapse.from, lapse.until) = (NodeTime(0), self.clock.node(self.now));
            }
            self.update_role(slot, Some(lapse));
        }
    }

    /// A target's ownership, with what its watermark shows. Call it before a change of owner or
    /// definition ends that watermark's coverage.
    pub(super) fn carry_freshness(&self, slot: Slot) -> Owned {
        let mut owned = self.staging.owned(slot);
        let Some(row) = self.rows.get(slot) else {
            return owned;
        };
        // A settled watermark lags the last check by an interval, and by more while a verdict is pending.
        let settled = self.covered(owned, row, Basis::Settled);
        let settled = settled.map(|at| at.plus(row.definition().verdict_time()));
        if let Some(checked) = settled.max(self.covered(owned, row, Basis::Progress)) {
            owned.carried.raise(checked.min(Dated::of(self.now)));
        }
        owned
    }

    /// The time for which an owner's watermark vouches. The view may not show it yet.
    fn covered(&self, owned: Owned, row: &Row, basis: Basis) -> Option<Dated> {
        let (cluster, interval) = (&self.cluster, row.pace().0);
        let shown = self.view().cluster();
        let shown = shown.and_then(|fleet| fleet.covered(owned, row.name(), interval, basis));
        let owner = cluster.assignments.names().get(usize::from(owned.three[0]));
        let held = owner.and_then(|it| {
            cluster
                .watermarks
                .get((cluster.living(it)?, interval, basis))
        });
        let held = held.filter(|it| owned.is_covered(row.name(), it.epoch, &it.except));
        shown.max(held.map(|it| it.at))
    }

    /// Whether this node checks the target, must retry it, or is among its first two owners. In a
    /// large cluster this filters out nearly all changes.
    fn is_concerned(&mut self, slot: Slot) -> bool {
        let me = Arc::clone(&self.cluster.name);
        let me = self.cluster.assignments.place(&me);
        let [first, second, _] = self.staging.owned(slot).three;
        let is_checked = self.active[slot.index()].role != Role::None;
        first == me || second == me || is_checked || self.verdicts(|it, cx| it.must_retry(cx, slot))
    }

    /// A planted defect: targets of the dead are nobody's.
    fn is_left_alone(&self, change: &Change) -> bool {
        let cluster = &self.cluster;
        let lives = |name: &Arc<str>| cluster.living(name).is_some();
        Defect::KeepsTheDead.is_in(self.config.defect)
            && change.before.first().is_some_and(|name| !lives(name))
    }

    /// The period in which targets taken over from `former` may have gone unchecked.
    fn lapse_of(&self, former: Option<&Arc<str>>) -> Lapse {
        let cluster = &self.cluster;
        let (now, began) = (self.clock.node(self.now), self.clock.node(cluster.began()));
        let before = |at: NodeTime, span| NodeTime(at.0.saturating_sub(micros(span)));
        let is_me = |name: &&Arc<str>| **name == cluster.name;
        let Some(former) = former.filter(|name| !is_me(name)) else {
            // No other node had them, so they are unchecked since this node went down.
            let from = before(began, AWAY);
            return Lapse { from, until: now };
        };
        if cluster.living(former).is_some() && !self.suspects.contains(former) {
            // A live owner keeps checking during the handover. The only possible gap is around this
            // node's own restart, when peers still took it for the owner.
            let until = NodeTime(began.0 + micros(NOTICED));
            let from = before(began, AWAY);
            return Lapse { from, until };
        }
        // A dead or suspected owner may have stopped right after it sent its last packet.
        let long_ago = before(now, SILENT_MAX);
        let heard = cluster
            .heard(former)
            .map(|at| before(self.clock.node(at), TRANSIT));
        Lapse {
            from: heard.map_or(long_ago, |heard| heard.max(long_ago)),
            until: now,
        }
    }

    /// Sets a slot's role from the ownership order. A newly checked target makes up for a beat
    /// missed in `lapse`.
    pub(super) fn update_role(&mut self, slot: Slot, lapse: Option<Lapse>) {
        let now = self.now;
        if !self.cluster.is_ready() {
            return;
        }
        self.mask(slot);
        let me = Arc::clone(&self.cluster.name);
        let me = self.cluster.assignments.place(&me);
        let [first, second, _] = self.staging.owned(slot).three;
        let suspects = self.suspects.iter().cloned().collect::<Vec<_>>();
        let is_active_standby = second == me
            && suspects
                .iter()
                .any(|name| self.cluster.assignments.place(name) == first)
            || self.verdicts(|it, cx| it.must_retry(cx, slot));
        let role = self.active[slot.index()].role;
        let interval = self.active[slot.index()].interval;
        match role {
            // No handover either: another zone's result would say nothing about the target.
            _ if !self.is_eligible(slot) => self.stop_checking(slot),
            _ if first == me => self.set_role(slot, Role::Owner, lapse),
            Role::Owner => {
                // The new owner may learn of the change later; a duplicate check beats a missed
                // one.
                let until = now + interval + Duration::from_secs(1);
                self.handing_over.insert(slot, until);
                self.set_role(slot, Role::HandingOver, None);
            }
            Role::None if is_active_standby => self.set_role(slot, Role::ActiveStandby, lapse),
            Role::ActiveStandby if !is_active_standby => self.stop_checking(slot),
            Role::None | Role::ActiveStandby | Role::HandingOver => {}
        }
    }

    /// This node may own targets from now on.
    pub(super) fn ready(&mut self) {
        self.readers.is_old = true;
        self.begin_review(None);
        self.files_changed();
    }

    pub(super) fn live_slots(&self) -> Vec<Slot> {
        self.rows.iter().map(|(slot, _)| slot).collect()
    }

    /// Starts or stops checking the targets of a suspect for which this node is first standby.
    pub(super) fn suspect(&mut self, name: &Arc<str>, is_suspect: bool) {
        let is_news = if is_suspect {
            self.suspects.insert(Arc::clone(name))
        } else {
            self.suspects.remove(name)
        };
        if is_news {
            self.begin_review(Some(Arc::clone(name)));
        }
    }

    fn begin_review(&mut self, suspect: Option<Arc<str>>) {
        self.reviews.retain(|review| review.suspect != suspect);
        let next = Slot(0);
        self.reviews.push_back(Review { suspect, next });
        self.review_roles();
    }

    /// Continues the reviews, once the owners that they go by are up to date.
    pub(super) fn review_roles(&mut self) {
        while !self.cluster.ownership.has_moves()
            && let Some(mut review) = self.reviews.pop_front()
        {
            let lapse = self.lapse_of(review.suspect.as_ref());
            let cluster = &mut self.cluster;
            let me = cluster.assignments.place(&cluster.name);
            let owner = review
                .suspect
                .as_ref()
                .map(|it| cluster.assignments.place(it));
            while review.next.index() < self.rows.room() {
                let slot = review.next;
                if self.is_live(slot) {
                    if !self.cluster.slice.take() {
                        return self.reviews.push_front(review);
                    }
                    let [first, second, _] = self.staging.owned(slot).three;
                    if owner.is_none_or(|owner| first == owner && second == me) {
                        self.update_role(slot, Some(lapse));
                    }
                }
                review.next.0 += 1;
            }
        }
    }

    /// Gives this node a role for the target, starting its checks if necessary.
    fn set_role(&mut self, slot: Slot, role: Role, lapse: Option<Lapse>) {
        let was = self.active[slot.index()].role;
        if was == role {
            return;
        }
        if was == Role::None {
            let row = self.row(slot).clone();
            self.activate(slot, &row.definition(), Counters::new(row.state()));
        }
        self.active[slot.index()].role = role;
        if was == Role::None {
            self.begin_to_check(slot, lapse);
        }
        if was == Role::Owner {
            self.disown(slot);
        }
        if role == Role::Owner {
            self.own_again(slot);
            self.pause_or_resume(slot);
            // Only the owner collapses siblings, so some may be left from before the takeover.
            self.verdicts(|it, cx| it.collapse(cx, slot));
            self.verdicts.touch_overall(slot);
            let begins_anew = Defect::TakeoverBeginsAnew.is_in(self.config.defect);
            if begins_anew && self.active[slot.index()].was_checked {
                self.declare(slot, State::Unknown, crate::outcome::Reason::None, None);
            }
            if Defect::StreakInventsDown.is_in(self.config.defect)
                && self.active[slot.index()].counters.failures > 0
            {
                self.declare(slot, State::Down, crate::outcome::Reason::Refused, None);
            }
        }
    }

    /// Updates the assignment checksum for a target. If it changed, older watermarks stop covering
    /// the target.
    pub(super) fn count_assignment(&mut self, slot: Slot) {
        if let Some(epoch) = self.recount(slot) {
            let owned = self.staging.owned(slot);
            self.staging.own(slot, Owned { epoch, ..owned });
        }
    }

    /// Updates the target's term in its owner's assignment checksum; returns the new epoch if it
    /// changed.
    pub(super) fn recount(&mut self, slot: Slot) -> Option<u32> {
        let now = self.now;
        let row = self.rows.get(slot)?;
        let place = self.staging.owned(slot).three[0];
        let (interval, _) = row.pace();
        let of = self.is_watermarked(slot).then_some((place, interval));
        let assignments = &mut self.cluster.assignments;
        let owner = assignments.names().get(usize::from(place));
        let is_blunt = Defect::WatermarkHoldsAtOnce.is_in(self.config.defect);
        let foreign = owner.filter(|_| !is_blunt);
        let foreign = foreign.map_or(0, |owner| row.foreign_to(owner));
        assignments.count(now, slot, row.name(), of, foreign)
    }

    /// A target is gone: it is assigned to nobody.
    pub(super) fn leave_assignment(&mut self, slot: Slot) {
        let (now, row) = (self.now, self.row(slot).clone());
        let assignments = &mut self.cluster.assignments;
        assignments.count(now, slot, row.name(), None, 0);
    }

    /// Whether the target belongs in its owner's watermark. One that no node can probe would hold
    /// the watermark back, and older releases assign it to nobody.
    pub(super) fn is_watermarked(&self, slot: Slot) -> bool {
        !self.row(slot).is_paused() && !self.staging.owned(slot).is_fallback
    }

    /// Enters an owned target into the watermark rounds as not yet checked.
    pub(super) fn own_again(&mut self, slot: Slot) {
        let now = self.now;
        let interval = self.active[slot.index()].interval;
        self.active[slot.index()].stamp = Stamp::default();
        if self.is_watermarked(slot) {
            self.cluster.rounds.join(now, slot, interval);
        }
    }

    fn leave_rounds(&mut self, slot: Slot) {
        let ActiveCheck {
            interval, stamp, ..
        } = self.active[slot.index()];
        if self.is_watermarked(slot) {
            self.cluster.rounds.leave(self.now, slot, interval, stamp);
        }
    }

    fn begin_to_check(&mut self, slot: Slot, lapse: Option<Lapse>) {
        let row = self.row(slot).clone();
        let state = row.state();
        let streak = self.streak_of(&row);
        let active = &mut self.active[slot.index()];
        let fall = active.rule.fall;
        // An inherited streak is capped, so a verdict needs at least one check by this node.
        active.counters = Counters {
            failures: streak.as_ref().map_or(0, |s| s.failures.min(fall - 1)),
            successes: streak
                .as_ref()
                .map_or(0, |s| s.successes.min(active.rule.rise - 1)),
            window: streak.as_ref().map_or(0, |s| s.window),
            ..Counters::new(state)
        };
        active.ticket.0 = active.ticket.0.wrapping_add(1);
        active.in_flight = false;
        active.owed = false;
        // A target with a status waits for its beat. A lone node checks early, because no peer
        // covered its downtime.
        active.was_checked = row.transition() > 0
            && !self.config.cluster.is_alone
            && !Defect::TakeoverWithoutPhase.is_in(self.config.defect);
        active.was_heard = false;
        if Defect::TakeoverWithoutPhase.is_in(self.config.defect) && !active.waits {
            active.waits = true;
            self.pace.queue_early(slot);
        }
        let definition = row.scheduled();
        self.join_beat(slot, &definition);
        if let Some(lapse) = lapse {
            self.note_missed(slot, &definition, lapse);
        }
        self.outputs
            .push_back(Output::Define(slot, definition, row.source));
    }

    /// A target that is checked here from now on may have missed its last beat.
    fn note_missed(&mut self, slot: Slot, definition: &Definition, lapse: Lapse) {
        let active = &self.active[slot.index()];
        let is_left = Defect::MissedIsMissed.is_in(self.config.defect);
        if definition.paused || !active.was_checked || active.waits || is_left {
            return;
        }
        let interval = definition.interval;
        let now = self.clock.node(self.now);
        let missed = lapse.missed(now, interval, phase(&definition.name, interval));
        // This node may have made that check as a standby, or before it handed the target over.
        let is_made = |at: &NodeTime| {
            active.last_start != Time::ZERO && active.last_start >= self.clock.time(*at)
        };
        let missed = missed.filter(|at| !is_made(at));
        self.missed.extend(missed.map(|at| (at, slot)));
    }

    /// Queues the missed beats, oldest first.
    pub(super) fn catch_up(&mut self) {
        let mut missed = std::mem::take(&mut self.missed);
        missed.sort_unstable();
        for (_, slot) in missed {
            let active = &mut self.active[slot.index()];
            if active.role != Role::None && !std::mem::replace(&mut active.waits, true) {
                self.pace.catch_up(slot);
            }
        }
    }

    /// Checks a target no longer.
    pub(super) fn stop_checking(&mut self, slot: Slot) {
        let was = std::mem::replace(&mut self.active[slot.index()].role, Role::None);
        if was == Role::None {
            return;
        }
        if was == Role::Owner {
            self.disown(slot);
        } else {
            self.verdicts(|it, cx| it.drop_vote_round(cx, slot));
        }
        let definition = self.row(slot).scheduled();
        self.leave_beat(slot, &definition);
        self.active.stop(slot);
        self.verdicts.stop_checking(slot);
        // A running confirmation probe still needs the definition and removes it when it ends.
        if !self.verdicts.is_probed_for_others(slot) {
            self.outputs.push_back(Output::Undefine(slot));
        }
    }

    /// What only an owner keeps of a target is dropped.
    pub(super) fn disown(&mut self, slot: Slot) {
        self.leave_rounds(slot);
        self.verdicts(|it, cx| it.disown(cx, slot));
    }

    /// Stops checking targets whose handover period has ended.
    pub(super) fn end_handovers(&mut self) {
        let now = self.now;
        let is_due = |it: &Self| it.handing_over.deadline().is_some_and(|due| due <= now);
        while is_due(self) && self.cluster.slice.take() {
            let slot = self.handing_over.take_due(now).expect("one is due");
            if self.active[slot.index()].role == Role::HandingOver {
                self.stop_checking(slot);
                // This node may now be the first standby of a suspected owner.
                self.update_role(slot, None);
            }
        }
    }

    /// Once a second. No lapse reaches further back than [`SILENT_MAX`].
    pub(super) fn forget_stopped_checks(&mut self) {
        self.active.forget_stopped(self.now - SILENT_MAX);
    }

    /// Registers a new target with ownership, including the nodes that have yielded it.
    pub(super) fn enter_order(&mut self, slot: Slot, name: &Arc<str>) {
        let now = self.now;
        let key = ownership::KeyHash::of(name);
        let cluster = &mut self.cluster;
        cluster.own_target(now, ownership::Input::Defined(slot, key));
        for node in self.verdicts.yields().nodes(name) {
            let unable = ownership::Input::Unable(slot, Arc::clone(node), true);
            cluster.own_target(now, unable);
        }
    }

    /// Lets overdue watermark rounds complete by listing their hanging targets as exceptions.
    pub(super) fn leave_the_hanging_behind(&mut self) {
        let now = self.now;
        self.cluster.rounds.advance_idle(now);
        let overdue = self.cluster.rounds.overdue(now);
        // A pending verdict is excepted earlier, or one failure would make all other targets stale.
        let mut expiring = self.cluster.rounds.expiring(now);
        expiring.retain(|class| !overdue.contains(class));
        let overdue = overdue.into_iter().map(|class| (class, true));
        for ((interval, round), is_overdue) in
            overdue.chain(expiring.into_iter().map(|class| (class, false)))
        {
            let behind = self.cluster.rounds.behind(interval);
            let hangs = |(slot, active): &(Slot, &ActiveCheck)| {
                active.role == Role::Owner
                    && active.interval == interval
                    && active.stamp != round
                    && (is_overdue || !active.counters.is_at_rest())
                    && active.counters.state != State::Paused
                    && !behind.contains(slot)
                    && self.is_watermarked(*slot)
            };
            let hanging = self.active.iter().filter(hangs);
            let mut slots: Vec<Slot> = hanging.map(|(slot, _)| slot).collect();
            slots.sort_unstable();
            slots.truncate(HANGING_MAX);
            self.cluster.rounds.leave_behind(now, interval, &slots);
        }
    }

    /// Publishes this node's watermarks, one per interval.
    pub(super) fn publish_watermarks(&mut self) {
        let now = self.now;
        if !self.cluster.is_ready() {
            return;
        }
        let rows = &self.rows;
        let name_of = |slot: &Slot| {
            let row = rows.get(*slot).expect("a live slot has a row");
            base::hash64(row.name().as_bytes())
        };
        let watermarks = self.cluster.rounds.watermarks();
        let own = watermarks.map(|(interval, at, total, behind)| OwnWatermark {
            interval,
            basis: Basis::Settled,
            at: Dated::of(at),
            total,
            except: behind.iter().map(name_of).collect(),
        });
        let mut own: Vec<OwnWatermark> = own.collect();
        own.extend(self.verdicts(Verdicts::progress_watermarks));
        self.cluster.publish_watermarks(now, own);
    }
}
