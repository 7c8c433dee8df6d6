//! The rules that decide whether an incident is due at a sink, waits, or is muted.
//!
//! [`decide`] has one clause for each row of "When an alert is due" in `docs/reference/alerting.md`,
//! in that order.

use std::sync::Arc;

use base::{Duration, Wall};
use model::alerting::{
    AlertReason, CERTAIN, FLAPS, Fault, Incident, Kind, PENDING, STEPS, Silence, Sink, Subject,
    after,
};
use model::{Reason, State};

use crate::alerts::alert::DeliveryRecord;
use crate::alerts::silences::Suppression;
use crate::timing::{CLOCK_AHEAD, RESTORED_AFTER};

/// What follows from an incident for one sink.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    Due(Occasion),
    Wait(Wait),
    Muted(Mute),
    /// The sink has the alert, and gets nothing more until the incident changes.
    Sent,
}

/// Why an alert is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Occasion {
    /// The sink needs a new key for the incident.
    First,
    /// The last delivery is not confirmed.
    Retry,
    /// The incident has become more severe.
    Worse,
    /// The sink's `remind` has passed, or the record of the delivery has come from a backup.
    Reminder,
    /// The last message has missed some recipients, and only they get it.
    MissedRecipients,
}

/// What an alert waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wait {
    /// A check that confirms the incident.
    Check,
    /// The sink's hours.
    Hours,
    /// The time of the next reminder.
    Reminder(Wall),
    /// The end of the sink's `after`.
    After(Wall),
    /// The matching of the silences, which did not fit into this turn.
    Silences,
}

impl Wait {
    /// When the decision must be made again, even if none of its facts changes.
    pub(super) const fn until(self) -> Option<Wall> {
        match self {
            Self::Reminder(at) | Self::After(at) => Some(at),
            Self::Check | Self::Hours | Self::Silences => None,
        }
    }
}

/// Why a sink gets no alert.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Mute {
    /// The target does not name the sink, and the sink's `match` does not select it.
    NotRouted,
    /// The sink's `states` leave out this kind of incident.
    NotSubscribed,
    /// The target flaps only because of outages during silences or maintenance.
    PlannedOutages,
    /// A certificate or domain has expired, and the sink is notified of the resulting outage instead.
    Outage,
    /// The sink is notified of the dependency or zone with this id instead.
    Dependency(Arc<str>),
    /// An acknowledgement, a silence or a maintenance window.
    Silence(Arc<Silence>),
}

/// All that the decision depends on.
pub(super) struct Facts<'a> {
    pub(super) sink: &'a Sink,
    pub(super) subject: &'a Subject,
    pub(super) incident: &'a Incident,
    pub(super) wall: Wall,
    /// The sink's records of the subject.
    pub(super) records: &'a [DeliveryRecord],
    /// The best of them for this incident; `None` if the incident needs a new key.
    pub(super) sent: Option<&'a DeliveryRecord>,
    pub(super) is_routed: bool,
    pub(super) is_outside_hours: bool,
    /// The alert was due inside the sink's hours, but could not be delivered.
    pub(super) has_failed_inside_hours: bool,
    pub(super) flaps: Flaps,
    /// For an expiry warning: the sink receives the subject's outage, and nothing suppresses that.
    pub(super) gets_outage: bool,
    /// The failing dependency or zone of which the sink is notified.
    pub(super) cause: Option<&'a Arc<str>>,
    pub(super) suppression: Suppression,
}

/// The recent outages of a flapping target that were not planned.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Flaps {
    pub(super) count: usize,
    /// The downtime since the flapping began; zero if one of the last outages was planned.
    pub(super) downtime: Duration,
}

pub(super) fn decide(facts: &Facts<'_>) -> Decision {
    if !facts.is_routed {
        return Decision::Muted(Mute::NotRouted);
    }
    // The final level of such an incident is unknown, so it is too early for the other rules.
    if facts.incident.level == PENDING {
        return Decision::Wait(Wait::Check);
    }
    if !is_subscribed(facts.sink, facts.subject, facts.incident) {
        return Decision::Muted(Mute::NotSubscribed);
    }

    let occasion = match facts.sent.map(|sent| further_message(facts, sent)) {
        None => Occasion::First,
        Some(Decision::Due(occasion)) => occasion,
        Some(not_due) => return not_due,
    };
    if occasion == Occasion::First && !facts.do_hours_allow_alert() {
        return Decision::Wait(Wait::Hours);
    }
    if occasion == Occasion::First
        && let Some(at) = end_of_delay(facts)
    {
        return Decision::Wait(Wait::After(at));
    }

    if flaps_only_as_planned(facts) {
        return Decision::Muted(Mute::PlannedOutages);
    }
    if is_expiry_told_by_outage(facts) {
        return Decision::Muted(Mute::Outage);
    }
    if let Some(cause) = facts.cause {
        return Decision::Muted(Mute::Dependency(Arc::clone(cause)));
    }
    match &facts.suppression {
        Suppression::Silenced(silence) => Decision::Muted(Mute::Silence(Arc::clone(silence))),
        Suppression::Unknown => Decision::Wait(Wait::Silences),
        Suppression::Clear => Decision::Due(occasion),
    }
}

