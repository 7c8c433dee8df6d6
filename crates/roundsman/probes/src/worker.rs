//! Worker threads that run probes: one thread per core and one short-lived task per check.
//!
//! A long-lived task per target would cost 4 KiB each. Each thread detects its own stalls with a
//! timer, and extends the deadline of a check that timed out during one, once.

use std::cell::{Cell, RefCell};
use std::future::Future;
use std::io;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use base::{Slot, Time};
use model::container::{Report, Watch};
use model::{Check, CheckResult, InconclusiveReason, Outcome, Reason};
use net::clock::Clock;
use net::trace::{ProbeError, Trace};
use tokio::runtime::{Builder, LocalOptions};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::{MissedTickBehavior, interval};

use crate::http::excerpt;
use crate::http::idle::Idle;
use crate::{Prepared, PreparedKind, Run, Shared};

/// The period of the timer that detects stalls, and the longest that an outcome waits for its batch.
const HEARTBEAT: Duration = Duration::from_millis(20);
/// A timer that fires later than this indicates a stall.
const TOLERANCE: Duration = Duration::from_millis(5);
/// The most checks that start together, and the most outcomes in one batch.
const BATCH: usize = 64;
/// The most unconnected sockets that a worker keeps. At 10,000 checks a second, about 300 are due
/// together.
const RECYCLED_MAX: usize = 1_024;
/// This many checks go to one worker, because waking another costs more CPU time than a check.
const GROUP: usize = 64;
/// The same if any is likely to use TLS. Handshakes that wait for each other inflate the measured latencies.
const TLS_GROUP: usize = 16;

#[derive(Clone, Debug)]
pub struct Job {
    /// Returned with the outcome.
    pub check: Check,
    /// Counted from the moment a worker starts the check.
    pub timeout: Duration,
    /// The probe.
    pub prepared: Arc<Prepared>,
    /// Why the target is down, if it is. Another failure for this reason has no excerpt, because an
    /// incident keeps only the first.
    pub down_with: Reason,
    /// What the node remembers about a container. It is set only for a probe that needs a node.
    pub watch: Option<Box<Watch>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finished {
    pub check: Check,
    pub started: Time,
    pub finished: Time,
    pub outcome: Outcome,
    /// How long the worker was stalled during the check.
    pub late: Duration,
    pub timeout: Duration,
    /// Whether the probed address belongs to this machine.
    pub local: bool,
    pub transit: model::Transit,
    /// What the check of a container has learned, if the job had a `watch`.
    pub container: Option<Box<Report>>,
}

type Sink = Box<dyn Fn(Vec<Finished>) + Send>;

enum Order {
    Run(Vec<Job>),
    Forget(Slot),
}

/// The worker threads. Dropping them cancels all running probes, without outcomes.
#[derive(Debug)]
pub struct Workers {
    orders: Vec<UnboundedSender<Order>>,
    threads: Vec<JoinHandle<()>>,
    /// Counts the groups of checks, which the workers take in turn.
    next: AtomicUsize,
}

impl Workers {
    /// Starts `count` threads, at least one. `sink` receives batches of outcomes on a worker thread
    /// and must not block. Together, the workers keep at most `idle_max` idle sockets.
    pub fn start(
        count: usize,
        shared: &Arc<Shared>,
        clock: Clock,
        idle_max: usize,
        sink: impl Fn(Vec<Finished>) + Send + Clone + 'static,
    ) -> io::Result<Self> {
        let sinks = (0..count.max(1)).map(|_| Box::new(sink.clone()) as Sink);
        Self::spawn(sinks.collect(), shared, clock, idle_max)
    }

    /// Not generic, or every probe would be compiled in the caller's crate, which is optimized for size.
    fn spawn(
        sinks: Vec<Sink>,
        shared: &Arc<Shared>,
        clock: Clock,
        idle_max: usize,
    ) -> io::Result<Self> {
        let idle_each = idle_max / sinks.len();
        let mut workers = Self {
            orders: Vec::new(),
            threads: Vec::new(),
            next: AtomicUsize::new(0),
        };

        for (number, sink) in sinks.into_iter().enumerate() {
            let (sender, orders) = unbounded_channel();
            let shared = Arc::clone(shared);
            // The runtime is not `Send`, so its thread builds it and reports any error back.
            let mut builder = Builder::new_current_thread();
            builder.enable_all();
            let (ready, is_ready) = std::sync::mpsc::channel();

            let body = move || match builder.build_local(LocalOptions::default()) {
                Ok(runtime) => {
                    let _ = ready.send(Ok(()));
                    runtime.block_on(Worker::new(shared, clock, idle_each, sink).run(orders));
                }
                Err(error) => {
                    let _ = ready.send(Err(error));
                }
            };

            let thread = thread::Builder::new()
                .name(format!("probe-{number}"))
                .spawn(body)?;
            workers.orders.push(sender);
            workers.threads.push(thread);
            is_ready.recv().map_err(io::Error::other)??;
        }
        Ok(workers)
    }

