//! The open connections to one address.
//!
//! A server executes the requests of a connection one after another. Pings, heartbeats and votes are quick, so they
//! are pipelined on one control connection, where an abandoned request costs nothing. Every other request has a
//! connection from a pool to itself, so that it cannot delay later ones. The session ends with its control connection.
//!
//! Behind a load balancer, the pool's connections lead to other servers than the control connection. A client accepts
//! every ready server of the same log, because followers forward requests. A server accepts only the peer itself.

use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, OnceLock};
use std::task::{Context, Waker};
use std::time::Duration;

use tokio::io::{AsyncRead, ReadBuf};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::timeout;

use super::lock;
use super::transport::{Dialer, Stream};
use super::wire::{self, Caller, Greeting, Request, Response};
use crate::net;

/// A server is avoided while a ping has been outstanding for this long.
pub(super) const LATE: Duration = Duration::from_secs(1);
/// Further idle connections are closed.
const MAX_IDLE: usize = 32;
/// Further control requests wait.
const MAX_PIPELINED: usize = 256;

/// How a server introduces itself to its peers; `None` in a client.
pub(super) type Introduction = Arc<Mutex<Option<Caller>>>;

type Queued = (Vec<u8>, oneshot::Sender<Response>);

pub(super) struct Session {
    /// The id of the server on the control connection.
    pub(super) id: u64,
    /// Whether a ping is overdue.
    pub(super) is_late: watch::Sender<bool>,
    /// The identity of that server's log, once it has reported one.
    log: OnceLock<u128>,
    /// Whether the pool has accepted another server, which the pings do not cover.
    is_balanced: AtomicBool,
    dialer: Dialer,
    introduction: Introduction,
    control: mpsc::Sender<Queued>,
    idle: Mutex<Vec<Stream>>,
}

impl Session {
    /// Connects. The returned future drives the control connection and yields the error that ends it.
    pub(super) async fn open(
        dialer: Dialer,
        introduction: Introduction,
    ) -> io::Result<(Arc<Self>, Greeting, impl Future<Output = io::Error>)> {
        let (stream, greeting) = dial(&introduction, &dialer).await?;
        let (control, queue) = mpsc::channel(MAX_PIPELINED);
        let session = Self {
            id: greeting.id,
            is_late: watch::Sender::new(false),
            log: OnceLock::new(),
            is_balanced: AtomicBool::new(false),
            dialer,
            introduction,
            control,
            idle: Mutex::default(),
        };
        session.note_log(&greeting);
        Ok((Arc::new(session), greeting, drive(stream, queue)))
    }

    fn note_log(&self, greeting: &Greeting) {
        if let Some(log) = greeting.status.log {
            self.log.get_or_init(|| log);
        }
    }

    pub(super) fn is_responsive(&self) -> bool {
        !self.control.is_closed() && !*self.is_late.borrow()
    }

    /// Resolves when the session has ended.
    pub(super) async fn closed(&self) {
        self.control.closed().await;
    }

    /// Runs `request`, but fails as soon as the server is not responsive.
    pub(super) async fn while_responsive<T>(
        &self,
        request: impl Future<Output = io::Result<T>>,
    ) -> io::Result<T> {
        let mut is_late = self.is_late.subscribe();
        tokio::select! {
            biased;
            result = request => result,
            () = self.closed() => Err(closed()),
            _ = is_late.wait_for(|is_late| *is_late) => Err(io::Error::other(UNRESPONSIVE)),
        }
    }

    pub(super) async fn ping(&self) -> io::Result<Greeting> {
        let caller = Some(caller(&self.introduction, &self.dialer).unwrap_or_default());
        match self.control(&Request::Greet { caller }).await? {
            Response::Greeted(greeting) => {
                self.note_log(&greeting);
                Ok(greeting)
            }
            other => Err(other.into_error()),
        }
    }

    /// Sends a request that the server executes without waiting for other servers.
    pub(super) async fn control(&self, request: &Request) -> io::Result<Response> {
        let (sender, response) = oneshot::channel();
        let queued = self.control.send((wire::encode(request)?, sender)).await;
        queued.map_err(|_| closed())?;
        response.await.map_err(|_| closed())
    }

    /// Takes a connection from the pool, or opens one. No request has been sent if this fails.
    pub(super) async fn checkout(&self) -> io::Result<Stream> {
        let idle = || lock(&self.idle).pop();
        while let Some(mut stream) = idle() {
            // Writing to a connection that the server has closed would make an outcome unknown needlessly.
            if !is_open(&mut stream) {
                continue;
            }
            if !self.is_balanced.load(Relaxed) || self.is_serving(&mut stream).await {
                return Ok(stream);
            }
            // Other idle connections may lead to the same server.
            lock(&self.idle).clear();
        }
        self.connect().await
    }

    /// Pings the server of a client's idle connection.
    async fn is_serving(&self, stream: &mut Stream) -> bool {
        let ping = async {
            let caller = Some(Caller::default());
            wire::send(stream, &Request::Greet { caller }).await?;
            wire::receive(stream).await
        };
        let response = timeout(LATE, ping).await;
        matches!(response, Ok(Ok(Response::Greeted(greeting))) if self.serves_our_log(&greeting))
    }

