//! A group on a registry, and its members as a user holds them.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use registry::{Memory, Registry};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::clock::Clock;
use crate::driver::{Driver, Shown};
use crate::journal::Journal;
use crate::protocol::{self, Birth, Ending, Input, Name};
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
    /// The time to live outlasts the registry's failover: it is 10 s, and 20 s on ZooKeeper.
    #[must_use]
    pub fn config(&self) -> Config {
        // Half as much again, in whole tens of seconds.
        let tens = (self.failover * 3 / 2).as_secs() / 10 + 1;
        let mut config = Config::new(&self.name).with_ttl(Duration::from_secs(10 * tens));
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
    /// pause, with a new token. Code that blocks belongs on a thread of its own ([`tokio::task::spawn_blocking`]), which
    /// keeps a clone of the [`Work`] as long as it runs.
    ///
    /// Comes back at once; the member joins as soon as the registry answers. Call it within a tokio runtime.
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
        let core = protocol::Member::new(config, birth())?;
        if ttl <= failover {
            return Err(ConfigError::WithinFailover { ttl, failover });
        }
        let name = core.name().clone();
        let (to_self, inputs) = mpsc::unbounded_channel();
        let (events, told) = mpsc::unbounded_channel();
        let (shown, shows) = watch::channel(Shown::default());
        let driver = Driver {
            core,
            clock: Clock::new(),
            registry: self.registry.clone(),
            inputs,
            to_self: to_self.clone(),
            events,
            shown,
            works: BTreeMap::new(),
            lease: watch::Sender::new(Instant::now()),
            answers: JoinSet::new(),
            watch: None,
            journal: Journal::default(),
        };
        tokio::spawn(driver.run());
        let member = Member {
            name,
            inputs: to_self,
            shows,
        };
        Ok((member, Events(told)))
    }
}

/// One call of the user's function, which ends in time if it ever awaits.
async fn one<W: Future<Output = ()>>(work: Arc<impl Fn(Work) -> W>, resource: Work) {
    let held = resource.clone();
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
    inputs: mpsc::UnboundedSender<Input>,
    shows: watch::Receiver<Shown>,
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
        self.shows.borrow().may_work
    }

    /// Waits until it is in the group, or can never be.
    pub async fn joined(&self) -> Result<(), Ending> {
        let mut shows = self.shows.clone();
        let shown = shows.wait_for(|shown| shown.may_work || shown.ended.is_some());
        match shown.await {
            Ok(shown) if shown.ended.is_none() => Ok(()),
            Ok(shown) => Err(shown.ended.clone().unwrap_or(Ending::Left)),
            Err(_) => Err(Ending::Left),
        }
    }

    /// Hands every resource over to the others, and goes.
    pub async fn leave(self) -> Ending {
        let _ = self.inputs.send(Input::Leave);
        self.ended().await
    }

    /// Waits until it is out of the group, and says why.
    pub async fn ended(&self) -> Ending {
        let mut shows = self.shows.clone();
        let shown = shows.wait_for(|shown| shown.ended.is_some()).await;
        shown
            .ok()
            .and_then(|shown| shown.ended.clone())
            .unwrap_or(Ending::Left)
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        let _ = self.inputs.send(Input::Leave);
    }
}
