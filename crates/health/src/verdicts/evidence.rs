//! Tells a target's failure from a loss of this node's own network.
//!
//! Suppose that a shop times out. Before this node marks it as down, it contacts its chat service.
//! If that responds, the internet connection works and the failure counts. If that is silent too,
//! the check is *inconclusive*: it neither passes nor fails. `docs/internals/evidence.md` has the
//! rules, and [`Verdicts::count`] applies them.
//!
//! - A *path* is the way that a check travels, such as public IPv4 or a proxy. A [`Route`] is a
//!   path and one host on it.
//! - A *witness* is another host on the same path: a sink (a destination for notifications), a
//!   peer, a server or another target. A *test* of a path contacts its witnesses.
//! - The [`Uplink`](crate::uplink::Uplink) is the state machine that runs the tests and knows which
//!   paths work. An `Input::TestRequested` asks it for a test.
//! - A [`Symptom`] says how this node's network could have caused a failure: by `Silence` (no
//!   response at all), a `Stall` (a response, then packet loss), a `Refusal` (by an offline router)
//!   or in an `Unknown` way. A failure without a symptom, such as a 404, needs no proof.
//! - A [`Proof`] says whether a failure with a symptom counts. It is `Given` (it counts), `Missing`
//!   (the path seems lost), `Outdated` (the path works, but perhaps did not during the check) or
//!   `Pending` (a test must decide). A pending failure waits in `self.unproven`.
//! - A target goes down after `fall` failures in a row. The last of them is *decisive*.
//! - An *extra probe* runs outside the schedule, for a peer's vote or to test a witness.
//! - A node *yields* a target that it cannot check to the next node. If no node can check it, the
//!   target has a *gap*. A *standby* checks a target without owning it.
//!
//! `cx.active` holds this node's state for each target that it checks. The *agent* runs the probes.
//! A [`Defect`] is a deliberate bug that only tests turn on.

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
use crate::targets::{ActiveCheck, Role, streak};
use crate::timing::{RECHECK, RETRANSMISSION, RETRY_AFTER, TEST_TIMEOUT};
use crate::uplink::{self, Attempt, Contact, Path, PathId, Proof, Route, Symptom};

const NO_ROUTE: &str = "only other nodes have a route to this network";
const STALE_ADDRESS: &str = "the last known address responds, but the name does not resolve";

/// Why a check's result is treated as inconclusive, whatever a test of its path would show.
struct Excuse {
    reason: InconclusiveReason,
    detail: Arc<str>,
}

impl Excuse {
    /// This node cannot judge the target, but another node may be able to.
    fn node_cannot_check(detail: Arc<str>) -> Self {
        Self {
            reason: InconclusiveReason::Unable,
            detail,
        }
    }
}

/// Whether a check never left this machine. Such a check has no `path`. Neither has one whose
/// address is unknown, so the probe must also have reported that it was local, or an address.
fn has_stayed_on_machine(probed: &Probed, path: Option<PathId>) -> bool {
    path.is_none() && (probed.local || probed.address.is_some())
}

/// Whether a failed check has waited too long for the test of its path.
fn has_expired(now: Time, attempt: &Attempt, probed: &Probed) -> bool {
    now.since(attempt.started) >= probed.timeout + TEST_TIMEOUT
}

