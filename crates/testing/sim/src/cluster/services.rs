//! Simulates the services around the cluster: targets, name servers, jobs and sinks.

use std::rc::Rc;
use std::sync::Arc;

use base::{Duration, Time, Wall};
use health::alerting::{self, Act, Answer, Item, alert_name};
use health::{
    Check, CheckResult, Expiry, Heartbeat, InconclusiveReason, Input, Outcome, Phase, Probed,
    Reason, Transit,
};
use world::EPOCH_MS;

use super::config::WARN_LATENCY;
use super::operator::UNTRACKED;
use super::process::Message;
use super::{Cluster, Event, api};
use crate::environment::{Path, Route};
use crate::record::{Alert, Notification, Probe, Response};
use crate::scenario::Action;

/// How long the resolver uses the last known address of a name while its name servers fail.
const STALE_ADDRESS: Duration = Duration::from_mins(10);
pub(super) const SINK_CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const SINK_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a job waits for a response to its heartbeat.
const JOB_TIMEOUT: Duration = Duration::from_secs(10);
/// The seconds after which TCP sends the first packet of a connection, within [`JOB_TIMEOUT`].
const HANDSHAKES: [u64; 4] = [0, 1, 3, 7];
const ALIVE_EVERY: Duration = Duration::from_secs(10);
/// A check whose `Ticket` is at least this number is a vote, not a scheduled check.
const VOTE_TICKETS: u32 = 1 << 31;
const DAY_MS: i64 = 86_400_000;

const fn timed_out(phase: Phase) -> CheckResult {
    CheckResult::Failed(Reason::Timeout(phase))
}

impl Cluster {
    /// Whether a request gets through. TCP retransmits, so the request fails only if two packets are lost.
    pub(super) fn gets_through(&mut self, path: Path) -> bool {
        let Path::Open(out, into) = path else {
            return false;
        };
        let loss = out.max(into);
        loss == 0 || self.rng.below(1_000) >= loss || self.rng.below(1_000) >= loss
    }

    pub(super) fn start_probe(&mut self, node: usize, check: Check) {
        let now = self.now;
        let env = Rc::clone(&self.env);
        let defined = &self.process(node).checks[&check.slot];
        let target = defined.target;
        let definition = Arc::clone(&defined.definition);
        let timeout = definition.timeout;
        let is_vote = check.ticket.0 >= VOTE_TICKETS;

        let (mut result, took) = self.probe(node, target, timeout);
        let is_reset = self.is_reset(node, env.path_to_target(node, target, now));
        let response = match result {
            CheckResult::Passed => Some(Response::Good),
            CheckResult::Failed(Reason::Timeout(_)) => Some(Response::Missing),
            CheckResult::Failed(_) if is_reset || self.lacks_proxy(node, target) => {
                Some(Response::Missing)
            }
            CheckResult::Failed(_) => Some(Response::Bad),
            CheckResult::Inconclusive(_) => None,
        };

        self.record.probes[target].extend(response.map(|response| Probe {
            at: now,
            took_ms: took.as_millis() as u32,
            node: node as u16,
            is_vote,
            response,
        }));

        if env.original(target).plugin && matches!(result, CheckResult::Failed(_)) {
            result = CheckResult::Failed(Reason::Exit(2));
        }
        let kind = if is_vote { "votes on" } else { "checks" };
        let name = &env.targets[target].name;
        self.trace(node, Some(name), || format!("{kind} {name}: {result:?}"));

        let is_domain = env.original(target).domain;
        let probed = Probed {
            slot: check.slot,
            ticket: check.ticket,
            result,
            late: Duration::ZERO,
            timeout,
            local: env.original(target).local || is_domain,
            address: env.address_of_target(node, target),
            transit: self.transit(node, target, result),
            latency: Some(took),
            cert_lifetime: None,
            asset_name: None,
            expiry: self
                .expiry(target)
                .filter(|_| result == CheckResult::Passed),
            excerpt: None,
            container: None,
            detail: (self.lacks_proxy(node, target)).then(|| "cannot connect to the proxy".into()),
        };
        self.send_at(now + took, node, Message::Probed(now + took, probed));
    }

    /// The expiry that a passed check finds.
    fn expiry(&self, target: usize) -> Option<Expiry> {
        let is = |action| self.env.is(action, target, self.now);
        let days = if is(Action::Expiring) { 10 } else { 900 };
        let at = Wall(EPOCH_MS.cast_signed() + days * DAY_MS);
        let target = self.env.original(target);
        if target.domain {
            (!is(Action::RegistrarDown)).then_some(Expiry::domain(at))
        } else {
            target.warn.then_some(Expiry::certificate(at))
        }
    }

