//! Works out which nodes a bad link affects, and when.

use base::Time;

use super::{LOSSY, Truth, extent};
use crate::environment::Effect;
use crate::scenario::Action;
use crate::spans::Spans;

impl Truth<'_> {
    /// Returns the times when congestion or a one-way cut may block messages between some connected nodes.
    pub(crate) fn broken_links(&self) -> Spans {
        self.nodes().map(|it| self.broken_link(it.0)).collect()
    }

    /// Returns the times when congestion or a one-way cut may block messages to or from this node.
    pub(crate) fn broken_link(&self, node: usize) -> Spans {
        self.spans(Action::Congest, self.env.nodes[node].1) | &self.on_links(&[Action::Cut], node)
    }

    /// Returns the times when two nodes need a relay, and none that runs has a working link.
    pub(crate) fn broken_relays(&self, a: usize, b: usize) -> Spans {
        let relays = self.nodes().filter(|it| it.0 != a && it.0 != b);
        let works = relays.map(|(node, _)| {
            let is_direct = |_: &_, at| self.can_dial(a, node, at) && self.can_dial(node, b, at);
            (self.when(None, is_direct) & &self.runs[node]) - &self.broken_link(node)
        });
        self.when(None, |_, at| !self.can_dial(a, b, at)) - &works.collect()
    }

    /// Whether the routers of their sites let one of two nodes connect to the other.
    pub(super) fn can_dial(&self, a: usize, b: usize, at: Time) -> bool {
        let sites = [a, b].map(|node| self.env.nodes[node].1);
        sites[0] == sites[1]
            || sites
                .iter()
                .any(|it| self.env.access(*it, at).is_dialable())
    }

    /// Returns the times when this node's packets can be lost or late.
    pub(crate) fn lossy_link(&self, node: usize) -> Spans {
        let site = self.env.nodes[node].1;
        if self.env.sites[site].loss > 0 && self.env.nodes.iter().any(|it| it.1 != site) {
            Spans::since(Time::ZERO)
        } else {
            self.on_links(&LOSSY, node)
        }
    }

    /// Returns the times when one of `actions` affects a link that begins or ends at this node.
    fn on_links(&self, actions: &[Action], node: usize) -> Spans {
        let affects = |it: &&Effect| it.on.contains(&node) || it.applies_to(node);
        let effects = self.env.effects_of(actions);
        effects.filter(affects).map(extent).collect()
    }

    /// Returns the times when `faults` affects `node`, or a node that has checked the target within B.
    pub(crate) fn on_way_of_results(
        &self,
        node: usize,
        target: usize,
        faults: impl Fn(usize) -> Spans,
    ) -> Spans {
        let of_owner = |(owner, _): (usize, _)| {
            let checks = self.record.probes[target].iter();
            let checks = checks.filter(|it| usize::from(it.node) == owner && !it.is_vote);
            Spans::after(checks.map(|it| it.at), self.bound(target)) & &faults(owner)
        };
        faults(node) | &self.nodes().map(of_owner).collect()
    }
}
