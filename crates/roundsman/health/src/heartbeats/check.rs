//! Evaluates the check of a `push` target. `job.rs` decides whether a job is late.

use std::sync::Arc;

use base::{Duration, Slot, Time};
use model::{CheckResult, InconclusiveReason, Outcome, Phase, Push, State, Status};

use super::{Effect, Heartbeats, Record};
use crate::cluster::uplink::{self, Proof};
use crate::context::Context;
use crate::defect::Defect;
use crate::targets::{AFTER_MAINTENANCE, FIRST_HEARTBEAT, Role};
use crate::timing::{CATCH_UP, DUE_TEST_EVERY, OVERDUE, REJOIN, SETTLE, SPREAD, TICK};
use crate::verdicts::Verdicts;

const LATE: &str = "the heartbeat is late, unless it was sent while no node could receive it";

impl Heartbeats {
    /// `None` unless the target is a `push` target. `has_sinks` is whether a failure will be
    /// notified.
    pub(crate) fn check(
        &mut self,
        cx: &mut Context<'_>,
        verdicts: &Verdicts,
        has_sinks: bool,
        slot: Slot,
    ) -> Option<Outcome> {
        let push = self.push_of(cx, slot)?;
        Some(self.check_job(cx, verdicts, has_sinks, slot, &push))
    }

    fn check_job(
        &mut self,
        cx: &mut Context<'_>,
        verdicts: &Verdicts,
        has_sinks: bool,
        slot: Slot,
        push: &Push,
    ) -> Outcome {
        let name = cx.row(slot).shared_name();
        let status = verdicts.newest_of(cx.row(slot), cx.cluster);
        let now = self.clocks(cx);
        let role = cx.active[slot.index()].role;
        let writes = matches!(role, Role::Owner | Role::HandingOver);
        self.refresh_job(cx, &name);
        let defined = cx.now - Duration::from_millis(now.wall.0.abs_diff(status.since.0));

        if writes {
            self.ensure_record(cx, &name, push, (status.transition == 0).then_some(defined));
            self.settle_failure(cx, verdicts, (slot, &name), status.is_outage(), has_sinks);
        }
        let proof = if writes && !status.is_outage() {
            self.prove_reachable(cx, verdicts, slot, &name, push)
        } else {
            Proof::Given
        };

        let obstacle = self.obstacle(cx, &name).filter(|_| !status.is_outage());
        let is_settled = self.is_settled(cx);
        let is_listening = obstacle.is_none() && is_settled && cx.continuity.is_current(cx.now);
        let awake = cx.now.since(cx.continuity.woke_at());
        let waited = match status.state {
            State::Unknown => awake.min(cx.now.since(defined)),
            State::Up | State::Down | State::Paused => Duration::ZERO,
        };

        let waiting = Outcome::new(CheckResult::Inconclusive(InconclusiveReason::Waiting));
        let Some(job) = self.jobs.get_mut(&name) else {
            return waiting;
        };
        if Defect::MissIsForgotten.is_in(cx.defect) {
            job.record.is_missed = false;
        }
        let (result, detail) = job.evaluate(push, &status, now);
        if self.is_excused(cx, slot, &status, result) {
            let detail = Some(AFTER_MAINTENANCE.into());
            return Outcome { detail, ..waiting };
        }

        let job = self.jobs.get_mut(&name).expect("it was just evaluated");
        let mut outcome = Outcome::new(result);
        outcome.detail = (!detail.is_empty()).then(|| detail.into());
        if let Some(took) = job.record.took() {
            outcome.phases.add(Phase::Processing, took);
        }

        let is_extended = !job.record.extension.is_zero();
        // A pending overrun has already been followed by a heartbeat, so none is awaited.
        let is_awaited = !job.record.is_missed && job.record.pending_failure().is_none();
        if matches!(result, CheckResult::Failed(it) if it.is_missed()) && is_awaited {
            if !is_settled {
                // A peer that keeps restarting could otherwise disturb every regular check.
                if cx.active[slot.index()].interval > CATCH_UP {
                    self.effects.push_back(Effect::Retry(slot, cx.now));
                }
                return waiting;
            }
            if proof == Proof::Pending {
                self.effects.push_back(Effect::Retry(slot, cx.now));
                return waiting;
            }
            if proof == Proof::Missing || obstacle.is_some() {
                let result = CheckResult::Inconclusive(InconclusiveReason::NothingAnswers);
                (outcome.result, outcome.detail) = (result, obstacle);
                return outcome;
            }
            if writes {
                job.record.is_missed = true;
                self.store_job(cx, &name);
            }
        } else if result == waiting.result
            && proof == Proof::Missing
            && !job.overdue(push, now).is_zero()
        {
            // The heartbeat is overdue, and the job's deadline has been extended. The uplink may be down, so
            // this node cannot tell whether the job is running.
            return Outcome::new(CheckResult::Inconclusive(
                InconclusiveReason::NothingAnswers,
            ));
        } else if result == waiting.result && job.record.is_late && is_extended {
            // The job was already late when its deadline was extended. It is probably dead, but its heartbeat
            // may also have been lost.
            if status.state == State::Up {
                // Keep the result `Waiting` for now, so that `show_wait` sets the target to `unknown`. The
                // retry then reports `NothingAnswers`. That result starts a gap, during which this node no
                // longer owns the target and cannot write its status.
                self.effects.push_back(Effect::Retry(slot, cx.now));
            } else {
                outcome.result = CheckResult::Inconclusive(InconclusiveReason::NothingAnswers);
                outcome.detail = Some(LATE.into());
            }
        } else if result == waiting.result && waited > push.every + push.grace && is_extended {
            // The deadline was extended to wait for the job's next run. A full period and the grace period
            // have now passed, and the heartbeat of that run could not be received either.
            outcome.result = CheckResult::Inconclusive(InconclusiveReason::NothingAnswers);
            return outcome;
        } else if result == CheckResult::Passed && writes && is_listening && !is_extended {
            self.note_lateness(cx, slot, &name, push, proof);
            if proof == Proof::Given {
                self.note_long_runs(cx, &name);
            }
        } else if writes && job.is_awaited_heartbeat_due(push, now) {
            job.record.is_extension_used = true;
            self.store_job(cx, &name);
        }

        if writes {
            self.show_wait(cx, slot, status, &outcome);
        }
        outcome
    }

