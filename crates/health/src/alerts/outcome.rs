//! Updates the delivery records and the failure state from a sink's response.

use std::sync::Arc;

use base::{Time, Wall};

use super::delivery::{Alert, Batch, Delivery};
use super::message::{Act, Answer};
use super::plan::Sink;
use super::retry::Diagnosis;
use super::sender::{Failure, REJECTED, THROTTLED};
use super::told::Told;
use super::{Alerts, Key, Output};
use crate::defect::Defect;

impl Alerts {
    pub(super) fn answered(&mut self, now: Time, wall: Wall, id: u64, answer: &Answer) {
        self.dispatch_at(now);
        self.each_sink(|this, sink, delivery| {
            if let Some(at) = delivery.attempts.iter().position(|a| a.id == id) {
                let attempt = delivery.attempts.remove(at);
                this.conclude(sink, delivery, (now, wall), &attempt.batch, answer);
            } else if let Some(at) = delivery.late.iter().position(|a| a.id == id)
                && let Some(attempt) = delivery.late.remove(at)
                && !Defect::LateAnswersAreForgotten.is_in(this.defect)
            {
                // A failure was already counted when the attempt timed out.
                match answer {
                    Answer::Heard => {
                        this.conclude(sink, delivery, (now, wall), &attempt.batch, answer)
                    }
                    _ => this.record(sink, delivery, wall, &attempt.batch, answer),
                }
            }
        });
    }

    pub(super) fn conclude(
        &mut self,
        sink: &Sink,
        delivery: &mut Delivery,
        (now, wall): (Time, Wall),
        batch: &Batch,
        answer: &Answer,
    ) {
        self.record(sink, delivery, wall, batch, answer);
        if delivery.retries.streak > 0 || *answer != Answer::Heard {
            // The retries are about to be regrouped.
            delivery.queue.retain(|batch| batch.failures.is_none());
        }
        delivery.postponed.take_if(|(until, _)| *until <= now);
        if delivery.postponed.is_none() && !matches!(answer, Answer::Later(..)) {
            self.set_failure(sink, delivery, now, THROTTLED.into(), None);
        }
        let me = Arc::clone(&self.me);
        let why = match answer {
            Answer::Heard => {
                delivery.retries.succeeded(&batch.alerts);
                return self.set_failure(sink, delivery, now, me, None);
            }
            Answer::Partial(reached, why) => {
                if reached
                    .iter()
                    .any(|one| !batch.alerts[0].told.reached.contains(one))
                {
                    delivery.retries.succeeded(&[]);
                }
                why
            }
            Answer::Rejected(why)
            | Answer::Refused(why)
            | Answer::Lost(why)
            | Answer::Later(_, why) => why,
        };
        // The recipients that were left over must not make the whole sink fail or pause.
        let leftover = Answer::Partial(Vec::new(), Arc::clone(why));
        let answer = if batch.alerts[0].told.reached.is_empty() {
            answer
        } else {
            &leftover
        };
        let may_split = !Defect::FailedBatchesStayWhole.is_in(self.defect);
        let diagnosis = delivery.retries.failed(batch, answer, may_split, now);
        let failure = Failure {
            at: delivery.failures.timestamp(wall),
            why: Arc::clone(why),
            times: delivery.retries.streak,
            is_partial: !delivery.retries.blame_sink(),
        };
        if let Answer::Later(wait, _) = answer {
            // Another node would be throttled too, so this node remains the sender.
            delivery.retries.not_before = now;
            delivery.postponed = Some((now + *wait, failure.clone()));
            // Another node may be calling the dead man's switch.
            return self.set_failure(sink, delivery, now, THROTTLED.into(), Some(failure));
        }
        if diagnosis == Diagnosis::Message {
            let name = batch.alerts[0].id.trim_start_matches(char::is_control);
            let rejected = Failure {
                at: wall,
                why: format!("{name}: {why}").into(),
                ..failure
            };
            self.set_failure(sink, delivery, now, REJECTED.into(), Some(rejected));
        }
        // Even a rejection passes the sink on: secrets and routes differ between nodes.
        if diagnosis != Diagnosis::Splitting {
            self.set_failure(sink, delivery, now, me, Some(failure));
        }
    }

