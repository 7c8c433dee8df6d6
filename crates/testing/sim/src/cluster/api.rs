//! Reads what a node's API, event stream and log would return, and writes it to the record.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use base::{Duration, Slot, Time, Wall};
use health::LastRun;
use health::MemberState;
use health::alerting::AlertStatus;
use health::{LogEvent, Observer, Reach, Reason, Recency, Row, split_zone};

use super::Cluster;
use super::process::Process;
use crate::record::{Age, Event, State, Status};
use crate::scenario::Detail;

/// The minimum time between two samples of the check times that the API reports ([`Age`]).
const AGES_EVERY: Duration = Duration::from_millis(200);
/// The number of targets in one sample of check times. The nodes divide this number among themselves.
const AGES: usize = 320;

/// The state of the periodic reads of one process's API.
#[derive(Debug, Default)]
pub(super) struct Polls {
    statuses_at: Time,
    /// The node's member list at the last read, which is kept to detect changes.
    members: Arc<[health::MemberView]>,
    ages_at: Time,
    /// The last target in the previous sample of check times. The next sample continues after it.
    ages_after: Option<Arc<str>>,
    /// The check time and status that were last recorded for each target.
    ages: BTreeMap<usize, (Time, Status)>,
}

pub(super) fn state(state: health::State, reason: Reason) -> State {
    match (state, reason) {
        (health::State::Up, _) => State::Up,
        (health::State::Down, _) => State::Down,
        (health::State::Paused, _) => State::Paused,
        (health::State::Unknown, Reason::Unconfirmed) => State::Unconfirmed,
        (health::State::Unknown, Reason::None) => State::New,
        (health::State::Unknown, _) => State::Unchecked,
    }
}

pub(super) fn edition(row: &Row) -> u32 {
    let label = row.labels().find(|(key, _)| *key == "edition");
    label.and_then(|(_, value)| value.parse().ok()).unwrap_or(0)
}

struct Api<'a> {
    process: &'a Process,
    zone: &'a str,
    local: Time,
    wall: Wall,
}

impl Api<'_> {
    fn status(&self, row: &Row) -> Status {
        let is_unknown = row.state() == health::State::Unknown;
        let reason = if is_unknown {
            row.status().reason
        } else {
            Reason::None
        };
        Status {
            state: if row.awaits_first_heartbeat() {
                State::New
            } else {
                state(row.state(), reason)
            },
            is_stale: self.recency().is_stale(row),
            number: row.transition(),
            edition: edition(row),
        }
    }

    fn recency(&self) -> Recency<'_> {
        Recency::new(self.process.node.view(), self, self.local)
    }
}

impl Observer for Api<'_> {
    fn identity(&self) -> (&str, &str) {
        (&self.process.name, self.zone)
    }

    fn last_check(&self, slot: Slot) -> Option<Time> {
        self.process.checks.get(&slot)?.checked
    }

    fn last_pass(&self, slot: Slot) -> Option<Time> {
        self.process.checks.get(&slot)?.passed
    }

    fn is_inconclusive(&self, slot: Slot) -> bool {
        self.process
            .checks
            .get(&slot)
            .is_some_and(|it| it.is_inconclusive)
    }

    fn wall(&self) -> Wall {
        self.wall
    }

    fn last_run(&self) -> Option<LastRun> {
        self.process.uptimes.as_ref()?.last_run()
    }
}

