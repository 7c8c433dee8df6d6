//! The outcome of one probe, and the fixed list of reasons for a failure.
//!
//! A reason has a stable code for programs and a stable description for people. Values that vary,
//! such as addresses and dates, are in the outcome's `detail`.

use std::net::IpAddr;
use std::sync::Arc;

use base::{Duration, Slot, Ticket, Time, Wall};

use crate::{Asset, Expiry};

/// The result of one probe, with its timings and details.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outcome {
    /// Passed, failed or inconclusive.
    pub result: CheckResult,
    pub phases: Phases,
    /// Values that explain the result, such as "expected 200-299". After a pass it is usually `None`,
    /// but may name an address that did not respond. Write text that other code reads with [`crate::Detail`].
    pub detail: Option<Arc<str>>,
    /// The address that was probed, if the name was resolved.
    pub address: Option<IpAddr>,
    pub http_status: Option<u16>,
    /// The earliest expiry in the certificate chain. If the chain was not verified, the expiry of the
    /// server's own certificate.
    pub cert_expiry: Option<Wall>,
    /// The whole validity period of the certificate that expires at `cert_expiry`.
    pub cert_lifetime: Option<Duration>,
    /// The subject of that certificate and the host that presented it, as one line. It is set only if the
    /// certificate can cause a warning, and no host of the target comes from a variable.
    pub cert_name: Option<Arc<str>>,
    /// When the registration of the domain expires, as found by a `domain` probe. The first word of `detail`
    /// is then the domain that has this date.
    pub domain_expiry: Option<Wall>,
    /// Set if a connection needed the OpenSSL fallback.
    pub tls_fallback: Option<Arc<TlsFallback>>,
    /// After a failure, the start of the response, with its secrets redacted.
    pub excerpt: Option<Arc<str>>,
}

/// The parameters of a TLS connection that needed the OpenSSL fallback.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsFallback {
    /// The protocol version, such as "TLS 1.2".
    pub version: Box<str>,
    /// The IANA name of the cipher suite.
    pub cipher: Box<str>,
}

impl Outcome {
    /// An outcome without timings or details.
    #[must_use]
    pub fn new(result: CheckResult) -> Self {
        Self {
            result,
            phases: Phases::default(),
            detail: None,
            address: None,
            http_status: None,
            cert_expiry: None,
            cert_lifetime: None,
            cert_name: None,
            domain_expiry: None,
            tls_fallback: None,
            excerpt: None,
        }
    }

    /// The expiry of the certificate or the domain. No probe finds both.
    #[must_use]
    pub fn expiry(&self) -> Option<Expiry> {
        let certificate = self.cert_expiry.map(Expiry::certificate);
        certificate.or(self.domain_expiry.map(Expiry::domain))
    }

    /// What a warning calls the certificate or the domain of [`Self::expiry`].
    #[must_use]
    pub fn asset_name(&self) -> Option<Arc<str>> {
        match self.expiry()?.of {
            Asset::Certificate => self.cert_name.clone(),
            Asset::Domain => self.detail.as_ref()?.split(' ').next().map(Arc::from),
        }
    }
}

/// Whether a check passed, failed or was inconclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum CheckResult {
    /// The target responded as expected.
    Passed,
    /// The target did not respond as expected.
    Failed(Reason),
    /// A problem on the checking node, or of a domain's registry, prevented a result.
    Inconclusive(InconclusiveReason),
}

/// A phase of a probe, named as in blackbox_exporter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Phase {
    Resolve,
    /// TCP handshake.
    Connect,
    Tls,
    /// From sending the request until the first byte of the response.
    Processing,
    /// Reading the rest of the response.
    Transfer,
}

impl Phase {
    /// All phases, in the order in which a probe goes through them.
    pub const ALL: [Self; 5] = [
        Self::Resolve,
        Self::Connect,
        Self::Tls,
        Self::Processing,
        Self::Transfer,
    ];

    /// The phase's name in metrics and JSON.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Resolve => "resolve",
            Self::Connect => "connect",
            Self::Tls => "tls",
            Self::Processing => "processing",
            Self::Transfer => "transfer",
        }
    }
}

