//! The measurements of a run, and its table with one row per phase.

use std::collections::BTreeMap;
use std::fmt;

use crate::scenario::{Phase, Scenario};
use crate::stall::Stalls;

pub(crate) const UNFINISHED: &str = "did not finish";

/// The header for the rows that [`Measurement`] displays.
pub(crate) const HEADER: &str = "\
| Phase | Seconds | Checks | Longest gap, s | Stall, ms | False deaths | Alerts | CPU-s per node \
| kB sent per node | kB written per node | Highest RSS (peak), MiB | Notes |
|---|---|---|---|---|---|---|---|---|---|---|---|";

/// A scenario and the phases that were measured. An error leaves out the remaining ones.
#[derive(Debug)]
pub(crate) struct Run {
    pub(crate) scenario: Scenario,
    pub(crate) measurements: Vec<Measurement>,
}

impl Run {
    pub(crate) fn is_complete(&self) -> bool {
        let finished = self.measurements.iter().filter(|phase| phase.is_finished);
        finished.count() == self.scenario.phases.len()
    }

    /// The first measurement of `phase`.
    pub(crate) fn get(&self, phase: Phase) -> Option<&Measurement> {
        self.measurements.iter().find(|found| found.phase == phase)
    }

    /// Like [`Self::get`], but only if the phase finished before its deadline.
    pub(crate) fn finished(&self, phase: Phase) -> Option<&Measurement> {
        self.get(phase).filter(|found| found.is_finished)
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Usage {
    pub(crate) cpu_s: f64,
    /// The part of that time which the event loop has used.
    pub(crate) loop_s: f64,
    pub(crate) written_bytes: u64,
    pub(crate) rss_kib: u64,
    pub(crate) peak_kib: u64,
}

impl Usage {
    /// The growth of the counters, with the current memory.
    pub(crate) fn since(self, before: &Self) -> Self {
        Self {
            cpu_s: self.cpu_s - before.cpu_s,
            loop_s: self.loop_s - before.loop_s,
            written_bytes: self.written_bytes - before.written_bytes,
            ..self
        }
    }
}

/// What happened in one phase.
#[derive(Clone, Debug, Default)]
pub(crate) struct Measurement {
    pub(crate) phase: Phase,
    pub(crate) is_finished: bool,
    pub(crate) seconds: f64,
    pub(crate) checks: u64,
    pub(crate) longest_gap_s: f64,
    pub(crate) stalls: Stalls,
    pub(crate) false_deaths: u64,
    pub(crate) alerts_of_failing: u64,
    pub(crate) alerts_of_others: u64,
    /// The nodes that were running at the end.
    pub(crate) nodes: Vec<Usage>,
    /// By all of those nodes together.
    pub(crate) sent_bytes: Option<u64>,
    /// Of the first page and of `/metrics`.
    pub(crate) reads_cpu_s: Option<(f64, f64)>,
    pub(crate) warnings: BTreeMap<String, u64>,
    pub(crate) note: String,
}

impl Measurement {
    /// The CPU time of all nodes together.
    pub(crate) fn cpu_s(&self) -> f64 {
        self.nodes.iter().map(|node| node.cpu_s).sum()
    }

    pub(crate) fn cpu_per_check_us(&self) -> f64 {
        self.cpu_s() * 1e6 / self.checks as f64
    }

    pub(crate) fn sent_kb_per_node(&self) -> Option<f64> {
        Some(self.sent_bytes? as f64 / 1e3 / self.nodes.len() as f64)
    }

    pub(crate) fn written_kb_per_node(&self) -> f64 {
        let bytes: u64 = self.nodes.iter().map(|node| node.written_bytes).sum();
        bytes as f64 / 1e3 / self.nodes.len() as f64
    }

    pub(crate) fn highest_rss_mib(&self) -> u64 {
        let sizes = self.nodes.iter().map(|node| node.rss_kib);
        sizes.max().unwrap_or(0).div_ceil(1_024)
    }

    pub(crate) fn highest_peak_mib(&self) -> u64 {
        let sizes = self.nodes.iter().map(|node| node.peak_kib);
        sizes.max().unwrap_or(0).div_ceil(1_024)
    }

    fn notes(&self) -> String {
        let mut notes = Vec::new();
        notes.extend((!self.is_finished).then(|| UNFINISHED.to_owned()));
        notes.extend((!self.note.is_empty()).then(|| self.note.clone()));
        if self.stalls.starting_ms > 0 {
            let ms = self.stalls.starting_ms;
            notes.push(format!("stall of {ms} ms before the first checks"));
        }
        let warnings = self.warnings.iter();
        notes.extend(warnings.map(|(event, count)| format!("{count} × `{event}`")));
        notes.join("; ")
    }
}

impl fmt::Display for Measurement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sent = self.sent_kb_per_node().map(|kb| format!("{kb:.0}"));
        let cells = [
            self.phase.to_string(),
            format!("{:.1}", self.seconds),
            self.checks.to_string(),
            format!("{:.1}", self.longest_gap_s),
            self.stalls.checking_ms.to_string(),
            self.false_deaths.to_string(),
            (self.alerts_of_failing + self.alerts_of_others).to_string(),
            format!("{:.2}", self.cpu_s() / self.nodes.len() as f64),
            sent.unwrap_or_default(),
            format!("{:.0}", self.written_kb_per_node()),
            format!("{} ({})", self.highest_rss_mib(), self.highest_peak_mib()),
            self.notes(),
        ];
        write!(f, "| {} |", cells.join(" | "))
    }
}
