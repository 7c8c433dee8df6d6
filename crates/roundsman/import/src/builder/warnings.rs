//! Creates warnings, and groups them by cause.
//!
//! The code that finds a difference states its [`Harm`], and a [`Message`] whose wording is the cause.

use std::collections::HashMap;

use super::{Harm, Message};

/// The number of affected items that a summary names.
const NAMED_MAX: usize = 5;
/// Starts a warning about a difference that no key of the input causes.
pub(crate) const GENERAL: &str = "general difference: ";

/// Where the summary of an import into a running node shows a warning.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Topic {
    /// It is the reason why an item is not imported.
    Lost,
    /// The user must act on it.
    Action,
    /// Its harm decides.
    Difference,
    /// It is in the manual, or about a setting of an item that is not imported.
    Omitted,
}

/// One difference between the input and the result. A plain message converts to one of [`Harm::Changed`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Warning {
    /// The name of the affected item, unless the warning is about the input as a whole. The warnings of an
    /// entry get it last, when the name is final.
    pub(super) item: Option<String>,
    pub(super) message: Message,
    /// Replaces `message` in an import into a running node, where the remedy is not in a file.
    pub(super) for_node: Option<Message>,
    /// Whether the message continues a sentence that begins with the name of its item.
    pub(super) is_predicate: bool,
    pub(crate) harm: Harm,
    pub(super) topic: Topic,
}

impl Warning {
    pub(crate) fn new(harm: Harm, message: impl Into<Message>) -> Self {
        Self {
            item: None,
            message: message.into(),
            for_node: None,
            is_predicate: false,
            harm,
            topic: Topic::Difference,
        }
    }

    /// A warning that follows the name of its item, such as "is skipped".
    pub(crate) fn predicate(message: impl Into<Message>) -> Self {
        Self {
            is_predicate: true,
            ..Self::new(Harm::Changed, message)
        }
    }

    /// A warning about a top-level key. `key` may continue with a remedy.
    pub(crate) fn not_imported(key: impl Into<Message>) -> Self {
        Message::new("not imported: {}", [key.into()]).into()
    }

    /// A warning about a target that the import pauses.
    pub(crate) fn paused(reason: impl Into<Message>) -> Self {
        Self::new(
            Harm::LostCheck,
            Message::new("PAUSED because {}", [reason.into()]),
        )
    }

    /// A warning about a difference that applies to every check of a kind.
    pub(crate) fn general(difference: &str) -> Self {
        let message = Message::words(format!("{GENERAL}{difference}"));
        Self {
            topic: Topic::Omitted,
            ..Self::new(Harm::Minor, message)
        }
    }

    /// A warning that the user must act on.
    pub(crate) fn action(warning: impl Into<Self>) -> Self {
        Self {
            topic: Topic::Action,
            ..warning.into()
        }
    }

    /// The warning about a `push` target without a token.
    pub(crate) fn missing_token() -> Self {
        Self::action(Self::with_remedies(
            "heartbeats without credentials are refused, because it has no token;",
            "set 'push.token', and have the job send it",
            "add one on its page, and have the job send it",
        ))
    }

    /// A warning whose remedy is a key in a file, but a field of a form on a running node.
    pub(crate) fn with_remedies(problem: &str, in_file: &str, in_form: &str) -> Self {
        Self {
            for_node: Some(Message::words(format!("{problem} {in_form}"))),
            ..Message::words(format!("{problem} {in_file}")).into()
        }
    }

    /// A warning about a logo that is not imported. `warning` builds it around a remedy.
    pub(crate) fn logo(warning: impl Fn(Message) -> Self) -> Self {
        let for_file = warning("save the image as a file and set 'status_page.logo_file'".into());
        let for_node = warning("add it in the settings of the page".into());
        Self {
            for_node: Some(for_node.message),
            harm: Harm::Minor,
            ..for_file
        }
    }

    /// Marks a difference that can hide an outage. It is not for a check that merely tolerates more of a
    /// healthy service, or whose original could never pass.
    pub(crate) fn weaker(self) -> Self {
        let template = "{}; THE CHECK MAY PASS WHERE THE ORIGINAL FAILS";
        Self {
            message: Message::new(template, [self.message]),
            harm: Harm::WeakerCheck,
            ..self
        }
    }

