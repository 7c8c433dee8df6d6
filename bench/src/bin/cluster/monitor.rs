//! The background threads of a run: one samples stalls and enforces the memory limit, and others
//! keep the cores busy on request.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use std::{fs, hint, io, thread};

use anyhow::{Result, bail};
use rustix::process::{Pid, Signal, kill_process};
use testkit::Background;
use testkit::account::{Thread, rss_kib};

use crate::stall::{Detector, PERIOD_NS, Sample, Stalls};

const LOOP_THREAD: &str = "driver";
static IS_INTERRUPTED: AtomicBool = AtomicBool::new(false);

/// Interrupts the benchmark when its standard input closes.
pub(crate) fn interrupt_at_end_of_input() {
    thread::spawn(|| {
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        IS_INTERRUPTED.store(true, Relaxed);
    });
}

pub(crate) fn is_interrupted() -> bool {
    IS_INTERRUPTED.load(Relaxed)
}

/// Its threads end when it is dropped.
#[derive(Debug)]
pub(crate) struct Monitor {
    sampler: Background<State>,
    _busy: Vec<Background<()>>,
}

#[derive(Debug, Default)]
struct State {
    /// By process id.
    nodes: BTreeMap<u32, Watched>,
    /// Why the monitor has killed the nodes.
    failure: Option<String>,
}

#[derive(Debug, Default)]
struct Watched {
    threads: Vec<Thread>,
    detector: Detector,
}

impl Monitor {
    pub(crate) fn start(memory_limit_kib: u64, is_busy: bool) -> Result<Self> {
        let mut samples = 0_u64;
        let sampler = Background::repeat(
            Duration::from_nanos(PERIOD_NS),
            move |state: &Mutex<State>| {
                let mut state = state.lock().expect("the lock is not poisoned");
                samples += 1;
                if samples.is_multiple_of(20) {
                    state.enforce(memory_limit_kib);
                }
                for (&pid, node) in &mut state.nodes {
                    node.sample(pid, samples.is_multiple_of(100));
                }
            },
        );
        let cores = if is_busy {
            thread::available_parallelism()?.get()
        } else {
            0
        };
        let spin = |_| Background::repeat(Duration::ZERO, |_| hint::black_box(()));
        Ok(Self {
            sampler,
            _busy: (0..cores).map(spin).collect(),
        })
    }

    pub(crate) fn watch(&self, pid: u32) {
        self.sampler.state().nodes.insert(pid, Watched::default());
    }

    pub(crate) fn unwatch(&self, pid: u32) {
        self.sampler.state().nodes.remove(&pid);
    }

    /// Fails if the monitor has ended the run.
    pub(crate) fn check(&self) -> Result<()> {
        match &self.sampler.state().failure {
            Some(failure) => bail!("{failure}"),
            None => Ok(()),
        }
    }

    /// The longest stalls of any node since the previous call.
    pub(crate) fn take_stalls(&self) -> Stalls {
        let mut state = self.sampler.state();
        let stalls = state.nodes.values_mut().map(|node| node.detector.take());
        stalls.fold(Stalls::default(), Stalls::max)
    }
}

impl State {
    /// Kills the nodes from this thread, because the main thread may be waiting for a response.
    fn enforce(&mut self, limit_kib: u64) {
        let used_kib: u64 = self.nodes.keys().map(|&pid| rss_kib(pid)).sum();
        let failure = if is_interrupted() {
            "interrupted".to_owned()
        } else if used_kib > limit_kib {
            let (used, limit) = (used_kib / 1_024, limit_kib / 1_024);
            format!("the nodes use {used} MiB, and --memory-limit is {limit} MiB")
        } else {
            return;
        };
        self.failure.get_or_insert(failure);
        let pids = std::mem::take(&mut self.nodes).into_keys();
        for pid in pids.filter_map(|pid| Pid::from_raw(pid.cast_signed())) {
            let _ = kill_process(pid, Signal::KILL);
        }
    }
}

/// The CPU time that a node's event loop has used so far.
pub(crate) fn loop_seconds(pid: u32) -> f64 {
    let threads = Thread::all_of(pid);
    let event_loop = threads.iter().find(|thread| thread.name == LOOP_THREAD);
    event_loop.and_then(Thread::cpu_ns).unwrap_or(0) as f64 / 1e9
}

impl Watched {
    fn sample(&mut self, pid: u32, rescans: bool) {
        let is_probe = |thread: &&Thread| thread.name.starts_with("probe-");
        if rescans || !self.threads.iter().any(|thread| is_probe(&thread)) {
            self.threads = Thread::all_of(pid);
        }
        let event_loop = self
            .threads
            .iter()
            .find(|thread| thread.name == LOOP_THREAD);
        let probes = self.threads.iter().filter(is_probe);
        if let Some(loop_ns) = event_loop.and_then(Thread::cpu_ns) {
            let probes_ns = probes.filter_map(Thread::cpu_ns).sum();
            self.detector.add(Sample {
                loop_ns,
                probes_ns,
                is_asleep: event_loop.is_some_and(|it| is_asleep(pid, it)),
            });
        }
    }
}

/// Whether a thread waits for an event. One that waits for a core or a disk is not asleep.
fn is_asleep(pid: u32, thread: &Thread) -> bool {
    let stat = fs::read_to_string(format!("/proc/{pid}/task/{}/stat", thread.id));
    stat.is_ok_and(|it| it.contains(") S "))
}
