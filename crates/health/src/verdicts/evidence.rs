//! Uses the [`Uplink`](crate::uplink::Uplink) to tell a target's failure from a loss of this node's network.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use base::{Duration, Slot, Time};
use model::outcome::Probed;
use model::{Check, CheckResult, Connection, Dial, InconclusiveReason, PROMPT, Reason, State};

use super::cause::Cause;
use super::{Effect, Verdicts};
use crate::cluster::Section;
use crate::context::Context;
use crate::defect::Defect;
use crate::explain::{Consulted, PathReport};
use crate::targets::{Role, streak};
use crate::timing::{RECHECK, RETRANSMISSION, RETRY_AFTER, TEST_TIMEOUT};
use crate::uplink::{self, Attempt, Contact, Path, PathId, Proof, Route, Symptom};

const NO_ROUTE: &str = "only other nodes have a route to this network";
const STALE: &str = "the last known address responds, but the name does not resolve";

/// Whether a failed check has waited too long for the test of its path.
fn has_expired(now: Time, attempt: &Attempt, probed: &Probed) -> bool {
    now.since(attempt.started) >= probed.timeout + TEST_TIMEOUT
}

/// How a node's own network could have caused a failure; `None` if the result is the target's response.
fn symptom(probed: &Probed, result: CheckResult, path: Option<PathId>) -> Option<Symptom> {
    let CheckResult::Failed(reason) = result else {
        return None;
    };
    let transit = &probed.transit;

    if transit.is_forwarded {
        return Some(Symptom::Unknown);
    }
    // A check that has an address but no path has stayed on this machine.
    if path.is_none() && (probed.local || probed.address.is_some()) {
        return None;
    }
    if failed_at_proxy(probed) {
        return Some(Symptom::Silence);
    }
    // The resolver reports this only after its name servers have answered for another name.
    if reason == Reason::NameServer {
        return Some(Symptom::Stall);
    }
    let Some(path) = path else {
        return Some(Symptom::Unknown);
    };

    let is_proxied = transit.proxy.is_some();
    let has_connected = !is_proxied && transit.handshake.is_some_and(|took| took <= PROMPT);
    match reason {
        Reason::Timeout(_) if has_connected => Some(Symptom::Stall),
        _ if reason.is_timeout() => Some(Symptom::Silence),
        // The error page may be the proxy's own.
        Reason::Status(500 | 502..=504) if is_proxied => Some(Symptom::Unknown),
        // A router that is offline may refuse connections to the internet.
        Reason::Refused if uplink::is_outward(path) => Some(Symptom::Refusal),
        _ => None,
    }
}

/// Whether the check did not get past its proxy, which says nothing about the target.
fn failed_at_proxy(probed: &Probed) -> bool {
    match probed.result {
        CheckResult::Failed(Reason::Status(407)) => probed.transit.proxy.is_some(),
        CheckResult::Failed(reason) => {
            probed.transit.is_proxy_unreachable && reason != Reason::Denied
        }
        CheckResult::Passed | CheckResult::Inconclusive(_) => false,
    }
}

fn is_prompt(probed: &Probed) -> bool {
    probed.transit.handshake.is_none_or(|took| took <= PROMPT)
}

/// What a probe with this symptom shows about the connection to a target that serves as a witness.
fn connection_of(probed: &Probed, symptom: Option<Symptom>) -> Connection {
    match symptom {
        Some(Symptom::Silence) => Connection::Failed("".into()),
        Some(Symptom::Refusal) => Connection::Refused,
        Some(Symptom::Stall | Symptom::Unknown) => Connection::Untestable,
        None if is_prompt(probed) => Connection::Prompt,
        None => Connection::Slow,
    }
}

fn is_timeout(result: CheckResult) -> bool {
    matches!(result, CheckResult::Failed(reason) if reason.is_timeout())
}

fn path_of(route: Option<Route>) -> Option<PathId> {
    route.map(|(path, _host)| path)
}

