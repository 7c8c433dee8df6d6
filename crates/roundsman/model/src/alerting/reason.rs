//! The reason that an alert gives for a failure or a gap, as a value that rules can match on.
//!
//! The store holds the reason of a gap only as text, so this file both writes and parses that text.

use std::borrow::Cow;
use std::sync::Arc;

use crate::outcome::{InconclusiveReason, Reason};

/// Why a target fails or cannot be checked, or why a node is absent.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AlertReason {
    /// A reason that a status can have too, such as a failed check or [`Reason::NoLiveNode`].
    Status(Reason),
    /// The target's checks are inconclusive. Build this with `From`, which uses [`Self::Status`]
    /// for the reasons that both types have, so that equal descriptions are equal values.
    Inconclusive(InconclusiveReason),
    /// The node that checks the target has lost the path to it.
    LostPath(LostPath),
    /// The results of the node that checks the target do not arrive.
    NodeUnreachable,
    /// A text that no rule depends on: why a node is absent, or a gap's reason from another
    /// release.
    Other(Arc<str>),
}

/// How much of its network a node cannot reach.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LostPath {
    Uplink,
    /// The internet responds, but no host of the target's network does.
    Network,
}

impl LostPath {
    #[must_use]
    pub const fn description(self) -> &'static str {
        match self {
            Self::Uplink => "no uplink",
            Self::Network => "network unreachable",
        }
    }
}

impl AlertReason {
    /// None of the target's zones has a live node.
    pub const NO_LIVE_NODE: Self = Self::Status(Reason::NoLiveNode);
    /// The target can be checked again, but has no result yet.
    pub const NO_RESULT: Self = Self::Status(Reason::Unchecked);

    /// The text that messages show. The store holds it too, so the text of a gap must never change.
    #[must_use]
    pub fn description(&self) -> Cow<'_, str> {
        match self {
            Self::Status(reason) => reason.description().into(),
            Self::Inconclusive(reason) => reason.description().into(),
            Self::LostPath(path) => path.description().into(),
            Self::NodeUnreachable => "node unreachable".into(),
            Self::Other(text) => Cow::Borrowed(text),
        }
    }

    /// The inverse of [`Self::description`] for the stored reason of a gap. An unknown text is kept
    /// as [`Self::Other`].
    #[must_use]
    pub fn of_stored_gap(text: &str) -> Self {
        Self::of_gaps()
            .find(|reason| reason.description() == text)
            .unwrap_or_else(|| Self::Other(text.into()))
    }

    /// Every reason that this release gives for a gap.
    fn of_gaps() -> impl Iterator<Item = Self> {
        let lost_paths = [LostPath::Uplink, LostPath::Network].map(Self::LostPath);
        let inconclusive = InconclusiveReason::ALL.map(Self::from);
        let others = [Self::NodeUnreachable, Self::NO_LIVE_NODE, Self::NO_RESULT];
        lost_paths.into_iter().chain(inconclusive).chain(others)
    }

    /// Whether a lost path is the reason: the whole uplink, or the way to one network.
    #[must_use]
    pub const fn is_lost_path(&self) -> bool {
        matches!(self, Self::LostPath(_))
    }
}

impl From<InconclusiveReason> for AlertReason {
    fn from(reason: InconclusiveReason) -> Self {
        match reason {
            InconclusiveReason::Unable => Self::Status(Reason::Unable),
            InconclusiveReason::NameServer => Self::Status(Reason::NameServer),
            InconclusiveReason::Denied => Self::Status(Reason::Denied),
            other => Self::Inconclusive(other),
        }
    }
}

impl From<LostPath> for AlertReason {
    fn from(path: LostPath) -> Self {
        Self::LostPath(path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reason_of_every_gap_is_read_back_from_its_description() {
        for reason in AlertReason::of_gaps() {
            assert_eq!(AlertReason::of_stored_gap(&reason.description()), reason);
        }
    }

    #[test]
    fn an_inconclusive_reason_keeps_its_description() {
        for reason in InconclusiveReason::ALL {
            assert_eq!(
                AlertReason::from(reason).description(),
                reason.description()
            );
        }
    }

    #[test]
    fn an_unknown_stored_reason_keeps_its_text() {
        let reason = AlertReason::of_stored_gap("solar flare");
        assert_eq!(reason.description(), "solar flare");
    }
}
