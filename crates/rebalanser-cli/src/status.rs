//! Who has what, and who would get it.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rebalanser::protocol::{Name, View};
use rebalanser::{Group, Silence};
use serde::Serialize;

use crate::operate::explain;
use crate::{Failure, out};

#[derive(Debug, Serialize)]
struct Status {
    coordinator: Option<Name>,
    paused: bool,
    /// A group that is new on its registry takes nothing for a time to live.
    opening: bool,
    members: Vec<Member>,
    resources: Vec<Resource>,
}

#[derive(Debug, Serialize)]
struct Member {
    name: Name,
    /// What the group thinks of it.
    state: &'static str,
    /// How many resources it holds.
    holds: usize,
    share: u32,
    most: Option<u32>,
}

#[derive(Debug, Serialize)]
struct Resource {
    name: Name,
    weight: u32,
    /// Whose it is.
    member: Option<Name>,
    token: Option<u64>,
    /// How often in a row its command had ended by itself before it was started last.
    restarts: u32,
    /// Who gets it next, if that is somebody else.
    next: Option<Name>,
}

#[derive(Debug, Serialize)]
struct Move {
    resource: Name,
    from: Option<Name>,
    to: Option<Name>,
}

pub(crate) async fn status(group: &Group, json: bool) -> Result<ExitCode, Failure> {
    let silent = group.silent().await.map_err(explain)?;
    let status = Status::of(&group.view().await.map_err(explain)?, &silent);
    if json {
        out::json(&status);
        return Ok(ExitCode::SUCCESS);
    }
    let served = |r: &&Resource| r.member.as_ref().is_some_and(|m| !silent.contains_key(m));
    let served = status.resources.iter().filter(served).count();
    let paused = if status.paused { ", paused" } else { "" };
    out::say(format!(
        "{} members, {} resources, {served} of them served{paused}",
        status.members.len(),
        status.resources.len()
    ));
    for line in status.warnings(&silent) {
        out::say(out::plain(&line));
    }
    if !status.members.is_empty() {
        out::say("");
        let row = |m: &Member| {
            let most = m.most.map(|most| most.to_string()).unwrap_or_default();
            [
                m.name.to_string(),
                m.state.to_owned(),
                m.holds.to_string(),
                m.share.to_string(),
                most,
            ]
        };
        let rows: Vec<_> = status.members.iter().map(row).collect();
        out::table(["MEMBER", "STATE", "HOLDS", "SHARE", "MOST"], &rows);
    }
    if !status.resources.is_empty() {
        out::say("");
        let row = |r: &Resource| {
            let token = r.token.map(|token| token.to_string()).unwrap_or_default();
            [
                r.name.to_string(),
                or_nobody(&r.member),
                name(&r.next),
                r.weight.to_string(),
                token,
                r.started().map(ago).unwrap_or_default(),
                r.restarts.to_string(),
            ]
        };
        let rows: Vec<_> = status.resources.iter().map(row).collect();
        out::table(
            [
                "RESOURCE", "MEMBER", "NEXT", "WEIGHT", "TOKEN", "STARTED", "RESTARTS",
            ],
            &rows,
        );
    }
    Ok(ExitCode::SUCCESS)
}

pub(crate) async fn plan(group: &Group, json: bool) -> Result<ExitCode, Failure> {
    let view = group.view().await.map_err(explain)?;
    let next = view.next_plan();
    let now = Status::of(&view, &BTreeMap::new()).resources.into_iter();
    let moves: Vec<Move> = now
        .map(|resource| Move {
            to: next.get(&resource.name).cloned(),
            from: resource.member,
            resource: resource.name,
        })
        .filter(|step| step.from != step.to)
        .collect();
    if json {
        out::json(&moves);
    } else if moves.is_empty() {
        out::say("nothing would move");
    } else {
        let row = |m: &Move| [m.resource.to_string(), or_nobody(&m.from), or_nobody(&m.to)];
        let rows: Vec<_> = moves.iter().map(row).collect();
        out::table(["RESOURCE", "FROM", "TO"], &rows);
    }
    Ok(ExitCode::SUCCESS)
}

