//! Inbound connections: each is greeted, must authenticate with a sealed hello, and is then read in
//! order.
//!
//! An unauthenticated connection costs one descriptor and [`HELLO_MAX`] bytes for at most
//! [`HELLO`]. At the limit the newest evicts the oldest, so a flood of idle connections cannot keep
//! peers out. Authenticated connections share [`FRAMES_MAX`] bytes of buffers, and get
//! back-pressure when those or the node's queue are full. Does not know what is in a message.

use std::collections::{HashMap, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};

use base::{Duration, Way};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep, timeout};

use crate::Arrival;
use crate::frame::{FRAME_MAX, Frame, HELLO_MAX, Place, length};
use crate::port::{Port, canonical};
use crate::traffic::reason::Reason;

/// The most inbound connections that have not authenticated yet.
pub const UNAUTHENTICATED_MAX: usize = 64;
/// Of these, from one address.
pub const UNAUTHENTICATED_PER_IP: usize = 16;
/// The most authenticated inbound connections.
pub const AUTHENTICATED_MAX: usize = 256;
/// Of these, those that say the same cluster address.
const AUTHENTICATED_PER_PEER: usize = 4;
/// Bytes of frames that are being read or wait for the node, at most.
pub const FRAMES_MAX: usize = 32 << 20;
/// How long a connection has to authenticate.
const HELLO: Duration = Duration::from_secs(2);
/// How long a frame may take, once it has begun.
const FRAME: Duration = Duration::from_secs(10);
/// An idle connection is closed after this long; the connecting side closes it sooner.
const IDLE: Duration = Duration::from_secs(30);
/// How long the node's queue may stay full before the connection is closed.
const PATIENCE: Duration = Duration::from_secs(10);
/// How often it is looked at meanwhile.
const AGAIN: Duration = Duration::from_millis(5);

/// All inbound connections.
#[derive(Debug)]
struct Inbound {
    unauthenticated: Mutex<VecDeque<Unauthenticated>>,
    authenticated: Mutex<HashMap<SocketAddr, usize>>,
    room: Arc<Semaphore>,
}

#[derive(Debug)]
struct Unauthenticated {
    nth: u64,
    ip: IpAddr,
    task: AbortHandle,
}

/// Accepts connections for ever.
///
/// `room` has [`FRAMES_MAX`] permits, one for each byte of a frame that is held.
pub(crate) async fn accept_connections(
    port: Arc<Port>,
    listener: TcpListener,
    room: Arc<Semaphore>,
) {
    let inbound = Arc::new(Inbound {
        unauthenticated: Mutex::default(),
        authenticated: Mutex::default(),
        room,
    });
    let mut nth = 0;
    loop {
        let Ok((stream, peer)) = listener.accept().await else {
            // Most likely out of descriptors: some may be free soon.
            sleep(Duration::from_millis(100)).await;
            continue;
        };
        let peer = canonical(peer);
        nth += 1;
        if let Some(oldest) = inbound.make_place(peer.ip()) {
            port.dropped(Way::Stream, Reason::Crowded, oldest);
        }
        let heard = hear(Arc::clone(&port), Arc::clone(&inbound), stream, peer, nth);
        let task = tokio::spawn(heard).abort_handle();
        let ip = peer.ip();
        let connection = Unauthenticated { nth, ip, task };
        inbound.unauthenticated().push_back(connection);
    }
}

