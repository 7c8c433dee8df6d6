//! Decides when the calls to dead man's switches are suspended.

use base::{Duration, Time};
use model::alerting::{Sink, after};

use super::Senders;
use super::failures::SINK_FAILING_KEY;
use crate::alerts::context::Context;
use crate::timing::{BACKLOG, SETTLE};

/// After a failure of this length, alerts may have piled up.
const LONG_FAILURE: Duration = SETTLE;
/// How long no switch is called after such a failure, so that those alerts are sent first.
const SUSPENSION: Duration = BACKLOG;

/// What one sink contributes to the suspension of dead man's switches.
///
/// A *dead man's switch* is an external monitor that raises an alarm unless it is called regularly.
/// A call claims that alerting works, so it must not overtake the alerts that have piled up.
#[derive(Debug, Default)]
pub(in crate::alerts) struct Switch {
    /// Since when this node's link to the sink has been down or lossy, as of the last evaluation.
    bad_link_since: Option<Time>,
    /// At the last evaluation, no node had reached the sink for [`LONG_FAILURE`].
    was_failing_for_long: bool,
    suspended_until: Time,
}

impl Switch {
    /// Suspends the calls to this sink when a long failure of this node's link to it ends, and the
    /// calls to all switches when a long failure of the sink ends. Call this in each evaluation.
    pub(in crate::alerts) fn review(&mut self, cx: &mut Context, sink: &Sink, senders: &Senders) {
        let links = &cx.node.bad_links;
        if links.error(sink).is_some() || links.is_lossy(sink) {
            self.bad_link_since.get_or_insert(cx.now);
        } else if let Some(since) = self.bad_link_since.take()
            && cx.now.since(since) >= LONG_FAILURE
        {
            self.suspended_until = cx.now + SUSPENSION;
        }

        let failure = senders.failures.get(SINK_FAILING_KEY);
        if self.was_failing_for_long && failure.is_none() {
            cx.node.switches_suspended_until = cx.now + SUSPENSION;
        }
        self.was_failing_for_long = failure.is_some_and(|it| cx.wall >= after(it.at, LONG_FAILURE));

        // Evaluate again when a suspension ends, so that its end is published.
        for until in [self.suspended_until, cx.node.switches_suspended_until] {
            if until > cx.now {
                cx.agenda.evaluate_at(until);
            }
        }
    }

    /// Whether this node must not tell `sink` that alerting works.
    pub(in crate::alerts) fn is_suspended(&self, cx: &Context, sink: &Sink) -> bool {
        let is_link_bad = cx.node.bad_links.error(sink).is_some() || self.bad_link_since.is_some();
        // Only an evaluation after the suspension shows whether any alerts are left.
        let until = self.suspended_until.max(cx.node.switches_suspended_until);
        is_link_bad || cx.agenda.evaluated_at() < until
    }
}
