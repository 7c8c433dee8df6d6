//! Adds up a course for a report, and finds its outages. Start reading at [`Course::account`].

use std::sync::Arc;

use base::Wall;

use super::course::{SLACK, State, Stretch};
use super::{Course, Phase, Profile, Span};

/// A reason why figures are incomplete. The ledger stores the positions in this list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Caveat {
    /// The range ends in the future.
    NotOver,
    /// The range begins before the oldest month that is kept.
    BeyondRetention,
    /// The range begins before the target's first result.
    BeforeFirstCheck,
    /// The range has a gap.
    Unchecked,
    /// This node may lack records of a peer.
    SilentReplica,
    /// The buckets have downtime, but the journal has no incident for it.
    MissingIncidents,
    /// The buckets leave out an outage that no window covers.
    MissingWindow,
    /// The downtime of a summary was prorated, or the sides of a partition disagree about an outage.
    Estimated,
    /// Nothing was observed, and no other caveat says why.
    NoData,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Caveats(pub(super) u16);

impl Caveats {
    pub const fn mark(&mut self, caveat: Caveat, applies: bool) {
        self.0 |= (applies as u16) << caveat as u16;
    }

    #[must_use]
    pub const fn contains(self, caveat: Caveat) -> bool {
        self.0 >> caveat as u16 & 1 == 1
    }

    /// The caveats in order.
    pub fn iter(self) -> impl Iterator<Item = Caveat> {
        let all = [
            Caveat::NotOver,
            Caveat::BeyondRetention,
            Caveat::BeforeFirstCheck,
            Caveat::Unchecked,
            Caveat::SilentReplica,
            Caveat::MissingIncidents,
            Caveat::MissingWindow,
            Caveat::Estimated,
            Caveat::NoData,
        ];
        all.into_iter().filter(move |it| self.contains(*it))
    }
}

/// Times in milliseconds, and a number of incidents.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Figures {
    /// The time up and down.
    pub observed: i64,
    /// The time down.
    pub down: i64,
    /// The incidents that overlap the range.
    pub incidents: u64,
}

impl Figures {
    #[must_use]
    pub const fn up_ms(self) -> u64 {
        (self.observed - self.down).unsigned_abs()
    }

    #[must_use]
    pub const fn down_ms(self) -> u64 {
        self.down.unsigned_abs()
    }

    /// The uptime; `None` if nothing was observed. It is truncated to four decimals, so that it is 100 only
    /// without downtime.
    #[must_use]
    pub fn percent(self) -> Option<f64> {
        let millionths =
            (i128::from(self.up_ms()) * 1_000_000).checked_div(self.observed.into())?;
        Some(millionths as f64 / 10_000.0)
    }

    pub const fn add(&mut self, other: Self) {
        self.observed += other.observed;
        self.down += other.down;
        self.incidents += other.incidents;
    }
}

/// The figures of one target, or the sum of several.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    pub targets: u64,
    pub without: Figures,
    pub with: Figures,
    /// The milliseconds in which results were expected, but are missing.
    pub unobserved: i64,
    pub caveats: Caveats,
}

impl Tally {
    /// Adds other targets. One that was created during the range does not make older ones incomplete.
    pub const fn add(&mut self, other: &Self) {
        let has_old_target = self.has_old_target() || other.has_old_target();
        self.targets += other.targets;
        self.without.add(other.without);
        self.with.add(other.with);
        self.unobserved += other.unobserved;
        self.caveats.0 |= other.caveats.0;
        self.caveats.0 &= !((has_old_target as u16) << Caveat::BeforeFirstCheck as u16);
    }

    /// Whether some time went unchecked, or this node may lack records.
    #[must_use]
    pub const fn is_partial(&self) -> bool {
        self.caveats.contains(Caveat::Unchecked) || self.caveats.contains(Caveat::SilentReplica)
    }

    const fn has_old_target(&self) -> bool {
        self.targets > 0 && !self.caveats.contains(Caveat::BeforeFirstCheck)
    }
}

/// An outage that overlaps the range. It lasts until its target is seen up, paused or deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outage {
    /// Its start, as far as the months that were read show it.
    pub began: Wall,
    /// Its end, if those months show it.
    pub ended: Option<Wall>,
    /// All its downtime in the range was in maintenance.
    pub is_excused: bool,
    /// The target's profile at the time.
    pub profile: Arc<Profile>,
}

/// The result for one target.
#[derive(Debug)]
pub struct Account<K> {
    /// The figures for each row to which the target belonged, with its last profile there.
    pub rows: Vec<(K, Tally, Arc<Profile>)>,
    /// The figures for all those rows together.
    pub total: Tally,
    /// The outages, except those in `folds`.
    pub outages: Vec<Outage>,
    /// The spans for which the ledger has only the number of outages, each with the target's profile.
    pub folds: Vec<(Span, Arc<Profile>)>,
}

/// A tally, and the last outage that it has counted with and without maintenance.
#[derive(Debug, Default)]
struct Counter {
    tally: Tally,
    counted: [Option<u64>; 2],
}

/// What a part of the timeline adds to a tally.
#[derive(Debug, Default)]
struct Addend {
    tally: Tally,
    /// The number of the outage at its start and at its end, each with whether it is unplanned. `tally`
    /// includes both.
    first: Option<(u64, bool)>,
    last: Option<(u64, bool)>,
}

