//! Tells a target's failure from a loss of this node's own network.
//!
//! Suppose that a shop times out. Before this node marks it as down, it contacts its chat service.
//! If that is silent too, the check is inconclusive. [`Verdicts::count`] gathers the facts, and
//! [`judge()`] decides. `docs/internals/evidence.md` has the rules.

mod judge;
mod paths;
mod symptoms;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use base::{Duration, Slot, Ticket, Time};
use model::outcome::Probed;
use model::{CheckResult, InconclusiveReason, State};

use super::{Effect, Verdicts};
use crate::cluster::uplink::{self, Attempt, Path, PathId, Proof, Route, Symptom};
use crate::context::Context;
use crate::defect::Defect;
use crate::targets::{ActiveCheck, Role, streak};
use crate::timing::{RETRANSMISSION, RETRY_AFTER, TEST_TIMEOUT};
use judge::{Facts, Judgement, judge};
use paths::has_room_for_test;
use symptoms::{failed_at_proxy, is_timeout, symptom_of};

/// The checks that wait for tests of their paths, and the losses that the tests have found.
#[derive(Debug, Default)]
pub(super) struct Evidence {
    /// The failures that were judged [`Judgement::AwaitTest`].
    unproven: BTreeMap<Slot, (Attempt, Probed)>,
    /// The running checks of targets that go down at their first failure (`fall: 1`). If a check is
    /// still running at the given time, this node tests its path.
    decisive_checks: VecDeque<(Time, Slot, Ticket)>,
    /// The names of the paths whose loss has been logged.
    lost_paths: BTreeSet<Arc<str>>,
}

impl Evidence {
    pub(super) fn deadline(&self) -> Option<Time> {
        self.decisive_checks.front().map(|(due, _, _)| *due)
    }

    /// Drops a target's failure that waits for a test.
    pub(super) fn forget(&mut self, slot: Slot) {
        self.unproven.remove(&slot);
    }

    /// Takes the failures that have waited too long for their tests.
    fn take_expired(&mut self, now: Time) -> Vec<(Attempt, Probed)> {
        let expired = self.unproven.extract_if(.., |_, (attempt, probed)| {
            now.since(attempt.started) >= probed.timeout + TEST_TIMEOUT
        });
        expired.map(|(_slot, failure)| failure).collect()
    }

    /// Takes the next decisive check that is due for a test and still running, and returns its slot.
    fn take_slow_check(&mut self, cx: &Context<'_>) -> Option<Slot> {
        while let Some(&(due, slot, ticket)) = self.decisive_checks.front() {
            let active = &cx.active[slot.index()];
            let is_running = active.in_flight && active.ticket == ticket;
            if is_running && due > cx.now {
                return None;
            }
            self.decisive_checks.pop_front();
            if is_running {
                return Some(slot);
            }
        }
        None
    }

    /// Returns an [`Effect::PathChanged`] for each path that was lost or is no longer lost.
    fn update_lost_paths(&mut self, now: Time, paths: &uplink::States) -> Vec<Effect> {
        let lost_since: BTreeMap<Arc<str>, Time> = paths
            .iter()
            .filter_map(|(name, lost_at)| lost_at.map(|at| (Arc::clone(name), at)))
            .collect();
        let lost_now = lost_since.keys().cloned().collect();
        let lost_before = std::mem::replace(&mut self.lost_paths, lost_now);

        let changed = lost_before.symmetric_difference(&self.lost_paths);
        changed
            .map(|name| {
                let lost_at = lost_since.get(name).copied();
                Effect::PathChanged(lost_at.unwrap_or(now), Arc::clone(name), lost_at.is_some())
            })
            .collect()
    }
}

fn path_of(route: Option<Route>) -> Option<PathId> {
    route.map(|(path, _host)| path)
}

/// When a test of the path must have started to show that a failed check was the target's fault.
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

