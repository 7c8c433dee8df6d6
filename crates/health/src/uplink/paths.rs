//! The paths that a check can travel, and what is known of each.

use std::net::IpAddr;
use std::ops::{Index, IndexMut};
use std::sync::Arc;

use base::{Duration, Slot, Time};
use model::{Distance, Proxy, Scope, Subnet};

use super::{Contact, Witness};

/// The paths without a proxy, in the order of their ids.
const DIRECT: [&str; 6] = [
    "on-link IPv4",
    "on-link IPv6",
    "private IPv4",
    "private IPv6",
    "public IPv4",
    "public IPv6",
];
/// Reported like a path while peers reach the targets that time out on this node.
pub(super) const TO_TARGETS: &str = "route to the targets";
/// How many of the targets that responded last are kept as witnesses.
const HOSTS_MAX: usize = 4;
/// A path stays in use this long after its next check was due, which outlasts a yield.
const USED_FOR: Duration = Duration::from_mins(15);

/// A hash of a host's address, or of its name if it is behind a proxy.
pub(crate) type Host = u64;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PathId(u8);

impl PathId {
    pub(super) const PUBLIC: Self = Self(4);

    /// 0 on the link, 1 behind a gateway, and 2 for the internet or a proxy.
    pub(super) fn depth(self) -> u8 {
        (self.0 / 2).min(2)
    }

    pub(crate) const fn is_outward(self) -> bool {
        self.0 >= Self::PUBLIC.0
    }
}

/// What the hosts that have failed since a path was last proven say about it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Level {
    #[default]
    Works,
    /// One server or peer is silent, and no host responds. A failure without an address is the second host.
    Doubtful,
    /// Several hosts are silent, and none responds.
    Lost,
}

/// A target that has timed out since its path was last proven.
#[derive(Clone, Copy, Debug)]
pub(super) struct Silent {
    pub(super) host: Host,
    pub(super) slot: Slot,
    /// A new target may never have worked, so several of them are no evidence.
    pub(super) was_up: bool,
}

#[derive(Debug, Default)]
pub(super) struct Path {
    pub(super) name: Arc<str>,
    proxy: Option<Arc<Proxy>>,
    used_until: Option<Time>,
    pub(super) level: Level,
    pub(super) cut_at: Time,
    /// The start of the attempt that completed the latest passed test.
    pub(super) proven: Option<Time>,
    /// The start of the latest check that got a response other than a refusal.
    pub(super) responded: Option<Time>,
    /// A check that started earlier may have run while the path was interrupted.
    pub(super) counts_from: Time,
    pub(super) lossy_until: Time,
    /// Peers have reached a target on this path, and this node never has.
    pub(super) is_foreign: bool,
    /// The targets that responded last, one for each host, latest first.
    pub(super) hosts: Vec<(Host, Slot)>,
    pub(super) silent: Vec<Silent>,
    /// The targets that were tested last.
    pub(super) probed: Vec<Witness>,
    /// If a round of tests is requested, the least time between the previous round and that one.
    pub(super) requested: Option<Duration>,
    pub(super) last_round: Option<Time>,
    /// The targets that the current round may still probe, in reverse order.
    pub(super) candidates: Vec<(Host, Slot)>,
}

impl Path {
    pub(super) fn is_cut(&self) -> bool {
        self.level != Level::Works
    }

    pub(super) fn is_lossy(&self, now: Time) -> bool {
        now < self.lossy_until
    }

    /// Returns whether a proxy has come into use.
    pub(super) fn mark_used(&mut self, now: Time, interval: Duration) -> bool {
        let until = Some(now + interval + USED_FOR).max(self.used_until);
        std::mem::replace(&mut self.used_until, until).is_none() && self.proxy.is_some()
    }

    pub(super) fn begin_round(&mut self, now: Time, is_alone: bool) {
        (self.requested, self.last_round) = (None, Some(now));
        // A node yields the targets of a lost path. Without servers or peers, only they can show its return.
        let silent = self.silent.iter().filter(|_| is_alone && self.is_cut());
        let hosts = self.hosts.iter().rev().copied();
        self.candidates = silent.map(|it| (it.host, it.slot)).chain(hosts).collect();
    }

    pub(super) fn add_host(&mut self, host: Host, slot: Slot) {
        self.hosts.retain(|it| it.0 != host && it.1 != slot);
        self.hosts.insert(0, (host, slot));
        self.hosts.truncate(HOSTS_MAX);
        if !self.is_cut() {
            self.silent.retain(|it| it.slot != slot);
        }
    }

    pub(super) fn remove_host(&mut self, slot: Slot) {
        self.hosts.retain(|it| it.1 != slot);
        self.candidates.retain(|it| it.1 != slot);
    }