/// How long each phase took, in microseconds; 0 for a phase that did not happen.
///
/// The phases of redirects are added up. A value saturates at a year, so that no sum of them overflows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Phases(pub [u64; 5]);

impl Phases {
    const MICROS_MAX: u64 = 365 * 86_400_000_000;

    pub fn add(&mut self, phase: Phase, span: Duration) {
        let micros = u64::try_from(span.as_micros()).unwrap_or(u64::MAX);
        let at = &mut self.0[phase as usize];
        *at = at.saturating_add(micros).min(Self::MICROS_MAX);
    }

    #[must_use]
    pub const fn get(&self, phase: Phase) -> Duration {
        Duration::from_micros(self.0[phase as usize])
    }

    #[must_use]
    pub fn total(&self) -> Duration {
        Duration::from_micros(self.0.iter().sum())
    }
}

/// Why a probe failed. Codes are stored, so none may be removed or change its meaning.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Reason {
    /// The target passed, or has not been checked yet.
    #[default]
    None,
    Refused,
    Reset,
    /// There is no route to the host, or a router reported that the host is unreachable.
    Unreachable,
    Timeout(Phase),
    NameNotFound,
    /// The name servers resolve other names, but return an error for this one.
    NameServer,
    /// The connection was closed before the response was complete.
    ClosedEarly,
    NotHttp,
    /// The status is not among the expected ones.
    Status(u16),
    /// The body lacks required content, or contains forbidden content.
    BodyMismatch,
    /// The JSON body does not satisfy a condition.
    JsonMismatch,
    /// A header is missing or does not match.
    HeaderMismatch,
    /// The body or the headers exceed the limit.
    TooLarge,
    /// A redirect loop, or more redirects than allowed.
    RedirectLoop,
    /// A redirect has a missing or unsupported location.
    BadRedirect,
    CertExpired,
    CertNotYetValid,
    /// The certificate expires within `cert_valid_for`.
    CertExpiresSoon,
    CertWrongHost,
    /// The certificate's chain ends at an authority that is not trusted.
    CertUntrusted,
    /// The server sent a certificate without the one that signed it.
    CertIncompleteChain,
    /// Any other certificate error.
    CertInvalid,
    /// The server does not support TLS, or shares no version or cipher suite.
    TlsHandshake,
    /// The address is in a denied range. The outcome of such a check is [`InconclusiveReason::Denied`].
    Denied,
    /// A step of a `dialogue` probe received unexpected data.
    Unexpected,
    /// The probe cannot run on this node, because a secret, file or pattern is unreadable.
    Unable,
    /// The check fails on the owner, but too few other nodes have confirmed it.
    Unconfirmed,
    /// The target was deleted while it was down. Only events have this reason.
    Deleted,
    /// No heartbeat arrived in time.
    Missed,
    Reported,
    /// A plugin exited with this status.
    Exit(u8),
    /// The gRPC health service returned a status other than `SERVING`.
    NotServing,
    /// No node in the target's zones is alive. Each node computes this reason locally; it is never stored.
    NoLiveNode,
    /// The server rejected the user, the password or the database.
    LoginFailed,
    /// The server returned an error for a query.
    QueryFailed,
    /// The target has no recent result. Each node computes this reason locally; it is never stored.
    Unchecked,
    DomainExpired,
    /// The registry does not know the domain.
    DomainNotRegistered,
    /// The domain has a status that removes it from the DNS, such as `client hold`.
    DomainSuspended,
    /// The job reported the start of a run, and no result in time.
    Unfinished,
    /// The container has exited with this status.
    ContainerExited(u8),
    /// The daemon has no container with this name.
    ContainerNotFound,
    /// The container was created, but has not run.
    ContainerNotStarted,
    /// The container's health check fails, or has not passed in time.
    ContainerUnhealthy,
    ContainerPaused,
    ContainerRestarting,
    /// The kernel has killed the container for lack of memory.
    ContainerOutOfMemory,
}

