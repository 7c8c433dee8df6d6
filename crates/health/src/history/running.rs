//! The period that is under way, of one target that this node owns.
//!
//! A state holds until it changes, and only as long as checks confirm it: what lies beyond the time
//! that the last one is good for was not seen. So a pause, a dead checker or a cut counts neither as
//! up nor as down. Does not know where a closed period goes.

use base::{Duration, Wall};

use super::cell::{Cell, RANKS, Sum};
use super::ring::Ring;
use super::step::Step;
use crate::status::State;

/// What must be known of a target to remember it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Terms {
    /// The hash of its name.
    pub name: u64,
    /// How long a check is good for: two intervals, a timeout and some air.
    pub good_for: Duration,
    /// The Apdex threshold. Zero for a target that has no response times of its own.
    pub content: Duration,
}

/// One check of a target by its owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seen {
    /// When it came back.
    pub at: Wall,
    /// The target's state as it is shown.
    pub state: State,
    /// How long it took if it passed.
    pub passed: Option<Duration>,
    /// Whether it could tell, outside of maintenance.
    pub counts: bool,
    /// No result is expected: the target is in maintenance, or waits for its first heartbeat.
    pub is_excused: bool,
}

/// What was seen of a target since the period began.
#[derive(Clone, Debug)]
pub(super) struct Running {
    pub(super) terms: Terms,
    is_owner: bool,
    /// The last check did not count, as during maintenance.
    is_excluded: bool,
    /// The time of this period that was left out after inconclusive checks.
    omitted_ms: u32,
    /// The time of the last valid result; `None` while this node does not have to check the target.
    checked: Option<Wall>,
    /// No result was expected at the last check.
    is_excused: bool,
    /// A period and its stored time, as last saved while results were valid.
    shared: Option<(u32, u64)>,
    /// Until when an inherited state holds, once it proves to be recent.
    inherited: Option<Wall>,
    /// Durations and flags of this period, and how much of them is in the stored cell.
    counted: Cell,
    saved: Cell,
    has_outage: bool,
    /// When the state began, and when it was last saved since.
    since: Wall,
    saved_at: Option<Wall>,
    /// Up to when time is accounted for.
    at: Wall,
    /// How long the last check is good for.
    until: Wall,
    state: State,
    /// Two for each check whose users were content, one for those who bore it; and the checks.
    content: (u32, u32),
    /// How many passed in which time, fastest first.
    times: Vec<(Step, u16)>,
}

impl Running {
    pub(super) fn new(terms: Terms, now: Wall) -> Self {
        Self {
            terms,
            is_owner: false,
            is_excluded: false,
            omitted_ms: 0,
            checked: None,
            is_excused: false,
            shared: None,
            inherited: None,
            counted: Cell::default(),
            saved: Cell::default(),
            has_outage: false,
            since: now,
            saved_at: None,
            at: now,
            until: now,
            state: State::Unknown,
            content: (0, 0),
            times: Vec::new(),
        }
    }

    /// Counts the time since the last call for the state that held.
    pub(super) fn account(&mut self, now: Wall) {
        if now < self.at && !is_set_back(self.at, now) {
            return;
        }
        if now < self.at {
            self.move_to(now);
        }
        let span = now.0.min(self.until.0) - self.at.0;
        // At most a period at a time: longer means that a clock was moved.
        let span = u32::try_from(span.clamp(0, 300_000)).unwrap_or(0);
        match self.state {
            State::Up => self.counted.up_ms = self.counted.up_ms.saturating_add(span),
            State::Down if self.is_owner && self.is_excluded => self.counted.has_exclusion = true,
            State::Down => self.counted.down_ms = self.counted.down_ms.saturating_add(span),
            State::Unknown | State::Paused => {}
        }
        self.at = now;
    }

    /// Follows a jump of the clock. The last check stays valid for as long as it would have.
    pub(super) fn move_to(&mut self, now: Wall) {
        let by = now.0 - self.at.0;
        let optional = self.inherited.iter_mut().chain(&mut self.saved_at);
        let optional = optional.chain(&mut self.checked);
        for time in optional.chain([&mut self.at, &mut self.until, &mut self.since]) {
            time.0 = time.0.saturating_add(by);
        }
    }

