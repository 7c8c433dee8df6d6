//! Lists the containers of this node's Docker daemons, for the form of a target.

use agent::handle::NodeHandle;
use base::Duration;
use probes::docker::api::Status;
use probes::docker::{Client, DEFAULT_DAEMON};

/// Someone is waiting for the list.
const TIMEOUT: Duration = Duration::from_secs(5);

/// A container that a target can check.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Choice {
    pub name: String,
    pub is_running: bool,
}

/// The containers of `daemon` on `node`, sorted by name. Empty text stands for the default daemon and
/// for this node. The error says why there is no list.
pub async fn choices(handle: &NodeHandle, node: &str, daemon: &str) -> Result<Vec<Choice>, String> {
    let is_member = handle.view().cluster_view().is_some();
    if is_member && !node.is_empty() && *node != *handle.identity().name {
        return Err(format!(
            "only the web UI of node {node} can list its containers"
        ));
    }
    let daemon = if daemon.is_empty() {
        DEFAULT_DAEMON
    } else {
        daemon
    };
    let address = handle.settings().daemons.get(daemon)?.clone();
    let listed = Client::new(address).list(TIMEOUT).await?;
    let choices = listed.iter().filter_map(|container| {
        Some(Choice {
            name: container.name()?.to_owned(),
            is_running: container.state == Status::Running,
        })
    });
    let mut choices = Vec::from_iter(choices);
    choices.sort();
    Ok(choices)
}