/// Whether the usual pause of a second between two tests is too long for a failed check.
fn is_test_urgent(active: &ActiveCheck, result: CheckResult, is_decisive: bool) -> bool {
    // The target could fail `fall` times during the pause, and the test would miss a loss that has
    // ended by then.
    let is_checked_several_times_a_second = active.streak_interval() < RETRANSMISSION;
    // A refusal comes at once, perhaps right after a test, so the pause would delay the verdict.
    let is_quick_and_decisive = is_decisive && !is_timeout(result);
    is_checked_several_times_a_second || is_quick_and_decisive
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
    if is_isolated && is_timeout(result) && symptom.is_some() {
        return CheckResult::Inconclusive(InconclusiveReason::NothingAnswers);
    }
    result
}

/// Whether a target goes down if its next `failures` checks all fail, and only at the last of them.
fn goes_down_after(active: &ActiveCheck, failures: u8) -> bool {
    let mut counters = active.counters;
    let mut new_state = None;
    for _ in 0..failures {
        new_state = counters.step(active.rule, false);
    }
    new_state == Some(State::Down)
}

impl Verdicts {
    pub(crate) fn awaits_proof(&self, slot: Slot) -> bool {
        self.evidence.unproven.contains_key(&slot)
    }

    /// Counts the result of a regular check towards the target's status, and reports it as
    /// [`Effect::Judged`].
    pub(crate) fn count(&mut self, cx: &mut Context<'_>, probed: Probed) {
        let slot = probed.slot;
        let result = streak::evaluate(&probed);
        let attempt = self.observe_path(cx, &probed, result);
        let path = attempt.map_or(Proof::Given, |attempt| self.evaluate_path(cx, &attempt));
        let needs_proof = match attempt {
            Some(attempt) if path == Proof::Pending => self.prepare_proof(cx, &probed, &attempt),
            _ => false,
        };

        let judgement = judge(Facts {
            result,
            path,
            needs_proof,
            inconclusive_cause: self.inconclusive_cause(cx, &probed, result),
            // A pass, which is the usual result, need not read the definition.
            ignores_uplink: result != CheckResult::Passed
                && cx.row(slot).definition().ignore_uplink,
        });

        let reported = match judgement {
            Judgement::Counts(result) => result,
            Judgement::Inconclusive(reason, _) => CheckResult::Inconclusive(reason),
            Judgement::AwaitTest => result,
            Judgement::Repeat => CheckResult::Inconclusive(InconclusiveReason::NothingAnswers),
        };
        self.effects.push_back(Effect::Judged(slot, reported));

        if let (Judgement::AwaitTest, Some(attempt)) = (&judgement, attempt) {
            self.evidence
                .unproven
                .entry(slot)
                .or_insert((attempt, probed));
        } else {
            // This result supersedes an earlier failure that still waits for its test.
            self.evidence.forget(slot);
            self.apply_judgement(cx, probed, judgement);
        }
    }

    /// Records a check's path, and any response on it. Returns the check as an [`Attempt`] if this
    /// node's network may have made it fail.
    fn observe_path(
        &mut self,
        cx: &mut Context<'_>,
        probed: &Probed,
        result: CheckResult,
    ) -> Option<Attempt> {
        let slot = probed.slot;
        let active = &mut cx.active[slot.index()];
        let route = self.uplink.route(cx.now, probed, active.interval);
        active.path = path_of(route);

        let Some(symptom) = symptom_of(probed, result, active.path) else {
            self.record_response(cx, probed, route, result);
            return None;
        };
        Some(Attempt {
            slot,
            route,
            symptom,
            state: active.counters.state,
            started: active.last_start,
            since: earliest_valid_test_start(cx, probed),
        })
    }

    /// Records a failure on its path, and returns what is known about the path so far.
    fn evaluate_path(&mut self, cx: &mut Context<'_>, attempt: &Attempt) -> Proof {
        let responses = &mut cx.active[attempt.slot.index()].responses_in_silence;
        let proof = self.uplink.evaluate(cx.now, attempt, responses);
        if Defect::TimeoutNeedsNoWitness.is_in(cx.defect) {
            return Proof::Given;
        }
        proof
    }

