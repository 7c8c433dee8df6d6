//! Tracks the members by name, and persists them across restarts.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use base::wire::{DecodeError, Reader, Writer};
use base::{Duration, NodeId, Time};
use membership::{Incarnation, Member, Membership, State};

use super::first_sync::FirstSync;

/// The member list as it is stored on disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Known {
    pub(crate) me: NodeId,
    /// The name and address under which this node last ran; `None` if the stored list lacks them.
    pub(crate) home: Option<StoredMember>,
    pub(crate) others: BTreeMap<NodeId, StoredMember>,
    pub(crate) former: BTreeMap<NodeId, StoredMember>,
    /// The peers from before this node began to run alone. They stay on disk, but are not counted or
    /// contacted.
    pub(crate) aside: BTreeMap<NodeId, StoredMember>,
    /// Members that have left, kept only so that targets with `each: all` still include their zones.
    pub(crate) departed: BTreeMap<NodeId, StoredMember>,
    /// Join addresses at which a member has responded.
    pub(crate) met: BTreeSet<SocketAddr>,
    /// This data directory has never seen another member.
    pub(crate) never_had_peers: bool,
    pub(crate) first_sync: FirstSync,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StoredMember {
    pub(crate) name: Arc<str>,
    pub(crate) address: SocketAddr,
    /// The member's zone; `None` if the member runs a release without the `from` (zones) setting of targets.
    pub(crate) zone: Option<Arc<str>>,
}

impl Known {
    pub(crate) const fn nobody(me: NodeId) -> Self {
        Self {
            me,
            home: None,
            others: BTreeMap::new(),
            former: BTreeMap::new(),
            aside: BTreeMap::new(),
            departed: BTreeMap::new(),
            met: BTreeSet::new(),
            never_had_peers: true,
            first_sync: FirstSync::NoContact,
        }
    }

    /// If this node's name or address differs from the stored one, switches to the node id `fresh` and also
    /// returns the stored name and address.
    ///
    /// A copied data directory must not produce two nodes with one id. A node that merely moved
    /// keeps its data but looks like a new member. The former address is still contacted, in case
    /// the original is alive, but the former id does not count as a missing member.
    pub(crate) fn at_home(
        mut self,
        name: &str,
        address: SocketAddr,
        fresh: NodeId,
    ) -> (Self, Option<StoredMember>) {
        let is_unchanged = |home: &StoredMember| *home.name == *name && home.address == address;
        let Some(home) = self.home.take_if(|home| !is_unchanged(home)) else {
            return (self, None);
        };
        self.former.insert(self.me, home.clone());
        while self.former.len() > FORMER_MAX {
            self.former.pop_first();
        }
        self.others.retain(|_, other| *other.name != *name);
        self.me = fresh;
        (self, Some(home))
    }

    pub(crate) fn is_never_clustered(&self) -> bool {
        let is_empty = self.others.is_empty() && self.former.is_empty() && self.aside.is_empty();
        is_empty && self.home.is_none() && self.never_had_peers
    }

    pub(crate) fn alone(mut self) -> Self {
        self.aside.append(&mut self.others);
        self.departed.clear();
        self
    }

