//! Keeps a [`Session`] to every address open, and pings it. Used by clients and by servers.
//!
//! Requests never wait for DNS or for a dead address: they choose among the [`View`]s that these tasks maintain.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::lock;
use super::session::{Introduction, LATE, Session, UNRESPONSIVE};
use super::transport::Dialer;
use super::wire::{Caller, Greeting, Status};
use crate::Tls;
use crate::net::{self, Target};

/// The ping interval of a client whose server is ready.
const RELAXED_PING: Duration = Duration::from_millis(500);
/// The ping interval between servers, and of a client that waits for a server to become ready.
const EAGER_PING: Duration = Duration::from_millis(150);
/// This long after a ping became late, the session is replaced, which is faster than TCP's retransmissions after a partition.
const DEAD: Duration = Duration::from_secs(2);
const RECONNECT: Duration = Duration::from_millis(200);
/// The delay after a failed handshake, which is expensive and unlikely to succeed soon.
const RECONNECT_INCOMPATIBLE: Duration = Duration::from_secs(1);
/// The pause between a client's attempts to find a better server at one address grows from the first value to the second.
const MIN_REDIAL: Duration = Duration::from_millis(300);
const MAX_REDIAL: Duration = Duration::from_secs(3);
/// How often names are resolved again while all their servers are ready.
const RESOLVE_INTERVAL: Duration = Duration::from_secs(30);

/// The state of one address.
#[derive(Clone)]
pub(super) enum View {
    /// The first attempt has not ended.
    Connecting,
    Up(Arc<Contact>),
    Down(Arc<io::Error>),
}

/// A server's latest response to a ping.
pub(super) struct Contact {
    pub(super) session: Arc<Session>,
    pub(super) greeting: Greeting,
    pub(super) received: Instant,
}

/// The state of all addresses at one moment.
pub(super) struct Views(pub(super) Vec<(Target, View)>);

pub(super) struct Links {
    shared: Arc<Shared>,
    table: Mutex<Table>,
}

struct Shared {
    tls: Option<Tls>,
    introduction: Introduction,
    changed: watch::Sender<()>,
}

#[derive(Default)]
struct Table {
    addresses: Vec<String>,
    resolved: Option<Instant>,
    links: BTreeMap<Target, Link>,
}

struct Link {
    view: Arc<Mutex<View>>,
    task: JoinHandle<()>,
}

impl Drop for Link {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Links {
    /// `caller` is `None` for a client.
    pub(super) fn new(tls: Option<Tls>, caller: Option<Caller>) -> Self {
        let shared = Shared {
            tls,
            introduction: Arc::new(Mutex::new(caller)),
            changed: watch::Sender::new(()),
        };
        Self {
            shared: Arc::new(shared),
            table: Mutex::default(),
        }
    }

    pub(super) fn introduce(&self, caller: Caller) {
        *lock(&self.shared.introduction) = Some(caller);
    }

    /// Is notified whenever a view changes.
    pub(super) fn subscribe(&self) -> watch::Receiver<()> {
        self.shared.changed.subscribe()
    }

    /// Starts and ends links so that there is one for each IP address behind `addresses`. Call it regularly.
    pub(super) fn maintain(&self, addresses: &[String]) {
        let mut table = lock(&self.table);
        // A task ends only with its runtime, which a client may outlive.
        let is_up = |link: &Link| !link.task.is_finished() && lock(&link.view).is_ready();
        let is_recent = table
            .resolved
            .is_some_and(|at| at.elapsed() < RESOLVE_INTERVAL);
        if is_recent && table.addresses == addresses && table.links.values().all(is_up) {
            return;
        }

        let targets = net::targets(addresses);
        (table.addresses, table.resolved) = (addresses.to_vec(), Some(Instant::now()));
        let links = &mut table.links;
        links.retain(|target, link| targets.contains(target) && !link.task.is_finished());

        for target in targets {
            links.entry(target).or_insert_with_key(|target| {
                let view = Arc::new(Mutex::new(View::Connecting));
                let worker = Worker {
                    target: target.clone(),
                    shared: self.shared.clone(),
                    view: view.clone(),
                };
                let task = tokio::spawn(worker.run());
                Link { view, task }
            });
        }
    }

    pub(super) fn views(&self) -> Views {
        let view = |(target, link): (&Target, &Link)| (target.clone(), lock(&link.view).clone());
        Views(lock(&self.table).links.iter().map(view).collect())
    }

    /// Finds a responsive server by its id, at any address. Servers that have moved are found this way, and a
    /// server that lost its disk is never mistaken for its predecessor.
    pub(super) fn find(&self, id: u64) -> Option<Arc<Contact>> {
        let log = lock(&self.shared.introduction)
            .as_ref()
            .and_then(|it| it.log);
        let table = lock(&self.table);
        let links = table.links.values();
        let mut contacts = links.filter_map(|link| lock(&link.view).contact().cloned());
        contacts.find(|it| it.greeting.id == id && !super::wire::differ(it.log(), log))
    }
}

impl View {
    /// The server, if it is responsive.
    pub(super) fn contact(&self) -> Option<&Arc<Contact>> {
        match self {
            Self::Up(contact) if contact.session.is_responsive() => Some(contact),
            _ => None,
        }
    }

    fn is_ready(&self) -> bool {
        self.contact().is_some_and(|contact| contact.is_ready())
    }

