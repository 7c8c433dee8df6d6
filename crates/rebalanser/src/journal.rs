//! Logs a member's events: when work starts and ends, with which token, and why it had to stop.
//!
//! `cargo xtask timeline` reads the `work_*` events.

use std::time::Duration;

use tokio::time::Instant;
use tracing::{info, warn};

use crate::protocol::{Life, Member, Said};

/// The minimum interval between log messages about writes with unknown outcome.
const DOUBTS: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(crate) struct Journal {
    doubted: Option<Instant>,
}

impl Journal {
    /// Logs the reason for an unknown outcome, such as a full etcd. The protocol ignores the
    /// reason.
    pub(crate) fn unknown(&mut self, core: &Member, why: &str) {
        if self.doubted.is_none_or(|at| at.elapsed() >= DOUBTS) {
            self.doubted = Some(Instant::now());
            warn!(event = "write_unconfirmed", member = %core.name(), "a write was not confirmed: {why}");
        }
    }
}

/// Logs an event of the protocol at the appropriate level.
pub(crate) fn said(core: &Member, said: &Said) {
    let (event, member) = (event_name(said), core.name());
    let who = |life: &Option<Life>| match life.map(|life| (life, core.view().name_of(life))) {
        Some((_, Some(name))) => name.to_string(),
        Some((life, None)) => life.to_string(),
        None => "none".to_owned(),
    };
    match said {
        // The watch may deliver an acquisition before its response, which hides the previous owner.
        Said::Took(name, token, from) if *from == Some(core.life()) => {
            info!(event, %member, resource = &**name, "acquired {name} with token {token}");
        }
        Said::Took(name, token, from) => {
            let from = who(from);
            info!(event, %member, resource = &**name, "acquired {name} with token {token} (previous owner: {from})");
        }
        Said::Evicted(name, life) if name.is_empty() => {
            info!(event, %member, "evicted session {life} because its heartbeats stopped");
        }
        Said::Gave(name, to) => {
            info!(event, %member, resource = &**name, "released {name} (next owner: {})", who(to));
        }
        Said::Overdue(name, _) | Said::Ended(name, ..) => {
            warn!(event, %member, resource = &**name, "{said}");
        }
        Said::NameTaken(..) | Said::Lost { .. } | Said::Silent(_) | Said::Trouble(_) => {
            warn!(event, %member, "{said}");
        }
        Said::Joined(_) if core.view().resources.is_empty() => {
            info!(event, %member, "{said}; the group has no resources, so nothing runs until some are added");
        }
        _ => info!(event, %member, "{said}"),
    }
}

const fn event_name(said: &Said) -> &'static str {
    match said {
        Said::Joined(_) => "member_joined",
        Said::NameTaken(..) => "name_in_use",
        Said::Lost { .. } => "session_lost",
        Said::Closed(_) => "startup_delayed",
        Said::Took(..) => "resource_acquired",
        Said::Gave(..) => "resource_released",
        Said::Evicted(..) => "member_evicted",
        Said::Leads(_) => "became_coordinator",
        Said::Planned { .. } => "plan_written",
        Said::Silent(_) => "lease_expired",
        Said::Heard => "lease_restored",
        Said::Trouble(_) => "member_problem",
        Said::Overdue(..) => "work_overdue",
        Said::Ended(..) => "work_restarting",
    }
}

pub(crate) fn starts(core: &Member, resource: &str, token: u64) {
    info!(event = "work_started", member = %core.name(), resource, token, "work starts");
}

pub(crate) fn must_stop(core: &Member, resource: &str, token: u64) {
    info!(event = "work_stopping", member = %core.name(), resource, token, why = why(core, resource), "work must stop");
}

pub(crate) fn has_ended(core: &Member, resource: &str, token: u64) {
    info!(event = "work_ended", member = %core.name(), resource, token, "work has ended");
}

/// Derives the reason for a stop from the member's current state.
fn why(core: &Member, resource: &str) -> String {
    let (view, name) = (core.view(), core.name());
    if !core.may_work() {
        return "this member's lease has expired".to_owned();
    }
    if !view.resources.contains_key(resource) {
        return "the resource was removed".to_owned();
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
