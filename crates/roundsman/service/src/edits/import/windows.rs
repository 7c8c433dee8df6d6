//! Covers the targets that an import adds with windows that list them by name.

use std::collections::HashSet;
use std::sync::Arc;

use agent::handle::NodeHandle;
use config::replicated::Resolved;
use config_reader::{Diagnostic, escape};
use health::Definition;
use health::alerting::{Kind, Matcher, Patterns};
use notify::MaintenanceWindow;
use notify::config::listed_values;
use serde_json::{Value, json};

use super::names::{Names, is_derived};
use super::{Item, Outcome, Run};
use crate::edits::windows;
use crate::items::WINDOWS;

/// The most JSON for the names in one window. They become one item and one regular expression.
const NAMES_BYTES_MAX: usize = 16 << 10;
/// The label that selects kinds of alerts instead of targets.
const ALERT_NAME: &str = "alertname";

/// A window, divided into its effect and its targets.
struct Window {
    name: Arc<str>,
    effect: MaintenanceWindow,
    /// The names that it lists, which may be too many for a regular expression.
    listed: Option<HashSet<String>>,
    matchers: Vec<Matcher>,
}

impl Window {
    fn of(window: &MaintenanceWindow) -> Self {
        let mut matchers = window.of.to_vec();
        let listed = matchers.extract_if(.., |it| &*it.name == "target").next();
        let mut effect = window.clone();
        effect.name = Arc::default();
        effect.by = Arc::default();
        effect.text = None;
        effect.is_announced = true;
        effect.of = matchers
            .extract_if(.., |it| &*it.name == ALERT_NAME)
            .collect();
        Self {
            name: Arc::clone(&window.name),
            effect,
            listed: listed.map(|it| listed_values(&it).into_iter().collect()),
            matchers,
        }
    }

    fn covers(&self, target: &Definition) -> bool {
        let patterns = Patterns(notify::pattern_matches);
        self.listed
            .as_ref()
            .is_none_or(|names| names.contains(&*target.name) || names.contains(target.title()))
            && self
                .matchers
                .iter()
                .all(|it| it.selects(target, Kind::Outage, patterns))
    }
}

impl Run {
    pub(super) async fn add_windows(&mut self, items: Vec<Item>) {
        if items.is_empty() {
            return;
        }
        let known = known_windows(&self.handle);
        let aliases = target_labels(&self.handle);
        let mut names = Names {
            taken: WINDOWS
                .list(&self.handle)
                .into_iter()
                .map(|it| it.name)
                .collect(),
            requested: items.iter().map(|it| it.name.clone()).collect(),
        };
        for item in items {
            let at = item.at;
            let outcome = self.add_window(item, &known, &aliases, &mut names).await;
            self.outcomes.settle(at, outcome);
        }
    }

    async fn add_window(
        &mut self,
        mut item: Item,
        known: &[Window],
        aliases: &HashSet<String>,
        names: &mut Names,
    ) -> Result<Outcome, Diagnostic> {
        let Resolved::Window(parsed) = item.parse()? else {
            unreachable!("the section has only windows")
        };
        let window = Window::of(&parsed);
        // A window keeps no name through a rename, so its times identify it.
        let equal = Vec::from_iter(known.iter().filter(|it| it.effect == window.effect));
        let admitted = windows::admit(&parsed, self.handle.clock().wall());

        if !item.is_confined {
            if equal
                .iter()
                .any(|it| it.listed == window.listed && it.matchers == window.matchers)
            {
                return Ok(Outcome::Exists);
            }
            if names.taken.contains(&item.name) {
                return Ok(Outcome::Skipped(
                    "a window with this name has other settings",
                ));
            }
            admitted?;
            return self.put(&item).await;
        }

        self.compare_coverage(&window, &equal);
        let lists = self.lists_to_cover(&window, &equal, aliases);
        match (&lists[..], &equal[..]) {
            ([], []) => {
                return Ok(Outcome::Skipped(
                    "the window covers no target that this import adds",
                ));
            }
            ([], _) => return Ok(Outcome::Exists),
            _ => admitted?,
        }

        let kinds = item.settings["match"].get(ALERT_NAME).cloned();
        let mut saved = Vec::new();
        for list in lists {
            item.rename(&names.claim(&window.name));
            item.settings["match"] = json!({ "target": list });
            if let Some(kinds) = &kinds {
                item.settings["match"][ALERT_NAME] = kinds.clone();
            }
            self.put(&item).await?;
            saved.push(item.name.clone());
        }

        self.outcomes.name(item.at, &saved[0]);
        if saved != [&*window.name] {
            self.outcomes.warn(format!(
                "the maintenance window '{}' is imported as '{}' for the new targets",
                window.name,
                saved.join("', '")
            ));
        }
        Ok(Outcome::Added)
    }

    fn compare_coverage(&mut self, window: &Window, equal: &[&Window]) {
        let copies = Vec::from_iter(equal.iter().filter(|it| is_derived(&it.name, &window.name)));
        let differing = self.existing.iter().filter(|target| {
            if window.covers(&target.source.definition) {
                !equal.iter().any(|it| it.covers(&target.current))
            } else {
                copies.iter().any(|it| it.covers(&target.current))
            }
        });
        self.outcomes.warn_about(
            differing.map(|it| it.source.at),
            format!("these targets already exist and keep their maintenance, which differs from '{}' in the file", window.name),
        );
    }

    /// The new targets that still need `window`, in lists that each fit one item.
    fn lists_to_cover(
        &mut self,
        window: &Window,
        equal: &[&Window],
        aliases: &HashSet<String>,
    ) -> Vec<Vec<Value>> {
        let (ambiguous, targets): (Vec<_>, Vec<_>) = self
            .new
            .iter()
            .filter(|it| window.covers(&it.definition))
            .filter(|target| !equal.iter().any(|it| it.covers(&target.definition)))
            .partition(|it| aliases.contains(&*it.definition.name));
        self.outcomes.warn_about(
            ambiguous.iter().map(|it| it.at),
            format!("the maintenance window '{}' omits these targets, because an existing target has their name in its label 'target'", window.name),
        );

        let mut lists = Vec::<Vec<Value>>::new();
        let mut bytes = 0;
        for target in targets {
            let name = Value::from(escape(&target.definition.name));
            let size = name.to_string().len() + 1;
            bytes += size;
            match lists.last_mut() {
                Some(list) if bytes <= NAMES_BYTES_MAX => list.push(name),
                _ => {
                    lists.push(vec![name]);
                    bytes = size;
                }
            }
        }
        lists
    }
}

/// The values of the label `target`. A window that lists one also covers the target with that label.
fn target_labels(handle: &NodeHandle) -> HashSet<String> {
    let view = handle.view_owned();
    view.rows(None)
        .flat_map(health::Row::labels)
        .filter(|(name, _)| *name == "target")
        .map(|(_, value)| value.to_owned())
        .collect()
}

fn known_windows(handle: &NodeHandle) -> Vec<Window> {
    let applied = handle.applied().windows();
    let stored = handle.items();
    let window_of = |item: api::Item| {
        if item.source == "file" {
            applied
                .iter()
                .find(|it| *it.name == item.name)
                .map(Window::of)
        } else {
            windows::window_of(stored.get(WINDOWS.key, &item.name)?).map(Window::of)
        }
    };
    WINDOWS
        .list(handle)
        .into_iter()
        .filter_map(window_of)
        .collect()
}
