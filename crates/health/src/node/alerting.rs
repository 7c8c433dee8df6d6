//! Connects the alerts state machine (`alerts.rs`) to targets, members and the store.
//!
//! Targets are watched only if a sink is configured. The agent sends the messages.

mod faults;
mod nodes;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Duration, Slot, Time, Version, Wall};

use super::Node;
use super::active_checks::{ActiveCheck, Role};
use crate::alerts::{
    self, Able, Alerts, Faults, Key, LongPauses, Patterns, Plan, Silence, Subject, Warning,
};
use crate::defect::Defect;
use crate::input::{self, Answer, Output, Request, Write};
use crate::status::State;

/// A gap this long between two inputs means that the process was stalled.
const STOOD_STILL: Duration = Duration::from_millis(2_500);
/// How long another owner's report of a failure streak is considered current.
const STREAK_COUNTS: Duration = Duration::from_secs(5);

/// What the node keeps for alerts.
#[derive(Debug)]
pub(super) struct Alerting {
    core: Alerts,
    /// Whether any sink is configured.
    pub(super) is_watching: bool,
    /// Targets whose rows have changed, and those that are gone.
    touched: Vec<Slot>,
    gone: Vec<Arc<str>>,
    /// Targets whose outage is looked at again in a second, because it may be outdated.
    deferred: BTreeSet<Slot>,
    pub(super) warnings: BTreeMap<Arc<str>, Arc<[Warning]>>,
    /// This node's latest write per key, until it is on disk. Until then the store returns an older
    /// value.
    pub(super) ahead: BTreeMap<Vec<u8>, Version>,
    /// Writes that are not yet on a second disk.
    unsafe_yet: BTreeMap<Version, u64>,
    /// Members in trouble, since when.
    lost: BTreeMap<Arc<str>, Wall>,
    /// The end of the grace period after boot. Until then membership may be incomplete, so node
    /// alerts raised by others are not resolved.
    settled_at: Time,
    /// Members that report being isolated.
    isolated: BTreeSet<Arc<str>>,
    /// Which sinks each node knows, as it says.
    able: BTreeMap<Arc<str>, Able>,
    are_members_old: bool,
    faults: Faults,
    long_pauses: LongPauses,
}

impl Alerting {
    pub(super) fn new(me: Arc<str>, patterns: Patterns, defect: Option<Defect>) -> Self {
        Self {
            core: Alerts::new(me, patterns, defect),
            is_watching: false,
            touched: Vec::new(),
            gone: Vec::new(),
            deferred: BTreeSet::new(),
            warnings: BTreeMap::new(),
            ahead: BTreeMap::new(),
            unsafe_yet: BTreeMap::new(),
            lost: BTreeMap::new(),
            settled_at: Time::ZERO,
            isolated: BTreeSet::new(),
            able: BTreeMap::new(),
            are_members_old: true,
            faults: Faults::default(),
            long_pauses: LongPauses::default(),
        }
    }

    /// A target's row has changed.
    pub(super) fn touch(&mut self, slot: Slot) {
        if self.is_watching {
            self.touched.push(slot);
        }
    }

    /// A target is gone.
    pub(super) fn lose(&mut self, name: &str) {
        if self.is_watching {
            self.gone.push(name.into());
        }
    }

    pub(super) const fn members_are_old(&mut self) {
        self.are_members_old = true;
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        self.core.deadline()
    }

    fn is_due(&self, now: Time) -> bool {
        let has_news = self.are_members_old || !self.touched.is_empty() || !self.gone.is_empty();
        has_news || self.core.deadline().is_some_and(|due| due <= now)
    }
}

impl Node {
    /// The config of alerts has changed, or is known for the first time.
    pub(super) fn plan_alerts(&mut self, plan: Arc<Plan>) {
        self.tell_alerts(alerts::Input::Plan(plan));
        let was_watching = self.alerting.is_watching;
        self.alerting.is_watching = self.alerting.core.has_sinks();
        if self.alerting.is_watching && !was_watching {
            // Rows were not tracked while there was no sink, so catch up on those that matter.
            // A target that is up may be flapping if it changed recently.
            let wall = self.clock.wall(self.now);
            let unwell = self.rows.iter().filter(|(_, row)| {
                row.state() != State::Up
                    || row.transition() > 1 && alerts::after(row.since(), alerts::FLAPS_FOR) > wall
            });
            self.alerting.touched.extend(unwell.map(|(slot, _)| slot));
            let warned = self.alerting.warnings.keys();
            let ids: Vec<Arc<str>> = warned.chain(self.alerting.core.ids()).cloned().collect();
            for id in ids {
                match self.known(&id) {
                    Some(entry) => self.alerting.touched.push(entry.slot),
                    None if alerts::node_of_fault(&id).is_some() => {}
                    None => self.alerting.gone.push(id),
                }
            }
        }
        if self.cluster.is_ready() {
            self.tell_alerts(alerts::Input::Complete);
        }
    }

    fn tell_alerts(&mut self, input: alerts::Input) {
        let wall = self.clock.wall(self.now);
        self.alerting.core.handle(self.now, wall, input);
    }

