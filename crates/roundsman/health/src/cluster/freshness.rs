//! Publishes this node's [`Watermark`]s, and accepts and relays those of others
//! (docs/internals/freshness.md).

pub(crate) mod assignments;
pub(crate) mod rounds;
pub(crate) mod watermarks;

use std::collections::BTreeMap;

use base::{Duration, NodeId, Origin, Rng, Time, Version};

use super::view::{Basis, Dated};
use super::{Assignments, Cluster, Effect, Rounds, Watermark, Watermarks, packet};
use crate::defect::Defect;
use crate::timing::TICK;
use watermarks::Scan;

/// In a large cluster, each node relays a watermark `COPIES` times, each time to `FAN_OUT` random peers.
const FAN_OUT: usize = 2;
const COPIES: u8 = 3;
/// In a large cluster, the most watermarks to send to a peer at once. They fill two or three datagrams.
const WATERMARKS_AT_ONCE: usize = 64;
/// With up to this many peers, an owner sends its watermarks directly to each. Larger clusters relay them.
pub(super) const DIRECT_MAX: usize = 12;
/// The minimum time between two transmissions. Short, because every relaying node may add this delay.
const RELAY_EVERY: Duration = Duration::from_millis(250);
/// If the periodic work starts this late, the process was stalled or overloaded.
const STALL_MIN: Duration = Duration::from_millis(100);

/// The fields of a [`Watermark`] that the scheduler computes. [`FreshnessTracker::publish`] adds the rest.
#[derive(Clone, Debug)]
pub(crate) struct OwnWatermark {
    pub(crate) interval: Duration,
    pub(crate) basis: Basis,
    pub(crate) at: Dated,
    /// The number of owned targets with this interval, including those in `except`.
    pub(crate) total: usize,
    pub(crate) except: Vec<u64>,
}

#[derive(Debug, Default)]
pub(crate) struct FreshnessTracker {
    pub(crate) watermarks: Watermarks,
    pub(crate) rounds: Rounds,
    pub(crate) assignments: Assignments,
    /// Each member's last status write before each of its restarts, which its watermarks wait for.
    pub(crate) found: BTreeMap<NodeId, Vec<Version>>,
    last_active: Time,
    /// The last stall of this process, as `(until, length)`. A packet that is read before `until` is assumed
    /// to have waited in the socket for `length`.
    last_stall: (Time, Duration),
    relay_at: Time,
}

impl FreshnessTracker {
    /// Detects a stall of this process. Packets read afterwards may have waited in the socket for all of it.
    pub(super) fn detect_stall(&mut self, cluster: &Cluster, now: Time) {
        let idle = now.since(std::mem::replace(&mut self.last_active, now));
        let is_late = cluster.members.began.is_some() && now > cluster.housekeeping_at + STALL_MIN;
        if is_late && idle > STALL_MIN {
            self.last_stall = (now + TICK, idle);
        }
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        self.watermarks.has_news().then_some(self.relay_at)
    }

    pub(super) fn tick(&mut self, cluster: &mut Cluster) {
        if self
            .deadline()
            .is_some_and(|due| due <= cluster.members.now)
        {
            self.relay_at = cluster.members.now + RELAY_EVERY;
            self.relay(cluster);
        }
    }

    pub(super) fn received(&mut self, cluster: &mut Cluster, watermarks: Vec<Watermark>) {
        // Add a stall of this process to each age, so that no watermark looks more recent than it is.
        let (until, span) = self.last_stall;
        let waited = span * u32::from(cluster.members.now < until);
        for mut watermark in watermarks
            .into_iter()
            .filter(|it| it.owner != cluster.members.me)
        {
            watermark.age += waited;
            self.watermarks.record(cluster.members.now, watermark);
        }
        self.accept(cluster, Scan::New);
    }

