//! Settings that are kept apart from [`Config`](super::Config), which cannot gain fields compatibly.

use std::time::Duration;

use super::ResourceList;

/// Further settings of a member. [`Group`](crate::Group) has a method for each.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Options {
    /// How long the registry may be unavailable without interrupting work.
    pub failover: Duration,
    /// Whether the caller acknowledges each start with [`Request::Started`](super::Request::Started).
    /// Otherwise, [`Output::Start`](super::Output::Start) counts as the acknowledgement.
    pub acknowledges_starts: bool,
    /// Whether the member joins only after [`Request::Ready`](super::Request::Ready). Until then, it writes only its
    /// heartbeat.
    pub awaits_readiness: bool,
    /// The longest time that work may run without a [`Request::Progress`](super::Request::Progress).
    pub progress_deadline: Option<Duration>,
    /// For how long the membership must be stable before this member, as the coordinator, moves running work.
    pub rebalance_delay: Duration,
    /// The resources that the group should have.
    pub resources: Option<ResourceList>,
}

impl Options {
    /// The least time between two progress reports that reach the state machine. The deadline is extended by
    /// this time, so that a dropped report cannot make work count as hanging.
    pub(crate) fn progress_interval(&self) -> Option<Duration> {
        Some((self.progress_deadline? / 10).min(Duration::from_secs(1)))
    }
}