/// Classifies a failure by how this node's own network could have caused it. Returns `None` if the
/// network cannot be to blame: the check has not failed, has not left this machine, or has failed
/// because of the target's own response.
fn symptom_of(probed: &Probed, result: CheckResult, path: Option<PathId>) -> Option<Symptom> {
    let CheckResult::Failed(reason) = result else {
        return None;
    };
    let transit = &probed.transit;

    // The check was a query to the system's name servers, which forward it. The address of such a
    // server does not show where the query was lost.
    if transit.is_forwarded {
        return Some(Symptom::Unknown);
    }
    if has_stayed_on_machine(probed, path) {
        return None;
    }
    // The proxy is unreachable or refuses this node, so no host behind it can respond.
    if failed_at_proxy(probed) {
        return Some(Symptom::Silence);
    }
    // The resolver reports `NameServer` only after the servers have answered for another name. They
    // are reachable, so only packet loss could be to blame.
    if reason == Reason::NameServer {
        return Some(Symptom::Stall);
    }
    // The address is unknown, as with a plugin, so the path is too.
    let Some(path) = path else {
        return Some(Symptom::Unknown);
    };

    // A quick TCP handshake shows that the target was reachable when the check began. Behind a
    // proxy, the handshake is the proxy's and shows nothing about the target.
    let is_proxied = transit.proxy.is_some();
    let had_quick_handshake = transit.handshake.is_some_and(|took| took <= PROMPT);
    let has_reached_target = !is_proxied && had_quick_handshake;
    match reason {
        // The target has responded at first, and then stopped.
        Reason::Timeout(_) if has_reached_target => Some(Symptom::Stall),
        // Any other timeout, and also `Unreachable`, which `is_timeout` includes.
        _ if reason.is_timeout() => Some(Symptom::Silence),
        // The proxy has responded, but the error page may be its own and not the target's.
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

/// Describes a check that has [failed at its proxy](failed_at_proxy). Such a check always names its
/// proxy, and has a detail if that was unreachable, so `None` is not expected.
fn describe_proxy_failure(probed: &Probed, reason: Reason) -> Option<Arc<str>> {
    match reason {
        // A proxy that sends a status is reachable, so the status must be 407, Proxy Authentication
        // Required.
        Reason::Status(_) => {
            let (proxy, _host) = probed.transit.proxy.as_ref()?;
            Some(format!("the proxy {} rejects the credentials", proxy.name).into())
        }
        // The proxy is unreachable, and the probe has described why.
        _ => probed.detail.clone(),
    }
}

fn is_prompt(probed: &Probed) -> bool {
    probed.transit.handshake.is_none_or(|took| took <= PROMPT)
}

/// What a probe with this symptom shows about the connection to a target that serves as a witness.
fn witness_connection(probed: &Probed, symptom: Option<Symptom>) -> Connection {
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

/// Whether a check with this timeout lasts long enough for a test that starts `RETRANSMISSION` into
/// the check, and takes as long again.
fn has_room_for_test(timeout: Duration) -> bool {
    timeout >= RETRANSMISSION * 2
}

/// The earliest time at which a test may have started and still prove the path of a failed check.
/// An older test does not show that the path worked when the check failed.
fn earliest_valid_test_start(cx: &Context<'_>, probed: &Probed) -> Time {
    let active = &cx.active[probed.slot.index()];
    let check_start = active.last_start;

    if is_timeout(probed.result) {
        // One timeout suffices for a `down` if `fall` is 1. The test that `check_started` schedules
        // early in such a check does not count, because the network may have failed just after it.
        let may_have_early_test = active.rule.fall == 1 && has_room_for_test(probed.timeout);
        // For any other timeout, a test since the start of the check will do.
        return if may_have_early_test {
            cx.now
        } else {
            check_start
        };
    }

    // A failure without a timeout, such as a refusal, usually comes at once, before a test can run.
    // If an earlier failure may have started one, accept that instead of waiting for another.
    let previous_check_start = || check_start - active.interval;
    if active.has_failures() {
        previous_check_start()
    } else {
        check_start
    }
}

/// The result to report to the agent, which does not affect the status. A failure that waits for
/// its proof is reported as a failure, and one whose proof is missing or outdated as inconclusive.
fn reported_result(result: CheckResult, proof: Proof) -> CheckResult {
    match proof {
        Proof::Given | Proof::Pending => result,
        Proof::Outdated | Proof::Missing => {
            CheckResult::Inconclusive(InconclusiveReason::NothingAnswers)
        }
    }
}

/// Whether the usual pause of a second between two tests is too long for a failed check.
fn is_test_urgent(active: &ActiveCheck, result: CheckResult, is_decisive: bool) -> bool {
    // The target could fail `fall` times during the pause, and the test would miss a loss that has
    // ended by then.
    let is_checked_several_times_a_second = active.interval < RETRANSMISSION;
    // A refusal comes at once, perhaps right after a test, so the pause would delay the verdict.
    let is_quick_and_decisive = is_decisive && !is_timeout(result);
    is_checked_several_times_a_second || is_quick_and_decisive
}

/// Counts how often in a row a target has responded while the witnesses of its path were silent. A
/// few such responses show that the target does not depend on the witnesses, so that their silence
/// no longer makes its failures inconclusive.
fn count_response_in_silence(active: &mut ActiveCheck, are_witnesses_silent: bool) {
    if !are_witnesses_silent {
        active.responses_in_silence = 0;
    } else if is_first_check_of_period(active) {
        // Count at most one response per half `RECHECK`. Otherwise a frequently checked target
        // would seem independent before the silent witnesses have even been tried again.
        active.responses_in_silence = active.responses_in_silence.saturating_add(1);
    }
}

/// The vote for an extra probe: its `result`, or an abstention if that says nothing about the
/// target. Unlike a regular check, a timeout waits for no test, because the peer that wants the
/// vote has proven its own path.
fn vote_for(
    probed: &Probed,
    result: CheckResult,
    symptom: Option<Symptom>,
    uplink: &uplink::Uplink,
) -> CheckResult {
    let may_be_own_timeout = is_timeout(result) && symptom.is_some();
    if failed_at_proxy(probed) {
        // The probe has not reached the target.
        CheckResult::Inconclusive(InconclusiveReason::Unable)
    } else if result == CheckResult::Passed && probed.transit.is_address_stale {
        // The last known address has responded, but the name does not resolve.
        CheckResult::Inconclusive(InconclusiveReason::NameServer)
    } else if may_be_own_timeout && uplink.is_contradicted() {
        // Peers keep reaching the targets that time out here, so this timeout means nothing.
        CheckResult::Inconclusive(InconclusiveReason::NothingAnswers)
    } else {
        result
    }
}

/// Whether a target's last check is its first in the current period. A period is half as long as
/// `RECHECK`, the pause between two tries of a silent host.
fn is_first_check_of_period(active: &ActiveCheck) -> bool {
    let period_of = |Time(micros)| micros / crate::timing::micros(RECHECK / 2);
    let previous_start = active.last_start - active.interval;
    period_of(active.last_start) != period_of(previous_start)
}

/// Whether a target goes down if its next `failures` checks all fail, and only at the last of them.
fn goes_down_after(active: &ActiveCheck, failures: u8) -> bool {
    let passed = false;
    let mut counters = active.counters;
    let mut new_state = None;
    for _ in 0..failures {
        new_state = counters.step(active.rule, passed);
    }
    new_state == Some(State::Down)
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
    /// Schedules a test of the path during the check of a target that goes down at its first
    /// failure (`fall: 1`).
    ///
    /// Other targets have earlier failures that trigger a test. This one has none, and a test after
    /// the check's timeout could come too late: if the network is back by then, the test passes and
    /// a healthy target is marked as down.
    pub(crate) fn check_started(&mut self, cx: &Context<'_>, check: &Check) {
        let active = &cx.active[check.slot.index()];
        let is_decisive = active.rule.fall == 1 && active.counters.state != State::Down;
        // If the target is known to respond slowly, a slow check is no reason for a test.
        if !is_decisive || active.was_slow {
            return;
        }

        // Most checks finish at once and need no test. So the test starts only if the check is
        // still running after `RETRANSMISSION`, which suggests that a packet was lost.
        let (_interval, timeout) = cx.row(check.slot).interval_and_timeout();
        if has_room_for_test(timeout) {
            let due = cx.now + RETRANSMISSION;
            self.decisive_checks
                .push_back((due, check.slot, check.ticket));
        }
    }

    /// Requests a test of `path`, or of all paths if it is `None`. The test can wait a second.
    fn request_test(&mut self, now: Time, path: Option<PathId>) {
        let is_urgent = false;
        self.request_test_with_urgency(now, path, is_urgent);
    }

    /// Like [`Self::request_test`], but an urgent test shortens the usual pause of a second between
    /// two tests.
    fn request_test_with_urgency(&mut self, now: Time, path: Option<PathId>, is_urgent: bool) {
        self.uplink
            .handle(now, uplink::Input::TestRequested(path, is_urgent));
    }

    /// Handles the end of a sleep of this machine. The failures that were waiting for a test are
    /// dropped, and their targets are checked again. All paths are tested, because the network may
    /// not be back yet.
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

    /// Counts the result of a regular check towards the target's status, and reports it as
    /// [`Effect::Judged`].
    ///
    /// A failure that this node's network may have caused needs a proof of its path. The failure
    /// then counts (`Given`), counts as inconclusive (`Missing`), is discarded and checked again
    /// (`Outdated`), or waits in `unproven` for a test (`Pending`).
    pub(crate) fn count(&mut self, cx: &mut Context<'_>, mut probed: Probed) {
        let slot = probed.slot;
        // A failure is inconclusive from the start if this process stalled for most of the timeout.
        let probe_result = streak::evaluate(&probed);

        // Find the route of the check: its path, and the host on that path.
        let active = &mut cx.active[slot.index()];
        let route = self.uplink.route(cx.now, &probed, active.interval);
        active.path = path_of(route);

        let path_proof = match symptom_of(&probed, probe_result, active.path) {
            Some(symptom) => self.seek_proof(cx, &probed, route, symptom),
            // This node's network cannot be to blame, so there is nothing to prove.
            None => {
                self.record_response(cx, &probed, route, probe_result);
                Proof::Given
            }
        };

        // Two things override the proof. With the setting `ignore_uplink`, a failure counts anyway.
        // An `Excuse`, such as an unreachable proxy, makes the result inconclusive and replaces its
        // detail.
        let (result, proof) = self.apply_overrides(cx, &mut probed, probe_result, path_proof);

        self.effects
            .push_back(Effect::Judged(slot, reported_result(result, proof)));

        // `seek_proof` has put a pending failure into `unproven`, where it waits for its test. Any
        // other result is applied now, and supersedes an earlier failure that still waits there.
        if proof != Proof::Pending {
            self.unproven.remove(&slot);
            self.apply_result_by_proof(cx, slot, proof, result, probed.detail);
        }
    }

    /// Applies the two rules that take precedence over the proof of a path, and returns the result
    /// and the proof to go on with:
    ///
    /// 1. With the target's setting `ignore_uplink`, a check fails even if this node may be to
    ///    blame.
    /// 2. A pass or a failure becomes inconclusive if it has an [`Excuse`]: a reason why it says
    ///    nothing about the target. The excuse replaces `probed.detail`.
    ///
    /// If either rule applies, no test could change the result, so the proof becomes `Given`.
    fn apply_overrides(
        &self,
        cx: &Context<'_>,
        probed: &mut Probed,
        result: CheckResult,
        proof: Proof,
    ) -> (CheckResult, Proof) {
        let slot = probed.slot;
        let ignores_uplink = || cx.row(slot).definition().ignore_uplink;

        let excuse = match result {
            CheckResult::Passed => self.excuse_for_pass(cx, probed),
            CheckResult::Failed(reason) => {
                let excuse = self.excuse_for_failure(cx, probed, reason);
                let may_be_own_fault = proof != Proof::Given || excuse.is_some();
                if may_be_own_fault && ignores_uplink() {
                    return (result, Proof::Given);
                }
                excuse
            }
            // The probe itself has blamed this node, whose name servers do not respond. The first
            // rule makes that a failure too. Every other inconclusive result stays as it is.
            CheckResult::Inconclusive(InconclusiveReason::NameServer) if ignores_uplink() => {
                return (CheckResult::Failed(Reason::NameServer), Proof::Given);
            }
            CheckResult::Inconclusive(_) => None,
        };

        if let Some(excuse) = excuse {
            probed.detail = Some(excuse.detail);
            return (CheckResult::Inconclusive(excuse.reason), Proof::Given);
        }
        (result, proof)
    }

    /// Counts a result, counts it as inconclusive, or discards it, depending on the proof of its
    /// path. A discarded check is repeated. No caller passes `Pending`, because such a failure
    /// stays in `unproven` until it has another proof.
    fn apply_result_by_proof(
        &mut self,
        cx: &mut Context<'_>,
        slot: Slot,
        proof: Proof,
        result: CheckResult,
        detail: Option<Arc<str>>,
    ) {
        match proof {
            // The path works, so the result is the target's own.
            Proof::Given => self.apply_result(cx, slot, result, detail),
            // The path seems lost, so the failure says nothing about the target.
            Proof::Missing => {
                let inconclusive = CheckResult::Inconclusive(InconclusiveReason::NothingAnswers);
                self.apply_result(cx, slot, inconclusive, None);
            }
            // The path may not have worked when the check started, so the check must be repeated.
            // With a short interval, the next regular check is soon enough. `Pending` cannot occur.
            Proof::Outdated | Proof::Pending => {
                if cx.active[slot.index()].interval > RETRY_AFTER {
                    self.effects.push_back(Effect::CheckSoon(slot));
                }
            }
        }
    }

    /// Returns why a pass must not end the target's outage, or `None` if the pass counts.
    fn excuse_for_pass(&self, cx: &Context<'_>, probed: &Probed) -> Option<Excuse> {
        // The name did not resolve, so the probe fell back to the last known address. Users still
        // cannot reach the target by its name.
        if probed.transit.is_address_stale && cx.row(probed.slot).is_outage() {
            return Some(Excuse {
                reason: InconclusiveReason::NameServer,
                detail: STALE_ADDRESS.into(),
            });
        }

        // A target may fail only from other nodes, such as those on another continent.
        let detail = self.outage_elsewhere(cx, probed.slot);
        detail.map(Excuse::node_cannot_check)
    }

    /// Returns why a failure is inconclusive without any test of its path: the proxy has failed, or
    /// this node has no route to the target. Returns `None` otherwise.
    fn excuse_for_failure(
        &self,
        cx: &Context<'_>,
        probed: &Probed,
        reason: Reason,
    ) -> Option<Excuse> {
        if failed_at_proxy(probed) {
            return describe_proxy_failure(probed, reason).map(Excuse::node_cannot_check);
        }

        // A path is *foreign* if peers reach targets on it, but no host on it has ever responded to
        // this node. It probably belongs to another site, so a timeout says nothing.
        let path_id = cx.active[probed.slot.index()].path;
        let path = self.uplink.get(path_id);
        let has_no_route = reason.is_timeout() && path.is_some_and(Path::is_foreign);
        has_no_route.then(|| Excuse::node_cannot_check(NO_ROUTE.into()))
    }

    /// Tells the uplink that a target has responded to a check, which shows that the target's path
    /// works. A failure can be a response too, such as an error page. An inconclusive check is
    /// ignored.
    ///
    /// Also notes whether the target was slow, and whether it has responded while the witnesses of
    /// its path were silent.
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

        // Remember a slow target, so that `check_started` does not test the path during each of its checks.
        let active = &mut cx.active[probed.slot.index()];
        let is_slow = probed
            .latency
            .is_some_and(|latency| latency > RETRANSMISSION);
        if is_slow {
            active.was_slow = true;
        }

        let are_witnesses_silent = self.uplink.seems_silent(active.path);
        count_response_in_silence(active, are_witnesses_silent);

        if let Some(route) = route {
            self.uplink.responded(probed.slot, route, active.last_start);
        }
    }

    /// Decides whether a failure counts, although this node's network may have caused it. Reports
    /// the failure to the uplink, and requests a test of the path if the target is close to going
    /// down.
    ///
    /// Only a failure that must wait for that test is [`Proof::Pending`], and it has then been put
    /// into `unproven`. An earlier failure of a streak does not wait, because it changes no status
    /// yet.
    fn seek_proof(
        &mut self,
        cx: &mut Context<'_>,
        probed: &Probed,
        route: Option<Route>,
        symptom: Symptom,
    ) -> Proof {
        let slot = probed.slot;
        let earliest_test_start = earliest_valid_test_start(cx, probed);
        let active = &mut cx.active[slot.index()];
        let attempt = Attempt {
            slot,
            route,
            symptom,
            state: active.counters.state,
            started: active.last_start,
            since: earliest_test_start,
        };

        // Record the failure, and judge it by what the uplink already knows.
        let proof = self
            .uplink
            .evaluate(cx.now, &attempt, &mut active.responses_in_silence);
        if Defect::TimeoutNeedsNoWitness.is_in(cx.defect) {
            return Proof::Given;
        }
        if proof != Proof::Pending {
            return proof;
        }

        // The counters do not include this failure yet.
        let active = &cx.active[slot.index()];
        let goes_down_now = goes_down_after(active, 1);
        let goes_down_at_next_failure = goes_down_after(active, 2);
        let is_decisive = goes_down_now || self.needs_proof_at_once(cx, slot);

        // Isolated timeouts are common, so only a decisive failure and the one before it trigger a
        // test.
        if is_decisive || goes_down_at_next_failure {
            let is_urgent = is_test_urgent(active, probed.result, is_decisive);
            self.request_test_with_urgency(cx.now, path_of(route), is_urgent);
        }

        // Only a decisive failure waits for the test's result. A standby writes no status, so it
        // never waits.
        let must_wait = is_decisive && active.role != Role::ActiveStandby;
        if !must_wait {
            // Count the failure without a proof, because it changes no status.
            return Proof::Given;
        }
        self.unproven
            .entry(slot)
            .or_insert_with(|| (attempt, probed.clone()));
        Proof::Pending
    }

    /// Whether a failure must wait for a test even if it does not complete a streak. That is so if
    /// the previous check has not confirmed the target's status, for example because it was
    /// inconclusive, and one of these holds:
    ///
    /// - The target is already down. A failure that counts would end its gap, although this node
    ///   may still be offline.
    /// - A node has yielded the target. This node may have to yield it promptly too.
    fn needs_proof_at_once(&self, cx: &Context<'_>, slot: Slot) -> bool {
        let active = &cx.active[slot.index()];
        if active.confirms_status {
            return false;
        }
        active.counters.state == State::Down || self.yields.is_yielded(cx.row(slot).name())
    }

    /// Records what an extra probe has shown, and returns the vote that this node would cast for
    /// it. An inconclusive vote is an abstention. The uplink learns whether the target has
    /// responded, and a pass is remembered to date the target's next outage.
    ///
    /// `result` is `probed.result`, except that a failure is inconclusive if this node was stalled
    /// for most of the timeout.
    pub(super) fn judge_extra_probe(
        &mut self,
        cx: &mut Context<'_>,
        probed: &Probed,
        result: CheckResult,
    ) -> CheckResult {
        // The uplink keeps a path in use until the next check is due. An extra probe has no next
        // check.
        let interval = Duration::ZERO;
        let route = self.uplink.route(cx.now, probed, interval);
        let symptom = symptom_of(probed, result, path_of(route));
        if probed.result == CheckResult::Passed {
            self.record_extra_pass(cx, probed);
        }

        // Only a conclusive result says something about the route.
        let tested_route = match result {
            CheckResult::Passed | CheckResult::Failed(_) => route,
            CheckResult::Inconclusive(_) => None,
        };
        self.report_extra_probe(cx.now, probed, tested_route, symptom);

        vote_for(probed, result, symptom, &self.uplink)
    }

    /// Tells the uplink what an extra probe has shown about its route. `tested_route` is `None` if
    /// the probe was inconclusive or has no route. `symptom` is `None` if the target has responded.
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
                Some(_) => witness_connection(probed, symptom),
                None => Connection::Untestable,
            };
            let server_address = None;
            let input = uplink::Input::Contacted(Contact::Target(slot), server_address, connection);
            self.uplink.handle(now, input);
        } else if let Some(route) = tested_route
            && symptom.is_none()
        {
            // The uplink has not asked for this probe, but any response shows that the route works.
            let started = now - probed.latency.unwrap_or(probed.timeout);
            self.uplink.responded(slot, route, started);
        }
    }

    pub(crate) fn update_uplink(&mut self, now: Time, input: uplink::Input) {
        self.uplink.handle(now, input);
    }

    /// Tests the paths if a member is missing. This node's uplink may be the cause, and a later test would
    /// miss a loss that has ended by then.
    pub(crate) fn test_paths_if_member_missing(&mut self, cx: &mut Context<'_>) {
        if cx.members().missing().next().is_some() {
            self.request_test(cx.now, None);
        }
    }

    /// Describes, for `explain`, the path of a target's last check and what its witnesses have shown.
    /// Returns `None` if the check has no known path.
    pub(crate) fn path_report(&self, cx: &Context<'_>, slot: Slot) -> Option<PathReport> {
        let path = self.deciding_path(cx, slot)?;
        let witnesses = path
            .witnesses
            .iter()
            .chain(self.uplink.indirect_witnesses(path));

        // Leave out the witnesses that have not been tested yet, or that cannot be named.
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

    /// The path that explains the result of a target's last check. That is the check's own path,
    /// unless the check was inconclusive because another path, the one to the outside, is lost.
    fn deciding_path(&self, cx: &Context<'_>, slot: Slot) -> Option<&Path> {
        let own = self.uplink.get(cx.active[slot.index()].path);
        let lacked_uplink = self.yields.cause(slot).is_some_and(Cause::is_lost_path);
        self.first_cut_path(own).filter(|_| lacked_uplink).or(own)
    }

    /// The first path that does not seem to work, among `own` and this node's paths to the outside.
    fn first_cut_path<'a>(&'a self, own: Option<&'a Path>) -> Option<&'a Path> {
        let mut paths = own.into_iter().chain(self.uplink.outermost());
        paths.find(|path| path.is_cut())
    }

    /// Drives the uplink's state machine: requests the tests that are due for slow checks, runs the
    /// uplink's timers, and then acts on each of its outputs.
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
                uplink::Output::TestFinished => self.reevaluate_unproven(cx),
                // Some path is *cut*, so that failures on it are inconclusive, or it works again.
                // The output does not say which path, and neither handler needs to know.
                uplink::Output::Cut(true) => self.path_lost(cx),
                uplink::Output::Cut(false) => self.path_returned(cx),
                uplink::Output::Paths(paths) => self.report_paths(cx.now, paths),
                // The sinks that this node cannot reach, and leaves to other nodes to notify.
                uplink::Output::Avoid(servers) => self.effects.push_back(Effect::Avoid(servers)),
            }
        }
    }

    /// Handles the loss of a path. If a peer could take them over, the failing targets are checked at once,
    /// so that their checks prove inconclusive and this node yields them.
    fn path_lost(&mut self, cx: &Context<'_>) {
        self.review_gaps_of_empty_zones(cx);
        if cx.has_live_peer() {
            self.effects.push_back(Effect::CheckFailing);
        }
    }

    /// Handles the return of a path.
    fn path_returned(&mut self, cx: &mut Context<'_>) {
        self.review_gaps_of_empty_zones(cx);
        self.uplink_returned(cx);
    }

    /// Has the gaps of the targets whose zones have no live node reviewed. The cause of such a gap
    /// depends on whether this node is connected, since it may only have lost contact with the
    /// zones.
    fn review_gaps_of_empty_zones(&mut self, cx: &Context<'_>) {
        let in_empty_zones = cx.targets.masked().keys();
        self.effects
            .extend(in_empty_zones.map(|slot| Effect::GapChanged(*slot)));
    }

    /// Tests a witness: dials a server, pings a peer or probes a target. `address` is where an
    /// earlier attempt of the same test has found the server.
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
                    // The target was deleted or may not be probed here, so it is no witness any more.
                    self.uplink.handle(cx.now, uplink::Input::Forget(slot));
                }
            }
        }
    }

    /// Reports each path that was lost or is no longer lost, and then the state of all paths in use. `paths`
    /// has the name of each path in use and, if it is lost, the time of the loss.
    fn report_paths(&mut self, now: Time, paths: uplink::States) {
        let lost_since: BTreeMap<Arc<str>, Time> = paths
            .iter()
            .filter_map(|(name, lost_at)| lost_at.map(|at| (Arc::clone(name), at)))
            .collect();
        let lost_now = lost_since.keys().cloned().collect();
        let lost_before = std::mem::replace(&mut self.lost_paths, lost_now);

        // A path that is in only one of the two sets has changed. A loss is dated back to its start.
        for name in lost_before.symmetric_difference(&self.lost_paths) {
            let lost_at = lost_since.get(name).copied();
            let is_lost = lost_at.is_some();
            let changed_at = lost_at.unwrap_or(now);
            self.effects
                .push_back(Effect::PathChanged(changed_at, Arc::clone(name), is_lost));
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
            // The test has not finished. If a witness has responded to every attempt so far, the
            // path works and is only slow, so the failure counts.
            let is_only_slow = {
                let mut awaited_paths = self.uplink.judges(&attempt);
                awaited_paths.any(Path::is_responding)
            };
            let proof = if is_only_slow {
                Proof::Given
            } else {
                Proof::Missing
            };
            self.apply_result_by_proof(cx, slot, proof, probed.result, probed.detail);
        }
    }

    /// Called when a test of a path has finished. Judges each failure in `unproven` again, applies
    /// those that are now decided, and requests another test for the rest.
    fn reevaluate_unproven(&mut self, cx: &mut Context<'_>) {
        let mut tests_needed = BTreeSet::new();
        for slot in self.unproven.keys().copied().collect::<Vec<Slot>>() {
            let (attempt, _) = self.unproven[&slot];
            // This counts the target's responses while the witnesses were silent. After many, the
            // target evidently does not depend on them, so their silence does not excuse its
            // failure. After too few, or on a lossy path, `evaluate` starts the count again.
            let responses_in_silence = &mut cx.active[slot.index()].responses_in_silence;
            let proof = self.uplink.evaluate(cx.now, &attempt, responses_in_silence);

            if proof == Proof::Pending {
                // An urgent test shortens the usual pause between two tests. A refused check fails
                // at once, so that pause would be most of the delay of its verdict.
                let is_urgent = attempt.symptom == Symptom::Refusal;
                tests_needed.insert((path_of(attempt.route), is_urgent));
            } else if let Some((_attempt, probed)) = self.unproven.remove(&slot) {
                self.apply_result_by_proof(cx, slot, proof, probed.result, probed.detail);
            }
        }

        // The checks that still wait may have started after the last test, so request a new one.
        for (path, is_urgent) in tests_needed {
            self.request_test_with_urgency(cx.now, path, is_urgent);
        }
    }
}
