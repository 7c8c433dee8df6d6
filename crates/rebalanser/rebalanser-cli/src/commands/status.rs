//! `rebalanser status` and `rebalanser plan`.

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rebalanser::protocol::{Name, View};
use rebalanser::{Group, Silence};
use serde::Serialize;

use super::drain::{Progress, Silent};
use super::operate::explain;
use crate::{Failure, out};

/// This many exits in a row are reported, unless the command has run for [`RECENTLY`] since.
const OFTEN: u32 = 3;
/// Longer than any delay between restarts.
const RECENTLY: Duration = Duration::from_secs(30);

#[derive(Debug, Serialize)]
struct Status {
    coordinator: Option<Name>,
    paused: bool,
    /// A group that is new on its registry starts no work for one TTL.
    opening: bool,
    /// Everything that needs an operator's attention.
    warnings: Vec<String>,
    members: Vec<Member>,
    /// The members that run, but have not joined.
    joining: Vec<Name>,
    resources: Vec<Resource>,
    /// Whether members declare the list of resources.
    declared: bool,
    /// The resources that vanished in a wipe or restore of the registry.
    lost: Vec<Lost>,
}

#[derive(Debug, Serialize)]
struct Lost {
    name: Name,
    weight: u32,
}

#[derive(Debug, Serialize)]
struct Member {
    name: Name,
    state: &'static str,
    /// How many resources it holds.
    holds: usize,
    share: u32,
    most: Option<u32>,
    /// Present while the member is marked as drained.
    drain: Option<Progress>,
}

#[derive(Debug, Serialize)]
struct Resource {
    name: Name,
    weight: u32,
    member: Option<Name>,
    token: Option<u64>,
    /// How many times in a row its command had exited by itself before the last start.
    restarts: u32,
    /// The next owner, while it is moving.
    next: Option<Name>,
    /// A live member has started its command, which neither hangs nor keeps failing there.
    served: bool,
    /// The members on which its command keeps failing, or did until it was moved.
    failing_on: Vec<Name>,
}

#[derive(Debug, Serialize)]
struct Move {
    resource: Name,
    from: Option<Name>,
    to: Option<Name>,
}

pub(crate) async fn status(group: &Group, json: bool) -> Result<ExitCode, Failure> {
    let (silent, joining) = tokio::try_join!(group.silent(), group.joining()).map_err(explain)?;
    let status = Status::of(&group.view().await.map_err(explain)?, &silent, joining);
    if json {
        out::json(&status);
        return Ok(ExitCode::SUCCESS);
    }

    let served = status.resources.iter().filter(|r| r.served).count();
    let paused = if status.paused { ", paused" } else { "" };
    out::print(format!(
        "{} members, {} resources, {served} of them served{paused}",
        status.members.len(),
        status.resources.len()
    ));
    if status.declared {
        out::print("the members declare the list of resources");
    }
    if !status.joining.is_empty() {
        out::print(out::plain(&format!(
            "not joined yet: {}",
            out::list(&status.joining)
        )));
    }
    for line in &status.warnings {
        out::print(out::plain(line));
    }

    if !status.members.is_empty() {
        out::print("");
        let rows: Vec<_> = status.members.iter().map(Member::row).collect();
        out::table(["MEMBER", "STATE", "HOLDS", "SHARE", "MOST"], &rows);
    }

    if !status.resources.is_empty() {
        out::print("");
        let rows: Vec<_> = status.resources.iter().map(Resource::row).collect();
        let headings = [
            "RESOURCE", "MEMBER", "NEXT", "WEIGHT", "TOKEN", "STARTED", "RESTARTS", "STATE",
        ];
        out::table(headings, &rows);
    }

    if !status.lost.is_empty() {
        out::print("");
        let row = |lost: &Lost| [lost.name.to_string(), lost.weight.to_string()];
        let rows: Vec<_> = status.lost.iter().map(row).collect();
        out::table(["LOST", "WEIGHT"], &rows);
    }

    Ok(ExitCode::SUCCESS)
}

pub(crate) async fn plan(group: &Group, json: bool) -> Result<ExitCode, Failure> {
    let view = group.view().await.map_err(explain)?;
    let next = view.next_plan();
    let now = Status::of(&view, &BTreeMap::new(), BTreeSet::new())
        .resources
        .into_iter();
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
        out::print("nothing would move");
    } else {
        let row = |m: &Move| [m.resource.to_string(), or_dash(&m.from), or_dash(&m.to)];
        let rows: Vec<_> = moves.iter().map(row).collect();
        out::table(["RESOURCE", "FROM", "TO"], &rows);
    }
    Ok(ExitCode::SUCCESS)
}

impl Status {
    fn of(view: &View, silent: &Silent, joining: BTreeSet<Name>) -> Self {
        let lead = view.lead.as_ref();
        let lead = lead.and_then(|lead| view.name_of(lead.value.life));
        let resource = |name| Resource::of(view, silent, name);
        let resources: Vec<Resource> = view.resources.keys().map(resource).collect();

        let mut holds: BTreeMap<&Name, usize> = BTreeMap::new();
        for member in resources.iter().filter_map(|r| r.member.as_ref()) {
            *holds.entry(member).or_default() += 1;
        }
        let members = view.cards.iter().map(|(name, record)| Member {
            name: name.clone(),
            state: match &record.value {
                record if record.life.is_none() => "away",
                _ if silent.contains_key(name) => "silent",
                record if record.leaving => "leaving",
                _ if view.drained.contains(name) => "drained",
                _ if lead == Some(name) => "coordinates",
                _ => "present",
            },
            holds: holds.get(name).copied().unwrap_or(0),
            share: record.value.share,
            most: record.value.most,
            drain: view
                .drained
                .contains(name)
                .then(|| Progress::of(view, silent, name)),
        });

        let settings = view.charter.as_ref().map(|settings| &settings.value);
        let lost = view.lost().map(|(name, weight)| Lost {
            name: name.clone(),
            weight,
        });
        let mut status = Self {
            coordinator: lead.cloned(),
            paused: settings.is_some_and(|settings| settings.paused),
            opening: settings.is_some_and(|settings| !settings.open),
            warnings: Vec::new(),
            members: members.collect(),
            joining: Vec::from_iter(joining),
            resources,
            declared: view.is_declared(),
            lost: lost.collect(),
        };

        status.warnings = status.group_warnings(silent);
        status.warnings.extend(view.warnings());
        status
            .warnings
            .extend(status.members.iter().filter_map(Member::warning));
        let failing = status.resources.iter().filter_map(Resource::warning);
        status.warnings.extend(failing);
        status
    }