/// The earliest start of a test that can prove the path of a failed check.
fn proof_needed_since(cx: &Context<'_>, probed: &Probed) -> Time {
    let active = &cx.active[probed.slot.index()];
    let has_timed_out = is_timeout(probed.result);

    if has_timed_out && active.rule.fall == 1 && probed.timeout >= RETRANSMISSION * 2 {
        // The uplink may have failed after the test that ran during this check, so require a new test.
        cx.now
    } else if !has_timed_out && active.counters.failures > 0 {
        // A repeated failure other than a timeout reuses the previous check's test instead of waiting.
        active.last_start - active.interval
    } else {
        active.last_start
    }
}

/// How a report names a witness; `None` if it is a node without a name or a target that is gone.
fn witness_label(cx: &Context<'_>, contact: &Contact, name: Option<&str>) -> Option<String> {
    let label = match (contact, name) {
        (Contact::Server(server, _), _) if server.is_name_server => {
            format!("name server {}", server.address)
        }
        (Contact::Server(server, _), None) => format!("node.uplink {}", server.address),
        // A sink's address may be secret, so the sink is named instead.
        (Contact::Server(..), Some(name)) => format!("sink {name}"),
        (Contact::Peer(_), name) => format!("node {}", name?),
        (Contact::Target(slot), _) => format!("target {}", cx.targets.rows().get(*slot)?.name()),
    };
    Some(label)
}

impl Verdicts {
    /// Schedules an uplink test during the check of a target that goes down at its first failure (`fall: 1`).
    /// Such a target has no earlier failure to trigger a test. A test after the check's timeout would miss an
    /// uplink outage that has ended by then.
    pub(crate) fn check_started(&mut self, cx: &Context<'_>, check: &Check) {
        let active = &cx.active[check.slot.index()];
        let is_decisive = active.rule.fall == 1 && active.counters.state != State::Down;
        if !is_decisive || active.was_slow {
            return;
        }

        let (_, timeout) = cx.row(check.slot).pace();
        if timeout >= RETRANSMISSION * 2 {
            let due = cx.now + RETRANSMISSION;
            self.decisive_checks
                .push_back((due, check.slot, check.ticket));
        }
    }

    /// Requests a test of `path`, or of all paths if it is `None`. The test can wait a second.
    fn request_test(&mut self, now: Time, path: Option<PathId>) {
        let is_urgent = false;
        self.uplink
            .handle(now, uplink::Input::Suspicion(path, is_urgent));
    }

    /// Tests the uplink after a sleep, because the network may not be back yet.
    pub(crate) fn woke(&mut self, now: Time) {
        for slot in std::mem::take(&mut self.unproven).into_keys() {
            self.yields.retry_at(now, slot);
        }
        self.request_test(now, None);
    }

    /// Requests the tests that [`Self::check_started`] has scheduled, for the checks that are still running.
    fn test_for_slow_checks(&mut self, cx: &mut Context<'_>) {
        while let Some(&(due, slot, ticket)) = self.decisive_checks.front() {
            let active = &cx.active[slot.index()];
            let is_running = active.in_flight && active.ticket == ticket;
            if is_running {
                if due > cx.now {
                    return;
                }
                self.request_test(cx.now, active.path);
            }
            self.decisive_checks.pop_front();
        }
    }

