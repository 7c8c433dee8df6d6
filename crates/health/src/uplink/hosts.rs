//! Uses the hosts of other targets as witnesses, for a node that has no witness servers.
//!
//! If only one host stops responding, that host is down. If several do, the uplink is lost. To tell which, a
//! host that used to respond is probed early, unless another host has responded since the target began to
//! fail.

use std::net::IpAddr;

use base::{Duration, Slot, Time};

use super::{Attempt, Location, Proof};

/// A host that was probed to test the uplink counts as silent if it has not responded after this long.
const PROBE_MAX: Duration = Duration::from_secs(15);

/// A host's address, and the slot of a target with that address.
pub(crate) type Host = (IpAddr, Slot);

/// What the hosts of one location show about the path to it.
#[derive(Debug, Default)]
pub(super) struct Hosts {
    responded: Time,
    /// The last two hosts that have responded and have not timed out since, latest first.
    responsive: [Option<Host>; 2],
    /// The target that is being probed as a witness, and when that probe was requested.
    probing: Option<(Slot, Time)>,
    /// The first host to time out since any host last responded, and whether a second host has timed out too.
    silent: Option<(Option<IpAddr>, bool)>,
    is_lost: bool,
    restored: Time,
}

impl Hosts {
    /// Records a response. `host` is the responding host, if it may be probed as a witness.
    pub(super) fn responded(&mut self, now: Time, host: Option<Host>) {
        if self.is_lost {
            self.restored = now;
        }
        (self.responded, self.silent, self.is_lost) = (now, None, false);
        let [first, second] = &mut self.responsive;
        if let Some(host) = host
            && let Some(previous) = first.replace(host)
            && previous.0 != host.0
        {
            *second = Some(previous);
        }
    }

    /// Removes a timed-out host from the witnesses, because probing it would prove nothing about the uplink.
    pub(super) fn timed_out(&mut self, address: Option<IpAddr>) {
        for host in &mut self.responsive {
            host.take_if(|host| Some(host.0) == address);
        }
    }

    /// Judges a timeout by the other hosts. Returns [`Proof::Missing`] if several hosts have stopped
    /// responding, and either no host has responded for an interval or no responsive host is left to probe.
    pub(super) fn evaluate(&mut self, now: Time, attempt: &Attempt) -> Proof {
        if attempt.is_up {
            let (first, several) = self.silent.get_or_insert((attempt.address, false));
            *several |= *first != attempt.address;
        }
        if let Some((slot, _)) = self.probing.filter(|it| now.since(it.1) >= PROBE_MAX) {
            self.probed(slot, true);
        }
        let several = self.silent.is_some_and(|(_, several)| several);
        let has_other = self.responsive.iter().any(Option::is_some);
        let is_unproven = self.lacks_response(attempt);
        self.is_lost |=
            several && (now.since(self.responded) >= attempt.interval || is_unproven && !has_other);
        if self.is_lost || attempt.started < self.restored {
            return Proof::Missing;
        }
        match is_unproven && has_other {
            true => Proof::Pending,
            false => Proof::Given,
        }
    }

    /// Whether no other public host has responded since this attempt's target began to fail.
    fn lacks_response(&self, attempt: &Attempt) -> bool {
        attempt.is_up
            && attempt.location == Location::Public
            && self.responded < attempt.failing_since
    }

    /// The target to probe as a witness for a pending timeout; `None` if such a probe is already running.
    pub(super) fn take_probe(&mut self, now: Time, attempt: &Attempt) -> Option<Slot> {
        if self.probing.is_some() || !self.lacks_response(attempt) {
            return None;
        }
        let (_, slot) = self.responsive.into_iter().flatten().next()?;
        self.probing = Some((slot, now));
        Some(slot)
    }

    /// Records the end of a probe, and returns whether a pending timeout was waiting for the probe. A host
    /// whose probe timed out stays in `responsive` and may be probed again. After any other result, the host
    /// is removed from `responsive` until `responded` adds it back.
    pub(super) fn probed(&mut self, slot: Slot, is_timeout: bool) -> bool {
        let is_awaited = self.probing.take_if(|it| it.0 == slot).is_some();
        self.is_lost |= is_awaited && is_timeout && self.silent.is_some();
        for host in &mut self.responsive {
            host.take_if(|host| is_awaited && !is_timeout && host.1 == slot);
        }
        is_awaited
    }
}
