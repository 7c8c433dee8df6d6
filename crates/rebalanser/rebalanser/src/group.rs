//! The public handles for a group and its members.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use registry::{Memory, Registry};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use crate::driver::Driver;
use crate::lease::Lease;
use crate::protocol::{
    self, BootInfo, Ending, Input, Name, OTHER_GROUP, Options, Request, SessionId, Timing,
};
use crate::statistics::{Monitor, Published, Statistics};
use crate::{Config, ConfigError, Event, Events, ResourceList, Work};

/// A named set of resources in a registry, and the members that share them.
#[derive(Clone)]
pub struct Group {
    pub(crate) registry: Arc<dyn Registry>,
    pub(crate) name: Name,
    startup_delay: bool,
    options: Options,
}

impl Group {
    /// Returns a handle for the group with this name in `registry`.
    pub fn new(registry: impl Registry, name: &str) -> Self {
        let options = Options {
            failover: registry.failover(),
            acknowledges_starts: true,
            ..Options::default()
        };
        Self {
            options,
            registry: Arc::new(registry),
            name: name.into(),
            startup_delay: true,
        }
    }

    /// Creates a group that exists only in this process, for tests and experiments.
    #[must_use]
    pub fn in_memory(name: &str) -> Self {
        let mut group = Self::new(Memory::new(), name);
        group.startup_delay = false;
        group
    }

    /// Overrides [`Registry::failover`], for servers that elect a leader faster or more slowly than
    /// by default.
    #[must_use]
    pub const fn with_failover(mut self, failover: Duration) -> Self {
        self.options.failover = failover;
        self
    }

    /// Makes members that join through this handle declare the group's resources.
    ///
    /// A resource is added as soon as one member declares it, also after the registry was wiped. Resources are
    /// removed, and weights changed, only while all members declare the same list. [`Self::add`] and
    /// [`Self::remove`] fail in such a group; use [`Member::declare`] or restart the members with another list.
    #[must_use]
    pub fn with_resources(mut self, list: ResourceList) -> Self {
        self.options.resources = Some(list);
        self
    }

    /// Makes members that join through this handle stop work that has not called [`Work::report_progress`]
    /// for `deadline`.
    ///
    /// Such work no longer counts as served, and is restarted. After three failures in a row, the resource
    /// moves to another member.
    #[must_use]
    pub const fn with_progress_deadline(mut self, deadline: Duration) -> Self {
        self.options.progress_deadline = Some(deadline);
        self
    }

    /// Delays rebalancing until no member has joined or left for `delay`, but by at most ten times that.
    /// Resources without an owner are still assigned at once, and [`Self::rebalance`] ends the delay.
    ///
    /// If `delay` exceeds the time between two steps of a rolling deploy that starts each new member first,
    /// each resource moves once. If old members may stop first, also set [`Config::grace`]: their resources then
    /// wait for new members, whatever those are named. The coordinator's setting applies, so use the same on all members.
    #[must_use]
    pub const fn with_rebalance_delay(mut self, delay: Duration) -> Self {
        self.options.rebalance_delay = delay;
        self
    }

    /// Makes members that are created with [`Self::events`] join only after [`Events::mark_ready`], so that no
    /// resource moves to an application that is still starting. Until then, [`Self::joining`] lists them.
    #[must_use]
    pub const fn with_deferred_join(mut self) -> Self {
        self.options.awaits_readiness = true;
        self
    }

    /// Returns the default member settings for this group, for use with [`Self::join_with`].
    ///
    /// The TTL is long enough for work to continue during a leader election: 10 s, or 20 s on
    /// ZooKeeper.
    #[must_use]
    pub fn config(&self) -> Config {
        let ttl = Timing::shortest_ttl(self.options.failover, Duration::from_secs(10));
        let mut config = Config::new(&self.name).with_ttl(ttl);
        config.wary = self.startup_delay;
        config
    }

    /// Joins the group with the default settings; see [`Self::join_with`].
    pub fn join<F, W>(&self, work: F) -> Result<Member, ConfigError>
    where
        F: Fn(Work) -> W + Send + Sync + 'static,
        W: Future<Output = ()> + Send + 'static,
    {
        self.join_with(self.config(), work)
    }

