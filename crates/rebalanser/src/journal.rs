//! A member's log: who worked on what since when, under which token, and why it had to stop.
//!
//! `cargo xtask timeline` goes by the messages and fields of the lines about work. Decides nothing.

use std::time::Duration;

use tokio::time::Instant;
use tracing::{info, warn};

use crate::protocol::{Life, Member, Said};

/// How often writes of unknown outcome are talked about.
const DOUBTS: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
pub(crate) struct Journal {
    doubted: Option<Instant>,
}

impl Journal {
    /// The core needs no reason for an unknown outcome, but people do: it may be a full etcd.
    pub(crate) fn unknown(&mut self, core: &Member, why: &str) {
        if self.doubted.is_none_or(|at| at.elapsed() >= DOUBTS) {
            self.doubted = Some(Instant::now());
            warn!(member = %core.name(), "a write was not confirmed: {why}");
        }
    }
}

/// Logs what the core says, as loud as it matters.
pub(crate) fn said(core: &Member, said: &Said) {
    let member = core.name();
    let who = |life: &Option<Life>| match life.map(|life| (life, core.view().name_of(life))) {
        Some((_, Some(name))) => name.to_string(),
        Some((life, None)) => life.to_string(),
        None => "nobody".to_owned(),
    };
    match said {
        // The watch may show a take before its answer comes; the last holder is then no longer known.
        Said::Took(name, token, from) if *from == Some(core.life()) => {
            info!(%member, resource = &**name, "took {name}, token {token}");
        }
        Said::Took(name, token, from) => {
            info!(%member, resource = &**name, "took {name} from {}, token {token}", who(from));
        }
        Said::Evicted(name, life) if name.is_empty() => {
            info!(%member, "{life} is silent and was evicted");
        }
        Said::Gave(name, to) => info!(%member, resource = &**name, "gave {name} to {}", who(to)),
        Said::Overdue(name, _) | Said::Ended(name, ..) => {
            warn!(%member, resource = &**name, "{said}");
        }
        Said::NameTaken(..) | Said::Lost { .. } | Said::Silent(_) | Said::Trouble(_) => {
            warn!(%member, "{said}");
        }
        Said::Joined(_) if core.view().resources.is_empty() => {
            info!(%member, "{said}; the group has no resources, so nothing runs until some are added");
        }
        _ => info!(%member, "{said}"),
    }
}

pub(crate) fn starts(core: &Member, resource: &str, token: u64) {
    info!(member = %core.name(), resource, token, "work starts");
}

pub(crate) fn must_stop(core: &Member, resource: &str, token: u64) {
    info!(member = %core.name(), resource, token, why = why(core, resource), "work must stop");
}

pub(crate) fn has_ended(core: &Member, resource: &str, token: u64) {
    info!(member = %core.name(), resource, token, "work has ended");
}

/// Why work stops, from what the member knows at that moment.
fn why(core: &Member, resource: &str) -> String {
    let (view, name) = (core.view(), core.name());
    if !core.may_work() {
        return "this member's lease is over".to_owned();
    }
    if !view.resources.contains_key(resource) {
        return "it was removed".to_owned();
    }
    let cause = if core.is_leaving() {
        "this member leaves"
    } else if view.drained.contains(name) {
        "this member is drained"
    } else {
        "the group is balanced anew"
    };
    match view.targets.get(resource).map(|seen| &seen.value.to) {
        Some(to) if to != name => format!("{cause}; it goes to {to}"),
        _ => cause.to_owned(),
    }
}
