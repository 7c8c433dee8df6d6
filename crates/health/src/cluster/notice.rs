//! The cluster's outputs: effects for the node and notices for the log.

use std::net::SocketAddr;
use std::sync::Arc;

use base::{Duration, NodeId, Version};
use ownership::Change;

use super::{Ask, Inquire, Streak, Tell};
use crate::fleet::Vote;
use crate::outcome::Finding;

/// Something that the node must act on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    /// Write these records, then report the flush as persisted.
    Persist(store::FlushId, Vec<store::Record>),
    /// A target's owner or standbys have changed.
    Owners(Change),
    /// A key of the store has changed, and is on disk.
    Stored(Vec<u8>),
    /// This write is on two disks, or on the only one.
    Confirmed(Version),
    /// A peer requests a vote.
    Ask(NodeId, Ask),
    /// A standby hears of counters.
    Streak(Streak),
    /// Somebody asks for an owner's account.
    Inquire(NodeId, Inquire),
    /// An owner answers an inquiry.
    Tell(NodeId, Tell),
    /// A peer sent a history message.
    History(NodeId, Vec<u8>),
    /// The first sync has begun or ended.
    FirstSync,
    /// This member is alive; its yielded targets must be passed to ownership again.
    Seated(Arc<str>),
    /// This member is suspected (`true`), or not any more.
    Suspect(Arc<str>, bool),
    /// Who is a member, or what is known of them, has changed.
    Members,
    /// A newer watermark was accepted.
    Watermarks,
    /// This node may own targets from now on.
    Ready,
    /// This member, of this name, is out for good.
    Forgotten(NodeId, Arc<str>),
    /// This member was forgotten only because it has been dead for long.
    Dropped(Arc<str>),
    /// Another live node has this name; this one must end.
    Refused(Arc<str>, SocketAddr),
    /// The leave is complete.
    Left,
    /// For the log.
    Notice(Notice),
}

/// An event for the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notice {
    /// A member says that another does not answer.
    Accused {
        /// Who is accused.
        member: Arc<str>,
        /// Who accuses.
        by: Arc<str>,
    },
    /// A member is believed to be in another state.
    Member {
        /// Who.
        member: Arc<str>,
        /// In which.
        state: &'static str,
        /// Its incarnation.
        incarnation: u64,
    },
    /// More than a third of the members vanished at once, which suggests a network failure.
    MassLoss {
        /// How many.
        lost: usize,
        /// Of how many.
        of: usize,
    },
    /// The data directory is a copy of another node's, or the node has another name or address
    /// than when it was written: this node has an id of its own now.
    CopiedDisk {
        /// Under which name it was written.
        name: Arc<str>,
        /// At which address.
        address: SocketAddr,
    },
    /// A dead member was forgotten because the join list no longer resolves to it.
    Unlisted {
        /// Its name.
        name: Arc<str>,
        /// Its last address.
        address: SocketAddr,
    },
    /// Another cluster is where a member of this one was; they stay apart.
    Apart {
        /// Where.
        at: SocketAddr,
    },
    /// The store has switched to a new origin, for this reason.
    Renamed(&'static str),
    /// Somebody speaks a wire version that this node does not read, and goes on doing so.
    TooNew {
        /// Where its packets come from.
        from: SocketAddr,
        /// Which version.
        version: u8,
        /// The newest that this node reads.
        ours: u8,
    },
    /// A newer release defined this target: this node can't read how it is checked.
    Unread(Arc<str>),
    /// A config source's revision took effect.
    Revision {
        /// Its number.
        revision: u64,
        /// Which node wrote it.
        by: Arc<str>,
        /// `false` if it took effect after a timeout, with entries missing.
        complete: bool,
    },
    /// What this node's config file says of a part is not in effect, or is again.
    File {
        /// Which part: `targets`, or the name of a section.
        part: Arc<str>,
        /// Whether it is.
        is_in_effect: bool,
        /// Whose file took effect.
        by: Arc<str>,
        /// Members whose file says what is in effect.
        holders: Vec<Arc<str>>,
    },
    /// Its owner sees a target fail, and asks others.
    Asked {
        /// The target.
        target: Arc<str>,
        /// The round's number on this node.
        vote_round: u64,
        /// Who is asked.
        of: Vec<Arc<str>>,
    },
    /// This node was asked what it sees of a target, and said this.
    Opinion {
        /// The target.
        target: Arc<str>,
        /// The owner's number for the round.
        vote_round: u64,
        /// The owner.
        to: Arc<str>,
        /// What it sees.
        finding: Finding,
    },
    /// A vote round was decided.
    Ruled {
        /// The target.
        target: Arc<str>,
        /// The round's number on this node.
        vote_round: u64,
        /// Down, unconfirmed or outvoted.
        ruling: &'static str,
        /// Who said what.
        votes: Vec<Vote>,
    },
    /// Targets fail, and too few members answer to confirm it.
    Lacking {
        /// How many members there are.
        members: usize,
        /// Who of them does not answer, by name.
        silent: Vec<Arc<str>>,
        /// How many are only known as addresses to join, and never answered.
        unmet: usize,
    },
    /// This node's uplink was lost or restored.
    Uplink {
        /// No witness beyond it responds.
        is_lost: bool,
    },
    /// Concurrent status writes were collapsed into one.
    Collapsed {
        /// The target.
        target: Arc<str>,
    },
    /// Targets went from one node to another within a second.
    Moved {
        /// To this node, or from it.
        is_taken: bool,
        /// The other node.
        other: Arc<str>,
        /// Why they left their owner.
        why: &'static str,
        /// How many.
        count: usize,
        /// The first few of them.
        first: Vec<Arc<str>>,
    },
    /// An owner's watermark has become late, which makes its targets stale, or has recovered.
    WatermarkLate {
        /// Whose.
        owner: Arc<str>,
        /// Which targets.
        interval: Duration,
        /// How old it is.
        age: Duration,
        /// Late, or in time again.
        is_late: bool,
    },
    /// This node's own watermark, reported every second.
    WatermarkAdvanced {
        /// Which targets.
        interval: Duration,
        /// How long ago the last of them was checked.
        age: Duration,
        /// How many are left out.
        except: usize,
    },
    /// So many notices were left out in a second, because there were too many.
    Untold {
        /// How many.
        count: u32,
    },
}

/// What was dropped on its way in.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Dropped {
    /// Packets of a newer version.
    pub too_new: u64,
    /// Packets that could not be decoded.
    pub malformed: u64,
    /// Packets that bear this node's own id.
    pub from_myself: u64,
    /// Watermarks of more owners and intervals than are remembered.
    pub watermarks: u64,
    /// Questions for accounts: of readers here while too many waited, and of other nodes beyond
    /// what is answered in a second.
    pub inquiries: u64,
    /// Accounts that nobody waits for (any more), or that can't be read.
    pub accounts: u64,
    /// Members that were not taken in, or forgotten early, because there are too many.
    pub members: u64,
    /// Members that were not taken in because a living one bears their name.
    pub names: u64,
    /// Store messages that would exceed the limit on origins.
    pub origins: u64,
}
