//! The newest watermark of each owner and interval.
//!
//! A watermark is accepted once this node has the owner's writes up to its version and a matching
//! assignment checksum. Until then it is pending and the previous one stays valid. Each hop adds to
//! its age, so clocks are never compared (docs/internals/freshness.md). Does not know targets or the wire.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use base::{Duration, NodeId, Origin, Time, Version};

use super::packet::Watermark;
use crate::fleet::{Basis, Dated};

/// Owners and intervals that are remembered at most; more are counted and dropped.
const WATERMARKS_MAX: usize = 16_384;

/// An accepted watermark.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Held {
    pub(crate) at: Dated,
    /// It covers targets whose assignment has not changed after this epoch.
    pub(crate) epoch: u32,
    pub(crate) except: Vec<u64>,
}

#[derive(Clone, Debug)]
struct Waiting {
    at: Dated,
    /// The assignment checksum.
    sum: u64,
    version: Version,
    except: Vec<u64>,
    /// How often it was passed on.
    sent: u8,
    /// It stands in the queue.
    queued: bool,
}

impl Waiting {
    fn to_watermark(&self, (owner, interval, basis): Place, now: Time) -> Watermark {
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

/// Which pending watermarks to evaluate. With a thousand owners, evaluating all of them on every
/// packet would saturate the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Look {
    /// All of them; used once or twice a second.
    All,
    /// Only new arrivals, or all if few are pending.
    New,
}

/// An owner, an interval and a kind of watermark.
pub(crate) type Place = (NodeId, Duration, Basis);

/// All watermarks.
#[derive(Debug, Default)]
pub(crate) struct Watermarks {
    newest: BTreeMap<Place, Waiting>,
    held: BTreeMap<Place, Held>,
    /// Accepted since the last call of `fresh`.
    fresh: BTreeSet<Place>,
    /// Pending.
    unsettled: BTreeSet<Place>,
    /// Pending and not yet evaluated.
    unseen: Vec<Place>,
    /// What is to be passed on, in turn.
    queue: VecDeque<Place>,
    /// When this node's own were last offered to others.
    offered: BTreeMap<Place, Time>,
    dropped: u64,
}

impl Watermarks {
    /// How many were dropped for want of room.
    pub(crate) const fn dropped(&self) -> u64 {
        self.dropped
    }

    /// The time between an owner's watermarks, which bounds traffic in large clusters: 125 ms per
    /// direct listener or, when relaying (`None`), 300 ms times the square root of the number of
    /// watermarks. Zero if that is at most a second.
    pub(crate) fn spacing(&self, listeners: Option<usize>) -> Duration {
        let (each, count) = match listeners {
            Some(listeners) => (FOR_A_LISTENER, listeners),
            None => (FOR_A_ROOT, self.newest.len().isqrt()),
        };
        let span = each * u32::try_from(count).unwrap_or(u32::MAX);
        if span > SECOND { span } else { Duration::ZERO }
    }

    /// Records this node's own watermark, and queues it if the last was sent at least `spacing`
    /// ago.
    pub(crate) fn offer(&mut self, now: Time, watermark: Watermark, spacing: Duration) {
        let place = (watermark.owner, watermark.interval, watermark.basis);
        self.take(now, watermark);
        let offered = self.offered.entry(place).or_default();
        let waits = self.newest.get(&place).is_some_and(|w| w.sent == 0);
        if waits && now >= *offered + spacing {
            self.offered.insert(place, now);
            self.enqueue(place);
        }
    }

    /// Somebody's watermark came.
    pub(crate) fn hear(&mut self, now: Time, watermark: Watermark) {
        let place = (watermark.owner, watermark.interval, watermark.basis);
        if self.take(now, watermark) {
            self.enqueue(place);
        }
    }

    fn enqueue(&mut self, place: Place) {
        let waiting = self.newest.get_mut(&place);
        if let Some(waiting) = waiting.filter(|waiting| !waiting.queued) {
            waiting.queued = true;
            self.queue.push_back(place);
        }
    }

    /// Whether anything is to be passed on.
    pub(crate) fn has_news(&self) -> bool {
        !self.queue.is_empty()
    }

