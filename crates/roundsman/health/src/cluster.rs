//! Connects the membership, store and ownership crates, which are independent of each other.
//!
//! Feed it inputs, call [`Cluster::poll`] until `None`, and wait until [`Cluster::deadline`]. The rules are
//! in docs/internals/ownership.md and docs/internals/freshness.md.

pub(crate) mod commits;
mod config;
mod continuity;
pub(crate) mod disk;
mod effect;
mod first_sync;
mod freshness;
mod greeting;
mod joining;
pub(crate) mod keys;
mod members;
pub(crate) mod origin_limit;
pub(crate) mod origins;
mod outgoing;
mod packet;
mod peers;
mod pending;
mod quorum;
mod refused_writes;
mod responder;
#[cfg(test)]
pub(crate) mod testing;
mod unlisted;
pub(crate) mod uplink;
pub(crate) mod view;
mod wire;
mod zones;

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;

use base::{NodeId, Rng, Time, Version, Way};
use membership::{Membership, Standing, State};
use model::Zones;
use ownership::Ownership;
use store::Store;

pub use config::{ClusterConfig, ClusterError};
pub(crate) use effect::Effect;
pub use effect::{Dropped, LogEvent};
pub(crate) use freshness::assignments::Assignments;
pub(crate) use freshness::rounds::{RoundNumber, Rounds};
use freshness::watermarks::Scan;
pub(crate) use freshness::watermarks::Watermarks;
pub(crate) use freshness::{FreshnessTracker, OwnWatermark};
pub(crate) use keys::{
    NodeOrigins, TARGETS_KEY, chunk_key, definition_key, gone_key, manifest_key, origins_key,
    reading_key, status_key, unable_key,
};
pub use packet::contents;
#[cfg(test)]
pub(crate) use packet::pack;
pub(crate) use packet::{
    EXCEPTIONS_MAX, Greeting, Section, StatsRequest, StatsResponse, Streak, VoteReply, VoteRequest,
    Watermark, fixed,
};
pub(crate) use peers::Known;
pub(crate) use quorum::Quorum;
pub use responder::{Responder, is_urgent};
pub use wire::{WIRE, WIRE_OLDEST};

use crate::defect::Defect;
use crate::timing::{Slice, TICK};
pub(crate) use commits::{Answer, Batch, Commits, Reply, Request};
pub(crate) use continuity::{Continuity, Interruption, Presence};
pub(crate) use disk::{Key, Record, Write};
use first_sync::{FirstSync, Sources};
pub(crate) use first_sync::{RevisionState, StoredConfig};
use joining::{SEEK_EVERY, Search};
pub(crate) use members::{Members, is_live};
pub(crate) use origins::Origins;
use outgoing::Outgoing;
use packet::{PacketError, unpack};
use peers::Peers;
pub(crate) use pending::PendingWrites;
use refused_writes::RefusedWrites;
use unlisted::UnlistedMembers;
pub(crate) use view::{
    AcceptedWatermark, Basis, Carried, ClusterView, Dated, Freshness, MemberView, NOBODY, Owned,
    Vote, Votes, is_stale,
};

#[derive(Debug)]
pub(crate) struct Cluster {
    members: Members,
    pub(crate) store: Store,
    pub(crate) ownership: Ownership,
    pub(crate) slice: Slice,
    pub(crate) outgoing: Outgoing,
    refusals: wire::Refusals,
    pub(crate) search: Search,
    pub(crate) revision: RevisionState,
    /// The sync progress with each peer. Used only while a node with a new data directory first syncs.
    sources: Sources,
    rng: Rng,
    housekeeping_at: Time,
    is_leaving: bool,
    /// Membership has changed since the last `count_members`.
    needs_recount: bool,
    effects: VecDeque<Effect>,
    /// Held back until all ownership changes have been emitted. If a suspected owner dies, its standby must
    /// learn that it is the new owner before the suspicion ends, or it would briefly stop checking.
    suspicions: VecDeque<Effect>,
    /// Members that have joined or changed, collected to be passed to `ownership` in one call.
    joining: Vec<ownership::Member>,
    pub(crate) dropped: Dropped,
    pub(crate) refused_writes: RefusedWrites,
}

