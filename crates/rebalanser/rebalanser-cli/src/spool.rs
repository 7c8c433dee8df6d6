//! Writes log lines to standard error on a dedicated thread, so that a stalled reader cannot keep a
//! member from renewing its lease. Lines that do not fit into the queue are dropped and counted.

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread;
use std::time::{Duration, Instant};

/// The queue's capacity, enough for a few thousand commands that start at once.
const LINES: usize = 16_384;
/// How long the program waits for the reader before it exits.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// Takes one line with each write, and never waits.
#[derive(Clone, Debug)]
pub(crate) struct Spool {
    lines: SyncSender<Vec<u8>>,
    waiting: Arc<AtomicUsize>,
    dropped: Arc<AtomicUsize>,
}

impl Spool {
    pub(crate) fn start() -> Self {
        let (lines, queue) = sync_channel::<Vec<u8>>(LINES);
        let spool = Self {
            lines,
            waiting: Arc::default(),
            dropped: Arc::default(),
        };
        let this = spool.clone();
        thread::spawn(move || {
            for line in queue {
                let _ = io::stderr().write_all(&line);
                if this.waiting.fetch_sub(1, SeqCst) == 1
                    && let lines @ 1.. = this.dropped.swap(0, SeqCst)
                {
                    tracing::warn!(
                        event = "log_lines_dropped",
                        lines,
                        "log lines were dropped: standard error was not being read"
                    );
                }
            }
        });
        spool
    }

    /// Waits, for a moment at most, until all lines are written.
    pub(crate) fn drain(&self) {
        let begin = Instant::now();
        while self.waiting.load(SeqCst) > 0 && begin.elapsed() < DRAIN_TIMEOUT {
            thread::sleep(Duration::from_millis(1));
        }
    }
}

impl Write for Spool {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.waiting.fetch_add(1, SeqCst);
        if self.lines.try_send(line.to_vec()).is_err() {
            self.dropped.fetch_add(1, SeqCst);
            self.waiting.fetch_sub(1, SeqCst);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
