//! Measures this machine's scheduling delays, so that they do not count against the product.
//!
//! There are two sources. A sleeping thread records when it wakes late, which means that the whole
//! machine stalled. The kernel also counts how long each thread of the nodes and of this process
//! waited for a CPU, which dominates on a busy machine. Bounds are extended only by the measured
//! delay, which is printed.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// How long the sleeping thread sleeps at a time.
const SLEEP: Duration = Duration::from_millis(5);
/// Shorter delays are not recorded.
const LATE: Duration = Duration::from_millis(10);
/// How often the kernel's counts are read.
const EVERY: Duration = Duration::from_millis(100);

/// From when to when, which process, how long.
type Wait = (Instant, Instant, u32, Duration);

/// Measures in the background, and stops when it is dropped.
pub(crate) struct StallMeter {
    /// The late wake-ups of the sleeping thread: when it fell asleep, and the delay.
    wakeups: Arc<Mutex<Vec<(Instant, Duration)>>>,
    waits: Arc<Mutex<Vec<Wait>>>,
    /// The processes whose threads are watched.
    processes: Arc<Mutex<Vec<u32>>>,
    is_over: Arc<AtomicBool>,
}

impl StallMeter {
    pub(crate) fn start() -> Self {
        let meter = Self {
            wakeups: Arc::default(),
            waits: Arc::default(),
            processes: Arc::default(),
            is_over: Arc::default(),
        };
        let (log, over) = (Arc::clone(&meter.wakeups), Arc::clone(&meter.is_over));
        std::thread::spawn(move || {
            while !over.load(Relaxed) {
                let slept = Instant::now();
                std::thread::sleep(SLEEP);
                let late = slept.elapsed().saturating_sub(SLEEP);
                if late >= LATE {
                    log.lock().expect("no panic").push((slept, late));
                }
            }
        });
        let (log, over) = (Arc::clone(&meter.waits), Arc::clone(&meter.is_over));
        let processes = Arc::clone(&meter.processes);
        std::thread::spawn(move || count_waits(&log, &processes, &over));
        meter
    }

    /// These processes are watched from now on, and this one.
    pub(crate) fn processes(&self, mut ids: Vec<u32>) {
        ids.push(std::process::id());
        *self.processes.lock().expect("no panic") = ids;
    }

    /// The delay within this span: the machine's own stalls, or the CPU waits of this process plus
    /// those of the most delayed node, whichever is greater.
    pub(crate) fn stalled(&self, from: Instant, until: Instant) -> Duration {
        let wakeups = self.wakeups.lock().expect("no panic");
        let within = |(at, late): &&(Instant, Duration)| *at + *late >= from && *at <= until;
        let slept: Duration = wakeups.iter().filter(within).map(|(_, late)| *late).sum();
        let mut each: BTreeMap<u32, Duration> = BTreeMap::new();
        for (begins, ends, process, span) in &*self.waits.lock().expect("no panic") {
            if *ends >= from && *begins <= until {
                *each.entry(*process).or_default() += *span;
            }
        }
        let mine = each.remove(&std::process::id()).unwrap_or_default();
        let theirs = each.into_values().max().unwrap_or_default();
        slept.max(mine + theirs)
    }

    /// The longest time that nothing ran.
    pub(crate) fn worst(&self) -> Duration {
        let wakeups = self.wakeups.lock().expect("no panic");
        wakeups
            .iter()
            .map(|(_, late)| *late)
            .max()
            .unwrap_or_default()
    }
}

impl Drop for StallMeter {
    fn drop(&mut self) {
        self.is_over.store(true, Relaxed);
    }
}

/// Records the delay of each process's most delayed thread.
fn count_waits(log: &Mutex<Vec<Wait>>, processes: &Mutex<Vec<u32>>, over: &AtomicBool) {
    let mut before: BTreeMap<(u32, u32), u64> = BTreeMap::new();
    let mut last = Instant::now();
    while !over.load(Relaxed) {
        std::thread::sleep(EVERY);
        let ids = processes.lock().expect("no panic").clone();
        let now = Instant::now();
        for id in ids {
            let mut most = 0;
            for (thread, waited) in threads(id) {
                let earlier = before.insert((id, thread), waited).unwrap_or(waited);
                most = most.max(waited.saturating_sub(earlier));
            }
            let span = Duration::from_nanos(most);
            if span >= LATE {
                let wait = (last, now, id, span);
                log.lock().expect("no panic").push(wait);
            }
        }
        last = now;
    }
}

/// The threads of a process, with the nanoseconds that each has waited for a CPU.
fn threads(process: u32) -> Vec<(u32, u64)> {
    let Ok(folder) = std::fs::read_dir(format!("/proc/{process}/task")) else {
        return Vec::new();
    };
    let waited = |entry: std::io::Result<std::fs::DirEntry>| {
        let entry = entry.ok()?;
        let thread = entry.file_name().to_str()?.parse().ok()?;
        let counts = std::fs::read_to_string(entry.path().join("schedstat")).ok()?;
        let waited = counts.split(' ').nth(1)?.parse().ok()?;
        Some((thread, waited))
    };
    folder.filter_map(waited).collect()
}
