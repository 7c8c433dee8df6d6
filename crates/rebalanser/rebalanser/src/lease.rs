//! A member's deadlines, enforced without its async runtime.
//!
//! The driver renews the lease. If the runtime is blocked it cannot, and it cannot stop work either. So every
//! [`Work`](crate::Work) reads the clock itself, and a watchdog thread wakes waiting work and implements [`Silence::Exit`].

use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::thread;
use std::time::Duration;

use tokio::sync::{Notify, mpsc};
use tokio::time::Instant;

use crate::clock::Clock;
use crate::driver::Message;
use crate::protocol::{Config, Name, Now, Options, Request, Silence};

/// The exit status of a process that works past its deadline: `EX_TEMPFAIL` of `sysexits.h`.
const EXIT: i32 = 75;
/// Sleeping does not count a suspended machine's time, so the watchdog reads the clock at least this often.
const LONGEST_SLEEP: Duration = Duration::from_millis(200);

/// Identifies one run of work by its resource and token.
pub(crate) type Id = (Name, u64);

/// The stop request for one run of work.
#[derive(Debug, Default)]
pub(crate) struct Stop {
    /// Set when the work must stop: the end of its stop timeout.
    pub(crate) by: OnceLock<Instant>,
    pub(crate) notify: Notify,
}

#[derive(Debug)]
pub(crate) struct Lease {
    member: Name,
    stop_budget: Duration,
    stop_timeout: Duration,
    exits: bool,
    poll: Duration,
    /// The least time between two progress reports of one run, if there is a progress deadline.
    pub(crate) progress_interval: Option<Duration>,
    driver: mpsc::UnboundedSender<Message>,
    state: Mutex<State>,
}

// No user code runs under the lock, and every change leaves the state valid.
impl UnwindSafe for Lease {}
impl RefUnwindSafe for Lease {}

#[derive(Debug)]
struct State {
    clock: Clock,
    /// When all work must have ended, on the longer clock.
    until: Duration,
    /// The same on the runtime's clock.
    ends: Instant,
    /// Whether all work has been stopped because of `until`.
    expired: bool,
    works: BTreeMap<Id, Arc<Stop>>,
    /// Work that was stopped under the lock, and is woken after it.
    to_wake: Vec<Arc<Stop>>,
    /// With [`Silence::Exit`]: when each work that is stopping must have ended.
    stopping: BTreeMap<Id, Duration>,
    is_watched: bool,
}

impl Lease {
    pub(crate) fn new(
        config: &Config,
        options: &Options,
        member: Name,
        driver: mpsc::UnboundedSender<Message>,
    ) -> Arc<Self> {
        Arc::new(Self {
            member,
            stop_budget: config.stop_budget,
            stop_timeout: config.stop_timeout(),
            exits: config.silence == Silence::Exit,
            poll: LONGEST_SLEEP.min(config.ttl / 10),
            progress_interval: options.progress_interval(),
            driver,
            state: Mutex::new(State {
                clock: Clock::new(),
                until: Duration::ZERO,
                ends: Instant::now(),
                expired: false,
                to_wake: Vec::new(),
                works: BTreeMap::new(),
                stopping: BTreeMap::new(),
                is_watched: false,
            }),
        })
    }

