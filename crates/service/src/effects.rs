//! Computes how an edit changes which sinks, windows, silences, pauses and status pages apply to targets.
//!
//! These select targets by name, title, group or label, so changing one of those can detach a target from its
//! pager. Forms, the API and `diff` all report the result of [`compare`].

mod files;
mod filters;
mod offers;

use std::sync::Arc;

use agent::handle::NodeHandle;
use health::{Definition, View};

use crate::format::some_names;
use crate::targets::routing::{Routing, is_matched};
pub use files::of_config;
pub(crate) use filters::Kind;
pub use filters::{Filter, Filters, accepted_values};
pub use offers::Offer;

/// A target before and after an edit.
#[derive(Clone, Debug)]
pub struct Edit {
    /// The present definition.
    pub old: Arc<Definition>,
    /// The definition that replaces it.
    pub new: Arc<Definition>,
}

impl Edit {
    /// Whether any filter could tell the two definitions apart.
    fn is_visible(&self) -> bool {
        let Self { old, new } = self;

        old.name != new.name
            || old.title != new.title
            || old.group != new.group
            || old.labels != new.labels
            || old.notify() != new.notify()
    }
}

/// The targets that one filter loses or gains, by title.
#[derive(Clone, Debug)]
pub struct Effect {
    filter: Filter,
    lost: Vec<String>,
    gained: Vec<String>,
}

impl Effect {
    /// One sentence for the lost targets, and one for the gained ones.
    pub fn sentences(&self) -> impl Iterator<Item = String> {
        let changes = [("no longer", &self.lost), ("now", &self.gained)];
        let changes = changes.into_iter().filter(|(_, titles)| !titles.is_empty());

        changes.map(|(adverb, titles)| {
            let verb = self.filter.verb();
            format!("{} {adverb} {verb} {}", self.filter, some_names(titles))
        })
    }
}

/// The difference for each filter of `before` that has one. A filter that `after` lacks loses all its targets.
fn compare(before: &Filters, after: &Filters, edits: impl Iterator<Item = Edit>) -> Vec<Effect> {
    let mut comparisons = Vec::from_iter(before.iter().map(|filter| {
        let successor = after.find(filter);
        let is_changed = successor != Some(filter);
        let effect = Effect {
            filter: filter.clone(),
            lost: Vec::new(),
            gained: Vec::new(),
        };
        (effect, successor, is_changed)
    }));

    for edit in edits {
        let is_visible = edit.is_visible();
        for (effect, successor, is_changed) in &mut comparisons {
            if !is_visible && !*is_changed {
                continue;
            }

            let applied = effect.filter.selects(&edit.old);
            let applies = successor.is_some_and(|filter| filter.selects(&edit.new));
            if applied && !applies {
                effect.lost.push(edit.new.title().to_owned());
            } else if applies && !applied {
                effect.gained.push(edit.new.title().to_owned());
            }
        }
    }

    let effects = comparisons.into_iter().map(|(effect, ..)| effect);
    effects
        .filter(|effect| !effect.lost.is_empty() || !effect.gained.is_empty())
        .collect()
}

/// Every target, as an edit that leaves it as it is.
fn unedited(view: &View) -> impl Iterator<Item = Edit> {
    view.rows(None).map(|row| {
        let old = row.definition();
        let new = Arc::clone(&old);
        Edit { old, new }
    })
}

fn sentences(effects: &[Effect]) -> Vec<String> {
    effects.iter().flat_map(Effect::sentences).collect()
}

/// The warnings about the edit of one target.
pub(crate) fn of_target(handle: &NodeHandle, edit: &Edit) -> Vec<String> {
    if !edit.is_visible() {
        return Vec::new();
    }

    let filters = Filters::of(handle);
    let effects = compare(&filters, &filters, std::iter::once(edit.clone()));

    let mut warnings = sentences(&effects);
    warnings.extend(still_matched(
        handle,
        std::slice::from_ref(edit),
        &removed_ticks(edit),
    ));
    warnings
}

/// The warnings about the replacement of the filters `before` by those `after`. This may visit every target.
pub(crate) async fn of_filters(
    handle: &NodeHandle,
    before: Filters,
    after: Filters,
) -> Vec<String> {
    if before == after {
        return Vec::new();
    }

    let view = handle.view.load_full();
    let comparison = move || sentences(&compare(&before, &after, unedited(&view)));
    let warnings = tokio::task::spawn_blocking(comparison).await;
    warnings.expect("a comparison does not panic")
}

/// The sinks that a target names before an edit, but not after it.
#[must_use]
pub fn removed_ticks(edit: &Edit) -> Vec<Arc<str>> {
    let ticks = edit.old.notify().iter();
    let removed = ticks.filter(|sink| !edit.new.notify().contains(sink));

    removed.cloned().collect()
}

/// Says which of the `unticked` sinks go on receiving the alerts of the edited targets.
fn still_matched(handle: &NodeHandle, edits: &[Edit], unticked: &[Arc<str>]) -> Vec<String> {
    if unticked.is_empty() {
        return Vec::new();
    }

    let routing = Routing::of(handle);
    let sinks = routing.sinks().iter();
    let sinks = sinks.filter(|sink| unticked.contains(&sink.name));

    let sentences = sinks.filter_map(|sink| {
        let matched = edits.iter().filter(|edit| is_matched(sink, &edit.new));
        let titles = Vec::from_iter(matched.map(|edit| edit.new.title().to_owned()));
        (!titles.is_empty()).then(|| {
            format!(
                "the notification '{}' still receives the alerts of {}, because its own filter applies; \
                 to stop that, change the notification's filter",
                sink.name,
                some_names(&titles)
            )
        })
    });
    sentences.collect()
}

/// What a form shows before it saves targets.
#[derive(Debug, Default)]
pub struct Review {
    /// Everything that changes besides the ticks, and the removed ticks that change nothing.
    pub warnings: Vec<String>,
    /// The updates with which a filter would keep its targets.
    pub offers: Vec<Offer>,
}

impl Review {
    /// Reviews `edits`, in which the user has also removed the ticks of the sinks `unticked`.
    pub async fn of(handle: &NodeHandle, edits: &[Edit], unticked: &[Arc<str>]) -> Self {
        // The form itself shows the ticks, so compare definitions that both have the new ones.
        let edits = Vec::from_iter(edits.iter().map(|edit| {
            let ticks = edit.new.notify().iter().cloned();
            let old = Definition::clone(&edit.old).with_notify(ticks);
            Edit {
                old: Arc::new(old),
                new: Arc::clone(&edit.new),
            }
        }));

        let filters = Filters::of(handle);
        let effects = compare(&filters, &filters, edits.iter().cloned());
        let mut warnings = sentences(&effects);
        warnings.extend(still_matched(handle, &edits, unticked));

        let detached = effects.into_iter().filter(|effect| !effect.lost.is_empty());
        let detached = detached.map(|effect| effect.filter);
        let stored = Vec::from_iter(detached.filter(|filter| filter.is_stored(handle)));
        if stored.is_empty() {
            let offers = Vec::new();
            return Self { warnings, offers };
        }

        let view = handle.view.load_full();
        let search = move || offers::find(&view, &stored, &edits);
        let offers = tokio::task::spawn_blocking(search).await;
        Self {
            warnings,
            offers: offers.expect("a comparison does not panic"),
        }
    }
}
