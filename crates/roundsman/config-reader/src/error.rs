//! Config errors and their positions.
//!
//! Errors are collected so that one run reports all of them, up to [`ERRORS_MAX`].

use std::fmt;
use std::sync::Arc;

use model::redact;

use crate::{Diagnostic, ErrorKind, Message, Remedy, term};

/// The maximum number of errors to report. Further errors are only counted.
pub const ERRORS_MAX: usize = 100;

/// An error in a config file, printed as `file:line:column: message`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigError {
    /// The file as the user named it.
    pub file: Arc<str>,
    /// The line, starting at 1.
    pub line: u32,
    /// The column in characters, starting at 1.
    pub column: u32,
    /// The problem and, if known, its remedy. Never contains a secret.
    pub message: Message,
    /// See [`Diagnostic::kind`].
    pub kind: ErrorKind,
    /// See [`Diagnostic::key`].
    pub key: &'static str,
    /// See [`Diagnostic::remedy`].
    pub remedy: Option<Remedy>,
}

impl ConfigError {
    pub fn new(file: impl Into<Arc<str>>, at: Position, error: impl Into<Diagnostic>) -> Self {
        let error = error.into();
        Self {
            file: file.into(),
            line: at.line,
            column: at.column,
            message: error.message,
            kind: error.kind,
            key: error.key,
            remedy: error.remedy,
        }
    }
}

impl From<ConfigError> for Diagnostic {
    fn from(error: ConfigError) -> Self {
        Self {
            kind: error.kind,
            key: error.key,
            remedy: error.remedy,
            message: error.message,
        }
    }
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}:{}:{}: {}",
            self.file, self.line, self.column, self.message
        )
    }
}

impl std::error::Error for ConfigError {}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    /// The line, starting at 1.
    pub line: u32,
    /// The column in characters, starting at 1.
    pub column: u32,
}

impl Position {
    pub const START: Self = Self { line: 1, column: 1 };

    /// The position just after `valid`, a prefix of the file.
    pub(crate) fn of_offset(valid: &str) -> Self {
        let line = valid.matches('\n').count() + 1;
        let column = valid.rsplit('\n').next().map_or(0, |l| l.chars().count()) + 1;
        Self::new(line, column)
    }

    /// Saturates at `u32::MAX`.
    pub(crate) fn new(line: usize, column: usize) -> Self {
        Self {
            line: u32::try_from(line).unwrap_or(u32::MAX),
            column: u32::try_from(column).unwrap_or(u32::MAX),
        }
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.line, self.column)
    }
}

#[derive(Debug, Default)]
pub struct Errors {
    kept: Vec<(Position, Diagnostic)>,
    more: usize,
    /// Errors that a stand-in caused. They are counted to suppress follow-up errors.
    pub(crate) unreported: usize,
}

impl Errors {
    /// Records an error, or only counts it if [`ERRORS_MAX`] are already recorded.
    pub fn push(&mut self, at: Position, error: impl Into<Diagnostic>) {
        if self.kept.len() < ERRORS_MAX {
            self.kept.push((at, error.into()));
        } else {
            self.more += 1;
        }
    }

    /// The number of errors, including those that were only counted.
    pub fn count(&self) -> usize {
        self.kept.len() + self.more + self.unreported
    }

    /// The errors in file order, followed by the number of omitted ones.
    pub fn into_sorted(mut self, file: &str) -> Vec<ConfigError> {
        let file: Arc<str> = file.into();
        self.kept.sort_by_key(|&(at, _)| at);
        let end = self.kept.last().map_or(Position::START, |&(at, _)| at);
        if self.more > 0 {
            let omitted = format!("… and {} more", self.more);
            self.kept.push((end, omitted.into()));
        }
        let error = |(at, message)| ConfigError::new(Arc::clone(&file), at, message);
        self.kept.into_iter().map(error).collect()
    }
}

/// Like [`quote`], for a key. A missing colon or space, as in `token:abc`, puts the value in the
/// key.
pub fn quote_key(key: &str) -> Message {
    match key.find([':', '=', ' ']) {
        Some(end) if !key[end..].starts_with(' ') || redact::is_sensitive(&key[..end]) => {
            quote(&format!("{}{}", &key[..=end], redact::HIDDEN)).into()
        }
        _ => term::key(&excerpt(key)),
    }
}

/// Quotes `text` for a one-line message: credentials and control characters are removed, and long
/// text is truncated.
pub fn quote(text: &str) -> String {
    format!("'{}'", excerpt(text))
}

/// The text that [`quote`] puts in quotes.
fn excerpt(text: &str) -> String {
    const LONGEST: usize = 60;
    let is_address = text.contains("://")
        || text
            .split_once('@')
            .is_some_and(|(user, _)| user.contains(':'));
    let text = if is_address {
        redact::url(text)
    } else if text.starts_with(['/', '.']) {
        text.into()
    } else {
        // A URL may lack its scheme.
        redact::path_keys(text)
    };
    let mut short: String = text.chars().take(LONGEST).collect();
    if short.len() < text.len() {
        short.push('…');
    }
    short
        .chars()
        .map(|c| if c.is_control() { '\u{fffd}' } else { c })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_prints_as_file_line_column_message() {
        let mut errors = Errors::default();
        errors.push(Position::new(3, 7), "no".to_owned());
        let errors = errors.into_sorted("a.yaml");
        assert_eq!(errors[0].to_string(), "a.yaml:3:7: no");
    }

    #[test]
    fn errors_are_sorted_and_the_excess_is_counted() {
        let mut errors = Errors::default();
        for line in (1..=ERRORS_MAX + 5).rev() {
            errors.push(Position::new(line, 1), format!("{line}"));
        }
        assert_eq!(errors.count(), ERRORS_MAX + 5);
        let errors = errors.into_sorted("f");
        assert_eq!(errors.len(), ERRORS_MAX + 1);
        assert!(errors.is_sorted_by_key(|f| f.line));
        assert_eq!(errors[ERRORS_MAX].message, "… and 5 more");
    }

    #[test]
    fn quote_truncates_and_replaces_control_characters() {
        assert_eq!(quote("a\nb"), "'a\u{fffd}b'");
        assert_eq!(quote(&"x".repeat(1_000)).chars().count(), 63);
    }

    #[test]
    fn positions_count_lines_and_characters_from_one() {
        assert_eq!(Position::of_offset(""), Position::START);
        assert_eq!(Position::of_offset("ä\nöb"), Position::new(2, 3));
    }
}
