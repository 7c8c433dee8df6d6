//! Finds the alerts that are due for a sink, by comparing the open incidents with what the sink was
//! sent.
//!
//! An incident without a delivery record needs an alert, and a record without an incident needs a
//! recovery. Start reading at [`Evaluation::search_slice`]. The choice of sender and the batching
//! are outside this module.
//!
//! - A *subject* is a target or a node. An *incident* is one thing that is wrong with it: an
//!   outage, or a *warning*, such as an expiring certificate.
//! - A *gap* is a time in which no node can check a target (`Subject::is_unchecked`). It counts as
//!   an outage, although the target may be healthy.
//! - An incident's *level* is its severity. An outage is [`PENDING`] while its alert waits for a
//!   check, *unconfirmed* while the target's state is `unknown`, and [`CERTAIN`] once it is `down`.
//! - A *delivery record* is the stored note that a sink has received, or may have received, an
//!   alert.
//! - An *evaluation* is one search for the due alerts. It runs in *slices* of a limited number of
//!   subjects, so that it does not delay checks, and builds up a [`Due`].
//! - A *key* identifies an alert at the sink, and is derived from the start in its record. A pager
//!   *rings* once per key. A later outage that may have the same cause *shares the ring*: it is
//!   sent under the existing key. When the sharing ends, its target gets a *recheck*, and a new key
//!   if it still fails.
//! - An outage *outgrows* its record if it needs a new key although it has not ended: after a
//!   failed recheck, or when a target goes down after a gap.
//! - A target is *flapping* if it has gone down three times in ten minutes. It is *stable* again
//!   after ten minutes without a change of state.
//! - A sink may have a *delay* (`after`) for which an incident must last, *hours* outside which it
//!   gets no new alerts, and an interval for *reminders* (`remind`).

mod dependents;
mod recoveries;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Duration, Time, Wall};
use model::{Reason, State};

use super::cursor::{Cursor, following};
use super::delivery::{Alert, Delivery};
use super::groups::Groups;
use super::record::DeliveryRecord;
use super::silences::{Query, Silences, Suppression};
use super::sorting::Sorting;
use super::{
    Act, AlertReason, CERTAIN, FLAPS, Flapping, Incident, Kind, PENDING, STEPS, Sink, Subject,
    after,
};
use crate::defect::Defect;
use crate::timing::{CLOCK_AHEAD, CLOCK_TOLERANCE, DEPENDENCY_WAIT, RESTORED_AFTER};

/// One slice of the search for the alerts that are due for one sink: its inputs, and in `due` the
/// result so far.
pub(super) struct Evaluation<'a> {
    pub(super) sink: &'a Sink,
    pub(super) subjects: &'a BTreeMap<Arc<str>, Arc<Subject>>,
    /// The flapping targets that have not been stable long enough.
    pub(super) stable_at: &'a BTreeMap<Arc<str>, Time>,
    pub(super) silences: &'a mut Silences,
    pub(super) wall: Wall,
    /// A pending config revision may define targets that this node does not know yet.
    pub(super) awaits_targets: bool,
    pub(super) defect: Option<Defect>,
    pub(super) due: &'a mut Due,
}