impl Cluster {
    fn api(&self, node: usize) -> Option<Api<'_>> {
        let process = self.machines[node].process.as_ref()?;
        (self.env.scenario.detail > Detail::Minimal).then(|| Api {
            process,
            zone: &self.env.nodes[node].0.zone,
            local: process.clock.local(self.now),
            wall: self.wall(node),
        })
    }

    /// Whether a node is current: its disk accepts writes, and each target shown as up has a recent result.
    pub(super) fn is_current(&self, node: usize) -> bool {
        self.api(node)
            .is_some_and(|api| api.process.commits.refused.is_empty() && api.recency().is_current())
    }

    pub(super) fn poll_api(&mut self, node: usize) {
        let now = self.now;
        let env = Rc::clone(&self.env);
        let record = &mut self.record.nodes[node];
        record.sent_bytes.set(now, record.sent.total());

        let Some(api) = self
            .api(node)
            .filter(|it| it.process.polls.statuses_at <= now)
        else {
            return;
        };

        let mut statuses = vec![None; env.targets.len()];
        for row in api.process.node.view().rows(None) {
            let target = env
                .target(row.name())
                .expect("only the scenario defines targets");
            statuses[target] = Some(api.status(row));
        }

        let conflicts = api.process.node.siblings().into_iter();
        let conflicts = conflicts
            .filter_map(|name| env.target(split_zone(&name).0))
            .collect();

        let record = &mut self.record.nodes[node];
        record.conflicts.set(now, conflicts);
        for (series, status) in record.statuses.iter_mut().zip(statuses) {
            series.set(now, status);
        }

        self.process(node).polls.statuses_at = now + env.poll_period() - Duration::from_secs(1);
    }

    pub(super) fn read_view(&mut self, node: usize) {
        self.serve_readers(node);
        let now = self.now;
        let env = Rc::clone(&self.env);
        let Some(api) = self.api(node) else {
            return;
        };

        let polls = &api.process.polls;
        let Some(members) = api
            .process
            .node
            .view()
            .cluster_view()
            .map(|it| Arc::clone(&it.members))
        else {
            return;
        };

        let is_sampled = polls.ages_at <= now;
        if !Arc::ptr_eq(&polls.members, &members) {
            let live = members
                .iter()
                .filter(|it| matches!(it.state, MemberState::Alive | MemberState::Suspect));
            let live = live
                .filter_map(|it| env.node(&it.name))
                .filter(|&it| it != node);
            self.record.nodes[node]
                .live_members
                .set(now, live.collect());
            self.process(node).polls.members = members;
        }

        if is_sampled {
            self.sample_ages(node);
        }
    }

    fn sample_ages(&mut self, node: usize) {
        let now = self.now;
        let env = Rc::clone(&self.env);
        let api = self.api(node).expect("it has just been read");
        let view = api.process.node.view();
        let process = api.process;

        let count = (AGES / env.nodes.len()).max(4);
        let rows: Vec<&Row> = view
            .rows(process.polls.ages_after.as_deref())
            .take(count)
            .collect();
        let age = |row: &&Row| {
            let freshness = view.freshness(row, api.local).filter(|it| !it.is_stale)?;
            Some(Age {
                at: now,
                target: env.target(row.name())?,
                checked: process.clock.true_time(freshness.checked?),
                status: api.status(row),
                owner: view.owners(row.slot).next().and_then(|name| env.node(name)),
            })
        };
        let mut ages: Vec<Age> = rows.iter().filter_map(age).collect();

        let after = rows
            .last()
            .filter(|_| rows.len() == count)
            .map(|row| row.shared_name());
        let polls = &mut self.process(node).polls;
        (polls.ages_at, polls.ages_after) = (now + AGES_EVERY, after);

        let claim = |age: &Age| (age.checked, age.status);
        ages.retain(|age| polls.ages.insert(age.target, claim(age)) != Some(claim(age)));
        self.record.nodes[node].ages.extend(ages);
    }

    /// Answers each API read that is waiting for a write, once the node's view includes that write.
    pub(super) fn serve_readers(&mut self, node: usize) {
        let machine = &mut self.machines[node];
        let Some(process) = machine
            .process
            .as_ref()
            .filter(|it| it.stalled_until <= self.now)
        else {
            return;
        };
        let view = process.node.view();
        let is_reached = |it: &mut (usize, base::Version)| view.reach(it.1) == Reach::Shown;
        for (write, _) in machine.awaited.extract_if(.., is_reached) {
            let write = &mut self.record.writes[write];
            let row = view.get(&self.env.targets[write.target].name);
            write.reads.insert(node, (self.now, row.map(edition)));
        }
    }

    pub(super) fn read_event(&mut self, node: usize, event: &health::Event) {
        let transition = event.transition;
        let (name, zone) = split_zone(&event.target);
        self.log(Some(node), Some(name), || {
            let from = transition.from.name();
            let to = transition.to.name();
            let reason = transition.reason.description();
            let zone = zone.map(|zone| format!(" in {zone}")).unwrap_or_default();
            format!(
                "{name}{zone} goes from {from} to {to} (number {}) {reason}",
                transition.number
            )
        });

        let Some(target) = self.env.target(name).filter(|_| zone.is_none()) else {
            return;
        };
        let to =
            (transition.reason != Reason::Deleted).then(|| state(transition.to, transition.reason));
        let status = self
            .api(node)
            .map(|api| api.process.node.view().get(name).map(|row| api.status(row)));
        let record = &mut self.record.nodes[node];
        match status {
            Some(status) => record.statuses[target].set(self.now, status),
            // With `Detail::Minimal`, the API is not read and `status` is `None`. Skip transitions to `up` in
            // that mode, because every node has one for every target.
            None if to == Some(State::Up) => return,
            None => {}
        }

        record.events.push(Event {
            at: self.now,
            target,
            to,
            was_down: transition.from == health::State::Down,
            reason: transition.reason.to_stored(),
            number: transition.number,
            stamp: transition.at.0,
            position: transition.seq,
        });
    }

    pub(super) fn read_alert_status(&mut self, node: usize, alert_status: Arc<AlertStatus>) {
        let record = &mut self.record.nodes[node];
        let sinks = &self.env.scenario.sinks;
        let failing = alert_status.sinks.iter().filter(|it| it.failure.is_some());
        let failing = failing.filter_map(|it| sinks.iter().position(|sink| *sink.name == *it.name));
        record.failing_sinks.set(self.now, failing.collect());
        let silences = alert_status
            .quiet
            .silences
            .keys()
            .filter_map(|id| id.parse().ok());
        record.silences.set(self.now, silences.collect());
        self.process(node).alert_status = alert_status;
    }

    pub(super) fn read_log_event(&mut self, node: usize, log_event: &LogEvent) {
        let record = &mut self.record.nodes[node];
        let mut target = None;
        match log_event {
            LogEvent::Member {
                member,
                state: "dead",
                ..
            } => {
                record
                    .deaths
                    .extend(self.env.node(member).map(|it| (self.now, it)));
            }
            LogEvent::File {
                is_in_effect: false,
                ..
            } => record.file_conflicts.push(self.now),
            LogEvent::WatermarkAdvanced { .. } | LogEvent::Accused { .. } => {
                return self.trace(node, None, || format!("{log_event:?}"));
            }
            LogEvent::VotesRequested { target: name, .. }
            | LogEvent::VoteSent { target: name, .. }
            | LogEvent::VotesDecided { target: name, .. }
            | LogEvent::Collapsed { target: name } => target = Some(split_zone(name).0),
            _ => {}
        }

        self.log(Some(node), target, || format!("{log_event:?}"));
    }

    /// Records the node's working links whose transport is `wanted`. The others keep their previous record.
    pub(super) fn read_links(&mut self, node: usize, wanted: fn(&str) -> bool) {
        let Some(process) = &self.machines[node].process else {
            return;
        };
        let record = &mut self.record.nodes[node];
        for peer in (0..self.env.nodes.len()).filter(|&peer| peer != node) {
            let link = process
                .router
                .as_ref()
                .and_then(|it| it.link(self.network.address(peer)));
            let link = link.map(|it| (it.route.name(), it.rtt));
            let link = link.filter(|(transport, _)| wanted(transport));
            record.links.extend(link.map(|it| (peer, it)));
        }
    }

    pub(super) fn read_final_state(&mut self, node: usize) {
        self.read_links(node, |_| true);
        let Some(process) = &self.machines[node].process else {
            return;
        };
        let record = &mut self.record.nodes[node];
        // Skip the targets that never changed state. Their only transition is their first result.
        for row in process
            .node
            .view()
            .rows(None)
            .filter(|row| row.transition() > 1)
        {
            let states = row
                .status()
                .recent
                .into_iter()
                .map(|it| state(it.to, it.reason));
            record
                .transitions
                .extend(self.env.target(row.name()).map(|it| (it, states.collect())));
        }
    }
}
