//! Divides the list into one section per group.
//!
//! The targets that need attention precede all sections, so neither a folded section nor a large healthy group
//! can hide one. The counts of the census say where each section begins, so a page reads only its own groups.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Range;

use health::{Group, Overview, Row, State};
use maud::{Html, html};

use super::found::Found;
use super::options::ListOptions;
use crate::ui::common::format;

/// The most groups that are listed although their section is not on the page. The search finds the others.
const ELSEWHERE_MAX: usize = 24;
/// The most groups that are sorted without regard to case. More keep the order of the census, which needs no sort.
const CASELESS_MAX: usize = 1_000;
/// The search for the targets without a group.
const NO_GROUP: &str = "group:\"\"";

/// The rows of one group on a page.
#[derive(Debug)]
pub(super) struct Section {
    pub(super) group: Group,
    /// The positions of its rows on the page.
    pub(super) rows: Range<usize>,
}

/// The groups of one page.
#[derive(Debug, Default)]
pub(super) struct Sections {
    pub(super) shown: Vec<Section>,
    /// The groups without a section on this page, the worst first.
    elsewhere: Vec<Group>,
    /// How many further groups there are.
    unlisted: usize,
}

pub(super) fn has_groups(overview: &Overview) -> bool {
    overview.groups.iter().any(|group| group.name.is_some())
}

/// The rows at these positions of the unfiltered list, and their sections.
pub(super) fn page(found: &Found<'_>, range: Range<usize>) -> (Vec<Row>, Sections) {
    let lifted = found.lifted();
    let urgent_count = found.count_not_up() + lifted.len();
    let mut lifted_by_group: BTreeMap<Option<&str>, usize> = BTreeMap::new();
    for (row, _) in &lifted {
        *lifted_by_group.entry(row.group()).or_default() += 1;
    }

    let mut rows = Vec::new();
    if range.start < urgent_count {
        let urgent = found.not_up().chain(lifted).take(range.end);
        rows.extend(urgent.skip(range.start).map(|(row, _)| row.clone()));
    }

    let mut shown = Vec::new();
    let mut elsewhere = Vec::new();
    let mut to_skip = range.start.saturating_sub(urgent_count);
    for group in by_name(&found.fleet.overview) {
        let lifted_count = lifted_by_group.get(&group.name.as_deref()).unwrap_or(&0);
        let size = (group.counts.up + group.counts.paused).saturating_sub(*lifted_count);
        let skipped = to_skip.min(size);
        let wanted = (size - skipped).min(range.len() - rows.len());
        to_skip -= skipped;
        if wanted == 0 {
            elsewhere.push(group);
            continue;
        }

        let first = rows.len();
        let own = found.healthy_in(group).skip(skipped).take(wanted);
        rows.extend(own.map(|(row, _)| row.clone()));
        shown.push(Section {
            group: group.clone(),
            rows: first..rows.len(),
        });
    }

    (rows, Sections::new(shown, elsewhere))
}

/// The groups by name, followed by the targets without one.
fn by_name(overview: &Overview) -> Vec<&Group> {
    let mut groups = Vec::from_iter(&overview.groups);
    if groups.len() <= CASELESS_MAX {
        groups.sort_by_cached_key(|group| {
            let name = group.name.as_deref().map(str::to_lowercase);
            (name.is_none(), name)
        });
    } else {
        // The targets without a group have no index, so the first page must not have to search for them.
        groups.sort_by_key(|group| group.name.is_none());
    }
    groups
}

impl Sections {
    fn new(shown: Vec<Section>, mut elsewhere: Vec<&Group>) -> Self {
        elsewhere.sort_by_key(|group| {
            Reverse((group.counts.down + group.unconfirmed, group.counts.unknown))
        });
        Self {
            shown,
            unlisted: elsewhere.len().saturating_sub(ELSEWHERE_MAX),
            elsewhere: elsewhere.into_iter().take(ELSEWHERE_MAX).cloned().collect(),
        }
    }

    /// The headings of the groups that have no section on this page. Each links to its targets.
    pub(super) fn others(&self, columns: usize, options: &ListOptions) -> Html {
        let link = |group: &Group| match group.name.as_deref() {
            Some(name) => options.address(&[("group", Some(name))]),
            None => options.address(&[("q", Some(NO_GROUP))]),
        };
        let more = format::count(self.unlisted, "more group");
        html! {
            @if !self.elsewhere.is_empty() {
                tbody #other-groups {
                    @for group in &self.elsewhere { (heading_row(columns, &html! { a href=(link(group)) { (summary(group)) } })) }
                    @if self.unlisted > 0 { (heading_row(columns, &html! { span.quiet { "and " (more) ": search for group:NAME" } })) }
                }
            }
        }
    }
}

impl Section {
    /// The section with its `rows`. A table cannot have rows within `details`, so the stylesheet hides them
    /// while the `details` in the heading is closed.
    pub(super) fn show(&self, columns: usize, rows: &Html) -> Html {
        let name = self.group.name.as_deref().unwrap_or_default();
        let id = format!("group-{:x}", base::hash64(name.as_bytes()));
        let heading = html! { details id={ (id) "-fold" } open data-remember { summary { (summary(&self.group)) } } };
        html! { tbody.section id=(id) { (heading_row(columns, &heading)) (rows) } }
    }
}

/// `columns` counts those before the latency, which narrow screens leave out.
fn heading_row(columns: usize, content: &Html) -> Html {
    html! { tr.heading { th colspan=(columns) scope="row" { (content) } td.latency {} td.error {} } }
}

/// A group's name and its counts by state.
fn summary(group: &Group) -> Html {
    html! {
        b { (group.name.as_deref().unwrap_or("No group")) }
        @for state in State::ALL {
            @let count = group.counts.of(state);
            @if count > 0 { " " span class={ "tally " (state.name()) } { (count) " " (state.name()) } }
        }
    }
}
