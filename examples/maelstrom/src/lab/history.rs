//! The clients' requests, with their times and responses.

use std::collections::BTreeMap;

use base::Time;
use serde_json::Value;

use crate::lab::network::Traffic;
use crate::message::Code;

/// A client's request.
#[derive(Clone, Debug, PartialEq)]
pub enum Request {
    /// Echo this value.
    Echo(Value),
    /// Generate an id.
    Generate,
    /// Add this element to the set (`broadcast` or `add`).
    Insert(u64),
    /// Add this to the counter.
    Count(i64),
    /// Read the set or the counter.
    Read,
    /// Read this register.
    Get(u64),
    /// Write this value to this register.
    Set(u64, u64),
    /// Compare this register with the first value, and set it to the second.
    Swap(u64, u64, u64),
    /// Run these steps atomically.
    Transact(Vec<Step>),
}

/// One step of a transaction on lists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Read this list.
    Read(u64),
    /// Put this at the end of this list.
    Append(u64, u64),
}

/// How an operation ended.
#[derive(Clone, Debug, PartialEq)]
pub enum Outcome {
    /// Succeeded, with the response's value (null if it has none).
    Done(Value),
    /// Definitely failed.
    Refused(Code, String),
    /// The outcome is unknown.
    Open(String),
}

/// One operation of a client.
#[derive(Clone, Debug, PartialEq)]
pub struct Operation {
    /// The node that received the request.
    pub node: usize,
    /// The request.
    pub request: Request,
    /// Whether it is one of the reads after the recovery.
    pub is_final: bool,
    /// The time of the request.
    pub invoked: Time,
    /// The time of the response or of the timeout.
    pub completed: Time,
    /// How it ended; open while it runs.
    pub outcome: Outcome,
}

impl Operation {
    /// The answer, if there was one.
    #[must_use]
    pub const fn answer(&self) -> Option<&Value> {
        match &self.outcome {
            Outcome::Done(value) => Some(value),
            Outcome::Refused(..) | Outcome::Open(_) => None,
        }
    }
}

/// All that a lab has seen.
#[derive(Clone, Debug, Default)]
pub struct History {
    /// The operations, in the order of their requests.
    pub operations: Vec<Operation>,
    /// Protocol violations other than wrong responses. At most 20 are kept.
    pub violations: Vec<String>,
    /// What the observer saw.
    pub watched: Watched,
    /// Messages between nodes.
    pub servers: Traffic,
    /// Messages between clients and nodes.
    pub clients: Traffic,
    /// The number of partitions.
    pub cuts: u64,
}

impl History {
    /// Records a protocol violation, unless the limit is reached.
    pub(crate) fn violation(&mut self, text: String) {
        if self.violations.len() < 20 {
            self.violations.push(text);
        }
    }
}

/// When each element was known (its acknowledgement) and last missing on a node.
///
/// Kept as it goes rather than as a list of reads: an observer of 25 nodes makes tens of thousands.
#[derive(Clone, Debug, Default)]
pub struct Watched {
    /// By element: when it was acknowledged, and when the last read began that should have shown it and did not.
    pub elements: BTreeMap<u64, (Time, Option<Time>)>,
    /// How many reads there were.
    pub reads: u64,
}

impl Watched {
    pub(crate) fn acknowledged(&mut self, element: u64, at: Time) {
        self.elements.entry(element).or_insert((at, None));
    }

    /// A read that began at `invoked` gave these.
    pub(crate) fn read(&mut self, invoked: Time, value: &Value) {
        self.reads += 1;
        let shown: std::collections::BTreeSet<u64> = value
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(Value::as_u64)
            .collect();
        for (element, (known, missing)) in &mut self.elements {
            if *known <= invoked && !shown.contains(element) {
                *missing = (*missing).max(Some(invoked));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_observer_notes_the_last_read_that_missed_an_element_it_should_have_shown() {
        let mut watched = Watched::default();
        watched.acknowledged(1, Time(10));
        watched.acknowledged(2, Time(30));
        watched.read(Time(20), &json!([]));
        watched.read(Time(25), &json!([1]));
        watched.read(Time(29), &json!([1]));
        assert_eq!(watched.elements[&1], (Time(10), Some(Time(20))));
        let too_early = (Time(30), None);
        assert_eq!(watched.elements[&2], too_early);
    }
}