impl Reason {
    /// The reasons for which a server's certificate is rejected.
    pub const CERTIFICATE_FAILURES: [Self; 7] = [
        Self::CertExpired,
        Self::CertNotYetValid,
        Self::CertExpiresSoon,
        Self::CertWrongHost,
        Self::CertUntrusted,
        Self::CertIncompleteChain,
        Self::CertInvalid,
    ];

    /// The reason's machine-readable code. It includes any argument, as in `status_503` or `timeout_connect`.
    #[must_use]
    pub fn code(self) -> String {
        match self {
            Self::Timeout(phase) => format!("timeout_{}", phase.name()),
            Self::Status(status) => format!("status_{status}"),
            Self::Exit(status) => format!("exit_{status}"),
            Self::ContainerExited(status) => format!("container_exited_{status}"),
            Self::None
            | Self::Refused
            | Self::Reset
            | Self::Unreachable
            | Self::NameNotFound
            | Self::NameServer
            | Self::ClosedEarly
            | Self::NotHttp
            | Self::BodyMismatch
            | Self::JsonMismatch
            | Self::HeaderMismatch
            | Self::TooLarge
            | Self::RedirectLoop
            | Self::BadRedirect
            | Self::CertExpired
            | Self::CertNotYetValid
            | Self::CertExpiresSoon
            | Self::CertWrongHost
            | Self::CertUntrusted
            | Self::CertIncompleteChain
            | Self::CertInvalid
            | Self::TlsHandshake
            | Self::Denied
            | Self::Unexpected
            | Self::Unable
            | Self::Unconfirmed
            | Self::Deleted
            | Self::Missed
            | Self::Unfinished
            | Self::Reported
            | Self::NoLiveNode
            | Self::LoginFailed
            | Self::QueryFailed
            | Self::Unchecked
            | Self::DomainExpired
            | Self::DomainNotRegistered
            | Self::DomainSuspended
            | Self::ContainerNotFound
            | Self::ContainerNotStarted
            | Self::ContainerUnhealthy
            | Self::ContainerPaused
            | Self::ContainerRestarting
            | Self::ContainerOutOfMemory
            | Self::NotServing => self.description().replace(' ', "_"),
        }
    }

    /// A human-readable description: "refused", "timeout in connect", "status 503".
    #[must_use]
    pub fn description(self) -> String {
        match self {
            Self::Timeout(phase) => format!("timeout in {}", phase.name()),
            Self::Status(status) => format!("status {status}"),
            Self::Exit(status) => format!("exit status {status}"),
            Self::ContainerExited(status) => format!("container exited with status {status}"),
            other => other.plain().to_owned(),
        }
    }

