//! The final table: each scaling goal, with the result of every run that measured it.

use std::fmt::Write;

use crate::report::{Measurement, Run, UNFINISHED};
use crate::scenario::{Phase, Scenario};

struct Row {
    name: &'static str,
    goal: &'static str,
    applies_to: fn(&Scenario) -> bool,
    /// The phases that it needs. If empty, it covers the whole run.
    phases: &'static [Phase],
    /// The result of the first argument, which may be relative to one of the other runs.
    result: fn(&Run, &[Run]) -> Option<String>,
}

const ROWS: [Row; 11] = [
    Row {
        name: "False deaths",
        goal: "0",
        applies_to: |scenario| scenario.nodes > 1,
        phases: &[],
        result: false_deaths,
    },
    Row {
        name: "Alerts per failing target; longest gap between checks in the outage",
        goal: "1; 90 s at a 60 s interval",
        applies_to: |_| true,
        phases: &[Phase::Outage, Phase::Recovery],
        result: alerts_and_gap,
    },
    Row {
        name: "CPU of the event loop in the outage, relative to one sink",
        goal: "1.3× with 20 filtered sinks",
        applies_to: |scenario| scenario.sinks > 1,
        phases: &[Phase::Outage],
        result: loop_with_sinks,
    },
    Row {
        name: "Bytes sent per state change and node",
        goal: "1 kB",
        applies_to: |scenario| scenario.nodes > 1,
        phases: &[Phase::Outage],
        result: |run, _| Some(per_change(run, run.get(Phase::Outage)?.sent_kb_per_node()?)),
    },
    Row {
        name: "Bytes written to disk per state change and node",
        goal: "2 kB",
        applies_to: |_| true,
        phases: &[Phase::Outage],
        result: written,
    },
    Row {
        name: "Longest stall of the event loop",
        goal: "100 ms",
        applies_to: |_| true,
        phases: &[],
        result: stall,
    },
    Row {
        name: "Resident memory of the largest node",
        goal: "220, 150 and 125 MiB for 100,000 targets on 1, 3 and 6 nodes",
        applies_to: |_| true,
        phases: &[Phase::Steady],
        result: |run, _| Some(format!("{} MiB", run.get(Phase::Steady)?.highest_rss_mib())),
    },
    Row {
        name: "CPU per check, relative to one node",
        goal: "1.2× on 3 nodes",
        applies_to: |_| true,
        phases: &[Phase::Steady],
        result: |run, runs| relative(run, runs, "µs", Measurement::cpu_per_check_us),
    },
    Row {
        name: "Memory of all nodes, relative to one node in one zone",
        goal: "3.3× for 10,000 targets from three zones",
        applies_to: |scenario| scenario.zones > 0,
        phases: &[Phase::Steady],
        result: |run, runs| {
            relative(run, runs, "MiB", |steady| {
                steady.nodes.iter().map(|node| node.rss_kib).sum::<u64>() as f64 / 1_024.0
            })
        },
    },
    Row {
        name: "CPU of the first page and of `/metrics`",
        goal: "0.1 and 3 s at 1,000,000 targets",
        applies_to: |_| true,
        phases: &[Phase::Reads],
        result: |run, _| {
            let (page, metrics) = run.get(Phase::Reads)?.reads_cpu_s?;
            Some(format!("{page:.3} and {metrics:.3} s"))
        },
    },
    Row {
        name: "Memory of the largest node through a start, a kill and a join",
        goal: "Finishes within 1,229 MiB (1.2 GiB) for 1,000,000 targets on 3 nodes",
        applies_to: |_| true,
        phases: &[Phase::Cold, Phase::Kill, Phase::Join],
        result: peak,
    },
];

pub(crate) fn table(runs: &[Run]) -> String {
    let mut table = "| Measurement | Goal | Run | Result |\n|---|---|---|---|\n".to_owned();
    for row in &ROWS {
        let mut heading = Some((row.name, row.goal));
        for run in runs {
            if let Some(result) = row.cell(run, runs) {
                let (name, goal) = heading.take().unwrap_or_default();
                let _ = writeln!(table, "| {name} | {goal} | {} | {result} |", run.scenario);
            }
        }
    }
    table
}

