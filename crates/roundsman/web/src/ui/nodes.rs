//! `/nodes`: the links between the sites, and each site with its nodes.

mod matrix;

use std::collections::BTreeMap;

use agent::handle::{NodeHandle, links};
use axum::response::Response;
use config_reader::Remedy;
use health::MemberState;
use health::{ClusterView, MemberView, Overview};
use maud::{Html, html};
use service::state::overview::Freshness;
use service::targets::zones::owned;

use super::common::{format, parts};
use super::{Viewer, bad_request};
use crate::extract::Query;

const FAILURES_MAX: usize = 24;

const CLUSTER: &str = "\
cluster:
  listen: \"0.0.0.0:7718\"
  join: [\"first.example.org:7718\", \"second.example.org:7718\"]
  key_file: cluster.key";

/// The members of each zone.
type Sites<'a> = BTreeMap<&'a str, Vec<&'a MemberView>>;

/// `GET /nodes`.
pub(super) async fn show(viewer: Viewer, query: Query) -> Response {
    if let Err(why) = query.allow(&["fragment"], &[]) {
        return bad_request(&viewer, "Invalid query", &why);
    }
    let handle = &*viewer.app.handle;
    let overview = viewer.app.overview(Freshness::ThisView);
    let content = match overview.view.cluster_view() {
        Some(cluster) => clustered(handle, &overview, cluster).await,
        None => standalone(&viewer, &overview),
    };
    let content = html! { div data-live="nodes" { (content) } };
    viewer.live_page("Nodes", &content, query.get("fragment").is_some())
}

async fn clustered(handle: &NodeHandle, overview: &Overview, cluster: &ClusterView) -> Html {
    let mut sites = Sites::new();
    for member in cluster
        .members
        .iter()
        .filter(|it| it.state != MemberState::Left)
    {
        sites.entry(&member.zone).or_default().push(member);
    }

    let reports = links::all(handle, cluster).await;
    let (seen, known) = cluster.seen_of_known();
    let joining = handle.joining();
    html! {
        header.page {
            h1 { "Nodes" }
            p.quiet { (seen) " of " (known) " reachable" @if sites.len() > 1 { ", in " (sites.len()) " sites" } "." }
        }
        @if !joining.failures.is_empty() {
            section #join-failures.card {
                h2 { "Join addresses that lead to no member" }
                ul.rows { @for failure in joining.failures.iter().take(FAILURES_MAX) { li { span { "Cannot join " (failure) } } } }
            }
        }
        div.links { (matrix::show(&sites, &reports)) }
        div.sites {
            @for (zone, members) in &sites {
                section.card {
                    @let alive = members.iter().filter(|it| it.state == MemberState::Alive).count();
                    h2 { (site_name(zone)) " " small { (alive) " of " (members.len()) " reachable" } }
                    ul.rows { @for member in members { (node(member, &cluster.me, overview, members.len())) } }
                }
            }
        }
    }
}

const fn site_name(zone: &str) -> &str {
    if zone.is_empty() { "No zone" } else { zone }
}

fn node(member: &MemberView, me: &str, overview: &Overview, neighbours: usize) -> Html {
    let (targets, zone_checks) = owned(member, overview);
    let (look, state) = match member.state {
        MemberState::Alive if member.is_draining => ("paused", "draining"),
        MemberState::Alive => ("up", "alive"),
        MemberState::Suspect => ("unknown", "suspect"),
        other => ("down", other.name()),
    };
    let is_alive = member.state == MemberState::Alive;

    html! {
        li.brief[neighbours > matrix::NODES_MAX] data-key=(member.name) {
            div {
                b { (member.name) } " "
                @if *member.name == *me { span.badge { "this node" } }
                p.quiet.facts {
                    @if is_alive { span {
                        (format::count(targets as usize, "target"))
                        @if zone_checks > 0 { ", " (zone_checks) " per-zone" }
                    } }
                    @if !member.release.is_empty() { span { (member.release) } }
                    span.where-at { (member.address) }
                }
            }
            span class={ "state " (look) } { (parts::shape(look)) (state) }
            @if is_alive && member.file == Some(false) {
                p.differs {
                    span.badge.warning { (parts::shape("warning")) "different config file" }
                    " Deploy the same file to all nodes, or run " code { "roundsman reload --force" } " on this one."
                }
            }
        }
    }
}

fn standalone(viewer: &Viewer, overview: &Overview) -> Html {
    let handle = &viewer.app.handle;
    html! {
        header.page {
            h1 { "Nodes" }
            p.quiet {
                "The node " b { (handle.identity().name) } " runs alone and checks "
                (format::count(overview.view.len(), "target")) "."
            }
        }
        section.card.second-node {
            h2 { "Add a second node" }
            p { "Nodes share the checks, confirm outages from another site, and take over when one of them fails. Use three if you can." }
            ol.steps {
                li { "Create a key, copy the file to every machine, and make it readable only by the user that runs the node." (parts::copyable("Copy", "roundsman keygen > cluster.key")) }
                li { "Open port 7718 between the machines, for TCP and preferably for UDP." }
                li {
                    p {
                        "Add this section to this node's config file and to that of the new node, with your own addresses. Set "
                        code { "node.zone" } " to the name of the node's site." (viewer.steps(Remedy::AddToFile))
                    }
                    (parts::copyable("Copy as YAML", CLUSTER))
                }
                li { "Restart this node with the same data directory, and start the new one." (parts::copyable("Copy", "roundsman run FILE")) }
            }
        }
    }
}
