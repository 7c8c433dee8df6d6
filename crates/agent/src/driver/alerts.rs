//! Passes the node's notifications to the dispatcher, and the alerting config to both.

use std::sync::Arc;

use base::Duration;
use config::replicated::ALERTS;
use health::Input;
use health::alerting::{Answer, Message as Alert};
use notify::Alerting;
use tokio::sync::oneshot;

use super::{Driver, Message};

/// How often upcoming maintenance windows are computed. Each plan reaches much further ahead.
const LOOK_UP_EVERY: Duration = Duration::from_mins(10);

/// Why the alerting plan is computed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum PlanCause {
    NewConfig,
    Refresh,
}

impl Driver {
    /// Applies the sinks and windows in effect; `sinks_elsewhere` are the sinks left to other nodes.
    pub(super) fn apply_alerting(&mut self, alerting: Alerting, sinks_elsewhere: Vec<Arc<str>>) {
        let is_new = *self.dispatcher.alerting() != alerting
            || self.sections.sinks_elsewhere != sinks_elsewhere;
        self.sections.sinks_elsewhere = sinks_elsewhere;
        let has_plan = self.next_plan_at != base::Time::ZERO;
        if !is_new && has_plan {
            return;
        }

        self.handle.meters().has_sinks(
            alerting
                .sinks
                .iter()
                .map(|configured| &*configured.sink.name),
        );

        // Earlier attempts say nothing about a sink that has a new destination.
        let before = self.dispatcher.alerting();
        let applied = self.handle.applied();
        applied.deliveries().retain(|name| {
            let old = before
                .sinks
                .iter()
                .find(|configured| *configured.sink.name == *name);
            let new = alerting
                .sinks
                .iter()
                .find(|configured| *configured.sink.name == *name);
            old.zip(new)
                .is_some_and(|(old, new)| old.channel == new.channel)
        });

        applied.publish_windows(alerting.windows.clone().into());
        applied.publish_sinks(alerting.sinks.clone().into());
        self.dispatcher.configure(alerting);
        self.update_alerting_plan(PlanCause::NewConfig);
    }

    /// Computes the upcoming maintenance windows, and passes the alerting plan to the node.
    fn update_alerting_plan(&mut self, cause: PlanCause) {
        let is_new = cause == PlanCause::NewConfig;
        self.next_plan_at = self.handle.clock().now() + LOOK_UP_EVERY;
        let mut plan = self
            .dispatcher
            .alerting()
            .plan(self.handle.clock().wall(), is_new);
        plan.elsewhere.clone_from(&self.sections.sinks_elsewhere);

        // The node publishes the windows with its next evaluation, which may come after the first checks.
        let mut alert_status = Arc::unwrap_or_clone(self.handle.alert_status_owned());
        let windows = plan.windows.iter().cloned().map(Arc::new);
        Arc::make_mut(&mut alert_status.quiet).windows = windows.collect();
        self.handle.publish_alert_status(Arc::new(alert_status));

        self.find_next_window();
        self.feed(Input::Alerting(plan.into()));
    }

    /// Refreshes the plan, because recurring windows change while the config does not.
    pub(super) fn refresh_windows_if_due(&mut self) {
        let has_windows = !self.dispatcher.alerting().windows.is_empty();
        if has_windows && self.handle.clock().now() >= self.next_plan_at {
            self.update_alerting_plan(PlanCause::Refresh);
        }
    }

    /// Sends a test notification, or explains why this node cannot.
    pub(super) fn test_sink(&mut self, sink: &str, reply: oneshot::Sender<Option<Answer>>) {
        // The sink may have been stored in this turn.
        self.apply_sections();

        let item = self.handle.applied().get(ALERTS, sink);
        let is_elsewhere = self
            .sections
            .sinks_elsewhere
            .iter()
            .any(|name| **name == *sink);
        let Some(item) = item.filter(|_| is_elsewhere) else {
            return self
                .dispatcher
                .test(sink, self.handle.clock().wall(), reply);
        };

        let error = item.error.unwrap_or_default();
        let nodes = item.nodes.join(", ");
        // Only a caller with a token can test a sink.
        let error = error.show_error(health::Audience::Authenticated);
        let error =
            format!("this node cannot use the sink: {error} (nodes that can use it: [{nodes}])");
        let _ = reply.send(Some(Answer::Refused(error.into())));
    }

    /// Tests whether a server responds. Addresses are restricted like those of a sink from the API,
    /// unless the config names them.
    pub(super) fn test_connection(&self, dial: health::Dial) {
        let tested = Box::new(dial.clone());
        let queue = self.queue.clone();
        let done = move |result| drop(queue.send(Message::Connected(tested, result)));

        let alerting = self.dispatcher.alerting();
        let server = &dial.server;
        let mut from_files = alerting
            .sinks
            .iter()
            .filter(|configured| !configured.is_restricted);
        let is_from_file = from_files.any(|configured| configured.sink.servers.contains(server));
        let is_configured = self.handle.settings().uplink.contains(&server.address);
        let is_proxy_trusted = server.proxy.as_ref().is_none_or(|proxy| proxy.is_trusted);

        let guard_unless = |is_trusted: bool| (!is_trusted).then(|| self.handle.sink_guard());
        let server_guard = guard_unless(is_from_file || is_configured);
        let proxy_guard = guard_unless(is_from_file || is_proxy_trusted);
        self.dispatcher
            .test_connection(dial, server_guard, proxy_guard, done);
    }

    pub(super) fn send_alert(&self, alert: Box<Alert>) {
        let id = alert.id;
        let queue = self.queue.clone();
        // A full queue blocks only the delivery's thread, never a check.
        let done = move |answer| drop(queue.send(Message::Alerted(id, answer)));
        self.dispatcher.send(alert, done);
    }
}
