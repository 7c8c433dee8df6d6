//! Inbound connections: each receives a greeting, authenticates with a hello, and is read in order.
//!
//! An unauthenticated connection costs one descriptor and [`HELLO_MAX`] bytes for at most
//! [`HELLO_TIMEOUT`]. At the limit the newest evicts the oldest, so idle connections cannot lock
//! peers out. Authenticated connections share [`FRAMES_MAX`] bytes of buffers, with back-pressure.

use std::collections::{HashMap, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};

use base::{Duration, Way};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep, timeout};

use crate::frame::{DuplexHello, FRAME_MAX, Frame, HELLO_MAX, Position, length};
use crate::port::{Port, canonical};
use crate::traffic::reason::Reason;
use crate::{Arrival, Sender, duplex};

/// The most inbound connections that have not authenticated yet.
const UNAUTHENTICATED_MAX: usize = 64;
/// The most unauthenticated connections from one IP address.
pub const UNAUTHENTICATED_PER_IP: usize = 16;
pub const AUTHENTICATED_MAX: usize = 256;
/// The most authenticated connections that claim the same cluster address.
const AUTHENTICATED_PER_PEER: usize = 4;
/// The most bytes of frames that are being read or awaiting delivery.
pub const FRAMES_MAX: usize = 32 << 20;
const HELLO_TIMEOUT: Duration = Duration::from_secs(2);
/// Counts from the first byte of a frame.
const FRAME_TIMEOUT: Duration = Duration::from_secs(10);
/// Longer than the idle timeout of the connecting side.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the node's queue may stay full before the connection is closed.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(10);
const DELIVERY_RETRY: Duration = Duration::from_millis(5);

#[derive(Debug, Default)]
struct Inbound {
    unauthenticated: Mutex<VecDeque<Unauthenticated>>,
    authenticated: Mutex<HashMap<SocketAddr, usize>>,
}

#[derive(Debug)]
struct Unauthenticated {
    id: u64,
    ip: IpAddr,
    task: AbortHandle,
}

pub(crate) async fn accept_connections(sender: &Sender, listener: TcpListener) {
    let inbound = Arc::new(Inbound::default());
    let mut id = 0;
    loop {
        let Ok((stream, peer)) = listener.accept().await else {
            // The process is probably out of file descriptors, which may be temporary.
            sleep(Duration::from_millis(100)).await;
            continue;
        };
        let peer = canonical(peer);
        id += 1;
        if let Some(oldest) = inbound.evict_for(peer.ip()) {
            sender.port.dropped(Way::Stream, Reason::Crowded, oldest);
        }
        let served = serve(sender.clone(), Arc::clone(&inbound), stream, peer, id);
        let task = tokio::spawn(served).abort_handle();
        let ip = peer.ip();
        let connection = Unauthenticated { id, ip, task };
        inbound.unauthenticated().push_back(connection);
    }
}

impl Inbound {
    fn unauthenticated(&self) -> std::sync::MutexGuard<'_, VecDeque<Unauthenticated>> {
        self.unauthenticated
            .lock()
            .expect("the lock is not poisoned")
    }

    /// Evicts an unauthenticated connection if one more from `ip` would exceed a limit, and returns
    /// its address.
    fn evict_for(&self, ip: IpAddr) -> Option<SocketAddr> {
        let mut unauthenticated = self.unauthenticated();
        let from_ip = unauthenticated.iter().filter(|s| s.ip == ip).count();
        let index = if from_ip >= UNAUTHENTICATED_PER_IP {
            unauthenticated.iter().position(|s| s.ip == ip)
        } else {
            (unauthenticated.len() >= UNAUTHENTICATED_MAX).then_some(0)
        };
        let oldest = unauthenticated.remove(index?)?;
        oldest.task.abort();
        Some(SocketAddr::new(oldest.ip, 0))
    }

    /// Stops counting a connection as unauthenticated, whether its handshake succeeded or not.
    fn end_handshake(&self, id: u64) {
        self.unauthenticated().retain(|s| s.id != id);
    }

    /// Admits an authenticated connection if the limits allow it.
    fn admit(self: &Arc<Self>, from: SocketAddr) -> Result<Admission, Reason> {
        let mut authenticated = self.authenticated.lock().expect("the lock is not poisoned");
        let own = authenticated.get(&from).copied().unwrap_or(0);
        if own >= AUTHENTICATED_PER_PEER
            || authenticated.values().sum::<usize>() >= AUTHENTICATED_MAX
        {
            return Err(Reason::Crowded);
        }
        authenticated.insert(from, own + 1);
        Ok(Admission {
            inbound: Arc::clone(self),
            from,
        })
    }
}

