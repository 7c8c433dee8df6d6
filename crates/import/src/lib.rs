//! Configs of other checkers, written as one of ours.
//!
//! What has no equal here stays as a comment at its place, and is listed. Every target is read back
//! before it is written: one that our config refuses becomes a comment, too.
//! Start reading at [`import`], then `draft.rs`. Does not know what is checked, nor how.

mod conditions;
mod draft;
mod gatus;
mod kuma;
mod lists;
mod modules;
mod prometheus;
mod sinks;
#[cfg(test)]
mod tests;
mod variables;

use std::path::{Path, PathBuf};

use config_reader::error::ConfigError;
use config_reader::source;
use serde_json::Value;

use draft::{Draft, Node};

/// Whose config it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// Gatus' YAML.
    Gatus,
    /// Uptime Kuma's backup, or its table of monitors as JSON.
    Kuma,
    /// A module file of blackbox_exporter.
    Blackbox,
    /// Prometheus' scrape configs, and module files of blackbox_exporter beside them.
    Prometheus,
}

/// A config for us.
#[derive(Debug)]
pub struct Imported {
    /// As it is to be saved.
    pub config: String,
    /// What it does not say any more, one thing a line.
    pub left_out: Vec<String>,
}

/// Reads `files` as what `source` writes.
pub fn import(source: Source, files: &[PathBuf]) -> Result<Imported, Vec<ConfigError>> {
    let files = &whole(files)?;
    let trees = files.iter().map(|path| Ok((&**path, source::tree(path)?)));
    let trees: Vec<(&Path, Value)> = trees.collect::<Result<_, Vec<ConfigError>>>()?;
    let draft = match source {
        Source::Gatus => gatus::draft(&trees),
        Source::Kuma => kuma::draft(&trees),
        Source::Prometheus => prometheus::draft(&trees),
        Source::Blackbox => blackbox(files),
    };
    Ok(draft?.finish())
}

/// A folder stands for the files of configs in it, in the order of their names.
fn whole(files: &[PathBuf]) -> Result<Vec<PathBuf>, Vec<ConfigError>> {
    let mut found = Vec::new();
    for path in files {
        if !path.is_dir() {
            found.push(path.clone());
            continue;
        }
        let entries = std::fs::read_dir(path);
        let entries = entries.map_err(|error| vec![fault(path, &error.to_string())])?;
        let entries = entries.flatten().map(|entry| entry.path());
        let is_config = |path: &PathBuf| {
            let end = path.extension().unwrap_or_default();
            !path.is_dir() && ["yaml", "yml", "json"].iter().any(|known| end == *known)
        };
        let mut inside: Vec<PathBuf> = entries.filter(is_config).collect();
        if inside.is_empty() {
            let message = "no file in this folder ends in .yaml, .yml or .json";
            return Err(vec![fault(path, message)]);
        }
        inside.sort();
        found.append(&mut inside);
    }
    Ok(found)
}

/// A module file works as it is.
fn blackbox(files: &[PathBuf]) -> Result<Draft, Vec<ConfigError>> {
    let [file] = files else {
        return Err(vec![fault(
            &files[1],
            "only one module file can be used; join them",
        )]);
    };
    let path = std::path::absolute(file).unwrap_or_else(|_| file.clone());
    let path = path.display().to_string();
    let modules = probes::blackbox::modules::read(&path)?;
    let mut draft = Draft::default();
    draft.comment(
        "Every node answers on /probe as blackbox_exporter does, with these modules as they are.",
    );
    draft.comment(
        "In Prometheus, put a node's address in place of the exporter's. To have the targets",
    );
    draft.comment("checked here instead: roundsman import prometheus prometheus.yml blackbox.yml");
    draft.section("probe_modules", Node::text(path));
    for warning in &modules.warnings {
        draft.leave_out(warning.to_string());
    }
    Ok(draft)
}

fn fault(file: &Path, message: &str) -> ConfigError {
    ConfigError {
        file: file.display().to_string().into(),
        line: 1,
        column: 1,
        message: message.to_owned(),
    }
}

/// What stands at `key`, as text; none if nothing does.
fn text(value: &Value, key: &str) -> Option<String> {
    match value.get(key)? {
        Value::String(text) if !text.is_empty() => Some(text.clone()),
        Value::Number(number) => Some(number.to_string()),
        Value::Bool(is_so) => Some(is_so.to_string()),
        _ => None,
    }
}

/// Whether `key` is true, or 1, as databases write it.
fn is_set(value: &Value, key: &str) -> bool {
    matches!(text(value, key).as_deref(), Some("true" | "1"))
}

/// What is set in `value` under none of the `known` keys: ours would do without it.
fn others(value: &Value, known: &[&str]) -> Vec<String> {
    let is_set = |value: &Value| match value {
        Value::Null | Value::Bool(false) => false,
        Value::String(text) => !text.is_empty(),
        Value::Number(number) => number.as_f64() != Some(0.0),
        Value::Array(items) => !items.is_empty(),
        Value::Object(pairs) => !pairs.is_empty(),
        Value::Bool(true) => true,
    };
    let pairs = value.as_object().into_iter().flatten();
    let rest = pairs.filter(|(key, value)| !known.contains(&&***key) && is_set(value));
    rest.map(|(key, _)| key.clone()).collect()
}

fn items<'v>(value: &'v Value, key: &str) -> &'v [Value] {
    value
        .get(key)
        .and_then(Value::as_array)
        .map_or(&[], Vec::as_slice)
}

/// The pairs of a mapping as text.
fn pairs(value: Option<&Value>) -> Vec<(String, String)> {
    let pairs = value.and_then(Value::as_object).into_iter().flatten();
    let pairs = pairs.map(|(name, value)| {
        let value = match value {
            Value::String(text) => text.clone(),
            other => other.to_string(),
        };
        (name.clone(), value)
    });
    pairs.collect()
}
