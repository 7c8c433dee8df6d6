//! The results of putting and deleting a target.
//!
//! The node answers every kind of request with an [`Answer`]. These types have only the cases that
//! one request can have, so that callers can match on them exhaustively.

use base::Version;
use health::Answer;

/// The result of [`NodeHandle::put`](super::NodeHandle::put).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PutOutcome {
    /// The target is new.
    Created(Version),
    Replaced(Version),
    /// The config file defines the target, so nothing was changed.
    FromFile,
    /// The maximum number of targets has been reached, so nothing was changed.
    Full,
    /// The definition does not compile, or a member cannot decode it, so nothing was changed.
    Refused(String),
}

impl PutOutcome {
    /// Returns `None` for an answer that the node gives only to other requests.
    pub(crate) const fn of(answer: Answer) -> Option<Self> {
        match answer {
            Answer::Created(version) => Some(Self::Created(version)),
            Answer::Replaced(version) => Some(Self::Replaced(version)),
            Answer::FromFile => Some(Self::FromFile),
            Answer::Full => Some(Self::Full),
            Answer::Deleted(_)
            | Answer::NotFound
            | Answer::Accepted
            | Answer::NoCluster
            | Answer::Alive => None,
        }
    }
}

/// The result of [`NodeHandle::delete`](super::NodeHandle::delete).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeleteOutcome {
    /// The API's definition of the target is gone.
    Deleted(Version),
    /// There is no target of this name.
    NotFound,
    /// Only the config file defines the target, so nothing was changed.
    FromFile,
}

impl DeleteOutcome {
    /// Returns `None` for an answer that the node gives only to other requests.
    pub(crate) const fn of(answer: Answer) -> Option<Self> {
        match answer {
            Answer::Deleted(version) => Some(Self::Deleted(version)),
            Answer::NotFound => Some(Self::NotFound),
            Answer::FromFile => Some(Self::FromFile),
            Answer::Created(_)
            | Answer::Replaced(_)
            | Answer::Full
            | Answer::Accepted
            | Answer::NoCluster
            | Answer::Alive => None,
        }
    }
}
