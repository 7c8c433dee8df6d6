//! Keeps a view's sorted lists of names and titles up to date, and finds targets by their titles.

use std::sync::Arc;

use base::Slot;
use model::definition::is_zone_check;

use super::View;
use crate::targets::Row;

/// The order of a sorted list; `None` for a row that the list leaves out.
type Key = fn(&Row) -> Option<(&str, &str)>;

/// Both sides of a partition may give out the same title, so the name breaks ties.
pub(super) fn title_key(row: &Row) -> Option<(&str, &str)> {
    Some((row.own_title()?, row.name()))
}

fn target_key(row: &Row) -> Option<(&str, &str)> {
    Some((row.name(), "")).filter(|it| !is_zone_check(it.0))
}

fn zone_check_key(row: &Row) -> Option<(&str, &str)> {
    Some((row.name(), "")).filter(|it| is_zone_check(it.0))
}

impl View {
    /// The target that a user means by `text`: the one of that name, or else the first by name of those with
    /// that title. O(log n).
    #[must_use]
    pub fn resolve(&self, text: &str) -> Option<&Row> {
        self.get(text).or_else(|| {
            let at = (self.by_title).partition_point(|&slot| self.at(slot).title() < text);
            Some(self.at(*self.by_title.get(at)?)).filter(|row| row.title() == text)
        })
    }

    /// The name of the target that [`Self::resolve`] finds, or else `text`.
    #[must_use]
    pub fn name_of<'a>(&'a self, text: &'a str) -> &'a str {
        self.resolve(text).map_or(text, Row::name)
    }

    /// What the target `name` is shown as, also if it does not exist.
    #[must_use]
    pub fn title_of<'a>(&'a self, name: &'a str) -> &'a str {
        self.get(name).map_or(name, Row::title)
    }

    pub fn titled_rows(&self) -> impl ExactSizeIterator<Item = &Row> {
        self.by_title.iter().map(|&slot| self.at(slot))
    }

    /// Updates the lists of `before` for the slots whose name or title differs in this view.
    pub(super) fn update_names(&mut self, before: &Self, renamed: &[Slot], retitled: &[Slot]) {
        self.by_name = self.merged(before, &before.by_name, renamed, target_key);
        self.zone_checks = self.merged(before, &before.zone_checks, renamed, zone_check_key);
        self.by_title = self.merged(before, &before.by_title, retitled, title_key);
    }

    /// Returns `list` of `before`, updated for the `changed` slots. Takes O(n + r log r) for n entries and
    /// r changed slots, unless none of them belongs in the list.
    fn merged(&self, before: &Self, list: &Arc<[Slot]>, changed: &[Slot], key: Key) -> Arc<[Slot]> {
        // Service discovery makes many small changes to a large index. To keep them cheap, search for the
        // position of each edit, and copy the entries between edits without reading their names.
        let removed = changed
            .iter()
            .filter_map(|&slot| Some((key(before.row(slot)?)?, None)));
        let added = changed
            .iter()
            .filter_map(|&slot| Some((key(self.row(slot)?)?, Some(slot))));
        let mut edits = Vec::from_iter(removed.chain(added));
        if edits.is_empty() {
            return Arc::clone(list);
        }
        edits.sort_unstable();

        let mut rest = &list[..];
        let mut merged = Vec::with_capacity(rest.len() + edits.len());
        // The loop below finds each edit's position by exponential search. Reading a name costs a cache miss,
        // so start with the mean distance between edits as the step size, which keeps the reads few.
        let distance = (rest.len() / edits.len()).max(1);
        for (place, added) in edits {
            let is_earlier = |slot: &Slot| key(before.at(*slot)) < Some(place);
            let mut bound = distance;
            while rest.get(bound - 1).is_some_and(is_earlier) {
                bound *= 2;
            }
            let run = rest[..rest.len().min(bound - 1)].partition_point(is_earlier);
            merged.extend_from_slice(&rest[..run]);
            merged.extend(added);
            rest = &rest[run + usize::from(added.is_none())..];
        }

        merged.extend_from_slice(rest);
        merged.into()
    }
}

#[cfg(test)]
mod tests {
    use base::{Version, Wall};
    use model::{Definition, ProbeSpec, Source, Status};

    use super::*;
    use crate::targets::OpenRow;

    fn set(view: &View, slot: u32, target: Option<(&str, &str)>) -> View {
        let row = target.map(|(name, title)| {
            let definition =
                Definition::new(name, ProbeSpec::http_get("http://a")).with_title(title);
            let origin = (Source::Api, false);
            let status = Status::new(Wall(0));
            OpenRow::new(Slot(slot), definition.into(), origin, status, None)
                .row()
                .clone()
        });
        view.with(Version::default(), [(Slot(slot), row)])
    }

    #[test]
    fn a_duplicate_title_means_the_same_target_in_any_order_of_arrival() {
        for names in [["a", "b"], ["b", "a"]] {
            let view = set(&View::empty(), 0, Some((names[0], "Shop")));
            let view = set(&view, 1, Some((names[1], "Shop")));
            assert_eq!(view.name_of("Shop"), "a");
            assert_eq!(
                set(&view, 2, Some(("Shop", "Other"))).name_of("Shop"),
                "Shop"
            );
        }
    }

    #[test]
    fn only_current_titles_are_listed() {
        let view = set(&View::empty(), 0, Some(("a", "One")));
        let view = set(&view, 1, Some(("b", "b")));
        let view = set(&view, 0, Some(("a", "Two")));
        assert!(view.resolve("One").is_none());
        assert_eq!((view.name_of("Two"), view.titled_rows().len()), ("a", 1));
        assert_eq!(set(&view, 0, Some(("c", "Two"))).name_of("Two"), "c");
        for gone in [None, Some(("a", "a"))] {
            assert_eq!(set(&view, 0, gone).titled_rows().len(), 0);
        }
    }
}
