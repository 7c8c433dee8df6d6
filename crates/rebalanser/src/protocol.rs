//! The protocol: what a member decides, without sockets, clocks or tasks.
//!
//! [`Member`] takes what has happened and the time, and says what is to be done; [`crate::Group::join`] drives it on a real
//! registry, a simulator may drive it on a bad one. Start reading at [`Member::handle`].
//!
//! **Leases are timed by writes.** Every write of a member compares its own beat with what it last left there and writes
//! it anew. Work ends a stop budget and a hundredth before the time to live has passed since the last acknowledged write was
//! *sent*; others take over once they have seen the same beat stand still for the whole time to live by their own clock.
//! The registry's clock and its leases play no part.
//!
//! | write | compares besides the own beat |
//! |---|---|
//! | join | its name as read; a life begins with its beat, and joins once that stands |
//! | evict a member | its beat, as it stood still |
//! | take a resource | its lock as read, and that its last holder is gone; for a new lock, the resource as read |
//! | delete a lock | the lock as read, that its holder is gone, and that its resource is absent |
//! | release a resource | its lock as it was taken; only after work on it has stopped |
//! | plan | the coordinator's epoch and the plan as read |

mod beats;
mod config;
mod divert;
mod member;
mod outlook;
mod pen;
pub mod plan;
pub mod record;
mod say;
mod timing;
mod view;

use std::time::Duration;

use registry::{Event, Key, Op, Reply, Revision};

#[doc(hidden)]
pub use config::Defect;
pub(crate) use config::OTHER_GROUP;
pub use config::{Config, ConfigError, Silence, Strategy};
pub use member::Member;
pub use record::{Life, Name};
pub use say::{Ending, Said};
pub(crate) use timing::Timing;
pub use view::{Seen, View};

/// A moment on two clocks of one machine, each since the member's start.
///
/// Clocks are wrong in two ways: time services slew some, and suspended machines stop others. Where being late is dangerous
/// the longer time counts, where being early is, the shorter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Now {
    /// At least as much as has really passed. All deadlines are on this clock.
    pub long: Duration,
    /// At most as much as has really passed.
    pub short: Duration,
}

impl From<Duration> for Now {
    /// One clock that can be trusted.
    fn from(since_start: Duration) -> Self {
        Self {
            long: since_start,
            short: since_start,
        }
    }
}

/// Names a request to the registry, so that its answer finds back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

/// What became of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The registry's reply.
    Reply(Reply),
    /// Certainly not carried out, and why.
    Failed(String),
    /// Carried out, or not, or still to be.
    Unknown,
}

/// What can happen to a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// The deadline has come.
    Tick,
    /// The registry answered, or won't.
    Answered(Ticket, Answer),
    /// The watch told this.
    Events(Vec<Event>),
    /// The watch has ended, and events may be missing.
    Gap,
    /// The user is ready for a resource that it was told to prepare.
    Prepared(Name),
    /// Work on a resource under this token has ended, told so or by itself.
    Stopped(Name, u64),
    /// Give everything to others, then go.
    Leave,
}

/// Further inputs, for [`Member::request`]. Unlike [`Input`], this enum may grow.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Request {
    /// Like [`Input::Stopped`], for work that reported a failure.
    Failed(Name, u64),
    /// Like [`Input::Stopped`], for work that reported success.
    Completed(Name, u64),
    /// Stop this work, because it has seen its lease expire.
    Expire(Name, u64),
    /// This life of the member's name is certainly over; see [`Config::replaces`].
    Replace(Life),
}

/// What a member wants done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Ask the registry, and hand the answer back.
    Submit(Ticket, Op),
    /// Watch this prefix after this revision, instead of what was watched before.
    Watch(Key, Revision),
    /// Get ready for a resource, which another member still uses; then say [`Input::Prepared`].
    Prepare(Name),
    /// The resource that was prepared for comes not.
    Aborted(Name),
    /// Begin to work on a resource.
    Start {
        /// Which.
        resource: Name,
        /// Larger than that of every earlier start of work on this resource, by anybody.
        token: u64,
    },
    /// End the work on a resource; then say [`Input::Stopped`].
    Stop {
        /// Which.
        resource: Name,
        /// Under which token it works.
        token: u64,
        /// When others may take over though it hasn't ended.
        by: Duration,
    },
    /// All work must have ended by then, unless a later one is told.
    Until(Duration),
    /// Work hasn't ended in time, and the resource goes to others.
    Abandoned {
        /// Which.
        resource: Name,
        /// Under which token it works.
        token: u64,
    },
    /// For logs.
    Say(Said),
    /// The process must end at once: its work hasn't, and others take over.
    Exit,
    /// The member is out of the group and does nothing more.
    Ended(Ending),
}

/// What differs from start to start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Birth {
    /// Random, also from machine to machine.
    pub seed: u64,
    /// Microseconds since the Unix epoch; tokens begin there, so that they rise even if a registry is wiped.
    pub wall_micros: u64,
}
