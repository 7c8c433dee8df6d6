//! Recognizes the exports and backups of roundsman itself, which users bring to the import to restore them.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use agent::storage::backup;

use crate::edits::export;

/// How much of a file is searched. Users may have put comments of their own above that of an export.
const START_BYTES: usize = 4 << 10;

const EXPORT: &str = "this file is an export of roundsman, which is a config file and needs no import; \
    start a node with `roundsman run FILE`, or copy its items into your config file and run `roundsman \
    reload`; its first comment lists what it omits";
const BACKUP: &str = "this file is a backup of roundsman, which cannot be imported into a running node; \
    stop the node, run `roundsman restore FILE --data-dir DIR --force` with its data directory, and \
    start it again";

/// What a file with this content is and how to use it, if roundsman has written it.
#[must_use]
pub fn explain(content: &[u8]) -> Option<&'static str> {
    if content.starts_with(backup::HEAD) {
        return Some(BACKUP);
    }

    let start = config_reader::encoding::decode_lossy(&content[..content.len().min(START_BYTES)]);
    let mut comments = start.lines().filter_map(|line| line.strip_prefix("# "));
    comments
        .any(|comment| comment == export::FIRST_LINE)
        .then_some(EXPORT)
}

/// Like [`explain`], for the file at `path`. This blocks. Errors are left to the file's next reader.
#[must_use]
pub fn explain_file(path: &Path) -> Option<&'static str> {
    // A pipe can be read only once.
    if !path.is_file() {
        return None;
    }

    let file = File::open(path).ok()?;
    let mut start = Vec::new();
    file.take(START_BYTES as u64).read_to_end(&mut start).ok()?;
    explain(&start)
}
