//! Sections and targets, read one after the other into a [`Config`].
//!
//! Start reading at [`parse_all`]. Does not know files.

use std::collections::HashMap;
use std::sync::Arc;

use super::fault::{Fault, Position, shown};
use super::sections::{self, Defaults, check_seat};
use super::take::{self, Reading, unknown_key};
use super::yaml::{Begin, Broken, Node as Tree, Reader, given_twice};
use super::{Config, TARGETS_MAX, alerts, discover, encoding, modules, shared, target};

/// The config that several texts describe together, each with its file's name; calls `count` for
/// every target.
pub(super) fn parse_all(
    files: &[(&str, &str)],
    env: &dyn Fn(&str) -> Option<String>,
    count: &dyn Fn(),
) -> Result<Config, Vec<Fault>> {
    let mut building = Building {
        count,
        reading: Reading::new(env),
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
    reading: Reading<'a>,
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
    elsewhere: Vec<Fault>,
    /// Mistakes in the file of modules.
    modules: Vec<Fault>,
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
        if let Err(Broken { at, message }) = self.document() {
            self.reading.fault(at, message);
        }
        self.discover();
        let mut faults = std::mem::take(&mut self.reading.faults).into_sorted(file);
        if let Some(first) = faults.first_mut() {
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
        self.elsewhere.extend(faults.into_iter().chain(modules));
    }

    /// What the sections `node` and `cluster` only say together.
    fn seat(&mut self) {
        let config = &self.config;
        let place = self.seen.iter().find(|(name, ..)| *name == "node");
        let Some(&(_, file, at)) = place.filter(|_| config.cluster.listen.is_some()) else {
            return;
        };
        if let Err(message) = check_seat(&config.node) {
            self.elsewhere.push(Fault {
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
                .add(&mut self.reading, shared::DISCOVER, &node, written);
            let defaults = self.defaults.unwrap_or_else(Defaults::built_in);
            self.inherited.get_or_insert(defaults);
            let mut all = self
                .config
                .discover
                .take()
                .map_or_else(Vec::new, |all| all.to_vec());
            let at = node.at;
            for one in discover::read(&mut self.reading, node, defaults) {
                if all.iter().any(|known| known.name == one.name) {
                    let message = format!("there are two named {} in 'discover'", shown(&one.name));
                    self.reading.fault(at, message);
                }
                all.push(one);
            }
            self.config.discover = Some(all.into());
        }
    }

    fn document(&mut self) -> Result<(), Broken> {
        let Some(mut reader) = Reader::open(self.text)? else {
            return Ok(());
        };
        reader.allow_anchors();
        match reader.begin(&mut self.reading.faults)? {
            (Begin::Map, _) => {
                while !reader.ends()? {
                    self.section(&mut reader)?;
                }
            }
            (Begin::List, at) => {
                self.reading.fault(at, NOT_A_MAPPING);
                while !reader.ends()? {
                    reader.node(&mut self.reading.faults)?;
                }
            }
            (Begin::Other, at) => {
                let node = reader.node(&mut self.reading.faults)?;
                if !take::is_empty(&node) {
                    self.reading.fault(at, NOT_A_MAPPING);
                }
            }
        }
        reader.close()
    }

    fn section(&mut self, reader: &mut Reader<'a>) -> Result<(), Broken> {
        let faults = &mut self.reading.faults;
        let Some(key) = reader.key(faults)? else {
            return reader.node(faults).map(drop);
        };
        if key.text.starts_with(OWN) {
            return reader.node(faults).map(drop);
        }
        let Some(name) = SECTIONS.into_iter().find(|&name| name == key.text) else {
            let message = unknown_key(&key.text, "a config", &SECTIONS, &LATER_SECTIONS);
            faults.push(key.at, message);
            return reader.node(faults).map(drop);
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
            faults.push(key.at, message);
            return reader.node(faults).map(drop);
        }
        self.seen.push((name, self.file, key.at));
        if name == "targets" {
            return self.targets(reader);
        }
        let node = reader.node(faults)?;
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
            self.reading.fault(key.at, message);
        }
        Ok(())
    }

    fn fill(&mut self, name: &str, node: Tree<'_>) {
        let (reading, config) = (&mut self.reading, &mut self.config);
        match name {
            shared::ALERTS | shared::MAINTENANCE => config.shared.add(reading, name, &node, None),
            "defaults" => self.written_defaults = Some(shared::Tree::of(&node)),
            _ => {}
        }
        match name {
            "node" => sections::node(reading, node, &mut config.node),
            "api" => sections::api(reading, node, &mut config.api),
            "cluster" => sections::cluster(reading, node, &mut config.cluster),
            "metrics" => sections::metrics(reading, node, &mut config.metrics),
            "alerts" => {
                let at = node.at;
                let sinks = alerts::sinks(reading, node);
                let known = &mut config.alerting.sinks;
                if let Some(twice) = sinks
                    .iter()
                    .find(|one| known.iter().any(|k| k.sink.name == one.sink.name))
                {
                    let name = shown(&twice.sink.name);
                    reading.fault(at, format!("another file has an alert named {name}, too"));
                }
                known.extend(sinks);
            }
            "maintenance" => config
                .alerting
                .windows
                .extend(alerts::windows(reading, node)),
            "probe_modules" => {
                let path = reading.expanded(name, &node);
                match path.map(|path| modules::read(&path)) {
                    Some(Ok(modules)) => config.probe_modules = Some(Arc::new(modules)),
                    Some(Err(mut faults)) => self.modules.append(&mut faults),
                    None => {}
                }
            }
            _ => self.defaults = Some(sections::defaults(reading, node)),
        }
    }

    fn targets(&mut self, reader: &mut Reader<'a>) -> Result<(), Broken> {
        let defaults = match self.defaults {
            Some(defaults) => defaults,
            None => sections::defaults_ahead(self.text, self.reading.env()),
        };
        self.inherited.get_or_insert(defaults);
        let (begin, at) = reader.begin(&mut self.reading.faults)?;
        if !matches!(begin, Begin::List) {
            let message = "'targets' must be a list; begin each with '- name: …'";
            self.reading.fault(at, message);
            if matches!(begin, Begin::Other) {
                return reader.node(&mut self.reading.faults).map(drop);
            }
            while !reader.ends()? {
                reader.node(&mut self.reading.faults)?;
            }
            return Ok(());
        }
        while !reader.ends()? {
            let item = reader.node(&mut self.reading.faults)?;
            if self.lines.len() >= TARGETS_MAX {
                let message = format!("more than {TARGETS_MAX} targets; split the file");
                return Err(Broken {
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
        let (name, definition) = target::item(&mut self.reading, item, defaults);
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
                self.reading.fault(at, message);
            } else {
                self.lines.insert(name, (here, at.line));
            }
        }
        self.config.targets.extend(definition.map(Arc::new));
    }
}

const NOT_A_MAPPING: &str = "a config is a mapping with keys such as 'node', 'api' and 'targets'";
