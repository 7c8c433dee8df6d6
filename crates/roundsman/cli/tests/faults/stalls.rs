//! Measures this machine's scheduling delays, so that they do not count against the product.
//!
//! There are two sources. A sleeping thread records when it wakes late, which means that the whole
//! machine stalled. The kernel also counts how long each thread of the nodes and of this process
//! waited for a CPU, which dominates on a busy machine. Bounds are extended only by the measured
//! delay, which is printed.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use testkit::Background;
use testkit::account::Thread;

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
    wakeups: Background<Vec<(Instant, Duration)>>,
    waits: Background<Waits>,
}

#[derive(Default)]
struct Waits {
    /// The processes whose threads are watched.
    processes: Vec<u32>,
    log: Vec<Wait>,
}

impl StallMeter {
    pub(crate) fn start() -> Self {
        let wakeups = Background::repeat(Duration::ZERO, |log: &Mutex<Vec<_>>| {
            let slept = Instant::now();
            std::thread::sleep(SLEEP);
            let late = slept.elapsed().saturating_sub(SLEEP);
            if late >= LATE {
                log.lock().expect("no panic").push((slept, late));
            }
        });
        let waits = count_waits();
        Self { wakeups, waits }
    }

    /// These processes are watched from now on, and this one.
    pub(crate) fn processes(&self, mut ids: Vec<u32>) {
        ids.push(std::process::id());
        self.waits.state().processes = ids;
    }

    /// The delay within this span: the machine's own stalls, or the CPU waits of this process plus
    /// those of the most delayed node, whichever is greater.
    pub(crate) fn stalled(&self, from: Instant, until: Instant) -> Duration {
        let wakeups = self.wakeups.state();
        let within = |(at, late): &&(Instant, Duration)| *at + *late >= from && *at <= until;
        let slept: Duration = wakeups.iter().filter(within).map(|(_, late)| *late).sum();
        let mut each: BTreeMap<u32, Duration> = BTreeMap::new();
        for (begins, ends, process, span) in &self.waits.state().log {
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
        let wakeups = self.wakeups.state();
        wakeups
            .iter()
            .map(|(_, late)| *late)
            .max()
            .unwrap_or_default()
    }
}

/// Records the delay of each process's most delayed thread.
fn count_waits() -> Background<Waits> {
    let mut before: BTreeMap<(u32, u32), u64> = BTreeMap::new();
    let mut last = Instant::now();
    Background::repeat(EVERY, move |waits: &Mutex<Waits>| {
        let ids = waits.lock().expect("no panic").processes.clone();
        let now = Instant::now();
        for id in ids {
            let delays = Thread::all_of(id).into_iter().filter_map(|thread| {
                let waited = thread.waited_ns()?;
                Some(waited.saturating_sub(before.insert((id, thread.id), waited)?))
            });
            let span = Duration::from_nanos(delays.max().unwrap_or(0));
            if span >= LATE {
                let wait = (last, now, id, span);
                waits.lock().expect("no panic").log.push(wait);
            }
        }
        last = now;
    })
}
