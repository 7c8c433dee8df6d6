//! The invariants about probes and about the states that nodes show.

use std::sync::Arc;

use base::{Duration, Time};
use health::{Locations, State, View, split_zone, zone_check_name};
use world::Host;

use super::model::{DOWN, States, UNCHECKED, Viewpoint, describe, state_of};
use super::run::Run;
use super::{Invariant, Target};

/// The time for a changed `from` to reach every node.
const RELOAD: Duration = Duration::from_secs(5);

fn title(name: &str) -> String {
    match split_zone(name) {
        (target, Some(zone)) => format!("{target} from {zone}"),
        (target, None) => target.to_owned(),
    }
}

impl Run<'_> {
    pub(super) fn check_probe(
        &mut self,
        host: Host,
        target: &Target,
        name: &Arc<str>,
        is_vote: bool,
    ) {
        let (scenario, now) = (self.scenario, self.world.now());
        let is_eligible = |zones: &[Arc<str>]| scenario.eligible(Some(zones)).contains(&host);
        let is_allowed = |at| match (target.locations(at), split_zone(name).1) {
            (None, None) => true,
            (Some(Locations::Only(zones)), None) => is_eligible(zones),
            (Some(Locations::Each(..)), Some(zone)) => {
                **scenario.zone_of(host) == *zone && is_eligible(&scenario.each(target, at))
            }
            _ => false,
        };
        if !is_allowed(now) && !is_allowed(now - RELOAD) {
            let invariant = match is_vote {
                _ if scenario.machines[host.index()].is_older => Invariant::OlderNodeAbstains,
                true => Invariant::VotedInside,
                false => Invariant::CheckedInside,
            };
            let how = format!(
                "a node in {} probed {}",
                scenario.zone_of(host),
                title(name)
            );
            self.violate(invariant, Some(host), how);
        }
        if !is_vote {
            let never = || vec![Time::ZERO; scenario.machines.len()];
            self.checked.entry(Arc::clone(name)).or_insert_with(never)[host.index()] = now;
        }
    }

    pub(super) fn check_states(&mut self, now: Time) {
        let scenario = self.scenario;
        let views = self
            .world
            .nodes()
            .map(|(host, it)| (host, Arc::clone(it.process.node().view())));
        let views: Vec<(Host, Arc<View>)> = views.collect();
        let settled = scenario.targets.iter();
        for target in settled.filter(|it| scenario.is_settled(Some(it), now, Duration::ZERO)) {
            let name = &target.definition.name;
            for (host, view) in &views {
                let node = (scenario.seen_by(*host, now), &**view);
                let from = target.locations(now);
                if !matches!(from, Some(Locations::Each(..))) {
                    let zones = from.and_then(Locations::named).map(|zones| &zones[..]);
                    self.check_row(node, target, name, zones);
                    continue;
                }
                for zone in scenario.each(target, now) {
                    self.check_row(node, target, &zone_check_name(name, &zone), Some(&[zone]));
                }
                self.compare(
                    node,
                    name,
                    node.0.target(target),
                    Invariant::OverallFollowsRule,
                );
            }
        }
    }

    /// Returns the state that the node shows.
    fn compare(
        &mut self,
        (node, view): (Viewpoint<'_>, &View),
        name: &str,
        expected: States,
        invariant: Invariant,
    ) -> States {
        let shown = view.find(name).map_or(0, state_of);
        if shown & expected == 0 {
            let is_masked = expected == UNCHECKED || shown == UNCHECKED;
            let invariant = if is_masked {
                Invariant::UnknownWithReason
            } else {
                invariant
            };
            let (shown, expected) = (describe(shown), describe(expected));
            let how = format!("{} is {shown}, but must be {expected}", title(name));
            self.violate(invariant, Some(node.host), how);
        }
        shown
    }

    /// Checks a row that is probed, and that is restricted to `zones` or to none.
    fn check_row(
        &mut self,
        (node, view): (Viewpoint<'_>, &View),
        target: &Target,
        name: &Arc<str>,
        zones: Option<&[Arc<str>]>,
    ) {
        let (eligible, expected) = (self.scenario.eligible(zones), node.check(target, zones));
        let invariant = match eligible.len() {
            1 => Invariant::SoleNodeDecides,
            _ => Invariant::QuorumInside,
        };
        let shown = self.compare((node, view), name, expected, invariant);
        let live = eligible.iter().filter(|host| node.sees(**host));
        let checked = |host: &Host| {
            self.checked
                .get(name)
                .map_or(Time::ZERO, |it| it[host.index()])
        };
        let gap = live.map(checked).max().map(|last| node.at.since(last));
        if let Some(gap) = gap.filter(|gap| *gap > target.verdict_time()) {
            let how = format!("{} has not been checked for {gap:?}", title(name));
            self.violate(Invariant::FailoverInside, Some(node.host), how);
        }
        if shown == DOWN && zones.is_some_and(|zones| zones.len() == 1) {
            self.were_down.insert(Arc::clone(name));
        }
        let is_merged = || self.scenario.hosts().all(|host| node.sees(host));
        let history = || {
            view.find(name)
                .map(|row| row.status().recent)
                .unwrap_or_default()
        };
        if self.were_down.contains(name)
            && is_merged()
            && history()
                .iter()
                .all(|transition| transition.to == State::Up)
        {
            let how = format!("the outage of {} is missing from its history", title(name));
            self.violate(Invariant::HistoryMerges, Some(node.host), how);
        }
    }
}