    /// Runs `jobs`. A slot with an idle connection always runs on the worker that holds it.
    ///
    /// The queue is unbounded because the caller limits the checks in flight.
    pub fn submit(&self, jobs: Vec<Job>) {
        if let [only] = self.orders.as_slice() {
            self.order(only, Order::Run(jobs));
            return;
        }

        let mut parts: Vec<Vec<Job>> = self.orders.iter().map(|_| Vec::new()).collect();
        let has_tls = jobs.iter().any(|job| {
            job.prepared.options.starts_secure
                || matches!(job.prepared.kind, PreparedKind::HttpSteps(_))
        });
        let group = if has_tls { TLS_GROUP } else { GROUP };
        let groups = jobs.len().div_ceil(group);
        let first = self.next.fetch_add(groups, Relaxed);

        for (nth, job) in jobs.into_iter().enumerate() {
            let worker = match &job.prepared.kind {
                PreparedKind::Http(http) if http.keeps_alive() => self.worker_of(job.check.slot),
                _ => first.wrapping_add(nth / group) % parts.len(),
            };
            parts[worker].push(job);
        }

        for (sender, part) in self.orders.iter().zip(parts) {
            if !part.is_empty() {
                self.order(sender, Order::Run(part));
            }
        }
    }

    /// Closes the connection kept for `slot`.
    pub fn forget(&self, slot: Slot) {
        self.order(&self.orders[self.worker_of(slot)], Order::Forget(slot));
    }

    fn worker_of(&self, slot: Slot) -> usize {
        slot.index() % self.orders.len()
    }

    fn order(&self, sender: &UnboundedSender<Order>, order: Order) {
        assert!(
            sender.send(order).is_ok(),
            "a probe worker has ended before it was dropped"
        );
    }
}

impl Drop for Workers {
    fn drop(&mut self) {
        self.orders.clear();
        for thread in self.threads.drain(..) {
            // The panic hook has already logged a worker's panic.
            let _ = thread.join();
        }
    }
}

/// One thread's state, shared by its tasks.
struct Worker {
    shared: Arc<Shared>,
    clock: Clock,
    sink: Sink,
    idle: Idle,
    done: RefCell<Vec<Finished>>,
    in_flight: Cell<usize>,
    stalls: StallMeter,
}

impl Worker {
    fn new(shared: Arc<Shared>, clock: Clock, idle_max: usize, sink: Sink) -> Rc<Self> {
        let recycled = (idle_max / 8).min(RECYCLED_MAX);
        net::recycle::keep_at_most(recycled);
        Rc::new(Self {
            shared,
            clock,
            sink,
            idle: Idle::new(idle_max - recycled),
            done: RefCell::default(),
            in_flight: Cell::new(0),
            stalls: StallMeter::new(),
        })
    }

    /// Executes orders until the last sender is dropped.
    async fn run(self: Rc<Self>, mut orders: UnboundedReceiver<Order>) {
        let mut tick = interval(HEARTBEAT);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                biased;
                order = orders.recv() => match order {
                    Some(Order::Run(jobs)) => {
                        if self.in_flight.get() == 0 {
                            tick.reset();
                            self.stalls.restart();
                        }
                        self.begin(jobs).await;
                    }
                    Some(Order::Forget(slot)) => self.idle.forget(slot),
                    None => return,
                },
                _ = tick.tick(), if self.in_flight.get() > 0 => {
                    self.stalls.tick();
                    self.flush();
                }
            }
        }
    }

    /// Starts `jobs` in groups. Responses are read in between, so that a burst neither inflates
    /// the measured latencies nor holds a task for each of its checks at once.
    async fn begin(self: &Rc<Self>, jobs: Vec<Job>) {
        self.in_flight.set(self.in_flight.get() + jobs.len());
        for (started, job) in jobs.into_iter().enumerate() {
            if started > 0 && started % BATCH == 0 {
                tokio::task::yield_now().await;
                self.stalls.tick();
            }
            tokio::task::spawn_local(Rc::clone(self).check(job));
        }
    }

    async fn check(self: Rc<Self>, job: Job) {
        let mut pending = Pending {
            worker: &self,
            job: &job,
            trace: Trace::start(),
            container: job.watch.as_deref().map(lend),
            started: Instant::now(),
            stalled_before: self.stalls.stalled(),
            is_finished: false,
        };

        let mut run = Run::new(
            &job.prepared.options,
            &self.shared,
            &pending.trace,
            pending.started,
            job.timeout,
        );
        run.idle = Some((&self.idle, job.check.slot, &job.prepared));
        run.down_with = job.down_with;
        run.container = pending.container.as_deref();

        let found = {
            // Pinned here, because a future that is passed by value is stored twice.
            let probe = pin!(job.prepared.run(&run));
            self.within(&pending, job.timeout, probe).await
        };
        // A response that breaks off is recorded before the reason is known.
        if found.as_ref().is_err_and(|error| run.is_known(error)) {
            excerpt::forget(&run);
        }

        let outcome = job.prepared.outcome(&pending.trace, found);
        pending.finish(outcome);
    }

    /// Waits for `probe` until its timeout, which is extended once by the length of any stall.
    async fn within(
        &self,
        pending: &Pending<'_>,
        timeout: Duration,
        mut probe: Pin<&mut impl Future<Output = Result<(), ProbeError>>>,
    ) -> Result<(), ProbeError> {
        let mut deadline = pending.started + timeout;
        let mut is_extended = false;

        loop {
            if let Some(found) = pending.trace.until(deadline, probe.as_mut()).await {
                if pending
                    .trace
                    .excess
                    .get()
                    .is_some_and(|excess| excess <= pending.late())
                {
                    return Err(ProbeError::local(
                        InconclusiveReason::Late,
                        "this node stalled while it measured the latency",
                    ));
                }
                return found;
            }

            let late = pending.late();
            if is_extended || late < TOLERANCE {
                return Err(pending.trace.timed_out(timeout));
            }
            is_extended = true;
            deadline = Instant::now() + late.min(timeout);
        }
    }

    /// Adds an outcome to the batch, because every message wakes the driver. The batch is sent when it is
    /// full, when no check is left, or at the next [`HEARTBEAT`].
    fn collect(&self, finished: Finished) {
        self.in_flight.set(self.in_flight.get() - 1);
        let count = {
            let mut done = self.done.borrow_mut();
            done.push(finished);
            done.len()
        };
        if count >= BATCH || self.in_flight.get() == 0 {
            self.flush();
        }
    }

    fn flush(&self) {
        // Most batches are far from full, and many may wait for the driver. Keep the spare room here.
        let done = Vec::from_iter(self.done.borrow_mut().drain(..));
        if !done.is_empty() {
            (self.sink)(done);
        }
    }

    fn at(&self, instant: Instant) -> Time {
        self.clock.at(instant)
    }
}

