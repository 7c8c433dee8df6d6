//! Name resolution and TCP connections, shared by all backends.
//!
//! A lookup takes 5 s or more when a name server is down, which is longer than a request may take.
//! Lookups therefore run on their own threads, one at a time per name, and requests use the cached
//! result. Start reading at [`resolve`] and [`connect`].

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, LazyLock, Mutex, PoisonError};
use std::time::{Duration, Instant};
use std::{fmt, io};

use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// How long callers wait for the first lookup of a name. The lookup itself continues after that.
pub(crate) const LOOKUP_TIMEOUT: Duration = Duration::from_secs(20);
/// Using a result that is older than this starts a new lookup in the background.
const REFRESH: Duration = Duration::from_secs(1);
/// The head start of one address over the next (RFC 8305, section 5).
const STAGGER: Duration = Duration::from_millis(250);
/// The head start of one handshake over the next at the same address.
const HEDGE: Duration = Duration::from_secs(1);
/// Allows for one lost SYN on a slow link.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// When the cache is full, the name that was looked up longest ago is evicted.
const MAX_NAMES: usize = 1024;

static NAMES: LazyLock<Mutex<BTreeMap<String, Arc<Name>>>> = LazyLock::new(Mutex::default);

/// One address behind a `HOST:PORT`. Each is treated as a separate server.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Target {
    /// `HOST:PORT` as the user wrote it.
    pub(crate) server: String,
    /// `None` stands for a name that has not been resolved.
    pub(crate) address: Option<SocketAddr>,
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.address {
            Some(address) if address.to_string() != self.server => {
                write!(f, "{} ({address})", self.server)
            }
            _ => f.write_str(&self.server),
        }
    }
}

/// The addresses of `HOST:PORT`, the preferred one first; never empty.
///
/// Only the first lookup of a name is waited for, so call this before starting a request's timeout.
/// Dropping the future does not cancel the lookup.
pub(crate) async fn resolve(server: &str) -> io::Result<Vec<SocketAddr>> {
    match server.parse() {
        Ok(address) => Ok(vec![address]),
        Err(_) => name(server).resolve().await,
    }
}

/// Every address that is currently known for `servers`, without waiting. Starts lookups that are due.
///
/// A name without a result yields one target without an address.
pub(crate) fn targets(servers: &[String]) -> Vec<Target> {
    let mut targets: Vec<Target> = Vec::new();
    for server in servers {
        let addresses = match server.parse() {
            Ok(address) => vec![address],
            Err(_) => name(server).cached(),
        };
        let unresolved = addresses.is_empty().then_some(None);
        for address in addresses.into_iter().map(Some).chain(unresolved) {
            let server = server.clone();
            let target = Target { server, address };
            if !targets.contains(&target) {
                targets.push(target);
            }
        }
    }
    targets
}

/// Connects to whichever address of `HOST:PORT` accepts first, and prefers that address from then on.
pub(crate) async fn connect(server: &str) -> io::Result<TcpStream> {
    match server.parse() {
        Ok(address) => connect_to(address).await,
        Err(_) => name(server).connect().await,
    }
}

/// Connects to one address, within 2 s.
pub(crate) async fn connect_to(address: SocketAddr) -> io::Result<TcpStream> {
    let Ok(stream) = timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await else {
        let why = format!("connection timed out after {CONNECT_TIMEOUT:?}");
        return Err(io::Error::new(io::ErrorKind::TimedOut, why));
    };
    let stream = stream?;
    configure(&stream)?;
    Ok(stream)
}

/// Runs `handshake` up to three times, staggered, and returns the first success, or the error of the first run.
///
/// A load balancer may pass a connection to a server that hangs, and the next one to a server that works.
pub(crate) async fn hedged<T, E, F>(handshake: impl Fn() -> F) -> Result<T, E>
where
    F: Future<Output = Result<T, E>>,
{
    let handshake = &handshake;
    let after = |delay| async move {
        sleep(delay).await;
        Box::pin(handshake()).await
    };
    tokio::select! {
        biased;
        result = Box::pin(handshake()) => result,
        Ok(done) = after(HEDGE) => Ok(done),
        Ok(done) = after(2 * HEDGE) => Ok(done),
    }
}

