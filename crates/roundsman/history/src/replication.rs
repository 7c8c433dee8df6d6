//! Keeps the history of each target on its owner and standbys.
//!
//! Replication is push-based. When a target's replicas change or one restarts, each node that holds the
//! target's history sends an *offer*: one checksum per resolution. The replica requests the resolutions that
//! differ. New cells are sent without an offer. Only one request per peer is in flight, and it is repeated
//! until it is acknowledged, which also paces a large copy. Each response says whether its sender has more to
//! send, so a new replica knows when its copy is complete.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Duration, Time, Wall, hash64};

use crate::block::GROUP;
use crate::cell_store::Location;
use crate::message::{Extension, NAMES_MAX, RECORDS_MAX};
use crate::{Defect, History, Layout, Message, Output, Record, Resolution, Slice};

/// The wait before an unacknowledged request is first repeated. Later waits grow up to `RETRY_MAX`.
const RETRY: Duration = Duration::from_millis(500);
const RETRY_MAX: Duration = Duration::from_secs(10);
/// How often a replica with an incomplete copy asks its peers whether they have more to send.
const POLL: Duration = Duration::from_millis(150);
/// A starting node stops waiting for history from peers, and reports ready, after this long without progress.
pub const STALLED: Duration = Duration::from_secs(10);
/// A starting node reports that it is ready after this time, even if its history is still being copied.
const READY_WITHIN: Duration = Duration::from_mins(5);

#[derive(Debug, Default)]
pub(crate) struct Replication {
    pub(crate) layout: Layout,
    links: BTreeMap<Arc<str>, Link>,
    /// An ID that changes when this node may have lost data. Peers then offer all their history again.
    pub(crate) session: u64,
    /// A checksum of this node's share: the names of the targets whose history this node must keep.
    share: u64,
    /// The targets of which this node is a replica, but whose history may not have arrived from peers yet.
    pub(crate) incoming: BTreeSet<u64>,
    joined_at: Option<Time>,
    progress_at: Time,
    pub(crate) is_ready: bool,
}

/// The state of replication with one peer.
#[derive(Debug, Default)]
struct Link {
    /// The peer's session ID, which changes when the peer may have lost data. `None` until the ID is known.
    session: Option<u64>,
    /// A checksum of the peer's share: the names of the targets whose history the peer must keep.
    share: u64,
    /// The targets whose checksums are to be sent to the peer, in file order so that each block is read once.
    offers: BTreeSet<(Location, u64)>,
    wanted: Vec<(u64, Resolution)>,
    /// The targets with new cells to send, each with the earliest period that has changed.
    recent: BTreeMap<(Location, u64), u32>,
    request: Option<Request>,
    has_just_offered: bool,
    /// The peer has confirmed that it has no more history to send to this node.
    is_settled: bool,
    gap: Option<(Wall, Wall)>,
    can_repair: bool,
    poll_at: Time,
}

#[derive(Debug)]
struct Request {
    number: u64,
    bytes: Vec<u8>,
    is_poll: bool,
    /// The request belongs to a bulk copy of existing history, not to the routine sending of new cells.
    is_copy: bool,
    sent_at: Time,
    retry_at: Time,
}

impl Link {
    fn to_copy(&self) -> usize {
        let is_copying = self.request.as_ref().is_some_and(|request| request.is_copy);
        self.offers.len() + self.wanted.len() + usize::from(is_copying)
    }

    fn backlog(&self) -> usize {
        let is_sending = self
            .request
            .as_ref()
            .is_some_and(|request| !request.is_poll && !request.is_copy);
        self.to_copy() + self.recent.len() + usize::from(is_sending)
    }

    fn deadline(&self) -> Option<Time> {
        match &self.request {
            Some(request) => Some(request.retry_at),
            None if self.backlog() > 0 => Some(Time::ZERO),
            None => (!self.is_settled).then_some(self.poll_at),
        }
    }

    fn unsettle(&mut self) {
        (self.is_settled, self.poll_at) = (false, Time::ZERO);
    }
}

impl Replication {
    pub(crate) fn backlog(&self) -> usize {
        self.links.values().map(Link::backlog).sum()
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        self.links
            .values()
            .filter_map(Link::deadline)
            .chain(self.ready_by())
            .min()
    }

    pub(crate) fn is_copying(&self) -> bool {
        self.links.values().any(|link| link.to_copy() > 0)
    }

    fn ready_by(&self) -> Option<Time> {
        let joined_at = self.joined_at.filter(|_| !self.is_ready)?;
        Some((self.progress_at + STALLED).min(joined_at + READY_WITHIN))
    }

