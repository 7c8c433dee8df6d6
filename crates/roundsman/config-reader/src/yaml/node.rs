//! The tree of a YAML value, with positions.

use std::borrow::Cow;

use base::hash64;
use serde_json::Value;

use crate::Position;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node<'a> {
    pub at: Position,
    pub kind: Kind<'a>,
}

impl Node<'_> {
    /// A hash of the unexpanded value that ignores quoting, comments and the order of keys.
    pub fn hash(&self) -> u64 {
        match &self.kind {
            Kind::Scalar { text, .. } => hash64(text.as_bytes()),
            Kind::List(items) => items.iter().fold(2, |hash, item| pair(hash, item.hash())),
            Kind::Map(fields) => {
                let fields = fields.iter();
                let hashes =
                    fields.map(|(key, node)| pair(hash64(key.text.as_bytes()), node.hash()));
                hashes.fold(3, u64::wrapping_add)
            }
            Kind::Refused => 4,
        }
    }

    /// Converts the node to JSON. Unquoted numbers and booleans keep their types.
    pub fn into_value(self) -> Value {
        match self.kind {
            Kind::Scalar { text, plain: false } => Value::from(text),
            Kind::Scalar { text, .. } => match &*text {
                "" | "~" | "null" => Value::Null,
                "True" | "TRUE" => Value::Bool(true),
                "False" | "FALSE" => Value::Bool(false),
                text => serde_json::from_str(text)
                    .ok()
                    .filter(|value: &Value| value.is_number() || value.is_boolean())
                    .unwrap_or_else(|| Value::from(text)),
            },
            Kind::List(items) => items.into_iter().map(Node::into_value).collect(),
            Kind::Map(pairs) => {
                let pairs = pairs.into_iter();
                pairs
                    .map(|(key, value)| (key.text.into_owned(), value.into_value()))
                    .collect()
            }
            Kind::Refused => Value::Null,
        }
    }

    pub fn into_owned(self) -> Node<'static> {
        let kind = match self.kind {
            Kind::Scalar { text, plain } => Kind::Scalar {
                text: Cow::Owned(text.into_owned()),
                plain,
            },
            Kind::List(items) => Kind::List(items.into_iter().map(Node::into_owned).collect()),
            Kind::Map(fields) => {
                let fields = fields.into_iter();
                let owned = fields.map(|(key, node)| (key.into_owned(), node.into_owned()));
                Kind::Map(owned.collect())
            }
            Kind::Refused => Kind::Refused,
        };
        Node { at: self.at, kind }
    }
}

impl Key<'_> {
    pub fn into_owned(self) -> Key<'static> {
        let text = Cow::Owned(self.text.into_owned());
        Key { at: self.at, text }
    }
}

/// Converts JSON, such as stored settings, to the form that the parsers read.
#[must_use]
pub fn node_of(value: &Value) -> Node<'static> {
    let at = Position::START;
    let kind = match value {
        Value::Array(items) => Kind::List(items.iter().map(node_of).collect()),
        Value::Object(fields) => {
            let pair = |(key, value): (&String, &Value)| {
                let text = key.clone().into();
                (Key { at, text }, node_of(value))
            };
            Kind::Map(fields.iter().map(pair).collect())
        }
        Value::String(text) => Kind::Scalar {
            text: text.clone().into(),
            plain: false,
        },
        other => Kind::Scalar {
            text: other.to_string().into(),
            plain: true,
        },
    };
    Node { at, kind }
}

fn pair(a: u64, b: u64) -> u64 {
    let mut bytes = [0; 16];
    bytes[..8].copy_from_slice(&a.to_le_bytes());
    bytes[8..].copy_from_slice(&b.to_le_bytes());
    hash64(&bytes)
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Kind<'a> {
    /// A string, number, boolean or null.
    Scalar {
        /// The text, not expanded.
        text: Cow<'a, str>,
        /// Whether the text is unquoted. Only unquoted text can be a number, boolean or null.
        plain: bool,
    },
    List(Vec<Node<'a>>),
    /// A mapping, with duplicate keys removed.
    Map(Vec<(Key<'a>, Node<'a>)>),
    /// A value whose error was already reported.
    Refused,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Key<'a> {
    pub at: Position,
    pub text: Cow<'a, str>,
}
