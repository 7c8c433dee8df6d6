//! Finds the nodes and zones that are absent, and tells peers which sinks this node can notify.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Duration, NodeId};

use super::Incidents;
use super::absences::Why;
use super::gaps::{Gaps, unseen_member};
use crate::alerts::{self, Able, Key, Subject};
use crate::context::Context;
use crate::timing::RESTART;
use crate::uplink::Uplink;
use crate::verdicts::Verdicts;

const SILENT: &str = "the node does not respond to other nodes";

/// The state of nodes and zones, as collected from other components.
#[derive(Debug)]
pub(crate) struct Attendance {
    /// The members under suspicion.
    pub(crate) suspects: Vec<Arc<str>>,
    /// The members whose watermarks are overdue.
    pub(crate) late: Vec<Arc<str>>,
    /// The zones with a live node.
    pub(crate) live_zones: BTreeSet<Arc<str>>,
    /// The zones that targets need but that have no live node, each with a description for the alert.
    pub(crate) lost_zones: BTreeMap<Arc<str>, String>,
}

impl Incidents {
    /// Raises and resolves alerts about nodes and zones. Called once a second.
    pub(crate) fn update_absences(
        &mut self,
        cx: &mut Context<'_>,
        verdicts: &Verdicts,
        attendance: &Attendance,
    ) {
        if !cx.members().is_ready() {
            return;
        }
        let now = cx.now;
        let wall = cx.wall();
        let is_back = |name: &&Arc<str>| cx.members().living(name).is_some();
        let returned = Vec::from_iter(self.dropped.iter().filter(is_back).cloned());
        for name in returned {
            self.write_entry(cx, Key::Dropped(name), None);
        }
        self.pass_over_unsteady(cx, verdicts.uplink());
        let absent = self.absent(cx, verdicts, attendance);
        if self.absences.has_returned(&absent) {
            self.handle(cx, alerts::Input::Reconnected);
            self.recheck_outages(cx);
        }
        for (id, subject) in self
            .absences
            .update((now, wall), absent, |id| self.gaps.inherited(id))
        {
            self.handle(cx, alerts::Input::Subject(id, Some(Arc::new(subject))));
        }
        for id in self.core.nodes_with_incidents() {
            let name: Arc<str> = id[1..].into();
            if self.absences.contains(&name) {
                continue;
            }
            let is_back = match alerts::node_as_zone(&name) {
                Some(zone) => attendance.live_zones.contains(zone),
                None => cx.members().living(&name).is_some(),
            };
            let is_recent = |at| now.since(at) < RESTART;
            let has_just_started = is_recent(cx.members().began());
            let is_judged =
                |id| cx.freshness.watermarks.holds_any(id) && verdicts.is_lateness_current(now);
            let lacks_watermark = |id| id != cx.members().me && !is_judged(id);
            let subject = match is_back {
                true if cx.continuity.stalled().is_some_and(is_recent) => continue,
                // The member is back but has sent no watermark, so its checks may be overdue. Keep the
                // incident open until a watermark has arrived and has been reviewed.
                true if has_just_started
                    && cx.members().living(&name).is_some_and(lacks_watermark) =>
                {
                    continue;
                }
                true => Subject::returned_node(&name, wall),
                // The node with the incident is not a known member. But this node has just started, and may
                // not know all members yet, so keep the incident open.
                false if has_just_started => continue,
                false if is_remembered(cx, &name) => continue,
                false => Subject::forgotten(&id, wall),
            };
            self.handle(cx, alerts::Input::Subject(id, Some(Arc::new(subject))));
        }
    }

    /// While this node's uplink loses packets, excludes recently suspected members from sending alerts. Such
    /// a member may look alive while its report that it cannot reach a sink gets lost. Without the exclusion,
    /// the member would stay responsible for that sink, even if only this node can reach the sink.
    fn pass_over_unsteady(&mut self, cx: &Context<'_>, uplink: &Uplink) {
        let unsteady = cx.continuity.unsteady().map(|it| &it.name);
        let mut last_packets = (unsteady.clone()).filter_map(|it| cx.members().last_packet_at(it));
        self.core.has_lossy_peer = last_packets.any(|at| cx.now.since(at) < RESTART);
        let names = Vec::from_iter(unsteady.filter(|_| uplink.loses_packets(cx.now)).cloned());
        self.are_members_old |= names != self.passed_over;
        self.passed_over = names;
    }

    fn absent(
        &self,
        cx: &Context<'_>,
        verdicts: &Verdicts,
        attendance: &Attendance,
    ) -> BTreeMap<Arc<str>, Why> {
        let cluster = &*cx.cluster;
        let zones = &attendance.lost_zones;
        let suspects = attendance.suspects.iter().cloned();
        let mut absent: BTreeMap<_, _> = suspects.map(|name| (name, Why::default())).collect();
        let mut add = |name: &Arc<str>, text: &str, zone: Option<&Arc<str>>| {
            let text = Some(text.into());
            let zone = zone.cloned();
            absent.insert(Arc::clone(name), Why { text, zone });
        };
        // A live node with overdue checks or no reachable target counts as absent only if a second node is
        // alive. A lone node raises alerts about the gaps in its targets' checks instead.
        let is_live_peer = |name: &Arc<str>| {
            cluster.members().living(name).is_some() && cluster.living_in(None) > 1
        };
        for name in attendance.late.iter().filter(|name| is_live_peer(name)) {
            add(name, "the node's checks are overdue", None);
        }
        for name in self.isolated.iter().filter(|name| is_live_peer(name)) {
            let why = "the node cannot reach any target; other nodes have taken over its checks";
            add(name, why, None);
        }
        for name in &self.dropped {
            add(name, SILENT, None);
        }
        for (name, zone) in cluster.members().missing() {
            add(name, SILENT, zone.filter(|zone| zones.contains_key(*zone)));
        }
        for (zone, why) in zones {
            add(&alerts::zone_as_node(zone), why, None);
        }
        let has_gaps = || verdicts.yields().lack_uplink() || !cx.targets.masked().is_empty();
        if verdicts.uplink().is_disconnected() && has_gaps() {
            // The peers only seem absent, because this node is disconnected. An absence without a text raises
            // no alert, so clear the texts. The gaps in the targets' checks raise alerts instead.
            absent.values_mut().for_each(|why| why.text = None);
        }
        absent
    }

