//! Chooses the node that sends to a sink, and tracks whether the sink works.
//!
//! The methods that change a stored failure take the sink's [`Records`], because that write must
//! wait behind theirs.

mod failures;
mod switch;

use std::sync::Arc;

use base::{Duration, Time, Wall};
use model::alerting::Sink;

use super::alert::Alert;
use super::context::Context;
use super::records::Records;
use super::retries::{Diagnosis, Retries};
use crate::cluster::keys::alerts::Key;
use crate::defect::Defect;
pub use failures::Failure;
use failures::{Failures, SINK_FAILING_KEY, SINK_REJECTED_KEY, SINK_THROTTLED_KEY};
pub(super) use switch::Switch;

/// The nodes that can send to one sink, and their failures to reach it.
///
/// The *sender* is the one node that sends now. All nodes order the live members by rendezvous
/// hashing on the sink's name, and the first one sends. A node that fails to reach the sink stores a
/// [`Failure`] under its own name, and so moves to the back for a while. If all fail, they take turns.
#[derive(Debug, Default)]
pub(super) struct Senders {
    /// The order in which the nodes take over.
    order: Vec<Arc<str>>,
    failures: Failures,
    /// The error to show while no live node can send to the sink.
    unserved: Option<Failure>,
    /// When the sink last accepted a message from this process.
    delivered_at: Option<Wall>,
    requested_pause: Option<RequestedPause>,
}

/// A time in which a sink does not want any request, as it says with HTTP 429.
#[derive(Debug)]
struct RequestedPause {
    until: Time,
    /// The error to show meanwhile.
    failure: Failure,
}

impl Senders {
    /// Orders the live nodes that can send to `sink`. `is_elsewhere` says that this node cannot.
    pub(super) fn choose(&mut self, cx: &Context, sink: &str, is_elsewhere: bool) {
        self.order = cx.node.rank_nodes(sink, |usable| usable.has_sink(sink));
        // This node's published list of usable sinks may be out of date.
        if is_elsewhere {
            self.order.retain(|node| *node != cx.node.name);
        }

        if is_elsewhere && self.order.is_empty() {
            let why = "no live node has the secrets or files that this sink needs";
            self.unserved
                .get_or_insert_with(|| Failure::of_sink(cx.wall, cx.wall, why));
        } else {
            self.unserved = None;
        }
    }

    pub(super) fn order(&self) -> &[Arc<str>] {
        &self.order
    }

    pub(super) fn current(&self) -> Option<&Arc<str>> {
        self.failures.sender(&self.order)
    }

    pub(super) fn is_this_node(&self, cx: &Context) -> bool {
        match Defect::of(cx.defect) {
            Some(Defect::AllNodesSend) => true,
            Some(Defect::NoSenderTakesOver) => self.order.first() == Some(&cx.node.name),
            _ => self.current() == Some(&cx.node.name),
        }
    }

    /// The error to show if the sink as a whole does not receive messages. In order of precedence:
    /// a pause that the sink has requested from this node or from a peer, a failure of every
    /// current sender, an earlier failure of all senders, and the lack of any sender.
    pub(super) fn failure_of_sink(&self) -> Option<&Failure> {
        let pause = self.requested_pause.as_ref().map(|pause| &pause.failure);
        pause
            .filter(|failure| !failure.is_sink_considered_working)
            .or(self.failures.get(SINK_THROTTLED_KEY))
            .or(self.failures.shared_by_all(&self.order))
            .or(self.failures.get(SINK_FAILING_KEY))
            .or(self.unserved.as_ref())
    }

    /// The latest error of a pending message that the sink does not accept.
    pub(super) fn rejection(&self) -> Option<&Failure> {
        self.failures.get(SINK_REJECTED_KEY)
    }

    /// When the sink began to fail, even if this node has delivered a message since.
    pub(super) fn failed_since(&self) -> Option<Wall> {
        self.failures.failing_since(None)
    }

    /// The start to give a new failure.
    fn start_of_failure(&self, wall: Wall) -> Wall {
        let since = self.failures.failing_since(self.delivered_at);
        since.unwrap_or(wall)
    }

