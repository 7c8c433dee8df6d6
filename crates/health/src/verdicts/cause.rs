//! Why a target cannot be checked.

use std::sync::Arc;

use base::Duration;
use model::alerting::{NO_UPLINK, SILENT_NETWORK};
use model::{InconclusiveReason, Reason};

/// The maximum number of characters in a cause's detail.
const DETAIL_MAX: usize = 200;

/// The detail of the gaps on a node that has an uplink, but receives nothing from its peers.
pub(crate) const NO_PEER: &str = "no other node responds";

/// Why a target cannot be checked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Cause {
    /// A short description, which is the same for all targets with this cause.
    pub(crate) reason: Arc<str>,
    pub(crate) detail: Option<Arc<str>>,
    /// How long the target has already been without a result. The gap becomes an incident that much sooner.
    pub(crate) delay: Duration,
}

impl Cause {
    /// The cause of an inconclusive check.
    pub(crate) fn of(inconclusive: InconclusiveReason, detail: Option<Arc<str>>) -> Self {
        let reason = match (inconclusive, &detail) {
            (InconclusiveReason::NothingAnswers, None) => NO_UPLINK,
            (InconclusiveReason::NothingAnswers, Some(_)) => "node unreachable",
            _ => inconclusive.description(),
        };
        let detail = detail.map(|text| String::from_iter(text.chars().take(DETAIL_MAX)).into());
        Self::new(reason, detail)
    }

    pub(crate) fn new(reason: &str, detail: Option<Arc<str>>) -> Self {
        Self {
            reason: reason.into(),
            detail,
            delay: Duration::ZERO,
        }
    }

    /// None of the target's zones has a live node.
    pub(crate) fn no_live_node(detail: Option<Arc<str>>) -> Self {
        Self::new(&Reason::NoLiveNode.description(), detail)
    }

    /// The target's owner is alive, but its results do not arrive.
    pub(crate) fn silent_owner() -> Self {
        let detail = "the owner's results do not arrive".into();
        Self::of(InconclusiveReason::NothingAnswers, Some(detail))
    }

    /// The target can be checked again, but has no result yet.
    pub(crate) fn no_result() -> Self {
        Self::new(&Reason::Unchecked.description(), None)
    }

    /// Whether a lost path is the cause: the whole uplink, or the way to one network.
    pub(crate) fn is_no_uplink(&self) -> bool {
        [NO_UPLINK, SILENT_NETWORK].contains(&&*self.reason)
    }

    /// The reason under which gaps are timed together. A lost network may turn out to be a lost uplink.
    pub(crate) fn class(&self) -> Arc<str> {
        if *self.reason == *SILENT_NETWORK {
            NO_UPLINK.into()
        } else {
            Arc::clone(&self.reason)
        }
    }

    pub(crate) fn is_no_live_node(&self) -> bool {
        *self.reason == Reason::NoLiveNode.description()
    }
}