/// Disables Nagle's algorithm and enables keepalive. Also meant for accepted connections.
///
/// On Linux, an idle connection to a peer that has vanished fails after 14 s (nine probes).
pub(crate) fn configure(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let keepalive = TcpKeepalive::new()
        .with_time(Duration::from_secs(5))
        .with_interval(Duration::from_secs(1));
    SockRef::from(stream).set_tcp_keepalive(&keepalive)
}

fn name(server: &str) -> Arc<Name> {
    let mut names = NAMES.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(name) = names.get(server) {
        return name.clone();
    }
    if names.len() >= MAX_NAMES {
        let oldest = names.values().min_by_key(|name| name.state.borrow().ended);
        if let Some(oldest) = oldest.map(|name| name.server.clone()) {
            names.remove(&oldest);
        }
    }
    let name = Name::new(server, crate::lookup_host);
    names.insert(server.to_owned(), name.clone());
    name
}

type Lookup = dyn Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync;

/// The cache entry of one `HOST:PORT`.
struct Name {
    server: String,
    lookup: Box<Lookup>,
    state: watch::Sender<Cached>,
}

#[derive(Default)]
struct Cached {
    /// The last successful result, the preferred address first.
    addresses: Vec<SocketAddr>,
    /// Why the last lookup failed.
    error: Option<String>,
    /// When the last lookup ended.
    ended: Option<Instant>,
    is_running: bool,
}

impl Name {
    fn new(
        server: &str,
        lookup: impl Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync + 'static,
    ) -> Arc<Self> {
        Arc::new(Self {
            server: server.to_owned(),
            lookup: Box::new(lookup),
            state: watch::Sender::default(),
        })
    }

    fn cached(self: &Arc<Self>) -> Vec<SocketAddr> {
        let is_due = self.state.send_if_modified(|state| {
            let is_stale = state.ended.is_none_or(|ended| ended.elapsed() >= REFRESH);
            is_stale && !std::mem::replace(&mut state.is_running, true)
        });
        if is_due {
            // Not `spawn_blocking`: a runtime waits for those tasks when it shuts down.
            let name = self.clone();
            let thread = std::thread::Builder::new().name("registry-dns".to_owned());
            if let Err(error) = thread.spawn(move || name.store((name.lookup)(&name.server))) {
                self.store(Err(error));
            }
        }
        self.state.borrow().addresses.clone()
    }

    fn store(&self, found: io::Result<Vec<SocketAddr>>) {
        self.state.send_modify(|state| {
            (state.is_running, state.ended) = (false, Some(Instant::now()));
            state.error = found.as_ref().err().map(io::Error::to_string);
            let found = found.unwrap_or_default();
            if !found.is_empty() {
                // Addresses that remain keep their order, and with it the preference.
                state.addresses.retain(|address| found.contains(address));
            }
            for address in found {
                if !state.addresses.contains(&address) {
                    state.addresses.push(address);
                }
            }
        });
    }

    async fn resolve(self: &Arc<Self>) -> io::Result<Vec<SocketAddr>> {
        self.cached();
        let mut changes = self.state.subscribe();
        let first = changes.wait_for(|state| state.ended.is_some());
        let timed_out = timeout(LOOKUP_TIMEOUT, first).await.is_err();
        let state = self.state.borrow();
        if !state.addresses.is_empty() {
            return Ok(state.addresses.clone());
        }
        let why = match &state.error {
            Some(error) => error.clone(),
            None if timed_out => format!("the lookup timed out after {LOOKUP_TIMEOUT:?}"),
            None => "the name has no address".to_owned(),
        };
        Err(io::Error::other(format!("cannot resolve the name: {why}")))
    }

    /// Moves the matching addresses to the end.
    fn reorder(&self, is_last: impl Fn(&SocketAddr) -> bool) {
        self.state
            .send_modify(|state| state.addresses.sort_by_key(is_last));
    }

