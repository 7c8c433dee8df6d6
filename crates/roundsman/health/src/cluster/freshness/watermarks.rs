//! The newest [`Watermark`] of each owner and interval, pending or accepted, and the queue of those to send.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use base::{Duration, NodeId, Origin, Time, Version};

use crate::cluster::packet::Watermark;
use crate::cluster::view::{Basis, Dated};

/// The maximum number of watermarks kept; further ones are counted and dropped.
const WATERMARKS_MAX: usize = 16_384;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Held {
    pub(crate) at: Dated,
    /// The epoch in which this node's checksum matched. Targets that changed later are not covered.
    pub(crate) epoch: u32,
    pub(crate) except: Vec<u64>,
}

#[derive(Clone, Debug)]
struct Received {
    at: Dated,
    sum: u64,
    version: Version,
    except: Vec<u64>,
    /// How many times this node has sent the watermark.
    sent: u8,
    queued: bool,
}

impl Received {
    fn to_watermark(&self, (owner, interval, basis): WatermarkKey, now: Time) -> Watermark {
        Watermark {
            owner,
            interval,
            basis,
            age: self.at.age(now),
            sum: self.sum,
            version: self.version,
            except: self.except.clone(),
        }
    }
}

/// Which pending watermarks to evaluate. Evaluating a thousand owners' on every packet would saturate the
/// node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scan {
    All,
    /// Evaluate only the newly received watermarks. If at most `FEW` are pending, evaluate them all.
    New,
}

pub(crate) type WatermarkKey = (NodeId, Duration, Basis);

#[derive(Debug, Default)]
pub(crate) struct Watermarks {
    newest: BTreeMap<WatermarkKey, Received>,
    held: BTreeMap<WatermarkKey, Held>,
    fresh: BTreeSet<WatermarkKey>,
    /// Received, but not yet accepted.
    pending: BTreeSet<WatermarkKey>,
    /// The pending watermarks that have not been evaluated yet.
    unevaluated: Vec<WatermarkKey>,
    queue: VecDeque<WatermarkKey>,
    /// When each of this node's own watermarks was last queued.
    offered: BTreeMap<WatermarkKey, Time>,
    dropped: u64,
}

impl Watermarks {
    pub(crate) const fn dropped(&self) -> u64 {
        self.dropped
    }

    /// The minimum time between an owner's watermarks, which limits traffic in large clusters. If they are
    /// sent directly to `listeners` peers, it is 125 ms per peer. If they are relayed (`None`), it is 300 ms
    /// times the square root of the number of known watermarks. A result of at most a second becomes zero.
    pub(crate) fn spacing(&self, listeners: Option<usize>) -> Duration {
        let (each, count) = match listeners {
            Some(listeners) => (SPACING_PER_PEER, listeners),
            None => (SPACING_PER_SQRT, self.newest.len().isqrt()),
        };
        let span = each * u32::try_from(count).unwrap_or(u32::MAX);
        if span > SECOND { span } else { Duration::ZERO }
    }

    /// Records this node's own watermark, and queues it if the previous one was queued at least `spacing`
    /// ago. A watermark that has been sent before also waits for `REPEAT_AFTER`.
    pub(crate) fn offer(&mut self, now: Time, watermark: Watermark, spacing: Duration) {
        let key = (watermark.owner, watermark.interval, watermark.basis);
        self.take(now, watermark);
        let offered = self.offered.entry(key).or_default();
        let waits = self.newest.get(&key).is_some_and(|w| w.sent == 0);
        if now
            >= *offered
                + if waits {
                    spacing
                } else {
                    REPEAT_AFTER.max(spacing)
                }
        {
            self.offered.insert(key, now);
            self.enqueue(key);
        }
    }

    pub(crate) fn record(&mut self, now: Time, watermark: Watermark) {
        let key = (watermark.owner, watermark.interval, watermark.basis);
        if self.take(now, watermark) {
            self.enqueue(key);
        }
    }

