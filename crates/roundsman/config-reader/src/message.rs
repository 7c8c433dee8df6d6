//! The text of an error, with its keys and other terms marked.
//!
//! Files, the API and the CLI show the text as it is. A form has fields instead of keys, so it
//! renders the [segments](Message::segments) in its own words. Only the code that writes a message
//! marks a term, so text from a user is never mistaken for one.

use std::cell::RefCell;
use std::fmt::{self, Write};
use std::ops::{Deref, Range};

/// Like `format!`, but builds a [`Message`] that keeps the terms of its positional arguments.
///
/// Each positional argument is a [term](crate::term), another message or a string. A variable that
/// is named inside the braces, such as `{limit}`, always becomes plain text.
///
/// ```
/// use roundsman_config_reader::{message, term};
///
/// let limit = "24h";
/// let message = message!("{} must be at most {limit}", term::key("grace"));
/// assert_eq!(message, "'grace' must be at most 24h");
/// ```
#[macro_export]
macro_rules! message {
    ($format:literal $(, $part:expr)* $(,)?) => {{
        let writer = $crate::MessageWriter::default();
        writer.write(format_args!($format $(, writer.part($part))*));
        writer.finish()
    }};
}

/// A text for people, in which [terms](crate::term) and the start of the advice are marked.
///
/// It dereferences to the plain text. A string converts to a message without any marks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Message {
    text: String,
    /// The terms in their order, each with its position in `text`.
    terms: Vec<(Range<usize>, Term)>,
}

/// The meaning of a marked part of a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Term {
    /// A key, for which a form shows the label of its field.
    Key {
        /// The end of the key's path, such as `verify` or `tls.verify`.
        path: String,
        /// The value that the message gives to the key.
        value: Option<String>,
    },
    /// The mapping that contains a key. A form omits it, because its fields are not nested.
    Place {
        /// The end of the mapping's path.
        path: String,
    },
    /// The noun "sink", which the web UI calls a notification.
    Sink,
    /// The semicolon that [`Message::with_advice`] writes.
    AdviceSeparator,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Segment<'a> {
    /// The part as files, the API and the CLI show it.
    pub text: &'a str,
    /// Its meaning, or `None` for plain text.
    pub term: Option<&'a Term>,
}

impl Message {
    pub(crate) fn of_term(text: String, term: Term) -> Self {
        Self {
            terms: vec![(0..text.len(), term)],
            text,
        }
    }

    /// Appends a string, a term or another message.
    pub fn push(&mut self, part: impl Into<Self>) {
        let part = part.into();
        let offset = self.text.len();
        self.text.push_str(&part.text);

        for (range, term) in part.terms {
            let moved = range.start + offset..range.end + offset;
            self.terms.push((moved, term));
        }
    }

    /// Appends a semicolon and what the reader should do. An error page shows that below its
    /// heading.
    #[must_use]
    pub fn with_advice(mut self, advice: impl Into<Self>) -> Self {
        self.push(Self::of_term("; ".to_owned(), Term::AdviceSeparator));
        self.push(advice);
        self
    }

    /// The text before the advice, or the whole text if there is no advice.
    pub fn finding(&self) -> &str {
        match self.advice_separator() {
            Some(separator) => &self.text[..separator.start],
            None => &self.text,
        }
    }

    pub fn advice(&self) -> Option<&str> {
        let separator = self.advice_separator()?;
        Some(&self.text[separator.end..])
    }

    fn advice_separator(&self) -> Option<&Range<usize>> {
        let mut terms = self.terms.iter();
        let (range, _) = terms.find(|(_, term)| *term == Term::AdviceSeparator)?;
        Some(range)
    }

    /// The terms, and the plain text between them. No segment is empty.
    pub fn segments(&self) -> Vec<Segment<'_>> {
        let segment = |range: Range<usize>, term| Segment {
            text: &self.text[range],
            term,
        };

