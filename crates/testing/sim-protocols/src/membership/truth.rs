//! The ground truth: which processes run, what each member has claimed about itself, and which
//! hosts can reach the others.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use ::membership::{Incarnation, Member, Meta, State};
use base::{Duration, NodeId, Time};

use world::{Fault, Host, Link};

/// The history of one node identity.
#[derive(Clone, Debug)]
pub(super) struct Identity {
    pub(super) host: Host,
    pub(super) runs: bool,
    /// When its process last started or ended.
    pub(super) since: Time,
    /// The first incarnation of its latest process.
    pub(super) first: Incarnation,
    /// The highest incarnation that it has claimed.
    claimed: Incarnation,
    has_left: bool,
    /// Whether its process left gracefully while it listed another member as alive.
    pub(super) left_with_peers: bool,
    /// The address and metadata that it published at each incarnation.
    reported: BTreeMap<Incarnation, (SocketAddr, Meta)>,
}

/// Every identity that has existed in the run.
#[derive(Debug, Default)]
pub(super) struct Truth(BTreeMap<NodeId, Identity>);

impl Truth {
    /// Records the start of a process. Returns the highest earlier incarnation if the new one does
    /// not exceed it.
    pub(super) fn began(&mut self, host: Host, me: &Member, now: Time) -> Option<Incarnation> {
        let before = self.0.get(&me.id).map(|identity| identity.claimed);
        let identity = self.0.entry(me.id).or_insert_with(|| Identity {
            host,
            runs: true,
            since: now,
            first: me.incarnation,
            claimed: me.incarnation,
            has_left: false,
            left_with_peers: false,
            reported: BTreeMap::new(),
        });
        (identity.runs, identity.since, identity.first) = (true, now, me.incarnation);
        (identity.has_left, identity.left_with_peers) = (false, false);
        self.claimed(me);
        before.filter(|before| *before >= me.incarnation)
    }

    /// Records a member's claim about itself.
    pub(super) fn claimed(&mut self, me: &Member) {
        if let Some(identity) = self.0.get_mut(&me.id) {
            identity.claimed = identity.claimed.max(me.incarnation);
            let content = (me.address, me.meta.clone());
            identity.reported.insert(me.incarnation, content);
        }
    }

    pub(super) fn ended(&mut self, id: NodeId, now: Time) {
        if let Some(identity) = self.0.get_mut(&id) {
            (identity.runs, identity.since) = (false, now);
        }
    }

    pub(super) fn left(&mut self, id: NodeId, to_others: bool) {
        if let Some(identity) = self.0.get_mut(&id) {
            (identity.has_left, identity.left_with_peers) = (true, to_others);
        }
    }

    pub(super) fn identity(&self, id: NodeId) -> Option<&Identity> {
        self.0.get(&id)
    }

    pub(super) fn identities(&self) -> usize {
        self.0.len()
    }

    /// The identities whose process crashed more than `span` ago.
    pub(super) fn ended_before(
        &self,
        now: Time,
        span: Duration,
    ) -> impl Iterator<Item = (NodeId, Identity)> + use<> {
        let gone = |(id, identity): (&NodeId, &Identity)| {
            let long = !identity.runs && !identity.has_left && now.since(identity.since) > span;
            long.then(|| (*id, identity.clone()))
        };
        self.0
            .iter()
            .filter_map(gone)
            .collect::<Vec<_>>()
            .into_iter()
    }

    /// Returns why a member record contradicts the member's own claims, if it does.
    pub(super) fn contradicts(&self, member: &Member) -> Option<String> {
        let Some(identity) = self.0.get(&member.id) else {
            return Some("there never was such a member".to_owned());
        };
        if member.incarnation > identity.claimed {
            return Some(format!("it never claimed more than {:?}", identity.claimed));
        }
        if member.state != State::Alive {
            return None;
        }
        let Some((address, meta)) = identity.reported.get(&member.incarnation) else {
            return Some("it never claimed that".to_owned());
        };
        let same = *address == member.address && *meta == member.meta;
        (!same).then(|| format!("it published {address} {meta:?}, not {member:?}"))
    }
}

