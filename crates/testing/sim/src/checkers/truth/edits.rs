//! Works out when operators changed a target, and when a node lists a given version of its definition.

use std::collections::BTreeSet;

use super::{SECOND, Truth, extent};
use crate::environment::Effect;
use crate::scenario::{Action, Names, Target};
use crate::spans::Spans;

impl Truth<'_> {
    /// Returns the times when an operator added, removed or changed this target.
    pub(crate) fn edits_of(&self, target: usize) -> Spans {
        self.edits_by(target, |edition| edition)
    }

    /// Returns the times when an operator added or removed this target.
    pub(crate) fn removals_of(&self, target: usize) -> Spans {
        self.edits_by(target, |_| 0)
    }

    /// Returns the times when a step changes this target, through the API or in a config file. Once two
    /// config files have disagreed about the target, every later reload or deployment counts as a change.
    /// `version` maps an edition to the value that is compared. Pass a constant function to count only
    /// additions and removals.
    fn edits_by(&self, target: usize, version: fn(u32) -> u32) -> Spans {
        let env = self.env;
        let in_file = |(names, edition): (&Names, u32)| {
            let entry = env.edition(target, edition);
            let entry = entry.filter(|it| !it.api && names.selects(self.name(target)));
            entry.map(|it| version(it.edition))
        };
        let mut seen = BTreeSet::from_iter(env.nodes.iter().map(|it| in_file((&it.0.file, 0))));
        let is_edit = |it: &&Effect| match it.step.action {
            Action::Put | Action::Delete => it.on.binary_search(&target).is_ok(),
            Action::Reload | Action::Deploy => {
                seen.insert(in_file((&it.step.targets, it.step.edition)));
                seen.len() > 1
            }
            _ => false,
        };
        env.effects.iter().filter(is_edit).map(extent).collect()
    }

    /// Returns the times when a node lists this version of a target, and no operator has paused it.
    pub(crate) fn lists(&self, node: usize, target: usize, edition: &Target) -> Spans {
        let is_it = |shown| {
            self.env
                .edition(target, shown)
                .is_some_and(|it| it.edition == edition.edition)
        };
        let listed =
            self.record.nodes[node].shows(target, |it| !edition.paused && is_it(it.edition));
        listed - &self.spans(Action::Pause, target).recently(SECOND * 3)
    }
}
