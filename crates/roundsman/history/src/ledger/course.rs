//! Builds a [`Course`] from what the logs say about a target.

mod exclusions;
mod service;

use std::sync::Arc;

use base::Wall;

use super::eras::Era;
use super::sides::Side;
use super::timelines::{Content, Piece};
use super::{Activity, Caveat, Caveats, Phase, Profile, Span, Summary, Tally};

/// The milliseconds that a restart or a takeover may take, beyond the wait for the next check.
pub(super) const SLACK: i64 = 5_000;
/// The longest fold, and the time that its summary may take to arrive.
const FOLD_MAX_MS: i64 = 16 * 60_000;

/// What is known about a stretch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// No result was expected: the target was new or paused, or did not exist.
    Idle,
    /// Results were expected, but are missing. After this time, that is a gap.
    Missing(i64),
    Phase(Phase),
    /// Part of a summary, with the span of the whole.
    Summary(Span, Arc<Summary>),
}

/// A time in which nothing changed.
#[derive(Clone, Debug)]
pub(super) struct Stretch {
    pub(super) span: Span,
    pub(super) state: State,
    pub(super) caveats: Caveats,
    pub(super) profile: Arc<Profile>,
    pub(super) exists: bool,
}

impl Stretch {
    pub(super) const fn is_recorded(&self) -> bool {
        matches!(self.state, State::Phase(_) | State::Summary(..))
    }

    /// Its part in `range`. Results are not expected after `now`.
    pub(super) fn within(&self, range: Span, now: Wall) -> Span {
        let mut inside = self.span.within(range);
        if !self.is_recorded() {
            inside.until = inside.until.min(now.0);
        }
        inside
    }

    /// The times and caveats of its part `inside`.
    pub(super) fn tally(&self, inside: Span) -> Tally {
        let mut tally = Tally::default();
        if inside.is_empty() {
            return tally;
        }

        let mut millis = [0; 4];
        match &self.state {
            State::Idle => {}
            State::Missing(late_at) => {
                tally.unobserved = inside.length();
                tally
                    .caveats
                    .mark(Caveat::Unchecked, inside.until > *late_at);
            }
            State::Phase(phase) => millis[*phase as usize] = inside.length(),
            State::Summary(whole, summary) => millis = prorate(*whole, inside, summary, &mut tally),
        }

        let [up, planned_up, planned_down, down] = millis;
        tally.without.observed = up + down;
        tally.without.down = down;
        tally.with.observed = up + down + planned_up + planned_down;
        tally.with.down = down + planned_down;
        tally.caveats.0 |= self.caveats.0;
        tally
    }
}

/// One state for each moment of a target or a service. Every figure of uptime is a sum over it.
#[derive(Clone, Debug)]
pub struct Course {
    /// In order, and without holes. There is at least one.
    pub(super) stretches: Vec<Stretch>,
    /// When the target was first observed or expected to be.
    pub(super) first_check: Option<i64>,
    /// Results are not expected after this time.
    pub(super) now: Wall,
}

impl Course {
    /// Chooses one of the overlapping pieces for each moment. There must be at least one era.
    pub(super) fn resolve(mut pieces: Vec<Piece>, eras: &[Era], now: Wall) -> Self {
        pieces.sort_unstable();
        let mut course = Self {
            stretches: Vec::new(),
            first_check: None,
            now,
        };
        let mut era = &eras[0];
        let mut pieces = pieces.iter().peekable();
        let mut eras = eras.iter().peekable();
        let mut active = Vec::<&Piece>::new();
        let mut missing_since = None;
        let mut at = era.0;
        while at < Span::ALWAYS.until {
            while let Some(piece) = pieces.next_if(|it| it.span.from <= at) {
                active.push(piece);
            }
            active.retain(|it| it.span.until > at);
            while let Some(next) = eras.next_if(|it| it.0 <= at) {
                era = next;
            }
            let starts = [
                pieces.peek().map(|it| it.span.from),
                eras.peek().map(|it| it.0),
            ];
            let ends = active.iter().map(|it| it.span.until);
            let until = ends.chain(starts.into_iter().flatten()).min();
            let span = Span {
                from: at,
                until: until.unwrap_or(Span::ALWAYS.until),
            };
            at = span.until;

            let stretch = stretch(span, era, &active, missing_since.unwrap_or(span.from));
            let is_missing = matches!(stretch.state, State::Missing(_));
            missing_since = missing_since.or(Some(span.from)).filter(|_| is_missing);
            if stretch.is_recorded() || stretch.exists && stretch.profile.activity != Activity::New
            {
                course.first_check.get_or_insert(span.from);
            }
            course.stretches.push(stretch);
        }
        course
    }

    /// The same course, in which nothing is expected before the first result.
    pub(super) fn since_first_result(mut self) -> Self {
        for stretch in self.stretches.iter_mut().take_while(|it| !it.is_recorded()) {
            stretch.state = State::Idle;
        }
        self
    }

