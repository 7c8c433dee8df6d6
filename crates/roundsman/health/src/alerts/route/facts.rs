//! Gathers the facts for a decision, and builds the alert that follows from it.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{Duration, Wall};
use model::alerting::{
    Act, FLAPS, Flapping, Incident, Kind, PENDING, Patterns, Sink, Subject, after,
};

use super::decide::{Decision, Facts, Flaps, Occasion, Wait, decide, is_subscribed};
use super::dependents;
use crate::alerts::alert::{Alert, DeliveryRecord};
use crate::alerts::records::Records;
use crate::alerts::retries::Retries;
use crate::alerts::senders::Senders;
use crate::alerts::silences::{Query, Silences, Suppression};
use crate::alerts::subjects::Subjects;
use crate::defect::Defect;
use crate::timing::DEPENDENCY_WAIT;

/// The state of a sink's hours.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::alerts) struct Opening {
    is_outside_hours: bool,
    /// When the hours ended, if deliveries were failing then.
    ended_failing_at: Option<Wall>,
}

impl Opening {
    pub(in crate::alerts) fn of(sink: &Sink, senders: &Senders, wall: Wall) -> Self {
        let closed = sink.hours.as_ref().filter(|hours| !hours.includes(wall));
        Self {
            is_outside_hours: closed.is_some(),
            ended_failing_at: closed.and_then(|it| it.last_end(senders.failed_since()?, wall)),
        }
    }
}

/// Who asks about the silences.
pub(in crate::alerts) enum Asker<'a> {
    /// An evaluation, which uses the cache and the turn's budget.
    Evaluation(&'a mut Silences),
    /// A reader, with the answers that it has had for other sinks.
    Reader(
        &'a Silences,
        &'a mut BTreeMap<(Arc<str>, Query), Suppression>,
    ),
}

impl Asker<'_> {
    fn silences(&self) -> &Silences {
        match self {
            Self::Evaluation(silences) => silences,
            Self::Reader(silences, _) => silences,
        }
    }
}

/// Where the facts about one sink come from.
pub(in crate::alerts) struct Sources<'a> {
    pub(in crate::alerts) sink: &'a Sink,
    pub(in crate::alerts) subjects: &'a Subjects,
    pub(in crate::alerts) records: &'a Records,
    pub(in crate::alerts) retries: &'a Retries,
    pub(in crate::alerts) asker: Asker<'a>,
    pub(in crate::alerts) opening: Opening,
    pub(in crate::alerts) wall: Wall,
    pub(in crate::alerts) defect: Option<Defect>,
    /// Set when a question about the silences gets no answer in this turn.
    pub(in crate::alerts) lacks_answer: bool,
}

/// Whether the subject names the sink, or the sink's filter selects its incidents of this kind.
pub(in crate::alerts) fn is_routed(
    sink: &Sink,
    subject: &Subject,
    kind: Kind,
    patterns: Patterns,
) -> bool {
    sink.is_routed(&subject.notify, |it| it.holds(subject, kind, patterns))
}

impl<'a> Sources<'a> {
    /// Decides about one incident. `cause` comes from [`Self::causes`].
    pub(in crate::alerts) fn decide(
        &mut self,
        id: &Arc<str>,
        subject: &Subject,
        incident: &Incident,
        cause: Option<&Arc<str>>,
    ) -> Decision {
        let records = self.records.of(id);
        let sent = best_record(self.sink, records, subject, incident);
        let mut facts = Facts {
            sink: self.sink,
            subject,
            incident,
            wall: self.wall,
            records,
            sent,
            is_routed: self.is_routed(subject, incident.kind),
            is_outside_hours: self.opening.is_outside_hours,
            has_failed_inside_hours: false,
            flaps: Flaps::default(),
            gets_outage: false,
            cause,
            suppression: Suppression::Clear,
        };

        if !facts.is_routed {
            return decide(&facts);
        }

        facts.has_failed_inside_hours =
            facts.is_outside_hours && self.has_failed_inside_hours(id, &facts);
        // Each question about the silences uses the turn's budget, so ask only those that can matter.
        match incident.kind {
            Kind::Outage if sent.is_none() && !self.sink.after.is_zero() => {
                let flapping = self.unplanned_flapping(id, subject);
                facts.flaps.downtime = flapping.map_or(Duration::ZERO, |it| it.downtime);
            }
            Kind::Flapping if sent.is_none() => {
                facts.flaps.count = self.unplanned_outages(id, subject)
            }
            Kind::Certificate | Kind::Domain => facts.gets_outage = self.gets_outage(id, subject),
            _ => {}
        }
        if matches!(decide(&facts), Decision::Due(_)) {
            facts.suppression = self.suppression(id, subject, incident.kind);
        }
        decide(&facts)
    }

