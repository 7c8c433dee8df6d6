//! Uses the [`Uplink`](crate::uplink::Uplink) to tell a target's failure from a loss of this node's network.

use std::collections::{BTreeMap, BTreeSet};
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

fn has_expired(now: Time, (attempt, probed): &(Attempt, Probed)) -> bool {
    now.since(attempt.started) >= probed.timeout + TEST_TIMEOUT
}

/// How a node's own network could have caused a failure; `None` if the result is the target's response.
fn symptom(probed: &Probed, result: CheckResult, path: Option<PathId>) -> Option<Symptom> {
    let CheckResult::Failed(reason) = result else {
        return None;
    };
    let transit = &probed.transit;
    let is_proxied = transit.proxy.is_some();
    let has_connected = !is_proxied && transit.handshake.is_some_and(|it| it <= PROMPT);
    Some(match reason {
        _ if transit.is_forwarded => Symptom::Unknown,
        _ if path.is_none() && (probed.local || probed.address.is_some()) => return None,
        _ if lacks_proxy(probed) => Symptom::Silence,
        // The resolver reports this only after its name servers have answered for another name.
        Reason::NameServer => Symptom::Stall,
        _ if path.is_none() => Symptom::Unknown,
        Reason::Timeout(_) if has_connected => Symptom::Stall,
        _ if reason.is_timeout() => Symptom::Silence,
        Reason::Status(500 | 502..=504) if is_proxied => Symptom::Unknown,
        Reason::Refused if path.is_some_and(uplink::is_outward) => Symptom::Refusal,
        _ => return None,
    })
}

/// Whether the check did not get past its proxy, which says nothing about the target.
fn lacks_proxy(probed: &Probed) -> bool {
    match probed.result {
        CheckResult::Failed(Reason::Status(407)) => probed.transit.proxy.is_some(),
        CheckResult::Failed(reason) => {
            probed.transit.is_proxy_unreachable && reason != Reason::Denied
        }
        CheckResult::Passed | CheckResult::Inconclusive(_) => false,
    }
}

fn is_prompt(probed: &Probed) -> bool {
    probed.transit.handshake.is_none_or(|it| it <= PROMPT)
}

impl Verdicts {
    /// Schedules an uplink test during the check of a target that goes down at its first failure (`fall: 1`).
    /// Such a target has no earlier failure to trigger a test. A test after the check's timeout would miss an
    /// uplink outage that has ended by then.
    pub(crate) fn check_started(&mut self, cx: &Context<'_>, check: &Check) {
        let active = &cx.active[check.slot.index()];
        if active.rule.fall == 1
            && active.counters.state != State::Down
            && !active.was_slow
            && cx.row(check.slot).pace().1 >= RETRANSMISSION * 2
        {
            let due = cx.now + RETRANSMISSION;
            self.decisive.push_back((due, check.slot, check.ticket));
        }
    }

    /// Tests the uplink after a sleep, because the network may not be back yet.
    pub(crate) fn woke(&mut self, now: Time) {
        for slot in std::mem::take(&mut self.unproven).into_keys() {
            self.yields.retry_at(now, slot);
        }
        (self.uplink).handle(now, uplink::Input::Suspicion(None, false));
    }

    fn test_for_slow_checks(&mut self, cx: &mut Context<'_>) {
        while let Some(&(due, slot, ticket)) = self.decisive.front() {
            let active = &cx.active[slot.index()];
            if active.in_flight && active.ticket == ticket {
                if due > cx.now {
                    return;
                }
                (self.uplink).handle(cx.now, uplink::Input::Suspicion(active.path, false));
            }
            self.decisive.pop_front();
        }
    }

