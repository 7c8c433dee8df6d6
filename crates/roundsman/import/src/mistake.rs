//! The ways in which a condition fails to do what its author evidently meant.
//!
//! The source tools accept almost any text as a condition. Each importer therefore tests that its tool reads a
//! condition as it is written, and that the result depends on the response.

use std::sync::LazyLock;

use regex::Regex;

use crate::builder::{Harm, Message, Warning};

/// Operators, wildcards and calls, which nobody expects in the text of a response.
static SYNTAX: LazyLock<Regex> = LazyLock::new(|| {
    let syntax = r"(?x)
        && | \|\| | ^\* | \*$ | ^[[:alpha:]]+\(.*\)$
        | ^[=<>!]=?\s | ^\S+\s+(?i:or)\s+\S+$ | \s(?i:and|or)\s.*[=<>]";
    Regex::new(syntax).expect("the pattern is valid")
});

/// The syntax of a regular expression, for a tool that searches for plain text or has only `*`.
static REGEX_SYNTAX: LazyLock<Regex> = LazyLock::new(|| {
    let syntax =
        r"\.\*.*\.\*|\w\.[*+]\w|^\.[*+]|\w\|\w|^\^\w|\w\$$|^/.+/[gim]+$|\(\?i\)|\\[dsw][+*]";
    Regex::new(syntax).expect("the pattern is valid")
});

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Mistake {
    AlwaysTrue,
    NeverTrue,
    /// Each of several conditions can be true, but not all at once.
    Contradiction,
    /// This part is meant as syntax, but is compared as text.
    Syntax(String),
    /// The tool does not read this part.
    Ignored(String),
    /// The response never has this value.
    Impossible(String),
    /// The tool uses another limit than the one that is written or meant.
    Limit {
        written: String,
        read: String,
    },
}

impl Mistake {
    /// Finds syntax in a value that the tool compares as it is.
    pub(crate) fn in_text(text: &str) -> Option<Self> {
        SYNTAX.is_match(text).then(|| Self::Syntax(text.to_owned()))
    }

    /// Finds a regular expression in a keyword or a wildcard pattern.
    pub(crate) fn in_pattern(text: &str) -> Option<Self> {
        let is_regex = REGEX_SYNTAX.is_match(text);
        is_regex.then(|| Self::Syntax(text.to_owned()))
    }

    /// Like [`Self::in_text`], for a value that is compared without the quotes of JSON.
    pub(crate) fn in_value(text: &str) -> Option<Self> {
        let is_around = |quote: char| text.starts_with(quote) && text[1..].ends_with(quote);
        if is_around('"') || is_around('\'') {
            Some(Self::Syntax(text.to_owned()))
        } else {
            Self::in_text(text)
        }
    }

    /// Judges a condition by its results for a sample of responses.
    pub(crate) fn in_results(results: impl IntoIterator<Item = bool>) -> Option<Self> {
        let mut results = results.into_iter();
        let first = results.next()?;
        let constant = if first {
            Self::AlwaysTrue
        } else {
            Self::NeverTrue
        };
        results.all(|result| result == first).then_some(constant)
    }

    /// The warning about `condition`, which is quoted already. `tool` is the name of the source tool.
    pub(crate) fn warning(self, tool: &str, condition: &str) -> Warning {
        let code = |text: String| Message::value(format!("`{text}`"));
        let reason = match self {
            Self::AlwaysTrue => "is always true".into(),
            Self::NeverTrue => "is never true".into(),
            Self::Contradiction => "contradicts itself".into(),
            Self::Syntax(text) => Message::new("takes {} as plain text", [code(text)]),
            Self::Ignored(rest) => Message::new("is one comparison, and ignores {}", [code(rest)]),
            Self::Impossible(value) => {
                Message::new("compares with {}, which never occurs", [code(value)])
            }
            Self::Limit { written, read } => {
                Message::new("reads {} as {}", [code(written), Message::value(read)])
            }
        };

        let message = Message::new(
            "in {}, the condition {} {}; correct the imported check, which may not do what was meant either",
            [Message::words(tool), Message::value(condition), reason],
        );
        Warning::new(Harm::MistakenCheck, message)
    }
}