/// Counts one authenticated connection until it is dropped.
#[derive(Debug)]
struct Admission {
    inbound: Arc<Inbound>,
    from: SocketAddr,
}

impl Drop for Admission {
    fn drop(&mut self) {
        let mut authenticated = self
            .inbound
            .authenticated
            .lock()
            .expect("the lock is not poisoned");
        if let Some(own) = authenticated.get_mut(&self.from) {
            *own -= 1;
            if *own == 0 {
                authenticated.remove(&self.from);
            }
        }
    }
}

/// Serves one connection until it closes or sends something invalid.
async fn serve(
    sender: Sender,
    inbound: Arc<Inbound>,
    mut stream: TcpStream,
    peer: SocketAddr,
    id: u64,
) {
    let port = &sender.port;
    let hello = timeout(HELLO_TIMEOUT, handshake(port, &mut stream, peer)).await;
    inbound.end_handshake(id);

    let end = match hello {
        Ok(Ok((from, hello, position))) => {
            match (inbound.admit(from), hello.zip(sender.routing.as_ref())) {
                (Err(reason), _) => Err(reason),
                (Ok(_admission), Some((mut hello, routing))) => {
                    hello.address = from;
                    return duplex::accept(&sender, routing.instance, stream, hello, position)
                        .await;
                }
                (Ok(_admission), None) => read_messages(&sender, &mut stream, from, position).await,
            }
        }
        Ok(Err(reason)) => Err(reason),
        Err(_) => Err(Reason::Slow),
    };

    if let Err(reason) = end {
        port.dropped(Way::Stream, reason, peer);
    }
}

/// Sends the greeting and reads the hello, which holds the peer's cluster address.
async fn handshake(
    port: &Port,
    stream: &mut TcpStream,
    peer: SocketAddr,
) -> Result<(SocketAddr, Option<DuplexHello>, Position), Reason> {
    let mut position = Position::fresh();
    stream
        .write_all(&position.greeting())
        .await
        .map_err(|_| Reason::Truncated)?;

    let frame = read_frame(port, stream, HELLO_MAX, None, &|| ()).await?;
    let (mut sealed, _) = frame.ok_or(Reason::Truncated)?;
    let content = port.seal.open(&position.step(), &mut sealed)?;
    let (from, duplex) = match Frame::decode(content)? {
        Frame::Hello(from) => (from, None),
        Frame::DuplexHello(hello) => (hello.address, Some(hello)),
        Frame::Message(_) | Frame::Routed(_) => return Err(Reason::Malformed),
    };

    let mut from = canonical(from);
    if from.ip().is_unspecified() {
        // The peer listens on all its addresses, so the source address is one of them.
        from.set_ip(peer.ip());
    }
    Ok((from, duplex, position))
}

/// Delivers the messages of `from` in order.
async fn read_messages(
    sender: &Sender,
    stream: &mut TcpStream,
    from: SocketAddr,
    mut position: Position,
) -> Result<(), Reason> {
    let port = &sender.port;
    let capacity = Some(&sender.frames);

    while let Some((mut sealed, _permit)) =
        read_frame(port, stream, FRAME_MAX, capacity, &|| ()).await?
    {
        let content = port.seal.open(&position.step(), &mut sealed)?;
        let Frame::Message(bytes) = Frame::decode(content)? else {
            return Err(Reason::Malformed);
        };

        let arrival = Arrival {
            from,
            way: Way::Stream,
            bytes: bytes.to_vec(),
        };
        drop(sealed);
        deliver(port, arrival).await?;
        port.traffic.of(Way::Stream).messages_in.add(1);
    }
    Ok(())
}

