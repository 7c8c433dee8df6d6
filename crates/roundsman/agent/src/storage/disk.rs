//! The store file: a crash-safe embedded database (redb) with a writer thread.
//!
//! The thread groups pending writes into one commit and reports when it is synced. Callers never
//! wait. Under a sustained load, commits are 100 to 800 ms apart unless a client waits for one.
//! Only the latest value of each key is queued, so the queue is bounded by the number of targets.
//! If the disk fails, checks continue, API writes are refused, and the commit is retried every
//! second. Start reading at [`Disk`]; `disk/file.rs` opens and verifies the file.

mod amend;
mod backend;
mod file;
mod loss;
mod pacer;
mod reset;
mod restore;
mod snapshot;

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::thread::JoinHandle;
use std::time::Instant;

use arc_swap::ArcSwapOption;
use base::{Duration, Time};
use health::{Batch, Write};
use redb::{ReadableDatabase, ReadableTableMetadata};
use tokio::sync::oneshot;

use file::RECORDS;
use pacer::Pacer;

pub use amend::{Amendments, RestoredItems};
pub use file::path_in;
pub use file::{OpenError, Store, open};
pub use reset::{AdmissionError, ResetTag, admit};
pub use restore::{RestoreError, RestoreOptions, Restored, restore};
pub use snapshot::{Snapshot, at_rest};

/// How soon a failed commit is tried again.
const RETRY: Duration = Duration::from_secs(1);
/// How long a commit waits for further batches.
const GROUP: Duration = Duration::from_millis(4);
/// The consequences of a store file that is not writable.
const DEGRADED: &str =
    "checks continue, API writes are refused, and a restart would lose newer changes";

/// The store file with its writer thread.
#[derive(Debug)]
pub struct Disk {
    inbox: Arc<Inbox>,
    state: Arc<DiskState>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Debug, Default)]
struct Inbox {
    waiting: Mutex<Waiting>,
    arrived: Condvar,
}

#[derive(Debug, Default)]
struct Waiting {
    /// The latest value of each key.
    writes: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
    /// The newest batch among them.
    last: Batch,
    /// Snapshot requests to serve after these writes.
    readers: Vec<oneshot::Sender<Snapshot>>,
    /// The newest batch that must not wait for the pacer.
    urgent: Batch,
    is_closed: bool,
}

#[derive(Debug, Default)]
pub struct DiskState {
    /// The last commit failed, and none has succeeded since.
    pub is_failing: AtomicBool,
    pub records: transport::traffic::Meter,
    /// Why the last failed commit failed.
    cause: ArcSwapOption<String>,
}

impl DiskState {
    /// Describes the current failure, if there is one.
    pub(crate) fn error(&self) -> Option<String> {
        self.is_failing.load(Relaxed).then(|| {
            let cause = self.cause.load();
            let cause = cause
                .as_deref()
                .map_or("it is not writable", String::as_str);
            format!("cannot write the store file: {cause}; {DEGRADED}")
        })
    }

    /// Records a failure, and returns whether the disk worked until now.
    fn fail(&self, cause: String) -> bool {
        self.cause.store(Some(Arc::new(cause)));
        !self.is_failing.swap(true, Relaxed)
    }
}

impl Disk {
    /// Starts the writer thread, which calls `synced` with the newest committed batch, in order.
    ///
    /// If the store is not writable yet, the thread retries every second.
    pub fn start(store: Store, synced: impl Fn(Batch) + Send + 'static) -> Self {
        Self::start_paced(store, Pacer::default(), synced)
    }

    fn start_paced(store: Store, pacer: Pacer, synced: impl Fn(Batch) + Send + 'static) -> Self {
        let inbox = Arc::new(Inbox::default());
        let state = Arc::new(DiskState::default());
        state.is_failing.store(store.database.is_none(), Relaxed);
        let writer = Writer {
            store,
            inbox: Arc::clone(&inbox),
            state: Arc::clone(&state),
            pending: BTreeMap::new(),
            failed_at: None,
            pause: RETRY,
        };
        let thread = std::thread::Builder::new()
            .name("disk".into())
            .spawn(move || writer.run(pacer, &synced))
            .expect("a thread can be started at boot");
        Self {
            inbox,
            state,
            thread: Some(thread),
        }
    }

