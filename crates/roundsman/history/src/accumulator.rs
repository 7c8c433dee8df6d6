//! Accumulates the period in progress for one target that this node owns.
//!
//! Time counts as up or down only while a recent check result confirms the state. A pause, a dead checker or a
//! partition is therefore unobserved.

mod compact;

use base::{Duration, Wall};
use model::{Phases, State};

use crate::cell::{Cell, RANKS, Sum};
use crate::ledger::Phase;
use crate::resolution::Resolution;
use crate::step::Step;
use compact::{Counted, OptionalWall};

/// The settings by which the history counts a target's results.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Terms {
    /// The hash of the target's name.
    pub name: u64,
    /// How long a result is valid: two intervals, the timeout and a margin.
    pub good_for: Duration,
    /// The Apdex threshold, which is the longest response time that users are content with. It is zero for a
    /// target that has no response times of its own.
    pub content: Duration,
}

/// One check of a target by its owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seen {
    /// When the result arrived.
    pub at: Wall,
    /// The target's state as users see it.
    pub state: State,
    /// How long the check took; `None` unless it passed.
    pub passed: Option<Duration>,
    pub phases: Phases,
    /// Whether the result counts towards uptime, which requires a conclusive check outside maintenance.
    pub counts: bool,
    /// *Excused* time counts as neither up nor down: the target is in maintenance, or waits for its first heartbeat.
    pub is_excused: bool,
}

/// The observations of a target since the period began.
#[derive(Clone, Debug)]
pub(crate) struct Accumulator {
    /// The hash of the target's name.
    pub(crate) name: u64,
    /// See [`Terms`]. Nanoseconds take half the memory of a `Duration`.
    good_for_ns: u64,
    content_ns: u64,
    is_owner: bool,
    /// The last check does not count towards uptime: it was inconclusive or during maintenance.
    is_excluded: bool,
    has_passed: bool,
    /// When the state inherited from the previous owner expires. Time in that state is not counted yet. If
    /// the target's history has recent data, `trust` moves this value to `until`, which starts the count.
    inherited: OptionalWall,
    /// The uptime, downtime and flags counted in this period. `saved` is the part that is already stored.
    counted: Counted,
    saved: Counted,
    has_outage: bool,
    /// When the current state began. `saved_at` is the time of the last save in this state.
    since: Wall,
    saved_at: OptionalWall,
    /// The time up to which durations have been counted.
    at: Wall,
    /// When the last result expires.
    until: Wall,
    /// When the last result expires, if it arrived in maintenance.
    excused_until: Wall,
    /// The phase that the ledger has.
    phase: Option<Phase>,
    state: State,
    /// Apdex points (two per satisfied check, one per tolerated check), and the number of checks.
    content: (u32, u32),
    /// A histogram of the response times of passed checks, fastest first.
    times: Vec<(Step, u16)>,
}

impl Accumulator {
    pub(crate) fn new(terms: Terms, now: Wall) -> Self {
        Self {
            name: terms.name,
            good_for_ns: nanos(terms.good_for),
            content_ns: nanos(terms.content),
            is_owner: false,
            is_excluded: false,
            has_passed: false,
            inherited: OptionalWall::NONE,
            counted: Counted::default(),
            saved: Counted::default(),
            has_outage: false,
            since: now,
            saved_at: OptionalWall::NONE,
            at: now,
            until: now,
            excused_until: Wall(0),
            phase: None,
            state: State::Unknown,
            content: (0, 0),
            times: Vec::new(),
        }
    }

    pub(crate) const fn terms(&self) -> Terms {
        Terms {
            name: self.name,
            good_for: Duration::from_nanos(self.good_for_ns),
            content: Duration::from_nanos(self.content_ns),
        }
    }

    pub(crate) fn set_terms(&mut self, terms: Terms) {
        self.good_for_ns = nanos(terms.good_for);
        self.content_ns = nanos(terms.content);
    }