/// The result of an evaluation, which is built up slice by slice.
#[derive(Debug, Default)]
pub(super) struct Due {
    pub(super) alerts: Vec<Alert>,
    pub(super) groups: Groups,
    /// The progress of the sorting, which follows the search; `None` during the search.
    pub(super) sorting: Option<Sorting>,
    /// When the next alert becomes due without further input.
    pub(super) next_due_at: Option<Wall>,
    /// Some incidents have not been matched against the silences yet, so their alerts are missing.
    pub(super) is_incomplete: bool,
    /// A silence has changed since the search began.
    pub(super) have_silences_changed: bool,
    /// The groups with a recovery that is left to the next search, because its subject has changed
    /// during this one.
    pub(super) groups_with_late_recoveries: BTreeSet<u64>,
    /// A target's alert that the sink has not received is on hold until a check confirms the
    /// incident.
    pub(super) has_pending: bool,
    /// Some alert waits for a check; see [`Subject::awaits_check`].
    pub(super) awaits_checks: bool,
    /// The recheck of some target is under way. If it fails, its alert should share the message of
    /// the other new outages.
    pub(super) awaits_rechecks: bool,
    /// The records of the current slice that have received the time of their recheck, and must be stored.
    pub(super) records_to_store: Vec<(Arc<str>, DeliveryRecord)>,
    /// The last ids that the search has visited: `last_subject` in `Evaluation::subjects`, and
    /// `last_record` in `Delivery::records`. The next slice of the search continues after these
    /// ids.
    last_subject: Option<Arc<str>>,
    last_record: Option<Arc<str>>,
    /// The current slice's additions to `Delivery::silenced_by`.
    silenced_by: Vec<(Arc<str>, Arc<str>)>,
    /// The outages whose alerts become due within [`DEPENDENCY_WAIT`], when the sink's `after` ends.
    outages_due_soon: BTreeSet<Arc<str>>,
    /// Some tracked target depends on another.
    pub(super) has_dependents: bool,
    /// All open incidents have been visited, so the search has moved on to the delivery records.
    has_visited_all_subjects: bool,
    /// The sink is outside its hours.
    is_outside_hours: bool,
    /// When the sink's hours ended, if deliveries were failing then. The alerts that were due
    /// before are still sent.
    hours_ended_failing_at: Option<Wall>,
}

impl Due {
    pub(super) fn new(sink: &Sink, delivery: &Delivery, wall: Wall) -> Self {
        let closed_hours = sink.hours.as_ref().filter(|hours| !hours.includes(wall));
        Self {
            is_outside_hours: closed_hours.is_some(),
            hours_ended_failing_at: closed_hours
                .and_then(|hours| hours.last_end(delivery.failures.failing_since(None)?, wall)),
            ..Self::default()
        }
    }
}

