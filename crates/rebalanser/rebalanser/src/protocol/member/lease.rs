//! Stops work when the lease is not renewed, and starts a new session when the lease is lost.
//!
//! Every acknowledged write renews the lease; see `sequencer.rs`. Without renewals, three things happen in turn,
//! measured from the time at which the last acknowledged write was sent:
//!
//! 1. `stop_budget` before the lease expires, all work is asked to stop (`stops_at`).
//! 2. After 99 % of the TTL, the lease expires, and all work must have ended (`work_deadline`).
//! 3. After the whole TTL at the earliest, another member evicts this one by deleting its
//!    heartbeat (`eviction_write` in `presence.rs`). A member with [`Silence::Wait`] is not
//!    evicted.
//!
//! Until the eviction, a single acknowledged write renews the lease, and the work restarts. After it, the next
//! write is refused and the session ends (`end_session`).

use std::time::Duration;

use super::sync::ViewSync;
use super::{Member, Phase, SessionEnd};
use crate::protocol::{Defect, LogEvent, Output, Silence};

impl Member {
    /// Stops work `stop_budget` before the lease expires, and resumes on renewal. With [`Silence::Exit`], exits
    /// the process if work is still running at its deadline.
    pub(super) fn enforce_lease(&mut self) {
        let may_work = self.may_work();
        if self.has_joined() && may_work != self.work.is_permitted {
            self.work.is_permitted = may_work;
            self.log_lease_change();
            // `reconcile` then stops or restarts the work on each resource.
            self.mark_all_dirty();
        }

        let has_expired = self.now.long >= self.work_deadline();
        if has_expired && self.config.silence == Silence::Exit && !self.work.is_idle() {
            self.outputs.push_back(Output::Exit);
        }
    }

    /// Logs that work must stop because the lease is running out, or that it may resume.
    fn log_lease_change(&mut self) {
        if self.may_work() {
            self.log(LogEvent::Heard);
        } else {
            let silent_for = self.now.long.saturating_sub(self.sequencer.renewed_at());
            self.log(LogEvent::Silent(silent_for));
        }
    }

    /// When work must be asked to stop, unless a write is acknowledged first.
    pub(crate) fn stops_at(&self) -> Duration {
        let margin = match self.config.defect {
            Some(Defect::NoMargin) => Duration::ZERO,
            _ => self.config.stop_budget,
        };
        self.sequencer.lease_end().saturating_sub(margin)
    }

    /// The deadline for running work, unless a write is acknowledged first.
    fn work_deadline(&self) -> Duration {
        match self.phase {
            Phase::Present => self.sequencer.lease_end(),
            _ => self.previous_lease_end,
        }
    }

    /// When [`Self::enforce_lease`] must next act on running work.
    pub(super) fn lease_due(&self) -> Option<Duration> {
        if self.work.is_idle() {
            return None;
        }
        [self.stops_at(), self.work_deadline()]
            .into_iter()
            .find(|at| *at > self.now.long)
    }

    /// Ends the session: all work stops, and no resource is acquired for a TTL. The member then joins again
    /// with a new session.
    pub(super) fn end_session(&mut self, cause: SessionEnd) {
        let rejoin_delay = self.config.ttl;
        if self.has_joined() {
            // Remember when the old lease ends, because running work must have stopped by then.
            self.previous_lease_end = self.sequencer.lease_end();
            self.log(LogEvent::Lost {
                went_back: cause == SessionEnd::RegistryLostWrites,
                rests: rejoin_delay,
            });
        }

        self.renew_session_id();
        if self.config.name.is_none() {
            // A member without a fixed name is named after its session.
            self.name = self.session.to_string().into();
        }
        self.begin_session(self.now.long + rejoin_delay);

        // Read the registry afresh. The old view is kept only to find out what the registry has lost.
        let old_view = std::mem::take(&mut self.view);
        self.loss.session_ended(old_view, cause);
        self.sync = ViewSync::default();

        // The new session holds no locks, so this stops all running work.
        self.mark_all_dirty();
        self.reconcile();
    }
}