    fn group_warnings(&self, silent: &Silent) -> Vec<String> {
        let mut lines = Vec::new();
        if self.opening {
            lines.push("the group is new on this registry; work begins one TTL after its first member joined".to_owned());
        }

        let takers = self.members.iter().filter(|member| member.drain.is_none());
        let capacity: Option<usize> = takers.map(|member| Some(member.most? as usize)).sum();
        let needed = self.resources.len();
        if let Some(capacity) =
            capacity.filter(|capacity| *capacity < needed && !self.members.is_empty())
        {
            lines.push(format!(
                "members that are not drained have capacity for {capacity} of {needed} \
                     resources; start more members, or raise --max-resources"
            ));
        }

        for (name, _) in silent
            .iter()
            .filter(|(_, silence)| **silence == Silence::Wait)
        {
            lines.push(format!(
                "{name} is unresponsive, and its resources stay reserved for it; run \
                     `rebalanser forget` to reassign them"
            ));
        }

        let is_working = |member: &Member| !matches!(member.state, "away" | "silent");
        if !self.joining.is_empty() && !self.members.iter().any(is_working) {
            lines.push(format!(
                "no member is ready; see the log of {}, because with --multiplex, a member joins only once its \
                 command reads its standard input",
                out::list(&self.joining)
            ));
        } else if !silent.is_empty() && silent.len() == self.members.len() {
            lines.push("no member is sending heartbeats".to_owned());
        }
        lines
    }
}

impl Member {
    fn row(&self) -> [String; 5] {
        [
            self.name.to_string(),
            self.state.to_owned(),
            self.holds.to_string(),
            self.share.to_string(),
            self.most.map(|most| most.to_string()).unwrap_or_default(),
        ]
    }

    fn warning(&self) -> Option<String> {
        match self.drain.as_ref()? {
            Progress::Done => None,
            Progress::Waiting(why) => {
                Some(format!("the drain of {} is not finished: {why}", self.name))
            }
            Progress::Blocked(why) => Some(format!("the drain of {} is stuck: {why}", self.name)),
        }
    }
}

impl Resource {
    fn of(view: &View, silent: &Silent, name: &Name) -> Self {
        let lock = view.locks.get(name).map(|lock| &lock.value);
        let member = lock.and_then(|lock| view.name_of(lock.holder?)).cloned();
        let next = view.targets.get(name).map(|target| target.value.to.clone());
        let is_live = member
            .as_ref()
            .is_some_and(|name| !silent.contains_key(name));
        Self {
            name: name.clone(),
            weight: view.resources.get(name).map_or(1, |seen| seen.value.weight),
            token: lock.filter(|_| member.is_some()).map(|lock| lock.token),
            restarts: lock.map_or(0, |lock| lock.restarts),
            next: next.filter(|next| Some(next) != member.as_ref()),
            served: is_live && view.is_served(name),
            failing_on: view.failing_on(name).cloned().collect(),
            member,
        }
    }

    fn row(&self) -> [String; 8] {
        let state = match (self.served, self.failing_on.is_empty()) {
            (true, _) => "served",
            (false, true) => "unserved",
            (false, false) => "failing",
        };
        [
            self.name.to_string(),
            or_dash(&self.member),
            self.next.as_deref().unwrap_or_default().to_owned(),
            self.weight.to_string(),
            self.token
                .map(|token| token.to_string())
                .unwrap_or_default(),
            self.started().map(ago).unwrap_or_default(),
            self.restarts.to_string(),
            state.to_owned(),
        ]
    }

    fn warning(&self) -> Option<String> {
        let name = &self.name;
        let restarts = self.restarts;
        if !self.failing_on.is_empty() {
            let members = out::list(&self.failing_on);
            return Some(format!(
                "the command of {name} keeps failing on {members}; see the logs there"
            ));
        }
        // Short jobs end up here.
        let is_recent = self.started().is_some_and(|ago| ago < RECENTLY);
        (restarts >= OFTEN && is_recent).then(|| {
            let member = or_dash(&self.member);
            format!("the command of {name} has exited {restarts} times in a row; see the log of {member}")
        })
    }

    /// How long ago its command was started. A token is the starting member's clock in microseconds.
    fn started(&self) -> Option<Duration> {
        let at = UNIX_EPOCH + Duration::from_micros(self.token?);
        Some(SystemTime::now().duration_since(at).unwrap_or_default())
    }
}

fn ago(span: Duration) -> String {
    let seconds = span.as_secs();
    match seconds {
        0..120 => format!("{seconds}s ago"),
        120..7_200 => format!("{}m ago", seconds / 60),
        7_200..172_800 => format!("{}h ago", seconds / 3_600),
        _ => format!("{}d ago", seconds / 86_400),
    }
}

fn or_dash(name: &Option<Name>) -> String {
    name.as_deref().unwrap_or("-").to_owned()
}
