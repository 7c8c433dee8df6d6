//! Reads the sinks, maintenance windows and status page settings that were created through the API.
//!
//! They use the same parsers as the config file, but cannot read this node's files or environment.

pub mod sink;

use std::sync::Arc;

use config_reader::{ConfigError, Decoder, Key, Kind, Node, Position, escape};
use model::section::{Item, MAINTENANCE};
use notify::config::Source;
use serde_json::Value;

use crate::replicated::{ALERTS, Resolved, STATUS_PAGE, STATUS_PAGES, Tree};
use crate::secrets::Place;
use crate::status_page::{self, StatusPage, replication};

/// Parses the settings of one item. `node` may repeat the item's name, but must not contradict it.
pub fn parse(section: &str, name: &str, mut node: Node<'_>) -> Result<Resolved, Vec<ConfigError>> {
    let mut decoder = Decoder::without_files(&|_| None);
    let at = node.at;
    let resolved = if section == STATUS_PAGE {
        status_page::read(&mut decoder, section, node, false)
            .map(|page| Resolved::Page(Arc::new(page)))
    } else {
        set_name(&mut decoder, &mut node, name);
        match section {
            ALERTS => sink::read(&mut decoder, node, Source::Store)
                .map(|sink| Resolved::Sink(Box::new(sink))),
            MAINTENANCE => {
                let kind = Kind::List(vec![node]);
                (notify::config::windows(&mut decoder, Node { at, kind }).pop())
                    .map(|window| Resolved::Window(Box::new(window)))
            }
            STATUS_PAGES => status_page::read(&mut decoder, section, node, false)
                .map(|page| Resolved::Page(Arc::new(page))),
            _ => decoder.fail(at, format!("this version has no section '{section}'")),
        }
    };

    match resolved {
        Some(resolved) if decoder.errors.count() == 0 => Ok(resolved),
        _ => Err(decoder.errors.into_sorted("body")),
    }
}

fn set_name(decoder: &mut Decoder<'_>, node: &mut Node<'_>, name: &str) {
    let (at, Kind::Map(pairs)) = (node.at, &mut node.kind) else {
        return;
    };
    for (key, given) in pairs.extract_if(.., |(key, _)| key.text == "name") {
        if decoder
            .expanded("name", &given)
            .is_some_and(|it| it != name)
        {
            let message = format!("'name' must be '{name}', as in the URL; change or remove it");
            decoder.error(key.at, message);
        }
    }
    let text = "name".into();
    let kind = node_of(&Value::from(escape(name))).kind;
    pairs.push((Key { at, text }, Node { at, kind }));
}

/// Converts stored settings back to the form that [`parse`] reads.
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

/// The settings of an item of a config file, without its name. Values that may be secrets are hidden.
#[must_use]
pub fn settings_of(section: &str, item: &Item) -> Value {
    if replication::is_binary(section, item) {
        return StatusPage::decode(&item.content)
            .unwrap_or_default()
            .to_json();
    }
    let mut fields: std::collections::BTreeMap<String, Tree> =
        serde_json::from_slice(&item.content).unwrap_or_default();
    fields.remove("name");
    replication::remove_contents(&mut fields);
    Tree::Map(fields).into_json()
}

/// Hides the values of an API item that may be secrets.
#[must_use]
pub fn without_secrets(section: &str, settings: &Value) -> Value {
    match section {
        ALERTS => sink::secrets::hidden(settings),
        STATUS_PAGE | STATUS_PAGES => {
            // Only the outer keys are looked up, because the change log reshapes `targets`.
            let page = Place::section(section);
            let mut shown = settings.clone();
            for (key, value) in shown.as_object_mut().into_iter().flatten() {
                if !page.child(key).is_public() {
                    *value = model::redact::HIDDEN.into();
                }
            }
            shown
        }
        _ => settings.clone(),
    }
}

impl Tree {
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
            Self::Withheld(_) => model::redact::HIDDEN.into(),
        }
    }
}
