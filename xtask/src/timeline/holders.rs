//! Lists which member of a rebalanser group held each resource, when, and with which token.

use std::collections::BTreeMap;

use super::line::Line;
use super::output::clock;

/// One period of work on a resource.
struct Tenure<'a> {
    start: &'a Line,
    why: Option<&'a str>,
    end: Option<u64>,
}

/// Formats the tenures of each resource, or of `only` one. `lines` must be sorted by time.
pub(super) fn render(lines: &[Line], only: Option<&str>) -> Vec<String> {
    let mut output = Vec::new();
    for (resource, tenures) in tenures(lines) {
        if only.is_some_and(|only| only != resource) {
            continue;
        }
        output.push(format!("{}:", resource.escape_debug()));
        for (at, tenure) in tenures.iter().enumerate() {
            output.push(tenure.render());
            output.extend(tenures.get(at + 1).and_then(|next| tenure.conflict(next)));
        }
    }
    output
}

fn tenures(lines: &[Line]) -> BTreeMap<&str, Vec<Tenure<'_>>> {
    let mut all: BTreeMap<&str, Vec<Tenure<'_>>> = BTreeMap::new();
    for line in lines {
        let (Some(resource), Some(token)) = (line.text("resource"), line.number("token")) else {
            continue;
        };
        let tenures = all.entry(resource).or_default();
        if line.is("work_started") {
            tenures.push(Tenure {
                start: line,
                why: None,
                end: None,
            });
        } else if let Some(tenure) = tenures.iter_mut().rfind(|tenure| tenure.token() == token) {
            tenure.why = tenure.why.or(line.text("why"));
            tenure.end = tenure.end.or(line.is("work_ended").then_some(line.at));
        }
    }
    all
}

impl Tenure<'_> {
    fn token(&self) -> u64 {
        self.start.number("token").unwrap_or(0)
    }

    fn render(&self) -> String {
        let end = match self.end {
            Some(end) => format!(
                "to {}: {}",
                clock(end),
                self.why.unwrap_or("it ended by itself")
            ),
            None => "with no end logged".to_owned(),
        };
        let (who, from) = (&self.start.node, clock(self.start.at));
        format!("  {who} {} {from} {end}", self.token())
    }

    /// Reports an overlap or a non-increasing token. A stalled member may log its end long after
    /// its guard has stopped the work.
    fn conflict(&self, next: &Self) -> Option<String> {
        let (one, other) = (&self.start.node, &next.start.node);
        if next.token() <= self.token() {
            return Some(format!("  ! {other} began with no larger token than {one}"));
        }
        let early_ms = self.end?.checked_sub(next.start.at + 1)? / 1_000 + 1;
        Some(format!(
            "  ! {other} began {early_ms} ms before {one} logged its end"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::super::line::tests::line;
    use super::*;

    #[test]
    fn overlapping_owners_are_reported() {
        let (first, second) = (
            r#","resource":"q","token":5"#,
            r#","resource":"q","token":6"#,
        );
        let lines = [
            line("ann", 1_000, "work_started", first),
            line("faults", 2_000, "fault_injected", r#","what":"ann stalls""#),
            line("ben", 6_000, "work_started", second),
            line(
                "ann",
                8_000,
                "work_stopping",
                &format!(r#"{first},"why":"late""#),
            ),
            line("ann", 8_500, "work_ended", first),
        ];
        let expected = [
            "q:",
            "  ann 5 00:00:01.000 to 00:00:08.500: late",
            "  ! ben began 2500 ms before ann logged its end",
            "  ben 6 00:00:06.000 with no end logged",
        ];
        assert_eq!(render(&lines, None), expected);
        assert!(render(&lines, Some("other")).is_empty());
        assert!(lines.iter().all(|line| line.concerns("q")));
    }
}
