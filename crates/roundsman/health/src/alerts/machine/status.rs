//! Publishes the state of the sinks and the silences, for the API and the web UI.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::Wall;
use model::alerting::Quiet;

use super::Alerts;
use crate::alerts::context::Request;
use crate::alerts::senders::Failure;

/// The state of alerting, as the API and the web UI show it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AlertStatus {
    /// The silences and maintenance windows.
    pub quiet: Arc<Quiet>,
    /// The IDs of the unexpired acknowledgements that no longer apply. Those of a target's own
    /// outage are not listed, because its [status shows that](crate::alerts::Scope::follows_status).
    pub lapsed: Arc<BTreeSet<Arc<str>>>,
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
    /// Publishes the status, if it has changed.
    pub(super) fn publish_status(&mut self) {
        let configured = self.pipelines.iter().filter(|(_, it)| it.is_configured());
        let sinks = Vec::from_iter(configured.map(|(name, pipeline)| Standing {
            name: Arc::clone(name),
            sender: pipeline.senders().current().cloned(),
            failure: pipeline.senders().failure_of_sink().cloned(),
            rejected: pipeline.senders().rejection().cloned(),
            is_avoided: pipeline.is_switch_suspended(&self.cx),
        }));

        // `quiet` and `lapsed` get a new `Arc` at each change, so comparing the pointers suffices.
        let quiet = self.cx.silences.quiet();
        let is_unchanged = self.status.sinks == sinks
            && Arc::ptr_eq(&self.status.quiet, quiet)
            && Arc::ptr_eq(&self.status.lapsed, &self.lapsed);
        if is_unchanged {
            return;
        }

        self.status = Arc::new(AlertStatus {
            quiet: Arc::clone(quiet),
            lapsed: Arc::clone(&self.lapsed),
            sinks,
            awaited_runs: Arc::clone(&self.status.awaited_runs),
        });
        self.cx.outbox.push(Request::Publish);
    }

    /// Publishes the waits of jobs, if they have changed.
    pub(crate) fn show_awaited_runs(&mut self, runs: BTreeMap<Arc<str>, AwaitedRun>) {
        if *self.status.awaited_runs != runs {
            Arc::make_mut(&mut self.status).awaited_runs = Arc::new(runs);
            self.cx.outbox.push(Request::Publish);
        }
    }
}