    /// Counts the result of a regular check, or holds it until its path has been tested.
    pub(crate) fn count(&mut self, cx: &mut Context<'_>, mut probed: Probed) {
        let slot = probed.slot;
        let mut result = streak::evaluate(&probed);

        let active = &mut cx.active[slot.index()];
        let route = self.uplink.route(cx.now, &probed, active.interval);
        active.path = path_of(route);

        // A failure that this node's network may have caused counts only if the path is proven to work.
        let mut proof = if let Some(symptom) = symptom(&probed, result, active.path) {
            self.prove(cx, &probed, route, symptom)
        } else {
            self.record_response(cx, &probed, route, result);
            Proof::Given
        };

        let excuse = self.excuse(cx, &probed, result);
        let is_unresolved = result == CheckResult::Inconclusive(InconclusiveReason::NameServer);
        let is_doubted = proof != Proof::Given || excuse.is_some() || is_unresolved;
        if is_doubted && result != CheckResult::Passed && cx.row(slot).definition().ignore_uplink {
            // With `ignore_uplink`, a failure counts whatever may have caused it.
            proof = Proof::Given;
            if is_unresolved {
                result = CheckResult::Failed(Reason::NameServer);
            }
        } else if let Some((reason, detail)) = excuse {
            // An excused result is inconclusive whatever a test would show, so it waits for none.
            proof = Proof::Given;
            result = CheckResult::Inconclusive(reason);
            probed.detail = Some(detail);
        }

        let judged = match proof {
            Proof::Given | Proof::Pending => result,
            Proof::Outdated | Proof::Missing => {
                CheckResult::Inconclusive(InconclusiveReason::NothingAnswers)
            }
        };
        self.effects.push_back(Effect::Judged(slot, judged));

        if proof != Proof::Pending {
            self.unproven.remove(&slot);
            self.apply_proof(cx, slot, proof, result, probed.detail);
        }
    }

    /// Counts a result, counts it as inconclusive, or discards it, depending on the proof of its path.
    fn apply_proof(
        &mut self,
        cx: &mut Context<'_>,
        slot: Slot,
        proof: Proof,
        result: CheckResult,
        detail: Option<Arc<str>>,
    ) {
        let silence = CheckResult::Inconclusive(InconclusiveReason::NothingAnswers);
        match proof {
            Proof::Given => self.apply_result(cx, slot, result, detail),
            Proof::Missing => self.apply_result(cx, slot, silence, None),
            // The check must be repeated. With a short interval, the next regular check is soon enough.
            Proof::Outdated | Proof::Pending => {
                if cx.active[slot.index()].interval > RETRY_AFTER {
                    self.effects.push_back(Effect::CheckSoon(slot));
                }
            }
        }
    }

    /// Why a result says nothing about its target, whatever the other hosts on its path do.
    fn excuse(
        &self,
        cx: &Context<'_>,
        probed: &Probed,
        result: CheckResult,
    ) -> Option<(InconclusiveReason, Arc<str>)> {
        let path = self.uplink.get(cx.active[probed.slot.index()].path);
        let why = match result {
            // A pass at the last known address does not end an outage while the name does not resolve.
            CheckResult::Passed
                if probed.transit.is_address_stale && cx.row(probed.slot).is_outage() =>
            {
                return Some((InconclusiveReason::NameServer, STALE.into()));
            }
            CheckResult::Passed => self.outage_elsewhere(cx, probed.slot)?,
            // The only status that counts as a failure of the proxy is 407, Proxy Authentication Required.
            CheckResult::Failed(Reason::Status(_)) if failed_at_proxy(probed) => {
                let (proxy, _) = probed.transit.proxy.as_ref()?;
                format!("the proxy {} rejects the credentials", proxy.name).into()
            }
            CheckResult::Failed(_) if failed_at_proxy(probed) => probed.detail.clone()?,
            CheckResult::Failed(reason)
                if reason.is_timeout() && path.is_some_and(Path::is_foreign) =>
            {
                NO_ROUTE.into()
            }
            CheckResult::Failed(_) | CheckResult::Inconclusive(_) => return None,
        };
        Some((InconclusiveReason::Unable, why))
    }

