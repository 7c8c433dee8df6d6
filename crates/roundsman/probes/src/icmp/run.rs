//! The ICMP check, and the echo implementation that it shares with `/probe`.
//!
//! On Linux, a process whose group is in `net.ipv4.ping_group_range` may ping with a datagram
//! socket. Otherwise it needs a raw socket, which requires `CAP_NET_RAW`.

use std::cell::Cell;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use model::{Detail, InconclusiveReason, Phase, Reason};
use net::{ProbeError, each_address};
use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::UdpSocket;
use tokio::time::timeout;

use crate::Run;

/// Type, code, checksum, identifier and sequence number.
const HEADER: usize = 8;
const IP_HEADER_MAX: usize = 60;
/// The number of random bytes by which a probe recognizes its replies.
const TOKEN: usize = 16;

/// Docker refuses `--sysctl` for a container in the host's network.
const NOT_PERMITTED: &str = "no permission to send pings: add the process's group to the sysctl \
    net.ipv4.ping_group_range, or grant CAP_NET_RAW; for a container in the host's network, run \
    `sysctl -w net.ipv4.ping_group_range=\"0 2147483647\"` on the host";

/// The number of requests to send, and of replies that must arrive.
pub(crate) struct PreparedIcmp {
    pub(crate) packets: u8,
    pub(crate) needed: u8,
    /// See [`PingOptions::ttl`].
    pub(crate) ttl: u8,
}

/// Pings each address of the target until one replies.
pub(crate) async fn run(run: &Run<'_>, icmp: &PreparedIcmp) -> Result<(), ProbeError> {
    let responder = Cell::new(None);
    let attempt = async |address: SocketAddr| ping(run, address, icmp, &responder).await;
    each_address(run, &responder, attempt).await
}

/// Spreads the requests over half of the timeout, and stops when enough replies have arrived.
async fn ping(
    run: &Run<'_>,
    address: SocketAddr,
    icmp: &PreparedIcmp,
    responder: &Cell<Option<SocketAddr>>,
) -> Result<(), ProbeError> {
    let options = PingOptions {
        ttl: icmp.ttl.into(),
        ..PingOptions::default()
    };
    let mut pinger = Pinger::open(run, address, &options)?;
    let remaining = || run.until.saturating_duration_since(Instant::now());
    let interval = remaining() / 2 / u32::from(icmp.packets);

    for sent in 1..=icmp.packets {
        pinger.send().await?;
        // The last wait ends just before the check's timeout, so that the loss can be reported.
        let is_last = sent == icmp.packets;
        let wait = if is_last {
            remaining() / 20 * 19
        } else {
            interval
        };
        let result = timeout(wait, pinger.receive(icmp.needed)).await;
        if pinger.round_trips().next().is_some() {
            responder.set(responder.get().or(Some(address)));
        }

        if let Ok(result) = result {
            let count = u32::try_from(pinger.round_trips().count()).unwrap_or(u32::MAX);
            if icmp.packets > 1 && count > 0 {
                // The intervals between requests are not latency.
                run.trace.exclude_elapsed();
                run.trace
                    .took(pinger.round_trips().sum::<Duration>() / count);
            }
            return result;
        }
    }

    let lost = usize::from(icmp.packets) - pinger.round_trips().count();
    let ip = pinger.address.ip();
    let detail = Detail::LostPackets {
        lost,
        sent: usize::from(icmp.packets),
        rest: &format!("to {ip} lost"),
    }
    .to_string();
    Err(ProbeError::new(Reason::Timeout(Phase::Processing), detail))
}

/// The settings in which native checks and `/probe` differ.
#[derive(Default)]
pub(crate) struct PingOptions {
    /// The payload size in bytes, or 0 for the default.
    pub(crate) payload: usize,
    /// The TTL or hop limit, or 0 for the system's default.
    pub(crate) ttl: u32,
    /// Try a raw socket first. Only a raw IPv4 socket reveals the TTL of a reply.
    pub(crate) prefers_raw: bool,
    /// Fail instead of fragmenting an IPv4 packet.
    pub(crate) dont_fragment: bool,
}

/// Sends echo requests to one address and matches the replies.
pub(crate) struct Pinger {
    socket: UdpSocket,
    is_raw: bool,
    address: SocketAddr,
    /// The most recent request. The last byte of its sequence number is an index into `echoes`.
    packet: Vec<u8>,
    /// The send time of each request, and its round-trip time once the reply has arrived.
    echoes: Vec<(Instant, Option<Duration>)>,
    /// The TTL of the last reply, if the socket reveals it.
    pub(crate) reply_ttl: Option<u8>,
}

