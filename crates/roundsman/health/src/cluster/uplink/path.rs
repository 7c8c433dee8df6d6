//! One network path, and the rule that judges a failed check by the other hosts on it.

use std::sync::Arc;

use base::{Duration, Slot, Time};
use model::{Connection, Proxy, State};

use super::witness::Witness;
use super::{Contact, Finding, Host, NOWHERE, Output, PUBLIC, PathId, Route, is_link, is_outward};
use crate::timing::{RECHECK, RETRANSMISSION, SETTLE, TICK, UNSTEADY_FOR, URGENT_TEST_EVERY};

/// How many responding targets are kept as witnesses, and how many silent ones.
const TARGETS_MAX: usize = 16;
/// How many targets are probed at once, unless more hosts than that are silent.
const PROBED: usize = 2;

/// How a check has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Symptom {
    /// The host did not respond.
    Silence,
    /// The host or the name server responded, so only packet loss could be to blame.
    Stall,
    /// A public address refused the connection, as some routers do while they have no uplink.
    Refusal,
    /// The failure names no host: a plugin's exit status, or a proxy's error page.
    Unknown,
}

/// A failed check that this node's network may have caused.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Attempt {
    pub(crate) slot: Slot,
    /// `None` if the check has no address. The node's outermost paths then decide.
    pub(crate) route: Option<Route>,
    pub(crate) symptom: Symptom,
    /// The target's state before this failure.
    pub(crate) state: State,
    pub(crate) started: Time,
    /// Only a response to an attempt that started at or after this time proves the path.
    pub(crate) since: Time,
}

/// Whether a failure counts. Of several paths, the first of these decides.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Proof {
    /// A test must decide. Pass `Input::TestRequested`, and evaluate again at each
    /// [`Output::TestFinished`].
    Pending,
    /// The failure counts.
    Given,
    /// The path works, but perhaps did not when the check started. The check must be repeated.
    Outdated,
    /// The check is inconclusive.
    Missing,
}

/// What the hosts that have failed since a path was last proven say about it. Only a passed test lowers it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Level {
    #[default]
    Works,
    /// One server or peer is silent, and no host responds. A failure without an address is the second host.
    Doubtful,
    /// Several hosts are silent, and none responds.
    Lost,
}

/// A search for [indirect proof](super::indirect) of a path.
#[derive(Debug)]
struct Inquiry {
    began: Time,
    last_round: Option<Time>,
}

/// The way that a check travels: a proxy, or an address family on the link, behind a gateway or to
/// the internet. Any [`Witness`] that responds *proves* the path. It is *lost*, and its timeouts
/// are inconclusive, only while several hosts on it are silent and none responds.
#[derive(Debug, Default)]
pub(crate) struct Path {
    pub(super) id: PathId,
    pub(crate) name: Arc<str>,
    pub(super) proxy: Option<Arc<Proxy>>,
    pub(super) used_until: Option<Time>,
    /// The servers and peers, and the targets that responded or fell silent last, oldest first.
    pub(crate) witnesses: Vec<Witness>,
    level: Level,
    /// The level that `witnesses` alone suggest.
    apparent: Level,
    inquiry: Option<Inquiry>,
    pub(super) cut_at: Time,
    pub(super) restored: Option<Time>,
    /// Until when the sinks on this path get no notifications, and the length of that wait.
    pub(super) hold: (Time, Duration),
    /// The start of the attempt that completed the latest passed test.
    proven: Option<Time>,
    /// A test has failed since then.
    is_doubted: bool,
    /// The start of the latest check that got a response other than a refusal.
    responded: Option<Time>,
    /// A check that started earlier may have run while the path was interrupted.
    pub(super) counts_from: Time,
    lossy_until: Time,
    pub(super) is_reached_by_peers: bool,
    /// When the requested round of tests is due.
    round_at: Option<Time>,
    last_round: Option<Time>,
    pub(super) outputs: Vec<Output>,
}

impl Path {
    pub(super) fn new(id: PathId) -> Self {
        let distance = ["on-link", "private", "public"][id.min(PUBLIC) as usize / 2];
        let mut path = Self::default();
        (path.id, path.name) = (id, format!("{distance} IPv{}", 4 + id % 2 * 2).into());
        path
    }

