//! One host that can prove a path, and its test.
//!
//! A link that loses half of its packets still delivers some, so one response proves nothing. A test
//! contacts the host repeatedly, and passes if at most one attempt needs a retransmission.

use std::net::IpAddr;
use std::sync::Arc;

use base::{Duration, NodeId, Slot, Time};
use model::{Connection, Dial, Server};

use super::{Host, Output, PathId};

/// The prompt responses that a test needs. Twice as many are needed on a path that is lost or lossy.
const RESPONSES: u8 = 6;
const PING_TIMEOUT: Duration = Duration::from_secs(1);
/// A miss adds 1 to `Witness::losses`, and a prompt response subtracts 2. The score therefore stays above
/// half of this limit only on a link that loses most packets.
const LOSSES_MAX: u8 = 8;

/// How a witness is contacted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Contact {
    /// A connection to the server, over IPv6 if the flag is set.
    Server(Server, bool),
    Peer(NodeId),
    /// An extra probe of the target.
    Target(Slot),
}

/// The result of testing a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Finding {
    /// The host responded promptly.
    Responds,
    /// Connections were refused. Some routers do that in a public host's name while they have no uplink.
    Refuses,
    /// Some attempts got a response, but packets were lost.
    Lossy,
    /// No attempt got a response.
    Silent,
}

impl Finding {
    /// All findings, in the order of their numbers in packets.
    pub(crate) const ALL: [Self; 4] = [Self::Responds, Self::Refuses, Self::Lossy, Self::Silent];

    /// The finding's code in the API.
    #[must_use]
    pub const fn name(self) -> &'static str {
        ["responded", "refused", "lossy", "silent"][self as usize]
    }
}

#[derive(Debug)]
struct Test {
    started: Time,
    address: Option<IpAddr>,
    /// Whether one response like the previous ones ends the test, without a new finding.
    is_brief: bool,
    needed: u8,
    misses: u8,
    has_response: bool,
}

#[derive(Debug)]
pub(super) struct Witness {
    pub(super) contact: Contact,
    /// The name of the sink or the peer.
    name: Option<Arc<str>>,
    pub(super) path: Option<PathId>,
    pub(super) host: Host,
    test: Option<Test>,
    /// The start of the latest attempt.
    pub(super) contacted: Time,
    pub(super) finding: Option<Finding>,
    /// The start of the attempt that completed `finding`.
    pub(super) tested: Time,
    /// The start of the test with which the host began to fail.
    pub(super) failed: Time,
    pub(super) has_passed: bool,
    pub(super) error: Arc<str>,
    losses: u8,
}

impl Witness {
    pub(super) fn new(
        contact: Contact,
        name: Option<Arc<str>>,
        path: Option<PathId>,
        host: Host,
    ) -> Self {
        Self {
            contact,
            name,
            path,
            host,
            test: None,
            contacted: Time::ZERO,
            finding: None,
            tested: Time::ZERO,
            failed: Time::ZERO,
            has_passed: false,
            error: "".into(),
            losses: 0,
        }
    }

    /// The server of the sink with this name, or else of `node.uplink`.
    pub(super) fn of_server(
        sink: Option<Arc<str>>,
        server: Server,
        is_ipv6: bool,
        path: Option<PathId>,
    ) -> Self {
        let host = model::host_id(&server.address);
        Self::new(Contact::Server(server, is_ipv6), sink, path, host)
    }

    pub(super) fn is_same(&self, other: &Self) -> bool {
        self.contact == other.contact && self.name == other.name
    }

    /// A sink's address may be secret, so it is named instead. The caller knows the names of targets.
    pub(super) fn title(&self) -> String {
        match (&self.contact, &self.name) {
            (Contact::Server(server, _), None) => format!("node.uplink {}", server.address),
            (Contact::Server(..), Some(name)) => format!("sink {name}"),
            (_, Some(name)) => format!("node {name}"),
            (_, None) => String::new(),
        }
    }

    pub(super) const fn server(&self) -> Option<&Server> {
        match &self.contact {
            Contact::Server(server, _) => Some(server),
            Contact::Peer(_) | Contact::Target(_) => None,
        }
    }

    pub(super) const fn is_configured(&self) -> bool {
        self.server().is_some() && self.name.is_none()
    }

    /// Whether this server of `node.uplink` can decide for its path.
    pub(super) fn overrides(&self) -> bool {
        self.is_configured() && self.has_passed && self.finding != Some(Finding::Refuses)
    }

