//! Publishes the state of the sinks and the silences, for the API and the web UI.
//!
//! A [`Delivery`] is the internal state of one sink, and a [`Standing`] is what readers see of it.
//!
//! The status also controls the calls to a *dead man's switch*. That is an external monitor which
//! raises an alarm unless regular calls confirm that alerting works. The calls stop while this node
//! cannot reach it, and while there may be a *backlog*: alerts that have piled up during a failure
//! or a restart, and have not been sent yet. They also stop while any sink is failing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::Wall;

use super::delivery::Delivery;
use super::{Alerts, Failure, Output, Quiet, sender};

/// The state of alerting, as the API and the web UI show it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AlertStatus {
    /// The silences and maintenance windows.
    pub quiet: Arc<Quiet>,
    /// The IDs of the unexpired acknowledgements that no longer apply. Those of a target's own
    /// outage are not listed, because its [status shows that](super::Scope::follows_status).
    pub lapsed: Arc<BTreeSet<Arc<str>>>,
    /// Every sink.
    pub sinks: Vec<Standing>,
    /// The jobs whose alerts wait for their next run, by name.
    pub awaited_runs: Arc<BTreeMap<Arc<str>, AwaitedRun>>,
}

/// The time in which a job's alert waits for its next run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AwaitedRun {
    /// When the suppression or the dependency's outage ended.
    pub from: Wall,
    /// When the alert is sent, unless a run has succeeded.
    pub until: Wall,
}

impl AlertStatus {
    /// Whether no sink is failing or has rejected a pending message.
    #[must_use]
    pub fn is_delivered(&self) -> bool {
        let works = |sink: &Standing| sink.failure.is_none() && sink.rejected.is_none();
        self.sinks.iter().all(works)
    }
}

/// The delivery state of a sink.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Standing {
    /// The sink's name.
    pub name: Arc<str>,
    /// The node that currently sends to the sink.
    pub sender: Option<Arc<str>>,
    /// The error, if no node can reach the sink.
    pub failure: Option<Failure>,
    /// The latest error of a pending message that the sink does not accept.
    pub rejected: Option<Failure>,
    /// This node should not report to the sink that alerting works. Either this node cannot reach
    /// the sink, or it has just started or reconnected and does not know yet which alerts are due.
    pub is_avoided: bool,
}

impl Alerts {
    /// Publishes the state of the sinks and silences to the API and the web UI, if it has changed.
    pub(super) fn publish_status(&mut self) {
        let sinks: Vec<Standing> = self
            .deliveries
            .iter()
            .filter(|(_, delivery)| delivery.is_configured())
            .map(|(name, delivery)| self.standing(name, delivery))
            .collect();

        // `quiet` and `lapsed` get a new `Arc` at each change, so comparing the pointers suffices.
        let is_unchanged = self.status.sinks == sinks
            && Arc::ptr_eq(&self.status.quiet, &self.quiet)
            && Arc::ptr_eq(&self.status.lapsed, &self.lapsed);
        if is_unchanged {
            return;
        }

        self.status = Arc::new(AlertStatus {
            quiet: Arc::clone(&self.quiet),
            lapsed: Arc::clone(&self.lapsed),
            sinks,
            awaited_runs: Arc::clone(&self.status.awaited_runs),
        });
        self.outputs
            .push_back(Output::AlertStatus(Arc::clone(&self.status)));
    }

    /// Publishes the waits of jobs, if they have changed.
    pub(crate) fn show_awaited_runs(&mut self, runs: BTreeMap<Arc<str>, AwaitedRun>) {
        if *self.status.awaited_runs != runs {
            Arc::make_mut(&mut self.status).awaited_runs = Arc::new(runs);
            self.outputs
                .push_back(Output::AlertStatus(Arc::clone(&self.status)));
        }
    }

    /// The state of one sink, as readers see it.
    fn standing(&self, name: &Arc<str>, delivery: &Delivery) -> Standing {
        Standing {
            name: Arc::clone(name),
            sender: delivery.sender().cloned(),
            failure: delivery.failure_of_sink().cloned(),
            rejected: delivery.failures.get(sender::SINK_REJECTED_KEY).cloned(),
            is_avoided: self.must_avoid_switch(delivery),
        }
    }

    /// Whether this node must not tell the sink that alerting works, because the link to the sink
    /// is bad or alerts may be waiting. This concerns a *dead man's switch*: an external monitor
    /// that raises an alarm unless it gets such calls regularly.
    fn must_avoid_switch(&self, delivery: &Delivery) -> bool {
        let Some(sink) = &delivery.sink else {
            // Only other nodes can send to this sink.
            return false;
        };

        let is_unreachable_now = self.bad_links.error(sink).is_some();
        let was_link_bad_at_last_evaluation = delivery.bad_link_since.is_some();

        // The calls are suspended after a start or a long failure, when alerts may have piled up.
        // Only an evaluation after the suspension shows whether any alerts are left.
        let suspended_until = delivery
            .switch_suspended_until
            .max(self.all_switches_suspended_until);
        let may_have_backlog = self.evaluated_at < suspended_until;

        is_unreachable_now || was_link_bad_at_last_evaluation || may_have_backlog
    }
}
