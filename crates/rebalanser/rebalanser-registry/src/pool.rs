//! Sends requests to one verified server of etcd or ZooKeeper, and fails over to another.
//!
//! There is no long-lived task: waiting requests and watches drive [`state::State`], which starts
//! short probes. A client therefore keeps working when the runtime that used it first is blocked or
//! gone. Start reading at [`Pool::submit`].

mod state;

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use self::state::{Probed, State, Task};
use crate::feed::{self, Feed};
use crate::net::{self, Target};
use crate::pinning::Report;
use crate::{Error, Identity, Key, Op, Refusal, Reply, Revision, Watch};

/// A request ends within this time, once the client has connected for the first time.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);
/// A large read may take this long, as long as parts of it keep arriving.
const LARGE_READ_TIMEOUT: Duration = Duration::from_secs(30);
/// Generous, because a server hashes each client's password when many connect at once.
const PROBE_TIMEOUT: Duration = Duration::from_secs(8);
/// How often a waiting request looks for overdue responses; also the pause before a retry.
const TICK: Duration = Duration::from_millis(50);
/// The same for watches, which are idle most of the time.
const WATCH_TICK: Duration = Duration::from_secs(1);
/// Fewer addresses than this cannot be all servers of a fault-tolerant registry, so they may be load balancers.
const MIN_ENSEMBLE: usize = 3;

/// The protocol of one kind of server.
pub(crate) trait Backend: Send + Sync + 'static {
    /// One connection to one address. It must never move to another server by itself.
    type Connection: Send + Sync + 'static;

    /// Connects, logs in, makes sure that the server has a quorum, and reads the registry's identity.
    fn connect(
        &self,
        server: &str,
        address: SocketAddr,
    ) -> impl Future<Output = Result<(Self::Connection, Report), Refusal>> + Send;

    /// Whether the connection is open, as far as that is known without sending anything.
    fn is_open(connection: &Self::Connection) -> bool;

    /// A counter that rises while a large response arrives in parts, behind which a health check would have to wait.
    fn progress(_: &Self::Connection) -> u64 {
        0
    }

    /// A cheap request that succeeds only on a server with a quorum.
    fn check(connection: &Self::Connection) -> impl Future<Output = Result<(), Failure>> + Send;

    fn submit(
        connection: &Self::Connection,
        op: &Op,
    ) -> impl Future<Output = Result<Reply, Failure>> + Send;

    /// Forwards events and advances `after`. Returns `Ok` when the watch is over because events were lost.
    fn follow(
        connection: &Self::Connection,
        prefix: &Key,
        after: &mut Revision,
        feed: &Feed,
    ) -> impl Future<Output = Result<(), Failure>> + Send;
}

/// The classification of a failed request.
#[derive(Debug)]
pub(crate) enum Failure {
    /// It had no effect, and may succeed on another connection.
    Unsent(String),
    /// It may have had an effect, and the connection is no longer trusted.
    Unknown(String),
    /// The server responded with an error that a retry would get again.
    Final(Error),
}

impl Failure {
    /// The meaning for a step that cannot have changed any key.
    pub(crate) fn unsent(self) -> Self {
        match self {
            Self::Unknown(why) => Self::Unsent(why),
            known => known,
        }
    }

    /// The meaning for a request that changes no keys.
    pub(crate) fn into_refusal(self) -> Refusal {
        match self {
            Self::Final(Error::Refused(refusal)) => refusal,
            Self::Unsent(why) | Self::Unknown(why) | Self::Final(Error::Unknown(why)) => {
                Refusal::Unreachable(why)
            }
        }
    }
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Self {
        Self::Final(refusal.into())
    }
}

/// A connection whose identity is known.
pub(crate) struct Link<C> {
    pub(crate) connection: C,
    pub(crate) target: Target,
    identity: Option<Identity>,
    /// How long connecting took; a measure of the round-trip time.
    setup: Duration,
}

pub(crate) type Shared<B> = Arc<Link<<B as Backend>::Connection>>;

/// The servers of one registry.
pub(crate) struct Pool<B: Backend> {
    pub(crate) backend: B,
    /// `HOST:PORT` each.
    pub(crate) servers: Vec<String>,
    state: Mutex<State<B::Connection>>,
    /// Wakes waiting requests when a probe ends or the current connection changes.
    changed: Notify,
}

