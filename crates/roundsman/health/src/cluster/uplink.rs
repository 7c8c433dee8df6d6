//! Decides whether a failed check is evidence against its target, or against this node's network.
//!
//! `uplink/path.rs` has the rule for one [`Path`], and this file finds the path that decides.
//! `docs/internals/evidence.md` has the reasons.

mod avoided;
mod host;
mod indirect;
mod loss;
mod path;
mod servers;
#[cfg(test)]
mod tests;
mod witness;

use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;
use std::sync::Arc;

use base::{Duration, NodeId, Slot, Time, hash64};
use model::outcome::Probed;
use model::{Connection, Distance, Network, Proxy, Server, State, Subnet};

pub(crate) use path::{Attempt, Path, Proof, Symptom};
pub(crate) use witness::Contact;
pub use witness::Finding;

use crate::timing::PATH_USED_FOR;
pub(crate) use avoided::Avoided;
use host::Host;
use witness::Witness;

/// A target that responds this often in a row while its path seems silent does not depend on that path.
const INDEPENDENT: u8 = 4;
/// Once peers have reached this many targets that timed out here, and no target has responded since, this
/// node's route to the targets is broken, even if other hosts respond.
const OUTVOTED_MAX: u8 = 5;

/// Twice the distance beyond the link, plus 1 for IPv6; or [`NOWHERE`]; or a hash of a proxy's name.
pub(crate) type PathId = u32;
const PRIVATE: PathId = 2;
const PUBLIC: PathId = 4;
/// Holds the servers that have no usable address. No check travels it.
const NOWHERE: PathId = 6;
/// A path, and a host on it.
pub(crate) type Route = (PathId, Host);

/// The name of each path in use, and since when it is lost.
pub(crate) type States = Vec<(Arc<str>, Option<Time>)>;

const fn is_link(id: PathId) -> bool {
    id < PRIVATE
}

const fn is_private(id: PathId) -> bool {
    !is_link(id) && !is_outward(id)
}

pub(crate) const fn is_outward(id: PathId) -> bool {
    id >= PUBLIC
}

#[derive(Debug)]
pub(crate) enum Input {
    Subnets(Vec<Subnet>),
    /// The servers of `node.uplink`.
    Configured(Vec<Arc<str>>),
    /// The servers of all sinks, each with its sink's name.
    Sinks(Vec<(Arc<str>, Server)>),
    /// The other members, live ones first. Sent once a second, also on a node without peers.
    Peers(Vec<(NodeId, Arc<str>, IpAddr)>),
    /// Test this path, or all paths. The flag is set if the test cannot wait a second.
    TestRequested(Option<PathId>, bool),
    /// Contact the sinks and peers once, and test them only if that fails.
    Glance,
    /// A target on this path timed out here, but peers reached it and outvoted this node.
    Outvoted(Option<PathId>),
    /// The result of a dial, ping or probe, with a server's address. A silent peer needs no result.
    Contacted(Contact, Option<IpAddr>, Connection),
    /// The target is gone, or cannot be probed.
    Forget(Slot),
    /// The time from [`Uplink::deadline`] has been reached.
    Tick,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Output {
    /// Contact a witness, at this address if an earlier attempt of the test has found it.
    Contact(Contact, Option<IpAddr>),
    /// A test has finished, so a pending failure may be decided now.
    TestFinished,
    /// Failures on some path have become inconclusive (`true`), or count again.
    Cut(bool),
    /// Emitted when the states change.
    Paths(States),
    /// The set of sink servers that must not receive notifications has changed.
    Avoid(Avoided),
}

/// The state of this node's network paths. *The uplink* is its connection to the network as a
/// whole: the [outermost](Self::outermost) paths, beyond which no host is known.
#[derive(Debug, Default)]
pub(crate) struct Uplink {
    subnets: Vec<Subnet>,
    paths: BTreeMap<PathId, Path>,
    configured: Vec<Arc<str>>,
    sinks: Vec<(Arc<str>, Server)>,
    peers: Vec<(NodeId, Arc<str>, IpAddr)>,
    name_servers: BTreeMap<IpAddr, Witness>,
    /// The network of each target whose last failure was on a private path.
    networks: BTreeMap<Slot, Network>,
    /// The number of [`Input::Outvoted`] since any target has responded.
    outvoted: u8,
    isolated: Option<Time>,
    idle_at: Time,
    is_lost: bool,
    reported: (States, Avoided),
    deadline: Option<Time>,
    outputs: VecDeque<Output>,
}

impl Uplink {
    pub(crate) fn handle(&mut self, now: Time, input: Input) {
        let moves = matches!(
            input,
            Input::Subnets(_) | Input::Configured(_) | Input::Sinks(_)
        ) || matches!(&input, Input::Peers(peers) if *peers != self.peers);

        match input {
            Input::Subnets(subnets) => {
                self.subnets = subnets;
                self.place_name_servers();
            }
            Input::Configured(servers) => self.configured = servers,
            Input::Sinks(servers) => self.sinks = servers,
            Input::Peers(peers) => {
                self.peers = peers;
                self.test_idle(now);
            }
            Input::TestRequested(Some(id), is_urgent) if !self.path(id).is_unknown() => {
                self.path(id).request(is_urgent);
            }
            Input::TestRequested(_, is_urgent) => self.request_all(is_urgent),
            Input::Glance => self.glance(now),
            Input::Outvoted(path) => {
                self.outvoted = self.outvoted.saturating_add(1);
                if self.outvoted == OUTVOTED_MAX {
                    self.isolated = Some(now);
                    self.outputs.push_back(Output::Cut(true));
                }
                if let Some(id) = path.filter(|id| !is_outward(*id)) {
                    self.path(id).is_reached_by_peers = true;
                }
            }
            Input::Contacted(who, address, result) => self.contacted(now, &who, address, &result),
            Input::Forget(slot) => self.paths.values_mut().for_each(|it| it.forget(slot)),
            Input::Tick => {}
        }

        if moves {
            self.place_witnesses(now);
        }
        self.run_paths(now);
        while self.seek_indirect_proof(now) {
            self.run_paths(now);
        }

        let is_newly_cut = |it: &Path| is_private(it.id) && it.outputs.contains(&Output::Cut(true));
        if self.paths.values().any(is_newly_cut) {
            // The alert must say whether one network is lost, or the whole uplink.
            for path in self.paths.values_mut().filter(|it| is_outward(it.id)) {
                path.request(false);
                path.run(now);
            }
        }

        for path in self.paths.values_mut() {
            self.outputs.extend(path.outputs.drain(..));
        }

        self.deadline = self.paths.values().filter_map(Path::deadline).min();
        let works = |it: &Path| !it.is_cut() && it.may_respond();
        self.is_lost = self.outermost().any(Path::is_cut) && !self.outermost().any(works);
        self.report(now);
    }