    /// Joins the group, and calls `work` concurrently for each resource that is assigned to this
    /// member.
    ///
    /// The function should use its resource until [`Work::stopped`] completes, then clean up and
    /// return. If it is still running at [`Work::ends_by`], it is cancelled at its next `await`. If
    /// the process has stalled, its destructors may run after the next owner has started. If
    /// it panics or returns early, it is called again after a delay, with a new token. If it keeps
    /// failing, the resource moves to another member. A function that can fail should return its error
    /// through [`Self::try_join_with`], or call [`Work::mark_failed`]. Run blocking code
    /// with [`tokio::task::spawn_blocking`], and keep a clone of the [`Work`] there until that code
    /// ends.
    ///
    /// This method returns immediately; the member joins as soon as the registry responds. It must
    /// be called within a Tokio runtime. It fails if `config` is invalid or belongs to another
    /// group.
    pub fn join_with<F, W>(&self, config: Config, work: F) -> Result<Member, ConfigError>
    where
        F: Fn(Work) -> W + Send + Sync + 'static,
        W: Future<Output = ()> + Send + 'static,
    {
        let (member, mut events) = self.events(config)?;
        events.mark_ready();
        let work = Arc::new(work);
        tokio::spawn(async move {
            let mut running = JoinSet::new();
            loop {
                tokio::select! {
                    event = events.next() => match event {
                        Some(Event::Start(resource)) => drop(running.spawn(run_work(work.clone(), resource))),
                        Some(Event::Prepare(preparation)) => preparation.ready(),
                        Some(Event::Aborted(_) | Event::Stop { .. }) => {}
                        None => break,
                    },
                    Some(ended) = running.join_next(), if !running.is_empty() => {
                        if let Err(error) = ended {
                            tracing::error!(event = "work_panicked", "work failed and will be restarted: {error}");
                        }
                    }
                }
            }
            while running.join_next().await.is_some() {}
        });
        Ok(member)
    }

    /// Joins the group with the default settings; see [`Self::try_join_with`].
    pub fn try_join<F, W, E>(&self, work: F) -> Result<Member, ConfigError>
    where
        F: Fn(Work) -> W + Send + Sync + 'static,
        W: Future<Output = Result<(), E>> + Send + 'static,
        E: fmt::Display,
    {
        self.try_join_with(self.config(), work)
    }

    /// Like [`Self::join_with`], for a function that can fail.
    ///
    /// An error is logged. Unless the work was asked to stop, it counts as a failure however long the function
    /// has run, and after three failures in a row the resource moves to another member.
    ///
    /// `Ok` counts as [completed](Work::mark_completed), so the function is called again on this member. Return
    /// an error if a connection or a stream ends unexpectedly.
    pub fn try_join_with<F, W, E>(&self, config: Config, work: F) -> Result<Member, ConfigError>
    where
        F: Fn(Work) -> W + Send + Sync + 'static,
        W: Future<Output = Result<(), E>> + Send + 'static,
        E: fmt::Display,
    {
        self.join_with(config, move |resource| {
            let call = work(resource.clone());
            async move { record_result(&resource, call.await) }
        })
    }

    /// Joins the group, and reports changes to this member's resources as a stream of events.
    pub fn events(&self, config: Config) -> Result<(Member, Events), ConfigError> {
        let ttl = config.ttl;
        let failover = self.options.failover;
        let core =
            protocol::Member::with_options(config.clone(), boot_info(), self.options.clone())?;

        if config.group != self.name {
            let what = OTHER_GROUP;
            let bytes = config.group.len();
            return Err(ConfigError::Name { what, bytes });
        }
        if ttl <= failover {
            return Err(ConfigError::WithinFailover { ttl, failover });
        }

        self.registry.register_lease_on(&self.keys().root(), ttl);
        let name = core.name().clone();
        let mut first = Published::default();
        if let Some(warning) = ttl_warning(&config, failover) {
            tracing::warn!(event = "ttl_too_short", member = %name, "{warning}");
            first.statistics.warnings.push(warning);
        }

        let (to_driver, messages) = mpsc::unbounded_channel();
        let (events, queue) = mpsc::unbounded_channel();
        let (publisher, published) = watch::channel(first);
        let lease = Lease::new(&config, &self.options, name.clone(), to_driver);
        let registry = self.registry.clone();
        tokio::spawn(Driver::new(core, registry, lease.clone(), messages, events, publisher).run());

        let events = Events {
            queue,
            lease: lease.clone(),
            acknowledges: true,
        };
        let monitor = Monitor { published, lease };
        Ok((Member { name, monitor }, events))
    }
}

