//! Decides whether a heartbeat may have been lost or delayed because a node was down or unreachable.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Duration, Time, hash64};

use super::{PushTargets, REJOIN};
use crate::clock::micros;
use crate::context::Context;
use crate::defect::Defect;
use crate::status::State;

/// If this much time passes between two inputs, the process was stalled. After a stall, the node gets the
/// same amount of time to read the heartbeat requests that waited in its sockets.
const STALL: Duration = Duration::from_millis(2_500);
/// After a stall this long, clients may have given up sending their heartbeats.
const LONG_STALL: Duration = Duration::from_secs(10);
/// For this long after a stall or a disconnection, records that arrive from peers may be old.
const CATCH_UP: Duration = Duration::from_secs(4);
/// How long a missing member is assumed to be running behind a partition, where it may receive heartbeats.
const PARTITION_MAX: Duration = Duration::from_mins(10);
/// A member that goes missing repeatedly may have a lossy link, so it counts as absent for this long after
/// each return.
const UNSTEADY_FOR: Duration = Duration::from_secs(25);

/// A member that is or recently was unreachable.
#[derive(Debug)]
pub(super) struct Missing {
    name: Arc<str>,
    since: Time,
    /// When the member returned, if it has.
    returned: Option<Time>,
    /// Whether the member has left the cluster gracefully, in which case no job can send it a heartbeat.
    has_left: bool,
    /// Whether the member has relapsed: it went missing again soon after a return. If so, the heartbeats that
    /// the member received may not have been replicated.
    has_relapsed: bool,
}

impl PushTargets {
    /// Returns a message that names an unreachable node, if the job may have sent its heartbeat to that node.
    pub(super) fn obstacle(&self, cx: &Context<'_>, name: &str) -> Option<Arc<str>> {
        let missing = &self.missing;
        let job = self.jobs.get(name)?;
        let receiver = job.record.receiver;
        // If a job always reports to the same node, that node was reachable at the last heartbeat
        // (`arrived`). A member that was already missing at that time cannot be that node, so ignore it.
        let arrived = job
            .arrived(self.clocks(cx))
            .filter(|_| job.record.has_one_receiver());
        let is_away = |it: &&Missing| it.returned.is_none() || it.has_relapsed;
        let is_recent = |it: &&Missing| cx.now.since(it.since) < PARTITION_MAX;
        let receiver = receiver.and_then(|it| missing.get(&it)).filter(is_away);
        let others = missing
            .values()
            .filter(|it| !it.has_left && arrived < Some(it.since));
        let node = (receiver.filter(|it| !it.has_left || is_recent(it)))
            .or_else(|| others.filter(is_away).find(is_recent))?;
        let node = &node.name;
        Some(format!("the heartbeat is late, unless it was sent to node {node}").into())
    }

    /// Whether peers' writes reach this node promptly, so that a record which arrives was just written.
    pub(super) fn is_in_contact(&self, cx: &Context<'_>) -> bool {
        match Defect::of(cx.defect) {
            Some(Defect::RestartResetsDeadline) => true,
            Some(Defect::StampsAreTrusted) => false,
            _ => {
                let is_awake = cx.now.since(cx.last_turn) <= STALL;
                is_awake && cx.cluster.is_ready() && cx.now > self.catching_up_until
            }
        }
    }

    /// Accounts for a stall of this process; `idle` is the time since the previous input.
    pub(crate) fn note_stall(&mut self, cx: &mut Context<'_>, idle: Duration) {
        if cx.is_booting {
            return;
        }
        // A store that is being resynchronized ignores peers' heartbeats, so treat that time like a stall.
        if idle > STALL || cx.cluster.store.is_resetting() {
            self.catching_up_until = cx.now + CATCH_UP;
            // Wait longer for delayed heartbeats in a cluster. A peer may have received a heartbeat and then
            // failed, and detecting that failure takes time.
            let wait = if cx.is_alone { STALL } else { CATCH_UP };
            self.draining_until = cx.now + wait;
        }
        if idle > LONG_STALL {
            self.reachable.clear();
            self.woke_at = cx.now;
            self.requests_refused(cx);
        }
    }

    pub(crate) const fn started_from_backup(&mut self) {
        self.is_from_backup = true;
    }

    /// Extends the deadlines that passed while this node was down, once it has caught up with its peers.
    pub(crate) fn allow_for_restart(&mut self, cx: &mut Context<'_>) {
        if cx.is_booting || !cx.cluster.is_ready() {
            self.catching_up_until = cx.now + CATCH_UP;
            // Peers that have restarted too may be about to extend a deadline.
            if !cx.is_alone {
                self.draining_until = self.catching_up_until;
            }
            return;
        }
        // The API rejects a job's heartbeats until the view shows the job's target. Count that time as
        // downtime too, and extend the deadlines only afterwards.
        let is_hidden = |name: &Arc<str>| cx.known(name).is_some() && cx.view().get(name).is_none();
        if self.restored.first().is_some_and(is_hidden) {
            self.draining_until = cx.now + STALL;
            return;
        }
        for name in std::mem::take(&mut self.restored) {
            self.extend_deadline(cx, &name, true);
        }
    }

