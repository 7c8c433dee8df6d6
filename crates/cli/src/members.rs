//! `members`: lists the cluster's nodes as seen by one node.

use serde_json::Value;

use crate::client::Client;
use crate::failure::Failure;
use crate::out;
use crate::table::{rows, text};

pub(crate) fn members(node: &Client, json: bool) -> Result<(), Failure> {
    let document = node.get("/v1/members")?;
    if json {
        out::json(&document);
        return Ok(());
    }
    let items = document["items"].as_array().map_or(&[][..], Vec::as_slice);
    let cells: Vec<[String; 9]> = items.iter().map(row).collect();
    let differs = |member: &&Value| member["file_in_effect"] == false && member["state"] == "alive";
    let differing: Vec<String> = items
        .iter()
        .filter(differs)
        .map(|m| text(m, "name"))
        .collect();
    let headings = [
        "NAME", "STATE", "ADDRESS", "ZONE", "WEIGHT", "OWNED", "VERSION", "LINK", "RTT",
    ];
    for line in rows(headings, &cells, out::columns()) {
        out::print_line(line);
    }
    let in_zones = items.iter().filter(|m| m["zone_checks"].as_u64() > Some(0));
    let counts = in_zones.map(|m| format!("{} on {}", text(m, "zone_checks"), text(m, "name")));
    let counts = counts.collect::<Vec<_>>().join(", ");
    if !counts.is_empty() {
        out::print_line(format!("per-zone checks, in addition to OWNED: {counts}"));
    }
    if document["joined"] == false {
        out::print_line("this node has not joined its cluster and runs alone");
    }
    for failure in document["join_failures"].as_array().into_iter().flatten() {
        out::print_line(format!("cannot join {}", text(failure, "message")));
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

fn row(member: &Value) -> [String; 9] {
    let link = &member["link"];
    let keys = [
        "name", "state", "address", "zone", "weight", "owned", "version", "link", "rtt",
    ];
    keys.map(
        |key| match (key, link["via"].is_string(), link["rtt_ms"].as_f64()) {
            ("link", true, _) => format!("relay via {}", text(link, "via")),
            ("link", false, _) => text(link, "transport"),
            ("rtt", _, Some(rtt_ms)) => format!("{rtt_ms:.1}ms"),
            _ => text(member, key),
        },
    )
}