impl Counter {
    fn add(&mut self, addend: &Addend) {
        let mut tally = addend.tally;
        if let Some((outage, is_unplanned)) = addend.first {
            let [with, without] = self.counted.map(|it| it == Some(outage));
            tally.with.incidents = tally.with.incidents.saturating_sub(with.into());
            let without = u64::from(without && is_unplanned);
            tally.without.incidents = tally.without.incidents.saturating_sub(without);
        }
        if let Some((outage, is_unplanned)) = addend.last {
            let without = is_unplanned.then_some(outage).or(self.counted[1]);
            self.counted = [Some(outage), without];
        }
        self.tally.add(&tally);
    }
}

/// The outage in progress.
#[derive(Debug)]
struct Open {
    number: u64,
    began: Wall,
    is_unplanned: bool,
    /// Its position in [`Account::outages`].
    listed: Option<usize>,
}

/// The state of one pass over a timeline.
#[derive(Debug, Default)]
struct Walk {
    open: Option<Open>,
    numbered: u64,
    outages: Vec<Outage>,
    /// The end of the last summary whose outages were counted.
    summed_until: i64,
}

impl Walk {
    fn set_down(&mut self, at: i64, is_unplanned: Option<bool>) {
        match (&mut self.open, is_unplanned) {
            (Some(open), Some(is_unplanned)) => open.is_unplanned = is_unplanned,
            (None, Some(is_unplanned)) => {
                self.numbered += 1;
                self.open = Some(Open {
                    number: self.numbered,
                    began: Wall(at),
                    is_unplanned,
                    listed: None,
                });
            }
            (open, None) => {
                if let Some(index) = open.take().and_then(|it| it.listed) {
                    self.outages[index].ended = Some(Wall(at));
                }
            }
        }
    }

    fn current(&self) -> Option<(u64, bool)> {
        self.open.as_ref().map(|it| (it.number, it.is_unplanned))
    }

    /// Passes a stretch, of which `inside` is in the range.
    fn pass(&mut self, stretch: &Stretch, inside: Span) -> Addend {
        let span = stretch.span;
        let mut addend = Addend {
            tally: stretch.tally(inside),
            ..Addend::default()
        };

        let tally = &mut addend.tally;
        match &stretch.state {
            State::Missing(_) => {}
            State::Idle => self.set_down(span.from, None),
            State::Phase(phase) => {
                self.set_down(span.from, phase.is_down().then_some(*phase == Phase::Down));
            }
            State::Summary(whole, summary) => {
                let is_unplanned = summary.unplanned > 0;
                self.set_down(span.from, summary.begins_down.then_some(is_unplanned));
                if !summary.is_one_state() {
                    addend.first = self.current();
                    self.set_down(span.from, None);
                    self.set_down(span.until, summary.ends_down.then_some(is_unplanned));
                    if !inside.is_empty() && self.summed_until < whole.until {
                        self.summed_until = whole.until;
                        tally.with.incidents = summary.outages.into();
                        tally.without.incidents = summary.unplanned.into();
                    }
                }
            }
        }

        addend.last = self.current();
        if !is_fold(stretch) {
            addend.first = addend.last;
            tally.with.incidents = addend.last.is_some().into();
            tally.without.incidents = addend.last.is_some_and(|it| it.1).into();
        }
        addend
    }

    fn list(&mut self, profile: &Arc<Profile>) {
        let Some(open) = &mut self.open else { return };
        let index = *open.listed.get_or_insert_with(|| {
            self.outages.push(Outage {
                began: open.began,
                ended: None,
                is_excused: true,
                profile: Arc::clone(profile),
            });
            self.outages.len() - 1
        });
        self.outages[index].is_excused &= !open.is_unplanned;
    }
}

fn is_fold(stretch: &Stretch) -> bool {
    matches!(&stretch.state, State::Summary(_, summary) if !summary.is_one_state())
}

impl Course {
    /// The figures for a range. `row_of` returns the row for the time in which the target had a profile, or
    /// `None` to leave that time out.
    pub fn account<K: PartialEq>(
        &self,
        range: Span,
        row_of: impl Fn(&Profile) -> Option<K>,
    ) -> Account<K> {
        let mut walk = Walk::default();
        let mut total = Counter::default();
        let mut rows = Vec::<(K, Counter, &Arc<Profile>)>::new();
        let mut folds = Vec::new();

        for stretch in &self.stretches {
            let profile = &stretch.profile;
            let inside = stretch.within(range, self.now);
            let addend = walk.pass(stretch, inside);
            let is_reported = !inside.is_empty() && (stretch.exists || stretch.is_recorded());
            let Some(key) = is_reported.then(|| row_of(profile)).flatten() else {
                continue;
            };

            let index = rows.iter().position(|it| it.0 == key).unwrap_or_else(|| {
                rows.push((key, Counter::default(), profile));
                rows.len() - 1
            });
            rows[index].1.add(&addend);
            rows[index].2 = profile;
            total.add(&addend);

            if is_fold(stretch) {
                folds.push((inside, Arc::clone(profile)));
            } else {
                walk.list(profile);
            }
        }

        let is_young = self.first_check.is_none_or(|at| at > range.from + SLACK);
        let finish = |mut tally: Tally| {
            tally.targets = 1;
            tally.caveats.mark(Caveat::BeforeFirstCheck, is_young);
            tally
        };
        let rows = rows.into_iter();
        let rows = rows.map(|(key, it, profile)| (key, finish(it.tally), Arc::clone(profile)));
        Account {
            rows: rows.collect(),
            total: finish(total.tally),
            outages: walk.outages,
            folds,
        }
    }
}
