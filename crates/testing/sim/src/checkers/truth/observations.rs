//! Works out what each node's probes of a target can find, and which verdict connected nodes should reach.

use std::collections::BTreeMap;

use base::{Duration, Time};

use super::{SECOND, Truth};
use crate::environment::Path;
use crate::record::{Probe, Response};
use crate::scenario::{Action, DownIf, Subject, Target};
use crate::spans::{NEVER, Series, Spans};

const OUTAGES: [Action; 4] = [Action::Drop, Action::Refuse, Action::Hang, Action::Error];

/// What a node's probe of a target may find.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sight {
    pub(crate) can_pass: bool,
    /// The probe may fail because of the target. A failure that the node's own uplink causes does not count.
    pub(crate) can_fail: bool,
    /// The node's network works, so the result is certain: exactly one of `can_pass` and `can_fail` is set.
    pub(crate) is_clear: bool,
}

/// The state of a target according to the combined checks of a group of nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Up,
    /// The target fails from some zones, but from too few to count as down under its `down_if` setting.
    Partial,
    Down,
    /// No node of the group is in a zone that may check the target.
    Unchecked,
    /// The nodes disagree, or one of them has no working path. The manual defines no state for this.
    Undefined,
}

impl<'a> Truth<'a> {
    /// Returns the times when a target fails for some node that may check it, even if that node is stopped.
    pub(crate) fn failing(&self, target: usize) -> Spans {
        self.when(Some((Subject::Target, target)), |_, at| {
            let mut nodes = (0..self.runs.len()).filter(|&node| self.may_check(target, node));
            nodes.any(|node| self.sight(target, node, at).can_fail)
        })
    }

    pub(crate) fn may_check(&self, target: usize, node: usize) -> bool {
        let mut editions = self.env.editions(target);
        editions.any(|it| self.is_eligible(it, node))
    }

    /// Returns the times when every running node sees a target pass.
    pub(crate) fn healthy(&self, target: usize) -> Spans {
        self.when(Some((Subject::Target, target)), |moment, at| {
            let mut sights = moment.running().map(|node| self.sight(target, node, at));
            sights.all(|it| it.is_clear && !it.can_fail)
        })
    }

    /// Returns the times when a node and its connected peers see a target pass in all of the target's zones.
    pub(crate) fn sees_pass(&self, node: usize, target: usize) -> Spans {
        let without_pass = self.env.editions(target).map(|edition| {
            let verdicts = self.verdicts(target, edition);
            verdicts[node].when(|it| *it != Some(Verdict::Up)) | &self.lacks_zone(node, edition)
        });
        without_pass.collect::<Spans>().complement() - &self.lacks_observer(node, target)
    }

    /// If each zone checks the target separately, returns the times when `node` may lack some zone's results.
    pub(crate) fn lacks_zone(&self, node: usize, edition: &Target) -> Spans {
        if edition.each.is_none() {
            return Spans::default();
        }
        let lacks = self.when(None, |moment, at| {
            let is_present = |zone| moment.side(node).any(|it| self.zone(it) == zone);
            let members = self.members(at).map(|it| self.zone(it));
            let mut zones = edition.from.iter().chain(members);
            zones.any(|it| (edition.from.is_empty() || edition.from.selects(it)) && !is_present(it))
        });
        lacks | &self.broken_links()
    }

    pub(crate) fn sight(&self, target: usize, node: usize, at: Time) -> Sight {
        let env = self.env;
        let site = self.env.targets[target].site;
        if let Some([may_be_late, is_late]) = self.late.get(&target) {
            let can_fail = may_be_late.contains(at);
            let can_pass = !is_late.contains(at);
            let has_path = env.path(site, env.nodes[node].1, at) == Path::CLEAR;
            let is_clear = can_fail != can_pass && has_path && self.united.contains(at);
            return Sight {
                can_pass,
                can_fail,
                is_clear,
            };
        }

        let is_broken = env.meets(&OUTAGES, target, node, at).is_some();
        let has_dns = !env.original(target).by_name || env.has_dns(node, at);
        // The resolver caches addresses, so it is enough that DNS worked when the process started.
        let boot = self.record.nodes[node].boot(at);
        let has_address = has_dns || boot.is_some_and(|it| env.has_dns(node, it.from));
        let path = env.path_to_target(node, target, at);
        let is_dark = env.is(Action::Blackout, site, at) || env.is(Action::Offline, site, at);

        let (can_pass, can_fail) = match path {
            Path::Open(own, loss) => (
                !is_broken && has_address,
                is_broken || loss > 0 || own > 0 && self.lacks_witness(target, node, at),
            ),
            Path::SourceOffline => (
                false,
                is_broken
                    || is_dark
                    || self.is_blip(target, node, at)
                    || self.lacks_witness(target, node, at),
            ),
            Path::Unreachable => (false, true),
        };

        // If a node's uplink is offline or congested, the node cannot know whether the uplink or the target
        // caused a timeout, or the failure of a plugin. This holds even for a target in the node's own site.
        let own_site = env.nodes[node].1;
        let is_ambiguous = !env.original(target).local
            && (env.is(Action::Offline, own_site, at) || env.is(Action::Congest, own_site, at))
            && (path == Path::Unreachable
                || env.original(target).plugin && is_broken
                || env
                    .meets(&[Action::Drop, Action::Hang], target, node, at)
                    .is_some());
        let is_clear =
            has_dns && !is_ambiguous && (path == Path::CLEAR || path == Path::Unreachable);

        Sight {
            can_pass,
            can_fail,
            is_clear,
        }
    }