impl Facts<'_> {
    /// Outside its hours, a sink gets only retries.
    const fn do_hours_allow_alert(&self) -> bool {
        !self.is_outside_hours || self.has_failed_inside_hours
    }

    fn has_record_about(&self, incident: &Incident) -> bool {
        let mut records = self.records.iter();
        records.any(|record| record.is_about(self.subject, incident))
    }
}

/// A lost node and an unconfirmed outage both have the state `unknown`.
pub(super) const fn is_subscribed(sink: &Sink, subject: &Subject, incident: &Incident) -> bool {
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

/// Whether an incident that has the record `sent` needs another message.
fn further_message(facts: &Facts<'_>, sent: &DeliveryRecord) -> Decision {
    if !sent.is_delivered {
        return Decision::Due(Occasion::Retry);
    }
    let is_worse = facts.incident.level > sent.level;
    if is_worse && facts.do_hours_allow_alert() {
        return Decision::Due(Occasion::Worse);
    }

    let reminder_at = next_reminder(facts, sent);
    if reminder_at.is_some_and(|at| at <= facts.wall) && !facts.is_outside_hours {
        return Decision::Due(Occasion::Reminder);
    }
    if sent.is_partly_delivered() {
        return Decision::Due(Occasion::MissedRecipients);
    }

    match reminder_at {
        Some(at) if !facts.is_outside_hours => Decision::Wait(Wait::Reminder(at)),
        Some(_) => Decision::Wait(Wait::Hours),
        None if is_worse => Decision::Wait(Wait::Hours),
        None => Decision::Sent,
    }
}

/// When a delivered alert is sent again; `None` if it is not.
fn next_reminder(facts: &Facts<'_>, sent: &DeliveryRecord) -> Option<Wall> {
    let kind = facts.incident.kind;
    // Expiry warnings repeat on their own schedule.
    let has_reminders = kind.asset().is_none() && kind != Kind::Fault(Fault::ReadsClosed);
    let regular = facts.sink.remind.filter(|_| has_reminders);
    // The sink may have received a recovery since the backup was made.
    let after_restore = sent.is_restored.then_some(RESTORED_AFTER);

    let span = regular.into_iter().chain(after_restore).min()?;
    Some(end_of(sent.sent_at, span, facts.wall))
}

/// When the sink's `after` ends; `None` if it has ended.
fn end_of_delay(facts: &Facts<'_>) -> Option<Wall> {
    let delay = facts.sink.after;
    let began = facts.incident.began;
    let end = match facts.incident.kind {
        Kind::Certificate | Kind::Domain if !delay.is_zero() => delayed_warning(began, delay),
        // The earlier downtime of a flapping target counts. With a delay of 5 minutes, a shop that
        // keeps failing for 3 minutes at a time would otherwise never be reported. A target that
        // merely cannot be checked may be healthy, so it gets the full delay.
        Kind::Outage if !facts.subject.is_unchecked => {
            let remaining = delay.saturating_sub(facts.flaps.downtime);
            end_of(began, remaining, facts.wall)
        }
        _ => end_of(began, delay, facts.wall),
    };
    (end > facts.wall).then_some(end)
}

/// When `span` has passed since `start`. A start far in the future comes from a wrong clock, and must
/// not delay an alert.
pub(super) fn end_of(start: Wall, span: Duration, wall: Wall) -> Wall {
    if span.is_zero() || start > after(wall, CLOCK_AHEAD) {
        wall
    } else {
        after(start, span)
    }
}

/// When a sink with this delay is first warned of an expiry. The true start of the warning is not stored, so
/// the delay counts from the first of the [`STEPS`]. It ends three days before the expiry, so that the warning
/// is in time even if the sink's hours exclude a weekend.
fn delayed_warning(expiry: Wall, delay: Duration) -> Wall {
    let [first, _, latest, _] =
        STEPS.map(|days| Wall(expiry.0.saturating_sub_unsigned(days * 86_400_000)));
    after(first, delay).min(latest)
}

/// Restarts during maintenance cause no warning of flapping, but one that was sent stays in effect.
fn flaps_only_as_planned(facts: &Facts<'_>) -> bool {
    facts.incident.kind == Kind::Flapping
        && facts.flaps.count < FLAPS
        && !facts.has_record_about(facts.incident)
}

/// Whether the warning about an expired certificate or domain would be a second alert for one problem.
/// Its incident stays open, because ending it would tell the sink of a renewal.
fn is_expiry_told_by_outage(facts: &Facts<'_>) -> bool {
    // For these kinds, `began` is the time of the expiry.
    let has_expired = facts.incident.kind.asset().is_some() && facts.incident.began <= facts.wall;
    if !has_expired {
        return false;
    }

    let Some(outage) = facts.subject.incident(Kind::Outage) else {
        // The target may still go down.
        return facts.subject.state == State::Unknown;
    };
    let is_caused_by_expiry = matches!(
        facts.subject.typed_reason,
        AlertReason::Status(Reason::CertExpired | Reason::DomainExpired)
    );
    is_caused_by_expiry
        && (facts.has_record_about(outage) || outage.level == PENDING || facts.gets_outage)
}
