//! Adds the writes of the API and the web UI to the change log, once they have succeeded.

use agent::handle::NodeHandle;
use agent::handle::changes::Subject;
use api::{Change, KeyChange, LoggedChange};
use base::Wall;
use config::diff;
use config::items::without_secrets;
use health::{Definition, Selector};
use probes::target::{target_to_json, target_with_secrets};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::api::published::{Place, places};

pub(crate) const TARGETS: &str = "targets";
pub(crate) const TOKENS: &str = "tokens";
pub(crate) const NOTICES: &str = "notices";
pub(crate) const PAUSES: &str = "pauses";

/// A target as the log stores it. The other fields hold what a deletion removes along with it.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct TargetVersion {
    pub(super) settings: Value,
    pub(super) places: Vec<Place>,
    /// The end and the comment of its pause.
    pub(super) pause: Option<(Option<i64>, String)>,
}

impl TargetVersion {
    pub(crate) fn of(definition: &Definition) -> Self {
        Self {
            settings: target_with_secrets(definition),
            ..Self::default()
        }
    }

    pub(crate) fn before_deletion(handle: &NodeHandle, definition: &Definition) -> Self {
        let (view, own) = (handle.view.load(), Selector::Name(definition.name.clone()));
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
    let (subject, version) = (
        Subject::new(TARGETS, &shown.name),
        version.map(|it| json!(it)),
    );
    handle.log_change(subject, entry, version.as_ref()).await;
}

/// Logs the creation, change or deletion of a sink, window, status page or other item.
pub(crate) async fn item(
    handle: &NodeHandle,
    (section, name): (&str, &str),
    [old, new]: [Option<&Value>; 2],
    by: &str,
) {
    if old == new {
        return;
    }
    let actual = [old, new].map(|it| it.unwrap_or(&Value::Null));
    let shown = [old, new].map(|it| {
        it.map(|it| without_secrets(section, it))
            .unwrap_or_default()
    });
    let keys = diff::settings(actual, shown.each_ref());
    let entry = entry(section, name, kind(old, new), keys, by);
    handle
        .log_change(Subject::new(section, name), entry, old)
        .await;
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
    handle
        .log_change(Subject::new(section, name), entry, None)
        .await;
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
    handle
        .log_change(Subject::new(PAUSES, first), all, None)
        .await;
}