    /// Tells alerts that the store has caught up with the cluster.
    pub(super) fn complete_alerts(&mut self) {
        self.tell_alerts(alerts::Input::Complete);
    }

    /// What became of a message.
    pub(super) fn alerted(&mut self, id: u64, answer: alerts::Answer) {
        self.tell_alerts(alerts::Input::Answered(id, answer));
    }

    /// Tells alerts if the process was stalled; `away` is the time since the previous input.
    pub(super) fn mind_a_pause(&mut self, away: Duration) {
        if away > STOOD_STILL && self.alerting.is_watching {
            self.tell_alerts(alerts::Input::StoodStill);
        }
    }

    /// Feeds alerts the changes of the current input and executes their outputs.
    pub(super) fn turn_alerts(&mut self) {
        if !self.alerting.is_due(self.now) {
            return;
        }
        self.tell_of_members();
        self.tell_of_targets();
        let wall = self.clock.wall(self.now);
        // The callback borrows `self`, so the core is moved out for the call.
        let nobody = Alerts::new("".into(), Patterns::default(), None);
        let mut core = std::mem::replace(&mut self.alerting.core, nobody);
        core.needs_zones = self.zoning.is_used();
        core.turn(self.now, wall, &|| self.does_anybody_fail());
        self.alerting.core = core;
        while let Some(output) = self.alerting.core.poll() {
            match output {
                alerts::Output::Write(write, key, value) => self.write_alerts(write, &key, value),
                alerts::Output::Send(message) => self.outputs.push_back(Output::Alert(message)),
                alerts::Output::Board(board) => self.outputs.push_back(Output::Board(board)),
            }
        }
    }

    fn tell_of_members(&mut self) {
        if !std::mem::take(&mut self.alerting.are_members_old) {
            return;
        }
        if self.cluster.is_sole {
            return;
        }
        let cluster = &self.cluster;
        let is_here =
            |state| matches!(state, membership::State::Alive | membership::State::Suspect);
        let all = cluster.membership.members();
        let lives: BTreeMap<&str, u64> = all
            .filter(|member| is_here(member.state))
            .map(|member| (&*member.name, member.incarnation.0))
            .collect();
        let members = cluster.ownership.members().filter_map(|member| {
            let able = self.alerting.able.get(&member.name)?;
            // An entry left by the member's previous process may list sinks that it no longer
            // knows.
            let is_now = able.is_of(*lives.get(&*member.name)?);
            is_now.then(|| (member.clone(), able.clone()))
        });
        let members = members.collect();
        self.tell_alerts(alerts::Input::Members(members));
    }

    fn tell_of_targets(&mut self) {
        let wall = self.clock.wall(self.now);
        let mut touched = std::mem::take(&mut self.alerting.touched);
        touched.sort_unstable();
        touched.dedup();
        for name in std::mem::take(&mut self.alerting.gone) {
            // The name may already have been defined again.
            if self.known(&name).is_some() {
                continue;
            }
            self.tell_alerts(alerts::Input::Subject(name, None));
        }
        for slot in touched {
            let Some(row) = self.rows.get(slot) else {
                continue;
            };
            let is_unchecked = row.transition() == 0 && !self.alerting.core.knows(row.name());
            if is_unchecked || row.zone().is_some() {
                continue;
            }
            let Some(row) = self.row_for_alerts(slot) else {
                continue;
            };
            let warnings = self.alerting.warnings.get(row.name());
            let warnings = warnings.map_or(&[][..], |warnings| warnings);
            let subject = Subject::of(&row.open(), warnings, wall, self.config.probes);
            let subject = Arc::new(subject.with_long_pause(self.pausing.pauses(), &row, wall));
            let name = Arc::clone(&subject.name);
            self.tell_alerts(alerts::Input::Subject(name, Some(subject)));
        }
    }

    /// The row that alerts are based on; `None` while its status may be outdated.
    fn row_for_alerts(&mut self, slot: Slot) -> Option<crate::Row> {
        // A masked outage would count as unconfirmed, and be notified again when it is unmasked.
        let row = self
            .zoning
            .masked(slot)
            .unwrap_or_else(|| self.row(slot))
            .clone();
        if self.zones_of(slot).is_none() {
            return Some(row);
        }
        let is_notified = self.alerting.core.is_out(row.name());
        if !self.may_be_outdated(slot, is_notified) {
            return Some(row);
        }
        self.alerting.deferred.insert(slot);
        if !is_notified || self.alerting.core.has_subject(row.name()) {
            return None;
        }
        // The other side notified it, and without a subject the target would look deleted.
        if self.cluster.is_minority() || !row.is_outage() {
            return Some(row);
        }
        let wall = self.clock.wall(self.now);
        let up = row
            .status()
            .changed(State::Up, wall, crate::Reason::None, None, 0);
        Some(row.with_status(&up, &None))
    }

