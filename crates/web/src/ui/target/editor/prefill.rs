//! The values that a new target's form starts with: the config's `defaults`, or those of another target.

use agent::handle::NodeHandle;
use config_reader::Decoder;
use config_reader::secret::is_public_header;
use discovery::config::FOUND_BY;
use health::redact::HIDDEN;
use serde_json::{Value, json};

use super::fields::{KIND, KINDS, NAME};
use super::{address, draft};
use crate::api::Problem;
use crate::ui::common::document::take;
use crate::ui::common::form::Form;

/// The keys that the config's `defaults` give a target of any kind. API targets do not inherit them.
pub(super) fn inherited(handle: &NodeHandle) -> Value {
    let sample = config::items::node_of(&json!({ "name": "sample", "icmp": "example.org" }));
    let settings = handle.settings.load();
    let target = settings.defaults.as_ref().and_then(|defaults| {
        probes::target::item(&mut Decoder::without_files(&|_| None), sample, defaults).1
    });
    let mut keys = target.map_or_else(|| json!({}), |it| draft::keys_of(&it));
    take(&mut keys, &["icmp"], |_| Some(String::new()));
    keys
}

/// The form of a new target, which contains the values of `defaults`.
pub(super) fn defaults(handle: &NodeHandle) -> Form {
    let mut form = draft::form_of("icmp", inherited(handle));
    form.set(KIND.name, "");
    form
}

/// The form for a copy of the target `name`. Its placeholders must be replaced before it can be saved.
pub(super) fn clone(handle: &NodeHandle, name: &str) -> Result<Form, Problem> {
    let view = handle.view.load();
    let row = view.resolve(name).ok_or_else(|| Problem::no_target(name))?;
    let kind = probes::kind_of(row.probe_tag());
    if !KINDS.iter().any(|it| it.0 == kind) {
        return Err(Problem::conflict(format!(
            "a target of the kind '{kind}' cannot be added here; copy it in the config file"
        )));
    }
    let mut keys = draft::keys_of(&row.definition());
    let own: [&[&str]; 4] = [
        &["paused"],
        &["labels", FOUND_BY],
        &["push", "token"],
        &["push", "token_file"],
    ];
    for place in own {
        take(&mut keys, place, |_| Some(String::new()));
    }
    hide_references(&mut keys[kind]);
    let mut form = draft::form_of(kind, keys);
    form.set(NAME.name, address::unused(&view, row.title()));
    Ok(form)
}

/// Turns the variables and files that hold a file target's secrets into placeholders.
fn hide_references(value: &mut Value) {
    if let Value::Array(items) = value {
        items.iter_mut().for_each(hide_references);
    }
    let Value::Object(keys) = value else { return };
    for key in ["username", "password", "token", "client_secret"] {
        if keys.remove(&format!("{key}_file")).is_some() || keys.contains_key(key) {
            keys.insert(key.to_owned(), HIDDEN.into());
        }
    }
    for (key, inner) in keys {
        match (&**key, inner) {
            ("headers", Value::Object(headers)) => {
                for (_, value) in headers.iter_mut().filter(|it| !is_public_header(it.0)) {
                    *value = HIDDEN.into();
                }
            }
            ("auth" | "basic" | "bearer" | "oauth2" | "steps", inner) => hide_references(inner),
            _ => {}
        }
    }
}