impl Cluster {
    pub(crate) fn new(
        config: &ClusterConfig,
        known: Known,
        records: Vec<store::Record>,
    ) -> Result<Self, ClusterError> {
        let me = known.me;
        let mut join = config.join.clone();
        join.retain(|address| *address != config.address);
        let unmet = join.iter().filter(|address| !known.has_met_at(**address));
        let unmet = unmet.copied().collect();
        // Remembered members are contacted too, since the configured list may be outdated.
        let earlier = known.others.values().chain(known.former.values());
        join.extend(earlier.map(|other| other.address));
        join.retain(|address| *address != config.address);
        join.sort_unstable();
        join.dedup();

        let expects_peers = config.seeks || !join.is_empty();
        let membership = Membership::new(config.membership(me, expects_peers))?;
        let is_sole = config.is_alone && known.is_never_clustered();
        let store = store::Config {
            is_sole,
            ..config.store(me)
        };
        let store = Store::new(store, records)?;

        let remembered = known.others.values();
        let sources = remembered
            .filter(|_| known.first_sync == FirstSync::Running)
            .map(|other| (Arc::clone(&other.name), first_sync::Source::Serving))
            .collect();

        let mut members = Members {
            me,
            name: Arc::clone(&config.name),
            is_sole,
            last_packet: Time::ZERO,
            membership,
            quorum: Quorum::default(),
            zones: BTreeMap::new(),
            accusations: VecDeque::new(),
            peers: Peers::new(known),
            now: Time::ZERO,
            began: None,
            is_ready: false,
            is_alone: config.is_alone,
            is_draining: false,
            total: 1,
            defect: None,
        };

        // Targets are restored before any member is seen, but a target with `each: all` is checked from every
        // zone and so needs the list of zones. Take the zones from the members remembered on disk.
        let remembered = members.peers.unseen(&members.membership);
        members.count_zones(remembered.into_iter().chain([me]));

        Ok(Self {
            members,
            store,
            ownership: Ownership::new(),
            slice: Slice::default(),
            outgoing: Outgoing::default(),
            refusals: wire::Refusals::default(),
            search: Search {
                expects_peers,
                join,
                unmet,
                unlisted: UnlistedMembers::new(config.forget_unlisted_after),
                ..Search::default()
            },
            revision: RevisionState::default(),
            sources,
            rng: Rng::new(config.seed ^ 0x0c1a),
            housekeeping_at: Time::ZERO,
            is_leaving: false,
            needs_recount: false,
            effects: VecDeque::new(),
            suspicions: VecDeque::new(),
            joining: Vec::new(),
            dropped: Dropped::default(),
            refused_writes: RefusedWrites::default(),
        })
    }

    pub(crate) const fn members(&self) -> &Members {
        &self.members
    }

    #[cfg(test)]
    pub(crate) const fn membership_mut(&mut self) -> &mut Membership {
        &mut self.members.membership
    }

    pub(crate) const fn plant(&mut self, defect: Option<Defect>) {
        self.members.defect = defect;
    }

    pub(crate) fn tick(&mut self, now: Time, freshness: &mut FreshnessTracker) {
        freshness.detect_stall(self, now);
        self.members.now = now;
        if self.members.began.is_none() {
            self.members.began = Some(now);
            self.housekeeping_at = now;
            self.search.seek_at = now + SEEK_EVERY;
            let join = membership::Input::Join(self.search.join.clone());
            self.members.membership.handle(now, join);
        }

        if self
            .members
            .membership
            .deadline()
            .is_none_or(|due| due <= now)
        {
            self.members.membership.handle(now, membership::Input::Tick);
        }
        if self.store.deadline().is_none_or(|due| due <= now) {
            self.store.handle(now, store::Input::Tick);
        }
        self.drain();
        freshness.tick(self);

        if now >= self.housekeeping_at {
            self.housekeeping_at = now + TICK;
            freshness.accept(self, Scan::All);
            self.become_ready();
            self.review_joint_start();
            self.seek();
        }
    }

    pub(crate) fn received(
        &mut self,
        now: Time,
        freshness: &mut FreshnessTracker,
        (from, way): (SocketAddr, Way),
        bytes: &[u8],
    ) {
        freshness.detect_stall(self, now);
        (self.members.now, self.members.last_packet) = (now, now);

        let (sender, sections) = match unpack(bytes) {
            Ok(packet) => packet,
            Err(PacketError::TooNew(version)) => {
                self.refuse_newer(from, version);
                return;
            }
            Err(PacketError::Malformed) => {
                self.dropped.malformed += 1;
                return;
            }
        };
        if sender == self.members.me {
            self.dropped.from_myself += 1;
            self.handle_own_packet(&sections);
            return;
        }
        if self.refuses_older(sender, &sections) || !self.accepts_packet(sender, from, &sections) {
            return;
        }

        self.note_contact();
        self.members.quorum.record(sender, now);
        self.members.peers.record(now, sender);

        let member = self.members.membership.member(sender);
        let member = member.filter(|_| way == Way::Datagram);
        self.outgoing.rewritten = member.map(|member| (from, member.address));

        for section in sections {
            self.section(freshness, sender, (from, way), section);
        }
        self.drain();
        self.outgoing.rewritten = None;
    }

