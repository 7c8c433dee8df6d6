//! The parts of a [`Message`] that a form shows in other words than a config file.
//!
//! Each function returns an argument for [`message!`](crate::message!).

use crate::{Message, Segment, Term, message};

/// A key, written as `'timeout'`.
pub fn key(path: &str) -> Message {
    let term = Term::Key {
        path: path.to_owned(),
        value: None,
    };
    Message::of_term(format!("'{path}'"), term)
}

/// A key with a value, written as `'tls.verify: false'`.
pub fn setting(path: &str, value: &str) -> Message {
    Message::of_term(format!("'{path}: {value}'"), with_value(path, value))
}

/// Like [`setting`], but in backticks, for YAML that the reader can copy.
pub fn example(path: &str, value: &str) -> Message {
    Message::of_term(format!("`{path}: {value}`"), with_value(path, value))
}

/// The mapping of the preceding key, written with a leading space as ` in 'mail'`.
pub fn place(path: &str) -> Message {
    let term = Term::Place {
        path: path.to_owned(),
    };
    Message::of_term(format!(" in '{path}'"), term)
}

/// Like [`place`], for a mapping that a key or other words name, such as `a target`.
pub(crate) fn inside(mapping: &Message) -> Message {
    match mapping.segments()[..] {
        [
            Segment {
                term: Some(Term::Key { path, .. }),
                ..
            },
        ] => place(path),
        _ => message!(" in {}", mapping),
    }
}

/// The noun `sink`. For the plural and the possessive, write `{}s` and `{}'s`.
pub fn sink() -> Message {
    Message::of_term("sink".to_owned(), Term::Sink)
}

fn with_value(path: &str, value: &str) -> Term {
    Term::Key {
        path: path.to_owned(),
        value: Some(value.to_owned()),
    }
}