impl Row {
    /// Returns `None` if the run was not meant to measure this row.
    fn cell(&self, run: &Run, runs: &[Run]) -> Option<String> {
        let is_planned = |phase| run.scenario.phases.contains(phase);
        if !(self.applies_to)(&run.scenario) || !self.phases.iter().all(is_planned) {
            return None;
        }
        let is_finished = match self.phases {
            [] => run.is_complete(),
            phases => (phases.iter()).all(|&phase| run.finished(phase).is_some()),
        };
        Some(match (is_finished, (self.result)(run, runs)) {
            (true, Some(result)) => result,
            (true, None) => "not measured".to_owned(),
            (false, Some(result)) => format!("{UNFINISHED}; until then {result}"),
            (false, None) => UNFINISHED.to_owned(),
        })
    }
}

fn false_deaths(run: &Run, _: &[Run]) -> Option<String> {
    let phases = run.measurements.iter();
    let deaths = phases.clone().map(|phase| phase.false_deaths);
    let deaths = deaths.reduce(|sum, deaths| sum + deaths)?;
    let mut warnings = phases.flat_map(|phase| phase.warnings.keys());
    Some(if warnings.any(|event| event == "log_lines_dropped") {
        format!("{deaths}, but log lines were dropped")
    } else {
        deaths.to_string()
    })
}

/// Includes the recovery, in which a repeated alert may arrive and a gap may end.
fn alerts_and_gap(run: &Run, _: &[Run]) -> Option<String> {
    let outage = run.get(Phase::Outage)?;
    let phases = [Some(outage), run.get(Phase::Recovery)];
    let phases = phases.iter().flatten();
    let alerts: u64 = phases.clone().map(|phase| phase.alerts_of_failing).sum();
    let others: u64 = phases.clone().map(|phase| phase.alerts_of_others).sum();
    let gap = phases.map(|phase| phase.longest_gap_s).fold(0.0, f64::max);
    let per_target = alerts as f64 / f64::from(run.scenario.failing());
    Some(match others {
        0 => format!("{per_target:.3}; {gap:.1} s"),
        _ => format!("{per_target:.3}, and {others} other alerts; {gap:.1} s"),
    })
}

fn loop_with_sinks(run: &Run, runs: &[Run]) -> Option<String> {
    let loop_s = |run: &Run| -> Option<f64> {
        Some(
            run.get(Phase::Outage)?
                .nodes
                .iter()
                .map(|node| node.loop_s)
                .sum(),
        )
    };
    let load = |it: &Scenario| {
        (
            it.targets,
            it.nodes,
            it.interval_s,
            it.is_busy,
            it.is_baseline,
        )
    };
    let is_base = |it: &&Run| it.scenario.sinks == 1 && load(&it.scenario) == load(&run.scenario);
    let seconds = loop_s(run)?;
    Some(match runs.iter().find(is_base).and_then(loop_s) {
        Some(base) => format!("{seconds:.2} s against {base:.2} s, {:.2}×", seconds / base),
        None => format!("{seconds:.2} s"),
    })
}

fn written(run: &Run, _: &[Run]) -> Option<String> {
    let kb = run.get(Phase::Outage)?.written_kb_per_node();
    Some(if kb > 0.0 {
        per_change(run, kb)
    } else {
        "no writes counted; set TMPDIR to a directory on a disk".to_owned()
    })
}

/// Each failing target changes its state once in an outage.
fn per_change(run: &Run, kb: f64) -> String {
    format!("{:.2} kB", kb / f64::from(run.scenario.failing()))
}

fn stall(run: &Run, _: &[Run]) -> Option<String> {
    let phases = run.measurements.iter();
    let worst = phases.clone().max_by_key(|it| it.stalls.checking_ms)?;
    let starting = phases.map(|it| it.stalls.starting_ms).max()?;
    let (ms, phase) = (worst.stalls.checking_ms, worst.phase);
    Some(format!(
        "{ms} ms ({phase}); {starting} ms before the first checks"
    ))
}

