//! Encrypted messages between nodes, as datagrams or streams on one cluster address.
//!
//! [`Transport`] runs the sockets on its own thread, passes received messages to a callback, and
//! provides non-blocking [`Sender`]s. `port.rs` handles datagrams, with replay protection in
//! `sessions.rs`; `outbound.rs` and `inbound.rs` handle streams. Where those do not reach a peer,
//! the router (`routing.rs`) uses two-way connections (`duplex.rs`). Traffic that exceeds a limit is
//! dropped, counted by [`Reason`] and logged at most once an hour per reason.
//! `docs/internals/wire.md` specifies the format and the guarantees.

mod address;
mod diagnose;
mod duplex;
mod entropy;
mod frame;
mod inbound;
mod keyring;
mod outbound;
mod own_address;
mod packet;
mod port;
mod replay_window;
mod routing;
mod seal;
mod sessions;
pub mod traffic;

use std::io;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::sync::Arc;
use std::thread::JoinHandle;

use base::{Duration, Way};
use links::Input;
use thiserror::Error;
use tokio::runtime::Builder;
use tokio::sync::{Semaphore, oneshot};

use outbound::Outbound;
use port::Port;
use routing::Routing;
use traffic::Traffic;

pub use address::Address;
pub use diagnose::JoinCause;
pub use frame::{DuplexHello, Frame, MESSAGE_EXTRA, MESSAGE_MAX, Position, length};
pub use inbound::{AUTHENTICATED_MAX, FRAMES_MAX, UNAUTHENTICATED_PER_IP};
pub use keyring::{Keyring, KeyringError, fresh_key};
pub use links::{Link, Route};
pub use own_address::{OwnAddress, choose_advertised, choose_listen, detect_advertised};
pub use packet::{Body, DATAGRAM_EXTRA, DATAGRAM_MAX, Header, PACKET_MAX, Packet};
pub use seal::Seal;
pub use traffic::reason::Reason;

/// The requested size of the kernel's UDP receive buffer, in bytes.
const RECEIVE_BUFFER: usize = 1 << 20;
/// How many ephemeral ports to try when the configured port is 0.
const PORTS_TRIED: usize = 16;

#[derive(Debug)]
pub struct Settings {
    /// The cluster address for both UDP and TCP. Port 0 selects a free port.
    pub listen: SocketAddr,
    /// The cluster label. Messages with a different label are dropped.
    pub label: Box<str>,
    /// The cluster keys. Without a key, `listen` must be a loopback address.
    pub keyring: Keyring,
    pub traffic: Arc<Traffic>,
    /// Whether to fall back to TCP and relays. Without it, the transport behaves like that of a
    /// release that has no router.
    pub has_router: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Arrival {
    /// The sender: a datagram's source, or the cluster address in a stream's hello.
    pub from: SocketAddr,
    /// Whether it arrived as a datagram or on a stream.
    pub way: Way,
    pub bytes: Vec<u8>,
}

/// An error from opening a transport or replacing its keys. No state has changed.
#[derive(Debug, Error)]
pub enum OpenError {
    /// A non-loopback address requires a key.
    #[error(
        "{0} is not a loopback address, but there is no cluster key; generate one with \
             `roundsman keygen` and set cluster.key_file, or use a loopback address"
    )]
    KeyRequired(SocketAddr),
    #[error("cannot listen on cluster address {address}: {source}")]
    Bind {
        address: SocketAddr,
        source: io::Error,
    },
    /// The thread or its runtime cannot be created.
    #[error("cannot start the cluster thread: {0}")]
    Thread(io::Error),
}

/// The bytes buffered for streams.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backlog {
    /// Bytes of frames that are being read or awaiting delivery; at most [`FRAMES_MAX`].
    pub incoming: usize,
    /// Bytes of messages queued for sending.
    pub outgoing: usize,
}

