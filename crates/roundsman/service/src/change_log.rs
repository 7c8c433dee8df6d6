//! Adds the writes of the API and the web UI to the change log, once they have succeeded.

use agent::handle::NodeHandle;
use agent::handle::changes::Subject;
use agent::handle::items::ApiItems;
use api::{Change, KeyChange, LoggedChange};
use base::Wall;
use config::diff;
use config::items::without_secrets;
use config::replicated::{STATUS_PAGE, STATUS_PAGES};
use health::{Definition, Selector};
use probes::target::{target_to_json, target_with_secrets};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::items::{SETTINGS, submission};
use crate::published::{Place, is_on, places};

pub const TARGETS: &str = "targets";
pub const TOKENS: &str = "tokens";
pub const NOTICES: &str = "notices";
/// The section of the entries about outages that do not count.
pub const EXCLUSIONS: &str = "exclusions";
pub const PAUSES: &str = "pauses";
/// The key in the version of a deleted status page with the IDs of the notices that it showed.
pub(crate) const SHOWN_NOTICES: &str = "shown_notices";
/// The keys of a version that hold what a deletion has removed along with the item.
pub(crate) const BELONGINGS: [&str; 3] = ["places", "pause", SHOWN_NOTICES];

/// A target as the log stores it. The other fields hold what a deletion removes along with it.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct TargetVersion {
    pub(crate) settings: Value,
    pub(crate) places: Vec<Place>,
    /// The end and the comment of its pause.
    pub(crate) pause: Option<(Option<i64>, String)>,
}

impl TargetVersion {
    pub(crate) fn of(definition: &Definition) -> Self {
        Self {
            settings: target_with_secrets(definition),
            ..Self::default()
        }
    }

    pub(crate) fn before_deletion(handle: &NodeHandle, definition: &Definition) -> Self {
        let view = handle.view();
        let own = Selector::Name(definition.name.clone());
        let pause = view.pauses().iter().find(|(of, _)| **of == own);
        Self {
            places: places(handle, &definition.name),
            pause: pause.map(|(_, it)| (it.until.map(|Wall(at)| at), it.comment.to_string())),
            ..Self::of(definition)
        }
    }
}

fn entry(section: &str, name: &str, kind: &str, keys: Vec<KeyChange>, by: &str) -> LoggedChange {
    let change = Change {
        section: section.into(),
        name: Some(name.into()),
        change: kind.into(),
        keys,
        ..Change::default()
    };
    LoggedChange {
        by: by.into(),
        source: "api".into(),
        changes: vec![change],
        ..LoggedChange::default()
    }
}

async fn log(
    handle: &NodeHandle,
    (section, name): (&str, &str),
    entry: LoggedChange,
    version: Option<&Value>,
) {
    // All changes of one form are one action.
    let action = u128::from_be_bytes(submission::unique("change")) as u32;
    handle
        .log_change((Subject::new(section, name), action), entry, version)
        .await;
}

const fn kind<T>(old: Option<&T>, new: Option<&T>) -> &'static str {
    match (old, new) {
        (None, _) => "added",
        (_, None) => "removed",
        _ => "changed",
    }
}

/// Logs the creation, change or deletion of a target.
pub(crate) async fn target(
    handle: &NodeHandle,
    old: Option<(&Definition, TargetVersion)>,
    new: Option<&Definition>,
    by: &str,
) {
    let (old, version) = old.unzip();
    let Some(shown) = new.or(old).filter(|_| old != new) else {
        return;
    };
    let mut keys = match old.zip(new) {
        Some((old, new)) => diff::target(old, new),
        None => {
            let [old, new] = [old, new].map(|it| it.map(target_to_json).unwrap_or_default());
            diff::settings([&old, &new], [&old, &new])
        }
    };
    keys.retain(|it| it.key != "name");
    let mut entry = entry(TARGETS, &shown.name, kind(old, new), keys, by);
    entry.title = shown.title.as_deref().map(String::from);
    let version = version.map(|it| json!(it));
    log(handle, (TARGETS, &shown.name), entry, version.as_ref()).await;
}

