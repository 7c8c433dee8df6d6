//! `rebalanser drain`, and the reasons why a drain does not finish, which `status` also shows.

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;
use std::time::Duration;

use rebalanser::protocol::{Name, View};
use rebalanser::{Group, Silence};
use serde::Serialize;
use serde_json::json;
use tokio::time::{sleep, timeout};

use super::operate::{explain, no_member};
use crate::arguments::Drain;
use crate::{Failure, group, out};

/// How often `--wait` reads the group.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The members that send no heartbeats.
pub(crate) type Silent = BTreeMap<Name, Silence>;

/// Why resources remain on a drained member.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Obstacle {
    /// A stable code for programs.
    reason: &'static str,
    message: String,
    resources: BTreeSet<Name>,
}

/// The state of a drain.
#[derive(Debug, Serialize)]
#[serde(tag = "state", content = "remaining", rename_all = "snake_case")]
pub(crate) enum Progress {
    /// The member holds nothing and is about to get nothing.
    Done,
    /// It can still finish by itself.
    Waiting(Obstacle),
    /// It needs an operator or another member.
    Blocked(Obstacle),
}

pub(crate) async fn drain(drain: &Drain, json: bool) -> Result<ExitCode, Failure> {
    let group = group(&drain.location)?;
    let member = drain.member.as_str();
    let view = group.view().await.map_err(explain)?;
    // A name stays drained while its member is down for maintenance.
    if !view.cards.contains_key(member) && !view.drained.contains(member) {
        return Err(no_member(&drain.location, member));
    }

    if drain.undo {
        group.undrain(member).await.map_err(explain)?;
        let document = json!({ "member": member, "drained": false });
        out::result(
            json,
            &format!("{member} can be assigned resources again"),
            &document,
        );
        return Ok(ExitCode::SUCCESS);
    }

    group.drain(member).await.map_err(explain)?;
    let result = match drain.wait {
        Some(limit) => wait(&group, member, limit).await,
        None => check(&group, member).await,
    };

    match result {
        Ok(Some(progress)) => report(drain, &progress, json),
        Ok(None) => Err(Failure::other(format!(
            "the drain of {member} was cancelled while this command was waiting"
        ))),
        Err(error) => Err(Failure::other(format!(
            "{member} is marked as drained, but its state is unknown: {}",
            explain(error).text
        ))),
    }
}

/// Like [`check`], but repeats it until the drain is done or blocked, or until `limit` has passed.
async fn wait(
    group: &Group,
    member: &str,
    limit: Duration,
) -> Result<Option<Progress>, registry::Error> {
    let deadline = sleep(limit);
    // This is the result if the time is too short to find the silent members.
    let mut result = group.view().await.map(|view| {
        let is_drained = view.drained.contains(member);
        is_drained.then(|| Progress::of(&view, &Silent::new(), member))
    });

    // Registry errors, as during a leader change, are retried until the timeout.
    let poll = async {
        result = check(group, member).await;
        while matches!(result, Ok(Some(Progress::Waiting(_))) | Err(_)) {
            sleep(POLL_INTERVAL).await;
            result = check(group, member).await;
        }
    };

    tokio::select! {
        () = poll => {}
        () = deadline => {}
    }
    result
}

/// The state of the drain, or `None` if it was undone.
async fn check(group: &Group, member: &str) -> Result<Option<Progress>, registry::Error> {
    // Finding the silent members takes until the next heartbeat, and a drain that finishes earlier does not need them.
    let mut detection = std::pin::pin!(group.silent());
    loop {
        let silent = timeout(POLL_INTERVAL, &mut detection)
            .await
            .ok()
            .transpose()?;
        let view = group.view().await?;
        if !view.drained.contains(member) {
            return Ok(None);
        }
        if let Some(silent) = silent {
            return Ok(Some(Progress::of(&view, &silent, member)));
        }
        if remaining(&view, member).is_empty() {
            return Ok(Some(Progress::Done));
        }
    }
}

fn report(drain: &Drain, progress: &Progress, json: bool) -> Result<ExitCode, Failure> {
    let member = &drain.member;
    let text = match (progress, drain.wait) {
        (Progress::Done, _) => Ok(format!("{member} is drained and holds no resources")),
        (Progress::Waiting(obstacle), None) => Ok(format!(
            "{member} is draining and still holds {}; use `drain --wait` before shutting it down",
            out::list(&obstacle.resources)
        )),
        (Progress::Waiting(obstacle), Some(limit)) => Err(format!(
            "the drain of {member} did not finish within {}: {obstacle}",
            crate::duration::format(limit)
        )),
        (Progress::Blocked(obstacle), _) => {
            Err(format!("the drain of {member} cannot finish: {obstacle}"))
        }
    };

    if json {
        let mut document = json!(progress);
        document["member"] = json!(member);
        document["drained"] = json!(true);
        out::json(&document);
    }

    match text {
        Ok(_) if json => {}
        Ok(text) => out::print(out::plain(&text)),
        Err(text) => {
            let text = format!("{text}. {member} stays marked as drained until `drain --undo`");
            return Err(Failure::other(out::plain(&text)));
        }
    }
    Ok(ExitCode::SUCCESS)
}

