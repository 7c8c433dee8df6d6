//! Describes why a target cannot be checked, for the alert about its gap.

use std::sync::Arc;

use base::Duration;
use model::InconclusiveReason;
use model::alerting::{AlertReason, LostPath};

/// In characters.
const DETAIL_MAX: usize = 200;

/// The detail of the gaps on a node that has an uplink, but receives nothing from its peers.
/// It is stored with each gap, so it must never change.
const NO_PEER: &str = "no other node responds";

/// Whether a gap with this detail has the cause [`Cause::cut_off`].
pub(crate) fn is_cut_off_detail(detail: Option<&str>) -> bool {
    detail == Some(NO_PEER)
}

/// Why a target has a *gap*: a time in which no node gets a result for it, because its checks are
/// *inconclusive* (they neither pass nor fail) or do not run. Without an alert about the gap, the
/// target would keep showing its last state, and an outage would go unnoticed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Cause {
    /// The part that is the same for all targets with this cause.
    pub(crate) reason: AlertReason,
    pub(crate) detail: Option<Arc<str>>,
    /// How long the target had already been without a result when this cause appeared. The wait
    /// before the alert about the gap is that much shorter.
    pub(crate) without_result_for: Duration,
}

impl Cause {
    /// The cause of an inconclusive check. `NothingAnswers` stands for a lost uplink if it has no
    /// detail, and otherwise for an unreachable node, which the detail explains.
    pub(crate) fn of(inconclusive: InconclusiveReason, detail: Option<Arc<str>>) -> Self {
        let reason = match (inconclusive, &detail) {
            (InconclusiveReason::NothingAnswers, None) => AlertReason::LostPath(LostPath::Uplink),
            (InconclusiveReason::NothingAnswers, Some(_)) => AlertReason::NodeUnreachable,
            _ => AlertReason::from(inconclusive),
        };
        let detail = detail.map(|text| String::from_iter(text.chars().take(DETAIL_MAX)).into());
        Self::new(reason, detail)
    }

    pub(crate) const fn new(reason: AlertReason, detail: Option<Arc<str>>) -> Self {
        Self {
            reason,
            detail,
            without_result_for: Duration::ZERO,
        }
    }

    /// None of the target's zones has a live node.
    pub(crate) const fn no_live_node(detail: Option<Arc<str>>) -> Self {
        Self::new(AlertReason::NO_LIVE_NODE, detail)
    }

    pub(super) fn lost_uplink() -> Self {
        Self::of(InconclusiveReason::NothingAnswers, None)
    }

    /// This node has an uplink, but receives nothing from its peers.
    pub(crate) fn cut_off() -> Self {
        Self::of(InconclusiveReason::NothingAnswers, Some(NO_PEER.into()))
    }

    /// The target's owner is alive, but its results do not arrive.
    pub(crate) fn silent_owner() -> Self {
        let detail = "the owner's results do not arrive".into();
        Self::of(InconclusiveReason::NothingAnswers, Some(detail))
    }

    /// The target can be checked again, but has no result yet.
    pub(crate) const fn no_result() -> Self {
        Self::new(AlertReason::NO_RESULT, None)
    }

    /// Whether a lost path is the cause: the whole uplink, or the way to one network.
    pub(crate) const fn is_lost_path(&self) -> bool {
        self.reason.is_lost_path()
    }

    /// The reason under which gaps are grouped to time their alerts. All lost paths count as a lost
    /// uplink here, because the loss of one network may turn out to be that of the uplink.
    pub(crate) fn class(&self) -> AlertReason {
        if self.reason.is_lost_path() {
            AlertReason::LostPath(LostPath::Uplink)
        } else {
            self.reason.clone()
        }
    }

    pub(crate) fn is_no_live_node(&self) -> bool {
        self.reason == AlertReason::NO_LIVE_NODE
    }
}