    /// What this path says about a failure; `None` if no other host is known on it.
    pub(super) fn prove(&self, now: Time, attempt: &Attempt) -> Option<Proof> {
        let is_refusal = attempt.symptom == Symptom::Refusal;
        // A new target may never have worked, so it is not among the silent hosts.
        let is_new =
            attempt.state == State::Unknown && attempt.route.is_some_and(|it| it.0 == self.id);
        let is_explained = match attempt.symptom {
            Symptom::Silence if is_new => self.is_cut(),
            Symptom::Unknown => self.is_cut(),
            _ => self.is_lost() || self.is_cut() && self.is_lossy(now),
        };
        let has_server = self.witnesses.iter().any(Witness::is_server);
        // A path that has just been interrupted may be again, so an earlier check's test is not reused.
        let started = (attempt.since < self.counts_from).then_some(attempt.started);
        let since = attempt.since.max(started.unwrap_or_default());
        let is_genuine = is_refusal && (!has_server || self.responded >= Some(since));
        if is_explained {
            Some(Proof::Missing)
        } else if is_genuine {
            Some(Proof::Given)
        } else {
            self.prove_since(since, !is_refusal)
        }
    }

    pub(super) fn prove_heartbeat(&self, due: Time, previous: Option<Time>) -> Option<Proof> {
        if self.is_cut() && previous > Some(self.cut_at) {
            Some(Proof::Given)
        } else if !self.is_cut() && self.restored <= Some(due) {
            self.prove_since(due, true)
        } else {
            Some(Proof::Missing)
        }
    }

    fn prove_since(&self, since: Time, accepts_refusal: bool) -> Option<Proof> {
        let refusing = self.judges().filter(|it| accepts_refusal && it.refuses());
        let refused = refusing.filter_map(|it| it.tested).max();
        if self.proven.max(refused) >= Some(since) {
            return Some(Proof::Given);
        }
        (refused.is_some() || self.may_respond() || self.is_in_doubt()).then_some(Proof::Pending)
    }

    pub(super) fn responded(&mut self, slot: Slot, host: Host, started: Time) {
        self.responded = self.responded.max(Some(started));
        self.add_target(slot, host, None);
    }

    pub(super) fn failed(&mut self, now: Time, host: Host, attempt: &Attempt) {
        let slot = attempt.slot;
        let symptom = attempt.symptom;
        let started = Some(attempt.started);
        let is_silent = symptom == Symptom::Silence || symptom == Symptom::Unknown && self.is_cut();
        match symptom {
            Symptom::Refusal if !self.may_reset() => self.add_target(slot, host, None),
            _ if is_silent && attempt.state == State::Up => self.add_target(slot, host, started),
            _ => self.forget(slot),
        }
        let is_new = symptom == Symptom::Refusal && attempt.state != State::Down;
        let is_reset = is_new && self.suspects().any(|it| it.refuses() && it.host != host);
        self.update(now, is_reset);
    }

    /// Makes a target the witness for its host. `failed` is the start of its check, if that timed out.
    fn add_target(&mut self, slot: Slot, host: Host, failed: Option<Time>) {
        let contact = Contact::Target(slot);
        let all = &mut self.witnesses;
        let is_same = |it: &Witness| it.is_target() && (it.host == host || it.contact == contact);
        let mut target = match all.iter().position(is_same) {
            Some(index) if all[index].contact == contact => all.remove(index),
            // Another service of the host may still respond, or is being tested.
            Some(index) if failed.is_some() || all[index].is_running() => return,
            _ => Witness::new(contact.clone(), None, host),
        };
        all.retain(|it| !is_same(it));
        let is_suspect = failed.is_some() && target.is_silent() && target.failed > self.proven;
        target.checked(host, if is_suspect { target.failed } else { failed });
        let is_alike = |it: &Witness| it.is_target() && it.has_failed() == failed.is_some();
        let idle = (0..all.len()).filter(|at| is_alike(&all[*at]) && !all[*at].is_running());
        if let Some(oldest) = idle.rev().nth(TARGETS_MAX - 1) {
            all.remove(oldest);
        }
        all.push(target);
    }

    pub(super) fn forget(&mut self, slot: Slot) {
        (self.witnesses).retain(|it| it.contact != Contact::Target(slot));
    }

