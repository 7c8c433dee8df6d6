//! Uses the [`Uplink`](crate::uplink::Uplink) to tell a target's failure from a loss of this node's network.

use base::{Duration, Slot, Time};

use super::{Effect, Verdicts};
use crate::active_checks::Role;
use crate::cluster::LogEvent;
use crate::context::Context;
use crate::defect::Defect;
use crate::input::{Check, Output, Probed};
use crate::outcome::{CheckResult, InconclusiveReason, Reason};
use crate::status::State;
use crate::uplink::{self, Attempt, Connection, Host, Location, Proof, Responses, Scope, Witness};
use crate::verdict;

/// A failed check waits at most this long for an uplink test, after which the target is checked again. Only a
/// stalled process reaches this limit.
const UNPROVEN_MAX: Duration = Duration::from_secs(10);
/// For a target that goes down at its first failure, the uplink is tested once a check has run this long.
const SLOW_CHECK: Duration = Duration::from_secs(1);
/// A node gets an input every second, so a longer pause than this suggests that the machine was asleep.
const SLEEP_MIN: Duration = Duration::from_secs(5);
const NO_ROUTE: &str = "the node has no route to private addresses outside its subnet";

fn has_expired(now: Time, (attempt, probed): &(Attempt, Probed)) -> bool {
    now.since(attempt.started) >= probed.timeout + UNPROVEN_MAX
}

fn host_of(probed: &Probed) -> Option<Host> {
    probed.address.map(|address| (address, probed.slot))
}

impl Verdicts {
    /// Schedules an uplink test during the check of a target that goes down at its first failure (`fall: 1`).
    /// Such a target has no earlier failure to trigger a test. A test after the check's timeout would miss an
    /// uplink outage that has ended by then.
    pub(crate) fn check_started(&mut self, cx: &Context<'_>, check: &Check) {
        let active = &cx.active[check.slot.index()];
        if active.rule.fall == 1
            && active.counters.state != State::Down
            && cx.row(check.slot).pace().1 >= SLOW_CHECK * 2
        {
            let due = cx.now + SLOW_CHECK;
            self.decisive.push_back((due, check.slot, check.ticket));
        }
    }

    /// Tests the uplink after a long time without inputs (`idle`). The machine may have been asleep, and its
    /// network may not be back yet.
    pub(crate) fn note_stall(&mut self, now: Time, idle: Duration) {
        if idle > SLEEP_MIN {
            self.uplink.handle(now, uplink::Input::Suspicion);
        }
    }

    fn test_for_slow_checks(&mut self, cx: &mut Context<'_>) {
        while let Some(&(due, slot, ticket)) = self.decisive.front() {
            let active = &cx.active[slot.index()];
            if active.in_flight && active.ticket == ticket {
                if due > cx.now {
                    return;
                }
                self.uplink.handle(cx.now, uplink::Input::Suspicion);
            }
            self.decisive.pop_front();
        }
    }

    /// Counts the result of a regular check, or holds it until the uplink has been tested.
    pub(crate) fn count(&mut self, cx: &mut Context<'_>, mut probed: Probed) {
        let (slot, mut judged) = (probed.slot, verdict::evaluate(&probed));
        if matches!(judged, CheckResult::Failed(reason) if reason.is_timeout())
            && self.uplink.lacks_route(self.location(cx, &probed))
        {
            (judged, probed.detail) = (
                CheckResult::Inconclusive(InconclusiveReason::Unable),
                Some(NO_ROUTE.into()),
            );
        }
        let proof = self.prove(cx, &probed, judged);
        if judged == CheckResult::Passed
            && let Some(why) = self.outage_elsewhere(cx, slot)
        {
            (judged, probed.detail) = (
                CheckResult::Inconclusive(InconclusiveReason::Unable),
                Some(why),
            );
        }
        let (result, detail) = match proof {
            Proof::Given | Proof::Pending => (judged, probed.detail),
            Proof::Missing => (
                CheckResult::Inconclusive(InconclusiveReason::NothingAnswers),
                None,
            ),
        };
        self.effects
            .push_back(Effect::Output(Output::Judged(slot, result)));
        if proof != Proof::Pending {
            self.unproven.remove(&slot);
            self.apply_result(cx, slot, result, detail);
        }
    }