    fn for_replicas(&mut self, name: u64, mut change: impl FnMut(&Arc<str>, &mut Link)) {
        for peer in self.layout.peers_of(name) {
            change(
                peer,
                self.links.get_mut(peer).expect("every peer has a link"),
            );
        }
    }

    fn offer(&mut self, location: Location, name: u64, only: Option<&Arc<str>>) {
        self.for_replicas(name, |peer, link| {
            if only.is_none_or(|only| only == peer) {
                link.offers.insert((location, name));
            }
        });
    }
}

impl History {
    pub(crate) fn set_layout(&mut self, layout: Layout) {
        let this = &mut self.replication;
        if this.layout == layout {
            return;
        }

        if let Some(ledger) = &mut self.ledger {
            ledger.set_layout(&layout);
        }
        let old = std::mem::replace(&mut this.layout, layout);
        if this.layout.peers.len() > old.peers.len() {
            // A peer has returned. Send the current period now, to show the peer that checks continued.
            self.checkpoint_at = self.now;
        }

        this.links
            .retain(|peer, _| this.layout.peers.binary_search(peer).is_ok());
        self.clock.retain(|peer| this.links.contains_key(peer));
        for peer in &this.layout.peers {
            this.links.entry(Arc::clone(peer)).or_default().share = 0;
        }

        let mut has_gained = this.layout.is_joined && !old.is_joined;
        // A starting node loads its targets before it meets the peers that hold their history. When the node
        // first meets peers, it therefore waits for the history of all its targets, not only of new ones.
        let was_apart = old.peers.is_empty() || this.joined_at.is_none();
        this.share = 0;
        this.incoming.retain(|name| this.layout.is_mine(*name));

        for name in this.layout.names().collect::<Vec<u64>>() {
            this.for_replicas(name, |_, link| link.share = link.share.wrapping_add(name));
            if this.layout.is_mine(name) {
                this.share = this.share.wrapping_add(name);
                if was_apart || !old.is_mine(name) {
                    has_gained |= this.incoming.insert(name);
                }
            }
            if let Some(location) = self.cell_store.find(name)
                && !old.peers_of(name).eq(this.layout.peers_of(name))
                && !Defect::NoCopy.is_in(self.defect)
            {
                this.offer(location, name, None);
            }
        }

        if has_gained {
            this.links.values_mut().for_each(Link::unsettle);
        }
        if this.layout.is_joined && this.joined_at.is_none() {
            (this.joined_at, this.progress_at) = (Some(self.now), self.now);
        }
    }

    /// Whether this node has received all of the target's history from its peers.
    pub(crate) fn has_copy(&self, name: u64) -> bool {
        let this = &self.replication;
        this.links.is_empty() || this.layout.is_mine(name) && !this.incoming.contains(&name)
    }

    /// Changes this node's session ID, which makes this node and its peers compare all their history again.
    pub(crate) fn resync(&mut self) {
        self.replication.session = self.next_number();
        self.offer_all(None);
    }

    /// Restarts replication with the peer `only`, or with all peers, by offering all history again.
    pub(crate) fn offer_all(&mut self, only: Option<&Arc<str>>) {
        for (peer, link) in &mut self.replication.links {
            if only.is_none_or(|only| only == peer) {
                link.request = None;
                link.unsettle();
            }
        }
        if !Defect::NoCopy.is_in(self.defect) {
            for (name, location) in &self.cell_store.locations {
                self.replication.offer(*location, *name, only);
            }
        }
    }

    /// Queues a changed five-minute cell for the target's other replicas.
    pub(crate) fn replicate(&mut self, location: Location, name: u64, period: u32) {
        self.replication.for_replicas(name, |_, link| {
            let first = link.recent.entry((location, name)).or_insert(period);
            *first = period.min(*first);
            // If the oldest unsent period has already expired, offer the target's whole history instead.
            if period - *first >= Resolution::Minutes.count() {
                link.offers.insert((location, name));
            }
        });
    }

