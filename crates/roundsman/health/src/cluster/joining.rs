//! Joining, leaving and rejoining: translates membership changes into owners, quorum members and store peers.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use base::{Duration, NodeId, Slot, Time, Way};
use membership::{Member, Standing, State};

use super::freshness::DIRECT_MAX;
use super::unlisted::UnlistedMembers;
use super::view::Accusation;
use super::{Cluster, Effect, LogEvent, Section, status_key};
use crate::defect::Defect;

/// A joining node proceeds alone if no peer responds within this time.
pub(super) const ALONE_AFTER: Duration = Duration::from_secs(5);
/// How often to contact remembered members, so that a node that booted in a partition notices its end.
pub(super) const SEEK_EVERY: Duration = Duration::from_secs(2);
/// Replaces [`SEEK_EVERY`] in a cluster of more than a dozen members.
const SEEK_SLOWLY: Duration = Duration::from_secs(30);
/// How long members that left before the boot are remembered. `membership` keeps departed ones equally long.
const DEPARTED_FOR: Duration = Duration::from_hours(24);
/// The most join addresses that are kept for retries. Any further ones are only passed on to `membership`.
const JOIN_MAX: usize = 1_024;
const ACCUSATIONS_MAX: usize = 64;
/// How long a dead member delays the store's garbage collection.
const GC_WAIT_FOR_DEAD: Duration = Duration::from_mins(10);
/// A new cluster's [joint start](Cluster::review_joint_start) waits at most this long per store entry. A wait
/// below `START_WAIT_MIN` is skipped, because moving so few targets is cheap.
const START_PER_ENTRY: Duration = Duration::from_micros(200);
const START_WAIT_MIN: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct Search {
    pub(super) expects_peers: bool,
    /// Addresses to join, contacted from the first tick on.
    pub(super) join: Vec<SocketAddr>,
    /// The latest result of resolving the join list, and when to try its addresses again.
    pub(super) resolved: BTreeSet<SocketAddr>,
    pub(super) rejoin_at: Time,
    /// Join addresses at which no member has ever responded.
    pub(super) unmet: BTreeSet<SocketAddr>,
    /// Join addresses that lead back to this node, as through NAT, most recent last.
    pub(crate) own_addresses: Vec<SocketAddr>,
    pub(super) live_addresses: BTreeMap<SocketAddr, NodeId>,
    pub(super) unlisted: UnlistedMembers,
    /// Addresses at which a different cluster has responded, so that each is logged only once.
    pub(super) foreign_addresses: BTreeSet<SocketAddr>,
    pub(super) greeted_at: Time,
    pub(super) seek_at: Time,
    /// The deadline of a new cluster's [joint start](Cluster::review_joint_start); `None` if it is not
    /// waiting.
    pub(super) start_together: Option<Time>,
}

impl Cluster {
    /// Contacts the remembered members not seen since boot, and the join addresses while this node is alone.
    pub(super) fn seek(&mut self) {
        if self.members.now < self.search.seek_at || self.is_leaving {
            return;
        }
        if self.members.now.since(self.members.began()) >= DEPARTED_FOR
            && self.members.peers.forget_departed()
        {
            self.needs_recount = true;
            self.effects.push_back(Effect::Members);
        }
        let living = self.members.membership.living();
        let is_small = living <= DIRECT_MAX;
        self.search.seek_at = self.members.now + if is_small { SEEK_EVERY } else { SEEK_SLOWLY };
        let mut addresses = self.members.peers.unseen_at(&self.members.membership);
        if living == 1 {
            addresses.extend(&self.search.join);
        }
        if !addresses.is_empty() {
            let join = membership::Input::Join(addresses);
            self.members.membership.handle(self.members.now, join);
            self.drain();
        }
    }

    /// Replaces the addresses that the join list resolves to, and contacts those without a live member.
    pub(crate) fn join(&mut self, now: Time, mut addresses: Vec<SocketAddr>) {
        let before = std::mem::replace(
            &mut self.search.resolved,
            addresses.iter().copied().collect(),
        );
        // An address that never responded may count towards the quorum, so forget it once it is unlisted.
        for gone in before.difference(&self.search.resolved) {
            self.search.join.retain(|address| address != gone);
            self.needs_recount |= self.search.unmet.remove(gone);
        }

        let mine = self.members.membership.me().address;
        addresses.retain(|address| {
            *address != mine && !self.search.live_addresses.contains_key(address)
        });
        // `join` is called after every DNS lookup. Contact unchanged addresses again only at `rejoin_at`.
        let is_due = before != self.search.resolved || now >= self.search.rejoin_at;
        if addresses.is_empty() || self.is_leaving || !is_due {
            return;
        }

        self.search.rejoin_at = now + SEEK_SLOWLY;
        self.search.expects_peers = true;
        for &address in &addresses {
            self.add_join_address(address);
        }

        self.members
            .membership
            .handle(now, membership::Input::Join(addresses));
        self.members.now = now;
        self.drain();
    }