    /// Counts the result of a regular check, or holds it until its path has been tested.
    pub(crate) fn count(&mut self, cx: &mut Context<'_>, mut probed: Probed) {
        let slot = probed.slot;
        let mut result = streak::evaluate(&probed);
        let active = &mut cx.active[slot.index()];
        let path = self.uplink.route(cx.now, &probed, active.interval);
        active.path = path.map(|it| it.0);
        let mut proof = match symptom(&probed, result, active.path) {
            Some(symptom) => self.prove(cx, &probed, path, symptom),
            None => self.note_response(cx, &probed, path, result),
        };
        let excuse = self.excuse(cx, &probed, result);
        let is_unresolved = result == CheckResult::Inconclusive(InconclusiveReason::NameServer);
        let is_doubted = proof != Proof::Given || excuse.is_some() || is_unresolved;
        if is_doubted && result != CheckResult::Passed && cx.row(slot).definition().ignore_uplink {
            proof = Proof::Given;
            if is_unresolved {
                result = CheckResult::Failed(Reason::NameServer);
            }
        } else if let Some((reason, why)) = excuse {
            (proof, result) = (Proof::Given, CheckResult::Inconclusive(reason));
            probed.detail = Some(why);
        }
        let judged = match proof {
            Proof::Given | Proof::Pending => result,
            _ => CheckResult::Inconclusive(InconclusiveReason::NothingAnswers),
        };
        self.effects.push_back(Effect::Judged(slot, judged));
        if proof != Proof::Pending {
            self.unproven.remove(&slot);
            self.apply_proof(cx, slot, proof, (result, probed.detail));
        }
    }

    fn apply_proof(
        &mut self,
        cx: &mut Context<'_>,
        slot: Slot,
        proof: Proof,
        (result, detail): (CheckResult, Option<Arc<str>>),
    ) {
        let silence = CheckResult::Inconclusive(InconclusiveReason::NothingAnswers);
        match proof {
            Proof::Given => self.apply_result(cx, slot, result, detail),
            Proof::Missing => self.apply_result(cx, slot, silence, None),
            _ if cx.active[slot.index()].interval > RETRY_AFTER => {
                self.effects.push_back(Effect::CheckSoon(slot));
            }
            Proof::Outdated | Proof::Pending => {}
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
            CheckResult::Passed
                if probed.transit.is_address_stale && cx.row(probed.slot).is_outage() =>
            {
                return Some((InconclusiveReason::NameServer, STALE.into()));
            }
            CheckResult::Passed => self.outage_elsewhere(cx, probed.slot)?,
            CheckResult::Failed(Reason::Status(_)) if lacks_proxy(probed) => {
                let (proxy, _) = probed.transit.proxy.as_ref()?;
                format!("the proxy {} rejects the credentials", proxy.name).into()
            }
            CheckResult::Failed(_) if lacks_proxy(probed) => probed.detail.clone()?,
            CheckResult::Failed(reason)
                if reason.is_timeout() && path.is_some_and(|it| it.is_foreign()) =>
            {
                NO_ROUTE.into()
            }
            CheckResult::Failed(_) | CheckResult::Inconclusive(_) => return None,
        };
        Some((InconclusiveReason::Unable, why))
    }

    fn note_response(
        &mut self,
        cx: &mut Context<'_>,
        probed: &Probed,
        path: Option<Route>,
        result: CheckResult,
    ) -> Proof {
        let active = &mut cx.active[probed.slot.index()];
        if !matches!(result, CheckResult::Inconclusive(_)) {
            active.was_slow |= probed.latency > Some(RETRANSMISSION);
            let is_silent = self.uplink.seems_silent(active.path);
            // Frequent checks count once per period, so that the silent hosts are retested in between.
            let period = |at: Time| at.0 / crate::timing::micros(RECHECK / 2);
            let counts = period(active.last_start) != period(active.last_start - active.interval);
            active.responses = active.responses.saturating_add(counts.into()) * u8::from(is_silent);
            if let Some(path) = path {
                self.uplink.responded(probed.slot, path, active.last_start);
            }
        }
        Proof::Given
    }

