//! Detects changes to the files that a config was read from.
//!
//! Every function of this crate that opens a file reports it to [`Inputs::record`], so there is no
//! list of file keys to maintain. [`Watch`] polls the metadata of those paths. Polling follows
//! symbolic links and renames, and works on network file systems, which inotify does not.

mod outline;
#[cfg(test)]
mod tests;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use crate::files::{call_with_timeout, config_files};
use crate::{ConfigError, Position};
use outline::Outline;

thread_local! {
    static RECORDING: RefCell<Option<Inputs>> = const { RefCell::new(None) };
}

/// The state of a path. It differs after every change to the content.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Stamp {
    File {
        /// The device, inode and creation time; inodes are reused.
        identity: (u64, u64, Option<SystemTime>),
        /// The size and modification time.
        content: (u64, Option<SystemTime>),
        /// The status change time, which also covers permissions.
        status: (i64, i64),
    },
    /// The config files in a directory. Its other entries, such as swap files, do not count.
    Directory(Vec<PathBuf>),
    Unreadable(ErrorKind),
}

type Stamps = BTreeMap<PathBuf, Stamp>;

impl Stamp {
    fn of(path: &Path) -> Self {
        let owned = path.to_owned();
        let stamp = call_with_timeout(&path.to_string_lossy(), move |_| Self::read(&owned));
        let stamp = stamp.flatten();
        stamp.unwrap_or_else(|error| Self::Unreadable(error.kind()))
    }

    fn read(path: &Path) -> io::Result<Self> {
        let file = std::fs::metadata(path)?;
        if file.is_dir() {
            return config_files(path).map(Self::Directory);
        }
        Ok(Self::File {
            identity: (file.dev(), file.ino(), file.created().ok()),
            content: (file.len(), file.modified().ok()),
            status: (file.ctime(), file.ctime_nsec()),
        })
    }
}

fn stamp_again(stamps: &Stamps) -> Stamps {
    let paths = stamps.keys();
    paths.map(|path| (path.clone(), Stamp::of(path))).collect()
}

/// The files and directories that were opened, or could not be opened, to read a config.
#[derive(Debug, Default)]
pub struct Inputs {
    /// Taken before each read, so that a concurrent write counts as a change.
    stamps: Stamps,
    outlines: BTreeMap<PathBuf, Outline>,
}

impl Inputs {
    /// Calls `read`, and adds the paths that it opens on this thread.
    pub fn record<T>(&mut self, read: impl FnOnce() -> T) -> T {
        RECORDING.set(Some(std::mem::take(self)));
        let result = read();
        *self = RECORDING.take().unwrap_or_default();
        result
    }
}

pub(crate) fn opening(path: &Path) {
    RECORDING.with_borrow_mut(|inputs| {
        if let Some(inputs) = inputs {
            let entry = inputs.stamps.entry(path.to_owned());
            entry.or_insert_with(|| Stamp::of(path));
        }
    });
}

/// Reports the text of a YAML file.
pub(crate) fn has_read(path: &Path, text: &str) {
    RECORDING.with_borrow_mut(|inputs| {
        if let Some(inputs) = inputs {
            inputs.outlines.insert(path.to_owned(), Outline::of(text));
        }
    });
}

/// Decides when changed files are complete enough to be reloaded.
#[derive(Debug)]
pub struct Watch {
    /// The paths of the last read, successful or not, as they were last seen.
    seen: Stamps,
    /// How many more polls must find no change before a reload is due.
    countdown: Option<u8>,
    /// The YAML files of the last valid config.
    accepted: BTreeMap<PathBuf, Outline>,
    /// The files that were written in place since then. A rename cannot expose a partial write.
    overwritten: BTreeSet<PathBuf>,
}

impl Watch {
    /// Watches the inputs of the config in effect.
    #[must_use]
    pub fn new(inputs: Inputs) -> Self {
        Self {
            seen: inputs.stamps,
            countdown: None,
            accepted: inputs.outlines,
            overwritten: BTreeSet::new(),
        }
    }

    /// Returns `true` once for each change, at the first poll that finds no further change.
    pub fn poll(&mut self) -> bool {
        if self.observe(stamp_again(&self.seen)) {
            self.countdown = Some(1);
            return false;
        }
        let is_due = self.countdown == Some(1);
        self.countdown = self.countdown.filter(|_| !is_due).map(|polls| polls - 1);
        is_due
    }

    /// Watches the inputs of a new read. Returns `false` if they changed since the last poll or
    /// during the read. An automatic reload must then be dropped; it becomes due again.
    pub fn follow(&mut self, inputs: &Inputs, is_automatic: bool) -> bool {
        let is_changed = self.observe(inputs.stamps.clone());
        let is_settled = !is_changed && stamp_again(&self.seen) == self.seen;
        // The next poll may be imminent, so it does not prove that the writer has finished.
        self.countdown = (is_automatic && !is_settled).then_some(2);
        is_settled
    }

    /// An error for each YAML file that was written in place and has lost its end.
    ///
    /// A truncated list is valid YAML, and a writer may stall or fail at any point, so waiting
    /// cannot rule out a partial write.
    #[must_use]
    pub fn truncated(&self, inputs: &Inputs) -> Vec<ConfigError> {
        let errors = self.overwritten.iter().filter_map(|path| {
            let lost = self
                .accepted
                .get(path)?
                .lost_end(inputs.outlines.get(path)?)?;
            let message = format!(
                "the file may be incomplete: it was overwritten in place and has lost {lost}; if \
                 that is intended, run `roundsman reload` or send SIGHUP"
            );
            let file = path.display().to_string();
            Some(ConfigError::new(file, Position::START, message))
        });
        errors.collect()
    }

    /// Makes these inputs the reference for [`Self::truncated`].
    pub fn accept(&mut self, inputs: Inputs) {
        self.accepted = inputs.outlines;
        self.overwritten.clear();
    }

    /// Stores `stamps`, and returns whether any of them is new.
    fn observe(&mut self, stamps: Stamps) -> bool {
        let mut is_changed = false;
        for (path, now) in &stamps {
            let before = self.seen.get(path);
            is_changed |= before != Some(now);
            match (before, now) {
                (Some(Stamp::File { identity: old, .. }), Stamp::File { identity: new, .. })
                    if old != new =>
                {
                    self.overwritten.remove(path);
                }
                (Some(Stamp::File { content: old, .. }), Stamp::File { content: new, .. })
                    if old == new => {}
                // This includes a file that was deleted and created again.
                (Some(_), Stamp::File { .. }) if self.accepted.contains_key(path) => {
                    self.overwritten.insert(path.clone());
                }
                _ => {}
            }
        }
        self.seen = stamps;
        is_changed
    }
}
