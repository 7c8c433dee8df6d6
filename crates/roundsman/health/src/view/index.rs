//! Finds the targets of a group or label without a pass over all targets. The first reader that needs the
//! index builds it, and later views share it until a definition changes.

use std::sync::{Arc, OnceLock};

use base::hash64;

use super::View;
use crate::targets::Row;

/// The hash of a label or group, and the position in `View::by_name` of a target that has it.
type Posting = (u32, u32);

/// An inverted index: the sorted `Posting`s of all targets. Takes 8 bytes per label or group of a target.
#[derive(Clone, Debug, Default)]
pub(super) struct Index(Arc<OnceLock<Box<[Posting]>>>);

/// The index is derived from the rows, so it does not affect the equality of views.
impl PartialEq for Index {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Index {}

/// The hashes to index for a target's group and labels. The group is hashed as a label with an empty name.
fn terms<'a>(
    group: Option<&'a str>,
    labels: impl Iterator<Item = (&'a str, &'a str)>,
) -> impl Iterator<Item = u32> {
    let pairs = labels.chain(group.map(|group| ("", group)));
    pairs.map(|(key, value)| (hash64(key.as_bytes()) >> 32 ^ hash64(value.as_bytes())) as u32)
}

impl View {
    /// Like [`Self::rows`], but only the targets that may have this group and these labels.
    ///
    /// The result may include other targets, so the caller must verify each row. Only the group or label with
    /// the fewest targets is looked up, and only by its hash.
    pub fn candidates(
        &self,
        after: Option<&str>,
        group: Option<&str>,
        labels: &[(String, String)],
    ) -> impl Iterator<Item = &Row> + use<'_> {
        let from = self.position_after(after);
        let labels = labels.iter().map(|(key, value)| (&**key, &**value));
        let entries = terms(group, labels).map(|term| self.entries(term, from));
        let (indexed, all) = match entries.min_by_key(|entries| entries.len()) {
            Some(rarest) => (rarest, 0..0),
            None => (&[][..], from..self.len()),
        };
        let positions = indexed.iter().map(|(_, at)| *at as usize).chain(all);
        positions.map(|at| self.at(self.by_name[at]))
    }

    fn entries(&self, term: u32, from: usize) -> &[(u32, u32)] {
        let index = self.index.0.get_or_init(|| {
            let mut index = Vec::new();
            for (at, row) in (0..).zip(self.rows(None)) {
                index.extend(terms(row.group(), row.labels()).map(|term| (term, at)));
            }
            index.sort_unstable();
            index.dedup();
            index.into()
        });
        let start = index.partition_point(|&(of, at)| (of, at as usize) < (term, from));
        &index[start..index.partition_point(|&(of, _)| of <= term)]
    }
}

#[cfg(test)]
mod tests {
    use base::{Slot, Version, Wall};

    use super::*;
    use crate::OpenRow;
    use crate::targets::testing::definition;
    use model::{Definition, Source, Status};

    fn row(n: u32, group: u32, since: i64) -> (Slot, Option<Row>) {
        let definition = Arc::new(Definition {
            group: Some(format!("g{group}").into()),
            labels: [
                ("env".into(), "prod".into()),
                ("n".into(), n.to_string().into()),
            ]
            .into(),
            ..Definition::clone(&definition(&format!("t{n:03}")))
        });
        let status = Status::new(Wall(since));
        let row = OpenRow::new(Slot(n), definition, (Source::File, false), status, None);
        (Slot(n), Some(row.row().clone()))
    }

    #[test]
    fn the_index_finds_the_targets_of_a_group_or_label_as_definitions_change() {
        let visited = |view: &View, after, group, (key, value): (&str, &str)| -> Vec<u32> {
            let rows = view.candidates(after, group, &[(key.into(), value.into())]);
            rows.map(|row| row.slot.0).collect()
        };
        let version = Version::default();
        let prod = ("env", "prod");
        let view = View::empty().with(version, (0..900).map(|n| row(n, n % 300, 0)));
        assert_eq!(visited(&view, None, Some("g7"), prod), [7, 307, 607]);
        assert_eq!(visited(&view, Some("t307"), Some("g7"), prod), [607]);
        assert_eq!(visited(&view, None, None, ("n", "55")), [55]);
        assert!(visited(&view, None, None, ("env", "test")).is_empty());

        let view = view.with(version, [row(7, 7, 1)]);
        assert!(view.index.0.get().is_some());
        let view = view.with(version, [row(8, 7, 0)]);
        assert_eq!(visited(&view, None, Some("g7"), prod), [7, 8, 307, 607]);
        let view = view.with(version, [(Slot(7), None)]);
        assert_eq!(visited(&view, None, Some("g7"), prod), [8, 307, 607]);
    }
}
