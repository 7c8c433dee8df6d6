//! Delays TCP packets at the router, because many kernels are built without `netem`.
//!
//! A packet socket copies each packet before nftables drops it, and a raw socket sends the copy
//! later. Unlike a TCP proxy, this also delays handshakes and acknowledgements, and it applies to
//! connections that are already open.

use std::io::Read;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use socket2::{Domain, Protocol, Socket, Type};

use super::{OBSERVER, ROUTER};

const ETH_P_IP: u16 = 0x0800;
const IPPROTO_TCP: u8 = 6;
const IPPROTO_RAW: i32 = 255;
/// The time to live of a packet that was delayed already. Hosts send with 64.
const RELAYED: u8 = 7;
/// Packets waiting for their time. Beyond this number they are lost, as on a real link.
const QUEUE: usize = 16_384;

/// Threads that run until the process exits.
#[derive(Debug)]
pub(super) struct Relay {
    round_trip_us: Arc<AtomicU64>,
}

impl Relay {
    pub(super) fn start() -> Result<Self> {
        let ip = Protocol::from(i32::from(ETH_P_IP.to_be()));
        let capture = Socket::new(Domain::PACKET, Type::DGRAM, Some(ip));
        let mut capture = capture.context("cannot open a packet socket")?;
        capture.set_recv_buffer_size(4 << 20)?;
        // Each queue has one delay, so its packets are due in order.
        let (to_hosts, to_router) = (sender()?, sender()?);
        let round_trip_us = Arc::new(AtomicU64::new(0));
        let setting = Arc::clone(&round_trip_us);
        thread::spawn(move || {
            let mut buffer = vec![0; 65_536];
            while let Ok(length) = capture.read(&mut buffer) {
                let packet = &buffer[..length];
                let round_trip = Duration::from_micros(setting.load(Relaxed));
                if round_trip.is_zero() || packet[9] != IPPROTO_TCP || packet[8] == RELAYED {
                    continue;
                }
                // Packets that this process sends are not captured, so responses take the whole delay.
                let (queue, delay) = match destination(packet) {
                    OBSERVER => continue,
                    ROUTER => (&to_router, round_trip),
                    _ => (&to_hosts, round_trip / 2),
                };
                let _ = queue.try_send((Instant::now() + delay, packet.to_vec()));
            }
        });
        Ok(Self { round_trip_us })
    }

    pub(super) fn set_round_trip(&self, round_trip: Duration) {
        let micros = u64::try_from(round_trip.as_micros()).unwrap_or(u64::MAX);
        self.round_trip_us.store(micros, Relaxed);
    }
}

/// Starts a thread that sends each packet when it is due.
fn sender() -> Result<mpsc::SyncSender<(Instant, Vec<u8>)>> {
    let socket = Socket::new(Domain::IPV4, Type::RAW, Some(IPPROTO_RAW.into()));
    let socket = socket.context("cannot open a raw socket")?;
    let (queue, packets) = mpsc::sync_channel::<(Instant, Vec<u8>)>(QUEUE);
    thread::spawn(move || {
        for (due, mut packet) in packets {
            packet[8] = RELAYED;
            set_tcp_checksum(&mut packet);
            thread::sleep(due.saturating_duration_since(Instant::now()));
            // Sending fails when a partition drops the packet.
            let _ = socket.send_to(&packet, &SocketAddr::from((destination(&packet), 0)).into());
        }
    });
    Ok(queue)
}

fn destination(packet: &[u8]) -> Ipv4Addr {
    Ipv4Addr::new(packet[16], packet[17], packet[18], packet[19])
}

/// The kernel leaves this checksum to the device, and veth never computes it (RFC 9293, 3.1).
fn set_tcp_checksum(packet: &mut [u8]) {
    let tcp = usize::from(packet[0] & 0x0f) * 4;
    packet[tcp + 16..tcp + 18].fill(0);
    let words = packet[12..20].chunks(2).chain(packet[tcp..].chunks(2));
    let word = |pair: &[u8]| usize::from(pair[0]) << 8 | usize::from(*pair.get(1).unwrap_or(&0));
    let mut sum = words.map(word).sum::<usize>() + usize::from(IPPROTO_TCP) + packet.len() - tcp;
    while sum > 0xffff {
        sum = (sum & 0xffff) + (sum >> 16);
    }
    packet[tcp + 16..tcp + 18].copy_from_slice(&(!(sum as u16)).to_be_bytes());
}
