//! Builds a [`Config`] from the sections of one or more files, one section or target at a time.

use std::sync::Arc;

use config_reader::decode::{self, unknown_key};
use config_reader::source::TARGETS_MAX;
use config_reader::yaml::{Container, Node as Tree, Reader, SyntaxError, duplicate_key};
use config_reader::{ConfigError, Decoder, Position, encoding, quote};
use model::section;
use probes::blackbox::modules;
use probes::target;
use probes::target::defaults::{self, Defaults};

use crate::load::names::Names;
use crate::load::status_pages;
use crate::sections::{self, check_cluster_node};
use crate::{Config, section_names};

/// Parses `files`, given as names and texts, into one config. Calls `count` for every target.
pub(crate) fn parse_all(
    files: &[(&str, &str)],
    env: &dyn Fn(&str) -> Option<String>,
    count: &dyn Fn(),
) -> Result<Config, Vec<ConfigError>> {
    parse_with(files, Decoder::new(env), count, &|_| true)
}

/// Like [`parse_all`]. With stand-ins, the module file is read only if `reads_modules` allows it.
pub(crate) fn parse_with<'a>(
    files: &'a [(&'a str, &'a str)],
    decoder: Decoder<'a>,
    count: &'a dyn Fn(),
    reads_modules: &'a dyn Fn(&str) -> bool,
) -> Result<Config, Vec<ConfigError>> {
    let mut builder = Builder {
        count,
        reads_modules,
        decoder,
        files,
        text: "",
        file: 0,
        config: Config::default(),
        defaults: None,
        written_defaults: None,
        inherited: None,
        discover: None,
        names: Names::default(),
        seen: Vec::new(),
        written: 1,
        errors: Vec::new(),
        modules: Vec::new(),
    };

    for (at, &(file, text)) in files.iter().enumerate() {
        (builder.file, builder.text) = (at, text);
        builder.parse_file(file);
    }

    builder.names.resolve_titles(&mut builder.config);
    builder.mark_missing_secrets();
    builder.check_cluster_names();
    builder.check_page_addresses();
    builder.check_defaults();

    let has_targets = builder.seen.iter().any(|(name, ..)| *name == "targets");
    builder.config.targets_written = has_targets.then_some(builder.written);
    builder.config.defaults = builder.defaults;
    builder.config.without_effect = builder.decoder.warnings;

    if builder.errors.is_empty() {
        Ok(builder.config)
    } else {
        Err(builder.errors)
    }
}

struct Builder<'a> {
    /// Called for every target.
    count: &'a dyn Fn(),
    reads_modules: &'a dyn Fn(&str) -> bool,
    decoder: Decoder<'a>,
    /// The names and texts of all files, followed by the index and text of the current one.
    files: &'a [(&'a str, &'a str)],
    file: usize,
    text: &'a str,
    config: Config,
    /// The `defaults` section, once it has been read.
    defaults: Option<Defaults>,
    /// The unexpanded `defaults`, which are replicated with discovery sources.
    written_defaults: Option<crate::tree::Tree>,
    /// The defaults that the first target or discovery source inherited.
    inherited: Option<Defaults>,
    /// Read at the end, when the defaults are known.
    discover: Option<Tree<'a>>,
    names: Names,
    /// The sections so far, with their file index and position.
    seen: Vec<(&'static str, usize, Position)>,
    /// The sum of the hashes of `defaults`, `discover` and every unexpanded target.
    written: u64,
    /// The errors of the files that are finished.
    errors: Vec<ConfigError>,
    /// The errors of the `probe_modules` file.
    modules: Vec<ConfigError>,
}

/// Sections that may appear in several files of a directory. Their items are concatenated.
const LISTS: [&str; 5] = [
    "targets",
    "discover",
    "alerts",
    "maintenance",
    "status_pages",
];

const SECTIONS: [&str; 12] = [
    "node",
    "api",
    "cluster",
    "metrics",
    "probe_modules",
    "alerts",
    "maintenance",
    "status_page",
    "status_pages",
    "defaults",
    "discover",
    "targets",
];
/// Top-level keys with this prefix are ignored, so that they can hold anchors.
pub(crate) const EXTENSION_PREFIX: &str = "x-";
const LATER_SECTIONS: [&str; 2] = ["state", "revision"];

