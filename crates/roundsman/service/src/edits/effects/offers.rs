//! Finds the update with which a filter selects exactly the same targets after an edit as before it.
//!
//! The update is a guess: it gives each label the values that the edited targets now have. It is offered only
//! after it has been tested against every target.

use std::collections::{BTreeSet, HashMap};

use health::alerting::{Matcher, label_name};
use health::{Definition, View};
use notify::config::{any_of, listed_values};

use super::filters::{accepted_values, accepts};
use super::{Edit, Filter, unedited};

/// New matchers for a filter.
#[derive(Clone, Debug)]
pub struct Offer {
    pub(crate) filter: Filter,
    /// These have the old and the new values, so they select the targets while those are being written.
    pub(crate) widened: Box<[Matcher]>,
    /// These remain afterwards.
    pub(crate) updated: Box<[Matcher]>,
}

impl Offer {
    /// What accepting the offer does.
    #[must_use]
    pub fn sentence(&self) -> String {
        let describe = |matcher: &Matcher| {
            let values = listed_values(matcher).join("' or '");
            format!("{} '{values}'", matcher.name)
        };

        let old = self.filter.matchers.iter().flatten();
        let changed = self.updated.iter().zip(old).filter(|(new, old)| new != old);
        let changes = Vec::from_iter(changed.map(|(new, _)| describe(new)));

        format!(
            "update {} to {}, so that it keeps its targets",
            self.filter,
            changes.join(" and ")
        )
    }
}

/// The offers for filters that lose targets in `edits`. This visits every target.
pub(super) fn find(view: &View, filters: &[Filter], edits: &[Edit]) -> Vec<Offer> {
    let guesses = filters.iter().flat_map(|filter| guesses(filter, edits));
    let mut candidates = Vec::from_iter(guesses.map(|offer| {
        let mut updated = offer.filter.clone();
        updated.matchers = Some(offer.updated.clone());
        (offer, updated)
    }));

    let edited: HashMap<&str, &Edit> = edits.iter().map(|it| (&*it.old.name, it)).collect();
    for target in unedited(view) {
        if candidates.is_empty() {
            break;
        }

        let edit = edited.get(&*target.old.name).copied().unwrap_or(&target);
        candidates.retain(|(offer, updated)| {
            offer.filter.selects(&edit.old) == updated.selects(&edit.new)
        });
    }

    let mut offers = Vec::from_iter(candidates.into_iter().map(|(offer, _)| offer));
    offers.dedup_by(|later, earlier| later.filter == earlier.filter);
    offers
}

/// The update that replaces the old values, followed by the one that keeps them.
fn guesses(filter: &Filter, edits: &[Edit]) -> Vec<Offer> {
    let is_lost = |edit: &&Edit| filter.selects(&edit.old) && !filter.selects(&edit.new);
    let lost = Vec::from_iter(edits.iter().filter(is_lost));

    let matchers = filter.matchers.iter().flatten();
    let updates: Option<Vec<Update>> = matchers.map(|it| Update::of(it, &lost)).collect();
    let Some(updates) = updates else {
        return Vec::new();
    };

    let widened: Box<[Matcher]> = updates.iter().map(|it| it.widened.clone()).collect();
    let replaced = updates.into_iter().map(|it| it.replaced).collect();

    let offers = [replaced, widened.clone()].map(|updated| Offer {
        filter: filter.clone(),
        widened: widened.clone(),
        updated,
    });
    offers.into()
}

/// The two ways to make one matcher accept the lost targets again.
struct Update {
    widened: Matcher,
    replaced: Matcher,
}

impl Update {
    /// `None` if the matcher is no plain list of values, or a target no longer has its label.
    fn of(matcher: &Matcher, lost: &[&Edit]) -> Option<Self> {
        let rejected = lost.iter().filter(|edit| !accepts(matcher, &edit.new));
        let rejected = Vec::from_iter(rejected);
        if rejected.is_empty() {
            return Some(Self {
                widened: matcher.clone(),
                replaced: matcher.clone(),
            });
        }

        let label = &*matcher.name;
        let old = accepted_values(matcher)?;
        let added = rejected.iter().map(|edit| value_of(&edit.new, label));
        let added: BTreeSet<String> = added.collect::<Option<_>>()?;

        let was_used = |value: &String| {
            let only = Matcher::equal(label, value);
            rejected.iter().any(|edit| accepts(&only, &edit.old))
        };
        let kept = old.iter().filter(|value| !was_used(value));

        Some(Self {
            widened: any_of(label, &Vec::from_iter(old.iter().chain(&added))),
            replaced: any_of(label, &Vec::from_iter(kept.chain(&added))),
        })
    }
}

/// A value of a label that selects the target. The permanent name survives the next change of the title.
fn value_of(target: &Definition, label: &str) -> Option<String> {
    let mut labels = target.labels.iter();
    let own = labels.find(|(name, _)| **name == *label || label_name(name) == label);
    let own = own.map(|(_, value)| value);

    let value = match label {
        "group" => target.group.as_ref().or(own),
        "target" => Some(&target.name),
        "name" | "instance" => own.or(Some(&target.name)),
        _ => own,
    };
    value.map(ToString::to_string)
}