    const fn plain(self) -> &'static str {
        match self {
            Self::None => "",
            Self::Refused => "refused",
            Self::Reset => "reset",
            Self::Unreachable => "unreachable",
            Self::Timeout(_) => "timeout",
            Self::NameNotFound => "name not found",
            Self::NameServer => "name server failed",
            Self::ClosedEarly => "closed early",
            Self::NotHttp => "not http",
            Self::Status(_) => "status",
            Self::BodyMismatch => "body mismatch",
            Self::JsonMismatch => "json mismatch",
            Self::HeaderMismatch => "header mismatch",
            Self::TooLarge => "too large",
            Self::RedirectLoop => "redirect loop",
            Self::BadRedirect => "bad redirect",
            Self::CertExpired => "certificate expired",
            Self::CertNotYetValid => "certificate not yet valid",
            Self::CertExpiresSoon => "certificate expires soon",
            Self::CertWrongHost => "certificate for wrong host",
            Self::CertUntrusted => "certificate untrusted",
            Self::CertIncompleteChain => "certificate chain incomplete",
            Self::CertInvalid => "certificate invalid",
            Self::TlsHandshake => "tls handshake failed",
            Self::Denied => "address denied",
            Self::Unexpected => "unexpected answer",
            Self::Unable => "unable to probe",
            Self::Unconfirmed => "unconfirmed",
            Self::Deleted => "deleted",
            Self::Missed => "heartbeat missed",
            Self::Unfinished => "run not finished",
            Self::Reported => "failure reported",
            Self::Exit(_) => "exit status",
            Self::NotServing => "not serving",
            Self::NoLiveNode => "no live node",
            Self::LoginFailed => "login failed",
            Self::QueryFailed => "query failed",
            Self::Unchecked => "unchecked",
            Self::DomainExpired => "domain expired",
            Self::DomainNotRegistered => "domain not registered",
            Self::DomainSuspended => "domain suspended",
            Self::ContainerExited(_) => "container exited",
            Self::ContainerNotFound => "container not found",
            Self::ContainerNotStarted => "container not started",
            Self::ContainerUnhealthy => "container unhealthy",
            Self::ContainerPaused => "container paused",
            Self::ContainerRestarting => "container restarting",
            Self::ContainerOutOfMemory => "container out of memory",
        }
    }

    /// Whether the target was silent: it sent no response at all. A lost uplink causes the same failures.
    #[must_use]
    pub const fn is_silent(self) -> bool {
        matches!(
            self,
            Self::Timeout(Phase::Resolve | Phase::Connect) | Self::Unreachable | Self::NameServer
        )
    }

    /// Whether this is a timeout, or another failure that lost packets alone can cause.
    #[must_use]
    pub const fn is_timeout(self) -> bool {
        self.is_silent() || matches!(self, Self::Timeout(_))
    }

    /// Whether a job's result did not arrive in time.
    #[must_use]
    pub const fn is_missed(self) -> bool {
        matches!(self, Self::Missed | Self::Unfinished)
    }

    /// Whether `self` and `than` are different kinds of failure. Timeout phases and status codes are ignored.
    #[must_use]
    pub fn is_other_kind(self, than: Self) -> bool {
        self.to_stored() & 0xff != than.to_stored() & 0xff
    }

    /// The stable number that represents the reason on disk and in packets.
    #[must_use]
    pub fn to_stored(self) -> u32 {
        let (kind, argument) = match self {
            Self::None => (0, 0),
            Self::Refused => (1, 0),
            Self::Reset => (2, 0),
            Self::Unreachable => (3, 0),
            Self::Timeout(phase) => (4, phase as u32),
            Self::NameNotFound => (5, 0),
            Self::NameServer => (6, 0),
            Self::ClosedEarly => (7, 0),
            Self::NotHttp => (8, 0),
            Self::Status(status) => (9, u32::from(status)),
            Self::BodyMismatch => (10, 0),
            Self::JsonMismatch => (11, 0),
            Self::HeaderMismatch => (12, 0),
            Self::TooLarge => (13, 0),
            Self::RedirectLoop => (14, 0),
            Self::BadRedirect => (15, 0),
            Self::CertExpired => (16, 0),
            Self::CertNotYetValid => (17, 0),
            Self::CertExpiresSoon => (18, 0),
            Self::CertWrongHost => (19, 0),
            Self::CertUntrusted => (20, 0),
            Self::CertIncompleteChain => (21, 0),
            Self::CertInvalid => (22, 0),
            Self::TlsHandshake => (23, 0),
            Self::Denied => (24, 0),
            Self::Unexpected => (25, 0),
            Self::Unable => (26, 0),
            Self::Unconfirmed => (27, 0),
            Self::Missed => (28, 0),
            Self::Unfinished => (28, 1),
            Self::Reported => (29, 0),
            Self::Exit(status) => (30, u32::from(status)),
            Self::NotServing => (31, 0),
            Self::NoLiveNode => (32, 0),
            Self::LoginFailed => (33, 0),
            Self::QueryFailed => (34, 0),
            Self::Unchecked => (35, 0),
            Self::DomainExpired => (36, 0),
            Self::DomainNotRegistered => (37, 0),
            Self::DomainSuspended => (38, 0),
            Self::ContainerExited(status) => (39, u32::from(status)),
            Self::ContainerNotFound => (40, 0),
            Self::ContainerNotStarted => (41, 0),
            Self::ContainerUnhealthy => (42, 0),
            Self::ContainerPaused => (43, 0),
            Self::ContainerRestarting => (44, 0),
            Self::ContainerOutOfMemory => (45, 0),
            Self::Deleted => (200, 0),
        };
        kind | (argument << 8)
    }

    /// The inverse of [`Self::to_stored`]; [`Reason::None`] for a code from a newer release.
    #[must_use]
    pub fn from_stored(stored: u32) -> Self {
        let argument = stored >> 8;
        match stored & 0xff {
            1 => Self::Refused,
            2 => Self::Reset,
            3 => Self::Unreachable,
            4 => Self::Timeout(
                *Phase::ALL
                    .get(argument as usize)
                    .unwrap_or(&Phase::Transfer),
            ),
            5 => Self::NameNotFound,
            6 => Self::NameServer,
            7 => Self::ClosedEarly,
            8 => Self::NotHttp,
            9 => Self::Status(u16::try_from(argument).unwrap_or(u16::MAX)),
            10 => Self::BodyMismatch,
            11 => Self::JsonMismatch,
            12 => Self::HeaderMismatch,
            13 => Self::TooLarge,
            14 => Self::RedirectLoop,
            15 => Self::BadRedirect,
            16 => Self::CertExpired,
            17 => Self::CertNotYetValid,
            18 => Self::CertExpiresSoon,
            19 => Self::CertWrongHost,
            20 => Self::CertUntrusted,
            21 => Self::CertIncompleteChain,
            22 => Self::CertInvalid,
            23 => Self::TlsHandshake,
            24 => Self::Denied,
            25 => Self::Unexpected,
            26 => Self::Unable,
            27 => Self::Unconfirmed,
            28 if argument == 1 => Self::Unfinished,
            28 => Self::Missed,
            29 => Self::Reported,
            30 => Self::Exit(u8::try_from(argument).unwrap_or(u8::MAX)),
            31 => Self::NotServing,
            32 => Self::NoLiveNode,
            33 => Self::LoginFailed,
            34 => Self::QueryFailed,
            35 => Self::Unchecked,
            36 => Self::DomainExpired,
            37 => Self::DomainNotRegistered,
            38 => Self::DomainSuspended,
            39 => Self::ContainerExited(u8::try_from(argument).unwrap_or(u8::MAX)),
            40 => Self::ContainerNotFound,
            41 => Self::ContainerNotStarted,
            42 => Self::ContainerUnhealthy,
            43 => Self::ContainerPaused,
            44 => Self::ContainerRestarting,
            45 => Self::ContainerOutOfMemory,
            200 => Self::Deleted,
            _ => Self::None,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum InconclusiveReason {
    /// The node stalled during the probe.
    Late,
    Descriptors,
    /// No local port or socket memory was left.
    Ports,
    /// The target did not respond, and nothing proves that this node's own network works.
    NothingAnswers,
    /// This node lacks what the probe needs: a secret, a file, an environment variable.
    Unable,
    /// The node's name servers do not respond.
    NameServer,
    /// A job may have sent its heartbeat while no node was listening, so the node waits for the next one.
    Waiting,
    /// The domain's registry or the bootstrap server has failed, and no earlier response can be used.
    RegistryUnavailable,
    /// The request for the domain has not had its turn yet.
    RegistryQueued,
    /// The registry has no RDAP service, no record of a domain that may exist, or no expiry date.
    NoExpiryDate,
    /// The address rules forbid the connection.
    Denied,
    /// A container is being started or replaced, and still has time. The target keeps its state.
    Starting,
    /// A container that may be absent has not returned in time. The target becomes `unknown`, but has no gap.
    Gone,
}

impl InconclusiveReason {
    pub const ALL: [Self; 13] = [
        Self::Late,
        Self::Descriptors,
        Self::Ports,
        Self::NothingAnswers,
        Self::Unable,
        Self::NameServer,
        Self::Waiting,
        Self::RegistryUnavailable,
        Self::RegistryQueued,
        Self::NoExpiryDate,
        Self::Denied,
        Self::Starting,
        Self::Gone,
    ];

    /// The reasons that last until the config changes. See [`crate::Status::permanent_gap_cause`].
    pub const PERMANENT_GAP_CAUSES: [Self; 2] = [Self::NoExpiryDate, Self::Denied];

    /// Whether the cause is a domain's registry instead of the checking node.
    #[must_use]
    pub const fn is_about_registry(self) -> bool {
        matches!(
            self,
            Self::RegistryUnavailable | Self::RegistryQueued | Self::NoExpiryDate
        )
    }

    #[must_use]
    pub const fn description(self) -> &'static str {
        match self {
            Self::Late => "checker late",
            Self::Descriptors => "no file descriptor left",
            Self::Ports => "no local port left",
            Self::NothingAnswers => "nothing at all answers",
            Self::Unable => "unable to probe",
            Self::NameServer => "name server failed",
            Self::Waiting => "no heartbeat yet",
            Self::RegistryUnavailable => "registry unavailable",
            Self::RegistryQueued => "waiting for registry",
            Self::NoExpiryDate => "no expiry date",
            Self::Denied => Reason::Denied.plain(),
            Self::Starting => "waiting for container",
            Self::Gone => "container gone",
        }
    }
}

/// A finished probe, as the agent reports it to the node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Probed {
    /// The target.
    pub slot: Slot,
    /// The ticket of the `Check` that this result belongs to.
    pub ticket: Ticket,
    pub result: CheckResult,
    /// How long the node stalled during the probe.
    pub late: Duration,
    pub timeout: Duration,
    /// Whether the target's address is on this machine. If so, a lost uplink cannot cause a failure.
    pub local: bool,
    pub address: Option<IpAddr>,
    pub transit: crate::Transit,
    /// How long the target took to respond, if that is known.
    pub latency: Option<Duration>,
    /// When the certificate or the domain expires, if the probe saw one.
    pub expiry: Option<Expiry>,
    pub cert_lifetime: Option<Duration>,
    pub asset_name: Option<Arc<str>>,
    /// Values that explain the result.
    pub detail: Option<Arc<str>>,
    pub excerpt: Option<Arc<str>>,
    /// What the check of a container has learned.
    pub container: Option<Box<crate::container::Report>>,
}

