//! Outages with their length and cause, newest first.

use base::Wall;
use health::{Reason, State as Condition};
use maud::{Markup, html};

use crate::web::api::{Change, TargetDetails};
use crate::web::ui::{format, parts};

/// One outage, from its first transition to its end.
struct Outage<'a> {
    began: &'a Change,
    ended: Option<Wall>,
}

pub(super) fn card(details: &TargetDetails) -> Markup {
    let outages = outages(&details.changes);
    html! {
        @if !outages.is_empty() {
            section.card.wide aria-label="Outages" {
                h2 { "Outages " small { "in the known state changes" } }
                table.changes {
                    thead { tr {
                        th scope="col" { "Began (" span data-zone { "UTC" } ")" } th scope="col" { "Lasted" }
                        th.error scope="col" { "Why" }
                    } }
                    tbody {
                        @for outage in outages.iter().rev() {
                            @let began = outage.began.transition.at;
                            tr data-key={ "o" (outage.began.transition.number) } {
                                td.when { (parts::moment(began)) }
                                td.lasted {
                                    @match outage.ended {
                                        Some(end) => (format::span(format::between(began, end))),
                                        None => { b.down { (parts::ago(began, details.wall)) } " so far" }
                                    }
                                }
                                td.error { (outage.began.error().unwrap_or_default()) }
                            }
                        }
                    }
                }
            }
        }
    }
}

fn outages(changes: &[Change]) -> Vec<Outage<'_>> {
    let is_outage = |change: &Change| {
        let to = change.transition.to;
        to == Condition::Down || change.transition.reason == Reason::Unconfirmed
    };
    let mut outages: Vec<Outage<'_>> = Vec::new();
    for change in changes {
        let open = outages.last_mut().filter(|outage| outage.ended.is_none());
        match (open, is_outage(change)) {
            (None, true) => outages.push(Outage {
                began: change,
                ended: None,
            }),
            (Some(open), false) => open.ended = Some(change.transition.at),
            (None, false) | (Some(_), true) => {}
        }
    }
    outages
}