    /// Decides whether a failure counts, or may have been caused by this node's network.
    fn prove(
        &mut self,
        cx: &mut Context<'_>,
        probed: &Probed,
        path: Option<Route>,
        symptom: Symptom,
    ) -> Proof {
        let active = &mut cx.active[probed.slot.index()];
        let mut counters = active.counters;
        let rule = active.rule;
        let role = active.role;
        // The usual pause between two tests would outlast a loss that spans `fall` such checks.
        let is_frequent = active.interval < RETRANSMISSION;
        // A repeated failure other than a timeout reuses the previous check's test instead of waiting.
        let is_timeout = matches!(probed.result, CheckResult::Failed(it) if it.is_timeout());
        let is_repeated = !is_timeout && counters.failures > 0;
        let since = match is_timeout && rule.fall == 1 && probed.timeout >= RETRANSMISSION * 2 {
            // The uplink may have failed after the test that ran during this check, so require a new test.
            true => cx.now,
            false => active.last_start - active.interval * u32::from(is_repeated),
        };
        let attempt = Attempt {
            slot: probed.slot,
            route: path,
            symptom,
            state: counters.state,
            started: active.last_start,
            since,
        };
        match (self.uplink).evaluate(cx.now, &attempt, &mut active.responses) {
            _ if Defect::TimeoutNeedsNoWitness.is_in(cx.defect) => return Proof::Given,
            Proof::Pending => {}
            proof => return proof,
        }
        // Isolated timeouts are common, so only the last two failures before a `down` trigger a test.
        // Only the last failure (`decides`) waits for the test's result. If the previous check had no result,
        // even the first failure waits (`confirms`) in two cases: the target is already down, or a node has
        // yielded the target. In the second case, this node may have to yield the target promptly too.
        let has_result = active.has_result;
        let is_yielded = || {
            self.yields
                .nodes(cx.row(probed.slot).name())
                .next()
                .is_some()
        };
        let confirms = !has_result && (counters.state == State::Down || is_yielded());
        let decides = confirms || counters.step(rule, false) == Some(State::Down);
        if decides || counters.step(rule, false) == Some(State::Down) {
            let is_urgent = decides && !is_timeout || is_frequent;
            let suspicion = uplink::Input::Suspicion(path.map(|it| it.0), is_urgent);
            self.uplink.handle(cx.now, suspicion);
        }
        if !decides || role == Role::ActiveStandby {
            return Proof::Given;
        }
        (self.unproven.entry(probed.slot)).or_insert_with(|| (attempt, probed.clone()));
        Proof::Pending
    }

    /// Converts the result of an extra probe into a vote. A timeout needs no test, because the requesting
    /// peer has proven its own path. This node abstains only if it knows that its result means nothing.
    pub(super) fn prove_vote(
        &mut self,
        cx: &mut Context<'_>,
        probed: &Probed,
        result: CheckResult,
    ) -> CheckResult {
        let now = cx.now;
        let slot = probed.slot;
        let path = self.uplink.route(now, probed, Duration::ZERO);
        let symptom = symptom(probed, result, path.map(|it| it.0));
        let is_known = path.is_some() && !matches!(result, CheckResult::Inconclusive(_));
        self.note_witness(cx, probed);
        if self.uplink.is_probing(slot) {
            let connection = match symptom {
                _ if !is_known => Connection::Untestable,
                Some(Symptom::Silence) => Connection::Failed("".into()),
                Some(Symptom::Refusal) => Connection::Refused,
                Some(Symptom::Stall | Symptom::Unknown) => Connection::Untestable,
                None if is_prompt(probed) => Connection::Prompt,
                None => Connection::Slow,
            };
            let input = uplink::Input::Contacted(Contact::Target(slot), None, connection);
            self.uplink.handle(now, input);
        } else if let Some(path) = path.filter(|_| is_known && symptom.is_none()) {
            let started = now - probed.latency.unwrap_or(probed.timeout);
            self.uplink.responded(slot, path, started);
        }
        let is_timeout = matches!(result, CheckResult::Failed(reason) if reason.is_timeout());
        if lacks_proxy(probed) {
            CheckResult::Inconclusive(InconclusiveReason::Unable)
        } else if result == CheckResult::Passed && probed.transit.is_address_stale {
            CheckResult::Inconclusive(InconclusiveReason::NameServer)
        } else if is_timeout && symptom.is_some() && self.uplink.is_contradicted() {
            CheckResult::Inconclusive(InconclusiveReason::NothingAnswers)
        } else {
            result
        }
    }

    pub(crate) fn update_uplink(&mut self, now: Time, input: uplink::Input) {
        self.uplink.handle(now, input);
    }

    /// Tests the paths if a member is missing. This node's uplink may be the cause, and a later test would
    /// miss a loss that has ended by then.
    pub(crate) fn update_witnesses(&mut self, cx: &mut Context<'_>) {
        if cx.members().missing().next().is_some() {
            self.uplink
                .handle(cx.now, uplink::Input::Suspicion(None, false));
        }
    }