fn ttl_warning(config: &Config, failover: Duration) -> Option<String> {
    if Timing::new(config, failover).survives_failover {
        return None;
    }
    let ttl = config.ttl;
    let budget = config.stop_budget;
    let enough = Timing::shortest_ttl(failover, Duration::from_secs(1));
    Some(format!(
        "a ttl of {ttl:?} with a stop budget of {budget:?} is too short for a leader \
             change of this registry, which may take {failover:?}, so work may stop during \
             one; use a ttl of at least {enough:?} with the default stop budget"
    ))
}

/// Runs one call of the user's function, and cancels it at an `await` once it is overdue.
async fn run_work<W: Future<Output = ()>>(work: Arc<impl Fn(Work) -> W>, resource: Work) {
    /// Records a panic of the user's function as a failure.
    struct PanicGuard(Work);
    impl Drop for PanicGuard {
        fn drop(&mut self) {
            if std::thread::panicking() {
                self.0.mark_failed();
            }
        }
    }
    // The runtime may have been blocked since the work was granted.
    if resource.is_stopped() {
        return;
    }
    let held = PanicGuard(resource.clone());
    let held = &held.0;
    tokio::select! {
        // After a stall, both may be ready, and the resource may have a new owner. The work must not resume then.
        biased;
        () = held.overdue() => {
            tracing::warn!(event = "work_cancelled", resource = held.resource(), "work did not stop in time and was cancelled");
        }
        () = work(resource) => {}
    }
}

fn record_result(work: &Work, result: Result<(), impl fmt::Display>) {
    let Err(error) = result else {
        return work.mark_completed();
    };

    work.mark_failed();
    let resource = work.resource();
    tracing::error!(event = "work_failed", resource, "work failed: {error:#}");
}

fn boot_info() -> BootInfo {
    let mut seed = [0; 8];
    getrandom::fill(&mut seed).expect("the operating system provides random bytes");
    let wall = UNIX_EPOCH.elapsed().unwrap_or(Duration::ZERO).as_micros();
    BootInfo {
        seed: u64::from_le_bytes(seed),
        wall_micros: u64::try_from(wall).unwrap_or(0),
    }
}

impl fmt::Debug for Group {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Group")
            .field("name", &self.name)
            .finish_non_exhaustive()
    }
}

/// This process's membership in a group.
///
/// Dropping it leaves the group in the background. A process that exits without [`Member::leave`]
/// is treated as crashed: its resources are not served until its TTL expires.
#[derive(Debug)]
pub struct Member {
    name: Name,
    monitor: Monitor,
}

impl Member {
    /// Returns the member's name in the group.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns whether the member is in the group and holds a valid lease.
    #[must_use]
    pub fn is_present(&self) -> bool {
        self.statistics().ready
    }

    /// Returns the member's state and counters.
    #[must_use]
    pub fn statistics(&self) -> Statistics {
        self.monitor.statistics()
    }

    /// Returns a handle for reading [`Self::statistics`] elsewhere, such as in a health endpoint.
    #[must_use]
    pub fn monitor(&self) -> Monitor {
        self.monitor.clone()
    }

    /// Like [`Config::replaces`], for a session whose end is confirmed after this member has
    /// started.
    pub fn replace(&self, session: SessionId) {
        self.monitor.lease.notify(Request::Replace(session).into());
    }

    /// Replaces the list of resources that this member declares; see [`Group::with_resources`].
    pub fn declare(&self, list: ResourceList) {
        self.monitor.lease.notify(Request::Declare(list).into());
    }

    /// Waits until the member has joined. Returns the reason if it ends instead.
    pub async fn joined(&self) -> Result<(), Ending> {
        let ended = self.wait(|now| now.ready || now.ended.is_some()).await;
        ended.map_or(Ok(()), Err)
    }

    /// Hands all resources over to other members and leaves the group.
    pub async fn leave(self) -> Ending {
        self.monitor.lease.notify(Input::Leave.into());
        self.ended().await
    }

    /// Waits until the member has left the group, and returns the reason.
    pub async fn ended(&self) -> Ending {
        let ended = self.wait(|now| now.ended.is_some()).await;
        ended.unwrap_or(Ending::Left)
    }

    /// Waits until `holds`, and returns why the member has ended, if it has.
    async fn wait(&self, holds: impl Fn(&Statistics) -> bool) -> Option<Ending> {
        let mut published = self.monitor.published.clone();
        let now = published.wait_for(|now| holds(&now.statistics)).await;
        now.map_or(Some(Ending::Left), |now| now.statistics.ended.clone())
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.monitor.lease.notify(Input::Leave.into());
    }
}