/// Reads a sealed frame and reserves `capacity` for it. `None` if the connection is closed or idle.
/// Calls `progress` for each part of a frame that does not arrive at once.
pub(crate) async fn read_frame(
    port: &Port,
    stream: &mut (impl AsyncRead + Unpin),
    limit: usize,
    capacity: Option<&Arc<Semaphore>>,
    progress: &(dyn Fn() + Sync),
) -> Result<Option<(Vec<u8>, Option<OwnedSemaphorePermit>)>, Reason> {
    let mut prefix = [0; 4];
    // The first byte is read alone: waiting for a frame and reading it have different timeouts.
    match timeout(IDLE_TIMEOUT, stream.read(&mut prefix[..1])).await {
        Ok(Ok(1)) => {}
        Ok(Ok(_) | Err(_)) | Err(_) => return Ok(None),
    }

    let read = async {
        let truncated = |_| Reason::Truncated;
        stream
            .read_exact(&mut prefix[1..])
            .await
            .map_err(truncated)?;
        let len = length(prefix, limit)?;

        let mut taken = None;
        if let Some(capacity) = capacity {
            let need = u32::try_from(len).expect("the frame length is bounded");
            let share = Arc::clone(capacity).acquire_many_owned(need).await;
            taken = Some(share.expect("the semaphore is never closed"));
        }

        let mut sealed = vec![0; len];
        let mut filled = 0;
        while filled < len {
            if filled > 0 {
                progress();
            }
            match stream.read(&mut sealed[filled..]).await {
                Ok(0) | Err(_) => return Err(Reason::Truncated),
                Ok(read) => filled += read,
            }
        }
        Ok((sealed, taken))
    };

    let frame = timeout(FRAME_TIMEOUT, read)
        .await
        .map_err(|_| Reason::Slow)??;
    let bytes = frame.0.len() as u64 + 4;
    port.traffic.of(Way::Stream).bytes_in.add(bytes);
    Ok(Some(frame))
}

/// Delivers a message to the node, waiting while its queue is full.
pub(crate) async fn deliver(port: &Port, mut arrival: Arrival) -> Result<(), Reason> {
    let end = Instant::now() + DELIVERY_TIMEOUT;
    while let Err(back) = (port.sink)(arrival) {
        if Instant::now() >= end {
            return Err(Reason::Queue);
        }
        arrival = back;
        sleep(DELIVERY_RETRY).await;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ip(host: u8) -> IpAddr {
        IpAddr::from([127, 0, 0, host])
    }

    /// An unauthenticated connection whose task never ends by itself.
    fn arrives(inbound: &Inbound, id: u64, host: u8) -> Option<SocketAddr> {
        let out = inbound.evict_for(ip(host));
        let task = tokio::spawn(std::future::pending::<()>()).abort_handle();
        inbound.unauthenticated().push_back(Unauthenticated {
            id,
            ip: ip(host),
            task,
        });
        out
    }

    #[tokio::test]
    async fn a_flood_from_one_address_evicts_only_its_own_connections() {
        let inbound = Arc::new(Inbound::default());
        assert_eq!(arrives(&inbound, 0, 1), None);
        for id in 1..200 {
            let out = arrives(&inbound, id, 2);
            let expected = (id > UNAUTHENTICATED_PER_IP as u64).then(|| SocketAddr::new(ip(2), 0));
            assert_eq!(out, expected, "{id}");
        }
        let unauthenticated = inbound.unauthenticated();
        assert_eq!(unauthenticated.len(), UNAUTHENTICATED_PER_IP + 1);
        assert_eq!(unauthenticated[0].ip, ip(1));
    }

    #[tokio::test]
    async fn a_flood_from_many_addresses_evicts_the_oldest() {
        let inbound = Arc::new(Inbound::default());
        for id in 0..200 {
            let host = u8::try_from(id).unwrap();
            arrives(&inbound, id, host);
            assert!(inbound.unauthenticated().len() <= UNAUTHENTICATED_MAX);
        }
        assert_eq!(inbound.unauthenticated()[0].id, 136);
        inbound.end_handshake(136);
        assert_eq!(inbound.unauthenticated().len(), UNAUTHENTICATED_MAX - 1);
    }

    #[test]
    fn admissions_are_bounded_per_peer_and_in_total_and_are_released() {
        let inbound = Arc::new(Inbound::default());
        let from = |n: usize| {
            let port = u16::try_from(n + 1).unwrap();
            SocketAddr::new(ip(1), port)
        };
        let mut admissions = Vec::new();
        for id in 0..AUTHENTICATED_PER_PEER {
            admissions.push(inbound.admit(from(0)).unwrap_or_else(|_| panic!("{id}")));
        }
        assert_eq!(inbound.admit(from(0)).unwrap_err(), Reason::Crowded);
        for id in 1..=AUTHENTICATED_MAX - AUTHENTICATED_PER_PEER {
            admissions.push(inbound.admit(from(id)).unwrap());
        }
        assert_eq!(inbound.admit(from(9_999)).unwrap_err(), Reason::Crowded);
        drop(admissions);
        assert!(inbound.admit(from(0)).is_ok());
        assert!(inbound.authenticated.lock().unwrap().is_empty());
    }
}
