//! Datagrams and streams on one cluster address, for both protocols.
//!
//! A message is one byte for the protocol, followed by its payload. Over UDP it is one datagram.
//! Over TCP it has a length prefix, on a persistent one-way connection. A connection starts with
//! the sender's cluster address, because its source port does not identify it. Every queue, length
//! and number of connections is bounded. The excess is counted and dropped, because both protocols
//! retry. Does not know what is in a message.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use base::{Duration, Way};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream, UdpSocket};
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio::time::timeout;

/// The maximum size of a datagram, including the protocol byte.
const DATAGRAM_MAX: usize = 1_500;
/// The maximum size of a stream message, including the protocol byte.
const MESSAGE_MAX: usize = 1 << 20;
/// The maximum number of messages queued for one peer's stream.
const WAITING_MAX: usize = 64;
/// The maximum number of connections in each direction.
const CONNECTIONS_MAX: usize = 256;
/// The timeout for connecting, and for the hello.
const CONNECT: Duration = Duration::from_secs(2);
/// A connection that is idle for this long is closed.
const IDLE: Duration = Duration::from_secs(60);
/// The first bytes of each connection, so that other protocols are rejected.
const HELLO: [u8; 4] = *b"rkv1";

/// The protocol to which a message belongs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// The members' protocol.
    Membership = 1,
    /// The store's protocol.
    Store = 2,
}

/// A received message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Arrival {
    /// The message's protocol.
    pub room: Protocol,
    /// The sender's cluster address.
    pub from: SocketAddr,
    /// Whether it was a datagram or a stream message.
    pub way: Way,
    /// The payload.
    pub bytes: Vec<u8>,
}

impl Arrival {
    /// Splits off the protocol byte. Returns `None` for an unknown protocol.
    fn new(from: SocketAddr, way: Way, message: &[u8]) -> Option<Self> {
        let (tag, bytes) = message.split_first()?;
        let room = match tag {
            1 => Protocol::Membership,
            2 => Protocol::Store,
            _ => return None,
        };
        Some(Self {
            room,
            from,
            way,
            bytes: bytes.to_vec(),
        })
    }
}

/// Counts the messages in both directions that were dropped as invalid or beyond a limit.
#[derive(Clone, Debug, Default)]
struct Dropped(Arc<AtomicU64>);

impl Dropped {
    fn one(&self) {
        self.0.fetch_add(1, Relaxed);
    }
}

/// One cluster address: a UDP socket, a TCP listener, and a stream to each peer that needs one.
#[derive(Debug)]
pub struct Sockets {
    address: SocketAddr,
    udp: Arc<UdpSocket>,
    streams: BTreeMap<SocketAddr, mpsc::Sender<Vec<u8>>>,
    dropped: Dropped,
    /// The UDP and TCP listeners, which end when this is dropped.
    _listeners: JoinSet<()>,
}

impl Sockets {
    /// Listens on `address` and passes all messages to `inbox`. A full inbox makes streams wait and
    /// drops datagrams.
    ///
    /// # Errors
    /// When the address can't be bound.
    pub async fn open<E>(address: SocketAddr, inbox: mpsc::Sender<E>) -> io::Result<Self>
    where
        E: From<Arrival> + Send + 'static,
    {
        let udp = Arc::new(UdpSocket::bind(address).await?);
        let tcp = TcpListener::bind(address).await?;
        // A first `try_send_to` fails unless the runtime has seen that the socket can be written.
        udp.writable().await?;
        let dropped = Dropped::default();
        let mut listeners = JoinSet::new();
        listeners.spawn(receive_datagrams(
            Arc::clone(&udp),
            inbox.clone(),
            dropped.clone(),
        ));
        listeners.spawn(accept_connections(tcp, inbox, dropped.clone()));
        Ok(Self {
            address,
            udp,
            streams: BTreeMap::new(),
            dropped,
            _listeners: listeners,
        })
    }

    /// How many messages in both directions were dropped as invalid or beyond a limit.
    #[must_use]
    pub fn dropped(&self) -> u64 {
        self.dropped.0.load(Relaxed)
    }

    /// Sends one message; never waits. What can't be sent is counted and dropped.
    pub fn send(&mut self, protocol: Protocol, to: SocketAddr, way: Way, bytes: &[u8]) {
        let message = [&[protocol as u8], bytes].concat();
        let is_sent = match way {
            Way::Datagram => self.udp.try_send_to(&message, to).is_ok(),
            Way::Stream => message.len() <= MESSAGE_MAX && self.queue(to, message),
        };
        if !is_sent {
            self.dropped.one();
        }
    }