    fn section(
        &mut self,
        freshness: &mut FreshnessTracker,
        sender: NodeId,
        (from, way): (SocketAddr, Way),
        section: Section,
    ) {
        let now = self.members.now;
        match section {
            Section::Membership(bytes) => {
                let input = membership::Input::Received(from, way, bytes);
                self.members.membership.handle(now, input);
            }
            Section::Store(bytes) => {
                let input = store::Input::Received(sender, way, bytes);
                self.store.handle(now, input);
            }
            Section::VoteRequest(request) => {
                self.effects.push_back(Effect::VoteRequest(sender, request))
            }
            Section::VoteReply(reply) => self.effects.push_back(Effect::VoteReply(sender, reply)),
            Section::Ping => self.send_section(sender, &Section::Pong),
            Section::Pong => self.effects.push_back(Effect::Pong(sender)),
            // `Self::received` has already checked any greeting.
            Section::Greeting(_) => {}
            Section::Streak(streak) => self.effects.push_back(Effect::Streak(streak)),
            Section::StatsRequest(stats_request) => {
                self.effects
                    .push_back(Effect::StatsRequest(sender, stats_request));
            }
            Section::StatsResponse(stats_response) => self
                .effects
                .push_back(Effect::StatsResponse(sender, stats_response)),
            Section::History(bytes) => self.effects.push_back(Effect::History(sender, bytes)),
            Section::Watermarks(watermarks) => freshness.received(self, watermarks),
        }
    }

    /// The next effect for the node; drain until `None`.
    pub(crate) fn poll(&mut self) -> Option<Effect> {
        if self.effects.is_empty() {
            self.drain();
        }
        let first = self.effects.pop_front();
        if first.is_none() {
            // Release the memory that a bulk load left in the queue.
            self.effects.shrink_to(EFFECTS_CAPACITY);
        }
        first
    }

    pub(crate) fn deadline(&self) -> Time {
        let mut first = self.housekeeping_at;
        // `deadline` is called after every input, and this closure is faster than an iterator chain.
        let mut or = |due: Option<Time>| first = due.map_or(first, |due| due.min(first));
        or(self.members.membership.deadline());
        or(self.store.deadline());
        first
    }

    /// Reports that the records of this [`Effect::Persist`] and of all earlier ones are on disk.
    pub(crate) fn persisted(&mut self, now: Time, flush: store::FlushId) {
        self.members.now = now;
        self.store.handle(now, store::Input::Persisted(flush));
        self.drain();
    }

    /// Puts a value, or deletes the key for `None`. If the store refuses the write, the node gets a fault,
    /// and the returned version is that of the previous write.
    pub(crate) fn write(&mut self, now: Time, key: Vec<u8>, value: Option<Vec<u8>>) -> Version {
        if !store::fits(&key, value.as_deref()) {
            let logged = self.refused_writes.add(now, key, value.as_deref());
            self.effects.extend(logged.map(Effect::Log));
            return self.store.version().unwrap_or_default();
        }
        self.refused_writes.remove(&key);

        let input = match value {
            Some(value) => store::Input::Put(key, value),
            None => store::Input::Delete(key),
        };
        self.store.handle(now, input);
        self.drain();
        self.store.version().expect("something was just written")
    }

    /// The names in the live entries whose keys are `prefix` and a name. O(n) in store entries.
    pub(crate) fn names_under(&self, prefix: Vec<u8>) -> impl Iterator<Item = Arc<str>> {
        let live = self.store.iter().filter(|(_, held)| held.value.is_some());
        live.filter_map(move |(key, _)| {
            Some(str::from_utf8(key.strip_prefix(&*prefix)?).ok()?.into())
        })
    }

    pub(crate) const fn dropped(&self, freshness: &FreshnessTracker) -> Dropped {
        let counted = self.members.membership.counters();
        Dropped {
            members: counted.over_bounds,
            names: counted.names_refused,
            watermarks: freshness.watermarks.dropped(),
            origins: self.store.counters().crowded,
            ..self.dropped
        }
    }

    pub(crate) fn own_target(&mut self, now: Time, input: ownership::Input) {
        self.ownership.handle(now, input);
        self.drain();
    }

    /// How many members of `zones`, or of all zones if `None`, are alive or suspect, this node included.
    pub(crate) fn living_in(&self, zones: Option<&Zones>) -> usize {
        let members = self.ownership.members();
        members.filter(|member| member.is_eligible(zones)).count()
    }

