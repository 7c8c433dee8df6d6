//! Reads a config from its files, and reports every error with its position.
//!
//! Start reading at [`parse`].

mod builder;
pub(crate) mod directory;
pub mod fuzz;
mod names;
pub(crate) mod startup;
mod status_pages;
pub(crate) mod without_secrets;

use std::path::Path;

use config_reader::{ConfigError, process_env};

use crate::Config;
use builder::parse_all;
use directory::read;

/// Loads a file, or all files of a directory, with the environment of this process.
///
/// An unreadable or empty file is reported as an error at 1:1.
pub fn load(path: &Path) -> Result<Config, Vec<ConfigError>> {
    parse_files(path, &read(path)?)
}

fn parse_files(path: &Path, files: &[(String, String)]) -> Result<Config, Vec<ConfigError>> {
    let mut config = parse_all(&borrowed(files), &process_env, &|| {})?;
    directory::report_skipped(path, files, &mut config.without_effect);
    Ok(config)
}

/// Parses `text`, which errors refer to as `file`. Empty text yields the default config.
///
/// At most [`ERRORS_MAX`](config_reader::error::ERRORS_MAX) errors are listed, followed by the
/// number of omitted ones.
pub fn parse(
    file: &str,
    text: &str,
    env: &dyn Fn(&str) -> Option<String>,
) -> Result<Config, Vec<ConfigError>> {
    parse_all(&[(file, text)], env, &|| {})
}

fn borrowed(files: &[(String, String)]) -> Vec<(&str, &str)> {
    let files = files.iter();
    files.map(|(file, text)| (&**file, &**text)).collect()
}
