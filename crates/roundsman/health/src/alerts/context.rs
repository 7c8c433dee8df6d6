//! What the stages of all sinks share.

mod usable_sinks;

use std::collections::VecDeque;
use std::sync::Arc;

use base::{Duration, Time, Wall};
use model::alerting::Message;
use ownership::Member;

use super::agenda::Agenda;
use super::silences::Silences;
use super::subjects::Subjects;
use crate::cluster::keys::alerts::Key;
use crate::cluster::uplink::Avoided;
use crate::defect::Defect;
pub(crate) use usable_sinks::UsableSinks;

/// The state that belongs to no sink. Each step of a stage borrows it.
#[derive(Debug, Default)]
pub(super) struct Context {
    /// The time of the current input or turn on the monotonic clock.
    pub(super) now: Time,
    pub(super) wall: Wall,
    pub(super) node: ThisNode,
    pub(super) subjects: Subjects,
    pub(super) silences: Silences,
    pub(super) agenda: Agenda,
    pub(super) outbox: Outbox,
    /// The most subjects or alerts in one slice of an evaluation.
    pub(super) slice_size: usize,
    pub(super) defect: Option<Defect>,
    /// How many alerts the passes of all sortings have visited.
    #[cfg(test)]
    pub(super) sorted: usize,
}

impl Context {
    /// Requests an evaluation for a time on the wall clock.
    pub(super) fn evaluate_at_wall(&mut self, at: Wall) {
        let millis = u64::try_from(at.0.saturating_sub(self.wall.0)).unwrap_or(0);
        // Wake after at most 15 s, because the wall clock may be corrected during a long wait.
        let wait = Duration::from_millis(millis.clamp(10, 15_000));
        self.agenda.evaluate_at(self.now + wait);
    }

    /// Updates which silences are active, and schedules an evaluation for when the next one elapses.
    pub(super) fn refresh_silences(&mut self) {
        if let Some(at) = self.silences.refresh(self.now, self.wall) {
            self.evaluate_at_wall(at);
        }
    }

    /// Whether an incident that this node lacks has really ended. After a start, a stall or a
    /// reconnection, it may be missing only because this node has not learned of it yet.
    pub(super) fn knows_all_incidents(&self) -> bool {
        self.node.has_received_incidents && self.now >= self.node.catch_up_until
    }
}

/// The facts about this node that affect every sink.
#[derive(Debug, Default)]
pub(super) struct ThisNode {
    pub(super) name: Arc<str>,
    /// The live members and the sinks that each can send to; `None` on a standalone node.
    pub(super) members: Option<Vec<(Member, UsableSinks)>>,
    /// The sinks' servers that are unreachable from this node, or to which its link is lossy.
    pub(super) bad_links: Avoided,
    /// Contact with a peer is intermittent, so its changes to delivery records may take minutes to arrive.
    pub(super) has_lossy_peer: bool,
    pub(super) has_received_incidents: bool,
    /// A config revision is waiting to be applied, and may define targets that this node does not know yet.
    pub(super) awaits_targets: bool,
    pub(super) is_handing_over: bool,
    pub(super) is_stopping: bool,
    /// After a stall or a reconnection, no message starts before this time, so that the writes of peers can
    /// arrive first.
    pub(super) catch_up_until: Time,
    /// No dead man's switch is called until this time, because some alerts may not have been delivered yet.
    pub(super) switches_suspended_until: Time,
    /// When this node last saw a target whose checks were failing but that was not marked as down yet.
    pub(super) failing_seen_at: Option<Time>,
}

impl ThisNode {
    pub(super) const fn is_clustered(&self) -> bool {
        self.members.is_some()
    }

    /// The live nodes that satisfy `is_able`, ordered by rendezvous hashing of `key`.
    pub(super) fn rank_nodes(
        &self,
        key: &str,
        is_able: impl Fn(&UsableSinks) -> bool,
    ) -> Vec<Arc<str>> {
        let Some(members) = &self.members else {
            return vec![Arc::clone(&self.name)];
        };
        let able = members.iter().filter(|(_, sinks)| is_able(sinks));
        let able = Vec::from_iter(able.map(|(member, _)| member.clone()));
        let order = ownership::order(key, &able);
        Vec::from_iter(order.iter().map(|member| Arc::clone(&member.name)))
    }
}

/// What a stage asks of the node.
#[derive(Debug)]
pub(super) enum Request {
    /// A numbered write, or a deletion if it has no value.
    Write(u64, Key, Option<Vec<u8>>),
    Send(Box<Message>),
    /// Publish the latest status.
    Publish,
}

/// The requests that the node has yet to execute, in order.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    requests: VecDeque<Request>,
    last_number: u64,
}

impl Outbox {
    /// A new number for a write or a message.
    pub(super) const fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    /// Requests a write, or a deletion if `value` is `None`, and returns its number.
    pub(super) fn write(&mut self, key: Key, value: Option<Vec<u8>>) -> u64 {
        let number = self.next_number();
        self.push(Request::Write(number, key, value));
        number
    }

    pub(super) fn push(&mut self, request: Request) {
        self.requests.push_back(request);
    }

    pub(super) fn pop(&mut self) -> Option<Request> {
        self.requests.pop_front()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }
}
