//! Turns the entries into items for the API, which have no `defaults`, variables or files.

use std::cell::RefCell;
use std::collections::BTreeSet;

use api::{ImportItem, ItemSettings};
use config::status_page::{GROUP_LABEL, LABEL, labelled_name};
use config_reader::expand::{Piece, Pieces, escape, expand};
use serde_json::{Map, Value};

use super::{Builder, Entry, Keys, Message, Node, Service, Warning};
use crate::{APPRISE_URL, Options, Report};

/// A little less than the store accepts for one item.
const PAGE_BYTES_MAX: usize = 56 << 10;

/// The result of an import for a running node.
#[derive(Debug)]
pub struct Items {
    /// The valid targets, sinks, maintenance windows and status pages.
    pub items: Vec<ImportItem>,
    pub report: Report,
}

/// A value that the input refers to but does not contain.
#[derive(Clone, Debug)]
pub struct Variable {
    pub name: String,
    /// Whether the input can be imported without it.
    pub has_default: bool,
    pub is_given: bool,
}

impl Builder {
    pub(crate) fn into_items(mut self, options: Options<'_>) -> Items {
        self.set_apprise_server(options);
        if self.has_variables {
            self.apply_variable_defaults();
        }
        if let Some(node) = self.sections.get("node") {
            let servers = node.strings().join(", ");
            self.skip(Warning::action(Warning::not_imported(Message::new(
                "'connectivity' (an import into a running node cannot set 'node.uplink'; add {} to \
                 that list in each node's config file)",
                [Message::quoted(servers)],
            ))));
        }
        self.drop_inputs();
        self.list_published();
        self.page_bytes_max = Some(PAGE_BYTES_MAX);
        self.resolve();

        let entries = self
            .listed()
            .filter(|it| it.entry.is_valid)
            .map(|it| self.api_item(it.section, it.entry));
        let pages = self.pages().map(|(section, page)| item(section, page));
        let items = entries.chain(pages).collect();
        Items {
            items,
            report: self.into_report(),
        }
    }

    /// Gives the `apprise` sinks their server, or leaves them out.
    fn set_apprise_server(&mut self, options: Options<'_>) {
        if !self.sinks.iter().any(|it| it.keys.has("apprise")) {
            return;
        }
        let mut server = (options.values)(APPRISE_URL).filter(|it| !it.is_empty());
        if self.has_variables {
            server = server.map(|it| escape(&it).into_owned());
        }
        self.variables.retain(|it| it.name != APPRISE_URL);
        self.variables.insert(
            0,
            Variable {
                name: APPRISE_URL.to_owned(),
                has_default: false,
                is_given: server.is_some(),
            },
        );

        for sink in &mut self.sinks {
            let channel = sink.keys.0.iter_mut().find(|(key, _)| key == "apprise");
            let Some((_, Node::Map(channel))) = channel else {
                continue;
            };
            if let Some(server) = &server {
                channel.retain(|(key, _)| key != "url");
                channel.push(("url".to_owned(), Node::text(server)));
            } else {
                sink.keys = Keys::default();
                sink.lacks_value = true;
                sink.warn(Warning::predicate(
                    "is skipped because it needs the address of an Apprise API server",
                ));
            }
        }
    }

    /// Gives each variable its default, as a node would whose environment is empty.
    fn apply_variable_defaults(&mut self) {
        let used = RefCell::new(BTreeSet::new());
        let fill = |text: &str| {
            let Ok(value) = expand(text, &|_| None) else {
                return text.to_owned();
            };
            used.borrow_mut().extend(variables(text).map(str::to_owned));
            escape(&value).into_owned()
        };
        let fill_keys = |keys: &mut Keys| {
            for (_, value) in &mut keys.0 {
                *value = value.map_text(&fill);
            }
        };

        let entries = self.targets.iter_mut().chain(&mut self.sinks);
        for entry in entries.chain(&mut self.windows) {
            entry.name = fill(&entry.name);
            entry.group = entry.group.as_deref().map(fill);
            entry.covers = entry.covers.iter().map(|it| fill(it)).collect();
            fill_keys(&mut entry.keys);
            if let Some(condition) = entry.condition.take().filter(|it| fill(it) != "true") {
                entry.keys = Keys::default();
                entry.warn(Warning::predicate(Message::new(
                    "is skipped because {} switches it off",
                    [Message::value(condition)],
                )));
            }
        }

        if let Some(page) = &mut self.page {
            fill_keys(&mut page.keys);
            for service in &mut page.services {
                (service.target, service.name) = (fill(&service.target), fill(&service.name));
            }
        }

        for name in used.into_inner() {
            self.skip(Warning::action(Message::new(
                "the variable {} has no value, so its default applies",
                [Message::quoted(name)],
            )));
        }
    }