/// The sockets of one cluster address. Dropping it stops receiving. The address is released once
/// all [`Sender`]s are dropped too.
#[derive(Debug)]
pub struct Transport {
    sender: Sender,
    /// Dropping this stops the thread.
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Transport {
    /// Binds the address and starts listening on a new thread.
    ///
    /// `sink` is called on that thread for each message and must not block. If it returns the
    /// message as an error, a datagram is dropped and a stream retries.
    ///
    /// # Errors
    /// If the address cannot be bound or requires a key.
    pub fn open(
        settings: Settings,
        sink: impl Fn(Arrival) -> Result<(), Arrival> + Send + Sync + 'static,
    ) -> Result<Self, OpenError> {
        let address = settings.listen;
        require_key(address, &settings.keyring)?;
        let bound = bind(address).map_err(|source| OpenError::Bind { address, source })?;

        let runtime = Builder::new_current_thread()
            .enable_io()
            .enable_time()
            .build()
            .map_err(OpenError::Thread)?;

        let outbound = Arc::new(Outbound::new(runtime.handle().clone()));
        let port = Arc::new(Port::new(
            bound.address,
            bound.sending,
            Seal::new(&settings.label, settings.keyring),
            settings.traffic,
            Box::new(sink),
            settings.has_router,
        ));

        let routing = settings
            .has_router
            .then(|| Arc::new(Routing::new(port.address)));
        if let Some(routing) = &routing {
            let _ = port.traffic.routing.set(Arc::clone(routing));
        }
        let sender = Sender {
            port,
            outbound,
            routing,
            frames: Arc::new(Semaphore::new(FRAMES_MAX)),
        };

        let (stop, stopped) = oneshot::channel();
        let sockets = (bound.datagrams, bound.listener);
        let serving = serve(sender.clone(), sockets, stopped);
        let thread = std::thread::Builder::new()
            .name("cluster".into())
            .spawn(move || runtime.block_on(serving))
            .map_err(OpenError::Thread)?;
        Ok(Self {
            sender,
            stop: Some(stop),
            thread: Some(thread),
        })
    }

    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.sender.port.address
    }

    /// Sets the address that this node announces to its peers, which is the bound address at first.
    /// It can change while the node runs.
    pub fn advertise(&self, address: SocketAddr) {
        self.sender.port.advertised.store(Arc::new(address));
        self.sender.route(Input::Moved(address));
    }

    /// Returns a handle for sending from any thread.
    #[must_use]
    pub fn sender(&self) -> Sender {
        self.sender.clone()
    }

    /// The bytes currently buffered for streams.
    #[must_use]
    pub fn backlog(&self) -> Backlog {
        Backlog {
            incoming: FRAMES_MAX - self.sender.frames.available_permits(),
            outgoing: self.sender.outbound.waiting(),
        }
    }

    /// The peer that rejected this node because another running node has the same cluster address.
    #[must_use]
    pub fn rejected_by(&self) -> Option<SocketAddr> {
        self.sender.routing.as_ref()?.rejected_by.get().copied()
    }

    /// Replaces the keys for all further traffic.
    ///
    /// # Errors
    /// [`OpenError::KeyRequired`] if the keyring is empty and the address is not a loopback
    /// address.
    pub fn rekey(&self, keyring: Keyring) -> Result<(), OpenError> {
        require_key(self.address(), &keyring)?;
        self.sender.port.seal.rekey(keyring);
        Ok(())
    }

    /// Closes the transport once queued stream messages are sent, or after `timeout`.
    pub fn close(self, timeout: Duration) {
        let end = std::time::Instant::now() + timeout;
        while self.backlog().outgoing > 0 && std::time::Instant::now() < end {
            std::thread::sleep(Duration::from_millis(2));
        }
    }
}

impl Drop for Transport {
    fn drop(&mut self) {
        drop(self.stop.take());
        if let Some(thread) = self.thread.take() {
            // A panic in the thread has already been reported.
            let _ = thread.join();
        }
    }
}

