//! Checks the consumers' output. They all append to one file, so its lines are in real-time order.

use std::collections::BTreeMap;

use anyhow::{Context, Result, bail, ensure};
use serde::Deserialize;

/// A line of a consumer, or the test's record that a killed member has exited.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Line {
    event: String,
    member: String,
    queue: String,
    token: u64,
    text: String,
}

#[derive(Debug, Default)]
pub(crate) struct Queue {
    pub(crate) consumer: Option<String>,
    token: u64,
    /// The number of the last message. Messages are numbered from 1.
    pub(crate) last: u64,
    /// Whether a consumer was killed since the last message.
    may_repeat: bool,
}

/// The name of a member that cannot reach the broker. It is the only one that may fail.
pub(crate) const CUT_OFF: &str = "cut-off";

#[derive(Debug, Default)]
pub(crate) struct History {
    pub(crate) queues: BTreeMap<String, Queue>,
    /// The number of messages that each member has processed.
    pub(crate) processed: BTreeMap<String, u64>,
    pub(crate) repeats: u64,
}

impl History {
    /// Fails at the first line that violates exclusion or order.
    pub(crate) fn check(output: &str) -> Result<Self> {
        let mut history = Self::default();
        let lines = output.split_inclusive('\n');
        for line in lines.filter(|line| line.ends_with('\n')) {
            let applied = history.apply(serde_json::from_str(line)?);
            applied.with_context(|| line.trim().to_owned())?;
        }
        Ok(history)
    }

    fn apply(&mut self, line: Line) -> Result<()> {
        let member = Some(line.member.clone());
        if line.event == "killed" {
            let queues = self.queues.values_mut();
            for queue in queues.filter(|queue| queue.consumer == member) {
                (queue.consumer, queue.may_repeat) = (None, true);
            }
            return Ok(());
        }
        let queue = self.queues.entry(line.queue).or_default();
        if line.event == "started" {
            ensure!(queue.consumer.is_none(), "two consumers: {queue:?}");
            ensure!(line.token > queue.token, "stale token: {queue:?}");
            (queue.consumer, queue.token) = (member, line.token);
            return Ok(());
        }
        let is_owner = queue.consumer == member && queue.token == line.token;
        ensure!(is_owner, "not the owner: {queue:?}");
        match &*line.event {
            "stopped" => queue.consumer = None,
            "message" => {
                let number: u64 = line.text.parse()?;
                let is_repeat = queue.may_repeat && number == queue.last;
                let is_next = number == queue.last + 1;
                ensure!(is_repeat || is_next, "out of order: {queue:?}");
                (queue.last, queue.may_repeat) = (number, false);
                self.repeats += u64::from(is_repeat);
                *self.processed.entry(line.member).or_default() += 1;
            }
            "failed" if line.member == CUT_OFF => {}
            // This includes a refusal by the broker, which would otherwise hide a second owner.
            _ => bail!("a consumer failed"),
        }
        Ok(())
    }
}

#[test]
fn overlaps_gaps_and_repeats_without_a_kill_are_rejected() {
    let check = |script: &str| {
        let line = |step: &str| {
            let words: Vec<&str> = step.split(' ').collect();
            let (member, event, text) = (words[0], words[1], words.get(2).unwrap_or(&""));
            let token = member.as_bytes()[0];
            format!(r#"{{"member":"{member}","event":"{event}","token":{token},"text":"{text}"}}"#)
                + "\n"
        };
        let output: String = script.split(", ").map(line).collect();
        History::check(&output).map_err(|error| error.root_cause().to_string())
    };
    let first = "a started, a message 1, a message 2";
    let repeated = check(&format!("{first}, a killed, b started, b message 2"));
    assert_eq!(repeated.unwrap().repeats, 1);
    for (rest, expected) in [
        ("b started", "two consumers"),
        ("b message 3", "not the owner"),
        ("a stopped, a started", "stale token"),
        ("a message 4", "out of order"),
        ("a stopped, b started, b message 2", "out of order"),
        ("a killed, b started, b message 1", "out of order"),
        ("a failed", "a consumer failed"),
    ] {
        let error = check(&format!("{first}, {rest}")).unwrap_err();
        assert!(error.starts_with(expected), "{rest}: {error}");
    }
}
