//! Parses and formats one log line.

use std::sync::Arc;

use serde_json::{Map, Value};

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Line {
    /// Microseconds since the epoch. [`super::clocks`] may correct it.
    pub(super) at: u64,
    pub(super) node: Arc<str>,
    /// The true time, where the simulator wrote it.
    pub(super) world_us: Option<u64>,
    /// Whether rebalanser wrote it.
    is_of_group: bool,
    level: String,
    /// Empty for a line without an `event` field.
    event: String,
    message: String,
    fields: Map<String, Value>,
}

/// Parses one file. The node's name comes from its startup line, or else from the file's name.
pub(super) fn read(stem: &str, text: &str) -> Vec<Line> {
    let mut lines: Vec<Line> = text.lines().filter_map(parse).collect();
    let running = lines.iter().find(|line| line.is("node_started"));
    let joins = lines
        .iter()
        .find(|line| line.is_of_group && line.is("member_joining"));
    let named = running.and_then(|line| line.text("node"));
    let named = named.or_else(|| joins?.text("member")).map(Arc::from);
    let node: Arc<str> = named.unwrap_or_else(|| stem.into());
    for line in &mut lines {
        line.node = Arc::clone(&node);
        if line.is_of_group
            && let Some(Value::String(member)) = line.fields.remove("member")
        {
            line.node = member.into();
        }
    }
    lines
}

/// Returns `None` for anything but a JSON log line, such as a panic message.
fn parse(text: &str) -> Option<Line> {
    let Value::Object(mut whole) = serde_json::from_str(text).ok()? else {
        return None;
    };
    let at: jiff::Timestamp = whole.get("timestamp")?.as_str()?.parse().ok()?;
    let Some(Value::Object(mut fields)) = whole.remove("fields") else {
        return None;
    };

    let mut take = |key| Some(fields.remove(key)?.as_str()?.to_owned());
    let message = take("message").unwrap_or_default();
    let event = take("event").unwrap_or_default();

    Some(Line {
        at: u64::try_from(at.as_microsecond()).ok()?,
        node: "".into(),
        world_us: whole.get("world_us").and_then(Value::as_u64),
        is_of_group: whole
            .get("target")
            .and_then(Value::as_str)
            .is_some_and(|by| by.starts_with("rebalanser")),
        level: whole.get("level")?.as_str()?.to_owned(),
        event,
        message,
        fields,
    })
}

impl Line {
    pub(super) fn text(&self, key: &str) -> Option<&str> {
        self.fields.get(key)?.as_str()
    }

    pub(super) fn number(&self, key: &str) -> Option<u64> {
        self.fields.get(key)?.as_u64()
    }

    pub(super) fn is(&self, event: &str) -> bool {
        self.event == event
    }

    /// Whether the line is shown only with `--all`.
    pub(super) fn is_verbose(&self) -> bool {
        matches!(&*self.level, "TRACE" | "DEBUG")
            || (self.is_of_group
                && matches!(
                    &*self.event,
                    "command_started" | "command_stopped" | "resource_stopped"
                ))
    }

    pub(super) fn concerns(&self, target: &str) -> bool {
        let named = |key| self.text(key) == Some(target);
        let among = self
            .text("first")
            .is_some_and(|all| all.split(' ').any(|t| t == target));
        // Events about a member or the registry explain why a resource moves.
        let is_cause = self.is("fault_injected")
            || self.is("invariant_violated")
            || (self.is_of_group && self.text("resource").is_none());
        named("name") || named("target") || named("resource") || among || is_cause
    }

    fn plain(&self, key: &str) -> String {
        match self.fields.get(key) {
            Some(Value::String(text)) => text.clone(),
            Some(other) => other.to_string(),
            None => "?".to_owned(),
        }
    }

    /// The reason for a state change, if there is one.
    fn because(&self) -> String {
        let known = ["reason", "detail"].map(|key| self.text(key).unwrap_or_default());
        let text: Vec<&str> = known.into_iter().filter(|why| !why.is_empty()).collect();
        if text.is_empty() {
            return String::new();
        }
        format!(": {}", text.join(", "))
    }