    /// Sends the requests that are due and updates readiness.
    pub(crate) fn push(&mut self) {
        let now = self.now;
        let due = self
            .replication
            .links
            .iter()
            .filter(|(_, link)| link.deadline().is_some_and(|due| due <= now));
        // Send to at most 8 peers per call, so that replication does not delay recording and queries.
        for peer in due
            .map(|(peer, _)| Arc::clone(peer))
            .take(8)
            .collect::<Vec<_>>()
        {
            let extension = self.extension(&peer);
            let mut link = self.replication.links.remove(&peer).expect("it is due");
            let mut request = link
                .request
                .take()
                .unwrap_or_else(|| self.next_request(&mut link, extension));
            request.retry_at = now + now.since(request.sent_at).clamp(RETRY, RETRY_MAX);
            self.outputs
                .push_back(Output::Send(Arc::clone(&peer), request.bytes.clone()));
            link.request = Some(request);
            self.replication.links.insert(peer, link);
        }

        let is_repair_pending = self.has_new_losses();
        let this = &mut self.replication;
        let is_settled = this.links.values().all(|link| link.is_settled);
        if is_settled && !Defect::NeverComplete.is_in(self.defect) {
            this.incoming.clear();
            if !is_repair_pending && this.layout.is_joined && !this.links.is_empty() {
                let pager = &mut self.cell_store.pager;
                if this.links.values().any(|link| link.can_repair) {
                    pager.header.gap = None;
                } else if !pager.header.is_replica {
                    // This node has just copied the history from its peers for the first time. Data that the
                    // peers had lost is missing from the copy too, so record the same time spans as lost.
                    for (from, until) in this.links.values().filter_map(|link| link.gap) {
                        pager.widen_gap(from, until);
                    }
                }
                pager.header.is_replica = true;
            }
        }

        let is_done = is_settled || Defect::ReadyAtOnce.is_in(self.defect);
        this.is_ready |= this.ready_by().is_some_and(|limit| is_done || now >= limit);
    }

    fn next_request(&mut self, link: &mut Link, mut extension: Extension) -> Request {
        let number = self.next_number();
        let is_poll = link.backlog() == 0;

        // Requests alternate between checksums to compare (an offer) and history data. The first request is
        // always an offer, because its response has the peer's session.
        let is_offer = link.session.is_none()
            || link.wanted.is_empty()
                && (link.recent.is_empty() || !link.offers.is_empty() && !link.has_just_offered);
        link.has_just_offered = is_offer;
        let is_copy = if is_offer {
            !link.offers.is_empty()
        } else {
            !link.wanted.is_empty()
        };

        let message = if is_offer {
            let window = |resolution: Resolution| {
                let last = resolution.period_at(self.wall);
                (
                    resolution,
                    last.saturating_sub(resolution.count() - 1),
                    last,
                )
            };
            let windows = Resolution::ALL.map(window);
            for (_, name) in std::iter::from_fn(|| link.offers.pop_first()).take(GROUP) {
                extension
                    .digests
                    .push((name, windows.map(|slice| self.digest(name, slice))));
            }
            Message::Request(number, windows.to_vec(), Vec::new())
        } else {
            Message::Cells(self.next_records(link))
        };

        extension.number = number;
        Request {
            number,
            bytes: message.encode_with(&extension),
            is_poll,
            is_copy,
            sent_at: self.now,
            retry_at: self.now,
        }
    }

    fn next_records(&mut self, link: &mut Link) -> Vec<Record> {
        let mut records = Vec::new();
        while records.len() < RECORDS_MAX / 2
            && let Some(((_, name), first)) = link.recent.pop_first()
        {
            records.extend(self.stored(name, (Resolution::Minutes, first, u32::MAX)));
        }
        while records.len() < RECORDS_MAX
            && let Some((name, resolution)) = link.wanted.pop()
        {
            // Send all periods of the resolution: if either node's clock is wrong, a time range would miss some.
            records.extend(self.stored(name, (resolution, 0, u32::MAX)));
        }
        records
    }

    fn stored(&mut self, name: u64, slice: Slice) -> impl Iterator<Item = Record> + use<> {
        let cells = self
            .cell_store
            .find(name)
            .map(|location| self.cell_store.cells_with_slowest(location, slice, None));
        Record::all(name, slice.0, cells.unwrap_or_default())
    }

    /// A checksum of the flags and durations in a target's cells. It omits response times, which replicas may
    /// aggregate differently, and the slowest checks, which are stored later.
    fn digest(&mut self, name: u64, slice: Slice) -> u64 {
        let location = self.cell_store.find(name);
        let cells = location.map(|location| self.cell_store.cells(location, slice, None));

        let mut bytes = Vec::new();
        for (period, cell) in cells.unwrap_or_default() {
            bytes.extend(period.to_le_bytes());
            bytes.push(cell.flags());
            bytes.extend(&cell.pack(slice.0)[1..6]);
        }
        hash64(&bytes)
    }

