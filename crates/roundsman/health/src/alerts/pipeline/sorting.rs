//! Turns the due alerts into the sink's queue of messages.
//!
//! This takes four passes, because each [`Pass`] needs a conclusion about all alerts from the one
//! before. A turn visits one slice of each pass that it reaches, so fewer alerts than one slice are
//! sorted in a single turn.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::alerting::{Act, Sink};

use super::Pipeline;
use crate::alerts::acknowledgements::{Acknowledgements, Listing};
use crate::alerts::alert::{Alert, DeliveryRecord};
use crate::alerts::context::Context;
use crate::alerts::queue::{Batches, Survey, Upstream, WaitingWarnings, WarningWaits};
use crate::alerts::retries::Retries;
use crate::alerts::route::Due;
use crate::alerts::silences::{Query, Suppression};
use crate::alerts::subjects::Cursor;
use crate::defect::Defect;

/// The progress of a sorting. The alerts that the current pass has kept are in [`Due::alerts`].
#[derive(Debug)]
pub(super) struct Sorting {
    pass: Pass,
    unvisited: std::vec::IntoIter<Alert>,
}

/// A pass over the due alerts, with what it has found so far.
#[derive(Debug)]
enum Pass {
    /// Drops the alerts that must not be sent.
    Select(Selection),
    /// Lets new outages join groups, and finds how long each category of warnings waits.
    Group(WarningWaits, LateRecoveries),
    /// Drops the warnings that wait, and finds whether outages and recoveries wait.
    Survey(WaitingWarnings, Survey),
    /// Puts each alert that need not wait into a message.
    Batch(Batches),
}

/// The groups with a recovery that is left to the next evaluation, because its subject has changed.
type LateRecoveries = BTreeSet<u64>;

#[derive(Debug, Default)]
struct Selection {
    must_match_silences: bool,
    unsent_recoveries: BTreeMap<u64, usize>,
    late_recoveries: LateRecoveries,
}

/// What every step of one turn's sorting needs.
pub(super) struct Turn<'a> {
    pub(super) sink: &'a Sink,
    pub(super) due: &'a mut Due,
    pub(super) is_any_target_failing: &'a dyn Fn() -> bool,
}

impl Sorting {
    /// Starts a pass over the alerts that the previous one has kept.
    fn of_pass(pass: Pass, due: &mut Due) -> Self {
        let unvisited = std::mem::take(&mut due.alerts).into_iter();
        Self { pass, unvisited }
    }
}

impl Pipeline {
    pub(super) fn begin_sorting(&mut self, due: &mut Due, must_match_silences: bool) -> Sorting {
        self.retries.unmark_all();
        for key in self.deliveries.groups_with_recoveries() {
            self.groups.note_attempted_recovery(key);
        }
        let selection = Selection {
            must_match_silences,
            ..Selection::default()
        };
        Sorting::of_pass(Pass::Select(selection), due)
    }

    /// Does one turn's share of the sorting. Returns what remains to be done, or `None` once the
    /// queue is filled.
    pub(super) fn sort_slice(
        &mut self,
        cx: &mut Context,
        mut sorting: Sorting,
        turn: &mut Turn<'_>,
    ) -> Option<Sorting> {
        // Finish in one turn after a discarded sorting, or a stream of inputs could discard them all.
        let must_finish = std::mem::take(&mut self.was_sorting_discarded);
        let slice_size = if must_finish {
            usize::MAX
        } else {
            cx.slice_size
        };

        loop {
            let slice = Vec::from_iter(sorting.unvisited.by_ref().take(slice_size));
            cx.agenda.note_step(slice.len(), cx.now);
            self.visit(cx, &mut sorting.pass, slice, turn);
            if sorting.unvisited.len() > 0 {
                return Some(sorting);
            }
            let next_pass = self.conclude(cx, sorting.pass, turn)?;
            sorting = Sorting::of_pass(next_pass, turn.due);
        }
    }

    const fn upstream<'a>(&'a self, sink: &'a Sink) -> Upstream<'a> {
        Upstream {
            sink,
            records: &self.records,
            retries: &self.retries,
            groups: &self.groups,
        }
    }