    async fn connect(self: &Arc<Self>) -> io::Result<TcpStream> {
        let mut waiting = self.resolve().await?.into_iter();
        let mut attempts = JoinSet::new();
        let mut error = io::Error::other("no connection attempt finished");
        loop {
            if let Some(address) = waiting.next() {
                attempts.spawn(async move { (address, connect_to(address).await) });
            }
            match timeout(STAGGER, attempts.join_next()).await {
                Ok(Some(Ok((address, Ok(stream))))) => {
                    self.reorder(|other| *other != address);
                    return Ok(stream);
                }
                Ok(Some(Ok((_, Err(failed))))) => error = failed,
                Ok(None) => return Err(error),
                Ok(Some(Err(_))) | Err(_) => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    type Found = io::Result<Vec<SocketAddr>>;

    /// A name whose lookups each block until the test supplies a result.
    fn scripted() -> (Arc<Name>, mpsc::Sender<Found>) {
        let (results, next) = mpsc::channel::<Found>();
        let next = Mutex::new(next);
        let lookup = move |_: &str| {
            let next = next.try_lock().expect("one lookup at a time");
            next.recv().map_err(io::Error::other)?
        };
        (Name::new("registry.test:1", lookup), results)
    }

    fn address(port: u16) -> SocketAddr {
        ([127, 0, 0, 1], port).into()
    }

    /// Expires the cache, and returns what `resolve` yields during and after the refresh.
    async fn refresh(name: &Arc<Name>, results: &mpsc::Sender<Found>, found: Found) -> [u16; 2] {
        name.state
            .send_modify(|state| state.ended = Some(Instant::now() - REFRESH));
        let during = name.resolve().await.unwrap();
        results.send(found).unwrap();
        let mut changes = name.state.subscribe();
        drop(changes.wait_for(|state| !state.is_running).await);
        [during[0].port(), name.resolve().await.unwrap()[0].port()]
    }

    #[tokio::test]
    async fn a_slow_lookup_outlives_the_requests_that_time_out() {
        let (name, results) = scripted();
        for _ in 0..3 {
            let request = timeout(Duration::from_millis(5), name.resolve());
            assert!(request.await.is_err());
        }
        results.send(Ok(vec![address(1)])).unwrap();
        assert_eq!(name.resolve().await.unwrap(), [address(1)]);
    }

    #[tokio::test]
    async fn a_refresh_blocks_no_request_and_replaces_the_result_only_on_success() {
        let (name, results) = scripted();
        results.send(Ok(vec![address(1)])).unwrap();
        name.resolve().await.unwrap();
        let failed = Err(io::Error::other("no name server"));
        assert_eq!(refresh(&name, &results, failed).await, [1, 1]);
        assert_eq!(refresh(&name, &results, Ok(vec![])).await, [1, 1]);
        assert_eq!(refresh(&name, &results, Ok(vec![address(2)])).await, [1, 2]);
    }

    #[tokio::test]
    async fn a_handshake_that_hangs_is_overtaken() {
        let is_first = std::cell::Cell::new(true);
        let handshake = || async {
            if is_first.replace(false) {
                std::future::pending::<()>().await;
            }
            Ok::<(), ()>(())
        };
        assert_eq!(timeout(60 * HEDGE, hedged(handshake)).await, Ok(Ok(())));
    }

    #[tokio::test]
    async fn a_slow_handshake_succeeds_although_a_later_one_is_refused() {
        let is_first = std::cell::Cell::new(true);
        let refused = tokio::sync::Notify::new();
        let handshake = || async {
            if is_first.replace(false) {
                refused.notified().await;
                return Ok(());
            }
            refused.notify_one();
            Err("too many connections")
        };
        assert_eq!(hedged(handshake).await, Ok(()));
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn an_address_that_drops_packets_is_overtaken_and_then_tried_last() {
        // Linux drops SYNs once the accept queue is full.
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind(address(0)).unwrap();
        let full = socket.listen(0).unwrap();
        let dead = full.local_addr().unwrap();
        let _queued = TcpStream::connect(dead).await.unwrap();
        let listener = std::net::TcpListener::bind(address(0)).unwrap();
        let alive = listener.local_addr().unwrap();
        let name = Name::new("registry.test:1", move |_| Ok(vec![dead, alive]));
        let stream = timeout(CONNECT_TIMEOUT, name.connect()).await;
        let stream = stream.unwrap().unwrap();
        assert_eq!(stream.peer_addr().unwrap(), alive);
        assert!(stream.nodelay().unwrap() && SockRef::from(&stream).keepalive().unwrap());
        assert_eq!(name.resolve().await.unwrap(), [alive, dead]);
    }
}
