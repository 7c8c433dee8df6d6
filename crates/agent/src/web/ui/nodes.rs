//! The list of cluster members with their state, target count and link.

use health::{MemberView, Overview};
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
    let Some(cluster_view) = overview.view.cluster_view() else {
        return html! { section.groups data-live="nodes" aria-label="Nodes" {} };
    };
    let mut member_views: Vec<&MemberView> = cluster_view
        .members
        .iter()
        .filter(|s| s.state != "left")
        .collect();
    member_views.sort_by_key(|member_view| (shape(member_view) == "up", &member_view.name));
    let hidden = member_views.len().saturating_sub(SHOWN);
    let (seen, known) = cluster_view.seen_of_known();
    html! {
        section.groups data-live="nodes" aria-label="Nodes" {
            h2 { "Nodes " small {
                @if joining.is_alone { "this node has not joined its cluster" }
                @else { (seen) " of " (known) " reachable" }
            } }
            ul {
                @for member_view in member_views.iter().take(SHOWN) { li { (one(member_view, &cluster_view.me, MemberLink::of(handle, cluster_view, member_view), owned(member_view, overview))) } }
            }
            @if hidden > 0 { p.more { "and " (hidden) " more" } }
            @for failure in joining.failures.iter().take(SHOWN) {
                p.more { (parts::shape("down")) " Cannot join " (failure) }
            }
        }
    }
}

fn one(
    member_view: &MemberView,
    me: &str,
    link: Option<MemberLink>,
    (targets, zone_checks): (u32, u32),
) -> Markup {
    html! {
        span.group title=(member_view.address) {
            span.name { (parts::shape(shape(member_view))) " " (member_view.name)
                @if *member_view.name == *me { small { " (this one)" } }
            } " "
            span.tally {
                @if member_view.state == "alive" { span {
                    (targets) @if targets == 1 { " target" } @else { " targets" }
                    @if zone_checks > 0 { ", " (zone_checks) " per-zone" }
                } }
                @else { span class=(shape(member_view)) { (member_view.state) } }
                @if let Some(link) = link {
                    " " span title="The link from this node, and its round-trip time" {
                        (link.transport)
                        @if let Some(via) = link.via { " via " (via) }
                        @if let Some(rtt) = link.rtt { (format!(" {:.1} ms", rtt.as_secs_f64() * 1e3)) }
                    }
                }
                @if member_view.is_draining && member_view.state == "alive" { " " span { "draining" } }
                @if member_view.file == Some(false) && member_view.state == "alive" {
                    " " span title=(ANOTHER_FILE) { "different config file" }
                }
            }
        }
    }
}

/// The target state whose icon represents this member's state.
fn shape(member_view: &MemberView) -> &'static str {
    match member_view.state {
        "alive" if member_view.is_draining => "paused",
        "alive" => "up",
        "suspect" => "unknown",
        _ => "down",
    }
}