    fn enqueue(&mut self, key: WatermarkKey) {
        let received = self.newest.get_mut(&key);
        if let Some(received) = received.filter(|received| !received.queued) {
            received.queued = true;
            self.queue.push_back(key);
        }
    }

    pub(crate) fn has_news(&self) -> bool {
        !self.queue.is_empty()
    }

    /// Stores a watermark unless a newer one is known, and returns whether it did.
    fn take(&mut self, now: Time, watermark: Watermark) -> bool {
        let key = (watermark.owner, watermark.interval, watermark.basis);
        let at = Dated::ago(now, watermark.age);
        let known = self.newest.get(&key);

        // At equal versions, the order is unknown. A pending watermark gives way, because its checksum may
        // be from an assignment that this node has missed, and would never match.
        let wins_tie = |known: &Received| {
            let old = known.version;
            let new = watermark.version;
            old.origin == new.origin && old.seq < new.seq
                || old == new && self.pending.contains(&key)
        };

        let is_newer = |known: &Received| {
            if known.sum == watermark.sum && at <= known.at.plus(SLACK) {
                // The new watermark has the same checksum and no later time, so keep it only if it excludes
                // fewer targets. Dropping that one could leave a checked target uncovered for an hour.
                at.plus(SLACK) >= known.at && is_strict_subset(&watermark.except, &known.except)
            } else {
                // The owner's targets can change while the watermark's time stays the same. Network jitter
                // can then make the newer watermark look slightly older, so also compare the store versions.
                at >= known.at || at.plus(SLACK) >= known.at && wins_tie(known)
            }
        };
        if !known.is_none_or(is_newer) {
            return false;
        }

        let known_queued = known.is_some_and(|known| known.queued);
        let is_new = known.is_none();
        if is_new && self.newest.len() >= WATERMARKS_MAX {
            self.sweep(now);
        }
        if is_new && self.newest.len() >= WATERMARKS_MAX {
            self.dropped += 1;
            return false;
        }

        let received = Received {
            at,
            sum: watermark.sum,
            version: watermark.version,
            except: watermark.except,
            sent: 0,
            queued: known_queued,
        };
        self.newest.insert(key, received);
        self.pending.insert(key);
        self.unevaluated.push(key);
        true
    }

    /// Evicts expired watermarks. An owner renews a watermark only while it has targets at that interval.
    fn sweep(&mut self, now: Time) {
        let is_expired =
            |at: Dated, (_, interval, _): &WatermarkKey| at.age(now) > *interval * 4 + EVICT_AFTER;
        self.newest
            .retain(|key, watermark| !is_expired(watermark.at, key));
        self.held
            .retain(|key, watermark| !is_expired(watermark.at, key));
        let newest = &self.newest;
        self.pending.retain(|key| newest.contains_key(key));
    }

    /// Accepts pending watermarks, and returns whether it accepted any. `is_seen` confirms that the owner's
    /// writes have arrived, and `epoch_of` returns the [`Held::epoch`] of a checksum.
    pub(crate) fn settle(
        &mut self,
        scan: Scan,
        is_seen: impl Fn(NodeId, Version) -> bool,
        mut epoch_of: impl FnMut(NodeId, Duration, u64) -> Option<u32>,
    ) -> bool {
        let mut any = false;
        let mut keys = std::mem::take(&mut self.unevaluated);
        if scan == Scan::All || self.pending.len() <= FEW {
            keys = self.pending.iter().copied().collect();
        }

        for key in &keys {
            // `keys` may list a watermark twice, so skip a watermark that is no longer pending.
            let is_open = self.pending.contains(key);
            let Some(received) = self.newest.get_mut(key).filter(|_| is_open) else {
                continue;
            };
            let Some(epoch) = epoch_of(key.0, key.1, received.sum) else {
                continue;
            };

            // A lower epoch means that the owner has returned to an earlier set of targets. Wait until this
            // node has seen that change, or the watermark would not cover the targets that moved in between.
            let is_behind = self.held.get(key).is_some_and(|held| epoch < held.epoch);
            if is_behind || !is_seen(key.0, received.version) {
                continue;
            }

            self.pending.remove(key);
            self.fresh.insert(*key);
            any = true;
            let held = Held {
                at: received.at,
                epoch,
                except: received.except.clone(),
            };
            self.held.insert(*key, held);
        }

        any
    }