    /// Takes a watermark in; whether it was news.
    fn take(&mut self, now: Time, watermark: Watermark) -> bool {
        let place = (watermark.owner, watermark.interval, watermark.basis);
        let at = Dated::ago(now, watermark.age);
        let known = self.newest.get(&place);
        let has_newer_version = |known: &Waiting| {
            let (old, new) = (known.version, watermark.version);
            old.origin == new.origin && old.seq < new.seq
        };
        let is_news = |known: &Waiting| match known.sum == watermark.sum
            && at <= known.at.plus(SLACK)
        {
            // Same round: news only with fewer exceptions. A newly checked target must not wait for
            // the next round, which may take an hour.
            true => at.plus(SLACK) >= known.at && holds_of_more(&watermark.except, &known.except),
            // The targets may change within a round, and jitter can make its second watermark look
            // older than its first. The version orders them.
            false => at >= known.at || at.plus(SLACK) >= known.at && has_newer_version(known),
        };
        if !known.is_none_or(is_news) {
            return false;
        }
        let (known_queued, is_new) = (known.is_some_and(|known| known.queued), known.is_none());
        if is_new && self.newest.len() >= WATERMARKS_MAX {
            self.sweep(now);
        }
        if is_new && self.newest.len() >= WATERMARKS_MAX {
            self.dropped += 1;
            return false;
        }
        let waiting = Waiting {
            at,
            sum: watermark.sum,
            version: watermark.version,
            except: watermark.except,
            sent: 0,
            queued: known_queued,
        };
        self.newest.insert(place, waiting);
        self.unsettled.insert(place);
        self.unseen.push(place);
        true
    }

    /// Evicts watermarks that are no longer renewed because the owner has no targets at that
    /// interval.
    fn sweep(&mut self, now: Time) {
        let is_over = |at: Dated, (_, interval, _): &Place| at.age(now) > *interval * 4 + FORSAKEN;
        self.newest
            .retain(|place, watermark| !is_over(watermark.at, place));
        self.held
            .retain(|place, watermark| !is_over(watermark.at, place));
        let newest = &self.newest;
        self.unsettled.retain(|place| newest.contains_key(place));
    }

    /// Accepts the pending watermarks whose conditions hold, and returns whether there were any.
    /// `epoch_of` finds the local epoch with a matching checksum.
    pub(crate) fn settle(
        &mut self,
        look: Look,
        is_seen: impl Fn(NodeId, Version) -> bool,
        mut epoch_of: impl FnMut(NodeId, Duration, u64) -> Option<u32>,
    ) -> bool {
        let mut any = false;
        let mut places = std::mem::take(&mut self.unseen);
        if look == Look::All || self.unsettled.len() <= FEW {
            places = self.unsettled.iter().copied().collect();
        }
        for place in &places {
            // `unseen` may list a key twice.
            let is_open = self.unsettled.contains(place);
            let Some(waiting) = self.newest.get_mut(place).filter(|_| is_open) else {
                continue;
            };
            let Some(epoch) = epoch_of(place.0, place.1, waiting.sum) else {
                continue;
            };
            if !is_seen(place.0, waiting.version) {
                continue;
            }
            self.unsettled.remove(place);
            self.fresh.insert(*place);
            any = true;
            let held = Held {
                at: waiting.at,
                epoch,
                except: waiting.except.clone(),
            };
            self.held.insert(*place, held);
        }
        any
    }

    /// An owner is gone for good.
    pub(crate) fn forget(&mut self, owner: NodeId) {
        self.newest.retain(|(of, ..), _| *of != owner);
        self.held.retain(|(of, ..), _| *of != owner);
        self.unsettled.retain(|(of, ..)| *of != owner);
    }

    /// The watermarks accepted since the last call.
    pub(crate) fn fresh(&mut self) -> impl Iterator<Item = (Place, &Held)> {
        let fresh = std::mem::take(&mut self.fresh).into_iter();
        fresh.filter_map(|place| Some((place, self.held.get(&place)?)))
    }

    /// All accepted watermarks.
    pub(crate) fn held(&self) -> impl Iterator<Item = (&Place, &Held)> {
        self.held.iter()
    }