/// The place in which a probe updates the memory of a container.
fn lend(watch: &Watch) -> Box<RefCell<Report>> {
    let report = Report {
        watch: watch.clone(),
        crash: None,
    };
    Box::new(RefCell::new(report))
}

/// A running check. If its task panics, it still reports an outcome.
struct Pending<'a> {
    worker: &'a Rc<Worker>,
    job: &'a Job,
    trace: Trace,
    container: Option<Box<RefCell<Report>>>,
    started: Instant,
    stalled_before: Duration,
    is_finished: bool,
}

impl Pending<'_> {
    fn late(&self) -> Duration {
        self.worker
            .stalls
            .stalled()
            .saturating_sub(self.stalled_before)
    }

    fn finish(&mut self, outcome: Outcome) {
        self.is_finished = true;
        self.worker.collect(Finished {
            check: self.job.check,
            started: self.worker.at(self.started),
            finished: self.worker.at(Instant::now()),
            outcome,
            // Stalls during a long wait for a slot must not excuse a failure after it.
            late: self.late().saturating_sub(self.trace.untimed_total()),
            timeout: self.job.timeout,
            local: self.trace.is_local(),
            transit: self.trace.transit(),
            container: self.container.take().map(|report| Box::new(report.take())),
        });
    }
}

impl Drop for Pending<'_> {
    fn drop(&mut self) {
        if !self.is_finished && thread::panicking() {
            let mut outcome = Outcome::new(CheckResult::Inconclusive(InconclusiveReason::Unable));
            outcome.detail = Some("the probe panicked; please report this".into());
            self.finish(outcome);
        }
    }
}

/// Measures the total time that the worker was stalled, from the lateness of a periodic timer.
struct StallMeter {
    last: Cell<Instant>,
    stalled: Cell<Duration>,
}

impl StallMeter {
    fn new() -> Self {
        Self {
            last: Cell::new(Instant::now()),
            stalled: Cell::default(),
        }
    }

    /// Restarts the measurement after a period without checks.
    fn restart(&self) {
        self.last.set(Instant::now());
    }

    fn tick(&self) {
        let now = Instant::now();
        self.stalled
            .set(self.stalled.get() + gap(self.last.replace(now), now));
    }

    /// The total stall time, including a stall that the timer has not yet observed.
    fn stalled(&self) -> Duration {
        self.stalled.get() + gap(self.last.get(), Instant::now())
    }
}

/// How late a timer that fires at `now` is.
fn gap(last: Instant, now: Instant) -> Duration {
    let over = now.duration_since(last).saturating_sub(HEARTBEAT);
    if over >= TOLERANCE {
        over
    } else {
        Duration::ZERO
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_heartbeat_slightly_late_is_no_stall_and_a_long_gap_is() {
        let start = Instant::now();
        let after = |ms| gap(start, start + Duration::from_millis(ms));
        assert_eq!(after(20), Duration::ZERO);
        assert_eq!(after(24), Duration::ZERO);
        assert_eq!(after(25), Duration::from_millis(5));
        assert_eq!(after(30_020), Duration::from_secs(30));
    }
}
