//! `run --progress-deadline`: the deadline, and the files through which per-resource commands report progress.
//!
//! Any change of a file counts, so the wall clock does not matter. The files are in a private directory that `run`
//! locks and removes. After a crash, the next `run` of the same user removes it.

use std::convert::Infallible;
use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use rebalanser::Work;
use tempfile::TempDir;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::Failure;

/// Starting a process takes a large part of a shorter deadline, and some file systems store times in whole seconds.
const MIN_DEADLINE: Duration = Duration::from_secs(2);
const MAX_DEADLINE: Duration = Duration::from_secs(30 * 24 * 60 * 60);
const DIRECTORY_PREFIX: &str = "rebalanser-progress-";
/// Created once the directory is locked. A directory without it may belong to a `run` that is starting.
const LOCKED_MARKER: &str = "locked";

/// The longest time that a command may take between two progress reports.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ProgressDeadline(Duration);

impl ProgressDeadline {
    pub(crate) fn new(time: Duration) -> Result<Self, Failure> {
        if (MIN_DEADLINE..=MAX_DEADLINE).contains(&time) {
            return Ok(Self(time));
        }
        let [time, min, max] = [time, MIN_DEADLINE, MAX_DEADLINE].map(crate::duration::format);
        Err(Failure::input(format!(
            "--progress-deadline {time} is out of range; use a time from {min} to {max} that exceeds the command's \
             startup and its longest step"
        )))
    }

    pub(crate) const fn for_command(self) -> Duration {
        self.0
    }

    /// Longer than the command's, so that a report that was made in time is also noticed in time.
    pub(crate) fn for_member(self) -> Duration {
        self.0 + self.poll_interval() * 2
    }

    fn poll_interval(self) -> Duration {
        self.0 / 8
    }
}

/// Creates one file for each start of a command.
#[derive(Debug)]
pub(crate) struct ProgressFiles {
    deadline: ProgressDeadline,
    directory: Arc<Mutex<Directory>>,
}

impl ProgressFiles {
    pub(crate) fn new(deadline: ProgressDeadline) -> Result<Self, Failure> {
        let directory = Arc::new(Mutex::new(Directory::new().map_err(Failure::input)?));
        Ok(Self {
            deadline,
            directory,
        })
    }

    pub(crate) async fn create(&self) -> io::Result<ProgressFile> {
        let directory = self.directory.clone();
        let (path, created) = blocking(move || {
            let mut directory = directory.lock().unwrap_or_else(PoisonError::into_inner);
            let path = directory.create_file()?;
            version(&path).map(|version| (path, version))
        })
        .await?;
        Ok(ProgressFile {
            path: path.into(),
            created,
            deadline: self.deadline,
            is_overdue: AtomicBool::new(false),
        })
    }
}

#[derive(Debug)]
pub(crate) struct ProgressFile {
    path: Arc<Path>,
    created: Version,
    deadline: ProgressDeadline,
    is_overdue: AtomicBool,
}

impl ProgressFile {
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Whether the command has missed its deadline.
    pub(crate) fn is_overdue(&self) -> bool {
        self.is_overdue.load(Ordering::Relaxed)
    }

    /// Reports each change of the file as progress of `work`.
    pub(crate) async fn follow(&self, work: &Work) -> Infallible {
        let mut last = self.created;
        let mut changed_at = Instant::now();
        loop {
            tokio::time::sleep(self.deadline.poll_interval()).await;
            let path = self.path.clone();
            if let Ok(current) = blocking(move || version(&path)).await
                && std::mem::replace(&mut last, current) != current
            {
                work.report_progress();
                changed_at = Instant::now();
            }

            let is_overdue = changed_at.elapsed() >= self.deadline.for_command();
            self.is_overdue.store(is_overdue, Ordering::Relaxed);
        }
    }

    pub(crate) async fn remove(self) {
        let _ = blocking(move || fs::remove_file(self.path)).await;
    }
}

/// A file's inode, size and modification time.
type Version = (u64, u64, i64, i64);

fn version(path: &Path) -> io::Result<Version> {
    let file = fs::metadata(path)?;
    Ok((file.ino(), file.size(), file.mtime(), file.mtime_nsec()))
}

/// Keeps a slow disk from delaying heartbeats, and thousands of resources from occupying a thread each.
async fn blocking<T: Send + 'static>(
    call: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    static THREADS: Semaphore = Semaphore::const_new(4);
    let _turn = THREADS.acquire().await.map_err(io::Error::other)?;
    tokio::task::spawn_blocking(call).await?
}

#[derive(Debug)]
struct Directory {
    path: TempDir,
    /// Shows other members and systemd-tmpfiles that the directory is in use.
    lock: File,
    files: u64,
}

impl Directory {
    fn new() -> io::Result<Self> {
        let parents: Vec<PathBuf> = match std::env::var_os("TMPDIR") {
            Some(parent) if !parent.is_empty() => vec![parent.into()],
            // Containers have /dev/shm even if their image is read-only or has no /tmp.
            _ => vec!["/tmp".into(), "/dev/shm".into()],
        };
        let mut errors = Vec::new();
        for parent in parents {
            match Self::within(&parent) {
                Ok(directory) => return Ok(directory),
                Err(error) => errors.push(format!("{} ({})", parent.display(), error.kind())),
            }
        }
        Err(io::Error::other(format!(
            "--progress-deadline cannot create its files in {}; set TMPDIR to a writable directory",
            errors.join(" or ")
        )))
    }

    fn within(parent: &Path) -> io::Result<Self> {
        let path = tempfile::Builder::new()
            .prefix(DIRECTORY_PREFIX)
            .permissions(Permissions::from_mode(0o700))
            .tempdir_in(parent)?;
        let lock = File::open(&path)?;
        lock.try_lock()?;
        File::create(path.path().join(LOCKED_MARKER))?;
        remove_abandoned(parent, lock.metadata()?.uid());
        Ok(Self {
            path,
            lock,
            files: 0,
        })
    }

    fn create_file(&mut self) -> io::Result<PathBuf> {
        // A job that cleans /tmp may have removed the directory.
        if !self.lock.metadata().is_ok_and(|open| open.nlink() > 0) {
            *self = Self::new()?;
        }
        self.files += 1;
        let path = self.path.path().join(self.files.to_string());
        File::create_new(&path)?;
        Ok(path)
    }
}

/// Removes the directories that killed members of `user` have left in `parent`.
fn remove_abandoned(parent: &Path, user: u32) {
    for entry in fs::read_dir(parent).into_iter().flatten().flatten() {
        let path = entry.path();
        if entry
            .file_name()
            .to_string_lossy()
            .starts_with(DIRECTORY_PREFIX)
            && entry
                .metadata()
                .is_ok_and(|found| found.is_dir() && found.uid() == user)
            && path.join(LOCKED_MARKER).exists()
            && File::open(&path).is_ok_and(|directory| directory.try_lock().is_ok())
        {
            let _ = fs::remove_dir_all(path);
        }
    }
}
