//! The invariants about notifications.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Duration, Time};
use health::State;
use health::alerting::{Act, Item, Kind};
use world::Host;

use super::model::{DELIVERY, DOWN, OUTAGE, UNCHECKED, UNCONFIRMED, UP, Viewpoint};
use super::run::Run;
use super::{Invariant, Scenario, Target};
use crate::fleet::node::host_of;

/// A zone or node that returns within this time must not raise an alert.
const RESTART: Duration = Duration::from_secs(15);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Alert {
    Outage,
    Warning,
    Zone,
    Node,
}

/// The open alerts by sink, with the time and the sender of their last notification, and whether
/// that was about a confirmed failure.
pub(super) type Alerts = BTreeMap<(usize, Alert, Arc<str>), (Time, Host, bool)>;

/// Whether an alert may be open, and whether it may be closed. A node without data has no opinion.
type Opinion = (bool, bool);

impl Alert {
    const fn title(self) -> &'static str {
        match self {
            Self::Outage => "outage of",
            Self::Warning => "warning about",
            Self::Zone => "alert about zone",
            Self::Node => "alert about node",
        }
    }

    const fn invariant(self, of_outages: Invariant) -> Invariant {
        match self {
            Self::Outage => of_outages,
            Self::Warning => Invariant::PartialIsWarning,
            Self::Zone | Self::Node => Invariant::ZoneNotified,
        }
    }

    fn opinion(
        self,
        scenario: &Scenario,
        node: Viewpoint<'_>,
        name: &Arc<str>,
        target: Option<&Target>,
    ) -> Opinion {
        let later = scenario.seen_by(node.host, node.at + RESTART);
        match (self, target) {
            (Self::Outage, Some(target)) => {
                let states = node.target(target);
                (states & OUTAGE != 0, states & UP != 0)
            }
            (Self::Warning, Some(target)) => {
                let (states, zones) = (node.target(target), node.zones(target));
                let may_fail = zones.iter().any(|(_, it)| it & OUTAGE != 0);
                let may_pass = zones.iter().all(|(_, it)| it & (UP | UNCHECKED) != 0);
                (may_fail && states & UP != 0, may_pass && states & UP != 0)
            }
            (Self::Zone, _) => {
                let is_lost = !node.sees_zone(name) && scenario.is_needed(name, node.at);
                let is_heard = node.is_majority() || node.sees_half_of_the_nodes();
                // A site without an uplink may take itself for the one that is lost.
                let is_offline = !scenario.has_uplink(node.host, node.at);
                (
                    is_lost && is_heard && !later.sees_zone(name),
                    !is_lost || is_offline,
                )
            }
            _ => host_of(name, 1).map_or((false, false), |host| {
                let zone = scenario.zone_of(host);
                let is_covered = !node.sees_zone(zone) && scenario.is_needed(zone, node.at);
                let is_lost = !node.sees(host) && !later.sees(host);
                (is_lost && !is_covered, node.sees(host) || is_covered)
            }),
        }
    }
}

fn senders(scenario: &Scenario, sink: usize, at: Time) -> impl Iterator<Item = Viewpoint<'_>> {
    let can_send =
        move |host: &Host| scenario.runs(*host, at) && scenario.reaches_sink(*host, sink, at);
    scenario
        .hosts()
        .filter(can_send)
        .map(move |host| scenario.seen_by(host, at))
}

/// The zones after `title` in a text like `down from ap (refused), up from eu, us`.
fn zones_in<'a>(detail: &'a str, title: &str) -> BTreeSet<&'a str> {
    let mut heading = "";
    let zones = detail.split(", ").filter_map(|part| {
        let (new, zone) = part.split_once(" from ").unwrap_or((heading, part));
        heading = new;
        (heading == title).then(|| zone.split(" (").next().unwrap_or(zone))
    });
    zones.collect()
}

