//! The states that a node may show once a situation has lasted, computed from the scenario alone.

use std::collections::BTreeSet;
use std::sync::Arc;

use base::{Duration, Time};
use health::{DownIf, Locations, Reason, Row, State};
use world::Host;

use super::{Scenario, Target};
use crate::target::Mood;

/// A set of states.
pub(super) type States = u8;
pub(super) const UP: States = 1;
pub(super) const DOWN: States = 2;
pub(super) const UNCONFIRMED: States = 4;
pub(super) const UNCHECKED: States = 8;
pub(super) const OUTAGE: States = DOWN | UNCONFIRMED;
const NAMES: [&str; 4] = ["up", "down", "unconfirmed", "without a live node"];

/// The time to detect a dead or returned node (20 s), and to wait for a zone to restart (20 s).
const MEMBERSHIP: Duration = Duration::from_secs(40);
/// The time to batch a notification (15 s), and to find a node that reaches the sink.
pub(super) const DELIVERY: Duration = Duration::from_secs(30);

pub(super) fn state_of(row: &Row) -> States {
    match row.state() {
        State::Up => UP,
        State::Down => DOWN,
        _ if row.is_unconfirmed() => UNCONFIRMED,
        _ if row.status().reason == Reason::NoLiveNode => UNCHECKED,
        State::Unknown | State::Paused => 0,
    }
}

pub(super) fn describe(states: States) -> String {
    let names = (0..).zip(NAMES).filter(|(bit, _)| states >> bit & 1 == 1);
    let names: Vec<&str> = names.map(|(_, name)| name).collect();
    match names.is_empty() {
        true => "unknown".to_owned(),
        false => names.join(" or "),
    }
}

pub(super) fn during((from, until): (Time, Time), at: Time) -> bool {
    (from..until).contains(&at)
}

impl Target {
    pub(super) fn locations(&self, at: Time) -> Option<&Locations> {
        match &self.moved {
            Some((since, from)) if *since <= at => from.as_ref(),
            _ => self.definition.from.as_ref(),
        }
    }

    fn changes(&self) -> impl Iterator<Item = Time> {
        let outage = self.outage.iter().flat_map(|it| [it.span.0, it.span.1]);
        outage.chain(self.moved.iter().map(|(at, _)| *at))
    }

    /// The time from a change of its server until every node shows it: the checks, a vote, the wait
    /// for other zones, and the links.
    #[must_use]
    pub fn verdict_time(&self) -> Duration {
        let (definition, rule) = (&self.definition, self.definition.rule);
        let checks = u32::from(rule.fall.max(rule.rise)) + 2;
        definition.interval * checks + definition.timeout * 3 + Duration::from_secs(10)
    }
}

impl Scenario {
    pub(super) fn hosts(&self) -> impl Iterator<Item = Host> + Clone + use<> {
        (0..u32::try_from(self.machines.len()).expect("few hosts")).map(Host)
    }

    pub(super) fn zone_of(&self, host: Host) -> &Arc<str> {
        &self.machines[host.index()].zone
    }

    pub(super) fn zones(&self) -> BTreeSet<&Arc<str>> {
        let current = self.machines.iter().filter(|machine| !machine.is_older);
        current.map(|machine| &machine.zone).collect()
    }

    /// The times at which nodes or links change.
    pub(super) fn changes(&self) -> impl Iterator<Item = Time> {
        let spans = self.kills.iter().map(|kill| kill.span);
        let spans = spans.chain(self.cuts.iter().map(|cut| cut.span));
        spans.flat_map(<[Time; 2]>::from).chain([Time::ZERO])
    }

    /// The moments that represent all situations of a target, or of the nodes, in a span.
    pub(super) fn moments(&self, target: Option<&Target>, from: Time, until: Time) -> Vec<Time> {
        let own = target.into_iter().flat_map(Target::changes);
        let changes = self.changes().chain(own);
        let inside = changes.filter(|at| (from..=until).contains(at));
        inside.chain([from]).collect()
    }

