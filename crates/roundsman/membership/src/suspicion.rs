//! The suspicion timeout: long with one accuser, short with several.
//!
//! Lifeguard's dynamic suspicion timeout: it starts at the maximum and falls with
//! `log(confirmations + 1) / log(needed + 1)` to the minimum. Uses integer arithmetic only. Does
//! not know how accusations are transmitted.

use base::{Duration, NodeId, Time};

use crate::message::MAX_ACCUSERS;

/// The number of confirmations by other members that reduces the timeout to its minimum.
const CONFIRMATIONS_NEEDED: usize = MAX_ACCUSERS - 1;
/// The maximum timeout as a multiple of the minimum; the LAN default of the memberlist library.
const MAX_MULTIPLIER: u32 = 6;

/// The suspicion timeout of one member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Suspicion {
    started: Time,
    accusers: Vec<NodeId>,
    confirmations_needed: usize,
    /// How many members could confirm the suspicion. Members that are suspects themselves do not count.
    possible_confirmers: usize,
    min: Duration,
    max: Duration,
}

impl Suspicion {
    /// Starts a suspicion without accusers, whose timeout runs from `started`.
    pub(crate) fn new(started: Time, cluster_size: usize, probe_every: Duration) -> Self {
        let min = min_timeout(cluster_size, probe_every);
        Self {
            started,
            accusers: Vec::new(),
            // Neither the suspect nor the first accuser can confirm.
            confirmations_needed: CONFIRMATIONS_NEEDED.min(cluster_size.saturating_sub(2)),
            possible_confirmers: cluster_size,
            min,
            max: min * MAX_MULTIPLIER,
        }
    }

    /// Makes the timeout its minimum, whatever the confirmations. Only an injected bug does this.
    pub(crate) const fn fix_at_minimum(&mut self) {
        self.max = self.min;
    }

    /// Adds an accuser. Returns false for a duplicate, or if there are enough already.
    pub(crate) fn accuse(&mut self, by: NodeId) -> bool {
        let is_accepted = self.accusers.len() < MAX_ACCUSERS && !self.accusers.contains(&by);
        if is_accepted {
            self.accusers.push(by);
        }
        is_accepted
    }

    /// Sets how many members could confirm the suspicion. The count is at least 1, because a node that
    /// suspects all its peers may be the faulty one, and must not shorten its timeout.
    pub(crate) fn set_confirmers(&mut self, possible_confirmers: usize) {
        self.possible_confirmers = possible_confirmers.max(1);
    }

    pub(crate) fn accusers(&self) -> &[NodeId] {
        &self.accusers
    }

    /// When the suspect will be declared dead, given the confirmations so far.
    pub(crate) fn deadline(&self) -> Time {
        let needed = self.confirmations_needed.min(self.possible_confirmers);
        // The first accuser raised the suspicion, and only the others confirm it.
        let confirmed = self.accusers.len().saturating_sub(1).min(needed);

        let shortened_by = (self.max - self.min) * reduction(confirmed, needed) / 1_024;
        self.started + (self.max - shortened_by)
    }
}

/// Returns how far the timeout has fallen from its maximum towards its minimum, in 1,024ths. The fraction is
/// `log(confirmed + 1) / log(needed + 1)`, or 1 if no other member can confirm.
const fn reduction(confirmed: usize, needed: usize) -> u32 {
    match (confirmed, needed) {
        (1, 2) => 646,
        (1, 3) => 512,
        (2, 3) => 812,
        _ if confirmed >= needed => 1_024,
        _ => 0,
    }
}

/// The minimum suspicion timeout in a cluster of n nodes. Up to 20 nodes, it is 2 probe intervals.
/// Above that, it is 0.45 × log2(n + 1) intervals (2.2 s at 30 nodes, 3 s at 100, 4.5 s at 1,000).
///
/// Within this time, the accusation must reach the suspect, and the refutation must reach all
/// members. Gossip takes about log2(n) hops. A node that gossip misses catches up within a second
/// by comparing tables. For comparison, HashiCorp's Serf needs 6 s at 30 nodes and 12 s at 1,000,
/// because its confirmations wait for regular probes and its full sync runs every half minute.
fn min_timeout(cluster_size: usize, probe_every: Duration) -> Duration {
    let by_size = probe_every * log2_sixteenths(cluster_size + 1) * 45 / 1_600;
    by_size.max(probe_every * 2)
}

/// Returns 16 × log2(`n`), interpolated linearly between powers of two.
fn log2_sixteenths(n: usize) -> u32 {
    let n = u64::try_from(n).unwrap_or(u64::MAX).clamp(1, 1 << 32);
    let whole = n.ilog2();
    let part = ((n * 16) >> whole) - 16;
    whole * 16 + u32::try_from(part).expect("below sixteen")
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn ends_after(confirmations: u64, n: usize) -> u64 {
        let mut suspicion = Suspicion::new(Time::ZERO, n, SECOND);
        for id in 0..=confirmations {
            suspicion.accuse(NodeId(id));
        }
        suspicion.deadline().0 / 1_000
    }

    #[test]
    fn three_confirmations_reduce_the_timeout_to_its_minimum() {
        let ends: Vec<u64> = (0..=4).map(|c| ends_after(c, 30)).collect();
        assert!(ends.is_sorted_by(|a, b| a >= b), "{ends:?}");
        assert_eq!((ends[0], ends[3], ends[4]), (13_331, 2_221, 2_221));
    }

    #[test]
    fn a_repeated_accusation_by_the_same_member_does_not_shorten_the_timeout() {
        let mut suspicion = Suspicion::new(Time::ZERO, 30, SECOND);
        assert!(suspicion.accuse(NodeId(1)));
        let alone = suspicion.deadline();
        assert!(!suspicion.accuse(NodeId(1)));
        assert_eq!(suspicion.deadline(), alone);
    }

    #[test]
    fn the_timeout_is_minimal_when_no_member_can_confirm() {
        assert_eq!(ends_after(0, 2), 2_000);
        assert_eq!((ends_after(0, 3), ends_after(1, 3)), (12_000, 2_000));
    }

    #[test]
    fn the_timeout_is_minimal_once_all_unsuspected_peers_have_confirmed_the_suspicion() {
        let mut suspicion = Suspicion::new(Time::ZERO, 7, SECOND);
        suspicion.accuse(NodeId(1));
        suspicion.set_confirmers(1);
        assert_eq!(suspicion.deadline(), Time(12_000_000));
        suspicion.accuse(NodeId(2));
        assert_eq!(suspicion.deadline(), Time(2_000_000));
        suspicion.set_confirmers(4);
        assert_eq!(
            suspicion.deadline(),
            Time(7_000_000),
            "the other suspects have refuted"
        );
        suspicion.set_confirmers(0);
        assert_eq!(
            suspicion.deadline(),
            Time(2_000_000),
            "another member has confirmed"
        );
    }

    #[test]
    fn the_timeout_grows_logarithmically_with_cluster_size() {
        let short: Vec<u64> = [10, 30, 100, 1_000].map(|n| ends_after(3, n)).to_vec();
        assert_eq!(short, [2_000, 2_221, 2_953, 4_471]);
    }
}
