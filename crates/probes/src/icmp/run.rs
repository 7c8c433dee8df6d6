//! A ping: echo requests, and whether enough of them come back.
//!
//! Linux lets every process ping over a datagram socket whose group lies in
//! `net.ipv4.ping_group_range`; elsewhere a raw socket does, which takes a privilege. Start reading
//! at [`run`].
//! Does not know what else a host does.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use health::{Doubt, Finding, Phase, Reason};
use net::trace::ProbeError;
use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::UdpSocket;
use tokio::time::timeout;

use crate::Run;
use crate::udp::run::address;

/// Type, code, checksum, identifier and number, before what is echoed.
const HEADER: usize = 8;
/// What is echoed: random bytes, by which a check knows its own.
const TOKEN: usize = 16;

const NOT_ALLOWED: &str = "this process may not ping: let the sysctl net.ipv4.ping_group_range \
                           include its group, or give it CAP_NET_RAW";

/// How many are sent, and how many must come back.
pub(crate) struct PreparedIcmp {
    pub(crate) packets: u8,
    pub(crate) needed: u8,
}

/// What came of one request.
#[derive(Clone, Copy, Debug)]
enum Echo {
    /// Sent then.
    Awaited(Instant),
    /// After so long.
    Heard(Duration),
}

impl Echo {
    const fn trip(&self) -> Option<Duration> {
        match *self {
            Self::Awaited(_) => None,
            Self::Heard(trip) => Some(trip),
        }
    }
}

/// Sends echo requests, evenly over half of the check's time, until enough came back.
pub(crate) async fn run(run: &Run<'_>, ask: &PreparedIcmp) -> Result<(), ProbeError> {
    let address = address(run).await?;
    run.enter(Phase::Processing);
    run.trace.connecting(address);
    let fault = |error: &io::Error| ProbeError::io(error, Phase::Processing, Some(address));
    let (socket, is_raw) = open(address).map_err(|error| match error.kind() {
        io::ErrorKind::PermissionDenied => ProbeError {
            finding: Finding::Inconclusive(Doubt::Unable),
            detail: Some(NOT_ALLOWED.into()),
        },
        _ => fault(&error),
    })?;
    let mut token = [0; TOKEN];
    getrandom::fill(&mut token).map_err(|error| fault(&io::Error::other(error)))?;
    let left = run.until.saturating_duration_since(Instant::now());
    let pause = left / 2 / u32::from(ask.packets);
    let mut heard = vec![Echo::Awaited(Instant::now()); ask.packets.into()];
    for number in 0..ask.packets {
        let request = request(address, &token, number);
        heard[usize::from(number)] = Echo::Awaited(Instant::now());
        socket.send(&request).await.map_err(|error| fault(&error))?;
        let is_last = number + 1 == ask.packets;
        let patience = match is_last {
            // Just before the check's own timeout, which could not say how many were lost.
            true => run.until.saturating_duration_since(Instant::now()) / 20 * 19,
            false => pause,
        };
        let enough = hear(&socket, is_raw, &token, &mut heard, ask.needed);
        if let Ok(done) = timeout(patience, enough).await {
            let trips: Vec<Duration> = heard.iter().filter_map(Echo::trip).collect();
            if ask.packets > 1 && !trips.is_empty() {
                // The pauses between packets are ours.
                run.trace.waive();
                let count = u32::try_from(trips.len()).unwrap_or(u32::MAX);
                run.trace.took(trips.iter().sum::<Duration>() / count);
            }
            return done.map_err(|error| fault(&error));
        }
    }
    let lost = heard.iter().filter(|echo| echo.trip().is_none()).count();
    let detail = format!("{lost} of {} packets to {} lost", ask.packets, address.ip());
    Err(ProbeError::new(Reason::Timeout(Phase::Processing), detail))
}

