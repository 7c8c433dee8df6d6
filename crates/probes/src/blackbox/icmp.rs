//! The `icmp` prober: one echo request, and its reply.

use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket as StdSocket};
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Instant;

use socket2::{Domain, Protocol, Type};
use tokio::net::UdpSocket;

use super::modules::IcmpModule;
use super::{Probing, server};

const DURATION: &str = "probe_icmp_duration_seconds";
/// What the request carries unless the module wants another size.
const PAYLOAD: &[u8] = b"is anybody there?";
const HEADER: usize = 8;

pub(crate) async fn run(probing: &Probing<'_>, module: &IcmpModule) -> Result<bool, String> {
    let gauges = &probing.gauges;
    for phase in ["resolve", "rtt", "setup"] {
        gauges.add_phase(DURATION, phase, 0.0);
    }
    let host = server(&probing.wish.target, 1)
        .ok_or("the target is no host")?
        .host;
    let ip = probing.resolve(&host, module.addresses).await;
    let ip = ip.ok_or("the target has no address")?;
    let took = gauges.get("probe_dns_lookup_time_seconds");
    gauges.add_phase(DURATION, "resolve", took);
    if let Some(range) = probing.wish.guard.denies(ip) {
        return Err(format!("{ip} is {range}; api.allow_targets opens ranges"));
    }
    let begin = Instant::now();
    let (socket, is_raw) = open(ip, module)?;
    let request = request(ip, module.payload);
    gauges.add_phase(DURATION, "setup", begin.elapsed().as_secs_f64());
    let begin = Instant::now();
    let talk = async {
        socket.connect(SocketAddr::new(ip, 0)).await?;
        socket.send(&request).await?;
        let mut room = vec![0; 65_535];
        loop {
            let length = socket.recv(&mut room).await?;
            // Raw sockets show the IPv4 header, too.
            let start = match ip {
                IpAddr::V4(_) if is_raw => usize::from(room[0] & 0x0f) * 4,
                _ => 0,
            };
            let reply = room[..length].get(start..).unwrap_or_default();
            if is_reply(reply, &request, is_raw) {
                let hops = (start > 0).then_some(room[8]);
                return Ok::<_, io::Error>(hops);
            }
        }
    };
    let hops = talk.await.map_err(|error| format!("{ip}: {error}"))?;
    gauges.add_phase(DURATION, "rtt", begin.elapsed().as_secs_f64());
    if let Some(hops) = hops {
        gauges.set("probe_icmp_reply_hop_limit", f64::from(hops));
    }
    Ok(true)
}

/// A socket, and whether it is raw: those show how many hops a reply had left. Whoever may not have
/// one may have the other kind.
fn open(ip: IpAddr, module: &IcmpModule) -> Result<(UdpSocket, bool), String> {
    let (domain, protocol) = match ip {
        IpAddr::V4(_) => (Domain::IPV4, Protocol::ICMPV4),
        IpAddr::V6(_) => (Domain::IPV6, Protocol::ICMPV6),
    };
    let make = |kind: Type| {
        let socket = socket2::Socket::new(domain, kind.nonblocking(), Some(protocol))?;
        match (ip, module.ttl) {
            (_, 0) => {}
            (IpAddr::V4(_), ttl) => socket.set_ttl_v4(ttl)?,
            (IpAddr::V6(_), ttl) => socket.set_unicast_hops_v6(ttl)?,
        }
        UdpSocket::from_std(StdSocket::from(socket))
    };
    if let Ok(socket) = make(Type::RAW) {
        return Ok((socket, true));
    }
    let socket = make(Type::DGRAM).map_err(|error| {
        format!("this process may not ping: {error}; give it CAP_NET_RAW, or set net.ipv4.ping_group_range")
    });
    Ok((socket?, false))
}

/// An echo request of its own number.
fn request(ip: IpAddr, payload: usize) -> Vec<u8> {
    static NEXT: AtomicU16 = AtomicU16::new(1);
    let number = NEXT.fetch_add(1, Ordering::Relaxed).to_be_bytes();
    let [.., high, low] = std::process::id().to_be_bytes();
    let kind = if ip.is_ipv4() { 8 } else { 128 };
    let mut packet = vec![kind, 0, 0, 0, high, low, number[0], number[1]];
    packet.extend_from_slice(PAYLOAD);
    if payload > 0 {
        packet.resize(HEADER + payload, 0);
    }
    // For IPv6 the kernel does it, which knows the addresses that count, too.
    if ip.is_ipv4() {
        let sum = checksum(&packet).to_be_bytes();
        packet[2..4].copy_from_slice(&sum);
    }
    packet
}

/// The ones' complement of the sum of all pairs of bytes (RFC 1071).
fn checksum(bytes: &[u8]) -> u16 {
    let pairs = bytes.chunks(2);
    let values = pairs.map(|pair| u32::from(pair[0]) << 8 | pair.get(1).map_or(0, |&b| b.into()));
    let mut sum: u32 = values.sum();
    while sum > 0xffff {
        sum = (sum >> 16) + (sum & 0xffff);
    }
    !u16::try_from(sum).unwrap_or_default()
}

/// Whether `reply` belongs to `request`. Sockets that are not raw have an identifier of their own.
fn is_reply(reply: &[u8], request: &[u8], is_raw: bool) -> bool {
    let from = if is_raw { 4 } else { 6 };
    let kind = if request[0] == 8 { 0 } else { 129 };
    reply.len() == request.len() && reply[..2] == [kind, 0] && reply[from..] == request[from..]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reply_is_told_from_what_others_asked() {
        let request = request("127.0.0.1".parse().unwrap(), 0);
        assert_eq!(checksum(&request), 0);
        assert!(!is_reply(&request, &request, true));
        let mut reply = request.clone();
        reply[0] = 0;
        assert!(is_reply(&reply, &request, true));
        reply[4] ^= 1;
        assert!(!is_reply(&reply, &request, true));
        assert!(is_reply(&reply, &request, false));
        reply[7] ^= 1;
        assert!(!is_reply(&reply, &request, false));
    }

    #[test]
    fn a_payload_has_the_size_that_the_module_wants() {
        let ip = "::1".parse().unwrap();
        assert_eq!(request(ip, 1_000).len(), 1_008);
        assert_eq!(request(ip, 3).len(), 11);
        assert_eq!(request(ip, 0).len(), HEADER + PAYLOAD.len());
    }
}
