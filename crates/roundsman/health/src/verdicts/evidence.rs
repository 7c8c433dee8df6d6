//! Tells a target's failure from a loss of this node's own network.
//!
//! Suppose that a shop times out. Before this node marks it as down, it contacts its chat service.
//! If that responds, the internet connection works and the failure counts. If that is silent too,
//! the check is *inconclusive*: it neither passes nor fails. `docs/internals/evidence.md` has the
//! rules, and [`Verdicts::count`] applies them.
//!
//! `evidence/symptoms.rs` classifies results, and `evidence/paths.rs` drives the tests.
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

mod paths;
mod symptoms;

use std::collections::BTreeSet;
use std::sync::Arc;

use base::{Duration, Slot, Time};
use model::outcome::Probed;
use model::{CheckResult, InconclusiveReason, Reason, State};

use super::{Effect, Verdicts};
use crate::context::Context;
use crate::defect::Defect;
use crate::targets::{ActiveCheck, Role, streak};
use crate::timing::{RECHECK, RETRANSMISSION, RETRY_AFTER, TEST_TIMEOUT};
use crate::uplink::{self, Attempt, Path, PathId, Proof, Route, Symptom};
use paths::has_room_for_test;
use symptoms::{failed_at_proxy, is_timeout, symptom_of};

/// Why a check's result is treated as inconclusive, whatever a test of its path would show.
struct InconclusiveCause {
    reason: InconclusiveReason,
    detail: Arc<str>,
}

impl InconclusiveCause {
    /// This node cannot judge the target, but another node may be able to.
    fn node_cannot_check(detail: Arc<str>) -> Self {
        Self {
            reason: InconclusiveReason::Unable,
            detail,
        }
    }
}

/// Whether a failed check has waited too long for the test of its path.
fn has_expired(now: Time, attempt: &Attempt, probed: &Probed) -> bool {
    now.since(attempt.started) >= probed.timeout + TEST_TIMEOUT
}

fn path_of(route: Option<Route>) -> Option<PathId> {
    route.map(|(path, _host)| path)
}