    pub(super) fn accept(&mut self, cluster: &mut Cluster, scan: Scan) {
        let store = &cluster.store;
        let assignments = &self.assignments;
        let membership = &cluster.members.membership;

        // A watermark is accepted only once this node has the owner's writes up to its `version`. The writes
        // must be on disk, because the API and the web UI do not show them before that.
        let defect = Defect::of(cluster.members.defect);
        let is_here = |version: Version| match defect {
            _ if version.seq == 0 => true,
            Some(Defect::WatermarkSkipsGaps) => {
                let mut seen = store.claimed().seen.into_iter();
                seen.any(|(origin, seen)| origin == version.origin && seen.has(version.seq))
            }
            Some(Defect::WatermarkBeforeShown) => store.has_all_up_to(version),
            _ => store.claims_all_up_to(version),
        };

        let found = &self.found;
        let is_seen = |owner: NodeId, version: Version| {
            // `version` covers only the writes since the owner's last restart; `found` has the earlier ones.
            let former = found.get(&owner).into_iter().flatten();
            is_here(version) && former.copied().all(is_here)
        };

        let epoch_of = |owner, interval, sum| match defect {
            Some(Defect::WatermarkOfOthers) => Some(u32::MAX),
            _ => assignments.epoch(&membership.member(owner)?.name, interval, sum),
        };

        if self.watermarks.settle(scan, is_seen, epoch_of) {
            cluster.effects.push_back(Effect::Watermarks);
        }
    }

    /// Sends new watermarks to all peers in a small cluster, or to a few random peers in a large one.
    fn relay(&mut self, cluster: &mut Cluster) {
        let living = cluster.members.membership.others();
        if living.is_empty() || !self.watermarks.has_news() {
            return;
        }

        let is_small = living.len() <= DIRECT_MAX;
        let chosen = if is_small {
            living.to_vec()
        } else {
            sample(living, FAN_OUT, &mut cluster.rng)
        };
        let (times, limit) = if is_small {
            (1, usize::MAX)
        } else {
            (COPIES, WATERMARKS_AT_ONCE)
        };

        let mut outgoing = self.watermarks.news(cluster.members.now, times, limit);
        if is_small {
            // No relaying is needed: every owner reaches all peers itself.
            outgoing.retain(|watermark| watermark.owner == cluster.members.me);
        }

        for section in packet::watermarks_in_sections(outgoing) {
            for &to in &chosen {
                cluster.send_section(to, &section);
            }
        }
    }

    /// Sends this node's watermarks to a member that may have restarted, to save it the wait for the next
    /// resend.
    pub(crate) fn repeat(&self, cluster: &mut Cluster, to: NodeId) {
        for section in packet::watermarks_in_sections(
            self.watermarks.of(cluster.members.now, cluster.members.me),
        ) {
            cluster.send_section(to, &section);
        }
    }

    pub(crate) fn spacing(&self, cluster: &Cluster) -> Duration {
        let others = cluster.members.membership.living().saturating_sub(1);
        self.watermarks
            .spacing((others <= DIRECT_MAX).then_some(others))
    }

    pub(crate) fn publish(
        &mut self,
        cluster: &mut Cluster,
        now: Time,
        watermarks: Vec<OwnWatermark>,
    ) {
        let version = cluster.store.version().unwrap_or_default();
        let spacing = self.spacing(cluster);
        for OwnWatermark {
            interval,
            basis,
            at,
            total,
            except,
        } in watermarks
        {
            let (count, sum) = self.assignments.of(&cluster.members.name, interval);
            if count != total {
                // While targets change owners, the scheduler's `total` can differ from the `count` of targets
                // in the checksum `sum`. Skip this watermark, because `sum` would describe the wrong targets.
                continue;
            }

            let watermark = Watermark {
                owner: cluster.members.me,
                interval,
                basis,
                age: at.age(now),
                sum,
                version,
                except,
            };
            self.watermarks.offer(now, watermark, spacing);
        }

        self.accept(cluster, Scan::All);
    }

    /// Whether the named node currently writes to the store as `origin`, judging by its watermarks.
    pub(crate) fn writes_as(&self, cluster: &Cluster, name: &str, origin: Origin) -> bool {
        if *name == *cluster.members.name {
            return cluster.store.origin() == Some(origin);
        }
        let id = cluster.members.peers.living(name);
        id.is_some_and(|id| self.watermarks.writes_as(id, origin))
    }
}

/// Up to `count` distinct random elements.
fn sample(all: &[NodeId], count: usize, rng: &mut Rng) -> Vec<NodeId> {
    let mut sampled = Vec::new();
    while sampled.len() < count.min(all.len()) {
        let at = usize::try_from(rng.below(all.len() as u64)).expect("an index");
        if !sampled.contains(&all[at]) {
            sampled.push(all[at]);
        }
    }
    sampled
}