    /// Adds the time since the last call to the current state's duration.
    pub(crate) fn advance(&mut self, now: Wall) {
        if now < self.at && !is_set_back(self.at, now) {
            return;
        }
        if now < self.at {
            self.move_to(now);
        }
        let span = now.0.min(self.until.0) - self.at.0;
        // Count at most one period at a time: a longer span means that the clock jumped.
        let span = u32::try_from(span.clamp(0, 300_000)).unwrap_or(0);
        match self.state {
            State::Up => self.counted.up_ms = self.counted.up_ms.saturating_add(span),
            State::Down if self.is_owner && self.is_excluded => self.counted.has_exclusion = true,
            State::Down => self.counted.down_ms = self.counted.down_ms.saturating_add(span),
            State::Unknown | State::Paused => {}
        }
        self.at = now;
    }

    /// Shifts all times after a clock jump, so that the last result stays valid for as long as before.
    pub(crate) fn move_to(&mut self, now: Wall) {
        let by = now.0 - self.at.0;
        let shift = |time: Wall| Wall(time.0.saturating_add(by));
        for optional in [&mut self.inherited, &mut self.saved_at] {
            *optional = optional.get().map(shift).into();
        }
        for time in [
            &mut self.at,
            &mut self.until,
            &mut self.since,
            &mut self.excused_until,
        ] {
            *time = shift(*time);
        }
    }

    pub(crate) fn seen(&mut self, seen: &Seen) {
        self.advance(seen.at);
        self.is_owner = true;
        self.is_excluded = !seen.counts;
        self.inherited = OptionalWall::NONE;
        self.has_passed = seen.passed.is_some();
        self.enter(seen.state);

        let expiry = Wall(seen.at.0.saturating_add(millis(self.terms().good_for)));
        self.excused_until = if seen.is_excused { expiry } else { Wall(0) };

        if !seen.counts {
            self.until = seen.at;
            return;
        }
        self.until = expiry;

        if !matches!(seen.state, State::Up | State::Down) || self.terms().content.is_zero() {
            return;
        }
        let content = self.terms().content;
        let points = match seen.passed {
            Some(took) if took <= content => 2,
            Some(took) if took <= self.tolerated() => 1,
            Some(_) | None => 0,
        };
        self.content = (self.content.0 + points, self.content.1 + 1);

        if let Some(took) = self.response_time(seen) {
            let step = Step::of(took);
            match self.times.binary_search_by_key(&step, |(step, _)| *step) {
                Ok(at) => self.times[at].1 = self.times[at].1.saturating_add(1),
                Err(at) => self.times.insert(at, (step, 1)),
            }
        }
    }

    /// How long the check took, if it counts towards the target's response times.
    pub(crate) fn response_time(&self, seen: &Seen) -> Option<Duration> {
        let counts = seen.counts && seen.state == State::Up && self.content_ns > 0;
        seen.passed.filter(|_| counts)
    }

    /// The longest response time that has an Apdex score above zero.
    pub(crate) fn tolerated(&self) -> Duration {
        self.terms().content * 4
    }

    fn enter(&mut self, state: State) {
        if std::mem::replace(&mut self.state, state) != state {
            self.since = self.at;
            self.saved_at = OptionalWall::NONE;
        }
        if self.is_owner && state == State::Down {
            self.has_outage |= !self.is_excluded;
            self.counted.has_exclusion |= self.is_excluded;
        }
    }

    /// Takes over the previous owner's state. Time in that state counts only after [`Self::trust`].
    pub(crate) fn inherit(&mut self, at: Wall, state: State, span: Duration) {
        self.advance(at);
        if !self.is_owner {
            (self.is_owner, self.is_excluded, self.state) = (true, false, state);
            self.inherited = Some(Wall(at.0.saturating_add(millis(span)))).into();
        }
    }

    pub(crate) const fn phase(&self) -> Option<Phase> {
        self.phase
    }

    /// Returns the target's phase and its start, if it is new. A result that expires by `at` ends a phase.
    pub(crate) fn take_phase(&mut self, at: Wall) -> Option<(Wall, Option<Phase>)> {
        let expiry = self.until.max(self.excused_until);
        let is_valid = at.max(self.at) < expiry;
        let phase = match (self.state, self.excused_until > self.until) {
            (State::Up, false) => Some(Phase::Up),
            (State::Up, true) => Some(Phase::MaintenanceUp),
            (State::Down, false) => Some(Phase::Down),
            (State::Down, true) => Some(Phase::MaintenanceDown),
            (State::Unknown | State::Paused, _) => None,
        };
        let phase = phase.filter(|_| is_valid);
        let since = if is_valid { self.at } else { expiry };
        (std::mem::replace(&mut self.phase, phase) != phase).then_some((since, phase))
    }

