//! The progress of a check. It is readable while the check waits, so that a timeout can name its
//! phase.

use std::cell::{Cell, OnceCell, Ref, RefCell, RefMut};
use std::future::poll_fn;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::{Duration, Instant};

use base::Wall;
use model::{
    Asset, CheckResult, InconclusiveReason, Outcome, Phase, Phases, Reason, TlsFallback, Transit,
};
use rustix::io::Errno;

use crate::connect::{Socket, source_towards};
use crate::remarks::Remarks;
use crate::tls::{TlsStream, Validity};

/// A certificate is named this long before its warning begins. The node judges a result after the
/// handshake, and the first message must not lack the name.
const NAMING_MARGIN: Duration = Duration::from_hours(1);

/// Why a check did not pass.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProbeError {
    /// Whether the check failed or was inconclusive, and why.
    pub result: CheckResult,
    /// The specifics, for people.
    pub detail: Option<Arc<str>>,
}

impl ProbeError {
    pub fn new(reason: Reason, detail: impl Into<Arc<str>>) -> Self {
        Self {
            result: CheckResult::Failed(reason),
            detail: Some(detail.into()),
        }
    }

    /// A problem on this node, which makes the check inconclusive.
    pub fn local(inconclusive: InconclusiveReason, detail: impl Into<Arc<str>>) -> Self {
        Self {
            result: CheckResult::Inconclusive(inconclusive),
            detail: Some(detail.into()),
        }
    }

    /// Classifies an operating system error as a failure of the target or a problem on this node.
    pub fn io(error: &io::Error, phase: Phase, address: Option<SocketAddr>) -> Self {
        let result = Errno::from_io_error(error).map_or_else(
            || match error.kind() {
                io::ErrorKind::UnexpectedEof => CheckResult::Failed(Reason::ClosedEarly),
                _ => CheckResult::Failed(Reason::Reset),
            },
            |errno| classify(errno, phase),
        );

        let lacks_source = |to: &SocketAddr| to.is_ipv6() && source_towards(*to).is_none();
        if result == CheckResult::Inconclusive(InconclusiveReason::Ports)
            && let Some(to) = address.filter(lacks_source)
        {
            return Self {
                result: CheckResult::Inconclusive(InconclusiveReason::Unable),
                detail: Some(format!("{to}: this machine has no IPv6 source address").into()),
            };
        }

        // Avoids the repetition in "refused: connection refused".
        let is_obvious = matches!(result, CheckResult::Failed(Reason::Refused | Reason::Reset));
        let text = if is_obvious {
            None
        } else {
            Some(describe(error))
        };
        let parts = [address.map(|a| a.to_string()), text];
        let detail: Vec<String> = parts.into_iter().flatten().collect();
        Self {
            result,
            detail: (!detail.is_empty()).then(|| detail.join(": ").into()),
        }
    }

    /// The reason and the detail, such as "refused: 10.0.0.9:80".
    pub fn description(&self) -> String {
        let reason = match self.result {
            CheckResult::Inconclusive(inconclusive) => inconclusive.description().to_owned(),
            CheckResult::Passed | CheckResult::Failed(_) => {
                self.reason().unwrap_or_default().description()
            }
        };
        match &self.detail {
            Some(detail) => format!("{reason}: {detail}"),
            None => reason,
        }
    }

    /// The reason, unless the check was inconclusive.
    pub fn reason(&self) -> Option<Reason> {
        match self.result {
            CheckResult::Failed(reason) => Some(reason),
            CheckResult::Passed | CheckResult::Inconclusive(_) => None,
        }
    }
}