/// Returns how recent a test of this node's own network must be to show that a failed check was the
/// target's fault. A test that started before this time does not count.
fn earliest_valid_test_start(cx: &Context<'_>, probed: &Probed) -> Time {
    let active = &cx.active[probed.slot.index()];
    let check_start = active.last_start;

    if !is_timeout(probed.result) {
        // Other failures, such as refusals, are usually over before a test can start. During a run
        // of failures, a test since the start of the previous check is therefore recent enough.
        return if active.has_failures() {
            active.previous_start()
        } else {
            check_start
        };
    }

    // With `fall: 1`, a test may have run early in this check. The network could have failed right
    // after that test, so accept only a test that starts from now on.
    let may_have_early_test = active.rule.fall == 1 && has_room_for_test(probed.timeout);
    if may_have_early_test {
        cx.now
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

/// Why a check has not passed, if this node may be to blame for that.
fn failure_that_may_be_own_fault(
    result: CheckResult,
    proof: Proof,
    inconclusive_cause: Option<&InconclusiveCause>,
) -> Option<Reason> {
    match result {
        CheckResult::Failed(reason) if proof != Proof::Given || inconclusive_cause.is_some() => {
            Some(reason)
        }
        // This node's name servers do not respond.
        CheckResult::Inconclusive(InconclusiveReason::NameServer) => Some(Reason::NameServer),
        _ => None,
    }
}

/// Whether the usual pause of a second between two tests is too long for a failed check.
fn is_test_urgent(active: &ActiveCheck, result: CheckResult, is_decisive: bool) -> bool {
    // The target could fail `fall` times during the pause, and the test would miss a loss that has
    // ended by then.
    let is_checked_several_times_a_second = active.streak_interval() < RETRANSMISSION;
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

/// Returns this node's vote on a failure that a peer has seen. The vote is the `result` of this
/// node's own probe, or `Inconclusive` (an abstention) if the probe says nothing about the target.
///
/// A vote never waits for a network test, because the peer has already tested its own network.
fn vote_for(
    probed: &Probed,
    result: CheckResult,
    symptom: Option<Symptom>,
    uplink: &uplink::Uplink,
) -> CheckResult {
    // The probe has not reached the target.
    if failed_at_proxy(probed) {
        return CheckResult::Inconclusive(InconclusiveReason::Unable);
    }

    // The last known address has responded, but the name does not resolve.
    if result == CheckResult::Passed && probed.transit.is_address_stale {
        return CheckResult::Inconclusive(InconclusiveReason::NameServer);
    }

    // A timeout says nothing while no target responds to this node, although peers reach them.
    let is_isolated = uplink.is_contradicted();
    let may_be_own_network = symptom.is_some();
    if is_isolated && is_timeout(result) && may_be_own_network {
        return CheckResult::Inconclusive(InconclusiveReason::NothingAnswers);
    }
    result
}

/// Whether a target's last check is its first in the current period. A period is half as long as
/// `RECHECK`, the pause between two tries of a silent host.
fn is_first_check_of_period(active: &ActiveCheck) -> bool {
    let period_of = |Time(micros)| micros / crate::timing::micros(RECHECK / 2);
    period_of(active.last_start) != period_of(active.previous_start())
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

impl Verdicts {
    /// Whether a target's last check has failed, and waits for a test of this node's network.
    pub(crate) fn awaits_proof(&self, slot: Slot) -> bool {
        self.unproven.contains_key(&slot)
    }

    /// Counts the result of a regular check towards the target's status, and reports it as
    /// [`Effect::Judged`].
    ///
    /// A failure that this node's own network may have caused needs a [`Proof`] that the network
    /// works. For example, a shop's timeout says nothing if no other host responds either.
    pub(crate) fn count(&mut self, cx: &mut Context<'_>, mut probed: Probed) {
        let slot = probed.slot;
        let probe_result = streak::evaluate(&probed);
        let network_proof = self.judge_network(cx, &probed, probe_result);
        let (result, proof) = self.apply_overrides(cx, &mut probed, probe_result, network_proof);

        self.effects
            .push_back(Effect::Judged(slot, reported_result(result, proof)));

        let waits_for_network_test = proof == Proof::Pending;
        if waits_for_network_test {
            return;
        }
        // This result supersedes an earlier failure that still waits for its test.
        self.unproven.remove(&slot);
        self.apply_result_by_proof(cx, slot, proof, result, probed.detail);
    }

    /// Decides whether this node's own network worked well enough for a check's `result` to count,
    /// and records what the check shows about that network.
    fn judge_network(
        &mut self,
        cx: &mut Context<'_>,
        probed: &Probed,
        result: CheckResult,
    ) -> Proof {
        let active = &mut cx.active[probed.slot.index()];
        let route = self.uplink.route(cx.now, probed, active.interval);
        active.path = path_of(route);

        let Some(symptom) = symptom_of(probed, result, active.path) else {
            // Nothing points to a network problem, so there is nothing to prove.
            self.record_response(cx, probed, route, result);
            return Proof::Given;
        };
        self.seek_proof(cx, probed, route, symptom)
    }

    /// Overrides a check's `result` in two cases: the target has `ignore_uplink`, or the check has
    /// an [`InconclusiveCause`], whose text is then stored in `probed.detail`.
    ///
    /// An overridden result needs no network test, so it is returned with `Proof::Given`.
    fn apply_overrides(
        &self,
        cx: &Context<'_>,
        probed: &mut Probed,
        result: CheckResult,
        proof: Proof,
    ) -> (CheckResult, Proof) {
        let inconclusive_cause = match result {
            CheckResult::Passed => self.inconclusive_cause_of_pass(cx, probed),
            CheckResult::Failed(reason) => self.inconclusive_cause_of_failure(cx, probed, reason),
            CheckResult::Inconclusive(_) => None,
        };

        // With `ignore_uplink`, the user wants a failure even if this node may be to blame.
        if let Some(reason) =
            failure_that_may_be_own_fault(result, proof, inconclusive_cause.as_ref())
            && cx.row(probed.slot).definition().ignore_uplink
        {
            return (CheckResult::Failed(reason), Proof::Given);
        }

        // With a cause such as an unreachable proxy, the check says nothing about the target.
        if let Some(inconclusive_cause) = inconclusive_cause {
            probed.detail = Some(inconclusive_cause.detail);
            return (
                CheckResult::Inconclusive(inconclusive_cause.reason),
                Proof::Given,
            );
        }
        (result, proof)
    }

    /// Counts a check's `result` only if `proof` shows that this node's own network worked.
    /// Otherwise the check is counted as inconclusive, or discarded and repeated.
    ///
    /// `proof` is never `Pending`.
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
            // The path may have been lost when the check started, so repeat the check. With a short
            // interval, the next regular check is soon enough.
            Proof::Outdated | Proof::Pending => {
                if cx.active[slot.index()].interval > RETRY_AFTER {
                    self.effects.push_back(Effect::CheckSoon(slot));
                }
            }
        }
    }

    /// Decides whether a failure counts, although this node's own network may have caused it.
    ///
    /// Returns [`Proof::Pending`] if the failure must wait in `unproven` for a test of the network.
    ///
    /// For example, with `fall: 3`, if other hosts are known but none has recently proven the
    /// network, the first timeout simply counts, the second also requests a test, and the third
    /// waits for a test's result.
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

        // Record the failure, and judge it by what is already known about the network.
        let proof = self
            .uplink
            .evaluate(cx.now, &attempt, &mut active.responses_in_silence);
        if Defect::TimeoutNeedsNoWitness.is_in(cx.defect) {
            return Proof::Given;
        }

        match proof {
            Proof::Pending => self.count_or_await_test(cx, probed, attempt),
            decided => decided,
        }
    }

    /// Handles a failure while it is unknown whether this node's own network works. A *decisive*
    /// failure, such as the one that makes the target down, waits in `unproven` for a test of the
    /// network (`Pending`). Any other failure counts at once (`Given`).
    fn count_or_await_test(
        &mut self,
        cx: &Context<'_>,
        probed: &Probed,
        attempt: Attempt,
    ) -> Proof {
        let slot = probed.slot;
        let active = &cx.active[slot.index()];

        let goes_down_now = goes_down_after(active, 1);
        let is_decisive = goes_down_now || self.needs_proof_at_once(cx, slot);

        // Occasional timeouts are common, so start testing only one failure before `down`.
        let goes_down_at_next_failure = goes_down_after(active, 2);
        if is_decisive || goes_down_at_next_failure {
            let is_urgent = is_test_urgent(active, probed.result, is_decisive);
            self.request_test_with_urgency(cx.now, path_of(attempt.route), is_urgent);
        }

        // A standby checks the target without writing its status, so it need not wait.
        let must_wait = is_decisive && active.role != Role::ActiveStandby;
        if must_wait {
            self.unproven
                .entry(slot)
                .or_insert_with(|| (attempt, probed.clone()));
            Proof::Pending
        } else {
            Proof::Given
        }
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

    /// Records the outcome of a probe outside the target's schedule, and returns the vote that this
    /// node would cast for it. An inconclusive vote is an abstention.
    ///
    /// `adjusted_result` is `probed.result`, except that a failure is inconclusive if this node was
    /// stalled for most of the timeout.
    pub(super) fn judge_extra_probe(
        &mut self,
        cx: &mut Context<'_>,
        probed: &Probed,
        adjusted_result: CheckResult,
    ) -> CheckResult {
        // A one-off probe is no reason to keep monitoring its network path.
        let keep_path_for = Duration::ZERO;
        let route = self.uplink.route(cx.now, probed, keep_path_for);
        let symptom = symptom_of(probed, adjusted_result, path_of(route));

        // The time of the last pass is used to estimate when the target's next outage began.
        if probed.result == CheckResult::Passed {
            self.record_extra_pass(cx, probed);
        }

        // Only a conclusive result says something about the route.
        let tested_route = match adjusted_result {
            CheckResult::Passed | CheckResult::Failed(_) => route,
            CheckResult::Inconclusive(_) => None,
        };
        self.report_extra_probe(cx.now, probed, tested_route, symptom);

        vote_for(probed, adjusted_result, symptom, &self.uplink)
    }

    /// Decides the failed checks that have waited too long for a test of this node's network. Call
    /// it once a second.
    pub(super) fn expire_unproven(&mut self, cx: &mut Context<'_>) {
        let expired: Vec<_> = self
            .unproven
            .extract_if(.., |_, (attempt, probed)| {
                has_expired(cx.now, attempt, probed)
            })
            .collect();
        for (slot, (attempt, probed)) in expired {
            let proof = self.proof_from_unfinished_test(&attempt);
            self.apply_result_by_proof(cx, slot, proof, probed.result, probed.detail);
        }
    }

    /// Judges a failure by a network test that is still running. If another host has responded to
    /// every attempt so far, the network works and is only slow, so the failure counts.
    fn proof_from_unfinished_test(&self, attempt: &Attempt) -> Proof {
        let mut paths_under_test = self.uplink.judges(attempt);
        if paths_under_test.any(Path::is_responding) {
            Proof::Given
        } else {
            Proof::Missing
        }
    }

    /// Decides the failed checks that were waiting to learn whether this node's own network works.
    /// Call it when a network test has finished. Requests another test for those still undecided.
    fn reevaluate_unproven(&mut self, cx: &mut Context<'_>) {
        let waiting: Vec<Slot> = self.unproven.keys().copied().collect();
        let mut tests_needed = BTreeSet::new();

        for slot in waiting {
            let (attempt, _) = self.unproven[&slot];
            let active = &mut cx.active[slot.index()];
            let proof = self
                .uplink
                .evaluate(cx.now, &attempt, &mut active.responses_in_silence);

            if proof == Proof::Pending {
                // A refusal comes at once, so only the pause between tests would delay the verdict.
                let is_urgent = attempt.symptom == Symptom::Refusal;
                tests_needed.insert((path_of(attempt.route), is_urgent));
            } else if let Some((_attempt, probed)) = self.unproven.remove(&slot) {
                self.apply_result_by_proof(cx, slot, proof, probed.result, probed.detail);
            }
        }

        // The finished test may have started too early for the checks that are still undecided.
        for (path, is_urgent) in tests_needed {
            self.request_test_with_urgency(cx.now, path, is_urgent);
        }
    }
}