impl Evaluation<'_> {
    /// Runs the next slice of the search, and returns whether the search is finished. It first
    /// visits all subjects, to find problems, and then all delivery records, to find recoveries and
    /// repeats. Each call visits at most `slice_size` of either.
    pub(super) fn search_slice(mut self, delivery: &mut Delivery, slice_size: usize) -> bool {
        if !self.due.has_visited_all_subjects {
            self.due.has_visited_all_subjects = self.find_problems(delivery, slice_size);
            if !self.due.has_visited_all_subjects {
                return false;
            }
            // These steps need the alerts about all open incidents, so they follow the last slice.
            self.suppress_dependents(delivery);
            self.due.groups = Groups::new(self.due, self.defect);
        }

        self.find_recoveries_and_repeats(delivery, slice_size)
    }

    /// Finds the due alerts about the open incidents of the next `slice_size` subjects. Returns
    /// whether all subjects have now been visited.
    fn find_problems(&mut self, delivery: &mut Delivery, slice_size: usize) -> bool {
        let mut subjects = following(self.subjects, self.due.last_subject.as_deref());
        let mut records_by_id = Cursor::new(&delivery.records);
        let mut last = None;
        for (id, subject) in subjects.by_ref().take(slice_size) {
            let records = records_by_id.get(id).map_or(&[][..], Vec::as_slice);
            for incident in &subject.incidents {
                if let Some(record) = self.record_to_send(delivery, id, records, subject, incident)
                {
                    self.push(id, Act::Begins, record);
                }
            }

            // Note whether any alert may have to wait for a dependency or for a check.
            self.due.has_dependents |= !subject.depends_on.is_empty();
            self.due.awaits_checks |= subject.awaits_check;
            self.due.awaits_rechecks |= self.awaits_recheck(subject, records);
            last = Some(id);
        }

        self.due.last_subject = last.cloned();
        // Keep the titles of the silences that suppressed alerts, for later messages to name.
        delivery.silenced_by.extend(self.due.silenced_by.drain(..));
        subjects.next().is_none()
    }

    /// Adds an alert to those that are due.
    fn push(&mut self, id: &Arc<str>, act: Act, record: DeliveryRecord) {
        let id = Arc::clone(id);
        let is_first = !record.has_group();
        self.due.alerts.push(Alert {
            id,
            act,
            record,
            is_first,
        });
    }

    /// Whether the result of the target's recheck is expected soon: the recheck is due, the target
    /// still has its outage, and no new key has been given to it yet.
    fn awaits_recheck(&self, subject: &Subject, records: &[DeliveryRecord]) -> bool {
        let soon = after(self.wall, CLOCK_TOLERANCE);
        records.iter().any(|record| {
            let is_due = record.recheck_at().is_some_and(|at| at <= soon);
            let lacks_result = subject.awaits_check || !record.has_outlasted_sharing(subject);
            is_due
                && lacks_result
                && !record.is_replaced(records)
                && subject.incident(Kind::Outage).is_some()
        })
    }

    /// Whether the time `at` has come. If not, schedules another evaluation for that time.
    fn is_due_or_schedule(&mut self, at: Wall) -> bool {
        if at > self.wall {
            self.due.next_due_at = Some(self.due.next_due_at.map_or(at, |next| next.min(at)));
        }
        at <= self.wall
    }

    /// Whether `span` has passed since `since`. If not, schedules another evaluation for that time.
    /// A start far in the future comes from a wrong clock, and must not delay an alert.
    fn has_lasted(&mut self, since: Wall, span: Duration) -> bool {
        span.is_zero()
            || since > after(self.wall, CLOCK_AHEAD)
            || self.is_due_or_schedule(after(since, span))
    }

    /// Whether the sink subscribes to this kind of incident, and its filter selects the subject.
    fn is_for_sink(&self, subject: &Subject, incident: &Incident) -> bool {
        is_subscribed(self.sink, subject, incident) && self.is_routed(subject, incident.kind)
    }

    /// Whether the subject names the sink, or the sink's filter selects the subject's incidents of
    /// this kind.
    fn is_routed(&self, subject: &Subject, kind: Kind) -> bool {
        let patterns = self.silences.patterns;
        self.sink.is_routed(&subject.notify, |matcher| {
            matcher.holds(subject, kind, patterns)
        })
    }

    /// Whether the sink receives the alert about the outage of a dependency or zone.
    fn receives_outage(&self, id: &str) -> bool {
        self.subjects.get(id).is_some_and(|cause| {
            // An outage is pending for a moment after a restart, which must not release its dependents.
            let outage = cause.incident(Kind::Outage);
            self.is_routed(cause, Kind::Outage)
                && outage.is_none_or(|outage| {
                    outage.level == PENDING || is_subscribed(self.sink, cause, outage)
                })
        })
    }

    /// Whether an acknowledgement or a silence suppresses the subject's incident of this kind now.
    fn suppression(&mut self, id: &Arc<str>, subject: &Subject, kind: Kind) -> Suppression {
        let receives = |cause: &str| self.receives_outage(cause);
        if let Some(title) = self
            .silences
            .acknowledgement_title(id, subject, kind, receives)
        {
            return Suppression::Silenced(Arc::clone(title));
        }
        self.match_silences(id, subject, Query::now(kind))
    }

    /// Looks up a query in the silences, and marks the result as incomplete if there is no answer
    /// yet.
    fn match_silences(&mut self, id: &Arc<str>, subject: &Subject, query: Query) -> Suppression {
        let suppression = self.silences.suppression(id, subject, query);
        self.due.is_incomplete |= suppression == Suppression::Unknown;
        suppression
    }

    /// Decides whether the sink needs an alert about `incident` now, and returns the delivery
    /// record for that alert. `records` are the sink's current records of the subject.
    ///
    /// If the alert is pending or silenced, notes that in `self.due`.
    fn record_to_send(
        &mut self,
        delivery: &Delivery,
        id: &Arc<str>,
        records: &[DeliveryRecord],
        subject: &Subject,
        incident: &Incident,
    ) -> Option<DeliveryRecord> {
        // A pending incident waits for a check to confirm it. Its final level is unknown, so it is
        // too early to tell whether the sink subscribes to it.
        if incident.level == PENDING {
            self.note_pending(records, subject, incident);
            return None;
        }
        if !self.is_for_sink(subject, incident) {
            return None;
        }

        let record = self.due_record(delivery, id, records, subject, incident)?;
        if self.is_needless_warning(delivery, id, subject, incident) {
            return None;
        }

        match self.suppression(id, subject, incident.kind) {
            Suppression::Clear => Some(record),
            // Remember the silence, so that the alert can name it if it is sent after the silence
            // ends.
            Suppression::Silenced(title) if !record.is_delivered => {
                self.due.silenced_by.push((Arc::clone(id), title));
                None
            }
            // A further alert, such as a reminder, does not name the silence.
            Suppression::Silenced(_) => None,
            // The silences have not been matched yet. A later evaluation decides.
            Suppression::Unknown => None,
        }
    }

    /// Notes that the sink may still get an alert about a pending incident, once a check confirms
    /// it. Until then the sink is not idle, so the stored failures to reach it are kept.
    fn note_pending(&mut self, records: &[DeliveryRecord], subject: &Subject, incident: &Incident) {
        let is_delivered = records
            .iter()
            .any(|record| record.is_delivered && record.is_about(subject, incident));
        // Only targets are checked.
        let is_target = !subject.is_node;
        if is_target && !is_delivered {
            self.due.has_pending = true;
        }
    }

    /// The record for the first or a further alert about `incident`, if it is time for one.
    fn due_record(
        &mut self,
        delivery: &Delivery,
        id: &Arc<str>,
        records: &[DeliveryRecord],
        subject: &Subject,
        incident: &Incident,
    ) -> Option<DeliveryRecord> {
        if let Some(sent) = best_record(self.sink, records, subject, incident) {
            return self.record_to_resend(delivery, id, sent, incident);
        }

        let record = self.new_record(records, subject, incident);
        let is_due = self.do_hours_allow(delivery, id, &record)
            && self.has_delay_passed(id, subject, incident);
        is_due.then_some(record)
    }

    /// Whether to leave out a warning that is due, because it would tell this sink nothing useful:
    ///
    /// - The target is flapping, but only because of outages that were silenced.
    /// - A certificate or domain has expired, and the sink gets an alert about the resulting
    ///   outage, or may yet get one.
    fn is_needless_warning(
        &mut self,
        delivery: &Delivery,
        id: &Arc<str>,
        subject: &Subject,
        incident: &Incident,
    ) -> bool {
        match incident.kind {
            Kind::Flapping => !self.gets_flapping_warning(delivery, id, subject),
            Kind::Certificate | Kind::Domain => {
                // For these kinds, `began` is the time of the expiry.
                let has_expired = incident.began <= self.wall;
                has_expired && self.withholds_expiry_warning(delivery, id, subject)
            }
            Kind::Outage | Kind::Condition(_) | Kind::LongPause | Kind::Fault(_) => false,
        }
    }

    /// Whether the sink's hours allow a new or more severe alert. Outside them, only retries are sent.
    fn do_hours_allow(&self, delivery: &Delivery, id: &Arc<str>, record: &DeliveryRecord) -> bool {
        !self.due.is_outside_hours || self.has_failed_inside_hours(delivery, id, record)
    }

    /// Whether the alert was due inside the sink's hours, but could not be delivered. This node
    /// knows that from its own retries. A node that has taken over has no retries, and a refused
    /// alert leaves no delivery record, so it infers this from the stored failures.
    fn has_failed_inside_hours(
        &self,
        delivery: &Delivery,
        id: &Arc<str>,
        record: &DeliveryRecord,
    ) -> bool {
        let was_due_before =
            |end| !record.has_group() && after(record.began, self.sink.after) < end;
        self.due.hours_ended_failing_at.is_some_and(was_due_before)
            || delivery
                .retries
                .has_failed_alert(id, record.kind, record.began)
    }

    /// The delivery record for an alert that the sink should treat as new.
    ///
    /// That is usually the first alert about an incident. It can also be a later one: a shop that
    /// could not be checked proves to be down, and the pager must ring again.
    fn new_record(
        &self,
        records: &[DeliveryRecord],
        subject: &Subject,
        incident: &Incident,
    ) -> DeliveryRecord {
        let mut record = DeliveryRecord::new(incident, self.wall);

        // Mark an unchecked target, so that it gets a new alert if it proves to be down.
        let is_only_unchecked = incident.kind == Kind::Outage && subject.is_unchecked;
        // A sink with `repeat` (Alertmanager) has no keys, and sees one alert for both.
        let sink_tells_alerts_apart = self.sink.repeat.is_none();
        record.is_gap = is_only_unchecked && sink_tells_alerts_apart;

        // An alert's key at the sink is derived from `began`, so a later alert about the same
        // incident needs a different start.
        if let Some(start) = unused_start(records, subject, incident) {
            record.began = start;
        }
        record
    }

    /// Whether an incident has lasted for the sink's `after`, which delays its first alert.
    fn has_delay_passed(&mut self, id: &Arc<str>, subject: &Subject, incident: &Incident) -> bool {
        let delay = self.sink.after;
        match incident.kind {
            Kind::Certificate | Kind::Domain => {
                delay.is_zero() || self.is_due_or_schedule(delayed_warning(incident.began, delay))
            }
            Kind::Outage => self.has_outage_delay_passed(id, subject, incident),
            Kind::Flapping | Kind::Condition(_) | Kind::LongPause | Kind::Fault(_) => {
                self.has_lasted(incident.began, delay)
            }
        }
    }

    /// Whether an outage has lasted for the sink's delay. If it soon will have, adds the target to
    /// [`Due::outages_due_soon`].
    fn has_outage_delay_passed(
        &mut self,
        id: &Arc<str>,
        subject: &Subject,
        outage: &Incident,
    ) -> bool {
        let delay = self.outage_delay(id, subject);
        if self.has_lasted(outage.began, delay) {
            return true;
        }

        // Note an outage that is almost due, so that the alerts of its dependents are held back.
        // Otherwise, a shop that failed just before its gateway would be reported first.
        let due_at = after(outage.began, delay);
        let is_due_soon = due_at <= after(self.wall, DEPENDENCY_WAIT);
        if is_due_soon && !subject.is_node {
            self.due.outages_due_soon.insert(Arc::clone(id));
        }
        false
    }

    /// How long an outage must last before the sink is alerted.
    ///
    /// The earlier downtime of a flapping target counts. With a delay of 5 minutes, a shop that
    /// keeps failing for 3 minutes at a time would otherwise never be reported as down.
    fn outage_delay(&mut self, id: &Arc<str>, subject: &Subject) -> Duration {
        let full_delay = self.sink.after;
        // A target that merely cannot be checked may be healthy, so it gets the full delay.
        if subject.is_unchecked {
            return full_delay;
        }

        match self.unsilenced_flapping(id, subject) {
            Some(flapping) => full_delay.saturating_sub(flapping.downtime),
            None => full_delay,
        }
    }

    /// The target's flapping, unless one of its last outages began during a silence or maintenance.
    fn unsilenced_flapping(&mut self, id: &Arc<str>, subject: &Subject) -> Option<Flapping> {
        let flapping = subject.flapping?;
        for began in subject.outages.starts().take(FLAPS) {
            if let Suppression::Silenced(_) =
                self.match_silences(id, subject, Query::past_outage(began))
            {
                return None;
            }
        }
        Some(flapping)
    }

    /// The record for another alert about an incident that has the delivery record `sent`; `None`
    /// if no alert is due. All recipients get one if:
    ///
    /// - The last delivery is not confirmed. That is a retry, even outside the sink's hours.
    /// - The incident has become more severe, and the sink's hours allow a new alert.
    /// - A reminder is due, and the sink is within its hours.
    ///
    /// Otherwise, if the last message has missed some recipients, only they get it.
    fn record_to_resend(
        &mut self,
        delivery: &Delivery,
        id: &Arc<str>,
        sent: &DeliveryRecord,
        incident: &Incident,
    ) -> Option<DeliveryRecord> {
        let is_worse = incident.level > sent.level;
        let is_due_for_all = !sent.is_delivered
            || (is_worse && self.do_hours_allow(delivery, id, sent))
            || self.is_reminder_due(sent, incident);
        if is_due_for_all {
            Some(record_for_new_message(sent, incident))
        } else if sent.is_partly_delivered() {
            Some(record_for_missed_recipients(sent))
        } else {
            None
        }
    }

    /// Whether a delivered alert is sent again, because the sink's interval for reminders has
    /// passed, or because its record was restored from a backup.
    fn is_reminder_due(&mut self, sent: &DeliveryRecord, incident: &Incident) -> bool {
        if self.due.is_outside_hours {
            return false;
        }

        // Resend a restored alert, because the sink may have received a recovery since the backup.
        if sent.is_restored && self.has_lasted(sent.sent_at, RESTORED_AFTER) {
            return true;
        }

        // Warnings about the expiry of a certificate or domain repeat on their own schedule.
        let is_expiry = incident.kind.asset().is_some();
        let is_sent_once = incident.kind == Kind::Fault(super::Fault::ReadsClosed);
        !is_expiry
            && !is_sent_once
            && self
                .sink
                .remind
                .is_some_and(|span| self.has_lasted(sent.sent_at, span))
    }

    /// Whether to withhold the warning about an expired certificate or domain, so that the sink
    /// does not get two alerts for one problem.
    ///
    /// For example, a shop's certificate expires at 10:00, and the shop goes down for that reason.
    /// The alert about the outage is then enough. The warning's incident stays open, because ending
    /// it would tell the sink that the certificate was renewed.
    fn withholds_expiry_warning(
        &mut self,
        delivery: &Delivery,
        id: &Arc<str>,
        subject: &Subject,
    ) -> bool {
        let Some(outage) = subject.incident(Kind::Outage) else {
            // Withhold the warning only until the target's state is known.
            let may_still_go_down = subject.state == State::Unknown;
            return may_still_go_down;
        };
        let is_caused_by_expiry = matches!(
            subject.typed_reason,
            AlertReason::Status(Reason::CertExpired | Reason::DomainExpired)
        );
        if !is_caused_by_expiry {
            return false;
        }

        let was_outage_sent = delivery
            .records(id)
            .iter()
            .any(|record| record.is_about(subject, outage));
        let is_outage_waiting_for_check = outage.level == PENDING;
        if was_outage_sent || is_outage_waiting_for_check {
            return true;
        }

        // Withhold the warning only if the sink will get the alert about the outage.
        self.is_for_sink(subject, outage)
            && self.suppression(id, subject, Kind::Outage) == Suppression::Clear
    }

    /// Whether the sink should have a warning that this target is flapping.
    ///
    /// Outages during silences, such as restarts during maintenance, do not cause a warning. A
    /// warning that has already been sent stays in effect.
    fn gets_flapping_warning(
        &mut self,
        delivery: &Delivery,
        id: &Arc<str>,
        subject: &Subject,
    ) -> bool {
        let Some(incident) = subject.incident(Kind::Flapping) else {
            return false;
        };

        let is_sent = delivery
            .records(id)
            .iter()
            .any(|record| record.is_about(subject, incident));
        let counts_as_flapping = is_sent || self.flaps_outside_silences(id, subject);
        counts_as_flapping && self.is_for_sink(subject, incident)
    }

    /// Whether the warning is not silenced, and at least [`FLAPS`] outages began outside silences.
    fn flaps_outside_silences(&mut self, id: &Arc<str>, subject: &Subject) -> bool {
        if self.suppression(id, subject, Kind::Flapping) != Suppression::Clear {
            return false;
        }

        let unsilenced = subject.downs.iter().filter(|at| {
            self.match_silences(id, subject, Query::past_outage(**at)) == Suppression::Clear
        });
        unsilenced.count() >= FLAPS
    }
}

