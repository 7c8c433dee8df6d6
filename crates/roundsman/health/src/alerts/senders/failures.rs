//! The stored failures to reach a sink.
//!
//! Three facts about the sink as a whole are stored like a node's failure, so that all nodes learn
//! of them. Their keys are names that no node can have, so they never change which node sends.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::wire::{DecodeError, Reader, Writer};
use base::{Time, Wall};
use model::Private;

use crate::timing::PASSED_OVER_FOR;

/// The sink's latest rejection of a message is stored like a node's failure, under this placeholder
/// name.
pub(super) const SINK_REJECTED_KEY: &str = "";
/// The placeholder node name under which a pause requested by the sink is stored. Storing the pause
/// under the sender's own name would make another node take over.
pub(super) const SINK_THROTTLED_KEY: &str = " ";
/// A failure is stored under this placeholder node name once all nodes have failed to reach a sink.
/// The sink then stays marked as failing even if a new node joins that has not tried the sink yet.
pub(super) const SINK_FAILING_KEY: &str = "  ";

/// The tags of the stored fields.
mod tag {
    pub(super) const AT: u64 = 1;
    pub(super) const WHY: u64 = 2;
    pub(super) const TIMES: u64 = 3;
    pub(super) const IS_SINK_CONSIDERED_WORKING: u64 = 4;
    pub(super) const SINCE: u64 = 5;
}

/// A node's failure to reach a sink.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// The time of the last attempt.
    pub at: Wall,
    /// The time of the first failed attempt since the last delivery, by any node.
    pub since: Wall,
    /// The error message.
    pub why: Private,
    /// The number of consecutive failures.
    pub times: u32,
    /// The sink does not count as failing, because the failure concerns only some messages or one
    /// node, or because nothing is left to send.
    pub(crate) is_sink_considered_working: bool,
}

impl Failure {
    /// A single failure that marks the sink as failing.
    pub(super) fn of_sink(at: Wall, since: Wall, why: &str) -> Self {
        Self {
            at,
            since,
            why: why.into(),
            times: 1,
            is_sink_considered_working: false,
        }
    }

    /// A failure that makes one node give way to the others, but does not mark the sink as failing.
    pub(super) fn of_node(at: Wall, since: Wall, why: &str) -> Self {
        Self {
            is_sink_considered_working: true,
            ..Self::of_sink(at, since, why)
        }
    }

    /// The stored form.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut w = Writer::new();
        w.field(tag::AT, |w| w.signed(self.at.0));
        w.field_bytes(tag::WHY, self.why.for_node().as_bytes());
        w.field_number(tag::TIMES, u64::from(self.times));
        w.field_number(
            tag::IS_SINK_CONSIDERED_WORKING,
            u64::from(self.is_sink_considered_working),
        );
        w.field(tag::SINCE, |w| w.signed(self.since.0));
        w.finish()
    }

    /// The inverse of [`Self::encode`]. Unknown fields are skipped, and missing ones get defaults,
    /// so that all releases can read each other's values.
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut r = Reader::new(bytes);
        let mut at = Wall(0);
        let mut why = Private::default();
        let mut times = 1;
        let mut is_sink_considered_working = false;
        let mut since = None;

        while let Some((tag, mut field)) = r.field()? {
            match tag {
                tag::AT => at = Wall(field.signed()?),
                tag::WHY => why = field.rest_text()?.into(),
                tag::TIMES => times = field.small("times")?,
                tag::IS_SINK_CONSIDERED_WORKING => {
                    is_sink_considered_working = field.number()? == 1
                }
                tag::SINCE => since = Some(Wall(field.signed()?)),
                _ => {}
            }
        }

        Ok(Self {
            at,
            since: since.unwrap_or(at),
            why,
            times,
            is_sink_considered_working,
        })
    }
}

/// The failure records of one sink by node, each with the time at which this node received it.
///
/// The sender is chosen from these records alone, without reading a clock. Two nodes whose clocks
/// differ could otherwise each conclude that the other node is the sender.
#[derive(Debug, Default)]
pub(super) struct Failures(BTreeMap<Arc<str>, (Failure, Time)>);

