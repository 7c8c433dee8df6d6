//! Which connection is in use, and which addresses to probe.
//!
//! An overdue response triggers a health check on the same connection. If that is overdue too, all addresses are
//! probed, and the first verified connection replaces the old one. No sockets; time enters through `advance`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::{Failure, Link, PROBE_TIMEOUT};
use crate::net::Target;
use crate::pinning::{Pinning, Report, Verdict};
use crate::{Error, Refusal};

/// A response is overdue after this time, plus an allowance for the round trip.
const OVERDUE: Duration = Duration::from_millis(250);
const MAX_ALLOWANCE: Duration = Duration::from_millis(500);
/// The pause between probes of one address while there is no working connection.
const SEARCH: Duration = Duration::from_millis(100);
/// The same if only an operator can fix the cause. Also the first pause of background probes, which doubles.
const RETRY: Duration = Duration::from_secs(1);
const MAX_RETRY: Duration = Duration::from_secs(10);
/// How often names are looked up while the connection works.
const LOOKUP: Duration = Duration::from_secs(5);

/// `Ok(None)` for a name that has just been resolved.
pub(super) type Probed<C> = Result<Option<(Arc<Link<C>>, Report)>, Refusal>;

pub(super) enum Task<C> {
    Probe(Target),
    Check(Arc<Link<C>>),
}

pub(super) struct State<C> {
    is_open: fn(&C) -> bool,
    now: Instant,
    pinning: Pinning,
    verdict: Verdict,
    slots: BTreeMap<Target, Slot<C>>,
    /// When `slots` was last compared with the resolved names.
    listed: Option<Instant>,
    current: Option<Current<C>>,
    has_connected: bool,
    /// Rises with every change that waiting requests must see.
    version: u64,
}

struct Current<C> {
    link: Arc<Link<C>>,
    /// Since when a response has been expected and none has arrived.
    waiting: Option<Instant>,
    /// When the running health check started.
    checking: Option<Instant>,
}

/// The probes of one address.
struct Slot<C> {
    /// When the running probe started.
    probing: Option<Instant>,
    ended: Option<Instant>,
    /// Probes since the address last confirmed the pinned identity.
    attempts: u32,
    error: Option<Refusal>,
    /// The last probe's connection, kept only until the verdict allows a choice.
    spare: Option<Arc<Link<C>>>,
}

impl<C> Current<C> {
    fn is_overdue(&self, since: Option<Instant>, now: Instant) -> bool {
        since.is_some_and(|since| now >= since + OVERDUE + MAX_ALLOWANCE.min(self.link.setup / 2))
    }
}

impl<C> State<C> {
    pub(super) fn new(is_open: fn(&C) -> bool) -> Self {
        Self {
            is_open,
            now: Instant::now(),
            pinning: Pinning::default(),
            verdict: Verdict::Pending,
            slots: BTreeMap::new(),
            listed: None,
            current: None,
            has_connected: false,
            version: 0,
        }
    }

    /// Must precede every other call.
    pub(super) fn advance(&mut self, now: Instant, targets: impl FnOnce() -> Vec<Target>) {
        self.now = now;
        if self.is_searching() || self.listed.is_none_or(|listed| now >= listed + LOOKUP) {
            self.listed = Some(now);
            let targets = targets();
            self.pinning.set_targets(&targets);
            self.slots.retain(|target, _| targets.contains(target));
            for target in targets {
                self.slots.entry(target).or_insert(Slot {
                    probing: None,
                    ended: None,
                    attempts: 0,
                    error: None,
                    spare: None,
                });
            }
        }
        self.choose();
    }

    /// Drops the current connection if it must not be used, and takes a spare one if one is needed.
    fn choose(&mut self) {
        self.verdict = self.pinning.verdict(self.now.into_std());
        let is_ready = self.verdict == Verdict::Ready;
        let pinned = self.pinning.pinned();
        let is_open = self.is_open;
        let is_usable =
            |link: &Link<C>| is_ready && link.identity == pinned && is_open(&link.connection);
        if self.current.take_if(|it| !is_usable(&it.link)).is_some() {
            self.version += 1;
        }
        if !is_ready {
            return;
        }

        let spares = self.slots.values_mut().filter_map(|slot| slot.spare.take());
        let nearest = spares
            .filter(|link| is_usable(link))
            .min_by_key(|link| link.setup);
        if let Some(link) = nearest.filter(|_| self.is_searching()) {
            self.current = Some(Current {
                link,
                waiting: None,
                checking: None,
            });
            self.has_connected = true;
            self.version += 1;
        }
    }

    /// Whether all addresses are being probed, because there is no connection or it has been silent for too long.
    pub(super) fn is_searching(&self) -> bool {
        let current = self.current.as_ref();
        current.is_none_or(|current| current.is_overdue(current.checking, self.now))
    }

