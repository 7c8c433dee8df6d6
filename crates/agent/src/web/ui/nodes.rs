//! The list of cluster members with their state, target count and link.

use health::{Overview, Seat};
use maud::{Markup, html};

use super::parts;
use crate::handle::NodeHandle;
use crate::web::api::zones::owned;
use crate::web::link::MemberLink;

/// The most nodes to show, unhealthy ones first. `roundsman members` lists all.
const SHOWN: usize = 24;

const ANOTHER_FILE: &str = "This node's config file is not in effect: deploy the same file to all nodes, or run \
     `roundsman reload --force` on this node";

/// Renders the members, or an empty placeholder for a standalone node.
pub(super) fn strip(handle: &NodeHandle, overview: &Overview) -> Markup {
    let joining = handle.joining.load();
    let Some(fleet) = overview.view.fleet() else {
        return html! { section.groups data-live="nodes" aria-label="Nodes" {} };
    };
    let mut seats: Vec<&Seat> = fleet.members.iter().filter(|s| s.state != "left").collect();
    seats.sort_by_key(|seat| (shape(seat) == "up", &seat.name));
    let hidden = seats.len().saturating_sub(SHOWN);
    let (seen, known) = fleet.seen_of_known();
    html! {
        section.groups data-live="nodes" aria-label="Nodes" {
            h2 { "Nodes " small {
                @if joining.is_alone { "this node has not joined its cluster" }
                @else { (seen) " of " (known) " reachable" }
            } }
            ul {
                @for seat in seats.iter().take(SHOWN) { li { (one(seat, &fleet.me, MemberLink::of(handle, fleet, seat), owned(seat, overview))) } }
            }
            @if hidden > 0 { p.more { "and " (hidden) " more" } }
            @for failure in joining.failures.iter().take(SHOWN) {
                p.more { (parts::shape("down")) " Cannot join " (failure) }
            }
        }
    }
}

fn one(
    seat: &Seat,
    me: &str,
    link: Option<MemberLink>,
    (targets, zone_checks): (u32, u32),
) -> Markup {
    html! {
        span.group title=(seat.address) {
            span.name { (parts::shape(shape(seat))) " " (seat.name)
                @if *seat.name == *me { small { " (this one)" } }
            } " "
            span.tally {
                @if seat.state == "alive" { span {
                    (targets) @if targets == 1 { " target" } @else { " targets" }
                    @if zone_checks > 0 { ", " (zone_checks) " per-zone" }
                } }
                @else { span class=(shape(seat)) { (seat.state) } }
                @if let Some(link) = link {
                    " " span title="The link from this node, and its round-trip time" {
                        (link.transport)
                        @if let Some(via) = link.via { " via " (via) }
                        @if let Some(rtt) = link.rtt { (format!(" {:.1} ms", rtt.as_secs_f64() * 1e3)) }
                    }
                }
                @if seat.is_draining && seat.state == "alive" { " " span { "draining" } }
                @if seat.file == Some(false) && seat.state == "alive" {
                    " " span title=(ANOTHER_FILE) { "different config file" }
                }
            }
        }
    }
}

/// The target state whose icon represents this member's state.
fn shape(seat: &Seat) -> &'static str {
    match seat.state {
        "alive" if seat.is_draining => "paused",
        "alive" => "up",
        "suspect" => "unknown",
        _ => "down",
    }
}
