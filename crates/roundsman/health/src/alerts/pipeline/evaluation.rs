//! Runs the evaluation of one sink, a slice per turn: searches the incidents for problems, surveys the
//! records for recoveries, and then sorts the due alerts into messages.

use std::sync::Arc;

use model::alerting::{Act, Hours, Kind, Sink};

use super::Pipeline;
use super::sorting::{Sorting, Turn};
use crate::alerts::agenda::{SLICE_EVERY, lower};
use crate::alerts::alert::{Alert, DeliveryRecord};
use crate::alerts::context::Context;
use crate::alerts::records::Records;
use crate::alerts::retries::Retries;
use crate::alerts::route::{Asker, Course, Due, Opening, Sources};
use crate::alerts::subjects::{Cursor, after_key};
use crate::timing::POLL_EVERY;

/// An evaluation in progress.
#[derive(Debug)]
pub(super) struct Evaluation {
    phase: Phase,
    due: Due,
    /// A silence has changed since it began, and may suppress alerts that were found earlier.
    have_silences_changed: bool,
}

#[derive(Debug)]
enum Phase {
    Search {
        must_survey_all: bool,
    },
    /// With the last subject whose records were visited.
    Survey(Option<Arc<str>>),
    Sort(Sorting),
}

impl Evaluation {
    pub(super) const fn is_sorting(&self) -> bool {
        matches!(self.phase, Phase::Sort(_))
    }

    pub(super) const fn note_silences_changed(&mut self) {
        self.have_silences_changed = true;
    }
}

impl Pipeline {
    /// Begins an evaluation if this node is the sender. The other nodes only update their timers and
    /// the choice of the sender.
    pub(in crate::alerts) fn begin_evaluation(&mut self, cx: &mut Context) {
        self.queue.begin_evaluation();
        let Some(sink) = self.sink.clone() else {
            return self.forget_changes();
        };
        self.records.expire_awaited_incidents(cx, &sink);
        self.switch.review(cx, &sink, &self.senders);

        // A missing incident would look like a recovery.
        if !cx.knows_all_incidents() {
            return cx
                .agenda
                .evaluate_at(cx.node.catch_up_until.max(cx.now + POLL_EVERY));
        }

        let is_sending = self.is_sending();
        self.senders
            .review(cx, &sink, &mut self.records, is_sending);
        if !self.senders.is_this_node(cx) {
            // Start afresh if this node takes over.
            self.router.reset(cx.now);
            self.groups.reset();
            self.queue.reset();
            self.senders.forget_pause();
            return self.forget_changes();
        }

        // The sink's hours may begin or end at the next full minute.
        if sink.hours.is_some() && !cx.subjects.all().is_empty() {
            cx.evaluate_at_wall(Hours::next_minute(cx.wall));
        }
        let opening = Opening::of(&sink, &self.senders, cx.wall);
        let changed = self.records.take_changed_subjects();
        let must_survey_all = self.router.begin_search(cx, &sink, opening, changed);
        self.evaluation = Some(Evaluation {
            phase: Phase::Search { must_survey_all },
            due: Due::default(),
            have_silences_changed: false,
        });
    }

    /// The first evaluation of a new sender visits everything, so the other nodes need no list of changes.
    fn forget_changes(&mut self) {
        self.records.take_changed_subjects();
        self.records.take_changed_groups();
    }

    /// Runs the next slice of the evaluation in progress, if any. The last slice fills the queue.
    pub(in crate::alerts) fn continue_evaluation(
        &mut self,
        cx: &mut Context,
        is_any_target_failing: &dyn Fn() -> bool,
    ) {
        let (Some(evaluation), Some(sink)) = (self.evaluation.take(), self.sink.clone()) else {
            return;
        };
        let Evaluation {
            mut phase,
            mut due,
            have_silences_changed,
        } = evaluation;

        let mut is_surveyed = false;
        if let Phase::Search { must_survey_all } = phase
            && self.search_slice(cx, &sink, &mut due)
        {
            let changed = self.records.take_changed_groups();
            let changed = (!must_survey_all).then_some(changed);
            is_surveyed = !self.groups.begin_survey(cx, changed, &due.alerts);
            phase = Phase::Survey(None);
        }
        if let Phase::Survey(last_visited) = &mut phase
            && (is_surveyed || self.survey_slice(cx, &sink, last_visited, &mut due))
        {
            phase = Phase::Sort(self.begin_sorting(&mut due, have_silences_changed));
        }

        if let Phase::Sort(sorting) = phase {
            let mut turn = Turn {
                sink: &sink,
                due: &mut due,
                is_any_target_failing,
            };
            let Some(unfinished) = self.sort_slice(cx, sorting, &mut turn) else {
                return;
            };
            phase = Phase::Sort(unfinished);
            // The alerts become outdated while they wait, so only a large slice is followed by a rest.
            cx.agenda.continue_at(cx.now);
        } else {
            cx.agenda.continue_at(cx.now + SLICE_EVERY);
        }
        self.evaluation = Some(Evaluation {
            phase,
            due,
            have_silences_changed,
        });
    }

