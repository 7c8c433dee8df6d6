//! Decides which open alerts are acknowledged.
//!
//! An operator *acknowledges* an alert to stop further notifications about that incident. The
//! acknowledgement is stored as a [`Silence`], whose [`Scope`] names the alert. It must never
//! suppress the next incident of the same target, node or zone (the *subject*). It comes in three
//! forms:
//!
//! - That of a target's outage *follows the status*. The status separates one outage from the next
//!   by a time, the *floor*: whatever began before the floor belongs to an earlier outage.
//! - That of any other incident: a lost node or zone, a warning, or a *gap*, which is a time in
//!   which no node can check a target.
//! - An *inherited* one is written for a dependent target when the operator acknowledges its
//!   *cause*, which is the dependency or zone whose outage suppresses the dependent's alert.
//!
//! Gaps, lost nodes and most warnings have no useful floor, and their start differs between nodes
//! and after a restart. Two rules keep an acknowledgement from suppressing the next such incident:
//!
//! - The incident, or one of its *delivery records*, must have begun before it was acknowledged.
//!   Such a record says what a sink was sent, and is deleted once the recovery is delivered.
//! - A failing sink keeps its record into the next incident, so the sink's *sender* (the node that
//!   sends to it) ends the acknowledgement as soon as a recovery is due.
//!
//! A *group* is the set of alerts that a sink knows under one key. An *evaluation* is one search
//! for the alerts that are due.

mod stored;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Time, Wall};

use super::delivery::{Alert, Delivery};
use super::silences::Acknowledged;
use super::{Act, Alerts, DeliveryRecord, Key, Kind, OpenAlert, Silence, Sink};
pub use stored::{AlertId, AlertKind, Scope};

/// The unexpired acknowledgements at one moment.
pub(super) struct Acknowledgements<'a> {
    alerts: &'a Alerts,
    /// By the name of the target, node or zone. Each is stored as a silence.
    by_name: BTreeMap<Arc<str>, Vec<(Scope, &'a Silence)>>,
    wall: Wall,
}

impl<'a> Acknowledgements<'a> {
    /// Collects the acknowledgements that have not expired. The expiry is tested on the monotonic
    /// clock too, so that a wall clock that is behind cannot prolong one.
    pub(super) fn new(alerts: &'a Alerts, now: Time, wall: Wall) -> Self {
        let mut by_name: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for silence in alerts.quiet.silences.values() {
            if wall < silence.until
                && let Some(scope) = Scope::of(silence)
                && alerts.elapses_at(silence).is_none_or(|at| now < at)
            {
                by_name
                    .entry(Arc::clone(&scope.alert.name))
                    .or_default()
                    .push((scope, &**silence));
            }
        }
        Self {
            alerts,
            by_name,
            wall,
        }
    }

    fn named(&self, name: &str) -> impl Iterator<Item = &(Scope, &'a Silence)> {
        self.by_name.get(name).into_iter().flatten()
    }

    /// Whether any of the acknowledgements suppresses `alert`.
    pub(super) fn suppress(&self, alert: &OpenAlert) -> bool {
        // An inherited acknowledgement does not cover a dependent that was notified. That alert has
        // gone to a sink at which the cause does not suppress it, perhaps that of another team.
        self.named(&alert.id.name)
            .filter(|(scope, _)| !scope.is_inherited() || !alert.is_notified())
            .any(|(scope, silence)| self.applies(scope, silence, alert))
    }

    /// Whether the acknowledgement `silence`, whose scope is `scope`, suppresses `alert`.
    fn applies(&self, scope: &Scope, silence: &Silence, alert: &OpenAlert) -> bool {
        // The acknowledgement of a target's own outage is matched like an ordinary silence.
        if scope.follows_status() {
            let incident_kind = alert.id.kind.incident();
            let patterns = self.alerts.quiet.patterns;
            return silence.suppresses(&alert.subject, incident_kind, self.wall, patterns);
        }

        if scope.alert != alert.id {
            return false;
        }

        // A target may inherit the acknowledgement of a dependency or zone, its cause. That applies
        // only while the cause is acknowledged, so that a target that stays down gets an alert.
        if let Some(cause) = &scope.cause
            && !self.is_cause_acknowledged(cause)
        {
            return false;
        }
        is_same_incident(scope, silence.from, alert)
    }

    /// Whether the dependency or zone `cause` still has its outage, and an acknowledgement of it
    /// that is not inherited.
    fn is_cause_acknowledged(&self, cause: &AlertId) -> bool {
        let Some(alert) = self.alerts.open_alert(cause, self.wall) else {
            return false;
        };
        let mut own = self
            .named(&cause.name)
            .filter(|(scope, _)| !scope.is_inherited());
        alert.subject.incident(Kind::Outage).is_some()
            && own.any(|(scope, silence)| self.applies(scope, silence, &alert))
    }
}

/// Whether `alert` is about the incident that an operator acknowledged at `acknowledged_at`.
///
/// For example, acknowledging a shop's outage of 10:00 does not cover its next one at 11:00.
fn is_same_incident(scope: &Scope, acknowledged_at: Wall, alert: &OpenAlert) -> bool {
    // For a certificate or a domain, `began` holds the expiry, which a renewal changes.
    if alert.id.kind.is_expiry_warning() {
        return scope.began == alert.began;
    }

    // The floor is the time that separates the current incident from earlier ones.
    let subject = &alert.subject;
    let was_for_earlier_incident = subject
        .incident(alert.id.kind.incident())
        .is_some_and(|current| scope.began < subject.floor(current));
    if was_for_earlier_incident {
        return false;
    }

    // The floor is enough to tell a target's outages apart.
    if alert.id.kind == AlertKind::Outage {
        return true;
    }

    // Any other incident must have begun by the time of the acknowledgement. If clocks differ,
    // `scope.began` may be after `acknowledged_at`, so allow the later of the two.
    let latest_allowed_start = scope.began.max(acknowledged_at);
    alert.earliest_start <= latest_allowed_start
}

