//! Why an operation has failed.

use std::fmt;

use agent::handle::RequestError;
use api::ValidationError;
use config_reader::{ConfigError, Diagnostic, Message, Remedy, message};
use health::Detail;

/// What a client can do about an [`Error`]. Clients decide by this, and never by the wording.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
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
    detail: Message,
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
    pub fn new(kind: ErrorKind, detail: impl Into<Message>) -> Self {
        Self {
            kind,
            detail: detail.into(),
            remedy: None,
            invalid_parts: Vec::new(),
            unknown_target: None,
        }
    }

    pub(crate) fn malformed(detail: impl Into<Message>) -> Self {
        Self::new(ErrorKind::Malformed, detail)
    }

    pub(crate) fn not_found(detail: impl Into<Message>) -> Self {
        Self::new(ErrorKind::NotFound, detail)
    }

    pub fn conflict(detail: impl Into<Message>) -> Self {
        Self::new(ErrorKind::Conflict, detail)
    }

    /// A config file defines the subject of the request, and overrides the API.
    pub fn defined_in_file(detail: impl Into<Message>) -> Self {
        Self::conflict(detail).with_remedy(Remedy::ChangeFile)
    }

    /// The same error, for which clients add the steps of `remedy`.
    #[must_use]
    pub const fn with_remedy(mut self, remedy: Remedy) -> Self {
        self.remedy = Some(remedy);
        self
    }

    pub fn unavailable(detail: impl Into<Message>) -> Self {
        Self::new(ErrorKind::Unavailable, detail)
    }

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
        let errors = Vec::from_iter(errors.into_iter().map(Into::<Diagnostic>::into));
        let part = |error: &Diagnostic| InvalidPart {
            error: ValidationError {
                message: error.message.to_string(),
                ..ValidationError::default()
            },
            remedy: error.remedy,
        };

        let mut refusal = Self::invalid(errors.iter().map(part));
        if let [only] = &errors[..] {
            refusal.detail = with_marked_advice(&only.message);
        }
        refusal
    }

    fn invalid(parts: impl Iterator<Item = InvalidPart>) -> Self {
        let invalid_parts = Vec::from_iter(parts);
        let (detail, remedy) = match invalid_parts.as_slice() {
            [one] => (Message::from(&one.error.message), one.remedy),
            several => (
                message!("{} errors", several.len().to_string()).with_advice("nothing was changed"),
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

    #[must_use]
    pub const fn kind(&self) -> ErrorKind {
        self.kind
    }

    #[must_use]
    pub fn detail(&self) -> &str {
        &self.detail
    }

    /// Like [`Self::detail`], with its keys and its advice marked.
    #[must_use]
    pub const fn message(&self) -> &Message {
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

/// Marks the advice in a refusal that has none marked. The node, `net::Guard` and the parsers write
/// theirs as text, in the form of a [`Detail`].
fn with_marked_advice(message: &Message) -> Message {
    let (finding, advice) = Detail::split_advice(message);
    if advice.is_empty() || message.advice().is_some() {
        return message.clone();
    }
    Message::from(finding).with_advice(advice)
}

/// An error of a config file, as the API describes it.
pub(crate) fn located(error: &ConfigError) -> ValidationError {
    ValidationError {
        file: Some(error.file.to_string()),
        line: Some(error.line),
        column: Some(error.column),
        message: error.message.to_string(),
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
        Self::new(kind, why.message())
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