    fn search_slice(&mut self, cx: &mut Context, sink: &Sink, due: &mut Due) -> bool {
        let slice_size = cx.slice_size;
        let mut sources = sources(
            cx,
            sink,
            &self.records,
            &self.retries,
            self.router.opening(),
        );
        self.router.search_slice(&mut sources, slice_size, due)
    }

    /// Visits the next slice of the records, and finds the recoveries and repeats of the groups under
    /// survey. Returns whether all records have now been visited.
    fn survey_slice(
        &mut self,
        cx: &mut Context,
        sink: &Sink,
        last_visited: &mut Option<Arc<str>>,
        due: &mut Due,
    ) -> bool {
        let slice_size = cx.slice_size;
        let awaits_targets = cx.node.awaits_targets;
        let mut sources = sources(
            cx,
            sink,
            &self.records,
            &self.retries,
            self.router.opening(),
        );
        let mut subjects = Cursor::new(sources.subjects.all());
        let range = after_key(last_visited.as_deref());
        let mut unvisited = self.records.all().range::<str, _>(range);
        let mut last = None;
        let mut with_recheck = Vec::new();

        for (id, records) in unvisited.by_ref().take(slice_size) {
            last = Some(id);
            if !records.iter().any(|it| self.groups.is_surveyed(it.group)) {
                continue;
            }
            let subject = subjects.get(id).map(Arc::as_ref);
            for record in records {
                if !self.groups.is_surveyed(record.group) {
                    continue;
                }
                if let Some(subject) = subject {
                    due.awaits_rechecks |=
                        self.groups
                            .awaits_recheck(record, records, subject, sources.wall);
                    // A sink with `repeat` (Alertmanager) groups alerts by its own rules.
                    if record.kind == Kind::Outage && sink.repeat.is_none() {
                        let updated = self.groups.add_outage(record, subject);
                        with_recheck.extend(updated.map(|record| (Arc::clone(id), record)));
                    }
                }

                let course = sources.course(id, subject, record, awaits_targets);
                self.groups.add_record(id, record, course != Course::Ended);
                let is_repeat_due = self.router.is_repeat_due(sink, id, record);
                add_due(due, id, record, course, is_repeat_due);

                let lacks_answer = std::mem::take(&mut sources.lacks_answer);
                due.is_incomplete |= lacks_answer;
                let awaits_revision = subject.is_none() && awaits_targets;
                if course != Course::Open || is_repeat_due || lacks_answer || awaits_revision {
                    self.groups.keep_unsettled(record.group);
                }
            }
        }
        let is_finished = unvisited.next().is_none();
        *last_visited = last.cloned();

        for (id, record) in with_recheck {
            // An alert that was already found for `id` carries the old record.
            self.queue.hold_back(&id);
            self.records.put(&id, record);
            self.records.write(cx, &id);
        }
        is_finished
    }
}

fn sources<'a>(
    cx: &'a mut Context,
    sink: &'a Sink,
    records: &'a Records,
    retries: &'a Retries,
    opening: Opening,
) -> Sources<'a> {
    Sources {
        sink,
        subjects: &cx.subjects,
        records,
        retries,
        asker: Asker::Evaluation(&mut cx.silences),
        opening,
        wall: cx.wall,
        defect: cx.defect,
        lacks_answer: false,
    }
}

/// Adds the recovery or the repeat of `record` to `due`, or the time at which its recovery is due.
fn add_due(
    due: &mut Due,
    id: &Arc<str>,
    record: &DeliveryRecord,
    course: Course,
    is_repeat_due: bool,
) {
    if let Course::OpenUntil(at) = course {
        lower(&mut due.next_at, at);
    }
    if course == Course::Ended {
        let mut record = record.clone();
        // The recipients that only the alert has reached need the recovery too.
        if !record.reached_is_for_recovery {
            record.reached.clear();
        }
        due.alerts.push(Alert::new(id, Act::Ends, record));
    } else if is_repeat_due {
        due.alerts
            .push(Alert::new(id, Act::Repeats, record.clone()));
    }
}
