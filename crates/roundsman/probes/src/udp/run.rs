//! The UDP check. Datagrams can be lost, so they are sent again while no matching reply arrives.

use std::cell::Cell;
use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use model::{Phase, Reason};
use net::resolver::exchange::open_udp;
use net::{ProbeError, each_address};
use tokio::net::UdpSocket;
use tokio::time::{timeout, timeout_at};

use crate::dialogue::PreparedStep;
use crate::tcp::run::received;
use crate::{Pattern, Run};

/// The most times that a datagram is sent.
const ATTEMPTS: u32 = 3;
/// How long to wait for "port unreachable" if no reply is expected.
const REFUSAL_TIMEOUT: Duration = Duration::from_millis(200);

/// Runs the dialogue with each address of the target until one responds.
pub(crate) async fn run(run: &Run<'_>, steps: &[PreparedStep]) -> Result<(), ProbeError> {
    let responder = Cell::new(None);
    let attempt = async |address: SocketAddr| converse(run, address, steps, &responder).await;
    each_address(run, &responder, attempt).await
}

async fn converse(
    run: &Run<'_>,
    address: SocketAddr,
    steps: &[PreparedStep],
    responder: &Cell<Option<SocketAddr>>,
) -> Result<(), ProbeError> {
    run.enter(Phase::Processing);
    run.trace.connecting(address);
    let to_error = |error: io::Error| ProbeError::io(&error, Phase::Processing, Some(address));
    let socket = open_udp(address, None).await.map_err(to_error)?;
    if let Ok(local) = socket.local_addr() {
        run.trace.connected_from(local.ip());
    }

    let mut sent: Vec<&[u8]> = Vec::new();
    let mut has_reply = true;
    for step in steps {
        match step {
            PreparedStep::Send(bytes) => {
                if has_reply {
                    sent.clear();
                }
                has_reply = false;
                socket.send(bytes).await.map_err(to_error)?;
                sent.push(bytes);
            }
            PreparedStep::Expect(pattern) => {
                expect(run, (&socket, address), (pattern, &sent), responder).await?;
                has_reply = true;
            }
        }
    }

    if has_reply {
        return Ok(());
    }
    let left = run.until.saturating_duration_since(Instant::now());
    match timeout(REFUSAL_TIMEOUT.min(left / 2), socket.recv(&mut [0; 1])).await {
        Ok(Err(error)) => Err(to_error(error)),
        Ok(Ok(_)) | Err(_) => Ok(()),
    }
}

/// Waits for a matching datagram, and resends `sent` until one arrives.
async fn expect(
    run: &Run<'_>,
    (socket, address): (&UdpSocket, SocketAddr),
    (pattern, sent): (&Pattern, &[&[u8]]),
    responder: &Cell<Option<SocketAddr>>,
) -> Result<(), ProbeError> {
    let to_error = |error: io::Error| ProbeError::io(&error, Phase::Processing, Some(address));
    let mut other = None;
    let mut buffer = vec![0; 64 << 10];

    for attempt in 0..ATTEMPTS {
        if attempt > 0 {
            for bytes in sent {
                socket.send(bytes).await.map_err(to_error)?;
            }
        }

        // This ends just before the check's timeout, so that an unexpected reply can be reported.
        let now = Instant::now() - run.trace.untimed_total();
        let left = run.until.saturating_duration_since(now) / 20 * 19;
        let deadline = || now + left / (ATTEMPTS - attempt) + run.trace.untimed_total();
        while let Ok(length) = timeout_at(deadline().into(), socket.recv(&mut buffer)).await {
            let datagram = &buffer[..length.map_err(to_error)?];
            responder.set(responder.get().or(Some(address)));
            if pattern.find(run, datagram).await?.is_some() {
                return Ok(());
            }
            other = Some(datagram[..datagram.len().min(400)].to_vec());
        }
    }

    Err(match other {
        Some(other) => {
            let detail = format!("no match of {pattern}{}", received(&other));
            ProbeError::new(Reason::Unexpected, detail)
        }
        None => run.trace.timed_out(run.timeout),
    })
}