    /// Whether a node has an incident, or a sink may have been notified of one.
    pub(crate) fn is_node_out(&self, name: &str) -> bool {
        self.core.is_out(&alerts::node_id(name))
    }

    /// Whether any node or zone has an incident, or a sink may have been notified of one.
    pub(crate) fn has_node_incidents(&self) -> bool {
        !self.core.nodes_with_incidents().is_empty()
    }

    /// Deletes what [`Self::publish_sinks`] has written on a node that is no longer a member.
    pub(crate) fn delete_announcements_of(&mut self, cx: &mut Context<'_>, name: &Arc<str>) {
        for key in [Key::Able, Key::Isolation].map(|key| key(Arc::clone(name))) {
            if cx.cluster.store.get(&key.to_bytes()).is_some() {
                self.write_entry(cx, key, None);
            }
        }
    }

    /// Deletes the records of the sinks that no node has had for `kept`. With `None`, only the time is counted.
    pub(crate) fn sweep_sinks(&mut self, cx: &mut Context<'_>, kept: Option<Duration>) {
        let is_announced = |sink: &str| self.able.values().any(|it| it.knows(sink));
        for key in self.core.expire_sinks(cx.now, kept, is_announced) {
            self.write_entry(cx, key, None);
        }
    }

    /// Records in the store a dead member that `membership` has forgotten, so that its incident stays open.
    pub(crate) fn keep_absence(&mut self, cx: &mut Context<'_>, name: &Arc<str>) {
        let id = alerts::node_id(name);
        let is_open = self.core.outage_began(&id).is_some() || self.core.may_await_hours(&id);
        if is_open && self.absences.contains(name) && !cx.members().knows(name) {
            self.write_entry(cx, Key::Dropped(Arc::clone(name)), Some(Vec::new()));
        }
    }

    /// Ends the incident of a dead member that `membership` has forgotten. Returns whether there was one.
    pub(crate) fn end_absence(&mut self, cx: &mut Context<'_>, name: &str) -> bool {
        let is_kept = self.dropped.contains(name);
        if is_kept {
            self.write_entry(cx, Key::Dropped(name.into()), None);
        }
        is_kept
    }

    /// Returns the ids under which peers remember a member that is being forgotten. Live peers withdraw their
    /// entries about it when those ids are retired. The entries of the others are deleted here.
    pub(crate) fn forget_unseen(&mut self, cx: &mut Context<'_>, name: &str) -> Vec<NodeId> {
        let (peers, ids): (Vec<_>, Vec<_>) = remembered_by(cx, name).into_iter().unzip();
        for peer in peers {
            if cx.members().living(&peer).is_none() {
                self.delete_gaps_of(cx, &peer);
            }
        }
        ids
    }

    /// Publishes this node's sinks, and whether it is isolated from its targets. Called once a second.
    pub(crate) fn publish_sinks(&mut self, cx: &mut Context<'_>, uplink: &Uplink) {
        let cluster = &*cx.cluster;
        let me = Arc::clone(&cx.members().name);
        if !cluster.members().is_ready() {
            return;
        }
        let incarnation = cluster.members().membership.me().incarnation.0;
        let able = Able::new(incarnation, self.core.sinks());
        let published = self.able.get(&me);
        if published.map_or(self.is_watching, |published| !published.is_current(&able)) {
            self.write_entry(cx, Key::Able(Arc::clone(&me)), Some(able.encode()));
        }
        let is_isolated = uplink.is_contradicted();
        if is_isolated != self.isolated.contains(&me) {
            self.write_entry(cx, Key::Isolation(me), is_isolated.then(Vec::new));
        }
    }
}

/// Whether a peer remembers a member that this node does not know.
pub(super) fn is_remembered(cx: &Context<'_>, name: &str) -> bool {
    !remembered_by(cx, name).is_empty()
}

/// The peers that know the member `name` only from their disks, each with the member's id. `membership` does
/// not announce such a member, so a node that has joined since would take it for forgotten.
fn remembered_by(cx: &Context<'_>, name: &str) -> Vec<(Arc<str>, NodeId)> {
    if cx.members().knows(name) {
        return Vec::new();
    }
    let peers = cx.members().membership.members();
    let peers = peers.filter(|it| it.name != cx.members().name);
    Vec::from_iter(peers.filter_map(|peer| {
        let key = Key::Gaps(Arc::clone(&peer.name)).to_bytes();
        let mut gaps = Gaps::default();
        gaps.restore(cx.now, cx.cluster.store.get(&key)?);
        let id = gaps.inherited(&unseen_member(name))?.0.cast_unsigned();
        Some((Arc::clone(&peer.name), NodeId(id)))
    }))
}
