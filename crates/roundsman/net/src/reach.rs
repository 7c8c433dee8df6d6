//! Reaches a name with several addresses, over TCP or with datagrams.
//!
//! Each address gets a share of the timeout before the next attempt starts in parallel. The earlier
//! attempt continues, because one lost packet delays it by a second. The outcome lists the
//! addresses that failed.

use std::cell::Cell;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::Poll;
use std::time::{Duration, Instant};

use model::{CheckResult, InconclusiveReason, Phase};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::connect::{dial, not_opened, opened};
use crate::{Connector, Host, ProbeError, allowed};

/// The maximum number of addresses that are tried per name.
const ADDRESSES: usize = 16;

type Attempt<'a, T> = (SocketAddr, Pin<Box<dyn Future<Output = T> + 'a>>);

/// Connects to the first address of `name` that accepts.
pub(crate) async fn reach(
    connector: &Connector<'_>,
    name: &str,
    port: u16,
    no_delay: bool,
) -> Result<(TcpStream, SocketAddr), ProbeError> {
    connector.enter(Phase::Resolve);
    let names = connector.names();
    let family = connector.options.family;
    let found = names.resolve(name, family, connector.until).await?;
    if let Some(note) = &found.note {
        connector.trace.use_stale_address(note);
    }

    let mut waiting: VecDeque<SocketAddr> = at(&found.list, port).collect();
    for address in &waiting {
        allowed(connector, *address)?;
    }

    connector.enter(Phase::Connect);
    let mut may_have_others = found.may_have_others;
    let mut tried = Tried::new(connector, name);
    let mut dialling: Vec<Attempt<'_, io::Result<TcpStream>>> = Vec::new();
    loop {
        if waiting.is_empty() && !tried.is_first() && std::mem::take(&mut may_have_others) {
            let others = names.others(name, family, connector.until).await;
            waiting.extend(at(&others, port).filter(|other| allowed(connector, *other).is_ok()));
        }

        if let Some(address) = waiting.pop_front() {
            let dial = dial(address, connector.options, no_delay);
            dialling.push((address, Box::pin(dial)));
            tried.count += 1;
        }
        let Some((address, _)) = dialling.first() else {
            return Err(tried.most_informative());
        };

        connector.trace.connecting(*address);
        let others = waiting.len() + usize::from(may_have_others);
        let Ok((address, dialled)) =
            timeout(share(connector.until, others), next(&mut dialling)).await
        else {
            continue;
        };

        match dialled {
            Ok(stream) => {
                connector.trace.connecting(address);
                opened(connector, &stream);
                tried.is_connected = true;
                return Ok((stream, address));
            }
            Err(error) => tried.failed(address, &error)?,
        }
    }
}

/// Runs `attempt`, an exchange of datagrams, for the addresses of the target until one passes.
///
/// An attempt stores its address in `responder` when it receives anything. The result of that
/// attempt is final, so that a healthy address cannot hide wrong responses from another.
pub async fn each_address(
    connector: &Connector<'_>,
    responder: &Cell<Option<SocketAddr>>,
    attempt: impl AsyncFn(SocketAddr) -> Result<(), ProbeError>,
) -> Result<(), ProbeError> {
    let port = connector.options.endpoint.port;
    let name = match &connector.options.endpoint.host {
        Host::Name(name) => name,
        Host::Ip(ip) => {
            let address = SocketAddr::new(*ip, port);
            allowed(connector, address)?;
            return attempt(address).await;
        }
    };

    connector.enter(Phase::Resolve);
    let names = connector.names();
    let family = connector.options.family;
    let found = names.resolve(name, family, connector.until).await?;
    if let Some(note) = &found.note {
        connector.trace.use_stale_address(note);
    }

    let mut waiting: VecDeque<SocketAddr> = at(&found.list, port).collect();
    for address in &waiting {
        allowed(connector, *address)?;
    }

    let mut may_have_others = found.may_have_others;
    let mut tried = Tried::new(connector, name);
    let mut running: Vec<Attempt<'_, Result<(), ProbeError>>> = Vec::new();
    loop {
        if let Some(address) = responder.get() {
            running.retain(|(other, _)| *other == address);
            waiting.clear();
            may_have_others = false;
        }

        if waiting.is_empty() && !tried.is_first() && std::mem::take(&mut may_have_others) {
            let others = names.others(name, family, connector.until).await;
            waiting.extend(at(&others, port).filter(|other| allowed(connector, *other).is_ok()));
        }
        if let Some(address) = waiting.pop_front() {
            running.push((address, Box::pin(attempt(address))));
            tried.count += 1;
        }

        if running.is_empty() {
            return Err(tried.most_informative());
        }
        let others = waiting.len() + usize::from(may_have_others);
        let finished = timeout(share(connector.until, others), next(&mut running)).await;
        let Ok((address, result)) = finished else {
            continue;
        };

        if connector.trace.address() != Some(address) {
            connector.trace.connecting(address);
        }
        match result {
            Err(error) if responder.get() != Some(address) => tried.errors.push((address, error)),
            result => {
                for (silent, _) in &running {
                    let note = format!("no response from {}", silent.ip());
                    connector.trace.note(&note);
                }
                tried.is_connected = true;
                return result;
            }
        }
    }
}