    pub(super) fn seen(&mut self, seen: &Seen) {
        if self.is_owner && self.is_excluded && !self.is_excused && self.state == State::Up {
            // Several short gaps add up to one that would have outlasted a result.
            let span = (seen.at.0 - self.until.0).clamp(0, millis(self.terms.good_for));
            self.omitted_ms = self
                .omitted_ms
                .saturating_add(u32::try_from(span).unwrap_or(0));
            self.counted.is_partial |=
                i64::from(self.omitted_ms) > millis(self.terms.good_for) * 3 / 2;
        }
        self.account(seen.at);
        (self.is_owner, self.is_excluded, self.inherited) = (true, !seen.counts, None);
        self.enter(seen.state);
        // Results that lead to no state add nothing to the uptime either.
        if seen.counts && seen.state != State::Unknown || seen.is_excused || self.checked.is_none()
        {
            self.expect(seen.at, seen.is_excused);
        }
        if !seen.counts {
            self.until = seen.at;
            return;
        }
        self.until = Wall(seen.at.0.saturating_add(millis(self.terms.good_for)));
        if !matches!(seen.state, State::Up | State::Down) || self.terms.content.is_zero() {
            return;
        }
        let content = self.terms.content;
        let points = match seen.passed {
            Some(took) if took <= content => 2,
            Some(took) if took <= content * 4 => 1,
            Some(_) | None => 0,
        };
        self.content = (self.content.0 + points, self.content.1 + 1);
        if let Some(took) = seen.passed.filter(|_| seen.state == State::Up) {
            let step = Step::of(u32::try_from(took.as_micros()).unwrap_or(u32::MAX));
            match self.times.binary_search_by_key(&step, |(step, _)| *step) {
                Ok(at) => self.times[at].1 = self.times[at].1.saturating_add(1),
                Err(at) => self.times.insert(at, (step, 1)),
            }
        }
    }

    /// Expects the next result within the validity of one from `checked`.
    fn expect(&mut self, checked: Wall, is_excused: bool) {
        self.checked = (self.state != State::Paused).then_some(checked);
        self.is_excused = is_excused;
    }

    /// Continues the checks of a previous owner, which went on until `checked`.
    pub(super) fn resume(&mut self, checked: Wall, is_excused: bool) {
        if self.checked.is_none() {
            (self.checked, self.is_excused) = (Some(checked), is_excused);
        }
    }

    /// Lets the validity of the last result start again.
    pub(super) fn renew(&mut self, now: Wall) {
        self.checked = self.checked.map(|checked| checked.max(now));
    }

    /// Ends an excuse, so that the time since the last check counts as a gap if it is too long.
    pub(super) const fn end_excuse(&mut self) {
        self.is_excused = false;
    }

    /// The time of the last result, if that has expired by `now`.
    pub(super) fn expired(&self, now: Wall) -> Option<Wall> {
        let checked = self.checked.filter(|_| !self.is_excused)?;
        let expiry = Wall(checked.0.saturating_add(millis(self.terms.good_for)));
        (expiry < now).then_some(checked)
    }

    /// The time of a period that peers have from this node, if it has saved any.
    pub(super) fn shared(&self, period: u32) -> Option<u64> {
        let (last, seen_ms) = self.shared.filter(|(last, _)| *last <= period)?;
        Some(if last == period { seen_ms } else { 0 })
    }

    fn enter(&mut self, state: State) {
        if state == State::Paused {
            self.checked = None;
        }
        if std::mem::replace(&mut self.state, state) != state {
            (self.since, self.saved_at) = (self.at, None);
        }
        if self.is_owner && state == State::Down {
            self.has_outage |= !self.is_excluded;
            self.counted.has_exclusion |= self.is_excluded;
        }
    }

    /// Takes over the previous owner's state. It counts only after [`Self::trust`].
    pub(super) fn inherit(&mut self, at: Wall, state: State, span: Duration) {
        self.account(at);
        if !self.is_owner {
            (self.is_owner, self.is_excluded, self.state) = (true, false, state);
            self.inherited = Some(Wall(at.0.saturating_add(millis(span))));
        }
    }

    pub(super) const fn is_owner(&self) -> bool {
        self.is_owner
    }

    pub(super) const fn is_waiting(&self) -> bool {
        self.inherited.is_some()
    }

    pub(super) fn trust(&mut self) {
        self.until = self.inherited.take().unwrap_or(self.until);
    }

    /// The target's state changed.
    pub(super) fn turned(&mut self, at: Wall, to: State) {
        self.account(at.max(self.at));
        self.enter(to);
    }

