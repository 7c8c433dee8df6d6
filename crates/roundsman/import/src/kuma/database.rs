//! Reads Uptime Kuma's SQLite database without changing or creating any file.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use rusqlite::config::DbConfig;
use rusqlite::types::ValueRef;
use rusqlite::{Connection, OpenFlags};
use serde_json::{Map, Value};

const LOADED: &str = "monitor notification monitor_notification tag monitor_tag proxy maintenance \
    monitor_maintenance status_page status_page_cname group monitor_group incident setting \
    docker_host";

/// History, caches, accounts, and settings of monitor types that are reported as unsupported.
const IRRELEVANT: &str = "heartbeat stat_minutely stat_hourly stat_daily monitor_tls_info \
    notification_sent_history domain_expiry user remote_browser knex_migrations \
    knex_migrations_lock maintenance_status_page maintenance_timeslot better_auth_user \
    better_auth_session better_auth_account better_auth_verification better_auth_twoFactor";

/// The key under which the names of all other tables with rows are listed.
pub(super) const OTHER_TABLES: &str = "other tables";

const ROWS_MAX: usize = 1_000_000;
/// The memory that the rows of an upload may take. A monitor takes about 12 KiB.
const UPLOAD_MEMORY: usize = 256 << 20;
/// The memory of a value apart from its text and the name of its column.
const CELL_BYTES: usize = 96;

pub(crate) const MAGIC: &[u8] = b"SQLite format 3\0";
/// The header up to its two format versions, which are 2 with a write-ahead log and otherwise 1.
const HEADER: usize = 20;

#[derive(Debug)]
enum ReadError {
    Sqlite(rusqlite::Error),
    TooLarge,
}

impl From<rusqlite::Error> for ReadError {
    fn from(error: rusqlite::Error) -> Self {
        Self::Sqlite(error)
    }
}

impl From<ReadError> for String {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Sqlite(error) => format!("cannot read the database: {error}"),
            ReadError::TooLarge => {
                "the database has too many settings for an upload; use `roundsman import --apply`"
                    .to_owned()
            }
        }
    }
}

fn header(path: &Path) -> Option<[u8; HEADER]> {
    let mut header = [0; HEADER];
    // Reading from a pipe would consume its first bytes.
    let mut file = path.is_file().then(|| File::open(path).ok())??;
    file.read_exact(&mut header).ok()?;
    header.starts_with(MAGIC).then_some(header)
}

pub(crate) fn is_database(path: &Path) -> bool {
    header(path).is_some()
}

fn uses_log(bytes: &[u8]) -> bool {
    bytes.get(HEADER - 1) == Some(&2)
}

/// Whether `path` is a database whose write-ahead log may have been left behind.
pub(crate) fn may_lack_log(path: &Path) -> bool {
    header(path).is_some_and(|it| uses_log(&it)) && !has_sibling(path, "-wal")
}

fn has_sibling(path: &Path, suffix: &str) -> bool {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    Path::new(&name).exists()
}

/// A mapping from the name of each table to its rows.
pub(super) fn read(path: &Path) -> Result<Value, String> {
    let path = path.canonicalize().map_err(|error| error.to_string())?;
    let database = open(&path).map_err(ReadError::from)?;
    checked(tables(&database, usize::MAX)?)
}

/// Like [`read`], for a file from anyone.
pub(crate) fn read_untrusted(path: &Path) -> Result<Value, String> {
    let database = open_untrusted(path).map_err(ReadError::from)?;
    if computes_values(&database).map_err(ReadError::from)? {
        return Err("not an Uptime Kuma database: it has computed tables or columns".to_owned());
    }
    checked(tables(&database, UPLOAD_MEMORY)?)
}

fn checked(tables: Map<String, Value>) -> Result<Value, String> {
    if !["monitor", "notification"]
        .iter()
        .all(|name| tables.contains_key(*name))
    {
        let message =
            "not an Uptime Kuma database: the table 'monitor' or 'notification' is missing";
        return Err(message.to_owned());
    }
    let is_long = |rows: &Value| rows.as_array().is_some_and(|rows| rows.len() > ROWS_MAX);
    match tables.iter().find(|(_, rows)| is_long(rows)) {
        Some((name, _)) => Err(format!(
            "table '{name}' has too many rows (limit: {ROWS_MAX})"
        )),
        None => Ok(tables.into()),
    }
}