    /// The longest time for which nodes may lag behind a change.
    pub(super) fn lag(target: Option<&Target>) -> Duration {
        MEMBERSHIP + target.map_or(Duration::ZERO, Target::verdict_time)
    }

    /// Whether the nodes have had the time to follow all changes, and `extra` more.
    pub(super) fn is_settled(&self, target: Option<&Target>, now: Time, extra: Duration) -> bool {
        let is_old = |at: Time, lag: Duration| at > now || at + lag + extra <= now;
        let is_calm = |it: &Target| it.changes().all(|at| is_old(at, it.verdict_time()));
        self.changes().all(|at| is_old(at, Self::lag(target))) && target.is_none_or(is_calm)
    }

    pub(super) fn runs(&self, host: Host, at: Time) -> bool {
        let mut kills = self.kills.iter();
        !kills.any(|kill| kill.host == host && during(kill.span, at))
    }

    pub(super) fn is_cut(&self, a: Host, b: Host, at: Time) -> bool {
        let mut cuts = self.cuts.iter().filter(|cut| during(cut.span, at));
        cuts.any(|cut| cut.hosts.contains(&a) != cut.hosts.contains(&b))
    }

    pub(super) fn has_uplink(&self, host: Host, at: Time) -> bool {
        let mut cuts = self.cuts.iter().filter(|cut| during(cut.span, at));
        !cuts.any(|cut| !cut.has_uplink && cut.hosts.contains(&host))
    }

    pub(super) fn reaches_sink(&self, host: Host, sink: usize, at: Time) -> bool {
        match &self.sinks[sink] {
            Some(zone) => zone == self.zone_of(host),
            None => self.has_uplink(host, at),
        }
    }

    /// How a server behaves for a host.
    pub(super) fn mood(&self, target: &Target, host: Host, at: Time) -> Mood {
        let zone = self.zone_of(host);
        let is_reachable = match &target.home {
            Some(home) => home == zone,
            None => self.has_uplink(host, at),
        };
        let outage = target.outage.as_ref().filter(|it| during(it.span, at));
        match outage.filter(|it| it.zones.is_empty() || it.zones.contains(zone)) {
            _ if !is_reachable => Mood::Silent,
            Some(outage) => outage.mood,
            None => Mood::Up,
        }
    }

    /// The nodes that may check a target which is restricted to `zones`, or to none.
    pub(super) fn eligible(&self, zones: Option<&[Arc<str>]>) -> Vec<Host> {
        let is_eligible = |host: &Host| {
            let machine = &self.machines[host.index()];
            zones.is_none_or(|zones| !machine.is_older && zones.contains(&machine.zone))
        };
        self.hosts().filter(is_eligible).collect()
    }

    /// The zones of a target with `each`; empty for other targets.
    #[must_use]
    pub fn each(&self, target: &Target, at: Time) -> Vec<Arc<str>> {
        match target.locations(at) {
            Some(Locations::Each(Some(zones), _)) => zones.to_vec(),
            Some(Locations::Each(None, _)) => self.zones().into_iter().cloned().collect(),
            Some(Locations::Only(_)) | None => Vec::new(),
        }
    }

    pub(super) fn is_needed(&self, zone: &Arc<str>, at: Time) -> bool {
        let mut all = self.targets.iter().filter_map(|it| it.locations(at));
        all.any(|from| from.named().is_none_or(|zones| zones.contains(zone)))
    }

    pub(super) const fn seen_by(&self, host: Host, at: Time) -> Viewpoint<'_> {
        Viewpoint {
            scenario: self,
            host,
            at,
        }
    }
}

/// One node at one moment.
#[derive(Clone, Copy, Debug)]
pub(super) struct Viewpoint<'a> {
    scenario: &'a Scenario,
    pub(super) host: Host,
    pub(super) at: Time,
}

