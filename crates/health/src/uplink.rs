//! Decides whether a timeout is evidence against its target, or may be this node's own fault.
//!
//! A timeout counts only if a *witness* beyond the uplink responds to a test that started after the check
//! did. `uplink/witnesses.rs` ranks and tests the witnesses. A target that keeps responding while the
//! witnesses are silent does not depend on the uplink, and needs no witness. Start reading at
//! [`Uplink::evaluate`]; `docs/internals/evidence.md` has the reasons.

mod hosts;
mod location;
#[cfg(test)]
mod tests;
mod witnesses;

use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::Arc;

use base::{Duration, Slot, Time, hash64};

pub(crate) use hosts::Host;
use hosts::Hosts;
pub(crate) use location::Location;
pub(crate) use model::{Connection, Scope};
pub(crate) use witnesses::{Avoided, Witness};
use witnesses::{Rank, SETTLE, Tests, Witnesses};

/// After the uplink returns, timeouts count only for checks that start at least this much later.
const STEADY: Duration = Duration::from_secs(2);
/// If a target responds this many times in a row while the uplink's witnesses are silent, the target does not
/// depend on the uplink, and its timeouts count without a test.
const RESPONSES_MIN: i8 = 4;
/// How long the witnesses must be silent before a responding target counts as independent of the uplink. A
/// shorter silence may mean that the link is only lossy. The longer `AFTER_SLOW` applies if a witness server
/// was slow or has never responded.
const SILENCE_MIN: Duration = Duration::from_secs(10);
const AFTER_SLOW: Duration = Duration::from_mins(1);
/// To count as independent of the uplink, a target that has timed out needs this many responses in addition
/// to [`RESPONSES_MIN`], because a lossy link lets some responses through by chance.
const RESPONSES_AGAIN: i8 = 8;

/// This node's route to the targets counts as broken, even if the witnesses respond, once peers have reached
/// this many targets that timed out on this node. Any response from a target resets the count.
const OUTVOTED_MAX: u8 = 5;

/// An input of [`Uplink::handle`].
#[derive(Debug)]
pub(crate) enum Input {
    /// The servers of `node.uplink`.
    Configured(Vec<Arc<str>>),
    /// The servers of all sinks.
    Sinks(Vec<Arc<str>>),
    /// The cluster's members: whether this node has `any` peers, and whether it has peers in `other_zones`.
    Peers { any: bool, other_zones: bool },
    /// The value of [`Uplink::responded_servers`] before the restart. If the same servers responded before
    /// the restart, their silence now means that the uplink is lost, and not that a firewall blocks them.
    Inherited(u64),
    /// The uplink may be lost, so test it.
    Suspicion,
    /// Test the uplink as soon as possible, because the verdict on a failure other than a timeout is waiting.
    Urgent,
    /// A target timed out here, but peers reached it and outvoted this node. `is_routed` is whether the
    /// target has a private address outside this node's subnet, to which this node may have no route.
    Outvoted { is_routed: bool },
    /// The result of an [`Output::Test`].
    Tested(Witness, Connection),
    /// The time from [`Uplink::deadline`] has been reached.
    Tick,
}

/// An output of [`Uplink::poll`].
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Output {
    /// Contact this witness and report the result as [`Input::Tested`]. A silent peer needs no report.
    Test(Witness),
    /// A test has finished, so a pending timeout may be decided now.
    Progress,
    /// The path to the targets was lost (`true`) or restored.
    Lost(bool),
    /// The set of sink servers that must not receive notifications has changed.
    Avoid(Avoided),
}

/// A failed check of a target on another machine.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Attempt {
    pub(crate) started: Time,
    pub(crate) location: Location,
    /// `None` if the check got no address.
    pub(crate) address: Option<IpAddr>,
    pub(crate) interval: Duration,
    /// Whether the target was up before this failure, or is new and refused the connection. Always false if
    /// the failure is a plugin's exit status.
    pub(crate) is_up: bool,
    /// The target's address refused the connection.
    pub(crate) is_refusal: bool,
    /// The failure counts only once the uplink has passed a test that started at or after this time.
    pub(crate) since: Time,
    /// The start of the target's previous check if that check failed too, or else the start of this check.
    pub(crate) failing_since: Time,
}

/// How often (`count`) one target has responded during the uplink outage whose sequence number is `silence`.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Responses {
    silence: u16,
    count: i8,
}

