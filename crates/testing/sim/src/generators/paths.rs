//! Draws how the nodes reach targets and sinks, and faults that cut only one kind of path.

use super::Draw;
use crate::scenario::{Action, Detail};

impl Draw {
    /// Varies the network of about half of the scenarios that have sites.
    pub(super) fn paths(&mut self) {
        let has_sites = !self.scenario.sites.is_empty() && self.scenario.detail == Detail::Full;
        if !has_sites || self.rng.chance(50) {
            return;
        }

        let has_uplink = self.rng.chance(35);
        (self.scenario.nodes.iter_mut()).for_each(|it| it.uplink = has_uplink);

        // A router that resets connections is recognized only by a public sink that otherwise accepts them, and
        // only for public targets.
        let accepts = (self.scenario.steps.iter()).all(|it| it.action != Action::SinkDown);
        if accepts && self.rng.chance(15) {
            (self.scenario.sites.iter_mut()).for_each(|it| it.resets = true);
            return;
        }

        self.place_sinks();
        let mut faults = Vec::new();
        for index in 0..self.scenario.targets.len() {
            let kind = self.rng.below(8);
            let name = self.scenario.targets[index].name.clone();
            let target = &self.scenario.targets[index];
            if target.is_job() || target.local || target.unrelated || target.edition > 0 {
                continue;
            }
            for it in self
                .scenario
                .targets
                .iter_mut()
                .filter(|it| it.name == name)
            {
                (it.plugin, it.vpn, it.ipv6, it.proxy) =
                    (kind == 0, kind == 1, kind == 2, kind == 3);
            }

            let cuts = [
                None,
                Some(Action::NoVpn),
                Some(Action::NoIpv6),
                Some(Action::NoProxy),
            ];
            faults.extend(cuts.get(kind as usize).copied().flatten());
        }

        if !faults.is_empty() && self.rng.chance(50) {
            let span = self.span();
            let fault = self.pick(&faults);
            let site = self.pick(&self.scenario.nodes.clone()).site;
            self.add(span, fault, &site);
        }
    }

    /// Randomly moves all public sinks into the first node's network, or into a site that may fail.
    fn place_sinks(&mut self) {
        let (site, private) = match self.rng.below(4) {
            0 => (self.scenario.nodes[0].site.clone(), true),
            1 => ("hosting".to_owned(), false),
            _ => return,
        };
        for sink in self.scenario.sinks.iter_mut().filter(|it| !it.private) {
            (sink.site, sink.private) = (site.clone(), private);
        }
    }
}