fn at(list: &[SocketAddr], port: u16) -> impl Iterator<Item = SocketAddr> + '_ {
    let with_port = move |address: &SocketAddr| {
        let mut address = *address;
        address.set_port(port);
        address
    };
    list.iter().take(ADDRESSES).map(with_port)
}

/// The remaining time, divided among the current and the waiting addresses.
fn share(until: Instant, waiting: usize) -> Duration {
    if waiting == 0 {
        // The last address is limited only by the check's timeout.
        return Duration::MAX;
    }
    let left = until.saturating_duration_since(Instant::now());
    left / u32::try_from(waiting + 1).unwrap_or(u32::MAX)
}

/// Removes and returns the next attempt that completes.
async fn next<T>(dialling: &mut Vec<Attempt<'_, T>>) -> (SocketAddr, T) {
    poll_fn(|cx| {
        for at in 0..dialling.len() {
            let (address, dial) = &mut dialling[at];
            if let Poll::Ready(dialled) = dial.as_mut().poll(cx) {
                let address = *address;
                drop(dialling.remove(at));
                return Poll::Ready((address, dialled));
            }
        }
        Poll::Pending
    })
    .await
}

/// The failed addresses. On drop, they are added to the outcome. If none connected, the cached
/// lookup is expired, because the name may have moved.
struct Tried<'a> {
    connector: &'a Connector<'a>,
    name: &'a str,
    count: usize,
    errors: Vec<(SocketAddr, ProbeError)>,
    is_connected: bool,
}

impl<'a> Tried<'a> {
    const fn new(connector: &'a Connector<'a>, name: &'a str) -> Self {
        Self {
            connector,
            name,
            count: 0,
            errors: Vec::new(),
            is_connected: false,
        }
    }

    const fn is_first(&self) -> bool {
        self.count == 0
    }

    /// Records a failure. Returns it if this node lacks descriptors or ports for any address.
    fn failed(&mut self, address: SocketAddr, error: &io::Error) -> Result<(), ProbeError> {
        let failure = ProbeError::io(error, Phase::Connect, Some(address));
        if matches!(
            failure.result,
            CheckResult::Inconclusive(InconclusiveReason::Descriptors | InconclusiveReason::Ports)
        ) {
            return Err(failure);
        }
        self.connector.trace.connecting(address);
        not_opened(self.connector, address, error);
        self.errors.push((address, failure));
        Ok(())
    }

    fn most_informative(&mut self) -> ProbeError {
        let is_informative = |(_, failure): &(SocketAddr, ProbeError)| {
            failure.reason().is_some_and(|reason| !reason.is_silent())
        };
        let at = self.errors.iter().position(is_informative);
        // An address family that this machine lacks counts only if there was no other.
        let failure = || {
            self.errors
                .iter()
                .position(|(_, failure)| failure.reason().is_some())
        };
        let at = at.or_else(failure).unwrap_or(0);
        self.errors.remove(at).1
    }
}

impl Drop for Tried<'_> {
    fn drop(&mut self) {
        for (_, failure) in &self.errors {
            self.connector.trace.note(&failure.description());
        }
        if !self.is_connected {
            self.connector.names().invalidate(self.name);
        }
    }
}