    pub(crate) fn has_met_at(&self, address: SocketAddr) -> bool {
        let mut others = self.others.values();
        self.met.contains(&address) || others.any(|other| other.address == address)
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut r = Reader::new(bytes);
        let mut known = Self::nobody(NodeId(0));
        (known.never_had_peers, known.first_sync) = (false, FirstSync::Done);

        while let Some((tag, mut field)) = r.field()? {
            match tag {
                1 => known.me = NodeId(field.number()?),
                2 => {
                    let (id, other) = remembered(&mut field)?;
                    known.others.insert(id, other);
                }
                3 => {
                    let name = field.text()?.into();
                    let address = field.text()?.parse().map_err(|_| DecodeError::NotText)?;
                    let zone = None;
                    known.home = Some(StoredMember {
                        name,
                        address,
                        zone,
                    });
                }
                // Tag 4 also sets `first_sync`, because a stored list may lack its own tags, 7 and 8.
                4 => (known.never_had_peers, known.first_sync) = (true, FirstSync::NoContact),
                7 => known.first_sync = FirstSync::NoContact,
                8 => known.first_sync = FirstSync::Running,
                5 => {
                    let (id, other) = remembered(&mut field)?;
                    known.former.insert(id, other);
                }
                9 => {
                    let (id, other) = remembered(&mut field)?;
                    known.departed.insert(id, other);
                }
                6 => {
                    let address = field.text()?.parse().map_err(|_| DecodeError::NotText)?;
                    known.met.insert(address);
                }
                _ => {}
            }
        }

        if known.me == NodeId(0) {
            return Err(DecodeError::Missing("id"));
        }
        Ok(known)
    }
}

const FORMER_MAX: usize = 8;