    /// How many live members precede this node in name order.
    pub(crate) fn rank(&self) -> u32 {
        let before = self
            .ownership
            .members()
            .filter(|m| m.name < self.members.name);
        u32::try_from(before.count()).unwrap_or(u32::MAX)
    }

    /// Whether this node is ready and first in name order, and so does the work that only one node should do.
    pub(crate) fn is_first(&self) -> bool {
        self.members.is_ready && !self.is_syncing() && self.rank() == 0
    }

    fn release_of(&self, node: NodeId) -> Arc<str> {
        let entry = self.store.get(&origins_key(node)).map(NodeOrigins::decode);
        entry.and_then(Result::ok).unwrap_or_default().release
    }

    /// All known members, sorted by name. `file` returns [`MemberView::file`].
    pub(crate) fn member_views(&self, file: impl Fn(NodeId) -> Option<bool>) -> Vec<MemberView> {
        let members = self.members.membership.members().map(|m| MemberView {
            id: m.id,
            name: Arc::clone(&m.name),
            address: m.address,
            state: m.state,
            incarnation: m.incarnation.0,
            zone: Arc::clone(&m.meta.zone),
            weight: m.meta.weight,
            is_draining: m.meta.standing == Standing::Draining,
            owned: if self.members.living(&m.name) == Some(m.id) {
                self.ownership.owned(&m.name)
            } else {
                0
            },
            wire: m.meta.wire.1,
            release: self.release_of(m.id),
            file: file(m.id),
        });

        let remembered = self
            .members
            .peers
            .remembered()
            .map(|(id, other)| MemberView {
                id: NodeId(0),
                name: Arc::clone(&other.name),
                address: other.address,
                state: State::Dead,
                incarnation: 0,
                zone: "".into(),
                weight: 1,
                is_draining: false,
                owned: 0,
                wire: 0,
                release: self.release_of(*id),
                file: None,
            });

        let mut member_views: Vec<MemberView> = members.chain(remembered).collect();
        member_views.sort_by(|a, b| (&a.name, a.id).cmp(&(&b.name, b.id)));
        member_views
    }

    pub(crate) fn retire(&mut self, now: Time, origin: base::Origin) {
        self.members.now = now;
        self.store.handle(now, store::Input::Retire(origin));
        self.drain();
    }

    /// Routes the outputs of membership, store and ownership until none is left.
    fn drain(&mut self) {
        loop {
            if let Some(output) = self.members.membership.poll() {
                self.handle_membership_output(output);
            } else if !self.joining.is_empty() {
                self.flush_joining();
            } else if std::mem::take(&mut self.needs_recount) {
                // Recount only after all membership outputs, because one packet may add a thousand members.
                self.count_members();
            } else if let Some(output) = self.store.poll() {
                self.handle_store_output(output);
            } else if let Some(ownership::Output::Changed(change)) = self.poll_owners() {
                self.effects.push_back(Effect::Owners(change));
            } else if self.ownership.has_moves() {
                return;
            } else if let Some(suspicion) = self.suspicions.pop_front() {
                self.effects.push_back(suspicion);
            } else {
                return;
            }
        }
    }

    fn poll_owners(&mut self) -> Option<ownership::Output> {
        self.ownership.poll_targets().or_else(|| {
            let may_move = if self.ownership.is_ranking_next() {
                self.slice.take_many(RANKING_COST)
            } else {
                self.ownership.has_moves() && self.slice.take()
            };
            may_move.then(|| self.ownership.poll())?
        })
    }

    fn handle_store_output(&mut self, output: store::Output) {
        match output {
            store::Output::Send(to, way, bytes) => {
                if let Some(address) = self.address_of(to) {
                    self.put(address, way, &Section::Store(bytes));
                }
            }
            store::Output::Persist(flush, records) => {
                self.effects.push_back(Effect::Persist(flush, records));
            }
            store::Output::Changed(key) => self.effects.push_back(Effect::Stored(key)),
            store::Output::Confirmed(version) => {
                self.effects.push_back(Effect::Confirmed(version));
            }
            store::Output::Renamed(_, why) => {
                self.effects.push_back(Effect::Log(LogEvent::Renamed(why)));
            }
        }
    }

    pub(crate) fn draw(&mut self) -> u64 {
        self.rng.word()
    }
}

/// One step of recomputing owners uses as much of a [`Slice`] as this many targets.
const RANKING_COST: usize = 500;

const EFFECTS_CAPACITY: usize = 64;
