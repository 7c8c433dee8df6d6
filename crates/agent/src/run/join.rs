//! Resolves the names in `cluster.join` for as long as the node runs.
//!
//! Each name is resolved on its own thread, so that a slow name server delays nothing else. The
//! driver always receives the current addresses of all names together.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::mpsc::SyncSender;
use std::sync::{Arc, Mutex, PoisonError};

use base::Duration;
use tokio::sync::watch;
use transport::{Address, OwnAddress};

use crate::driver::Message;
use crate::handle::NodeHandle;

/// The time between lookups while the node has no peer.
const WHILE_ALONE: Duration = Duration::from_secs(2);
/// The time between lookups afterwards: a new record may lead to nodes that formed another group.
const WITH_PEERS: Duration = Duration::from_secs(15);

/// The join addresses that need no lookup, without this node's own.
pub(super) fn known(join: &[Address], own: OwnAddress) -> Vec<SocketAddr> {
    let literal = join.iter().filter_map(Address::literal);
    literal.flat_map(|one| own.peers_among(vec![one])).collect()
}

/// Starts the lookups; `own` is this node's cluster address.
pub(super) fn others(
    (join, own): (&[Address], &watch::Receiver<OwnAddress>),
    handle: &Arc<NodeHandle>,
    queue: &SyncSender<Message>,
) {
    let results = Arc::new(Mutex::new(BTreeMap::new()));
    for (index, name) in join.iter().cloned().enumerate() {
        let (handle, queue, results) = (Arc::clone(handle), queue.clone(), Arc::clone(&results));
        let own = own.clone();
        tokio::spawn(async move {
            loop {
                let own = *own.borrow();
                // A failed lookup keeps the previous addresses.
                if let Some(peers) = look_up(name.clone(), own).await {
                    let mut results = results.lock().unwrap_or_else(PoisonError::into_inner);
                    results.insert(index, peers);
                    let all = results.values().flatten().copied().collect();
                    let _ = queue.try_send(Message::Found(all));
                }
                let seen = handle.view.load().fleet().map(|it| it.seen_of_known().0);
                let has_peers = seen.is_some_and(|seen| seen > 1);
                tokio::time::sleep(if has_peers { WITH_PEERS } else { WHILE_ALONE }).await;
            }
        });
    }
}

async fn look_up(name: Address, own: OwnAddress) -> Option<Vec<SocketAddr>> {
    let lookup = move || name.resolve().ok().map(|found| own.peers_among(found));
    tokio::task::spawn_blocking(lookup).await.ok()?
}