impl Failures {
    /// When the sink began to fail, according to the newest record. A rejected message does not
    /// count. Returns `None` if this node has delivered a message since then, at `delivered_at`,
    /// because the record then describes an earlier failure.
    pub(super) fn failing_since(&self, delivered_at: Option<Wall>) -> Option<Wall> {
        let newest = self
            .0
            .iter()
            .filter(|(node, _)| ***node != *SINK_REJECTED_KEY)
            .map(|(_, (failure, _))| failure)
            .max_by_key(|failure| failure.at)?;
        let is_current = delivered_at.is_none_or(|at| newest.since >= at);
        is_current.then_some(newest.since)
    }

    pub(super) fn get(&self, node: &str) -> Option<&Failure> {
        self.0.get(node).map(|(failure, _)| failure)
    }

    pub(super) fn nodes(&self) -> impl Iterator<Item = &Arc<str>> {
        self.0.keys()
    }

    /// Replaces or removes a record, and returns whether that changed it.
    pub(super) fn set(&mut self, node: &Arc<str>, failure: Option<Failure>, now: Time) -> bool {
        if self.get(node) == failure.as_ref() {
            return false;
        }
        match failure {
            Some(failure) => self.0.insert(Arc::clone(node), (failure, now)),
            None => self.0.remove(node),
        };
        true
    }

    /// The timestamp for a new failure record: later than all others, even if this node's clock is
    /// behind.
    pub(super) fn timestamp(&self, wall: Wall) -> Wall {
        let later = self
            .0
            .values()
            .map(|(failure, _)| Wall(failure.at.0.saturating_add(1)));
        later.fold(wall, Wall::max)
    }

    /// The expiry time and the node name of the failure record that expires first.
    pub(super) fn next_expiry(&self) -> Option<(Time, Arc<str>)> {
        let all = self.0.iter();
        all.map(|(node, (_, at))| (*at + PASSED_OVER_FOR, Arc::clone(node)))
            .min()
    }

    /// The node that sends: the first in `order` without a failure, or else the one that failed
    /// longest ago.
    pub(super) fn sender<'a>(&self, order: &'a [Arc<str>]) -> Option<&'a Arc<str>> {
        // `None` is less than any time, and of equal nodes the first is chosen.
        order
            .iter()
            .min_by_key(|node| self.get(node).map(|failure| failure.at))
    }

    /// The failure of the node that currently sends, if all nodes in `order` have failed to reach
    /// the sink.
    pub(super) fn shared_by_all(&self, order: &[Arc<str>]) -> Option<&Failure> {
        let fails = |node: &Arc<str>| {
            self.get(node)
                .is_some_and(|failure| !failure.is_sink_considered_working)
        };
        let failure = self.get(self.sender(order)?)?;
        order.iter().all(fails).then_some(failure)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_that_fail_to_reach_a_sink_take_turns_sending_despite_clock_skew() {
        let order: [Arc<str>; 3] = ["a", "b", "c"].map(Arc::from);
        let mut failures = Failures::default();
        for (turn, clock) in [10, 9_000_000_000, -500, 40, 9_000_000_050]
            .into_iter()
            .enumerate()
        {
            let failure = Failure {
                at: failures.timestamp(Wall(clock)),
                since: Wall(7),
                why: "refused".into(),
                times: 1,
                is_sink_considered_working: turn == 4,
            };
            assert_eq!(Failure::decode(&failure.encode()), Ok(failure.clone()));
            failures.set(&order[turn % 3], Some(failure), Time(turn as u64));
            assert_eq!(failures.sender(&order), Some(&order[(turn + 1) % 3]));
            assert_eq!(
                failures.shared_by_all(&order).is_some(),
                matches!(turn, 2 | 3)
            );
        }
        assert_eq!(
            failures.next_expiry(),
            Some((Time(2) + PASSED_OVER_FOR, Arc::clone(&order[2])))
        );
    }
}
