//! The links between sites and between nodes as tables: who reaches whom, how, and how fast.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use agent::handle::links::{MemberLink, Pair, Reach};
use health::MemberState;
use health::MemberView;
use health::text;
use maud::{Html, html};

use super::{Sites, site_name};

/// The most nodes that get a row and a column each.
pub(super) const NODES_MAX: usize = 12;
const SITES_MAX: usize = 24;
/// The most links that are listed when the nodes have no table.
const LISTED_MAX: usize = 30;

type Reports = HashMap<Pair, Reach>;

/// A row and a column: one site or one node.
struct Party<'a> {
    name: &'a str,
    /// The site of a node.
    site: &'a str,
    members: &'a [&'a MemberView],
}

pub(super) fn show(sites: &Sites<'_>, reports: &Reports) -> Html {
    let by_site = Vec::from_iter(sites.iter().map(|(zone, members)| Party {
        name: site_name(zone),
        site: "",
        members,
    }));
    let by_node = sites.values().flat_map(|members| members.chunks(1));

    let by_node = Vec::from_iter(by_node.map(|members| Party {
        name: &members[0].name,
        site: if sites.len() > 1 {
            &members[0].zone
        } else {
            ""
        },
        members,
    }));

    let has_nodes = by_node.len() <= NODES_MAX;
    // With one site, or with one node in each, the table of nodes says the same.
    let has_sites = !has_nodes || (2..by_node.len()).contains(&sites.len());
    html! {
        @if has_sites && sites.len() <= SITES_MAX { (table("site-links", "Links between sites", &by_site, reports)) }
        @if !has_nodes { (exceptions(&by_node, reports)) }
        @else if by_node.len() > 1 { (table("node-links", "Links between nodes", &by_node, reports)) }
    }
}

fn table(id: &str, title: &str, parties: &[Party<'_>], reports: &Reports) -> Html {
    let name = |party: &Party<'_>| html! { (party.name) @if !party.site.is_empty() { " " small { (party.site) } } };
    html! {
        section.card id=(id) {
            h2 { (title) " " small { "round-trip time from each row to each column" } }
            div.matrix tabindex="0" role="region" aria-label=(title) {
                table {
                    thead { tr { td {} @for to in parties { th scope="col" { (name(to)) } } } }
                    tbody { @for from in parties {
                        tr { th scope="row" { (name(from)) } @for to in parties { (cell(from, to, reports)) } }
                    } }
                }
            }
        }
    }
}

/// Summarizes the links from all members of `from` to all of `to`, with their median time.
fn cell(from: &Party<'_>, to: &Party<'_>, reports: &Reports) -> Html {
    let mut routes = BTreeSet::new();
    let mut times = Vec::new();
    let mut pairs = 0;
    let mut broken = 0;
    let mut is_relayed = false;

    for from in from.members {
        for to in to.members.iter().filter(|to| to.name != from.name) {
            pairs += 1;
            match report(from, to, reports) {
                Some(Reach::Link(link)) => {
                    routes.insert(route(link));
                    times.extend(link.rtt);
                    is_relayed |= link.via.is_some();
                }
                Some(Reach::Unreachable) => broken += 1,
                None => {}
            }
        }
    }

    times.sort_unstable();
    let routes = Vec::from_iter(routes);
    let look = match () {
        () if pairs == 0 => "itself",
        () if routes.is_empty() && broken > 0 => "broken",
        () if routes.is_empty() => "silent",
        () if is_relayed || broken > 0 => "indirect",
        () => "direct",
    };

    html! {
        td class=(look) {
            @match look {
                "itself" => "–",
                "broken" => b { "unreachable" },
                "silent" => "unknown",
                _ => {
                    @if let Some(median) = times.get(times.len() / 2) { b { (text::latency(*median)) } " " }
                    small { (routes[..routes.len().min(3)].join(", ")) @if routes.len() > 3 { ", …" } }
                    @if broken > 0 { " " small.down { (broken) " of " (pairs) " unreachable" } }
                }
            }
        }
    }
}

/// The last reports of a node that has died since are outdated.
fn report<'a>(from: &MemberView, to: &MemberView, reports: &'a Reports) -> Option<&'a Reach> {
    let pair = (Arc::clone(&from.name), Arc::clone(&to.name));
    reports
        .get(&pair)
        .filter(|_| from.state != MemberState::Dead)
}

fn route(link: &MemberLink) -> String {
    match &link.via {
        Some(via) => format!("relay via {via}"),
        None => link.transport.to_uppercase(),
    }
}

/// The links between live nodes that do not use UDP, the broken ones first.
fn exceptions(nodes: &[Party<'_>], reports: &Reports) -> Html {
    let live = || {
        nodes
            .iter()
            .map(|it| it.members[0])
            .filter(|it| it.state != MemberState::Dead)
    };

    let mut found = Vec::new();
    let mut direct = 0;
    for (from, to) in live().flat_map(|from| live().map(move |to| (from, to))) {
        match report(from, to, reports) {
            Some(Reach::Link(link)) if link.transport == "udp" => direct += 1,
            Some(Reach::Link(link)) => found.push((from, to, Some(link))),
            Some(Reach::Unreachable) => found.push((from, to, None)),
            None => {}
        }
    }

    found.sort_by_key(|(.., link)| link.map(|link| link.via.is_none()));
    let unknown = live().count() * live().count().saturating_sub(1) - direct - found.len();
    html! {
        section #node-links.card {
            h2 { "Links between live nodes" }
            p { (direct) " use UDP, " (found.len()) " do not, and " (unknown) " are unknown." }
            ul.rows { @for (from, to, link) in found.iter().take(LISTED_MAX) {
                li {
                    span { (from.name) " → " (to.name) }
                    @if let Some(link) = link {
                        span { (route(link)) @if let Some(rtt) = link.rtt { ", " (text::latency(rtt)) } }
                    } @else { b.down { "unreachable" } }
                }
            } }
            @if found.len() > LISTED_MAX { p.quiet { "and " (found.len() - LISTED_MAX) " more" } }
        }
    }
}
