//! A bounded queue of log lines with its own writer thread.
//!
//! Standard error can block (a paused terminal, a full pipe, a hung disk), and checks must not wait
//! for it. Lines that do not fit are dropped and counted, and the count is logged once output
//! resumes.

use std::io::{self, ErrorKind, Write};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// The queue's capacity in bytes. The writer may hold the same amount again.
const CAPACITY: usize = 1 << 20;
/// The retry delay when non-blocking output is full.
const PAUSE: Duration = Duration::from_millis(20);

/// The sending end of the queue. Clones share one queue.
#[derive(Clone, Debug)]
pub struct Log(Arc<Queue>);

/// The capacity that a buffer keeps after a burst of lines.
const KEPT_BYTES: usize = 16 << 10;

#[derive(Debug, Default)]
struct Queue {
    waiting: Mutex<Waiting>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct Waiting {
    bytes: Vec<u8>,
    dropped: u64,
    reported: u64,
    is_writing: bool,
}

impl Log {
    /// Starts the thread that writes queued lines to `out`.
    ///
    /// # Errors
    /// If the thread cannot be started.
    pub fn start(out: impl Write + Send + 'static) -> io::Result<Self> {
        let log = Self(Arc::default());
        let queue = Arc::clone(&log.0);
        let thread = std::thread::Builder::new().name("log".into());
        thread.spawn(move || queue.write_all_to(out))?;
        Ok(log)
    }

    /// Queues one line or counts it as dropped. Never waits for the output.
    pub fn put(&self, line: &[u8]) {
        let mut waiting = self.0.lock();
        if waiting.bytes.len() + line.len() > CAPACITY {
            waiting.dropped += 1;
            return;
        }
        waiting.bytes.extend_from_slice(line);
        drop(waiting);
        self.0.changed.notify_all();
    }

    /// How many lines were dropped since the start.
    #[must_use]
    pub fn dropped(&self) -> u64 {
        self.0.lock().dropped
    }

    /// Waits until the queue is written, for at most `timeout`.
    pub fn flush(&self, timeout: Duration) {
        let unwritten = |waiting: &mut Waiting| waiting.is_writing || !waiting.bytes.is_empty();
        let waited = self
            .0
            .changed
            .wait_timeout_while(self.0.lock(), timeout, unwritten);
        drop(waited);
    }
}

/// The log formatter writes exactly one line per call.
impl Write for Log {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.put(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Queue {
    /// Ignores poisoning, so that logging survives a panic in another thread.
    fn lock(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn write_all_to(&self, mut out: impl Write) {
        let mut lines = Vec::new();
        loop {
            let dropped = self.take(&mut lines);
            write_blocking(&mut out, &lines);
            lines.clear();
            lines.shrink_to(KEPT_BYTES);
            if dropped > 0 {
                // The output works again, so this line can be queued like any other.
                tracing::warn!(
                    event = "log_lines_dropped",
                    lines = dropped,
                    "log lines were dropped because standard error was blocked"
                );
            }
        }
    }

    /// Waits for lines, and returns the number of dropped lines that are not reported yet.
    fn take(&self, lines: &mut Vec<u8>) -> u64 {
        let mut waiting = self.lock();
        waiting.is_writing = false;
        self.changed.notify_all();
        while waiting.bytes.is_empty() {
            let woken = self.changed.wait(waiting);
            waiting = woken.unwrap_or_else(PoisonError::into_inner);
        }
        waiting.is_writing = true;
        std::mem::swap(&mut waiting.bytes, lines);
        let dropped = waiting.dropped - waiting.reported;
        waiting.reported = waiting.dropped;
        dropped
    }
}

/// Writes all bytes without a timeout, and gives up only on an error.
fn write_blocking(out: &mut impl Write, mut bytes: &[u8]) {
    while !bytes.is_empty() {
        match out.write(bytes) {
            Ok(0) => return,
            Ok(written) => bytes = &bytes[written..],
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            // Standard error may share its pipe with a program that made it non-blocking.
            Err(error) if error.kind() == ErrorKind::WouldBlock => std::thread::sleep(PAUSE),
            Err(_) => return,
        }
    }
    let _ = out.flush();
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONG: Duration = Duration::from_secs(60);

    /// An output that blocks until the gate is opened.
    #[derive(Clone, Default)]
    struct Reader {
        read: Arc<Mutex<Vec<u8>>>,
        gate: Arc<(Mutex<bool>, Condvar)>,
    }

    impl Reader {
        fn open(&self) {
            *self.gate.0.lock().unwrap() = true;
            self.gate.1.notify_all();
        }

        fn lines(&self) -> usize {
            let read = self.read.lock().unwrap();
            read.iter().filter(|byte| **byte == b'\n').count()
        }
    }

    impl Write for Reader {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            let is_shut = |open: &mut bool| !*open;
            let open = self.gate.0.lock().unwrap();
            drop(self.gate.1.wait_while(open, is_shut).unwrap());
            // A pipe accepts partial writes.
            let part = bytes.len().min(4_096);
            self.read.lock().unwrap().extend_from_slice(&bytes[..part]);
            Ok(part)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn blocked_output_blocks_no_caller_and_every_line_is_written_or_counted() {
        let reader = Reader::default();
        let log = Log::start(reader.clone()).unwrap();
        let line = [&[b'x'; 99][..], b"\n"].concat();
        let lines = 4 * CAPACITY / line.len();
        (0..lines).for_each(|_| log.put(&line));
        let dropped = usize::try_from(log.dropped()).unwrap();
        assert!(dropped > lines / 4, "{dropped} of {lines}");
        log.flush(Duration::from_millis(10));
        assert_eq!(reader.lines(), 0);
        reader.open();
        log.flush(LONG);
        assert_eq!(reader.lines() + dropped, lines);
    }

    #[test]
    fn flush_writes_all_lines_in_order() {
        let reader = Reader::default();
        reader.open();
        let log = Log::start(reader.clone()).unwrap();
        (0..1_000).for_each(|n| log.put(format!("{n}\n").as_bytes()));
        log.flush(LONG);
        let expected: String = (0..1_000).map(|n| format!("{n}\n")).collect();
        assert_eq!(*reader.read.lock().unwrap(), expected.as_bytes());
        assert_eq!(log.dropped(), 0);
    }
}
