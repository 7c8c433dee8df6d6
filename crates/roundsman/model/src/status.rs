//! A target's state and its recent transitions, as all nodes show them.
//!
//! A status includes a count of transitions and the last eight of them. A client that polls rarely thus still
//! sees a short outage, and the time of the last change (`since`) survives a restart.

use std::net::IpAddr;
use std::sync::Arc;

use base::Wall;

use crate::Private;
use crate::alerting::Flapping;
use crate::outcome::{InconclusiveReason, Reason};

/// The four states of a target.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum State {
    /// The target has no verdict yet, or its failure is unconfirmed.
    #[default]
    Unknown,
    /// The target's checks pass.
    Up,
    /// The target's checks fail.
    Down,
    /// The target is not checked.
    Paused,
}

impl State {
    /// All states in display order, worst first.
    pub const ALL: [Self; 4] = [Self::Down, Self::Unknown, Self::Up, Self::Paused];

    /// The state's name in the API, the web UI and metrics.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Unknown => "unknown",
            Self::Up => "up",
            Self::Down => "down",
            Self::Paused => "paused",
        }
    }

    /// The state with this name.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|state| state.name() == name)
    }
}

/// A change of state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Transition {
    /// Numbers the target's transitions from 1. A skipped number means that transitions were missed.
    pub number: u32,
    /// When the change was decided.
    pub at: Wall,
    /// The state before.
    pub from: State,
    /// The state after.
    pub to: State,
    /// The reason; [`Reason::None`] for a change to up or paused. A transition from up to up records the crash
    /// of a container that was restarted in time, and has its cause.
    pub reason: Reason,
    /// The sequence number of the store write. It orders one process's transitions across all targets.
    pub seq: u64,
}

impl Transition {
    /// Whether this records the crash of a container whose target has stayed up.
    #[must_use]
    pub fn is_crash(&self) -> bool {
        self.from == State::Up && self.to == State::Up && self.reason != Reason::None
    }
}

/// When and where a probe began to fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Onset {
    /// The last passed check, or when a target that has never passed was added.
    pub passed_at: Wall,
    /// The first of the consecutive failed checks.
    pub failed_at: Wall,
    /// The address that failed, if the probe contacted the target directly.
    pub address: Option<IpAddr>,
}

/// The end of a maintenance window, a silence, a shared ring or a dependency's outage, once the
/// target's owner has acted on it.
///
/// Released nodes store only the time, and not why it was written. A reader therefore names the
/// meaning that it relies on: a confirmation, a job's wait, or an end that the outage has outlasted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Resumed(Option<Wall>);

impl Resumed {
    /// Nothing is confirmed or awaited.
    pub const NONE: Self = Self(None);

    /// A check that began after `end` has failed, so the outage continues.
    #[must_use]
    pub const fn confirmation(end: Wall) -> Self {
        Self(Some(end))
    }

    /// A job has until its first run after `end`.
    #[must_use]
    pub const fn job_wait(end: Wall) -> Self {
        Self(Some(end))
    }

    /// For a probe: whether a failed check has confirmed the outage after an end at `earliest` or later.
    #[must_use]
    pub fn is_confirmed_since(self, earliest: Wall) -> bool {
        self.0.is_some_and(|end| end >= earliest)
    }

    /// For a job: the time after which its next run is awaited. A success clears it.
    #[must_use]
    pub const fn job_waits_since(self) -> Option<Wall> {
        self.0
    }

    /// For alerts: the latest end of a shared ring or a suppression that the outage has outlasted.
    #[must_use]
    pub const fn outlasted_end(self) -> Option<Wall> {
        self.0
    }

    /// Only for decoding a status.
    #[must_use]
    pub const fn from_stored(time: Wall) -> Self {
        Self(Some(time))
    }

    /// Only for encoding a status.
    #[must_use]
    pub const fn stored(self) -> Option<Wall> {
        self.0
    }
}

/// A target's state with its history.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// Up, down, unknown or paused.
    pub state: State,
    /// When the target entered this state.
    pub since: Wall,
    /// The number of the last transition; 0 before the first.
    pub transition: u32,
    /// Why the target is in this state; [`Reason::None`] when up.
    pub reason: Reason,
    /// The detail of the outcome that made the last transition.
    pub detail: Option<Private>,
    /// The last transitions, oldest first, at most [`Status::RECENT_MAX`].
    pub recent: Box<[Transition]>,
    /// The end of a suppression that the owner has acted on.
    pub resumed: Resumed,
    /// How the current outage began. Jobs have none, and a stored status may lack it.
    pub onset: Option<Onset>,
    /// Set if the target was flapping at its last transition.
    pub flapping: Option<Flapping>,
}

