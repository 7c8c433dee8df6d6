//! How a target is asked: from a definition to an outcome, over real sockets.
//!
//! [`prepare`] compiles a definition once; [`Workers`] run prepared probes on one thread per core,
//! one short task per check; [`probe_once`] runs a single one. One fresh connection costs what
//! the kernel's TCP costs: prebuilt request bytes, one write, one read, no HTTP library.
//! Start reading at `Run::finish`, then `http.rs`.
//! Does not know schedules, statuses or what an outcome leads to.

mod blackbox;
mod capacity;
mod certificate;
mod chain;
mod connect;
mod content;
mod cookie;
mod curve;
mod dns;
mod exec;
mod expect;
#[doc(hidden)]
pub mod fuzz;
mod grpc;
mod guard;
mod hearing;
mod http;
mod http2;
mod icmp;
mod idle;
mod json;
mod keep;
mod legacy;
mod names;
mod prepare;
mod proxy;
mod question;
mod reach;
mod redirect;
mod refusal;
pub(crate) mod regexes;
mod request;
mod response;
mod socks;
mod starttls;
mod tcp;
#[cfg(test)]
mod tests;
mod tickets;
mod tls;
mod trace;
mod udp;
mod worker;

use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use base::Slot;
use health::{Outcome, Phase, Reason};

pub use blackbox::{Exporter, Found, Wish};
pub use guard::{Guard, Trust};
pub(crate) use json::Path as JsonPath;
pub(crate) use prepare::basic;
pub use prepare::{PrepareError, Prepared, prepare, reads_files, reads_outside};
pub use question::{Question, Record};
pub(crate) use tls::{client_config, read_pem};
pub use worker::{Finished, Job, Workers};

use expect::Patterns;
use prepare::Ask;
use trace::{Fault, Trace};

/// What all probes of a process share: name cache, trusted roots, TLS sessions, patterns.
#[derive(Default)]
pub struct Shared {
    names: names::Names,
    resolvers: names::Resolvers,
    tls: tls::Setups,
    patterns: Mutex<Patterns>,
    programs: exec::Programs,
    capacity: capacity::Capacity,
}

impl Shared {
    /// Nothing is read or allocated until the first probe needs it.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Whether programs may be run for targets; they may not at first.
    pub fn allow_programs(&self, are_allowed: bool) {
        self.programs.are_allowed.store(are_allowed, Relaxed);
    }

    /// Reads again what probes take from the machine itself: the certificates that it trusts.
    /// Takes some milliseconds.
    pub fn renew(&self) {
        self.tls.renew();
    }
}

/// Runs one probe now, on the calling task; for `roundsman check`.
///
/// Keeps no connection. The future is not `Send`: drive it with `block_on`, or on a `LocalSet`.
pub async fn probe_once(prepared: &Prepared, shared: &Shared, timeout: Duration) -> Outcome {
    let trace = Trace::start();
    let run = Run {
        prepared,
        shared,
        trace: &trace,
        timeout,
        until: Instant::now() + timeout,
        idle: None,
    };
    let found = trace.until(run.until, std::pin::pin!(run.finish())).await;
    run.outcome(found.unwrap_or_else(|| Err(trace.timed_out(timeout))))
}

/// One check under way: what it asks, and where it writes down how far it got.
struct Run<'a> {
    prepared: &'a Prepared,
    shared: &'a Shared,
    trace: &'a Trace,
    /// How long the whole check may take.
    timeout: Duration,
    /// When its time is over, as planned.
    until: Instant,
    /// Where kept connections live, and under which slot and identity this one is kept.
    idle: Option<(&'a idle::Idle, Slot, &'a Arc<Prepared>)>,
}

impl Run<'_> {
    /// Asks the target; returns when it is known whether it passed. Has no timeout of its own.
    async fn finish(&self) -> Result<(), Fault> {
        match &self.prepared.ask {
            Ask::Http(ask) => {
                http::ask(self, ask).await?;
                self.is_certified()?;
                self.trace.took_at_most(ask.slowest)
            }
            Ask::Tcp(ask) => Box::pin(tcp::ask(self, ask)).await,
            Ask::Dns(ask) => Box::pin(dns::ask(self, ask)).await,
            Ask::Icmp(ask) => Box::pin(icmp::ask(self, ask)).await,
            Ask::Udp(lines) => Box::pin(udp::ask(self, lines)).await,
            Ask::Grpc(ask) => Box::pin(grpc::ask(self, ask)).await,
            Ask::Exec(ask) => Box::pin(exec::ask(self, ask)).await,
            // A node checks heartbeats itself, so only `roundsman check` gets here.
            Ask::Push => {
                self.trace.note("no heartbeat has come yet");
                Ok(())
            }
        }
    }

    /// Every outcome leaves through here, so this is where echoed secrets are removed.
    fn outcome(&self, found: Result<(), Fault>) -> Outcome {
        let mut outcome = self.trace.outcome(found);
        let inherited =
            matches!(self.prepared.ask, Ask::Exec(_)).then(|| &*crate::secret::ENVIRONMENT);
        for secrets in self
            .prepared
            .secrets
            .as_deref()
            .into_iter()
            .chain(inherited)
        {
            outcome.detail = outcome.detail.map(|detail| secrets.redact(&detail).into());
        }
        outcome
    }

    /// A target that expects a certificate fails where there is none.
    fn is_certified(&self) -> Result<(), Fault> {
        let expects = |secure: &tls::Secure| secure.valid_for.is_some();
        if self.prepared.secure.as_deref().is_some_and(expects) && !self.trace.is_certified() {
            let detail = "'cert_valid_for' expects a certificate, and http:// has none";
            return Err(Fault::new(Reason::CertInvalid, detail));
        }
        Ok(())
    }

    /// What knows the target's names: the machine, or the name server that the target has.
    fn names(&self) -> &names::Names {
        let own = self.prepared.names.as_deref();
        own.unwrap_or(&self.shared.names)
    }

    fn enter(&self, phase: Phase) {
        self.trace.enter(phase);
    }
}