/// Logs the creation, change or deletion of a sink, window, status page or other item. `before` has the items
/// from before the write.
pub(crate) async fn item(
    handle: &NodeHandle,
    (section, name): (&str, &str),
    (before, new): (&ApiItems, Option<&Value>),
    by: &str,
) {
    // Absent settings are the defaults, so their first change can be undone too.
    let defaults = (section == SETTINGS.key).then(|| json!({}));
    let old = before.get(section, name).map(|it| &it.settings);
    let [old, new] = [old, new].map(|it| it.or(defaults.as_ref()));
    if old == new {
        return;
    }

    let actual = [old, new].map(|it| comparable(section, it.cloned().unwrap_or_default()));
    let shown = actual.each_ref().map(|it| match it {
        Value::Null => Value::Null,
        _ => {
            let mut shown = without_secrets(section, it);
            for (key, text) in [
                ("logo", "(an image)"),
                ("icon", "(an image)"),
                ("stylesheet", "(CSS)"),
            ] {
                if let Some(value) = shown.get_mut(key) {
                    *value = text.into();
                }
            }
            shown
        }
    });
    let keys = diff::settings(actual.each_ref(), shown.each_ref());

    let mut version = old.cloned();
    if let (Some(version), None, STATUS_PAGES) = (&mut version, new, section) {
        let view = handle.view();
        let shown = view.notices.iter().filter(|it| is_on(before, name, it));
        version[SHOWN_NOTICES] = shown.map(|it| &*it.id).collect();
    }

    let entry = entry(section, name, kind(old, new), keys, by);
    log(handle, (section, name), entry, version.as_ref()).await;
}

/// Turns the targets of a status page into a mapping, so that a diff names those that came and went.
fn comparable(section: &str, mut settings: Value) -> Value {
    if [STATUS_PAGE, STATUS_PAGES].contains(&section)
        && let Some(targets) = settings.get_mut("targets")
        && let Value::Array(entries) = targets
    {
        let pairs = entries.iter().map(|it| {
            let target = it.get("target").unwrap_or(it);
            let target = target
                .as_str()
                .map_or_else(|| target.to_string(), String::from);
            (
                target,
                it.get("name").cloned().unwrap_or_else(|| "listed".into()),
            )
        });
        *targets = if entries.is_empty() {
            Value::Null
        } else {
            pairs.collect()
        };
    }
    settings
}

/// Logs a change that cannot be restored. Its values must not be secret.
pub(crate) async fn event(
    handle: &NodeHandle,
    (section, name, title): (&str, &str, Option<&str>),
    [old, new]: [Option<Value>; 2],
    by: &str,
) {
    let values = [&old, &new].map(|it| it.as_ref().unwrap_or(&Value::Null));
    let kind = kind(old.as_ref(), new.as_ref());
    let mut entry = entry(section, name, kind, diff::settings(values, values), by);
    entry.title = title.map(String::from);
    log(handle, (section, name), entry, None).await;
}

/// Logs a pause with its details, or its end. `labels` describes a selector that is not a name.
pub(crate) async fn pause(
    handle: &NodeHandle,
    (selectors, labels): (&[Selector], impl Fn(&Selector) -> String),
    details: Option<Value>,
    by: &str,
) {
    let kind = if details.is_some() {
        "added"
    } else {
        "removed"
    };
    let values = [&Value::Null, details.as_ref().unwrap_or(&Value::Null)];
    let names = Vec::from_iter(selectors.iter().map(|it| match it {
        Selector::Name(name) => name.to_string(),
        Selector::Labels(_) => labels(it),
    }));
    let Some(first) = names.first() else { return };
    let mut all = entry(PAUSES, first, kind, diff::settings(values, values), by);
    let others = names[1..].iter();
    all.changes
        .extend(others.flat_map(|name| entry(PAUSES, name, kind, Vec::new(), by).changes));
    log(handle, (PAUSES, first), all, None).await;
}
