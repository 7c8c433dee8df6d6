//! Captures IP packets and sends them on later, because many kernels are built without `netem`.
//!
//! Unlike a TCP proxy, this also delays handshakes and acknowledgements, and it applies to
//! connections that are already open. The threads run until the process exits.

use std::io::Read;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use socket2::{Domain, Protocol, Socket, Type};

/// The protocol number of TCP, in byte 9 of a packet.
pub const TCP: u8 = 6;
pub const UDP: u8 = 17;
const IPPROTO_RAW: i32 = 255;
const ETH_P_IP: u16 = 0x0800;
/// Packets waiting for their time. Beyond this number they are lost, as on a real link.
const QUEUE: usize = 16_384;

/// Passes a copy of each IPv4 packet that arrives in this thread's namespace to `receive`, even if
/// nftables then drops the packet.
pub fn capture(mut receive: impl FnMut(&mut [u8]) + Send + 'static) -> Result<()> {
    let ip = Protocol::from(i32::from(ETH_P_IP.to_be()));
    let socket = Socket::new(Domain::PACKET, Type::DGRAM, Some(ip));
    let mut socket = socket.context("cannot open a packet socket")?;
    socket.set_recv_buffer_size(4 << 20)?;
    thread::spawn(move || {
        let mut buffer = vec![0; 65_536];
        while let Ok(length) = socket.read(&mut buffer) {
            receive(&mut buffer[..length]);
        }
    });
    Ok(())
}

/// Sends packets in order, so each delay needs a link of its own.
#[derive(Debug)]
pub struct Link(mpsc::SyncSender<(Instant, Vec<u8>)>);

impl Link {
    /// A link that sends from this thread's namespace.
    pub fn new() -> Result<Self> {
        let socket = Socket::new(Domain::IPV4, Type::RAW, Some(IPPROTO_RAW.into()));
        let socket = socket.context("cannot open a raw socket")?;
        let (queue, packets) = mpsc::sync_channel::<(Instant, Vec<u8>)>(QUEUE);
        thread::spawn(move || {
            for (due, mut packet) in packets {
                set_checksum(&mut packet);
                thread::sleep(due.saturating_duration_since(Instant::now()));
                let [_, to] = addresses(&packet);
                // Sending fails when a partition drops the packet, or its namespace is gone.
                let _ = socket.send_to(&packet, &SocketAddr::from((to, 0)).into());
            }
        });
        Ok(Self(queue))
    }

    pub fn send(&self, packet: &[u8], delay: Duration) {
        let _ = self.0.try_send((Instant::now() + delay, packet.to_vec()));
    }
}

/// The source and the destination of a packet.
#[must_use]
pub fn addresses(packet: &[u8]) -> [Ipv4Addr; 2] {
    [12, 16].map(|at| Ipv4Addr::from([0, 1, 2, 3].map(|nth| packet[at + nth])))
}

/// Computes the TCP or UDP checksum, which the sender's kernel has left to the network device.
fn set_checksum(packet: &mut [u8]) {
    let (header, segment) = packet.split_at_mut(usize::from(packet[0] & 15) * 4);
    let is_fragment = u16::from_be_bytes([header[6], header[7]]) & 0x3fff != 0;
    let at = match header[9] {
        TCP if !is_fragment => 16,
        UDP if !is_fragment => 6,
        _ => return,
    };
    segment[at..at + 2].fill(0);
    let pairs = header[12..20].chunks(2).chain(segment.chunks(2));
    let values =
        pairs.map(|pair| usize::from(pair[0]) << 8 | usize::from(*pair.get(1).unwrap_or(&0)));
    let sum = values.sum::<usize>() + usize::from(header[9]) + segment.len();
    let checksum = u16::try_from(0xffff - sum % 0xffff).expect("at most 0xffff");
    segment[at..at + 2].copy_from_slice(&checksum.to_be_bytes());
}
