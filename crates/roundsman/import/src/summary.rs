//! What an import has carried over and what it has lost, for the preview, the result and the CLI.

use std::collections::BTreeMap;

use api::{ImportOutcome, ImportResult};

use crate::{Cause, Counts, Variable};

/// What the input calls a thing, in the order of the headline.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Noun {
    Monitor,
    Endpoint,
    #[default]
    Target,
    Notification,
    Domain,
    Window,
    Page,
}

impl Noun {
    pub(crate) const fn singular(self) -> &'static str {
        match self {
            Self::Monitor => "monitor",
            Self::Endpoint => "endpoint",
            Self::Target => "target",
            Self::Notification => "notification",
            Self::Domain => "domain",
            Self::Window => "maintenance window",
            Self::Page => "status page",
        }
    }
}

/// A thing in the input. A notification can be the origin of several sinks.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Origin {
    pub(crate) noun: Noun,
    pub(crate) id: String,
}

/// The things in the input, and whether each is imported.
#[derive(Clone, Debug, Default)]
pub(crate) struct Tally(BTreeMap<Origin, bool>);

impl Tally {
    /// A thing counts as imported only if all its parts are.
    pub(crate) fn record(&mut self, origin: Origin, is_imported: bool) {
        *self.0.entry(origin).or_insert(true) &= is_imported;
    }

    pub(crate) fn headline(&self) -> String {
        let mut by_noun = BTreeMap::<Noun, Vec<bool>>::new();
        for (origin, is_imported) in &self.0 {
            by_noun.entry(origin.noun).or_default().push(*is_imported);
        }
        let parts = by_noun.iter().map(|(noun, all)| {
            let imported = all.iter().filter(|it| **it).count();
            let ending = if all.len() == 1 { "" } else { "s" };
            format!("{imported} of {} {}{ending}", all.len(), noun.singular())
        });
        Vec::from_iter(parts).join(", ")
    }
}

/// The findings of a conversion, before a node has seen its items.
#[derive(Debug)]
pub struct Report {
    /// The values that the input refers to but does not contain.
    pub variables: Vec<Variable>,
    /// The monitors of unsupported types that can become port checks.
    pub servers: Vec<String>,
    /// For each column of a spreadsheet, a sentence on what it becomes.
    pub columns: Vec<String>,
    /// The outcome for the checks of the input.
    pub counts: Counts,
    /// An error with the likely cause, if no check was converted.
    pub why_empty: Option<String>,
    pub(crate) summary: Summary,
    pub(crate) tally: Tally,
    /// In the order of the items.
    pub(crate) origins: Vec<Origin>,
}

/// The outcome of an import, with the most important part first.
#[derive(Clone, Debug, Default)]
pub struct Summary {
    /// How much of the input the node has afterwards, as in "46 of 50 monitors, 3 of 4 notifications".
    pub headline: String,
    /// A sentence on what no import of this format carries over.
    pub left_behind: Option<&'static str>,
    /// The things that the headline lacks.
    pub not_imported: Vec<Cause>,
    /// The differences that can lose an alert, or that need an action.
    pub to_check: Vec<Cause>,
    /// All other differences.
    pub details: Vec<Cause>,
}

impl Report {
    /// Combines the findings with the node's response to the items.
    #[must_use]
    pub fn summary(&self, result: &ImportResult) -> Summary {
        let mut tally = self.tally.clone();
        let mut refused = BTreeMap::<&str, Vec<String>>::new();
        for (origin, item) in self.origins.iter().zip(&result.items) {
            if let Some(why) = item.error.as_ref().or(item.skipped.as_ref()) {
                tally.record(origin.clone(), false);
                refused
                    .entry(why)
                    .or_default()
                    .push(Summary::name_of(item).to_owned());
            }
        }

        let mut summary = self.summary.clone();
        summary.headline = tally.headline();
        summary
            .not_imported
            .extend(refused.into_iter().map(|(why, items)| match &items[..] {
                [only] => Cause {
                    text: format!("{only}: {why}"),
                    items: Vec::new(),
                },
                _ => Cause {
                    text: why.to_owned(),
                    items,
                },
            }));
        let warnings = result.warnings.iter().map(|it| Cause {
            text: it.text.clone(),
            items: it.targets.clone(),
        });
        summary.to_check.extend(warnings);
        summary
    }
}

impl Summary {
    /// The name of an item, or the path of the page that has none.
    #[must_use]
    pub fn name_of(item: &ImportOutcome) -> &str {
        if item.name.is_empty() {
            "/status"
        } else {
            &item.name
        }
    }
}
