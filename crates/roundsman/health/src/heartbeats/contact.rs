//! Decides whether a heartbeat may have been lost or delayed because a node was down or unreachable.

use std::sync::Arc;

use base::{Duration, hash64};
use model::State;

use super::Heartbeats;
use crate::cluster::Presence;
use crate::context::Context;
use crate::defect::Defect;
use crate::timing::{CATCH_UP, PARTITION_MAX, REJOIN, micros};

impl Heartbeats {
    /// Returns a message that names an unreachable node, if the job may have sent its heartbeat to that node.
    pub(super) fn obstacle(&self, cx: &Context<'_>, name: &str) -> Option<Arc<str>> {
        let job = self.jobs.get(name)?;
        // If a job always reports to the same node, that node was reachable at the last heartbeat
        // (`arrived`). A member that was already missing at that time cannot be that node, so ignore it.
        let arrived = job
            .arrived(self.clocks(cx))
            .filter(|_| job.record.has_one_receiver());
        let is_recent =
            |it: &Presence| (it.absent_since).is_some_and(|at| cx.now.since(at) < PARTITION_MAX);
        let of_starts = job.record.starts.iter().map(|it| it.receiver);
        let receivers = job.record.receiver.into_iter().chain(of_starts);
        let others = cx.continuity.unsteady();
        let node = receivers
            .filter_map(|it| cx.continuity.member(it))
            .filter(|it| !it.has_left || is_recent(it))
            .chain(others.filter(|it| arrived < it.absent_since && is_recent(it)))
            .find(|it| it.is_away(cx.now))?;
        let node = &node.name;
        Some(format!("the heartbeat is late, unless it was sent to node {node}").into())
    }

    /// Whether a record that arrives from a peer was just written.
    pub(super) fn is_in_contact(cx: &Context<'_>) -> bool {
        match Defect::of(cx.defect) {
            Some(Defect::RestartResetsDeadline) => true,
            Some(Defect::StampsAreTrusted) => false,
            _ => cx.members().is_ready() && cx.continuity.is_current(cx.now),
        }
    }

    /// Whether a heartbeat that was sent on time would have been read and replicated by now.
    pub(super) fn is_settled(&self, cx: &Context<'_>) -> bool {
        cx.continuity.is_settled(cx.now) && self.restored.is_empty()
    }

    pub(crate) const fn started_from_backup(&mut self) {
        self.is_from_backup = true;
    }

    /// Extends the deadlines that passed while this node was down, once it has caught up with its peers.
    pub(crate) fn allow_for_restart(&mut self, cx: &mut Context<'_>) {
        // The API rejects a job's heartbeats until the view shows the job's target. Count that time as
        // downtime too, and extend the deadlines only afterwards.
        let is_hidden = |name: &Arc<str>| cx.known(name).is_some() && cx.view().get(name).is_none();
        if cx.is_booting || !cx.members().is_ready() || self.restored.first().is_some_and(is_hidden)
        {
            return;
        }
        for name in std::mem::take(&mut self.restored) {
            self.extend_deadline(cx, &name, true);
        }
    }

    /// Notes which runs have taken unusually long while their finish could arrive, so that a later fault of a
    /// node does not hide that they are stuck.
    pub(super) fn note_long_runs(&mut self, cx: &mut Context<'_>, name: &Arc<str>) {
        let now = self.clocks(cx);
        if let Some(usual) = self.usual_duration(cx, name)
            && let Some(job) = self.jobs.get_mut(name)
            && job.long_runs(*usual.end(), now).next().is_some()
        {
            job.long_runs(*usual.end(), now)
                .for_each(|it| it.is_firm = true);
            self.store_job(cx, name);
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

        let row = cx.row(slot).clone();
        let now = self.clocks(cx);
        let is_alone = cx.is_alone;
        let is_watched = row.state() != State::Paused && !row.is_outage();
        // A member's incarnation number starts as its boot time in ms. Use that to tell whether all members
        // booted at about the same time as this node, or later.
        let booted = cx
            .members()
            .membership
            .me()
            .incarnation
            .0
            .saturating_sub(micros(REJOIN) / 1_000);
        let is_all_new = cx
            .members()
            .living_members()
            .all(|it| it.incarnation.0 >= booted);

        self.refresh_job(cx, name);
        let usual = self.usual_duration(cx, name);
        let Some(job) = self.jobs.get_mut(name).filter(|_| is_watched) else {
            return;
        };

        let me = hash64(cx.members().name.as_bytes());
        let reports_here = is_alone || job.record.receiver.is_none_or(|node| node == me);
        let may_be_lost = if !is_restart {
            // This node has refused requests, which matters only if the job reports to this node. In a
            // cluster, that is not known before the job's first heartbeat.
            reports_here && (is_alone || job.record.last.is_some())
        } else if job.record.last.is_some() {
            // If the job is long overdue, all nodes must have been down, because a running owner would have
            // noticed. The heartbeat may then have been lost, whichever node the job reports to.
            reports_here || job.overdue(&push, now) > row.interval_and_timeout().0 + CATCH_UP
        } else {
            is_all_new || job.overdue(&push, now) > row.interval_and_timeout().0 + CATCH_UP
        };

        let is_planted = Defect::DowntimeBlamesJobs.is_in(cx.defect);
        // A backup may show an extension as used up, although the job reported in time afterwards.
        let is_limited = is_restart && !self.is_from_backup;
        let is_extended = may_be_lost && !is_planted && job.extend(&push, now, is_limited);

        let may_finish_here = may_be_lost || job.record.starts.iter().any(|it| it.receiver == me);
        // A restart cannot have lost the finish of a run that started after it.
        let ago = if is_restart {
            cx.now.since(cx.members().began())
        } else {
            Duration::ZERO
        };
        if may_finish_here && job.extend_runs(&push, usual.as_ref(), now, ago) || is_extended {
            self.store_job(cx, name);
        }
    }
}
