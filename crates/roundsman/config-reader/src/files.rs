//! Reads files with a timeout, because a network file system can hang.
//!
//! A background thread performs the reads. After a timeout, later reads get a new thread, and reads
//! of the same path fail immediately until the blocked one returns.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Whether `name` matches `pattern`, in which `*` is a wildcard. Hidden files match only a pattern
/// that starts with a dot, because some programs use them as temporary files.
pub fn matches_glob(name: &str, pattern: &str) -> bool {
    if name.starts_with('.') && !pattern.starts_with('.') {
        return false;
    }
    let mut parts = pattern.split('*');
    let Some(mut rest) = name.strip_prefix(parts.next().unwrap_or_default()) else {
        return false;
    };
    let Some(last) = parts.next_back() else {
        return rest.is_empty();
    };
    for part in parts {
        let Some(at) = rest.find(part) else {
            return false;
        };
        rest = &rest[at + part.len()..];
    }
    rest.ends_with(last)
}

/// The `.yaml` and `.yml` files of a directory in name order, excluding hidden ones.
pub(crate) fn config_files(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(directory)? {
        let name = entry?.file_name();
        let text = name.to_string_lossy();
        if matches_glob(&text, "*.yaml") || matches_glob(&text, "*.yml") {
            files.push(directory.join(name));
        }
    }
    files.sort();
    Ok(files)
}

const TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum number of blocked reads, each of which holds a thread.
const HANGING_MAX: usize = 64;

type Job = Box<dyn FnOnce() + Send>;

thread_local! {
    /// Each thread has its own reader, so that a blocked read cannot make other reads time out.
    static READER: RefCell<Option<Sender<Job>>> = const { RefCell::new(None) };
}

/// Paths with a blocked read.
static HANGING: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

fn hanging() -> MutexGuard<'static, BTreeSet<String>> {
    HANGING.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Calls `read` with `path` on a background thread.
///
/// # Errors
/// [`ErrorKind::TimedOut`] if that takes longer than two seconds.
pub fn read_with_timeout<T: Send + 'static>(
    path: &str,
    read: impl FnOnce(&str) -> T + Send + 'static,
) -> io::Result<T> {
    crate::watch::opening(Path::new(path));
    call_with_timeout(path, read)
}

/// Like [`read_with_timeout`], but does not report `path` as an input of the config.
pub(crate) fn call_with_timeout<T: Send + 'static>(
    path: &str,
    read: impl FnOnce(&str) -> T + Send + 'static,
) -> io::Result<T> {
    let (sender, receiver) = channel();
    let owned = path.to_owned();
    let job: Job = Box::new(move || {
        let result = read(&owned);
        // Sending under the lock prevents the caller from marking a completed read as blocked.
        let mut hanging = hanging();
        hanging.remove(&owned);
        let _ = sender.send(result);
    });

    submit(path, job)?;
    match receiver.recv_timeout(TIMEOUT) {
        Ok(result) => Ok(result),
        Err(RecvTimeoutError::Disconnected) => Err(io::Error::other("the reader thread panicked")),
        Err(RecvTimeoutError::Timeout) => {
            let mut hanging = hanging();
            if let Ok(result) = receiver.try_recv() {
                return Ok(result);
            }
            hanging.insert(path.to_owned());
            // The thread is blocked, so the next read needs a new one.
            READER.take();
            Err(timed_out())
        }
    }
}

fn submit(path: &str, job: Job) -> io::Result<()> {
    let is_blocked = {
        let hanging = hanging();
        hanging.contains(path) || hanging.len() >= HANGING_MAX
    };
    if is_blocked {
        return Err(timed_out());
    }

    let job = match READER.take() {
        Some(reader) => match reader.send(job) {
            Ok(()) => {
                READER.set(Some(reader));
                return Ok(());
            }
            Err(unsent) => unsent.0,
        },
        None => job,
    };

    let (reader, jobs) = channel::<Job>();
    let thread = std::thread::Builder::new().name("files".into());
    thread.spawn(move || jobs.into_iter().for_each(|job| job()))?;
    reader.send(job).expect("the thread was just started");
    READER.set(Some(reader));
    Ok(())
}

/// Whether a read error is unrelated to the file's content.
pub fn is_transient(error: &io::Error) -> bool {
    use rustix::io::Errno;
    matches!(
        Errno::from_io_error(error),
        Some(Errno::MFILE | Errno::NFILE | Errno::NOMEM | Errno::IO | Errno::STALE)
    )
}

fn timed_out() -> io::Error {
    let message = "timed out; check for an unresponsive network file system";
    io::Error::new(ErrorKind::TimedOut, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocked_read_times_out_once_and_does_not_affect_other_files() {
        let (release, released) = channel::<()>();
        let hang = move |_: &str| released.recv().is_ok();
        let error = read_with_timeout("/hangs", hang).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::TimedOut);
        assert_eq!(read_with_timeout("/answers", str::len).unwrap(), 8);
        // The read is not attempted.
        let again = read_with_timeout("/hangs", |_| panic!("it was read"));
        assert_eq!(again.unwrap_err().kind(), ErrorKind::TimedOut);
        drop(release);
        while read_with_timeout("/hangs", str::len).is_err() {
            std::thread::sleep(Duration::from_millis(5));
        }
    }
}
