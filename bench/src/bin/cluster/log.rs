//! Extracts reports of deaths and warnings from the nodes' JSON logs.

use std::collections::BTreeMap;
use std::io::{BufRead, Write};
use std::sync::mpsc::Sender;
use std::time::Instant;

use serde_json::Value;

/// Events that are logged for every target. They are dropped without being parsed.
const PER_TARGET: [&str; 4] = [
    "\"statuses_merged\"",
    "\"target_state_changed\"",
    "\"target_zone_state_changed\"",
    "\"vote_decided\"",
];

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Event {
    /// A node has declared the named member dead.
    Death(String),
    /// A warning or an error, by its event name.
    Warning(String),
}

/// Reads a node's log to its end, and writes all but the per-target lines to `copy`.
pub(crate) fn follow(log: impl BufRead, mut copy: impl Write, events: &Sender<(Instant, Event)>) {
    for line in log.lines().map_while(Result::ok) {
        if PER_TARGET.iter().any(|event| line.contains(event)) {
            continue;
        }
        if let Some(event) = parse(&line) {
            let _ = events.send((Instant::now(), event));
        }
        let _ = writeln!(copy, "{line}");
    }
}

fn parse(line: &str) -> Option<Event> {
    let line: Value = serde_json::from_str(line).ok()?;
    let fields = &line["fields"];
    let event = fields["event"].as_str()?;
    if event == "member_state_changed" && fields["state"] == "dead" {
        return Some(Event::Death(fields["member"].as_str()?.to_owned()));
    }
    let is_warning = matches!(line["level"].as_str()?, "WARN" | "ERROR");
    is_warning.then(|| Event::Warning(event.to_owned()))
}

/// What all nodes have logged.
#[derive(Debug, Default)]
pub(crate) struct LogSummary {
    pub(crate) killed: BTreeMap<String, Instant>,
    /// When each killed node was first reported dead.
    pub(crate) detected: BTreeMap<String, Instant>,
    /// Reports of the death of a running node. Each reporting node counts.
    pub(crate) false_deaths: u64,
    pub(crate) warnings: BTreeMap<String, u64>,
}

impl LogSummary {
    pub(crate) fn add(&mut self, at: Instant, event: Event) {
        match event {
            Event::Death(node) if self.killed.get(&node).is_some_and(|&killed| killed <= at) => {
                self.detected.entry(node).or_insert(at);
            }
            Event::Death(_) => self.false_deaths += 1,
            Event::Warning(name) => *self.warnings.entry(name).or_default() += 1,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use super::*;

    #[test]
    fn deaths_and_warnings_are_events_and_other_lines_are_not() {
        let log = r#"{"level":"INFO","fields":{"event":"member_state_changed","member":"n2","state":"suspect"}}
{"level":"INFO","fields":{"event":"member_state_changed","member":"n2","state":"dead"}}
{"level":"INFO","fields":{"event":"target_state_changed","name":"a"}}
not JSON
{"level":"WARN","fields":{"event":"log_lines_dropped"}}"#;
        let ((sender, receiver), mut copy) = (mpsc::channel(), Vec::new());
        follow(log.as_bytes(), &mut copy, &sender);
        let events: Vec<Event> = receiver.try_iter().map(|(_, event)| event).collect();
        let warning = Event::Warning("log_lines_dropped".into());
        assert_eq!(events, [Event::Death("n2".into()), warning]);
        assert_eq!(copy.lines().count(), 4);
    }

    #[test]
    fn a_death_is_false_unless_the_node_was_killed_before() {
        let start = Instant::now();
        let at = |second| start + Duration::from_secs(second);
        let mut logged = LogSummary::default();
        logged.killed.insert("n3".into(), at(10));
        for (second, node) in [(9, "n3"), (13, "n3"), (14, "n3"), (15, "n1")] {
            logged.add(at(second), Event::Death(node.into()));
        }
        assert_eq!((logged.false_deaths, logged.detected["n3"]), (2, at(13)));
    }
}