fn classify(errno: Errno, phase: Phase) -> CheckResult {
    match errno {
        Errno::CONNREFUSED => CheckResult::Failed(Reason::Refused),
        Errno::HOSTUNREACH
        | Errno::NETUNREACH
        | Errno::NETDOWN
        | Errno::HOSTDOWN
        | Errno::INVAL
        | Errno::ACCESS
        | Errno::PERM => CheckResult::Failed(Reason::Unreachable),
        Errno::TIMEDOUT => CheckResult::Failed(Reason::Timeout(phase)),
        Errno::AFNOSUPPORT | Errno::PROTONOSUPPORT => {
            CheckResult::Inconclusive(InconclusiveReason::Unable)
        }
        // epoll reports its limit on watches as ENOSPC.
        Errno::MFILE | Errno::NFILE | Errno::NOSPC => {
            CheckResult::Inconclusive(InconclusiveReason::Descriptors)
        }
        Errno::ADDRNOTAVAIL | Errno::ADDRINUSE | Errno::AGAIN | Errno::NOBUFS | Errno::NOMEM => {
            CheckResult::Inconclusive(InconclusiveReason::Ports)
        }
        _ => CheckResult::Failed(Reason::Reset),
    }
}

/// The error's message without "(os error 111)".
fn describe(error: &io::Error) -> String {
    let mut text = error.to_string();
    if let Some(at) = text.find(" (os error") {
        text.truncate(at);
    }
    text.to_lowercase()
}

/// The details of a connection that later checks may reuse.
#[derive(Clone, Debug)]
pub struct PeerDetails {
    fallback: Option<Arc<TlsFallback>>,
    address: Option<SocketAddr>,
    own: bool,
    /// When the certificate chain of its handshake expires.
    pub validity: Option<Validity>,
    cert_name: Option<Arc<str>>,
}

/// The start of a response that did not pass. It is not redacted yet.
pub struct Sample {
    /// The decoded body.
    pub text: String,
    /// Whether the body continues after `text`.
    pub is_cut: bool,
    /// The values of the cookies in the request and the response.
    pub cookies: Vec<String>,
}

/// One check's progress. It uses cells because the check and its timeout share it.
pub struct Trace {
    phase: Cell<Option<Phase>>,
    since: Cell<Instant>,
    phases: Cell<Phases>,
    address: Cell<Option<SocketAddr>>,
    status: Cell<Option<u16>>,
    validity: Cell<Option<Validity>>,
    cert_name: RefCell<Option<Arc<str>>>,
    /// How long before its expiry a certificate needs [`Outcome::cert_name`]. Zero means never, and `None`
    /// the default period of the warning.
    pub cert_naming_period: Cell<Option<Duration>>,
    /// When the registration of the target's domain expires.
    pub domain_expiry: Cell<Option<Wall>>,
    fallback: Cell<Option<Arc<TlsFallback>>>,
    /// Whether connections skip rustls, because the server renegotiates.
    pub(crate) needs_openssl: Cell<bool>,
    pub(crate) rejected: Cell<Option<Box<TlsStream>>>,
    /// Whether the peer is this machine.
    own: Cell<bool>,
    pub(crate) transit: RefCell<Transit>,
    /// Remarks for any outcome, such as addresses that failed.
    notes: RefCell<String>,
    /// Unexpected data that was received, which explains a timeout.
    unexpected: RefCell<String>,
    /// Whether the check is waiting for this node rather than for the target.
    is_untimed: Cell<bool>,
    untimed: Cell<Duration>,
    /// Memory for the body that was reserved before connecting.
    pub reservation: Cell<Option<tokio::sync::OwnedSemaphorePermit>>,
    /// How far a good response exceeded `expect.latency`.
    pub excess: Cell<Option<Duration>>,
    /// The source of the outcome's excerpt.
    pub sample: Cell<Option<Box<Sample>>>,
    /// Allocated on first use, because most checks have none.
    remarks: OnceCell<Box<RefCell<Remarks>>>,
}

impl Trace {
    pub fn start() -> Self {
        Self {
            phase: Cell::new(None),
            since: Cell::new(Instant::now()),
            phases: Cell::new(Phases::default()),
            address: Cell::new(None),
            status: Cell::new(None),
            validity: Cell::new(None),
            cert_name: RefCell::default(),
            cert_naming_period: Cell::new(None),
            domain_expiry: Cell::new(None),
            fallback: Cell::new(None),
            needs_openssl: Cell::new(false),
            rejected: Cell::new(None),
            own: Cell::new(false),
            transit: RefCell::default(),
            notes: RefCell::default(),
            unexpected: RefCell::default(),
            is_untimed: Cell::new(false),
            untimed: Cell::default(),
            reservation: Cell::new(None),
            excess: Cell::new(None),
            sample: Cell::new(None),
            remarks: OnceCell::new(),
        }
    }