    pub(crate) fn move_to(&mut self, now: Time, address: SocketAddr) {
        self.members.now = now;
        self.search.join.retain(|other| *other != address);
        self.needs_recount |= self.search.unmet.remove(&address);
        self.members
            .membership
            .handle(now, membership::Input::Moved(address));
        self.drain();
    }

    pub(super) fn add_join_address(&mut self, address: SocketAddr) {
        if self.search.join.len() < JOIN_MAX && !self.search.join.contains(&address) {
            self.search.join.push(address);
            if !self.search.own_addresses.contains(&address) {
                self.search.unmet.insert(address);
            }
            self.needs_recount = true;
        }
    }

    /// Records that `node` has given up the ids in `former`, so that those ids stop counting as members.
    pub(crate) fn set_former_ids(&mut self, node: NodeId, former: Vec<NodeId>) {
        self.members.peers.set_former_ids(node, former);
        self.needs_recount = true;
    }

    /// Forgets dead members whose data directory is now used under another node id.
    pub(crate) fn forget_the_succeeded(&mut self, now: Time) {
        let is_over = |m: &&Member| m.state == State::Dead && self.members.peers.is_former_id(m.id);
        let over = self.members.membership.members().filter(is_over);
        let over: Vec<NodeId> = over.map(|member| member.id).collect();
        for id in over {
            self.members
                .membership
                .handle(now, membership::Input::Forget(id));
        }
        self.drain();
    }

    pub(crate) fn drain_away(&mut self, now: Time) {
        self.members.now = now;
        self.members.is_draining = true;
        self.advertise_standing();
        self.drain();
    }

    pub(crate) fn is_anybody_usable(&self) -> bool {
        let usable = |m: &ownership::Member| m.standing == ownership::Standing::Usable;
        self.ownership.members().any(usable)
    }

    pub(crate) fn leave(&mut self, now: Time) {
        self.members.now = now;
        self.is_leaving = true;
        self.members
            .membership
            .handle(now, membership::Input::Leave);
        self.drain();
    }

    pub(crate) fn forget(&mut self, now: Time, name: &str) -> Vec<NodeId> {
        let is_match =
            |m: &&Member| &*m.name == name && matches!(m.state, State::Dead | State::Left);
        let mut ids: Vec<NodeId> = self
            .members
            .membership
            .members()
            .filter(is_match)
            .map(|m| m.id)
            .collect();
        for &id in &ids {
            self.members
                .membership
                .handle(now, membership::Input::Forget(id));
        }
        self.members.now = now;
        self.drain();
        ids.extend(self.members.peers.forget(name));
        self.stop_waiting_for(Some(name));
        self.count_members();
        self.effects.push_back(Effect::Members);
        ids
    }

    /// Removes `id` from the members remembered on disk, after another node has forgotten that member. The
    /// `membership` crate cannot report the removal if it has not seen the member since this node started.
    pub(crate) fn forget_remembered(&mut self, id: NodeId) {
        if self.members.peers.forget_remembered(id) {
            self.needs_recount = true;
            self.effects.push_back(Effect::Members);
        }
    }

    pub(super) fn advertise_standing(&mut self) {
        let mut meta = self.members.membership.me().meta.clone();
        meta.standing = if self.members.is_ready && !self.members.is_draining {
            Standing::Usable
        } else {
            Standing::Draining
        };
        if meta != self.members.membership.me().meta {
            let input = membership::Input::Describe(meta);
            self.members.membership.handle(self.members.now, input);
        }
    }

