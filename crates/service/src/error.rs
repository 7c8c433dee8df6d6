//! Why an operation has failed.

use std::fmt;

use agent::handle::RequestError;
use api::ValidationError;
use config_reader::ConfigError;

/// What a client can do about an [`Error`]. Clients decide by this, and never by the wording.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// The request cannot be understood.
    Malformed,
    /// The request is understood, but a value breaks a rule.
    Invalid,
    /// The principal lacks a role.
    Forbidden,
    /// The subject of the request does not exist.
    NotFound,
    /// The present state of the cluster does not allow the request.
    Conflict,
    /// A link was valid once.
    Expired,
    /// The request exceeds a limit on its size.
    TooLarge,
    /// Something must be deleted first.
    Full,
    /// Too many requests of this kind are running, or have run recently.
    Busy,
    /// The node cannot serve the request at the moment. Nothing was changed.
    Unavailable,
    /// The node did not respond in time. A write may still take effect.
    Timeout,
    /// A sink did not accept a test.
    Undelivered,
    /// A bug in the node.
    Internal,
}

/// A failed operation. Unless the detail states otherwise, nothing was changed.
#[derive(Clone, Debug)]
pub struct Error {
    kind: ErrorKind,
    detail: String,
    invalid_parts: Vec<ValidationError>,
    unknown_target: Option<Box<str>>,
}

impl Error {
    /// `detail` names the thing, the values and the remedy.
    pub fn new(kind: ErrorKind, detail: impl Into<String>) -> Self {
        Self {
            kind,
            detail: detail.into(),
            invalid_parts: Vec::new(),
            unknown_target: None,
        }
    }

    pub(crate) fn malformed(detail: impl Into<String>) -> Self {
        Self::new(ErrorKind::Malformed, detail)
    }

    pub(crate) fn not_found(detail: impl Into<String>) -> Self {
        Self::new(ErrorKind::NotFound, detail)
    }

    /// An error of the kind [`ErrorKind::Conflict`].
    pub fn conflict(detail: impl Into<String>) -> Self {
        Self::new(ErrorKind::Conflict, detail)
    }

    /// An error of the kind [`ErrorKind::Unavailable`].
    pub fn unavailable(detail: impl Into<String>) -> Self {
        Self::new(ErrorKind::Unavailable, detail)
    }

    /// No target has this name.
    #[must_use]
    pub fn no_target(name: &str) -> Self {
        Self {
            unknown_target: Some(name.into()),
            ..Self::not_found(format!("there is no target '{name}'"))
        }
    }

    /// The errors in a definition that is not in a file.
    pub(crate) fn invalid_definition(errors: &[ConfigError]) -> Self {
        Self::invalid(errors.iter().map(|error| ValidationError {
            file: None,
            ..located(error)
        }))
    }

    /// The errors in a config file.
    #[must_use]
    pub fn invalid_config(errors: &[ConfigError]) -> Self {
        Self::invalid(errors.iter().map(located))
    }

    /// Errors that have no position.
    #[must_use]
    pub fn refused(messages: Vec<String>) -> Self {
        Self::invalid(messages.into_iter().map(|message| ValidationError {
            message,
            ..ValidationError::default()
        }))
    }

    fn invalid(parts: impl Iterator<Item = ValidationError>) -> Self {
        let invalid_parts = Vec::from_iter(parts);
        let detail = match invalid_parts.as_slice() {
            [one] => one.message.clone(),
            several => format!("{} errors; nothing was changed", several.len()),
        };
        Self {
            invalid_parts,
            ..Self::new(ErrorKind::Invalid, detail)
        }
    }

    /// The class of the failure.
    #[must_use]
    pub const fn kind(&self) -> ErrorKind {
        self.kind
    }

    /// The message for the user.
    #[must_use]
    pub fn detail(&self) -> &str {
        &self.detail
    }

    /// The single errors, if a definition or a config is invalid.
    #[must_use]
    pub fn invalid_parts(&self) -> &[ValidationError] {
        &self.invalid_parts
    }

    /// The name that was given, if the error is that no target has it.
    #[must_use]
    pub fn unknown_target(&self) -> Option<&str> {
        self.unknown_target.as_deref()
    }
}

/// An error of a config file, as the API describes it.
#[must_use]
pub fn located(error: &ConfigError) -> ValidationError {
    ValidationError {
        file: Some(error.file.to_string()),
        line: Some(error.line),
        column: Some(error.column),
        message: error.message.clone(),
    }
}

impl From<RequestError> for Error {
    fn from(why: RequestError) -> Self {
        let kind = match why {
            RequestError::Busy | RequestError::Stopping | RequestError::Disk => {
                ErrorKind::Unavailable
            }
            RequestError::Timeout => ErrorKind::Timeout,
        };
        Self::new(kind, why.to_string())
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.detail)
    }
}

impl std::error::Error for Error {}
