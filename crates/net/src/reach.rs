//! A name with several addresses: the next is tried where one refuses, has no route or is silent.
//!
//! A silent address is given a share of the check's time before the next is tried beside it, and may
//! still answer afterwards: a lost packet costs a second. What did not answer stands in the
//! outcome. Start reading at [`reach`].
//! Does not know TLS.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::Poll;
use std::time::{Duration, Instant};

use health::{Doubt, Finding, Phase};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::connect::{Connector, allowed, dial, not_opened, opened};
use crate::trace::ProbeError;

/// No more addresses of one name are tried.
const ADDRESSES: usize = 16;

type Dialled = io::Result<TcpStream>;
type Dialling<'a> = (SocketAddr, Pin<Box<dyn Future<Output = Dialled> + 'a>>);

/// A connection to the first address of `name` that takes one.
pub(crate) async fn reach(
    connector: &Connector<'_>,
    name: &str,
    port: u16,
    no_delay: bool,
) -> Result<(TcpStream, SocketAddr), ProbeError> {
    connector.enter(Phase::Resolve);
    let (names, family) = (connector.names(), connector.options.family);
    let found = names.resolve(name, family, connector.until).await?;
    if let Some(note) = &found.note {
        connector.trace.note(note);
    }
    let mut waiting: VecDeque<SocketAddr> = at(&found.list, port).collect();
    for address in &waiting {
        allowed(connector, *address)?;
    }
    connector.enter(Phase::Connect);
    let mut may_have_others = found.may_have_others;
    let mut tried = Tried::new(connector, name);
    let mut dialling: Vec<Dialling<'_>> = Vec::new();
    loop {
        if waiting.is_empty() && !tried.is_first() && std::mem::take(&mut may_have_others) {
            let others = names.others(name, family, connector.until).await;
            waiting.extend(at(&others, port).filter(|other| allowed(connector, *other).is_ok()));
        }
        if let Some(address) = waiting.pop_front() {
            let dial = dial(address, connector.options.close, no_delay);
            dialling.push((address, Box::pin(dial)));
            tried.count += 1;
        }
        let Some((address, _)) = dialling.first() else {
            return Err(tried.worst());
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

fn at(list: &[SocketAddr], port: u16) -> impl Iterator<Item = SocketAddr> + '_ {
    let with_port = move |address: &SocketAddr| {
        let mut address = *address;
        address.set_port(port);
        address
    };
    list.iter().take(ADDRESSES).map(with_port)
}

/// What is left, divided among those who still wait and the one who is being waited for.
fn share(until: Instant, waiting: usize) -> Duration {
    if waiting == 0 {
        // Nobody else to try: the check's own timeout ends it.
        return Duration::MAX;
    }
    let left = until.saturating_duration_since(Instant::now());
    left / u32::try_from(waiting + 1).unwrap_or(u32::MAX)
}

/// The next that connects or fails; it leaves the list.
async fn next(dialling: &mut Vec<Dialling<'_>>) -> (SocketAddr, Dialled) {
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

/// The addresses that failed. However the check ends, the outcome names them; and unless one
/// connected, the name is asked for again next time, because it may lead elsewhere now.
struct Tried<'a> {
    connector: &'a Connector<'a>,
    name: &'a str,
    count: usize,
    faults: Vec<(SocketAddr, ProbeError)>,
    is_connected: bool,
}

impl<'a> Tried<'a> {
    const fn new(connector: &'a Connector<'a>, name: &'a str) -> Self {
        Self {
            connector,
            name,
            count: 0,
            faults: Vec::new(),
            is_connected: false,
        }
    }

    const fn is_first(&self) -> bool {
        self.count == 0
    }

    /// Without a descriptor or port here no other address would do better: that ends it.
    fn failed(&mut self, address: SocketAddr, error: &io::Error) -> Result<(), ProbeError> {
        let fault = ProbeError::io(error, Phase::Connect, Some(address));
        if matches!(
            fault.finding,
            Finding::Inconclusive(Doubt::Descriptors | Doubt::Ports)
        ) {
            return Err(fault);
        }
        self.connector.trace.connecting(address);
        not_opened(self.connector, address, error);
        self.faults.push((address, fault));
        Ok(())
    }

    /// Of all faults the one that says most of the target.
    fn worst(&mut self) -> ProbeError {
        let says_most = |(_, fault): &(SocketAddr, ProbeError)| {
            fault.reason().is_some_and(|reason| !reason.is_silent())
        };
        let at = self.faults.iter().position(says_most);
        // An address family that this machine lacks counts only if there was no other.
        let failure = || {
            self.faults
                .iter()
                .position(|(_, fault)| fault.reason().is_some())
        };
        let at = at.or_else(failure).unwrap_or(0);
        self.faults.remove(at).1
    }
}

impl Drop for Tried<'_> {
    fn drop(&mut self) {
        for (_, fault) in &self.faults {
            self.connector.trace.note(&fault.words());
        }
        if !self.is_connected {
            self.connector.names().doubt(self.name);
        }
    }
}