    /// Records that a target has responded, which is evidence that its path works.
    fn record_response(
        &mut self,
        cx: &mut Context<'_>,
        probed: &Probed,
        route: Option<Route>,
        result: CheckResult,
    ) {
        if matches!(result, CheckResult::Inconclusive(_)) {
            return;
        }
        let active = &mut cx.active[probed.slot.index()];
        active.was_slow |= probed.latency > Some(RETRANSMISSION);

        // Count how often in a row the target responds while the other hosts on its path are silent.
        if self.uplink.seems_silent(active.path) {
            // Frequent checks count once per period, so that the silent hosts are retested in between.
            let period_of = |Time(micros)| micros / crate::timing::micros(RECHECK / 2);
            let previous_start = active.last_start - active.interval;
            if period_of(active.last_start) != period_of(previous_start) {
                active.responses_in_silence = active.responses_in_silence.saturating_add(1);
            }
        } else {
            active.responses_in_silence = 0;
        }

        if let Some(route) = route {
            self.uplink.responded(probed.slot, route, active.last_start);
        }
    }

    /// Decides whether a failure counts, or may have been caused by this node's network.
    fn prove(
        &mut self,
        cx: &mut Context<'_>,
        probed: &Probed,
        route: Option<Route>,
        symptom: Symptom,
    ) -> Proof {
        let slot = probed.slot;
        let since = proof_needed_since(cx, probed);
        let active = &mut cx.active[slot.index()];
        let attempt = Attempt {
            slot,
            route,
            symptom,
            state: active.counters.state,
            started: active.last_start,
            since,
        };

        // What the uplink already knows may settle the question.
        let proof = self
            .uplink
            .evaluate(cx.now, &attempt, &mut active.responses_in_silence);
        if Defect::TimeoutNeedsNoWitness.is_in(cx.defect) {
            return Proof::Given;
        }
        if proof != Proof::Pending {
            return proof;
        }

        // Isolated timeouts are common, so only the last two failures before a `down` trigger a test, and
        // only the last one waits for the test's result. Look ahead on a copy of the counters to find them.
        let active = &cx.active[slot.index()];
        let mut counters = active.counters;
        let mut next_failure_is_down = || counters.step(active.rule, false) == Some(State::Down);
        let is_decisive = self.first_failure_decides(cx, slot) || next_failure_is_down();
        let needs_test = is_decisive || next_failure_is_down();

        if needs_test {
            // The usual pause between two tests would outlast a loss that spans `fall` such checks.
            let is_frequent = active.interval < RETRANSMISSION;
            let is_urgent = is_frequent || (is_decisive && !is_timeout(probed.result));
            let suspicion = uplink::Input::Suspicion(path_of(route), is_urgent);
            self.uplink.handle(cx.now, suspicion);
        }

        // A standby writes no status, so it need not wait.
        if !is_decisive || active.role == Role::ActiveStandby {
            return Proof::Given;
        }
        self.unproven
            .entry(slot)
            .or_insert_with(|| (attempt, probed.clone()));
        Proof::Pending
    }

    /// Whether even the first failure of a target must wait for a test. If the previous check had no result,
    /// it must in two cases: the target is already down, or a node has yielded the target. In the second
    /// case, this node may have to yield the target promptly too.
    fn first_failure_decides(&self, cx: &Context<'_>, slot: Slot) -> bool {
        let active = &cx.active[slot.index()];
        if active.confirms_status {
            return false;
        }
        active.counters.state == State::Down || self.yields.is_yielded(cx.row(slot).name())
    }

    /// Converts the result of an extra probe into a vote. A timeout needs no test, because the requesting
    /// peer has proven its own path. This node abstains only if it knows that its result means nothing.
    pub(super) fn prove_vote(
        &mut self,
        cx: &mut Context<'_>,
        probed: &Probed,
        result: CheckResult,
    ) -> CheckResult {
        let route = self.uplink.route(cx.now, probed, Duration::ZERO);
        let symptom = symptom(probed, result, path_of(route));
        self.record_extra_pass(cx, probed);

        // Only a conclusive result says something about the route.
        let tested_route = route.filter(|_| !matches!(result, CheckResult::Inconclusive(_)));
        self.report_extra_probe(cx.now, probed, tested_route, symptom);

        if failed_at_proxy(probed) {
            CheckResult::Inconclusive(InconclusiveReason::Unable)
        } else if result == CheckResult::Passed && probed.transit.is_address_stale {
            CheckResult::Inconclusive(InconclusiveReason::NameServer)
        } else if is_timeout(result) && symptom.is_some() && self.uplink.is_contradicted() {
            // Peers keep reaching the targets that time out here, so this timeout means nothing.
            CheckResult::Inconclusive(InconclusiveReason::NothingAnswers)
        } else {
            result
        }
    }