    /// The path of a target's last check, and the hosts that were tested on it.
    pub(crate) fn path_report(&self, cx: &Context<'_>, slot: Slot) -> Option<PathReport> {
        let path = self.deciding_path(cx, slot)?;
        let witnesses = path
            .witnesses
            .iter()
            .chain(self.uplink.indirect_witnesses(path));
        let hosts = witnesses.filter_map(|it| {
            let (finding, tested) = it.finding.zip(it.tested)?;
            // A sink's address may be secret, so the sink is named instead.
            let host = match (&it.contact, it.name.as_deref()) {
                (Contact::Server(server, _), _) if server.is_name_server => {
                    format!("name server {}", server.address)
                }
                (Contact::Server(server, _), None) => format!("node.uplink {}", server.address),
                (Contact::Server(..), Some(name)) => format!("sink {name}"),
                (Contact::Peer(_), name) => format!("node {}", name?),
                (Contact::Target(slot), _) => {
                    format!("target {}", cx.targets.rows().get(*slot)?.name())
                }
            };
            let host = host.into();
            let age = cx.now.since(tested);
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
        paths.find(|it| it.is_cut())
    }

    /// Runs the uplink's timers and executes its outputs.
    pub(crate) fn turn_uplink(&mut self, cx: &mut Context<'_>) {
        self.test_for_slow_checks(cx);
        if self.uplink.deadline().is_some_and(|due| due <= cx.now) {
            self.uplink.handle(cx.now, uplink::Input::Tick);
        }
        while let Some(output) = self.uplink.poll() {
            match output {
                uplink::Output::Contact(Contact::Server(server, is_ipv6), address) => {
                    let dial = Box::new(Dial {
                        is_query: self.uplink.needs_query(&server),
                        server,
                        is_ipv6,
                        address,
                    });
                    (self.effects).push_back(Effect::Connect(dial));
                }
                uplink::Output::Contact(Contact::Peer(peer), _) => {
                    cx.cluster.send_section(peer, &Section::Ping);
                }
                uplink::Output::Contact(Contact::Target(slot), _) => {
                    match cx.is_live(slot) && cx.may_probe(slot) {
                        true => self.probe_for(cx, cx.members().me, 0, slot),
                        false => self.uplink.handle(cx.now, uplink::Input::Forget(slot)),
                    }
                }
                uplink::Output::Progress => self.decide_unproven(cx),
                uplink::Output::Cut(is_cut) => {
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

    fn report_paths(&mut self, now: Time, paths: uplink::States) {
        let lost = paths
            .iter()
            .filter_map(|(name, at)| Some((Arc::clone(name), (*at)?)));
        let lost = BTreeMap::from_iter(lost);
        let before = std::mem::replace(&mut self.lost_paths, lost.keys().cloned().collect());
        for path in before.symmetric_difference(&self.lost_paths) {
            let at = lost.get(path).copied();
            let path = Arc::clone(path);
            let change = Effect::PathChanged(at.unwrap_or(now), path, at.is_some());
            self.effects.push_back(change);
        }
        let states = paths.into_iter().map(|(name, at)| (name, at.is_some()));
        (self.effects).push_back(Effect::Paths(states.collect()));
    }

    /// Decides the failures that have waited too long for a test. Call it once a second.
    pub(super) fn expire_unproven(&mut self, cx: &mut Context<'_>) {
        let expired = self
            .unproven
            .extract_if(.., |_, it| has_expired(cx.now, it));
        for (slot, (attempt, probed)) in Vec::from_iter(expired) {
            let proof = match self.uplink.judges(&attempt).any(Path::is_responding) {
                true => Proof::Given,
                false => Proof::Missing,
            };
            self.apply_proof(cx, slot, proof, (probed.result, probed.detail));
        }
    }

    fn decide_unproven(&mut self, cx: &mut Context<'_>) {
        let mut waiting = BTreeSet::new();
        for slot in self.unproven.keys().copied().collect::<Vec<Slot>>() {
            let attempt = self.unproven[&slot].0;
            let responses = &mut cx.active[slot.index()].responses;
            let proof = self.uplink.evaluate(cx.now, &attempt, responses);
            if proof == Proof::Pending {
                waiting.insert((
                    attempt.route.map(|it| it.0),
                    attempt.symptom == Symptom::Refusal,
                ));
            } else if let Some((_, probed)) = self.unproven.remove(&slot) {
                self.apply_proof(cx, slot, proof, (probed.result, probed.detail));
            }
        }
        // The checks that still wait may have started after the last test, so request a new one.
        for (path, is_urgent) in waiting {
            self.uplink
                .handle(cx.now, uplink::Input::Suspicion(path, is_urgent));
        }
    }
}