/// A socket that hears only `address`, and whether it is a raw one.
fn open(address: SocketAddr) -> io::Result<(UdpSocket, bool)> {
    let protocol = match address {
        SocketAddr::V4(_) => Protocol::ICMPV4,
        SocketAddr::V6(_) => Protocol::ICMPV6,
    };
    let open = |kind: Type| {
        Socket::new(
            Domain::for_address(address),
            kind.nonblocking(),
            Some(protocol),
        )
    };
    let (socket, is_raw) = match open(Type::DGRAM) {
        Ok(socket) => (socket, false),
        Err(_) => (open(Type::RAW)?, true),
    };
    socket.connect(&address.into())?;
    Ok((UdpSocket::from_std(socket.into())?, is_raw))
}

fn request(address: SocketAddr, token: &[u8; TOKEN], number: u8) -> [u8; HEADER + TOKEN] {
    let mut request = [0; HEADER + TOKEN];
    request[0] = match address.ip() {
        IpAddr::V4(_) => 8,
        IpAddr::V6(_) => 128,
    };
    request[4..6].copy_from_slice(&token[..2]);
    request[7] = number;
    request[HEADER..].copy_from_slice(token);
    // For IPv6 the kernel writes it: it covers addresses, too.
    let sum = request
        .chunks(2)
        .map(|pair| u32::from(u16::from_be_bytes([pair[0], pair[1]])));
    let sum: u32 = sum.sum();
    let sum = (sum & 0xFFFF) + (sum >> 16);
    let sum = !u16::try_from((sum & 0xFFFF) + (sum >> 16)).unwrap_or(0);
    request[2..4].copy_from_slice(&sum.to_be_bytes());
    request
}

/// Returns once `needed` replies have come.
async fn hear(
    socket: &UdpSocket,
    is_raw: bool,
    token: &[u8; TOKEN],
    heard: &mut [Echo],
    needed: u8,
) -> io::Result<()> {
    let mut room = [0; 1_500];
    loop {
        let length = socket.recv(&mut room).await?;
        if let Some(number) = reply(&room[..length], is_raw, token)
            && let Some(echo) = heard.get_mut(usize::from(number))
            && let Echo::Awaited(sent) = *echo
        {
            *echo = Echo::Heard(sent.elapsed());
        }
        if heard.iter().filter_map(Echo::trip).count() >= needed.into() {
            return Ok(());
        }
    }
}

/// The number of the request to which this is the reply.
fn reply(mut bytes: &[u8], is_raw: bool, token: &[u8; TOKEN]) -> Option<u8> {
    if is_raw && bytes.first()? >> 4 == 4 {
        // A raw IPv4 socket shows the IP header, too.
        bytes = bytes.get(usize::from(bytes[0] & 15) * 4..)?;
    }
    let is_reply = matches!(bytes.first()?, 0 | 129);
    let is_own = bytes.get(HEADER..HEADER + TOKEN)? == token;
    (is_reply && is_own).then(|| bytes[7])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_own_replies_count_and_enough_of_them_end_the_wait() {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.enable_all().build().unwrap();
        runtime.block_on(async {
            // Datagrams in place of a network that loses some.
            let ours = UdpSocket::bind("127.0.0.1:0").await.unwrap();
            let theirs = UdpSocket::bind("127.0.0.1:0").await.unwrap();
            ours.connect(theirs.local_addr().unwrap()).await.unwrap();
            theirs.connect(ours.local_addr().unwrap()).await.unwrap();
            let send = async |token: u8, number: u8| {
                let mut reply = request(theirs.local_addr().unwrap(), &[token; TOKEN], number);
                reply[0] = 0;
                theirs.send(&reply).await.unwrap();
            };
            let mut heard = vec![Echo::Awaited(Instant::now()); 3];
            send(7, 0).await;
            send(8, 1).await;
            theirs.send(b"no reply at all").await.unwrap();
            let wait = Duration::from_millis(100);
            let two = timeout(wait, hear(&ours, false, &[7; TOKEN], &mut heard, 2)).await;
            assert!(two.is_err(), "a reply to another check is none to this one");
            send(7, 2).await;
            let two = timeout(wait, hear(&ours, false, &[7; TOKEN], &mut heard, 2)).await;
            let is_heard = heard.iter().map(|echo| echo.trip().is_some());
            assert!(two.is_ok() && is_heard.eq([true, false, true]));
        });
    }
}
