//! An error message, with the facts that code may act on.
//!
//! Files, forms and the API decide by the kind, the key and the remedy, so a message can be reworded freely.

use std::fmt;

use crate::Message;

/// The rule that a value breaks. A rule has its own variant only if some reader treats it differently.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ErrorKind {
    /// Any other rule.
    #[default]
    Invalid,
    Missing,
    /// A key does not fit another one.
    Conflict,
    /// The parser does not know a key.
    UnknownKey,
    DuplicateKey,
    UnsetVariable,
}

/// A remedy whose steps depend on how the node was started, and on who is reading.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Remedy {
    /// Add something to this node's config file.
    AddToFile,
    /// Change something that the config file of some node defines.
    ChangeFile,
}

/// An error without a position.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Diagnostic {
    /// The broken rule.
    pub kind: ErrorKind,
    /// The end of the key's path, such as `basic.password`. Empty if the position says enough.
    pub key: &'static str,
    /// What the reader must do outside the present request.
    pub remedy: Option<Remedy>,
    /// The text for people. It never contains a secret.
    pub message: Message,
}

impl Diagnostic {
    /// An error of a kind that concerns no particular key.
    pub fn new(kind: ErrorKind, message: impl Into<Message>) -> Self {
        Self {
            kind,
            message: message.into(),
            ..Self::default()
        }
    }

    pub fn missing(key: &'static str, message: impl Into<Message>) -> Self {
        Self {
            key,
            ..Self::new(ErrorKind::Missing, message)
        }
    }

    /// `key` does not fit another key.
    pub fn conflict(key: &'static str, message: impl Into<Message>) -> Self {
        Self {
            key,
            ..Self::new(ErrorKind::Conflict, message)
        }
    }

    /// Only this node's config file can do what was asked.
    pub fn needs_file(message: impl Into<Message>) -> Self {
        Self {
            remedy: Some(Remedy::AddToFile),
            ..Self::new(ErrorKind::Invalid, message)
        }
    }

    /// The same facts with another text.
    #[must_use]
    pub fn reworded(&self, message: impl Into<Message>) -> Self {
        Self {
            message: message.into(),
            ..*self
        }
    }

    /// All errors in one message, with the first remedy among them.
    pub fn join(all: impl IntoIterator<Item = impl Into<Self>>) -> Self {
        let all: Vec<Self> = all.into_iter().map(Into::into).collect();
        let mut message = Message::default();
        for (index, error) in all.iter().enumerate() {
            if index > 0 {
                message.push("; ");
            }
            message.push(&error.message);
        }

        Self {
            remedy: all.iter().find_map(|error| error.remedy),
            message,
            ..Self::default()
        }
    }
}

impl From<Message> for Diagnostic {
    fn from(message: Message) -> Self {
        Self::new(ErrorKind::Invalid, message)
    }
}

impl From<String> for Diagnostic {
    fn from(message: String) -> Self {
        Self::new(ErrorKind::Invalid, message)
    }
}

impl From<&str> for Diagnostic {
    fn from(message: &str) -> Self {
        Self::new(ErrorKind::Invalid, message)
    }
}

impl From<&String> for Diagnostic {
    fn from(message: &String) -> Self {
        Self::new(ErrorKind::Invalid, message)
    }
}

impl From<Diagnostic> for String {
    fn from(diagnostic: Diagnostic) -> Self {
        diagnostic.message.into()
    }
}

impl fmt::Display for Diagnostic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Diagnostic {}