/// Which hosts can reach the others, and since when.
#[derive(Debug)]
pub(super) struct Connectivity {
    size: usize,
    network_good_since: Time,
    /// Since when each host has been free of partitions.
    connected_since: BTreeMap<Host, Time>,
    /// Since when each host has been free of stalls.
    unstalled_since: BTreeMap<Host, Time>,
    /// The links that are degraded individually.
    degraded: BTreeSet<(Host, Host)>,
    /// Since when each host has had good links to a majority, or `NEVER`.
    good_links_since: BTreeMap<Host, Time>,
}

/// How long other nodes may take to find a host after its address has changed.
const FOUND_AGAIN: Duration = Duration::from_secs(10);
const NEVER: Time = Time(u64::MAX);

impl Connectivity {
    pub(super) const fn new(size: u32) -> Self {
        Self {
            size: size as usize,
            network_good_since: Time::ZERO,
            connected_since: BTreeMap::new(),
            unstalled_since: BTreeMap::new(),
            degraded: BTreeSet::new(),
            good_links_since: BTreeMap::new(),
        }
    }

    pub(super) fn connected_from(&mut self, host: Option<Host>, at: Time) {
        if let Some(host) = host {
            let from = self.connected_since.entry(host).or_default();
            *from = at.max(*from);
        }
    }

    pub(super) fn moved(&mut self, host: Option<Host>, at: Time) {
        self.connected_from(host, at + FOUND_AGAIN);
    }

    pub(super) fn fault(&mut self, at: Time, fault: &Fault) {
        match fault {
            Fault::DefaultLink(link) if !is_fair(link) => self.network_good_since = NEVER,
            Fault::DefaultLink(_) => self.network_good_since = self.network_good_since.min(at),
            Fault::SetLink(from, to, link) if !is_fair(link) => {
                self.degraded.insert((*from, *to));
                self.update_links(at);
            }
            Fault::Partition(_, span) | Fault::OneWay(_, _, span) => {
                for host in self.hosts() {
                    self.connected_from(Some(host), at + *span);
                }
            }
            Fault::Pause(host, span) => {
                let until = self.unstalled_since.entry(*host).or_default();
                *until = (*until).max(at + *span);
            }
            Fault::Heal => {
                self.degraded.clear();
                self.update_links(at);
                for from in self.connected_since.values_mut() {
                    *from = at.min(*from);
                }
            }
            _ => {}
        }
    }

    fn hosts(&self) -> impl Iterator<Item = Host> + use<> {
        (0..u32::try_from(self.size).expect("was a u32")).map(Host)
    }

    fn update_links(&mut self, at: Time) {
        for host in self.hosts() {
            let degraded = |other: &Host| {
                self.degraded.contains(&(host, *other)) || self.degraded.contains(&(*other, host))
            };
            let good = self.size - self.hosts().filter(degraded).count();
            let from = self.good_links_since.entry(host).or_default();
            if good * 2 <= self.size {
                *from = NEVER;
            } else if *from == NEVER {
                *from = at;
            }
        }
    }

    /// Whether a host has had good links to a majority, and no stall, throughout the last `span`.
    pub(super) fn is_healthy_for(&self, host: Host, now: Time, span: Duration) -> bool {
        let unstalled_since = self.unstalled_since.get(&host).copied().unwrap_or_default();
        let good_links_since = self
            .good_links_since
            .get(&host)
            .copied()
            .unwrap_or_default();
        unstalled_since.max(good_links_since) + span <= now
            && self.is_connected_for(host, now, span)
    }

    /// Whether a host has been free of partitions and network-wide degradation throughout the last
    /// `span`. Its own links may be bad, and it may have stalled.
    pub(super) fn is_connected_for(&self, host: Host, now: Time, span: Duration) -> bool {
        let from = self.connected_since.get(&host).copied().unwrap_or_default();
        from.max(self.network_good_since) + span <= now
    }
}

/// Whether a link is good enough that no member may be declared dead because of it.
fn is_fair(link: &Link) -> bool {
    link.loss <= 100
        && link.delay.1 <= Duration::from_millis(100)
        && link.corrupted <= 20
        && link.late <= 50
        && link.bytes_per_second == 0
}
