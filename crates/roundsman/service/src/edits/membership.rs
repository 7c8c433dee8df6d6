//! Drains this node, or removes a member from the cluster.

use std::sync::Arc;

use agent::handle::{NodeHandle, NodeRequest};
use health::Answer;

use crate::access::credentials;
use crate::error::Error;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MembershipChange {
    /// This node is handing over its targets.
    Draining,
    /// This node is handing over its targets, and exits afterwards.
    Leaving,
    /// Another member has been removed.
    Forgotten,
}

impl MembershipChange {
    /// Returns the word for this change in the API and in the log.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Draining => "draining",
            Self::Leaving => "leaving",
            Self::Forgotten => "forgotten",
        }
    }
}

/// Starts to hand over all targets of this node to other members.
pub async fn drain(handle: &NodeHandle) -> Result<MembershipChange, Error> {
    let answer = handle.call(NodeRequest::Drain).await?;
    conclude(MembershipChange::Draining, "", answer)
}

/// Starts to hand over all targets, after which this node leaves the cluster and exits.
pub async fn leave(handle: &NodeHandle) -> Result<MembershipChange, Error> {
    let answer = handle.call(NodeRequest::Leave).await?;
    conclude(MembershipChange::Leaving, "", answer)
}

/// Removes a member that is dead or has left, with its declaration of credentials and its
/// discovered targets.
pub async fn forget(handle: &Arc<NodeHandle>, name: &str) -> Result<MembershipChange, Error> {
    let request = |reply| NodeRequest::Forget(name.into(), reply);
    let mut answer = handle.call(request).await?;

    // Only the answer tells whether the member was alive, because the view may be older or newer.
    let is_gone = matches!(answer, Answer::Accepted | Answer::NotFound);
    if is_gone {
        let had_declaration = credentials::withdraw(handle, name).await;
        let had_targets = handle.remove_discovered_targets_of(name).await;

        // The node does not know a member that has left, so removing its remains is a success too.
        if had_declaration || had_targets {
            answer = Answer::Accepted;
        }
    }

    conclude(MembershipChange::Forgotten, name, answer)
}

/// Logs an accepted change, or returns the error for a refused one. `name` is that of the member,
/// and is empty for this node.
fn conclude(
    change: MembershipChange,
    name: &str,
    answer: Answer,
) -> Result<MembershipChange, Error> {
    match answer {
        Answer::NoCluster => Err(Error::conflict("this node is not part of a cluster")),
        Answer::NotFound | Answer::Alive => Err(Error::not_found(format!(
            "there is no dead member '{name}'; to remove a live member, run `roundsman leave` on it"
        ))),
        Answer::Accepted
        | Answer::Created(_)
        | Answer::Replaced(_)
        | Answer::Deleted(_)
        | Answer::FromFile
        | Answer::Full => {
            tracing::info!(
                event = "membership_request",
                name,
                what = change.name(),
                "membership change requested through the API"
            );
            Ok(change)
        }
    }
}
