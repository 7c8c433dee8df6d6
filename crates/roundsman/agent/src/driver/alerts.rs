//! Passes the node's notifications to the dispatcher, and the alerting config to both.

use std::sync::Arc;

use base::Duration;
use config::replicated::ALERTS;
use health::Input;
use health::alerting::{Answer, Message as Alert, Plan};
use notify::Alerting;
use tokio::sync::oneshot;

use super::dispatcher::{DialGuards, find_sink};
use super::{Driver, Message};
use crate::handle::applied::Availability;

/// How often upcoming maintenance windows are computed. Each plan reaches much further ahead.
const PLAN_REFRESH_INTERVAL: Duration = Duration::from_mins(10);

#[derive(Clone, Copy, PartialEq, Eq)]
enum PlanCause {
    /// The config has changed. That may have repaired a failing sink, so the node retries at once.
    NewConfig,
    /// Only time has passed, so failing sinks keep their backoff.
    Refresh,
}

impl Driver {
    /// Puts sinks and maintenance windows into effect, unless they are unchanged. `sinks_elsewhere`
    /// names the sinks that this node cannot use, and leaves to other nodes.
    pub(super) fn apply_alerting(&mut self, alerting: Alerting, sinks_elsewhere: Vec<Arc<str>>) {
        let is_unchanged = *self.dispatcher.alerting() == alerting
            && self.sections.sinks_elsewhere == sinks_elsewhere;
        self.sections.sinks_elsewhere = sinks_elsewhere;

        // The node needs a first plan (its list of sinks and windows), even if the plan is empty.
        let has_sent_plan = self.next_plan_at.is_some();
        if is_unchanged && has_sent_plan {
            return;
        }

        // Tell the meters which sinks exist, so that their counters are exported from now on.
        let sink_names = alerting
            .sinks
            .iter()
            .map(|configured| &*configured.sink.name);
        self.handle.meters().has_sinks(sink_names);

        self.forget_deliveries_of_replaced_sinks(&alerting);

        let applied = self.handle.applied();
        applied.publish_windows(alerting.windows.clone().into());
        applied.publish_sinks(alerting.sinks.clone().into());
        self.dispatcher.configure(alerting);
        self.update_alerting_plan(PlanCause::NewConfig);
    }

    /// Forgets the recorded deliveries of each sink that `new_config` removes or gives a new
    /// destination.
    fn forget_deliveries_of_replaced_sinks(&self, new_config: &Alerting) {
        let old_config = self.dispatcher.alerting();
        let applied = self.handle.applied();
        applied.deliveries().retain(|name| {
            match (find_sink(&old_config, name), find_sink(new_config, name)) {
                (Some(old), Some(new)) => old.channel == new.channel,
                _ => false,
            }
        });
    }

    /// Gives the node a new alerting plan, which lists the sinks and the current and upcoming
    /// maintenance windows.
    fn update_alerting_plan(&mut self, cause: PlanCause) {
        self.next_plan_at = Some(self.handle.clock().now() + PLAN_REFRESH_INTERVAL);

        // A new config may have repaired a failing sink, so its plan makes the node retry at once.
        let resets_backoffs = cause == PlanCause::NewConfig;
        let mut plan = self
            .dispatcher
            .alerting()
            .plan(self.handle.clock().wall(), resets_backoffs);
        plan.elsewhere.clone_from(&self.sections.sinks_elsewhere);

        // Publish the windows at once, so that they already apply to the next checks.
        // The node publishes the windows too, but only when it next evaluates its alerts.
        self.publish_windows_of(&plan);

        self.feed(Input::Alerting(plan.into()));
    }