    /// The result of a `domain` check. A cached record lasts longer than any scenario.
    fn look_up_domain(&mut self, node: usize, target: usize) -> CheckResult {
        let now = self.now;
        let env = Rc::clone(&self.env);
        let is_reachable = self.gets_through(env.path_to_target(node, target, now));
        let cache = &mut self.process(node).resolved;
        let faults = [Action::RegistryDown, Action::RegistryBusy];
        CheckResult::Inconclusive(match env.meets(&faults, target, node, now) {
            _ if cache.contains_key(&target) => return CheckResult::Passed,
            None if is_reachable => {
                cache.insert(target, now);
                return CheckResult::Passed;
            }
            Some(Action::RegistryBusy) => InconclusiveReason::RegistryQueued,
            _ => InconclusiveReason::RegistryUnavailable,
        })
    }

    /// The result of a probe that starts now, and how long it takes.
    fn probe(&mut self, node: usize, target: usize, timeout: Duration) -> (CheckResult, Duration) {
        let now = self.now;
        let env = Rc::clone(&self.env);
        if env.is(Action::NoDescriptors, node, now) && self.rng.chance(50) {
            return (
                CheckResult::Inconclusive(InconclusiveReason::Descriptors),
                Duration::ZERO,
            );
        }
        if env.original(target).domain {
            return (self.look_up_domain(node, target), Duration::from_millis(1));
        }

        if env.original(target).by_name {
            let resolved = &mut self.process(node).resolved;
            if env.has_dns(node, now) {
                resolved.insert(target, now);
            } else if resolved
                .get(&target)
                .is_none_or(|at| now.since(*at) > STALE_ADDRESS)
            {
                return (
                    CheckResult::Inconclusive(InconclusiveReason::NameServer),
                    timeout,
                );
            }
        }

        let is_reset = self.is_reset(node, env.path_to_target(node, target, now));
        if is_reset
            && env.route_to_target(node, target) == Route::Proxy
            && !self.lacks_proxy(node, target)
        {
            return (
                CheckResult::Failed(Reason::Unreachable),
                Duration::from_millis(1),
            );
        }
        if is_reset || self.lacks_proxy(node, target) {
            return (
                CheckResult::Failed(Reason::Refused),
                Duration::from_millis(1),
            );
        }
        if !self.gets_through(env.path_to_target(node, target, now)) {
            return (timed_out(Phase::Connect), timeout);
        }

        let latency =
            Duration::from_millis(1) + self.up_to(Duration::from_millis(40).min(timeout / 2));
        let faults = [
            Action::Drop,
            Action::Refuse,
            Action::Hang,
            Action::Error,
            Action::Slow,
        ];
        match env.meets(&faults, target, node, now) {
            Some(Action::Drop) => (timed_out(Phase::Connect), timeout),
            Some(Action::Refuse) => (CheckResult::Failed(Reason::Refused), latency),
            Some(Action::Hang) => (timed_out(Phase::Processing), timeout),
            Some(Action::Error) => (CheckResult::Failed(Reason::Status(503)), latency),
            Some(_) => (CheckResult::Passed, WARN_LATENCY + latency),
            None => (CheckResult::Passed, latency),
        }
    }

    pub(super) fn finish_probe(&mut self, node: usize, due: Time, mut probed: Probed) {
        probed.late = self.now.since(due);
        // If the node was suspended for longer than the timeout, the server may have closed the connection.
        if probed.late > probed.timeout
            && probed.result == CheckResult::Passed
            && self.rng.chance(50)
        {
            probed.result = CheckResult::Failed(Reason::ClosedEarly);
        }
        self.submit(node, Input::Probed(probed));
    }

    /// Passes the outcome of a job's check back to the node as a probe result. The node has computed that
    /// outcome itself, because jobs are not probed.
    pub(super) fn evaluate_job(&mut self, node: usize, check: Check, outcome: Outcome) {
        let probed = Probed {
            slot: check.slot,
            ticket: check.ticket,
            result: outcome.result,
            late: Duration::ZERO,
            timeout: self.process(node).checks[&check.slot].definition.timeout,
            local: true,
            address: None,
            transit: Transit::default(),
            latency: None,
            cert_lifetime: None,
            asset_name: None,
            expiry: None,
            excerpt: None,
            container: None,
            detail: outcome.detail,
        };
        self.submit(node, Input::Probed(probed));
    }

