//! Works out when sinks and maintenance windows from the API apply.
//!
//! An item applies on a node while that node's API shows it. `checkers/items.rs` verifies that the API shows
//! what the operator has written.

use base::Time;

use super::{SECOND, Truth};
use crate::environment::Effect;
use crate::scenario::{Action, Subject, Target};
use crate::spans::Spans;

impl Truth<'_> {
    /// Returns the times when a node shows a version of an item whose step satisfies `holds`.
    fn shows_item(&self, node: usize, item: usize, holds: impl Fn(&Effect) -> bool) -> Spans {
        let versions = &self.record.nodes[node].items[item];
        versions.when(|version| version.is_some_and(|it| holds(&self.env.effects[it])))
    }

    /// Returns the times when a node has a sink. That is always the case for a sink from the config file.
    pub(crate) fn has_sink(&self, node: usize, sink: usize) -> Spans {
        match self.env.item_of(sink) {
            Some(item) => self.shows_item(node, item, |_| true),
            None => Spans::since(Time::ZERO),
        }
    }

    /// Returns the times when a node has a version of a sink that does not match the target.
    pub(crate) fn excludes(&self, node: usize, sink: usize, target: usize) -> Spans {
        let selects = |it: &Effect| it.step.targets.selects(self.name(target));
        let item = self.env.item_of(sink);
        item.map(|item| self.shows_item(node, item, selects))
            .unwrap_or_default()
    }

    /// Returns the times when a running node lacks a sink, or an operator changes that sink.
    pub(crate) fn sink_changes(&self, sink: usize) -> Spans {
        let Some(item) = self.env.item_of(sink) else {
            return Spans::default();
        };
        let lacks = |(node, _): (usize, _)| self.runs[node].clone() - &self.has_sink(node, sink);
        let writes = self.env.effects_on(Subject::Item, item).map(|it| it.from);
        Spans::from_iter(self.nodes().map(lacks)) | &Spans::after(writes, SECOND)
    }

    /// Returns, for each version of a window for this target, when the node has it and when it is open.
    fn windows_on(&self, node: usize, target: usize) -> impl Iterator<Item = (Spans, Spans)> {
        let versions = self.env.effects_of(&[Action::PutWindow]);
        let versions = versions.filter(move |it| it.step.targets.selects(self.name(target)));
        versions.map(move |version| {
            let shows = |&item: &usize| self.shows_item(node, item, |it| std::ptr::eq(it, version));
            let open = (version.from + version.step.delay, version.until);
            (
                version.on.iter().map(shows).collect(),
                Spans::from_iter([open]),
            )
        })
    }

    /// Returns the times when a node has an open window for the target, apart from its last second.
    pub(crate) fn in_window(&self, node: usize, target: usize) -> Spans {
        let certain = |(shown, open): (Spans, Spans)| {
            // A window opens by the node's clock, which may be a little behind.
            let open = open.iter().map(|it| (it.0 + SECOND / 20, it.1 - SECOND));
            shown & &open.collect()
        };
        self.windows_on(node, target).map(certain).collect()
    }

    /// Returns the times when any node may have an open window for the target. A wrong clock moves a window.
    pub(crate) fn windows(&self, target: usize) -> Spans {
        let all = self
            .nodes()
            .flat_map(|(node, _)| self.windows_on(node, target));
        all.map(|(shown, open)| shown & &(open | &self.wrong_clocks()))
            .collect()
    }

    /// Returns the times when a target may be checked early, because it was down when a window or a silence
    /// ended, or when a dependency recovered.
    pub(crate) fn rechecks(&self, target: usize, edition: &Target) -> Spans {
        let others = (0..self.env.targets.len()).filter(|_| !edition.depends_on.0.is_empty());
        let failures = others
            .filter(|it| *it != target)
            .map(|it| self.healthy(it).complement());
        let suppressed = Spans::from_iter(failures)
            | &self.windows(target)
            | &self.spans(Action::Silence, target);
        let span = self.bound(target);
        suppressed.recently(span) & &self.healthy(target).complement().recently(span)
    }

    /// Extends `suppressed` by the time for which a job may then wait for its next run. A restart adds a run.
    pub(crate) fn until_next_run(&self, target: usize, suppressed: &Spans) -> Spans {
        let job = self.env.original(target);
        suppressed.recently((job.every * 2 + Target::GRACE) * u32::from(job.is_job()))
    }

    /// Returns the times when a silence, an acknowledgement, a window or a version of the sink may suppress
    /// the target's alerts.
    pub(crate) fn muted(&self, sink: usize, target: usize) -> Spans {
        let excluded = self
            .nodes()
            .map(|(node, _)| self.excludes(node, sink, target));
        let silenced = self.spans(Action::Silence, target) | &self.acknowledged(target);
        Spans::from_iter(excluded) | &self.windows(target) | &silenced
    }
}
