//! Converts the configs of other monitoring tools to a roundsman config.
//!
//! Each value of the input is converted, declared irrelevant or reported (`input.rs`). Warnings
//! are grouped by cause, become comments in the output and are also returned. Each generated entry is validated, and an
//! invalid one is commented out. [`import`] is the entry point. [`items`] and [`Upload`] yield items
//! for a running node instead.

mod apprise;
mod builder;
mod domain;
mod gatus;
mod input;
mod kuma;
mod list;
mod mistake;
mod node;
mod prometheus;
mod render;
mod summary;
#[cfg(test)]
mod tests;
mod upload;

use std::path::{Path, PathBuf};

use config_reader::ErrorKind;
use config_reader::error::ConfigError;
use config_reader::error::Errors;
use config_reader::source;
use config_reader::yaml::{self, Reader, SyntaxError};
use serde_json::Value;

pub use apprise::APPRISE_URL;
use builder::{Builder, Message, Node};
pub use builder::{Cause, Items, Variable};
use input::Document;
pub use node::{Refusal, items};
pub use summary::{Report, Summary};
pub use upload::Upload;

const PING_NOTE: &str = "a ping tries further addresses of a name if the first one does not reply";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    Gatus,
    /// An Uptime Kuma database, data directory or backup, or its `monitor` table as JSON.
    Kuma,
    /// A blackbox_exporter module file.
    Blackbox,
    /// Prometheus scrape configs, optionally with blackbox_exporter module files.
    Prometheus,
    /// Addresses, one per line, or a spreadsheet saved as CSV.
    List,
}

#[derive(Clone, Copy)]
pub struct Options<'a> {
    /// The values of variables, for a running node. A config file keeps its variables.
    pub values: &'a dyn Fn(&str) -> Option<String>,
    /// Whether a server of an unsupported type gets a check of its TCP port.
    pub port_checks: bool,
}

impl Default for Options<'_> {
    fn default() -> Self {
        Self {
            values: &|_| None,
            port_checks: false,
        }
    }
}

#[derive(Debug)]
pub struct Imported {
    pub config: String,
    /// How much of the input it has, as in "46 of 50 monitors, 3 of 4 notifications".
    pub headline: String,
    /// The likely cause, if no check was converted.
    pub why_empty: Option<String>,
    /// One line for each setting that was not imported or needs attention.
    pub left_out: Vec<String>,
    /// The same warnings, grouped by cause, with the most harmful first.
    pub causes: Vec<Cause>,
    /// For each column of a spreadsheet, a sentence on what it becomes.
    pub columns: Vec<String>,
    /// The outcome for the checks of the input.
    pub counts: Counts,
    /// The errors of the generated config as a whole. It is usable only if there are none.
    pub errors: Vec<ConfigError>,
}

/// The numbers of targets and discovery sources, by outcome.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub exact: usize,
    pub with_warnings: usize,
    /// Those with a warning that can pass where the original fails.
    pub weaker: usize,
    /// Not converted, or paused by the import.
    pub left_out: usize,
}

impl std::fmt::Display for Counts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self {
            exact,
            with_warnings,
            weaker,
            left_out,
        } = self;
        write!(
            f,
            "{exact} carried over exactly, {with_warnings} with warnings"
        )?;
        if *weaker > 0 {
            write!(f, " ({weaker} may pass where the original fails)")?;
        }
        write!(f, ", {left_out} left out")
    }
}

/// Converts `files`, which may include directories, from the format `source`.
pub fn import(source: Source, files: &[PathBuf]) -> Result<Imported, Vec<ConfigError>> {
    import_with(source, files, Options::default())
}

/// Like [`import`], with the user's choices.
pub fn import_with(
    source: Source,
    files: &[PathBuf],
    options: Options<'_>,
) -> Result<Imported, Vec<ConfigError>> {
    Ok(build(source, files, options)?.finish())
}

fn build(
    source: Source,
    files: &[PathBuf],
    options: Options<'_>,
) -> Result<Builder, Vec<ConfigError>> {
    match source {
        Source::Gatus => gatus::import(gatus::load(files)?),
        Source::List => list::import(files),
        Source::Kuma => kuma::import(&kuma::documents(files)?, options),
        Source::Prometheus => convert(
            &documents(&expand_directories(files)?)?,
            prometheus::convert,
        ),
        Source::Blackbox => blackbox(&expand_directories(files)?),
    }
}

fn documents(files: &[PathBuf]) -> Result<Vec<Document>, Vec<ConfigError>> {
    let read = |path: &PathBuf| Ok(Document::new(path, tree(path)?));
    files.iter().map(read).collect()
}