    /// Extends the deadlines of the jobs whose requests this node may just have refused.
    pub(crate) fn requests_refused(&mut self, cx: &mut Context<'_>) {
        for name in self.jobs.keys().cloned().collect::<Vec<_>>() {
            self.extend_deadline(cx, &name, false);
        }
    }

    fn extend_deadline(&mut self, cx: &mut Context<'_>, name: &Arc<str>, is_restart: bool) {
        let slot = cx.known(name).map(|entry| entry.slot);
        let Some((slot, push)) = slot.and_then(|slot| Some((slot, self.push_of(cx, slot)?))) else {
            return;
        };
        let (row, now, is_alone) = (cx.row(slot).clone(), self.clocks(cx), cx.is_alone);
        let is_watched = row.state() != State::Paused && !row.is_outage();
        // A member's incarnation number starts as its boot time in ms. Use that to tell whether all members
        // booted at about the same time as this node, or later.
        let booted = cx
            .cluster
            .membership
            .me()
            .incarnation
            .0
            .saturating_sub(micros(REJOIN) / 1_000);
        let is_all_new = cx
            .cluster
            .living_members()
            .all(|it| it.incarnation.0 >= booted);
        self.refresh_job(cx, name);
        let Some(job) = self.jobs.get_mut(name).filter(|_| is_watched) else {
            return;
        };
        let me = hash64(cx.cluster.name.as_bytes());
        let reports_here = is_alone || job.record.receiver.is_none_or(|node| node == me);
        let may_be_lost = match is_restart {
            // If the job is long overdue, all nodes must have been down, because a running owner would have
            // noticed. The heartbeat may then have been lost, whichever node the job reports to.
            true if job.record.last.is_some() => {
                reports_here || job.overdue(&push, now) > row.pace().0 + CATCH_UP
            }
            true => is_all_new || job.overdue(&push, now) > row.pace().0 + CATCH_UP,
            // This node has refused requests, which matters only if the job reports to this node. In a
            // cluster, that is not known before the job's first heartbeat.
            false => reports_here && (is_alone || job.record.last.is_some()),
        };
        let is_planted = Defect::DowntimeBlamesJobs.is_in(cx.defect);
        // A backup may show an extension as used up, although the job reported in time afterwards.
        let is_limited = is_restart && !self.is_from_backup;
        if may_be_lost && !is_planted && job.extend(&push, now, is_limited) {
            self.store_job(cx, name);
        }
    }

    /// Tracks which peers are reachable, and so can replicate the heartbeats they receive promptly.
    pub(crate) fn track_contact(&mut self, cx: &Context<'_>, suspects: &BTreeSet<Arc<str>>) {
        let (now, living) = (cx.now, cx.cluster.membership.living());
        if living * 2 <= cx.cluster.others() + 1 {
            self.catching_up_until = now + CATCH_UP;
        }
        let before = std::mem::take(&mut self.reachable);
        if self.slots.is_empty() {
            return;
        }
        let key = |name: &str| hash64(name.as_bytes());
        let missing = cx.cluster.missing().map(|(name, _)| name);
        let missing = missing.chain(suspects);
        let members = cx.cluster.membership.members();
        let left = members
            .filter(|it| it.state == membership::State::Left)
            .map(|it| &it.name);
        let left = left.filter(|name| cx.cluster.living(name).is_none());
        let missing = missing.map(|name| (name, false));
        let missing: BTreeMap<_, _> = left.map(|name| (name, true)).chain(missing).collect();
        // Every peer is missing when a node starts, which is no sign of a lossy link.
        let is_starting = now.since(cx.cluster.began()) < STALL;
        self.missing.retain(|_, it| {
            let span = if is_starting {
                Duration::ZERO
            } else if it.has_relapsed && !it.has_left {
                UNSTEADY_FOR
            } else {
                REJOIN
            };
            missing.contains_key(&it.name) || now.since(*it.returned.get_or_insert(now)) < span
        });
        for (name, has_left) in missing {
            let entry = self.missing.entry(key(name)).or_insert(Missing {
                name: Arc::clone(name),
                since: now,
                returned: None,
                has_left,
                has_relapsed: false,
            });
            entry.has_left = has_left;
            if entry.returned.take().is_some() {
                (entry.since, entry.has_relapsed) = (now, true);
            }
        }
        for member in cx.cluster.living_members() {
            let since = before.get(&key(&member.name)).copied();
            let reachable = &mut self.reachable;
            reachable.insert(key(&member.name), since.unwrap_or(now));
        }
        // A peer that has just gone silent or returned may have unreplicated heartbeats, so wait for those.
        let is_silent = living > 1 && now.since(cx.cluster.last_packet) > STALL;
        if is_silent || !before.is_empty() && self.reachable.len() > before.len() {
            self.draining_until = now + CATCH_UP;
        }
    }
}
