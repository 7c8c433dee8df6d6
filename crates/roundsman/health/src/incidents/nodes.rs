//! Finds the nodes and zones that are absent, and tells peers which sinks this node can notify.
//!
//! [`Absences`](super::absences::Absences) times the grace period before the alert. A zone is
//! treated as a node with a special name ([`alerts::zone_as_node`]).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Duration, NodeId, Wall};

use super::Incidents;
use super::absences::{Why, name_in_id};
use super::gaps::{Gaps, disk_only_member_key};
use crate::alerts::{self, Key, Subject, UsableSinks};
use crate::cluster::uplink::Uplink;
use crate::context::Context;
use crate::timing::RESTART;
use crate::verdicts::Verdicts;

const SILENT: &str = "the node does not respond to other nodes";

/// A peer whose last packet is older than this is taken to be gone, and not behind a lossy link.
const LOSSY_PEER_HEARD_WITHIN: Duration = RESTART;

#[derive(Debug)]
pub(crate) struct Attendance {
    pub(crate) suspects: Vec<Arc<str>>,
    /// The members whose watermarks are overdue.
    pub(crate) late: Vec<Arc<str>>,
    pub(crate) live_zones: BTreeSet<Arc<str>>,
    /// The zones that targets need but that have no live node, each with the alert's text.
    pub(crate) lost_zones: BTreeMap<Arc<str>, String>,
}

impl Incidents {
    /// Tells the alerts which nodes and zones have become absent, are back or were removed. Called
    /// once a second, and when the members have changed.
    pub(crate) fn update_absences(
        &mut self,
        cx: &mut Context<'_>,
        verdicts: &Verdicts,
        attendance: &Attendance,
    ) {
        if !cx.members().is_ready() {
            return;
        }
        self.delete_returned_from_dropped(cx);
        self.update_lossy_peers(cx, verdicts.uplink());

        let absent_now = self.find_absent(cx, verdicts, attendance);
        // A returning node may bring newer results, which can make the unsent alerts outdated.
        if self.absences.has_any_returned(&absent_now) {
            self.handle(cx, alerts::Input::Reconnected);
            self.schedule_early_checks(cx);
        }

        self.report_changed_absences(cx, absent_now);
        self.report_ended_absences(cx, verdicts, attendance);
    }

    fn report_changed_absences(
        &mut self,
        cx: &mut Context<'_>,
        absent_now: BTreeMap<Arc<str>, Why>,
    ) {
        // The starts of absences from before this node's restart are stored along with the gaps.
        let restored_start = |id: &str| self.gaps.restored_time(id);
        let changed = self
            .absences
            .update(cx.now, cx.wall(), absent_now, restored_start);

        for (id, subject) in changed {
            self.handle(cx, alerts::Input::Subject(id, Some(Arc::new(subject))));
        }
    }

    fn report_ended_absences(
        &mut self,
        cx: &mut Context<'_>,
        verdicts: &Verdicts,
        attendance: &Attendance,
    ) {
        for id in self.alerts.nodes_with_incidents() {
            if let Some(subject) = self.subject_if_absence_ended(cx, verdicts, attendance, &id) {
                self.handle(cx, alerts::Input::Subject(id, Some(Arc::new(subject))));
            }
        }
    }

    fn delete_returned_from_dropped(&mut self, cx: &mut Context<'_>) {
        let is_back = |name: &&Arc<str>| cx.members().living(name).is_some();
        let returned = Vec::from_iter(self.dropped.iter().filter(is_back).cloned());
        for name in returned {
            self.write_entry(cx, Key::Dropped(name), None);
        }
    }

