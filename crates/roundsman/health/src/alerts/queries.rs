//! Answers the rest of the node's questions about the tracked incidents and the sinks. Changes
//! nothing.
//!
//! `subjects` has the current state of each target, node or zone that has an incident or a delivery
//! record. `deliveries` has the state of each sink. A *delivery record* says that the sink has
//! received, or may have received, an alert whose recovery it has not received yet. A *gap* is a
//! time in which no node can check a target, and counts as an outage here.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;

use base::Wall;

use super::{Alerts, Kind, Quiet};

impl Alerts {
    pub(crate) fn has_sinks(&self) -> bool {
        self.deliveries
            .values()
            .any(|delivery| delivery.sink.is_some())
    }

    pub(crate) const fn quiet(&self) -> &Arc<Quiet> {
        &self.quiet
    }

    /// Whether any message is in flight.
    pub(crate) fn is_sending(&self) -> bool {
        self.deliveries
            .values()
            .any(|delivery| !delivery.attempts.is_empty())
    }

    /// Whether a target or node is tracked: it has an incident, or a sink has a delivery record for
    /// it.
    pub(crate) fn is_tracked(&self, id: &str) -> bool {
        let mut deliveries = self.deliveries.values();
        self.subjects.contains_key(id)
            || deliveries.any(|delivery| delivery.records.contains_key(id))
    }

    /// The ids of the targets and nodes that this process knows to have an outage.
    pub(crate) fn outages(&self) -> impl Iterator<Item = &Arc<str>> {
        self.subjects.keys().filter(|id| self.has_outage(id))
    }

    pub(crate) fn has_outage(&self, id: &str) -> bool {
        self.known_outage_start(id).is_some()
    }

    /// When the outage of the target or node `id` began, if this process knows of one.
    pub(crate) fn known_outage_start(&self, id: &str) -> Option<Wall> {
        Some(self.subjects.get(id)?.incident(Kind::Outage)?.began)
    }

    /// Whether the outage of `id` is a gap, which means that no node can check the target.
    pub(crate) fn has_gap(&self, id: &str) -> bool {
        self.subjects
            .get(id)
            .is_some_and(|subject| subject.is_unchecked)
    }

    /// Whether the target `id` has a gap because this node has lost its uplink.
    pub(crate) fn lacks_uplink(&self, id: &str) -> bool {
        self.subjects
            .get(id)
            .is_some_and(|subject| subject.lacks_uplink())
    }

    /// Whether the target or node `id` has an outage, or a sink may have been notified of one.
    pub(crate) fn has_outage_or_record(&self, id: &str) -> bool {
        let mut records = self
            .deliveries
            .values()
            .flat_map(|delivery| delivery.records(id));
        self.has_outage(id) || records.any(|record| record.kind == Kind::Outage)
    }

    /// Whether `id` has an outage, and some sink that wants alerts about lost nodes is limited to
    /// certain hours. The first alert may then be days away.
    pub(crate) fn may_await_hours(&self, id: &str) -> bool {
        let mut sinks = self.deliveries.values().flat_map(|delivery| &delivery.sink);
        self.has_outage(id) && sinks.any(|sink| sink.hours.is_some() && sink.subscriptions.unknown)
    }

    /// For each configured sink, whether it is known to have received an outage alert about `id`.
    pub(crate) fn has_outage_by_sink(&self, id: &str) -> impl Iterator<Item = bool> {
        let sinks = self
            .deliveries
            .values()
            .filter(|delivery| delivery.is_configured());
        sinks.map(move |delivery| delivery.has_outage(id))
    }

    /// Whether a sink has yet to receive the warning of this kind about `id`.
    pub(crate) fn owes_warning(&self, id: &str, kind: Kind) -> bool {
        let Some(subject) = self.subjects.get(id) else {
            return false;
        };
        let patterns = self.silences.patterns;

        self.deliveries.values().any(|delivery| {
            let is_due = match &delivery.sink {
                Some(sink) => {
                    sink.subscriptions.warning
                        && sink.is_routed(&subject.notify, |it| it.holds(subject, kind, patterns))
                }
                // Only the nodes that can use a sink know its filter.
                None => delivery.is_elsewhere && delivery.failure_of_sink().is_some(),
            };
            let mut records = delivery.records(id).iter();
            is_due && !records.any(|it| it.kind == kind && it.is_delivered)
        })
    }

    /// The start time of the latest outage of `id` that any sink may have been notified of.
    pub(crate) fn notified_outage_start(&self, id: &str) -> Option<Wall> {
        let records = self
            .deliveries
            .values()
            .flat_map(|delivery| delivery.records(id));
        let outages = records.filter(|record| record.kind == Kind::Outage);
        outages.map(|record| record.began).max()
    }

    /// When the target `id` is due for its next *recheck*. An outage that was sent under the key of
    /// an earlier one has woken nobody. Its target is therefore checked again later, and gets an
    /// alert of its own if it still fails; see `groups/sharing.rs`.
    ///
    /// Only the rechecks later than `checked_at` count, or all if it is `None`.
    pub(crate) fn next_recheck(&self, id: &str, checked_at: Option<Wall>) -> Option<Wall> {
        self.deliveries
            .values()
            .filter_map(|delivery| delivery.latest_outage(id)?.recheck_at())
            .filter(|at| checked_at.is_none_or(|checked_at| *at > checked_at))
            .min()
    }

    /// The ids of the nodes and zones that have an incident. This includes any node or zone that
    /// appears only in a delivery record, because the sink has not been sent its recovery yet.
    pub(crate) fn nodes_with_incidents(&self) -> BTreeSet<Arc<str>> {
        // The ids of nodes and zones begin with U+0001, so they form one range of each map.
        let node_ids = (Bound::Included("\u{1}"), Bound::Excluded("\u{2}"));

        let with_incident = self
            .subjects
            .range::<str, _>(node_ids)
            .filter(|(_, subject)| !subject.incidents.is_empty())
            .map(|(id, _)| id);
        let only_recorded = self
            .deliveries
            .values()
            .flat_map(|delivery| delivery.records.range::<str, _>(node_ids))
            .map(|(id, _)| id)
            .filter(|id| !self.subjects.contains_key(*id));
        with_incident.chain(only_recorded).cloned().collect()
    }

    /// The ids of all tracked targets and nodes, possibly repeated.
    pub(crate) fn ids(&self) -> impl Iterator<Item = &Arc<str>> {
        let recorded = self
            .deliveries
            .values()
            .flat_map(|delivery| delivery.records.keys());
        self.subjects.keys().chain(recorded)
    }

    /// For each sink, its preferred sender and the next two, which are in different zones if
    /// possible.
    pub(crate) fn senders(&self) -> impl Iterator<Item = &Arc<str>> {
        self.deliveries
            .values()
            .flat_map(|delivery| delivery.senders.iter().take(3))
    }

    /// The names of all sinks in the config.
    pub(crate) fn sinks(&self) -> impl Iterator<Item = &str> {
        let known = self
            .deliveries
            .iter()
            .filter(|(_, delivery)| delivery.sink.is_some());
        known.map(|(name, _)| &**name)
    }
}
