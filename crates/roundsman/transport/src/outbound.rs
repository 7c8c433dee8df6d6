//! Outbound connections: one per peer, opened on demand and closed when idle.
//!
//! [`Outbound::queue`] never blocks. Messages that exceed a queue limit, or are queued for an
//! unreachable peer, are dropped and counted; the protocols above retry. The queues of two-way
//! connections are here too, because they share these limits.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};

use base::{Duration, Way};
use links::{Connection, Input};
use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::timeout;

use crate::Sender;
use crate::frame::{Frame, GREETING, Position};
use crate::port::Port;
use crate::traffic::reason::Reason;

const CONNECTIONS_MAX: usize = 256;
/// The most messages queued for one peer.
const QUEUED_MAX: usize = 64;
/// The most frames queued on a two-way connection, which also carries the datagram messages.
const FRAMES_QUEUED_MAX: usize = 1_024;
const PEER_BYTES: usize = 4 << 20;
const BYTES: usize = 32 << 20;
/// The TCP segment size that every IPv4 path carries.
const NARROW_SEGMENT: u32 = 536;
/// Includes the greeting.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const FRAME_TIMEOUT: Duration = Duration::from_secs(10);
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// A queued message and its share of the byte limits.
#[derive(Debug)]
pub(crate) struct Queued {
    pub(crate) bytes: Vec<u8>,
    _permits: [OwnedSemaphorePermit; 2],
}

#[derive(Debug)]
struct OutboundConnection {
    waiting: mpsc::Sender<Queued>,
    capacity: Arc<Semaphore>,
}

#[derive(Debug)]
pub(crate) struct Outbound {
    connections: Mutex<HashMap<SocketAddr, OutboundConnection>>,
    duplex: Mutex<HashMap<Connection, OutboundConnection>>,
    duplex_opened: AtomicU64,
    capacity: Arc<Semaphore>,
    /// One permit per connection that this node has opened.
    slots: Arc<Semaphore>,
    pub(crate) runtime: Handle,
}

impl Outbound {
    /// Connections will be spawned on `runtime`.
    pub(crate) fn new(runtime: Handle) -> Self {
        Self {
            connections: Mutex::new(HashMap::new()),
            duplex: Mutex::default(),
            duplex_opened: AtomicU64::new(0),
            capacity: Arc::new(Semaphore::new(BYTES)),
            slots: Arc::new(Semaphore::new(CONNECTIONS_MAX)),
            runtime,
        }
    }

    /// The bytes queued and not yet written or dropped.
    pub(crate) fn waiting(&self) -> usize {
        BYTES - self.capacity.available_permits()
    }

    /// Reserves a descriptor for a new connection.
    pub(crate) fn slot(&self) -> Result<OwnedSemaphorePermit, Reason> {
        let slot = Arc::clone(&self.slots).try_acquire_owned();
        slot.map_err(|_| Reason::Crowded)
    }

    /// Queues a message for `to`, or drops and counts it if a limit is reached.
    pub(crate) fn queue(&self, sender: &Sender, to: SocketAddr, bytes: Vec<u8>) {
        if let Err(reason) = self.try_queue(sender, to, bytes) {
            sender.port.dropped(Way::Stream, reason, to);
        }
    }

    fn try_queue(&self, sender: &Sender, to: SocketAddr, mut bytes: Vec<u8>) -> Result<(), Reason> {
        let mut connections = self.connections.lock().expect("the lock is not poisoned");
        // The connection may close between lookup and send; the retry opens a new one.
        for _ in 0..2 {
            let connection = self.connection(&mut connections, sender, to)?;
            match connection
                .waiting
                .try_send(self.reserve(connection, bytes)?)
            {
                Ok(()) => return Ok(()),
                Err(TrySendError::Full(_)) => return Err(Reason::Queue),
                Err(TrySendError::Closed(back)) => bytes = back.bytes,
            }
        }
        Err(Reason::Unreachable)
    }

    fn reserve(&self, connection: &OutboundConnection, bytes: Vec<u8>) -> Result<Queued, Reason> {
        let need = u32::try_from(bytes.len()).expect("the message length is bounded");
        let take = |capacity: &Arc<Semaphore>| {
            let share = Arc::clone(capacity).try_acquire_many_owned(need);
            share.map_err(|_| Reason::Queue)
        };
        let _permits = [take(&connection.capacity)?, take(&self.capacity)?];
        Ok(Queued { bytes, _permits })
    }

    /// The connection to `to`, opened if there is no live one.
    fn connection<'a>(
        &self,
        connections: &'a mut HashMap<SocketAddr, OutboundConnection>,
        sender: &Sender,
        to: SocketAddr,
    ) -> Result<&'a OutboundConnection, Reason> {
        if connections
            .get(&to)
            .is_none_or(|connection| connection.waiting.is_closed())
        {
            connections.retain(|_, connection| !connection.waiting.is_closed());
            let slot = self.slot()?;
            let (connection, receiver) = OutboundConnection::new(QUEUED_MAX);
            connections.insert(to, connection);
            self.runtime
                .spawn(run_connection(sender.clone(), to, receiver, slot));
        }
        Ok(&connections[&to])
    }

    fn duplex(&self) -> MutexGuard<'_, HashMap<Connection, OutboundConnection>> {
        self.duplex.lock().expect("the lock is not poisoned")
    }

    /// Creates the queue of a two-way connection.
    pub(crate) fn register(&self, peer: SocketAddr) -> (Connection, mpsc::Receiver<Queued>) {
        let number = self.duplex_opened.fetch_add(1, Relaxed);
        let connection = Connection { peer, number };
        let (queue, receiver) = OutboundConnection::new(FRAMES_QUEUED_MAX);
        self.duplex().insert(connection, queue);
        (connection, receiver)
    }

    /// Queues a frame. If the connection has just closed, the frame is lost like one in flight.
    pub(crate) fn queue_frame(&self, connection: Connection, bytes: Vec<u8>) -> Result<(), Reason> {
        let duplex = self.duplex();
        let Some(queue) = duplex.get(&connection) else {
            return Ok(());
        };
        match queue.waiting.try_send(self.reserve(queue, bytes)?) {
            Err(TrySendError::Full(_)) => Err(Reason::Queue),
            Ok(()) | Err(TrySendError::Closed(_)) => Ok(()),
        }
    }

    /// Ends the queue of a two-way connection after the frames that it holds.
    pub(crate) fn close(&self, connection: Connection) {
        self.duplex().remove(&connection);
    }
}