    /// Removes what needs a variable or a file. A target is kept, but paused, so that it can be completed.
    fn drop_inputs(&mut self) {
        let has_variables = self.has_variables;
        let needs = |text: &str| {
            let name = variables(text).next().filter(|_| has_variables)?;
            Some(Message::new("the variable {}", [Message::quoted(name)]))
        };

        for target in self.targets.iter_mut().filter(|it| !it.keys.is_empty()) {
            if let Some(input) = needs(&target.name) {
                skip(target, &input);
                continue;
            }

            let mut dropped = Vec::new();
            if let Some(input) = target.group.as_deref().and_then(needs) {
                dropped.push(("group".to_owned(), input));
                target.group = None;
            }
            let probe = target.keys.0[0].0.clone();
            prune("", &mut target.keys.0, &needs, &mut dropped);
            let is_address = |key: &str| key == probe || ["url", "address", "name"].contains(&key);
            if let Some((_, input)) = dropped.iter().find(|(key, _)| is_address(key)) {
                skip(target, input);
                continue;
            }

            for (key, input) in dropped {
                // A target may have only one of `enabled` and `paused`.
                target.keys.remove("enabled");
                target.pause(Message::new(
                    "{} needs {}, which is missing; edit the target and set the value",
                    [Message::quoted(key), input],
                ));
            }
        }

        for entry in self.sinks.iter_mut().chain(&mut self.windows) {
            let mut dropped = Vec::new();
            prune("", &mut entry.keys.0, &needs, &mut dropped);
            if let Some((_, input)) = dropped.first() {
                skip(entry, input);
            }
        }

        let mut dropped = Vec::new();
        if let Some(page) = &mut self.page {
            prune("", &mut page.keys.0, &needs, &mut dropped);
        }
        for (key, input) in dropped {
            self.skip_key(Message::new(
                "{} of the status page, which needs {}",
                [Message::quoted(key), input],
            ));
        }
    }

    /// Publishes targets through the page instead of labels, so that the page's settings show them.
    fn list_published(&mut self) {
        let Some(page) = &mut self.page else { return };
        for target in &mut self.targets {
            let labels = target.keys.0.iter_mut().find(|(key, _)| key == "labels");
            let Some((_, Node::Map(labels))) = labels else {
                continue;
            };
            let mut take = |name: &str| {
                let (_, value) = labels.extract_if(.., |(key, _)| key == name).next()?;
                Some(value.strings().concat())
            };
            let Some(value) = take(LABEL) else { continue };
            let group = take(GROUP_LABEL);
            let service = labelled_name(&target.name, &value).map(|name| Service {
                target: target.name.clone(),
                name: name.to_owned(),
                group,
            });
            page.services.extend(service);
        }
    }

    fn api_item(&self, section: &'static str, entry: &Entry) -> ImportItem {
        let mut keys = entry.keys.clone();
        keys.put_text("name", Some(entry.name.clone()));
        keys.put_text("group", entry.group.clone());
        if let ("targets", Some(Node::Map(defaults))) = (section, self.sections.get("defaults")) {
            for (key, value) in defaults {
                let is_ineffective = key == "timeout" && keys.has("push");
                if !keys.has(key) && !is_ineffective {
                    keys.put(key, value.clone());
                }
            }
        }
        item(section, &self.escaped(&keys.map()))
    }
}

/// `node` is in the syntax of a config file, whereas the name of an item is literal.
fn item(section: &'static str, node: &Node) -> ImportItem {
    let mut settings = match node.to_json() {
        Value::Object(settings) => settings,
        _ => Map::new(),
    };
    let name = settings.remove("name").unwrap_or_default();
    let name = name.as_str().unwrap_or_default();
    ImportItem {
        section: section.to_owned(),
        name: expand(name, &|_| None).unwrap_or_else(|_| name.to_owned()),
        settings: ItemSettings(settings),
    }
}

fn skip(entry: &mut Entry, input: &Message) {
    entry.lacks_value = true;
    entry.keys = Keys::default();
    entry.warn(Warning::predicate(Message::new(
        "is skipped because it needs {}, which is missing",
        [input.clone()],
    )));
}

fn variables(text: &str) -> impl Iterator<Item = &str> {
    Pieces(text).filter_map(|piece| match piece {
        Ok(Piece::Variable { name, .. }) => Some(name),
        _ => None,
    })
}

/// Removes each key of the mapping `parent` that needs an input, and adds both to `dropped`.
fn prune(
    parent: &str,
    pairs: &mut Vec<(String, Node)>,
    needs: &dyn Fn(&str) -> Option<Message>,
    dropped: &mut Vec<(String, Message)>,
) {
    let has_own_keys = ["headers", "labels", "match"].contains(&parent);
    pairs.retain_mut(|(key, value)| {
        let input = match value {
            _ if key.ends_with("_file") && !has_own_keys => Some("a file".into()),
            // Part of a login or of a list of rules would be invalid.
            Node::Map(inner) if key != "auth" => {
                prune(key, inner, needs, dropped);
                return !inner.is_empty();
            }
            _ => value.strings().into_iter().chain([&**key]).find_map(needs),
        };
        let is_kept = input.is_none();
        dropped.extend(input.map(|input| (key.clone(), input)));
        is_kept
    });
}

impl Node {
    pub(super) fn to_json(&self) -> Value {
        match self {
            Self::Text(text) => text.as_str().into(),
            Self::Plain(text) => {
                serde_json::from_str(text).unwrap_or_else(|_| text.as_str().into())
            }
            Self::List(items) => items.iter().map(Self::to_json).collect(),
            Self::Map(pairs) => pairs.iter().map(|(key, it)| (key, it.to_json())).collect(),
        }
    }
}