/// A probe to start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Check {
    pub slot: Slot,
    /// Identifies this check. The agent returns the ticket with the result, in [`Probed`].
    pub ticket: Ticket,
    /// When the check was due. The time since then is the scheduling lag.
    pub due: Time,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn every_reason() -> Vec<Reason> {
        let mut all: Vec<Reason> = (0..=45).map(Reason::from_stored).collect();
        all.extend(Phase::ALL.map(Reason::Timeout));
        all.extend([Reason::Status(200), Reason::Status(503), Reason::Exit(2)]);
        all.push(Reason::Unfinished);
        all
    }

    #[test]
    fn reasons_round_trip_through_their_stored_numbers() {
        for reason in every_reason() {
            assert_eq!(Reason::from_stored(reason.to_stored()), reason);
        }
        assert_eq!(Reason::from_stored(255), Reason::None);
    }

    #[test]
    fn reasons_have_a_code_without_spaces_and_a_readable_description() {
        assert_eq!(Reason::Timeout(Phase::Connect).code(), "timeout_connect");
        assert_eq!(
            Reason::Timeout(Phase::Connect).description(),
            "timeout in connect"
        );
        assert_eq!(Reason::Status(503).code(), "status_503");
        assert_eq!(
            Reason::CertWrongHost.description(),
            "certificate for wrong host"
        );
        for reason in every_reason() {
            assert!(!reason.code().contains(' '), "{reason:?}");
        }
    }

    #[test]
    fn phase_durations_add_up_and_saturate_instead_of_overflowing() {
        let mut phases = Phases::default();
        phases.add(Phase::Connect, Duration::from_millis(2));
        phases.add(Phase::Connect, Duration::from_millis(3));
        phases.add(Phase::Tls, Duration::MAX);
        assert_eq!(phases.get(Phase::Connect), Duration::from_millis(5));
        assert!(phases.total() > Duration::from_hours(24));
    }
}