    /// Queues a batch without waiting.
    pub fn write(&self, batch: Batch, writes: Vec<Write>) {
        let mut waiting = self.inbox.lock();
        waiting.last = batch;
        for write in writes {
            match write {
                Write::Set(key, value) => waiting.writes.insert(key.to_bytes(), Some(value)),
                Write::Remove(key) => waiting.writes.insert(key.to_bytes(), None),
            };
        }
        self.inbox.arrived.notify_one();
    }

    /// Commits the queued batches without waiting for further ones, because a client or the
    /// shutdown waits for them.
    pub fn expedite(&self) {
        let mut waiting = self.inbox.lock();
        waiting.urgent = waiting.last;
        self.inbox.arrived.notify_one();
    }

    /// Requests a snapshot that includes all earlier writes. If the disk is failing, `reader` is
    /// dropped.
    pub fn snapshot(&self, reader: oneshot::Sender<Snapshot>) {
        self.inbox.lock().readers.push(reader);
        self.inbox.arrived.notify_one();
    }

    #[must_use]
    pub fn state(&self) -> &DiskState {
        &self.state
    }

    /// Marks the disk as failing after a write has timed out, until a commit succeeds.
    pub(crate) fn mark_hung(&self) {
        if self.state.fail("the disk is not responding".to_owned()) {
            tracing::error!(
                event = "store_write_failed",
                "cannot write the store file: the disk is not responding; {DEGRADED}"
            );
        }
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        self.inbox.lock().is_closed = true;
        self.inbox.arrived.notify_one();
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

impl Inbox {
    fn lock(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock().expect("the lock is not poisoned")
    }

    /// Waits until `is_due` holds, a snapshot is requested, the inbox is closed, or `most` has
    /// passed.
    fn wait(&self, most: Duration, is_due: impl Fn(&Waiting) -> bool) {
        let nothing_new = |waiting: &mut Waiting| {
            !is_due(waiting) && waiting.readers.is_empty() && !waiting.is_closed
        };
        let waited = self
            .arrived
            .wait_timeout_while(self.lock(), most, nothing_new);
        drop(waited.expect("the lock is not poisoned"));
    }
}

struct Writer {
    store: Store,
    inbox: Arc<Inbox>,
    state: Arc<DiskState>,
    /// The data for the next commit. After a failure, it spans several batches.
    pending: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
    /// When the last commit failed, if it did.
    failed_at: Option<Instant>,
    pause: Duration,
}

impl Writer {
    fn run(mut self, mut pacer: Pacer, synced: &impl Fn(Batch)) {
        self.count();
        let mut seen = Batch(0);
        let started = Instant::now();
        let now = || Time::ZERO + started.elapsed();
        loop {
            self.inbox.wait(RETRY, |it| it.last != seen);
            self.inbox.wait(pacer.delay(now()), |it| it.urgent > seen);
            std::thread::sleep(GROUP);

            let before = seen;
            let (is_closed, readers) = self.take(&mut seen);
            let is_idle = self.pending.is_empty() && self.store.database.is_some();
            if seen == before && is_idle && readers.is_empty() && !is_closed {
                continue;
            }

            if !is_idle {
                pacer.charge(now(), self.pending.len());
            }
            // The last attempt must not wait for the pause after a failure.
            self.failed_at.take_if(|_| is_closed);
            self.commit();

            self.serve_snapshots(readers);
            // Report even a failed commit, so that a failing disk cannot hide an outage from
            // readers.
            synced(seen);
            if is_closed {
                return;
            }
        }
    }

    /// Takes the queued writes. Returns whether the queue is closed, and the snapshot requests.
    fn take(&mut self, seen: &mut Batch) -> (bool, Vec<oneshot::Sender<Snapshot>>) {
        let mut waiting = self.inbox.lock();
        *seen = waiting.last;
        self.pending.append(&mut waiting.writes);
        (waiting.is_closed, std::mem::take(&mut waiting.readers))
    }

    /// Serves snapshot requests, unless writes are still pending.
    fn serve_snapshots(&self, readers: Vec<oneshot::Sender<Snapshot>>) {
        let whole = self.store.database.as_ref();
        let Some(database) = whole.filter(|_| self.pending.is_empty()) else {
            return;
        };
        for reader in readers {
            match Snapshot::of(database) {
                Ok(snapshot) => drop(reader.send(snapshot)),
                Err(error) => {
                    tracing::error!(event = "backup_failed", %error, "cannot read the store file for a backup")
                }
            }
        }
    }

    fn commit(&mut self) {
        let is_too_soon = self.failed_at.is_some_and(|at| at.elapsed() < self.pause);
        let is_idle = self.pending.is_empty() && self.store.database.is_some();
        if is_idle || is_too_soon {
            return;
        }

        let began = Instant::now();
        // The database may panic on corrupt data, which is treated as an error.
        let tried = catch_unwind(AssertUnwindSafe(|| self.try_commit()));
        let tried =
            tried.unwrap_or_else(|_| Err(redb::Error::Corrupted("the database panicked".into())));
        self.failed_at = tried.is_err().then(Instant::now);
        // Back off, so that failing rewrites of a large file do not saturate the disk.
        self.pause = RETRY.max(began.elapsed() * 10);

        match tried {
            Ok(()) => {
                self.pending.clear();
                if self.state.is_failing.swap(false, Relaxed) {
                    tracing::info!(
                        event = "store_recovered",
                        "the store file is writable again"
                    );
                }
                self.count();
            }
            Err(error) => {
                if self.state.fail(error.to_string()) {
                    tracing::error!(event = "store_write_failed", %error, "cannot write the store file; {DEGRADED}");
                }
            }
        }
    }

    fn try_commit(&mut self) -> Result<(), redb::Error> {
        let database = match self.store.database.take() {
            Some(database) => database,
            None if self.store.syncs.has_failed.load(Relaxed) => self.store.rewrite()?,
            None => self.store.reopen()?,
        };
        file::commit(&database, &self.pending)?;
        self.store.database = Some(database);
        Ok(())
    }

    fn count(&self) {
        let Some(database) = &self.store.database else {
            return;
        };
        let count = || -> Result<u64, redb::Error> {
            Ok(database.begin_read()?.open_table(RECORDS)?.len()?)
        };
        if let Ok(records) = count() {
            self.state.records.set(records);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use health::Key;
    use redb::Database;

    use super::file::{ABOUT, FORMAT};
    use super::*;

    fn set(name: &str, value: &str) -> Write {
        Write::Set(Key::Status(name.into()), value.as_bytes().to_vec())
    }

    fn write_and_close(directory: &Path, batches: Vec<Vec<Write>>) {
        let (database, _) = open(directory).unwrap();
        let disk = Disk::start(database, |_| {});
        for (n, writes) in (1..).zip(batches) {
            disk.write(Batch(n), writes);
        }
    }

    fn read(directory: &Path) -> Vec<(Key, String)> {
        let records = open(directory).unwrap().1;
        records
            .into_iter()
            .map(|r| (r.key, String::from_utf8(r.value).unwrap()))
            .collect()
    }

    #[test]
    fn the_last_write_of_each_key_survives_a_restart() {
        let directory = tempfile::tempdir().unwrap();
        let gone = Write::Remove(Key::Status("b".into()));
        write_and_close(
            directory.path(),
            vec![
                vec![set("a", "1"), set("b", "1")],
                vec![set("a", "2"), gone],
            ],
        );
        assert_eq!(
            read(directory.path()),
            [(Key::Status("a".into()), "2".to_owned())]
        );
    }

    #[test]
    fn batches_are_reported_in_order() {
        let directory = tempfile::tempdir().unwrap();
        let (database, _) = open(directory.path()).unwrap();
        let (sender, synced) = std::sync::mpsc::channel();
        let disk = Disk::start(database, move |batch| sender.send(batch).unwrap());
        (1..=50).for_each(|n| disk.write(Batch(n), vec![set("a", "x")]));
        let state = Arc::clone(&disk.state);
        drop(disk);
        let batches: Vec<Batch> = synced.into_iter().collect();
        assert!(batches.is_sorted());
        assert_eq!(batches.last(), Some(&Batch(50)));
        assert_eq!(state.records.get(), 1);
    }

    /// The number of records that a newly started process would read.
    fn on_disk(path: &Path) -> usize {
        let elsewhere = tempfile::tempdir().unwrap();
        std::fs::copy(path, elsewhere.path().join("store.redb")).unwrap();
        read(elsewhere.path()).len()
    }

    #[test]
    fn a_write_that_has_just_failed_is_tried_again_at_shutdown() {
        let directory = tempfile::tempdir().unwrap();
        let (store, _) = open(directory.path()).unwrap();
        store.syncs.to_fail.store(1, Relaxed);
        let (failed, wait) = std::sync::mpsc::channel();
        let disk = Disk::start(store, move |_| failed.send(()).unwrap_or_default());
        disk.write(Batch(1), vec![set("new", "x")]);
        wait.recv().unwrap();
        drop(disk);
        assert_eq!(read(directory.path()).len(), 1);
    }

    /// Reopening the old file is not enough after a failed sync.
    #[test]
    fn after_a_sync_that_failed_all_is_written_to_a_new_file() {
        use std::os::unix::fs::MetadataExt;

        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("store.redb");
        let before = (0..300).map(|i| set(&format!("t{i}"), "x")).collect();
        write_and_close(directory.path(), vec![before]);
        let (store, _) = open(directory.path()).unwrap();
        let syncs = Arc::clone(&store.syncs);
        let disk = Disk::start(store, |_| {});
        let file = || std::fs::metadata(&path).unwrap().ino();
        let old = file();
        let wait = |what: &dyn Fn() -> bool| {
            while !what() {
                std::thread::sleep(Duration::from_millis(5));
            }
        };
        syncs.to_fail.store(1, Relaxed);
        disk.write(Batch(1), vec![set("new", "x")]);
        wait(&|| disk.state().is_failing.load(Relaxed));
        disk.write(Batch(2), vec![set("newer", "x")]);
        wait(&|| !disk.state().is_failing.load(Relaxed));
        assert_ne!(file(), old);
        assert_eq!(on_disk(&path), 302);
        assert!(!path.with_extension("redb.new").exists());
        drop(disk);
        assert_eq!(read(directory.path()).len(), 302);
    }

    #[test]
    fn an_interrupted_rewrite_is_repeated_after_a_restart() {
        let directory = tempfile::tempdir().unwrap();
        write_and_close(directory.path(), vec![vec![set("a", "1")]]);
        let new = directory.path().join("store.redb.new");
        std::fs::write(&new, b"half of it").unwrap();
        let (store, records) = open(directory.path()).unwrap();
        assert_eq!(records.len(), 1);
        let disk = Disk::start(store, |_| {});
        while disk.state().is_failing.load(Relaxed) {
            std::thread::sleep(Duration::from_millis(5));
        }
        drop(disk);
        assert!(!new.exists());
        assert_eq!(read(directory.path()).len(), 1);
    }

    #[test]
    fn writes_do_not_block_while_the_callback_does() {
        let directory = tempfile::tempdir().unwrap();
        let (database, _) = open(directory.path()).unwrap();
        let (sender, synced) = std::sync::mpsc::sync_channel(0);
        let disk = Disk::start(database, move |batch| {
            let _ = sender.send(batch);
        });
        // A bounded queue would deadlock here.
        for n in 1..=20_000 {
            disk.write(Batch(n), vec![set(&format!("t{}", n % 10), "x")]);
        }
        while synced.recv().unwrap() < Batch(20_000) {}
        drop(synced);
        drop(disk);
        assert_eq!(read(directory.path()).len(), 10);
    }

    #[test]
    fn a_file_that_is_not_ours_is_refused_and_left_as_it_is() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("store.redb");
        std::fs::write(&path, b"not a database, but dear to somebody").unwrap();
        assert!(matches!(
            open(directory.path()),
            Err(OpenError::Corrupt { .. })
        ));
        assert_eq!(
            std::fs::read(&path).unwrap(),
            b"not a database, but dear to somebody"
        );
    }

    #[test]
    fn a_file_of_a_newer_format_is_refused_and_keeps_its_records() {
        let directory = tempfile::tempdir().unwrap();
        write_and_close(directory.path(), vec![vec![set("a", "1")]]);
        let path = directory.path().join("store.redb");
        let set_format = |format: u64| {
            let database = Database::create(&path).unwrap();
            let write = database.begin_write().unwrap();
            write
                .open_table(ABOUT)
                .unwrap()
                .insert("format", format)
                .unwrap();
            write.commit().unwrap();
        };
        set_format(FORMAT + 1);
        let error = open(directory.path()).unwrap_err();
        assert!(
            matches!(error, OpenError::Newer { found: 2, .. }),
            "{error}"
        );
        set_format(FORMAT);
        assert_eq!(read(directory.path()).len(), 1);
    }

    #[test]
    fn a_damaged_file_is_refused_or_read_correctly_but_never_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let records = (0..300)
            .map(|i| set(&format!("t{i}"), "some value"))
            .collect();
        write_and_close(directory.path(), vec![records]);
        let path = directory.path().join("store.redb");
        let whole = std::fs::read(&path).unwrap();
        let mut rng = base::Rng::new(5);
        for _ in 0..30 {
            let mut bytes = whole.clone();
            if rng.chance(30) {
                bytes.truncate(usize::try_from(1 + rng.below(whole.len() as u64 - 1)).unwrap());
            } else {
                let from = usize::try_from(rng.below(whole.len() as u64 - 600)).unwrap();
                bytes[from..from + 600].fill(0xa5);
            }
            std::fs::write(&path, &bytes).unwrap();
            match open(directory.path()) {
                Ok((_, records)) => assert_eq!(
                    records.len(),
                    300,
                    "a damaged file must not lose records silently"
                ),
                Err(error) => assert!(error.to_string().contains("store.redb"), "{error}"),
            }
            assert!(std::fs::metadata(&path).unwrap().len() > 0);
        }
    }

    #[test]
    fn damage_to_the_last_commit_before_a_crash_is_reported() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("store.redb");
        let (sender, synced) = std::sync::mpsc::channel();
        let disk = Disk::start(open(directory.path()).unwrap().0, move |batch| {
            sender.send(batch).unwrap()
        });
        disk.write(Batch(1), vec![set("a", "acknowledged")]);
        synced.recv().unwrap();
        let mut bytes = std::fs::read(&path).unwrap();
        drop(disk);
        let at = bytes.windows(12).position(|part| part == b"acknowledged");
        bytes[at.unwrap()] ^= 1;
        std::fs::write(&path, bytes).unwrap();
        assert!(matches!(
            open(directory.path()),
            Err(OpenError::Corrupt { .. })
        ));
    }

    #[test]
    fn a_commit_to_a_small_store_writes_at_most_40_kb() {
        let directory = tempfile::tempdir().unwrap();
        let records = (0..1_200).map(|i| set(&format!("t{i}"), &"x".repeat(80)));
        write_and_close(directory.path(), vec![records.collect()]);
        let (store, _) = open(directory.path()).unwrap();
        let syncs = Arc::clone(&store.syncs);
        syncs.written.store(0, Relaxed);
        let (sender, synced) = std::sync::mpsc::channel();
        let disk = Disk::start(store, move |batch| sender.send(batch).unwrap());
        for n in 1..=20 {
            disk.write(Batch(n), vec![set(&format!("t{n}"), "y")]);
            synced.recv().unwrap();
        }
        let each = syncs.written.load(Relaxed) / 20;
        assert!(each <= 40_000, "{each}");
    }

    /// Each change replaces one of the first three in ten entries, as in a 30% outage.
    #[test]
    fn a_stream_of_changes_writes_at_most_2_kb_for_each() {
        let directory = tempfile::tempdir().unwrap();
        let name = |n: u64| format!("{n:08}");
        let value = "x".repeat(100);
        let records = (0..10_000).map(|n| set(&name(n), &value));
        write_and_close(directory.path(), vec![records.collect()]);
        let (store, _) = open(directory.path()).unwrap();
        let syncs = Arc::clone(&store.syncs);
        let disk = Disk::start(store, |_| {});
        let started = Instant::now();
        for n in 1..2_500 {
            if n == 500 {
                // The initial burst is over.
                syncs.written.store(0, Relaxed);
            }
            let old = Write::Remove(Key::Status(name(n / 3 * 10 + n % 3).into()));
            disk.write(Batch(n), vec![old, set(&name(10_000 + n), &value)]);
            std::thread::sleep(Duration::from_millis(2 * n).saturating_sub(started.elapsed()));
        }
        let each = syncs.written.load(Relaxed) / 2_000;
        assert!(each <= 2_000, "{each}");
    }

    #[test]
    fn a_write_that_a_client_waits_for_is_not_paced() {
        let directory = tempfile::tempdir().unwrap();
        let (store, _) = open(directory.path()).unwrap();
        let (sender, synced) = std::sync::mpsc::channel();
        let pacer = Pacer::exhausted_for(Duration::from_hours(1));
        let disk = Disk::start_paced(store, pacer, move |batch| sender.send(batch).unwrap());
        disk.write(Batch(1), vec![set("a", "x")]);
        assert!(synced.recv_timeout(Duration::from_millis(200)).is_err());
        disk.expedite();
        assert_eq!(synced.recv_timeout(Duration::from_mins(1)), Ok(Batch(1)));
    }

    #[test]
    fn a_file_in_use_cannot_be_opened() {
        let directory = tempfile::tempdir().unwrap();
        let _first = open(directory.path()).unwrap();
        assert!(matches!(open(directory.path()), Err(OpenError::InUse(_))));
    }
}
