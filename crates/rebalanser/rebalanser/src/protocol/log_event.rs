//! The events that a member logs. They are sufficient to reconstruct a run from the logs.

use std::fmt;
use std::time::Duration;

use super::record::{Name, SessionId};

/// An event that a member logs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogEvent {
    /// The member joined the group with this session.
    Joined(SessionId),
    /// Another live member uses the same name, so this member waits before it joins.
    NameTaken(Name, SessionId),
    /// The member was evicted, or the registry lost writes. The member stops all work and rejoins
    /// after its TTL.
    Lost {
        /// Whether the registry's revision has decreased, which means that the registry has lost writes.
        went_back: bool,
        /// How long the member rests before it rejoins.
        rests: Duration,
    },
    /// The group is new in this registry, so it stays closed to work for this long (the startup delay).
    Closed(Duration),
    /// The member acquired a resource. Contains the resource, the token and the previous holder.
    Took(Name, u64, Option<SessionId>),
    /// The member released a resource. Contains the resource and the next holder, if any.
    Gave(Name, Option<SessionId>),
    /// The member evicted a silent member.
    Evicted(Name, SessionId),
    /// The member became the coordinator with this epoch.
    Leads(u64),
    /// The coordinator wrote a new plan.
    Planned {
        /// The number of changed assignments.
        changed: usize,
        /// The number of resources that move from one member to another.
        moved: usize,
    },
    /// No write has been acknowledged for this long, so all work stops.
    Silent(Duration),
    /// The lease is restored: the registry acknowledged a write again, so work resumes.
    Heard,
    /// A problem that the member survives, such as a failed registry request or work that keeps
    /// failing. Contains the message.
    Trouble(String),
    /// The work on a resource is still running this long after the stop request.
    Overdue(Name, Duration),
    /// Work ended by itself. Contains the resource, the number of consecutive exits and the delay
    /// before the restart.
    Ended(Name, u32, Duration),
}

impl fmt::Display for LogEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let or_none =
            |session: &Option<SessionId>| session.map_or("none".to_owned(), |id| id.to_string());
        match self {
            Self::Joined(session) => write!(f, "joined the group with session {session}"),
            Self::NameTaken(name, session) => write!(
                f,
                "the name {name} is in use by a live member (session {session}); waiting \
                     until it is free; each member needs a unique name"
            ),
            Self::Lost { went_back, rests } => {
                let why = if *went_back {
                    "the registry has lost writes (wiped, or restored from a backup)"
                } else {
                    "this member was evicted because its heartbeats stopped"
                };
                write!(f, "{why}; stopping all work and rejoining in {rests:?}")
            }
            Self::Closed(span) => write!(
                f,
                "the group is new on this registry; delaying work by {span:?} in case the \
                     registry was wiped and earlier members are still working"
            ),
            Self::Took(name, token, from) => {
                write!(
                    f,
                    "acquired {name} with token {token} (previous owner: {})",
                    or_none(from)
                )
            }
            Self::Gave(name, to) => write!(f, "released {name} (next owner: {})", or_none(to)),
            Self::Evicted(name, session) => write!(
                f,
                "evicted {name} (session {session}) because its heartbeats stopped"
            ),
            Self::Leads(epoch) => write!(f, "became the coordinator with epoch {epoch}"),
            Self::Planned { changed, moved } => {
                write!(
                    f,
                    "wrote a new plan: {changed} assignments changed, {moved} resources move"
                )
            }
            Self::Silent(span) => write!(
                f,
                "the registry has confirmed no write for {span:?}; stopping all work \
                     before other members take over"
            ),
            Self::Heard => f.write_str("the registry is responding again; resuming work"),
            Self::Trouble(why) => f.write_str(why),
            Self::Overdue(name, span) => {
                write!(
                    f,
                    "work on {name} is still running {span:?} after the stop request"
                )
            }
            Self::Ended(name, times, wait) => write!(
                f,
                "work on {name} has exited unexpectedly {times} times in a row; restarting \
                     it in {wait:?}"
            ),
        }
    }
}

/// The reason why a member has permanently left its group.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Ending {
    /// The member left on request.
    #[error("left the group")]
    Left,
    /// The group uses another protocol version.
    #[error(
        "the group uses protocol version {theirs}, but this member uses {ours}; upgrade \
             the older side"
    )]
    OtherVersion {
        /// The group's version.
        theirs: u32,
        /// This member's version.
        ours: u32,
    },
    /// The group uses another strategy.
    #[error(
        "the group's strategy is {theirs}, but this member uses {ours}; use the same \
             strategy, or stop all members and change it with `rebalanser strategy`"
    )]
    OtherStrategy {
        /// The group's strategy.
        theirs: String,
        /// This member's strategy.
        ours: String,
    },
}
