//! The ledger's files, and the access of reports and backups to them.

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, chown};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::sync_channel;

use base::Duration;
use history::ledger::{Archive, Folder, Ledger, Month, Roster, Span, Status, Timelines};
use history::{Pages, STALLED};

use super::file::HistoryFile;
use super::inbox::{Command, Job};
use super::{HistoryHandle, READ_TIMEOUT};
use crate::storage::backup::{self, InvalidBackup, LEDGER};

/// The folder in the data directory that has one file per month.
const FOLDER: &str = "ledger";

#[derive(Clone, Debug)]
pub(super) struct Files(PathBuf);

impl Files {
    pub(super) fn in_directory(directory: &Path) -> Self {
        Self(directory.join(FOLDER))
    }

    /// The folder and the files in it.
    fn paths(&self) -> Vec<PathBuf> {
        let files = self.months().into_iter().map(|it| self.path(it));
        files.chain([self.0.clone()]).collect()
    }

    /// Syncs all files. One that has not changed costs no write.
    pub(super) fn sync(&self) -> io::Result<()> {
        let sync = |path: PathBuf| match File::open(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            opened => opened?.sync_data(),
        };
        self.paths().into_iter().try_for_each(sync)
    }

    fn path(&self, month: Month) -> PathBuf {
        self.0.join(month.to_string())
    }
}

impl Folder for Files {
    fn months(&self) -> Vec<Month> {
        let entries = fs::read_dir(&self.0).into_iter().flatten().flatten();
        Vec::from_iter(entries.filter_map(|it| Month::parse(it.file_name().to_str()?)))
    }

    fn open(&self, month: Month) -> Box<dyn Pages> {
        // If this fails, so does the first write, which logs the cause.
        let _ = DirBuilder::new().mode(0o700).create(&self.0);
        Box::new(HistoryFile::open(&self.path(month)))
    }

    fn remove(&self, month: Month) {
        match fs::remove_file(self.path(month)) {
            Ok(()) => {
                tracing::info!(event = "ledger_month_expired", %month, "deleted a month that is beyond node.retention_months");
            }
            Err(error) => {
                tracing::warn!(event = "ledger_expiry_failed", %error, %month, "cannot delete an expired month");
            }
        }
    }
}

/// The chunks of a stopped node's ledger, for a backup.
pub fn at_rest(directory: &Path) -> impl Iterator<Item = io::Result<Vec<u8>>> + use<> {
    let mut archive = Archive::open(Box::new(Files::in_directory(directory)));
    let months = Vec::from_iter(archive.months());
    pieces(months, move |month, at| Ok(archive.read(month, at)))
}

/// Adds the chunks of a verified backup to a stopped node's ledger, and returns how many were missing.
pub(crate) fn restore(directory: &Path, backup: impl Read) -> io::Result<usize> {
    let files = Files::in_directory(directory);
    let mut archive = Archive::open(Box::new(files.clone()));

    let mut added = 0;
    let read = backup::read(backup, |(key, chunks)| {
        if key == LEDGER {
            added += archive.merge(&chunks);
        }
        Ok::<_, InvalidBackup>(())
    });
    read.map_err(io::Error::other)?;
    let is_written = archive.flush();

    // A restore often runs as root while the node does not.
    let owner = fs::metadata(directory)?;
    for path in files.paths() {
        if fs::metadata(&path).is_ok_and(|it| it.uid() != owner.uid()) {
            chown(path, Some(owner.uid()), Some(owner.gid()))?;
        }
    }

    if is_written {
        files.sync().map(|()| added)
    } else {
        Err(io::Error::other("the ledger cannot be written"))
    }
}

/// Returns the chunks of some months in pieces of about a megabyte. It ends after an error.
fn pieces(
    mut months: Vec<Month>,
    mut read: impl FnMut(Month, u64) -> io::Result<(Vec<u8>, u64)>,
) -> impl Iterator<Item = io::Result<Vec<u8>>> {
    let mut at = 0;
    std::iter::from_fn(move || {
        loop {
            match read(*months.last()?, at) {
                Ok((bytes, _)) if bytes.is_empty() => at = months.pop().map(|_| 0)?,
                Ok((bytes, next)) => {
                    at = next;
                    return Some(Ok(bytes));
                }
                Err(error) => {
                    months.clear();
                    return Some(Err(error));
                }
            }
        }
    })
}

impl HistoryHandle {
    /// Calls `job` on the history's thread, and blocks until it returns.
    ///
    /// # Errors
    /// If the thread does not respond, as with a stalled disk.
    pub fn with_ledger<T: Send + 'static>(
        &self,
        job: impl FnOnce(&mut Ledger) -> T + Send + 'static,
    ) -> io::Result<T> {
        self.with_ledger_within(STALLED, job)
    }

    fn with_ledger_within<T: Send + 'static>(
        &self,
        timeout: Duration,
        job: impl FnOnce(&mut Ledger) -> T + Send + 'static,
    ) -> io::Result<T> {
        let (reply, response) = sync_channel(1);
        let job = move |ledger: &mut Ledger| drop(reply.send(job(ledger)));
        self.command(Command::Ledger(Job(Box::new(job))));
        let response = response.recv_timeout(timeout);
        response.map_err(|_| io::Error::other("reading the ledger timed out; check the disk"))
    }

    /// The recorded services of the status page with this name.
    pub fn roster(&self, page: &str) -> Arc<Roster> {
        self.shared.rosters.load().of(page)
    }

    /// Adds the months of `range` to `timelines`, which must have selected its targets. Their profiles have no
    /// texts. Call it on a thread that may block.
    ///
    /// # Errors
    /// If the thread does not respond, as with a stalled disk.
    pub fn read(&self, range: Span, timelines: &mut Timelines) -> io::Result<Status> {
        let status = self.with_ledger_within(READ_TIMEOUT, Ledger::status)?;
        let now = self.shared.progress.load().at;
        let read = |month, at| {
            self.with_ledger_within(READ_TIMEOUT, move |it| it.archive().read(month, at))
        };
        for month in status.months_of(range) {
            self.shared
                .excerpts
                .add_to(timelines, *month, &status, now, read)?;
        }
        Ok(status)
    }

    /// The chunks of some months. Recording goes on between the pieces. Call it on a thread that may block.
    pub fn chunks(&self, months: Vec<Month>) -> impl Iterator<Item = io::Result<Vec<u8>>> {
        pieces(months, |month, at| {
            self.with_ledger(move |it| it.archive().read(month, at))
        })
    }

    /// The chunks of all months, for a backup. Call it after [`Self::export`], which saves what is pending.
    pub fn all_chunks(&self) -> impl Iterator<Item = io::Result<Vec<u8>>> {
        let months = self.with_ledger(|it| Vec::from_iter(it.archive().months()));
        let (months, error) = months.map_or_else(|it| (Vec::new(), Some(it)), |it| (it, None));
        error.into_iter().map(Err).chain(self.chunks(months))
    }
}