    pub(crate) fn forget(&mut self, owner: NodeId) {
        self.newest.retain(|(of, ..), _| *of != owner);
        self.held.retain(|(of, ..), _| *of != owner);
        self.pending.retain(|(of, ..)| *of != owner);
    }

    pub(crate) fn fresh(&mut self) -> impl Iterator<Item = (WatermarkKey, &Held)> {
        let fresh = std::mem::take(&mut self.fresh).into_iter();
        fresh.filter_map(|key| Some((key, self.held.get(&key)?)))
    }

    pub(crate) fn held(&self) -> impl Iterator<Item = (&WatermarkKey, &Held)> {
        self.held.iter()
    }

    pub(crate) fn get(&self, key: WatermarkKey) -> Option<&Held> {
        self.held.get(&key)
    }

    /// Whether one of an owner's newest watermarks carries a version with this origin.
    pub(crate) fn writes_as(&self, owner: NodeId, origin: Origin) -> bool {
        self.newest_of(owner)
            .any(|(_, watermark)| watermark.version.origin == origin)
    }

    pub(crate) fn holds_any(&self, owner: NodeId) -> bool {
        self.newest_of(owner)
            .any(|(key, _)| self.held.contains_key(key))
    }

    /// An owner's newest watermarks, whether or not they have been sent.
    pub(crate) fn of(&self, now: Time, owner: NodeId) -> Vec<Watermark> {
        let newest = self.newest_of(owner);
        newest.map(|(at, it)| it.to_watermark(*at, now)).collect()
    }

    fn newest_of(&self, owner: NodeId) -> impl Iterator<Item = (&WatermarkKey, &Received)> {
        let watermarks = self.newest.range((owner, Duration::ZERO, Basis::Settled)..);
        watermarks.take_while(move |((of, ..), _)| *of == owner)
    }

    /// Up to `limit` watermarks to send now. Each is requeued until it has been sent `times` times.
    pub(crate) fn news(&mut self, now: Time, times: u8, limit: usize) -> Vec<Watermark> {
        let mut news = Vec::new();
        for _ in 0..limit.min(self.queue.len()) {
            let key = self.queue.pop_front().expect("bounded by the queue length");
            let Some(received) = self.newest.get_mut(&key) else {
                continue;
            };
            received.sent = received.sent.saturating_add(1);
            received.queued = received.sent < times;
            if received.queued {
                self.queue.push_back(key);
            }
            news.push(received.to_watermark(key, now));
        }
        news
    }
}

/// Whether `except` is a strict subset of `before`. This breaks ties between watermarks with the same time,
/// which could otherwise keep replacing each other and be relayed for ever.
fn is_strict_subset(except: &[u64], before: &[u64]) -> bool {
    except.len() < before.len() && except.iter().all(|hash| before.contains(hash))
}

