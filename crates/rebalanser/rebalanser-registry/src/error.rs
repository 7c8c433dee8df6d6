//! Request errors, classified by whether the request may have been applied.

use thiserror::Error;

/// The error of a failed registry request.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Error {
    /// The request was not applied and never will be.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The write may have been applied, or may still be applied seconds later when a paused server
    /// resumes. Only a later write that compares the same keys determines the outcome.
    #[error("outcome unknown: {0}")]
    Unknown(String),
}

/// The reason why a request was not applied.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Refusal {
    /// The request can never succeed, for example because it is too large or has a duplicate or
    /// empty key.
    #[error("invalid request: {0}")]
    Invalid(String),
    /// Authentication failed, or the user lacks a permission.
    #[error("the registry denied access: {0}")]
    Denied(String),
    /// No server is reachable. A retry may succeed.
    #[error("the registry is unreachable: {0}")]
    Unreachable(String),
    /// A server responds but cannot be used: a certificate is wrong or missing, only one side uses TLS, the
    /// addresses belong to different registries, or requests pause after a failover. This may end at any time, so
    /// retrying is useful.
    #[error("the registry cannot be used: {0}")]
    Handshake(String),
}
