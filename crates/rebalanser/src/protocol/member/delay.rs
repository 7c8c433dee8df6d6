//! Delays rebalancing while members come and go, so that a rolling deploy moves each resource once.
//!
//! A new member then receives nothing until an old one leaves, and takes over that member's resources.

use std::time::Duration;

use registry::Revision;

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
    members: Vec<SessionId>,
    /// The revision of the group's settings, which `Group::rebalance` rewrites.
    settings: Option<Revision>,
    /// The current delay.
    period: Option<Period>,
}

impl RebalanceDelay {
    /// Returns the time until which running work stays in place, or `None` if it may move now.
    pub(super) fn until(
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

        let settings = view.charter.as_ref().map(|seen| seen.revision);
        let before = std::mem::replace(&mut self.settings, settings);
        let is_requested = before.is_some() && before != settings;

        // Nothing needs to stay in place in a group that is just starting.
        let holds_nothing = |session| view.held_by(session).next().is_none();
        let is_idle = view
            .cards
            .values()
            .all(|record| record.value.life.is_some_and(holds_nothing));

        self.period
            .take_if(|period| period.ends <= now || is_requested || is_idle);
        self.period.map(|period| period.ends)
    }

    fn begin_or_extend(&mut self, now: Duration, delay: Duration) {
        let began = self.period.map_or(now, |period| period.began);
        let latest_end = began.saturating_add(delay.saturating_mul(EXTENSIONS));
        let ends = now.saturating_add(delay).min(latest_end);
        self.period = Some(Period { began, ends });
    }
}
