//! How far a check got, readable from outside while it waits, so that a timeout names its phase.
//!
//! Start reading at [`Trace::outcome`].
//! Does not know what is asked.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::{Duration, Instant};

use base::Wall;
use health::{Doubt, Finding, Outcome, Phase, Phases, Reason, TlsFallback};
use rustix::io::Errno;

/// Why a check did not pass.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProbeError {
    pub finding: Finding,
    pub detail: Option<Arc<str>>,
}

impl ProbeError {
    pub fn new(reason: Reason, detail: impl Into<Arc<str>>) -> Self {
        Self {
            finding: Finding::Failed(reason),
            detail: Some(detail.into()),
        }
    }

    /// A problem of this node, which says nothing about the target.
    pub fn local(doubt: Doubt, detail: impl Into<Arc<str>>) -> Self {
        Self {
            finding: Finding::Inconclusive(doubt),
            detail: Some(detail.into()),
        }
    }

    /// What an error of the operating system says about the target, or about this machine.
    pub fn io(error: &io::Error, phase: Phase, address: Option<SocketAddr>) -> Self {
        let finding = Errno::from_io_error(error).map_or_else(
            || match error.kind() {
                io::ErrorKind::UnexpectedEof => Finding::Failed(Reason::ClosedEarly),
                _ => Finding::Failed(Reason::Reset),
            },
            |errno| classify(errno, phase),
        );
        let lacks_source = |to: &SocketAddr| to.is_ipv6() && !has_source_for(*to);
        if finding == Finding::Inconclusive(Doubt::Ports)
            && let Some(to) = address.filter(lacks_source)
        {
            return Self {
                finding: Finding::Inconclusive(Doubt::Unable),
                detail: Some(format!("{to}: this machine has no IPv6 address to ask from").into()),
            };
        }
        // "refused: connection refused" would say it twice.
        let says_all = matches!(finding, Finding::Failed(Reason::Refused | Reason::Reset));
        let words = if says_all {
            None
        } else {
            Some(describe(error))
        };
        let parts = [address.map(|a| a.to_string()), words];
        let detail: Vec<String> = parts.into_iter().flatten().collect();
        Self {
            finding,
            detail: (!detail.is_empty()).then(|| detail.join(": ").into()),
        }
    }

    /// The whole of it as one part of a sentence: "refused: 10.0.0.9:80".
    pub fn words(&self) -> String {
        let reason = match self.finding {
            Finding::Inconclusive(doubt) => doubt.words().to_owned(),
            Finding::Passed | Finding::Failed(_) => self.reason().unwrap_or_default().words(),
        };
        match &self.detail {
            Some(detail) => format!("{reason}: {detail}"),
            None => reason,
        }
    }

    pub fn reason(&self) -> Option<Reason> {
        match self.finding {
            Finding::Failed(reason) => Some(reason),
            Finding::Passed | Finding::Inconclusive(_) => None,
        }
    }
}

fn classify(errno: Errno, phase: Phase) -> Finding {
    match errno {
        Errno::CONNREFUSED => Finding::Failed(Reason::Refused),
        Errno::HOSTUNREACH
        | Errno::NETUNREACH
        | Errno::NETDOWN
        | Errno::HOSTDOWN
        | Errno::INVAL
        | Errno::ACCESS
        | Errno::PERM => Finding::Failed(Reason::Unreachable),
        Errno::TIMEDOUT => Finding::Failed(Reason::Timeout(phase)),
        Errno::AFNOSUPPORT | Errno::PROTONOSUPPORT => Finding::Inconclusive(Doubt::Unable),
        // epoll reports its limit on watches as ENOSPC.
        Errno::MFILE | Errno::NFILE | Errno::NOSPC => Finding::Inconclusive(Doubt::Descriptors),
        Errno::ADDRNOTAVAIL | Errno::ADDRINUSE | Errno::AGAIN | Errno::NOBUFS | Errno::NOMEM => {
            Finding::Inconclusive(Doubt::Ports)
        }
        _ => Finding::Failed(Reason::Reset),
    }
}