    pub(super) fn schedule_job(&mut self, target: usize, is_first: bool) {
        let job = self.env.original(target).clone();
        if !job.is_job() || job.manual {
            return;
        }
        let wait = match (is_first, job.cron) {
            (false, _) => job.every,
            (true, false) => self.up_to(job.every),
            (true, true) => {
                let period = job.every.as_millis() as u64;
                Duration::from_millis(period - EPOCH_MS % period + 1_000)
            }
        };
        self.agenda.push(self.now + wait, Event::Job(target));
    }

    pub(super) fn run_job(&mut self, target: usize) {
        self.schedule_job(target, false);
        let env = &self.env;
        let now = self.now;
        let has_power = !env.is(Action::Blackout, env.targets[target].site, now);
        if has_power && !env.is(Action::Drop, target, now) {
            let is_success = !env.is(Action::Error, target, now);
            // TCP repeats a handshake that gets no response, so a short loss only delays the heartbeat.
            let responds = |at: &Time| {
                env.nodes.iter().any(|(_, site)| {
                    let path = env.path(env.targets[target].site, *site, *at);
                    matches!(path, Path::Open(..))
                        || env.sites[*site].resets && env.is(Action::Offline, *site, *at)
                })
            };
            let mut attempts = HANDSHAKES
                .into_iter()
                .map(|it| now + Duration::from_secs(it));
            match attempts.find(responds).filter(|at| *at > now) {
                Some(at) => self.agenda.push(at, Event::Heartbeat(target, is_success)),
                None => self.report(target, is_success, (0..env.nodes.len()).collect()),
            }
        }
    }

    /// Sends a heartbeat to the first of `nodes`, in random order, that accepts it.
    pub(super) fn report(&mut self, target: usize, is_success: bool, mut nodes: Vec<usize>) {
        let now = self.now;
        let env = Rc::clone(&self.env);
        let name = &env.targets[target].name;
        let site = env.targets[target].site;
        nodes.sort_by_cached_key(|_| self.rng.word());
        let accepts = |&node: &usize| {
            let process = self.machines[node].process.as_ref();
            let process = process.filter(|it| it.stalled_until <= now + JOB_TIMEOUT);
            process.is_some_and(|it| it.node.view().get(name).is_some())
                && !env.is(Action::Overload, node, now)
                && matches!(env.path(site, env.nodes[node].1, now), Path::Open(..))
        };
        let receiver = nodes.into_iter().find(accepts);

        // Record that the job ran, unless its site is offline and no node accepted the heartbeat. In that
        // case, the nodes cannot tell that the job ran at all.
        if receiver.is_some() || !env.is(Action::Offline, site, now) {
            self.record.runs[target].push((now, is_success));
        }
        self.trace(receiver.unwrap_or(0), Some(name), || {
            format!("{name} reports {is_success} to {receiver:?}")
        });

        let Some(node) = receiver else {
            return;
        };
        self.record.probes[target].push(Probe {
            at: now,
            took_ms: 0,
            node: node as u16,
            is_vote: false,
            response: if is_success {
                Response::Good
            } else {
                Response::Bad
            },
        });

        let heartbeat = Heartbeat {
            is_well: is_success,
            took: None,
            words: if is_success { "" } else { "exit status 3" }.into(),
        };
        let signal = Box::new(health::Signal::Finish(heartbeat, None));
        let input = Input::Heartbeat(UNTRACKED, Arc::clone(name), signal);
        self.send_at(now, node, Message::Input(input));
    }

    pub(super) fn deliver(&mut self, node: usize, message: &alerting::Message) {
        let mut sinks = self.env.scenario.sinks.iter();
        let sink = sinks
            .position(|it| *it.name == *message.sink)
            .expect("it is configured");
        let (is_accepted, answer, took) = self.respond(node, sink, message);

        for item in &message.items {
            let name = &item.subject.name;
            self.log(Some(node), Some(name), || {
                let act = message.act;
                let key = item.key();
                let state = item.subject.state;
                let group = item.group;
                format!(
                    "notifies {}: {act:?} {key} in {group:x} {state:?} {:?}: {answer:?}",
                    message.sink, item.subject.detail
                )
            });
        }

        if is_accepted {
            self.record.notifications.push(Notification {
                at: self.now,
                node,
                sink,
                group: message.items[0].group,
                closes_group: message.items[0].closes_group,
                alerts: message.items.iter().map(alert).collect(),
            });
        }

        let response = (self.now + took, answer.clone());
        self.process(node).responses.insert(message.id, response);
        let answered = Message::Input(Input::Alerted(message.id, answer));
        self.send_at(self.now + took, node, answered);
    }