/// Sends messages from a [`Transport`]'s address. It is cheap to clone and never blocks.
#[derive(Clone, Debug)]
pub struct Sender {
    port: Arc<Port>,
    outbound: Arc<Outbound>,
    routing: Option<Arc<Routing>>,
    /// One permit per byte of frames that are being read or awaiting delivery.
    frames: Arc<Semaphore>,
}

impl Sender {
    /// Sends a message of at most [`DATAGRAM_MAX`] or [`MESSAGE_MAX`] bytes. A message that cannot
    /// be sent or queued immediately is dropped and counted.
    pub fn send(&self, to: SocketAddr, way: Way, bytes: Vec<u8>) {
        match way {
            Way::Datagram if bytes.len() > DATAGRAM_MAX => {
                self.port.dropped(way, Reason::Oversized, to)
            }
            Way::Stream if bytes.len() > MESSAGE_MAX => {
                self.port.dropped(way, Reason::Oversized, to)
            }
            _ if self.routing.is_some() => drop(self.route(Input::Send(to, way, bytes))),
            Way::Datagram => self.port.send(to, bytes),
            Way::Stream => self.outbound.queue(self, to, bytes),
        }
    }
}

fn require_key(address: SocketAddr, keyring: &Keyring) -> Result<(), OpenError> {
    if keyring.is_plain() && !address.ip().to_canonical().is_loopback() {
        return Err(OpenError::KeyRequired(address));
    }
    Ok(())
}

async fn receive_datagrams(sender: &Sender, socket: tokio::net::UdpSocket) {
    // The extra byte detects oversized datagrams.
    let mut buffer = vec![0; PACKET_MAX + 1];
    let route = |input| drop(sender.route(input));
    loop {
        match socket.recv_from(&mut buffer).await {
            Ok((len, from)) => sender.port.receive(from, &mut buffer[..len], route),
            Err(error) => {
                tracing::debug!(event = "datagram_receive_failed", %error, "cannot receive a cluster datagram");
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        }
    }
}

/// The non-blocking sockets of one address.
struct Bound {
    address: SocketAddr,
    datagrams: UdpSocket,
    /// The same socket as `datagrams`.
    sending: UdpSocket,
    listener: TcpListener,
}

fn bind(address: SocketAddr) -> io::Result<Bound> {
    let mut tried = 1;
    loop {
        match bind_both(address) {
            // The port chosen for UDP may be in use for TCP.
            Err(_) if address.port() == 0 && tried < PORTS_TRIED => tried += 1,
            end => return end,
        }
    }
}

fn bind_both(address: SocketAddr) -> io::Result<Bound> {
    use socket2::{Domain, Socket, Type};
    let socket = Socket::new(Domain::for_address(address), Type::DGRAM, None)?;
    // A smaller buffer only loses datagrams in bursts, so failure is harmless.
    let _ = socket.set_recv_buffer_size(RECEIVE_BUFFER);
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    let datagrams = UdpSocket::from(socket);
    let address = datagrams.local_addr()?;
    let listener = TcpListener::bind(address)?;
    listener.set_nonblocking(true)?;
    Ok(Bound {
        address,
        sending: datagrams.try_clone()?,
        datagrams,
        listener,
    })
}

/// Listens until `stopped` resolves. Open connections close when the runtime is dropped.
async fn serve(
    sender: Sender,
    (datagrams, listener): (UdpSocket, TcpListener),
    stopped: oneshot::Receiver<()>,
) {
    let datagrams = tokio::net::UdpSocket::from_std(datagrams);
    let listener = tokio::net::TcpListener::from_std(listener);
    let (Ok(datagrams), Ok(listener)) = (datagrams, listener) else {
        unreachable!("both sockets are non-blocking, and the runtime has I/O enabled");
    };
    tokio::select! {
        () = receive_datagrams(&sender, datagrams) => {}
        () = inbound::accept_connections(&sender, listener) => {}
        () = sender.keep_time() => {}
        _ = stopped => {}
    }
}