    /// Queues `message` on the stream to `to`, which is opened if necessary.
    fn queue(&mut self, to: SocketAddr, mut message: Vec<u8>) -> bool {
        use mpsc::error::TrySendError::{Closed, Full};
        if let Some(stream) = self.streams.get(&to) {
            match stream.try_send(message) {
                Ok(()) => return true,
                Err(Full(_)) => return false,
                Err(Closed(back)) => message = back,
            }
        }
        self.streams.retain(|_, stream| !stream.is_closed());
        if self.streams.len() >= CONNECTIONS_MAX {
            return false;
        }
        let (stream, waiting) = mpsc::channel(WAITING_MAX);
        stream.try_send(message).expect("an empty queue has room");
        self.streams.insert(to, stream);
        tokio::spawn(send_stream(self.address, to, waiting, self.dropped.clone()));
        true
    }
}

async fn receive_datagrams<E: From<Arrival>>(
    udp: Arc<UdpSocket>,
    inbox: mpsc::Sender<E>,
    dropped: Dropped,
) {
    let mut buffer = [0; DATAGRAM_MAX + 1];
    while !inbox.is_closed() {
        // An error reports that an earlier datagram went to a closed port.
        let Ok((len, from)) = udp.recv_from(&mut buffer).await else {
            continue;
        };
        let arrival = Arrival::new(from, Way::Datagram, &buffer[..len]);
        let arrival = arrival.filter(|_| len <= DATAGRAM_MAX);
        let is_taken = arrival.is_some_and(|arrival| inbox.try_send(arrival.into()).is_ok());
        if !is_taken {
            dropped.one();
        }
    }
}

async fn accept_connections<E>(tcp: TcpListener, inbox: mpsc::Sender<E>, dropped: Dropped)
where
    E: From<Arrival> + Send + 'static,
{
    let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    while !inbox.is_closed() {
        let Ok((stream, _)) = tcp.accept().await else {
            // Most likely out of descriptors: try again when some may be free.
            tokio::time::sleep(Duration::from_millis(100)).await;
            continue;
        };
        let Ok(permit) = Arc::clone(&permits).try_acquire_owned() else {
            dropped.one();
            continue;
        };
        let (inbox, dropped) = (inbox.clone(), dropped.clone());
        tokio::spawn(async move {
            if receive_stream(stream, &inbox).await.is_err() {
                dropped.one();
            }
            drop(permit);
        });
    }
}

fn invalid() -> io::Error {
    io::ErrorKind::InvalidData.into()
}

/// Receives messages until the peer closes the connection. Fails on invalid bytes.
async fn receive_stream<E: From<Arrival>>(
    mut stream: TcpStream,
    inbox: &mpsc::Sender<E>,
) -> io::Result<()> {
    let from = timeout(CONNECT, read_hello(&mut stream)).await??;
    if from.ip() != stream.peer_addr()?.ip() {
        return Err(invalid());
    }

    loop {
        let Ok(Ok(len)) = timeout(IDLE + CONNECT, stream.read_u32()).await else {
            return Ok(());
        };
        let len = usize::try_from(len).map_err(|_| invalid())?;
        if len > MESSAGE_MAX {
            return Err(invalid());
        }

        // The buffer grows with the received bytes, so that a false length allocates nothing.
        let mut message = Vec::new();
        let mut part = (&mut stream).take(len as u64);
        timeout(IDLE, part.read_to_end(&mut message)).await??;

        let arrival = Arrival::new(from, Way::Stream, &message);
        let arrival = arrival.filter(|_| message.len() == len);
        let event = arrival.ok_or_else(invalid)?.into();
        if inbox.send(event).await.is_err() {
            return Ok(());
        }
    }
}

async fn read_hello(stream: &mut TcpStream) -> io::Result<SocketAddr> {
    let mut hello = [0; HELLO.len()];
    stream.read_exact(&mut hello).await?;
    if hello != HELLO {
        return Err(invalid());
    }
    let mut name = vec![0; usize::from(stream.read_u8().await?)];
    stream.read_exact(&mut name).await?;
    let name = std::str::from_utf8(&name).map_err(|_| invalid())?;
    name.parse().map_err(|_| invalid())
}

/// Sends messages to one peer until the connection is idle or fails.
async fn send_stream(
    me: SocketAddr,
    to: SocketAddr,
    mut waiting: mpsc::Receiver<Vec<u8>>,
    dropped: Dropped,
) {
    if let Ok(Ok(stream)) = timeout(CONNECT, connect(me, to)).await {
        let (mut reading, mut writing) = stream.into_split();
        loop {
            let message = tokio::select! {
                message = timeout(IDLE, waiting.recv()) => message,
                // The peer never writes here, so a completed read means that it has closed.
                _ = reading.read_u8() => break,
            };
            let Ok(Some(message)) = message else { break };
            let sent = timeout(IDLE, write(&mut writing, &message)).await;
            if !matches!(sent, Ok(Ok(()))) {
                dropped.one();
                break;
            }
        }
    }

    waiting.close();
    while waiting.recv().await.is_some() {
        dropped.one();
    }
}

