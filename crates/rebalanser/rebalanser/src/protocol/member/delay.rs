//! Delays rebalancing while members come and go, so that a rolling deploy moves each resource once.
//!
//! A new member then receives nothing until an old one leaves, and takes over that member's resources.

use std::time::Duration;

use registry::Revision;

use crate::protocol::record::MemberRecord;
use crate::protocol::{SessionId, View};

/// Changes extend a delay to at most this many times its length, so that a member that keeps restarting
/// cannot prevent rebalancing.
const EXTENSIONS: u32 = 10;

#[derive(Clone, Copy, Debug)]
struct Period {
    began: Duration,
    ends: Duration,
}

#[derive(Clone, Debug, Default)]
pub(super) struct RebalanceDelay {
    /// The sessions that were in the group at the last plan.
    members: Vec<SessionId>,
    /// The revision of the group's settings, which `Group::rebalance` rewrites.
    settings_revision: Option<Revision>,
    /// The current delay.
    period: Option<Period>,
}

impl RebalanceDelay {
    /// Begins, extends or ends the delay that holds off rebalancing while members come and go.
    /// Returns when the delay ends, or `None` if resources may move now.
    pub(super) fn update(
        &mut self,
        now: Duration,
        delay: Duration,
        view: &View,
    ) -> Option<Duration> {
        let members_changed = !view.session_ids().eq(self.members.iter().copied());
        if members_changed {
            self.members = view.session_ids().collect();
            self.begin_or_extend(now, delay);
        }

        // An operator requests rebalancing by rewriting the settings.
        let revision = view.stored_settings().map(|stored| stored.revision);
        let previous_revision = std::mem::replace(&mut self.settings_revision, revision);
        let is_requested = previous_revision.is_some() && previous_revision != revision;

        // If all members are present and none holds a lock, the group is just starting, and has no
        // running work to keep in place.
        let is_starting = view
            .members()
            .all(|(_, record)| is_present_without_locks(view, record));

        let has_expired = self.period.is_some_and(|period| period.ends <= now);
        if has_expired || is_requested || is_starting {
            self.period = None;
        }
        self.period.map(|period| period.ends)
    }

    fn begin_or_extend(&mut self, now: Duration, delay: Duration) {
        let began = self.period.map_or(now, |period| period.began);
        let latest_end = began.saturating_add(delay.saturating_mul(EXTENSIONS));
        let ends = now.saturating_add(delay).min(latest_end);
        self.period = Some(Period { began, ends });
    }
}

fn is_present_without_locks(view: &View, record: &MemberRecord) -> bool {
    match record.session() {
        Some(session) => !view.holds_any_lock(session),
        None => false,
    }
}
