//! The text of a warning, with its values kept apart from its wording.
//!
//! The wording identifies the cause. Nothing that a value contains affects which warnings are grouped.

use std::fmt::{self, Display};
use std::sync::LazyLock;

use regex::Regex;

/// A value in a finished sentence: text in quotes or backticks, a single word in parentheses, a number, a
/// path or a variable.
static FOREIGN_VALUE: LazyLock<Regex> = LazyLock::new(|| {
    let value = r"\B'[^']*'\B|`[^`]*`|\([^\s()]+\)|\b\d(?:[\w.:-]*\w)?|(?:\B/|\$[{.\[])[^\s;,]*";
    Regex::new(value).expect("the regex is valid")
});

/// A sentence, or a part of one. A `String` does not convert to it, because it would hide its values.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Message {
    /// The wording before each value, and after the last one.
    wording: Vec<String>,
    values: Vec<Value>,
}

/// A part of a message that depends on the item.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Value {
    Bare(String),
    Quoted(String),
    Parenthesized(String),
}

impl Message {
    /// Replaces each `{}` in `template` with the next of `parts`.
    pub(crate) fn new<const N: usize>(template: &'static str, parts: [Self; N]) -> Self {
        debug_assert_eq!(template.matches("{}").count(), N, "{template}");
        let mut pieces = template.split("{}");
        let mut message = Self::words(pieces.next().unwrap_or_default());
        for (part, piece) in parts.into_iter().zip(pieces) {
            message.append(part);
            message.append(Self::words(piece));
        }
        message
    }

    /// Text that belongs to the cause, so that each different text gets its own group.
    pub(crate) fn words(text: impl Display) -> Self {
        Self {
            wording: vec![text.to_string()],
            values: Vec::new(),
        }
    }

    pub(crate) fn value(value: impl Display) -> Self {
        Value::Bare(value.to_string()).into()
    }

    pub(crate) fn quoted(value: impl Display) -> Self {
        Value::Quoted(value.to_string()).into()
    }

    pub(crate) fn parenthesized(value: impl Display) -> Self {
        Value::Parenthesized(value.to_string()).into()
    }

    /// A sentence from another crate, such as an error of the config parser. It does not declare its values,
    /// so they are recognized by their punctuation.
    pub(crate) fn foreign(text: &str) -> Self {
        let values = FOREIGN_VALUE.find_iter(text).map(|found| {
            let found = found.as_str();
            let inner = || found[1..found.len() - 1].to_owned();
            match found.chars().next() {
                Some('\'') => Value::Quoted(inner()),
                Some('(') => Value::Parenthesized(inner()),
                _ => Value::Bare(found.to_owned()),
            }
        });
        Self {
            wording: FOREIGN_VALUE.split(text).map(str::to_owned).collect(),
            values: values.collect(),
        }
    }

    /// Equal for messages that differ only in their values.
    pub(super) fn cause(&self) -> &[String] {
        &self.wording
    }

    pub(super) fn values(&self) -> &[Value] {
        &self.values
    }

    /// The message with `…` in place of the values at these positions.
    pub(super) fn without(&self, positions: &[usize]) -> Self {
        let mut message = self.clone();
        for &at in positions {
            let (Value::Bare(text) | Value::Quoted(text) | Value::Parenthesized(text)) =
                &mut message.values[at];
            "…".clone_into(text);
        }
        message
    }

    fn append(&mut self, other: Self) {
        let mut wording = other.wording.into_iter();
        if let (Some(last), Some(first)) = (self.wording.last_mut(), wording.next()) {
            last.push_str(&first);
        }
        self.wording.extend(wording);
        self.values.extend(other.values);
    }
}

impl From<&'static str> for Message {
    fn from(text: &'static str) -> Self {
        Self::words(text)
    }
}

impl From<Value> for Message {
    fn from(value: Value) -> Self {
        Self {
            wording: vec![String::new(); 2],
            values: vec![value],
        }
    }
}

impl Display for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, words) in self.wording.iter().enumerate() {
            f.write_str(words)?;
            if let Some(value) = self.values.get(at) {
                write!(f, "{value}")?;
            }
        }
        Ok(())
    }
}

impl Value {
    /// The value in a list of affected items, which has parentheses of its own.
    pub(super) fn listed(&self) -> String {
        match self {
            Self::Parenthesized(text) => text.clone(),
            Self::Bare(_) | Self::Quoted(_) => self.to_string(),
        }
    }
}

impl Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bare(text) => f.write_str(text),
            Self::Quoted(text) => write!(f, "'{text}'"),
            Self::Parenthesized(text) => write!(f, "({text})"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_has_the_same_cause_however_it_was_composed() {
        let kind = Message::new("type {}", [Message::parenthesized("b")]);
        let composed = Message::new("{} has the {}", [Message::quoted("a"), kind]);
        assert_eq!(composed.to_string(), "'a' has the type (b)");
        assert_eq!(composed, Message::foreign("'a' has the type (b)"));
        assert_eq!(composed.without(&[0]).to_string(), "'…' has the type (b)");
    }

    #[test]
    fn a_value_is_not_read_as_a_template() {
        let message = Message::new("{} and {}", [Message::words("{}"), Message::value("{}")]);
        assert_eq!(message.to_string(), "{} and {}");
    }
}
