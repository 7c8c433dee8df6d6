//! Runs each scenario with a second program, and compares the results of the two.

use std::fmt::Write;

use crate::report::{Run, UNFINISHED};
use crate::scenario::{Phase, Scenario};

struct Row {
    name: &'static str,
    unit: &'static str,
    /// The row is left out for a scenario without this phase.
    phase: Phase,
    /// Returns `None` if a phase that it needs did not finish.
    value: fn(&Run) -> Option<f64>,
}

const ROWS: [Row; 4] = [
    Row {
        name: "Longest stall in the outage",
        unit: "ms",
        phase: Phase::Outage,
        value: |run| Some(run.finished(Phase::Outage)?.stalls.checking_ms as f64),
    },
    Row {
        name: "Memory when idle",
        unit: "MiB",
        phase: Phase::Steady,
        value: |run| Some(run.finished(Phase::Steady)?.highest_rss_mib() as f64),
    },
    Row {
        name: "Peak memory in the outage and the recovery",
        unit: "MiB",
        phase: Phase::Outage,
        value: peak_in_outage_mib,
    },
    Row {
        name: "CPU time per check",
        unit: "µs",
        phase: Phase::Steady,
        value: |run| Some(run.finished(Phase::Steady)?.cpu_per_check_us()),
    },
];

fn peak_in_outage_mib(run: &Run) -> Option<f64> {
    let outage = run.finished(Phase::Outage)?.highest_peak_mib();
    let recovery = run.finished(Phase::Recovery)?.highest_peak_mib();
    Some(outage.max(recovery) as f64)
}

/// Puts the baseline's run directly before each scenario, because the speed of a machine drifts.
pub(crate) fn interleave(scenarios: Vec<Scenario>) -> Vec<Scenario> {
    let pair = |scenario: Scenario| {
        let baseline = Scenario {
            is_baseline: true,
            // An older program would reject the key.
            retry_interval_s: None,
            ..scenario.clone()
        };
        [baseline, scenario]
    };
    scenarios.into_iter().flat_map(pair).collect()
}

/// The table of ratios, for runs in the order of [`interleave`].
pub(crate) fn table(runs: &[Run]) -> String {
    let mut table =
        "| Run | Measurement | Baseline | This build | Ratio |\n|---|---|---|---|---|\n".to_owned();

    let (pairs, _interrupted) = runs.as_chunks();
    for [baseline, current] in pairs {
        let scenario = &current.scenario;
        let is_planned = |row: &&Row| scenario.phases.contains(&row.phase);
        for row in ROWS.iter().filter(is_planned) {
            let cells = row.compare(baseline, current);
            let _ = writeln!(table, "| {scenario} | {} | {cells} |", row.name);
        }
    }
    table
}

impl Row {
    /// The cells with the two values and their ratio.
    fn compare(&self, baseline: &Run, current: &Run) -> String {
        let before = (self.value)(baseline);
        let after = (self.value)(current);
        let ratio = match (before, after) {
            (Some(before), Some(after)) if before > 0.0 => format!("{:.2}", after / before),
            _ => String::new(),
        };
        format!("{} | {} | {ratio}", self.cell(before), self.cell(after))
    }

    fn cell(&self, value: Option<f64>) -> String {
        match value {
            Some(value) => format!("{value:.0} {}", self.unit),
            None => UNFINISHED.to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::Arguments;
    use crate::report::{Measurement, Usage};

    /// A run with an outage, in which the only node's memory peaks at `peak_mib`.
    fn run(peak_mib: u64) -> Run {
        let usage = Usage {
            peak_kib: peak_mib * 1_024,
            ..Usage::default()
        };
        let measurement = |&phase: &Phase| Measurement {
            phase,
            is_finished: true,
            nodes: vec![usage],
            ..Measurement::default()
        };
        let scenario = Scenario::new(1_000, 1, 60, &[Phase::Outage]);
        Run {
            measurements: scenario.phases.iter().map(measurement).collect(),
            scenario,
        }
    }

    #[test]
    fn a_ratio_is_relative_to_the_baseline_and_needs_finished_phases() {
        let mut runs = [run(300), run(150)];
        assert!(table(&runs).contains("| 300 MiB | 150 MiB | 0.50 |"));
        assert!(!table(&runs).contains("idle"));

        runs[1].measurements[2].is_finished = false;
        assert!(table(&runs).contains("| 300 MiB | did not finish |  |"));
    }

    #[test]
    fn the_baseline_gets_the_same_fall_but_no_retry_interval() {
        let line = "cluster --targets 1 --nodes 1 --retry-interval 5";
        let arguments = Arguments::parse_from(line.split(' '));
        let scenarios = interleave(arguments.selection.scenarios());

        let config = |index: usize| scenarios[index].config(([127, 0, 0, 1], 1).into(), 0);
        assert!(scenarios[0].is_baseline);
        assert!(config(0).contains("fall: 3, rise: 1 }"));
        assert!(config(1).contains("fall: 3, rise: 1, retry_interval: 5s }"));
    }
}
