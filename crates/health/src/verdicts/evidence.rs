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

/// Whether a failed check has waited too long for the test of its path.
fn has_expired(now: Time, attempt: &Attempt, probed: &Probed) -> bool {
    now.since(attempt.started) >= probed.timeout + TEST_TIMEOUT
}

fn path_of(route: Option<Route>) -> Option<PathId> {
    route.map(|(path, _host)| path)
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

impl Verdicts {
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
