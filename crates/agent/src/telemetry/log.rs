//! Log lines on their way out: a bounded queue with a writer thread of its own.
//!
//! Whoever reads standard error may stand still (a paused terminal, a full pipe, a hung disk); checks
//! must not wait for it. What finds no room is dropped and counted, and said once the reader is
//! back. Does not know what a line says or where it goes.

use std::io::{self, ErrorKind, Write};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// Bytes of lines that wait at most; the writer holds as much again.
const ROOM: usize = 1 << 20;
/// How long to wait for a reader that takes nothing just now and does not let the writer wait.
const PAUSE: Duration = Duration::from_millis(20);

/// Where lines are put; clones share one queue.
#[derive(Clone, Debug)]
pub struct Log(Arc<Queue>);

#[derive(Debug, Default)]
struct Queue {
    waiting: Mutex<Waiting>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct Waiting {
    bytes: Vec<u8>,
    /// Lines that were dropped since the start.
    dropped: u64,
    /// Those that were said to be.
    said: u64,
    is_writing: bool,
}

impl Log {
    /// Starts the thread that writes to `out` whatever is put in from now on.
    ///
    /// # Errors
    /// When the machine gives no thread.
    pub fn start(out: impl Write + Send + 'static) -> io::Result<Self> {
        let log = Self(Arc::default());
        let queue = Arc::clone(&log.0);
        let thread = std::thread::Builder::new().name("log".into());
        thread.spawn(move || queue.write_all_to(out))?;
        Ok(log)
    }

    /// Puts one line in, or counts it as dropped; never waits for the reader.
    pub fn put(&self, line: &[u8]) {
        let mut waiting = self.0.lock();
        if waiting.bytes.len() + line.len() > ROOM {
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

    /// Waits until all is written, but no longer than `most`.
    pub fn flush(&self, most: Duration) {
        let unwritten = |waiting: &mut Waiting| waiting.is_writing || !waiting.bytes.is_empty();
        let waited = self
            .0
            .changed
            .wait_timeout_while(self.0.lock(), most, unwritten);
        drop(waited);
    }
}

/// Each call is one line, as the formatter of log lines makes them.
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
    /// A thread that panics while it logs must not take the log with it.
    fn lock(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn write_all_to(&self, mut out: impl Write) {
        let mut lines = Vec::new();
        loop {
            let dropped = self.take(&mut lines);
            write_patiently(&mut out, &lines);
            lines.clear();
            if dropped > 0 {
                // Whoever took the lines above reads again. This one goes the way of all others.
                tracing::warn!(
                    lines = dropped,
                    "log lines were dropped: nobody took what was written to standard error"
                );
            }
        }
    }

    /// Waits for lines; how many were dropped after them and not said to be.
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
        let dropped = waiting.dropped - waiting.said;
        waiting.said = waiting.dropped;
        dropped
    }
}

/// Writes everything, however long that takes; what can't be written at all is given up.
fn write_patiently(out: &mut impl Write, mut bytes: &[u8]) {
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

    /// Somebody who reads only while the gate is open.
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
            // A pipe takes a part.
            let part = bytes.len().min(4_096);
            self.read.lock().unwrap().extend_from_slice(&bytes[..part]);
            Ok(part)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn a_reader_that_stands_still_holds_up_nobody_and_every_line_is_read_or_counted() {
        let reader = Reader::default();
        let log = Log::start(reader.clone()).unwrap();
        let line = [&[b'x'; 99][..], b"\n"].concat();
        let lines = 4 * ROOM / line.len();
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
    fn what_was_put_in_is_written_in_order_once_it_is_flushed() {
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