    /// A subject that says that the node or zone `id` is back or was removed; `None` if its
    /// incident stays open.
    fn subject_if_absence_ended(
        &self,
        cx: &Context<'_>,
        verdicts: &Verdicts,
        attendance: &Attendance,
        id: &Arc<str>,
    ) -> Option<Subject> {
        let name: Arc<str> = name_in_id(id).into();
        if self.absences.contains(&name) {
            return None;
        }

        let is_back = match alerts::node_as_zone(&name) {
            Some(zone) => attendance.live_zones.contains(zone),
            None => cx.members().living(&name).is_some(),
        };
        if !is_back {
            // Neither absent nor back usually means removed. But this node may not know all members
            // just after its start, or if a peer remembers a member that this node has never seen.
            let may_be_member = has_just_started(cx) || is_remembered_by_peer(cx, &name);
            if may_be_member {
                return None;
            }
            let removed = Subject::forgotten(id, cx.wall());
            return Some(removed);
        }

        if may_only_seem_back(cx, verdicts, &name) {
            return None;
        }
        Some(Subject::returned_node(&name, cx.wall()))
    }

    fn update_lossy_peers(&mut self, cx: &Context<'_>, uplink: &Uplink) {
        self.alerts.set_lossy_peer(has_lossy_peer(cx));
        self.exclude_unsteady_senders(cx, uplink);
    }

    /// While this node's uplink loses packets, passes over the members that are or recently were
    /// absent. Such a member may look alive while its report that it cannot reach a sink gets lost.
    /// It would then stay responsible for that sink, even if only this node can reach it.
    fn exclude_unsteady_senders(&mut self, cx: &Context<'_>, uplink: &Uplink) {
        let unsteady = cx.continuity.unsteady().map(|peer| &peer.name);
        let passed_over = if uplink.loses_packets(cx.now) {
            unsteady.cloned().collect()
        } else {
            Vec::new()
        };
        self.have_members_changed |= passed_over != self.passed_over;
        self.passed_over = passed_over;
    }

    /// The nodes and zones that are absent or suspected now, by name. If several reasons apply to a
    /// node, the one added last wins.
    fn find_absent(
        &self,
        cx: &Context<'_>,
        verdicts: &Verdicts,
        attendance: &Attendance,
    ) -> BTreeMap<Arc<str>, Why> {
        let lost_zones = &attendance.lost_zones;
        let mut absent = BTreeMap::new();

        for name in &attendance.suspects {
            absent.insert(Arc::clone(name), Why::SUSPECTED);
        }
        for name in &attendance.late {
            if is_alive_and_not_alone(cx, name) {
                let why = confirmed_absence("the node's checks are overdue");
                absent.insert(Arc::clone(name), why);
            }
        }
        for name in &self.isolated {
            if is_alive_and_not_alone(cx, name) {
                let why = confirmed_absence(
                    "the node cannot reach any target; other nodes have taken over its checks",
                );
                absent.insert(Arc::clone(name), why);
            }
        }
        for name in &self.dropped {
            absent.insert(Arc::clone(name), confirmed_absence(SILENT));
        }
        for (name, zone) in cx.cluster.members().missing() {
            // If the member's whole zone is lost, the zone's alert suppresses the member's.
            let mut why = confirmed_absence(SILENT);
            why.lost_zone = zone.filter(|zone| lost_zones.contains_key(*zone)).cloned();
            absent.insert(Arc::clone(name), why);
        }
        for (zone, text) in lost_zones {
            absent.insert(alerts::zone_as_node(zone), confirmed_absence(text));
        }

        // If this node is disconnected, its peers only seem absent. Raise no alerts about the peers
        // if the alerts about unchecked targets report the disconnection already.
        if verdicts.uplink().is_disconnected() && gaps_report_disconnection(cx, verdicts) {
            absent.values_mut().for_each(Why::make_unconfirmed);
        }
        absent
    }

    /// Whether a node has an incident, or a sink may have been notified of one.
    pub(crate) fn is_node_out(&self, name: &str) -> bool {
        self.alerts.has_outage_or_record(&alerts::node_id(name))
    }

    /// Whether any node or zone has an incident, or a sink may have been notified of one.
    pub(crate) fn has_node_incidents(&self) -> bool {
        !self.alerts.nodes_with_incidents().is_empty()
    }

