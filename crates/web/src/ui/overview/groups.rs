//! The groups as tiles: each with its counts as a bar, the worst first.

use std::cmp::Reverse;

use health::{Group, Overview, State};
use maud::{Markup, html};

use super::found::CASELESS_MAX;
use super::options::ListOptions;
use crate::ui::common::{format, parts};

/// How many groups are shown; the rest are found by search.
const SHOWN: usize = 24;
/// The tiles that fit in one row. Healthy groups beyond them are folded.
const ROW: usize = 6;

/// The search for the targets without a group.
const NO_GROUP: &str = "group:\"\"";

/// All groups, if there is more than one.
pub(super) fn strip(overview: &Overview, options: &ListOptions) -> Markup {
    let mut groups: Vec<&Group> = overview.groups.iter().collect();
    if groups.len() <= CASELESS_MAX {
        groups.sort_by_cached_key(|it| {
            (it.name.is_none(), it.name.as_deref().map(str::to_lowercase))
        });
    }
    groups.sort_by_key(|it| {
        let problems = (it.counts.down + it.unconfirmed, it.counts.unknown);
        Reverse((is_chosen(it, options), problems))
    });

    let hidden = groups.len().saturating_sub(SHOWN);
    groups.truncate(SHOWN);
    let needs_attention = |it: &&Group| {
        is_chosen(it, options) || it.counts.down + it.unconfirmed + it.counts.unknown > 0
    };
    let open = groups.partition_point(needs_attention).max(ROW);
    let (open, folded) = groups.split_at(open.min(groups.len()));

    html! {
        section.groups data-live="groups" aria-label="Groups" {
            @if groups.len() > 1 { ul { @for group in open { li { (one(group, options)) } } } }
            @if folded.len() + hidden > 0 {
                details.folded #more-groups {
                    summary { (format::count(folded.len() + hidden, "more group")) }
                    ul {
                        @for group in folded { li { (one(group, options)) } }
                        @if hidden > 0 { li.more { "and " (hidden) " more: search for group:NAME" } }
                    }
                }
            }
        }
    }
}

fn is_chosen(group: &Group, options: &ListOptions) -> bool {
    match group.name.as_deref() {
        Some(name) => options.given("group") == name,
        None => options.given("q") == NO_GROUP,
    }
}

fn one(group: &Group, options: &ListOptions) -> Markup {
    let name = group.name.as_deref();
    let is_chosen = is_chosen(group, options);
    let search = match name {
        Some(_) => options.query.get("q").filter(|text| *text != NO_GROUP),
        None => (!is_chosen).then_some(NO_GROUP),
    };
    let address = options.address(&[("group", name.filter(|_| !is_chosen)), ("q", search)]);
    html! {
        a.group href=(address) aria-current=[is_chosen.then_some("true")] {
            span.name { (name.unwrap_or("no group")) } " "
            span.tally {
                @for state in State::ALL {
                    @let count = group.counts.of(state);
                    @if count > 0 { span class=(state.name()) { (count) " " (state.name()) } " " }
                }
            }
            (parts::shares("share", &State::ALL.map(|state| (state.name(), group.counts.of(state) as u64))))
        }
    }
}
