//! Adds up one target's timeline for a range. Start reading at [`Timeline::account`].

use std::sync::Arc;

use base::Wall;

use super::sides::Side;
use super::timelines::{Content, Piece};
use super::{Activity, Phase, Profile, Span, Summary, Timeline};

/// The milliseconds that a restart or a takeover may take, beyond the wait for the next check.
const SLACK: i64 = 5_000;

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
    /// An older release recorded downtime, but no incident for it.
    MissingIncidents,
    /// An older release left out an outage that no window covers.
    MissingWindow,
    /// The downtime of a summary was prorated, or the sides of a partition disagree about an outage.
    Estimated,
    /// Nothing was observed, and no other caveat says why.
    NoData,
}

/// A set of [`Caveat`]s.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Caveats(pub(super) u16);

impl Caveats {
    /// Adds a caveat if it applies.
    pub const fn mark(&mut self, caveat: Caveat, applies: bool) {
        self.0 |= (applies as u16) << caveat as u16;
    }

    /// Whether the set has this caveat.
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
    const fn add(&mut self, other: Self) {
        self.observed += other.observed;
        self.down += other.down;
        self.incidents += other.incidents;
    }
}

/// The figures of one target, or the sum of several.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    /// The number of targets.
    pub targets: u64,
    /// The figures without maintenance.
    pub without: Figures,
    /// The figures with maintenance.
    pub with: Figures,
    /// The milliseconds in which results were expected, but are missing.
    pub unobserved: i64,
    /// Why the figures are incomplete.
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
    /// Since when results have been expected, but missing.
    unobserved_since: Option<i64>,
    /// When the target was first observed or expected to be.
    first_check: Option<i64>,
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

    /// Passes `span`, of which `inside` is in the range. `activity` is `None` if the target did not exist.
    fn pass(
        &mut self,
        (span, inside): (Span, Span),
        piece: Option<&Piece>,
        (profile, activity): (&Profile, Option<Activity>),
    ) -> Addend {
        let mut addend = Addend::default();
        let tally = &mut addend.tally;
        let is_unobserved = piece.is_none() && activity == Some(Activity::Active);
        let since = self.unobserved_since.unwrap_or(span.from);
        self.unobserved_since = is_unobserved.then_some(since);
        if piece.is_some() || activity.is_some_and(|it| it != Activity::New) {
            self.first_check.get_or_insert(span.from);
        }
        let mut millis = [0; 4];
        match piece.map(|it| (it.span, &it.content)) {
            None if is_unobserved => {
                tally.unobserved = inside.length();
                let is_gap = inside.until - since > i64::from(profile.pace_ms) + SLACK;
                tally.caveats.mark(Caveat::Unchecked, is_gap);
            }
            None => self.set_down(span.from, None),
            Some((_, Content::Phase(phase, is_doubtful))) => {
                millis[*phase as usize] = inside.length();
                tally.caveats.mark(Caveat::Unchecked, *is_doubtful);
                self.set_down(span.from, phase.is_down().then_some(*phase == Phase::Down));
            }
            Some((whole, Content::Summary(summary))) => {
                millis = prorate(whole, inside, summary, tally);
                let is_unplanned = summary.unplanned > 0;
                self.set_down(span.from, summary.begins_down.then_some(is_unplanned));
                if !is_one_state(summary) {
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
        if !is_fold(piece) {
            addend.first = addend.last;
            tally.with.incidents = addend.last.is_some().into();
            tally.without.incidents = addend.last.is_some_and(|it| it.1).into();
        }
        let [up, planned_up, planned_down, down] = millis;
        (tally.without.observed, tally.without.down) = (up + down, down);
        tally.with.observed = up + down + planned_up + planned_down;
        tally.with.down = down + planned_down;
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

/// Whether a summary has no outage, or lies within one.
const fn is_one_state(summary: &Summary) -> bool {
    summary.outages == 0 || summary.outages == 1 && summary.begins_down && summary.ends_down
}

/// Whether a node that was cut off recorded this downtime, while another saw none or had stopped the checks.
fn is_disputed(piece: &Piece, all: &[&Piece], is_stopped: bool) -> bool {
    let is_down = |it: &Piece| match it.content {
        Content::Phase(phase, _) => Some(phase == Phase::Down),
        Content::Summary(_) => None,
    };
    piece.side != Side::Majority
        && is_down(piece) == Some(true)
        && (is_stopped || all.iter().any(|it| is_down(it) == Some(false)))
}

fn is_fold(piece: Option<&Piece>) -> bool {
    matches!(piece.map(|it| &it.content), Some(Content::Summary(it)) if !is_one_state(it))
}

/// The share of a summary's times that falls in `part` of its span. The shares of adjacent parts add up.
fn prorate(whole: Span, part: Span, summary: &Summary, tally: &mut Tally) -> [i64; 4] {
    if part.is_empty() {
        return [0; 4];
    }
    let until = |at: i64, millis: i64| {
        let product = u128::from(millis.unsigned_abs()) * u128::from(at.abs_diff(whole.from));
        product.div_ceil(whole.length().unsigned_abs().into()) as i64
    };
    let millis = (summary.millis).map(|it| until(part.until, it) - until(part.from, it));
    let down = summary.millis[Phase::Down as usize];
    tally.caveats = summary.caveats;
    let is_guess = part != whole && down > 0 && (summary.outages == 0 || !is_one_state(summary));
    tally.caveats.mark(Caveat::Estimated, is_guess);
    if !summary.is_converted || summary.caveats.contains(Caveat::Unchecked) {
        tally.unobserved = (part.length() - millis.iter().sum::<i64>()).max(0);
    }
    millis
}

impl Timeline {
    /// The figures for a range. `row_of` returns the row for the time in which the target had a profile, or
    /// `None` to leave that time out. Results are not expected after `now`.
    pub fn account<K: PartialEq>(
        &self,
        range: Span,
        now: Wall,
        row_of: impl Fn(&Profile) -> Option<K>,
    ) -> Account<K> {
        let mut walk = Walk::default();
        let mut total = Counter::default();
        let mut rows = Vec::<(K, Counter, &Arc<Profile>)>::new();
        let mut folds = Vec::new();
        let mut pieces = self.pieces.iter().peekable();
        let mut eras = self.eras.iter().peekable();
        let mut active = Vec::<&Piece>::new();
        let mut era = &self.eras[0];
        let mut at = era.0;
        while at < i64::MAX / 2 {
            active.extend(std::iter::from_fn(|| {
                pieces.next_if(|it| it.span.from <= at)
            }));
            active.retain(|it| it.span.until > at);
            era = std::iter::from_fn(|| eras.next_if(|it| it.0 <= at))
                .last()
                .unwrap_or(era);
            let starts = [
                pieces.peek().map(|it| it.span.from),
                eras.peek().map(|it| it.0),
            ];
            let ends = active.iter().map(|it| it.span.until);
            let until = ends.chain(starts.into_iter().flatten()).min();
            let until = until.unwrap_or(i64::MAX / 2);
            let span = Span { from: at, until };
            at = until;

            let (_, profile, exists) = era;
            // A job that has never reported is shown as up, and excused like a target in maintenance.
            let is_new = profile.activity == Activity::New;
            let is_excused =
                |it: &Piece| matches!(it.content, Content::Phase(Phase::MaintenanceUp, _));
            let piece = active.iter().copied().max_by_key(|it| it.rank());
            // A node that is cut off from the majority may not have learned of a pause or a deletion.
            let is_stopped =
                profile.activity == Activity::Paused || !exists && era.0 > i64::MIN / 2;
            let piece = piece.filter(|it| {
                !(is_new && is_excused(it) || is_stopped && it.side == Side::Minority)
            });
            let mut inside = span.within(range);
            if piece.is_none() {
                inside.until = inside.until.min(now.0);
            }
            let activity = exists.then_some(profile.activity);
            let mut addend = walk.pass((span, inside), piece, (profile, activity));
            let is_disputed = piece.is_some_and(|it| is_disputed(it, &active, is_stopped));
            let caveats = &mut addend.tally.caveats;
            caveats.mark(Caveat::Estimated, is_disputed && span.length() > SLACK);
            let is_reported = !inside.is_empty() && (*exists || piece.is_some());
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
            match is_fold(piece) {
                true => folds.push((inside, Arc::clone(profile))),
                false => walk.list(profile),
            }
        }
        let is_young = walk.first_check.is_none_or(|at| at > range.from + SLACK);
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
