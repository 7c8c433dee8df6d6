//! The cluster's part of the immutable [`crate::View`]: members, owners and the freshness of statuses.
//!
//! Ages are durations on this node's own clock; the clocks of different nodes are never compared.

use std::net::SocketAddr;
use std::sync::Arc;

use base::wire::{DecodeError, Reader, Writer};
use base::{Duration, NodeId, Time, Version, hash64};
use membership::State as MemberState;
use model::{CheckResult, Reason, State};

use crate::timing::STALE_MARGIN;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberView {
    /// The member's ID; 0 if the member is only remembered from before this node's restart.
    pub id: NodeId,
    pub name: Arc<str>,
    pub address: SocketAddr,
    pub state: MemberState,
    pub incarnation: u64,
    pub zone: Arc<str>,
    /// The member's share of the targets, relative to other members.
    pub weight: u16,
    /// The member is handing its targets over, or has not caught up with the cluster yet.
    pub is_draining: bool,
    pub owned: u32,
    /// The newest version of the wire protocol that the member understands.
    pub wire: u8,
    /// The release that the member runs; empty if unknown.
    pub release: Arc<str>,
    /// Whether all cluster-wide sections of this member's config file are in effect. `None` if the file is
    /// unknown or has no such sections.
    pub file: Option<bool>,
}

/// A report that a member is unresponsive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Accusation {
    pub member: Arc<str>,
    pub by: Arc<str>,
    pub at: Time,
}

/// A time on this node's monotonic clock, in microseconds. It is negative if it precedes the node's start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Dated(i64);

impl Dated {
    pub(crate) const fn of(time: Time) -> Self {
        Self(time.0.cast_signed())
    }

    pub(crate) fn ago(now: Time, age: Duration) -> Self {
        let age = i64::try_from(age.as_micros()).unwrap_or(i64::MAX);
        Self(Self::of(now).0.saturating_sub(age))
    }

    pub(crate) fn plus(self, span: Duration) -> Self {
        Self(self.0.saturating_add_unsigned(crate::timing::micros(span)))
    }

    pub(crate) fn age(self, now: Time) -> Duration {
        Duration::from_micros(Self::of(now).0.saturating_sub(self.0).max(0).unsigned_abs())
    }

    /// Converts to monotonic time; `None` if this precedes the node's start.
    pub(crate) fn time(self) -> Option<Time> {
        u64::try_from(self.0).ok().map(Time)
    }
}

/// An optional [`Dated`] in four bytes, rounded down to tenths of a second.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Carried(i32);

impl Default for Carried {
    fn default() -> Self {
        Self::NONE
    }
}

impl Carried {
    const NONE: Self = Self(i32::MIN);

    pub(crate) fn get(self) -> Option<Dated> {
        (self != Self::NONE).then(|| Dated(i64::from(self.0) * TENTH.cast_signed()))
    }

    pub(crate) fn raise(&mut self, to: Dated) {
        let tenths = i32::try_from(to.0.div_euclid(TENTH.cast_signed()));
        self.0 = tenths.map_or(self.0, |tenths| tenths.max(self.0));
    }
}

/// What a watermark guarantees about the checks of the targets that it covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Basis {
    /// The checks left no verdict pending. The ages in API responses come from such watermarks.
    Settled,
    /// The checks produced results. A verdict may be pending, but none is overdue. The only effect of such a
    /// watermark is that its targets are not shown as stale.
    Progress,
}

/// A watermark that this node has verified, with the name hashes of the targets that it excludes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AcceptedWatermark {
    pub(crate) at: Dated,
    pub(crate) epoch: u32,
    pub(crate) except: Vec<u64>,
}

/// A target's owner and two standbys, as indexes into `ClusterView::names`, and which watermarks cover it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Owned {
    pub(crate) owner_and_standbys: [u16; 3],
    /// No eligible node can probe the target. The owner keeps trying, but its watermarks exclude the target.
    pub(crate) is_yielded_by_all: bool,
    /// The epoch of [`Assignments`](super::Assignments) in which the target last changed its owner or
    /// interval, or got a status from another node. Watermarks with a lower one do not cover the target.
    pub(crate) epoch: u32,
    /// When this node last received a status that the target's owner wrote before a restart. The time is in
    /// tenths of a second on this node's clock, rounded up.
    pub(crate) since: u32,
    /// The target's last known check time, carried over from before a change of its owner or definition. This
    /// keeps the target from becoming stale until a watermark covers it again.
    pub(crate) carried: Carried,
}

