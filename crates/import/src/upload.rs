//! Converts an uploaded file, whose format is detected from its content.
//!
//! The file is untrusted. Its conversion is bounded, and reads no other file and no variable.

use std::path::Path;

use config_reader::{ConfigError, indent};
use serde_json::Value;

use crate::builder::Builder;
use crate::{Items, file_error, gatus, kuma, list};

/// Parsed text takes many times its size in memory. Only a database is large, because of its history.
const TEXT_MAX: usize = 16 << 20;
/// As many as a node accepts in one import.
const ROWS_MAX: usize = 20_000;
/// The name of the upload in errors.
const FILE: &str = "upload";
const UNKNOWN: &str = "the format of the file is unknown; choose kuma.db, a JSON backup of Uptime \
    Kuma, the YAML config of Gatus, a list of addresses, or a CSV file with a header such as name,address";
/// The start of SQLite's write-ahead log.
const LOG_MAGIC: [u8; 3] = [0x37, 0x7f, 0x06];

/// Converts a database or a JSON backup of Uptime Kuma, a Gatus config, or a list.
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
    if bytes.len() > TEXT_MAX {
        return Err(error(&format!(
            "the file is too large for JSON, YAML or CSV (limit: {} MiB); use `roundsman import --apply`",
            TEXT_MAX >> 20
        )));
    }
    let Ok(text) = str::from_utf8(bytes) else {
        return spreadsheet(bytes);
    };
    let has_key = |key: &&str| {
        text.split(key)
            .skip(1)
            .any(|after| after.trim_start_matches(['"', '\'', ' ']).starts_with(':'))
    };
    let is_gatus = match serde_json::from_str::<Value>(text.trim_start_matches('\u{feff}')) {
        Ok(tree) => gatus::LISTS.iter().any(|key| tree.get(key).is_some()),
        Err(_) if gatus::LISTS.iter().any(has_key) => true,
        Err(_) => return spreadsheet(bytes),
    };
    let builder = match is_gatus {
        true => gatus::import_text(FILE, &indent::repair(text.to_owned()))?,
        false => kuma::import_tree(Path::new(FILE), crate::tree_of(FILE, text)?)?,
    };
    Ok(builder.into_items())
}

fn spreadsheet(bytes: &[u8]) -> Result<Items, Vec<ConfigError>> {
    let mut builder = Builder::default();
    let file = Path::new(FILE);
    list::add(&mut builder, file, "", bytes, ROWS_MAX).map_err(|errors| match errors[0].line {
        // A file that does not even start like a list is probably none.
        1 => file_error(file, UNKNOWN),
        _ => errors,
    })?;
    list::extend_timeout(&mut builder);
    Ok(builder.into_items())
}
