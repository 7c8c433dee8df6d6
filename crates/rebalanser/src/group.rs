//! A group on a registry, and its members as a user holds them.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use registry::{Memory, Registry};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use crate::driver::Driver;
use crate::lease::Lease;
use crate::protocol::{self, Birth, Ending, Input, Life, Name, OTHER_GROUP, Request, Timing};
use crate::statistics::{Monitor, Published, Statistics};
use crate::{Config, ConfigError, Event, Events, Work};

/// Members that share resources, on one registry.
#[derive(Clone)]
pub struct Group {
    pub(crate) registry: Arc<dyn Registry>,
    pub(crate) name: Name,
    wary: bool,
    failover: Duration,
}

impl Group {
    /// The group of this name on a registry that other processes reach, too.
    pub fn new(registry: impl Registry, name: &str) -> Self {
        Self {
            failover: registry.failover(),
            registry: Arc::new(registry),
            name: name.into(),
            wary: true,
        }
    }

    /// A group inside this process, for tests and first steps: no other process shares anything with it.
    #[must_use]
    pub fn in_memory(name: &str) -> Self {
        let mut group = Self::new(Memory::new(), name);
        group.wary = false;
        group
    }

    /// The same on servers that replace a failed one faster or more slowly than [`Registry::failover`] says.
    #[must_use]
    pub const fn with_failover(mut self, failover: Duration) -> Self {
        self.failover = failover;
        self
    }

    /// The settings of a member of this group, to be changed and given to [`Self::join_with`].
    ///
    /// Its TTL lets work continue while the registry elects a leader: 10 s, and 20 s on ZooKeeper.
    #[must_use]
    pub fn config(&self) -> Config {
        let ttl = Timing::shortest_ttl(self.failover, Duration::from_secs(10));
        let mut config = Config::new(&self.name).with_ttl(ttl);
        config.wary = self.wary;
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

    /// Joins the group. `work` is called for each resource that this member gets, beside each other.
    ///
    /// The function works on one resource until [`Work::stopped`], cleans up and returns. If it goes on until
    /// [`Work::ends_by`], it is dropped at its next `await`. If it panics or returns early, it is called again after a
    /// pause, with a new token; if it keeps failing, the resource moves to another member ([`Work::mark_failed`]). Code that blocks belongs on a thread of its own ([`tokio::task::spawn_blocking`]), which
    /// keeps a clone of the [`Work`] as long as it runs.
    ///
    /// Comes back at once; the member joins as soon as the registry answers. Call it within a tokio runtime.
    /// A `config` of another group is an error.
    pub fn join_with<F, W>(&self, config: Config, work: F) -> Result<Member, ConfigError>
    where
        F: Fn(Work) -> W + Send + Sync + 'static,
        W: Future<Output = ()> + Send + 'static,
    {
        let (member, mut events) = self.events(config)?;
        let work = Arc::new(work);
        tokio::spawn(async move {
            let mut running = JoinSet::new();
            loop {
                tokio::select! {
                    event = events.next() => match event {
                        Some(Event::Start(resource)) => drop(running.spawn(one(work.clone(), resource))),
                        Some(Event::Prepare(preparation)) => preparation.ready(),
                        Some(Event::Aborted(_) | Event::Stop { .. }) => {}
                        None => break,
                    },
                    Some(ended) = running.join_next(), if !running.is_empty() => {
                        if let Err(error) = ended {
                            tracing::error!("work ended badly, and is started again: {error}");
                        }
                    }
                }
            }
            while running.join_next().await.is_some() {}
        });
        Ok(member)
    }

    /// Joins the group, and tells what happens to resources one event after the other.
    pub fn events(&self, config: Config) -> Result<(Member, Events), ConfigError> {
        let (ttl, failover) = (config.ttl, self.failover);
        let core = protocol::Member::with_failover(config.clone(), birth(), failover)?;
        if config.group != self.name {
            let (what, bytes) = (OTHER_GROUP, config.group.len());
            return Err(ConfigError::Name { what, bytes });
        }
        if ttl <= failover {
            return Err(ConfigError::WithinFailover { ttl, failover });
        }
        let name = core.name().clone();
        let mut first = Published::default();
        if let Some(warning) = ttl_warning(&config, failover) {
            tracing::warn!(member = %name, "{warning}");
            first.statistics.warnings.push(warning);
        }
        let (to_driver, messages) = mpsc::unbounded_channel();
        let (events, queue) = mpsc::unbounded_channel();
        let (publisher, published) = watch::channel(first);
        let lease = Lease::new(&config, name.clone(), to_driver);
        let registry = self.registry.clone();
        tokio::spawn(Driver::new(core, registry, lease.clone(), messages, events, publisher).run());
        let events = Events {
            queue,
            lease: lease.clone(),
        };
        let monitor = Monitor { published, lease };
        Ok((Member { name, monitor }, events))
    }
}

fn ttl_warning(config: &Config, failover: Duration) -> Option<String> {
    if Timing::new(config, failover).survives_failover {
        return None;
    }
    let (ttl, budget) = (config.ttl, config.stop_budget);
    let enough = Timing::shortest_ttl(failover, Duration::from_secs(1));
    Some(format!(
        "a ttl of {ttl:?} with a stop budget of {budget:?} is too short for a leader change of this registry, which may take {failover:?}, and work may stop during one; use a ttl of at least {enough:?} with the default stop budget"
    ))
}

/// One call of the user's function, which ends in time if it ever awaits.
async fn one<W: Future<Output = ()>>(work: Arc<impl Fn(Work) -> W>, resource: Work) {
    /// Records a panic of the user's function as a failure.
    struct Held(Work);
    impl Drop for Held {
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
    let held = Held(resource.clone());
    let held = &held.0;
    tokio::select! {
        () = work(resource) => {}
        () = held.overdue() => {
            tracing::warn!(resource = held.resource(), "work was told to stop and did not end in time; it is dropped");
        }
    }
}

fn birth() -> Birth {
    let mut seed = [0; 8];
    getrandom::fill(&mut seed).expect("the system gives random bytes");
    let wall = UNIX_EPOCH.elapsed().unwrap_or(Duration::ZERO).as_micros();
    Birth {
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

/// This process's place in a group.
///
/// Dropped, it leaves the group in the background. A process that ends without [`Member::leave`] looks like a crashed one:
/// its resources wait for its time to live.
#[derive(Debug)]
pub struct Member {
    name: Name,
    monitor: Monitor,
}

impl Member {
    /// What it is called in the group.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Whether it is in the group, and the registry has confirmed that lately.
    #[must_use]
    pub fn is_present(&self) -> bool {
        self.statistics().ready
    }

    /// The member's state and counters.
    #[must_use]
    pub fn statistics(&self) -> Statistics {
        self.monitor.statistics()
    }

    /// A handle for reading [`Self::statistics`] elsewhere, such as in a health endpoint.
    #[must_use]
    pub fn monitor(&self) -> Monitor {
        self.monitor.clone()
    }

    /// Like [`Config::replaces`], for a life that turns out to be over only after this member was started.
    pub fn replace(&self, life: Life) {
        self.monitor.lease.notify(Request::Replace(life).into());
    }

    /// Waits until it is in the group, or can never be.
    pub async fn joined(&self) -> Result<(), Ending> {
        let ended = self.wait(|now| now.ready || now.ended.is_some()).await;
        ended.map_or(Ok(()), Err)
    }

    /// Hands every resource over to the others, and goes.
    pub async fn leave(self) -> Ending {
        self.monitor.lease.notify(Input::Leave.into());
        self.ended().await
    }

    /// Waits until it is out of the group, and says why.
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
