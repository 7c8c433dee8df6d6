//! Reports each requirement with its measurement.

use std::fmt::Write as _;
use std::time::Duration;

/// Lines of one run; all are printed before any of them fails it.
#[derive(Default)]
pub(crate) struct Report {
    text: String,
    violations: Vec<String>,
}

impl Report {
    /// Starts the next section of the report.
    pub(crate) fn part(&mut self, title: &str) {
        self.show(title);
    }

    pub(crate) fn line(&mut self, what: &str, required: &str, measured: &str, holds: bool) {
        let verdict = if holds { "holds" } else { "VIOLATED" };
        let line = format!("  {what:<44} {required:>24} {measured:>28}  {verdict}");
        self.show(&line);
        if !holds {
            self.violations.push(line);
        }
    }

    /// Requires a duration to be at most `most`, plus the time that the machine stalled.
    pub(crate) fn span(&mut self, what: &str, most: Duration, took: Duration, stall: Duration) {
        let required = format!("at most {:.2} s", most.as_secs_f64());
        let mut measured = format!("{:.2} s", took.as_secs_f64());
        if took > most {
            let _ = write!(measured, " (machine {:.2} s)", stall.as_secs_f64());
        }
        self.line(what, &required, &measured, took <= most + stall);
    }

    /// Something that must not happen at all.
    pub(crate) fn none(&mut self, what: &str, found: &[String]) {
        self.line(what, "0", &found.len().to_string(), found.is_empty());
        for one in found.iter().take(12) {
            self.note(one);
        }
    }

    /// A fact without a bound.
    pub(crate) fn note(&mut self, what: &str) {
        self.show(&format!("    {what}"));
    }

    /// Fails if any requirement was violated.
    pub(crate) fn end(self) {
        assert!(self.violations.is_empty(), "\n{}", self.text);
    }

    /// Also prints to standard error, which the test runner captures unless that is turned off.
    #[expect(clippy::print_stderr, reason = "the test runner captures it")]
    fn show(&mut self, line: &str) {
        eprintln!("{line}");
        let _ = writeln!(self.text, "{line}");
    }
}
