//! Reads the sinks, maintenance windows and status page settings that were created through the API.
//!
//! They use the same parsers as the config file, but cannot read this node's files or environment.

pub mod sink;

use std::sync::Arc;

use config_reader::{ConfigError, Decoder, Key, Kind, Node, escape, message, term};
use model::section::MAINTENANCE;
use notify::config::Source;
use serde_json::Value;

use crate::replicated::Resolved;
use crate::secrets::Place;
use crate::section_names::{ALERTS, STATUS_PAGE, STATUS_PAGES};
use crate::status_page;

pub use crate::replicated::settings::settings_of;
pub use crate::tree::node_of;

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
            let message = message!(
                "{} must be '{name}', as in the URL; change or remove it",
                term::key("name")
            );
            decoder.error(key.at, message);
        }
    }
    let text = "name".into();
    let kind = node_of(&Value::from(escape(name))).kind;
    pairs.push((Key { at, text }, Node { at, kind }));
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
