//! Formats the timeline with repeats folded, and finds the first wrong step of a run.

use std::time::Duration;

use super::line::Line;

/// The longest line.
const COLUMNS: usize = 100;

/// Consecutive lines with the same text, from one or more nodes.
struct Fold<'a> {
    first: &'a Line,
    last: &'a Line,
    text: String,
    nodes: Vec<&'a str>,
    count: usize,
}

/// Formats the lines, each with at most [`COLUMNS`] characters.
pub(super) fn render(lines: &[&Line]) -> Vec<String> {
    let mut folds: Vec<Fold<'_>> = Vec::new();
    for &line in lines {
        let text = line.describe();
        match folds.last_mut().filter(|fold| fold.text == text) {
            Some(fold) => {
                fold.count += 1;
                fold.last = line;
                if !fold.nodes.contains(&&*line.node) {
                    fold.nodes.push(&line.node);
                }
            }
            None => folds.push(Fold {
                first: line,
                last: line,
                text,
                nodes: vec![&line.node],
                count: 1,
            }),
        }
    }
    folds.iter().map(Fold::render).collect()
}

impl Fold<'_> {
    fn render(&self) -> String {
        let times = match (self.count, self.nodes.len()) {
            (1, _) => String::new(),
            (count, nodes) if count == nodes => String::new(),
            (count, _) => format!(" ({count} times until {})", clock(self.last.at)),
        };
        let whole = format!(
            "{} {} {}",
            clock(self.first.at),
            self.nodes.join(" "),
            self.text
        );
        format!("{}{times}", cut(&whole, COLUMNS - times.chars().count()))
    }
}

/// Truncates a text to `most` characters, marking the cut.
fn cut(text: &str, most: usize) -> String {
    let one_line = text.replace(['\n', '\r', '\t'], " ");
    if one_line.chars().count() <= most {
        return one_line;
    }
    let kept: String = one_line.chars().take(most - 1).collect();
    format!("{kept}…")
}

pub(super) fn clock(at: u64) -> String {
    let at = jiff::Timestamp::UNIX_EPOCH + Duration::from_micros(at);
    at.strftime("%T%.3f").to_string()
}

/// The first line of a run with a planted defect that the same run without the defect does not have, or
/// the first that it lacks.
pub(super) fn first_divergence(mutated: &[Line], baseline: &[Line]) -> String {
    let (mutated, baseline) = (in_order(mutated), in_order(baseline));
    let most = mutated.len().max(baseline.len());
    let Some(at) = (0..most).find(|&at| mutated.get(at) != baseline.get(at)) else {
        return "first wrong step: none; both runs are the same".to_owned();
    };
    let is_expected = |line: &Line| baseline[at.min(baseline.len())..].contains(&line);
    let (what, line) = match (mutated.get(at), baseline.get(at)) {
        (Some(line), _) if !is_expected(line) => ("", line),
        (_, Some(line)) => ("missing: ", line),
        (Some(line), None) => ("", line),
        (None, None) => unreachable!("one of them is longer"),
    };
    let output = format!("{} {} {what}{}", clock(line.at), line.node, line.describe());
    format!("first wrong step: {}", cut(&output, COLUMNS - 18))
}

fn in_order(lines: &[Line]) -> Vec<&Line> {
    let mut sorted: Vec<&Line> = lines.iter().collect();
    sorted.sort_by_key(|line| (line.world_us.unwrap_or(line.at), line.node.clone()));
    sorted
}

#[cfg(test)]
mod tests {
    use super::super::line::tests::line;
    use super::*;

    #[test]
    fn repeated_lines_are_folded_and_long_lines_truncated() {
        let gone = ",\"member\":\"n9\",\"state\":\"dead\",\"incarnation\":3";
        let long = format!(",\"x\":\"{}\"", "é".repeat(300));
        let lines = [
            line("n1", 1_000, "member_state_changed", gone),
            line("n2", 1_010, "member_state_changed", gone),
            line("n1", 2_000, "again", ""),
            line("n1", 3_000, "again", ""),
            line("n2", 4_000, "other", &long),
        ];
        let output = render(&lines.iter().collect::<Vec<_>>());
        assert_eq!(output[0], "00:00:01.000 n1 n2 n9 is dead (incarnation 3)");
        assert_eq!(
            output[1],
            "00:00:02.000 n1 again (2 times until 00:00:03.000)"
        );
        assert_eq!(output[2].chars().count(), COLUMNS);
        assert_eq!(output.len(), 3);
    }

    #[test]
    fn the_first_wrong_step_is_an_extra_or_a_missing_line() {
        let baseline = [
            line("n1", 1, "a", ""),
            line("n1", 2, "reads", ""),
            line("n2", 3, "b", ""),
        ];
        let extra = [
            line("n1", 1, "a", ""),
            line("n1", 2, "writes", ""),
            line("n2", 3, "b", ""),
        ];
        let missing = [line("n1", 1, "a", ""), line("n2", 3, "b", "")];
        assert_eq!(
            first_divergence(&extra, &baseline),
            "first wrong step: 00:00:00.002 n1 writes"
        );
        assert_eq!(
            first_divergence(&missing, &baseline),
            "first wrong step: 00:00:00.002 n1 missing: reads"
        );
        assert_eq!(
            first_divergence(&baseline, &baseline),
            "first wrong step: none; both runs are the same"
        );
    }
}