/// Whether a timeout counts as a failure of its target, or may have been caused by the uplink.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Proof {
    /// The timeout counts, because the uplink worked or the target does not depend on the uplink.
    Given,
    /// The timeout is undecided, because no witness has been tested since the check started.
    Pending,
    /// The timeout does not count, because the uplink may have caused it.
    Missing,
}

/// The state of the network path to the targets of one [`Location`].
#[derive(Debug, Default)]
struct Path {
    /// Whether the path counts as lost, because the last test of every witness failed or was slow.
    is_lost: bool,
    /// Since when no witness has responded, not even slowly.
    silent_since: Option<Time>,
    /// Until this time, a lost path may be dropping most packets instead of all.
    lossy_until: Time,
    /// The sequence number of the path's current outage, or of the next outage if the path works. The number
    /// is 0 until a witness has responded.
    silence: u16,
    /// When the path was last found to work again after an outage.
    restored: Option<Time>,
    /// The start of the latest test that passed, which means that the witness responded promptly.
    proven: Option<Time>,
    /// The start of the latest passed test of a witness that is not refusing connections.
    accepted: Option<Time>,
    /// Only witnesses of at least this [`Rank`] prove that this path works.
    needed: Option<Rank>,
    /// Whether the witnesses are servers instead of nodes. Only tests of servers detect a lossy link.
    has_servers: bool,
    /// Whether the witnesses can reveal a router that resets all connections while its uplink is down.
    shows_resets: bool,
    /// When a router that resets all connections was last known to have no uplink. A refused check that
    /// started before this time does not count as a failure.
    resets_until: Time,
    /// The start of the first passed test after a round in which no witness passed. Timeouts of checks that
    /// started before this time do not count. This field catches short outages that `is_lost` misses, because
    /// a witness is new or its test is still waiting for a timeout.
    silent_until: Time,
    hosts: Hosts,
}

/// What is known of the route to private addresses outside this node's subnet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Route {
    #[default]
    Untried,
    /// Every check of a private address outside the subnet has timed out.
    Silent,
    /// As in `Silent`, every check has timed out, but peers reach the targets. The targets must therefore be
    /// in another site's network.
    Missing,
    Works,
}

/// The state of this node's connection to the outside network, as the witnesses' tests show it.
#[derive(Debug, Default)]
pub(crate) struct Uplink {
    configured: Vec<Arc<str>>,
    sinks: Vec<Arc<str>>,
    peers: Vec<(Witness, Rank)>,
    witnesses: Witnesses,
    /// One path per [`Location`], indexed by its discriminant.
    paths: [Path; 4],
    /// The number of [`Input::Outvoted`] since any target has responded.
    outvoted: u8,
    route: Route,
    responded_servers: Option<u64>,
    is_reported_lost: bool,
    avoided: Avoided,
    deadline: Option<Time>,
    outputs: VecDeque<Output>,
}

impl Uplink {
    pub(crate) fn handle(&mut self, now: Time, input: Input) {
        let has_changed = !matches!(input, Input::Suspicion | Input::Urgent | Input::Tick);
        let has_new_witnesses =
            has_changed && !matches!(input, Input::Tested(..) | Input::Outvoted { .. });
        match input {
            Input::Configured(servers) => self.configured = servers,
            Input::Sinks(servers) => self.sinks = servers,
            Input::Peers { any, other_zones } => {
                let peers = [
                    any.then_some((Witness::Peer, Rank::Peer)),
                    any.then_some((Witness::Quorum, Rank::Quorum)),
                    other_zones.then_some((Witness::OtherZone, Rank::OtherZone)),
                ];
                self.peers = peers.into_iter().flatten().collect();
            }
            Input::Inherited(servers) => self.responded_servers = Some(servers),
            Input::Suspicion => self.witnesses.request(),
            Input::Urgent => self.witnesses.request_urgently(),
            Input::Outvoted { is_routed } => {
                self.outvoted = self.outvoted.saturating_add(1);
                if is_routed && self.route == Route::Silent {
                    self.route = Route::Missing;
                }
            }
            Input::Tested(witness, connection) => self.witnesses.finish(now, &witness, connection),
            Input::Tick => {}
        }
        if has_new_witnesses {
            // A sink counts as public until a test has found its address.
            let sinks = self.sinks.iter().map(|it| (it, Rank::PublicSink));
            let servers = sinks.chain(self.configured.iter().map(|it| (it, Rank::Configured)));
            let servers = servers.map(|(it, rank)| (Witness::Server(Arc::clone(it)), rank));
            self.witnesses
                .replace(servers.chain(self.peers.clone()).collect());
        }
        if self.witnesses.expire(now) || has_changed {
            self.update(now);
        }
        let started = self.witnesses.start(now);
        self.outputs.extend(started.into_iter().map(Output::Test));
        self.deadline = self.witnesses.deadline();
    }

