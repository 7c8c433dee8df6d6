//! Logs a member's events: when work starts and ends, with which token, and why it had to stop.
//!
//! `cargo xtask timeline` reads the `work_*` events.

use std::time::Duration;

use tokio::time::Instant;
use tracing::{info, warn};

use crate::protocol::{LogEvent, Member, SessionId};

/// The minimum interval between log messages about writes with unknown outcome.
const UNCONFIRMED_LOG_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(crate) struct WarningLimiter {
    unconfirmed_logged_at: Option<Instant>,
}

impl WarningLimiter {
    /// Logs the reason for an unknown outcome, such as a full etcd. The protocol ignores the
    /// reason.
    pub(crate) fn unknown(&mut self, core: &Member, why: &str) {
        if self
            .unconfirmed_logged_at
            .is_none_or(|at| at.elapsed() >= UNCONFIRMED_LOG_INTERVAL)
        {
            self.unconfirmed_logged_at = Some(Instant::now());
            warn!(event = "write_unconfirmed", member = %core.name(), "a write was not confirmed: {why}");
        }
    }
}

/// Logs an event of the protocol at the appropriate level.
pub(crate) fn log_event(core: &Member, log_event: &LogEvent) {
    let event = event_name(log_event);
    let member = core.name();
    let name_of = |session: &Option<SessionId>| match session
        .map(|session| (session, core.view().name_of(session)))
    {
        Some((_, Some(name))) => name.to_string(),
        Some((session, None)) => session.to_string(),
        None => "none".to_owned(),
    };

    match log_event {
        // The watch may deliver an acquisition before its response, which hides the previous owner.
        LogEvent::Took(name, token, from) if *from == Some(core.session()) => {
            info!(event, %member, resource = &**name, "acquired {name} with token {token}");
        }
        LogEvent::Took(name, token, from) => {
            let from = name_of(from);
            info!(event, %member, resource = &**name, "acquired {name} with token {token} (previous owner: {from})");
        }
        LogEvent::Evicted(name, session) if name.is_empty() => {
            info!(event, %member, "evicted session {session} because its heartbeats stopped");
        }
        LogEvent::Gave(name, to) => {
            info!(event, %member, resource = &**name, "released {name} (next owner: {})", name_of(to));
        }
        LogEvent::Overdue(name, _) | LogEvent::Ended(name, ..) => {
            warn!(event, %member, resource = &**name, "{log_event}");
        }
        LogEvent::NameTaken(..)
        | LogEvent::Lost { .. }
        | LogEvent::Silent(_)
        | LogEvent::Trouble(_) => {
            warn!(event, %member, "{log_event}");
        }
        LogEvent::Joined(_) if core.view().resources.is_empty() => {
            info!(event, %member, "{log_event}; the group has no resources, so nothing runs until some are added");
        }
        _ => info!(event, %member, "{log_event}"),
    }
}

const fn event_name(log_event: &LogEvent) -> &'static str {
    match log_event {
        LogEvent::Joined(_) => "member_joined",
        LogEvent::NameTaken(..) => "name_in_use",
        LogEvent::Lost { .. } => "session_lost",
        LogEvent::Closed(_) => "startup_delayed",
        LogEvent::Took(..) => "resource_acquired",
        LogEvent::Gave(..) => "resource_released",
        LogEvent::Evicted(..) => "member_evicted",
        LogEvent::Leads(_) => "became_coordinator",
        LogEvent::Planned { .. } => "plan_written",
        LogEvent::Silent(_) => "lease_expired",
        LogEvent::Heard => "lease_restored",
        LogEvent::Trouble(_) => "member_problem",
        LogEvent::Overdue(..) => "work_overdue",
        LogEvent::Ended(..) => "work_restarting",
    }
}

pub(crate) fn starts(core: &Member, resource: &str, token: u64) {
    info!(event = "work_started", member = %core.name(), resource, token, "work starts");
}

pub(crate) fn must_stop(core: &Member, resource: &str, token: u64) {
    info!(event = "work_stopping", member = %core.name(), resource, token, why = why(core, resource, token), "work must stop");
}

pub(crate) fn has_ended(core: &Member, resource: &str, token: u64) {
    info!(event = "work_ended", member = %core.name(), resource, token, "work has ended");
}

/// Derives the reason for a stop from the member's current state.
fn why(core: &Member, resource: &str, token: u64) -> String {
    let view = core.view();
    let name = core.name();
    if !core.may_work() {
        return "this member's lease has expired".to_owned();
    }
    if core.is_hanging(resource) {
        return "the work has missed its progress deadline or has given up".to_owned();
    }
    if !view.resources.contains_key(resource) {
        return "the resource was removed".to_owned();
    }
    if (view.locks.get(resource)).is_some_and(|lock| lock.value.token > token) {
        return "a restore has raised the resource's token".to_owned();
    }

    let cause = if core.is_leaving() {
        "this member is leaving"
    } else if view.drained.contains(name) {
        "this member is drained"
    } else {
        "the group is rebalancing"
    };
    match view.targets.get(resource).map(|seen| &seen.value.to) {
        Some(to) if to != name => format!("{cause}; the resource moves to {to}"),
        _ => cause.to_owned(),
    }
}
