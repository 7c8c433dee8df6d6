//! The values that a new target's form starts with: the config's `defaults`, or those of another target.

use agent::handle::NodeHandle;
use config::status_page::{GROUP_LABEL, LABEL, StatusPage};
use config_reader::Remedy;
use config_reader::{Decoder, duration_text, escape, message};
use discovery::config::FOUND_BY;
use health::Definition;
use maud::{Html, html};
use serde_json::{Value, json};
use service::targets::routing::Routing;

use super::fields::{KIND, NAME, known_kind};
use super::{address, draft};
use crate::problem::Problem;
use crate::ui::common::document::take;
use crate::ui::common::form::Form;

/// A target that has nothing but `keys` and the config's `defaults`, unless they contradict each other.
fn sample(handle: &NodeHandle, mut keys: Value) -> Option<Definition> {
    keys["name"] = "sample".into();
    keys["icmp"] = "example.org".into();
    let settings = handle.settings();
    let node = config::items::node_of(&keys);
    let defaults = settings.defaults.as_ref()?;
    probes::target::item(&mut Decoder::without_files(&|_| None), node, defaults).1
}

/// The keys that the config's `defaults` give a target of any kind. API targets do not inherit them.
fn configured(handle: &NodeHandle) -> Value {
    let Some(target) = sample(handle, json!({})) else {
        return json!({});
    };
    let mut keys = draft::keys_of(&target);
    take(&mut keys, &["icmp"], |_| Some(String::new()));
    // Only a timeout from `defaults` fails to adapt to the shortest interval.
    if sample(handle, json!({ "interval": "100ms" })).is_none() {
        keys["timeout"] = duration_text(target.timeout).into();
    }
    keys
}

/// [`configured`], with the sinks that are ticked by default.
fn initial(handle: &NodeHandle) -> Value {
    let mut keys = configured(handle);
    let routing = Routing::of(handle);
    keys["notify"] = routing
        .defaults()
        .map(|name| Value::from(escape(&name)))
        .collect();
    keys
}

/// The keys of a target from a list: those of `defaults`, and the timeout that the form would give it.
pub(super) fn inherited(handle: &NodeHandle) -> Value {
    let mut keys = initial(handle);
    if keys.get("timeout").is_none() {
        let interval = sample(handle, json!({})).map_or(draft::TIMEOUT, |it| it.interval);
        keys["timeout"] = duration_text(interval.min(draft::TIMEOUT)).into();
    }
    keys
}

/// The form of a new target, which contains the values of `defaults`.
pub(super) fn defaults(handle: &NodeHandle) -> Form {
    let mut form = draft::form_of("icmp", initial(handle));
    form.set(KIND.name, "");
    form
}

/// The form for an unpublished copy of the target `name`, and a note on what that leaves out. Its placeholders must be
/// replaced before it can be saved.
pub(super) fn clone(handle: &NodeHandle, name: &str) -> Result<(Form, Html), Problem> {
    let view = handle.view();
    let row = view.resolve(name).ok_or_else(|| Problem::no_target(name))?;
    let kind = probes::kind_of(row.probe_tag());
    if known_kind(kind).is_none() {
        return Err(Problem::conflict(
            message!("a target of the kind '{kind}' cannot be added here")
                .with_advice("copy it in the config file"),
        )
        .with_remedy(Remedy::AddToFile));
    }

    let original = row.definition();
    let mut keys = draft::keys_of(&original);
    // In the form of a new target, an empty field would stand for a longer one.
    if draft::automatic_timeout(&original) != draft::TIMEOUT {
        keys["timeout"] = duration_text(original.timeout).into();
    }

    let own: [&[&str]; 6] = [
        &["paused"],
        &["labels", FOUND_BY],
        &["labels", LABEL],
        &["labels", GROUP_LABEL],
        &["push", "token"],
        &["push", "token_file"],
    ];
    for place in own {
        take(&mut keys, place, |_| Some(String::new()));
    }
    config::hide_credentials(kind, &mut keys[kind]);
    let note = unselect(handle, &original, &mut keys);

    let mut form = draft::form_of(kind, keys);
    form.set(NAME.name, address::unused(&view, row.title()));
    Ok((form, note))
}

/// Removes from `keys` the group and the labels by which a status page selects `original`, and lists them.
fn unselect(handle: &NodeHandle, original: &Definition, keys: &mut Value) -> Html {
    let mut pages = handle.pages();
    let selects = |page: &StatusPage, target: &Definition| {
        page.selection.as_ref().is_some_and(|it| it.selects(target))
    };
    pages.retain(|page| selects(page, original));

    let mut removed = Vec::new();
    let mut remove = |place: &[&str], text: String, without: Definition| {
        if let Some(page) = pages.iter().find(|page| !selects(page, &without)) {
            removed
                .extend(take(keys, place, |_| Some(text)).map(|text| (text, page.id().to_owned())));
        }
    };

    if let Some(group) = &original.group {
        let without = Definition {
            group: None,
            ..original.clone()
        };
        remove(&["group"], format!("group {group}"), without);
    }
    for (key, value) in &original.labels {
        let others = original.labels.iter().filter(|it| it.0 != *key);
        let without = Definition {
            labels: others.cloned().collect(),
            ..original.clone()
        };
        remove(&["labels", key], format!("label {key}={value}"), without);
    }

    html! {
        @for (text, page) in removed {
            p.why.unknown role="status" {
                "The " (text) " is not copied, because the status page " b { (page) } " would then show the clone."
            }
        }
    }
}
