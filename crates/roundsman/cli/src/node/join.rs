//! Resolves the names in `cluster.join` for as long as the node runs.
//!
//! Each name is resolved on its own thread, so that a slow name server delays nothing else. The
//! driver always receives the current addresses of all names together.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::mpsc::SyncSender;

use agent::driver::Message;
use agent::handle::NodeHandle;
use base::Duration;
use tokio::sync::watch;
use transport::{Address, OwnAddress};

/// The time between lookups while the node has no peer.
const WHILE_ALONE: Duration = Duration::from_secs(2);
/// The time between lookups afterwards: a new record may lead to nodes that formed another group.
const WITH_PEERS: Duration = Duration::from_secs(15);
/// The same with `cluster.forget_unlisted_after`, where the quorum may depend on the result.
const WHILE_FORGETTING: Duration = Duration::from_secs(5);

/// One entry of the join list and the result of its lookups.
#[derive(Clone, Debug)]
pub(super) struct Entry {
    pub(super) name: Address,
    /// The other nodes' addresses from the last successful lookup.
    pub(super) peers: Vec<SocketAddr>,
    /// Whether that lookup also returned this node.
    pub(super) lists_this_node: bool,
    pub(super) is_resolved: bool,
    /// Whether it succeeded after the last [`Message::Listed`].
    is_fresh: bool,
}

impl Entry {
    pub(super) const fn new(name: Address) -> Self {
        Self {
            name,
            peers: Vec::new(),
            lists_this_node: false,
            is_resolved: false,
            is_fresh: false,
        }
    }

    /// Records the peers of a lookup and whether it returned this node. A failure keeps the
    /// previous addresses.
    pub(super) fn record(&mut self, found: Option<(Vec<SocketAddr>, bool)>) {
        (self.is_resolved, self.is_fresh) = (found.is_some(), found.is_some());
        if let Some(found) = found {
            (self.peers, self.lists_this_node) = found;
        }
    }
}

/// The join addresses that need no lookup, without this node's own.
pub(super) fn known(join: &[Address], own: OwnAddress) -> Vec<SocketAddr> {
    let literal = join.iter().filter_map(Address::literal);
    literal.filter(|address| !own.is(*address)).collect()
}

/// Starts the lookups, and returns their results.
pub(super) fn start(
    cluster: &config::Cluster,
    own: &watch::Receiver<OwnAddress>,
    handle: &Arc<NodeHandle>,
    queue: &SyncSender<Message>,
) -> watch::Receiver<Vec<Entry>> {
    let entries: Vec<Entry> = cluster.join.iter().cloned().map(Entry::new).collect();
    let (entries, results) = watch::channel(entries);
    let forgets = cluster.forget_unlisted_after.is_some();
    let with_peers = if forgets {
        WHILE_FORGETTING
    } else {
        WITH_PEERS
    };

    for (index, name) in cluster.join.iter().cloned().enumerate() {
        let handle = Arc::clone(handle);
        let queue = queue.clone();
        let entries = entries.clone();
        let own = own.clone();

        tokio::spawn(async move {
            loop {
                let own = *own.borrow();
                let found = look_up(name.clone(), own).await;
                entries.send_modify(|entries| {
                    entries[index].record(found);
                    // A message that a full queue drops is repeated after the next lookup.
                    if entries[index].is_resolved {
                        let _ = queue.try_send(Message::Found(peers(entries)));
                    }
                    if forgets && let Some(listed) = listing(entries) {
                        let _ = queue.try_send(listed);
                    }
                });

                let seen = handle.view().cluster_view().map(|it| it.seen_of_known().0);
                let has_peers = seen.is_some_and(|seen| seen > 1);
                tokio::time::sleep(if has_peers { with_peers } else { WHILE_ALONE }).await;
            }
        });
    }
    results
}

fn peers(entries: &[Entry]) -> Vec<SocketAddr> {
    let each = entries.iter().flat_map(|entry| &entry.peers);
    each.copied().collect()
}

/// The list of all nodes, once every entry has a new result. A list without this node is stale or
/// describes other nodes, so it counts as a failure.
fn listing(entries: &mut [Entry]) -> Option<Message> {
    let lists_this_node = entries.iter().any(|entry| entry.lists_this_node);
    if !lists_this_node || entries.iter().any(|entry| !entry.is_resolved) {
        return Some(Message::Listed(None));
    }
    if !entries.iter().all(|entry| entry.is_fresh) {
        return None;
    }
    entries.iter_mut().for_each(|entry| entry.is_fresh = false);
    Some(Message::Listed(Some(peers(entries))))
}

async fn look_up(name: Address, own: OwnAddress) -> Option<(Vec<SocketAddr>, bool)> {
    let lookup = move || match name.resolve() {
        Ok(found) => {
            let lists_this_node = found.iter().any(|address| own.is(*address));
            Some((own.peers_among(found), lists_this_node))
        }
        Err(error) => {
            tracing::debug!(event = "peer_lookup_failed", address = %name, error, "cannot resolve a node's address");
            None
        }
    };
    tokio::task::spawn_blocking(lookup).await.ok()?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listing_needs_a_new_result_for_every_entry_and_this_node_among_them() {
        let mut entries = ["pods:1", "hub:1"].map(|name| Entry::new(name.parse().unwrap()));
        let peer: SocketAddr = "10.0.0.2:1".parse().unwrap();
        let mut record = |index: usize, lists_this_node: Option<bool>| {
            entries[index].record(lists_this_node.map(|lists| (vec![peer], lists)));
            listing(&mut entries).map(|message| match message {
                Message::Listed(listed) => listed.is_some(),
                other => panic!("{other:?}"),
            })
        };
        assert_eq!(record(0, Some(true)), Some(false), "one entry is pending");
        assert_eq!(record(1, Some(false)), Some(true));
        assert_eq!(record(1, Some(false)), None, "the other lookup hangs");
        assert_eq!(record(0, None), Some(false));
        assert_eq!(record(0, Some(false)), Some(false), "this node is missing");
        assert_eq!(record(0, Some(true)), Some(true));
    }
}