    /// Returns whether the node's uplink is down at `at`, but is back before the node tests it. The node then
    /// blames the timeout on the target, so a target with `fall: 1` goes down. The uplink test is due 1 s
    /// into the check, or at the check's timeout if that is below 2 s. The test may start up to 1 s late.
    fn is_blip(&self, target: usize, node: usize, at: Time) -> bool {
        if self.env.editions(target).all(|it| it.fall > 1) {
            return false;
        }
        let offline = self.spans(Action::Offline, self.env.nodes[node].1);
        let (from, until) = offline.around(at).unwrap_or((Time::ZERO, NEVER));
        let is_lost = |it: &&Probe| {
            usize::from(it.node) == node
                && it.response == Response::Missing
                && (from..until).contains(&it.at)
        };
        let first = self.record.probes[target].iter().find(is_lost);
        let wait = |it: &Probe| {
            if it.took_ms >= 2_000 {
                1_000
            } else {
                it.took_ms
            }
        };
        first.is_some_and(|it| it.at + Duration::from_millis(wait(it).into()) + SECOND > until)
    }

    /// Whether this definition of a target allows `node` to check it.
    pub(crate) fn is_eligible(&self, edition: &Target, node: usize) -> bool {
        let is_inside = edition.from.is_empty() || edition.from.selects(self.zone(node));
        !edition.is_restricted() || is_inside
    }

    /// The key by which the nodes' results for a target are grouped. It is the node's zone if each zone
    /// checks the target separately, and otherwise `""` for all nodes.
    pub(crate) fn group(&self, edition: &Target, node: usize) -> &'a str {
        edition.each.map_or("", |_| self.zone(node))
    }

    fn verdict(
        &self,
        (target, edition): (usize, &Target),
        nodes: impl Iterator<Item = usize>,
        at: Time,
    ) -> Verdict {
        let mut fails = BTreeMap::new();
        for node in nodes.filter(|&node| self.is_eligible(edition, node)) {
            let sight = self.sight(target, node, at);
            let others = fails.insert(self.group(edition, node), sight.can_fail);
            if !sight.is_clear || others.is_some_and(|it| it != sight.can_fail) {
                return Verdict::Undefined;
            }
        }
        let failing = fails.values().filter(|it| **it).count();
        let zones = fails.len();
        match edition.each {
            _ if zones == 0 => Verdict::Unchecked,
            _ if failing == 0 => Verdict::Up,
            Some(DownIf::Majority) if failing * 2 <= zones => Verdict::Partial,
            Some(DownIf::All) if failing < zones => Verdict::Partial,
            _ => Verdict::Down,
        }
    }

    /// For each node, the verdict of the node and its connected peers over time; `None` while the node does
    /// not run.
    pub(crate) fn verdicts(&self, target: usize, edition: &Target) -> Vec<Series<Option<Verdict>>> {
        let mut all = vec![Series::default(); self.runs.len()];
        for at in self.instants(Some((Subject::Target, target))) {
            let moment = self.moment(at);
            let mut by_side = BTreeMap::new();
            for (series, side) in all.iter_mut().zip(&moment.sides) {
                let of = |&side: &usize| self.verdict((target, edition), moment.side(side), at);
                series.set(
                    at,
                    side.map(|side| *by_side.entry(side).or_insert_with_key(of)),
                );
            }
        }
        all
    }
}