    /// Why there is no responsive server.
    pub(super) fn error(&self) -> String {
        match self {
            Self::Down(error) => error.to_string(),
            Self::Connecting | Self::Up(_) => UNRESPONSIVE.to_owned(),
        }
    }
}

impl Views {
    /// The responsive servers.
    pub(super) fn contacts(&self) -> impl Iterator<Item = (&Target, &Arc<Contact>)> {
        let views = self.0.iter();
        views.filter_map(|(target, view)| Some((target, view.contact()?)))
    }

    /// Whether a first attempt to reach `HOST:PORT` is still to come.
    pub(super) fn is_connecting(&self, address: &str) -> bool {
        let mut views = self.at(address).peekable();
        views.peek().is_none() || views.any(|view| matches!(view, View::Connecting))
    }

    /// The views of the IP addresses behind one `HOST:PORT`.
    pub(super) fn at<'a>(&'a self, address: &'a str) -> impl Iterator<Item = &'a View> {
        let views = self.0.iter();
        views.filter_map(move |(target, view)| (target.server == address).then_some(view))
    }
}

impl Contact {
    pub(super) const fn status(&self) -> &Status {
        &self.greeting.status
    }

    /// The identity of its log.
    pub(super) const fn log(&self) -> Option<u128> {
        self.status().log
    }

    pub(super) const fn is_ready(&self) -> bool {
        self.status().is_ready
    }
}

/// The task of one link.
struct Worker {
    target: Target,
    shared: Arc<Shared>,
    view: Arc<Mutex<View>>,
}

impl Worker {
    async fn run(self) {
        loop {
            let error = self.connect().await;
            let delay = match error.kind() {
                io::ErrorKind::InvalidData => RECONNECT_INCOMPATIBLE,
                _ => RECONNECT,
            };
            self.publish(View::Down(Arc::new(error)));
            sleep(delay).await;
        }
    }

    fn publish(&self, view: View) {
        *lock(&self.view) = view;
        self.shared.changed.send_replace(());
    }

    /// Runs a session, and those that replace it, until one fails.
    async fn connect(&self) -> io::Error {
        if self.target.address.is_none() {
            if let Err(error) = net::resolve(&self.target.server).await {
                return error;
            }
            // The next call of `maintain` replaces this link with one for each address.
            self.publish(View::Connecting);
            return std::future::pending().await;
        }

        let dialer = Dialer {
            server: self.target.server.clone(),
            address: self.target.address,
            tls: self.shared.tls.clone(),
        };
        let open = || Session::open(dialer.clone(), self.shared.introduction.clone());
        let mut opened = match open().await {
            Ok(opened) => opened,
            Err(error) => return error,
        };

        loop {
            let (session, greeting, driver) = opened;
            opened = tokio::select! {
                error = driver => return error,
                error = self.ping(&session, greeting) => return error,
                never = self.prepare(&session) => return never,
                successor = self.successor(&session, open), if !self.is_server() => successor,
            };
        }
    }

    /// Dials again while the server of `old` is late or has no quorum, until the address leads to another one that is ready.
    ///
    /// The old session stays until then, because it reports the reason for the outage and the end of an election.
    async fn successor<F, Driver>(
        &self,
        old: &Session,
        open: impl Fn() -> F,
    ) -> (Arc<Session>, Greeting, Driver)
    where
        F: Future<Output = io::Result<(Arc<Session>, Greeting, Driver)>>,
    {
        let mut last_ready = Instant::now();
        loop {
            sleep((last_ready.elapsed() / 8).clamp(MIN_REDIAL, MAX_REDIAL)).await;
            if lock(&self.view).is_ready() {
                last_ready = Instant::now();
                continue;
            }
            if let Ok((session, greeting, driver)) = open().await
                && old.may_be_replaced_by(&greeting)
            {
                return (session, greeting, driver);
            }
        }
    }

    fn is_server(&self) -> bool {
        lock(&self.shared.introduction).is_some()
    }

    /// Opens connections before a failover needs them: each costs two or three round trips.
    async fn prepare(&self, session: &Session) -> io::Error {
        loop {
            sleep(EAGER_PING).await;
            let is_ready = lock(&self.view).contact().is_none_or(|it| it.is_ready());
            let count = if self.is_server() {
                2
            } else {
                usize::from(!is_ready)
            };
            session.prepare(count).await;
        }
    }

    async fn ping(&self, session: &Arc<Session>, mut greeting: Greeting) -> io::Error {
        let mut sent = Instant::now();
        loop {
            let contact = Contact {
                session: session.clone(),
                greeting,
                received: Instant::now(),
            };
            let is_eager = self.is_server() || !contact.is_ready() || contact.log().is_none();
            session.is_late.send_if_modified(std::mem::take);
            self.publish(View::Up(Arc::new(contact)));

            sleep_until(sent + if is_eager { EAGER_PING } else { RELAXED_PING }).await;
            sent = Instant::now();
            greeting = match self.ping_once(session).await {
                Ok(greeting) => greeting,
                Err(error) => return error,
            };
        }
    }

    async fn ping_once(&self, session: &Session) -> io::Result<Greeting> {
        let mut ping = std::pin::pin!(session.ping());
        if let Ok(result) = timeout(LATE, &mut ping).await {
            return result;
        }
        session.is_late.send_replace(true);
        self.shared.changed.send_replace(());
        let result = timeout(DEAD, ping).await;
        result.unwrap_or_else(|_| Err(io::Error::other(UNRESPONSIVE)))
    }
}
