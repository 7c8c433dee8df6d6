//! Finds the past occurrences of the maintenance windows that cover a target.
//!
//! Older releases did not store past occurrences, so they are computed from the windows that exist now.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use base::Wall;
use health::Row;
use health::alerting::{Kind, Matcher, Patterns};
use health::text::thousands;
use history::ledger::{Span, Spans};
use notify::MaintenanceWindow;

use crate::error::Error;

/// Bounds the time and the memory of a report.
const OCCURRENCES_MAX: usize = 1_000_000;

#[derive(Debug, Default)]
pub(super) struct Maintenance {
    windows: Vec<(Box<[Matcher]>, Spans)>,
    /// By the indexes of the windows, because most targets share the same few.
    unions: BTreeMap<Vec<usize>, Spans>,
    occurrences: usize,
}

impl Maintenance {
    pub(crate) fn new(windows: &[MaintenanceWindow], span: Span) -> Result<Self, Error> {
        let mut all = Self::default();
        for window in windows {
            let spans = occurrences(window, span);
            charge(&mut all.occurrences, spans.len())?;
            if !spans.is_empty() {
                all.windows
                    .push((window.of.clone(), Spans::from_iter(spans)));
            }
        }
        Ok(all)
    }

    pub(crate) fn of(&mut self, row: &Row) -> Result<&Spans, Error> {
        let target = row.definition();
        let patterns = Patterns(notify::pattern_matches);
        let selects = |matcher: &Matcher| matcher.selects(&target, Kind::Outage, patterns);
        let windows = &self.windows;
        let covering = (0..windows.len()).filter(|at| windows[*at].0.iter().all(selects));
        match self.unions.entry(covering.collect()) {
            Entry::Occupied(known) => Ok(known.into_mut()),
            Entry::Vacant(new) => {
                let parts = new.key().iter().flat_map(|at| windows[*at].1.parts());
                let parts = Vec::from_iter(parts);
                charge(&mut self.occurrences, parts.len())?;
                Ok(new.insert(Spans::from_iter(parts)))
            }
        }
    }
}

fn occurrences(window: &MaintenanceWindow, span: Span) -> Vec<Span> {
    let mut found = Vec::new();
    let mut at = span.from;
    loop {
        let limit = found.len().max(32);
        let next = window.next(Wall(at), limit).into_iter();
        let next = next.map(|(from, until)| Span {
            from: from.as_millisecond(),
            until: until.as_millisecond(),
        });
        let before = found.len();
        found.extend(next.take_while(|it| it.from < span.until));
        match found.last() {
            Some(last) if found.len() == before + limit && found.len() <= OCCURRENCES_MAX => {
                at = last.until;
            }
            _ => return found,
        }
    }
}

fn charge(total: &mut usize, count: usize) -> Result<(), Error> {
    *total += count;
    if *total <= OCCURRENCES_MAX {
        Ok(())
    } else {
        Err(Error::malformed(format!(
            "maintenance windows occur more than {} times in this report; choose a shorter range",
            thousands(OCCURRENCES_MAX)
        )))
    }
}
