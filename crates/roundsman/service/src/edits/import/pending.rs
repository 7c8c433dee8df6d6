//! Lets a later import add the ticks whose sinks an earlier one could not save.
//!
//! A target names `NAME (not imported)` in place of such a sink. `NAME` itself may belong to another team,
//! or to a sink that the user has deleted on purpose.

use std::sync::Arc;

use health::Definition;
use health::alerting::Sink;

use super::Run;
use super::sinks::{Route, reaches};

/// The tick that stands for `sink`, unless it would be too long.
pub(super) fn placeholder(sink: &str) -> Option<Arc<str>> {
    let name = format!("{sink}{}", Sink::PLACEHOLDER_SUFFIX);
    (name.len() <= Sink::NAME_MAX).then(|| name.into())
}

pub(super) fn is_placeholder(tick: &str) -> bool {
    tick.ends_with(Sink::PLACEHOLDER_SUFFIX)
}

impl Run {
    /// Replaces the placeholders of existing targets with the sinks that the node now has.
    pub(super) async fn complete_ticks(&mut self, routes: &[Route]) {
        let mut completed = Vec::new();
        for target in &mut self.existing {
            let at = target.source.at;
            // Most writes of the API do not wait for the lock, so the target may have changed.
            let view = self.handle.view_owned();
            let Some(definition) = view
                .get(&target.current.name)
                .and_then(|row| complete(&row.definition(), &target.source.definition, routes))
            else {
                continue;
            };

            if let Some(editor) = &self.editor
                && let Err(error) = editor.define_target(definition.clone()).await
            {
                self.outcomes.fail(at, error.into());
                continue;
            }
            target.current = Arc::new(definition);
            completed.push(at);
        }

        self.outcomes.completed = completed.len();
        self.outcomes.warn_about(
            completed,
            "these targets get the notifications that an earlier import left out",
        );
    }
}

/// `current` with sinks in place of their placeholders, or `None` if nothing changes.
fn complete(current: &Definition, source: &Definition, routes: &[Route]) -> Option<Definition> {
    let mut ticks = current.notify().to_vec();
    for tick in &mut ticks {
        if let Some(name) = tick.strip_suffix(Sink::PLACEHOLDER_SUFFIX)
            && let Some(route) = routes.iter().find(|it| &*it.source.name == name)
            && let Some(sink) = &route.actual
            && reaches(source, &route.source)
            && probes::safe_address(&current.probe) == probes::safe_address(&source.probe)
        {
            *tick = Arc::clone(&sink.name);
        }
    }
    (ticks != current.notify()).then(|| current.clone().with_notify(ticks))
}