impl<B: Backend> Pool<B> {
    pub(crate) fn new(backend: B, servers: impl IntoIterator<Item = String>) -> Arc<Self> {
        Arc::new(Self {
            backend,
            servers: servers.into_iter().collect(),
            state: Mutex::new(State::new(B::is_open)),
            changed: Notify::new(),
        })
    }

    /// Carries out `op`, trying other servers as long as it cannot have had an effect.
    pub(crate) async fn submit(self: &Arc<Self>, op: &Op) -> Result<Reply, Error> {
        op.check()?;
        let mut until = Instant::now() + REQUEST_TIMEOUT;
        let link = self.acquire(&mut until).await?;
        let first = self.retry(link.clone(), op, until);
        if matches!(op, Op::Write { .. }) {
            return first.await;
        }
        // A read is repeated after a failover, but not abandoned: its server may only be busy with it.
        let second = async {
            self.replaced(&link, TICK).await;
            let mut until = until;
            let link = self.acquire(&mut until).await?;
            self.retry(link, op, until).await
        };
        tokio::select! {
            biased;
            reply = first => reply,
            Ok(reply) = second => Ok(reply),
        }
    }

    async fn retry(
        self: &Arc<Self>,
        mut link: Shared<B>,
        op: &Op,
        mut until: Instant,
    ) -> Result<Reply, Error> {
        loop {
            let why = match self.send(&link, op, until).await {
                Ok(reply) => return Ok(reply),
                Err(Failure::Final(error)) => return Err(error),
                Err(Failure::Unknown(why)) if matches!(op, Op::Write { .. }) => {
                    return Err(Error::Unknown(format!("{}: {why}", link.target)));
                }
                Err(Failure::Unknown(why) | Failure::Unsent(why)) => why,
            };

            if Instant::now() + TICK >= until {
                // After a timeout the other addresses have been tried, and their errors explain more.
                let others = self.update(|state| state.is_searching().then(|| state.refusal()));
                let others = others.filter(|_| Instant::now() >= until);
                let own = || Refusal::Unreachable(format!("{}: {why}", link.target));
                return Err(others.unwrap_or_else(own).into());
            }
            link = self.acquire(&mut until).await?;
        }
    }

    async fn send(
        self: &Arc<Self>,
        link: &Shared<B>,
        op: &Op,
        mut until: Instant,
    ) -> Result<Reply, Failure> {
        let is_read = matches!(op, Op::Read { .. });
        let latest = Instant::now() + LARGE_READ_TIMEOUT;
        let mut response = pin!(B::submit(&link.connection, op));
        let mut progress = B::progress(&link.connection);

        let response = loop {
            let before = std::mem::replace(&mut progress, B::progress(&link.connection));
            if progress != before && is_read {
                until = latest.min(Instant::now() + REQUEST_TIMEOUT);
            }
            self.update(|state| {
                if progress == before {
                    state.expect_response(link)
                } else {
                    state.finish(link, None)
                }
            });

            match timeout_at(until.min(Instant::now() + TICK), &mut response).await {
                Ok(response) => break response,
                Err(_)
                    if B::progress(&link.connection) != progress
                        && Instant::now() < latest
                        && is_read => {}
                // The connection stays: whether it is dead is for its health check to show.
                Err(_) if Instant::now() >= until => {
                    return Err(Failure::Unknown("the request timed out".to_owned()));
                }
                Err(_) => {}
            }
        };

        self.update(|state| state.finish(link, response.as_ref().err()));
        response
    }

    /// Waits for a verified connection for as long as a request would.
    pub(crate) async fn link(self: &Arc<Self>) -> Result<Shared<B>, Refusal> {
        self.acquire(&mut (Instant::now() + REQUEST_TIMEOUT)).await
    }

    /// Waits for a verified connection. Until the first one exists, the time that this takes moves `until`.
    async fn acquire(self: &Arc<Self>, until: &mut Instant) -> Result<Shared<B>, Refusal> {
        let began = Instant::now();
        let is_first = self.update(|state| !state.has_connected());

        let wait = async {
            loop {
                let changed = self.changed.notified();
                if let Some(outcome) = self.update(|state| state.outcome(began)) {
                    return outcome;
                }
                let _ = timeout(TICK, changed).await;
            }
        };
        let expired = async {
            if is_first {
                let _ = timeout(net::LOOKUP_TIMEOUT, self.resolve()).await;
            }
            sleep(until.saturating_duration_since(began)).await;
        };

        let link = tokio::select! {
            biased;
            outcome = wait => outcome?,
            () = expired => return Err(self.update(|state| state.refusal())),
        };

        if is_first {
            *until += began.elapsed();
        }
        Ok(link)
    }

