//! Keeps the names and titles of a config's targets unique, and resolves references to titles.

use std::collections::HashMap;
use std::sync::Arc;

use config_reader::quote;
use model::alerting::Matcher;
use notify::config::{any_of, listed_values};

use crate::Config;

#[derive(Clone, Copy)]
struct Place {
    file: u16,
    line: u32,
    has_title: bool,
}

/// The names and titles so far.
#[derive(Default)]
pub(crate) struct Names {
    places: HashMap<Arc<str>, Place>,
    /// The name of the target that has each title.
    titles: HashMap<Arc<str>, Arc<str>>,
}

impl Names {
    pub(crate) fn targets(&self) -> usize {
        self.places.len()
    }

    /// Adds the target on a line of one of `files`, unless another one has its name or title.
    pub(crate) fn add(
        &mut self,
        name: Arc<str>,
        title: Option<Arc<str>>,
        (file, line): (usize, u32),
        files: &[(&str, &str)],
    ) -> Result<(), String> {
        let place = Place {
            file: u16::try_from(file).unwrap_or(u16::MAX),
            line,
            has_title: title.is_some(),
        };
        for text in [&name].into_iter().chain(&title) {
            let owner = self.titles.get(text).unwrap_or(text);
            let Some(first) = self.places.get(owner) else {
                continue;
            };

            let of_file = if first.file == place.file {
                String::new()
            } else {
                format!(" of {}", files[usize::from(first.file)].0)
            };
            let remedy = if first.has_title && owner == text || place.has_title && *text == name {
                "a renamed target keeps its first name, so no other target can have it"
            } else {
                "rename one"
            };
            let text = quote(text);
            let line = first.line;
            return Err(format!(
                "duplicate target name {text} (first defined on line {line}{of_file}); {remedy}"
            ));
        }

        self.titles
            .extend(title.map(|title| (title, Arc::clone(&name))));
        self.places.insert(name, place);
        Ok(())
    }

    /// Replaces the titles in dependencies, sinks and windows with permanent names. Targets and sections take
    /// effect at different moments, so a window that listed a new title would briefly cover nothing.
    pub(crate) fn resolve_titles(&self, config: &mut Config) {
        if self.titles.is_empty() {
            return;
        }
        let name_of = |title: &str| self.titles.get(title).cloned();
        for target in config.targets.iter_mut().filter(|it| it.alerting.is_some()) {
            Arc::make_mut(target).replace_dependencies(name_of);
        }
        let sinks = config.alerting.sinks.iter_mut().map(|it| &mut it.sink.of);
        let windows = config.alerting.windows.iter_mut().map(|it| &mut it.of);
        for matcher in sinks.chain(windows).flatten() {
            resolve_matcher(matcher, name_of);
        }
        for source in config.discover.iter_mut().flat_map(Arc::make_mut) {
            source.replace_parents(name_of);
        }
        config.shared.replace_targets(&name_of);
    }
}

fn resolve_matcher(matcher: &mut Matcher, name_of: impl Fn(&str) -> Option<Arc<str>>) {
    if &*matcher.name == "target" {
        let values = listed_values(matcher).into_iter();
        let names = values.map(|it| name_of(&it).map_or(it, |name| name.to_string()));
        *matcher = any_of("target", &Vec::from_iter(names));
    }
}