    /// Whether the greeting is from another ready server, which is not known to have a different log.
    pub(super) fn may_be_replaced_by(&self, greeting: &Greeting) -> bool {
        let is_same_log = self.log.get().is_none() || self.serves_our_log(greeting);
        greeting.id != self.id && greeting.status.is_ready && is_same_log
    }

    fn serves_our_log(&self, greeting: &Greeting) -> bool {
        let log = greeting.status.log.filter(|_| greeting.status.is_ready);
        log.is_some_and(|log| self.log.get() == Some(&log))
    }

    /// Sends a request on a connection from [`Self::checkout`], and returns the connection to the pool.
    pub(super) async fn exchange(
        &self,
        mut stream: Stream,
        request: &Request,
    ) -> io::Result<Response> {
        let response = async {
            wire::send(&mut stream, request).await?;
            wire::receive(&mut stream).await
        };
        // Whatever broke this connection has probably broken the idle ones too.
        let response = response.await.inspect_err(|_| lock(&self.idle).clear())?;
        self.checkin(stream);
        Ok(response)
    }

    pub(super) async fn call(&self, request: &Request) -> io::Result<Response> {
        self.exchange(self.checkout().await?, request).await
    }

    /// Like [`Self::call`], but follows a redirect to the leader if `is_acceptable` approves of that server.
    pub(super) async fn call_leader(
        &self,
        request: &Request,
        is_acceptable: impl Fn(&Greeting) -> bool,
    ) -> io::Result<Response> {
        let server = match self.call(request).await? {
            Response::Elsewhere(Some(leader)) => leader,
            response => return Ok(response),
        };
        let dialer = Dialer {
            server,
            address: None,
            tls: self.dialer.tls.clone(),
        };
        let (mut stream, greeting) = dialer.dial(caller(&self.introduction, &dialer)).await?;
        if !is_acceptable(&greeting) {
            return Err(io::Error::other(
                "the server's leader belongs to another log",
            ));
        }
        wire::send(&mut stream, request).await?;
        wire::receive(&mut stream).await
    }

    /// Opens one connection in advance if fewer than `count` are idle.
    pub(super) async fn prepare(&self, count: usize) {
        let is_short = lock(&self.idle).len() < count;
        if is_short && let Ok(stream) = self.connect().await {
            self.checkin(stream);
        }
    }

    fn checkin(&self, stream: Stream) {
        let mut idle = lock(&self.idle);
        if idle.len() < MAX_IDLE {
            idle.push(stream);
        }
    }

    async fn connect(&self) -> io::Result<Stream> {
        let (stream, greeting) = dial(&self.introduction, &self.dialer).await?;
        if greeting.id == self.id {
            return Ok(stream);
        }
        let is_client = lock(&self.introduction).is_none();
        if !is_client || !self.serves_our_log(&greeting) {
            return Err(io::Error::other("a different server now uses this address"));
        }
        self.is_balanced.store(true, Relaxed);
        Ok(stream)
    }
}

pub(super) const UNRESPONSIVE: &str = "the server does not respond";

pub(super) fn closed() -> io::Error {
    io::Error::other("the connection was lost")
}

/// An idle connection has nothing to read until it is closed.
fn is_open(stream: &mut Stream) -> bool {
    let mut context = Context::from_waker(Waker::noop());
    let read = Pin::new(stream).poll_read(&mut context, &mut ReadBuf::new(&mut [0]));
    read.is_pending()
}

async fn dial(introduction: &Introduction, dialer: &Dialer) -> io::Result<(Stream, Greeting)> {
    match caller(introduction, dialer) {
        Some(server) => dialer.dial(Some(server)).await,
        None => net::hedged(|| dialer.dial(None)).await,
    }
}

fn caller(introduction: &Introduction, dialer: &Dialer) -> Option<Caller> {
    let mut caller = lock(introduction).clone()?;
    caller.dialed.clone_from(&dialer.server);
    Some(caller)
}

/// Writes queued requests, and matches responses to them in order.
async fn drive(stream: Stream, mut queue: mpsc::Receiver<Queued>) -> io::Error {
    let (mut reader, mut writer) = tokio::io::split(stream);
    let (sent, mut outstanding) = mpsc::channel::<oneshot::Sender<Response>>(MAX_PIPELINED);

    let write = async {
        while let Some((frame, sender)) = queue.recv().await {
            sent.send(sender).await.map_err(|_| closed())?;
            wire::write(&mut writer, &frame).await?;
        }
        Ok(())
    };

    let read = async {
        loop {
            let response = wire::receive(&mut reader).await?;
            let sender = outstanding.try_recv().map_err(|_| closed())?;
            // The requester may have timed out.
            let _ = sender.send(response);
        }
    };

    let ended: io::Result<()> = tokio::select! {
        ended = write => ended,
        ended = read => ended,
    };
    let error = ended
        .err()
        .filter(|it| it.kind() != io::ErrorKind::UnexpectedEof);
    error.unwrap_or_else(closed)
}
