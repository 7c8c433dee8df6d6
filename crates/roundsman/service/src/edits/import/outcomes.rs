//! Records what becomes of each item of an import.

use api::{ImportItem, ImportOutcome, ImportResult, ImportWarning};
use config_reader::{Diagnostic, Remedy};

use super::TARGETS;
use crate::items::Section;

/// What became of the items of an import.
#[derive(Debug)]
pub struct Outcomes {
    /// The response of the API.
    pub result: ImportResult,
    /// The position of the first item whose error has a remedy. Its steps are long, and the same for all.
    pub remedy: Option<(usize, Remedy)>,
    /// How many existing targets get a sink that an earlier import left out.
    pub completed: usize,
}

/// What became of an item that did not fail.
pub(super) enum Outcome {
    Added,
    Exists,
    /// The node does not get the item, because that would change what it has.
    Skipped(&'static str),
}

impl Outcomes {
    pub(super) fn of(items: &[ImportItem]) -> Self {
        let items = items.iter().map(|item| ImportOutcome {
            section: item.section.clone(),
            name: item.name.clone(),
            description: description(item),
            outcome: ImportOutcome::ADDED.to_owned(),
            ..ImportOutcome::default()
        });
        let result = ImportResult {
            items: items.collect(),
            warnings: Vec::new(),
        };
        Self {
            result,
            remedy: None,
            completed: 0,
        }
    }

    pub(super) fn settle(&mut self, at: usize, outcome: Result<Outcome, Diagnostic>) {
        let item = &mut self.result.items[at];
        let word = match outcome {
            Ok(Outcome::Added) => ImportOutcome::ADDED,
            Ok(Outcome::Exists) => ImportOutcome::EXISTS,
            Ok(Outcome::Skipped(why)) => {
                item.skipped = Some(why.to_owned());
                ImportOutcome::EXISTS
            }
            Err(error) => return self.fail(at, error),
        };
        word.clone_into(&mut item.outcome);
    }

    pub(super) fn fail(&mut self, at: usize, error: Diagnostic) {
        if let Some(remedy) = error.remedy
            && self.remedy.is_none_or(|(first, _)| at < first)
        {
            self.remedy = Some((at, remedy));
        }
        let item = &mut self.result.items[at];
        ImportOutcome::FAILED.clone_into(&mut item.outcome);
        item.error = Some(error.into());
    }

    /// Whether nothing has kept the item from being added so far.
    pub(super) fn is_added(&self, at: usize) -> bool {
        self.result.items[at].outcome == ImportOutcome::ADDED
    }

    /// Records the item's name on the node.
    pub(super) fn name(&mut self, at: usize, name: &str) {
        let item = &mut self.result.items[at];
        item.saved_as = (item.name != name).then(|| name.to_owned());
    }

    pub(super) fn warn(&mut self, text: impl Into<String>) {
        self.result.warnings.push(ImportWarning {
            text: text.into(),
            targets: Vec::new(),
        });
    }

    /// Warns about the targets at these positions, if there are any.
    pub(super) fn warn_about(
        &mut self,
        positions: impl IntoIterator<Item = usize>,
        text: impl Into<String>,
    ) {
        let targets = Vec::from_iter(
            positions
                .into_iter()
                .map(|at| self.result.items[at].name.clone()),
        );
        if !targets.is_empty() {
            self.result.warnings.push(ImportWarning {
                text: text.into(),
                targets,
            });
        }
    }
}

fn description(item: &ImportItem) -> String {
    let is_given = |kind: &&str| item.settings.0.contains_key(*kind);
    let (kind, noun) = match &*item.section {
        TARGETS => (probes::Probe::kinds().find(is_given), "target"),
        config::replicated::ALERTS => (notify::config::kinds().find(is_given), "sink"),
        other => (None, Section::named(other).map_or("item", |it| it.noun)),
    };
    kind.map_or_else(|| noun.to_owned(), |kind| format!("{kind} {noun}"))
}