impl Run<'_> {
    pub(super) fn check_notification(&mut self, host: Host, sink: usize, act: Act, item: &Item) {
        let (scenario, now, name) = (self.scenario, self.world.now(), &item.subject.name);
        let alert = match item.kind {
            _ if item.subject.is_zone => Alert::Zone,
            _ if item.subject.is_node => Alert::Node,
            Kind::Outage => Alert::Outage,
            _ => Alert::Warning,
        };
        let target = self.targets.get(&**name).copied();
        let lag = Scenario::lag(target) + DELIVERY;
        let is_true = |scenario: &Scenario, at| {
            let mut opinions =
                senders(scenario, sink, at).map(|it| alert.opinion(scenario, it, name, target));
            opinions.any(|(open, closed)| if act == Act::Ends { closed } else { open })
        };
        // A real outage may also be notified late, by a site that could not reach the sink.
        let connected = Scenario {
            cuts: Vec::new(),
            targets: Vec::new(),
            ..scenario.clone()
        };
        let mut moments = scenario.moments(target, now - lag, now).into_iter();
        // A majority that loses the only failing zone ends the outage, because that zone then counts
        // as neither up nor down. The zone's own sinks receive this recovery when it returns.
        let is_ended = |at| {
            let mut nodes = scenario.hosts().map(|host| scenario.seen_by(host, at));
            let is_up = |node: Viewpoint<'_>| target.is_some_and(|it| node.target(it) == UP);
            act == Act::Ends
                && item.subject.is_overall
                && nodes.any(|it| it.is_majority() && is_up(it))
        };
        let is_late = |at| target.is_some() && is_true(&connected, at);
        if !moments.any(|at| is_true(scenario, at) || is_late(at) || is_ended(at)) {
            let edge = if act == Act::Ends { "end" } else { "start" };
            let how = format!(
                "sink {sink} received a false {edge} of the {} {name}",
                alert.title()
            );
            self.violate(
                alert.invariant(Invariant::NoFalseNotification),
                Some(host),
                how,
            );
        }
        let key = (sink, alert, Arc::clone(name));
        if act == Act::Ends {
            self.alerts.remove(&key);
            return;
        }
        let is_confirmed = item.subject.state == State::Down;
        if let Some((then, sender, was_confirmed)) =
            self.alerts.insert(key, (now, host, is_confirmed))
        {
            let were_apart =
                |at| !scenario.seen_by(host, at).sees(sender) || !scenario.runs(host, at);
            let was_doubtful = |at| {
                target.is_some_and(|it| scenario.seen_by(sender, at).target(it) & UNCONFIRMED != 0)
            };
            let is_upgrade = is_confirmed
                && !was_confirmed
                && scenario
                    .moments(target, then - lag, now)
                    .into_iter()
                    .any(was_doubtful);
            if !is_upgrade
                && !scenario
                    .moments(None, then, now)
                    .into_iter()
                    .any(were_apart)
            {
                let how = format!(
                    "sink {sink} received the {} {name} at {then} and again",
                    alert.title()
                );
                self.violate(Invariant::NotifiedOnce, Some(host), how);
            }
        }
        if let Some(target) = target.filter(|_| item.subject.is_overall) {
            self.check_names(
                host,
                target,
                item.subject.detail.as_deref().unwrap_or_default(),
            );
        }
    }

    fn check_names(&mut self, host: Host, target: &Target, detail: &str) {
        let (scenario, now) = (self.scenario, self.world.now());
        let is_steady = scenario.is_settled(None, now, target.verdict_time() + DELIVERY)
            && target.outage.as_ref().is_some_and(|it| now < it.span.1)
            && target.moved.is_none();
        let zones = scenario.seen_by(host, now).zones(target);
        let is_named = |title, state| {
            let named = zones_in(detail, title);
            zones
                .iter()
                .all(|(zone, it)| *it != state || named.contains(&**zone))
        };
        if is_steady && !(is_named("down", DOWN) && is_named("up", UP)) {
            let how = format!("{} is described as '{detail}'", target.definition.name);
            self.violate(Invariant::ZonesNamed, Some(host), how);
        }
    }

    /// Checks that each sink has the alerts on which all nodes that reach it agree.
    pub(super) fn check_sinks(&mut self, now: Time) {
        let scenario = self.scenario;
        let zones = scenario.zones().into_iter();
        let zones = zones.map(|zone| (Alert::Zone, Arc::clone(zone), None));
        let targets = scenario.targets.iter().flat_map(|target| {
            let of = |alert| (alert, Arc::clone(&target.definition.name), Some(target));
            [Alert::Outage, Alert::Warning].map(of)
        });
        let nodes = self
            .alerts
            .keys()
            .filter(|(_, alert, _)| *alert == Alert::Node);
        let nodes: Vec<_> = nodes
            .map(|(_, alert, name)| (*alert, Arc::clone(name), None))
            .collect();
        for (alert, name, target) in zones.chain(targets).chain(nodes) {
            if !scenario.is_settled(target, now, DELIVERY) {
                continue;
            }
            for sink in 0..scenario.sinks.len() {
                let opinions = senders(scenario, sink, now)
                    .map(|it| alert.opinion(scenario, it, &name, target));
                let (open, closed) = opinions.fold((false, false), |a, b| (a.0 | b.0, a.1 | b.1));
                let is_open = self.alerts.contains_key(&(sink, alert, Arc::clone(&name)));
                // A side of a partition cannot end an alert that it has never received.
                let is_whole = || {
                    scenario
                        .hosts()
                        .all(|host| !scenario.is_cut(Host(0), host, now))
                };
                let is_missing = open && !closed && !is_open && alert != Alert::Node;
                if is_missing || closed && !open && is_open && is_whole() {
                    let edge = if is_open { "end" } else { "start" };
                    let how = format!(
                        "sink {sink} has not received the {edge} of the {} {name}",
                        alert.title()
                    );
                    self.violate(alert.invariant(Invariant::OutageNotified), None, how);
                }
            }
        }
    }
}