    /// The keys of the failures in the store.
    pub(super) fn keys(&self, sink: &Arc<str>) -> impl Iterator<Item = Key> {
        let nodes = self.failures.nodes();
        nodes.map(|node| Key::Failure(Arc::clone(sink), Arc::clone(node)))
    }

    pub(super) fn apply_stored(&mut self, now: Time, node: &Arc<str>, value: Option<&[u8]>) {
        let failure = value.and_then(|bytes| Failure::decode(bytes).ok());
        self.failures.set(node, failure, now);
    }

    pub(super) fn paused_until(&self) -> Option<Time> {
        self.requested_pause.as_ref().map(|pause| pause.until)
    }

    pub(super) fn forget_pause(&mut self) {
        self.requested_pause = None;
    }

    /// Updates the stored failures, which decide which node sends. Call this in each evaluation.
    pub(super) fn review(
        &mut self,
        cx: &mut Context,
        sink: &Sink,
        records: &mut Records,
        is_sending: bool,
    ) {
        // A node whose failure has expired may become the sender again.
        if let Some((at, node)) = self.failures.next_expiry() {
            cx.agenda.evaluate_at(at);
            if at <= cx.now {
                self.clear(cx, records, &node);
            }
        }

        // A node with a lossy link gives way at once. Waiting for a failed request is not enough,
        // because this node may never learn that an alert is due.
        let is_idle = !is_sending && self.own_failure(cx).is_none();
        if is_idle && self.order.len() > 1 && cx.node.bad_links.is_lossy(sink) {
            let at = self.failures.timestamp(cx.wall);
            let since = self.start_of_failure(cx.wall);
            let failure = Failure::of_node(at, since, "the connection loses packets");
            self.set(cx, records, &Arc::clone(&cx.node.name), failure);
        }
    }

    /// Stops showing the sink as failing, because nothing is left to send. Otherwise, only the next
    /// delivery would do that, and there may be none for days.
    pub(super) fn note_idle(&mut self, cx: &mut Context, sink: &Sink, records: &mut Records) {
        // Keep any pause that the sink has requested, but stop showing it as an error.
        if let Some(pause) = &mut self.requested_pause {
            pause.failure.is_sink_considered_working = true;
        }

        // A node with a lossy link keeps the failure from `review`, so that a peer remains the sender.
        let own = self.own_failure(cx);
        let is_deferring = own.is_some_and(|failure| failure.is_sink_considered_working);
        if !is_deferring || !cx.node.bad_links.is_lossy(sink) {
            self.clear_own(cx, records);
        }

        for key in [SINK_REJECTED_KEY, SINK_THROTTLED_KEY, SINK_FAILING_KEY] {
            self.clear(cx, records, key);
        }
    }

    /// Deletes the failures that an accepted message disproves.
    pub(super) fn note_delivery(
        &mut self,
        cx: &mut Context,
        records: &mut Records,
        retries: &Retries,
    ) {
        self.delivered_at = Some(cx.wall);
        // The sink stays marked as failing while earlier alerts still wait for a retry that is
        // likely to succeed.
        if !retries.has_promising_retry() {
            self.clear(cx, records, SINK_FAILING_KEY);
        }
        self.clear_own(cx, records);
    }

    /// Shows the sink as failing after an attempt that may have missed some recipients, so that
    /// operators learn of the missing alerts. This node has reached the server, so it remains the sender.
    pub(super) fn note_uncertain_delivery(
        &mut self,
        cx: &mut Context,
        records: &mut Records,
        why: &str,
    ) {
        let failure = Failure::of_sink(cx.wall, self.start_of_failure(cx.wall), why);
        self.set(cx, records, SINK_FAILING_KEY, failure);
        self.clear_own(cx, records);
    }

    /// Keeps showing the sink as failing while one of the `due` alerts may have missed some
    /// recipients, although the stored failure has expired or another delivery has cleared it.
    pub(super) fn note_due(&mut self, cx: &mut Context, records: &mut Records, due: &[Alert]) {
        if self.failures.get(SINK_FAILING_KEY).is_none()
            && let Some(uncertain) = due.iter().find_map(Alert::uncertain_delivery)
        {
            let why = "a notification may have missed some of its recipients";
            let failure = Failure::of_sink(uncertain.at, uncertain.at, why);
            self.set(cx, records, SINK_FAILING_KEY, failure);
        }
    }