impl Status {
    /// Whether the target fails, but too few other nodes have confirmed that.
    #[must_use]
    pub fn is_unconfirmed(&self) -> bool {
        self.state == State::Unknown && self.reason == Reason::Unconfirmed
    }

    /// Whether the target is down or unconfirmed.
    #[must_use]
    pub fn is_outage(&self) -> bool {
        self.state == State::Down || self.is_unconfirmed()
    }

    /// Why the target cannot be checked until the config changes. It is stored as the detail, because
    /// `unknown` with a reason is an unconfirmed outage.
    #[must_use]
    pub fn permanent_gap_cause(&self) -> Option<InconclusiveReason> {
        let has_no_verdict = self.state == State::Unknown && self.reason == Reason::None;
        let detail = self.detail.as_ref().filter(|_| has_no_verdict)?.for_node();
        let mut all = InconclusiveReason::PERMANENT_GAP_CAUSES.into_iter();
        all.find(|it| it.description() == detail)
    }

    /// Whether the target is `unknown` because its container is gone. Like a permanent gap cause, that
    /// is stored as the detail, because `unknown` with a reason is an outage.
    #[must_use]
    pub fn is_container_gone(&self) -> bool {
        let is_gone =
            |detail: &Private| detail.for_node() == InconclusiveReason::Gone.description();
        self.state == State::Unknown && self.detail.as_ref().is_some_and(is_gone)
    }

    /// When the target last became up or paused; the earliest possible time if that is not known.
    #[must_use]
    pub fn last_recovery(&self) -> Wall {
        let mut recent = self.recent.iter();
        let last = recent.rfind(|it| matches!(it.to, State::Up | State::Paused));
        last.map_or(Wall(i64::MIN), |it| it.at)
    }

    /// How many transitions a status carries.
    pub const RECENT_MAX: usize = 8;

    /// The status of a target that has no verdict yet.
    #[must_use]
    pub fn new(since: Wall) -> Self {
        Self {
            since,
            ..Self::default()
        }
    }

    /// Returns the status after a change to `to`, which was decided at `at` and stored by write number `seq`.
    /// A change from `Down` to `Down` only updates the reason, and keeps `since`.
    #[must_use]
    pub fn changed(
        &self,
        to: State,
        at: Wall,
        reason: Reason,
        detail: Option<Arc<str>>,
        seq: u64,
    ) -> Self {
        let transition = Transition {
            number: self.transition.saturating_add(1),
            at,
            from: self.state,
            to,
            reason,
            seq,
        };

        let skip = (self.recent.len() + 1).saturating_sub(Self::RECENT_MAX);
        let recent = self
            .recent
            .iter()
            .skip(skip)
            .copied()
            .chain([transition])
            .collect();

        let mut next = Self {
            state: to,
            since: match (self.state, to) {
                (State::Down, State::Down) => self.since,
                _ => at,
            },
            transition: transition.number,
            reason,
            detail: detail.map(Private::from),
            recent,
            resumed: match to {
                State::Down | State::Unknown => self.resumed,
                State::Up | State::Paused => Resumed::NONE,
            },
            onset: None,
            flapping: None,
        };
        next.onset = self.onset.filter(|_| next.is_outage());
        next.flapping = Flapping::after(self, &next, at);
        next
    }
}

/// A notification that a target has changed its state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The target's name.
    pub target: Arc<str>,
    /// The change.
    pub transition: Transition,
    /// The detail of the check outcome that caused the change.
    pub detail: Option<Private>,
    /// The only node that saw the outage. It is `None` if another node's vote confirmed the outage.
    pub seen_only_by: Option<Arc<str>>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_keeps_its_last_eight_transitions_with_consecutive_numbers() {
        let mut status = Status::new(Wall(0));
        for i in 1..=20 {
            let to = if i % 2 == 0 { State::Up } else { State::Down };
            status = status.changed(to, Wall(i), Reason::Refused, None, i.unsigned_abs());
        }
        assert_eq!(status.transition, 20);
        assert_eq!(status.since, Wall(20));
        assert_eq!(status.recent.len(), Status::RECENT_MAX);
        let numbers: Vec<u32> = status.recent.iter().map(|t| t.number).collect();
        assert_eq!(numbers, [13, 14, 15, 16, 17, 18, 19, 20]);
        assert!(
            status
                .recent
                .windows(2)
                .all(|pair| pair[0].to == pair[1].from)
        );
    }

    #[test]
    fn every_state_is_found_by_its_name() {
        for state in State::ALL {
            assert_eq!(State::from_name(state.name()), Some(state));
        }
        assert_eq!(State::from_name("dead"), None);
    }
}
