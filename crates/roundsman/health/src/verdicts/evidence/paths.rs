//! Drives the state machine that tests this node's network paths.
//!
//! - A *path* is the way that a check travels, such as public IPv4 or a proxy. A [`Route`] is a
//!   path and one host on it.
//! - A *witness* is another host on the same path: a sink (a destination for notifications), a
//!   peer, a server or another target. A *test* of a path contacts its witnesses.
//! - The [`Uplink`](crate::uplink::Uplink) is the state machine that runs the tests and knows which
//!   paths work. An `Input::TestRequested` asks it for a test.
//! - An *extra probe* runs outside the schedule, for a peer's vote or to test a witness.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use base::{Duration, Slot, Time};
use model::outcome::Probed;
use model::{Check, CheckResult, Connection, Dial, State};

use super::count_response_in_silence;
use super::symptoms::witness_connection;
use crate::cluster::Section;
use crate::context::Context;
use crate::explain::{Consulted, PathReport};
use crate::targets::ActiveCheck;
use crate::timing::RETRANSMISSION;
use crate::uplink::{self, Contact, Path, PathId, Route, Symptom};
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
    pub(super) fn request_test_with_urgency(
        &mut self,
        now: Time,
        path: Option<PathId>,
        is_urgent: bool,
    ) {
        self.uplink
            .handle(now, uplink::Input::TestRequested(path, is_urgent));
    }

    /// Handles the end of a sleep of this machine. The failures that were waiting for a test are
    /// dropped, and their targets are checked again. All paths are tested, because the network may
    /// not be back yet.
    pub(crate) fn handle_wake_up(&mut self, now: Time) {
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
        self.note_how_target_responds(active, probed);
        if let Some(route) = route {
            self.uplink.responded(probed.slot, route, active.last_start);
        }
    }

    /// Remembers how a target responds, so that this node does not suspect its own network
    /// needlessly later.
    fn note_how_target_responds(&self, active: &mut ActiveCheck, probed: &Probed) {
        // For a target that is known to be slow, a slow check is no reason to test the network.
        let is_slow = probed
            .latency
            .is_some_and(|latency| latency > RETRANSMISSION);
        if is_slow {
            active.was_slow = true;
        }

        // A target that responds while the hosts used for tests are silent does not depend on them.
        let are_test_hosts_silent = self.uplink.seems_silent(active.path);
        count_response_in_silence(active, are_test_hosts_silent);
    }

    /// Passes the result of an unscheduled probe to the monitor of this node's network (`uplink`).
    /// `tested_route` is `None` if the probe was inconclusive or has no route.
    pub(super) fn report_extra_probe(
        &mut self,
        now: Time,
        probed: &Probed,
        tested_route: Option<Route>,
        symptom: Option<Symptom>,
    ) {
        let slot = probed.slot;

        // If the monitor has requested this probe to test the network, it waits for any result.
        if self.uplink.is_probing(slot) {
            let connection = match tested_route {
                Some(_) => witness_connection(probed, symptom),
                None => Connection::Untestable,
            };
            let server_address = None;
            let input = uplink::Input::Contacted(Contact::Target(slot), server_address, connection);
            self.uplink.handle(now, input);
            return;
        }

        // Any other probe matters only if the target has responded, which shows that the route
        // works. A `symptom` is a sign of network trouble, such as silence.
        let has_target_responded = symptom.is_none();
        if has_target_responded && let Some(route) = tested_route {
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

    /// Describes, for `explain`, the network path of a target's last check, and the other hosts
    /// (*witnesses*) that were contacted to test the path. Returns `None` if the path is unknown.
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

    /// Runs the monitor of this node's own network (`uplink`): requests the tests that are due for
    /// slow checks, runs the monitor's timers, and acts on each of its outputs.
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
                // A network path has stopped working (`true`), or works again (`false`).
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
        let in_empty_zones = cx.targets.overridden_rows().keys();
        self.effects
            .extend(in_empty_zones.map(|slot| Effect::GapChanged(*slot)));
    }

    /// Contacts another host (a *witness*) to learn whether this node's own network works: dials a
    /// server, pings a peer or probes a target. `address` is the server's IP address, if an earlier
    /// attempt of the same test has resolved it.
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

        // The paths that are in only one of the two sets have just been lost or have just returned.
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
}