impl Pinger {
    /// Opens a socket to `address`. The caller must check that the address is allowed.
    pub(crate) fn open(
        run: &Run<'_>,
        address: SocketAddr,
        options: &PingOptions,
    ) -> Result<Self, ProbeError> {
        run.enter(Phase::Processing);
        run.trace.connecting(address);
        let opened = open_socket(address, run.options.source(), options)
            .and_then(|(socket, is_raw)| Self::new(socket, is_raw, address, options.payload));
        opened.map_err(|error| match error.kind() {
            io::ErrorKind::PermissionDenied => {
                ProbeError::local(InconclusiveReason::Unable, NOT_PERMITTED)
            }
            io::ErrorKind::AddrNotAvailable if let Some(source) = run.options.source() => {
                let detail = format!("the source address {source} is not an address of this node");
                ProbeError::local(InconclusiveReason::Unable, detail)
            }
            _ => ProbeError::io(&error, Phase::Processing, Some(address)),
        })
    }

    fn new(socket: UdpSocket, is_raw: bool, address: SocketAddr, size: usize) -> io::Result<Self> {
        let mut packet = vec![0; HEADER + TOKEN];
        packet[0] = if address.is_ipv4() { 8 } else { 128 };
        // The identifier and sequence number are random too, as the payload may be short.
        getrandom::fill(&mut packet[4..]).map_err(io::Error::other)?;
        if size > 0 {
            packet.resize(HEADER + size, 0);
        }
        Ok(Self {
            socket,
            is_raw,
            address,
            packet,
            echoes: Vec::new(),
            reply_ttl: None,
        })
    }

    pub(crate) async fn send(&mut self) -> Result<(), ProbeError> {
        self.packet[7] = u8::try_from(self.echoes.len()).unwrap_or(u8::MAX);
        self.packet[2..4].fill(0);
        // The kernel replaces the checksum for IPv6, where it also covers the addresses.
        let sum = checksum(&self.packet);
        self.packet[2..4].copy_from_slice(&sum.to_be_bytes());
        self.echoes.push((Instant::now(), None));
        let sent = self.socket.send(&self.packet).await;
        sent.map(drop).map_err(|error| self.error(&error))
    }

    /// Waits until `needed` requests in total have a reply.
    pub(crate) async fn receive(&mut self, needed: u8) -> Result<(), ProbeError> {
        let mut buffer = vec![0; IP_HEADER_MAX + self.packet.len()];
        loop {
            let received = self.socket.recv(&mut buffer).await;
            self.record(&buffer[..received.map_err(|error| self.error(&error))?]);
            if self.round_trips().count() >= needed.into() {
                return Ok(());
            }
        }
    }

    /// Records `packet` if it is a reply to one of the requests.
    fn record(&mut self, packet: &[u8]) -> Option<()> {
        let has_ip_header = self.is_raw && self.address.is_ipv4();
        let start = if has_ip_header {
            usize::from(packet.first()? & 15) * 4
        } else {
            0
        };
        let reply = packet.get(start..start + self.packet.len())?;
        // The kernel replaces the identifier on a datagram socket.
        let id = if self.is_raw { 4..7 } else { 6..7 };
        let is_own =
            reply[id.clone()] == self.packet[id] && reply[HEADER..] == self.packet[HEADER..];
        if is_own && matches!(reply[0], 0 | 129) {
            let (sent, round_trip) = self.echoes.get_mut(usize::from(reply[7]))?;
            round_trip.get_or_insert_with(|| sent.elapsed());
            self.reply_ttl = has_ip_header.then(|| packet[8]);
        }
        Some(())
    }

    pub(crate) fn round_trips(&self) -> impl Iterator<Item = Duration> {
        self.echoes.iter().filter_map(|(_, round_trip)| *round_trip)
    }

    fn error(&self, error: &io::Error) -> ProbeError {
        ProbeError::io(error, Phase::Processing, Some(self.address))
    }
}