    /// Deletes what [`Self::publish_sinks_and_isolation`] has written on a former member.
    pub(crate) fn delete_announcements_of(&mut self, cx: &mut Context<'_>, name: &Arc<str>) {
        for key in [Key::UsableSinks, Key::Isolation].map(|key| key(Arc::clone(name))) {
            if cx.cluster.store.get(&key.to_bytes()).is_some() {
                self.write_entry(cx, key, None);
            }
        }
    }

    /// Deletes the records of the sinks that no node has had for `kept`. If `kept` is `None`,
    /// deletes nothing, but still notes since when each sink has been gone.
    pub(crate) fn sweep_sinks(&mut self, cx: &mut Context<'_>, kept: Option<Duration>) {
        let is_announced = |sink: &str| {
            self.announced_sinks
                .values()
                .any(|sinks| sinks.has_sink(sink))
        };
        for key in self.alerts.expire_sinks(cx.now, kept, is_announced) {
            self.write_entry(cx, key, None);
        }
    }

    /// Records in the store a dead member that `membership` has forgotten, so that its incident
    /// stays open.
    pub(crate) fn keep_absence(&mut self, cx: &mut Context<'_>, name: &Arc<str>) {
        let id = alerts::node_id(name);
        let is_open =
            self.alerts.notified_outage_start(&id).is_some() || self.alerts.may_await_hours(&id);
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

    /// Helps to forget the member `name` if only peers know it, from their disks. Returns the ids
    /// under which they remember it, for the caller to retire. Live peers then withdraw their
    /// entries about the member. Dead peers cannot, so their entries are deleted here.
    pub(crate) fn forget_member_remembered_by_peers(
        &mut self,
        cx: &mut Context<'_>,
        name: &str,
    ) -> Vec<NodeId> {
        let (peers, ids): (Vec<_>, Vec<_>) = remembered_by(cx, name).into_iter().unzip();
        for peer in peers {
            if cx.members().living(&peer).is_none() {
                self.delete_gaps_of(cx, &peer);
            }
        }
        ids
    }

    /// Peers need the sinks to choose who sends alerts, and the isolation to raise an alert about
    /// this node. Called once a second.
    pub(crate) fn publish_sinks_and_isolation(&mut self, cx: &mut Context<'_>, uplink: &Uplink) {
        // Wait for the store to sync, because a peer may have newer values of both entries.
        if !cx.members().is_ready() {
            return;
        }

        let me = Arc::clone(&cx.members().name);
        self.publish_sinks(cx, &me);
        self.publish_isolation(cx, me, uplink);
    }

    fn publish_sinks(&mut self, cx: &mut Context<'_>, me: &Arc<str>) {
        // The incarnation grows with each restart, so peers can recognize a list from an earlier
        // process.
        let incarnation = cx.members().membership.me().incarnation.0;
        let usable_sinks = UsableSinks::new(incarnation, self.alerts.sinks());
        let is_outdated = match self.announced_sinks.get(me) {
            Some(published) => !published.is_current(&usable_sinks),
            // A node without sinks needs no entry.
            None => self.has_sinks,
        };
        if is_outdated {
            self.write_entry(
                cx,
                Key::UsableSinks(Arc::clone(me)),
                Some(usable_sinks.encode()),
            );
        }
    }

    /// A node is *isolated* if no target responds to it, although its peers reach them.
    fn publish_isolation(&mut self, cx: &mut Context<'_>, me: Arc<str>, uplink: &Uplink) {
        let is_isolated = uplink.is_contradicted();
        let is_stored_as_isolated = self.isolated.contains(&me);
        if is_isolated != is_stored_as_isolated {
            // The entry is a flag: empty while the node is isolated, and deleted afterwards.
            self.write_entry(cx, Key::Isolation(me), is_isolated.then(Vec::new));
        }
    }
}

fn confirmed_absence(text: &str) -> Why {
    Why {
        text: Some(text.into()),
        lost_zone: None,
    }
}

/// Whether a node is alive, and is not the only live one. A lone node that fails to check raises
/// alerts about its unchecked targets instead of one about itself.
fn is_alive_and_not_alone(cx: &Context<'_>, name: &Arc<str>) -> bool {
    let in_any_zone = None;
    cx.cluster.members().living(name).is_some() && cx.cluster.living_in(in_any_zone) > 1
}

fn has_just_started(cx: &Context<'_>) -> bool {
    cx.now.since(cx.members().began()) < RESTART
}

/// Whether this node knows too little to be sure that the node or zone `name` is back.
fn may_only_seem_back(cx: &Context<'_>, verdicts: &Verdicts, name: &str) -> bool {
    // If this process has just stalled, a member may only seem alive because the news of its death
    // has not arrived yet.
    let stalled_at = cx.continuity.stalled();
    let has_just_stalled = stalled_at.is_some_and(|at| cx.now.since(at) < RESTART);
    if has_just_stalled {
        return true;
    }

    // Just after a start, only a reviewed watermark rules out that a live member is late.
    let member = cx.members().living(name);
    has_just_started(cx) && member.is_some_and(|node| lacks_watermark(cx, verdicts, node))
}

/// Whether a peer seems to be behind a lossy link: it is or recently was absent, yet packets from
/// it still arrive. A peer that has just restarted looks the same, and so counts too.
fn has_lossy_peer(cx: &Context<'_>) -> bool {
    cx.continuity
        .unsteady()
        .filter_map(|peer| cx.members().last_packet_at(&peer.name))
        .any(|at| cx.now.since(at) < LOSSY_PEER_HEARD_WITHIN)
}

/// Whether some targets have gaps that a lost uplink explains: they cannot be checked without it,
/// or their zones seem to have no live node.
fn gaps_report_disconnection(cx: &Context<'_>, verdicts: &Verdicts) -> bool {
    let has_target_without_uplink = verdicts.yields().lack_uplink();
    let has_target_in_lost_zone = !cx.targets.overridden_rows().is_empty();
    has_target_without_uplink || has_target_in_lost_zone
}

/// Whether `node` is a peer of which this node has no reviewed watermark.
fn lacks_watermark(cx: &Context<'_>, verdicts: &Verdicts, node: NodeId) -> bool {
    let is_reviewed =
        cx.freshness.watermarks.holds_any(node) && verdicts.lateness().is_current(cx.now);
    node != cx.members().me && !is_reviewed
}

/// Whether a peer remembers a member that this node does not know.
pub(super) fn is_remembered_by_peer(cx: &Context<'_>, name: &str) -> bool {
    !remembered_by(cx, name).is_empty()
}

/// The peers that have restarted and know the member `name` only from their disks, each with that
/// member's id. Empty if this node knows the member itself. `membership` does not announce such a
/// member, so a node that has joined since would otherwise think that it was removed.
fn remembered_by(cx: &Context<'_>, name: &str) -> Vec<(Arc<str>, NodeId)> {
    if cx.members().knows(name) {
        return Vec::new();
    }

    let members = cx.members().membership.members();
    members
        .filter(|member| member.name != cx.members().name)
        .filter_map(|peer| {
            let id = remembered_id(cx, &peer.name, name)?;
            Some((Arc::clone(&peer.name), id))
        })
        .collect()
}

/// The id that `peer` has stored for the member `name`, which it knows only from its disk.
fn remembered_id(cx: &Context<'_>, peer: &Arc<str>, name: &str) -> Option<NodeId> {
    let key = Key::Gaps(Arc::clone(peer)).to_bytes();
    let gaps = Gaps::decode(cx.now, cx.cluster.store.get(&key)?);

    // The id is stored in place of a time.
    let Wall(id) = gaps.restored_time(&disk_only_member_key(name))?;
    Some(NodeId(id.cast_unsigned()))
}
