//! Builds and sends the messages for one sink.
//!
//! Related events are batched: the first target to go down waits for others that are failing, and
//! the first to recover waits for those that were reported with it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Duration, Time, Wall, hash64};

use super::delivery::{Attempt, Delivery};
use super::due::Sight;
use super::message::{Act, End, Item, Message};
use super::plan::Sink;
use super::subject::{Kind, Subject, after};
use super::told::Told;
use super::{Alerts, Output, sender};
use crate::defect::Defect;
use crate::status::State;

/// The longest delay for batching.
const BATCH_WAIT_MAX: Duration = Duration::from_secs(15);
/// How long to wait for peers' verdicts after the last target was seen failing.
const ECHO: Duration = Duration::from_millis(500);
/// The polling interval while a message is delayed.
const WATCH: Duration = Duration::from_millis(250);
/// A write that no peer confirms is taken as safe after this: the own disk has it.
const SAFE_AFTER: Duration = Duration::from_secs(1);
/// How long past the sink's deadline to wait for the agent's answer.
const GRACE: Duration = Duration::from_secs(5);
/// So many troubles are told in one message at most.
const ITEMS_MAX: usize = 10_000;

impl Alerts {
    pub(super) fn look(
        &mut self,
        sink: &Sink,
        delivery: &mut Delivery,
        (now, wall): (Time, Wall),
        fails: &dyn Fn() -> bool,
    ) {
        if let Some(attempt) = &delivery.attempt {
            if now < attempt.until {
                return self.wake(attempt.until);
            }
            if !attempt.is_sent {
                // No peer confirmed the records in time, which must not block the alert.
                return self.send(sink, delivery, now);
            }
            delivery.give_up();
            self.fail(sink, delivery, (now, wall), "no answer came".into());
        }
        if !self.is_complete || now < self.hold_until {
            // With incomplete state, a missing subject would look like a recovery.
            return self.wake(self.hold_until.max(now + WATCH));
        }
        if !self.is_sender(delivery, wall) {
            (delivery.begins_since, delivery.ends_since) = (None, None);
            delivery.repeat_at = now;
            // Failure records expire, so this node can become the sender without any input.
            return self.wake(now + BATCH_WAIT_MAX);
        }
        if now < delivery.not_before {
            return self.wake(delivery.not_before);
        }
        self.tell(sink, delivery, (now, wall), fails);
    }

    fn is_sender(&self, delivery: &Delivery, wall: Wall) -> bool {
        let nobody = BTreeMap::new();
        let failures = match Defect::of(self.defect) {
            Some(Defect::NobodyStepsIn) => &nobody,
            _ => &delivery.failures,
        };
        Defect::EverybodySends.is_in(self.defect)
            || sender::turn(&delivery.order, failures, wall) == Some(&self.me)
    }

