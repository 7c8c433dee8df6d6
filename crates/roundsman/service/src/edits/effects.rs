//! Computes how an edit changes which sinks, windows, silences, pauses and status pages apply to targets.
//!
//! These select targets by name, title, group or label, so changing one of those can detach a target from its
//! pager. Forms, the API and `diff` all report the result of `compare`.

mod files;
mod filters;
mod offers;

use std::cmp::Ordering;
use std::sync::Arc;

use agent::handle::NodeHandle;
use health::{Definition, View};

use crate::format::some_names;
pub(super) use files::of_config;
pub use filters::{Filter, Filters, accepted_values};
pub(crate) use filters::{Kind, Reach};
pub use offers::Offer;

/// A target before and after an edit.
#[derive(Clone, Debug)]
pub struct Edit {
    pub old: Arc<Definition>,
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
#[derive(Debug)]
struct Effect {
    filter: Filter,
    lost: Vec<String>,
    /// The filter still selects some warnings of these, but no longer their outages.
    narrowed: Vec<String>,
    gained: Vec<String>,
}

impl Effect {
    fn new(filter: &Filter) -> Self {
        Self {
            filter: filter.clone(),
            lost: Vec::new(),
            narrowed: Vec::new(),
            gained: Vec::new(),
        }
    }

    fn add(&mut self, target: &Definition, before: Reach, after: Reach) {
        let titles = match after.cmp(&before) {
            Ordering::Equal => return,
            Ordering::Greater => &mut self.gained,
            Ordering::Less if after == Reach::None => &mut self.lost,
            Ordering::Less => &mut self.narrowed,
        };
        titles.push(target.title().to_owned());
    }

    fn sentences(&self) -> impl Iterator<Item = String> {
        let verb = self.filter.verb();
        let changes = [
            (format!("no longer {verb}"), &self.lost),
            (
                "no longer applies to the outages of".to_owned(),
                &self.narrowed,
            ),
            (format!("now {verb}"), &self.gained),
        ];

        let changes = changes.into_iter().filter(|(_, titles)| !titles.is_empty());
        changes.map(|(change, titles)| format!("{} {change} {}", self.filter, some_names(titles)))
    }
}

/// The difference for each filter. One that is missing on a side selects nothing there.
fn compare(before: &Filters, after: &Filters, edits: impl Iterator<Item = Edit>) -> Vec<Effect> {
    let added = after.iter().filter(|filter| before.find(filter).is_none());
    let mut comparisons = Vec::from_iter(before.iter().chain(added).map(|filter| {
        let versions = [before.find(filter), after.find(filter)];
        (Effect::new(filter), versions, versions[0] != versions[1])
    }));

    let reach = |filter: Option<&Filter>, target: &Definition| {
        filter.map_or(Reach::None, |it| it.reach(target))
    };
    for edit in edits {
        let is_visible = edit.is_visible();
        for (effect, [old, new], is_changed) in &mut comparisons {
            if is_visible || *is_changed {
                effect.add(&edit.new, reach(*old, &edit.old), reach(*new, &edit.new));
            }
        }
    }

    let effects = comparisons.into_iter().map(|(effect, ..)| effect);
    effects.collect()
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

pub(crate) fn of_target(handle: &NodeHandle, edit: &Edit) -> Vec<String> {
    if !edit.is_visible() {
        return Vec::new();
    }

    let filters = Filters::of(handle);
    let effects = compare(&filters, &filters, std::iter::once(edit.clone()));

    let mut warnings = sentences(&effects);
    warnings.extend(still_matched(&filters, std::slice::from_ref(edit), &[]));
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

    let view = handle.view_owned();
    let comparison = move || sentences(&compare(&before, &after, unedited(&view)));
    let warnings = tokio::task::spawn_blocking(comparison).await;
    warnings.expect("a comparison does not panic")
}

/// Says which sinks go on receiving the alerts of edited targets although their ticks are removed. A bulk
/// change may also remove the ticks of the sinks `unticked` from targets that did not have them.
fn still_matched(filters: &Filters, edits: &[Edit], unticked: &[Arc<str>]) -> Vec<String> {
    let sentences = filters.iter().filter_map(|filter| {
        let matched = edits.iter().filter(|edit| {
            is_unticked(filter, edit, unticked) && filter.reach(&edit.new) == Reach::All
        });
        let titles = Vec::from_iter(matched.map(|edit| edit.new.title().to_owned()));

        (!titles.is_empty()).then(|| {
            let names = some_names(&titles);
            format!(
                "{filter} still receives the alerts of {names}, because its own filter applies; to stop \
                 that, change the notification's filter"
            )
        })
    });
    sentences.collect()
}

fn is_unticked(filter: &Filter, edit: &Edit, unticked: &[Arc<str>]) -> bool {
    filter.sink().is_some_and(|sink| {
        let is_removed = edit.old.notify().contains(sink) && !edit.new.notify().contains(sink);
        is_removed || unticked.contains(sink)
    })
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
    /// Reviews `edits`, in which the user has asked to remove the ticks of the sinks `unticked` from all targets.
    pub async fn of(handle: &NodeHandle, edits: &[Edit], unticked: &[Arc<str>]) -> Self {
        // The form itself shows the ticks, so compare definitions that both have the new ones.
        let compared = Vec::from_iter(edits.iter().map(|edit| {
            let ticks = edit.new.notify().iter().cloned();
            let old = Definition::clone(&edit.old).with_notify(ticks);
            Edit {
                old: Arc::new(old),
                new: Arc::clone(&edit.new),
            }
        }));

        let filters = Filters::of(handle);
        let effects = compare(&filters, &filters, compared.iter().cloned());
        let mut warnings = sentences(&effects);
        warnings.extend(still_matched(&filters, edits, unticked));

        let detached = effects.into_iter().filter(|effect| !effect.lost.is_empty());
        let detached = detached.map(|effect| effect.filter);
        let is_wanted = |filter: &Filter| !edits.iter().any(|it| is_unticked(filter, it, unticked));
        let stored = Vec::from_iter(detached.filter(|it| is_wanted(it) && it.is_stored(handle)));
        if stored.is_empty() {
            let offers = Vec::new();
            return Self { warnings, offers };
        }

        let view = handle.view_owned();
        let search = move || offers::find(&view, &stored, &compared);
        let offers = tokio::task::spawn_blocking(search).await;
        Self {
            warnings,
            offers: offers.expect("a comparison does not panic"),
        }
    }
}