    /// Tells the uplink what an extra probe has shown about `tested_route`.
    fn report_extra_probe(
        &mut self,
        now: Time,
        probed: &Probed,
        tested_route: Option<Route>,
        symptom: Option<Symptom>,
    ) {
        let slot = probed.slot;
        if self.uplink.is_probing(slot) {
            // The uplink is testing this target as a witness, and waits for the result.
            let connection = match tested_route {
                Some(_) => connection_of(probed, symptom),
                None => Connection::Untestable,
            };
            let input = uplink::Input::Contacted(Contact::Target(slot), None, connection);
            self.uplink.handle(now, input);
        } else if let Some(route) = tested_route
            && symptom.is_none()
        {
            let started = now - probed.latency.unwrap_or(probed.timeout);
            self.uplink.responded(slot, route, started);
        }
    }

    pub(crate) fn update_uplink(&mut self, now: Time, input: uplink::Input) {
        self.uplink.handle(now, input);
    }

    /// Tests the paths if a member is missing. This node's uplink may be the cause, and a later test would
    /// miss a loss that has ended by then.
    pub(crate) fn update_witnesses(&mut self, cx: &mut Context<'_>) {
        if cx.members().missing().next().is_some() {
            self.request_test(cx.now, None);
        }
    }

    /// The path of a target's last check, and the hosts that were tested on it.
    pub(crate) fn path_report(&self, cx: &Context<'_>, slot: Slot) -> Option<PathReport> {
        let path = self.deciding_path(cx, slot)?;
        let witnesses = path
            .witnesses
            .iter()
            .chain(self.uplink.indirect_witnesses(path));

        let hosts = witnesses.filter_map(|witness| {
            let finding = witness.finding?;
            let age = cx.now.since(witness.tested?);
            let host = witness_label(cx, &witness.contact, witness.name.as_deref())?.into();
            Some(Consulted { host, finding, age })
        });

        Some(PathReport {
            name: Arc::clone(&path.name),
            is_lost: path.is_lost(),
            hosts: hosts.collect(),
        })
    }

    /// The path of a target's last check, or the uplink if its loss has made that check inconclusive.
    fn deciding_path(&self, cx: &Context<'_>, slot: Slot) -> Option<&Path> {
        let own = self.uplink.get(cx.active[slot.index()].path);
        let is_excused = self.yields.cause(slot).is_some_and(Cause::is_no_uplink);
        self.lost_path(own).filter(|_| is_excused).or(own)
    }

    fn lost_path<'a>(&'a self, own: Option<&'a Path>) -> Option<&'a Path> {
        let mut paths = own.into_iter().chain(self.uplink.outermost());
        paths.find(|path| path.is_cut())
    }

    /// Runs the uplink's timers and executes its outputs.
    pub(crate) fn turn_uplink(&mut self, cx: &mut Context<'_>) {
        self.test_for_slow_checks(cx);
        if self.uplink.deadline().is_some_and(|due| due <= cx.now) {
            self.uplink.handle(cx.now, uplink::Input::Tick);
        }

        while let Some(output) = self.uplink.poll() {
            match output {
                uplink::Output::Contact(contact, address) => {
                    self.contact_witness(cx, contact, address)
                }
                uplink::Output::Progress => self.reevaluate_unproven(cx),
                uplink::Output::Cut(is_cut) => {
                    // The cause of a masked target's gap depends on whether this node is connected.
                    let masked = cx.targets.masked().keys();
                    self.effects
                        .extend(masked.map(|slot| Effect::GapChanged(*slot)));

                    if !is_cut {
                        self.uplink_returned(cx);
                    } else if cx.cluster.living_in(None) > 1 {
                        self.effects.push_back(Effect::CheckFailing);
                    }
                }
                uplink::Output::Paths(paths) => self.report_paths(cx.now, paths),
                uplink::Output::Avoid(servers) => self.effects.push_back(Effect::Avoid(servers)),
            }
        }
    }