impl Inbound {
    fn unauthenticated(&self) -> std::sync::MutexGuard<'_, VecDeque<Unauthenticated>> {
        self.unauthenticated.lock().expect("nobody panics here")
    }

    /// Evicts an unauthenticated connection if one more from `ip` would exceed a limit, and returns
    /// its address.
    fn make_place(&self, ip: IpAddr) -> Option<SocketAddr> {
        let mut unauthenticated = self.unauthenticated();
        let of_same = unauthenticated.iter().filter(|s| s.ip == ip).count();
        let leaves = if of_same >= UNAUTHENTICATED_PER_IP {
            unauthenticated.iter().position(|s| s.ip == ip)
        } else {
            (unauthenticated.len() >= UNAUTHENTICATED_MAX).then_some(0)
        };
        let oldest = unauthenticated.remove(leaves?)?;
        oldest.task.abort();
        Some(SocketAddr::new(oldest.ip, 0))
    }

    /// Stops counting a connection as unauthenticated, whether its handshake succeeded or not.
    fn end_handshake(&self, nth: u64) {
        self.unauthenticated().retain(|s| s.nth != nth);
    }

    /// Admits an authenticated connection if the limits allow it.
    fn admit(self: &Arc<Self>, from: SocketAddr) -> Result<Admission, Reason> {
        let mut authenticated = self.authenticated.lock().expect("nobody panics here");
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
            .expect("nobody panics here");
        if let Some(own) = authenticated.get_mut(&self.from) {
            *own -= 1;
            if *own == 0 {
                authenticated.remove(&self.from);
            }
        }
    }
}

/// Serves one connection until it closes or sends something invalid.
async fn hear(
    port: Arc<Port>,
    inbound: Arc<Inbound>,
    mut stream: TcpStream,
    peer: SocketAddr,
    nth: u64,
) {
    let met = timeout(HELLO, meet(&port, &mut stream, peer)).await;
    inbound.end_handshake(nth);
    let end = match met {
        Ok(Ok((from, place))) => messages(&port, &inbound, &mut stream, from, place).await,
        Ok(Err(reason)) => Err(reason),
        Err(_) => Err(Reason::Slow),
    };
    if let Err(reason) = end {
        port.dropped(Way::Stream, reason, peer);
    }
}

/// Sends the greeting and reads the hello, which holds the peer's cluster address.
async fn meet(
    port: &Port,
    stream: &mut TcpStream,
    peer: SocketAddr,
) -> Result<(SocketAddr, Place), Reason> {
    let mut place = Place::fresh();
    stream
        .write_all(&place.greeting())
        .await
        .map_err(|_| Reason::Truncated)?;
    let frame = read_frame(port, stream, HELLO_MAX, None).await?;
    let (mut sealed, _) = frame.ok_or(Reason::Truncated)?;
    let content = port.seal.open(&place.step(), &mut sealed)?;
    let Frame::Hello(from) = Frame::decode(content)? else {
        return Err(Reason::Malformed);
    };
    let mut from = canonical(from);
    if from.ip().is_unspecified() {
        // The peer listens on all its addresses, so the source address is one of them.
        from.set_ip(peer.ip());
    }
    Ok((from, place))
}

/// Hands up what `from` says, in order.
async fn messages(
    port: &Port,
    inbound: &Arc<Inbound>,
    stream: &mut TcpStream,
    from: SocketAddr,
    mut place: Place,
) -> Result<(), Reason> {
    let _admission = inbound.admit(from)?;
    let room = Some(&inbound.room);
    while let Some((mut sealed, _room)) = read_frame(port, stream, FRAME_MAX, room).await? {
        let content = port.seal.open(&place.step(), &mut sealed)?;
        let Frame::Message(bytes) = Frame::decode(content)? else {
            return Err(Reason::Malformed);
        };
        let arrival = Arrival {
            from,
            way: Way::Stream,
            bytes: bytes.to_vec(),
        };
        drop(sealed);
        hand_up(port, arrival).await?;
        port.traffic.of(Way::Stream).messages_in.add(1);
    }
    Ok(())
}

/// One sealed frame and the share of `room` that it takes; `None` if the connection is closed or
/// idle.
async fn read_frame(
    port: &Port,
    stream: &mut TcpStream,
    limit: usize,
    room: Option<&Arc<Semaphore>>,
) -> Result<Option<(Vec<u8>, Option<OwnedSemaphorePermit>)>, Reason> {
    let mut front = [0; 4];
    // The first byte is read alone: waiting for a frame and reading it have different timeouts.
    match timeout(IDLE, stream.read(&mut front[..1])).await {
        Ok(Ok(1)) => {}
        Ok(Ok(_) | Err(_)) | Err(_) => return Ok(None),
    }
    let read = async {
        let cut = |_| Reason::Truncated;
        stream.read_exact(&mut front[1..]).await.map_err(cut)?;
        let len = length(front, limit)?;
        let mut taken = None;
        if let Some(room) = room {
            let need = u32::try_from(len).expect("a MiB and a seal at most");
            let share = Arc::clone(room).acquire_many_owned(need).await;
            taken = Some(share.expect("it is never closed"));
        }
        let mut sealed = vec![0; len];
        stream.read_exact(&mut sealed).await.map_err(cut)?;
        Ok((sealed, taken))
    };
    let frame = timeout(FRAME, read).await.map_err(|_| Reason::Slow)??;
    let bytes = frame.0.len() as u64 + 4;
    port.traffic.of(Way::Stream).bytes_in.add(bytes);
    Ok(Some(frame))
}