fn remembered(field: &mut Reader<'_>) -> Result<(NodeId, StoredMember), DecodeError> {
    let id = NodeId(field.number()?);
    let name = field.text()?.into();
    let address = field.text()?.parse().map_err(|_| DecodeError::NotText)?;
    let zone = (!field.is_empty())
        .then(|| field.text().map(Arc::from))
        .transpose()?;
    Ok((
        id,
        StoredMember {
            name,
            address,
            zone,
        },
    ))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Changed {
    pub(super) state: bool,
    /// The current holder of the member's name: the live member of that name with the highest incarnation.
    pub(super) holder: Option<NodeId>,
    pub(super) holder_changed: bool,
    pub(super) moved_from: Option<SocketAddr>,
}

#[derive(Debug, Default)]
pub(super) struct Peers {
    by_name: BTreeMap<Arc<str>, NodeId>,
    states: BTreeMap<NodeId, (State, Incarnation)>,
    names: BTreeMap<NodeId, Arc<str>>,
    addresses: BTreeMap<NodeId, SocketAddr>,
    ids_by_name: BTreeMap<Arc<str>, BTreeSet<NodeId>>,
    dead_since: BTreeMap<NodeId, Time>,
    last_packet: BTreeMap<NodeId, Time>,
    remembered: BTreeMap<NodeId, StoredMember>,
    former: BTreeMap<NodeId, StoredMember>,
    former_ids_by_node: BTreeMap<NodeId, Vec<NodeId>>,
    aside: BTreeMap<NodeId, StoredMember>,
    /// The members that left the cluster before this process started, and that `Membership` does not list.
    departed: BTreeMap<NodeId, StoredMember>,
    met: BTreeSet<SocketAddr>,
    never_had_peers: bool,
    pub(super) first_sync: FirstSync,
    last_store_peers: (Vec<NodeId>, Vec<NodeId>),
}

impl Peers {
    pub(super) fn new(known: Known) -> Self {
        Self {
            never_had_peers: known.never_had_peers && known.others.is_empty(),
            remembered: known.others,
            former: known.former,
            aside: known.aside,
            departed: known.departed,
            met: known.met,
            first_sync: known.first_sync,
            ..Self::default()
        }
    }

    pub(super) fn changed(&mut self, now: Time, member: &Member) -> Changed {
        let id = member.id;
        let state = (member.state, member.incarnation);
        let before = self.states.insert(id, state).map(|(state, _)| state);
        let former = self.names.insert(id, Arc::clone(&member.name));
        if let Some(former) = former.filter(|former| *former != member.name) {
            self.remove_id(&former, id);
        }
        let ids = self
            .ids_by_name
            .entry(Arc::clone(&member.name))
            .or_default();
        ids.insert(id);

        self.remembered.remove(&id);
        if is_living(member.state) {
            // This node's disk may be a copy of that live member's, whose id it is from now on.
            self.former.remove(&id);
        }
        // A node that lost its disk returns with a new id but the same name, so drop older entries by name.
        self.remembered.retain(|_, other| other.name != member.name);
        self.departed
            .retain(|of, other| *of != id && other.name != member.name);

        if is_living(member.state) {
            self.dead_since.remove(&id);
        } else {
            self.dead_since.entry(id).or_insert(now);
        }

        let (holder, holder_changed) = self.choose_holder(&member.name);
        let address = self.addresses.insert(id, member.address);
        Changed {
            moved_from: address.filter(|address| *address != member.address),
            state: before != Some(member.state),
            holder,
            holder_changed,
        }
    }

    pub(super) fn met_at(&mut self, address: SocketAddr) {
        self.met.insert(address);
    }

    pub(super) fn was_met_at(&self, address: SocketAddr) -> bool {
        self.met.contains(&address)
    }

    /// Replaces the set of join addresses at which members have responded, and returns whether it changed.
    /// Without this, the set would keep growing as Kubernetes pods are replaced.
    pub(super) fn replace_met(&mut self, met: BTreeSet<SocketAddr>) -> bool {
        std::mem::replace(&mut self.met, met) != self.met
    }

    /// Returns the member's entry in the stored member list, unless the member has been seen since boot.
    pub(super) fn remembered_as(&self, id: NodeId) -> Option<&StoredMember> {
        self.remembered.get(&id)
    }

    pub(super) fn record(&mut self, now: Time, id: NodeId) {
        if self.states.contains_key(&id) {
            self.last_packet.insert(id, now);
        }
    }

    /// Whether this data directory has never seen another member, given whether this node `is_alone` now.
    pub(super) const fn has_never_had_peers(&mut self, is_alone: bool) -> bool {
        self.never_had_peers &= is_alone;
        self.never_had_peers
    }

    pub(super) fn last_packet_from(&self, id: NodeId) -> Option<Time> {
        self.last_packet.get(&id).copied()
    }

    pub(super) fn last_packet_at(&self, name: &str) -> Option<Time> {
        let ids = self.ids_by_name.get(name).into_iter().flatten();
        ids.filter_map(|id| self.last_packet.get(id).copied()).max()
    }

    fn remove_id(&mut self, name: &Arc<str>, id: NodeId) {
        if let Some(ids) = self.ids_by_name.get_mut(name) {
            ids.remove(&id);
            if ids.is_empty() {
                self.ids_by_name.remove(name);
            }
        }
    }

    /// Chooses the node id that a name refers to: the live one with the highest incarnation, so that gossip
    /// about an older node cannot displace it. Also returns whether the choice has changed.
    fn choose_holder(&mut self, name: &Arc<str>) -> (Option<NodeId>, bool) {
        let if_live = |id: &NodeId| {
            let (state, incarnation) = self.states.get(id)?;
            is_living(*state).then_some((*incarnation, *id))
        };
        let of_name = self.ids_by_name.get(name).into_iter().flatten();
        let newest = of_name.filter_map(if_live).max();
        let holder = newest.map(|(_, id)| id);
        let before = match holder {
            Some(id) => self.by_name.insert(Arc::clone(name), id),
            None => self.by_name.remove(name),
        };
        (holder, holder != before)
    }

    pub(super) const fn has_had_peers(&self) -> bool {
        !self.never_had_peers
    }

    pub(super) fn away_since(&self, id: NodeId) -> Option<Time> {
        self.dead_since.get(&id).copied()
    }

    pub(super) fn name(&self, id: NodeId) -> Option<Arc<str>> {
        self.names.get(&id).cloned()
    }

    pub(super) fn knows(&self, name: &str) -> bool {
        let mut remembered = self.remembered.values();
        self.ids_by_name.contains_key(name) || remembered.any(|other| *other.name == *name)
    }

    /// Removes a forgotten member. If its name now refers to another id or to none, returns both.
    pub(super) fn gone(&mut self, id: NodeId) -> Option<(Arc<str>, Option<NodeId>)> {
        self.states.remove(&id);
        self.addresses.remove(&id);
        self.dead_since.remove(&id);
        self.last_packet.remove(&id);
        let name = self.names.remove(&id)?;
        self.remove_id(&name, id);
        let (holder, holder_changed) = self.choose_holder(&name);
        holder_changed.then_some((name, holder))
    }

    /// Whether another node id has taken over this member's name or data directory.
    pub(super) fn is_replaced(&self, member: &Member) -> bool {
        let holder = self.by_name.get(&member.name);
        holder.is_some_and(|holder| *holder != member.id) || self.is_former_id(member.id)
    }

    pub(super) fn former(&self) -> impl Iterator<Item = &NodeId> {
        self.former.keys()
    }

    pub(super) fn set_former_ids(&mut self, node: NodeId, former: Vec<NodeId>) {
        for id in &former {
            self.remembered.remove(id);
        }
        if former.is_empty() {
            self.former_ids_by_node.remove(&node);
        } else {
            self.former_ids_by_node.insert(node, former);
        }
    }

    pub(super) fn is_former_id(&self, id: NodeId) -> bool {
        let mut published = self.former_ids_by_node.values().flatten();
        self.former.contains_key(&id) || published.any(|former| *former == id)
    }

    pub(super) fn living(&self, name: &str) -> Option<NodeId> {
        self.by_name.get(name).copied()
    }

    pub(super) fn unseen(&self, membership: &Membership) -> Vec<NodeId> {
        let ids = self.remembered.keys().copied();
        ids.filter(|id| membership.member(*id).is_none()).collect()
    }

    pub(super) fn unseen_at(&self, membership: &Membership) -> Vec<SocketAddr> {
        let unseen = self.remembered.iter();
        let unseen = unseen.chain(&self.former);
        let unseen = unseen.filter(|(id, _)| membership.member(**id).is_none());
        unseen.map(|(_, other)| other.address).collect()
    }

    pub(super) fn remembered(&self) -> impl Iterator<Item = (&NodeId, &StoredMember)> {
        self.remembered.iter()
    }

    pub(super) fn forget(&mut self, name: &str) -> Vec<NodeId> {
        let of_name = self
            .remembered
            .extract_if(.., |_, other| &*other.name == name);
        let departed = self
            .departed
            .extract_if(.., |_, other| &*other.name == name);
        of_name.chain(departed).map(|(id, _)| id).collect()
    }

    /// Forgets one remembered member, and returns whether there was one.
    pub(super) fn forget_remembered(&mut self, id: NodeId) -> bool {
        self.remembered
            .remove(&id)
            .or(self.departed.remove(&id))
            .is_some()
    }

    pub(super) fn departed_zones(&self) -> impl Iterator<Item = &Arc<str>> {
        self.departed.values().filter_map(|it| it.zone.as_ref())
    }

    /// Forgets the members that had left before this process started, and returns whether there were any.
    pub(super) fn forget_departed(&mut self) -> bool {
        !std::mem::take(&mut self.departed).is_empty()
    }

    /// Returns the live peers, and the members that the store's garbage collection must wait for.
    pub(super) fn store_peers(
        &self,
        me: NodeId,
        now: Time,
        membership: &Membership,
        timeout: Duration,
    ) -> (Vec<NodeId>, Vec<NodeId>) {
        let live_peers = membership
            .members()
            .filter(|m| m.id != me && is_living(m.state));
        let live = live_peers.map(|m| m.id).collect();

        let recent = |id: &NodeId| {
            let since = self.dead_since.get(id);
            since.is_none_or(|since| now.since(*since) < timeout)
        };
        let waits = |m: &&Member| {
            let is_over = m.state == State::Left || !is_living(m.state) && self.is_former_id(m.id);
            m.id != me && !is_over && recent(&m.id)
        };
        let frontier = membership.members().filter(waits).map(|m| m.id);
        let frontier: BTreeSet<NodeId> = frontier.chain(self.unseen(membership)).collect();
        (live, frontier.into_iter().collect())
    }

    pub(super) fn have_store_peers_changed(
        &mut self,
        live: &[NodeId],
        frontier: &[NodeId],
    ) -> bool {
        if self.last_store_peers.0 == live && self.last_store_peers.1 == frontier {
            return false;
        }
        self.last_store_peers = (live.to_vec(), frontier.to_vec());
        true
    }

    pub(super) fn encode<'a>(
        &self,
        me: NodeId,
        home: &StoredMember,
        members: impl Iterator<Item = &'a Member>,
    ) -> Vec<u8> {
        let mut others: BTreeMap<NodeId, StoredMember> = self.remembered.clone();
        others.extend(self.aside.clone());
        let mut departed = self.departed.clone();

        for member in members.filter(|m| m.id != me) {
            let list = match member.state {
                State::Left if self.living(&member.name).is_some() => continue,
                State::Left => &mut departed,
                _ => &mut others,
            };
            let name = Arc::clone(&member.name);
            let address = member.address;
            let zone = Some(Arc::clone(&member.meta.zone));
            list.insert(
                member.id,
                StoredMember {
                    name,
                    address,
                    zone,
                },
            );
        }

        let mut w = Writer::new();
        w.field_number(1, me.0);
        w.field(3, |w| {
            w.bytes(home.name.as_bytes());
            w.bytes(home.address.to_string().as_bytes());
        });
        if self.never_had_peers {
            w.field_bytes(4, &[]);
        }
        match self.first_sync {
            FirstSync::NoContact => w.field_bytes(7, &[]),
            FirstSync::Running => w.field_bytes(8, &[]),
            FirstSync::Done => {}
        }

        let former = self.former.iter().map(|(id, other)| (5, *id, other));
        let former = former.chain(departed.iter().map(|(id, other)| (9, *id, other)));
        for (tag, id, other) in others
            .iter()
            .map(|(id, other)| (2, *id, other))
            .chain(former)
        {
            w.field(tag, |w| {
                w.number(id.0);
                w.bytes(other.name.as_bytes());
                w.bytes(other.address.to_string().as_bytes());
                other.zone.iter().for_each(|zone| w.bytes(zone.as_bytes()));
            });
        }

        for address in &self.met {
            w.field(6, |w| w.bytes(address.to_string().as_bytes()));
        }

        w.finish()
    }
}