    /// Creates a record for a job that has none, which starts the wait for the first heartbeat. `defined` is
    /// the target's creation time, or `None` if the target already has a status.
    fn ensure_record(
        &mut self,
        cx: &mut Context<'_>,
        name: &Arc<str>,
        push: &Push,
        defined: Option<Time>,
    ) {
        let now = self.clocks(cx);
        let record = match (self.jobs.get_mut(name), defined) {
            (None, _) => Record::expecting(now.wall),
            (Some(_), None) => return,
            // Replace a record that predates the target, as it belongs to a deleted target of the same name.
            (Some(job), Some(defined)) => {
                let is_older = job.arrived(now).is_some_and(|at| at + REJOIN < defined);
                if !is_older && job.overdue(push, now).is_zero() {
                    return;
                }
                job.record.of_namesake(now.wall)
            }
        };
        if defined.is_some() {
            self.clear_log(cx, name);
        }
        self.set_job(cx, name, record, true);
        self.store_job(cx, name);
    }

    /// Sets `is_late` in a job's record as soon as the heartbeat is late, so that a later restart does not
    /// give the job more time. Also schedules another check for the end of the grace period.
    fn note_lateness(
        &mut self,
        cx: &mut Context<'_>,
        slot: Slot,
        name: &Arc<str>,
        push: &Push,
        proof: Proof,
    ) {
        let now = self.clocks(cx);
        let Some(job) = self.jobs.get_mut(name) else {
            return;
        };

        let wait = match job.until_late(push, now) {
            Some(Duration::ZERO) if proof == Proof::Given => {
                job.record.is_late = true;
                self.store_job(cx, name);
                push.grace
            }
            Some(left) => left,
            None => return,
        };

        if wait.saturating_add(TICK) < cx.active[slot.index()].interval {
            self.effects.push_back(Effect::Retry(slot, cx.now + wait));
        }
    }