/// Whether this machine has an address from which `to` can be asked; sends nothing.
fn has_source_for(to: SocketAddr) -> bool {
    let any: IpAddr = match to {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    UdpSocket::bind((any, 0)).is_ok_and(|socket| socket.connect(to).is_ok())
}

/// An error's words without "(os error 111)".
fn describe(error: &io::Error) -> String {
    let mut words = error.to_string();
    if let Some(at) = words.find(" (os error") {
        words.truncate(at);
    }
    words.to_lowercase()
}

/// What is known of a kept connection.
#[derive(Clone, Debug)]
pub struct Kept {
    fallback: Option<Arc<TlsFallback>>,
    address: Option<SocketAddr>,
    own: bool,
    /// When the chain ends that was presented when it was opened.
    pub expiry: Option<Wall>,
}

/// One check's progress. Cells, because the check and its timeout both look at it.
pub struct Trace {
    phase: Cell<Option<Phase>>,
    since: Cell<Instant>,
    phases: Cell<Phases>,
    address: Cell<Option<SocketAddr>>,
    status: Cell<Option<u16>>,
    expiry: Cell<Option<Wall>>,
    fallback: Cell<Option<Arc<TlsFallback>>>,
    /// Whether connections skip rustls, because the server renegotiates.
    pub(crate) needs_openssl: Cell<bool>,
    /// The connection leads to this very machine.
    own: Cell<bool>,
    /// What is worth knowing whatever the outcome: addresses that did not answer.
    notes: RefCell<String>,
    /// What came while something else was waited for: it explains a timeout.
    heard: RefCell<String>,
    /// Whether the check is waiting for this node rather than for the target.
    is_untimed: Cell<bool>,
    untimed: Cell<Duration>,
    /// Memory for the body that was reserved before connecting.
    pub reservation: Cell<Option<tokio::sync::OwnedSemaphorePermit>>,
    /// How far a good response exceeded `expect.latency`.
    pub excess: Cell<Option<Duration>>,
}

impl Trace {
    pub fn start() -> Self {
        Self {
            phase: Cell::new(None),
            since: Cell::new(Instant::now()),
            phases: Cell::new(Phases::default()),
            address: Cell::new(None),
            status: Cell::new(None),
            expiry: Cell::new(None),
            fallback: Cell::new(None),
            needs_openssl: Cell::new(false),
            own: Cell::new(false),
            notes: RefCell::default(),
            heard: RefCell::default(),
            is_untimed: Cell::new(false),
            untimed: Cell::default(),
            reservation: Cell::new(None),
            excess: Cell::new(None),
        }
    }

    /// Runs this node's own `work`, which counts towards neither timeout nor latency.
    /// The work must have its own time limit, and must not be cancelled while the check continues.
    pub async fn untimed<T>(&self, work: impl Future<Output = T>) -> T {
        self.settle();
        self.is_untimed.set(true);
        let result = work.await;
        self.is_untimed.set(false);
        let began = self.since.replace(Instant::now());
        self.untimed.update(|total| total + began.elapsed());
        result
    }

    pub fn untimed_total(&self) -> Duration {
        self.untimed.get()
    }

    /// Polls `probe` until `deadline`, which moves by the time spent in [`Self::untimed`].
    pub async fn until<F: Future>(
        &self,
        deadline: Instant,
        mut probe: Pin<&mut F>,
    ) -> Option<F::Output> {
        let before = self.untimed.get();
        let mut timer = pin!(tokio::time::sleep_until(deadline.into()));
        poll_fn(|cx| {
            let result = probe.as_mut().poll(cx);
            if result.is_ready() || self.is_untimed.get() {
                return result.map(Some);
            }
            let deadline = (deadline + (self.untimed.get() - before)).into();
            if timer.deadline() != deadline {
                timer.as_mut().reset(deadline);
            }
            // A server that never stops sending uses up the task's budget before the timer's turn.
            pin!(tokio::task::unconstrained(timer.as_mut()))
                .poll(cx)
                .map(|()| None)
        })
        .await
    }

    /// Adds to what the outcome tells beside its finding.
    pub fn note(&self, words: &str) {
        let mut notes = self.notes.borrow_mut();
        if !notes.is_empty() {
            notes.push_str("; ");
        }
        notes.push_str(words);
    }

    /// Something came that was not what was waited for.
    pub fn hears(&self, words: impl FnOnce() -> String) {
        self.heard.replace(words());
    }

    /// Ends the phase under way and begins `phase`.
    pub fn enter(&self, phase: Phase) {
        self.settle();
        self.phase.set(Some(phase));
    }

    /// Books the time since the last change to the phase under way.
    fn settle(&self) {
        let now = Instant::now();
        if let Some(phase) = self.phase.get() {
            let mut phases = self.phases.get();
            phases.add(phase, now.duration_since(self.since.get()));
            self.phases.set(phases);
        }
        self.since.set(now);
    }

    /// The time since the last change is nobody's: the target had said all that was asked.
    pub fn waive(&self) {
        self.since.set(Instant::now());
    }

    /// Where the connection leads.
    pub(crate) fn address(&self) -> Option<SocketAddr> {
        self.address.get()
    }

    /// The target itself told how long it took.
    pub fn took(&self, span: Duration) {
        let mut phases = self.phases.get();
        phases.add(Phase::Processing, span);
        self.phases.set(phases);
    }

    /// The phase under way.
    pub fn phase(&self) -> Option<Phase> {
        self.phase.get()
    }

    pub fn connecting(&self, address: SocketAddr) {
        self.address.set(Some(address));
        self.own.set(false);
    }

    /// The connection has `local` at this end: equal addresses are one machine.
    pub fn connected_from(&self, local: IpAddr) {
        let peer = self.address.get().map(|at| at.ip().to_canonical());
        self.own.set(peer == Some(local.to_canonical()));
    }

    /// Where the connection leads, for whoever keeps it.
    pub fn way(&self) -> Kept {
        Kept {
            fallback: self.fallback(),
            address: self.address.get(),
            own: self.own.get(),
            expiry: self.expiry.get(),
        }
    }

    /// A kept connection is used again.
    pub fn reusing(&self, way: Kept) {
        self.address.set(way.address);
        self.own.set(way.own);
        self.certified(way.expiry);
        self.set_fallback(way.fallback);
    }

    /// Records the parameters of a connection that uses OpenSSL.
    pub fn set_fallback(&self, fallback: Option<Arc<TlsFallback>>) {
        self.fallback.set(fallback);
    }

    fn fallback(&self) -> Option<Arc<TlsFallback>> {
        let fallback = self.fallback.take();
        self.fallback.set(fallback.clone());
        fallback
    }

    pub fn answered(&self, status: u16) {
        self.status.set(Some(status));
    }

    /// Notes when a presented chain ends; of several chains the earliest counts.
    pub(crate) fn certified(&self, expiry: Option<Wall>) {
        let earliest = match (self.expiry.get(), expiry) {
            (Some(a), Some(b)) => Some(a.min(b)),
            (a, b) => a.or(b),
        };
        self.expiry.set(earliest);
    }

    /// Whether any server showed a certificate.
    pub fn is_certified(&self) -> bool {
        self.expiry.get().is_some()
    }

    pub fn is_local(&self) -> bool {
        let address = self.address.get().map(|at| at.ip().to_canonical());
        self.own.get() || address.is_some_and(|ip| ip.is_loopback())
    }

    /// The fault of a check whose time is over.
    pub fn timed_out(&self, timeout: Duration) -> ProbeError {
        let phase = self.phase.get().unwrap_or(Phase::Resolve);
        let detail = match (phase, self.address.get()) {
            // The check was queued behind another check's lookup of the same name.
            (Phase::Resolve, _) => {
                let detail = format!("no answer from the name server within {timeout:?}");
                return ProbeError::local(Doubt::NameServer, detail);
            }
            (Phase::Connect, Some(at)) => format!("no answer from {at} within {timeout:?}"),
            _ if self.heard.borrow().is_empty() => format!("after {timeout:?}"),
            _ => format!("after {timeout:?}: {}", self.heard.borrow()),
        };
        ProbeError::new(Reason::Timeout(phase), detail)
    }

    /// The fault of a good answer that took longer than so many milliseconds; 0 is no limit. The
    /// phase that took longest is named.
    pub fn took_at_most(&self, most: u32) -> Result<(), ProbeError> {
        if most == 0 {
            return Ok(());
        }
        self.settle();
        let (phases, most) = (self.phases.get(), Duration::from_millis(most.into()));
        let took = phases.total();
        let slowest = Phase::ALL
            .into_iter()
            .max_by_key(|phase| phases.get(*phase));
        match slowest {
            Some(phase) if took > most => {
                self.excess.set(Some(took - most));
                let took = took.as_millis();
                let detail = format!("a good answer after {took}ms, expected within {most:?}");
                Err(ProbeError::new(Reason::Timeout(phase), detail))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// What the check yielded.
    pub fn outcome(&self, found: Result<(), ProbeError>) -> Outcome {
        self.settle();
        let (finding, detail) = match found {
            Ok(()) => (Finding::Passed, None),
            Err(fault) => (fault.finding, fault.detail),
        };
        let notes = self.notes.borrow();
        let detail = match detail {
            _ if notes.is_empty() => detail,
            Some(detail) => Some(format!("{detail}; {notes}").into()),
            None => Some(notes.as_str().into()),
        };
        Outcome {
            finding,
            phases: self.phases.get(),
            detail,
            address: self.address.get().map(|at| at.ip()),
            http_status: self.status.get(),
            cert_expiry: self.expiry.get(),
            tls_fallback: self.fallback(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_of_this_machine_are_inconclusive_and_those_of_the_way_are_not() {
        let finding = |errno: Errno| {
            let error = io::Error::from_raw_os_error(errno.raw_os_error());
            ProbeError::io(&error, Phase::Connect, None).finding
        };
        for errno in [Errno::NOSPC, Errno::MFILE, Errno::NFILE] {
            assert_eq!(finding(errno), Finding::Inconclusive(Doubt::Descriptors));
        }
        for errno in [
            Errno::ADDRINUSE,
            Errno::ADDRNOTAVAIL,
            Errno::NOBUFS,
            Errno::NOMEM,
        ] {
            assert_eq!(finding(errno), Finding::Inconclusive(Doubt::Ports));
        }
        assert!(has_source_for(SocketAddr::from(([127, 0, 0, 1], 9))));
        for errno in [
            Errno::HOSTUNREACH,
            Errno::NETUNREACH,
            Errno::NETDOWN,
            Errno::PERM,
        ] {
            assert_eq!(finding(errno), Finding::Failed(Reason::Unreachable));
        }
        assert_eq!(
            finding(Errno::CONNREFUSED),
            Finding::Failed(Reason::Refused)
        );
        assert_eq!(finding(Errno::PIPE), Finding::Failed(Reason::Reset));
        let timeout = Finding::Failed(Reason::Timeout(Phase::Connect));
        assert_eq!(finding(Errno::TIMEDOUT), timeout);
    }

    #[test]
    fn a_target_on_any_address_of_this_machine_is_local() {
        let trace = Trace::start();
        let from = |text: &str| text.parse::<IpAddr>().unwrap();
        trace.connecting("192.0.2.7:80".parse().unwrap());
        assert!(!trace.is_local());
        trace.connected_from(from("192.0.2.8"));
        assert!(!trace.is_local());
        trace.connected_from(from("192.0.2.7"));
        assert!(trace.is_local());
        let kept = trace.way();
        // A redirect that leads elsewhere, and a later check over the same connection.
        trace.connecting("192.0.2.9:80".parse().unwrap());
        assert!(!trace.is_local());
        let next = Trace::start();
        next.reusing(kept);
        assert!(next.is_local());
    }

    #[test]
    fn an_error_is_described_once_and_without_its_number() {
        let detail = |errno: Errno| {
            let error = io::Error::from_raw_os_error(errno.raw_os_error());
            let at = "10.0.0.9:5432".parse().ok();
            ProbeError::io(&error, Phase::Connect, at)
                .detail
                .unwrap()
                .to_string()
        };
        assert_eq!(detail(Errno::CONNREFUSED), "10.0.0.9:5432");
        assert_eq!(
            detail(Errno::HOSTUNREACH),
            "10.0.0.9:5432: no route to host"
        );
    }
}