    pub(crate) fn poll(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    pub(crate) const fn deadline(&self) -> Option<Time> {
        self.deadline
    }

    fn run_paths(&mut self, now: Time) {
        self.paths.values_mut().for_each(|it| it.run(now));
    }

    fn report(&mut self, now: Time) {
        let shown = self.paths.values().filter(|it| it.is_in_use());
        let state = |it: &Path| (Arc::clone(&it.name), it.is_lost().then_some(it.cut_at));
        let mut paths = Vec::from_iter(shown.map(state));
        paths.extend((self.isolated).map(|at| ("route to the targets".into(), Some(at))));
        let avoided = self.avoided(now);
        if paths != self.reported.0 {
            self.outputs.push_back(Output::Paths(paths.clone()));
        }
        if avoided != self.reported.1 {
            self.outputs.push_back(Output::Avoid(avoided.clone()));
        }
        self.reported = (paths, avoided);
    }

    fn request_all(&mut self, is_urgent: bool) {
        self.paths.values_mut().for_each(|it| it.request(is_urgent));
    }

    fn path(&mut self, id: PathId) -> &mut Path {
        self.paths.entry(id).or_insert_with(|| Path::new(id))
    }

    pub(crate) fn get(&self, id: Option<PathId>) -> Option<&Path> {
        self.paths.get(&id?)
    }

    /// The path of a check, which is in use for `span` from now on; `None` if it stays on this machine.
    pub(crate) fn route(&mut self, now: Time, probed: &Probed, span: Duration) -> Option<Route> {
        let (id, host) = match &probed.transit.proxy {
            Some((proxy, host)) => (self.through(proxy), Host::Name(*host)),
            None if probed.transit.is_forwarded => return None,
            None => self.locate(probed.address.filter(|_| !probed.local)?)?,
        };
        let until = Some(now + span + PATH_USED_FOR).max(self.path(id).used_until);
        if std::mem::replace(&mut self.path(id).used_until, until).is_none() {
            self.place_witnesses(now);
        }
        Some((id, host))
    }

    fn locate(&self, address: IpAddr) -> Option<Route> {
        let address = address.to_canonical();
        let id = (Distance::of(address, &self.subnets) as PathId).checked_sub(1)? * 2;
        Some((id + PathId::from(address.is_ipv6()), Host::Address(address)))
    }

    fn through(&mut self, proxy: &Arc<Proxy>) -> PathId {
        let id = (hash64(proxy.name.as_bytes()) as PathId).max(NOWHERE + 1);
        let path = self.path(id);
        // The credentials may have changed.
        if path.proxy.replace(Arc::clone(proxy)).is_none() {
            path.name = format!("proxy {}", proxy.name).into();
        }
        id
    }

    /// Whether an extra probe of this target belongs to a test.
    pub(crate) fn is_probing(&self, slot: Slot) -> bool {
        (self.paths.values()).any(|it| it.awaiting(&Contact::Target(slot)).is_some())
    }

    /// Records that a target has responded to a check that began at `started`.
    pub(crate) fn responded(&mut self, slot: Slot, (id, host): Route, started: Time) {
        self.path(id).responded(slot, host, started);
        self.outvoted = 0;
        if self.isolated.take().is_some() {
            self.outputs.push_back(Output::Cut(false));
        }
    }

    /// Whether a target that responds on this path shows that it does not depend on the silent hosts.
    pub(crate) fn seems_silent(&self, id: Option<PathId>) -> bool {
        self.is_lost || self.get(id).is_some_and(Path::seems_silent)
    }

    /// Whether a failure counts. `responses` is how often in a row the target has responded while its path
    /// [seemed silent](Self::seems_silent).
    pub(crate) fn evaluate(&mut self, now: Time, attempt: &Attempt, responses: &mut u8) -> Proof {
        if let Some((id, host)) = attempt.route {
            match host.address().filter(|_| is_private(id)) {
                Some(address) => self.networks.insert(attempt.slot, Network::of(address)),
                None => self.networks.remove(&attempt.slot),
            };
            let path = self.path(id);
            let was_in_doubt = path.is_in_doubt();
            path.failed(now, host, attempt);
            if !path.outputs.is_empty() || path.is_in_doubt() != was_in_doubt {
                self.handle(now, Input::Tick);
            }
        }

        if *responses < INDEPENDENT || self.judges(attempt).any(|it| it.is_lossy(now)) {
            *responses = 0;
        }

        let proofs = self.judges(attempt).filter_map(|it| it.prove(now, attempt));
        // One path may have been proven only after a short loss, which another path's test has caught.
        let is_outdated = (self.judges(attempt)).any(|it| attempt.started < it.counts_from);
        match proofs.min().unwrap_or(Proof::Given) {
            _ if attempt.symptom == Symptom::Silence && self.is_contradicted() => Proof::Missing,
            Proof::Given | Proof::Pending if is_outdated => Proof::Outdated,
            Proof::Missing if *responses > 0 => Proof::Given,
            proof => proof,
        }
    }

    /// The paths that judge a failure: its own, or the uplink if it has none or no other host is on it.
    pub(crate) fn judges(&self, attempt: &Attempt) -> impl Iterator<Item = &Path> {
        let mut own = self.get(attempt.route.map(|it| it.0));
        let is_alone = own.take_if(|it| attempt.symptom == Symptom::Silence && it.is_unknown());
        // A firewall may always have blocked an uplink that has never worked.
        let was_up = attempt.state == State::Up;
        let uplink = self.deciding().filter(move |it| {
            own.is_none()
                && (is_alone.is_none() || is_outward(it.id))
                && (was_up || it.has_worked())
        });
        own.into_iter().chain(uplink)
    }

    /// Whether a heartbeat that was due at `due` could have arrived. `previous` is when the last one did.
    pub(crate) fn evaluate_heartbeat(&self, due: Time, previous: Option<Time>) -> Proof {
        let proofs = (self.deciding()).filter_map(|it| it.prove_heartbeat(due, previous));
        (proofs.min_by_key(|it| (*it != Proof::Given, *it))).unwrap_or(Proof::Given)
    }

    /// While the uplink is lost, the refusals on its other paths come from the same router.
    fn deciding(&self) -> impl Iterator<Item = &Path> {
        self.outermost().filter(|it| !self.is_lost || it.is_cut())
    }

    pub(crate) fn outermost(&self) -> impl Iterator<Item = &Path> + Clone {
        let depth = |it: &Path| it.id.min(PUBLIC) / 2;
        let known = self.paths.values().filter(|it| it.has_hosts());
        let last = known.clone().next_back().map(depth);
        known.filter(move |it| Some(depth(it)) == last)
    }

    /// Whether one of the outermost paths is silent, and no host responds on the others.
    pub(crate) const fn is_lost(&self) -> bool {
        self.is_lost
    }

    /// Whether the uplink is lost by the evidence of a server. Silent peers alone may be dead.
    pub(crate) fn is_disconnected(&self) -> bool {
        self.is_lost && self.outermost().any(Path::has_lost_server)
    }

    /// Whether the node is disconnected, although some packets get through.
    pub(crate) fn loses_packets(&self, now: Time) -> bool {
        self.is_disconnected() && self.outermost().any(|it| it.is_lossy(now))
    }

    /// When a path last began to work again; `None` while the uplink is lost.
    pub(crate) fn restored(&self) -> Option<Time> {
        let restored = self.paths.values().filter_map(|it| it.restored).max();
        restored.filter(|_| !self.is_lost)
    }

    /// Whether peers keep reaching targets that time out here, while no target responds to this node.
    pub(crate) const fn is_contradicted(&self) -> bool {
        self.isolated.is_some()
    }
}