/// The record of what the sink was sent about `incident`; `None` if the incident needs a new alert.
///
/// After a network partition, there may be a record from each side. A delivered record is
/// preferred, then the most severe, then the latest.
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

/// A start, and so a key, that none of the `records` of `incident` has used; `None` if it has no
/// record yet. This reads no clock, so that every node derives the same key.
fn unused_start(
    records: &[DeliveryRecord],
    subject: &Subject,
    incident: &Incident,
) -> Option<Wall> {
    let outgrown = records.iter().filter(|old| old.is_about(subject, incident));
    let latest_start = outgrown.map(|old| old.began).max()?;
    // A record that began before `incident.floor` belongs to an earlier outage. Flapping suspends
    // that rule, so that short outages share one record, and `latest_start` may then be below the
    // floor. The rule applies again once the outage is no longer short, so start above the floor.
    let must_begin_after = latest_start.max(incident.floor);
    Some(after(must_begin_after, Duration::from_millis(1)))
}

/// When a sink with this delay is first warned of an expiry. The true start of the warning is not stored, so
/// the delay counts from the first of the [`STEPS`]. It ends three days before the expiry, so that the warning
/// is in time even if the sink's hours exclude a weekend.
fn delayed_warning(expiry: Wall, delay: Duration) -> Wall {
    let [first, _, latest, _] =
        STEPS.map(|days| Wall(expiry.0.saturating_sub_unsigned(days * 86_400_000)));
    after(first, delay).min(latest)
}

