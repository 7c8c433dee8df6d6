//! Converts an uploaded file, whose format is detected from its content.
//!
//! The file is untrusted. Its conversion is bounded, and reads no other file and no variable.

use std::path::Path;

use config_reader::{ConfigError, indent};
use serde_json::Value;

use crate::{Items, file_error, gatus, kuma};

/// Parsed text takes many times its size in memory. Only a database is large, because of its history.
const TEXT_MAX: usize = 16 << 20;
/// The name of the upload in errors.
const FILE: &str = "upload";
const UNKNOWN: &str = "the format of the file is unknown; choose kuma.db, a JSON backup of Uptime \
    Kuma, or the YAML config of Gatus";
/// The start of SQLite's write-ahead log.
const LOG_MAGIC: [u8; 3] = [0x37, 0x7f, 0x06];

/// Converts a database or a JSON backup of Uptime Kuma, or a Gatus config.
pub fn upload(bytes: &[u8]) -> Result<Items, Vec<ConfigError>> {
    let error = |message: &str| file_error(Path::new(FILE), message);
    if bytes.starts_with(kuma::MAGIC) {
        return Ok(kuma::import_database(Path::new(FILE), bytes)?.into_items());
    }
    if bytes.starts_with(&LOG_MAGIC) {
        return Err(error(
            "this is the log of a database; stop Uptime Kuma, and then choose kuma.db",
        ));
    }
    let text = str::from_utf8(bytes).map_err(|_| error(UNKNOWN))?;
    if text.len() > TEXT_MAX {
        return Err(error(&format!(
            "the file is too large for JSON or YAML (limit: {} MiB); use `roundsman import --apply`",
            TEXT_MAX >> 20
        )));
    }
    let is_gatus = match serde_json::from_str::<Value>(text.trim_start_matches('\u{feff}')) {
        Ok(tree) => gatus::LISTS.iter().any(|key| tree.get(key).is_some()),
        Err(_) if gatus::LISTS.iter().any(|key| text.contains(key)) => true,
        Err(_) => return Err(error(UNKNOWN)),
    };
    let builder = match is_gatus {
        true => gatus::import_text(FILE, &indent::repair(text.to_owned()))?,
        false => kuma::import_tree(Path::new(FILE), crate::tree_of(FILE, text)?)?,
    };
    Ok(builder.into_items())
}
