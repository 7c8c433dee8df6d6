//! Why an operation has failed.

use std::fmt;

use agent::handle::RequestError;
use api::ValidationError;
use config_reader::{ConfigError, Diagnostic, Remedy};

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
    remedy: Option<Remedy>,
    invalid_parts: Vec<InvalidPart>,
    unknown_target: Option<Box<str>>,
}

/// One of the errors in a definition or a config.
#[derive(Clone, Debug)]
pub struct InvalidPart {
    /// The position and the message.
    pub error: ValidationError,
    /// What the client must add to the message.
    pub remedy: Option<Remedy>,
}

impl Error {
    /// `detail` names the thing, the values and the remedy.
    pub fn new(kind: ErrorKind, detail: impl Into<String>) -> Self {
        Self {
            kind,
            detail: detail.into(),
            remedy: None,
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

    /// A config file defines the subject of the request, and overrides the API.
    pub fn defined_in_file(detail: impl Into<String>) -> Self {
        Self::conflict(detail).with_remedy(Remedy::ChangeFile)
    }

    /// The same error, for which clients add the steps of `remedy`.
    #[must_use]
    pub const fn with_remedy(mut self, remedy: Remedy) -> Self {
        self.remedy = Some(remedy);
        self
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
        let part = |error: &ConfigError| InvalidPart {
            error: ValidationError {
                file: None,
                ..located(error)
            },
            remedy: error.remedy,
        };
        Self::invalid(errors.iter().map(part))
    }

    /// The errors in a config file.
    #[must_use]
    pub fn invalid_config(errors: &[ConfigError]) -> Self {
        let part = |error: &ConfigError| InvalidPart {
            error: located(error),
            remedy: error.remedy,
        };
        Self::invalid(errors.iter().map(part))
    }

    /// Errors that have no position.
    #[must_use]
    pub fn refused(errors: Vec<impl Into<Diagnostic>>) -> Self {
        let part = |Diagnostic {
                        message, remedy, ..
                    }| InvalidPart {
            error: ValidationError {
                message,
                ..ValidationError::default()
            },
            remedy,
        };
        Self::invalid(errors.into_iter().map(Into::into).map(part))
    }

    fn invalid(parts: impl Iterator<Item = InvalidPart>) -> Self {
        let invalid_parts = Vec::from_iter(parts);
        let (detail, remedy) = match invalid_parts.as_slice() {
            [one] => (one.error.message.clone(), one.remedy),
            several => (
                format!("{} errors; nothing was changed", several.len()),
                None,
            ),
        };
        Self {
            remedy,
            invalid_parts,
            ..Self::new(ErrorKind::Invalid, detail)
        }
    }

    /// What the client must add to [`Self::detail`].
    #[must_use]
    pub const fn remedy(&self) -> Option<Remedy> {
        self.remedy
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
    pub fn invalid_parts(&self) -> &[InvalidPart] {
        &self.invalid_parts
    }

    /// The name that was given, if the error is that no target has it.
    #[must_use]
    pub fn unknown_target(&self) -> Option<&str> {
        self.unknown_target.as_deref()
    }
}

/// An error of a config file, as the API describes it.
pub(crate) fn located(error: &ConfigError) -> ValidationError {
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

impl From<Error> for Diagnostic {
    fn from(error: Error) -> Self {
        // The detail only counts several errors.
        if error.invalid_parts.len() > 1 {
            return Self::join(error.invalid_parts.into_iter().map(|part| Self {
                remedy: part.remedy,
                ..part.error.message.into()
            }));
        }
        Self {
            remedy: error.remedy,
            ..error.detail.into()
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.detail)
    }
}

impl std::error::Error for Error {}
