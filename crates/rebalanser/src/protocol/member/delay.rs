//! Delays rebalancing while members come and go, so that a rolling deploy moves each resource once.
//!
//! A new member then receives nothing until an old one leaves, and takes over that member's resources.

use std::time::Duration;

use registry::Revision;

use crate::protocol::{SessionId, View};

/// Changes extend a delay to at most this many times its length, so that a member that keeps restarting
/// cannot prevent rebalancing.
const EXTENSIONS: u32 = 10;

#[derive(Clone, Debug, Default)]
pub(super) struct RebalanceDelay {
    members: Vec<SessionId>,
    /// The revision of the group's settings, which `Group::rebalance` rewrites.
    settings: Option<Revision>,
    /// When the current delay began, and when it ends.
    period: Option<(Duration, Duration)>,
}

impl RebalanceDelay {
    /// Returns the time until which running work stays in place, or `None` if it may move now.
    pub(super) fn until(
        &mut self,
        now: Duration,
        delay: Duration,
        view: &View,
    ) -> Option<Duration> {
        if !view.ranks().eq(self.members.iter().copied()) {
            self.members = view.ranks().collect();
            let began = self.period.map_or(now, |(began, _)| began);
            let latest = began.saturating_add(delay.saturating_mul(EXTENSIONS));
            self.period = Some((began, now.saturating_add(delay).min(latest)));
        }
        let settings = view.charter.as_ref().map(|seen| seen.revision);
        let before = std::mem::replace(&mut self.settings, settings);
        let is_requested = before.is_some() && before != settings;
        // Nothing needs to stay in place in a group that is just starting.
        let mut sessions = view.cards.values().map(|seen| seen.value.life);
        let is_idle = sessions.all(|it| it.is_some_and(|it| view.held_by(it).next().is_none()));
        self.period
            .take_if(|(_, until)| *until <= now || is_requested || is_idle);
        self.period.map(|(_, until)| until)
    }
}