    /// For each of the `dependents` whose outage is explained by one that the sink is notified of, the
    /// id of that cause.
    pub(in crate::alerts) fn causes<'b>(
        &mut self,
        dependents: impl Iterator<Item = &'b Arc<str>>,
    ) -> BTreeMap<Arc<str>, Arc<str>> {
        let defect = self.defect;
        dependents::causes(dependents, self.subjects, defect, |id, subject, outage| {
            Defect::UnnotifiedCauseSuppresses.is_in(defect) || self.is_notified(id, subject, outage)
        })
    }

    /// Whether the sink knows of an outage, or may soon be notified of it.
    fn is_notified(&mut self, id: &Arc<str>, subject: &Subject, outage: &Incident) -> bool {
        if subject.awaits_check || self.records.is_delivered(id, subject, outage) {
            return true;
        }
        match self.decide(id, subject, outage, None) {
            // An alert that keeps failing may never arrive.
            Decision::Due(occasion) => {
                let alert = self.alert(id, subject, outage, occasion);
                !self.retries.is_stuck(&alert)
            }
            // Otherwise, a shop that failed just before its gateway would be reported first.
            Decision::Wait(Wait::After(at)) => {
                !subject.is_node && at <= after(self.wall, DEPENDENCY_WAIT)
            }
            Decision::Wait(_) | Decision::Muted(_) | Decision::Sent => false,
        }
    }

    pub(super) fn patterns(&self) -> Patterns {
        self.asker.silences().patterns()
    }

    fn is_routed(&self, subject: &Subject, kind: Kind) -> bool {
        is_routed(self.sink, subject, kind, self.patterns())
    }

    /// This node knows of a failure from its own retries. A node that has taken over has none, and a
    /// refused alert leaves no record, so it infers this from the stored failures.
    fn has_failed_inside_hours(&self, id: &Arc<str>, facts: &Facts<'_>) -> bool {
        let began = match facts.sent {
            Some(sent) => sent.began,
            None => unused_start(facts.records, facts.subject, facts.incident),
        };
        let was_due_before = |end| facts.sent.is_none() && after(began, self.sink.after) < end;
        self.opening.ended_failing_at.is_some_and(was_due_before)
            || self
                .retries
                .has_failed_alert(id, facts.incident.kind, began)
    }

    fn unplanned_outages(&mut self, id: &Arc<str>, subject: &Subject) -> usize {
        let answers = subject
            .downs
            .iter()
            .map(|at| self.ask(id, subject, Query::PastOutage(*at)));
        answers.filter(|it| *it == Suppression::Clear).count()
    }

    /// The target's flapping, unless one of its last outages began during a silence or maintenance.
    pub(super) fn unplanned_flapping(
        &mut self,
        id: &Arc<str>,
        subject: &Subject,
    ) -> Option<Flapping> {
        let flapping = subject.flapping?;
        let is_planned = |began| {
            let answer = self.ask(id, subject, Query::PastOutage(began));
            matches!(answer, Suppression::Silenced(_))
        };
        let mut last_outages = subject.outages.starts().take(FLAPS);
        (!last_outages.any(is_planned)).then_some(flapping)
    }

    fn gets_outage(&mut self, id: &Arc<str>, subject: &Subject) -> bool {
        subject.incident(Kind::Outage).is_some_and(|outage| {
            is_subscribed(self.sink, subject, outage)
                && self.is_routed(subject, Kind::Outage)
                && self.suppression(id, subject, Kind::Outage) == Suppression::Clear
        })
    }

    /// Whether an acknowledgement or a silence suppresses the subject's incident of this kind now.
    fn suppression(&mut self, id: &Arc<str>, subject: &Subject, kind: Kind) -> Suppression {
        let receives = |cause: &str| self.receives_outage(cause);
        let silences = self.asker.silences();
        match silences.acknowledgement(id, subject, kind, receives) {
            Some(acknowledgement) => Suppression::Silenced(Arc::clone(acknowledgement)),
            None => self.ask(id, subject, Query::Now(kind)),
        }
    }

    /// Whether the sink receives the alert about the outage of a dependency or zone.
    fn receives_outage(&self, id: &str) -> bool {
        self.subjects.get(id).is_some_and(|cause| {
            // An outage is pending for a moment after a restart, which must not release its dependents.
            let is_wanted =
                |it: &Incident| it.level == PENDING || is_subscribed(self.sink, cause, it);
            self.is_routed(cause, Kind::Outage)
                && cause.incident(Kind::Outage).is_none_or(is_wanted)
        })
    }

    /// Whether an inherited acknowledgement could make the decision depend on another subject.
    pub(super) fn may_inherit(&self, subject: &Subject) -> bool {
        !subject.depends_on.is_empty() && self.asker.silences().has_acknowledged()
    }

    fn ask(&mut self, id: &Arc<str>, subject: &Subject, query: Query) -> Suppression {
        let answer = match &mut self.asker {
            Asker::Evaluation(silences) => silences.ask(id, subject, query),
            Asker::Reader(silences, answers) => {
                let answer = answers.entry((Arc::clone(id), query));
                answer
                    .or_insert_with(|| silences.search(subject, query))
                    .clone()
            }
        };
        self.lacks_answer |= answer == Suppression::Unknown;
        answer
    }

    /// The record of what the sink was sent about `incident`; `None` if the incident needs a new key.
    pub(super) fn sent(
        &self,
        id: &str,
        subject: &Subject,
        incident: &Incident,
    ) -> Option<&'a DeliveryRecord> {
        best_record(self.sink, self.records.of(id), subject, incident)
    }

    /// The alert for an incident that is due.
    pub(super) fn alert(
        &self,
        id: &Arc<str>,
        subject: &Subject,
        incident: &Incident,
        occasion: Occasion,
    ) -> Alert {
        let record = match self.sent(id, subject, incident) {
            None => DeliveryRecord {
                began: unused_start(self.records.of(id), subject, incident),
                // An unchecked target gets a new alert if it proves to be down. A sink with `repeat`
                // (Alertmanager) has no keys, and sees one alert for both.
                is_gap: incident.kind == Kind::Outage
                    && subject.is_unchecked
                    && self.sink.repeat.is_none(),
                ..DeliveryRecord::new(incident, self.wall)
            },
            Some(sent) if occasion == Occasion::MissedRecipients => DeliveryRecord {
                // Every delivery adds 1, even a partial one, but the message must count only once.
                delivery_count: sent.delivery_count.saturating_sub(1),
                ..sent.clone()
            },
            Some(sent) => record_for_new_message(sent, incident),
        };
        Alert::new(id, Act::Begins, record)
    }
}