    /// The context for the outcome. The borrow must end before the next `await`.
    pub fn remarks(&self) -> RefMut<'_, Remarks> {
        self.remarks.get_or_init(Box::default).borrow_mut()
    }

    /// The context for the outcome, if the check has recorded any.
    pub fn recorded_remarks(&self) -> Option<Ref<'_, Remarks>> {
        self.remarks.get().map(|remarks| remarks.borrow())
    }

    /// Forgets the status of the previous step, and returns the time that the check has taken.
    pub fn begin_step(&self) -> Phases {
        self.status.set(None);
        self.settle();
        self.phases.get()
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

    /// Appends a remark to the outcome's detail.
    pub fn note(&self, text: &str) {
        let mut notes = self.notes.borrow_mut();
        if !notes.is_empty() {
            notes.push_str("; ");
        }
        notes.push_str(text);
    }

    /// Records unexpected data, for the detail of a timeout.
    pub fn record_unexpected(&self, text: impl FnOnce() -> String) {
        self.unexpected.replace(text());
    }

    /// Ends the current phase and starts `phase`.
    pub fn enter(&self, phase: Phase) {
        self.settle();
        self.phase.set(Some(phase));
    }

    /// Adds the time since the last change to the current phase.
    fn settle(&self) {
        let now = Instant::now();
        if let Some(phase) = self.phase.get() {
            let mut phases = self.phases.get();
            phases.add(phase, now.duration_since(self.since.get()));
            self.phases.set(phases);
        }
        self.since.set(now);
    }

    /// Excludes the time since the last change, because the target had already responded.
    pub fn exclude_elapsed(&self) {
        self.since.set(Instant::now());
    }

    pub(crate) fn address(&self) -> Option<SocketAddr> {
        self.address.get()
    }

    /// Adds a separately measured time to the processing phase.
    pub fn took(&self, span: Duration) {
        let mut phases = self.phases.get();
        phases.add(Phase::Processing, span);
        self.phases.set(phases);
    }

    pub fn phase(&self) -> Option<Phase> {
        self.phase.get()
    }

    /// Records the address of a connection attempt.
    pub fn connecting(&self, address: SocketAddr) {
        self.address.set(Some(address));
        self.own.set(false);
    }

    /// Records the local address. If it equals the peer's, the peer is this machine.
    pub fn connected_from(&self, local: IpAddr) {
        let peer = self.address.get().map(|at| at.ip().to_canonical());
        self.own.set(peer == Some(local.to_canonical()));
    }

    /// Records the end of a TCP handshake, which began with the current phase.
    pub(crate) fn connected(&self) {
        self.transit.borrow_mut().handshake = Some(self.since.get().elapsed());
    }

    /// Records that the name servers have failed, so that the last known addresses are used.
    pub(crate) fn use_stale_address(&self, note: &str) {
        self.transit.borrow_mut().is_address_stale = true;
        self.note(note);
    }

    /// Records that the check queries the system's name servers, which forward the query.
    pub fn record_forwarded(&self) {
        self.transit.borrow_mut().is_forwarded = true;
    }

    pub fn transit(&self) -> Transit {
        self.transit.borrow().clone()
    }

    /// Records that the result comes from this machine's cache, so that it depends on no uplink and
    /// proves none.
    pub fn record_cached(&self) {
        self.own.set(true);
    }

    /// The details to store with a connection that is kept open.
    pub fn peer(&self) -> PeerDetails {
        PeerDetails {
            fallback: self.fallback(),
            address: self.address.get(),
            own: self.own.get(),
            validity: self.validity.get(),
            cert_name: self.cert_name.borrow().clone(),
        }
    }

    /// Restores the details of a reused connection.
    pub fn reuse_peer(&self, peer: PeerDetails) {
        self.address.set(peer.address);
        self.own.set(peer.own);
        self.certified(peer.validity, || peer.cert_name);
        self.set_fallback(peer.fallback);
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

    /// The connection that failed the target's TLS requirements, with
    /// [`crate::TlsOptions::keeps_rejected`]. Its peer is not trusted, so send it no secret.
    pub fn take_rejected(&self) -> Option<Socket> {
        self.rejected.take().map(Socket::Tls)
    }

    pub fn record_status(&self, status: u16) {
        self.status.set(Some(status));
    }

    /// Records when a certificate chain expires. The earliest of several chains counts.
    /// `name` is called only if the certificate can cause a warning, which spares most checks its cost.
    pub(crate) fn certified(
        &self,
        validity: Option<Validity>,
        name: impl FnOnce() -> Option<Arc<str>>,
    ) {
        let is_earliest = |new: &Validity| self.validity.get().is_none_or(|known| *new < known);
        let Some(validity) = validity.filter(is_earliest) else {
            return;
        };

        self.validity.set(Some(validity));
        self.cert_name
            .replace(self.needs_name(validity).then(name).flatten());
    }

    fn needs_name(&self, validity: Validity) -> bool {
        let default = Asset::Certificate.default_warning_period(validity.lifetime());
        let period = self.cert_naming_period.get().unwrap_or(default);
        !period.is_zero() && validity.left() < period.saturating_add(NAMING_MARGIN)
    }

    pub fn is_certified(&self) -> bool {
        self.validity.get().is_some()
    }

    /// Whether the target is on this machine.
    pub fn is_local(&self) -> bool {
        let address = self.address.get().map(|at| at.ip().to_canonical());
        self.own.get() || address.is_some_and(|ip| ip.is_loopback())
    }

    pub fn timed_out(&self, timeout: Duration) -> ProbeError {
        let phase = self.phase.get().unwrap_or(Phase::Resolve);
        let detail = match (phase, self.address.get()) {
            // The check was queued behind another check's lookup of the same name.
            (Phase::Resolve, _) => {
                let detail = format!("no response from the name server within {timeout:?}");
                return ProbeError::local(InconclusiveReason::NameServer, detail);
            }
            (Phase::Connect, Some(at)) => format!("no response from {at} within {timeout:?}"),
            _ if self.unexpected.borrow().is_empty() => self.time_spent(phase, timeout),
            _ => {
                let spent = self.time_spent(phase, timeout);
                format!("{spent}: {}", self.unexpected.borrow())
            }
        };
        ProbeError::new(Reason::Timeout(phase), detail)
    }

    /// Says how long a check that timed out in `phase` has run. Slow handshakes, as on each hop of a
    /// redirect, are named even if the time ran out in a later phase.
    fn time_spent(&self, phase: Phase, timeout: Duration) -> String {
        let handshakes = self.phases.get().get(Phase::Tls);
        if phase == Phase::Tls {
            format!("the TLS handshake did not finish within 'timeout' ({timeout:?})")
        } else if handshakes > timeout / 2 {
            let took = handshakes.as_millis();
            format!("the TLS handshake used {took}ms of 'timeout' ({timeout:?})")
        } else {
            format!("after {timeout:?}")
        }
    }

    /// Fails if the check took more than `most` milliseconds, and names the slowest phase. 0 means
    /// no limit.
    pub fn check_latency(&self, most: u32) -> Result<(), ProbeError> {
        self.check_latency_since(Phases::default(), most)
    }

    /// Like [`Self::check_latency`], without the time in `earlier`.
    pub fn check_latency_since(&self, earlier: Phases, most: u32) -> Result<(), ProbeError> {
        if most == 0 {
            return Ok(());
        }

        self.settle();
        let mut phases = self.phases.get();
        let most = Duration::from_millis(most.into());
        for (total, earlier) in phases.0.iter_mut().zip(earlier.0) {
            *total = total.saturating_sub(earlier);
        }

        let took = phases.total();
        let slowest = Phase::ALL
            .into_iter()
            .max_by_key(|phase| phases.get(*phase));
        match slowest {
            Some(phase) if took > most => {
                self.excess.set(Some(took - most));
                let took = took.as_millis();
                let detail =
                    format!("the response was valid but took {took}ms, expected within {most:?}");
                Err(ProbeError::new(Reason::Timeout(phase), detail))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Builds the outcome of the check. The caller knows the secrets, so it adds the excerpt.
    pub fn outcome(&self, found: Result<(), ProbeError>) -> Outcome {
        self.settle();
        let transit = self.transit.borrow();
        let proxy = (transit.proxy.as_ref()).filter(|_| transit.is_proxy_unreachable);
        let (result, detail) = match (found, proxy) {
            (Ok(()), _) => (CheckResult::Passed, None),
            (Err(error), Some((proxy, _))) => {
                let name = &proxy.name;
                let why = error.description();
                let detail = format!("cannot connect to the proxy {name}: {why}");
                (error.result, Some(detail.into()))
            }
            (Err(error), None) => (error.result, error.detail),
        };

        let notes = self.notes.borrow();
        let detail = match detail {
            _ if notes.is_empty() => detail,
            Some(detail) => Some(format!("{detail}; {notes}").into()),
            None => Some(notes.as_str().into()),
        };

        Outcome {
            result,
            phases: self.phases.get(),
            detail,
            address: self.address.get().map(|at| at.ip()),
            http_status: self.status.get(),
            cert_expiry: self.validity.get().map(|it| it.not_after),
            cert_lifetime: self.validity.get().and_then(Validity::lifetime),
            cert_name: self.cert_name.borrow().clone(),
            domain_expiry: self.domain_expiry.get(),
            tls_fallback: self.fallback(),
            excerpt: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn local_errors_are_inconclusive_and_network_errors_are_failures() {
        let result = |errno: Errno| {
            let error = io::Error::from_raw_os_error(errno.raw_os_error());
            ProbeError::io(&error, Phase::Connect, None).result
        };
        for errno in [Errno::NOSPC, Errno::MFILE, Errno::NFILE] {
            assert_eq!(
                result(errno),
                CheckResult::Inconclusive(InconclusiveReason::Descriptors)
            );
        }
        for errno in [
            Errno::ADDRINUSE,
            Errno::ADDRNOTAVAIL,
            Errno::NOBUFS,
            Errno::NOMEM,
        ] {
            assert_eq!(
                result(errno),
                CheckResult::Inconclusive(InconclusiveReason::Ports)
            );
        }
        assert!(source_towards(SocketAddr::from(([127, 0, 0, 1], 9))).is_some());
        for errno in [
            Errno::HOSTUNREACH,
            Errno::NETUNREACH,
            Errno::NETDOWN,
            Errno::PERM,
        ] {
            assert_eq!(result(errno), CheckResult::Failed(Reason::Unreachable));
        }
        assert_eq!(
            result(Errno::CONNREFUSED),
            CheckResult::Failed(Reason::Refused)
        );
        assert_eq!(result(Errno::PIPE), CheckResult::Failed(Reason::Reset));
        let timeout = CheckResult::Failed(Reason::Timeout(Phase::Connect));
        assert_eq!(result(Errno::TIMEDOUT), timeout);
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
        let kept = trace.peer();
        // A redirect to another host, then a later check over the first connection.
        trace.connecting("192.0.2.9:80".parse().unwrap());
        assert!(!trace.is_local());
        let next = Trace::start();
        next.reuse_peer(kept);
        assert!(next.is_local());
    }

    #[test]
    fn a_timeout_after_a_slow_handshake_names_the_handshake() {
        let trace = Trace::start();
        trace.enter(Phase::Tls);
        std::thread::sleep(Duration::from_millis(20));
        trace.enter(Phase::Processing);
        let detail = |timeout| trace.timed_out(timeout).detail.unwrap();

        let slow = detail(Duration::from_millis(30));
        assert!(slow.contains("TLS handshake") && slow.contains("'timeout' (30ms)"));
        assert_eq!(&*detail(Duration::from_hours(1)), "after 3600s");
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
