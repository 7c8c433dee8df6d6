//! Adds the targets whose names are free, and compares the others with those of the node.

use std::collections::HashSet;
use std::sync::Arc;

use config::items::node_of;
use config_reader::Diagnostic;
use health::Definition;
use net::Guard;
use serde_json::Value;
use tokio::task::JoinSet;

use super::{Outcome, Run, names};
use crate::edits::{hosts, targets, titles};

/// The targets that are written together, so that they share a disk commit without filling the node's queue.
const BATCH: usize = 500;

pub(super) struct Target {
    /// Its position in the request.
    pub(super) at: usize,
    pub(super) definition: Definition,
    /// Whether it has the key `notify`.
    pub(super) has_ticks: bool,
}

/// A target of the request, and the node's target with that name.
pub(super) struct Existing {
    pub(super) source: Target,
    pub(super) current: Arc<Definition>,
}

impl Run {
    pub(super) fn read_target(&mut self, at: usize, name: &str, settings: &Value) {
        // API clients must not read the node's environment, so no variable is defined.
        match probes::target::parse_target_node(name, node_of(settings), &|_| None) {
            Ok(mut definition) => {
                targets::assign_node(&self.handle, &mut definition);
                let address = probes::safe_address(&definition.probe);
                if !address.is_empty() {
                    self.outcomes.result.items[at].description += &format!(" {address}");
                }
                let has_ticks = settings.get("notify").is_some();
                self.new.push(Target {
                    at,
                    definition,
                    has_ticks,
                });
            }
            Err(_) if self.handle.view().resolve(name).is_some() => {
                self.outcomes
                    .settle(at, Ok(Outcome::Skipped("another target has this name")));
            }
            Err(errors) => self.outcomes.fail(at, Diagnostic::join(errors)),
        }
    }

    /// Fails the new targets that could never connect.
    pub(super) async fn check_target_addresses(&mut self) {
        let view = self.handle.view_owned();
        let guard = Guard::opening(self.handle.settings().allow_targets.clone());
        let new = Vec::from_iter(
            self.new
                .iter()
                .filter(|it| view.resolve(&it.definition.name).is_none()),
        );
        let definitions = Vec::from_iter(new.iter().map(|it| it.definition.clone()));
        for (index, why) in hosts::restricted(&guard, &definitions).await {
            self.outcomes.fail(new[index].at, why);
        }
        self.keep_added();
    }

    pub(super) fn set_existing_aside(&mut self) {
        let view = self.handle.view_owned();
        for source in std::mem::take(&mut self.new) {
            let Some(row) = view.resolve(&source.definition.name) else {
                self.new.push(source);
                continue;
            };

            let current = row.definition();
            let outcome = if probes::safe_address(&current.probe)
                == probes::safe_address(&source.definition.probe)
            {
                Outcome::Exists
            } else {
                Outcome::Skipped(
                    "a target with this name checks another address; rename it in the file, and import again",
                )
            };
            self.outcomes.settle(source.at, Ok(outcome));
            self.existing.push(Existing { source, current });
        }

        let differing = self
            .existing
            .iter()
            .filter(|it| it.differs())
            .map(|it| it.source.at);
        self.outcomes.warn_about(
            differing,
            "these targets already exist with other settings, which are kept",
        );
    }

    /// Applies the rules of a write.
    pub(super) fn admit_targets(&mut self) {
        let view = self.handle.view_owned();
        let mut taken = HashSet::new();
        let mut admit = |definition: &Definition| -> Result<(), Diagnostic> {
            targets::reject_reserved_label(definition)?;
            titles::admit(&view, definition)?;
            targets::reject_program(definition)?;
            let mut own = [&definition.name].into_iter().chain(&definition.title);
            own.find(|name| !taken.insert(Arc::clone(name)))
                .map_or(Ok(()), |name| Err(names::duplicate(name)))
        };
        for target in &self.new {
            if let Err(error) = admit(&target.definition) {
                self.outcomes.fail(target.at, error);
            }
        }
        self.keep_added();
    }

    pub(super) async fn add_targets(&mut self) {
        let Some(editor) = &self.editor else { return };
        for batch in self.new.chunks(BATCH) {
            let writes = batch.iter().map(|target| {
                let editor = editor.clone();
                let at = target.at;
                let definition = target.definition.clone();
                async move {
                    // Other nodes, and most writes of the API, do not wait for the lock.
                    if editor.handle.view().resolve(&definition.name).is_some() {
                        return (at, Ok(Outcome::Exists));
                    }
                    // `tick` has checked the sinks, and allows placeholders.
                    let defined = editor.define_with_any_sinks(definition).await;
                    (at, defined.map(|_| Outcome::Added))
                }
            });
            for (at, outcome) in JoinSet::from_iter(writes).join_all().await {
                self.outcomes.settle(at, outcome.map_err(Into::into));
            }
        }

        self.keep_added();
    }

    fn keep_added(&mut self) {
        self.new.retain(|it| self.outcomes.is_added(it.at));
    }
}

impl Existing {
    /// Ignores the title and further labels. The sinks are compared once their names are known.
    fn differs(&self) -> bool {
        let check = |target: &Definition| Definition {
            name: Arc::default(),
            title: None,
            labels: Box::default(),
            networks: None,
            ..target.clone().with_notify([])
        };
        let source = &self.source.definition;
        check(source) != check(&self.current)
            || source
                .labels
                .iter()
                .any(|it| !self.current.labels.contains(it))
    }
}
