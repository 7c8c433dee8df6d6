//! Derives the open alerts from the subjects and the delivery records. Records are replicated, so
//! any node can do that.

use std::sync::Arc;

use base::Wall;
use model::alerting::{CERTAIN, FLAPS_FOR, Kind, PENDING, Subject, after};

use super::{AlertId, AlertKind};
use crate::alerts::alert::DeliveryRecord;
use crate::alerts::context::Context;
use crate::alerts::records::Records;

/// An alert that has been sent, or may become due. It is *open* while its incident lasts, and an
/// operator can acknowledge it.
#[derive(Clone, Debug)]
pub struct OpenAlert {
    pub id: AlertId,
    pub subject: Arc<Subject>,
    /// When the incident began, or when the certificate or domain expires.
    pub began: Wall,
    /// The earliest start according to this node or a delivery record.
    pub(super) earliest_start: Wall,
    /// The key of its group at each sink that was notified.
    pub keys: Vec<u64>,
    /// The dependency or zone that suppresses this alert. The acknowledgement ends with that one's,
    /// so that a dependent which stays down is still notified. It applies only to the sinks that
    /// receive the cause's alert.
    pub cause: Option<AlertId>,
    pub is_acknowledged: bool,
}

impl OpenAlert {
    fn new(subject: &Arc<Subject>, kind: AlertKind, began: Wall) -> Self {
        Self {
            id: AlertId {
                kind,
                name: Arc::clone(&subject.name),
            },
            subject: Arc::clone(subject),
            began,
            earliest_start: began,
            keys: Vec::new(),
            cause: None,
            is_acknowledged: false,
        }
    }

    /// The open alert about a subject's incident of this kind, if there is one.
    #[must_use]
    pub fn of(subject: &Arc<Subject>, kind: Kind, wall: Wall) -> Option<Self> {
        match subject.incident(kind) {
            Some(incident) => {
                let alert_kind = AlertKind::of(subject, kind);
                Some(Self::new(subject, alert_kind, incident.began))
            }
            None if kind == Kind::Outage => Self::kept_open_by_flapping(subject, wall),
            None => None,
        }
    }

    /// The outage alert of a flapping target that is up at the moment. It stays open until the
    /// target has been stable for [`FLAPS_FOR`].
    fn kept_open_by_flapping(subject: &Arc<Subject>, wall: Wall) -> Option<Self> {
        let flapping = subject.flapping?;
        let is_stable = after(flapping.changed_at, FLAPS_FOR) <= wall;
        if is_stable {
            return None;
        }

        // An outage before this time does not count as part of the flapping.
        let earliest_start = flapping.floor;
        let latest_outage_start = subject.outages.starts().max().unwrap_or(earliest_start);
        let began = latest_outage_start.max(earliest_start);
        Some(Self::new(subject, AlertKind::Outage, began))
    }

    /// Whether any sink has, or may have, received this alert.
    pub(in crate::alerts) const fn is_notified(&self) -> bool {
        !self.keys.is_empty()
    }

    /// Notes that a sink was notified of this alert, with the key and the start time in `record`.
    ///
    /// Nodes can disagree on when an incident began, and an acknowledgement must work on all of
    /// them. The alert therefore keeps both the earliest and the latest start.
    fn add_record(&mut self, record: &DeliveryRecord) {
        self.keys.push(record.group);

        // Existing acknowledgements are compared with the earliest start.
        self.earliest_start = self.earliest_start.min(record.began);

        // A new acknowledgement names `began`. If that were before the sender's start, the sender
        // would take the acknowledgement to be about an earlier incident.
        let can_nodes_disagree = matches!(
            self.id.kind,
            AlertKind::Gap | AlertKind::Node | AlertKind::Zone
        );
        if can_nodes_disagree {
            self.began = self.began.max(record.began);
        }
    }

    /// Whether `record` is about this alert, and not about an earlier incident or another kind.
    fn matches_record(&self, record: &DeliveryRecord) -> bool {
        let kind = self.id.kind.incident();
        if let Some(incident) = self.subject.incident(kind) {
            return record.is_about(&self.subject, incident);
        }

        // There is no incident while a flapping target is up. The record of any outage since the
        // flapping began then counts.
        let predates_flapping = self
            .subject
            .flapping
            .is_some_and(|flapping| record.began < flapping.floor);
        record.kind == kind && !predates_flapping
    }
}

/// The sources of the open alerts at one moment.
pub(in crate::alerts) struct Listing<'a> {
    pub(in crate::alerts) cx: &'a Context,
    pub(in crate::alerts) wall: Wall,
    /// The records of the configured sinks.
    pub(in crate::alerts) configured: Vec<&'a Records>,
    /// The records of the sinks to which another node sends.
    pub(in crate::alerts) served_by_peers: Vec<&'a Records>,
}

impl Listing<'_> {
    /// The alert with exactly this kind and name, if it is open.
    pub(in crate::alerts) fn find(&self, id: &AlertId) -> Option<OpenAlert> {
        self.alert_of(&id.subject(), id.kind.incident())
            .filter(|alert| alert.id == *id)
    }

    /// The open alert of one `kind` about the subject `id`, with the keys under which the sinks know it.
    pub(in crate::alerts) fn alert_of(&self, id: &str, kind: Kind) -> Option<OpenAlert> {
        let subject = self.cx.subjects.get(id)?;
        let mut alert = OpenAlert::of(subject, kind, self.wall)
            .or_else(|| self.alert_sent_by_peer(id, subject, kind))?;
        for record in self.configured.iter().flat_map(|records| records.of(id)) {
            if alert.matches_record(record) {
                alert.add_record(record);
            }
        }

        // A node that is only suspected to be lost has no open alert, unless a sink was notified.
        let is_pending = subject.incident(kind).is_some_and(|it| it.level == PENDING);
        let is_undecided_node = subject.is_node && is_pending;
        (!is_undecided_node || alert.is_notified()).then_some(alert)
    }

    /// The alert that a peer has sent about a lost node or a gap, although this node sees no such
    /// incident. Each node detects those by itself, so nodes can disagree. An operator must still be
    /// able to acknowledge the alert on any node.
    fn alert_sent_by_peer(
        &self,
        id: &str,
        subject: &Arc<Subject>,
        kind: Kind,
    ) -> Option<OpenAlert> {
        // Gaps and lost nodes are both recorded as `Kind::Outage`.
        if kind != Kind::Outage || subject.is_gone {
            return None;
        }

        let mut records = self.served_by_peers.iter().flat_map(|it| it.of(id));
        let record = records.find(|record| record.kind == kind)?;
        if subject.is_node {
            let alert_kind = AlertKind::of(subject, kind);
            return Some(OpenAlert::new(subject, alert_kind, record.began));
        }

        // The record may instead be left over from an outage that has ended. Unlike an outage, a
        // gap is never confirmed and does not change the target's state.
        let is_gap = record.level < CERTAIN && subject.since <= record.began;
        is_gap.then(|| OpenAlert::new(subject, AlertKind::Gap, record.began))
    }
}
