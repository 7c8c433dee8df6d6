//! Mistakes in a config file: where each stands and what to do about it.
//!
//! Faults are collected, so that one reading names them all; [`Errors`] bounds how many are
//! kept. Does not know what is being read.

use std::fmt;
use std::sync::Arc;

use health::redact;

/// The most faults that are reported; of the rest only the number.
pub const ERRORS_MAX: usize = 100;

/// One mistake in a config file, printed as `file:line:column: message`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigError {
    /// The file as the user named it.
    pub file: Arc<str>,
    /// From 1.
    pub line: u32,
    /// In characters, from 1.
    pub column: u32,
    /// What is wrong and, where known, the way out; never the text of a secret.
    pub message: String,
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            file,
            line,
            column,
            message,
        } = self;
        write!(f, "{file}:{line}:{column}: {message}")
    }
}

impl std::error::Error for ConfigError {}

/// A place in a file; line and column from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    pub line: u32,
    pub column: u32,
}

impl Position {
    /// Where a file begins.
    pub const START: Self = Self { line: 1, column: 1 };

    /// Where the byte at `offset` stands.
    pub(crate) fn of_offset(valid: &str) -> Self {
        let line = valid.matches('\n').count() + 1;
        let column = valid.rsplit('\n').next().map_or(0, |l| l.chars().count()) + 1;
        Self::new(line, column)
    }

    /// A place; what is beyond four billion is shown as that.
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

/// The mistakes found so far.
#[derive(Debug, Default)]
pub struct Errors {
    kept: Vec<(Position, String)>,
    more: usize,
}

impl Errors {
    /// Keeps one more mistake, or counts it once [`ERRORS_MAX`] are kept.
    pub fn push(&mut self, at: Position, message: String) {
        if self.kept.len() < ERRORS_MAX {
            self.kept.push((at, message));
        } else {
            self.more += 1;
        }
    }

    /// How many there are.
    pub fn count(&self) -> usize {
        self.kept.len() + self.more
    }

    /// All of them in the order of the file; the last says how many were left out.
    pub fn into_sorted(mut self, file: &str) -> Vec<ConfigError> {
        let file: Arc<str> = file.into();
        self.kept.sort_by_key(|&(at, _)| at);
        let end = self.kept.last().map_or(Position::START, |&(at, _)| at);
        if self.more > 0 {
            self.kept.push((end, format!("… and {} more", self.more)));
        }
        let fault = |(at, message): (Position, String)| ConfigError {
            file: Arc::clone(&file),
            line: at.line,
            column: at.column,
            message,
        };
        self.kept.into_iter().map(fault).collect()
    }
}

/// Like [`shown`], for a key. A missing colon or space, as in `token:abc`, makes the value part of it.
pub fn shown_key(key: &str) -> String {
    match key.find([':', '=', ' ']) {
        Some(end) if !key[end..].starts_with(' ') || redact::is_sensitive(&key[..end]) => {
            shown(&format!("{}{}", &key[..=end], redact::HIDDEN))
        }
        _ => shown(key),
    }
}

/// `text` fit for a one-line message: quoted, without control characters, cut when long.
pub fn shown(text: &str) -> String {
    const LONGEST: usize = 60;
    let is_address = text.contains("://")
        || text
            .split_once('@')
            .is_some_and(|(user, _)| user.contains(':'));
    let text = if is_address {
        redact::url(text)
    } else {
        text.into()
    };
    let mut short: String = text.chars().take(LONGEST).collect();
    if short.len() < text.len() {
        short.push('…');
    }
    let clean: String = short
        .chars()
        .map(|c| if c.is_control() { '\u{fffd}' } else { c })
        .collect();
    format!("'{clean}'")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fault_prints_as_file_line_column_message() {
        let mut errors = Errors::default();
        errors.push(Position::new(3, 7), "no".to_owned());
        let errors = errors.into_sorted("a.yaml");
        assert_eq!(errors[0].to_string(), "a.yaml:3:7: no");
    }

    #[test]
    fn faults_come_in_the_order_of_the_file_and_the_rest_is_counted() {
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
    fn long_or_dirty_text_is_shown_short_and_clean() {
        assert_eq!(shown("a\nb"), "'a\u{fffd}b'");
        assert_eq!(shown(&"x".repeat(1_000)).chars().count(), 63);
    }

    #[test]
    fn a_mark_counts_lines_and_characters_from_one() {
        assert_eq!(Position::of_offset(""), Position::START);
        assert_eq!(Position::of_offset("ä\nöb"), Position::new(2, 3));
    }
}