    pub(crate) const fn is_waiting(&self) -> bool {
        self.inherited.get().is_some()
    }

    pub(crate) fn trust(&mut self) {
        self.until = self.inherited.get().unwrap_or(self.until);
        self.inherited = OptionalWall::NONE;
    }

    /// Whether a passed check of this node's own is still valid at `now`.
    pub(crate) fn sees_up(&self, now: Wall) -> bool {
        self.has_passed && self.state == State::Up && now < self.until
    }

    pub(crate) fn turned(&mut self, at: Wall, to: State) {
        self.advance(at.max(self.at));
        self.enter(to);
    }

    /// Stops counting, because another node owns the target.
    pub(crate) fn leave(&mut self, at: Wall) {
        self.advance(at);
        self.is_owner = false;
        self.until = self.at;
        self.inherited = OptionalWall::NONE;
        self.excused_until = Wall(0);
    }

    /// Stops counting uptime and downtime until the next check, because check results were dropped.
    pub(crate) const fn interrupt(&mut self) {
        (self.until, self.excused_until) = (self.at, Wall(0));
    }

    /// The counted durations. An outage counts as at least 1 ms, so that it is stored as soon as it begins.
    fn durations(&self) -> Counted {
        Counted {
            down_ms: self.counted.down_ms.max(self.has_outage.into()),
            ..self.counted
        }
    }

    pub(crate) fn is_unsaved(&self) -> bool {
        self.durations() != self.saved
    }

    /// Whether to save now: since the last save, the state has changed or the outage has doubled in length.
    pub(crate) fn is_urgent(&self) -> bool {
        self.saved_at.get().is_none_or(|saved| {
            self.state == State::Down && self.at.0 - saved.0 >= saved.0 - self.since.0
        })
    }

    /// Records that everything counted so far was stored.
    pub(crate) fn saved(&mut self) {
        self.saved = self.durations();
        self.saved_at = Some(self.at).into();
    }

    fn cell(&self) -> Cell {
        let (points, checks) = self.content;
        let score = (points * 127 + checks / 2).checked_div(checks);
        Cell {
            score: score.map_or(0, |score| 1 + score as u8),
            steps: self.steps(),
            ..self.durations().cell()
        }
    }

    /// Adds the unsaved uptime and downtime to `stored`, which may include time counted by earlier owners.
    pub(crate) fn added_to(&self, stored: Cell, period: u32) -> Cell {
        // Both sides of a partition may have counted the same time, so cap the sum at the elapsed time.
        let elapsed = u32::try_from(self.at.0 - Resolution::Minutes.start(period).0).unwrap_or(0);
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
        if others.is_empty() {
            self.cell().rounded(Resolution::Minutes)
        } else {
            Sum::of([others, self.cell()]).within(Resolution::Minutes)
        }
    }

    pub(crate) fn as_of(&self, now: Wall) -> Self {
        let mut ahead = self.clone();
        ahead.advance(now.max(self.at));
        ahead
    }

    /// Begins a new period and returns whether any time was counted in the old one.
    pub(crate) fn reset(&mut self) -> bool {
        (self.saved, self.has_outage, self.content) = (Counted::default(), false, (0, 0));
        self.times.clear();
        !std::mem::take(&mut self.counted).cell().is_empty()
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

/// Whether the clock was set back, as opposed to an event arriving slightly late.
pub(crate) const fn is_set_back(from: Wall, to: Wall) -> bool {
    to.0 < from.0 - 60_000
}

fn nanos(span: Duration) -> u64 {
    u64::try_from(span.as_nanos()).unwrap_or(u64::MAX)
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
            phases: Phases::default(),
            counts: true,
            is_excused: false,
        }
    }

    fn spans(accumulator: &Accumulator, at: i64) -> (u32, u32) {
        let cell = accumulator.as_of(Wall(at * 1_000)).cell();
        (cell.up_ms / 1_000, cell.down_ms / 1_000)
    }

    #[test]
    fn an_accumulator_takes_at_most_136_bytes() {
        assert!(size_of::<Accumulator>() <= 136);
    }