    /// Requests a test for a failure on an unproven path if one will be needed, and returns whether
    /// this failure must wait for it. With `fall: 3`, the first timeout simply counts, the second
    /// also requests a test, and the third is *decisive* and waits.
    fn prepare_proof(&mut self, cx: &Context<'_>, probed: &Probed, attempt: &Attempt) -> bool {
        let active = &cx.active[probed.slot.index()];

        // After a check that has not confirmed the status, any failure is decisive in two cases. If
        // the target is down, it would end the gap, although this node may still be offline. If a
        // node has yielded the target, this one may have to do so promptly too.
        let is_down_or_yielded = || {
            active.counters.state == State::Down
                || self.yields.is_yielded(cx.row(probed.slot).name())
        };
        let is_decisive =
            goes_down_after(active, 1) || (!active.confirms_status && is_down_or_yielded());

        // Occasional timeouts are common, so start testing only one failure before `down`.
        if is_decisive || goes_down_after(active, 2) {
            let is_urgent = is_test_urgent(active, probed.result, is_decisive);
            let request = uplink::Input::TestRequested(path_of(attempt.route), is_urgent);
            self.uplink.handle(cx.now, request);
        }

        // A standby checks the target without writing its status, so it need not wait.
        is_decisive && active.role != Role::ActiveStandby
    }

    fn apply_judgement(&mut self, cx: &mut Context<'_>, probed: Probed, judgement: Judgement) {
        let slot = probed.slot;
        match judgement {
            Judgement::Counts(result) => self.apply_result(cx, slot, result, probed.detail),
            Judgement::Inconclusive(reason, detail) => {
                self.apply_result(cx, slot, CheckResult::Inconclusive(reason), detail);
            }
            // With a short interval, the next regular check is soon enough.
            Judgement::Repeat if cx.active[slot.index()].interval > RETRY_AFTER => {
                self.effects.push_back(Effect::CheckSoon(slot));
            }
            Judgement::Repeat | Judgement::AwaitTest => {}
        }
    }

    /// Decides the failures that have waited too long for a test. Call it once a second.
    pub(super) fn expire_unproven(&mut self, cx: &mut Context<'_>) {
        for (attempt, probed) in self.evidence.take_expired(cx.now) {
            // If a witness has responded to every attempt so far, the path works and is only slow.
            let is_slow = self.uplink.judges(&attempt).any(Path::is_responding);
            let path = if is_slow {
                Proof::Given
            } else {
                Proof::Missing
            };
            let judgement = judge(Facts::after_waiting(probed.result, path));
            self.apply_judgement(cx, probed, judgement);
        }
    }

    /// Records the outcome of an extra probe, and returns the vote that this node would cast for
    /// it. `adjusted_result` is `probed.result`, except that a failure is inconclusive if this node
    /// was stalled for most of the timeout.
    pub(super) fn judge_extra_probe(
        &mut self,
        cx: &mut Context<'_>,
        probed: &Probed,
        adjusted_result: CheckResult,
    ) -> CheckResult {
        // A one-off probe is no reason to keep monitoring its network path.
        let route = self.uplink.route(cx.now, probed, Duration::ZERO);
        let symptom = symptom_of(probed, adjusted_result, path_of(route));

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

    /// Decides the waiting failures after a test has finished.
    fn reevaluate_unproven(&mut self, cx: &mut Context<'_>) {
        let waiting: Vec<Slot> = self.evidence.unproven.keys().copied().collect();
        let mut tests_needed = BTreeSet::new();

        for slot in waiting {
            let (attempt, _) = self.evidence.unproven[&slot];
            let active = &mut cx.active[slot.index()];
            let proof = self
                .uplink
                .evaluate(cx.now, &attempt, &mut active.responses_in_silence);

            if proof == Proof::Pending {
                // A refusal comes at once, so only the pause between tests would delay the verdict.
                let is_urgent = attempt.symptom == Symptom::Refusal;
                tests_needed.insert((path_of(attempt.route), is_urgent));
            } else if let Some((_attempt, probed)) = self.evidence.unproven.remove(&slot) {
                let judgement = judge(Facts::after_waiting(probed.result, proof));
                self.apply_judgement(cx, probed, judgement);
            }
        }

        // The finished test may have started too early for the checks that are still undecided.
        for (path, is_urgent) in tests_needed {
            self.uplink
                .handle(cx.now, uplink::Input::TestRequested(path, is_urgent));
        }
    }
}