    /// Counts the result of an attempt. Returns whether a server or a peer has begun to fail.
    pub(super) fn record(&mut self, now: Time, index: usize, result: &Connection) -> bool {
        let is_overridden = self.is_overridden();
        let may_reset = self.may_reset();
        let witness = &mut self.witnesses[index];
        let is_forgeable = is_outward(self.id) && (witness.is_server() || may_reset);
        let failed = witness.failed;
        let had_failed = witness.has_failed();
        let was_silent = witness.finding == Some(Finding::Silent);
        if !witness.record(now, result, is_forgeable, &mut self.outputs) {
            return false;
        }

        let has_begun_to_fail = witness.failed != failed && !witness.is_target();
        let is_judge = witness.overrides() || !is_overridden;
        self.is_doubted |= is_judge && witness.has_failed() && witness.failed > self.proven;

        match witness.finding {
            Some(Finding::Refuses) if witness.is_target() => _ = self.witnesses.remove(index),
            Some(Finding::Lossy) => {
                // A test that spans the return of the uplink has missed its first response. Hold only
                // once in each loss, because a link that loses packets must still carry notifications.
                let (held_until, _) = self.hold;
                if was_silent && held_until <= self.cut_at {
                    self.settle(now);
                }
                if is_judge {
                    self.lossy_until = now + UNSTEADY_FOR;
                }
            }
            Some(Finding::Responds) if is_judge => {
                self.proven = self.proven.max(witness.tested);
                self.restore(now);
            }
            // A sink may notice the return of the uplink before `node.uplink` does.
            Some(Finding::Responds) if had_failed => self.settle(now),
            _ => {}
        }

        self.outputs.push(Output::TestFinished);
        has_begun_to_fail
    }

    /// The level that the failed hosts suggest, unless some witness may still prove the path.
    fn apparent_level(&self, is_reset: bool) -> Level {
        let first = self.suspects().next().map(|it| it.host);
        let are_several = self.suspects().any(|it| Some(it.host) != first);
        if self.may_respond() || !is_reset && self.judges().any(Witness::refuses) {
            Level::Works
        } else if is_reset || are_several || self.seems_silent() {
            Level::Lost
        } else if is_outward(self.id) && self.suspects().any(|it| !it.is_target()) {
            Level::Doubtful
        } else {
            Level::Works
        }
    }

    /// Raises the level by the hosts that have failed, or leaves that to an [`Inquiry`].
    fn update(&mut self, now: Time, is_reset: bool) {
        let was_in_doubt = self.is_in_doubt();
        self.apparent = self.apparent_level(is_reset);
        if was_in_doubt && self.may_respond() {
            // The hosts have returned before anything proved the path, so it may have been interrupted.
            self.counts_from = now;
        }
        if is_reset || !self.accepts_indirect_proof(now) {
            self.accept_loss(now);
        }
    }

    /// Whether only the chance of indirect proof keeps the level from rising.
    pub(super) fn is_in_doubt(&self) -> bool {
        self.apparent > self.level
    }

    /// Raises the level to what the path's own witnesses suggest.
    pub(super) fn accept_loss(&mut self, now: Time) {
        if self.is_in_doubt() {
            let first = self.suspects().filter_map(|it| it.failed).min();
            self.cut_at = first.unwrap_or(now);
            self.level = self.apparent;
            self.counts_from = now;
            self.outputs
                .extend([Output::Cut(true), Output::TestFinished]);
        }
    }

    /// `node.uplink` decides for its own path. On a lossy path, more tests would only pass by chance.
    fn accepts_indirect_proof(&self, now: Time) -> bool {
        self.id != NOWHERE && !self.is_lossy(now) && !self.witnesses.iter().any(Witness::overrides)
    }

    /// Opens or closes the inquiry, and returns its start. It runs while targets are probed, because waiting
    /// for a rack of them to time out would delay the verdicts.
    pub(super) fn update_inquiry(&mut self, now: Time) -> Option<Time> {
        let is_needed = self.is_in_doubt()
            || self.is_cut()
            || self.is_round_open() && self.silent_hosts().next().is_some();
        if !is_needed || !self.accepts_indirect_proof(now) {
            self.inquiry = None;
            return None;
        }
        let inquiry = self.inquiry.get_or_insert(Inquiry {
            began: now,
            last_round: None,
        });
        Some(inquiry.began)
    }

    /// Whether the inquiry's hosts must be tested now: with each round of this path, and while a loss waits.
    pub(super) fn take_inquiry_round(&mut self, now: Time) -> bool {
        let is_in_doubt = self.is_in_doubt();
        let Some(inquiry) = &mut self.inquiry else {
            return false;
        };
        let is_due = inquiry
            .last_round
            .is_none_or(|at| Some(at) < self.last_round || is_in_doubt && now >= at + TICK);
        if is_due {
            inquiry.last_round = Some(now);
        }
        is_due
    }

