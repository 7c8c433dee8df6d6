//! Converts an input to items for a running node. Its checks are counted first, which is much faster.

use std::fmt;
use std::path::PathBuf;

use config_reader::ConfigError;
use serde_json::Value;

use crate::builder::Builder;
use crate::input::Document;
use crate::{Items, Options, Source, gatus, kuma, list};

/// As many as a node accepts in one import.
pub(crate) const CHECKS_MAX: usize = 20_000;

/// Why an input was not converted.
#[derive(Debug)]
pub enum Refusal {
    /// It cannot be read.
    Invalid(Vec<ConfigError>),
    /// It has this many checks, which is more than a node accepts at once.
    TooMany(usize),
}

impl From<Vec<ConfigError>> for Refusal {
    fn from(errors: Vec<ConfigError>) -> Self {
        Self::Invalid(errors)
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Invalid(errors) => match errors.first() {
                Some(error) if error.line > 1 => {
                    write!(f, "line {}: {}", error.line, error.message)
                }
                Some(error) => f.write_str(&error.message),
                None => Ok(()),
            },
            Self::TooMany(count) => write!(
                f,
                "too many items: {count} checks (limit: {CHECKS_MAX}); split the file, or convert it \
                 to a config file with `roundsman import`"
            ),
        }
    }
}

/// Like [`crate::import`], but yields items in the form that the API accepts.
pub fn items(source: Source, files: &[PathBuf], options: Options<'_>) -> Result<Items, Refusal> {
    match source {
        Source::Gatus => from_gatus(gatus::load(files)?, options),
        Source::Kuma => {
            let mut builder = kuma_builder(&kuma::documents(files)?, options)?;
            builder.may_lack_log = files.iter().any(|it| kuma::may_lack_log(it));
            Ok(builder.into_items(options))
        }
        _ => from_list(crate::build(source, files, options)?, options),
    }
}

pub(crate) fn from_gatus(
    mut config: gatus::Loaded,
    options: Options<'_>,
) -> Result<Items, Refusal> {
    let lists = gatus::LISTS
        .iter()
        .filter_map(|key| config.sections.get(*key));
    check_count(lists.map(length).sum())?;
    let variables = gatus::fill_variables(&mut config.sections, options);
    let mut builder = gatus::import(config)?;
    builder.variables = variables;
    Ok(builder.into_items(options))
}

pub(crate) fn kuma_builder(
    documents: &[Document],
    options: Options<'_>,
) -> Result<Builder, Refusal> {
    let tables = documents.iter().map(|it| &it.root().peek()["monitor"]);
    check_count(tables.map(length).sum())?;
    Ok(kuma::import(documents, options)?)
}

pub(crate) fn from_list(mut builder: Builder, options: Options<'_>) -> Result<Items, Refusal> {
    check_count(builder.targets.len())?;
    list::extend_timeout(&mut builder);
    Ok(builder.into_items(options))
}

fn length(list: &Value) -> usize {
    list.as_array().map_or(0, Vec::len)
}

fn check_count(count: usize) -> Result<(), Refusal> {
    if count > CHECKS_MAX {
        return Err(Refusal::TooMany(count));
    }
    Ok(())
}
