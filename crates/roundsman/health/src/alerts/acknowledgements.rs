//! Decides which open alerts are acknowledged.
//!
//! An acknowledgement must never suppress the next incident of the same subject. That of a target's
//! outage follows the status, whose floor separates one outage from the next. Gaps, lost nodes and
//! most warnings have no useful floor, and their start differs between nodes and after a restart.
//! Two rules apply to those:
//!
//! - The incident, or one of its delivery records, must have begun before it was acknowledged.
//! - A failing sink keeps its record into the next incident, so the sink's sender ends the
//!   acknowledgement as soon as a recovery is due.

mod open;
mod stored;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Time, Wall};
use model::alerting::{Kind, Silence};

use super::silences::Acknowledged;
pub(super) use open::Listing;
pub use open::OpenAlert;
pub use stored::{AlertId, AlertKind, Scope};

/// The unexpired acknowledgements at one moment.
///
/// An operator *acknowledges* an alert to stop further notifications about that incident. An
/// *inherited* acknowledgement is written for a dependent target when the operator acknowledges its
/// *cause*, which is the dependency or zone whose outage suppresses the dependent's alert.
pub(super) struct Acknowledgements<'a> {
    listing: &'a Listing<'a>,
    /// By the name of the target, node or zone.
    by_name: BTreeMap<Arc<str>, Vec<(Scope, &'a Arc<Silence>)>>,
}

/// The acknowledgements that are not matched like a silence, sorted by their effect.
#[derive(Default)]
pub(super) struct Review {
    /// Those that apply to an open alert, by its subject and kind.
    pub(super) acknowledged: BTreeMap<(Arc<str>, Kind), Vec<Acknowledged>>,
    /// The ids of those that apply to no open alert.
    pub(super) lapsed: BTreeSet<Arc<str>>,
    /// Those whose incident is over, changed to expire now.
    pub(super) ended: Vec<Silence>,
}

impl<'a> Acknowledgements<'a> {
    /// The expiry is tested on the monotonic clock too, so that a wall clock that is behind cannot
    /// prolong an acknowledgement.
    pub(super) fn new(listing: &'a Listing<'a>, now: Time) -> Self {
        let silences = &listing.cx.silences;
        let mut by_name: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for silence in silences.quiet().silences.values() {
            if listing.wall < silence.until
                && let Some(scope) = Scope::of(silence)
                && silences.elapses_at(silence).is_none_or(|at| now < at)
            {
                let name = Arc::clone(&scope.alert.name);
                by_name.entry(name).or_default().push((scope, silence));
            }
        }
        Self { listing, by_name }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_name.is_empty()
    }

    /// `must_end` returns whether this node must end the acknowledgement of a subject's incident.
    pub(super) fn review(&self, must_end: impl Fn(&str, Kind) -> bool) -> Review {
        let wall = self.listing.wall;
        let mut review = Review::default();
        let all = self.by_name.values().flatten();
        for (scope, silence) in all.filter(|(scope, _)| !scope.follows_status()) {
            let id = scope.alert.subject();
            let kind = scope.alert.kind.incident();
            let alert = self.listing.find(&scope.alert);

            if must_end(&id, kind) {
                review.ended.push(Silence {
                    until: wall,
                    updated: wall.max(silence.updated),
                    ..Silence::clone(silence)
                });
            } else if alert.is_some_and(|alert| self.applies(scope, silence, &alert)) {
                let of_incident = review.acknowledged.entry((id, kind)).or_default();
                of_incident.push(Acknowledged {
                    silence: Arc::clone(silence),
                    cause: scope.cause.as_ref().map(AlertId::subject),
                });
            } else {
                review.lapsed.insert(Arc::clone(&silence.id));
            }
        }
        review
    }

    fn named(&self, name: &str) -> impl Iterator<Item = &(Scope, &'a Arc<Silence>)> {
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
            let patterns = self.listing.cx.silences.patterns();
            return silence.suppresses(&alert.subject, incident_kind, self.listing.wall, patterns);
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
        let Some(alert) = self.listing.find(cause) else {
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
