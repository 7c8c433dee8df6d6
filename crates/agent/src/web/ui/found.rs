//! The targets that match the filter of the overview page, by name or worst first.

use health::{Flags, Overview, Row, State};

use crate::handle::NodeHandle;
use crate::web::api::Filter;

/// How many values [`rank`] has.
pub(super) const RANKS: usize = 5;

/// Worst first: outages, unknown, stale, up and paused.
pub(super) const fn rank(flags: Flags) -> usize {
    match flags.stored_state() {
        State::Unknown if !flags.is_outage() => 1,
        State::Down | State::Unknown => 0,
        State::Up if flags.is_stale() => 2,
        State::Up => 3,
        State::Paused => 4,
    }
}

type Rows<'a, 'b> = Box<dyn Iterator<Item = (&'a Row, Flags)> + 'b>;

#[derive(Debug)]
pub(super) enum Found<'a> {
    /// The flags decide, so only the rows that are shown are read.
    ByFlags(&'a Overview, &'a Filter),
    /// The result of a search, by name.
    Listed(Vec<(&'a Row, Flags)>),
}

impl<'a> Found<'a> {
    pub(super) fn of(handle: &NodeHandle, overview: &'a Overview, filter: &'a Filter) -> Self {
        if filter.is_by_state_only() {
            return Self::ByFlags(overview, filter);
        }
        let rows = filter.candidates(&overview.view, None);
        let rows = rows.map(|row| (row, overview.flags(row)));
        let rows =
            rows.filter(|(row, flags)| filter.admits(*flags) && filter.describes(handle, row));
        Self::Listed(rows.collect())
    }

    pub(super) fn count(&self) -> usize {
        match self {
            Self::ByFlags(overview, filter) => overview.count(&|flags| filter.admits(flags)),
            Self::Listed(rows) => rows.len(),
        }
    }

    pub(super) fn by_name(&self) -> Rows<'a, '_> {
        self.with_rank(None)
    }

    pub(super) fn worst_first(&self) -> impl Iterator<Item = &'a Row> + use<'a, '_> {
        let rows = (0..RANKS).flat_map(|rank| self.with_rank(Some(rank)));
        rows.map(|(row, _)| row)
    }

    fn with_rank(&self, wanted: Option<usize>) -> Rows<'a, '_> {
        let has_rank = move |flags| wanted.is_none_or(|wanted| rank(flags) == wanted);
        match *self {
            Self::ByFlags(overview, filter) => {
                Box::new(overview.rows(None, &|flags| filter.admits(flags) && has_rank(flags)))
            }
            Self::Listed(ref rows) => {
                Box::new(rows.iter().copied().filter(move |it| has_rank(it.1)))
            }
        }
    }
}
