//! Uses the [`Uplink`](crate::uplink::Uplink) to tell a target's failure from a loss of this node's network.
//!
//! A check travels a *path*, such as public IPv4 or a proxy. A failure that this node's network could have
//! caused counts only with a [`Proof`] that the path works. The proof comes from a *test*, which contacts
//! other hosts on the same path, its *witnesses*. `docs/internals/evidence.md` has the rules.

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

/// Whether a failed check has waited too long for the test of its path.
fn has_expired(now: Time, attempt: &Attempt, probed: &Probed) -> bool {
    now.since(attempt.started) >= probed.timeout + TEST_TIMEOUT
}

/// Classifies a failure by how this node's own network could have caused it. Returns `None` if the network
/// cannot be to blame: the check has not failed, or the failure is the target's own response.
///
/// `path` is `None` if the check has no address on another machine.
fn symptom_of(probed: &Probed, result: CheckResult, path: Option<PathId>) -> Option<Symptom> {
    let CheckResult::Failed(reason) = result else {
        return None;
    };
    let transit = &probed.transit;

    // The check went to the system's name servers, so its address does not show how far the query travelled.
    if transit.is_forwarded {
        return Some(Symptom::Unknown);
    }
    let has_stayed_on_machine = path.is_none() && (probed.local || probed.address.is_some());
    if has_stayed_on_machine {
        return None;
    }
    if failed_at_proxy(probed) {
        return Some(Symptom::Silence);
    }
    // The resolver reports this only after its name servers have answered for another name.
    if reason == Reason::NameServer {
        return Some(Symptom::Stall);
    }
    // The check has no address, as with a plugin.
    let Some(path) = path else {
        return Some(Symptom::Unknown);
    };

    let is_proxied = transit.proxy.is_some();
    let has_reached_target = !is_proxied && transit.handshake.is_some_and(|took| took <= PROMPT);
    match reason {
        Reason::Timeout(_) if has_reached_target => Some(Symptom::Stall),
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

/// The earliest time at which a test may have started and still prove the path of a failed check.
fn proof_needed_since(cx: &Context<'_>, probed: &Probed) -> Time {
    let active = &cx.active[probed.slot.index()];
    let has_timed_out = is_timeout(probed.result);
    // This is the condition under which `check_started` schedules a test during the check.
    let may_have_been_tested = active.rule.fall == 1 && probed.timeout >= RETRANSMISSION * 2;

    if has_timed_out && may_have_been_tested {
        // The uplink may have failed after the test that ran during this check, so require a new test.
        cx.now
    } else if !has_timed_out && active.has_failures() {
        // A repeated failure other than a timeout reuses the previous check's test instead of waiting.
        active.last_start - active.interval
    } else {
        // Usually, any test since the start of the check will do.
        active.last_start
    }
}

/// Whether a target's last check is its first in the current period of half a `RECHECK`. The responses of a
/// frequently checked target count only once per period, so that silent hosts are retested in between.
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
    /// Schedules an uplink test during the check of a target that goes down at its first failure (`fall: 1`).
    /// Such a target has no earlier failure to trigger a test. A test after the check's timeout would miss an
    /// uplink outage that has ended by then.
    pub(crate) fn check_started(&mut self, cx: &Context<'_>, check: &Check) {
        let active = &cx.active[check.slot.index()];
        let is_decisive = active.rule.fall == 1 && active.counters.state != State::Down;
        // If the target is known to respond slowly, a slow check is no reason for a test.
        if !is_decisive || active.was_slow {
            return;
        }

        // The test starts once the check has taken as long as a lost packet would, if the timeout leaves
        // room.
        let (_interval, timeout) = cx.row(check.slot).pace();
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

    /// Counts the result of a regular check towards the target's status. A failure that this node's network
    /// may have caused is held in `unproven` until its path has been tested, or counts as inconclusive.
    pub(crate) fn count(&mut self, cx: &mut Context<'_>, mut probed: Probed) {
        let slot = probed.slot;
        let mut result = streak::evaluate(&probed);

        // Find the route of the check: its path, and the host on that path.
        let active = &mut cx.active[slot.index()];
        let route = self.uplink.route(cx.now, &probed, active.interval);
        active.path = path_of(route);

        // A failure that this node's network may have caused counts only if the path is proven to work.
        let mut proof = if let Some(symptom) = symptom_of(&probed, result, active.path) {
            self.seek_proof(cx, &probed, route, symptom)
        } else {
            self.record_response(cx, &probed, route, result);
            Proof::Given
        };

        // Two things override the proof: the target's setting `ignore_uplink`, and an excuse.
        let excuse = self.find_excuse(cx, &probed, result);
        let is_unresolved = result == CheckResult::Inconclusive(InconclusiveReason::NameServer);
        let is_doubted = proof != Proof::Given || excuse.is_some() || is_unresolved;
        let is_doubted_failure = is_doubted && result != CheckResult::Passed;
        if is_doubted_failure && cx.row(slot).definition().ignore_uplink {
            // The failure counts whatever may have caused it.
            proof = Proof::Given;
            if is_unresolved {
                result = CheckResult::Failed(Reason::NameServer);
            }
        } else if let Some(excuse) = excuse {
            // The result is inconclusive whatever a test would show, so it waits for none.
            proof = Proof::Given;
            result = CheckResult::Inconclusive(excuse.reason);
            probed.detail = Some(excuse.detail);
        }

        // Tell the agent at once how the check is judged, even if the proof is pending.
        let judged = match proof {
            Proof::Given | Proof::Pending => result,
            Proof::Outdated | Proof::Missing => {
                CheckResult::Inconclusive(InconclusiveReason::NothingAnswers)
            }
        };
        self.effects.push_back(Effect::Judged(slot, judged));

        // This result supersedes any earlier failure that is still waiting for a test.
        if proof != Proof::Pending {
            self.unproven.remove(&slot);
            self.apply_result_by_proof(cx, slot, proof, result, probed.detail);
        }
    }

    /// Counts a result, counts it as inconclusive, or discards it, depending on the proof of its path.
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
            // The path may not have worked when the check started, so the check must be repeated. With a
            // short interval, the next regular check is soon enough.
            Proof::Outdated | Proof::Pending => {
                if cx.active[slot.index()].interval > RETRY_AFTER {
                    self.effects.push_back(Effect::CheckSoon(slot));
                }
            }
        }
    }

    /// Returns why a pass or a failure says nothing about its target, whatever the other hosts on its path
    /// do. Returns `None` if there is no such reason.
    fn find_excuse(
        &self,
        cx: &Context<'_>,
        probed: &Probed,
        result: CheckResult,
    ) -> Option<Excuse> {
        let slot = probed.slot;
        let path = self.uplink.get(cx.active[slot.index()].path);

        let detail = match result {
            // A pass at the last known address does not end an outage while the name does not resolve.
            CheckResult::Passed if probed.transit.is_address_stale && cx.row(slot).is_outage() => {
                return Some(Excuse {
                    reason: InconclusiveReason::NameServer,
                    detail: STALE_ADDRESS.into(),
                });
            }
            // Nor does a pass end an outage that only other nodes have seen.
            CheckResult::Passed => self.outage_elsewhere(cx, slot)?,

            // The only status that counts as a failure of the proxy is 407, Proxy Authentication Required.
            CheckResult::Failed(Reason::Status(_)) if failed_at_proxy(probed) => {
                let (proxy, _) = probed.transit.proxy.as_ref()?;
                format!("the proxy {} rejects the credentials", proxy.name).into()
            }
            // The proxy is unreachable, and the probe has described why.
            CheckResult::Failed(_) if failed_at_proxy(probed) => probed.detail.clone()?,

            // A path is foreign if peers reach its targets, but none has ever responded to this node.
            CheckResult::Failed(reason)
                if reason.is_timeout() && path.is_some_and(Path::is_foreign) =>
            {
                NO_ROUTE.into()
            }
            CheckResult::Failed(_) | CheckResult::Inconclusive(_) => return None,
        };
        Some(Excuse {
            reason: InconclusiveReason::Unable,
            detail,
        })
    }

    /// Tells the uplink that a target has responded to a check, which shows that the target's path works.
    /// A failure can be a response too, such as an error page. An inconclusive check is ignored.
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
        if probed
            .latency
            .is_some_and(|latency| latency > RETRANSMISSION)
        {
            active.was_slow = true;
        }

        // Count the responses in a row that come while the other hosts on the path are silent. After enough
        // of them, the uplink concludes that the target does not depend on those hosts, and stops excusing
        // the target's failures with their silence.
        let are_other_hosts_silent = self.uplink.seems_silent(active.path);
        if !are_other_hosts_silent {
            active.responses_in_silence = 0;
        } else if is_first_check_of_period(active) {
            active.responses_in_silence = active.responses_in_silence.saturating_add(1);
        }

        if let Some(route) = route {
            self.uplink.responded(probed.slot, route, active.last_start);
        }
    }

    /// Decides whether a failure counts, although this node's network may have caused it, and requests a test
    /// of the path if needed. On [`Proof::Pending`], the failure has been put into `unproven` to await the
    /// test.
    fn seek_proof(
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

        // Isolated timeouts are common, so only the last two failures before a `down` trigger a test.
        let active = &cx.active[slot.index()];
        let is_decisive = self.needs_proof_at_once(cx, slot) || goes_down_after(active, 1);
        let needs_test = is_decisive || goes_down_after(active, 2);
        if needs_test {
            // An urgent test skips the usual pause between two tests. For a frequently checked target, that
            // pause would outlast a loss that spans `fall` checks.
            let is_frequent = active.interval < RETRANSMISSION;
            let is_urgent = is_frequent || (is_decisive && !is_timeout(probed.result));
            let suspicion = uplink::Input::Suspicion(path_of(route), is_urgent);
            self.uplink.handle(cx.now, suspicion);
        }

        // Only the decisive failure waits for the test's result. A standby writes no status, so it never
        // waits.
        let must_wait = is_decisive && active.role != Role::ActiveStandby;
        if !must_wait {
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
    fn needs_proof_at_once(&self, cx: &Context<'_>, slot: Slot) -> bool {
        let active = &cx.active[slot.index()];
        if active.confirms_status {
            return false;
        }
        active.counters.state == State::Down || self.yields.is_yielded(cx.row(slot).name())
    }

    /// Converts the result of an extra probe into a vote, and passes what the probe has shown about its path
    /// to the uplink. An inconclusive vote is an abstention.
    ///
    /// A timeout needs no test, because the requesting peer has proven its own path. This node abstains only
    /// if it knows that its result means nothing.
    pub(super) fn judge_extra_probe(
        &mut self,
        cx: &mut Context<'_>,
        probed: &Probed,
        result: CheckResult,
    ) -> CheckResult {
        // The probe is not repeated, so it has no interval.
        let interval = Duration::ZERO;
        let route = self.uplink.route(cx.now, probed, interval);
        let symptom = symptom_of(probed, result, path_of(route));
        self.record_extra_pass(cx, probed);

        // Only a conclusive result says something about the route.
        let tested_route = match result {
            CheckResult::Passed | CheckResult::Failed(_) => route,
            CheckResult::Inconclusive(_) => None,
        };
        self.report_extra_probe(cx.now, probed, tested_route, symptom);

        let may_be_own_timeout = is_timeout(result) && symptom.is_some();
        if failed_at_proxy(probed) {
            // The probe has not reached the target.
            CheckResult::Inconclusive(InconclusiveReason::Unable)
        } else if result == CheckResult::Passed && probed.transit.is_address_stale {
            // The last known address has responded, but the name does not resolve.
            CheckResult::Inconclusive(InconclusiveReason::NameServer)
        } else if may_be_own_timeout && self.uplink.is_contradicted() {
            // Peers keep reaching the targets that time out here, so this timeout means nothing.
            CheckResult::Inconclusive(InconclusiveReason::NothingAnswers)
        } else {
            result
        }
    }

    /// Tells the uplink what a probe outside the schedule has shown about its route. `tested_route` is `None`
    /// if the probe has shown nothing, and `symptom` is `None` if the target has responded.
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
            let input = uplink::Input::Contacted(Contact::Target(slot), None, connection);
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
    pub(crate) fn update_witnesses(&mut self, cx: &mut Context<'_>) {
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

    /// The path of a target's last check, or the uplink if its loss has made that check inconclusive.
    fn deciding_path(&self, cx: &Context<'_>, slot: Slot) -> Option<&Path> {
        let own = self.uplink.get(cx.active[slot.index()].path);
        let is_excused = self.yields.cause(slot).is_some_and(Cause::is_no_uplink);
        self.first_cut_path(own).filter(|_| is_excused).or(own)
    }

    fn first_cut_path<'a>(&'a self, own: Option<&'a Path>) -> Option<&'a Path> {
        let mut paths = own.into_iter().chain(self.uplink.outermost());
        paths.find(|path| path.is_cut())
    }

    /// Drives the uplink's state machine: runs its timers, and then does what it requests.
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
                uplink::Output::Cut(true) => self.path_lost(cx),
                uplink::Output::Cut(false) => self.path_returned(cx),
                uplink::Output::Paths(paths) => self.report_paths(cx.now, paths),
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

    /// Has the gaps of the targets whose zones have no live node reviewed, because their cause depends on
    /// whether this node is connected.
    fn review_gaps_of_empty_zones(&mut self, cx: &Context<'_>) {
        let masked = cx.targets.masked().keys();
        self.effects
            .extend(masked.map(|slot| Effect::GapChanged(*slot)));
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
            // The test has not finished. Count the failure if a witness has responded to every attempt so
            // far.
            let is_responding = self.uplink.judges(&attempt).any(Path::is_responding);
            let proof = if is_responding {
                Proof::Given
            } else {
                Proof::Missing
            };
            self.apply_result_by_proof(cx, slot, proof, probed.result, probed.detail);
        }
    }

    /// Evaluates the failures that wait for a test of their path again, because a test has finished. Applies
    /// those that are now decided, and requests another test for the rest.
    fn reevaluate_unproven(&mut self, cx: &mut Context<'_>) {
        let mut tests_needed = BTreeSet::new();
        for slot in self.unproven.keys().copied().collect::<Vec<Slot>>() {
            let (attempt, _) = self.unproven[&slot];
            let responses = &mut cx.active[slot.index()].responses_in_silence;
            let proof = self.uplink.evaluate(cx.now, &attempt, responses);

            if proof == Proof::Pending {
                let is_urgent = attempt.symptom == Symptom::Refusal;
                tests_needed.insert((path_of(attempt.route), is_urgent));
            } else if let Some((_attempt, probed)) = self.unproven.remove(&slot) {
                self.apply_result_by_proof(cx, slot, proof, probed.result, probed.detail);
            }
        }

        // The checks that still wait may have started after the last test, so request a new one.
        for (path, is_urgent) in tests_needed {
            self.uplink
                .handle(cx.now, uplink::Input::Suspicion(path, is_urgent));
        }
    }
}