    pub(super) const fn is_target(&self) -> bool {
        matches!(self.contact, Contact::Target(_))
    }

    pub(super) const fn is_running(&self) -> bool {
        self.test.is_some()
    }

    pub(super) const fn has_failed(&self) -> bool {
        !matches!(self.finding, None | Some(Finding::Responds))
    }

    pub(super) const fn is_silent(&self) -> bool {
        matches!(self.finding, Some(Finding::Lossy | Finding::Silent))
    }

    pub(super) const fn loses_most_packets(&self) -> bool {
        self.losses > LOSSES_MAX / 2
    }

    /// When the running ping has timed out. Connections and probes always return a result.
    pub(super) fn deadline(&self) -> Option<Time> {
        let is_pinged = self.is_running() && matches!(self.contact, Contact::Peer(_));
        is_pinged.then(|| self.contacted + PING_TIMEOUT)
    }

    /// Records the address that a server's test uses, with its path.
    pub(super) fn locate(&mut self, address: IpAddr, found: Option<(PathId, Host)>) {
        let path = found.map(|it| it.0);
        self.has_passed &= path == self.path;
        (self.path, self.host) = (path, found.map_or(self.host, |it| it.1));
        if let Some(test) = &mut self.test {
            test.address = Some(address);
        }
    }

    /// Starts a test, unless one is running.
    pub(super) fn start(&mut self, now: Time, is_brief: bool, is_strict: bool) -> Option<Output> {
        if let Some(test) = &mut self.test {
            test.is_brief &= is_brief;
            return None;
        }
        self.test = Some(Test {
            started: now,
            address: None,
            is_brief,
            needed: RESPONSES << u8::from(is_strict),
            misses: 0,
            has_response: false,
        });
        Some(self.attempt(now))
    }

    fn attempt(&mut self, now: Time) -> Output {
        self.contacted = now;
        match &self.contact {
            Contact::Server(server, is_ipv6) => Output::Dial(Dial {
                server: server.clone(),
                is_ipv6: *is_ipv6,
                address: self.test.as_ref().and_then(|it| it.address),
            }),
            Contact::Peer(id) => Output::Ping(*id),
            Contact::Target(slot) => Output::Probe(*slot),
        }
    }

    /// Counts the result of an attempt.
    pub(super) fn record(&mut self, now: Time, connection: &Connection) -> Step {
        let mut test = self.test.take().expect("only a running test has attempts");
        let passed = match connection {
            Connection::Untestable => {
                (self.path, self.finding) = (None, None);
                return Step::Finished {
                    has_begun_to_fail: false,
                };
            }
            Connection::Refused if self.path.is_some_and(PathId::is_outward) => {
                self.error = "connection refused".into();
                Some(Finding::Refuses)
            }
            Connection::Prompt | Connection::Refused => Some(Finding::Responds),
            Connection::Slow => {
                (test.misses, test.has_response) = (test.misses + 1, true);
                None
            }
            // A ping is one packet, whereas a connection or a probe has already been retransmitted.
            Connection::Failed(error) => {
                test.misses += 2 - u8::from(matches!(self.contact, Contact::Peer(_)));
                self.error = Arc::clone(error);
                None
            }
        };
        self.losses = match passed {
            Some(_) => self.losses.saturating_sub(2),
            None => LOSSES_MAX.min(self.losses + 1),
        };
        if std::mem::take(&mut test.is_brief) && passed.is_some() && passed == self.finding {
            return Step::Unchanged;
        }
        test.needed -= u8::from(passed.is_some());
        test.has_response |= passed.is_some();
        let finding = match passed {
            Some(finding) if test.needed == 0 => finding,
            None if test.misses > 1 && test.has_response => Finding::Lossy,
            None if test.misses > 1 => Finding::Silent,
            _ => {
                self.test = Some(test);
                return Step::Again(self.attempt(now));
            }
        };
        let has_begun_to_fail =
            finding != Finding::Responds && self.finding != Some(finding) && !self.is_silent();
        if has_begun_to_fail {
            self.failed = test.started;
        }
        self.has_passed |= finding == Finding::Responds;
        (self.finding, self.tested) = (Some(finding), self.contacted);
        Step::Finished { has_begun_to_fail }
    }
}

/// What follows an attempt.
pub(super) enum Step {
    Again(Output),
    Unchanged,
    Finished { has_begun_to_fail: bool },
}
