//! Turns a sequence of check outcomes into a status, by the `fall`, `of` and `rise` rules.
//!
//! | from | outcome | to |
//! |---|---|---|
//! | unknown | one pass | up |
//! | unknown, up | `fall` failures in a row (or among the last `of`) | down |
//! | down | `rise` passes in a row | up |
//! | any | inconclusive | stays, and no counter moves |

use model::outcome::Probed;
use model::{CheckResult, InconclusiveReason, Rule, State};

/// A target's state and its *streak*: the consecutive results that have not changed that state yet. While a
/// streak lasts, a verdict is *pending*. Both survive a restart.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Counters {
    pub(crate) state: State,
    /// Failures in a row, up to `fall`.
    pub(crate) failures: u16,
    /// Passes in a row while down, up to `rise`.
    pub(crate) successes: u16,
    /// The last outcomes, newest in the lowest bit, 1 for a failure. Kept only when `of` exceeds `fall`.
    pub(crate) window: u64,
}

impl Counters {
    pub(crate) const fn new(state: State) -> Self {
        Self {
            state,
            failures: 0,
            successes: 0,
            window: 0,
        }
    }

    pub(crate) fn step(&mut self, rule: Rule, passed: bool) -> Option<State> {
        let next = match self.state {
            State::Paused => None,
            State::Down => self.while_down(rule, passed),
            State::Unknown | State::Up => self.while_not_down(rule, passed),
        };
        if let Some(state) = next {
            *self = Self::new(state);
        }
        next
    }

    /// Returns the counters for a `down` verdict that is held back until peers confirm it. The deciding
    /// failure is counted, but the state stays unchanged.
    pub(crate) fn with_deciding_failure(mut self, rule: Rule) -> Self {
        self.failures = self.failures.saturating_add(1).max(rule.fall);
        self.window = window(self.window, rule, false);
        self
    }

    pub(crate) const fn is_at_rest(self) -> bool {
        self.failures == 0 && self.successes == 0
    }

    fn while_down(&mut self, rule: Rule, passed: bool) -> Option<State> {
        self.successes = if passed { self.successes + 1 } else { 0 };
        (self.successes >= rule.rise).then_some(State::Up)
    }

    fn while_not_down(&mut self, rule: Rule, passed: bool) -> Option<State> {
        self.failures = if passed {
            0
        } else {
            self.failures.saturating_add(1)
        };
        let windowed = rule.of > rule.fall;
        self.window = window(self.window, rule, passed);
        let fell = self.failures >= rule.fall
            || windowed && self.window.count_ones() >= u32::from(rule.fall);
        match (self.state, passed) {
            (State::Unknown, true) => Some(State::Up),
            // Require that this check failed. Failures inherited from a previous owner may already reach
            // `fall`, but a verdict needs at least one failure on this node.
            (_, false) if fell => Some(State::Down),
            _ => None,
        }
    }
}

fn window(window: u64, rule: Rule, passed: bool) -> u64 {
    if rule.of > rule.fall {
        (window << 1 | u64::from(!passed)) & (u64::MAX >> (64 - rule.of.min(64)))
    } else {
        window
    }
}