    /// Records what the receiver has, or may have, after a response.
    fn record(
        &mut self,
        sink: &Sink,
        delivery: &mut Delivery,
        wall: Wall,
        batch: &Batch,
        answer: &Answer,
    ) {
        for alert in &batch.alerts {
            delivery.invalidate(&alert.id);
            let known = delivery.record(alert);
            let record = match answer {
                Answer::Heard => delivered(alert, known, &[], wall),
                Answer::Partial(reached, _) if !reached.is_empty() => {
                    delivered(alert, known, reached, wall)
                }
                Answer::Lost(_) | Answer::Partial(..) => possibly_delivered(alert, known),
                Answer::Rejected(_) | Answer::Refused(_) | Answer::Later(..) => continue,
            };
            let mut has_changed = record.as_ref() != known;
            delivery.unseen.remove(&alert.told.group);
            if alert.act == Act::Begins && *answer == Answer::Heard {
                // A queued recovery must not close the incident that this alert has just joined.
                delivery
                    .groups
                    .entry(alert.told.group)
                    .or_default()
                    .get_or_insert(alert.told.kind);
            }
            match record {
                Some(told) => delivery.put(&alert.id, told),
                None => delivery.take(&alert.id, &alert.told),
            }
            if *answer == Answer::Heard && alert.act == Act::Ends {
                has_changed |= self.resend_newer(delivery, alert);
            } else if *answer == Answer::Heard && sink.repeat.is_some() {
                delivery
                    .repeated
                    .insert((Arc::clone(&alert.id), alert.told.kind));
            }
            if has_changed {
                self.write_told(sink, delivery, &alert.id);
            }
        }
    }

    /// After a recovery is delivered, resends other troubles of the same kind and subject: the
    /// receiver may have applied the recovery to them. Returns whether there are any.
    fn resend_newer(&self, delivery: &mut Delivery, ended: &Alert) -> bool {
        let mut found = false;
        for told in delivery.told.get_mut(&ended.id).into_iter().flatten() {
            if told.kind == ended.told.kind && !Defect::LateAnswersAreForgotten.is_in(self.defect) {
                found |= std::mem::take(&mut told.is_heard);
            }
        }
        found
    }

    /// Publishes or deletes a failure record.
    pub(super) fn set_failure(
        &mut self,
        sink: &Sink,
        delivery: &mut Delivery,
        now: Time,
        node: Arc<str>,
        failure: Option<Failure>,
    ) {
        if failure.is_none() && Defect::FailureNeverClears.is_in(self.defect) {
            return;
        }
        let value = failure.as_ref().map(Failure::encode);
        if delivery.failures.set(&node, failure, now) {
            self.write(Key::Failure(Arc::clone(&sink.name), node), value);
        }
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

/// The record after a delivery to all recipients or, if `only` is not empty, to those.
fn delivered(alert: &Alert, known: Option<&Told>, only: &[u64], wall: Wall) -> Option<Told> {
    let mut told = alert.told.clone();
    told.reached.extend(only);
    told.reached.sort_unstable();
    told.reached.dedup();
    if only.is_empty() {
        told.reached.clear();
    }
    match alert.act {
        Act::Ends if only.is_empty() => None,
        Act::Ends => Some(Told {
            is_heard: false,
            is_ending: true,
            ..told
        }),
        // Routine repeats cause no store writes.
        Act::Repeats if known.is_some() => known.cloned(),
        // If another node has sent the recovery meanwhile, this message arrived after it. Restoring
        // the record sends the recovery again.
        Act::Begins | Act::Repeats => Some(Told {
            is_heard: true,
            // A retry for leftover recipients does not postpone the next reminder.
            at: if alert.told.reached.is_empty() {
                wall
            } else {
                told.at
            },
            times: told.times.saturating_add(1),
            ..told
        }),
    }
}

/// The record after a request with an unknown result.
fn possibly_delivered(alert: &Alert, known: Option<&Told>) -> Option<Told> {
    match alert.act {
        // If the trouble resumes, the receiver must be notified again.
        Act::Ends => known.map(|told| Told {
            is_heard: false,
            ..told.clone()
        }),
        Act::Begins | Act::Repeats => Some(known.unwrap_or(&alert.told).clone()),
    }
}