    /// Formats the line as a sentence whose subject is the node.
    pub(super) fn describe(&self) -> String {
        let template = match &*self.event {
            "node_started" => "starts",
            "member_state_changed" => "{member} is {state} (incarnation {incarnation})",
            "member_unresponsive" => "{member} does not respond to {by}",
            "target_state_changed" => "{name} goes from {from} to {to} (number {number})",
            "vote_requested" => "requests votes on {name} from {of} (round {case})",
            "vote_sent" => "sends {to} its vote on {name} (round {case}): {finding}",
            "vote_decided" => "decides on {name} (round {case}): {ruling}; {votes}",
            "targets_acquired" => "takes {count} from {other}: {why}: {first}",
            "targets_released" => "hands {count} to {other}: {why}: {first}",
            "results_stale" => "{owner}'s {interval_ms} ms checks are stale: {age_ms} ms old",
            "results_fresh" => "{owner}'s {interval_ms} ms checks are fresh again",
            "watermark_advanced" => {
                "{interval_ms} ms checks are at most {age_ms} ms old, except {except}"
            }
            "invariant_violated" => "VIOLATED {invariant}: {how}",
            "work_started" => "works on {resource}, token {token}",
            "work_stopping" => "must stop {resource}: {why}",
            "work_ended" => "has stopped {resource}",
            "fault_injected" | "simulated" => "{what}",
            _ => "",
        };

        // Every second part is the name of a field.
        let fill = |(at, part): (usize, &str)| match at % 2 {
            0 => part.to_owned(),
            _ => self.plain(part),
        };
        let mut text: String = template.split(['{', '}']).enumerate().map(fill).collect();
        if template.is_empty() {
            text += &self.message;
            text.extend(
                self.fields
                    .keys()
                    .map(|key| format!(" {key}={}", self.plain(key))),
            );
        } else if self.is("target_state_changed") {
            text += &self.because();
        }

        match &*self.level {
            "WARN" | "ERROR" => format!("! {text}"),
            _ => text,
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// A line whose message is the name of its `event`, `ms` milliseconds after the epoch.
    pub(in super::super) fn line(node: &str, ms: u64, event: &str, fields: &str) -> Line {
        let at = jiff::Timestamp::UNIX_EPOCH + std::time::Duration::from_millis(ms);
        let text = format!(
            "{{\"timestamp\":\"{at}\",\"level\":\"INFO\",\"fields\":{{\"message\":\"{event}\",\"event\":\"{event}\"{fields}}},\"target\":\"a\"}}"
        );
        let mut read = read(node, &text);
        assert_eq!(read.len(), 1, "{text}");
        read.remove(0)
    }

    #[test]
    fn the_startup_line_names_the_node_and_other_text_is_skipped() {
        let text = "thread 'x' panicked\n\n[1]\n{\"timestamp\":\"1970-01-01T00:00:01Z\",\"level\":\"INFO\",\"fields\":{\"event\":\"node_started\",\"node\":\"n7\"},\"target\":\"a\"}\n";
        let lines = read("log", text);
        assert_eq!(lines.len(), 1);
        assert_eq!((&*lines[0].node, lines[0].at), ("n7", 1_000_000));
        assert_eq!(&*line("n1", 5, "member_state_changed", "").node, "n1");
    }

    #[test]
    fn known_events_become_sentences_and_others_keep_their_message() {
        let t = line(
            "n1",
            0,
            "target_state_changed",
            ",\"name\":\"web\",\"from\":\"up\",\"to\":\"down\",\"number\":4,\"reason\":\"refused\"",
        );
        assert_eq!(t.describe(), "web goes from up to down (number 4): refused");
        assert!(t.concerns("web") && !t.concerns("we"));
        let fields = ",\"name\":\"web\",\"from\":\"down\",\"to\":\"up\",\"number\":5,\"reason\":\"\",\"detail\":\"\"";
        let up = line("n1", 0, "target_state_changed", fields).describe();
        assert_eq!(up, "web goes from down to up (number 5)");
        let moved = line("n1", 0, "targets_acquired", ",\"first\":\"web db\"");
        assert!(moved.concerns("db"));
        let other = line("n1", 0, "something", ",\"a\":1,\"b\":\"c\"");
        assert_eq!(other.describe(), "something a=1 b=c");
    }
}
