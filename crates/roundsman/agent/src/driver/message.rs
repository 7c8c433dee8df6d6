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
    /// Probes have finished.
    Finished(Vec<Finished>),
    /// The result of a notification.
    Alerted(u64, health::alerting::Answer),
    /// The result of a connection test.
    Connected(
        Box<health::Dial>,
        (Option<std::net::IpAddr>, health::Connection),
    ),
    /// The disk has this batch and all before it.
    Persisted(Batch),
    /// A request from the API, the UI or discovery.
    Request(NodeRequest),
    /// A packet from another node.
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
    /// SIGHUP.
    Reload,
    /// A file of the config has changed.
    FilesChanged,
    /// The config file was read again.
    ConfigFileRead(ReadOutcome<ReadResult>, SecretFiles),
    /// The files of a target were read.
    TargetFilesRead(Slot, Encoded, Compiled, SecretFiles),
    /// Exit without handing over the targets.
    Stop,
}