    /// Tests a witness: dials a server, pings a peer or probes a target.
    fn contact_witness(&mut self, cx: &mut Context<'_>, contact: Contact, address: Option<IpAddr>) {
        match contact {
            Contact::Server(server, is_ipv6) => {
                let dial = Box::new(Dial {
                    is_query: self.uplink.needs_query(&server),
                    server,
                    is_ipv6,
                    address,
                });
                self.effects.push_back(Effect::Connect(dial));
            }
            Contact::Peer(peer) => cx.cluster.send_section(peer, &Section::Ping),
            Contact::Target(slot) => {
                if cx.is_live(slot) && cx.may_probe(slot) {
                    self.probe_for_self(cx, slot);
                } else {
                    self.uplink.handle(cx.now, uplink::Input::Forget(slot));
                }
            }
        }
    }

    /// Reports each path that was lost or is no longer lost, and then the state of all paths in use.
    fn report_paths(&mut self, now: Time, paths: uplink::States) {
        let lost_since: BTreeMap<Arc<str>, Time> = paths
            .iter()
            .filter_map(|(name, lost_at)| lost_at.map(|at| (Arc::clone(name), at)))
            .collect();
        let lost_now = lost_since.keys().cloned().collect();
        let lost_before = std::mem::replace(&mut self.lost_paths, lost_now);

        for name in lost_before.symmetric_difference(&self.lost_paths) {
            let lost_at = lost_since.get(name).copied();
            let is_lost = lost_at.is_some();
            let change = Effect::PathChanged(lost_at.unwrap_or(now), Arc::clone(name), is_lost);
            self.effects.push_back(change);
        }

        let states = paths
            .into_iter()
            .map(|(name, lost_at)| (name, lost_at.is_some()));
        self.effects.push_back(Effect::Paths(states.collect()));
    }

    /// Decides the failures that have waited too long for a test. Call it once a second.
    pub(super) fn expire_unproven(&mut self, cx: &mut Context<'_>) {
        let expired = self.unproven.extract_if(.., |_, (attempt, probed)| {
            has_expired(cx.now, attempt, probed)
        });
        for (slot, (attempt, probed)) in Vec::from_iter(expired) {
            let is_responding = self.uplink.judges(&attempt).any(Path::is_responding);
            let proof = if is_responding {
                Proof::Given
            } else {
                Proof::Missing
            };
            self.apply_proof(cx, slot, proof, probed.result, probed.detail);
        }
    }

    /// Evaluates the waiting failures again, because a test has made progress.
    fn reevaluate_unproven(&mut self, cx: &mut Context<'_>) {
        let mut waiting = BTreeSet::new();
        for slot in self.unproven.keys().copied().collect::<Vec<Slot>>() {
            let (attempt, _) = self.unproven[&slot];
            let responses = &mut cx.active[slot.index()].responses_in_silence;
            let proof = self.uplink.evaluate(cx.now, &attempt, responses);
            if proof == Proof::Pending {
                let is_urgent = attempt.symptom == Symptom::Refusal;
                waiting.insert((path_of(attempt.route), is_urgent));
            } else if let Some((_, probed)) = self.unproven.remove(&slot) {
                self.apply_proof(cx, slot, proof, probed.result, probed.detail);
            }
        }

        // The checks that still wait may have started after the last test, so request a new one.
        for (path, is_urgent) in waiting {
            self.uplink
                .handle(cx.now, uplink::Input::Suspicion(path, is_urgent));
        }
    }
}