/// The delivery record for a further alert about `incident` to all recipients. `sent` is the record
/// of the previous alert.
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
        // This is a new message, which has reached nobody yet.
        reached: Vec::new(),
        reached_is_for_recovery: false,
        // A record that was restored from a backup needs one resend, which this message provides.
        is_restored: false,
        ..*sent
    }
}

/// The record for completing a partly delivered message. It keeps `reached`, so that only the
/// remaining recipients get the message.
fn record_for_missed_recipients(sent: &DeliveryRecord) -> DeliveryRecord {
    DeliveryRecord {
        // Every delivery adds 1, even a partial one. Take that back, so that the message is counted
        // only once.
        delivery_count: sent.delivery_count.saturating_sub(1),
        ..sent.clone()
    }
}

/// Whether the sink subscribes to this kind of incident. A lost node and an unconfirmed outage both
/// have the state `unknown`.
const fn is_subscribed(sink: &Sink, subject: &Subject, incident: &Incident) -> bool {
    let wants = sink.subscriptions;
    match incident.kind {
        Kind::Outage if subject.is_node => wants.unknown,
        Kind::Outage if incident.level >= CERTAIN => wants.down,
        Kind::Outage if subject.is_unchecked => wants.unchecked,
        Kind::Outage => wants.unknown,
        Kind::Flapping
        | Kind::Certificate
        | Kind::Domain
        | Kind::Condition(_)
        | Kind::LongPause
        | Kind::Fault(_) => wants.warning,
    }
}