    /// A target that has been up since its first check at time 0.
    fn up() -> Accumulator {
        let mut accumulator = Accumulator::new(TERMS, Wall(0));
        accumulator.seen(&check(0, State::Unknown, Some(5)));
        accumulator.turned(Wall(0), State::Up);
        accumulator
    }

    #[test]
    fn downtime_runs_from_the_down_transition_to_the_recovery() {
        let mut accumulator = up();
        for at in [10, 20, 30] {
            accumulator.seen(&check(at, State::Up, None));
        }
        accumulator.turned(Wall(30_400), State::Down);
        accumulator.seen(&check(40, State::Down, Some(5)));
        accumulator.turned(Wall(50_400), State::Up);
        let cell = accumulator.as_of(Wall(60_000)).cell();
        assert_eq!((cell.up_ms, cell.down_ms), (40_000, 20_000));
    }

    /// In uptime-kuma #5401, single failed checks led to 99.92 % uptime without any outage.
    #[test]
    fn a_single_failed_check_does_not_lower_the_uptime() {
        let mut accumulator = up();
        accumulator.seen(&check(10, State::Up, Some(5)));
        accumulator.seen(&check(20, State::Up, None));
        assert_eq!(spans(&accumulator, 30), (30, 0));
        assert_eq!(accumulator.cell().score, 1 + 127);
    }

    /// In uptime-kuma #2401, a target's uptime fell while the checker was down.
    #[test]
    fn time_after_a_result_expires_counts_neither_as_up_nor_as_down() {
        let mut accumulator = up();
        assert_eq!(spans(&accumulator, 3_000), (27, 0));
        accumulator.seen(&check(3_000, State::Up, Some(5)));
        assert_eq!(spans(&accumulator, 3_010), (37, 0));
    }

    #[test]
    fn time_in_a_pause_or_in_maintenance_counts_neither_as_up_nor_as_down() {
        let mut accumulator = up();
        accumulator.turned(Wall(10_000), State::Paused);
        assert_eq!(spans(&accumulator, 20), (10, 0));
        let mut accumulator = up();
        let window = Seen {
            counts: false,
            ..check(10, State::Down, None)
        };
        accumulator.seen(&window);
        accumulator.turned(Wall(11_000), State::Down);
        assert_eq!(spans(&accumulator, 20), (10, 0));
    }

    #[test]
    fn a_clock_jump_adds_no_uptime_beyond_the_expiry_of_the_last_result() {
        let mut accumulator = up();
        accumulator.seen(&check(7_200, State::Up, Some(5)));
        assert_eq!(spans(&accumulator, 7_200), (27, 0));
        accumulator.seen(&check(10, State::Up, Some(5)));
        assert_eq!(spans(&accumulator, 20), (37, 0));
    }

    #[test]
    fn failed_checks_do_not_affect_the_response_time_percentiles() {
        let mut accumulator = up();
        for at in 1..=100 {
            accumulator.seen(&check(at, State::Up, Some(if at > 97 { 900 } else { 10 })));
            accumulator.seen(&check(at, State::Up, None));
        }
        let steps = accumulator.cell().steps;
        let near = |step: Step, millis: f64| {
            let estimate = step.micros().unwrap() as f64 / 1_000.0;
            (estimate / millis - 1.0).abs() < 0.031
        };
        assert!(near(steps[1], 10.0) && near(steps[2], 10.0), "{steps:?}");
        assert!(near(steps[3], 900.0) && near(steps[4], 900.0), "{steps:?}");
    }

    /// In uptime-kuma #4396, a job with one heartbeat a day showed 0.08 % uptime.
    #[test]
    fn a_target_that_is_checked_once_a_day_is_up_all_day() {
        let day = Duration::from_hours(24);
        let terms = Terms {
            good_for: day * 2,
            ..TERMS
        };
        let mut accumulator = Accumulator::new(terms, Wall(0));
        accumulator.seen(&check(0, State::Up, Some(5)));
        let closed = (1..=288).map(|period| {
            accumulator.reset();
            accumulator.advance(Wall(period * 300_000));
            accumulator.cell().up_ms
        });
        assert_eq!(closed.sum::<u32>(), 86_400_000);
    }
}