    /// The tasks to start now. Each must end in [`Self::probed`] or [`Self::finish`].
    pub(super) fn due(&mut self) -> Vec<Task<C>> {
        let now = self.now;
        let is_searching = self.is_searching();
        let mut tasks = Vec::new();

        if let Some(current) = &mut self.current
            && current.checking.is_none()
            && current.is_overdue(current.waiting, now)
        {
            current.checking = Some(now);
            tasks.push(Task::Check(current.link.clone()));
        }

        let unverified = self.pinning.unverified();
        for (target, slot) in &mut self.slots {
            let is_stuck = matches!(self.verdict, Verdict::Refused(_))
                || !matches!(slot.error, None | Some(Refusal::Unreachable(_)));
            let pause = match (is_searching, unverified.contains(target)) {
                (true, _) if is_stuck => RETRY,
                // It has responded, and the verdict waits for the others.
                (true, _) if slot.spare.is_some() => MAX_RETRY,
                (true, _) => SEARCH,
                (false, true) => MAX_RETRY.min(RETRY * (1 << slot.attempts.min(8)) / 2),
                (false, false) => {
                    slot.attempts = 0;
                    continue;
                }
            };

            // A probe never ends if the runtime that it was started on is blocked or gone.
            let is_idle = slot
                .probing
                .is_none_or(|at| now >= at + PROBE_TIMEOUT + RETRY);
            if is_idle && slot.ended.is_none_or(|ended| now >= ended + pause) {
                slot.probing = Some(now);
                tasks.push(Task::Probe(target.clone()));
            }
        }

        tasks
    }

    pub(super) fn probed(&mut self, target: &Target, probed: Probed<C>) {
        let Some(slot) = self.slots.get_mut(target) else {
            return;
        };
        (slot.probing, slot.ended) = (None, Some(self.now));
        (slot.error, slot.spare) = (None, None);
        slot.attempts = slot.attempts.saturating_add(1);
        match probed {
            Ok(Some((link, report))) => {
                slot.spare = Some(link);
                self.pinning.report(self.now.into_std(), target, report);
            }
            Ok(None) => self.listed = None,
            Err(refusal) => {
                slot.error = Some(refusal);
                self.pinning.report_failure(target);
            }
        }
        self.version += 1;
        self.choose();
    }

    /// Notes that a request is waiting for its response on `link`.
    pub(super) fn expect_response(&mut self, link: &Arc<Link<C>>) {
        if let Some(current) = self
            .current
            .as_mut()
            .filter(|it| Arc::ptr_eq(&it.link, link))
        {
            current.waiting.get_or_insert(self.now);
        }
    }

    /// Notes how a request on `link` ended.
    pub(super) fn finish(&mut self, link: &Arc<Link<C>>, failure: Option<&Failure>) {
        let Some(current) = self
            .current
            .as_mut()
            .filter(|it| Arc::ptr_eq(&it.link, link))
        else {
            return;
        };
        match failure {
            // A new connection logs in again, which helps once users or their permissions have changed.
            Some(
                Failure::Unsent(_)
                | Failure::Unknown(_)
                | Failure::Final(Error::Refused(Refusal::Denied(_))),
            ) => {
                self.current = None;
                self.version += 1;
            }
            None | Some(Failure::Final(_)) => (current.waiting, current.checking) = (None, None),
        }
    }

    /// The connection or error for a request that began to wait at `began`, or `None` if it should
    /// keep waiting.
    pub(super) fn outcome(&self, began: Instant) -> Option<Result<Arc<Link<C>>, Refusal>> {
        // A request that is held back can still go to the next server, unlike one that was sent.
        if let Some(current) = self.current.as_ref().filter(|_| !self.is_searching()) {
            return Some(Ok(current.link.clone()));
        }
        let is_fresh = |slot: &Slot<C>| slot.ended.is_some_and(|ended| ended >= began);
        if self.current.is_some() || !self.slots.values().all(is_fresh) {
            return None;
        }
        let refusal = self.refusal();
        let is_final = matches!(self.verdict, Verdict::Refused(Refusal::Handshake(_)))
            || matches!(refusal, Refusal::Denied(_) | Refusal::Invalid(_));
        is_final.then_some(Err(refusal))
    }

    /// Why there is no connection: the most specific kind of error, with the reason of every address.
    pub(super) fn refusal(&self) -> Refusal {
        if let Verdict::Refused(refusal) = &self.verdict {
            return refusal.clone();
        }

        type Kind = (u8, fn(String) -> Refusal);
        let mut kind: Kind = (0, Refusal::Unreachable);
        let mut reasons = Vec::new();
        for (target, slot) in &self.slots {
            let (other, why): (Kind, &str) = match &slot.error {
                Some(Refusal::Denied(why)) => ((3, Refusal::Denied), why),
                Some(Refusal::Invalid(why)) => ((2, Refusal::Invalid), why),
                Some(Refusal::Handshake(why)) => ((1, Refusal::Handshake), why),
                Some(Refusal::Unreachable(why)) => (kind, why),
                None if self.pinning.is_foreign(target) => {
                    (kind, "the server belongs to another registry")
                }
                None if target.address.is_none() => (kind, "the name lookup timed out"),
                None => (kind, "no response, or no quorum"),
            };
            kind = if other.0 > kind.0 { other } else { kind };
            reasons.push(format!("{target}: {why}"));
        }

        if reasons.is_empty() {
            reasons.push("no server was specified".to_owned());
        }
        kind.1(reasons.join("; "))
    }

    pub(super) fn is_current(&self, link: &Arc<Link<C>>) -> bool {
        self.current
            .as_ref()
            .is_some_and(|it| Arc::ptr_eq(&it.link, link))
    }

    pub(super) const fn has_connected(&self) -> bool {
        self.has_connected
    }

    pub(super) const fn version(&self) -> u64 {
        self.version
    }

    pub(super) const fn generation(&self) -> u64 {
        self.pinning.generation()
    }

    pub(super) fn warnings(&self) -> Vec<String> {
        self.pinning.warnings()
    }
}
