//! Answers the rest of the node's questions about the tracked subjects and the sinks. A gap counts as an
//! outage here.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;

use base::{Time, Wall};
use model::alerting::{Kind, Quiet, Silence};

use super::Alerts;
use crate::alerts::pipeline::Pipeline;
use crate::alerts::records::Records;
use crate::alerts::route::is_routed;

impl Alerts {
    /// The names of the sinks that this node can send to.
    pub(crate) fn sinks(&self) -> impl Iterator<Item = &str> {
        let sinks = self.pipelines.values().filter_map(Pipeline::sink);
        sinks.map(|sink| &*sink.name)
    }

    pub(crate) fn has_sinks(&self) -> bool {
        self.sinks().next().is_some()
    }

    /// For each sink, its preferred sender and the next two, which are in different zones if possible.
    pub(crate) fn senders(&self) -> impl Iterator<Item = &Arc<str>> {
        let pipelines = self.pipelines.values();
        pipelines.flat_map(|pipeline| pipeline.senders().order().iter().take(3))
    }

    pub(crate) fn is_sending(&self) -> bool {
        self.pipelines.values().any(Pipeline::is_sending)
    }

    pub(crate) const fn quiet(&self) -> &Arc<Quiet> {
        self.cx.silences.quiet()
    }

    /// When a silence ends on the monotonic clock, unless the wall clock has ended it before.
    pub(crate) fn elapses_at(&self, silence: &Silence) -> Option<Time> {
        self.cx.silences.elapses_at(silence)
    }

    pub(super) fn records(&self) -> impl Iterator<Item = &Records> {
        self.pipelines.values().map(Pipeline::records)
    }

    pub(super) fn has_records(&self, id: &str) -> bool {
        self.records().any(|records| !records.of(id).is_empty())
    }

    /// Whether a subject has an incident, or a sink has a delivery record of it.
    pub(crate) fn is_tracked(&self, id: &str) -> bool {
        self.cx.subjects.get(id).is_some() || self.has_records(id)
    }

    /// The ids of all tracked subjects, possibly repeated.
    pub(crate) fn ids(&self) -> impl Iterator<Item = &Arc<str>> {
        let recorded = self.records().flat_map(|records| records.all().keys());
        self.cx.subjects.all().keys().chain(recorded)
    }

    /// The ids of the subjects that this process knows to have an outage.
    pub(crate) fn outages(&self) -> impl Iterator<Item = &Arc<str>> {
        let ids = self.cx.subjects.all().keys();
        ids.filter(|id| self.has_outage(id))
    }

    pub(crate) fn has_outage(&self, id: &str) -> bool {
        self.known_outage_start(id).is_some()
    }

    pub(crate) fn known_outage_start(&self, id: &str) -> Option<Wall> {
        Some(self.cx.subjects.incident(id, Kind::Outage)?.began)
    }

    /// The start of the latest outage of `id` that any sink may have been notified of.
    pub(crate) fn notified_outage_start(&self, id: &str) -> Option<Wall> {
        let outages = self.records().flat_map(|records| records.outages_of(id));
        outages.map(|record| record.began).max()
    }

    pub(crate) fn has_outage_or_record(&self, id: &str) -> bool {
        self.has_outage(id) || self.notified_outage_start(id).is_some()
    }

    pub(crate) fn has_gap(&self, id: &str) -> bool {
        self.cx.subjects.get(id).is_some_and(|it| it.is_unchecked)
    }

    /// Whether the target `id` has a gap because this node has lost its uplink.
    pub(crate) fn lacks_uplink(&self, id: &str) -> bool {
        self.cx.subjects.lacks_uplink(id)
    }

    /// Whether `id` has an outage, and some sink that wants alerts about lost nodes is limited to
    /// certain hours. The first alert may then be days away.
    pub(crate) fn may_await_hours(&self, id: &str) -> bool {
        let mut sinks = self.pipelines.values().filter_map(Pipeline::sink);
        self.has_outage(id) && sinks.any(|sink| sink.hours.is_some() && sink.subscriptions.unknown)
    }

    /// For each configured sink, whether it is known to have received an outage alert about `id`.
    pub(crate) fn has_outage_by_sink(&self, id: &str) -> impl Iterator<Item = bool> {
        let configured = self.pipelines.values().filter(|it| it.is_configured());
        configured.map(move |it| {
            it.records()
                .outages_of(id)
                .any(|record| record.is_delivered)
        })
    }

    /// Whether a sink has yet to receive the warning of this kind about `id`.
    pub(crate) fn owes_warning(&self, id: &str, kind: Kind) -> bool {
        let Some(subject) = self.cx.subjects.get(id) else {
            return false;
        };
        let patterns = self.cx.silences.patterns();
        self.pipelines.values().any(|pipeline| {
            let is_due = match pipeline.sink() {
                Some(sink) => {
                    sink.subscriptions.warning && is_routed(sink, subject, kind, patterns)
                }
                // Only the nodes that can use a sink know its filter.
                None => pipeline.is_configured() && pipeline.senders().failure_of_sink().is_some(),
            };
            let mut records = pipeline.records().of(id).iter();
            is_due && !records.any(|it| it.kind == kind && it.is_delivered)
        })
    }

    /// When the target `id` is due for its next recheck, among those later than `checked_at`.
    pub(crate) fn next_recheck(&self, id: &str, checked_at: Option<Wall>) -> Option<Wall> {
        self.records()
            .filter_map(|records| {
                records
                    .outages_of(id)
                    .max_by_key(|it| it.began)?
                    .recheck_at()
            })
            .filter(|at| checked_at.is_none_or(|checked_at| *at > checked_at))
            .min()
    }

    /// The ids of the nodes and zones that have an incident. This includes any that appears only in
    /// a delivery record, because the sink has not been sent its recovery yet.
    pub(crate) fn nodes_with_incidents(&self) -> BTreeSet<Arc<str>> {
        // The ids of nodes and zones begin with U+0001, so they form one range of each map.
        let node_ids = (Bound::Included("\u{1}"), Bound::Excluded("\u{2}"));
        let subjects = self.cx.subjects.all();
        let with_incident = subjects
            .range::<str, _>(node_ids)
            .filter(|(_, subject)| !subject.incidents.is_empty())
            .map(|(id, _)| id);
        let only_recorded = self
            .records()
            .flat_map(|records| records.all().range::<str, _>(node_ids))
            .map(|(id, _)| id)
            .filter(|id| !subjects.contains_key(*id));
        with_incident.chain(only_recorded).cloned().collect()
    }

    /// How many alerts the passes of all sortings have visited.
    #[cfg(test)]
    pub(crate) const fn sorted(&self) -> usize {
        self.cx.sorted
    }
}
