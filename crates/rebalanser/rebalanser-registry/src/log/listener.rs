//! Accepts connections, within limits, and passes their requests to [`super::requests`].

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::net::TcpListener;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::sleep;
use tracing::{debug, warn};

use super::node::{Node, count};
use super::transport::{self, Stream};

/// Further connections are closed after their handshake.
const MAX_CONNECTIONS: usize = 16_384;
/// At this limit the oldest handshake is aborted, so that idle sockets cannot keep clients out.
const MAX_HANDSHAKES: usize = 512;
/// The delay after `accept` failed, for example for lack of file descriptors.
const ACCEPT_DELAY: Duration = Duration::from_millis(100);

/// All connections end with the task that runs this.
pub(super) async fn listen(listener: TcpListener, node: Arc<Node>) {
    let mut handshakes = JoinSet::new();
    let mut by_age = VecDeque::<AbortHandle>::new();
    let mut connections = JoinSet::new();

    loop {
        let open = connections.len() as u64;
        node.counters.connections.store(open, Ordering::Relaxed);
        tokio::select! {
            Some(_) = connections.join_next() => {}
            Some(ended) = handshakes.join_next() => match ended {
                Ok((from, Ok(stream))) => admit(&mut connections, &node, from, stream),
                Ok((from, Err(error))) => reject(&node, from, &error),
                Err(_) => count(&node.counters.failed_handshakes),
            },
            accepted = listener.accept() => match accepted {
                Ok((socket, from)) => {
                    by_age.retain(|handshake| !handshake.is_finished());
                    if by_age.len() >= MAX_HANDSHAKES && let Some(oldest) = by_age.pop_front() {
                        oldest.abort();
                    }
                    let tls = node.tls.clone();
                    let handshake = async move { (from, transport::accept(socket, tls.as_ref()).await) };
                    by_age.push_back(handshakes.spawn(handshake));
                }
                Err(error) => {
                    if node.may_warn("accept") {
                        warn!(event = "log_accept_failed", %error, "cannot accept connections");
                    }
                    sleep(ACCEPT_DELAY).await;
                }
            },
        }
    }
}

fn admit(connections: &mut JoinSet<()>, node: &Arc<Node>, from: SocketAddr, stream: Stream) {
    if connections.len() >= MAX_CONNECTIONS {
        if node.may_warn("connections") {
            warn!(event = "log_connection_limit", %from, "rejected a connection: too many connections (limit: {MAX_CONNECTIONS})");
        }
        return;
    }
    let node = node.clone();
    connections.spawn(async move {
        if let Err(error) = node.serve(stream).await {
            debug!(event = "log_connection_ended", %from, %error, "a connection ended");
        }
    });
}

fn reject(node: &Node, from: SocketAddr, error: &io::Error) {
    count(&node.counters.failed_handshakes);
    // Other errors come from port probes and clients that exit.
    if error.kind() == io::ErrorKind::InvalidData && node.may_warn("handshake") {
        warn!(event = "log_connection_rejected", %from, %error, "rejected a connection");
    } else {
        debug!(event = "log_handshake_failed", %from, %error, "a handshake failed");
    }
}