/// A probe's result. A failure is inconclusive if the checker's event loop stalled for more than half of the
/// probe's timeout, because the checker itself may have caused it.
pub(crate) fn evaluate(probed: &Probed) -> CheckResult {
    match probed.result {
        CheckResult::Failed(_) if probed.late > probed.timeout / 2 => {
            CheckResult::Inconclusive(InconclusiveReason::Late)
        }
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use base::{Duration, Rng, Slot, Ticket};
    use model::{Phase, Reason};

    const RULE: Rule = Rule {
        fall: 3,
        of: 3,
        rise: 2,
    };
    const THREE_OF_FIVE: Rule = Rule {
        fall: 3,
        of: 5,
        rise: 2,
    };

    /// Applies outcomes written as text (`+` passed, `-` failed) and returns the state after each.
    fn run(rule: Rule, from: State, outcomes: &str) -> String {
        let mut counters = Counters::new(from);
        outcomes
            .chars()
            .map(|c| {
                counters.step(rule, c == '+');
                match counters.state {
                    State::Up => 'U',
                    State::Down => 'D',
                    State::Unknown => '?',
                    State::Paused => 'P',
                }
            })
            .collect()
    }

    #[test]
    fn outcome_sequences_produce_the_expected_states() {
        let table = [
            (RULE, State::Unknown, "+", "U"),
            (RULE, State::Unknown, "---", "??D"),
            (RULE, State::Unknown, "--+--", "??UUU"),
            (RULE, State::Up, "--+--+---", "UUUUUUUUD"),
            (RULE, State::Down, "+-++", "DDDU"),
            (RULE, State::Down, "+-+-+-", "DDDDDD"),
            (THREE_OF_FIVE, State::Up, "-+-+-", "UUUUD"),
            (THREE_OF_FIVE, State::Up, "-++-++-++", "UUUUUUUUU"),
            (THREE_OF_FIVE, State::Up, "---", "UUD"),
            (
                Rule {
                    fall: 1,
                    of: 1,
                    rise: 1,
                },
                State::Up,
                "-+-+",
                "DUDU",
            ),
            (RULE, State::Paused, "---++", "PPPPP"),
        ];
        for (rule, from, outcomes, states) in table {
            assert_eq!(
                run(rule, from, outcomes),
                states,
                "{rule:?} from {from:?}: {outcomes}"
            );
        }
    }

    #[test]
    fn the_counters_agree_with_a_reference_model_on_random_outcomes() {
        for seed in 0..2_000 {
            let mut rng = Rng::new(seed);
            let fall = u16::try_from(1 + rng.below(4)).unwrap();
            let rule = Rule {
                fall,
                of: fall + u16::try_from(rng.below(4)).unwrap(),
                rise: u16::try_from(1 + rng.below(3)).unwrap(),
            };
            let mut counters = Counters::new(State::Unknown);
            // The reference model keeps all outcomes since the last change, newest last.
            let (mut state, mut since): (State, Vec<bool>) = (State::Unknown, Vec::new());
            for _ in 0..60 {
                let passed = rng.chance(60);
                counters.step(rule, passed);
                since.push(passed);
                let tail = |n: u16| since.iter().rev().take(usize::from(n));
                let next = match state {
                    State::Down
                        if since.len() >= usize::from(rule.rise) && tail(rule.rise).all(|p| *p) =>
                    {
                        State::Up
                    }
                    State::Unknown if passed => State::Up,
                    State::Up | State::Unknown
                        if tail(rule.of).filter(|p| !**p).count() >= usize::from(rule.fall) =>
                    {
                        State::Down
                    }
                    same => same,
                };
                if next != state {
                    state = next;
                    since.clear();
                }
                assert_eq!(counters.state, state, "seed {seed}, {rule:?}");
            }
        }
    }

    fn probed(result: CheckResult, late_ms: u64, local: bool) -> Probed {
        Probed {
            late: Duration::from_millis(late_ms),
            local,
            address: None,
            ..crate::targets::testing::outcome(Slot(0), Ticket(0), result)
        }
    }

    const SILENT: CheckResult = CheckResult::Failed(Reason::Timeout(Phase::Connect));

    #[test]
    fn only_a_failed_check_becomes_inconclusive_when_the_checker_stalls() {
        assert_eq!(
            evaluate(&probed(SILENT, 501, true)),
            CheckResult::Inconclusive(InconclusiveReason::Late)
        );
        assert_eq!(evaluate(&probed(SILENT, 500, true)), SILENT);
        assert_eq!(
            evaluate(&probed(CheckResult::Passed, 30_000, true)),
            CheckResult::Passed
        );
    }
}
