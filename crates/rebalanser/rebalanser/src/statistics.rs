//! A member's state and counters, for health checks and metrics.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use crate::lease::Lease;
use crate::protocol::{self, Ending};

/// A snapshot of one member's state. The values for the group are at most a second old while the
/// registry is reachable.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Statistics {
    /// Whether the member is in the group and holds a valid lease, so that it may work.
    pub ready: bool,
    /// Whether the member has joined. This stays true while the registry is unreachable.
    pub joined: bool,
    /// Whether it waits for [`Events::mark_ready`](crate::Events::mark_ready) before it joins.
    pub starting: bool,
    /// Whether it is handing its resources over in order to leave.
    pub leaving: bool,
    /// Whether an operator has drained it.
    pub drained: bool,
    /// Whether the member is the group's coordinator.
    pub coordinator: bool,
    /// The reason why the member has permanently left the group, if it has.
    pub ended: Option<Ending>,
    /// The time since its event loop last ran. A healthy loop runs at least once a second.
    pub since_last_turn: Duration,
    /// The time until its work must stop, unless the registry confirms another write.
    pub lease_remaining: Duration,
    /// The number of members in the group.
    pub members: usize,
    /// The number of resources in the group.
    pub resources: usize,
    /// The number of resources in the group whose work has not started, hangs or keeps failing, or whose holder
    /// uses [`Silence::Wait`](crate::Silence::Wait) and has been silent for its TTL.
    pub unserved: usize,
    /// The number of resources that vanished when the registry was wiped or restored; see
    /// [`View::lost`](protocol::View::lost).
    pub lost: usize,
    /// Whether the member polls the registry, because its watch delivers no events.
    pub watch_stalled: bool,
    /// The number of resources that the plan assigns to this member.
    pub assigned: usize,
    /// The number of resources on which this member works, including work that is stopping.
    pub running: usize,
    /// The number of resources that keep failing on this member, or did until they were moved away.
    pub failing: usize,
    /// How often work was started.
    pub starts: u64,
    /// How often work failed.
    pub failures: u64,
    /// How often work missed its progress deadline. Each time also counts as a failure.
    pub hangs: u64,
    /// How often work did not end within the stop timeout, and its resource was released anyway.
    pub abandoned: u64,
    /// How often all work was stopped because the registry confirmed no write in time.
    pub lease_expirations: u64,
    /// How often the member found that it was evicted, or that the registry had lost writes.
    pub evictions: u64,
    /// The number of requests sent to the registry.
    pub registry_requests: u64,
    /// The number of registry requests that failed.
    pub registry_errors: u64,
    /// The latest registry error. Cleared when the registry next confirms a write.
    pub last_error: Option<String>,
    /// Problems that an operator should fix, such as a TTL that is too short or an etcd without compaction.
    pub warnings: Vec<String>,
}

/// The state that the driver publishes. Times are on the member's longer clock.
#[derive(Clone, Debug, Default)]
pub(crate) struct Published {
    pub(crate) statistics: Statistics,
    pub(crate) turned_at: Duration,
    pub(crate) stops_at: Duration,
    /// The warnings that follow from the state machine, in addition to those in `statistics`.
    pub(crate) warnings: Vec<String>,
}

impl Published {
    /// Updates everything that takes constant time.
    pub(crate) fn update(&mut self, core: &protocol::Member, now: Duration) {
        let statistics = &mut self.statistics;
        let view = core.view();
        (self.turned_at, self.stops_at) = (now, core.stops_at());
        statistics.joined = core.has_joined();
        statistics.starting = core.is_starting();
        statistics.leaving = core.is_leaving();
        statistics.drained = view.drained.contains(core.name());
        statistics.coordinator = core.is_coordinator();
        statistics.members = view.cards.len();
        statistics.resources = view.resources.len();
        statistics.assigned = view.share_size(core.name());
        (statistics.failing, statistics.failures) = core.failures();
        statistics.hangs = core.hangs();
    }
}

/// Reads a member's [`Statistics`] from any thread, also after the member has left or while its runtime is blocked.
#[derive(Clone, Debug)]
pub struct Monitor {
    pub(crate) published: watch::Receiver<Published>,
    pub(crate) lease: Arc<Lease>,
}

impl Monitor {
    /// Returns the member's current statistics.
    #[must_use]
    pub fn statistics(&self) -> Statistics {
        let published = self.published.borrow().clone();
        let now = self.lease.now().long;
        let mut statistics = published.statistics;
        statistics.warnings.extend(published.warnings);
        if statistics.joined {
            statistics.lease_remaining = published.stops_at.saturating_sub(now);
        }
        statistics.ready = !statistics.lease_remaining.is_zero();
        statistics.since_last_turn = now.saturating_sub(published.turned_at);
        statistics.running = self.lease.running();
        statistics
    }
}