impl<'a> Builder<'a> {
    /// Parses the current file and attributes its errors to the name `file`.
    fn parse_file(&mut self, file: &str) {
        if let Some(stand_ins) = self.decoder.stand_ins() {
            stand_ins.enter(file);
        }
        if let Err(SyntaxError { at, message }) = self.document() {
            self.decoder.error(at, message);
        }
        self.discover();
        crate::export::warn_about_placeholders(&mut self.decoder, self.text);
        let mut errors = std::mem::take(&mut self.decoder.errors).into_sorted(file);
        if let Some(first) = errors.first_mut() {
            let at = Position {
                line: first.line,
                column: first.column,
            };
            if let Some(cause) = encoding::find_unicode_space(self.text, at) {
                first.message = format!("{cause} ({})", first.message).into();
            }
        }
        // The module file's errors follow those of the file that refers to it.
        let modules = std::mem::take(&mut self.modules);
        self.errors.extend(errors.into_iter().chain(modules));
    }

    fn mark_missing_secrets(&mut self) {
        // Without the environment, every variable would seem to be unset.
        if self.decoder.stand_ins().is_none() {
            self.config.shared.mark_missing_secrets(self.decoder.env());
        }
    }

    /// Applies the limits on `node` that hold only if `cluster` is set.
    fn check_cluster_names(&mut self) {
        let config = &self.config;
        let place = self.seen.iter().find(|(name, ..)| *name == "node");
        let Some(&(_, file, at)) = place.filter(|_| config.cluster.listen.is_some()) else {
            return;
        };
        if let Err(message) = check_cluster_node(&config.node) {
            self.errors
                .push(ConfigError::new(self.files[file].0, at, message));
        }
    }

    fn check_page_addresses(&mut self) {
        let default = self.config.status_page.clone().unwrap_or_default();
        let named = self.config.status_pages.iter();
        let named = named.map(|page| (section_names::STATUS_PAGES, page));
        for (section, page) in named.chain([(section_names::STATUS_PAGE, &default)]) {
            let Some(&(_, file, at)) = self.seen.iter().find(|it| it.0 == section) else {
                continue;
            };
            let error = page.displacement(self.config.api.url.as_deref(), &default);
            let error = error.map(|it| ConfigError::new(self.files[file].0, at, it));
            self.errors.extend(error);
        }
    }

    fn check_defaults(&mut self) {
        let Config {
            targets, discover, ..
        } = &self.config;
        let is_complete = !targets.is_empty() && discover.as_deref().unwrap_or_default().is_empty();
        for defaults in self.defaults.iter().filter(|_| is_complete) {
            for key in defaults.unused(targets) {
                let message = "no target inherits these keys of 'defaults'";
                self.decoder.warnings.add(message, key);
            }
        }
    }

    fn discover(&mut self) {
        if let Some(node) = self.discover.take() {
            let written = self.written_defaults.as_ref();
            self.config
                .shared
                .add(&mut self.decoder, section_names::DISCOVER, &node, written);
            let defaults = self.defaults.clone().unwrap_or_else(Defaults::built_in);
            self.inherited.get_or_insert_with(|| defaults.clone());
            let known = self.config.discover.take().unwrap_or_default();
            let new = discovery::config::read(&mut self.decoder, node, &defaults, &known);
            self.config.discover = Some(known.iter().cloned().chain(new).collect());
            self.note_variables(section_names::DISCOVER);
        }
    }

    fn note_variables(&mut self, section: &'static str) {
        let substituted = self.decoder.take_substituted();
        self.config.outline.add_variables(section, substituted);
    }