/// A socket connected to `address`, and whether it is raw.
fn open_socket(
    address: SocketAddr,
    source: Option<IpAddr>,
    options: &PingOptions,
) -> io::Result<(UdpSocket, bool)> {
    let protocol = match address {
        SocketAddr::V4(_) => Protocol::ICMPV4,
        SocketAddr::V6(_) => Protocol::ICMPV6,
    };

    let open = |is_raw: bool| {
        let kind = if is_raw { Type::RAW } else { Type::DGRAM };
        Socket::new(
            Domain::for_address(address),
            kind.nonblocking(),
            Some(protocol),
        )
        .map(|socket| (socket, is_raw))
    };
    let (socket, is_raw) = open(options.prefers_raw).or_else(|_| open(!options.prefers_raw))?;

    match (address, options.ttl) {
        (_, 0) => {}
        (SocketAddr::V4(_), ttl) => socket.set_ttl_v4(ttl)?,
        (SocketAddr::V6(_), ttl) => socket.set_unicast_hops_v6(ttl)?,
    }
    if options.dont_fragment && address.is_ipv4() {
        forbid_fragments(&socket)?;
    }

    if let Some(source) = source {
        // A raw socket would accept an address of the other family, and ignore it.
        if source.is_ipv4() != address.is_ipv4() {
            return Err(rustix::io::Errno::AFNOSUPPORT.into());
        }
        socket.bind(&SocketAddr::new(source, 0).into())?;
    }

    socket.connect(&address.into())?;
    Ok((UdpSocket::from_std(socket.into())?, is_raw))
}

#[cfg(target_os = "linux")]
fn forbid_fragments(socket: &Socket) -> io::Result<()> {
    use rustix::net::sockopt::{Ipv4PathMtuDiscovery, set_ip_mtu_discover};
    Ok(set_ip_mtu_discover(socket, Ipv4PathMtuDiscovery::DO)?)
}

#[cfg(not(target_os = "linux"))]
fn forbid_fragments(_: &Socket) -> io::Result<()> {
    Err(io::Error::other("'dont_fragment' requires Linux"))
}

/// The Internet checksum (RFC 1071).
fn checksum(bytes: &[u8]) -> u16 {
    let word = |pair: &[u8]| u16::from_be_bytes([pair[0], pair.get(1).copied().unwrap_or(0)]);
    !bytes.chunks(2).map(word).fold(0_u16, |sum, word| {
        let (sum, carry) = sum.overflowing_add(word);
        sum + u16::from(carry)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A pinger that has sent three requests to a UDP socket, and a reply to each.
    async fn pinger(is_raw: bool, size: usize) -> (Pinger, UdpSocket, Vec<Vec<u8>>) {
        let ours = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let peer = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let address = peer.local_addr().unwrap();
        ours.connect(address).await.unwrap();
        peer.connect(ours.local_addr().unwrap()).await.unwrap();
        let mut pinger = Pinger::new(ours, is_raw, address, size).unwrap();
        let mut replies = Vec::new();
        for _ in 0..3 {
            pinger.send().await.unwrap();
            assert_eq!(checksum(&pinger.packet), 0);
            replies.push([&[0], &pinger.packet[1..]].concat());
        }
        (pinger, peer, replies)
    }

    #[test]
    fn the_remedy_for_the_hosts_network_is_the_command_of_the_manual() {
        let manual = include_str!("../../../../../docs/guides/install.md");
        let command = NOT_PERMITTED.split('`').nth(1).unwrap();

        assert!(manual.contains(&format!("run `{command}` on the host")));
    }

    #[tokio::test]
    async fn only_distinct_replies_to_own_requests_end_the_wait() {
        let (mut pinger, peer, mut replies) = pinger(false, 0).await;
        replies[1][HEADER] ^= 1;
        for packet in [
            &replies[0],
            &replies[0],
            &replies[1],
            &pinger.packet,
            &vec![0],
        ] {
            peer.send(packet).await.unwrap();
        }
        assert!(
            timeout(Duration::from_millis(100), pinger.receive(2))
                .await
                .is_err()
        );
        // A datagram socket ignores the identifier.
        replies[2][4] ^= 1;
        peer.send(&replies[2]).await.unwrap();
        pinger.receive(2).await.unwrap();
        let has_reply = pinger.echoes.iter().map(|echo| echo.1.is_some());
        assert!(has_reply.eq([true, false, true]));
    }

    #[tokio::test]
    async fn a_raw_socket_matches_the_identifier_at_any_payload_size() {
        for (size, length) in [(0, HEADER + TOKEN), (3, 11), (1_000, 1_008)] {
            let (mut pinger, _, mut replies) = pinger(true, size).await;
            assert_eq!(pinger.packet.len(), length);
            let mut ip_header = [0; 20];
            (ip_header[0], ip_header[8]) = (0x45, 57);
            replies[1][4] ^= 1;
            for reply in replies {
                pinger.record(&[&ip_header[..], &reply].concat());
            }
            assert_eq!(
                (pinger.round_trips().count(), pinger.reply_ttl),
                (2, Some(57))
            );
        }
    }
}