    /// Replaces the maintenance windows in the published alert status, keeps the rest of it, and
    /// informs the history.
    fn publish_windows_of(&mut self, plan: &Plan) {
        let mut alert_status = Arc::unwrap_or_clone(self.handle.alert_status_owned());
        let silences_and_windows = Arc::make_mut(&mut alert_status.quiet);
        silences_and_windows.windows = plan.windows.iter().cloned().map(Arc::new).collect();
        self.handle.publish_alert_status(Arc::new(alert_status));

        // The history marks the checks that run during maintenance. This call reads the windows
        // that were just published, so it must come last.
        self.cache_next_window_start();
    }

    /// Refreshes the plan, because recurring windows change while the config does not.
    pub(super) fn refresh_windows_if_due(&mut self) {
        let has_windows = !self.dispatcher.alerting().windows.is_empty();
        let now = self.handle.clock().now();
        let is_due = self.next_plan_at.is_none_or(|due_at| now >= due_at);
        if has_windows && is_due {
            self.update_alerting_plan(PlanCause::Refresh);
        }
    }

    /// Sends a test notification, and replies with its result or with the reason why this node
    /// cannot use the sink. Replies `None` if the sink does not exist.
    pub(super) fn test_sink(&mut self, sink: &str, reply: oneshot::Sender<Option<Answer>>) {
        // Apply pending changes first, because the sink may have been stored in this turn.
        self.apply_sections();

        let is_left_to_others = self
            .sections
            .sinks_elsewhere
            .iter()
            .any(|name| **name == *sink);
        match self.handle.applied().get(ALERTS, sink) {
            Some(availability) if is_left_to_others => {
                let _ = reply.send(Some(refusal_of_unusable_sink(availability)));
            }
            _ => self
                .dispatcher
                .test(sink, self.handle.clock().wall(), reply),
        }
    }

    /// Tests whether a server responds, which tells the node whether its network works. The result
    /// arrives as [`Message::Connected`].
    pub(super) fn test_connection(&self, dial: health::Dial) {
        let tested = Box::new(dial.clone());
        let queue = self.queue.clone();
        let on_result = move |result| {
            let _ = queue.send(Message::Connected(tested, result));
        };

        let guards = self.guards_for(&dial);
        self.dispatcher.test_connection(dial, guards, on_result);
    }

    /// Chooses which addresses a connection test may reach. A server or proxy that the operator has
    /// configured needs no guard. Any other may come from an API client, and gets the same guard as
    /// a sink from the API.
    fn guards_for(&self, dial: &health::Dial) -> DialGuards {
        let server = &dial.server;
        let alerting = self.dispatcher.alerting();
        let mut file_sinks = alerting
            .sinks
            .iter()
            .filter(|configured| !configured.is_restricted);
        if file_sinks.any(|configured| configured.sink.servers.contains(server)) {
            return DialGuards::default();
        }

        let mut guards = DialGuards::default();
        let is_configured_uplink = self.handle.settings().uplink.contains(&server.address);
        if !is_configured_uplink {
            guards.server = Some(self.handle.sink_guard());
        }
        if let Some(proxy) = &server.proxy
            && !proxy.is_trusted
        {
            guards.proxy = Some(self.handle.sink_guard());
        }
        guards
    }

    /// Starts to deliver a notification. The result arrives as [`Message::Alerted`].
    pub(super) fn send_alert(&self, alert: Box<Alert>) {
        let id = alert.id;
        let queue = self.queue.clone();
        // A full queue blocks only the delivery's thread, never a check.
        let done = move |answer| drop(queue.send(Message::Alerted(id, answer)));
        self.dispatcher.send(alert, done);
    }
}

/// Explains why this node cannot use a sink, and which nodes can.
fn refusal_of_unusable_sink(availability: Availability) -> Answer {
    let nodes = availability.nodes.join(", ");
    let error = availability.error.unwrap_or_default();
    // Only a caller with a token can test a sink.
    let error = error.show_error(health::Audience::Authenticated);
    let text = format!("this node cannot use the sink: {error} (nodes that can use it: [{nodes}])");
    Answer::Refused(text.into())
}