    /// Builds the extension for a message to `peer`, which describes this node's replication state.
    pub(crate) fn extension(&self, peer: &Arc<str>) -> Extension {
        let link = self.replication.links.get(peer);
        let header = self.cell_store.pager.header;
        Extension {
            session: self.replication.session,
            wall: self.local_wall,
            offset: self.clock.offset,
            copied: link
                .filter(|link| link.to_copy() == 0)
                .map(|link| link.share),
            gap: header.gap,
            can_repair: header.is_replica && header.gap.is_none(),
            ..Extension::default()
        }
    }

    pub(crate) fn send(&mut self, peer: &Arc<str>, message: &Message, extension: &Extension) {
        self.outputs.push_back(Output::Send(
            Arc::clone(peer),
            message.encode_with(extension),
        ));
    }

    pub(crate) fn receive(&mut self, peer: &Arc<str>, bytes: &[u8]) {
        if (self.ledger.as_mut()).is_some_and(|it| it.receive(peer, bytes)) {
            return;
        }

        let Ok(Some((message, extension))) = Message::decode(bytes) else {
            return;
        };

        if let Some(extension) = &extension {
            self.ledger.iter_mut().for_each(|it| it.note_heard(peer));
            self.set_session(peer, extension.session);
        }

        match (message, extension) {
            (Message::Cells(records), Some(extension)) => {
                self.store(records);
                self.send(
                    peer,
                    &Message::Response(extension.number, Vec::new()),
                    &self.extension(peer),
                );
            }
            (Message::Cells(records), None) => self.store(records),
            (Message::Request(_, windows, _), Some(offer)) => self.compare(peer, &windows, &offer),
            (Message::Request(number, slices, names), None) => {
                self.serve(peer, number, &slices, &names)
            }
            (Message::Response(number, records), Some(extension)) => {
                self.collect(peer, number, records, &extension);
                self.acknowledged(peer, number, extension);
            }
            (Message::Response(..), None) => {}
        }
    }

    fn set_session(&mut self, peer: &Arc<str>, session: u64) {
        let link = self.replication.links.get_mut(peer);
        if link
            .and_then(|link| link.session.replace(session))
            .is_some_and(|old| old != session)
        {
            self.offer_all(Some(peer));
        }
    }

    fn store(&mut self, records: Vec<Record>) {
        for records in records.chunk_by(|a, b| a.name == b.name) {
            let name = records[0].name;
            let Some(location) = self.cell_store.location(name) else {
                continue;
            };
            let mut is_changed = false;
            for record in records {
                is_changed |=
                    self.cell_store
                        .put(location, record.resolution, record.period, record.cell);
            }
            // If the sender mistook this node for a replica, offer the new history to the real replicas.
            if is_changed && !self.replication.layout.is_mine(name) {
                self.replication.offer(location, name, None);
            }
            if let Some(slot) = self.by_name.get(&name) {
                self.trust(*slot);
            }
        }
    }

    /// Compares the checksums that a peer has sent with the local ones, and requests the resolutions that differ.
    fn compare(&mut self, peer: &Arc<str>, windows: &[Slice], offer: &Extension) {
        let mut response = self.extension(peer);
        for (name, digests) in offer.digests.iter().take(NAMES_MAX) {
            self.replication.progress_at = self.now;
            for (window, digest) in windows.iter().zip(digests) {
                if offer.is_skewed(self.wall) || self.digest(*name, *window) != *digest {
                    response.wanted.push((*name, window.0));
                }
            }
        }
        self.send(
            peer,
            &Message::Response(offer.number, Vec::new()),
            &response,
        );
    }

    fn acknowledged(&mut self, peer: &Arc<str>, number: u64, response: Extension) {
        let now = self.now;
        let this = &mut self.replication;
        let Some(link) = this.links.get_mut(peer) else {
            return;
        };
        let Some(request) = link.request.take_if(|request| request.number == number) else {
            return;
        };

        let is_stalled = this.is_ready && now.since(this.progress_at) > STALLED;
        link.poll_at = now + if is_stalled { POLL * 8 } else { POLL };

        link.wanted
            .extend(response.wanted.into_iter().take(4 * GROUP).rev());
        link.is_settled |= response.copied == Some(this.share);
        (link.gap, link.can_repair) = (response.gap, response.can_repair);
        // Sample the peer's clock only from a prompt response. A late response has an outdated reading.
        if now.since(request.sent_at) < RETRY_MAX && !Defect::TrustsLocalClock.is_in(self.defect) {
            self.clock.sample(peer, now, response.wall);
        }
    }
}
