//! Datagrams: what is sent, and what must come back.
//!
//! A datagram may be lost on its way, so what was sent last is sent again where no answer comes. Start
//! reading at [`run`].
//! Does not know what the datagrams mean.

use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use health::{Phase, Reason};
use net::connect::allowed;
use net::endpoint::Host;
use net::trace::ProbeError;
use tokio::net::UdpSocket;
use tokio::time::{timeout, timeout_at};

use crate::Run;
use crate::dialogue::PreparedStep;
use crate::pattern::Pattern;

/// How often a datagram is sent until its answer comes.
const ATTEMPTS: u32 = 3;
/// So long a refusal is waited for where no answer is expected.
const REFUSAL: Duration = Duration::from_millis(200);

/// Goes through the dialogue.
pub(crate) async fn run(run: &Run<'_>, lines: &[PreparedStep]) -> Result<(), ProbeError> {
    let address = address(run).await?;
    run.enter(Phase::Processing);
    run.trace.connecting(address);
    let fault = |error: io::Error| ProbeError::io(&error, Phase::Processing, Some(address));
    let socket = open(address).await.map_err(fault)?;
    if let Ok(local) = socket.local_addr() {
        run.trace.connected_from(local.ip());
    }
    let mut said: Vec<&[u8]> = Vec::new();
    let mut is_answered = true;
    for line in lines {
        match line {
            PreparedStep::Send(bytes) => {
                if is_answered {
                    said.clear();
                }
                is_answered = false;
                socket.send(bytes).await.map_err(fault)?;
                said.push(bytes);
            }
            PreparedStep::Expect(pattern) => {
                expect(run, &socket, (pattern, &said)).await?;
                is_answered = true;
            }
        }
    }
    if is_answered {
        return Ok(());
    }
    let left = run.until.saturating_duration_since(Instant::now());
    match timeout(REFUSAL.min(left / 2), socket.recv(&mut [0; 1])).await {
        Ok(Err(error)) => Err(fault(error)),
        Ok(Ok(_)) | Err(_) => Ok(()),
    }
}

/// The first address of the target.
pub(crate) async fn address(run: &Run<'_>) -> Result<SocketAddr, ProbeError> {
    let endpoint = &run.options.endpoint;
    let address = match &endpoint.host {
        Host::Ip(ip) => SocketAddr::new(*ip, endpoint.port),
        Host::Name(name) => {
            run.enter(Phase::Resolve);
            let (names, family) = (run.names(), run.options.family);
            let mut first = names.resolve(name, family, run.until).await?.list[0];
            first.set_port(endpoint.port);
            first
        }
    };
    allowed(run, address)?;
    Ok(address)
}

async fn open(address: SocketAddr) -> io::Result<UdpSocket> {
    let any: SocketAddr = match address {
        SocketAddr::V4(_) => ([0, 0, 0, 0], 0).into(),
        SocketAddr::V6(_) => ([0_u16; 8], 0).into(),
    };
    let socket = UdpSocket::bind(any).await?;
    socket.connect(address).await?;
    Ok(socket)
}

/// Waits for a datagram that matches; says again what was said while none comes.
async fn expect(
    run: &Run<'_>,
    socket: &UdpSocket,
    (pattern, said): (&Pattern, &[&[u8]]),
) -> Result<(), ProbeError> {
    let fault = |error: io::Error| ProbeError::io(&error, Phase::Processing, None);
    let (mut other, mut buffer) = (None, vec![0; 64 << 10]);
    for attempt in 0..ATTEMPTS {
        if attempt > 0 {
            for bytes in said {
                socket.send(bytes).await.map_err(fault)?;
            }
        }
        // Just before the check's own timeout, which could not say what came instead.
        let now = Instant::now() - run.trace.untimed_total();
        let left = run.until.saturating_duration_since(now) / 20 * 19;
        let deadline = || now + left / (ATTEMPTS - attempt) + run.trace.untimed_total();
        while let Ok(length) = timeout_at(deadline().into(), socket.recv(&mut buffer)).await {
            let datagram = &buffer[..length.map_err(fault)?];
            if pattern.find(run, datagram).await?.is_some() {
                return Ok(());
            }
            other = Some(datagram[..datagram.len().min(400)].to_vec());
        }
    }
    Err(match other {
        Some(other) => {
            let told: String = String::from_utf8_lossy(&other).chars().take(80).collect();
            let detail = format!("no match of {pattern}, but \"{}\"", told.escape_debug());
            ProbeError::new(Reason::Unexpected, detail)
        }
        None => run.trace.timed_out(run.timeout),
    })
}
