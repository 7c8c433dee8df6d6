//! Sections and targets, read one after the other into a [`Config`].
//!
//! Start reading at [`parse_all`]. Does not know files.

use std::collections::HashMap;
use std::sync::Arc;

use config_reader::decode::{self, Decoder, unknown_key};
use config_reader::encoding;
use config_reader::error::{ConfigError, Position, shown};
use config_reader::source::TARGETS_MAX;
use config_reader::yaml::{Begin, Node as Tree, Reader, SyntaxError, given_twice};
use health::section;
use probes::blackbox::modules;
use probes::target;
use probes::target::defaults::{self, Defaults};

use crate::sections::{self, check_seat};
use crate::{Config, shared};

/// The config that several texts describe together, each with its file's name; calls `count` for
/// every target.
pub(crate) fn parse_all(
    files: &[(&str, &str)],
    env: &dyn Fn(&str) -> Option<String>,
    count: &dyn Fn(),
) -> Result<Config, Vec<ConfigError>> {
    let mut building = Building {
        count,
        decoder: Decoder::new(env),
        files,
        text: "",
        file: 0,
        config: Config::default(),
        defaults: None,
        written_defaults: None,
        inherited: None,
        discover: None,
        lines: HashMap::new(),
        seen: Vec::new(),
        written: 1,
        elsewhere: Vec::new(),
        modules: Vec::new(),
    };
    for (at, &(file, text)) in files.iter().enumerate() {
        (building.file, building.text) = (at, text);
        building.whole(file);
    }
    building.seat();
    building.config.is_blank = building.seen.is_empty();
    let has_targets = building.seen.iter().any(|(name, ..)| *name == "targets");
    building.config.targets_written = has_targets.then_some(building.written);
    match building.elsewhere.is_empty() {
        true => Ok(building.config),
        false => Err(building.elsewhere),
    }
}

/// A config on its way from the text.
struct Building<'a> {
    /// Called for every target.
    count: &'a dyn Fn(),
    decoder: Decoder<'a>,
    /// All files with their texts; which of them is read, and its text.
    files: &'a [(&'a str, &'a str)],
    file: usize,
    text: &'a str,
    config: Config,
    /// What targets inherit; known before the first of them.
    defaults: Option<Defaults>,
    /// The same as written; discovery sources take them to other nodes.
    written_defaults: Option<shared::Tree>,
    /// What targets inherited that came before the defaults.
    inherited: Option<Defaults>,
    /// Read at the end, when the defaults are known.
    discover: Option<Tree<'a>>,
    /// Every target's name, its file and its line.
    lines: HashMap<Arc<str>, (u16, u32)>,
    /// The sections so far, in which file and where their keys stand.
    seen: Vec<(&'static str, usize, Position)>,
    /// The hashes of `defaults`, `discover` and every target as written, added up.
    written: u64,
    /// Mistakes in files that were read to their ends.
    elsewhere: Vec<ConfigError>,
    /// Mistakes in the file of modules.
    modules: Vec<ConfigError>,
}

/// Sections that each file of a folder may have: what they list is checked together.
const LISTS: [&str; 4] = ["targets", "discover", "alerts", "maintenance"];

const SECTIONS: [&str; 10] = [
    "node",
    "api",
    "cluster",
    "metrics",
    "probe_modules",
    "alerts",
    "maintenance",
    "defaults",
    "discover",
    "targets",
];
/// What begins so is the author's own: a place for what anchors stand for.
const OWN: &str = "x-";
const LATER_SECTIONS: [&str; 2] = ["state", "revision"];

impl<'a> Building<'a> {
    /// One file from its beginning to its end; its mistakes are put aside under its name.
    fn whole(&mut self, file: &str) {
        if let Err(SyntaxError { at, message }) = self.document() {
            self.decoder.error(at, message);
        }
        self.discover();
        let mut errors = std::mem::take(&mut self.decoder.errors).into_sorted(file);
        if let Some(first) = errors.first_mut() {
            let at = Position {
                line: first.line,
                column: first.column,
            };
            if let Some(cause) = encoding::odd_blank(self.text, at) {
                first.message = format!("{cause} ({})", first.message);
            }
        }
        // Those of the module file come after those of the file that names it.
        let modules = std::mem::take(&mut self.modules);
        self.elsewhere.extend(errors.into_iter().chain(modules));
    }

