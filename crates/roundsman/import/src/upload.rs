//! Converts an uploaded file, whose format is detected from its content.
//!
//! The file is untrusted. Its conversion is bounded, and reads no other file and no variable.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use config_reader::encoding;
use serde_json::Value;

use crate::builder::{Builder, LOG_NOTE};
use crate::node::{self, CHECKS_MAX};
use crate::{Items, Options, Refusal, file_error, gatus, kuma, list};

/// Parsed text takes many times its size in memory. Only a database is large, because of its history.
const TEXT_MAX: usize = 16 << 20;
/// The name of the upload in errors.
const FILE: &str = "upload";
const UNKNOWN: &str = "the format of the file is unknown; choose kuma.db, a JSON backup of Uptime \
    Kuma, the YAML config of Gatus, a list of addresses, or a CSV file with a header such as name,address";
/// The start of SQLite's write-ahead log.
const LOG_MAGIC: [u8; 3] = [0x37, 0x7f, 0x06];

/// The first byte of an [`Upload`], which says what follows.
const TEXT: u8 = 0;
const TABLES: u8 = 1;
const TABLES_WITHOUT_LOG: u8 = 2;

/// What an import needs of a file: all of a text, or the settings in a database. It includes secrets.
pub struct Upload(pub Vec<u8>);

impl Upload {
    /// Reads a database or a JSON backup of Uptime Kuma, a Gatus config, or a list.
    pub fn read(path: &Path) -> Result<Self, Refusal> {
        if kuma::is_database(path) {
            return Self::of_database(path);
        }

        let mut bytes = vec![TEXT];
        let length = File::open(path)
            .and_then(|file| file.take(TEXT_MAX as u64 + 1).read_to_end(&mut bytes))
            .map_err(|why| error(&format!("cannot read the file: {why}")))?;
        if bytes[1..].starts_with(&LOG_MAGIC) {
            return Err(error(
                "this is the log of a database; stop Uptime Kuma, and then choose kuma.db",
            ));
        }
        if bytes[1..].starts_with(kuma::MAGIC) {
            return Err(error(
                "cannot read the database: it is truncated; copy it again",
            ));
        }
        if length > TEXT_MAX {
            return Err(error(&format!(
                "the file is too large for JSON, YAML or CSV (limit: {} MiB); use `roundsman import --apply`",
                TEXT_MAX >> 20
            )));
        }
        Ok(Self(bytes))
    }

    fn of_database(path: &Path) -> Result<Self, Refusal> {
        let may_lack_log = kuma::may_lack_log(path);
        let tables = match kuma::read_untrusted(path) {
            Ok(tables) => tables,
            Err(why) if may_lack_log => return Err(error(&format!("{why}; {LOG_NOTE}"))),
            Err(why) => return Err(error(&why)),
        };
        let mut bytes = vec![if may_lack_log {
            TABLES_WITHOUT_LOG
        } else {
            TABLES
        }];
        serde_json::to_writer(&mut bytes, &tables).expect("all keys are strings");
        Ok(Self(bytes))
    }

    pub fn items(&self, options: Options<'_>) -> Result<Items, Refusal> {
        let (&kind, content) = self.0.split_first().ok_or_else(|| error(UNKNOWN))?;
        if kind == TEXT {
            return from_text(content, options);
        }
        let tables = serde_json::from_slice(content).map_err(|_| error(UNKNOWN))?;
        let mut builder = from_tables(tables, options)?;
        builder.may_lack_log = kind == TABLES_WITHOUT_LOG;
        Ok(builder.into_items(options))
    }
}

fn error(message: &str) -> Refusal {
    file_error(Path::new(FILE), message).into()
}

fn from_tables(tables: Value, options: Options<'_>) -> Result<Builder, Refusal> {
    node::kuma_builder(&[kuma::document(Path::new(FILE), tables)?], options)
}

fn from_text(bytes: &[u8], options: Options<'_>) -> Result<Items, Refusal> {
    let Ok(text) = encoding::decode(bytes) else {
        return spreadsheet(bytes, options);
    };
    let has_key = |key: &&str| {
        text.split(key)
            .skip(1)
            .any(|after| after.trim_start_matches(['"', '\'', ' ']).starts_with(':'))
    };
    let is_gatus = match serde_json::from_str::<Value>(&text) {
        Ok(tree) => gatus::LISTS.iter().any(|key| tree.get(key).is_some()),
        Err(_) if gatus::LISTS.iter().any(has_key) => true,
        Err(_) => return spreadsheet(bytes, options),
    };
    if is_gatus {
        let config = gatus::load_text(FILE, &text)?;
        return node::from_gatus(config, options);
    }
    Ok(from_tables(crate::tree_of(FILE, &text)?, options)?.into_items(options))
}

fn spreadsheet(bytes: &[u8], options: Options<'_>) -> Result<Items, Refusal> {
    let mut builder = Builder::default();
    let file = Path::new(FILE);
    list::add(&mut builder, file, "", bytes, CHECKS_MAX).map_err(|errors| {
        match errors[0].line {
            // A file that does not even start like a list is probably none.
            1 => file_error(
                file,
                &format!(
                    "{UNKNOWN}; as a CSV file, it has this error: {}",
                    errors[0].message
                ),
            ),
            _ => errors,
        }
    })?;
    node::from_list(builder, options)
}
