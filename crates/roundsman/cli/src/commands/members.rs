//! `members`: lists the cluster's nodes as seen by one node.

use api::{Member, Members};

use crate::client::Client;
use crate::failure::Failure;
use crate::out;
use crate::table::{plain, rows};

pub(crate) fn members(node: &Client, json: bool) -> Result<(), Failure> {
    if json {
        return node.print("/v1/members");
    }

    let members: Members = node.get("/v1/members")?;
    let items = &members.items;
    let cells: Vec<[String; 9]> = items.iter().map(row).collect();

    let differs = |it: &&Member| it.file_in_effect == Some(false) && it.state == "alive";
    let differing = Vec::from_iter(items.iter().filter(differs).map(|it| plain(&it.name)));

    let headings = [
        "NAME", "STATE", "ADDRESS", "ZONE", "WEIGHT", "OWNED", "VERSION", "LINK", "RTT",
    ];
    for line in rows(headings, &cells, out::columns()) {
        out::print_line(line);
    }

    let in_zones = items.iter().filter(|m| m.zone_checks > 0);
    let counts = in_zones.map(|m| format!("{} on {}", m.zone_checks, plain(&m.name)));
    let counts = counts.collect::<Vec<_>>().join(", ");
    if !counts.is_empty() {
        out::print_line(format!("per-zone checks, in addition to OWNED: {counts}"));
    }

    if members.joined == Some(false) {
        out::print_line("this node has not joined its cluster and runs alone");
    }
    for failure in &members.join_failures {
        out::print_line(format!("cannot join {}", plain(&failure.message)));
    }
    if !differing.is_empty() {
        out::print_line(format!(
            "the config file on {} is not in effect; deploy the same file to all nodes, \
                 or run `roundsman reload --force` on the node with the correct file",
            differing.join(", ")
        ));
    }
    Ok(())
}

fn row(member: &Member) -> [String; 9] {
    let link = member.link.clone().unwrap_or_default();
    let cells = [
        &member.name,
        &member.state,
        &member.address,
        &member.zone,
        &member.weight.to_string(),
        &member.owned.to_string(),
        &member.version,
        &link
            .via
            .map_or(link.transport, |via| format!("relay via {via}")),
        &link
            .rtt_ms
            .map(|ms| format!("{ms:.1}ms"))
            .unwrap_or_default(),
    ];
    cells.map(|cell| plain(cell))
}
