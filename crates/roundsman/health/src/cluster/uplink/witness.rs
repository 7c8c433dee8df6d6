//! Tests one [`Witness`] of a path.

use std::net::IpAddr;
use std::sync::Arc;

use base::{NodeId, Slot, Time};
use model::{Connection, Server};

use super::{Host, Output};
use crate::timing::RETRANSMISSION;

/// The prompt responses that a test needs. Twice as many are needed on a path that is lost or lossy.
const RESPONSES: u8 = 6;
/// A miss adds 1 to `Witness::losses`, and a prompt response subtracts 2. The score therefore stays above
/// half of this limit only on a link that loses most packets.
pub(super) const LOSSES_MAX: u8 = 8;

/// How a witness is contacted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Contact {
    /// A connection to the server, over IPv6 if the flag is set.
    Server(Server, bool),
    Peer(NodeId),
    /// An extra probe of the target.
    Target(Slot),
}

impl Default for Contact {
    fn default() -> Self {
        Self::Target(Slot(0))
    }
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

#[derive(Debug, Default)]
struct Test {
    started: Time,
    address: Option<IpAddr>,
    /// Whether one response like the previous ones ends the test, without a new finding.
    is_brief: bool,
    needed: u8,
    misses: u8,
    has_response: bool,
}

/// A host whose response proves a [`Path`](super::Path): a sink, a peer, a server or a target.
///
/// A link that loses half of its packets still delivers some, so one response proves nothing. A
/// *test* contacts the host repeatedly, and passes if at most one attempt needs a retransmission.
#[derive(Debug, Default)]
pub(crate) struct Witness {
    pub(crate) contact: Contact,
    /// The name of the sink or the peer.
    pub(crate) name: Option<Arc<str>>,
    pub(super) host: Host,
    test: Option<Test>,
    /// The start of the latest attempt.
    pub(super) contacted: Option<Time>,
    pub(crate) finding: Option<Finding>,
    /// The start of the attempt that completed `finding`.
    pub(crate) tested: Option<Time>,
    /// The start of the test or check with which the host began to fail.
    pub(super) failed: Option<Time>,
    pub(super) has_passed: bool,
    pub(super) error: Option<Arc<str>>,
    pub(super) losses: u8,
}

impl Witness {
    pub(super) fn new(contact: Contact, name: Option<Arc<str>>, host: Host) -> Self {
        let mut new = Self::default();
        (new.contact, new.name, new.host) = (contact, name, host);
        new
    }

    pub(super) const fn is_server(&self) -> bool {
        matches!(self.contact, Contact::Server(..))
    }

    pub(super) const fn is_target(&self) -> bool {
        matches!(self.contact, Contact::Target(_))
    }

    pub(super) const fn is_configured(&self) -> bool {
        self.is_server() && self.name.is_none()
    }

    /// Whether this server of `node.uplink` can decide for its path.
    pub(super) const fn overrides(&self) -> bool {
        self.is_configured() && self.has_passed && !self.refuses()
    }

    pub(super) const fn is_running(&self) -> bool {
        self.test.is_some()
    }

    pub(super) fn is_responding(&self) -> bool {
        (self.test.as_ref()).is_some_and(|it| it.has_response && it.misses == 0)
    }

    pub(super) const fn has_failed(&self) -> bool {
        self.refuses() || self.is_silent()
    }

    pub(super) const fn refuses(&self) -> bool {
        matches!(self.finding, Some(Finding::Refuses))
    }

    pub(super) const fn is_silent(&self) -> bool {
        matches!(self.finding, Some(Finding::Lossy | Finding::Silent))
    }

    /// When the running ping has timed out. Connections and probes always return a result.
    pub(super) fn deadline(&self) -> Option<Time> {
        let is_pinged = self.is_running() && matches!(self.contact, Contact::Peer(_));
        Some(self.contacted.filter(|_| is_pinged)? + RETRANSMISSION)
    }

    /// Records where an attempt has found the host.
    pub(super) fn place(&mut self, host: Host, address: Option<IpAddr>, has_moved: bool) {
        if has_moved {
            (self.has_passed, self.finding) = (false, None);
        }
        self.host = host;
        self.test.iter_mut().for_each(|it| it.address = address);
    }

    /// Records a target's regular check. `failed` is its start, if it timed out.
    pub(super) fn checked(&mut self, host: Host, failed: Option<Time>) {
        self.host = host;
        if failed.is_some() {
            (self.finding, self.tested, self.failed) = (Some(Finding::Silent), failed, failed);
        } else if self.has_failed() {
            (self.finding, self.contacted) = (None, None);
        }
    }

    /// Ends the test. If `forgives`, it is a witness again although it has failed.
    pub(super) fn cancel(&mut self, forgives: bool) {
        self.test = None;
        self.finding
            .take_if(|it| forgives && *it != Finding::Responds);
    }

    /// Starts a test, unless one is running.
    pub(super) fn start(&mut self, now: Time, is_brief: bool, is_strict: bool) -> Option<Output> {
        if let Some(test) = &mut self.test {
            test.is_brief &= is_brief;
            return None;
        }
        let mut test = Test::default();
        (test.started, test.is_brief) = (now, is_brief);
        test.needed = RESPONSES << u8::from(is_strict);
        Some(self.attempt(now, test))
    }

    fn attempt(&mut self, now: Time, test: Test) -> Output {
        let output = Output::Contact(self.contact.clone(), test.address);
        (self.contacted, self.test) = (Some(now), Some(test));
        output
    }

    /// Counts the result of an attempt, and returns whether it has completed a finding. `is_forgeable` is
    /// whether a refusal may come from a router.
    pub(super) fn record(
        &mut self,
        now: Time,
        result: &Connection,
        is_forgeable: bool,
        out: &mut Vec<Output>,
    ) -> bool {
        let Some(mut test) = self.test.take() else {
            return false;
        };

        let (response, misses) = match result {
            Connection::Untestable => return false,
            Connection::Refused if is_forgeable => {
                self.error = Some("connection refused".into());
                (Some(Finding::Refuses), 0)
            }
            Connection::Prompt | Connection::Refused => (Some(Finding::Responds), 0),
            Connection::Slow => (None, 1),
            // A ping is one packet, whereas a connection or a probe has already been retransmitted.
            Connection::Failed(error) => {
                self.error = Some(Arc::clone(error));
                (None, 2 - u8::from(matches!(self.contact, Contact::Peer(_))))
            }
        };
        self.losses = match response {
            Some(_) => self.losses.saturating_sub(2),
            None => LOSSES_MAX.min(self.losses + 1),
        };

        if std::mem::take(&mut test.is_brief) && response.is_some() && response == self.finding {
            return false;
        }

        (test.misses, test.needed) = (test.misses + misses, test.needed - u8::from(misses == 0));
        test.has_response |= !matches!(result, Connection::Failed(_));
        let finding = match response {
            Some(finding) if test.needed == 0 => finding,
            None if test.misses > 1 && test.has_response => Finding::Lossy,
            None if test.misses > 1 => Finding::Silent,
            _ => {
                out.push(self.attempt(now, test));
                return false;
            }
        };

        if finding != Finding::Responds && self.finding != Some(finding) && !self.is_silent() {
            self.failed = Some(test.started);
        }
        self.has_passed |= finding == Finding::Responds;
        (self.finding, self.tested) = (Some(finding), self.contacted);
        true
    }
}