    pub(crate) fn get(&self, place: Place) -> Option<&Held> {
        self.held.get(&place)
    }

    /// Whether an owner writes under this origin now, as its watermarks say.
    pub(crate) fn writes_as(&self, owner: NodeId, origin: Origin) -> bool {
        self.newest_of(owner)
            .any(|(_, watermark)| watermark.version.origin == origin)
    }

    /// Whether any watermark of an owner has been accepted.
    pub(crate) fn holds_any(&self, owner: NodeId) -> bool {
        self.newest_of(owner)
            .any(|(place, _)| self.held.contains_key(place))
    }

    /// An owner's newest watermarks, whether or not they have been sent.
    pub(crate) fn of(&self, now: Time, owner: NodeId) -> Vec<Watermark> {
        let newest = self.newest_of(owner);
        newest.map(|(at, it)| it.to_watermark(*at, now)).collect()
    }

    fn newest_of(&self, owner: NodeId) -> impl Iterator<Item = (&Place, &Waiting)> {
        let watermarks = self.newest.range((owner, Duration::ZERO, Basis::Settled)..);
        watermarks.take_while(move |((of, ..), _)| *of == owner)
    }

    /// Up to `most` watermarks to send now. Each is requeued until it has been sent `times` times.
    pub(crate) fn news(&mut self, now: Time, times: u8, most: usize) -> Vec<Watermark> {
        let mut news = Vec::new();
        for _ in 0..most.min(self.queue.len()) {
            let place = self.queue.pop_front().expect("so many are queued");
            let Some(waiting) = self.newest.get_mut(&place) else {
                continue;
            };
            waiting.sent += 1;
            waiting.queued = waiting.sent < times;
            if waiting.queued {
                self.queue.push_back(place);
            }
            news.push(waiting.to_watermark(place, now));
        }
        news
    }
}

/// Whether `except` is a strict subset of `before`. This orders the watermarks of one round, so
/// none is relayed for ever.
fn holds_of_more(except: &[u64], before: &[u64]) -> bool {
    except.len() < before.len() && except.iter().all(|hash| before.contains(hash))
}

/// Watermarks this close together are the same one. Transit time is not counted, so a copy that
/// took another path looks slightly newer and would otherwise circulate for ever. Distinct rounds
/// start at least half a second apart.
const SLACK: Duration = Duration::from_millis(400);
/// A watermark older than this plus four intervals may be evicted.
const FORSAKEN: Duration = Duration::from_mins(10);
/// Up to this many pending watermarks are all evaluated on every packet.
const FEW: usize = 32;
/// See [`Watermarks::spacing`].
const FOR_A_ROOT: Duration = Duration::from_millis(300);
const FOR_A_LISTENER: Duration = Duration::from_millis(125);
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

    fn held(watermarks: &Watermarks) -> Option<(Time, u32)> {
        watermarks
            .held()
            .next()
            .map(|(_, held)| (held.at.time().unwrap_or_default(), held.epoch))
    }

    /// Sums below 10 are what this node believes, each since the epoch of its own number.
    fn believed(_: NodeId, _: Duration, sum: u64) -> Option<u32> {
        u32::try_from(sum).ok().filter(|sum| *sum < 10)
    }

    #[test]
    fn where_there_is_no_room_watermarks_that_nobody_renews_go_first() {
        let mut watermarks = Watermarks::default();
        let now = Time(10_000_000_000);
        let of = |interval_ms: usize| Watermark {
            interval: Duration::from_millis(interval_ms as u64),
            ..watermark(1_000, 1, 0)
        };
        for interval in 1..=WATERMARKS_MAX {
            watermarks.hear(now, of(interval));
        }
        watermarks.hear(now, of(WATERMARKS_MAX + 1));
        assert_eq!(
            (watermarks.newest.len(), watermarks.dropped()),
            (WATERMARKS_MAX, 1)
        );
        watermarks.settle(Look::All, |_, _| true, believed);
        // Those of less than ten seconds are over by now.
        let later = now + FORSAKEN + Duration::from_secs(39);
        watermarks.hear(later, of(WATERMARKS_MAX + 1));
        assert_eq!(watermarks.newest.len(), WATERMARKS_MAX - 9_999 + 1);
        assert_eq!(watermarks.held().count(), WATERMARKS_MAX - 9_999);
        assert_eq!(watermarks.dropped(), 1);
    }

