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
    let keys = [
        "name", "state", "address", "zone", "weight", "owned", "version",
    ];
    let items = document["items"].as_array().map_or(&[][..], Vec::as_slice);
    let cells: Vec<[String; 7]> = items
        .iter()
        .map(|member| keys.map(|key| text(member, key)))
        .collect();
    let differs = |member: &&Value| member["file_in_effect"] == false && member["state"] == "alive";
    let differing: Vec<String> = items
        .iter()
        .filter(differs)
        .map(|m| text(m, "name"))
        .collect();
    let headings = [
        "NAME", "STATE", "ADDRESS", "ZONE", "WEIGHT", "OWNED", "VERSION",
    ];
    for line in rows(headings, &cells, out::columns()) {
        out::print_line(line);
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