    fn document(&mut self) -> Result<(), SyntaxError> {
        let Some(mut reader) = Reader::open(self.text)? else {
            return Ok(());
        };
        reader.allow_anchors();

        match reader.enter(&mut self.decoder.errors)? {
            (Container::Map, _) => {
                while !reader.ends()? {
                    self.section(&mut reader)?;
                }
            }
            (Container::List, at) => {
                self.decoder.error(at, NOT_A_MAPPING);
                while !reader.ends()? {
                    reader.node(&mut self.decoder.errors)?;
                }
            }
            (Container::Other, at) => {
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
        if key.text.starts_with(EXTENSION_PREFIX) {
            return reader.node(errors).map(drop);
        }

        let Some(name) = SECTIONS.into_iter().find(|&name| name == key.text) else {
            let message = unknown_key(&key.text, "the config", &SECTIONS, &LATER_SECTIONS);
            errors.push(key.at, message);
            return reader.node(errors).map(drop);
        };

        let is_here = |file: usize| file == self.file || !LISTS.contains(&name);
        let mut seen = self.seen.iter();
        if let Some(&(_, file, first)) =
            seen.find(|(seen, file, _)| *seen == name && is_here(*file))
        {
            let message = if file == self.file {
                duplicate_key(name, first)
            } else {
                format!(
                    "'{name}' is already defined in {}; remove one",
                    self.files[file].0
                )
                .into()
            };
            errors.push(key.at, message);
            return reader.node(errors).map(drop);
        }
        self.seen.push((name, self.file, key.at));

        if name == "targets" {
            let result = self.targets(reader);
            self.note_variables(name);
            return result;
        }

        let node = reader.node(errors)?;
        if name == "defaults" && config_reader::is_empty(&node) {
            return Ok(());
        }
        if matches!(name, "defaults" | "discover") {
            self.add_written(&node);
        }
        if name == "discover" {
            self.discover = Some(node);
            return Ok(());
        }

        if !LISTS.contains(&name) {
            self.config.outline.add_section(name, &node);
        }
        self.read_section(name, node);
        self.note_variables(name);

        if name == "defaults"
            && self
                .inherited
                .as_ref()
                .is_some_and(|early| Some(early) != self.defaults.as_ref())
        {
            let message =
                "'defaults' must come before 'targets' and 'discover'; move it above them";
            self.decoder.error(key.at, message);
        }
        Ok(())
    }

    fn read_section(&mut self, name: &str, node: Tree<'_>) {
        let decoder = &mut self.decoder;
        let config = &mut self.config;
        match name {
            section_names::ALERTS | section::MAINTENANCE => {
                config.shared.add(decoder, name, &node, None)
            }
            "defaults" => self.written_defaults = Some(crate::tree::Tree::of(&node)),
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
                if let Some(duplicate) = sinks
                    .iter()
                    .find(|item| known.iter().any(|k| k.sink.name == item.sink.name))
                {
                    let name = quote(&duplicate.sink.name);
                    decoder.error(
                        at,
                        format!("duplicate alert name {name}; another file already uses it"),
                    );
                }
                known.extend(sinks);
            }
            "maintenance" => config
                .alerting
                .windows
                .extend(notify::config::windows(decoder, node)),
            section_names::STATUS_PAGE => status_pages::read_default(decoder, node, config),
            section_names::STATUS_PAGES => status_pages::read_named(decoder, node, config),
            "probe_modules" => {
                let path = decoder.expanded(name, &node).filter(|path| {
                    let written = decoder.written(name, &node).unwrap_or_default();
                    (self.reads_modules)(path) || !decoder.skips_file(node.at, written)
                });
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
        let defaults = match &self.defaults {
            Some(defaults) => defaults.clone(),
            None => sections::defaults_ahead(self.text, &self.decoder),
        };
        self.inherited.get_or_insert_with(|| defaults.clone());

        let (container, at) = reader.enter(&mut self.decoder.errors)?;
        if !matches!(container, Container::List) {
            let message = "'targets' must be a list; start each item with '- name: …'";
            self.decoder.error(at, message);
            if matches!(container, Container::Other) {
                return reader.node(&mut self.decoder.errors).map(drop);
            }
            while !reader.ends()? {
                reader.node(&mut self.decoder.errors)?;
            }
            return Ok(());
        }

        while !reader.ends()? {
            let item = reader.node(&mut self.decoder.errors)?;
            if self.names.targets() >= TARGETS_MAX {
                let message = format!("too many targets (limit: {TARGETS_MAX})");
                return Err(SyntaxError::new(item.at, message));
            }
            self.add_written(&item);
            self.target(item, &defaults);
        }
        Ok(())
    }

    /// A mapping's hash is a sum too. Without hashing it again, a key could move to another target unnoticed.
    fn add_written(&mut self, node: &Tree<'_>) {
        let hash = base::hash64(&node.hash().to_le_bytes());
        self.written = self.written.wrapping_add(hash);
    }

    fn target(&mut self, item: Tree<'_>, defaults: &Defaults) {
        (self.count)();
        // An earlier section may have set the flag.
        self.decoder.take_lacks_secret();
        let (name, mut definition) = target::item(&mut self.decoder, item, defaults);
        if self.decoder.take_lacks_secret()
            && let Some(definition) = &mut definition
        {
            probes::missing_secrets::mark(&mut definition.probe);
        }

        if let Some((name, at)) = name {
            let title = definition.as_ref().and_then(|it| it.title.clone());
            if let Err(message) = self
                .names
                .add(name, title, (self.file, at.line), self.files)
            {
                self.decoder.error(at, message);
            }
        }
        self.config.targets.extend(definition.map(Arc::new));
    }
}

const NOT_A_MAPPING: &str =
    "the config must be a mapping with keys such as 'node', 'api' and 'targets'";