    pub(super) fn forget(&mut self, slot: Slot) {
        self.remove_host(slot);
        self.silent.retain(|it| it.slot != slot);
        self.probed.retain(|it| it.contact != Contact::Target(slot));
    }

    /// A target with several addresses is one host. Two hosts suffice, if one of them was up.
    pub(super) fn add_silent(&mut self, new: Silent) {
        let is_same = |it: &&mut Silent| it.host == new.host || it.slot == new.slot;
        if let Some(same) = self.silent.iter_mut().find(is_same) {
            same.was_up |= new.was_up;
        } else if self.silent.len() < 2 || new.was_up && !self.silent.iter().any(|it| it.was_up) {
            self.silent.push(new);
        }
    }

    pub(super) fn add_probed(&mut self, target: Witness) {
        self.probed.retain(|it| it.contact != target.contact);
        self.probed.insert(0, target);
        self.probed.truncate(HOSTS_MAX);
    }
}

#[derive(Debug)]
pub(super) struct Paths {
    /// The first match decides.
    pub(super) subnets: Vec<Subnet>,
    all: Vec<Path>,
}

impl Default for Paths {
    fn default() -> Self {
        let path = |name: &str| Path {
            name: name.into(),
            ..Path::default()
        };
        Self {
            subnets: Vec::new(),
            all: DIRECT.map(path).into(),
        }
    }
}

impl Paths {
    pub(super) fn ids(&self) -> impl Iterator<Item = PathId> + Clone + use<> {
        (0..=u8::MAX).take(self.all.len()).map(PathId)
    }

    /// The path to an address; `None` if the address is on this machine.
    pub(super) fn locate(&self, address: IpAddr) -> Option<(PathId, Host)> {
        let address = address.to_canonical();
        let subnet = self.subnets.iter().find(|it| it.contains(address));
        let (is_link_local, host) = match address {
            IpAddr::V4(v4) => (v4.is_link_local(), v4.to_bits().into()),
            IpAddr::V6(v6) => (v6.is_unicast_link_local(), base::hash64(&v6.octets())),
        };
        let depth = match (subnet.map(|it| it.distance), Scope::of(address)) {
            (Some(Distance::Local), _) | (_, Scope::Local) => return None,
            (Some(Distance::Link), _) => 0,
            (Some(Distance::Public), _) | (None, Scope::Public) => 2,
            (Some(Distance::Private), _) | (None, Scope::Private) => u8::from(!is_link_local),
        };
        Some((PathId(depth * 2 + u8::from(address.is_ipv6())), host))
    }

    /// The path through a proxy; `None` if there are too many proxies, whose failures then always count.
    pub(super) fn through(&mut self, proxy: &Arc<Proxy>) -> Option<PathId> {
        let is_same = |it: &Path| it.proxy.as_ref().is_some_and(|it| it.name == proxy.name);
        let index = self.all.iter().position(is_same).unwrap_or(self.all.len());
        let id = PathId(u8::try_from(index).ok()?);
        if index == self.all.len() {
            self.all.push(Path {
                name: format!("proxy {}", proxy.name).into(),
                ..Path::default()
            });
        }
        // The credentials may have changed.
        self[id].proxy = Some(Arc::clone(proxy));
        Some(id)
    }

    /// The proxies that targets use.
    pub(super) fn proxies(&self) -> impl Iterator<Item = Arc<Proxy>> {
        let used = self.all.iter().filter(|it| it.used_until.is_some());
        used.filter_map(|it| it.proxy.clone())
    }

    /// Returns whether a path has gone out of use.
    pub(super) fn expire(&mut self, now: Time) -> bool {
        let all = self.all.iter_mut();
        all.filter_map(|it| it.used_until.take_if(|at| *at <= now))
            .count()
            > 0
    }

    /// The paths that are in use or have worked, each with whether it is lost.
    pub(super) fn states(&self) -> Vec<(Arc<str>, bool)> {
        let has_worked = |it: &Path| it.proven.is_some() && it.proxy.is_none();
        let shown = self
            .all
            .iter()
            .filter(|it| it.used_until.is_some() || has_worked(it));
        Vec::from_iter(shown.map(|it| (Arc::clone(&it.name), it.level == Level::Lost)))
    }

    pub(super) fn request(&mut self, only: Option<PathId>, pause: Duration) {
        for id in self.ids().filter(|id| only.is_none_or(|it| it == *id)) {
            self[id].requested = Some(self[id].requested.map_or(pause, |it| it.min(pause)));
        }
    }
}

impl Index<PathId> for Paths {
    type Output = Path;

    fn index(&self, id: PathId) -> &Path {
        &self.all[usize::from(id.0)]
    }
}

impl IndexMut<PathId> for Paths {
    fn index_mut(&mut self, id: PathId) -> &mut Path {
        &mut self.all[usize::from(id.0)]
    }
}
