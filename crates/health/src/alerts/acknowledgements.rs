//! Decides which open alerts are acknowledged.
//!
//! A target's status separates one outage from the next. Nothing does that for gaps, lost nodes and most
//! warnings, and their start differs between nodes and after a restart. Two rules keep an acknowledgement from
//! suppressing the next such incident:
//!
//! - The incident, or one of its delivery records, must have begun before it was acknowledged.
//! - A failing sink keeps its record into the next incident, so a sender ends the acknowledgement as soon as a
//!   recovery is due.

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
    /// Collects the acknowledgements that have expired on neither the wall clock nor the monotonic
    /// clock.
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
        // A notified dependent has reached a sink that its dependency's acknowledgement does not suppress.
        self.named(&alert.id.name)
            .filter(|(scope, _)| scope.cause.is_none() || alert.keys.is_empty())
            .any(|(scope, silence)| self.applies(scope, silence, alert))
    }

    /// Whether the acknowledgement `silence`, whose scope is `scope`, suppresses `alert`.
    fn applies(&self, scope: &Scope, silence: &Silence, alert: &OpenAlert) -> bool {
        let subject = &alert.subject;
        let kind = alert.id.kind.incident();
        // A target's status tells whether this is still the acknowledged outage.
        if scope.follows_status() {
            return silence.suppresses(subject, kind, self.wall, self.alerts.quiet.patterns);
        }
        if scope.alert != alert.id {
            return false;
        }

        // The acknowledgement of a dependent ends with that of its dependency.
        if let Some(cause) = &scope.cause
            && !self.is_cause_acknowledged(cause)
        {
            return false;
        }
        // For a certificate or a domain, `began` is the expiry, which a renewal changes.
        if kind.asset().is_some() {
            return scope.began == alert.began;
        }

        // The acknowledgement must not suppress the next incident; see the module documentation. For an
        // outage, `Subject::floor` suffices to tell the two apart. Any other incident must also have begun
        // before it was acknowledged.
        let is_current = subject
            .incident(kind)
            .is_none_or(|incident| scope.began >= subject.floor(incident));
        let had_begun = alert.earliest_start <= scope.began.max(silence.from);
        is_current && (had_begun || alert.id.kind == AlertKind::Outage)
    }

    /// Whether a dependency is still out, and has an acknowledgement of its own.
    fn is_cause_acknowledged(&self, cause: &AlertId) -> bool {
        let Some(alert) = self.alerts.open_alert(cause, self.wall) else {
            return false;
        };
        let mut own = self
            .named(&cause.name)
            .filter(|(scope, _)| scope.cause.is_none());
        alert.subject.incident(Kind::Outage).is_some()
            && own.any(|(scope, silence)| self.applies(scope, silence, &alert))
    }
}

impl Alerts {
    /// Sorts the acknowledgements into those that apply, those that no longer do (*lapsed*), and
    /// those to end because their incident is over. Call this before each evaluation.
    ///
    /// Skips the acknowledgements of plain outages, which `silences.rs` matches like any silence;
    /// see [`Scope::follows_status`].
    pub(super) fn review_acknowledgements(&mut self, now: Time, wall: Wall) {
        let acknowledgements = Acknowledgements::new(self, now, wall);
        let mut acknowledged: BTreeMap<_, Vec<_>> = BTreeMap::new();
        let mut lapsed = BTreeSet::new();
        let mut ended = Vec::new();

        for (scope, silence) in acknowledgements.by_name.values().flatten() {
            if scope.follows_status() {
                continue;
            }

            let id = scope.alert.subject();
            let kind = scope.alert.kind.incident();
            let alert = self.open_alert(&scope.alert, wall);
            if self.is_recovery_due(&id, kind, now) {
                ended.push(Silence {
                    until: wall,
                    updated: wall.max(silence.updated),
                    ..Silence::clone(silence)
                });
            } else if alert.is_some_and(|alert| acknowledgements.applies(scope, silence, &alert)) {
                let applied = Acknowledged {
                    title: Arc::clone(silence.title()),
                    cause: scope.cause.as_ref().map(AlertId::subject),
                };
                acknowledged.entry((id, kind)).or_default().push(applied);
            } else {
                lapsed.insert(Arc::clone(&silence.id));
            }
        }

        self.silences.acknowledged = acknowledged;
        if *self.lapsed != lapsed {
            self.lapsed = Arc::new(lapsed);
        }

        // Apply each end here at once, so that the coming evaluation need not wait for the store.
        for silence in ended {
            let key = Key::Silence(Arc::clone(&silence.id));
            self.apply_stored(now, wall, key.clone(), &[silence.encode()]);
            self.write(key, Some(silence.encode()));
        }
    }

    /// The alerts that acknowledge a group at its sink, because all of its open alerts are acknowledged here.
    pub(super) fn due_acknowledgements(
        &self,
        sink: &Sink,
        delivery: &Delivery,
        now: Time,
        wall: Wall,
    ) -> Vec<Alert> {
        let mut alerts = Vec::new();
        if !sink.takes_acknowledgements || delivery.members.is_empty() {
            return alerts;
        }

        let acknowledgements = Acknowledgements::new(self, now, wall);
        if acknowledgements.by_name.is_empty() {
            return alerts;
        }

        let is_acknowledged = |(id, record): (&Arc<str>, &DeliveryRecord)| {
            let Some(alert) = self.alert_of(id, record.kind, wall) else {
                return false;
            };
            // An older release would send the outage after such a gap under the same key, which must
            // therefore stay unacknowledged. Only a marked gap gets the spare record that prevents this.
            let is_unmarked_gap = alert.id.kind == AlertKind::Gap && !record.is_gap;
            !is_unmarked_gap && acknowledgements.suppress(&alert)
        };
        for &group in delivery.members.keys() {
            if !delivery.members(group).all(is_acknowledged) {
                continue;
            }

            let unsent = delivery
                .members(group)
                .filter(|(_, record)| !record.is_acknowledged);
            alerts.extend(unsent.map(|(id, record)| Alert {
                id: Arc::clone(id),
                act: Act::Acknowledges,
                record: record.clone(),
                is_first: false,
            }));
        }
        alerts
    }

    /// Whether the incident of this kind is over, and this node is responsible for ending its alert
    /// at some sink. For a removed sink, every node is.
    fn is_recovery_due(&self, id: &str, kind: Kind, now: Time) -> bool {
        let is_over = self
            .subjects
            .get(id)
            .is_some_and(|subject| subject.incident(kind).is_none());
        // An incident only seems to be over while this node does not know all of them.
        let knows_all_incidents = self.is_complete && now >= self.catch_up_until;
        if !is_over || !knows_all_incidents {
            return false;
        }

        self.deliveries.values().any(|delivery| {
            let has_record = delivery
                .records(id)
                .iter()
                .any(|record| record.kind == kind);
            let is_removed = !delivery.is_configured();
            let sends_recovery =
                || self.is_sender(delivery) && !delivery.awaited_incidents.contains_key(id);
            has_record && (is_removed || sends_recovery())
        })
    }
}