const fn is_living(state: State) -> bool {
    matches!(state, State::Alive | State::Suspect)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stored(name: &str, host: u8) -> StoredMember {
        StoredMember {
            name: name.into(),
            address: SocketAddr::from(([10, 0, 0, host], 7718)),
            zone: None,
        }
    }

    #[test]
    fn the_stored_member_list_round_trips() {
        let mut known = Known::nobody(NodeId(7));
        let other = StoredMember {
            zone: Some("eu".into()),
            ..stored("n2", 2)
        };
        known.others.insert(NodeId(9), other);
        let home = stored("n1", 1);
        known.home = Some(home.clone());
        known.former.insert(NodeId(5), home.clone());
        known.met.insert(home.address);
        known.never_had_peers = false;
        let peers = Peers::new(known.clone());
        let bytes = peers.encode(NodeId(7), &home, std::iter::empty());
        assert_eq!(Known::decode(&bytes), Ok(known));
        assert!(Known::decode(b"").is_err());
    }

    #[test]
    fn the_never_had_peers_flag_survives_restarts_until_a_peer_is_seen() {
        let home = stored("n1", 1);
        let mut peers = Peers::new(Known::nobody(NodeId(7)));
        for _ in 0..3 {
            assert!(peers.has_never_had_peers(true));
            let bytes = peers.encode(NodeId(7), &home, std::iter::empty());
            peers = Peers::new(Known::decode(&bytes).unwrap());
        }
        assert!(!peers.has_never_had_peers(false));
        let bytes = peers.encode(NodeId(7), &home, std::iter::empty());
        let mut peers = Peers::new(Known::decode(&bytes).unwrap());
        assert!(!peers.has_never_had_peers(true));
    }

    #[test]
    fn a_node_on_a_copied_data_directory_takes_a_new_id() {
        let ann = stored("ann", 1);
        let bob = stored("bob", 2);
        let mut known = Known::nobody(NodeId(7));
        known.home = Some(ann.clone());
        known.others.insert(NodeId(9), bob.clone());
        let at = |name: &str, home: &StoredMember| {
            let known = known.clone();
            known.at_home(name, home.address, NodeId(99))
        };
        assert_eq!(at("ann", &ann), (known.clone(), None));
        // Bob starts on a copy of Ann's disk. He takes a new id, and keeps Ann's address to contact her.
        let (bobs, of) = at("bob", &bob);
        assert_eq!((bobs.me, of.as_ref()), (NodeId(99), Some(&ann)));
        assert_eq!(bobs.former, [(NodeId(7), ann.clone())].into());
        assert!(bobs.others.is_empty(), "no member counts as missing");
        // A copy of Ann runs at another address. The copy takes a new id, so that the name conflict shows.
        let (twin, of) = at("ann", &bob);
        assert_eq!((twin.me, of.as_ref()), (NodeId(99), Some(&ann)));
        assert!(!twin.others.contains_key(&NodeId(7)));
    }

    fn member(id: u64, state: State, incarnation: u64) -> Member {
        let meta = membership::Meta {
            zone: "".into(),
            weight: 1,
            wire: (1, 1),
            standing: membership::Standing::Usable,
        };
        Member {
            id: NodeId(id),
            name: "a".into(),
            address: "10.0.0.2:7718".parse().unwrap(),
            state,
            incarnation: Incarnation(incarnation),
            meta,
        }
    }

    #[test]
    fn the_last_packet_time_of_a_name_covers_all_its_node_ids() {
        let mut peers = Peers::new(Known::nobody(NodeId(1)));
        peers.record(Time(1), NodeId(7));
        assert_eq!(peers.last_packet_at("a"), None, "not a known member");
        peers.changed(Time(2), &member(7, State::Alive, 10));
        peers.record(Time(3), NodeId(7));
        peers.changed(Time(4), &member(7, State::Dead, 10));
        peers.changed(Time(4), &member(8, State::Alive, 20));
        assert_eq!(peers.last_packet_at("a"), Some(Time(3)));
        peers.record(Time(5), NodeId(8));
        assert_eq!(peers.last_packet_at("a"), Some(Time(5)));
        peers.gone(NodeId(8));
        assert_eq!(peers.last_packet_at("a"), Some(Time(3)));
    }

    #[test]
    fn gossip_about_an_older_node_id_does_not_take_the_name_from_a_newer_one() {
        let mut peers = Peers::new(Known::nobody(NodeId(1)));
        peers.changed(Time(1), &member(7, State::Alive, 10));
        let newer = peers.changed(Time(2), &member(8, State::Alive, 20));
        assert_eq!(
            (newer.holder, newer.holder_changed),
            (Some(NodeId(8)), true)
        );
        for state in [State::Suspect, State::Dead] {
            let older = peers.changed(Time(3), &member(7, state, 10));
            assert_eq!(
                (older.holder, older.holder_changed),
                (Some(NodeId(8)), false)
            );
        }
        assert!(peers.is_replaced(&member(7, State::Dead, 10)));
        let gone = peers.changed(Time(4), &member(8, State::Dead, 20));
        assert_eq!((gone.holder, gone.holder_changed), (None, true));
    }
}