    #[test]
    fn of_one_round_the_watermark_with_fewer_exceptions_is_news_and_no_other() {
        let with = |except: &[u64], age_ms| Watermark {
            except: except.to_vec(),
            ..watermark(age_ms, 1, 9)
        };
        let mut watermarks = Watermarks::default();
        let now = Time(5_000_000);
        assert!(watermarks.take(now, with(&[3, 4], 1_000)));
        // It was longer on its way, or came another way.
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
    fn an_owner_writes_as_its_newest_watermark_of_any_interval_says() {
        let mut watermarks = Watermarks::default();
        assert!(!watermarks.writes_as(OWNER, Origin(1)));
        watermarks.hear(Time(5_000_000), watermark(1_000, 1, 9));
        let mut other = watermark(1_000, 1, 9);
        (other.interval, other.version.origin) = (SECOND * 2, Origin(2));
        watermarks.hear(Time(5_000_000), other);
        assert!(watermarks.writes_as(OWNER, Origin(1)) && watermarks.writes_as(OWNER, Origin(2)));
        assert!(!watermarks.writes_as(NodeId(8), Origin(1)));
        let mut later = watermark(1_000, 1, 1);
        later.version.origin = Origin(2);
        watermarks.hear(Time(7_000_000), later);
        assert!(!watermarks.writes_as(OWNER, Origin(1)), "that life is over");
    }

    #[test]
    fn a_watermark_waits_for_what_its_owner_had_written() {
        let mut watermarks = Watermarks::default();
        watermarks.hear(Time(5_000_000), watermark(1_000, 1, 9));
        assert!(!watermarks.settle(Look::All, |_, version| version.seq < 9, believed));
        assert_eq!(held(&watermarks), None);
        assert!(watermarks.settle(Look::All, |_, version| version.seq <= 9, believed));
        assert_eq!(held(&watermarks), Some((Time(4_000_000), 1)));
    }

    /// Broken once: what was looked at in vain was never looked at again.
    #[test]
    fn of_many_what_was_looked_at_in_vain_is_looked_at_again_when_all_are() {
        let mut watermarks = Watermarks::default();
        let many = FEW as u64 + 2;
        for owner in 0..many {
            let owner = NodeId(owner);
            let watermark = watermark(1_000, 1, 9);
            watermarks.hear(Time(5_000_000), Watermark { owner, ..watermark });
        }
        let settle = |watermarks: &mut Watermarks, look, is_seen| {
            let mut looked = 0;
            let epoch = |_, _, _| {
                looked += 1;
                Some(1)
            };
            let any = watermarks.settle(look, |_, _| is_seen, epoch);
            (any, looked)
        };
        assert_eq!(settle(&mut watermarks, Look::New, false), (false, many));
        assert_eq!(settle(&mut watermarks, Look::New, true), (false, 0));
        watermarks.hear(Time(6_000_000), watermark(1_000, 1, 9));
        assert_eq!(settle(&mut watermarks, Look::New, true), (true, 1));
        assert_eq!(settle(&mut watermarks, Look::All, true), (true, many - 1));
    }

    #[test]
    fn a_watermark_of_other_targets_waits_until_they_are_known() {
        let mut watermarks = Watermarks::default();
        watermarks.hear(Time(5_000_000), watermark(1_000, 1, 0));
        assert!(watermarks.settle(Look::All, |_, _| true, believed));
        watermarks.hear(Time(6_000_000), watermark(1_000, 77, 0));
        assert!(
            !watermarks.settle(Look::All, |_, _| true, believed),
            "other targets"
        );
        assert_eq!(held(&watermarks), Some((Time(4_000_000), 1)));
        assert!(watermarks.settle(Look::All, |_, _| true, |_, _, sum| (sum == 77).then_some(8)));
        assert_eq!(held(&watermarks), Some((Time(5_000_000), 8)));
    }

    #[test]
    fn a_watermark_from_before_this_process_began_is_not_taken_for_a_younger_one() {
        let mut watermarks = Watermarks::default();
        watermarks.hear(Time(500_000), watermark(1_000, 1, 0));
        watermarks.settle(Look::All, |_, _| true, believed);
        let age = watermarks
            .held()
            .next()
            .map(|it| it.1.at.age(Time(500_000)));
        assert_eq!(age, Some(SECOND));
    }

    #[test]
    fn ages_add_up_along_the_way_and_an_older_watermark_changes_nothing() {
        let (mut a, mut b) = (Watermarks::default(), Watermarks::default());
        a.hear(Time(10_000_000), watermark(300, 1, 0));
        let relayed = a.news(Time(10_500_000), 1, 9).remove(0);
        assert_eq!(relayed.age, Duration::from_millis(800));
        assert_eq!(a.news(Time(10_600_000), 1, 9), []);
        b.hear(Time(77_000_000), relayed);
        b.hear(Time(77_100_000), watermark(5_000, 1, 0));
        b.settle(Look::All, |_, _| true, believed);
        assert_eq!(held(&b), Some((Time(76_200_000), 1)));
    }

    #[test]
    fn every_watermark_is_passed_on_so_often_and_no_more_at_a_time_than_there_is_room() {
        let mut watermarks = Watermarks::default();
        for owner in 0..10 {
            let watermark = Watermark {
                owner: NodeId(owner),
                ..watermark(0, 1, 0)
            };
            watermarks.hear(Time(5_000_000), watermark);
        }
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
    fn a_watermark_that_comes_back_younger_over_many_wires_is_no_news() {
        let mut watermarks = Watermarks::default();
        watermarks.hear(Time(5_000_000), watermark(1_000, 1, 0));
        assert_eq!(watermarks.news(Time(5_000_000), 1, 9).len(), 1);
        watermarks.hear(Time(6_050_000), watermark(2_000, 1, 0));
        assert!(!watermarks.has_news());
        watermarks.hear(Time(6_050_000), watermark(1_200, 1, 0));
        assert!(watermarks.has_news());
    }

    #[test]
    fn a_newer_watermark_takes_the_place_of_the_one_that_waits_to_be_passed_on() {
        let mut watermarks = Watermarks::default();
        watermarks.hear(Time(5_000_000), watermark(0, 1, 0));
        watermarks.hear(Time(6_000_000), watermark(0, 1, 0));
        let news = watermarks.news(Time(6_500_000), 1, 9);
        assert_eq!(news.len(), 1);
        assert_eq!(news[0].age, Duration::from_millis(500));
        assert!(!watermarks.has_news());
    }

    #[test]
    fn among_many_owners_each_offers_its_watermark_less_often_and_the_newest_it_has() {
        let mut watermarks = Watermarks::default();
        for owner in 100..1_188 {
            let watermark = Watermark {
                owner: NodeId(owner),
                ..watermark(0, 1, 0)
            };
            watermarks.hear(Time(1_000_000), watermark);
        }
        while watermarks.has_news() {
            watermarks.news(Time(1_000_000), 2, 100);
        }
        let mut offers = Vec::new();
        assert_eq!(watermarks.spacing(None), Duration::from_millis(9_600));
        for second in 20..60 {
            let now = Time(second * 1_000_000);
            let spacing = watermarks.spacing(None);
            watermarks.offer(now, watermark(0, 1, 0), spacing);
            watermarks.settle(Look::All, |_, _| true, believed);
            let news = watermarks.news(now, 1, 9);
            offers.extend(
                news.iter()
                    .map(|watermark| (second, watermark.age.as_secs())),
            );
        }
        assert_eq!(offers, [(20, 0), (30, 0), (40, 0), (50, 0)]);
    }

    #[test]
    fn few_are_told_every_second_and_more_less_often() {
        let watermarks = Watermarks::default();
        assert_eq!(watermarks.spacing(Some(6)), Duration::ZERO);
        assert_eq!(watermarks.spacing(Some(8)), Duration::ZERO);
        assert_eq!(watermarks.spacing(Some(12)), Duration::from_millis(1_500));
        assert_eq!(watermarks.spacing(None), Duration::ZERO);
    }
}