    /// The same course for a reader of the present. The time in an open fold has no record yet, but is not missing.
    #[must_use]
    pub fn live(mut self) -> Self {
        let horizon = self.now.0 - FOLD_MAX_MS;
        let recent = || {
            self.stretches
                .iter()
                .rev()
                .take_while(|it| it.span.until > horizon - FOLD_MAX_MS)
        };
        let is_folded = recent()
            .any(|it| matches!(&it.state, State::Summary(_, summary) if !summary.is_converted));
        let last = recent().find(|it| it.is_recorded()).map(|it| it.span.until);
        if let Some(last) = last.filter(|at| is_folded && *at > horizon) {
            self.now = self.now.min(Wall(last));
        }
        self
    }

    /// The target's name, unless the texts of its profiles were skipped.
    #[must_use]
    pub fn name(&self) -> &Arc<str> {
        &self.stretches[0].profile.name
    }

    fn overlapping(&self, range: Span) -> impl Iterator<Item = &Stretch> {
        let first = self
            .stretches
            .partition_point(|it| it.span.until <= range.from);
        self.stretches[first..]
            .iter()
            .take_while(move |it| it.span.from < range.until)
    }

    /// The times and caveats of a range, without the numbers of targets and incidents.
    #[must_use]
    pub fn tally(&self, range: Span) -> Tally {
        let mut total = Tally::default();
        let mut pace = 0;
        for stretch in self.overlapping(range) {
            total.add(&stretch.tally(stretch.within(range, self.now)));
            pace = pace.max(stretch.profile.pace_ms);
        }
        // Gaps that are each too short to make a check overdue can still add up, as on a flapping uplink.
        let is_lacking = total.unobserved > 2 * (i64::from(pace) + SLACK);
        total.caveats.mark(Caveat::Unchecked, is_lacking);
        total
    }

    /// The start of the first time in `range` that has a record.
    #[must_use]
    pub fn first_record(&self, range: Span) -> Option<Wall> {
        let first = self.overlapping(range).find(|it| it.is_recorded())?;
        Some(Wall(first.span.from.max(range.from)))
    }
}

/// The stretch `span`, which lies within the era and all `active` pieces.
fn stretch(span: Span, era: &Era, active: &[&Piece], missing_since: i64) -> Stretch {
    let (began, profile, exists) = era;
    let piece = active
        .iter()
        .copied()
        .max_by_key(|it| it.rank(profile.follows_any_zone));
    // A job that has never reported is shown as up, and excused like a target in maintenance.
    let is_waiting = |it: &Piece| {
        profile.activity == Activity::New
            && matches!(it.content, Content::Phase(Phase::MaintenanceUp, _))
    };
    // A node that is cut off from the majority may not have learned of a pause or a deletion.
    let is_stopped = profile.activity == Activity::Paused || !exists && *began > Span::ALWAYS.from;
    let piece = piece.filter(|it| !(is_waiting(it) || is_stopped && it.side.is_minority()));

    let mut caveats = Caveats::default();
    let is_disputed = piece.is_some_and(|it| is_disputed(it, active, is_stopped));
    caveats.mark(Caveat::Estimated, is_disputed && span.length() > SLACK);

    let state = match piece.map(|it| (it.span, &it.content)) {
        None if *exists && profile.activity == Activity::Active => {
            State::Missing(missing_since + i64::from(profile.pace_ms) + SLACK)
        }
        None => State::Idle,
        Some((_, Content::Phase(phase, is_doubtful))) => {
            caveats.mark(Caveat::Unchecked, *is_doubtful);
            State::Phase(*phase)
        }
        Some((whole, Content::Summary(summary))) => State::Summary(whole, Arc::clone(summary)),
    };

    Stretch {
        span,
        state,
        caveats,
        profile: Arc::clone(profile),
        exists: *exists,
    }
}

/// Whether no side of a partition had a majority, and one recorded this downtime while another saw none or had
/// stopped the checks.
fn is_disputed(piece: &Piece, all: &[&Piece], is_stopped: bool) -> bool {
    let is_down = |it: &Piece| match it.content {
        Content::Phase(phase, _) => Some(phase == Phase::Down),
        Content::Summary(_) => None,
    };
    piece.side == Side::Equal
        && is_down(piece) == Some(true)
        && (is_stopped || all.iter().any(|it| is_down(it) == Some(false)))
}

/// The share of a summary's times that falls in `part` of its span. The shares of adjacent parts add up.
fn prorate(whole: Span, part: Span, summary: &Summary, tally: &mut Tally) -> [i64; 4] {
    let until = |at: i64, millis: i64| {
        let product = u128::from(millis.unsigned_abs()) * u128::from(at.abs_diff(whole.from));
        product.div_ceil(whole.length().unsigned_abs().into()) as i64
    };
    let millis = (summary.millis).map(|it| until(part.until, it) - until(part.from, it));
    let down = summary.millis[Phase::Down as usize];
    tally.caveats = summary.caveats;
    let is_guess = part != whole && down > 0 && (summary.outages == 0 || !summary.is_one_state());
    tally.caveats.mark(Caveat::Estimated, is_guess);
    if !summary.is_converted || summary.caveats.contains(Caveat::Unchecked) {
        tally.unobserved = (part.length() - millis.iter().sum::<i64>()).max(0);
    }
    millis
}