    /// Applies `pass` to one slice of the alerts, and keeps those that the next pass needs.
    fn visit(
        &mut self,
        cx: &mut Context,
        pass: &mut Pass,
        mut slice: Vec<Alert>,
        turn: &mut Turn<'_>,
    ) {
        #[cfg(test)]
        {
            cx.sorted += slice.len();
        }

        let sink = turn.sink;
        match pass {
            Pass::Select(selection) => self.select(cx, selection, &mut slice, turn),
            Pass::Group(warning_waits, _) => {
                self.groups
                    .arrange(cx, sink, &self.records, &self.retries, &mut slice);
                warning_waits.add(cx, self.upstream(sink), &slice);
            }
            Pass::Survey(waiting_warnings, survey) => {
                waiting_warnings.drop_from(cx, self.upstream(sink), &mut slice);
                survey.add(cx, self.upstream(sink), &slice);
            }
            Pass::Batch(batches) => return batches.add(cx, self.upstream(sink), slice),
        }
        turn.due.alerts.append(&mut slice);
    }

    /// Acts on the findings of a `pass` that has visited all alerts. Returns the next pass, if any.
    fn conclude(&mut self, cx: &mut Context, pass: Pass, turn: &mut Turn<'_>) -> Option<Pass> {
        match pass {
            Pass::Select(selection) => {
                self.groups
                    .set_unsent_recoveries(selection.unsent_recoveries);
                self.finish_selection(cx, turn.sink, turn.due);
                self.groups.begin_arranging(cx, &self.records);
                Some(Pass::Group(
                    WarningWaits::default(),
                    selection.late_recoveries,
                ))
            }
            Pass::Group(warning_waits, late_recoveries) => {
                self.groups.finish_arranging(cx, &mut turn.due.alerts);
                let waiting = self.queue.time_warnings(cx, turn.sink, warning_waits);
                Some(Pass::Survey(
                    waiting,
                    Survey::new(&turn.due.alerts, late_recoveries),
                ))
            }
            Pass::Survey(_, survey) => {
                let waiting = self.queue.decide_waiting(
                    cx,
                    turn.sink,
                    survey,
                    turn.due,
                    turn.is_any_target_failing,
                );
                Some(Pass::Batch(Batches::new(cx, waiting)))
            }
            Pass::Batch(batches) => {
                self.queue.fill(batches);
                None
            }
        }
    }

    /// Drops the alerts that may be wrong. A later evaluation finds them again if they are still due.
    fn select(
        &mut self,
        cx: &mut Context,
        selection: &mut Selection,
        alerts: &mut Vec<Alert>,
        turn: &mut Turn<'_>,
    ) {
        alerts.retain(|alert| {
            let is_held_back = self.queue.is_held_back(&alert.id);
            // A recovery that is dropped must still keep its group open.
            if self.is_unsent_recovery(alert) {
                let group = alert.record.group;
                *selection.unsent_recoveries.entry(group).or_default() += 1;
                selection
                    .late_recoveries
                    .extend(is_held_back.then_some(group));
            }
            !is_held_back
        });

        if selection.must_match_silences {
            drop_silenced(cx, alerts, turn.due);
        }
        // Do not report a target as unchecked merely because this node has lost its uplink. While
        // the link is lossy, other nodes may be checking the target without this node knowing.
        if cx.node.bad_links.is_lossy(turn.sink) {
            alerts.retain(|alert| alert.act != Act::Begins || !cx.subjects.lacks_uplink(&alert.id));
        }

        self.retries.restore_groups(alerts);
        self.accept(cx, turn.sink, alerts);
    }

    /// Whether `alert` is a recovery that the sink is owed, and that no node is known to have attempted.
    fn is_unsent_recovery(&self, alert: &Alert) -> bool {
        alert.act == Act::Ends
            // The record is gone if the recovery has been delivered since an earlier slice found it.
            && self.records.in_group(alert.record.group, &alert.id).is_some()
            && !self.retries.is_attempted(alert)
            && !self.deliveries.is_in_flight(alert)
    }

    /// Drops the needless recoveries, and notes that the other `alerts` are due.
    fn accept(&mut self, cx: &mut Context, sink: &Sink, alerts: &mut Vec<Alert>) {
        alerts.retain(|alert| {
            let is_needless = alert.act == Act::Ends && self.is_needless_recovery(cx, sink, alert);
            if is_needless {
                // Delete what is stored as if it had been delivered, or every evaluation would find it.
                self.records.remove(&alert.id, &alert.record);
                self.records
                    .forget_left_open(&mut cx.outbox, alert.record.group);
                self.records.write(cx, &alert.id);
            }
            !is_needless
        });

        self.senders.note_due(cx, &mut self.records, alerts);
        self.retries.mark(alerts);
        for alert in alerts {
            if alert.act == Act::Ends && self.retries.is_attempted(alert) {
                self.groups.note_attempted_recovery(alert.record.group);
            }
        }
    }