/// Watermarks whose times differ by less than this count as equal. A watermark's age omits network transit
/// time, so a copy that took a slower path looks slightly newer and would be relayed for ever. Real updates
/// are not affected: an owner advances a watermark by at least half a second.
const SLACK: Duration = Duration::from_millis(400);
/// A watermark older than this plus four intervals may be evicted.
const EVICT_AFTER: Duration = Duration::from_mins(10);
/// How often an unchanged watermark is sent again. A watermark can stay unchanged for an hour, and a node
/// that missed it would report the owner as overdue.
const REPEAT_AFTER: Duration = Duration::from_secs(8);
const FEW: usize = 32;
const SPACING_PER_SQRT: Duration = Duration::from_millis(300);
const SPACING_PER_PEER: Duration = Duration::from_millis(125);
const SECOND: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    const OWNER: NodeId = NodeId(7);

    fn watermark(age_ms: u64, sum: u64, seq: u64) -> Watermark {
        Watermark {
            owner: OWNER,
            interval: SECOND,
            basis: Basis::Settled,
            age: Duration::from_millis(age_ms),
            sum,
            version: Version {
                origin: Origin(1),
                seq,
            },
            except: vec![],
        }
    }

    /// A table that has recorded the same watermark from each of `owners`.
    fn of_owners(owners: std::ops::Range<u64>, now: Time, like: &Watermark) -> Watermarks {
        let mut watermarks = Watermarks::default();
        for owner in owners.map(NodeId) {
            let like = like.clone();
            watermarks.record(now, Watermark { owner, ..like });
        }
        watermarks
    }

    fn held(watermarks: &Watermarks) -> Option<(Time, u32)> {
        watermarks
            .held()
            .next()
            .map(|(_, held)| (held.at.time().unwrap_or_default(), held.epoch))
    }

    /// A stub for `epoch_of` in `settle`. Only a checksum below 10 matches, and is returned as the epoch.
    fn epoch_of_sum(_: NodeId, _: Duration, sum: u64) -> Option<u32> {
        u32::try_from(sum).ok().filter(|sum| *sum < 10)
    }

    #[test]
    fn a_full_table_evicts_expired_watermarks_to_admit_a_new_one() {
        let mut watermarks = Watermarks::default();
        let now = Time(10_000_000_000);
        let of = |interval_ms: usize| Watermark {
            interval: Duration::from_millis(interval_ms as u64),
            ..watermark(1_000, 1, 0)
        };
        for interval in 1..=WATERMARKS_MAX {
            watermarks.record(now, of(interval));
        }
        watermarks.record(now, of(WATERMARKS_MAX + 1));
        assert_eq!(
            (watermarks.newest.len(), watermarks.dropped()),
            (WATERMARKS_MAX, 1)
        );
        watermarks.settle(Scan::All, |_, _| true, epoch_of_sum);
        // Expiry takes `EVICT_AFTER` plus four intervals. At `later`, intervals below 10 s have expired.
        let later = now + EVICT_AFTER + Duration::from_secs(39);
        watermarks.record(later, of(WATERMARKS_MAX + 1));
        assert_eq!(watermarks.newest.len(), WATERMARKS_MAX - 9_999 + 1);
        assert_eq!(watermarks.held().count(), WATERMARKS_MAX - 9_999);
        assert_eq!(watermarks.dropped(), 1);
    }

    #[test]
    fn a_watermark_with_the_same_time_replaces_the_known_one_only_if_it_excludes_fewer_targets() {
        let with = |except: &[u64], age_ms| Watermark {
            except: except.to_vec(),
            ..watermark(age_ms, 1, 9)
        };
        let mut watermarks = Watermarks::default();
        let now = Time(5_000_000);
        assert!(watermarks.take(now, with(&[3, 4], 1_000)));
        // This watermark looks 100 ms older, as if it had taken another path, but has fewer exceptions.
        assert!(watermarks.take(now, with(&[4], 1_100)));
        for except in [&[4][..], &[3, 4], &[3], &[5]] {
            assert!(!watermarks.take(now, with(except, 990)), "{except:?}");
        }
        assert!(watermarks.take(now, with(&[], 1_000)));
        assert!(!watermarks.take(now, with(&[], 900)));
        assert!(
            watermarks.take(now, with(&[3, 4, 5], 100)),
            "of the next round"
        );
    }

    #[test]
    fn writes_as_matches_only_the_origins_in_an_owners_newest_watermark_of_each_interval() {
        let mut watermarks = Watermarks::default();
        assert!(!watermarks.writes_as(OWNER, Origin(1)));
        watermarks.record(Time(5_000_000), watermark(1_000, 1, 9));
        let mut other = watermark(1_000, 1, 9);
        (other.interval, other.version.origin) = (SECOND * 2, Origin(2));
        watermarks.record(Time(5_000_000), other);
        assert!(watermarks.writes_as(OWNER, Origin(1)) && watermarks.writes_as(OWNER, Origin(2)));
        assert!(!watermarks.writes_as(NodeId(8), Origin(1)));
        let mut later = watermark(1_000, 1, 1);
        later.version.origin = Origin(2);
        watermarks.record(Time(7_000_000), later);
        assert!(
            !watermarks.writes_as(OWNER, Origin(1)),
            "that origin was replaced"
        );
    }

    #[test]
    fn a_watermark_is_accepted_only_after_the_owners_writes_have_arrived() {
        let mut watermarks = Watermarks::default();
        watermarks.record(Time(5_000_000), watermark(1_000, 1, 9));
        assert!(!watermarks.settle(Scan::All, |_, version| version.seq < 9, epoch_of_sum));
        assert_eq!(held(&watermarks), None);
        assert!(watermarks.settle(Scan::All, |_, version| version.seq <= 9, epoch_of_sum));
        assert_eq!(held(&watermarks), Some((Time(4_000_000), 1)));
    }

    /// Regression test: a watermark that failed its first evaluation was never evaluated again.
    #[test]
    fn with_many_pending_watermarks_only_a_full_scan_evaluates_old_ones_again() {
        let many = FEW as u64 + 2;
        let mut watermarks = of_owners(0..many, Time(5_000_000), &watermark(1_000, 1, 9));
        let settle = |watermarks: &mut Watermarks, scan, is_seen| {
            let mut evaluated = 0;
            let epoch = |_, _, _| {
                evaluated += 1;
                Some(1)
            };
            let any = watermarks.settle(scan, |_, _| is_seen, epoch);
            (any, evaluated)
        };
        assert_eq!(settle(&mut watermarks, Scan::New, false), (false, many));
        assert_eq!(settle(&mut watermarks, Scan::New, true), (false, 0));
        watermarks.record(Time(6_000_000), watermark(1_000, 1, 9));
        assert_eq!(settle(&mut watermarks, Scan::New, true), (true, 1));
        assert_eq!(settle(&mut watermarks, Scan::All, true), (true, many - 1));
    }

    #[test]
    fn a_watermark_stays_pending_until_its_checksum_matches() {
        let mut watermarks = Watermarks::default();
        watermarks.record(Time(5_000_000), watermark(1_000, 1, 0));
        assert!(watermarks.settle(Scan::All, |_, _| true, epoch_of_sum));
        watermarks.record(Time(6_000_000), watermark(1_000, 77, 0));
        assert!(
            !watermarks.settle(Scan::All, |_, _| true, epoch_of_sum),
            "other targets"
        );
        assert_eq!(held(&watermarks), Some((Time(4_000_000), 1)));
        assert!(watermarks.settle(Scan::All, |_, _| true, |_, _, sum| (sum == 77).then_some(8)));
        assert_eq!(held(&watermarks), Some((Time(5_000_000), 8)));
    }

    #[test]
    fn a_watermark_from_before_this_process_started_keeps_its_age() {
        let mut watermarks = Watermarks::default();
        watermarks.record(Time(500_000), watermark(1_000, 1, 0));
        watermarks.settle(Scan::All, |_, _| true, epoch_of_sum);
        let age = watermarks
            .held()
            .next()
            .map(|it| it.1.at.age(Time(500_000)));
        assert_eq!(age, Some(SECOND));
    }

    #[test]
    fn the_age_of_a_relayed_watermark_includes_the_time_spent_at_the_relay() {
        let mut a = Watermarks::default();
        let mut b = Watermarks::default();
        a.record(Time(10_000_000), watermark(300, 1, 0));
        let relayed = a.news(Time(10_500_000), 1, 9).remove(0);
        assert_eq!(relayed.age, Duration::from_millis(800));
        assert_eq!(a.news(Time(10_600_000), 1, 9), []);
        b.record(Time(77_000_000), relayed);
        b.record(Time(77_100_000), watermark(5_000, 1, 0));
        b.settle(Scan::All, |_, _| true, epoch_of_sum);
        assert_eq!(held(&b), Some((Time(76_200_000), 1)));
    }

    #[test]
    fn each_watermark_is_sent_the_given_number_of_times_in_bounded_batches() {
        let mut watermarks = of_owners(0..10, Time(5_000_000), &watermark(0, 1, 0));
        let mut sent = BTreeMap::new();
        let mut rounds = 0;
        while watermarks.has_news() {
            let news = watermarks.news(Time(5_000_000), 2, 6);
            assert!(news.len() <= 6);
            news.iter()
                .for_each(|watermark| *sent.entry(watermark.owner).or_insert(0) += 1);
            rounds += 1;
        }
        assert_eq!((sent.len(), rounds), (10, 4));
        assert!(sent.values().all(|times| *times == 2));
    }

    #[test]
    fn a_copy_of_a_watermark_that_looks_slightly_newer_is_not_relayed_again() {
        let mut watermarks = Watermarks::default();
        watermarks.record(Time(5_000_000), watermark(1_000, 1, 0));
        assert_eq!(watermarks.news(Time(5_000_000), 1, 9).len(), 1);
        watermarks.record(Time(6_050_000), watermark(2_000, 1, 0));
        assert!(!watermarks.has_news());
        watermarks.record(Time(6_050_000), watermark(1_200, 1, 0));
        assert!(watermarks.has_news());
    }

    #[test]
    fn a_newer_watermark_replaces_the_queued_one() {
        let mut watermarks = Watermarks::default();
        watermarks.record(Time(5_000_000), watermark(0, 1, 0));
        watermarks.record(Time(6_000_000), watermark(0, 1, 0));
        let news = watermarks.news(Time(6_500_000), 1, 9);
        assert_eq!(news.len(), 1);
        assert_eq!(news[0].age, Duration::from_millis(500));
        assert!(!watermarks.has_news());
    }

    #[test]
    fn in_a_cluster_of_a_thousand_an_owner_sends_a_watermark_every_ten_seconds() {
        let mut watermarks = of_owners(100..1_188, Time(1_000_000), &watermark(0, 1, 0));
        while watermarks.has_news() {
            watermarks.news(Time(1_000_000), 2, 100);
        }
        let mut offers = Vec::new();
        assert_eq!(watermarks.spacing(None), Duration::from_millis(9_600));
        for second in 20..60 {
            let now = Time(second * 1_000_000);
            let spacing = watermarks.spacing(None);
            watermarks.offer(now, watermark(0, 1, 0), spacing);
            watermarks.settle(Scan::All, |_, _| true, epoch_of_sum);
            let news = watermarks.news(now, 1, 9);
            offers.extend(
                news.iter()
                    .map(|watermark| (second, watermark.age.as_secs())),
            );
        }
        assert_eq!(offers, [(20, 0), (30, 0), (40, 0), (50, 0)]);
    }

    #[test]
    fn an_owner_spaces_out_its_watermarks_only_if_it_has_many_peers() {
        let watermarks = Watermarks::default();
        assert_eq!(watermarks.spacing(Some(6)), Duration::ZERO);
        assert_eq!(watermarks.spacing(Some(8)), Duration::ZERO);
        assert_eq!(watermarks.spacing(Some(12)), Duration::from_millis(1_500));
        assert_eq!(watermarks.spacing(None), Duration::ZERO);
    }
}