    /// Names the part of the item that the warning is about, such as a step.
    pub(crate) fn within(self, part: Message) -> Self {
        Self {
            message: Message::new("{}: {}", [part, self.message]),
            ..self
        }
    }

    pub(super) fn line(&self) -> String {
        let message = &self.message;
        match &self.item {
            None => message.to_string(),
            Some(item) if self.is_predicate => format!("{item} {message}"),
            Some(item) => format!("{item}: {message}"),
        }
    }
}

impl From<Message> for Warning {
    fn from(message: Message) -> Self {
        Self::new(Harm::Changed, message)
    }
}

impl From<&'static str> for Warning {
    fn from(text: &'static str) -> Self {
        Self::new(Harm::Changed, text)
    }
}

/// A reason for warnings, with the items that it affects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cause {
    /// The difference and its remedy. A value that depends on the item is written as `…`.
    pub text: String,
    /// The affected items with their values. Empty if `text` names the only one.
    pub items: Vec<String>,
}

impl Cause {
    /// The first few items, and the number of the others.
    #[must_use]
    pub fn first_items(&self) -> Option<String> {
        match self.items.split_at(self.items.len().min(NAMED_MAX)) {
            ([], _) => None,
            (all, []) => Some(all.join(", ")),
            (first, rest) => Some(format!(
                "{} and {} more, which the comments in the config list",
                first.join(", "),
                rest.len()
            )),
        }
    }

    fn of(warnings: &[&Warning]) -> Self {
        let first = warnings[0];
        let is_first = |it: &&Warning| it.item == first.item && it.message == first.message;
        if warnings.iter().all(is_first) {
            return Self {
                text: first.line(),
                items: Vec::new(),
            };
        }

        let common = first.message.values();
        let differs = |&at: &usize| {
            warnings
                .iter()
                .any(|it| it.message.values()[at] != common[at])
        };
        let differing = Vec::from_iter((0..common.len()).filter(differs));
        let message = first.message.without(&differing);
        let text = if first.item.is_some() && first.is_predicate {
            format!("each of these {message}")
        } else {
            message.to_string()
        };

        let affected = warnings.iter().map(|it| {
            let own = differing.iter().map(|&at| it.message.values()[at].listed());
            (it.item.as_deref(), Vec::from_iter(own).join(", "))
        });
        let items = items(&Vec::from_iter(affected));
        Self { text, items }
    }
}

/// Names each item once, with the values of all its warnings.
fn items(all: &[(Option<&str>, String)]) -> Vec<String> {
    let by_item = all.chunk_by(|a, b| a.0.is_some() && a.0 == b.0);
    let item = |own: &[(Option<&str>, String)]| {
        let mut values = Vec::from_iter(own.iter().map(|(_, values)| &**values));
        values.dedup();
        match (own[0].0, values.join("; ")) {
            (None, values) => values,
            (Some(name), values) if values.is_empty() => name.to_owned(),
            (Some(name), values) => format!("{name} ({values})"),
        }
    };
    by_item.map(item).collect()
}

/// The causes with the most harmful first, each with the indexes of its warnings.
pub(super) fn group(warnings: &[Warning]) -> Vec<(Cause, Vec<usize>)> {
    let mut known = HashMap::new();
    let mut groups = Vec::<Vec<usize>>::new();
    for (at, warning) in warnings.iter().enumerate() {
        let cause = (warning.item.is_some(), warning.message.cause());
        let group = *known.entry(cause).or_insert_with(|| {
            groups.push(Vec::new());
            groups.len() - 1
        });
        groups[group].push(at);
    }
    groups.sort_by_cached_key(|all| all.iter().map(|&at| warnings[at].harm).min());
    let with_cause = |indexes: Vec<usize>| {
        let members = Vec::from_iter(indexes.iter().map(|&at| &warnings[at]));
        (Cause::of(&members), indexes)
    };
    groups.into_iter().map(with_cause).collect()
}