    /// Ends the inquiry with a passed test, whose last attempt started at `at`.
    pub(super) fn prove_indirectly(&mut self, now: Time, at: Time) {
        // A slow test may have outlasted a short loss. The checks are repeated only once in each silence,
        // because every test is slow while the name servers are dead.
        let is_slow = self
            .inquiry
            .take()
            .is_some_and(|it| now.since(it.began) >= RETRANSMISSION);
        self.is_doubted |=
            is_slow && self.is_in_doubt() && self.responded >= Some(self.counts_from);
        self.proven = Some(at);
        self.restore(now);
        self.outputs.push(Output::TestFinished);
    }

    fn restore(&mut self, now: Time) {
        self.settle(now);
        self.apparent = Level::Works;
        let was_cut = std::mem::take(&mut self.level) != Level::Works;
        // Hosts that failed with the path are witnesses again, or a loss that follows would lack them.
        let cut_at = Some(self.cut_at);
        let is_stale = |it: &&mut Witness| it.is_target() || was_cut && it.failed >= cut_at;
        (self.witnesses.iter_mut().filter(is_stale)).for_each(|it| it.cancel(was_cut));
        if std::mem::take(&mut self.is_doubted) || was_cut {
            self.counts_from = now;
            self.request(true);
        }
        if was_cut {
            self.restored = Some(now);
            self.outputs.push(Output::Cut(false));
        }
    }

    /// Holds notifications back at the end of a loss. If the previous hold was interrupted, this one is half
    /// as long, so that an uplink that keeps failing still lets them through.
    fn settle(&mut self, now: Time) {
        let (until, wait) = self.hold;
        if self.is_cut() && now >= until && now.since(self.cut_at) >= RECHECK {
            let is_interrupted = !wait.is_zero() && self.cut_at <= until + RECHECK * 2;
            let wait = RECHECK.max(if is_interrupted { wait / 2 } else { SETTLE });
            self.hold = (now + wait, wait);
        }
    }

    pub(super) fn request(&mut self, is_urgent: bool) {
        let pause = if is_urgent { URGENT_TEST_EVERY } else { TICK };
        let at = self.last_round.map_or(Time::ZERO, |at| at + pause);
        self.round_at = Some(self.round_at.map_or(at, |it| it.min(at)));
    }

    /// Starts the tests that are due. Targets are probed only if the servers and peers have failed.
    pub(super) fn run(&mut self, now: Time) {
        if self.id == NOWHERE {
            self.round_at = None;
            return;
        }

        let is_late = |it: &Witness| it.deadline().is_some_and(|at| at <= now);
        while let Some(peer) = self.witnesses.iter().position(is_late) {
            if self.record(now, peer, &Connection::Failed("".into())) {
                self.request(false);
            }
        }

        let is_old = |at: Option<Time>| at.is_none_or(|at| now >= at + RECHECK);
        let is_retest = self.is_cut() && is_old(self.last_round);
        let is_round = self.round_at.take_if(|at| *at <= now).is_some() || is_retest;
        self.last_round = if is_round { Some(now) } else { self.last_round };

        let is_open = self.is_round_open();
        let most = PROBED.max(self.suspects().count());
        let is_strict = self.is_lost() || self.is_lossy(now);
        let all = &mut self.witnesses;
        // A node yields the targets of a lost path. Without servers or peers, only they can show its return.
        let needs_silent = self.level == Level::Lost && all.iter().all(Witness::is_target);
        let is_probed = |it: &&Witness| it.is_target() && it.is_running();
        let mut running = all.iter().filter(is_probed).count();

        for it in all.iter_mut().rev() {
            let is_next = is_open && running < most && it.contacted < self.last_round;
            let is_due = if it.is_target() {
                is_next && !it.is_running() && (needs_silent || !it.has_failed())
            } else {
                is_round || it.is_silent() && is_old(it.contacted)
            };
            if is_due {
                running += usize::from(it.is_target());
                self.outputs.extend(it.start(now, false, is_strict));
            }
        }

        // The hosts that were silent may have been removed from the config.
        let is_empty = !all.iter().any(|it| it.is_target() || it.has_failed());
        if is_empty && self.is_cut() {
            self.restore(now);
        } else {
            self.update(now, false);
        }
    }