    /// Whether the sink does not want a recovery, or further attempts are futile.
    fn is_needless_recovery(&self, cx: &Context, sink: &Sink, recovery: &Alert) -> bool {
        let record = &recovery.record;
        // An event, such as a crash, has no end worth a message. Only a receiver that tracks
        // incidents needs one, in order to close the incident.
        let tracks_incidents = sink.is_keyed || sink.repeat.is_some();
        let is_wanted = sink.subscriptions.up && (tracks_incidents || !record.kind.is_event());

        // During the next incident, a repeated recovery would mislead those who already have it.
        let is_abandoned = recovery.uncertain_delivery().is_some_and(|uncertain| {
            uncertain.is_exhausted() || cx.subjects.incident(&recovery.id, record.kind).is_some()
        });
        !is_wanted
            || is_abandoned
            || self.retries.is_exhausted(sink, recovery)
            || (!record.is_delivered && Defect::RecoveryNeedsDelivery.is_in(cx.defect))
    }

    /// Adds the alerts that close or acknowledge a group, and forgets the failures of alerts that are no
    /// longer due.
    fn finish_selection(&mut self, cx: &mut Context, sink: &Sink, due: &mut Due) {
        if let Some(at) = due.next_at {
            cx.evaluate_at_wall(at);
        }

        let closing = self.records.left_open();
        let closing = closing.filter(|recovery| !self.groups.has_records(recovery.record.group));
        let mut added = Vec::from_iter(closing.cloned());
        if sink.takes_acknowledgements {
            added.extend(self.due_acknowledgements(cx));
        }
        self.accept(cx, sink, &mut added);
        due.alerts.append(&mut added);

        let may_lack_alerts = due.is_incomplete || self.queue.has_held_back();
        if may_lack_alerts {
            return;
        }
        self.retries.forget_unmarked();

        // A pending incident may still need an alert, once a check confirms it.
        let is_idle = due.alerts.is_empty()
            && !self.is_sending()
            && (cx.subjects.pending())
                .all(|(id, subject, it)| self.records.is_delivered(id, subject, it));
        if is_idle {
            self.retries = Retries::default();
            self.senders.note_idle(cx, sink, &mut self.records);
        }
    }

    /// The acknowledgements that have yet to be forwarded. The sink acknowledges a whole group at once,
    /// so a group is skipped until operators have acknowledged all of its members.
    fn due_acknowledgements(&self, cx: &Context) -> Vec<Alert> {
        let listing = Listing {
            cx,
            wall: cx.wall,
            configured: vec![&self.records],
            served_by_peers: Vec::new(),
        };
        let acknowledgements = Acknowledgements::new(&listing, cx.now);
        if acknowledgements.is_empty() {
            return Vec::new();
        }
        let is_acknowledged = |(id, record): (&Arc<str>, &DeliveryRecord)| {
            let alert = listing.alert_of(id, record.kind);
            alert.is_some_and(|alert| acknowledgements.suppress(&alert))
        };

        let mut alerts = Vec::new();
        for key in self.groups.keys() {
            let members = self.groups.members(key);
            let members = members.filter_map(|id| Some((id, self.records.in_group(key, id)?)));
            if members.clone().all(is_acknowledged) {
                let unsent = members.filter(|(_, record)| !record.is_acknowledged);
                alerts.extend(unsent.map(|(id, it)| Alert::new(id, Act::Acknowledges, it.clone())));
            }
        }
        alerts
    }
}

/// Drops the `alerts` about open incidents that a silence suppresses, or that cannot be matched within
/// this turn's budget.
fn drop_silenced(cx: &mut Context, alerts: &mut Vec<Alert>, due: &mut Due) {
    cx.refresh_silences();
    let mut subjects = Cursor::new(cx.subjects.all());
    alerts.retain(|alert| {
        let subject = subjects.find(&alert.id);
        let Some(subject) = subject.filter(|_| alert.act == Act::Begins) else {
            return true;
        };
        let answer = cx
            .silences
            .ask(&alert.id, subject, Query::Now(alert.record.kind));
        due.is_incomplete |= answer == Suppression::Unknown;
        answer == Suppression::Clear
    });
}
