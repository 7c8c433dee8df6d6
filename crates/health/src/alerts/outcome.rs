//! Updates the delivery records from a sink's answer.

use std::sync::Arc;

use base::{Time, Wall};

use super::delivery::{Attempt, Delivery};
use super::message::{Act, Answer};
use super::plan::Sink;
use super::sender::Failure;
use super::told::Told;
use super::{Alerts, Key, Output};
use crate::defect::Defect;

impl Alerts {
    pub(super) fn answered(&mut self, now: Time, wall: Wall, id: u64, answer: Answer) {
        let names: Vec<Arc<str>> = self.deliveries.keys().cloned().collect();
        for name in names {
            let delivery = self.deliveries.get_mut(&name).expect("it was just there");
            let Some((attempt, is_late)) = delivery.answered(id) else {
                continue;
            };
            let is_ignored = is_late && Defect::LateAnswersAreForgotten.is_in(self.defect);
            let mut delivery = self.deliveries.remove(&name).expect("it was just there");
            if let Some(sink) = delivery.sink.clone().filter(|_| !is_ignored) {
                let when = (now, wall);
                self.conclude(&sink, &mut delivery, when, (attempt, is_late), answer);
            }
            self.deliveries.insert(name, delivery);
            return;
        }
    }

    fn conclude(
        &mut self,
        sink: &Sink,
        delivery: &mut Delivery,
        (now, wall): (Time, Wall),
        (attempt, is_late): (Attempt, bool),
        answer: Answer,
    ) {
        match answer {
            Answer::Heard => {
                self.heard(sink, delivery, &attempt, wall);
                (delivery.failed, delivery.postponed) = (0, None);
                if delivery.failures.remove(&self.me).is_some() {
                    let key = Key::Failure(Arc::clone(&sink.name), Arc::clone(&self.me));
                    self.write(key, None);
                }
            }
            // Another node would be throttled too, so this is not recorded as a failure.
            Answer::Later(wait, why) => {
                delivery.refused.extend(attempt.fresh);
                delivery.not_before = now + wait;
                delivery.postponed = Some(Failure {
                    at: wall,
                    why,
                    times: 1,
                });
            }
            Answer::Refused(why) | Answer::Rejected(why) => {
                delivery.refused.extend(attempt.fresh);
                self.fail(sink, delivery, (now, wall), why);
            }
            Answer::Lost(why) | Answer::Partial(_, why) => {
                self.may_have_heard(sink, delivery, &attempt);
                if !is_late {
                    // A late attempt was already counted as failed when it timed out.
                    self.fail(sink, delivery, (now, wall), why);
                }
            }
        }
    }

    fn heard(&mut self, sink: &Sink, delivery: &mut Delivery, attempt: &Attempt, wall: Wall) {
        for (id, told) in &attempt.items {
            let is_same = |one: &&Told| (one.kind, one.began) == (told.kind, told.began);
            let known = delivery.told.get(id).into_iter().flatten().find(is_same);
            let known = known.copied();
            match attempt.message.act {
                Act::Ends => {
                    delivery.take(id, told);
                    self.tell_the_newest_again(delivery, id, told);
                }
                // Routine repeats cause no store writes.
                Act::Repeats if known.is_some_and(|known| known.is_heard) => continue,
                // If another node has sent the end meanwhile, this message arrived after it.
                // Restoring the record makes the end go out again.
                Act::Begins | Act::Repeats => delivery.put(
                    id,
                    Told {
                        is_heard: true,
                        at: wall,
                        times: told.times.saturating_add(1),
                        ..*told
                    },
                ),
            }
            self.write_told(sink, delivery, id);
        }
    }

    /// After an end is delivered, resends other troubles of the same kind and subject: the sink may
    /// have taken the end for theirs.
    fn tell_the_newest_again(&self, delivery: &mut Delivery, id: &Arc<str>, ended: &Told) {
        if Defect::LateAnswersAreForgotten.is_in(self.defect) {
            return;
        }
        for told in delivery.told.get_mut(id).into_iter().flatten() {
            told.is_heard &= told.kind != ended.kind;
        }
    }

    /// Restores the records of a message that may have been delivered, even if peers removed them.
    pub(super) fn may_have_heard(
        &mut self,
        sink: &Sink,
        delivery: &mut Delivery,
        attempt: &Attempt,
    ) {
        for fresh in &attempt.fresh {
            delivery.refused.remove(fresh);
        }
        if attempt.message.act == Act::Ends {
            return;
        }
        for (id, told) in &attempt.items {
            let mut known = delivery.told.get(id).into_iter().flatten();
            if !known.any(|one| (one.kind, one.began) == (told.kind, told.began)) {
                delivery.put(id, *told);
                self.write_told(sink, delivery, id);
            }
        }
    }

    /// Publishes that this node cannot reach the sink, so that the next node takes over.
    pub(super) fn fail(
        &mut self,
        sink: &Sink,
        delivery: &mut Delivery,
        (now, wall): (Time, Wall),
        why: Arc<str>,
    ) {
        delivery.back_off(now);
        let failure = Failure {
            at: wall,
            why,
            times: delivery.failed,
        };
        let key = Key::Failure(Arc::clone(&sink.name), Arc::clone(&self.me));
        self.write(key, Some(failure.encode()));
        delivery.failures.insert(Arc::clone(&self.me), failure);
    }

    pub(super) fn write(&mut self, key: Key, value: Option<Vec<u8>>) -> u64 {
        self.last += 1;
        let write = Output::Write(self.last, key, value);
        self.outputs.push_back(write);
        self.last
    }

    /// Writes a subject's delivery records for this sink to the store.
    pub(super) fn write_told(&mut self, sink: &Sink, delivery: &Delivery, id: &Arc<str>) -> u64 {
        let told = delivery.told.get(id).map(|all| Told::encode_all(all));
        let key = Key::Told(Arc::clone(&sink.name), Arc::clone(id));
        self.write(key, told)
    }
}
