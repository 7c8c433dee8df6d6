//! The cluster's outputs: effects for the node and events for the log.

use std::net::SocketAddr;
use std::sync::Arc;

use base::{Duration, NodeId, Version};
use model::CheckResult;
use ownership::Change;

use super::view::Vote;
use super::{StatsRequest, StatsResponse, Streak, VoteReply, VoteRequest};

/// Something that the node must act on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    /// Write these records to disk, then call `Cluster::persisted` with this id.
    Persist(store::FlushId, Vec<store::Record>),
    /// A target's owner or standbys have changed.
    Owners(Change),
    /// A key of the store has changed, and is on disk.
    Stored(Vec<u8>),
    /// This write is on the disks of two nodes, or on this node's disk if it has no peers.
    Confirmed(Version),
    /// A peer requested a vote.
    VoteRequest(NodeId, VoteRequest),
    /// A peer is alive and accepts targets. It may have just restarted, or been suspected until now.
    Usable(NodeId),
    /// A peer has sent its streak for a target.
    Streak(Streak),
    /// This member has responded to a ping.
    Pong(NodeId),
    /// A peer requested the statistics of a target that this node is thought to own.
    StatsRequest(NodeId, StatsRequest),
    /// An owner responded to a request for its statistics.
    StatsResponse(NodeId, StatsResponse),
    /// A peer sent a message of the uptime history protocol.
    History(NodeId, Vec<u8>),
    /// This node has started or stopped waiting for its new data directory to sync with the cluster.
    FirstSync,
    /// A live member now holds this name. The node must tell `ownership` again which targets that member has
    /// yielded, because `ownership` forgets them when a member leaves.
    Seated(Arc<str>),
    /// This member is now suspected of being dead (`true`), or is no longer suspected (`false`).
    Suspect(Arc<str>, bool),
    /// The member list or a member's state has changed.
    Members,
    /// A newer watermark was accepted.
    Watermarks,
    /// `membership` no longer knows this id.
    Gone(NodeId),
    /// A peer has voted.
    VoteReply(NodeId, VoteReply),
    /// This node may own targets from now on.
    Ready,
    /// The member with this id and name was removed permanently.
    Forgotten(NodeId, Arc<str>),
    /// This member was removed from the member list automatically, because it has been dead for a long time.
    Dropped(Arc<str>),
    /// The live node at this address has the same name, so this node must exit.
    Refused(Arc<str>, SocketAddr),
    /// This node has finished leaving the cluster.
    Left,
    /// Log this event.
    Log(LogEvent),
}

