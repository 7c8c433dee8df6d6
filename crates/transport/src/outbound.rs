//! Outbound connections: one per peer, opened on demand and closed when idle.
//!
//! [`Outbound::queue`] never blocks. Messages that exceed a queue limit, or are queued for an
//! unreachable peer, are dropped and counted; the protocols above retry.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use base::{Duration, Way};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::timeout;

use crate::frame::{Frame, GREETING, MESSAGE_MAX, Position};
use crate::port::Port;
use crate::traffic::reason::Reason;

const CONNECTIONS_MAX: usize = 256;
/// The most messages queued for one peer.
const QUEUED_MAX: usize = 64;
const PEER_BYTES: usize = 4 << 20;
const BYTES: usize = 32 << 20;
/// Includes the greeting.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const FRAME_TIMEOUT: Duration = Duration::from_secs(10);
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);

/// A queued message and its share of the byte limits.
#[derive(Debug)]
struct Queued {
    bytes: Vec<u8>,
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
    capacity: Arc<Semaphore>,
    runtime: Handle,
}

impl Outbound {
    /// Connections will be spawned on `runtime`.
    pub(crate) fn new(runtime: Handle) -> Self {
        Self {
            connections: Mutex::new(HashMap::new()),
            capacity: Arc::new(Semaphore::new(BYTES)),
            runtime,
        }
    }

    /// The bytes queued and not yet written or dropped.
    pub(crate) fn waiting(&self) -> usize {
        BYTES - self.capacity.available_permits()
    }

    /// Queues a message for `to`, or drops and counts it if a limit is reached.
    pub(crate) fn queue(&self, port: &Arc<Port>, to: SocketAddr, bytes: Vec<u8>) {
        let queued = if bytes.len() > MESSAGE_MAX {
            Err(Reason::Oversized)
        } else {
            self.try_queue(port, to, bytes)
        };
        if let Err(reason) = queued {
            port.dropped(Way::Stream, reason, to);
        }
    }

    fn try_queue(
        &self,
        port: &Arc<Port>,
        to: SocketAddr,
        mut bytes: Vec<u8>,
    ) -> Result<(), Reason> {
        let need = u32::try_from(bytes.len()).expect("the message length is bounded");
        let take = |capacity: &Arc<Semaphore>| Arc::clone(capacity).try_acquire_many_owned(need);
        let mut connections = self.connections.lock().expect("the lock is not poisoned");
        // The connection may close between lookup and send; the retry opens a new one.
        for _ in 0..2 {
            let connection = self.connection(&mut connections, port, to)?;
            let own = take(&connection.capacity).map_err(|_| Reason::Queue)?;
            let shared = take(&self.capacity).map_err(|_| Reason::Queue)?;
            let message = Queued {
                bytes,
                _permits: [own, shared],
            };
            match connection.waiting.try_send(message) {
                Ok(()) => return Ok(()),
                Err(TrySendError::Full(_)) => return Err(Reason::Queue),
                Err(TrySendError::Closed(back)) => bytes = back.bytes,
            }
        }
        Err(Reason::Unreachable)
    }

    /// The connection to `to`, opened if there is no live one.
    fn connection<'a>(
        &self,
        connections: &'a mut HashMap<SocketAddr, OutboundConnection>,
        port: &Arc<Port>,
        to: SocketAddr,
    ) -> Result<&'a OutboundConnection, Reason> {
        if connections
            .get(&to)
            .is_none_or(|connection| connection.waiting.is_closed())
        {
            connections.retain(|_, connection| !connection.waiting.is_closed());
            if connections.len() >= CONNECTIONS_MAX {
                return Err(Reason::Crowded);
            }
            let (waiting, receiver) = mpsc::channel(QUEUED_MAX);
            let capacity = Arc::new(Semaphore::new(PEER_BYTES));
            connections.insert(to, OutboundConnection { waiting, capacity });
            self.runtime
                .spawn(run_connection(Arc::clone(port), to, receiver));
        }
        Ok(&connections[&to])
    }
}

/// Sends queued messages to one peer until the connection is idle or fails.
async fn run_connection(port: Arc<Port>, to: SocketAddr, mut waiting: mpsc::Receiver<Queued>) {
    let end = match timeout(CONNECT_TIMEOUT, handshake(&port, to)).await {
        Ok(Ok((stream, position))) => write_messages(&port, stream, position, &mut waiting).await,
        Ok(Err(reason)) => Err(reason),
        Err(_) => Err(Reason::Unreachable),
    };
    waiting.close();
    let reason = end.err().unwrap_or(Reason::Unreachable);
    while waiting.recv().await.is_some() {
        port.dropped(Way::Stream, reason, to);
    }
}

/// Connects and authenticates.
async fn handshake(port: &Port, to: SocketAddr) -> Result<(TcpStream, Position), Reason> {
    let unreachable = |_: io::Error| Reason::Unreachable;
    let mut stream = connect(port, to).await.map_err(unreachable)?;
    let mut greeting = [0; GREETING];
    stream
        .read_exact(&mut greeting)
        .await
        .map_err(unreachable)?;
    let mut position = Position::greeted(&greeting)?;
    let hello = seal_frame(port, &mut position, &Frame::Hello(**port.advertised.load()));
    stream.write_all(&hello).await.map_err(unreachable)?;
    count_sent(port, hello.len());
    Ok((stream, position))
}

/// Connects from the cluster address's IP, if it is a specific one.
pub(crate) async fn connect(port: &Port, to: SocketAddr) -> io::Result<TcpStream> {
    let socket = if to.is_ipv4() {
        TcpSocket::new_v4()
    } else {
        TcpSocket::new_v6()
    }?;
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
        let Queued { bytes, _permits } = message;
        let frame = seal_frame(port, &mut position, &Frame::Message(&bytes));
        drop(bytes);
        let failed = match timeout(FRAME_TIMEOUT, writing.write_all(&frame)).await {
            Ok(Ok(())) => None,
            Ok(Err(_)) => Some(Reason::Unreachable),
            Err(_) => Some(Reason::Slow),
        };
        if let Some(reason) = failed {
            port.dropped(Way::Stream, reason, to);
            return Err(reason);
        }
        count_sent(port, frame.len());
        port.traffic.of(Way::Stream).messages_out.add(1);
    }
}

/// A sealed frame with its length prefix, in one buffer so that a short frame is one packet.
fn seal_frame(port: &Port, position: &mut Position, frame: &Frame<'_>) -> Vec<u8> {
    let mut out = vec![0; 4];
    port.seal
        .close(&position.step(), &mut out, |out| frame.encode(out));
    let len = u32::try_from(out.len() - 4).expect("the frame length is bounded");
    out[..4].copy_from_slice(&len.to_be_bytes());
    out
}

fn count_sent(port: &Port, bytes: usize) {
    port.traffic.of(Way::Stream).bytes_out.add(bytes as u64);
}