        let mut segments = Vec::new();
        let mut end = 0;
        for (range, term) in &self.terms {
            segments.push(segment(end..range.start, None));
            segments.push(segment(range.clone(), Some(term)));
            end = range.end;
        }
        segments.push(segment(end..self.text.len(), None));

        segments.retain(|segment| !segment.text.is_empty());
        segments
    }
}

impl From<Segment<'_>> for Message {
    fn from(segment: Segment<'_>) -> Self {
        match segment.term {
            Some(term) => Self::of_term(segment.text.to_owned(), term.clone()),
            None => segment.text.into(),
        }
    }
}

impl From<String> for Message {
    fn from(text: String) -> Self {
        Self {
            text,
            terms: Vec::new(),
        }
    }
}

impl From<&str> for Message {
    fn from(text: &str) -> Self {
        text.to_owned().into()
    }
}

impl From<&String> for Message {
    fn from(text: &String) -> Self {
        text.clone().into()
    }
}

impl From<&Self> for Message {
    fn from(message: &Self) -> Self {
        message.clone()
    }
}

impl From<Message> for String {
    fn from(message: Message) -> Self {
        message.text
    }
}

impl Deref for Message {
    type Target = str;

    fn deref(&self) -> &str {
        &self.text
    }
}

impl PartialEq<&str> for Message {
    fn eq(&self, text: &&str) -> bool {
        self.text == *text
    }
}

impl fmt::Display for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// Collects the output of [`message!`], which is its only user.
///
/// Formatting writes the literal text and the arguments one after the other. An argument from
/// [`Self::part`] appends itself directly to the message when its turn comes, and so keeps its
/// terms.
#[doc(hidden)]
#[derive(Debug, Default)]
pub struct MessageWriter(RefCell<Message>);

impl MessageWriter {
    pub fn write(&self, text: fmt::Arguments<'_>) {
        let written = fmt::write(&mut &*self, text);
        written.expect("appending to a string succeeds");
    }

    /// An argument for [`Self::write`].
    pub fn part(&self, part: impl Into<Message>) -> impl fmt::Display {
        let part = part.into();
        fmt::from_fn(move |_| {
            self.0.borrow_mut().push(&part);
            Ok(())
        })
    }

    pub fn finish(self) -> Message {
        self.0.into_inner()
    }
}

impl Write for &MessageWriter {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.0.borrow_mut().text.push_str(text);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::term;

    fn marked(message: &Message) -> Vec<&str> {
        let segments = message.segments().into_iter();
        let terms = segments.filter(|segment| segment.term.is_some());
        terms.map(|segment| segment.text).collect()
    }

    #[test]
    fn terms_are_written_as_in_a_config_file() {
        let message = message!(
            "a {} needs {}, {} or {}{}",
            term::sink(),
            term::key("url"),
            term::setting("tls.verify", "false"),
            term::example("tls", "none"),
            term::place("mail")
        );
        assert_eq!(
            message,
            "a sink needs 'url', 'tls.verify: false' or `tls: none` in 'mail'"
        );
    }

    #[test]
    fn a_message_keeps_the_terms_of_another_but_finds_none_in_text() {
        let typed = "'url' of a sink";
        let inner = message!("ä {} is not {typed}", term::key("to"));
        let outer = message!("{}: {} {}", term::key("mail"), inner, typed);

        assert_eq!(marked(&outer), ["'mail'", "'to'"]);
        let texts = outer.segments().into_iter().map(|segment| segment.text);
        assert_eq!(outer, &*String::from_iter(texts));
    }

    #[test]
    fn only_marked_advice_is_separated_from_the_finding() {
        let plain = Message::from("'a; b' exists");
        assert_eq!(plain.finding(), "'a; b' exists");
        assert_eq!(plain.advice(), None);

        let advised = plain.with_advice("rename it");
        assert_eq!(advised, "'a; b' exists; rename it");
        assert_eq!(advised.finding(), "'a; b' exists");
        assert_eq!(advised.advice(), Some("rename it"));
    }
}
