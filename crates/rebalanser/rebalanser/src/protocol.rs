//! The group protocol as a pure state machine, without sockets, clocks or tasks.
//!
//! [`Member`] receives inputs with the current time and returns the actions to perform.
//! [`crate::Group::join`] drives it against a real registry, and a simulator can drive it against a
//! faulty one. Start reading at [`Member::handle`].
//!
//! **Leases are renewed by writes.** Every write of a member checks that its heartbeat record is unchanged,
//! and updates that record. The lease lasts one TTL from the time at which the last acknowledged write was
//! *sent*. Work is asked to stop earlier, by `Config::stop_budget` plus 1 % of the TTL. Other members take
//! over once they have seen the heartbeat unchanged for a whole TTL on their own clocks. The registry's clock
//! and leases are not used.
//!
//! `sequencer.rs` renews the lease, `member/lease.rs` stops work when renewals fail, and `member/reconcile.rs`
//! hands resources over.
//!
//! | Write | Conditions besides the member's own heartbeat |
//! |---|---|
//! | join | The name's record is unchanged. A session writes its first heartbeat before it joins. |
//! | evict a member | That member's heartbeat is unchanged. |
//! | acquire a resource | The lock is unchanged and its last holder is gone. For a new lock, the resource's record is unchanged. |
//! | acknowledge a start | The lock is unchanged. |
//! | add or remove a declared resource | The resource's record is unchanged. |
//! | delete a lock | The lock is unchanged, its holder is gone, and its resource is absent. |
//! | release a resource | The lock is unchanged since it was acquired. Sent only after the work has stopped. |
//! | plan | The coordinator's epoch and the plan are unchanged. |

mod config;
mod divert;
mod heartbeats;
mod lists;
mod log_event;
mod member;
mod options;
pub mod plan;
mod queries;
pub mod record;
mod resource_list;
mod sequencer;
mod timing;
mod view;

use std::time::Duration;

use registry::{Event, Key, Op, Reply, Revision};

#[doc(hidden)]
pub use config::Defect;
pub(crate) use config::OTHER_GROUP;
pub use config::{Config, ConfigError, Silence, Strategy};
pub use log_event::{Ending, LogEvent};
pub use member::Member;
pub use options::Options;
pub use record::{Name, SessionId};
pub use resource_list::ResourceList;
pub(crate) use resource_list::checked_name;
pub(crate) use timing::Timing;
pub use view::{Versioned, View};

/// The time since the member's start, read from two clocks.
///
/// A clock can lose time: NTP slows some clocks, and a system suspend stops others. The protocol uses `long`
/// where acting late is unsafe, and `short` where acting early is unsafe.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Now {
    /// An upper bound on the elapsed time. All deadlines use this clock.
    pub long: Duration,
    /// A lower bound on the elapsed time.
    pub short: Duration,
}

impl From<Duration> for Now {
    /// Uses one trusted clock for both bounds.
    fn from(since_start: Duration) -> Self {
        Self {
            long: since_start,
            short: since_start,
        }
    }
}

/// Identifies a registry request, so that its response can be matched to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

/// The outcome of a registry request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Response {
    /// The registry's reply.
    Reply(Reply),
    /// The request was not applied. Contains the reason.
    Failed(String),
    /// The request may have been applied, or may still be applied later.
    Unknown,
}

/// An input for [`Member::handle`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// The time returned by [`Member::deadline`] has been reached.
    Tick,
    /// A registry request has completed or timed out.
    Answered(Ticket, Response),
    /// The registry watch, started by [`Output::Watch`], delivered these events.
    Events(Vec<Event>),
    /// The registry watch has ended, and events may be missing.
    Gap,
    /// The application has finished preparing a resource after [`Output::Prepare`].
    Prepared(Name),
    /// The work on this resource with this fencing token has ended, on request or by itself.
    Stopped(Name, u64),
    /// Hand over all resources and leave the group.
    Leave,
}

/// An input for [`Member::request`]. It is separate from [`Input`] because only this enum may gain variants.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Request {
    /// The work on this resource with this fencing token has ended and reported a failure.
    Failed(Name, u64),
    /// The work on this resource with this fencing token has ended and reported success.
    Completed(Name, u64),
    /// The work on this resource with this fencing token has ended through no fault of its own. Start it again at once.
    Interrupted(Name, u64),
    /// The work has ended by itself, but what it has left behind may still use the resource. Start it again, and keep
    /// the resource until the end of this run or of the next is reported.
    Retry {
        /// The resource's name.
        resource: Name,
        /// The work's fencing token.
        token: u64,
        /// Whether the work has failed.
        has_failed: bool,
    },
    /// The application can work, so the member may join; see [`Options::awaits_readiness`].
    Ready,
    /// The work on this resource with this fencing token has noticed that its lease expired. Stop that work.
    Expire(Name, u64),
    /// Confirms that this earlier session with the member's name has ended; see [`Config::replaces`].
    Replace(SessionId),
    /// The work on this resource with this fencing token has started; see [`Options::acknowledges_starts`].
    Started(Name, u64),
    /// The work on this resource with this fencing token has made progress; see [`Options::progress_deadline`].
    Progress(Name, u64),
    /// The work on this resource with this fencing token does nothing any more, but cannot end yet.
    Unserved(Name, u64),
    /// Replaces [`Options::resources`].
    Declare(ResourceList),
}

/// An action that the caller of [`Member::poll`] must perform.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Send this request to the registry, and return the outcome as [`Input::Answered`].
    Submit(Ticket, Op),
    /// Replace the current watch with one for this prefix, starting after this revision.
    Watch(Key, Revision),
    /// Prepare for a resource that another member still holds, then send [`Input::Prepared`].
    Prepare(Name),
    /// The prepared resource is no longer assigned to this member.
    Aborted(Name),
    /// Start work on a resource.
    Start {
        /// The resource's name.
        resource: Name,
        /// The fencing token, which is larger than any earlier token for this resource.
        token: u64,
    },
    /// Stop the work on a resource, then send [`Input::Stopped`].
    Stop {
        /// The resource's name.
        resource: Name,
        /// The work's fencing token.
        token: u64,
        /// The time at which other members may take over, even if the work has not ended.
        by: Duration,
    },
    /// The end of the lease. All work must end by this time, unless a later `Until` extends it.
    Until(Duration),
    /// The work did not stop in time, and its resource is released to other members.
    Abandoned {
        /// The resource's name.
        resource: Name,
        /// The work's fencing token.
        token: u64,
    },
    /// Write this event to the log.
    Say(LogEvent),
    /// Exit the process immediately, because work is still running while other members take over.
    Exit,
    /// The member has left the group and produces no further output.
    Ended(Ending),
}

/// The values that differ for each start of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BootInfo {
    /// A random seed, which must also differ between machines.
    pub seed: u64,
    /// Microseconds since the Unix epoch. Fencing tokens start at this value, so that they increase even if
    /// the registry is wiped.
    pub wall_micros: u64,
}
