//! Loads a data directory, a database, a JSON backup or a list of monitors as a mapping of tables.

use std::path::{Path, PathBuf};

use config_reader::error::ConfigError;
use config_reader::source;
use serde_json::{Map, Value, json};

use super::database;
use crate::file_error;
use crate::input::Document;

const DATABASE: &str = "kuma.db";
const DATABASE_CONFIG: &str = "db-config.json";

/// The columns that hold JSON as text.
const JSON_COLUMNS: [(&str, &[&str]); 3] = [
    (
        "monitor",
        &["headers", "conditions", "accepted_statuscodes_json"],
    ),
    ("notification", &["config"]),
    ("maintenance", &["weekdays", "days_of_month"]),
];

pub(crate) fn documents(paths: &[PathBuf]) -> Result<Vec<Document>, Vec<ConfigError>> {
    let mut documents = Vec::new();
    for path in paths {
        for file in files(path)? {
            let tree = if database::is_database(&file) {
                database::read(&file).map_err(|error| file_error(&file, &error))?
            } else {
                crate::tree(&file)?
            };
            documents.push(document(&file, tree)?);
        }
    }
    Ok(documents)
}

pub(crate) fn document(file: &Path, tree: Value) -> Result<Document, Vec<ConfigError>> {
    let message = "expected kuma.db, Uptime Kuma's data directory, a JSON backup, or the table \
        'monitor' as JSON";
    let tables = tables(tree).ok_or_else(|| file_error(file, message))?;
    Ok(Document::new(file, tables))
}

fn files(path: &Path) -> Result<Vec<PathBuf>, Vec<ConfigError>> {
    let config = if path.ends_with(DATABASE_CONFIG) {
        path.to_owned()
    } else {
        path.join(DATABASE_CONFIG)
    };
    // A database file that is left over from before a move to MariaDB would be out of date.
    if config.is_file() && source::tree(&config)?["type"] != "sqlite" {
        let message = "this installation uses MariaDB, which cannot be read directly; export its \
             tables as JSON with the command in the migration guide, and import that file";
        return Err(file_error(&config, message));
    }
    let database = config.with_file_name(DATABASE);
    if config.is_file() || database.is_file() {
        Ok(vec![database])
    } else {
        crate::expand_directories(&[path.to_owned()])
    }
}

fn tables(tree: Value) -> Option<Value> {
    let mut tree = match tree {
        Value::Array(_) => json!({ "monitor": tree }),
        _ => tree,
    };
    let tables = tree.as_object_mut()?;

    for (alias, table) in [
        ("monitorList", "monitor"),
        ("monitors", "monitor"),
        ("notificationList", "notification"),
        ("proxyList", "proxy"),
    ] {
        if !tables.contains_key(table)
            && let Some(rows) = tables.remove(alias)
        {
            tables.insert(table.to_owned(), rows);
        }
    }

    let monitors = tables.get("monitor")?.as_array()?;
    monitors.iter().all(Value::is_object).then_some(())?;

    for (table, columns) in JSON_COLUMNS {
        let rows = tables.get_mut(table).and_then(Value::as_array_mut);
        for row in rows.into_iter().flatten().filter_map(Value::as_object_mut) {
            let cells = row
                .iter_mut()
                .filter(|(key, _)| columns.contains(&key.as_str()));
            cells.for_each(|(_, cell)| decode(cell));
        }
    }

    if let Some(Value::Array(rows)) = tables.get("setting") {
        let settings = settings(rows);
        tables.insert("setting".to_owned(), settings.into());
    }
    Some(tree)
}

/// Text that is not JSON stays text, so that it is reported.
fn decode(cell: &mut Value) {
    let decoded = match cell.as_str().map(str::trim) {
        Some("") => Some(Value::Null),
        text => text.and_then(|text| serde_json::from_str(text).ok()),
    };
    if let Some(decoded) = decoded {
        *cell = decoded;
    }
}

fn settings(rows: &[Value]) -> Map<String, Value> {
    let setting = |row: &Value| {
        let mut value = row["value"].clone();
        decode(&mut value);
        (row["key"].as_str().unwrap_or("?").to_owned(), value)
    };
    rows.iter().map(setting).collect()
}
