//! The period that is under way, of one target that this node owns.
//!
//! A state holds until it changes, and only as long as checks confirm it: what lies beyond the time
//! that the last one is good for was not seen. So a pause, a dead checker or a cut counts neither as
//! up nor as down. Does not know where a closed period goes.

use base::{Duration, Wall};

use super::cell::{Cell, RANKS};
use super::step::Step;
use crate::status::State;

/// What must be known of a target to remember it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Terms {
    /// The hash of its name.
    pub name: u64,
    /// How long a check is good for: two intervals, a timeout and some air.
    pub good_for: Duration,
    /// What its users are content with; up to four times that they bear.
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
}

/// What was seen of a target since the period began.
#[derive(Clone, Debug)]
pub(super) struct Running {
    pub(super) terms: Terms,
    /// Others were asked what they know of the time before.
    pub(super) is_known: bool,
    /// Up to when time is accounted for.
    at: Wall,
    /// How long the last check is good for.
    until: Wall,
    state: State,
    up_ms: u32,
    down_ms: u32,
    /// Two for each check whose users were content, one for those who bore it; and the checks.
    content: (u32, u32),
    /// How many passed in which time, fastest first.
    times: Vec<(Step, u16)>,
}

impl Running {
    pub(super) const fn new(terms: Terms, now: Wall) -> Self {
        Self {
            terms,
            is_known: false,
            at: now,
            until: now,
            state: State::Unknown,
            up_ms: 0,
            down_ms: 0,
            content: (0, 0),
            times: Vec::new(),
        }
    }

    /// Counts the time since the last call for the state that held.
    pub(super) fn account(&mut self, now: Wall) {
        if now < self.at && !is_set_back(self.at, now) {
            return;
        }
        let span = now.0.min(self.until.0) - self.at.0;
        // At most a period at a time: longer means that a clock was moved.
        let span = u32::try_from(span.clamp(0, 300_000)).unwrap_or(0);
        match self.state {
            State::Up => self.up_ms += span,
            State::Down => self.down_ms += span,
            State::Unknown | State::Paused => {}
        }
        self.at = now;
    }

    pub(super) fn seen(&mut self, seen: &Seen) {
        self.account(seen.at);
        self.state = seen.state;
        if !seen.counts {
            self.until = seen.at;
            return;
        }
        self.until = Wall(seen.at.0.saturating_add(millis(self.terms.good_for)));
        if !matches!(seen.state, State::Up | State::Down) {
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

    /// Somebody else saw it in this state a moment ago; says nothing where this node did.
    pub(super) fn trust(&mut self, at: Wall, state: State, span: Duration) {
        self.account(at);
        if self.until <= at {
            self.state = state;
            self.until = Wall(at.0.saturating_add(millis(span)));
        }
    }

    /// The target's state changed.
    pub(super) fn turned(&mut self, at: Wall, to: State) {
        self.account(at.max(self.at));
        self.state = to;
    }

    /// Another node has the target: what is not accounted for is that one's. What was seen so far.
    pub(super) fn leave(&mut self) -> Cell {
        self.until = self.at;
        self.is_known = false;
        self.close(self.at)
    }

    /// What was seen so far.
    pub(super) fn cell(&self) -> Cell {
        let (points, checks) = self.content;
        let score = (points * 127 + checks / 2).checked_div(checks);
        Cell {
            up_ms: self.up_ms,
            down_ms: self.down_ms,
            score: score.map_or(0, |score| 1 + score as u8),
            steps: self.steps(),
            ..Cell::default()
        }
    }

    /// The same with the time until `now`.
    pub(super) fn cell_at(&self, now: Wall) -> Cell {
        let mut ahead = self.clone();
        ahead.account(now.max(self.at));
        ahead.cell()
    }

    /// What was seen, and a fresh beginning.
    pub(super) fn close(&mut self, now: Wall) -> Cell {
        self.account(now);
        let cell = self.cell();
        (self.up_ms, self.down_ms, self.content) = (0, 0, (0, 0));
        self.times.clear();
        cell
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
        }
    }

    fn spans(running: &Running, at: i64) -> (u32, u32) {
        let cell = running.cell_at(Wall(at * 1_000));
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
        let cell = running.cell_at(Wall(60_000));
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
        let closed = (1..=288).map(|period| running.close(Wall(period * 300_000)).up_ms);
        assert_eq!(closed.sum::<u32>(), 86_400_000);
    }
}
