//! `rebalanser groups` and `rebalanser delete-group`.

use std::process::ExitCode;

use rebalanser::{Deletion, Group, GroupSummary};
use serde_json::json;

use super::operate::{announce_wait, explain};
use crate::arguments::Connection;
use crate::{Failure, open, out};

pub(crate) async fn groups(connection: &Connection, json: bool) -> Result<ExitCode, Failure> {
    let groups = rebalanser::groups(open(connection)?)
        .await
        .map_err(explain)?;

    if json {
        let object = |group: &GroupSummary| {
            json!({
                "name": group.name,
                "members": group.members,
                "resources": group.resources,
                "unserved": group.unserved,
            })
        };
        out::json(&Vec::from_iter(groups.iter().map(object)));
    } else if groups.is_empty() {
        out::print("the registry has no groups");
    } else {
        let row = |group: &GroupSummary| {
            let counts = [group.members, group.resources, group.unserved];
            let [members, resources, unserved] = counts.map(|count| count.to_string());
            [group.name.to_string(), members, resources, unserved]
        };
        let rows: Vec<_> = groups.iter().map(row).collect();
        out::table(["GROUP", "MEMBERS", "RESOURCES", "UNSERVED"], &rows);
    }

    Ok(ExitCode::SUCCESS)
}

pub(crate) async fn delete(
    connection: &Connection,
    name: &str,
    json: bool,
) -> Result<ExitCode, Failure> {
    let group = Group::new(open(connection)?, name);
    let waits = "if the group lists members, this waits up to their TTL for a heartbeat";
    let why = match announce_wait(group.delete(), waits)
        .await
        .map_err(explain)?
    {
        Deletion::Deleted => {
            let document = json!({ "group": name, "deleted": true });
            out::result(json, &format!("deleted the group {name}"), &document);
            return Ok(ExitCode::SUCCESS);
        }
        Deletion::NoSuchGroup => {
            "the registry has no such group; run `rebalanser groups` to list the groups".to_owned()
        }
        Deletion::Alive(member) => format!("its member {member} is alive; stop all members first"),
        Deletion::Unresponsive(member) => format!(
            "its member {member} is unresponsive and runs with --silence wait; make sure that its \
             commands have stopped, then remove it with `rebalanser forget`"
        ),
        Deletion::Interrupted(member) => format!(
            "{member} joined during the deletion, and some resources may already be deleted; stop \
             all members, then try again"
        ),
        other => format!("{other:?}"),
    };

    let text = format!("cannot delete the group {name}: {why}");
    Err(Failure::other(out::plain(&text)))
}
