//! Files that may never answer: a secret or a certificate on a network disk that hangs.
//!
//! Another thread reads them, one after the other. When one does not answer, the next gets a new
//! thread, and the path is not asked again until the old one comes back. Does not know what is read.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Whether a file's name is like `pattern`, in which a star stands for anything. Hidden files are
/// like none that does not ask for them: some programs write there first.
pub fn is_like(name: &str, pattern: &str) -> bool {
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

/// How long one reading may take.
const PATIENCE: Duration = Duration::from_secs(2);
/// Paths that may hang at once, each with a thread.
const HANGING_MAX: usize = 64;

type Job = Box<dyn FnOnce() + Send>;

thread_local! {
    /// The thread that reads for this one. Nobody shares it: whoever waits behind a file that hangs
    /// would take its own for one.
    static READER: RefCell<Option<Sender<Job>>> = const { RefCell::new(None) };
}

/// Paths that did not answer.
static HANGING: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

fn hanging() -> MutexGuard<'static, BTreeSet<String>> {
    HANGING.lock().unwrap_or_else(PoisonError::into_inner)
}

/// What `read` makes of the file at `path`, or an error if that takes longer than two seconds.
///
/// # Errors
/// [`ErrorKind::TimedOut`] when the file does not answer.
pub fn patiently<T: Send + 'static>(
    path: &str,
    read: impl FnOnce(&str) -> T + Send + 'static,
) -> io::Result<T> {
    let (tell, told) = channel();
    let owned = path.to_owned();
    let job: Job = Box::new(move || {
        let answer = read(&owned);
        // Told under the lock under which the asker gives up: it has the answer, or the path is free.
        let mut hanging = hanging();
        hanging.remove(&owned);
        let _ = tell.send(answer);
    });
    submit(path, job)?;
    match told.recv_timeout(PATIENCE) {
        Ok(answer) => Ok(answer),
        Err(RecvTimeoutError::Disconnected) => Err(io::Error::other("reading it panicked")),
        Err(RecvTimeoutError::Timeout) => {
            let mut hanging = hanging();
            if let Ok(answer) = told.try_recv() {
                return Ok(answer);
            }
            hanging.insert(path.to_owned());
            // That thread is stuck: the next file is read by another.
            READER.take();
            Err(silent())
        }
    }
}

fn submit(path: &str, job: Job) -> io::Result<()> {
    let is_hopeless = {
        let hanging = hanging();
        hanging.contains(path) || hanging.len() >= HANGING_MAX
    };
    if is_hopeless {
        return Err(silent());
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
    reader.send(job).expect("its thread has just begun");
    READER.set(Some(reader));
    Ok(())
}

/// Whether reading a file failed for a reason that says nothing about its content.
pub fn is_transient(error: &io::Error) -> bool {
    use rustix::io::Errno;
    matches!(
        Errno::from_io_error(error),
        Some(Errno::MFILE | Errno::NFILE | Errno::NOMEM | Errno::IO | Errno::STALE)
    )
}

fn silent() -> io::Error {
    let why = "it does not answer; does a network disk hang?";
    io::Error::new(ErrorKind::TimedOut, why)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_hangs_costs_its_reader_one_wait_and_no_other_file_any() {
        let (release, released) = channel::<()>();
        let hang = move |_: &str| released.recv().is_ok();
        let error = patiently("/hangs", hang).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::TimedOut);
        assert_eq!(patiently("/answers", str::len).unwrap(), 8);
        // Not asked at all.
        let again = patiently("/hangs", |_| panic!("it was read"));
        assert_eq!(again.unwrap_err().kind(), ErrorKind::TimedOut);
        drop(release);
        while patiently("/hangs", str::len).is_err() {
            std::thread::sleep(Duration::from_millis(5));
        }
    }
}
