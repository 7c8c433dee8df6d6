//! The cluster's outputs: effects for the node and events for the log.

use std::net::SocketAddr;
use std::sync::Arc;

use base::{Duration, NodeId, Version};
use model::CheckResult;
use ownership::Change;

use super::view::Vote;
use super::{StatsRequest, StatsResponse, Streak, VoteReply, VoteRequest};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    /// Write these records to disk, then call `Cluster::persisted` with this id.
    Persist(store::FlushId, Vec<store::Record>),
    Owners(Change),
    /// A key of the store has changed, and is on disk.
    Stored(Vec<u8>),
    /// This write is on the disks of two nodes, or on this node's disk if it has no peers.
    Confirmed(Version),
    VoteRequest(NodeId, VoteRequest),
    /// A peer is alive and accepts targets. It may have just restarted, or been suspected until now.
    Usable(NodeId),
    Streak(Streak),
    Pong(NodeId),
    StatsRequest(NodeId, StatsRequest),
    StatsResponse(NodeId, StatsResponse),
    History(NodeId, Vec<u8>),
    /// This node has started or stopped waiting for its new data directory to sync with the cluster.
    FirstSync,
    /// A live member now holds this name. Its yields must be passed to `ownership` again, which forgot them.
    Seated(Arc<str>),
    /// This member is now suspected of being dead (`true`), or is no longer suspected (`false`).
    Suspect(Arc<str>, bool),
    Members,
    /// A newer watermark was accepted.
    Watermarks,
    /// `membership` no longer knows this id.
    Gone(NodeId),
    VoteReply(NodeId, VoteReply),
    /// This node may own targets from now on.
    Ready,
    /// The member with this id and name was removed permanently.
    Forgotten(NodeId, Arc<str>),
    /// This member was removed from the member list automatically, because it has been dead for a long time.
    Dropped(Arc<str>),
    /// The live node at this address has the same name, so this node must exit.
    Refused(Arc<str>, SocketAddr),
    Left,
    Log(LogEvent),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogEvent {
    /// A member reported that another one is unresponsive.
    Accused { member: Arc<str>, by: Arc<str> },
    Member {
        member: Arc<str>,
        state: &'static str,
        incarnation: u64,
    },
    /// More than a third of the members vanished at once, which suggests a network failure.
    MassLoss { lost: usize, of: usize },
    /// The data directory was written under this other name or address, so it may be a copy of another
    /// node's. This node has taken a new id.
    CopiedDisk { name: Arc<str>, address: SocketAddr },
    /// A dead member was forgotten because the join list no longer resolves to it.
    Unlisted { name: Arc<str>, address: SocketAddr },
    /// A different cluster responded at a former member's address. The clusters do not merge.
    Apart { at: SocketAddr },
    /// The store has switched to a new origin, for this reason.
    Renamed(&'static str),
    /// An entry was not stored, because it is too large.
    WriteRefused {
        key: Arc<str>,
        /// The size of the key and the value.
        bytes: usize,
    },
    /// The packets of a member are refused, because its release is too old.
    TooOld { member: Arc<str>, version: u8 },
    /// A peer sends packets in a format that this node does not support.
    TooNew {
        from: SocketAddr,
        version: u8,
        /// The newest version that this node supports.
        ours: u8,
    },
    /// This target was defined by a newer release, and this node cannot decode its probe.
    Unread(Arc<str>),
    /// A revision of the config took effect.
    Revision {
        revision: u64,
        by: Arc<str>,
        /// True if all of the revision's entries had arrived; false if it took effect after a timeout.
        complete: bool,
    },
    /// A part of this node's config file is no longer in effect, or is in effect again.
    File {
        /// The part: `targets`, or the name of a section.
        part: Arc<str>,
        is_in_effect: bool,
        by: Arc<str>,
        /// The members whose file matches the revision in effect.
        holders: Vec<Arc<str>>,
    },
    /// A target failed on its owner, which requested votes.
    VotesRequested {
        target: Arc<str>,
        vote_round: u64,
        /// The voters.
        of: Vec<Arc<str>>,
    },
    /// This node ran a confirmation probe and sent its vote.
    VoteSent {
        target: Arc<str>,
        vote_round: u64,
        to: Arc<str>,
        result: CheckResult,
    },
    VotesDecided {
        target: Arc<str>,
        vote_round: u64,
        decision: &'static str,
        votes: Vec<Vote>,
    },
    /// Targets are failing, but too few members respond to confirm it.
    QuorumMissing {
        members: usize,
        /// The names of the members that do not respond.
        silent: Vec<Arc<str>>,
        /// The number of join addresses that count as members but have never responded.
        unmet: usize,
    },
    /// One of this node's network paths was lost or restored.
    Uplink { path: Arc<str>, is_lost: bool },
    /// Several nodes wrote a target's status concurrently, and the writes were replaced with the winning one.
    Collapsed { target: Arc<str> },
    /// Targets moved between this node and another during the last second.
    Moved {
        /// Whether the targets moved to this node rather than away from it.
        is_taken: bool,
        other: Arc<str>,
        /// Why the targets left their owner.
        why: &'static str,
        count: usize,
        first: Vec<Arc<str>>,
    },
    /// An owner's watermark has become too old, so that its targets count as stale, or is recent again.
    WatermarkLate {
        owner: Arc<str>,
        interval: Duration,
        age: Duration,
        is_late: bool,
    },
    /// This node logs the state of its own watermark every second.
    WatermarkAdvanced {
        interval: Duration,
        age: Duration,
        except: usize,
    },
    /// Log events were suppressed by the per-second rate limit.
    Untold { count: u32 },
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Dropped {
    /// Packets of a newer wire version.
    pub too_new: u64,
    pub malformed: u64,
    pub from_myself: u64,
    /// Watermarks that were dropped because the table of watermarks was full.
    pub watermarks: u64,
    /// Requests for statistics: this node's while too many are pending, and peers' beyond a per-second limit.
    pub stats_queries: u64,
    /// Responses with a target's statistics that match no pending request or cannot be decoded.
    pub all_stats: u64,
    /// Members that were rejected, or forgotten early, because there are too many.
    pub members: u64,
    /// Members that were rejected because a live member has the same name.
    pub names: u64,
    /// Store messages that were dropped because the store already tracks the maximum number of origins.
    pub origins: u64,
}