/// Hands one message to the node, as soon as it has room.
async fn hand_up(port: &Port, mut arrival: Arrival) -> Result<(), Reason> {
    let end = Instant::now() + PATIENCE;
    while let Err(back) = (port.sink)(arrival) {
        if Instant::now() >= end {
            return Err(Reason::Queue);
        }
        arrival = back;
        sleep(AGAIN).await;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn inbound() -> Arc<Inbound> {
        Arc::new(Inbound {
            unauthenticated: Mutex::default(),
            authenticated: Mutex::default(),
            room: Arc::new(Semaphore::new(FRAMES_MAX)),
        })
    }

    fn ip(host: u8) -> IpAddr {
        IpAddr::from([127, 0, 0, host])
    }

    /// An unauthenticated connection whose task never ends by itself.
    fn arrives(inbound: &Inbound, nth: u64, host: u8) -> Option<SocketAddr> {
        let out = inbound.make_place(ip(host));
        let task = tokio::spawn(std::future::pending::<()>()).abort_handle();
        inbound.unauthenticated().push_back(Unauthenticated {
            nth,
            ip: ip(host),
            task,
        });
        out
    }

    #[tokio::test]
    async fn a_flood_of_one_address_pushes_out_its_own_calls_and_no_others() {
        let inbound = inbound();
        assert_eq!(arrives(&inbound, 0, 1), None);
        for nth in 1..200 {
            let out = arrives(&inbound, nth, 2);
            let expected = (nth > UNAUTHENTICATED_PER_IP as u64).then(|| SocketAddr::new(ip(2), 0));
            assert_eq!(out, expected, "{nth}");
        }
        let unauthenticated = inbound.unauthenticated();
        assert_eq!(unauthenticated.len(), UNAUTHENTICATED_PER_IP + 1);
        assert_eq!(unauthenticated[0].ip, ip(1));
    }

    #[tokio::test]
    async fn a_flood_of_many_addresses_pushes_out_the_oldest() {
        let inbound = inbound();
        for nth in 0..200 {
            let host = u8::try_from(nth).unwrap();
            arrives(&inbound, nth, host);
            assert!(inbound.unauthenticated().len() <= UNAUTHENTICATED_MAX);
        }
        assert_eq!(inbound.unauthenticated()[0].nth, 136);
        inbound.end_handshake(136);
        assert_eq!(inbound.unauthenticated().len(), UNAUTHENTICATED_MAX - 1);
    }

    #[test]
    fn seats_are_bounded_for_each_and_in_all_and_become_free_again() {
        let inbound = inbound();
        let from = |n: usize| {
            let port = u16::try_from(n + 1).unwrap();
            SocketAddr::new(ip(1), port)
        };
        let mut seats = Vec::new();
        for nth in 0..AUTHENTICATED_PER_PEER {
            seats.push(inbound.admit(from(0)).unwrap_or_else(|_| panic!("{nth}")));
        }
        assert_eq!(inbound.admit(from(0)).unwrap_err(), Reason::Crowded);
        for nth in 1..=AUTHENTICATED_MAX - AUTHENTICATED_PER_PEER {
            seats.push(inbound.admit(from(nth)).unwrap());
        }
        assert_eq!(inbound.admit(from(9_999)).unwrap_err(), Reason::Crowded);
        drop(seats);
        assert!(inbound.admit(from(0)).is_ok());
        assert!(inbound.authenticated.lock().unwrap().is_empty());
    }
}