    /// Starts accepting targets once the store has synced with a peer, or none has appeared. The first sync
    /// has stricter rules.
    pub(super) fn become_ready(&mut self) {
        if self.members.is_ready || self.is_syncing() {
            return;
        }
        let began = self.members.began.expect("the first tick has been");
        let has_met = if Defect::ChoosesBeforeSync.is_in(self.members.defect) {
            self.store.has_met()
        } else {
            self.members
                .living_members()
                .any(|m| self.store.has_synced(m.id))
        };
        let is_alone =
            self.members.now.since(began) >= ALONE_AFTER && self.members.membership.living() == 1;
        // Peers hand over targets once this node is ready, so wait until it has the targets' definitions.
        if has_met && !self.revision.lacks_targets || is_alone || !self.search.expects_peers {
            self.set_ready();
        }
    }

    pub(super) fn set_ready(&mut self) {
        if !std::mem::replace(&mut self.members.is_ready, true) {
            self.advertise_standing();
            self.drain();
            self.effects.push_back(Effect::Ready);
        }
    }

    pub(super) fn handle_membership_output(&mut self, output: membership::Output) {
        use membership::Output;
        match output {
            Output::Send(to, way, bytes) => {
                let to = match self.outgoing.rewritten {
                    Some((source, advertised)) if way == Way::Stream && to == source => advertised,
                    _ => to,
                };
                let greeting = self.greeting(to).map(|greeting| greeting.encode());
                let mut sections = greeting.unwrap_or_default();
                sections.extend(Section::Membership(bytes).encode());
                self.put_encoded(to, way, sections);
            }
            Output::Changed(member) => self.member_changed(&member),
            Output::Forgotten(id) => {
                let of = self.members.peers.name(id);
                let dropped = of
                    .clone()
                    .filter(|_| !self.members.membership.is_forgotten(id));
                self.effects.extend(dropped.map(Effect::Dropped));
                if let Some((name, holder)) = self.members.peers.gone(id) {
                    self.update_holder(name, holder);
                }

                self.effects.push_back(Effect::Gone(id));
                self.search.live_addresses.retain(|_, holder| *holder != id);
                self.needs_recount = true;
                self.effects.push_back(Effect::Members);
                let forgotten = of.map(|name| Effect::Forgotten(id, name));
                self.effects.extend(forgotten);
            }
            Output::Refused { name, at, .. } => {
                self.effects.push_back(Effect::Refused(name, at));
            }
            Output::Left => self.effects.push_back(Effect::Left),
            Output::Accused { member, by, .. } => {
                let member = self.members.name_of(member);
                let by = self.members.name_of(by);
                self.remember_accusation(&member, &by);
                let log_event = LogEvent::Accused { member, by };
                self.effects.push_back(Effect::Log(log_event));
            }
            Output::MassLoss { lost, of } => {
                let log_event = LogEvent::MassLoss { lost, of };
                self.effects.push_back(Effect::Log(log_event));
            }
        }
    }

    pub(super) fn remember_accusation(&mut self, member: &Arc<str>, by: &Arc<str>) {
        if self.members.accusations.len() == ACCUSATIONS_MAX {
            self.members.accusations.pop_front();
        }
        self.members.accusations.push_back(Accusation {
            member: Arc::clone(member),
            by: Arc::clone(by),
            at: self.members.now,
        });
        self.effects.push_back(Effect::Members);
    }

    pub(super) fn member_changed(&mut self, member: &Member) {
        let state = member.state;
        if Defect::FormerAddress.is_in(self.members.defect) {
            let former = self.outgoing.former.entry(Arc::clone(&member.name));
            former.or_insert(member.address);
        }

        self.note_source(member);
        let change = self.members.peers.changed(self.members.now, member);
        if let Some(before) = change.moved_from
            && self.search.live_addresses.get(&before) == Some(&member.id)
        {
            self.search.live_addresses.remove(&before);
        }
        self.update_live_address(member, matches!(state, State::Alive | State::Suspect));

        if change.holder_changed || change.holder == Some(member.id) {
            self.update_holder(Arc::clone(&member.name), change.holder);
        }
        if state == State::Alive
            && member.meta.standing == Standing::Usable
            && member.id != self.members.me
        {
            self.effects.push_back(Effect::Usable(member.id));
        }

        self.needs_recount = true;
        self.effects.push_back(Effect::Members);
        if change.state {
            let log_event = LogEvent::Member {
                member: Arc::clone(&member.name),
                state: state.name(),
                incarnation: member.incarnation.0,
            };
            self.effects.push_back(Effect::Log(log_event));
        }
    }