    /// What the sections `node` and `cluster` only say together.
    fn seat(&mut self) {
        let config = &self.config;
        let place = self.seen.iter().find(|(name, ..)| *name == "node");
        let Some(&(_, file, at)) = place.filter(|_| config.cluster.listen.is_some()) else {
            return;
        };
        if let Err(message) = check_seat(&config.node) {
            self.elsewhere.push(ConfigError {
                file: self.files[file].0.into(),
                line: at.line,
                column: at.column,
                message,
            });
        }
    }

    fn discover(&mut self) {
        if let Some(node) = self.discover.take() {
            let written = self.written_defaults.as_ref();
            self.config
                .shared
                .add(&mut self.decoder, shared::DISCOVER, &node, written);
            let defaults = self.defaults.unwrap_or_else(Defaults::built_in);
            self.inherited.get_or_insert(defaults);
            let mut all = self
                .config
                .discover
                .take()
                .map_or_else(Vec::new, |all| all.to_vec());
            let at = node.at;
            for one in discovery::config::read(&mut self.decoder, node, defaults) {
                if all.iter().any(|known| known.name == one.name) {
                    let message = format!("there are two named {} in 'discover'", shown(&one.name));
                    self.decoder.error(at, message);
                }
                all.push(one);
            }
            self.config.discover = Some(all.into());
        }
    }

    fn document(&mut self) -> Result<(), SyntaxError> {
        let Some(mut reader) = Reader::open(self.text)? else {
            return Ok(());
        };
        reader.allow_anchors();
        match reader.begin(&mut self.decoder.errors)? {
            (Begin::Map, _) => {
                while !reader.ends()? {
                    self.section(&mut reader)?;
                }
            }
            (Begin::List, at) => {
                self.decoder.error(at, NOT_A_MAPPING);
                while !reader.ends()? {
                    reader.node(&mut self.decoder.errors)?;
                }
            }
            (Begin::Other, at) => {
                let node = reader.node(&mut self.decoder.errors)?;
                if !decode::is_empty(&node) {
                    self.decoder.error(at, NOT_A_MAPPING);
                }
            }
        }
        reader.close()
    }

    fn section(&mut self, reader: &mut Reader<'a>) -> Result<(), SyntaxError> {
        let errors = &mut self.decoder.errors;
        let Some(key) = reader.key(errors)? else {
            return reader.node(errors).map(drop);
        };
        if key.text.starts_with(OWN) {
            return reader.node(errors).map(drop);
        }
        let Some(name) = SECTIONS.into_iter().find(|&name| name == key.text) else {
            let message = unknown_key(&key.text, "a config", &SECTIONS, &LATER_SECTIONS);
            errors.push(key.at, message);
            return reader.node(errors).map(drop);
        };
        let is_here = |file: usize| file == self.file || !LISTS.contains(&name);
        let mut seen = self.seen.iter();
        if let Some(&(_, file, first)) =
            seen.find(|(seen, file, _)| *seen == name && is_here(*file))
        {
            let message = match file == self.file {
                true => given_twice(name, first),
                false => format!(
                    "'{name}' is given in {} already; keep one",
                    self.files[file].0
                ),
            };
            errors.push(key.at, message);
            return reader.node(errors).map(drop);
        }
        self.seen.push((name, self.file, key.at));
        if name == "targets" {
            return self.targets(reader);
        }
        let node = reader.node(errors)?;
        if matches!(name, "defaults" | "discover") {
            self.written = self.written.wrapping_add(node.hash());
        }
        if name == "discover" {
            self.discover = Some(node);
            return Ok(());
        }
        self.fill(name, node);
        if name == "defaults"
            && self
                .inherited
                .is_some_and(|early| Some(early) != self.defaults)
        {
            let message = "'defaults' cannot apply to the 'targets' or 'discover' already read; put it before them";
            self.decoder.error(key.at, message);
        }
        Ok(())
    }