    fn sight(&self, now: Time, wall: Wall) -> Sight<'_> {
        Sight {
            subjects: &self.subjects,
            returned: &self.returned,
            quiet: &self.quiet,
            now,
            wall,
        }
    }

    /// This node's turn: ends first, then what began, then what is repeated.
    fn tell(
        &mut self,
        sink: &Sink,
        delivery: &mut Delivery,
        (now, wall): (Time, Wall),
        fails: &dyn Fn() -> bool,
    ) {
        let ends = self.sight(now, wall).ends(sink, delivery);
        let ends = self.worth_telling(sink, delivery, ends);
        if ends.is_empty() {
            delivery.ends_since = None;
        } else if let Some(until) = self.waits_for_its_group(delivery, &ends, now) {
            self.wake(until.min(now + WATCH));
        } else {
            return self.attempt(sink, delivery, (now, wall), Act::Ends, ends);
        }
        let begins = self.sight(now, wall).begins(sink, delivery);
        delivery.held.extend(begins.held);
        if let Some(next) = begins.next {
            self.wake_at(now, wall, next);
        }
        if begins.items.is_empty() {
            delivery.begins_since = None;
        } else if self.waits_for_batch(delivery, &begins.items, (now, wall), fails)
            || has_followers(sink, delivery, begins.next, (now, wall))
        {
            self.wake(now + WATCH);
        } else {
            return self.attempt(sink, delivery, (now, wall), Act::Begins, begins.items);
        }
        self.repeat(sink, delivery, (now, wall));
    }

    /// Drops the ends that the sink does not want, or whose beginning was definitely not delivered.
    fn worth_telling(
        &mut self,
        sink: &Sink,
        delivery: &mut Delivery,
        ends: Vec<(Arc<str>, Told)>,
    ) -> Vec<(Arc<str>, Told)> {
        let mut worth = Vec::new();
        for (id, told) in ends {
            let was_refused = delivery
                .refused
                .remove(&(Arc::clone(&id), told.kind, told.began));
            let is_forgotten = Defect::OnlyTheHeardHearTheEnd.is_in(self.defect);
            if sink.hears.up && (told.is_heard || !was_refused && !is_forgotten) {
                worth.push((id, told));
            } else {
                delivery.take(&id, &told);
                self.write_told(sink, delivery, &id);
            }
        }
        worth
    }

    /// Until when recoveries wait for the other troubles that were reported in the same message.
    fn waits_for_its_group(
        &self,
        delivery: &mut Delivery,
        ends: &[(Arc<str>, Told)],
        now: Time,
    ) -> Option<Time> {
        let since = *delivery.ends_since.get_or_insert(now);
        let ended: BTreeSet<(&Arc<str>, Kind)> =
            ends.iter().map(|(id, told)| (id, told.kind)).collect();
        let groups: BTreeSet<u64> = ends.iter().map(|(_, told)| told.group).collect();
        let mut told = delivery
            .told
            .iter()
            .flat_map(|(id, all)| all.iter().map(move |told| (id, told)));
        let misses_some = told
            .any(|(id, told)| groups.contains(&told.group) && !ended.contains(&(id, told.kind)));
        let rises = ends.iter().filter_map(|(id, _)| self.subjects.get(id));
        let longest = rises.map(|subject| subject.rises_in).max()?;
        let until = since + longest.min(BATCH_WAIT_MAX);
        (misses_some && now < until).then_some(until)
    }

    /// Whether to delay a message because more targets are about to go down. This node does not see
    /// all failures, so two fresh outages are reason enough to wait one interval.
    fn waits_for_batch(
        &mut self,
        delivery: &mut Delivery,
        begins: &[(Arc<str>, Told)],
        (now, wall): (Time, Wall),
        fails: &dyn Fn() -> bool,
    ) -> bool {
        let since = *delivery.begins_since.get_or_insert(now);
        if now.since(since) >= BATCH_WAIT_MAX {
            return false;
        }
        let is_fresh =
            |told: &Told| told.kind == Kind::Outage && after(told.began, BATCH_WAIT_MAX) > wall;
        let fresh = begins.iter().filter(|(_, told)| is_fresh(told));
        let fresh = fresh.filter_map(|(id, _)| self.subjects.get(id));
        let (count, span) = fresh.fold((0, Duration::ZERO), |(count, span), subject| {
            (count + 1, span.max(subject.falls_in))
        });
        if count > 1 && now.since(since) < span {
            return true;
        }
        if fails() {
            self.failing = Some(now);
        }
        self.failing.is_some_and(|at| now.since(at) < ECHO)
    }

    /// Periodically resends all current troubles to a sink that expires them.
    fn repeat(&mut self, sink: &Sink, delivery: &mut Delivery, (now, wall): (Time, Wall)) {
        let Some(every) = sink.repeat else {
            return;
        };
        if now < delivery.repeat_at {
            return self.wake(delivery.repeat_at);
        }
        delivery.repeat_at = now + every;
        self.wake(delivery.repeat_at);
        let told = delivery.told.iter();
        let items = told.flat_map(|(id, all)| all.iter().map(|told| (Arc::clone(id), *told)));
        let items: Vec<_> = items.collect();
        if !items.is_empty() {
            self.attempt(sink, delivery, (now, wall), Act::Repeats, items);
        }
    }

    /// Builds a message and writes delivery records for the troubles that are new.
    fn attempt(
        &mut self,
        sink: &Sink,
        delivery: &mut Delivery,
        (now, wall): (Time, Wall),
        act: Act,
        mut items: Vec<(Arc<str>, Told)>,
    ) {
        items.truncate(ITEMS_MAX);
        (delivery.begins_since, delivery.ends_since) = (None, None);
        self.last += 1;
        let id = self.last;
        let first = items.first().map_or("", |(id, _)| id);
        let group = hash64(format!("{first}{}", wall.0).as_bytes());
        let (mut waits, mut fresh) = (BTreeSet::new(), BTreeSet::new());
        for (id, told) in &mut items {
            // A non-zero group means that the trouble already has a record.
            if act != Act::Begins || told.group != 0 {
                continue;
            }
            told.group = group;
            fresh.insert((Arc::clone(id), told.kind, told.began));
            if !Defect::TellsBeforeWriting.is_in(self.defect) {
                // Record before sending: if this node dies, its successor must know to send the
                // end.
                delivery.put(id, *told);
                waits.insert(self.write_told(sink, delivery, id));
            }
        }
        let message = Message {
            id,
            sink: Arc::clone(&sink.name),
            act,
            items: self.items(delivery, act, &items, wall),
            reached: Vec::new(),
        };
        delivery.attempt = Some(Attempt {
            message,
            items,
            waits,
            is_sent: false,
            until: now + SAFE_AFTER,
            fresh,
        });
        if delivery
            .attempt
            .as_ref()
            .is_some_and(|a| a.waits.is_empty())
        {
            self.send(sink, delivery, now);
        }
        self.wake(now + SAFE_AFTER);
    }

    fn items(
        &self,
        delivery: &mut Delivery,
        act: Act,
        told: &[(Arc<str>, Told)],
        wall: Wall,
    ) -> Vec<Item> {
        let ended: BTreeSet<(&Arc<str>, Kind, Wall)> =
            told.iter().map(|(id, t)| (id, t.kind, t.began)).collect();
        let mut open = BTreeSet::new();
        for (id, all) in &delivery.told {
            let open_here = all
                .iter()
                .filter(|t| !ended.contains(&(id, t.kind, t.began)));
            open.extend(open_here.map(|t| t.group));
        }
        let item = |(id, told): &(Arc<str>, Told)| {
            let known = self.subjects.get(id).cloned();
            let subject = known.unwrap_or_else(|| Arc::new(Subject::forgotten(id, wall)));
            let end = match subject.state {
                _ if subject.is_gone => End::Gone,
                State::Paused => End::Paused,
                _ => End::Well,
            };
            let at = if told.kind == Kind::Outage {
                subject.since
            } else {
                wall
            };
            Item {
                kind: told.kind,
                began: told.began,
                times: told.times,
                group: told.group,
                closes_group: act == Act::Ends && !open.contains(&told.group),
                ended: (act == Act::Ends).then_some((at, end)),
                held_by: delivery.held.remove(id),
                subject,
            }
        };
        let mut items: Vec<Item> = told.iter().map(item).collect();
        items.sort_by_key(|item| (item.kind, item.began));
        items
    }

    /// The writes are safe: the message goes out.
    pub(super) fn send(&mut self, sink: &Sink, delivery: &mut Delivery, now: Time) {
        let attempt = delivery.attempt.as_mut().expect("somebody waits for it");
        attempt.is_sent = true;
        attempt.until = now + sink.deadline + GRACE;
        let message = Box::new(attempt.message.clone());
        self.wake(attempt.until);
        self.outputs.push_back(Output::Send(message));
    }
}

/// Whether a sink with an `after` delay has more troubles coming due within the batching window.
fn has_followers(
    sink: &Sink,
    delivery: &Delivery,
    next: Option<Wall>,
    (now, wall): (Time, Wall),
) -> bool {
    let waited = delivery
        .begins_since
        .map_or(BATCH_WAIT_MAX, |since| now.since(since));
    let is_soon = |next: Wall| next <= after(wall, BATCH_WAIT_MAX.saturating_sub(waited));
    !sink.after.is_zero() && waited < BATCH_WAIT_MAX && next.is_some_and(is_soon)
}
