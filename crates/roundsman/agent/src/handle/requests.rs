//! The requests that the driver accepts, and the ways in which they can fail.

use std::sync::Arc;

use config_reader::error::ConfigError;
use config_reader::{Message, message};
use health::alerting::{self, Silence};
use health::notice::Change;
use health::{Answer, Cause, Definition, Diff, Missing, OwnerStats};
use tokio::sync::oneshot;

use super::{DeleteOutcome, Inbox, PutOutcome};
use crate::storage::disk::Snapshot;

#[derive(Debug)]
pub enum NodeRequest {
    Put(Arc<Definition>, oneshot::Sender<PutOutcome>),
    /// Delete a target that was created through the API.
    Delete(Arc<str>, oneshot::Sender<DeleteOutcome>),
    /// Store a config item, or delete it. Completes once another node has stored the change too.
    Item(
        health::ItemId,
        Option<Arc<health::ApiItem>>,
        oneshot::Sender<Answer>,
    ),
    Pause(
        Vec<health::Selector>,
        Box<health::Pause>,
        oneshot::Sender<Answer>,
    ),
    /// End the pauses of the selected targets.
    Resume(Vec<health::Selector>, oneshot::Sender<Answer>),
    /// Hand over all targets to other nodes.
    Drain(oneshot::Sender<Answer>),
    /// Hand over all targets, leave the cluster and exit.
    Leave(oneshot::Sender<Answer>),
    /// Remove a dead member permanently.
    Forget(Arc<str>, oneshot::Sender<Answer>),
    /// Fetch a target's details from its owner.
    OwnerStats(Arc<str>, oneshot::Sender<OwnerStatsResult>),
    /// Create, change or end silences. Completes once another node has stored them too.
    Silence(Vec<Silence>, oneshot::Sender<Answer>),
    /// List the alerts that can be acknowledged.
    OpenAlerts(alerting::AlertQuery, oneshot::Sender<alerting::OpenAlerts>),
    /// Heartbeats wait in this inbox.
    Heartbeats(Arc<Inbox>),
    /// Post or delete an incident notice. Completes once another node has stored the change too.
    ChangeNotice(Change, oneshot::Sender<Answer>),
    /// Send a test notification. The result is `None` if the sink does not exist.
    Test(Arc<str>, oneshot::Sender<Option<alerting::Answer>>),
    /// Take a snapshot of the store that includes all earlier writes.
    Backup(oneshot::Sender<Snapshot>),
    /// Send a message to the node with this name.
    Post(Arc<str>, Vec<u8>),
    /// Read the config file again, on behalf of this author.
    Reload(
        Cause,
        String,
        oneshot::Sender<Result<Diff, Vec<ConfigError>>>,
    ),
}

/// A target's details from its owner, or the reason why they are unavailable.
pub type OwnerStatsResult = Result<Box<OwnerStats>, Missing>;

/// The sending end of the driver's queue.
pub trait RequestQueue: Send + Sync + std::fmt::Debug {
    /// Queues a request without waiting. Returns `false` if the queue is full or closed.
    fn try_send(&self, request: NodeRequest) -> bool;
}

/// Why a [`NodeRequest`] got no response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", self.message())]
pub enum RequestError {
    Busy,
    Stopping,
    /// The store file is not writable.
    Disk,
    /// The request timed out, so a write may or may not have been applied.
    Timeout,
}

impl RequestError {
    #[must_use]
    pub fn message(self) -> Message {
        match self {
            Self::Busy => message!("the node's queue is full").with_advice("try again"),
            Self::Stopping => message!("the node is stopping"),
            Self::Disk => message!("cannot write the store file (disk full?)")
                .with_advice("writes are refused until the disk recovers"),
            Self::Timeout => message!("timed out after 5 s")
                .with_advice("the disk may be slow, and the write may still be applied"),
        }
    }
}
