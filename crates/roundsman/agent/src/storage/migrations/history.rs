//! Converts a history file of format 1.
//!
//! Releases 0.1.0 to 0.5.0 kept such a file for a week, and meanwhile wrote to its conversion, `history.converted`.
//! `history.original-sum` has the checksum of the original, which changed if the node was rolled back.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use base::Wall;
use history::Broken;
use history::migrations;
use ring::digest::{Context, SHA256};

use super::files;
use crate::storage::history::{HistoryFile, STAND_IN};

const CONVERTED: &str = "converted";
const ORIGINAL_SUM: &str = "original-sum";

/// Leaves all history of a data directory in `path`, in the current format.
pub(crate) fn upgrade(path: &Path, now: Wall) -> io::Result<()> {
    let converted = path.with_extension(CONVERTED);
    if latest(path)? == converted {
        files::rename(&converted, path)?;
    } else if !is_readable(path) {
        // The node must check its targets even so. It records its history in another file meanwhile.
        return Ok(());
    } else if is_format_1(path)? {
        // An outdated or unfinished conversion has what was recorded since it began.
        let earlier = [converted.clone(), path.with_extension(STAND_IN)];
        convert(path, earlier.iter().find(|it| it.exists()), now)?;
        tracing::info!(event = "history_migrated", path = %path.display(), "the history file was converted to format 2");
    }

    // In this order, because a conversion without the checksum counts as the latest file.
    files::remove(&converted)?;
    files::remove(&path.with_extension(ORIGINAL_SUM))
}

/// Converts the history from a backup, if it has format 1.
pub(crate) fn upgrade_copy(path: &Path, now: Wall) -> io::Result<()> {
    if is_format_1(path)? {
        convert(path, None, now)?;
    }
    Ok(())
}

/// The file that was written last: `path`, or its conversion. A backup must not migrate the directory that it reads.
pub(crate) fn latest(path: &Path) -> io::Result<PathBuf> {
    let converted = path.with_extension(CONVERTED);
    if !converted.try_exists()? {
        return Ok(path.to_owned());
    }
    let before = fs::read(path.with_extension(ORIGINAL_SUM));
    let is_outdated = matches!((before, checksum(path)), (Ok(before), Ok(now)) if before != now);
    Ok(if is_outdated {
        path.to_owned()
    } else {
        converted
    })
}

/// Creates a history without targets.
pub(super) fn create(path: &Path, now: Wall) -> io::Result<()> {
    files::replace(path, |new| {
        migrations::create(Box::new(HistoryFile::open(new)), now).map_err(failed(path))
    })
}

/// Whether the format of the history in `path` can be determined, if that file exists.
pub(super) fn is_readable(path: &Path) -> bool {
    is_format_1(path).is_ok()
}

fn is_format_1(path: &Path) -> io::Result<bool> {
    Ok(path.is_file()
        && migrations::is_format_1(&mut HistoryFile::open(path)).map_err(failed(path))?)
}

/// Replaces `path` with its conversion, which also has the content of `earlier`.
fn convert(path: &Path, earlier: Option<&PathBuf>, now: Wall) -> io::Result<()> {
    files::replace(path, |new| {
        if let Some(earlier) = earlier {
            fs::copy(earlier, new)?;
        }
        let new = Box::new(HistoryFile::open(new));
        migrations::convert(&mut HistoryFile::open(path), new, now).map_err(failed(path))
    })
}

fn failed(path: &Path) -> impl FnOnce(Broken) -> io::Error {
    |Broken| io::Error::other(format!("{} cannot be read or rewritten", path.display()))
}

fn checksum(path: &Path) -> io::Result<Vec<u8>> {
    let mut file = File::open(path)?;
    let mut sum = Context::new(&SHA256);
    let mut buffer = vec![0; 64 << 10];
    loop {
        match file.read(&mut buffer)? {
            0 => return Ok(sum.finish().as_ref().to_vec()),
            count => sum.update(&buffer[..count]),
        }
    }
}