    /// Returns whether the uplink works, so that a due heartbeat could arrive. If the uplink may be down,
    /// extends the job's deadline until the job's next run.
    fn prove_reachable(
        &mut self,
        cx: &mut Context<'_>,
        verdicts: &Verdicts,
        slot: Slot,
        name: &Arc<str>,
        push: &Push,
    ) -> Proof {
        let now = self.clocks(cx);
        let usual = self.usual_duration(cx, name);
        let Some(job) = self.jobs.get_mut(name) else {
            return Proof::Given;
        };
        let is_due = job.is_due(push, now) || job.running(now).is_some();
        if !is_due || Defect::TimeoutNeedsNoWitness.is_in(cx.defect) {
            return Proof::Given;
        }

        let previous = job.arrived(now).filter(|at| *at >= cx.members().began());
        let since = cx.now - cx.active[slot.index()].interval - TICK;
        let proof = verdicts.uplink().evaluate_heartbeat(since, previous);

        // Rate-limit the uplink tests, because a heartbeat can stay due for a long time: throughout the grace
        // period, or until the job's first run.
        let is_overdue = !job.overdue(push, now).is_zero() || job.has_overrun(push, now);
        let pause = (push.every / 20).min(DUE_TEST_EVERY);
        let has_long_run = usual
            .as_ref()
            .is_some_and(|it| job.long_runs(*it.end(), now).next().is_some());
        let has_become_late = has_long_run || job.until_late(push, now) == Some(Duration::ZERO);
        let is_test_due = is_overdue || has_become_late || cx.now.since(self.tested_at) >= pause;

        if proof == Proof::Missing
            && (job.extend(push, now, false)
                | job.extend_runs(push, usual.as_ref(), now, Duration::ZERO))
        {
            self.store_job(cx, name);
        }

        if is_test_due {
            self.tested_at = cx.now;
            self.effects
                .push_back(Effect::TestUplink(if is_overdue || has_become_late {
                    uplink::Input::TestRequested(None, false)
                } else {
                    uplink::Input::Glance
                }));
        }
        proof
    }

    /// Updates the status of a target that is up. The detail text says whether the job has yet to send its
    /// first heartbeat, and the state becomes `unknown` while the deadline is extended.
    fn show_wait(&mut self, cx: &Context<'_>, slot: Slot, status: Status, outcome: &Outcome) {
        let is_first = |detail: &Option<model::Private>| {
            detail
                .as_ref()
                .is_some_and(|it| it.for_node() == FIRST_HEARTBEAT)
        };
        let detail = outcome.detail.clone().map(Into::into);
        // After a stall or a disconnection, a heartbeat may be unread in a socket or not yet replicated. Do
        // not set the target to `unknown` during that time, even if its status becomes stale.
        let is_settled = self.is_settled(cx) && cx.continuity.is_current(cx.now);
        match outcome.result {
            _ if status.state != State::Up => {}
            CheckResult::Inconclusive(InconclusiveReason::Waiting) if is_settled => {
                // Give `unknown` no `Reason`, because all releases would then treat the status as an outage.
                self.effects
                    .push_back(Effect::Unknown(slot, outcome.detail.clone()));
            }
            CheckResult::Passed if is_first(&detail) != is_first(&status.detail) => {
                let status = Status { detail, ..status };
                self.effects.push_back(Effect::Amend(slot, status));
            }
            _ => {}
        }
    }

    /// Marks a job's failed run as handled, once the run has caused an outage and an alert. Until the failed
    /// run is handled, the check fails even if later runs succeed.
    fn settle_failure(
        &mut self,
        cx: &mut Context<'_>,
        verdicts: &Verdicts,
        (slot, name): (Slot, &Arc<str>),
        is_outage: bool,
        has_sinks: bool,
    ) {
        let Some(job) = self.jobs.get_mut(name) else {
            return;
        };
        job.down_since = is_outage.then(|| job.down_since.unwrap_or(cx.now));
        job.is_notified &= is_outage;

        // No alert is sent right after a reconnection, so that time does not count towards `OVERDUE`.
        let sends_from = (cx.continuity.reconnected()).map_or(Time::ZERO, |at| at + SETTLE);
        let shown_at = |since: Time| match (has_sinks, job.is_notified) {
            (false, _) => since,
            (true, true) => since + SPREAD,
            (true, false) => since.max(sends_from) + OVERDUE,
        };
        let is_shown = job.down_since.is_some_and(|at| shown_at(at) <= cx.now);

        // If a successful run follows a failed run, a voter that has missed the failure sees only the success, and votes
        // that the target is up. After two lost votes, stop reporting the failed run.
        let is_outvoted = verdicts.times_outvoted(slot) > 1;
        if job.record.pending_failure().is_some() && (is_shown || is_outvoted) {
            job.record.settle_failure();
            self.store_job(cx, name);
        }
    }
}
