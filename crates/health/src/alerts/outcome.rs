//! Updates the delivery records from a sink's answer.

use std::sync::Arc;

use base::{Time, Wall};

use super::line::{Attempt, Line};
use super::message::{Act, Answer};
use super::plan::Sink;
use super::sender::Failure;
use super::told::Told;
use super::{Alerts, Key, Output};
use crate::defect::Defect;

impl Alerts {
    pub(super) fn answered(&mut self, now: Time, wall: Wall, id: u64, answer: Answer) {
        let names: Vec<Arc<str>> = self.lines.keys().cloned().collect();
        for name in names {
            let line = self.lines.get_mut(&name).expect("it was just there");
            let Some((attempt, is_late)) = line.answered(id) else {
                continue;
            };
            let is_ignored = is_late && Defect::LateAnswersAreForgotten.is_in(self.defect);
            let mut line = self.lines.remove(&name).expect("it was just there");
            if let Some(sink) = line.sink.clone().filter(|_| !is_ignored) {
                let when = (now, wall);
                self.conclude(&sink, &mut line, when, (attempt, is_late), answer);
            }
            self.lines.insert(name, line);
            return;
        }
    }

    fn conclude(
        &mut self,
        sink: &Sink,
        line: &mut Line,
        (now, wall): (Time, Wall),
        (attempt, is_late): (Attempt, bool),
        answer: Answer,
    ) {
        match answer {
            Answer::Heard => {
                self.heard(sink, line, &attempt, wall);
                (line.failed, line.postponed) = (0, None);
                if line.failures.remove(&self.me).is_some() {
                    let key = Key::Failure(Arc::clone(&sink.name), Arc::clone(&self.me));
                    self.write(key, None);
                }
            }
            // Another node would be throttled too, so this is not recorded as a failure.
            Answer::Later(wait, why) => {
                line.refused.extend(attempt.fresh);
                line.not_before = now + wait;
                line.postponed = Some(Failure {
                    at: wall,
                    why,
                    times: 1,
                });
            }
            Answer::Refused(why) => {
                line.refused.extend(attempt.fresh);
                self.fail(sink, line, (now, wall), why);
            }
            Answer::Lost(why) => {
                self.may_have_heard(sink, line, &attempt);
                if !is_late {
                    // A late attempt was already counted as failed when it timed out.
                    self.fail(sink, line, (now, wall), why);
                }
            }
        }
    }

    fn heard(&mut self, sink: &Sink, line: &mut Line, attempt: &Attempt, wall: Wall) {
        for (id, told) in &attempt.items {
            let is_same = |one: &&Told| (one.kind, one.began) == (told.kind, told.began);
            let known = line.told.get(id).into_iter().flatten().find(is_same);
            let known = known.copied();
            match attempt.message.act {
                Act::Ends => {
                    line.take(id, told);
                    self.tell_the_newest_again(line, id, told);
                }
                // Routine repeats cause no store writes.
                Act::Repeats if known.is_some_and(|known| known.is_heard) => continue,
                // If another node has sent the end meanwhile, this message arrived after it.
                // Restoring the record makes the end go out again.
                Act::Begins | Act::Repeats => line.put(
                    id,
                    Told {
                        is_heard: true,
                        at: wall,
                        times: told.times.saturating_add(1),
                        ..*told
                    },
                ),
            }
            self.write_told(sink, line, id);
        }
    }

    /// After an end is delivered, resends other troubles of the same kind and subject: the sink may
    /// have taken the end for theirs.
    fn tell_the_newest_again(&self, line: &mut Line, id: &Arc<str>, ended: &Told) {
        if Defect::LateAnswersAreForgotten.is_in(self.defect) {
            return;
        }
        for told in line.told.get_mut(id).into_iter().flatten() {
            told.is_heard &= told.kind != ended.kind;
        }
    }

    /// Restores the records of a message that may have been delivered, even if peers removed them.
    pub(super) fn may_have_heard(&mut self, sink: &Sink, line: &mut Line, attempt: &Attempt) {
        for fresh in &attempt.fresh {
            line.refused.remove(fresh);
        }
        if attempt.message.act == Act::Ends {
            return;
        }
        for (id, told) in &attempt.items {
            let mut known = line.told.get(id).into_iter().flatten();
            if !known.any(|one| (one.kind, one.began) == (told.kind, told.began)) {
                line.put(id, *told);
                self.write_told(sink, line, id);
            }
        }
    }

    /// Publishes that this node cannot reach the sink, so that the next node takes over.
    pub(super) fn fail(
        &mut self,
        sink: &Sink,
        line: &mut Line,
        (now, wall): (Time, Wall),
        why: Arc<str>,
    ) {
        line.back_off(now);
        let failure = Failure {
            at: wall,
            why,
            times: line.failed,
        };
        let key = Key::Failure(Arc::clone(&sink.name), Arc::clone(&self.me));
        self.write(key, Some(failure.encode()));
        line.failures.insert(Arc::clone(&self.me), failure);
    }

    pub(super) fn write(&mut self, key: Key, value: Option<Vec<u8>>) -> u64 {
        self.last += 1;
        let write = Output::Write(self.last, key, value);
        self.outputs.push_back(write);
        self.last
    }

    /// Writes a subject's delivery records for this sink to the store.
    pub(super) fn write_told(&mut self, sink: &Sink, line: &Line, id: &Arc<str>) -> u64 {
        let told = line.told.get(id).map(|all| Told::encode_all(all));
        let key = Key::Told(Arc::clone(&sink.name), Arc::clone(id));
        self.write(key, told)
    }
}
