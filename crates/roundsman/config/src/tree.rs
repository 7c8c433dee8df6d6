//! YAML values without positions, and their conversion from and to JSON.

use std::collections::BTreeMap;
use std::sync::Arc;

use config_reader::{Kind, Node, Position, escape};
use model::redact::HIDDEN;
use serde::{Deserialize, Serialize};
use serde_json::Value;

pub use config_reader::yaml::node_of;

/// A YAML value without positions. Its JSON form is stored, so the variant names are fixed.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Tree {
    Text(String),
    /// An unquoted number, boolean or null.
    Plain(String),
    List(Vec<Self>),
    Map(BTreeMap<String, Self>),
    Withheld(u32),
}

impl Tree {
    pub(crate) fn of(node: &Node<'_>) -> Self {
        match &node.kind {
            Kind::Scalar { text, .. } if node.clone().into_value().is_string() => {
                Self::Text(text.to_string())
            }
            Kind::Scalar { text, .. } => Self::Plain(text.to_string()),
            Kind::List(items) => Self::List(items.iter().map(Self::of).collect()),
            Kind::Map(pairs) => {
                let pairs = pairs
                    .iter()
                    .map(|(key, node)| (key.text.to_string(), Self::of(node)));
                Self::Map(pairs.collect())
            }
            Kind::Refused => Self::Plain(String::new()),
        }
    }

    /// Replaces a text, or each text of a list, if `replacement` returns another.
    pub(crate) fn replace(&mut self, replacement: &dyn Fn(&str) -> Option<Arc<str>>) {
        match self {
            Self::Text(text) | Self::Plain(text) => {
                if let Some(new) = replacement(text) {
                    *self = Self::Text(escape(&new).into_owned());
                }
            }
            Self::List(items) => items.iter_mut().for_each(|it| it.replace(replacement)),
            Self::Map(_) | Self::Withheld(_) => {}
        }
    }

    pub(crate) fn into_json(self) -> Value {
        match self {
            Self::Text(text) => text.into(),
            Self::Plain(text) => {
                let text = text.into();
                let at = Position::START;
                let kind = Kind::Scalar { text, plain: true };
                Node { at, kind }.into_value()
            }
            Self::List(items) => items.into_iter().map(Self::into_json).collect(),
            Self::Map(fields) => fields
                .into_iter()
                .map(|(k, v)| (k, v.into_json()))
                .collect(),
            Self::Withheld(_) => HIDDEN.into(),
        }
    }
}

/// A tree as it was written. A withheld value is hidden unless `secret` finds it by its
/// fingerprint.
pub(crate) fn to_json<'a>(tree: &Tree, secret: &dyn Fn(u32) -> Option<&'a Tree>) -> Value {
    match tree {
        Tree::Text(text) => text.as_str().into(),
        Tree::Plain(text) => match tree.clone().into_json() {
            // A password or a header such as `1.10` must keep its digits.
            Value::Number(number) if number.to_string() != *text => text.as_str().into(),
            value => value,
        },
        Tree::List(items) => items.iter().map(|it| to_json(it, secret)).collect(),
        Tree::Map(fields) => (fields.iter().map(|(key, it)| (key, to_json(it, secret)))).collect(),
        Tree::Withheld(fingerprint) => {
            secret(*fingerprint).map_or(HIDDEN.into(), |it| to_json(it, secret))
        }
    }
}
