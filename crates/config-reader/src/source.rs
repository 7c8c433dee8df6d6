//! Reads a config file as text, within a size limit.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use crate::encoding;
use crate::error::{ConfigError, Errors, Position};
use crate::yaml::{Node as Tree, Reader, SyntaxError};

/// The longest config file, in bytes.
pub const FILE_MAX: u64 = 256 << 20;
/// The most targets of one file.
pub const TARGETS_MAX: usize = 1_000_000;

/// The name that messages give to the file at `path`, and its text.
pub fn read_named(path: &Path) -> Result<(String, String), Vec<ConfigError>> {
    let file = path.display().to_string();
    match read(path) {
        Ok(text) => Ok((file, text)),
        Err((at, message)) => Err(vec![ConfigError {
            file: file.into(),
            line: at.line,
            column: at.column,
            message,
        }]),
    }
}

pub fn read(path: &Path) -> Result<String, (Position, String)> {
    let unreadable = |error| (Position::START, format!("the file can't be read: {error}"));
    let mut bytes = Vec::new();
    let file = File::open(path).map_err(unreadable)?;
    let length = file.take(FILE_MAX + 1).read_to_end(&mut bytes);
    if length.map_err(unreadable)? as u64 > FILE_MAX {
        let message = "the file is longer than 256 MiB; split it over several nodes or files";
        return Err((Position::START, message.to_owned()));
    }
    if let Some(text) = encoding::utf_16(&bytes) {
        return text;
    }
    String::from_utf8(bytes).map_err(|error| {
        let valid = error.utf8_error().valid_up_to();
        let before = String::from_utf8_lossy(&error.as_bytes()[..valid]).into_owned();
        let message = "not UTF-8 from here on; save the file as UTF-8";
        (Position::of_offset(&before), message.to_owned())
    })
}

/// Any file of YAML or JSON as values, for what other programs read: aliases are written out.
pub fn tree(path: &Path) -> Result<serde_json::Value, Vec<ConfigError>> {
    let fault = |(at, message): (Position, String)| {
        vec![ConfigError {
            file: path.display().to_string().into(),
            line: at.line,
            column: at.column,
            message,
        }]
    };
    let text = read(path).map_err(fault)?;
    if let Ok(value) = serde_json::from_str(text.trim_start_matches('\u{feff}')) {
        return Ok(value);
    }
    let node = || {
        let Some(mut reader) = Reader::open(&text)? else {
            return Ok(serde_json::Value::Null);
        };
        reader.allow_all();
        reader.node(&mut Errors::default()).map(Tree::into_value)
    };
    node().map_err(|SyntaxError { at, message }| fault((at, message)))
}