impl Status {
    fn of(view: &View, silent: &BTreeMap<Name, Silence>) -> Self {
        let lead = view
            .lead
            .as_ref()
            .and_then(|lead| view.name_of(lead.value.life));
        let mut holds: BTreeMap<Name, usize> = BTreeMap::new();
        let resource = |name: &Name| {
            let lock = view.locks.get(name).map(|lock| &lock.value);
            let holder = lock.and_then(|lock| lock.holder);
            let member = holder.and_then(|life| view.name_of(life)).cloned();
            if let Some(member) = &member {
                *holds.entry(member.clone()).or_default() += 1;
            }
            let next = view.targets.get(name).map(|target| target.value.to.clone());
            Resource {
                name: name.clone(),
                weight: view.resources.get(name).map_or(1, |seen| seen.value.weight),
                token: lock.filter(|_| member.is_some()).map(|lock| lock.token),
                restarts: lock.map_or(0, |lock| lock.restarts),
                next: next.filter(|next| Some(next) != member.as_ref()),
                member,
            }
        };
        let resources: Vec<Resource> = view.resources.keys().map(resource).collect();
        let members = view.cards.iter().map(|(name, card)| Member {
            name: name.clone(),
            state: match &card.value {
                card if card.life.is_none() => "away",
                _ if silent.contains_key(name) => "silent",
                card if card.leaving => "leaving",
                _ if view.drained.contains(name) => "drained",
                _ if lead == Some(name) => "coordinates",
                _ => "present",
            },
            holds: holds.get(name).copied().unwrap_or(0),
            share: card.value.share,
            most: card.value.most,
        });
        Self {
            coordinator: lead.cloned(),
            paused: view
                .charter
                .as_ref()
                .is_some_and(|charter| charter.value.paused),
            opening: view
                .charter
                .as_ref()
                .is_some_and(|charter| !charter.value.open),
            members: members.collect(),
            resources,
        }
    }
}

impl Status {
    /// What needs somebody's hand.
    fn warnings(&self, silent: &BTreeMap<Name, Silence>) -> Vec<String> {
        let mut lines = Vec::new();
        if self.opening {
            lines.push("the group is new on this registry; work begins one ttl after its first member joined".to_owned());
        }
        let takers = self
            .members
            .iter()
            .filter(|member| member.state != "drained");
        let room: Option<usize> = takers.map(|member| Some(member.most? as usize)).sum();
        if let Some(room) =
            room.filter(|room| *room < self.resources.len() && !self.members.is_empty())
        {
            lines.push(format!(
                "members that are not drained have room for {room} of {} resources; start more, or raise their --most",
                self.resources.len()
            ));
        }
        let waits = |name: &&Name| silent[*name] == Silence::Wait;
        for name in silent.keys().filter(waits) {
            lines.push(format!(
                "{name} is silent, and its resources wait for it; `rebalanser forget` gives them to others"
            ));
        }
        if !silent.is_empty() && silent.len() == self.members.len() {
            lines.push("no member gives a sign of life".to_owned());
        }
        let fails = |r: &&Resource| {
            let fresh = r.started().is_some_and(|started| started < RECENTLY);
            r.restarts >= OFTEN && fresh
        };
        for resource in self.resources.iter().filter(fails) {
            lines.push(format!(
                "the command of {} ends as soon as it is started, {} times in a row; see the log of {}",
                resource.name,
                resource.restarts,
                or_nobody(&resource.member)
            ));
        }
        lines
    }
}

/// A command that has ended so often in a row is no accident,
const OFTEN: u32 = 3;
/// unless it has run for so long since. Pauses between starts are shorter.
const RECENTLY: Duration = Duration::from_secs(30);

impl Resource {
    /// How long ago its command was started, as tokens are the starting member's clock in microseconds.
    fn started(&self) -> Option<Duration> {
        let at = UNIX_EPOCH + Duration::from_micros(self.token?);
        Some(SystemTime::now().duration_since(at).unwrap_or_default())
    }
}

/// In one unit, as people say it.
fn ago(span: Duration) -> String {
    let seconds = span.as_secs();
    match seconds {
        0..120 => format!("{seconds}s ago"),
        120..7_200 => format!("{}m ago", seconds / 60),
        7_200..172_800 => format!("{}h ago", seconds / 3_600),
        _ => format!("{}d ago", seconds / 86_400),
    }
}

fn name(name: &Option<Name>) -> String {
    name.as_deref().unwrap_or_default().to_owned()
}

fn or_nobody(name: &Option<Name>) -> String {
    name.as_deref().unwrap_or("-").to_owned()
}
