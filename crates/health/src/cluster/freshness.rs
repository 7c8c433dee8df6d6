//! Publishes this node's watermarks, and accepts and relays those of others.
//!
//! See `docs/internals/freshness.md`. `rounds.rs` computes the watermarks.

pub(crate) mod assignments;
pub(crate) mod rounds;
pub(crate) mod watermarks;

use base::{Duration, NodeId, Origin, Rng, Time, Version};

use super::view::{Basis, Dated};
use super::{Cluster, DIRECT_MAX, Effect, Watermark, packet};
use crate::defect::Defect;
use watermarks::Scan;

/// In a large cluster, each node relays a watermark `COPIES` times, each time to `FAN_OUT` random peers.
const FAN_OUT: usize = 2;
const COPIES: u8 = 3;
/// In a large cluster, the most watermarks to send to a peer at once. They fill two or three datagrams.
const WATERMARKS_AT_ONCE: usize = 64;
/// The fields of a [`Watermark`] that the scheduler computes. [`Cluster::publish_watermarks`] adds the rest.
#[derive(Clone, Debug)]
pub(crate) struct OwnWatermark {
    pub(crate) interval: Duration,
    pub(crate) basis: Basis,
    /// All covered targets were checked at or after this time.
    pub(crate) at: Dated,
    /// The number of owned targets with this interval, including those in `except`.
    pub(crate) total: usize,
    /// Name hashes of the targets that are not covered.
    pub(crate) except: Vec<u64>,
}

impl Cluster {
    pub(super) fn accept_watermarks(&mut self, scan: Scan) {
        let (store, assignments, membership) = (&self.store, &self.assignments, &self.membership);
        // A watermark is accepted only once this node has the owner's writes up to its `version`. The writes
        // must be on disk, because the API and the web UI do not show them before that.
        let defect = Defect::of(self.defect);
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
            // `version` covers only the writes since the owner's last restart. Also require the owner's
            // status writes from before that restart, which `found` lists.
            let former = found.get(&owner).into_iter().flatten();
            is_here(version) && former.copied().all(is_here)
        };
        let epoch_of = |owner, interval, sum| match defect {
            Some(Defect::WatermarkOfOthers) => Some(u32::MAX),
            _ => assignments.epoch(&membership.member(owner)?.name, interval, sum),
        };
        if self.watermarks.settle(scan, is_seen, epoch_of) {
            self.effects.push_back(Effect::Watermarks);
        }
    }

    /// Sends new watermarks to all peers in a small cluster, or to a few random peers in a large one.
    pub(super) fn send_watermarks(&mut self) {
        let living = self.membership.others();
        if living.is_empty() || !self.watermarks.has_news() {
            return;
        }
        let is_small = living.len() <= DIRECT_MAX;
        let chosen = if is_small {
            living.to_vec()
        } else {
            sample(living, FAN_OUT, &mut self.rng)
        };
        let (times, limit) = if is_small {
            (1, usize::MAX)
        } else {
            (COPIES, WATERMARKS_AT_ONCE)
        };
        let mut outgoing = self.watermarks.news(self.now, times, limit);
        if is_small {
            // No relaying is needed: every owner reaches all peers itself.
            outgoing.retain(|watermark| watermark.owner == self.me);
        }
        for section in packet::watermarks_in_sections(outgoing) {
            for &to in &chosen {
                self.send_section(to, &section);
            }
        }
    }

    /// Sends this node's watermarks at once to a member that may have lost them in a restart. This saves the
    /// member from waiting for the periodic resend, which takes a few seconds if a watermark is unchanged.
    pub(super) fn repeat_watermarks(&mut self, to: NodeId) {
        for section in packet::watermarks_in_sections(self.watermarks.of(self.now, self.me)) {
            self.send_section(to, &section);
        }
    }

    /// The minimum time between two watermarks that an owner sends.
    pub(crate) fn spacing(&self) -> Duration {
        let others = self.membership.living().saturating_sub(1);
        self.watermarks
            .spacing((others <= DIRECT_MAX).then_some(others))
    }

    pub(crate) fn publish_watermarks(&mut self, now: Time, watermarks: Vec<OwnWatermark>) {
        let version = self.store.version().unwrap_or_default();
        let spacing = self.spacing();
        for OwnWatermark {
            interval,
            basis,
            at,
            total,
            except,
        } in watermarks
        {
            let (count, sum) = self.assignments.of(&self.name, interval);
            if count != total {
                // While targets change owners, the scheduler's `total` can differ from the `count` of targets
                // in the checksum `sum`. Skip this watermark, because `sum` would describe the wrong targets.
                continue;
            }
            let watermark = Watermark {
                owner: self.me,
                interval,
                basis,
                age: at.age(now),
                sum,
                version,
                except,
            };
            self.watermarks.offer(now, watermark, spacing);
        }
        self.accept_watermarks(Scan::All);
    }

    /// Whether the named node currently writes to the store as `origin`, judging by its watermarks.
    pub(crate) fn writes_as(&self, name: &str, origin: Origin) -> bool {
        if *name == *self.name {
            return self.store.origin() == Some(origin);
        }
        let id = self.peers.living(name);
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
