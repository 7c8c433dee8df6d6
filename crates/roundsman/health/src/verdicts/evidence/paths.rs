//! Drives the [`Uplink`](crate::cluster::uplink::Uplink): reports responses to it, requests its tests, and
//! contacts its witnesses.

use std::net::IpAddr;
use std::sync::Arc;

use base::{Duration, Slot, Time};
use model::outcome::Probed;
use model::{Check, CheckResult, Connection, Dial, State};

use super::symptoms::witness_connection;
use crate::cluster::Section;
use crate::cluster::uplink::{self, Contact, Path, PathId, Route, Symptom};
use crate::context::Context;
use crate::explain::{Consulted, PathReport};
use crate::timing::{RECHECK, RETRANSMISSION, micros};
use crate::verdicts::cause::Cause;
use crate::verdicts::{Effect, Verdicts};

/// Whether a check with this timeout lasts long enough for a test that starts `RETRANSMISSION` into
/// the check, and takes as long again.
pub(super) fn has_room_for_test(timeout: Duration) -> bool {
    timeout >= RETRANSMISSION * 2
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
    /// Schedules a test of this node's own network to run during `check`, if a single failure would
    /// make the target down (`fall: 1`).
    ///
    /// A test after the check's timeout could miss a brief loss of the network, and a healthy
    /// target would be marked as down.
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
            self.evidence
                .decisive_checks
                .push_back((due, check.slot, check.ticket));
        }
    }

    /// Requests a test of `path`, or of all paths if it is `None`. The test can wait a second.
    fn request_test(&mut self, now: Time, path: Option<PathId>) {
        self.uplink
            .handle(now, uplink::Input::TestRequested(path, false));
    }

    /// Handles the end of a sleep of this machine. The failures that were waiting for a test are
    /// dropped, and their targets are checked again. All paths are tested, because the network may
    /// not be back yet.
    pub(crate) fn handle_wake_up(&mut self, now: Time) {
        for slot in std::mem::take(&mut self.evidence.unproven).into_keys() {
            self.yields.retry_at(now, slot);
        }
        self.request_test(now, None);
    }

    /// Records that a target has responded, which shows that the network path to it works. A
    /// failure can be a response too, such as an error page.
    pub(super) fn record_response(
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
        if probed.latency.is_some_and(|took| took > RETRANSMISSION) {
            active.was_slow = true;
        }

        // A few responses in a row while the path's witnesses are silent show that the target does
        // not depend on them. Count at most one per half `RECHECK`, or a frequently checked target
        // would seem independent before the witnesses have even been tried again.
        let period_of = |Time(at)| at / micros(RECHECK / 2);
        if !self.uplink.seems_silent(active.path) {
            active.responses_in_silence = 0;
        } else if period_of(active.last_start) != period_of(active.previous_start()) {
            active.responses_in_silence = active.responses_in_silence.saturating_add(1);
        }

        if let Some(route) = route {
            self.uplink.responded(probed.slot, route, active.last_start);
        }
    }

    /// `tested_route` is `None` if the probe was inconclusive or has no route.
    pub(super) fn report_extra_probe(
        &mut self,
        now: Time,
        probed: &Probed,
        tested_route: Option<Route>,
        symptom: Option<Symptom>,
    ) {
        let slot = probed.slot;

        // If the uplink has requested this probe for a test, it waits for any result.
        if self.uplink.is_probing(slot) {
            let connection = match tested_route {
                Some(_) => witness_connection(probed, symptom),
                None => Connection::Untestable,
            };
            let input = uplink::Input::Contacted(Contact::Target(slot), None, connection);
            self.uplink.handle(now, input);
            return;
        }

        // Any other probe matters only if the target has responded, which proves the route.
        if symptom.is_none()
            && let Some(route) = tested_route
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
    pub(crate) fn test_paths_if_member_missing(&mut self, cx: &mut Context<'_>) {
        if cx.members().missing().next().is_some() {
            self.request_test(cx.now, None);
        }
    }

    /// Describes, for `explain`, the path of a target's last check and its witnesses.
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
        let mut paths = own.into_iter().chain(self.uplink.outermost());
        paths.find(|path| lacked_uplink && path.is_cut()).or(own)
    }

    pub(crate) fn turn_uplink(&mut self, cx: &mut Context<'_>) {
        while let Some(slot) = self.evidence.take_slow_check(cx) {
            self.request_test(cx.now, cx.active[slot.index()].path);
        }
        if self.uplink.deadline().is_some_and(|due| due <= cx.now) {
            self.uplink.handle(cx.now, uplink::Input::Tick);
        }

        while let Some(output) = self.uplink.poll() {
            match output {
                uplink::Output::Contact(contact, address) => {
                    self.contact_witness(cx, contact, address)
                }
                uplink::Output::TestFinished => self.reevaluate_unproven(cx),
                uplink::Output::Cut(true) => {
                    self.review_gaps_of_empty_zones(cx);
                    // The checks will prove inconclusive, so that this node yields the targets.
                    if cx.has_live_peer() {
                        self.effects.push_back(Effect::CheckFailing);
                    }
                }
                uplink::Output::Cut(false) => {
                    self.review_gaps_of_empty_zones(cx);
                    self.yields.shorten_after_loss(cx.now);
                    self.recheck_inconclusive(cx);
                }
                uplink::Output::Paths(paths) => {
                    let changes = self.evidence.update_lost_paths(cx.now, &paths);
                    self.effects.extend(changes);
                    let states = paths.into_iter().map(|(name, at)| (name, at.is_some()));
                    self.effects.push_back(Effect::Paths(states.collect()));
                }
                uplink::Output::Avoid(servers) => self.effects.push_back(Effect::Avoid(servers)),
            }
        }
    }

    /// Has the gaps of the targets whose zones have no live node reviewed. The cause of such a gap
    /// depends on whether this node is connected, since it may only have lost contact with the
    /// zones.
    fn review_gaps_of_empty_zones(&mut self, cx: &Context<'_>) {
        let in_empty_zones = cx.targets.overridden_rows().keys();
        self.effects
            .extend(in_empty_zones.map(|slot| Effect::GapChanged(*slot)));
    }

    /// `address` is a server's IP address, if an earlier attempt of the same test has resolved it.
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
}