impl Progress {
    /// The state of the drain of `member`, which is marked as drained in `view`.
    pub(crate) fn of(view: &View, silent: &Silent, member: &str) -> Self {
        let remaining = remaining(view, member);
        if remaining.is_empty() {
            return Self::Done;
        }
        if let Some(obstacle) = blocker(view, silent, member, &remaining) {
            return Self::Blocked(obstacle);
        }

        let lead = view.lead.as_ref();
        let coordinator = lead.and_then(|lead| view.name_of(lead.value.life));
        let (reason, message) = match coordinator.filter(|name| !silent.contains_key(*name)) {
            _ if view.share_of(member).next().is_none() => (
                "stopping",
                format!("{member} has not yet stopped and released them"),
            ),
            Some(name) => (
                "planning",
                format!("the coordinator {name} has not yet reassigned them"),
            ),
            None => (
                "no_coordinator",
                "the group has no live coordinator to reassign them".to_owned(),
            ),
        };
        Self::Waiting(Obstacle {
            reason,
            message,
            resources: remaining,
        })
    }
}

/// The resources that the member holds or is assigned.
fn remaining(view: &View, member: &str) -> BTreeSet<Name> {
    let Some(session) = view.cards.get(member).and_then(|record| record.value.life) else {
        return BTreeSet::new();
    };
    let assigned = view
        .share_of(member)
        .filter(|name| view.resources.contains_key(*name));
    view.held_by(session).chain(assigned).cloned().collect()
}

/// `None` if it concerns no resource.
fn obstacle(reason: &'static str, message: &str, resources: &BTreeSet<Name>) -> Option<Obstacle> {
    (!resources.is_empty()).then(|| Obstacle {
        reason,
        message: message.to_owned(),
        resources: resources.clone(),
    })
}

fn blocker(
    view: &View,
    silent: &Silent,
    member: &str,
    remaining: &BTreeSet<Name>,
) -> Option<Obstacle> {
    let present = view
        .cards
        .iter()
        .filter(|(_, record)| record.value.life.is_some());
    if present.clone().all(|(name, _)| silent.contains_key(name)) {
        let message =
            "no member is sending heartbeats, so the group has no coordinator; start a member";
        return obstacle("no_coordinator", message, remaining);
    }

    if silent.get(member) == Some(&Silence::Wait) {
        let message = format!(
            "{member} is unresponsive and runs with --silence wait; if it is down, run `rebalanser forget`"
        );
        return obstacle("member_silent", &message, remaining);
    }

    let unmovable: BTreeSet<Name> = view.cannot_move(member).into_iter().collect();
    let available: Vec<&Name> = present
        .filter(|(name, record)| {
            !record.value.leaving && !view.drained.contains(*name) && !silent.contains_key(*name)
        })
        .map(|(name, _)| name)
        .collect();
    if available.is_empty() {
        let message = "there is no other member available (all are drained, leaving or unresponsive); start one";
        // The plan may still count on a silent member.
        let mut stuck = unmovable;
        if silent.keys().any(|name| **name != *member) {
            let exists = |name: &&Name| view.resources.contains_key(*name);
            stuck.extend(remaining.iter().filter(exists).cloned());
        }
        return obstacle("no_other_member", message, &stuck);
    }

    let fails_elsewhere = |name: &&Name| {
        let fails_on = |other: &&Name| view.failing_on(name).any(|on| on == *other);
        available.iter().all(fails_on)
    };
    let failing = unmovable.iter().filter(fails_elsewhere).cloned().collect();
    let message =
        "their command keeps failing on every other member; see the logs there, or start a member";
    if let Some(obstacle) = obstacle("fails_elsewhere", message, &failing) {
        return Some(obstacle);
    }

    let message = "no other member has capacity for them; start a member, or raise --max-resources";
    obstacle("no_capacity", message, &unmovable)
}

impl std::fmt::Display for Obstacle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "the member still has {}, because {}",
            out::list(&self.resources),
            self.message
        )
    }
}