    pub(crate) fn poll(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    pub(crate) const fn deadline(&self) -> Option<Time> {
        self.deadline
    }

    /// Whether every witness for public targets has failed its last test or was slow.
    pub(crate) const fn is_lost(&self) -> bool {
        self.public().is_lost
    }

    /// When the path to public targets last began to work again; `None` while it is lost.
    pub(crate) fn restored(&self) -> Option<Time> {
        self.public().restored.filter(|_| !self.is_lost())
    }

    /// The latest time at which notifications resume after the path was [restored](Self::restored).
    pub(crate) fn sends_from(&self) -> Option<Time> {
        self.restored().map(|at| at + SETTLE)
    }

    /// Returns the time after an outage of the path to public targets from which timeouts count again. A
    /// timeout counts only if its check started at or after that time.
    pub(crate) fn steady_at(&self) -> Option<Time> {
        Some(self.restored()? + STEADY)
    }

    /// Whether the path to public targets works again, and was restored after `at`.
    pub(crate) fn has_returned_since(&self, at: Time) -> bool {
        self.restored().is_some_and(|restored| at < restored)
    }

    /// The start of the test of `witness` that is in progress.
    pub(crate) fn testing_since(&self, witness: &Witness) -> Option<Time> {
        self.witnesses.running(witness)
    }

    fn update(&mut self, now: Time) {
        let was_lost = self.is_lost();
        for (location, path) in Location::ALL.into_iter().zip(&mut self.paths) {
            path.needed = self.witnesses.needed(location);
            let tests = self.witnesses.of(location);
            path.has_servers =
                path.needed.is_some_and(Rank::is_server) && tests.clone().any(Tests::is_server);
            if path.shows_resets && path.is_lost {
                path.resets_until = now;
            }
            path.shows_resets = tests.clone().any(Tests::shows_resets);
            let mut results = tests.clone().map(|tests| tests.last.as_ref());
            let is_lost = results.clone().next().is_some()
                && (results.clone()).all(|it| !matches!(it, None | Some(Connection::Prompt(_))));
            if results.any(|it| matches!(it, Some(Connection::Prompt(_) | Connection::Slow(_)))) {
                path.silent_since = None;
                path.lossy_until = if is_lost { now + AFTER_SLOW } else { now };
                if path.is_lost && !is_lost || path.silence == 0 {
                    path.silence = path.silence.wrapping_add(1).max(1);
                }
            } else if is_lost && path.silent_since.is_none() {
                path.silent_since = Some(now);
                let wait = match path.silence {
                    _ if !path.has_servers => Duration::ZERO,
                    0 => AFTER_SLOW,
                    _ => SILENCE_MIN,
                };
                path.lossy_until = path.lossy_until.max(now + wait);
            }
            if std::mem::replace(&mut path.is_lost, is_lost) && !is_lost {
                path.restored = Some(now);
            }
            path.accepted = tests.clone().filter_map(Tests::accepted).max();
            let proven = tests.clone().filter_map(|tests| tests.proven).max();
            let before = std::mem::replace(&mut path.proven, proven);
            if let Some(proven) = proven
                && tests.clone().any(|it| it.missed_between(before, proven))
            {
                path.silent_until = proven;
            }
        }
        let servers = self.configured.iter().chain(&self.sinks);
        let servers = servers.fold(0_u64, |sum, it| sum.wrapping_add(hash64(it.as_bytes())));
        let public = &mut self.paths[Location::Public as usize];
        if (self.witnesses.of(Location::Public)).any(|it| it.is_server() && it.is_prompt()) {
            self.responded_servers = Some(servers);
        } else if self.responded_servers == Some(servers) {
            public.silence = public.silence.max(1);
        }
        if self.is_lost() && !was_lost && !self.configured.is_empty() {
            // The servers of `node.uplink` have just stopped responding. Test the sinks now to find the
            // unreachable ones, because timeouts trigger no tests while the uplink is lost.
            self.witnesses.request();
        }
        self.report();
        let avoided = self.witnesses.avoided(now);
        if avoided != self.avoided {
            self.avoided.clone_from(&avoided);
            self.outputs.push_back(Output::Avoid(avoided));
        }
        self.outputs.push_back(Output::Progress);
    }

    fn report(&mut self) {
        let is_lost = self.is_lost() || self.is_contradicted();
        if std::mem::replace(&mut self.is_reported_lost, is_lost) != is_lost {
            self.outputs.push_back(Output::Lost(is_lost));
        }
    }

    /// Whether the uplink is lost and the witnesses are servers that used to respond. The silence of peers
    /// does not prove a disconnection, because the peers may be dead.
    pub(crate) const fn is_disconnected(&self) -> bool {
        self.is_lost() && self.has_servers()
    }

    /// Whether the uplink counts as lost, but a recent response suggests that it only drops some packets.
    pub(crate) fn loses_packets(&self, now: Time) -> bool {
        self.is_disconnected() && now < self.public().lossy_until
    }

    /// Whether the uplink loses most packets, but not all. A target may then respond only by chance.
    pub(crate) fn is_lossy(&self) -> bool {
        let mut tests = self.witnesses.of(Location::Public);
        self.is_disconnected() && tests.any(|it| it.is_server() && it.is_lossy())
    }

    /// Whether the witnesses for public targets are servers, and have responded before.
    pub(crate) const fn has_servers(&self) -> bool {
        self.public().silence > 0 && self.public().has_servers
    }

    /// Whether the witnesses for public targets are nodes. Unlike `has_servers`, this does not require an
    /// earlier passed test, because every node responded when it joined the cluster.
    pub(crate) const fn has_nodes(&self) -> bool {
        matches!(self.public().needed, Some(Rank::OtherZone | Rank::Quorum))
    }

    /// A hash of the list of witness servers, from the last time that one of them passed a test.
    pub(crate) const fn responded_servers(&self) -> Option<u64> {
        self.responded_servers
    }

    /// Whether peers keep reaching targets that time out here, while no target responds to this node.
    pub(crate) const fn is_contradicted(&self) -> bool {
        self.outvoted >= OUTVOTED_MAX
    }

    /// Whether this node lacks a route to `location`. That is the case only for [`Location::Routed`], if
    /// peers have reached an address there and this node never has.
    pub(crate) fn lacks_route(&self, location: Location) -> bool {
        location == Location::Routed && self.route == Route::Missing
    }

    const fn public(&self) -> &Path {
        &self.paths[Location::Public as usize]
    }

    /// Whether a refused connection at `location` needs a witness, like a timeout. Some routers reset all
    /// connections while their uplink is down.
    pub(crate) fn needs_test_for_refusal(&self, location: Location) -> bool {
        location == Location::Public && self.public().shows_resets
    }

    /// Records that a public target sent a response other than a refusal. This shows that the local router is
    /// not resetting every connection, as some do while their uplink is down.
    pub(crate) fn passed_router(&mut self, now: Time, started: Time) {
        if self.public().shows_resets && self.witnesses.contradict_refusals(now, started) {
            self.handle(now, Input::Urgent);
        }
    }

    /// Notes that a target on another machine has responded.
    pub(crate) fn responded(
        &mut self,
        now: Time,
        location: Location,
        host: Option<Host>,
        so_far: &mut Responses,
    ) {
        if std::mem::take(&mut self.outvoted) > 0 {
            self.report();
        }
        if location == Location::Routed {
            self.route = Route::Works;
        }
        // A response also proves the paths to the nearer locations, which come first in `Location`.
        for path in &mut self.paths[..location as usize] {
            path.hosts.responded(now, None);
        }
        let host = host.filter(|_| location == Location::Public);
        let path = &mut self.paths[location as usize];
        path.hosts.responded(now, host);
        // If a target times out and then responds during the same uplink outage, the link is probably lossy.
        // Extend `lossy_until` by as much as a slow test would.
        let has_timed_out = (so_far.silence, so_far.count) == (path.silence, -path.penalty());
        if let Some(since) = path
            .silent_since
            .filter(|_| has_timed_out && so_far.count < 0)
        {
            path.lossy_until = path.lossy_until.max(since + AFTER_SLOW);
        }
        self.count_response(location, so_far);
    }

    /// Picks a target on another host to probe as a witness for the timeout in `attempt`. The timeout stays
    /// [`Proof::Pending`] until another host responds.
    pub(crate) fn take_host_to_probe(&mut self, now: Time, attempt: &Attempt) -> Option<Slot> {
        let path = &mut self.paths[attempt.location as usize];
        (!path.has_servers).then(|| path.hosts.take_probe(now, attempt))?
    }

    /// Records the end of an extra probe, such as one from [`Self::take_host_to_probe`].
    pub(crate) fn host_probed(&mut self, slot: Slot, is_timeout: bool) {
        let hosts = &mut self.paths[Location::Public as usize].hosts;
        if hosts.probed(slot, is_timeout) {
            self.outputs.push_back(Output::Progress);
        }
    }

    /// Counts a target's response in `so_far`, without using it as evidence about the uplink.
    pub(crate) fn count_response(&self, location: Location, so_far: &mut Responses) {
        let path = &self.paths[location as usize];
        let count = match so_far.silence == path.silence {
            _ if !path.is_lost && path.silence > 0 => 0,
            true => so_far.count.saturating_add(1),
            // This is the target's first response to this node in the current uplink outage. The target may
            // have timed out on another node, so require the same extra responses as after a timeout here.
            false => 1 - path.penalty(),
        };
        (so_far.silence, so_far.count) = (path.silence, count);
    }

    /// Whether a timeout counts. After [`Proof::Pending`], pass [`Input::Suspicion`] and call this again at
    /// each [`Output::Progress`].
    pub(crate) fn evaluate(
        &mut self,
        now: Time,
        attempt: &Attempt,
        responses: &mut Responses,
    ) -> Proof {
        if attempt.is_refusal {
            if attempt.is_up {
                self.witnesses.suspect_refusals();
            }
            return self.public().prove_refusal(attempt.started, attempt.since);
        }
        if attempt.location == Location::Routed && self.route == Route::Untried {
            self.route = Route::Silent;
        }
        if self.is_contradicted() {
            return Proof::Missing;
        }
        let path = &mut self.paths[attempt.location as usize];
        path.hosts.timed_out(attempt.address);
        // If the witnesses have never responded (`silence == 0`), a firewall probably blocks them. In that
        // case, one response from the target shows that the target does not depend on the witnesses' path.
        let enough = if path.silence == 0 { 1 } else { RESPONSES_MIN };
        // A target that keeps responding during an uplink outage does not depend on the uplink. Responses
        // before `lossy_until` are not enough, because a lossy link lets some responses through by chance.
        let is_independent = responses.silence == path.silence
            && responses.count >= enough
            && now >= path.lossy_until;
        if !is_independent && path.is_lost && path.silence > 0 {
            (responses.silence, responses.count) = (path.silence, -path.penalty());
        }
        // If there are no reliable witnesses, also judge by whether the hosts of other targets respond. For a
        // public target, nodes are unreliable witnesses, because even other zones may share this node's
        // uplink.
        let is_public = attempt.location == Location::Public;
        let is_weak = path.needed.is_none()
            || is_public && !path.has_servers
            || is_independent && path.silent_since.is_some();
        let hosts = is_weak.then(|| path.hosts.evaluate(now, attempt));
        match path.prove((attempt.started, attempt.since), is_independent) {
            _ if hosts == Some(Proof::Missing) => Proof::Missing,
            Proof::Given if hosts == Some(Proof::Pending) && !path.has_servers => Proof::Pending,
            proof => proof,
        }
    }

    /// Whether the uplink could have delivered a heartbeat that was due at `due`. `previous` is when the last
    /// heartbeat arrived, if any has since this process started.
    pub(crate) fn evaluate_heartbeat(&self, due: Time, previous: Option<Time>) -> Proof {
        let path = self.public();
        let is_independent =
            previous.is_some() && (path.silence == 0 || previous > path.silent_since);
        path.prove((due, due), is_independent)
    }
}

impl Path {
    const fn penalty(&self) -> i8 {
        if self.has_servers { RESPONSES_AGAIN } else { 0 }
    }

    fn prove_refusal(&self, started: Time, since: Time) -> Proof {
        if !self.shows_resets {
            Proof::Given
        } else if self.is_lost || started < self.resets_until {
            Proof::Missing
        } else if self.accepted >= Some(since) {
            Proof::Given
        } else {
            Proof::Pending
        }
    }

    fn prove(&self, (started, since): (Time, Time), is_independent: bool) -> Proof {
        if self.needed.is_none() || is_independent && self.silent_since.is_some() {
            Proof::Given
        } else if self.is_lost
            || started < self.silent_until
            || self.restored.is_some_and(|at| started < at + STEADY)
        {
            Proof::Missing
        } else if self.proven >= Some(since) {
            Proof::Given
        } else {
            Proof::Pending
        }
    }
}