    fn fill(&mut self, name: &str, node: Tree<'_>) {
        let (decoder, config) = (&mut self.decoder, &mut self.config);
        match name {
            shared::ALERTS | section::MAINTENANCE => config.shared.add(decoder, name, &node, None),
            "defaults" => self.written_defaults = Some(shared::Tree::of(&node)),
            _ => {}
        }
        match name {
            "node" => sections::node(decoder, node, &mut config.node),
            "api" => sections::api(decoder, node, &mut config.api),
            "cluster" => sections::cluster(decoder, node, &mut config.cluster),
            "metrics" => sections::metrics(decoder, node, &mut config.metrics),
            "alerts" => {
                let at = node.at;
                let sinks = notify::config::sinks(decoder, node);
                let known = &mut config.alerting.sinks;
                if let Some(twice) = sinks
                    .iter()
                    .find(|one| known.iter().any(|k| k.sink.name == one.sink.name))
                {
                    let name = shown(&twice.sink.name);
                    decoder.error(at, format!("another file has an alert named {name}, too"));
                }
                known.extend(sinks);
            }
            "maintenance" => config
                .alerting
                .windows
                .extend(notify::config::windows(decoder, node)),
            "probe_modules" => {
                let path = decoder.expanded(name, &node);
                match path.map(|path| modules::read(&path)) {
                    Some(Ok(modules)) => config.probe_modules = Some(Arc::new(modules)),
                    Some(Err(mut errors)) => self.modules.append(&mut errors),
                    None => {}
                }
            }
            _ => self.defaults = Some(defaults::defaults(decoder, node)),
        }
    }

    fn targets(&mut self, reader: &mut Reader<'a>) -> Result<(), SyntaxError> {
        let defaults = match self.defaults {
            Some(defaults) => defaults,
            None => sections::defaults_ahead(self.text, self.decoder.env()),
        };
        self.inherited.get_or_insert(defaults);
        let (begin, at) = reader.begin(&mut self.decoder.errors)?;
        if !matches!(begin, Begin::List) {
            let message = "'targets' must be a list; begin each with '- name: …'";
            self.decoder.error(at, message);
            if matches!(begin, Begin::Other) {
                return reader.node(&mut self.decoder.errors).map(drop);
            }
            while !reader.ends()? {
                reader.node(&mut self.decoder.errors)?;
            }
            return Ok(());
        }
        while !reader.ends()? {
            let item = reader.node(&mut self.decoder.errors)?;
            if self.lines.len() >= TARGETS_MAX {
                let message = format!("more than {TARGETS_MAX} targets; split the file");
                return Err(SyntaxError {
                    at: item.at,
                    message,
                });
            }
            self.written = self.written.wrapping_add(item.hash());
            self.target(item, &defaults);
        }
        Ok(())
    }

    fn target(&mut self, item: Tree<'_>, defaults: &Defaults) {
        (self.count)();
        let (name, definition) = target::item(&mut self.decoder, item, defaults);
        if let Some((name, at)) = name {
            let here = u16::try_from(self.file).unwrap_or(u16::MAX);
            if let Some(&(file, line)) = self.lines.get(&name) {
                let name = shown(&name);
                let place = match file == here {
                    true => String::new(),
                    false => format!(" of {}", self.files[usize::from(file)].0),
                };
                let message = format!(
                    "a target named {name} is already on line {line}{place}; give this one another name"
                );
                self.decoder.error(at, message);
            } else {
                self.lines.insert(name, (here, at.line));
            }
        }
        self.config.targets.extend(definition.map(Arc::new));
    }
}

const NOT_A_MAPPING: &str = "a config is a mapping with keys such as 'node', 'api' and 'targets'";