/// Connects from our own address, so that the peer can compare it with the hello.
async fn connect(me: SocketAddr, to: SocketAddr) -> io::Result<TcpStream> {
    let socket = if to.is_ipv4() {
        TcpSocket::new_v4()
    } else {
        TcpSocket::new_v6()
    }?;
    socket.bind(SocketAddr::new(me.ip(), 0))?;
    let mut stream = socket.connect(to).await?;
    stream.set_nodelay(true)?;
    let name = me.to_string();
    let len = u8::try_from(name.len()).expect("an address as text is under 60 bytes");
    let hello = [&HELLO[..], &[len], name.as_bytes()].concat();
    stream.write_all(&hello).await?;
    Ok(stream)
}

async fn write(writing: &mut (impl AsyncWriteExt + Unpin), message: &[u8]) -> io::Result<()> {
    let len = u32::try_from(message.len()).expect("bounded by MESSAGE_MAX");
    // One write, so that a short message is one packet.
    let framed = [&len.to_be_bytes()[..], message].concat();
    writing.write_all(&framed).await
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn pair() -> (Sockets, Sockets, mpsc::Receiver<Arrival>) {
        let free = || {
            let any = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
            any.local_addr().expect("it is bound")
        };
        let (inbox, _) = mpsc::channel::<Arrival>(1);
        let alice = Sockets::open(free(), inbox).await.expect("it was free");
        let (inbox, outbox) = mpsc::channel(16);
        let bob = Sockets::open(free(), inbox).await.expect("it was free");
        (alice, bob, outbox)
    }

    #[tokio::test]
    async fn datagrams_and_streams_carry_whole_messages_and_the_senders_cluster_address() {
        let (mut alice, bob, mut received) = pair().await;
        for (way, room) in [
            (Way::Datagram, Protocol::Membership),
            (Way::Stream, Protocol::Store),
        ] {
            alice.send(room, bob.address, way, b"hello");
            let expected = Arrival {
                room,
                from: alice.address,
                way,
                bytes: b"hello".to_vec(),
            };
            assert_eq!(received.recv().await, Some(expected));
        }
    }

    #[tokio::test]
    async fn a_long_message_arrives_whole_and_in_order() {
        let (mut alice, bob, mut received) = pair().await;
        let long = vec![7; MESSAGE_MAX - 1];
        alice.send(Protocol::Store, bob.address, Way::Stream, &long);
        alice.send(Protocol::Store, bob.address, Way::Stream, b"short");
        assert_eq!(received.recv().await.unwrap().bytes.len(), long.len());
        assert_eq!(received.recv().await.unwrap().bytes, b"short");
        alice.send(
            Protocol::Store,
            bob.address,
            Way::Stream,
            &[long, vec![7]].concat(),
        );
        assert_eq!(alice.dropped(), 1, "one byte too long");
    }

    #[tokio::test]
    async fn a_connection_with_invalid_bytes_is_closed_and_counted() {
        let (_alice, bob, mut received) = pair().await;
        let name = b"127.0.0.1:9";
        let hello = [&HELLO[..], &[11], name].concat();
        let too_long = [&hello[..], &u32::MAX.to_be_bytes()].concat();
        let elsewhere = [&HELLO[..], &[11], b"127.0.0.2:9"].concat();
        let unknown_protocol = [&hello[..], &[0, 0, 0, 1, 9]].concat();
        for (nth, bytes) in [
            &b"GET / HTTP/1.1\r\n"[..],
            &too_long,
            &elsewhere,
            &unknown_protocol,
        ]
        .into_iter()
        .enumerate()
        {
            let mut client = TcpStream::connect(bob.address).await.unwrap();
            client.write_all(bytes).await.unwrap();
            let mut answer = Vec::new();
            let _ = client.read_to_end(&mut answer).await;
            assert!(answer.is_empty());
            while bob.dropped() < nth as u64 + 1 {
                tokio::task::yield_now().await;
            }
        }
        assert!(received.try_recv().is_err());
    }

    #[tokio::test]
    async fn a_restarted_peer_gets_a_new_connection() {
        let (mut alice, bob, received) = pair().await;
        let address = bob.address;
        alice.send(Protocol::Store, address, Way::Stream, b"to the first");
        drop((bob, received));
        let (inbox, mut received) = mpsc::channel::<Arrival>(16);
        // The old listeners end when the runtime next polls them.
        let _bob = loop {
            match Sockets::open(address, inbox.clone()).await {
                Ok(bob) => break bob,
                Err(_) => tokio::task::yield_now().await,
            }
        };
        // Messages on the old connection are lost, and a protocol would repeat them.
        while received.try_recv().is_err() {
            alice.send(Protocol::Store, address, Way::Stream, b"to the second");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
}
