//! Test fixtures: a transport with an inbox, and a raw stream client.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

use base::Way;
use roundsman_transport::traffic::Traffic;
use roundsman_transport::{
    Arrival, Frame, Keyring, Position, Reason, Seal, Settings, Transport, fresh_key,
};
use testkit::wait_until;

pub(crate) fn key() -> String {
    fresh_key().expose().to_owned()
}

pub(crate) fn ring(keys: &[&str]) -> Keyring {
    Keyring::parse(&keys.join("\n")).expect("keys")
}

/// Two nodes with the same new key.
pub(crate) fn pair() -> (Peer, Peer) {
    let keys = ring(&[&key()]);
    (Peer::open("", keys.clone()), Peer::open("", keys))
}

/// The settings of a transport with a router and without a label.
pub(crate) fn settings(listen: &str, keyring: Keyring) -> Settings {
    Settings {
        listen: listen.parse().expect("an address"),
        label: "".into(),
        keyring,
        traffic: Arc::default(),
        has_router: true,
    }
}

/// A transport and the messages that it received.
pub(crate) struct Peer {
    pub(crate) transport: Transport,
    pub(crate) traffic: Arc<Traffic>,
    inbox: Arc<Mutex<Vec<Arrival>>>,
    /// Simulates a full inbox.
    pub(crate) is_full: Arc<AtomicBool>,
}

impl Peer {
    /// Listens on a free loopback port.
    pub(crate) fn open(label: &str, ring: Keyring) -> Self {
        Self::at("127.0.0.1:0", label, ring)
    }

    /// Has no router, so that it sends only the packets that a test expects.
    pub(crate) fn at(listen: &str, label: &str, keyring: Keyring) -> Self {
        Self::new(listen, label, keyring, false)
    }

    pub(crate) fn routed(listen: &str, keyring: &Keyring) -> Self {
        Self::new(listen, "", keyring.clone(), true)
    }

    fn new(listen: &str, label: &str, keyring: Keyring, has_router: bool) -> Self {
        crate::logs::capture();
        let inbox: Arc<Mutex<Vec<Arrival>>> = Arc::default();
        let is_full: Arc<AtomicBool> = Arc::default();
        let settings = Settings {
            label: label.into(),
            has_router,
            ..settings(listen, keyring)
        };
        let traffic = Arc::clone(&settings.traffic);
        let (full, received) = (Arc::clone(&is_full), Arc::clone(&inbox));
        let transport = Transport::open(settings, move |arrival| {
            if full.load(Relaxed) {
                return Err(arrival);
            }
            received.lock().expect("not poisoned").push(arrival);
            Ok(())
        });
        Self {
            transport: transport.expect("it opens"),
            traffic,
            inbox,
            is_full,
        }
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.transport.address()
    }

    pub(crate) fn send(&self, to: SocketAddr, way: Way, text: &str) {
        self.transport.sender().send(to, way, text.into());
    }

    pub(crate) fn inbox(&self) -> Vec<Arrival> {
        self.inbox.lock().expect("not poisoned").clone()
    }

    /// The messages received so far, as text.
    pub(crate) fn texts(&self) -> Vec<String> {
        let text = |a: Arrival| String::from_utf8(a.bytes).expect("text");
        self.inbox().into_iter().map(text).collect()
    }

    pub(crate) fn wait_for(&self, texts: &[&str]) {
        wait_until(&format!("{texts:?}"), || self.texts() == texts);
    }

    /// Waits until this message has arrived from this sender and in this way.
    #[track_caller]
    pub(crate) fn wait_for_arrival(&self, from: SocketAddr, way: Way, text: &str) {
        let is_it = |it: &Arrival| (it.from, it.way, &*it.bytes) == (from, way, text.as_bytes());
        wait_until(text, || self.inbox().iter().any(is_it));
    }

    pub(crate) fn dropped(&self, way: Way, reason: Reason) -> u64 {
        self.traffic.of(way).dropped(reason).get()
    }

    /// Waits until exactly `count` messages have arrived.
    #[track_caller]
    pub(crate) fn wait_for_count(&self, count: usize) {
        wait_until(&format!("{count} messages"), || self.inbox().len() == count);
    }

    /// Waits until exactly `count` messages have been dropped for any of `reasons`.
    #[track_caller]
    pub(crate) fn wait_for_drops(&self, way: Way, reasons: &[Reason], count: u64) {
        let dropped = || reasons.iter().map(|it| self.dropped(way, *it)).sum::<u64>();
        wait_until(&format!("{count} of {reasons:?}"), || dropped() == count);
    }

    /// The non-zero drop counts for `way`.
    pub(crate) fn drops(&self, way: Way) -> Vec<(Reason, u64)> {
        Reason::ALL
            .into_iter()
            .map(|reason| (reason, self.dropped(way, reason)))
            .filter(|&(_, n)| n > 0)
            .collect()
    }

    pub(crate) fn dropped_in_all(&self, way: Way) -> u64 {
        self.drops(way).iter().map(|(_, n)| n).sum()
    }
}

/// A raw stream client that can send arbitrary bytes.
pub(crate) struct Client {
    pub(crate) stream: TcpStream,
    pub(crate) position: Position,
}

impl Client {
    pub(crate) fn connect(to: SocketAddr) -> Self {
        let mut stream = TcpStream::connect(to).expect("it listens");
        let mut greeting = [0; 17];
        stream.read_exact(&mut greeting).expect("a greeting");
        let position = Position::greeted(&greeting).expect("of our version");
        Self { stream, position }
    }

    /// The bytes of the next frame on this connection.
    pub(crate) fn frame(&mut self, seal: &Seal, frame: &Frame<'_>) -> Vec<u8> {
        let mut out = vec![0; 4];
        seal.close(&self.position.step(), &mut out, |out| frame.encode(out));
        let len = u32::try_from(out.len() - 4).expect("short");
        out[..4].copy_from_slice(&len.to_be_bytes());
        out
    }

    /// The bytes of a hello from this port of 127.0.0.1.
    pub(crate) fn hello(&mut self, seal: &Seal, port: u16) -> Vec<u8> {
        self.frame(seal, &Frame::Hello(([127, 0, 0, 1], port).into()))
    }

    pub(crate) fn send(&mut self, bytes: &[u8]) {
        // The server may have closed the connection already.
        let _ = self.stream.write_all(bytes);
    }

    /// Sends `bytes`, closes the write side, and waits for the server to close.
    pub(crate) fn send_last(mut self, bytes: &[u8]) {
        self.send(bytes);
        let _ = self.stream.shutdown(std::net::Shutdown::Write);
        let _ = self.stream.read_to_end(&mut Vec::new());
    }
}