impl Owned {
    /// Whether an [`AcceptedWatermark`] of the owner, with this `epoch` and `except`, covers the target.
    pub(crate) fn is_covered(self, name: &str, epoch: u32, except: &[u64]) -> bool {
        self.epoch <= epoch && !self.is_yielded_by_all && !except.contains(&hash64(name.as_bytes()))
    }

    /// Records the arrival of a status that the owner wrote before a restart and may have lost.
    pub(crate) fn mark_rewritten(&mut self, now: Time) {
        self.since = u32::try_from(now.0.div_ceil(TENTH)).unwrap_or(u32::MAX);
    }
}

const TENTH: u64 = 100_000;

/// The name index that means "no node".
pub(crate) const NOBODY: u16 = u16::MAX;

impl Default for Owned {
    fn default() -> Self {
        Self {
            owner_and_standbys: [NOBODY; 3],
            is_yielded_by_all: false,
            epoch: 0,
            since: 0,
            carried: Carried::NONE,
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterView {
    pub me: Arc<str>,
    pub(crate) is_alone: bool,
    /// All known members, including this node, sorted by name.
    pub members: Arc<[MemberView]>,
    pub is_ready: bool,
    /// The last 64 reports of unresponsive members, oldest first.
    pub accusations: Vec<Accusation>,
    pub own_addresses: Vec<SocketAddr>,
    pub(crate) names: Arc<Vec<Arc<str>>>,
    /// The accepted watermarks, sorted by the owner's index and the check interval.
    pub(crate) watermarks: Vec<((u16, Duration, Basis), AcceptedWatermark)>,
    /// The time between two watermarks of one owner; zero in small clusters.
    pub(crate) spacing: Duration,
    pub(crate) seen: Arc<store::Vector>,
    /// The version of this node's last store write, which its API responses report.
    pub(crate) version: Version,
    /// This node's event counter. A client may hold a write version that was taken from it.
    pub(crate) own: Version,
}

/// One node's result in a vote round.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Vote {
    pub node: Arc<str>,
    /// Whether the voter's check passed; `None` if the voter abstained or did not respond.
    pub passed: Option<bool>,
    /// Why the voter's check failed; [`Reason::None`] if it did not, or if the stored vote has no reason.
    pub reason: Reason,
}

impl Vote {
    pub(crate) const fn of(node: Arc<str>, result: Option<CheckResult>) -> Self {
        let (passed, reason) = match result {
            Some(CheckResult::Passed) => (Some(true), Reason::None),
            Some(CheckResult::Failed(reason)) => (Some(false), reason),
            Some(CheckResult::Inconclusive(_)) | None => (None, Reason::None),
        };
        Self {
            node,
            passed,
            reason,
        }
    }

    pub(crate) fn encode(&self, w: &mut Writer) {
        w.number(self.passed.map_or(2, u64::from));
        w.bytes(self.node.as_bytes());
        if self.reason != Reason::None {
            w.number(self.reason.to_stored().into());
        }
    }

    pub(crate) fn decode(mut r: Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            passed: Some(r.number()?).filter(|it| *it < 2).map(|it| it == 1),
            node: r.text()?.into(),
            reason: if r.is_empty() {
                Reason::None
            } else {
                Reason::from_stored(r.small("reason")?)
            },
        })
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Votes {
    /// All voters, the owner first.
    pub votes: Vec<Vote>,
    /// Whether the other voters contested the owner's result and outvoted the owner.
    pub contested: bool,
}

impl Votes {
    /// The owner's name, if the owner marked the target as down alone because the only other voter cast no
    /// vote. In every other case, `down` needs a majority.
    #[must_use]
    pub fn sole_voter(&self, state: State) -> Option<&Arc<str>> {
        let [mine, other] = &self.votes[..] else {
            return None;
        };
        let is_alone = mine.passed == Some(false) && other.passed.is_none();
        (state == State::Down && is_alone).then_some(&mine.node)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Freshness {
    /// The target was checked at or after this time on this node's clock; `None` if no watermark covers it.
    pub checked: Option<Time>,
    /// The last check is too old, or its time is unknown.
    pub is_stale: bool,
    pub is_owned: bool,
}

impl ClusterView {
    pub(crate) fn name(&self, at: u16) -> Option<&Arc<str>> {
        self.names.get(usize::from(at))
    }

    /// Whether any member with this name is alive or suspect. O(log n).
    #[must_use]
    pub fn is_alive(&self, name: &str) -> bool {
        self.states_of(name)
            .any(|state| matches!(state, MemberState::Alive | MemberState::Suspect))
    }

    /// Whether a target's owner has stopped responding, so that another node is about to take over.
    pub(crate) fn awaits_takeover(&self, owned: Owned) -> bool {
        let owner = self.name(owned.owner_and_standbys[0]);
        owner.is_some_and(|name| {
            self.states_of(name)
                .all(|state| state != MemberState::Alive)
        })
    }

    fn states_of(&self, name: &str) -> impl Iterator<Item = MemberState> {
        let from = self.members.partition_point(|member| &*member.name < name);
        let members = self.members[from..].iter();
        let members = members.take_while(move |member| &*member.name == name);
        members.map(|member| member.state)
    }

    /// The number of alive members and of all members, both excluding those that have left.
    #[must_use]
    pub fn seen_of_known(&self) -> (usize, usize) {
        let known = self
            .members
            .iter()
            .filter(|member| member.state != MemberState::Left);
        let seen = known
            .clone()
            .filter(|member| member.state == MemberState::Alive);
        (seen.count(), known.count())
    }

    pub(crate) fn watermark_of(
        &self,
        owner: u16,
        interval: Duration,
        basis: Basis,
    ) -> Option<&AcceptedWatermark> {
        let at = self
            .watermarks
            .binary_search_by_key(&(owner, interval, basis), |(of, _)| *of);
        Some(&self.watermarks[at.ok()?].1)
    }

    /// The time of the owner's watermark, if it covers this target.
    pub(crate) fn covered(
        &self,
        owned: Owned,
        name: &str,
        interval: Duration,
        basis: Basis,
    ) -> Option<Dated> {
        let watermark = self.watermark_of(owned.owner_and_standbys[0], interval, basis)?;
        let holds = owned.is_covered(name, watermark.epoch, &watermark.except);
        holds.then_some(watermark.at)
    }

    /// A time at or after which a check confirmed the displayed status. Unlike [`Self::covered`], returns
    /// `None` if the owner has restarted and its watermark may therefore refer to a different status.
    pub(crate) fn checked(&self, owned: Owned, name: &str, interval: Duration) -> Option<Time> {
        let at = self
            .covered(owned, name, interval, Basis::Settled)?
            .time()?;
        let is_mine = self.name(owned.owner_and_standbys[0]) == Some(&self.me);
        let spread = if is_mine {
            Duration::ZERO
        } else {
            RELEARN_TIME
        };
        (at >= Time(u64::from(owned.since) * TENTH) + spread).then_some(at)
    }
}

/// A restarted owner needs up to this long to get back from its peers a status that it wrote and lost. Until
/// then, the owner's watermarks may refer to a different status than the one that peers show.
const RELEARN_TIME: Duration = Duration::from_secs(2);
/// Whether a target last checked `age` ago (`None`: never) is stale. The API, web UI, metrics and
/// log all use this rule. `spacing` is the time between an owner's watermarks.
pub(crate) fn is_stale(
    age: Option<Duration>,
    pace: (Duration, Duration),
    spacing: Duration,
) -> bool {
    age.is_none_or(|age| age > recent_for(pace) + spacing)
}

/// The age up to which a result is not stale. [`is_stale`] adds the time between two watermarks.
pub(crate) fn recent_for((interval, timeout): (Duration, Duration)) -> Duration {
    interval * 2 + timeout + STALE_MARGIN
}

/// Formats votes for a log line: `n1 failed, n2 passed, n3 did not respond`.
#[must_use]
pub fn format_votes(votes: &[Vote]) -> String {
    let words = votes.iter().map(|vote| {
        let result = match vote.passed {
            Some(true) => "passed",
            Some(false) => "failed",
            None => "did not respond",
        };
        format!("{} {result}", vote.node)
    });
    words.collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::testing::member;

    #[test]
    fn a_node_that_returned_under_another_id_counts_as_alive() {
        let cluster_view = ClusterView {
            members: vec![
                member(9, "a", MemberState::Dead),
                member(2, "b", MemberState::Dead),
                member(5, "b", MemberState::Alive),
                member(1, "c", MemberState::Suspect),
            ]
            .into(),
            ..ClusterView::default()
        };
        let are_alive = ["a", "b", "c", "d", ""].map(|name| cluster_view.is_alive(name));
        assert_eq!(are_alive, [false, true, true, false, false]);
    }
}
