//! Reads a config file as text, within a size limit.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use crate::error::Errors;
use crate::yaml::{Reader, SyntaxError};
use crate::{ConfigError, Node, Position, encoding, files, watch};

/// The maximum size of a config file in bytes.
pub(crate) const FILE_MAX: u64 = 256 << 20;
/// The maximum number of targets in a config or discovery list.
pub const TARGETS_MAX: usize = 1_000_000;

/// Like [`read`], but also returns the file's name for error messages.
pub fn read_named(path: &Path) -> Result<(String, String), Vec<ConfigError>> {
    let file = path.display().to_string();
    let text = read(path).map_err(|(at, message)| vec![ConfigError::new(&*file, at, message)])?;
    Ok((file, text))
}

/// The `.yaml` and `.yml` files of a directory in name order, excluding hidden ones.
pub fn list(directory: &Path) -> std::io::Result<Vec<PathBuf>> {
    watch::opening(directory);
    files::config_files(directory)
}

/// Reads a UTF-8 or UTF-16 file of at most `FILE_MAX` bytes.
pub fn read(path: &Path) -> Result<String, (Position, String)> {
    watch::opening(path);
    read_text(path).inspect(|text| watch::has_read(path, text))
}

fn read_text(path: &Path) -> Result<String, (Position, String)> {
    let unreadable = |error| (Position::START, format!("cannot read the file: {error}"));
    let mut bytes = Vec::new();
    let file = File::open(path).map_err(unreadable)?;
    let length = file.take(FILE_MAX + 1).read_to_end(&mut bytes);
    if length.map_err(unreadable)? as u64 > FILE_MAX {
        let message = "the file is larger than 256 MiB; split it into several files";
        return Err((Position::START, message.to_owned()));
    }
    Ok(encoding::decode(&bytes)?.into_owned())
}

/// Reads another program's YAML or JSON file, with aliases expanded.
pub fn tree(path: &Path) -> Result<serde_json::Value, Vec<ConfigError>> {
    let (file, text) = read_named(path)?;
    if let Ok(value) = serde_json::from_str(&text) {
        return Ok(value);
    }
    let node = || {
        let Some(mut reader) = Reader::open(&text)? else {
            return Ok(serde_json::Value::Null);
        };
        reader.allow_all();
        reader.node(&mut Errors::default()).map(Node::into_value)
    };
    node().map_err(|SyntaxError { at, message }| vec![ConfigError::new(file, at, message)])
}
