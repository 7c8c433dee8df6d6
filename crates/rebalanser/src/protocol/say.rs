//! What a member tells people: enough to explain a run from the logs alone.

use std::fmt;
use std::time::Duration;

use super::record::{Life, Name};

/// One thing worth a line in a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Said {
    /// It is in the group.
    Joined(Life),
    /// Its name belongs to a member that lives; it waits.
    NameTaken(Name, Life),
    /// It was evicted, or the registry went back in time. It stops everything and comes back after its time to live.
    Lost {
        /// The registry is behind what it had answered before.
        went_back: bool,
        /// How long it stays away.
        rests: Duration,
    },
    /// The group is new on this registry, and closed for so long.
    Closed(Duration),
    /// It holds a resource now, under this token; who held it last.
    Took(Name, u64, Option<Life>),
    /// It gave a resource away.
    Gave(Name, Option<Life>),
    /// It removed a member that had fallen silent.
    Evicted(Name, Life),
    /// It plans from now on.
    Leads(u64),
    /// So many resources were given to somebody, of which so many had another owner.
    Planned {
        /// All that changed.
        changed: usize,
        /// What moves from one member to another.
        moved: usize,
    },
    /// No write has passed for so long; all work stops.
    Silent(Duration),
    /// Work stands again after that.
    Heard,
    /// The registry refuses.
    Trouble(String),
    /// Work on a resource goes on after it was told to stop, for so long.
    Overdue(Name, Duration),
    /// Work on a resource has ended by itself, so often in a row; how long until it is started again.
    Ended(Name, u32, Duration),
}

impl fmt::Display for Said {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let or_nobody = |life: &Option<Life>| life.map_or("nobody".to_owned(), |l| l.to_string());
        match self {
            Self::Joined(life) => write!(f, "joined as {life}"),
            Self::NameTaken(name, life) => write!(
                f,
                "the name {name} belongs to a living member ({life}); waiting until it is free: give each member its own"
            ),
            Self::Lost { went_back, rests } => {
                let why = if *went_back {
                    "the registry has lost writes (wiped, or restored from a backup)"
                } else {
                    "others took this member for dead"
                };
                write!(f, "{why}; all work stops, back in {rests:?}")
            }
            Self::Closed(span) => write!(
                f,
                "the group is new on this registry; it opens in {span:?}, in case the registry was wiped and members still work"
            ),
            Self::Took(name, token, from) => {
                write!(f, "took {name} from {}, token {token}", or_nobody(from))
            }
            Self::Gave(name, to) => write!(f, "gave {name} to {}", or_nobody(to)),
            Self::Evicted(name, life) => write!(f, "{name} ({life}) is silent and was evicted"),
            Self::Leads(epoch) => write!(f, "coordinates from now on, epoch {epoch}"),
            Self::Planned { changed, moved } => {
                write!(f, "planned anew: {changed} resources, {moved} of them move")
            }
            Self::Silent(span) => write!(
                f,
                "the registry has confirmed nothing for {span:?}; all work stops before others take over"
            ),
            Self::Heard => f.write_str("the registry answers again; work goes on"),
            Self::Trouble(why) => f.write_str(why),
            Self::Overdue(name, span) => {
                write!(
                    f,
                    "work on {name} has not ended {span:?} after it was told to"
                )
            }
            Self::Ended(name, times, wait) => write!(
                f,
                "work on {name} has ended by itself {times} times in a row; it starts again in {wait:?}"
            ),
        }
    }
}

/// Why a member is out of its group for good.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Ending {
    /// It was told to leave.
    #[error("left the group")]
    Left,
    /// The group speaks another version of the protocol.
    #[error(
        "the group speaks version {theirs} of the protocol, this member {ours}; upgrade the older side"
    )]
    OtherVersion {
        /// The group's.
        theirs: u32,
        /// This member's.
        ours: u32,
    },
    /// The group hands resources over in another way.
    #[error(
        "the group's strategy is {theirs}, this member's {ours}; all members need the same, and `rebalanser strategy` changes it while the group has none"
    )]
    OtherStrategy {
        /// The group's.
        theirs: String,
        /// This member's.
        ours: String,
    },
}