    /// Decides whether a result can be trusted, or may have been caused by this node's uplink.
    fn prove(&mut self, cx: &mut Context<'_>, probed: &Probed, result: CheckResult) -> Proof {
        let location = self.location(cx, probed);
        let active = &mut cx.active[probed.slot.index()];
        active.is_routed = location == Location::Routed;
        let is_refusal = result == CheckResult::Failed(Reason::Refused);
        let is_timeout = matches!(result, CheckResult::Failed(reason) if reason.is_timeout());
        match result {
            _ if probed.local => return Proof::Given,
            CheckResult::Inconclusive(_) => return Proof::Given,
            _ if is_timeout || is_refusal && self.uplink.needs_test_for_refusal(location) => {}
            // Plugins and DNS failures report no address. The uplink may be the cause, so go on to test it.
            CheckResult::Failed(_) if probed.address.is_none() && self.uplink.has_servers() => {}
            CheckResult::Failed(Reason::Exit(_)) if self.uplink.has_nodes() => {}
            _ if probed.address.is_none() => {
                self.uplink.count_response(location, &mut active.responses);
                return Proof::Given;
            }
            CheckResult::Passed | CheckResult::Failed(_) => {
                if !is_refusal && location == Location::Public {
                    self.uplink.passed_router(cx.now, active.last_start);
                }
                let (host, responses) = (host_of(probed), &mut active.responses);
                self.uplink.responded(cx.now, location, host, responses);
                return Proof::Given;
            }
        }
        let (mut counters, rule, role) = (active.counters, active.rule, active.role);
        // Only an uplink test that started at or after `since` can validate this failure. A repeated failure
        // other than a timeout reuses the previous check's test instead of waiting for a new one.
        let is_repeated = !is_timeout && counters.failures > 0;
        let since = match is_timeout && rule.fall == 1 && probed.timeout >= SLOW_CHECK * 2 {
            // The uplink may have failed after the test that ran during this check, so require a new test.
            true => cx.now,
            false => active.last_start - active.interval * u32::from(is_repeated),
        };
        let attempt = Attempt {
            is_refusal: is_refusal && probed.address.is_some(),
            since,
            failing_since: active.last_start - active.interval * u32::from(counters.failures > 0),
            started: active.last_start,
            location,
            address: probed.address,
            interval: active.interval,
            is_up: match result {
                CheckResult::Failed(Reason::Exit(_)) => false,
                // Treat a new target as up too, because a router may already be resetting connections when
                // this node first boots.
                CheckResult::Failed(Reason::Refused) => counters.state != State::Down,
                _ => counters.state == State::Up,
            },
        };
        match self
            .uplink
            .evaluate(cx.now, &attempt, &mut active.responses)
        {
            _ if Defect::TimeoutNeedsNoWitness.is_in(cx.defect) => return Proof::Given,
            Proof::Pending => {}
            proof => return proof,
        }
        // Isolated timeouts are common, so only the last two failures before a `down` trigger an uplink test.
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
            self.suspect_uplink(cx);
        }
        if !decides || role == Role::ActiveStandby {
            return Proof::Given;
        }
        if !is_timeout {
            self.uplink.handle(cx.now, uplink::Input::Urgent);
        }
        self.probe_other_host(cx, &attempt);
        let timeout = (attempt, probed.clone());
        let waiting = self.unproven.get(&probed.slot);
        if waiting.is_none_or(|it| has_expired(cx.now, it)) {
            self.unproven.insert(probed.slot, timeout);
        }
        Proof::Pending
    }

    /// Probes another host ahead of its schedule to test the uplink, if this node has no witness servers.
    fn probe_other_host(&mut self, cx: &mut Context<'_>, attempt: &Attempt) {
        match self.uplink.take_host_to_probe(cx.now, attempt) {
            Some(slot) if cx.is_live(slot) && cx.may_probe(slot) => {
                self.probe_for(cx, cx.cluster.me, 0, slot);
            }
            Some(slot) => self.uplink.host_probed(slot, false),
            None => {}
        }
    }

    fn location(&self, cx: &Context<'_>, probed: &Probed) -> Location {
        // A target whose `from` setting names zones is assumed to be located in those zones. Per-zone checks
        // (`each`) are an exception, because they check one target from several zones.
        let is_in_zone = || {
            let row = cx
                .zones_of(probed.slot)
                .and(cx.targets.rows().get(probed.slot));
            row.is_some_and(|row| row.zone().is_none())
        };
        match probed.address.map(Scope::of) {
            Some(Scope::Public) | None => Location::Public,
            Some(Scope::Private) if probed.is_routed => Location::Routed,
            Some(_) if cx.targets.has_zones() && is_in_zone() => Location::Site,
            Some(Scope::Private | Scope::Local) => Location::Private,
        }
    }

    /// Converts the result of a probe that a peer requested into a vote. A timeout needs no uplink test,
    /// because the requesting peer has a working uplink and has reached this node. After a timeout, this node
    /// abstains only if peers keep reaching the targets that time out on this node.
    pub(super) fn prove_vote(
        &mut self,
        cx: &mut Context<'_>,
        probed: &Probed,
        result: CheckResult,
    ) -> CheckResult {
        let is_timeout = matches!(result, CheckResult::Failed(reason) if reason.is_timeout());
        self.uplink.host_probed(probed.slot, is_timeout);
        match result {
            _ if probed.local => {}
            CheckResult::Inconclusive(_) => {}
            CheckResult::Failed(_) if is_timeout => {
                if self.uplink.is_contradicted() {
                    return CheckResult::Inconclusive(InconclusiveReason::NothingAnswers);
                }
            }
            CheckResult::Passed | CheckResult::Failed(_) => {
                let responses = &mut Responses::default();
                let (location, host) = (self.location(cx, probed), host_of(probed));
                self.uplink.responded(cx.now, location, host, responses);
            }
        }
        result
    }

    pub(crate) fn update_uplink(&mut self, now: Time, input: uplink::Input) {
        self.uplink.handle(now, input);
    }

    /// Requests a test of the uplink.
    pub(super) fn suspect_uplink(&mut self, cx: &mut Context<'_>) {
        self.uplink.handle(cx.now, uplink::Input::Suspicion);
    }

    /// Handles a packet from a peer: any uplink test that was waiting for such a packet passes.
    pub(crate) fn packet_received(&mut self, cx: &mut Context<'_>) {
        for witness in Witness::NODES {
            let since = self.uplink.testing_since(&witness);
            if since.is_some_and(|since| cx.cluster.has_packet_from(&witness, since)) {
                let input = uplink::Input::Tested(witness, Connection::Prompt(Scope::Public));
                self.uplink.handle(cx.now, input);
            }
        }
    }

    /// Updates the peers that can prove the uplink, after a change of membership.
    pub(crate) fn update_witnesses(&mut self, cx: &mut Context<'_>) {
        let has = |witness| cx.cluster.witnesses(&witness).next().is_some();
        let (any, other_zones) = (has(Witness::Peer), has(Witness::OtherZone));
        let input = uplink::Input::Peers { any, other_zones };
        self.uplink.handle(cx.now, input);
        if cx.cluster.missing().next().is_some() {
            // A member may be missing because this node's uplink is down. Test the uplink now, because a
            // later test would miss an uplink outage that has ended by then.
            self.suspect_uplink(cx);
        }
    }

    /// Runs the uplink's timers and executes its outputs.
    pub(crate) fn turn_uplink(&mut self, cx: &mut Context<'_>) {
        self.test_for_slow_checks(cx);
        if self.uplink.deadline().is_some_and(|due| due <= cx.now) {
            self.uplink.handle(cx.now, uplink::Input::Tick);
        }
        while let Some(output) = self.uplink.poll() {
            match output {
                uplink::Output::Test(Witness::Server(server)) => {
                    self.effects
                        .push_back(Effect::Output(Output::Connect(server)));
                }
                uplink::Output::Test(peers) => cx.cluster.call(&peers),
                uplink::Output::Progress => self.decide_unproven(cx),
                uplink::Output::Lost(is_lost) => {
                    let log_event = Box::new(LogEvent::Uplink { is_lost });
                    self.effects
                        .push_back(Effect::Output(Output::Log(log_event)));
                    let masked = cx.targets.masked().keys();
                    self.effects
                        .extend(masked.map(|slot| Effect::GapChanged(*slot)));
                    if !is_lost {
                        self.uplink_returned(cx);
                    } else if cx.cluster.living_in(None) > 1 {
                        self.effects.push_back(Effect::CheckFailing);
                    }
                }
                uplink::Output::Avoid(servers) => self.effects.push_back(Effect::Avoid(servers)),
            }
        }
    }

    fn decide_unproven(&mut self, cx: &mut Context<'_>) {
        for (slot, _) in self
            .unproven
            .extract_if(.., |_, it| has_expired(cx.now, it))
        {
            if cx.active[slot.index()].interval > UNPROVEN_MAX * 2 {
                self.yields.retry_at(cx.now, slot);
            }
        }
        for slot in self.unproven.keys().copied().collect::<Vec<Slot>>() {
            let responses = &mut cx.active[slot.index()].responses;
            let proof = self
                .uplink
                .evaluate(cx.now, &self.unproven[&slot].0, responses);
            let result = match proof {
                Proof::Given => self.unproven[&slot].1.result,
                Proof::Missing => CheckResult::Inconclusive(InconclusiveReason::NothingAnswers),
                Proof::Pending => continue,
            };
            let (_, probed) = self.unproven.remove(&slot).expect("it was just read");
            self.apply_result(cx, slot, result, probed.detail);
        }
        if !self.unproven.is_empty() {
            // The checks that still wait may have started after the last uplink test, so request a new test.
            self.suspect_uplink(cx);
        }
    }
}