/// The acknowledgements, sorted by their effect.
#[derive(Default)]
struct Review {
    /// Those that apply to an open alert, by its subject and kind.
    acknowledged: BTreeMap<(Arc<str>, Kind), Vec<Acknowledged>>,
    /// The ids of those that apply to no open alert. The API reports that they have no effect.
    lapsed: BTreeSet<Arc<str>>,
    /// Those whose incident is over, changed to expire now.
    ended: Vec<Silence>,
}

impl Alerts {
    /// Updates which acknowledgements suppress an alert, and ends those whose incident is over.
    /// Call this before each evaluation.
    pub(super) fn review_acknowledgements(&mut self, now: Time, wall: Wall) {
        let review = self.classify_acknowledgements(now, wall);

        self.silences.acknowledged = review.acknowledged;
        // Replace the set only if it has changed, because a new `Arc` publishes a new status.
        if *self.lapsed != review.lapsed {
            self.lapsed = Arc::new(review.lapsed);
        }

        // Update this node's copy directly, so that the evaluation need not wait for the store.
        for silence in review.ended {
            let key = Key::Silence(Arc::clone(&silence.id));
            self.apply_stored(now, wall, key.clone(), &[silence.encode()]);
            self.write(key, Some(silence.encode()));
        }
    }

    /// Sorts the unexpired acknowledgements into three classes: those to end because their incident
    /// is over, those that suppress an alert, and those without effect (lapsed).
    fn classify_acknowledgements(&self, now: Time, wall: Wall) -> Review {
        let acknowledgements = Acknowledgements::new(self, now, wall);
        let mut review = Review::default();
        for (scope, silence) in acknowledgements.by_name.values().flatten() {
            // The acknowledgement of a target's own outage is matched like an ordinary silence.
            if scope.follows_status() {
                continue;
            }

            let subject_id = scope.alert.subject();
            let kind = scope.alert.kind.incident();
            let alert = self.open_alert(&scope.alert, wall);
            if self.must_end_acknowledgement(&subject_id, kind, now) {
                review.ended.push(Silence {
                    until: wall,
                    updated: wall.max(silence.updated),
                    ..Silence::clone(silence)
                });
            } else if alert.is_some_and(|alert| acknowledgements.applies(scope, silence, &alert)) {
                let of_incident = review.acknowledged.entry((subject_id, kind)).or_default();
                of_incident.push(Acknowledged {
                    title: Arc::clone(silence.title()),
                    cause: scope.cause.as_ref().map(AlertId::subject),
                });
            } else {
                review.lapsed.insert(Arc::clone(&silence.id));
            }
        }

        review
    }

    /// The acknowledgements that have yet to be forwarded to a sink that supports them, such as a
    /// pager.
    ///
    /// The sink acknowledges a whole group of alerts at once. A group is therefore skipped until
    /// operators have acknowledged all of its members.
    pub(super) fn due_acknowledgements(
        &self,
        sink: &Sink,
        delivery: &Delivery,
        now: Time,
        wall: Wall,
    ) -> Vec<Alert> {
        let mut alerts = Vec::new();
        if !sink.takes_acknowledgements || delivery.members_by_group.is_empty() {
            return alerts;
        }

        let acknowledgements = Acknowledgements::new(self, now, wall);
        if acknowledgements.by_name.is_empty() {
            return alerts;
        }

        let may_acknowledge_at_sink = |(id, record): (&Arc<str>, &DeliveryRecord)| {
            let alert = self.alert_of(id, record.kind, wall);
            alert.is_some_and(|it| acknowledgements.suppress(&it))
        };
        for &group in delivery.members_by_group.keys() {
            if !delivery.member_records(group).all(may_acknowledge_at_sink) {
                continue;
            }

            let has_sink_been_told = |record: &DeliveryRecord| record.is_acknowledged;
            let unsent = delivery
                .member_records(group)
                .filter(|(_, record)| !has_sink_been_told(record));
            alerts.extend(unsent.map(|(id, record)| Alert {
                id: Arc::clone(id),
                act: Act::Acknowledges,
                record: record.clone(),
                is_first: false,
            }));
        }
        alerts
    }

    /// Whether this node must end an acknowledgement, so that it cannot suppress the next incident
    /// of this `kind` of the target or node `id`.
    ///
    /// That is so if the incident is over, but a sink still has its delivery record. The node that
    /// sends the sink's recovery ends the acknowledgement. If the sink was removed from the config,
    /// any node does.
    fn must_end_acknowledgement(&self, id: &str, kind: Kind, now: Time) -> bool {
        // A missing incident is over only if this node knows the subject and is up to date.
        let is_over = self
            .subjects
            .get(id)
            .is_some_and(|subject| subject.incident(kind).is_none());
        if !is_over || !self.knows_all_incidents(now) {
            return false;
        }

        let has_record = |delivery: &&Delivery| {
            delivery
                .records(id)
                .iter()
                .any(|record| record.kind == kind)
        };
        self.deliveries
            .values()
            .filter(has_record)
            .any(|delivery| !delivery.is_configured() || self.is_recovery_due_here(delivery, id))
    }

    /// Whether this node is the sink's sender, and may send the recovery of `id` now. It must wait
    /// if a peer's record has arrived before its incident, which then only seems to be over.
    fn is_recovery_due_here(&self, delivery: &Delivery, id: &str) -> bool {
        let awaits_incident = delivery.awaited_incidents.contains_key(id);
        self.is_sender(delivery) && !awaits_incident
    }
}
