//! The table of all cases, and the table that compares them with the goals.

use std::fmt::Write;

use crate::case::{Case, Failure, Program, Settings};
use crate::trial::Outcome;

/// The most time that one node may add to what the settings allow, and three nodes to one node.
const GOAL_S: f64 = 1.0;

const UNFINISHED: &str = "did not finish";

const HEADER: &str = "\
| Case | Settings allow, s | Mean, s | Maximum, s | Requests until the alert \
| Per minute while healthy | Per minute while down |
|---|---|---|---|---|---|---|
";

/// The trials of one case.
#[derive(Debug)]
pub(crate) struct Row {
    case: Case,
    /// `None` unless all trials finished, because the mean of the others would be biased.
    outcomes: Option<Vec<Outcome>>,
}

impl Row {
    pub(crate) fn new(case: Case, outcomes: &[Option<Outcome>]) -> Self {
        let outcomes = outcomes.iter().copied().collect();
        Self { case, outcomes }
    }

    fn mean(&self, value: impl Fn(&Outcome) -> f64) -> Option<f64> {
        let outcomes = self.outcomes.as_ref()?;
        let sum: f64 = outcomes.iter().map(value).sum();
        Some(sum / outcomes.len() as f64)
    }

    fn mean_delay_s(&self) -> Option<f64> {
        self.mean(|outcome| outcome.delay.as_secs_f64())
    }

    /// The cells from the mean on.
    fn measured_cells(&self, settings: &Settings) -> Option<String> {
        let mean = self.mean_delay_s()?;
        let delays = self.outcomes.iter().flatten().map(|outcome| outcome.delay);
        let maximum = delays.max()?.as_secs_f64();

        let minutes = settings.interval().as_secs_f64() / 60.0;
        let until_alert = self.mean(|outcome| outcome.requests_until_alert as f64)?;
        let healthy = self.mean(|outcome| outcome.requests_while_healthy as f64)? / minutes;
        let down = self.mean(|outcome| outcome.requests_while_down as f64)? / minutes;
        let requests = match self.case.failure {
            Failure::Status503 => format!("{until_alert:.1} | {healthy:.1} | {down:.1}"),
            Failure::Refused => format!(" | {healthy:.1} | "),
        };

        Some(format!("{mean:.2} | {maximum:.2} | {requests}"))
    }
}

pub(crate) fn table(settings: &Settings, rows: &[Row]) -> String {
    let mut table = HEADER.to_owned();
    for row in rows {
        let allowed = settings.allowed_mean(row.case).as_secs_f64();
        let cells = row.measured_cells(settings);
        let cells = cells.unwrap_or_else(|| format!("{UNFINISHED} | | | |"));
        let _ = writeln!(table, "| {} | {allowed:.1} | {cells} |", row.case);
    }
    table
}

pub(crate) fn goals(settings: &Settings, rows: &[Row]) -> String {
    let mut table = format!(
        "| Case | Compared with | Added to the mean, s | At most {GOAL_S} s |\n|---|---|---|---|\n"
    );
    for row in rows {
        let case = row.case;
        let (reference, reference_s) = match (case.program, case.failure) {
            (Program::OneNode, _) => {
                let allowed = settings.allowed_mean(case);
                ("What the settings allow", Some(allowed.as_secs_f64()))
            }
            (Program::ThreeNodes, Failure::Refused) => ("1 node", mean_on_one_node_s(case, rows)),
            _ => continue,
        };
        let verdict = verdict(row.mean_delay_s(), reference_s);
        let _ = writeln!(table, "| {case} | {reference} | {verdict} |");
    }
    table
}

fn mean_on_one_node_s(case: Case, rows: &[Row]) -> Option<f64> {
    let on_one_node = Case {
        program: Program::OneNode,
        ..case
    };
    let row = rows.iter().find(|row| row.case == on_one_node)?;
    row.mean_delay_s()
}

/// The cells with the added time and whether it meets the goal.
fn verdict(mean_s: Option<f64>, reference_s: Option<f64>) -> String {
    let (Some(mean_s), Some(reference_s)) = (mean_s, reference_s) else {
        return format!("{UNFINISHED} | no");
    };
    let added = mean_s - reference_s;
    let is_met = if added <= GOAL_S { "yes" } else { "no" };
    format!("{added:.2} | {is_met}")
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use clap::Parser;

    use super::*;
    use crate::Arguments;

    fn default_settings() -> Settings {
        Arguments::parse_from(["detect"]).settings
    }

    /// A row with retries and a refused connection. `None` stands for an unfinished trial.
    fn row(program: Program, delays_ms: &[Option<u64>]) -> Row {
        let case = Case {
            program,
            failure: Failure::Refused,
            has_retries: true,
        };
        let outcome = |delay_ms: u64| Outcome {
            delay: Duration::from_millis(delay_ms),
            ..Outcome::default()
        };
        let outcomes = Vec::from_iter(delays_ms.iter().map(|delay| delay.map(outcome)));
        Row::new(case, &outcomes)
    }

    #[test]
    fn the_failures_of_a_case_are_spread_evenly_over_the_interval() {
        let settings = default_settings();
        let offsets = [0, 1, 2, 3].map(|index| settings.failure_offset(index).as_millis());
        assert_eq!(offsets, [7_500, 22_500, 37_500, 52_500]);
    }

    #[test]
    fn one_node_is_compared_with_the_settings_and_three_nodes_with_one() {
        let rows = [
            row(Program::OneNode, &[Some(26_500), Some(56_500)]),
            row(Program::ThreeNodes, &[Some(27_000), Some(57_000)]),
        ];
        let goals = goals(&default_settings(), &rows);
        assert!(goals.contains("| What the settings allow | 1.50 | no |"));
        assert!(goals.contains("| 1 node | 0.50 | yes |"));
    }

    #[test]
    fn a_case_with_an_unfinished_trial_has_no_mean() {
        let rows = [row(Program::OneNode, &[Some(25_000), None])];
        assert!(table(&default_settings(), &rows).contains("| 40.0 | did not finish |"));
        assert!(goals(&default_settings(), &rows).contains("| did not finish | no |"));
    }
}