impl Viewpoint<'_> {
    pub(super) fn sees(&self, other: Host) -> bool {
        self.scenario.runs(other, self.at) && !self.scenario.is_cut(self.host, other, self.at)
    }

    pub(super) fn sees_zone(&self, zone: &Arc<str>) -> bool {
        let members = self.scenario.eligible(Some(std::slice::from_ref(zone)));
        members.into_iter().any(|host| self.sees(host))
    }

    pub(super) fn sees_half_of_the_nodes(&self) -> bool {
        let hosts = self.scenario.hosts();
        hosts.clone().filter(|host| self.sees(*host)).count() * 2 >= hosts.count()
    }

    /// Whether it sees most zones, or half of the zones and half of the nodes.
    pub(super) fn is_majority(&self) -> bool {
        let zones = self.scenario.zones();
        let seen = zones.iter().filter(|zone| self.sees_zone(zone)).count() * 2;
        seen > zones.len() || seen == zones.len() && self.sees_half_of_the_nodes()
    }

    /// The states of a check that is restricted to `zones`, or to none.
    pub(super) fn check(&self, target: &Target, zones: Option<&[Arc<str>]>) -> States {
        let scenario = self.scenario;
        let mut live = scenario.eligible(zones);
        let members = live.len();
        live.retain(|host| self.sees(*host));
        let mut moods = live.iter().map(|it| scenario.mood(target, *it, self.at));
        let Some(mood) = moods.next() else {
            return UNCHECKED;
        };
        // A site withholds failures while neither another zone nor a public target responds.
        let is_blind = |host: &Host| target.home.is_none() && !scenario.has_uplink(*host, self.at);
        let is_alone = || {
            !scenario
                .hosts()
                .any(|it| self.sees(it) && scenario.zone_of(it) != scenario.zone_of(self.host))
        };
        let is_doubtful = mood == Mood::Silent && target.home.is_none() && is_alone();
        if is_doubtful || moods.any(|other| other != mood) || live.iter().any(is_blind) {
            return UP | OUTAGE;
        }
        let is_quorate = live.len() * 2 > members || target.definition.confirm == 0;
        match mood {
            Mood::Up => UP,
            _ if is_quorate => DOWN,
            Mood::Refusing if members == 2 => DOWN,
            _ => OUTAGE,
        }
    }

    /// The states from each zone of a target with `each`.
    pub(super) fn zones(&self, target: &Target) -> Vec<(Arc<str>, States)> {
        let of = |zone: Arc<str>| {
            let states = self.check(target, Some(std::slice::from_ref(&zone)));
            (zone, states)
        };
        let zones = self.scenario.each(target, self.at);
        zones.into_iter().map(of).collect()
    }

    pub(super) fn target(&self, target: &Target) -> States {
        let down_if = match target.locations(self.at) {
            None => return self.check(target, None),
            Some(Locations::Only(zones)) => return self.check(target, Some(zones)),
            Some(Locations::Each(_, down_if)) => *down_if,
        };
        let zones = self.zones(target);
        if zones.iter().all(|(_, states)| *states == UNCHECKED) {
            return UNCHECKED;
        }
        // The rules are monotonic, so the best and the worst case cover all others.
        let overall = |order: [States; 3]| {
            let pick = |states: States| order.into_iter().find(|state| states & state != 0);
            let count = |state| zones.iter().filter(|it| pick(it.1) == Some(state)).count();
            match (count(UP), count(DOWN), down_if) {
                (0, 0, _) => OUTAGE,
                (0, _, _) | (_, 1.., DownIf::Any) => DOWN,
                (up, down, DownIf::Majority) if down > up => DOWN,
                _ => UP,
            }
        };
        let states = overall([UP, UNCONFIRMED, DOWN]) | overall([DOWN, UNCONFIRMED, UP]);
        // A minority does not end an outage that only the other zones saw.
        let is_elsewhere = |zone: &Arc<str>| !self.sees_zone(zone);
        let outage = target.outage.as_ref().filter(|it| it.span.0 <= self.at);
        let may_persist = outage.is_some_and(|it| it.zones.iter().any(is_elsewhere));
        match !self.is_majority() && (states & DOWN != 0 || may_persist) {
            true => states | OUTAGE,
            false => states,
        }
    }
}