    /// Returns whether a sink accepts a request, the response that the sender sees, and how long that
    /// response takes.
    fn respond(
        &mut self,
        node: usize,
        sink: usize,
        message: &alerting::Message,
    ) -> (bool, Answer, Duration) {
        let now = self.now;
        let env = Rc::clone(&self.env);
        let soon = Duration::from_millis(50);
        if !self.gets_through(env.path_to_sink(node, sink, now)) {
            return (
                false,
                Answer::Refused("cannot connect".into()),
                SINK_CONNECT_TIMEOUT,
            );
        }

        let is_recovery = message.act == Act::Ends;
        let rejects = if is_recovery {
            Action::RejectRecoveries
        } else {
            Action::RejectProblems
        };
        let names = || message.items.iter().map(|it| &it.subject.name);
        let mut rejections = env.active(rejects, sink, now).map(|it| &it.step);
        let rejection = rejections.find(|step| names().any(|name| step.targets.selects(name)));
        let faults = [
            Action::SinkDown,
            Action::SinkHang,
            Action::Throttle,
            Action::LoseResponses,
            Action::RespondLate,
        ];

        let timeout = || Answer::Lost("timeout".into());
        match (
            env.meets(&faults, sink, node, now),
            rejection.map(|it| it.delay),
        ) {
            (Some(Action::SinkDown), _) => (false, Answer::Refused("refused".into()), soon),
            (Some(Action::SinkHang), _) => (false, timeout(), SINK_TIMEOUT),
            (Some(Action::Throttle), _) => (
                false,
                Answer::Later(Duration::from_secs(3), "429".into()),
                soon,
            ),
            (_, Some(Duration::ZERO)) => (false, Answer::Rejected("400".into()), soon),
            (_, Some(delay)) => (false, Answer::Lost("500".into()), delay),
            (Some(Action::LoseResponses), _) => (true, timeout(), SINK_TIMEOUT),
            (Some(_), _) => (true, Answer::Delivered, Duration::from_secs(8)),
            (None, None) => (true, Answer::Delivered, soon),
        }
    }

    /// Calls the dead man's switch if the real agent would do so now.
    pub(super) fn call_switch(&mut self, node: usize) {
        let now = self.now;
        let env = Rc::clone(&self.env);
        let Some(sink) = env.scenario.sinks.iter().position(|it| it.alive) else {
            return;
        };
        let process = self.process(node);
        let sinks = &process.alert_status.sinks;
        let is_alone = process.node.view().cluster_view().is_none();
        let switch = sinks
            .iter()
            .find(|it| *it.name == *env.scenario.sinks[sink].name);
        let is_mine =
            switch.is_some_and(|it| is_alone || it.sender.as_ref() == Some(&process.name));
        let is_healthy = process.alert_status.is_delivered()
            && process.is_ready()
            && switch.is_some_and(|it| !it.is_avoided);
        if is_mine && is_healthy && now >= process.alive_at {
            process.alive_at = now + ALIVE_EVERY;
            if self.gets_through(env.path_to_sink(node, sink, now)) {
                self.record.alive_calls.push((now, node));
            }
        }
    }
}

/// The simulation time at which a correct wall clock shows `timestamp`.
fn time_of(timestamp: Wall) -> Time {
    let elapsed_ms = (timestamp.0 - EPOCH_MS.cast_signed()).max(0);
    Time(elapsed_ms.unsigned_abs() * 1_000)
}

/// Converts a notification item to the fields that a webhook would receive.
fn alert(item: &Item) -> Alert {
    let subject = &item.subject;
    let is = |reason: Reason| *subject.reason == *reason.description();
    let mut reasons = [Reason::None, Reason::Unconfirmed].into_iter();
    let reason = reasons.find(|it| is(*it)).unwrap_or(Reason::NoLiveNode);

    Alert {
        key: item.key(),
        group: item.group,
        alertname: alert_name(subject, item.kind),
        name: Arc::clone(&subject.name),
        state: api::state(subject.state, reason),
        reason: Arc::clone(&subject.reason),
        zones: subject.detail.clone().filter(|_| subject.is_overall),
        began: time_of(item.began),
        first_failure: subject.onset.map(|onset| time_of(onset.failed_at)),
        incident: item
            .incident_kind()
            .map(health::journal::IncidentKind::name),
        shown: (item.since.0, item.ended.map(|(at, _)| at.0)),
        end: item.ended.map(|(_, end)| end.description()),
    }
}
