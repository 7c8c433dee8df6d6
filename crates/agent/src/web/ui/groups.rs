//! A strip of groups: each with its counts as a bar, the worst first.

use health::{Group, Overview, State};
use maud::{Markup, html};

use super::options::ListOptions;
use super::parts;

/// How many groups are shown; the rest are found by search.
const SHOWN: usize = 24;

/// All groups, if there is more than one.
pub(super) fn strip(overview: &Overview, options: &ListOptions) -> Markup {
    let mut groups: Vec<&Group> = overview.groups.iter().collect();
    groups.sort_by_key(|g| {
        (
            std::cmp::Reverse((g.counts.down + g.unconfirmed, g.counts.unknown)),
            g.name.is_none(),
        )
    });
    let hidden = groups.len().saturating_sub(SHOWN);
    html! {
        section.groups data-live="groups" aria-label="Groups" {
            @if groups.len() > 1 {
                h2 { "Groups" }
                ul {
                    @for group in groups.iter().take(SHOWN) { li { (one(group, options)) } }
                }
                @if hidden > 0 { p.more { "and " (hidden) " more, found by search" } }
            }
        }
    }
}

fn one(group: &Group, options: &ListOptions) -> Markup {
    let inside = html! {
        span.name { (group.name.as_deref().unwrap_or("no group")) } " "
        span.tally {
            @for state in State::ALL {
                @let count = group.counts.of(state);
                @if count > 0 { span class=(state.name()) { (count) " " (state.name()) } " " }
            }
        }
        (parts::shares("share", &State::ALL.map(|state| (state.name(), group.counts.of(state) as u64))))
    };
    let Some(name) = group.name.as_deref() else {
        return html! { span.group { (inside) } };
    };
    let is_chosen = options.given("group") == name;
    html! {
        a.group href=(options.address("group", (!is_chosen).then_some(name)))
            aria-current=[is_chosen.then_some("true")] { (inside) }
    }
}