/// An event for the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogEvent {
    /// A member reported that another one is unresponsive.
    Accused {
        /// The unresponsive member.
        member: Arc<str>,
        /// The member that reported it.
        by: Arc<str>,
    },
    /// A member's state has changed.
    Member {
        /// The member's name.
        member: Arc<str>,
        /// The member's new state.
        state: &'static str,
        /// The member's incarnation: a counter that the member raises to deny a report that it is dead.
        incarnation: u64,
    },
    /// More than a third of the members vanished at once, which suggests a network failure.
    MassLoss {
        /// The number of members lost.
        lost: usize,
        /// The total number of members.
        of: usize,
    },
    /// The data directory was written under another name or address, so it may be a copy of another
    /// node's. This node has taken a new id.
    CopiedDisk {
        /// The name under which it was written.
        name: Arc<str>,
        /// The address under which it was written.
        address: SocketAddr,
    },
    /// A dead member was forgotten because the join list no longer resolves to it.
    Unlisted {
        /// The member's name.
        name: Arc<str>,
        /// The member's last address.
        address: SocketAddr,
    },
    /// A different cluster responded at a former member's address. The clusters do not merge.
    Apart {
        /// The address.
        at: SocketAddr,
    },
    /// The store has switched to a new origin (its identity as a writer), for this reason.
    Renamed(&'static str),
    /// An entry was not stored, because it is too large.
    WriteRefused {
        /// The entry's key, as text.
        key: Arc<str>,
        /// The size of the key and the value.
        bytes: usize,
    },
    /// The packets of a member are refused, because its release is too old.
    TooOld {
        /// The member's name.
        member: Arc<str>,
        /// The member's wire version.
        version: u8,
    },
    /// A peer sends packets in a format that this node does not support.
    TooNew {
        /// The peer's address.
        from: SocketAddr,
        /// The peer's wire version.
        version: u8,
        /// The newest version that this node supports.
        ours: u8,
    },
    /// This target was defined by a newer release, and this node cannot decode its probe.
    Unread(Arc<str>),
    /// A revision of the config took effect.
    Revision {
        /// The revision number.
        revision: u64,
        /// The node that wrote it.
        by: Arc<str>,
        /// True if all of the revision's entries had arrived; false if it took effect after a timeout.
        complete: bool,
    },
    /// A part of this node's config file is no longer in effect, or is in effect again.
    File {
        /// The part: `targets`, or the name of a section.
        part: Arc<str>,
        /// Whether this node's version of the part is in effect.
        is_in_effect: bool,
        /// The node whose file took effect.
        by: Arc<str>,
        /// The members whose file matches the revision in effect.
        holders: Vec<Arc<str>>,
    },
    /// A target failed on its owner, which requested votes.
    VotesRequested {
        /// The target.
        target: Arc<str>,
        /// The round's number on this node.
        vote_round: u64,
        /// The voters.
        of: Vec<Arc<str>>,
    },
    /// This node ran a confirmation probe and sent its vote.
    VoteSent {
        /// The target.
        target: Arc<str>,
        /// The owner's number for the round.
        vote_round: u64,
        /// The owner.
        to: Arc<str>,
        /// The result of the probe.
        result: CheckResult,
    },
    /// A vote round was decided.
    VotesDecided {
        /// The target.
        target: Arc<str>,
        /// The round's number on this node.
        vote_round: u64,
        /// The outcome of the vote: down, unconfirmed or outvoted.
        decision: &'static str,
        /// Each voter's result.
        votes: Vec<Vote>,
    },
    /// Targets are failing, but too few members respond to confirm it.
    QuorumMissing {
        /// The number of members.
        members: usize,
        /// The names of the members that do not respond.
        silent: Vec<Arc<str>>,
        /// The number of join addresses that count as members but have never responded.
        unmet: usize,
    },
    /// One of this node's network paths was lost or restored.
    Uplink {
        /// The name of the path.
        path: Arc<str>,
        /// Whether the path was lost rather than restored.
        is_lost: bool,
    },
    /// Several nodes wrote a target's status concurrently, and the writes were replaced with the winning one.
    Collapsed {
        /// The target.
        target: Arc<str>,
    },
    /// Targets moved between this node and another during the last second.
    Moved {
        /// Whether the targets moved to this node rather than away from it.
        is_taken: bool,
        /// The other node.
        other: Arc<str>,
        /// Why the targets left their owner.
        why: &'static str,
        /// The number of targets.
        count: usize,
        /// The names of the first few targets.
        first: Vec<Arc<str>>,
    },
    /// An owner's watermark has become too old (*late*), or is recent again. While the watermark is late, the
    /// targets that it covers count as stale.
    WatermarkLate {
        /// The owner's name.
        owner: Arc<str>,
        /// The check interval of the targets that it covers.
        interval: Duration,
        /// The watermark's age.
        age: Duration,
        /// Whether the watermark became late rather than recovered.
        is_late: bool,
    },
    /// This node logs the state of its own watermark every second.
    WatermarkAdvanced {
        /// The check interval of the targets that it covers.
        interval: Duration,
        /// The watermark's age.
        age: Duration,
        /// The number of targets that it does not cover.
        except: usize,
    },
    /// Log events were suppressed by the per-second rate limit.
    Untold {
        /// The number of suppressed events.
        count: u32,
    },
}

/// Counters of dropped input.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Dropped {
    /// Packets of a newer wire version.
    pub too_new: u64,
    /// Packets that could not be decoded.
    pub malformed: u64,
    /// Packets that carry this node's own id.
    pub from_myself: u64,
    /// Watermarks that were dropped because the table of watermarks was full.
    pub watermarks: u64,
    /// Dropped requests for a target's statistics. This node drops its own requests while too many are
    /// pending, and drops peers' requests beyond a per-second limit.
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