impl OutboundConnection {
    fn new(messages: usize) -> (Self, mpsc::Receiver<Queued>) {
        let (waiting, receiver) = mpsc::channel(messages);
        let capacity = Arc::new(Semaphore::new(PEER_BYTES));
        (Self { waiting, capacity }, receiver)
    }
}

/// Sends queued messages to one peer until the connection is idle or fails. If the peer cannot be
/// dialed, the router looks for another route.
async fn run_connection(
    sender: Sender,
    to: SocketAddr,
    mut waiting: mpsc::Receiver<Queued>,
    _slot: OwnedSemaphorePermit,
) {
    let port = &sender.port;

    let hello = Frame::Hello(**sender.port.advertised.load());
    let opened = timeout(CONNECT_TIMEOUT, handshake(port, to, &hello, false)).await;
    let opened = opened.unwrap_or(Err(Reason::Unreachable));
    let is_rerouted = sender.routing.is_some() && matches!(opened, Err(Reason::Unreachable));
    let end = match opened {
        Ok((stream, position)) => write_messages(port, stream, position, &mut waiting).await,
        Err(reason) => Err(reason),
    };

    waiting.close();
    let reason = end.err().unwrap_or(Reason::Unreachable);
    while let Some(queued) = waiting.recv().await {
        if is_rerouted {
            drop(sender.route(Input::StreamFailed(to, queued.bytes)));
        } else {
            port.dropped(Way::Stream, reason, to);
        }
    }
}

pub(crate) async fn handshake(
    port: &Port,
    to: SocketAddr,
    hello: &Frame<'_>,
    is_narrow: bool,
) -> Result<(TcpStream, Position), Reason> {
    let unreachable = |_: io::Error| Reason::Unreachable;
    let mut stream = connect(port, to, is_narrow).await.map_err(unreachable)?;
    let mut greeting = [0; GREETING];
    stream
        .read_exact(&mut greeting)
        .await
        .map_err(unreachable)?;
    let mut position = Position::greeted(&greeting)?;
    write_frame(port, &mut stream, &mut position, hello).await?;
    Ok((stream, position))
}

/// Connects from the cluster address's IP, if it is a specific one.
pub(crate) async fn connect(port: &Port, to: SocketAddr, is_narrow: bool) -> io::Result<TcpStream> {
    let socket = if to.is_ipv4() {
        TcpSocket::new_v4()
    } else {
        TcpSocket::new_v6()
    }?;
    if is_narrow {
        // The limit applies to both directions. Without it, large frames may never arrive, but the
        // connection is still worth trying.
        let _ = socket2::SockRef::from(&socket).set_tcp_mss(NARROW_SEGMENT);
    }
    let local = port.address.ip();
    if local.is_ipv4() == to.is_ipv4() && !local.is_unspecified() {
        socket.bind(SocketAddr::new(local, 0))?;
    }
    let stream = socket.connect(to).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

async fn write_messages(
    port: &Port,
    stream: TcpStream,
    mut position: Position,
    waiting: &mut mpsc::Receiver<Queued>,
) -> Result<(), Reason> {
    let to = stream.peer_addr().map_err(|_| Reason::Unreachable)?;
    let (mut reading, mut writing) = stream.into_split();

    loop {
        let next = tokio::select! {
            next = timeout(IDLE_TIMEOUT, waiting.recv()) => next,
            // The peer sends nothing after its greeting, so a completed read means a disconnect.
            _ = reading.read_u8() => return Err(Reason::Unreachable),
        };
        let message = match next {
            Ok(Some(message)) => message,
            Ok(None) => return Ok(()),
            Err(_) => {
                // Send any message that was queued just now before closing.
                waiting.close();
                continue;
            }
        };

        let frame = Frame::Message(&message.bytes);
        let written = write_frame(port, &mut writing, &mut position, &frame).await;
        written.inspect_err(|&reason| port.dropped(Way::Stream, reason, to))?;
        port.traffic.of(Way::Stream).messages_out.add(1);
    }
}

/// Writes a sealed frame with its length prefix at once, so that a short frame is one packet.
pub(crate) async fn write_frame(
    port: &Port,
    writer: &mut (impl AsyncWrite + Unpin),
    position: &mut Position,
    frame: &Frame<'_>,
) -> Result<(), Reason> {
    let mut out = vec![0; 4];
    port.seal
        .close(&position.step(), &mut out, |out| frame.encode(out));
    let len = u32::try_from(out.len() - 4).expect("the frame length is bounded");
    out[..4].copy_from_slice(&len.to_be_bytes());
    let written = timeout(FRAME_TIMEOUT, writer.write_all(&out)).await;
    written
        .map_err(|_| Reason::Slow)?
        .map_err(|_| Reason::Unreachable)?;
    port.traffic.of(Way::Stream).bytes_out.add(out.len() as u64);
    Ok(())
}