    /// Stops counting, because another node owns the target.
    pub(super) fn leave(&mut self, at: Wall) {
        self.account(at);
        (self.is_owner, self.until, self.inherited) = (false, self.at, None);
        self.checked = None;
    }

    /// Stops counting until the next check, because results were dropped.
    pub(super) const fn interrupt(&mut self) {
        self.until = self.at;
        self.counted.is_partial |= self.is_owner;
    }

    /// An outage counts for a millisecond as soon as it begins.
    fn durations(&self) -> Cell {
        Cell {
            down_ms: self.counted.down_ms.max(self.has_outage.into()),
            ..self.counted
        }
    }

    pub(super) fn is_unsaved(&self) -> bool {
        self.durations() != self.saved
    }

    /// Whether to save now: the state has changed, or an outage has doubled in length.
    pub(super) fn is_urgent(&self) -> bool {
        self.saved_at.is_none_or(|saved| {
            self.state == State::Down && self.at.0 - saved.0 >= saved.0 - self.since.0
        })
    }

    /// Notes that `cell` was stored for `period` at `now`.
    pub(super) fn saved(&mut self, now: Wall, period: u32, cell: Cell) {
        if now <= self.until {
            self.shared = Some((period, cell.seen_ms()));
        }
        (self.saved, self.saved_at) = (self.durations(), Some(self.at));
    }

    /// What this node has counted in this period.
    fn cell(&self) -> Cell {
        let (points, checks) = self.content;
        let score = (points * 127 + checks / 2).checked_div(checks);
        Cell {
            score: score.map_or(0, |score| 1 + score as u8),
            steps: self.steps(),
            ..self.durations()
        }
    }

    /// Adds the unsaved time to the stored cell, which may also hold the time of earlier owners.
    pub(super) fn added_to(&self, stored: Cell, period: u32) -> Cell {
        // Both sides of a partition count the same time, and the stored cell may be the other's.
        let elapsed = u32::try_from(self.at.0 - Ring::Minutes.start(period).0).unwrap_or(0);
        let unsaved = |counted: u32, saved: u32| counted.saturating_sub(saved);
        let up = unsaved(self.counted.up_ms, self.saved.up_ms);
        let down = unsaved(self.counted.down_ms, self.saved.down_ms);
        let excess = [stored.down_ms, up, down]
            .into_iter()
            .fold(stored.up_ms, u32::saturating_add)
            .saturating_sub(elapsed);
        let stored = Cell {
            down_ms: stored.down_ms.saturating_sub(excess.min(down)),
            up_ms: stored
                .up_ms
                .saturating_sub(excess.saturating_sub(down).min(up)),
            ..stored
        };
        let others = Cell {
            up_ms: stored.up_ms.saturating_sub(self.saved.up_ms),
            down_ms: stored.down_ms.saturating_sub(self.saved.down_ms),
            ..stored
        };
        match others.is_empty() {
            true => self.cell().rounded(Ring::Minutes),
            false => Sum::of([others, self.cell()]).within(Ring::Minutes),
        }
    }

    /// A copy that has counted until `now`.
    pub(super) fn as_of(&self, now: Wall) -> Self {
        let mut ahead = self.clone();
        ahead.account(now.max(self.at));
        ahead
    }

    /// Begins a new period and returns whether any time was counted in the old one.
    pub(super) fn reset(&mut self) -> bool {
        (self.saved, self.has_outage, self.content) = (Cell::default(), false, (0, 0));
        self.times.clear();
        self.omitted_ms = 0;
        !std::mem::take(&mut self.counted).is_empty()
    }

    fn steps(&self) -> [Step; 5] {
        let all: u64 = self.times.iter().map(|(_, count)| u64::from(*count)).sum();
        RANKS.map(|rank| {
            let mut below = 0;
            let found = self.times.iter().find(|(_, count)| {
                below += u64::from(*count) * 100;
                below >= all * rank
            });
            found.map_or(Step::NONE, |(step, _)| *step)
        })
    }
}

/// Whether a clock was set back, and not only something told a moment late.
pub(super) const fn is_set_back(from: Wall, to: Wall) -> bool {
    to.0 < from.0 - 60_000
}

