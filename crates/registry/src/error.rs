//! Why a request failed, told apart by what the caller must assume.

use thiserror::Error;

/// A request that was not answered.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Error {
    /// Nothing was changed, and nothing will be.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The write was applied, or was not, or is still to be applied: seconds later, when a paused server wakes.
    /// Only a later write that compares the same keys settles it.
    #[error("outcome unknown: {0}")]
    Unknown(String),
}

/// Why a request was certainly not carried out.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Refusal {
    /// The request can never succeed: too large, a key named twice, an empty key.
    #[error("the registry takes no such request: {0}")]
    Invalid(String),
    /// The registry wants other credentials, or gives these no such right.
    #[error("the registry denies access: {0}")]
    Denied(String),
    /// No server could be asked; it is worth trying again.
    #[error("the registry can't be reached: {0}")]
    Unreachable(String),
    /// A server responds but cannot be used: a certificate is wrong or missing, only one side uses TLS, or the
    /// addresses belong to different registries. An operator may fix this at any time, so retrying is useful.
    #[error("the registry cannot be used: {0}")]
    Handshake(String),
}