fn open_untrusted(path: &Path) -> rusqlite::Result<Connection> {
    let database = open(path)?;
    database.set_db_config(DbConfig::SQLITE_DBCONFIG_DEFENSIVE, true)?;
    database.set_db_config(DbConfig::SQLITE_DBCONFIG_TRUSTED_SCHEMA, false)?;
    database.set_db_config(DbConfig::SQLITE_DBCONFIG_ENABLE_VIEW, false)?;
    database.execute_batch("PRAGMA cell_size_check = ON")?;
    Ok(database)
}

/// Whether reading a table would run expressions of the file, which can take any time and memory.
fn computes_values(database: &Connection) -> rusqlite::Result<bool> {
    let is_virtual =
        "SELECT 1 FROM sqlite_master WHERE type = 'table' AND sql NOT LIKE 'CREATE TABLE %'";
    let is_generated = "SELECT 1 FROM sqlite_master AS t, pragma_table_xinfo(t.name) AS c \
        WHERE t.type = 'table' AND c.hidden <> 0";
    Ok(database.prepare(is_virtual)?.exists([])? || database.prepare(is_generated)?.exists([])?)
}

/// By default, even a read-only connection creates and writes the `-wal` and `-shm` files.
fn open(path: &Path) -> rusqlite::Result<Connection> {
    let has = |suffix| has_sibling(path, suffix);
    let (parameter, setup) = match (has("-wal"), has("-shm")) {
        (false, _) => ("immutable=1", "BEGIN"),
        // Kuma may be running, so its locks and its index of the log apply.
        (true, true) => ("readonly_shm=1", "BEGIN"),
        // A copy. In exclusive mode the index is built in memory.
        (true, false) => ("vfs=unix-none", "PRAGMA locking_mode = EXCLUSIVE; BEGIN"),
    };
    let bytes = path.as_os_str().as_encoded_bytes().iter();
    let encoded: String = bytes.map(|byte| format!("%{byte:02x}")).collect();
    let flags = OpenFlags::SQLITE_OPEN_READ_ONLY | OpenFlags::SQLITE_OPEN_URI;
    let database = Connection::open_with_flags(format!("file:{encoded}?{parameter}"), flags)?;
    database.set_db_config(DbConfig::SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, true)?;
    database.execute_batch(setup)?;
    Ok(database)
}

/// `memory` is the number of bytes that the rows may take.
fn tables(database: &Connection, mut memory: usize) -> Result<Map<String, Value>, ReadError> {
    let names = "SELECT name FROM sqlite_master WHERE type = 'table' AND name NOT GLOB 'sqlite_*'";
    let mut tables = Map::new();
    let mut others = Vec::new();
    let mut rows = |query: &str| rows(database, query, &mut memory);
    for table in rows(names)? {
        let name = table["name"].as_str().unwrap_or_default();
        let from = format!("FROM \"{}\"", name.replace('"', "\"\""));
        if super::is_listed(LOADED, name) {
            let rows = rows(&format!("SELECT * {from} LIMIT {}", ROWS_MAX + 1))?;
            tables.insert(name.to_owned(), rows.into());
        } else if !super::is_listed(IRRELEVANT, name)
            && !rows(&format!("SELECT 1 {from} LIMIT 1"))?.is_empty()
        {
            others.push(name.to_owned());
        }
    }
    tables.insert(OTHER_TABLES.to_owned(), others.into());
    Ok(tables)
}

fn rows(database: &Connection, query: &str, memory: &mut usize) -> Result<Vec<Value>, ReadError> {
    let mut statement = database.prepare(query)?;
    let columns = statement.column_names().map(str::to_owned);
    let columns: Vec<String> = columns.collect();
    let mut found = Vec::new();
    let mut rows = statement.query([])?;
    while let Some(row) = rows.next()? {
        let mut object = Map::new();
        for (index, column) in columns.iter().enumerate() {
            let value: Value = match row.get_ref(index)? {
                ValueRef::Null => Value::Null,
                ValueRef::Integer(number) => number.into(),
                ValueRef::Real(number) => number.into(),
                ValueRef::Text(text) | ValueRef::Blob(text) => String::from_utf8_lossy(text).into(),
            };
            let bytes = CELL_BYTES + column.len() + value.as_str().map_or(0, str::len);
            *memory = memory.checked_sub(bytes).ok_or(ReadError::TooLarge)?;
            object.insert(column.clone(), value);
        }
        found.push(Value::Object(object));
    }
    Ok(found)
}