/// Parses a JSON or YAML file without losing any of its values.
fn tree(path: &Path) -> Result<Value, Vec<ConfigError>> {
    let (file, text) = source::read_named(path)?;
    tree_of(&file, &text)
}

fn tree_of(file: &str, text: &str) -> Result<Value, Vec<ConfigError>> {
    let json = serde_json::from_str(text);
    let is_duplicate = |error: &ConfigError| error.kind == ErrorKind::DuplicateKey;
    match (json, yaml(file, text)) {
        // The JSON parser keeps only the last value of a duplicate key.
        (Ok(_), Err(errors)) if errors.iter().any(is_duplicate) => Err(errors),
        (Ok(tree), _) => Ok(tree),
        (Err(_), node) => Ok(node?.map_or(Value::Null, yaml::Node::into_value)),
    }
}

/// Parses one YAML document. A duplicate key or a second document is an error, because its values
/// would otherwise be lost before an importer could account for them.
fn yaml<'t>(file: &str, text: &'t str) -> Result<Option<yaml::Node<'t>>, Vec<ConfigError>> {
    let mut errors = Errors::default();
    let mut read = || {
        let Some(mut reader) = Reader::open(text)? else {
            return Ok(None);
        };
        reader.allow_all();
        let node = reader.node(&mut errors)?;
        reader.close().map(|()| Some(node))
    };
    let node =
        read().map_err(|SyntaxError { at, message }| vec![ConfigError::new(file, at, message)])?;
    match errors.count() {
        0 => Ok(node),
        _ => Err(errors.into_sorted(file)),
    }
}

/// Runs `importer`, and reports every value that it did not account for.
fn convert(
    documents: &[Document],
    importer: impl Fn(&[Document]) -> Result<Builder, Vec<ConfigError>>,
) -> Result<Builder, Vec<ConfigError>> {
    let mut builder = importer(documents)?;
    for document in documents {
        for path in document.remainder() {
            let key = Message::quoted(path);
            builder.skip_key(match documents {
                [_] => key,
                _ => Message::new("{} of {}", [key, Message::value(document.file().display())]),
            });
        }
    }
    Ok(builder)
}

/// Replaces each directory with the config files in it, sorted by name.
fn expand_directories(files: &[PathBuf]) -> Result<Vec<PathBuf>, Vec<ConfigError>> {
    let mut found = Vec::new();
    for path in files {
        if !path.is_dir() {
            found.push(path.clone());
            continue;
        }

        let entries = std::fs::read_dir(path);
        let entries = entries.map_err(|error| file_error(path, &error.to_string()))?;
        let entries = entries.flatten().map(|entry| entry.path());
        let is_config = |path: &PathBuf| {
            let extension = path.extension().unwrap_or_default();
            !path.is_dir()
                && ["yaml", "yml", "json"]
                    .iter()
                    .any(|known| extension == *known)
        };
        let mut inside: Vec<PathBuf> = entries.filter(is_config).collect();

        if inside.is_empty() {
            let message = "this directory contains no .yaml, .yml or .json file";
            return Err(file_error(path, message));
        }
        inside.sort();
        found.append(&mut inside);
    }
    Ok(found)
}

/// Module files need no conversion, so the config only refers to the file.
fn blackbox(files: &[PathBuf]) -> Result<Builder, Vec<ConfigError>> {
    let [file] = files else {
        let message = "only one module file is supported; merge the files";
        return Err(file_error(&files[1], message));
    };
    let path = std::path::absolute(file).unwrap_or_else(|_| file.clone());
    let path = path.display().to_string();
    let modules = probes::blackbox::modules::read(&path)?;
    let mut builder = Builder::default();
    builder.comment("Every node serves blackbox_exporter's /probe endpoint with these modules.");
    builder.comment("In Prometheus, replace the exporter's address with the address of a node.");
    builder.comment("To let roundsman schedule the checks instead, run:");
    builder.comment("  roundsman import prometheus prometheus.yml blackbox.yml");
    builder.section("probe_modules", Node::text(path));
    for warning in &modules.warnings {
        let place = format!("{}:{}:{}", warning.file, warning.line, warning.column);
        let text = warning.message.trim_start_matches("warning: ");
        builder.warn_about(&place, Message::foreign(text));
    }
    Ok(builder)
}

fn file_error(file: &Path, message: &str) -> Vec<ConfigError> {
    let file = file.display().to_string();
    vec![ConfigError::new(
        file,
        config_reader::Position::START,
        message,
    )]
}