    fn state(&self) -> Locked<'_> {
        Locked(Some(
            self.state.lock().unwrap_or_else(PoisonError::into_inner),
        ))
    }

    pub(crate) fn now(&self) -> Now {
        self.state().clock.now()
    }

    /// Extends the lease. Work that could have seen the old one expire stays stopped.
    pub(crate) fn renew(&self, until: Duration) {
        let mut state = self.state();
        self.expire(&mut state);
        (state.until, state.expired) = (until, false);
        state.ends = state.instant(until);
    }

    /// Stops all work if the lease is about to end. Returns the end of the lease.
    pub(crate) fn check(&self) -> Instant {
        let mut state = self.state();
        self.expire(&mut state);
        state.ends
    }

    fn expire(&self, state: &mut State) {
        let now = state.clock.now().long;
        if state.expired || now + self.stop_budget < state.until {
            return;
        }
        state.expired = true;
        // The runtime's clock does not count the time for which the machine was suspended.
        state.ends = state.instant(state.until).min(state.ends);
        let running = state
            .works
            .iter()
            .filter(|(_, stop)| stop.by.get().is_none());
        for id in running.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
            // The driver must learn this before the work ends, or it would count a failure.
            let _ = self.driver.send(Request::Expire(id.0.clone(), id.1).into());
            self.order_stop(state, &id, now + self.stop_timeout);
        }
    }

    /// Registers work until [`Self::release`].
    pub(crate) fn start(self: &Arc<Self>, id: Id) -> Arc<Stop> {
        let stop = Arc::new(Stop::default());
        let mut state = self.state();
        state.works.insert(id, stop.clone());
        state.expired = false;
        if !state.is_watched {
            let lease = self.clone();
            let thread = thread::Builder::new().name("rebalanser-watchdog".to_owned());
            let started = thread.spawn(move || lease.watch());
            state.is_watched = started.is_ok();
            drop(state);
            if let Err(error) = started {
                tracing::error!(event = "watchdog_start_failed", %error, "cannot start the watchdog thread; a blocked runtime now delays stopping");
            }
        }
        stop
    }

    /// Stops work, and returns its deadline unless it has ended.
    pub(crate) fn stop(&self, id: &Id, by: Duration) -> Option<Instant> {
        self.order_stop(&mut self.state(), id, by)
    }

    fn order_stop(&self, state: &mut State, id: &Id, by: Duration) -> Option<Instant> {
        let deadline = state.instant(by);
        let stop = state.works.get(id)?.clone();
        if stop.by.set(deadline).is_ok() {
            state.to_wake.push(stop.clone());
            if self.exits {
                state.stopping.insert(id.clone(), by);
            }
        }
        stop.by.get().copied()
    }

    /// Stops all work at once, because nothing renews the lease any more.
    pub(crate) fn close(&self) {
        let state = &mut *self.state();
        state.ends = Instant::now().min(state.ends);
        for stop in state.works.values() {
            let _ = stop.by.set(state.ends);
            state.to_wake.push(stop.clone());
        }
    }

    /// Forgets work that has ended or was abandoned.
    pub(crate) fn release(&self, id: &Id) {
        let mut state = self.state();
        state.works.remove(id);
        state.stopping.remove(id);
    }

    /// Whether some work has outlasted the lease or its stop timeout.
    pub(crate) fn is_overdue(&self) -> bool {
        let mut state = self.state();
        !state.works.is_empty() && state.clock.now().long >= state.exit_at()
    }

    pub(crate) fn running(&self) -> usize {
        self.state().works.len()
    }

    pub(crate) fn notify(&self, message: Message) {
        // The driver is gone once the member has left.
        let _ = self.driver.send(message);
    }

    /// The watchdog. It runs while there is work, and takes no lock that user code can hold.
    fn watch(&self) {
        loop {
            let mut state = self.state();
            if state.works.is_empty() {
                state.is_watched = false;
                return;
            }

            self.expire(&mut state);
            let now = state.clock.now().long;
            let stop = (!state.expired).then(|| state.until.saturating_sub(self.stop_budget));
            let exit = state.exit_at();
            drop(state);
            if self.exits && now >= exit {
                self.exit();
            }

            let next = stop.into_iter().chain(self.exits.then_some(exit));
            let sleep = next
                .map(|at| at.saturating_sub(now))
                .fold(self.poll, Duration::min);
            #[expect(
                clippy::disallowed_methods,
                reason = "the watchdog must not need a runtime"
            )]
            thread::sleep(sleep);
        }
    }

    /// Ends the process because work has outlasted its deadline.
    pub(crate) fn exit(&self) -> ! {
        // Logging may block on a full pipe or on a lock of the stuck thread, so it gets a moment on another thread.
        let member = self.member.clone();
        let _ = thread::Builder::new().spawn(move || {
            tracing::error!(event = "deadline_exit", %member, "work is still running after its deadline and other members may take over; exiting");
        });
        #[expect(clippy::disallowed_methods, reason = "another thread writes the log")]
        thread::sleep(self.poll / 20);
        std::process::exit(EXIT);
    }
}

impl State {
    fn exit_at(&self) -> Duration {
        self.stopping
            .values()
            .copied()
            .fold(self.until, Duration::min)
    }

    /// Converts a time of the longer clock to one of the runtime's clock, rounding down.
    fn instant(&mut self, at: Duration) -> Instant {
        Instant::now() + at.saturating_sub(self.clock.now().long)
    }
}

/// The locked state. It wakes stopped work only after unlocking, because a waker may run user code.
struct Locked<'a>(Option<MutexGuard<'a, State>>);

impl Deref for Locked<'_> {
    type Target = State;

    fn deref(&self) -> &State {
        self.0.as_ref().expect("only `drop` takes the guard")
    }
}

impl DerefMut for Locked<'_> {
    fn deref_mut(&mut self) -> &mut State {
        self.0.as_mut().expect("only `drop` takes the guard")
    }
}

impl Drop for Locked<'_> {
    fn drop(&mut self) {
        let to_wake = std::mem::take(&mut self.to_wake);
        self.0 = None;
        for stop in to_wake {
            stop.notify.notify_waiters();
        }
    }
}