/// After a partition, there may be a record from each side. A delivered record is preferred, then the
/// most severe, then the latest.
fn best_record<'a>(
    sink: &Sink,
    records: &'a [DeliveryRecord],
    subject: &Subject,
    incident: &Incident,
) -> Option<&'a DeliveryRecord> {
    // A pager does not ring for a key that it knows, so each step of an expiry warning gets its own.
    // The earlier keys stay open, because their recovery would report a renewal.
    let needs_key_per_level = sink.is_keyed && incident.kind.asset().is_some();
    records
        .iter()
        .filter(|record| !needs_key_per_level || record.level >= incident.level)
        .filter(|record| record.suffices_for(subject, incident) && !record.is_replaced(records))
        .max_by_key(|record| (record.is_delivered, record.level, record.sent_at))
}

/// A start that none of the `records` of `incident` has used. An alert's key is derived from its start,
/// so this reads no clock, and every node derives the same key.
fn unused_start(records: &[DeliveryRecord], subject: &Subject, incident: &Incident) -> Wall {
    let outgrown = records.iter().filter(|old| old.is_about(subject, incident));
    let Some(latest_start) = outgrown.map(|old| old.began).max() else {
        return incident.began;
    };
    // A record that began before `incident.floor` belongs to an earlier outage. Flapping suspends
    // that rule, so that short outages share one record, and `latest_start` may then be below the
    // floor. The rule applies again once the outage is no longer short, so start above the floor.
    after(latest_start.max(incident.floor), Duration::from_millis(1))
}

/// The record for a further alert to all recipients. `sent` is the record of the previous alert.
fn record_for_new_message(sent: &DeliveryRecord, incident: &Incident) -> DeliveryRecord {
    // Restart the count for an outage that has just been confirmed, so that the message reads as a
    // new alert and not as a reminder.
    let is_newly_confirmed = incident.level > sent.level && incident.kind == Kind::Outage;
    let delivery_count = if is_newly_confirmed {
        0
    } else {
        sent.delivery_count
    };

    DeliveryRecord {
        level: incident.level,
        delivery_count,
        reached: Vec::new(),
        reached_is_for_recovery: false,
        // A record that was restored from a backup needs one resend, which this message provides.
        is_restored: false,
        ..*sent
    }
}