    /// Whether a target that this node owns or is a standby of is up but has begun to fail.
    fn does_anybody_fail(&self) -> bool {
        let fails = |(_, active): (Slot, &ActiveCheck)| {
            let counters = &active.counters;
            active.role == Role::Owner && counters.state == State::Up && counters.failures > 0
        };
        let is_up = |name: &str| {
            let slot = self.known(name).map(|entry| entry.slot);
            let row = slot.and_then(|slot| self.rows.get(slot));
            row.is_some_and(|row| row.state() == State::Up)
        };
        let heard = self.streaks.heard();
        let mut fresh =
            heard.filter(|(at, streak)| streak.failures > 0 && self.now.since(*at) < STREAK_COUNTS);
        self.active.iter().any(fails) || fresh.any(|(_, streak)| is_up(&streak.target))
    }

    fn write_alerts(&mut self, write: u64, key: &Key, value: Option<Vec<u8>>) {
        let (now, key) = (self.now, key.to_bytes());
        let version = self.cluster.write(now, key.clone(), value);
        self.alerting.ahead.insert(key, version);
        self.alerting.unsafe_yet.insert(version, write);
    }

    /// A write is on two disks, or on the only one.
    pub(super) fn alerts_safe(&mut self, version: Version) {
        if let Some(write) = self.alerting.unsafe_yet.remove(&version) {
            self.tell_alerts(alerts::Input::Safe(write));
        }
    }

    /// An entry of the store that concerns alerts has changed.
    pub(super) fn alerts_stored(&mut self, key: Key) {
        let bytes = key.to_bytes();
        let held = self.cluster.store.entries(&bytes);
        if let Some(ahead) = self.alerting.ahead.get(&bytes) {
            if !held.iter().any(|held| held.version == *ahead) {
                // A newer write of this node is still on its way to the disk.
                return;
            }
            self.alerting.ahead.remove(&bytes);
        }
        let live = held.iter().filter_map(|held| held.value);
        let live = live.map(<[u8]>::to_vec).collect();
        self.hear_entry(key, live);
    }

    fn hear_entry(&mut self, key: Key, live: Vec<Vec<u8>>) {
        if let Key::Told(_, subject) = &key
            && !live.is_empty()
        {
            self.heartbeats.notified(subject);
        }
        match &key {
            Key::Heartbeat(target) => {
                self.hear_heartbeat(target, &live);
                return self.find_leftovers(target, false);
            }
            Key::Warnings(target) => {
                let read = live
                    .last()
                    .and_then(|bytes| Warning::decode_all(bytes).ok());
                let now = read.clone().unwrap_or_default();
                self.outputs
                    .push_back(Output::Warned(Arc::clone(target), now));
                match read {
                    Some(warnings) => self.alerting.warnings.insert(Arc::clone(target), warnings),
                    None => self.alerting.warnings.remove(target),
                };
                self.touch_named(target);
                self.find_leftovers(target, false);
            }
            Key::Isolation(node) => {
                if live.is_empty() {
                    self.alerting.isolated.remove(node);
                } else {
                    self.alerting.isolated.insert(Arc::clone(node));
                }
            }
            Key::Able(node) => {
                let read = live.last().and_then(|bytes| Able::decode(bytes).ok());
                match read {
                    Some(able) => self.alerting.able.insert(Arc::clone(node), able),
                    None => self.alerting.able.remove(node),
                };
                self.alerting.members_are_old();
            }
            Key::Faults(node) => self.hear_faults(node, &live),
            // This node may be the next sender and then needs the target's current state.
            Key::Told(_, subject) if !self.alerting.core.knows(subject) => {
                self.touch_named(subject);
            }
            Key::Told(..) | Key::Failure(..) | Key::Silence(_) => {}
        }
        self.tell_alerts(alerts::Input::Stored(key, live));
    }

    fn touch_named(&mut self, name: &str) {
        if let Some(entry) = self.known(name) {
            self.alerting.touch(entry.slot);
            self.touch_overall_of(entry.slot);
        }
    }

    /// Migrates the alert records of an older release's lone node into the store.
    pub(super) fn restore_alerts(&mut self, records: Vec<(Vec<u8>, Vec<u8>)>) {
        for (bytes, value) in records {
            if let Some(key) = Key::of(&bytes)
                && self.cluster.store.get(&bytes).is_none()
            {
                self.keep_entry(key, Some(value));
            }
            let write = Write::Remove(input::Key::Alert(bytes));
            self.staging.open.writes.push(write);
        }
    }

    /// Somebody silences alerts, or changes or ends a silence.
    pub(super) fn silence(&mut self, request: Request, silence: &Silence) {
        let key = Key::Silence(Arc::clone(&silence.id));
        let version = self.keep_entry(key, Some(silence.encode()));
        self.answer_when_safe(version, request, Answer::Accepted);
    }

    /// Writes an alert entry on the node's own behalf and applies it locally at once.
    pub(super) fn keep_entry(&mut self, key: Key, value: Option<Vec<u8>>) -> Version {
        let bytes = key.to_bytes();
        let version = self.cluster.write(self.now, bytes.clone(), value.clone());
        self.alerting.ahead.insert(bytes, version);
        self.hear_entry(key, value.into_iter().collect());
        version
    }
}