    /// The failure to store for the error `why`. Call this after the retries have been scheduled.
    pub(super) fn describe(&self, wall: Wall, retries: &Retries, why: &Arc<str>) -> Failure {
        Failure {
            // This may be ahead of `wall`, because the order of the failures decides which node sends next.
            at: self.failures.timestamp(wall),
            since: self.start_of_failure(wall),
            why: Arc::clone(why).into(),
            times: retries.failures_in_a_row(),
            is_sink_considered_working: !retries.is_sink_to_blame(),
        }
    }

    /// Stores the `failure` of a message that begins with the alert `first`.
    pub(super) fn note_failure(
        &mut self,
        cx: &mut Context,
        records: &mut Records,
        failure: Failure,
        diagnosis: Diagnosis,
        first: &Alert,
    ) {
        if diagnosis == Diagnosis::Message {
            // The id of a node begins with a control character, which is not shown.
            let name = first.id.trim_start_matches(char::is_control);
            let rejection = Failure {
                at: cx.wall,
                why: format!("{name}: {}", failure.why.for_node()).into(),
                ..failure
            };
            self.set(cx, records, SINK_REJECTED_KEY, rejection);
        }

        // Let a peer take over, because its secrets or routes may work. Stay the sender while the
        // message is being split in halves, because a peer would send it whole again.
        let stays_sender = match diagnosis {
            Diagnosis::Splitting => true,
            Diagnosis::SinkOrMessage => self.own_failure(cx).is_some() && self.order.len() > 1,
            Diagnosis::Message | Diagnosis::Sink => false,
        };
        if !stays_sender {
            self.set(cx, records, &Arc::clone(&cx.node.name), failure);
        }

        if self.failures.get(SINK_FAILING_KEY).is_none()
            && let Some(shared) = self.failures.shared_by_all(&self.order).cloned()
        {
            self.set(cx, records, SINK_FAILING_KEY, shared);
        }
    }

    /// Begins the pause that the sink has asked for.
    pub(super) fn pause(
        &mut self,
        cx: &mut Context,
        records: &mut Records,
        length: Duration,
        failure: Failure,
    ) {
        self.requested_pause = Some(RequestedPause {
            until: cx.now + length,
            failure: failure.clone(),
        });
        // A failure under this node's name would make a peer take over, only to be throttled too.
        self.set(cx, records, SINK_THROTTLED_KEY, failure);
    }

    /// Ends a pause that is over. The sink stops counting as throttled once it `has_caught_up` too.
    pub(super) fn end_pause_if_over(
        &mut self,
        cx: &mut Context,
        records: &mut Records,
        has_caught_up: bool,
    ) {
        self.requested_pause.take_if(|pause| pause.until <= cx.now);
        if self.requested_pause.is_none() && has_caught_up {
            self.clear(cx, records, SINK_THROTTLED_KEY);
        }
    }

    fn own_failure(&self, cx: &Context) -> Option<&Failure> {
        self.failures.get(&cx.node.name)
    }

    fn set(&mut self, cx: &mut Context, records: &mut Records, node: &str, failure: Failure) {
        self.store(cx, records, node, Some(failure));
    }

    fn clear(&mut self, cx: &mut Context, records: &mut Records, node: &str) {
        if self.failures.get(node).is_some() && !Defect::FailureNeverClears.is_in(cx.defect) {
            self.store(cx, records, node, None);
        }
    }

    fn clear_own(&mut self, cx: &mut Context, records: &mut Records) {
        self.clear(cx, records, &Arc::clone(&cx.node.name));
    }

    fn store(
        &mut self,
        cx: &mut Context,
        records: &mut Records,
        node: &str,
        failure: Option<Failure>,
    ) {
        let node = Arc::from(node);
        let value = failure.as_ref().map(Failure::encode);
        if self.failures.set(&node, failure, cx.now) {
            let key = Key::Failure(Arc::clone(records.sink()), node);
            records.write_in_order(&mut cx.outbox, key, value);
        }
    }
}