    /// Runs once a second to make the members of a new cluster take targets at the same time. It reports all
    /// members to `ownership` as draining until all are ready. The node that writes the first revision would
    /// otherwise take all targets and soon hand most of them over, which is slow and needs much memory.
    pub(super) fn review_joint_start(&mut self) {
        let wait = START_PER_ENTRY * u32::try_from(self.store.len()).unwrap_or(u32::MAX);
        let is_first = self.revision.is_first_announced
            // Do not wait if any target has a status. A node already checks targets, and would have to stop.
            && self.names_under(status_key("")).next().is_none();
        let until = (is_first && wait >= START_WAIT_MIN).then(|| self.members.now + wait);
        let is_starting = |it: &Member| it.meta.standing == Standing::Draining;
        let lasts = |until: &Time| {
            *until > self.members.now && self.members.living_members().any(is_starting)
        };
        let until = until.or(self.search.start_together).filter(lasts);
        if std::mem::replace(&mut self.search.start_together, until).is_some() == until.is_some() {
            return;
        }

        let names = self.ownership.members().map(|it| Arc::clone(&it.name));
        for name in names.collect::<Vec<_>>() {
            let holder = self
                .members
                .living(&name)
                .and_then(|id| self.members.membership.member(id));
            if let Some(member) = holder {
                self.joining.push(self.as_owner(name, member));
            }
        }

        self.drain();
    }

    pub(super) fn update_holder(&mut self, name: Arc<str>, holder: Option<NodeId>) {
        let member = holder.and_then(|id| self.members.membership.member(id));
        let is_suspect = member.is_some_and(|member| member.state == State::Suspect);
        // Emit this even if `is_suspect` is false, to end the suspicion of an earlier node with this name.
        let suspicion = Effect::Suspect(Arc::clone(&name), is_suspect);
        self.suspicions.push_back(suspicion);
        if member.is_some() {
            self.effects.push_back(Effect::Seated(Arc::clone(&name)));
        }
        match member {
            Some(member) => self.joining.push(self.as_owner(name, member)),
            None => {
                // Pass on the pending joins first, so that `ownership` sees joins and leaves in order.
                self.flush_joining();
                self.own(ownership::Input::Left(name));
            }
        }
    }

    fn as_owner(&self, name: Arc<str>, member: &Member) -> ownership::Member {
        ownership::Member {
            name,
            zone: Arc::clone(&member.meta.zone),
            weight: u32::from(member.meta.weight),
            standing: match member.meta.standing {
                Standing::Usable if self.search.start_together.is_none() => {
                    ownership::Standing::Usable
                }
                Standing::Usable | Standing::Draining => ownership::Standing::Draining,
            },
        }
    }

    pub(super) fn flush_joining(&mut self) {
        let joining = std::mem::take(&mut self.joining);
        self.own(ownership::Input::AllJoined(joining));
    }

    pub(super) fn own(&mut self, input: ownership::Input) {
        self.ownership.handle(self.members.now, input);
    }

    /// Whether a peer that is now the target's owner or standby was running while this node was down.
    pub(crate) fn had_running_peer(&self, slot: Slot) -> bool {
        let owners = self.ownership.owners(slot);
        let mut members = owners.filter_map(|it| {
            self.members
                .membership
                .member(self.members.living(&it.name)?)
        });
        members.any(|it| self.members.is_senior(it))
    }

    pub(super) fn count_members(&mut self) {
        let known: Vec<NodeId> = self
            .members
            .membership
            .members()
            .filter(|m| self.members.counts(m))
            .map(|m| m.id)
            .collect();
        let unseen = self.members.peers.unseen(&self.members.membership);
        self.members.total = known.len() + unseen.len();
        self.members
            .count_zones(known.iter().chain(&unseen).copied());

        let is_alone = known.iter().all(|id| *id == self.members.me);
        // A node that never had peers must not be a quorum by itself, so silent join addresses count.
        let unmet = if self.members.peers.has_never_had_peers(is_alone) {
            self.search.unmet.len()
        } else {
            0
        };
        self.members
            .quorum
            .count(self.members.me, known.into_iter().chain(unseen), unmet);

        let (live, frontier) = self.members.peers.store_peers(
            self.members.me,
            self.members.now,
            &self.members.membership,
            GC_WAIT_FOR_DEAD,
        );
        if self
            .members
            .peers
            .have_store_peers_changed(&live, &frontier)
        {
            let input = store::Input::Peers { live, frontier };
            self.store.handle(self.members.now, input);
        }
    }
}