    /// Whether the servers and peers have failed to prove the path in the last round, so others must.
    fn is_round_open(&self) -> bool {
        self.proven < self.last_round
            && !self.is_overridden()
            && self.judges().all(|it| it.is_target() || it.has_failed())
    }

    pub(super) const fn proven(&self) -> Option<Time> {
        self.proven
    }

    /// The hosts whose silence is still unexplained.
    pub(super) fn silent_hosts(&self) -> impl Iterator<Item = Host> {
        let failed = self.witnesses.iter().filter(|it| it.has_failed());
        failed
            .filter(|it| it.is_target() || it.failed > self.proven)
            .map(|it| it.host)
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        let pings = self.witnesses.iter().filter_map(Witness::deadline);
        pings.chain(self.round_at).min()
    }

    pub(super) fn awaiting(&self, contact: &Contact) -> Option<usize> {
        (self.witnesses.iter()).position(|it| it.contact == *contact && it.is_running())
    }

    /// Whether `node.uplink` alone decides. A server that has never responded on a path is no evidence, and
    /// the silence of one target may be a coincidence.
    pub(crate) fn is_overridden(&self) -> bool {
        let all = self.witnesses.iter();
        let mut silent = all.clone().filter(|it| it.is_target() && it.is_silent());
        all.clone().any(Witness::overrides) && silent.nth(1).is_some()
    }

    /// Whether the servers of `node.uplink` that have responded on this path are all silent.
    pub(super) fn seems_silent(&self) -> bool {
        let configured = self.witnesses.iter().filter(|it| it.overrides());
        configured.map(Witness::is_silent).min() == Some(true)
    }

    /// Whether a test is under way in which every attempt has had a response.
    pub(crate) fn is_responding(&self) -> bool {
        self.judges().any(Witness::is_responding)
    }

    pub(super) const fn has_worked(&self) -> bool {
        self.proven.is_some() || self.responded.is_some()
    }

    /// The witnesses whose results count.
    fn judges(&self) -> impl Iterator<Item = &Witness> {
        let is_overridden = self.is_overridden();
        (self.witnesses.iter()).filter(move |it| !is_overridden || it.overrides())
    }

    /// The witnesses that have begun to fail since the path was last proven.
    fn suspects(&self) -> impl Iterator<Item = &Witness> {
        (self.judges()).filter(|it| it.has_failed() && it.failed > self.proven)
    }

    pub(super) fn may_respond(&self) -> bool {
        self.judges().any(|it| !it.has_failed())
    }

    /// Whether a refusal may come from a router, because a server is refused too.
    fn may_reset(&self) -> bool {
        (self.witnesses.iter()).any(|it| it.is_server() && it.refuses())
    }

    pub(super) fn has_hosts(&self) -> bool {
        let is_known = |it: &Witness| !it.is_target() || !it.has_failed();
        self.id != NOWHERE
            && (self.is_cut() || self.is_in_doubt() || self.witnesses.iter().any(is_known))
    }

    /// Whether the path leaves the link, and no other host can speak for it. The uplink then does.
    pub(super) fn is_unknown(&self) -> bool {
        let is_witnessed = self.may_respond() || !self.suspects().all(Witness::is_target);
        !is_link(self.id) && !self.is_cut() && !self.is_in_doubt() && !is_witnessed
    }

    pub(crate) fn has_lost_server(&self) -> bool {
        (is_outward(self.id) || self.seems_silent()) && self.suspects().any(Witness::is_server)
    }

    /// Whether only peers have ever reached a target on this path, which then belongs to another site.
    pub(crate) const fn is_foreign(&self) -> bool {
        self.is_reached_by_peers && self.responded.is_none()
    }

    pub(crate) fn is_cut(&self) -> bool {
        self.level != Level::Works
    }

    pub(crate) fn is_lost(&self) -> bool {
        self.level == Level::Lost
    }

    pub(super) fn is_lossy(&self, now: Time) -> bool {
        now < self.lossy_until
    }

    /// Whether a target or a server depends on the path. Silent peers alone may be dead.
    pub(super) fn is_in_use(&self) -> bool {
        let is_proven = |it: &Witness| it.has_passed && it.is_server() && self.id != NOWHERE;
        self.used_until.is_some() || self.witnesses.iter().any(is_proven)
    }
}