/// A figure of the steady phase, and its ratio to that of the same scenario on one node.
fn relative(run: &Run, runs: &[Run], unit: &str, of: fn(&Measurement) -> f64) -> Option<String> {
    let load = |it: &Scenario| (it.targets, it.interval_s, it.is_busy, it.zones > 0);
    let is_base = |it: &&Run| it.scenario.nodes == 1 && load(&it.scenario) == load(&run.scenario);
    let has_same_program = |other: &&Run| other.scenario.is_baseline == run.scenario.is_baseline;
    let base = runs.iter().filter(has_same_program).find(is_base);
    let base = base.filter(|_| run.scenario.nodes > 1);
    let value = of(run.get(Phase::Steady)?);
    Some(match base.and_then(|base| base.get(Phase::Steady)) {
        Some(base) => format!("{value:.0} {unit}, {:.2}×", value / of(base)),
        None => format!("{value:.0} {unit}"),
    })
}

fn peak(run: &Run, _: &[Run]) -> Option<String> {
    let peaks = run.measurements.iter().map(Measurement::highest_peak_mib);
    Some(format!("peak of {} MiB", peaks.max()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::Usage;

    /// A run with 1,000 targets in which every phase has the same figures.
    fn run(nodes: u16, phases: &[Phase], cpu_s: f64) -> Run {
        let usage = Usage {
            cpu_s,
            loop_s: cpu_s,
            written_bytes: 600_000,
            rss_kib: 51_200,
            peak_kib: 102_400,
        };
        let measurement = |&phase: &Phase| Measurement {
            phase,
            is_finished: true,
            checks: 10_000,
            longest_gap_s: 61.0,
            alerts_of_failing: 225,
            nodes: vec![usage; nodes.into()],
            sent_bytes: Some(450_000),
            ..Measurement::default()
        };
        let scenario = Scenario::new(1_000, nodes, 60, phases);
        Run {
            measurements: scenario.phases.iter().map(measurement).collect(),
            scenario,
        }
    }

    /// The results in the row whose name starts with `name`.
    fn results(name: &str, runs: &[Run]) -> Vec<String> {
        let row = ROWS.iter().find(|row| row.name.starts_with(name)).unwrap();
        runs.iter().filter_map(|run| row.cell(run, runs)).collect()
    }

    #[test]
    fn an_outage_is_measured_per_failing_target_and_node() {
        let runs = [run(3, &[Phase::Outage], 1.0), run(3, &[Phase::Steady], 1.0)];
        assert_eq!(results("Bytes sent", &runs), ["0.50 kB"]);
        assert_eq!(results("Bytes written", &runs), ["2.00 kB"]);
        assert_eq!(results("Alerts", &runs), ["1.500; 61.0 s"]);
    }

    #[test]
    fn a_ratio_compares_all_nodes_with_one_node_under_the_same_load() {
        let steady = |nodes, cpu_s| run(nodes, &[Phase::Steady], cpu_s);
        let mut runs = [
            steady(1, 2.0),
            steady(3, 2.0),
            steady(1, 1.0),
            steady(3, 0.4),
        ];
        (runs[0].scenario.zones, runs[1].scenario.zones) = (1, 3);
        let cpu = ["200 µs", "600 µs, 3.00×", "100 µs", "120 µs, 1.20×"];
        assert_eq!(results("CPU per check", &runs), cpu);
        assert_eq!(
            results("Memory of all", &runs),
            ["50 MiB", "150 MiB, 3.00×"]
        );
    }

    #[test]
    fn a_phase_that_timed_out_or_never_ran_is_not_a_result() {
        let mut runs = [run(3, &[Phase::Outage, Phase::Steady], 1.0)];
        runs[0].measurements[1].is_finished = false;
        runs[0].measurements.pop();
        let partial = ["did not finish; until then 0.50 kB"];
        assert_eq!(results("Bytes sent", &runs), partial);
        assert_eq!(results("Resident", &runs), ["did not finish"]);
        assert_eq!(results("False", &runs), ["did not finish; until then 0"]);
    }

    #[test]
    fn false_deaths_are_summed_and_flagged_if_the_log_is_incomplete() {
        let mut runs = [run(3, &[Phase::Join], 1.0)];
        let [cold, join] = &mut runs[0].measurements[..] else {
            panic!("two phases");
        };
        (cold.false_deaths, join.false_deaths) = (1, 2);
        join.warnings.insert("log_lines_dropped".into(), 1);
        assert_eq!(results("False", &runs), ["3, but log lines were dropped"]);
    }
}