    async fn resolve(&self) {
        for server in &self.servers {
            // The probe of this name reports the error.
            let _ = net::resolve(server).await;
        }
    }

    /// Returns once another connection is in use, or none.
    async fn replaced(self: &Arc<Self>, link: &Shared<B>, tick: Duration) {
        loop {
            let changed = self.changed.notified();
            if !self.update(|state| state.is_current(link)) {
                return;
            }
            let _ = timeout(tick, changed).await;
        }
    }

    /// A watch that follows the client from server to server, and ends when the registry is replaced.
    pub(crate) fn watch(self: &Arc<Self>, prefix: Key, mut after: Revision) -> Watch {
        let pool = self.clone();
        let generation = self.update(|state| state.generation());
        feed::fed(after, |feed| async move {
            loop {
                let link = pool.link().await;
                if pool.update(|state| state.generation()) != generation {
                    return;
                }
                let Ok(link) = link else {
                    sleep(TICK).await;
                    continue;
                };

                let failure = tokio::select! {
                    biased;
                    () = pool.replaced(&link, WATCH_TICK) => continue,
                    ended = B::follow(&link.connection, &prefix, &mut after, &feed) => ended.err(),
                };
                let Some(failure) = failure else { return };
                pool.update(|state| state.finish(&link, Some(&failure)));
                let is_final = matches!(failure, Failure::Final(_));
                sleep(if is_final { WATCH_TICK } else { TICK }).await;
            }
        })
    }

    /// One warning for each address that belongs to another registry.
    pub(crate) fn warnings(self: &Arc<Self>) -> Vec<String> {
        self.update(|state| state.warnings())
    }

    /// Applies `change` to the up-to-date state, and starts the probes and checks that are due.
    fn update<T>(self: &Arc<Self>, change: impl FnOnce(&mut State<B::Connection>) -> T) -> T {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let before = state.version();
        state.advance(Instant::now(), || net::targets(&self.servers));
        let result = change(&mut state);
        let tasks = state.due();
        let has_changed = state.version() != before;
        drop(state);
        if has_changed {
            self.changed.notify_waiters();
        }
        for task in tasks {
            self.spawn(task);
        }
        result
    }

    fn spawn(self: &Arc<Self>, task: Task<B::Connection>) {
        let pool = self.clone();
        tokio::spawn(async move {
            match task {
                Task::Probe(target) => {
                    let probed = pool.probe(&target).await;
                    pool.update(|state| state.probed(&target, probed));
                }
                Task::Check(link) => {
                    let checked = timeout(REQUEST_TIMEOUT, B::check(&link.connection)).await;
                    let late = || Err(Failure::Unknown("the health check timed out".to_owned()));
                    let failure = checked.unwrap_or_else(|_| late()).err();
                    pool.update(|state| state.finish(&link, failure.as_ref()));
                }
            }
        });
    }

    async fn probe(&self, target: &Target) -> Probed<B::Connection> {
        let Some(address) = target.address else {
            let resolved = net::resolve(&target.server).await;
            return resolved
                .map(|_| None)
                .map_err(|error| Refusal::Unreachable(error.to_string()));
        };

        let began = Instant::now();
        let connect = || self.backend.connect(&target.server, address);
        let connected = timeout(PROBE_TIMEOUT, async {
            // The probes of several addresses already overtake a server that hangs.
            if net::targets(&self.servers).len() >= MIN_ENSEMBLE {
                return connect().await;
            }
            net::hedged(connect).await
        });
        let late = |_| Refusal::Unreachable(format!("no response within {PROBE_TIMEOUT:?}"));
        let (connection, report) = connected.await.map_err(late)??;

        let link = Link {
            connection,
            target: target.clone(),
            identity: report.identity,
            setup: began.elapsed(),
        };
        Ok(Some((Arc::new(link), report)))
    }
}