fn millis(span: Duration) -> i64 {
    i64::try_from(span.as_millis()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TERMS: Terms = Terms {
        name: 1,
        good_for: Duration::from_secs(27),
        content: Duration::from_millis(500),
    };

    fn check(at: i64, state: State, millis: Option<u64>) -> Seen {
        Seen {
            at: Wall(at * 1_000),
            state,
            passed: millis.map(Duration::from_millis),
            counts: true,
            is_excused: false,
        }
    }

    fn spans(running: &Running, at: i64) -> (u32, u32) {
        let cell = running.as_of(Wall(at * 1_000)).cell();
        (cell.up_ms / 1_000, cell.down_ms / 1_000)
    }

    /// A target that is up since its first check at 0.
    fn up() -> Running {
        let mut running = Running::new(TERMS, Wall(0));
        running.seen(&check(0, State::Unknown, Some(5)));
        running.turned(Wall(0), State::Up);
        running
    }

    #[test]
    fn downtime_is_from_the_verdict_to_the_recovery_as_the_events_say() {
        let mut running = up();
        for at in [10, 20, 30] {
            running.seen(&check(at, State::Up, None));
        }
        running.turned(Wall(30_400), State::Down);
        running.seen(&check(40, State::Down, Some(5)));
        running.turned(Wall(50_400), State::Up);
        let cell = running.as_of(Wall(60_000)).cell();
        assert_eq!((cell.up_ms, cell.down_ms), (40_000, 20_000));
    }

    /// uptime-kuma #5401: 99.92 % without any outage, because single checks had failed.
    #[test]
    fn a_check_that_fails_alone_costs_no_uptime_but_content() {
        let mut running = up();
        running.seen(&check(10, State::Up, Some(5)));
        running.seen(&check(20, State::Up, None));
        assert_eq!(spans(&running, 30), (30, 0));
        assert_eq!(running.cell().score, 1 + 127);
    }

    /// uptime-kuma #2401: the checker was down, and the target's uptime fell.
    #[test]
    fn what_no_check_confirms_counts_neither_as_up_nor_as_down() {
        let mut running = up();
        assert_eq!(spans(&running, 3_000), (27, 0));
        running.seen(&check(3_000, State::Up, Some(5)));
        assert_eq!(spans(&running, 3_010), (37, 0));
    }

    #[test]
    fn paused_unknown_and_maintenance_count_neither_as_up_nor_as_down() {
        let mut running = up();
        running.turned(Wall(10_000), State::Paused);
        assert_eq!(spans(&running, 20), (10, 0));
        let mut running = up();
        let window = Seen {
            counts: false,
            ..check(10, State::Down, None)
        };
        running.seen(&window);
        running.turned(Wall(11_000), State::Down);
        assert_eq!(spans(&running, 20), (10, 0));
    }

    #[test]
    fn a_clock_that_jumps_adds_no_time() {
        let mut running = up();
        running.seen(&check(7_200, State::Up, Some(5)));
        assert_eq!(spans(&running, 7_200), (27, 0));
        running.seen(&check(10, State::Up, Some(5)));
        assert_eq!(spans(&running, 20), (37, 0));
    }

    #[test]
    fn response_times_are_those_of_checks_that_passed_while_it_was_up() {
        let mut running = up();
        for at in 1..=100 {
            running.seen(&check(at, State::Up, Some(if at > 97 { 900 } else { 10 })));
            running.seen(&check(at, State::Up, None));
        }
        let steps = running.cell().steps;
        let near = |step: Step, millis: f64| {
            let told = step.micros().unwrap() as f64 / 1_000.0;
            (told / millis - 1.0).abs() < 0.031
        };
        assert!(near(steps[1], 10.0) && near(steps[2], 10.0), "{steps:?}");
        assert!(near(steps[3], 900.0) && near(steps[4], 900.0), "{steps:?}");
    }

    /// uptime-kuma #4396: one push a day, and 0.08 % uptime.
    #[test]
    fn a_target_that_is_checked_once_a_day_is_up_all_day() {
        let day = Duration::from_hours(24);
        let terms = Terms {
            good_for: day * 2,
            ..TERMS
        };
        let mut running = Running::new(terms, Wall(0));
        running.seen(&check(0, State::Up, Some(5)));
        let closed = (1..=288).map(|period| {
            running.reset();
            running.account(Wall(period * 300_000));
            running.cell().up_ms
        });
        assert_eq!(closed.sum::<u32>(), 86_400_000);
    }
}
