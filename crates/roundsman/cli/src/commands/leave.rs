//! `drain`, `leave` and `forget`: cluster membership operations.

use crate::client::{Client, segment};
use crate::failure::Failure;
use crate::out;
use crate::table::plain;

pub(crate) fn drain(node: &Client) -> Result<(), Failure> {
    node.post("/v1/drain")?;
    out::print_line(
        "draining: other nodes are taking over this node's targets; run `roundsman members` \
         to see the progress",
    );
    Ok(())
}

/// Makes the node hand over its targets, leave the cluster and exit.
pub(crate) fn leave(node: &Client) -> Result<(), Failure> {
    node.post("/v1/leave")?;
    out::print_line(
        "leaving: the node will exit when its targets have been handed over, within 10 s",
    );
    Ok(())
}

pub(crate) fn forget(node: &Client, member: &str) -> Result<(), Failure> {
    let name = segment(member);
    node.post(&format!("/v1/members/{name}/forget"))?;
    out::print_line(format!("removed {} from the cluster", plain(member)));
    Ok(())
}
