//! The inputs of the event loop.

use std::net::SocketAddr;
use std::sync::Arc;

use base::Slot;
use config_reader::secret::SecretFiles;
use health::Batch;
use probes::Finished;
use transport::Arrival;

use super::prepare::{Compiled, Encoded};
use super::reload::{ReadOutcome, ReadResult};
use crate::handle::NodeRequest;

/// An input of the event loop.
#[derive(Debug)]
pub enum Message {
    Finished(Vec<Finished>),
    Alerted(u64, health::alerting::Answer),
    Connected(
        Box<health::Dial>,
        (Option<std::net::IpAddr>, health::Connection),
    ),
    /// The disk has this batch and all before it.
    Persisted(Batch),
    /// A request from the API, the UI or discovery.
    Request(NodeRequest),
    Arrived(Arrival),
    /// A packet waits in [`Urgent`](super::Urgent).
    Urgent,
    /// A history message to send to another node.
    Post(Arc<str>, Vec<u8>),
    /// The resolved join addresses.
    Found(Vec<SocketAddr>),
    /// The resolved join addresses, taken as the complete list of the cluster's nodes. `None` if
    /// the lookup failed or did not list this node.
    Listed(Option<Vec<SocketAddr>>),
    /// `cluster.advertise` resolves to a new address.
    Moved(SocketAddr),
    /// The first SIGTERM of a cluster member: hand over all targets, then exit.
    Leave,
    Reload,
    FilesChanged,
    ConfigFileRead(ReadOutcome<ReadResult>, SecretFiles),
    TargetFilesRead(Slot, Encoded, Compiled, SecretFiles),
    /// Exit without handing over the targets.
    Stop,
}
