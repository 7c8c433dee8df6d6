//! Copies every chunk to every node.
//!
//! A node sends a *digest* to three peers in turn: soon after it has new chunks, and otherwise every few
//! seconds. For each month that differs, the receiver sends its inventory, and gets the chunks that it lacks.
//! Any message may be lost, because the next digest starts over. Digests also spread the [`Mark`]s of running
//! logs, so that a log needs no chunk while nothing changes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use base::wire::{DecodeError, Reader, Writer};
use base::{Duration, Time};

use super::archive::Inventory;
use super::{Ledger, Mark, Month};
use crate::message::fixed;
use crate::{Output, STALLED};

const FAN_OUT: usize = 3;
/// The time between two rounds of digests: after a change, while a response is awaited, and otherwise.
const SOON: Duration = Duration::from_millis(100);
const RETRY: Duration = Duration::from_millis(500);
const IDLE: Duration = Duration::from_secs(5);
/// What each peer adds to that time, because a digest has a mark for each.
const EACH_PEER: Duration = Duration::from_millis(20);
/// A request that has had no response for this long is repeated at the next digest.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The bytes of chunks after which a message is ended.
const MESSAGE_BYTES: usize = 256 << 10;
/// The most marks that are kept, which is twice the most members.
const MARKS_MAX: usize = 8_192;
/// The tags of the messages, which follow those of the history.
const DIGEST: u64 = 6;
const REQUEST: u64 = 7;
const CHUNKS: u64 = 8;

#[derive(Debug, Default)]
struct Peer {
    /// Whether it has sent a message. Until then, it gets no digests and is not waited for at a shutdown.
    is_heard: bool,
    /// Its log, as of its last digest.
    log: Option<Mark>,
    /// The marks of its last digest. They are taken once the chunks before them have arrived.
    marks: Vec<Mark>,
    /// The months to request, and when the last of them was requested.
    wanted: BTreeSet<Month>,
    requested_at: Time,
    /// When this node last had everything that the peer had.
    copied_at: Option<Time>,
    /// The peer has copied this node's ledger, and has this node's log up to this mark.
    has: Option<Mark>,
    needs_digest: bool,
}

#[derive(Debug, Default)]
pub(super) struct Gossip {
    peers: BTreeMap<Arc<str>, Peer>,
    /// The latest mark of each other running log, and when it arrived.
    pub(super) marks: BTreeMap<u64, (Mark, Time)>,
    pub(super) has_news: bool,
    sent_at: Time,
    turn: usize,
    pub(super) progress_at: Time,
    pub(super) outputs: VecDeque<Output>,
}

impl Gossip {
    pub(super) fn set_peers(&mut self, names: &[Arc<str>]) {
        self.peers.retain(|it, _| names.binary_search(it).is_ok());
        for name in names {
            self.peers.entry(Arc::clone(name)).or_default();
        }
    }

    pub(super) fn note_heard(&mut self, name: &str) {
        if let Some(peer) = self.peers.get_mut(name) {
            self.has_news |= !std::mem::replace(&mut peer.is_heard, true);
        }
    }

    pub(super) fn is_first(&self, me: &str) -> bool {
        self.peers.keys().next().is_none_or(|name| me < &**name)
    }

    /// How long a log's mark may take to arrive.
    pub(super) fn timeout(&self) -> Duration {
        2 * STALLED + 8 * EACH_PEER * self.peers.len() as u32
    }

    /// The peers whose chunks this node may lack. It is empty once three of them were copied recently.
    pub(super) fn silent(&self, now: Time) -> Vec<Arc<str>> {
        let is_recent = |it: &Peer| {
            it.copied_at
                .is_some_and(|at| now.since(at) < self.timeout())
        };
        let (recent, rest): (Vec<_>, Vec<_>) = self.peers.iter().partition(|(_, it)| is_recent(it));
        let rest = rest.into_iter().filter(|_| recent.len() < FAN_OUT);
        rest.map(|(name, _)| Arc::clone(name)).collect()
    }

    /// Whether there is a peer, but none has all chunks of this node's log.
    pub(super) fn is_unshared(&self, own: Mark) -> bool {
        let is_whole = |it: Mark| (it.log, it.month, it.chunks) == (own.log, own.month, own.chunks);
        let has_peer = self.peers.values().any(|it| it.is_heard);
        has_peer && !self.peers.values().any(|it| it.has.is_some_and(is_whole))
    }
}

impl Ledger {
    fn awaits_digest(&self) -> bool {
        !self.is_ready || self.gossip.is_unshared(self.log.mark(self.wall))
    }

    pub(super) fn gossip_deadline(&self) -> Option<Time> {
        let gossip = &self.gossip;
        let mut peers = gossip.peers.values();
        peers.find(|it| it.is_heard)?;
        let wait = if gossip.has_news {
            SOON
        } else if self.awaits_digest() {
            RETRY
        } else {
            IDLE
        };
        Some(gossip.sent_at + wait + EACH_PEER * gossip.peers.len() as u32)
    }

    pub(super) fn gossip(&mut self) {
        if self.gossip_deadline().is_none_or(|due| due > self.now) {
            return;
        }
        let gossip = &mut self.gossip;
        let peers = gossip.peers.iter();
        let peers = peers.filter(|(_, it)| it.is_heard);
        let peers = Vec::from_iter(peers.map(|(name, _)| Arc::clone(name)));
        // Each node starts at another peer, so that all receive equally many digests.
        let first = (self.log.id as usize % peers.len() + gossip.turn) % peers.len();
        gossip.turn = (gossip.turn + FAN_OUT) % peers.len();
        for peer in peers
            .iter()
            .cycle()
            .skip(first)
            .take(FAN_OUT.min(peers.len()))
        {
            self.send_digest(peer, self.awaits_digest());
        }
        (self.gossip.sent_at, self.gossip.has_news) = (self.now, false);
    }

    fn send(&mut self, peer: &Arc<str>, tag: u64, fill: impl FnOnce(&Self, &mut Writer)) {
        let mut w = Writer::new();
        w.field(tag, |w| fill(self, w));
        let message = Output::Send(Arc::clone(peer), w.finish());
        self.gossip.outputs.push_back(message);
    }

    fn send_digest(&mut self, name: &Arc<str>, wants_digest: bool) {
        self.write_changes(false);
        self.send(name, DIGEST, |this, w| {
            w.number(wants_digest.into());
            this.log.mark(this.wall).put(w);
            for month in this.archive.months() {
                let digest = this.archive.index(month).map_or(0, |it| it.digest);
                w.field(1, |w| {
                    w.number(month.0.into());
                    w.number(digest);
                });
            }
            for (mark, _) in this.gossip.marks.values() {
                w.field(2, |w| mark.put(w));
            }
            let peer = this.gossip.peers.get(name);
            if let Some(mark) = peer.and_then(|it| it.copied_at.and(it.log)) {
                let segment = this.archive.segment(mark.month, mark.log);
                let chunks = segment.map_or(0, |it| it.end());
                w.field(3, |w| Mark { chunks, ..mark }.put(w));
            }
        });
    }

    /// Handles a message, and returns whether it was one of the ledger.
    pub(crate) fn receive(&mut self, peer: &Arc<str>, bytes: &[u8]) -> bool {
        let Ok(Some((tag @ DIGEST..=CHUNKS, mut r))) = Reader::new(bytes).field() else {
            return false;
        };
        self.gossip.note_heard(peer);
        // A malformed message counts as lost.
        let _ = match tag {
            DIGEST => self.compare(peer, &mut r),
            REQUEST => self.serve(peer, &mut r),
            _ => self.store(peer, &mut r),
        };
        true
    }

    fn compare(&mut self, name: &Arc<str>, r: &mut Reader<'_>) -> Result<(), DecodeError> {
        let wants_digest = r.number()? != 0;
        let log = Mark::get(r)?;
        let mut differing = BTreeSet::new();
        let mut marks = vec![log];
        let mut has = None;
        while let Some((tag, mut field)) = r.field()? {
            match tag {
                1 => {
                    let month = Month(field.small("month")?);
                    let digest = field.number()?;
                    let own = self.archive.index(month).map_or(0, |it| it.digest);
                    differing.extend((own != digest).then_some(month));
                }
                2 => marks.push(Mark::get(&mut field)?),
                3 => has = Some(Mark::get(&mut field)?),
                _ => {}
            }
        }

        let Some(peer) = self.gossip.peers.get_mut(name) else {
            return Ok(());
        };
        (peer.log, peer.marks, peer.has) = (Some(log), marks, has);
        peer.needs_digest |= wants_digest;
        let is_waiting = !peer.wanted.is_empty() && self.now.since(peer.requested_at) < TIMEOUT;
        peer.wanted.append(&mut differing);

        if !is_waiting {
            self.request(name);
        }
        Ok(())
    }

    fn note_mark(&mut self, mark: Mark) {
        let segment = self.archive.segment(mark.month, mark.log);
        let has_chunks = segment.is_some_and(|it| it.end() >= mark.chunks);
        let marks = &mut self.gossip.marks;
        let is_newer = match marks.get(&mark.log) {
            Some((known, _)) => known.until < mark.until,
            None => marks.len() < MARKS_MAX,
        };
        if is_newer && has_chunks && mark.log != self.log.id && !self.archive.covers(&mark) {
            marks.insert(mark.log, (mark, self.now));
        }
    }

    /// Requests the newest month that differs. Which of the older ones have expired depends on the newer ones.
    fn request(&mut self, name: &Arc<str>) {
        let first = self.first_month();
        let Some(peer) = self.gossip.peers.get_mut(name) else {
            return;
        };
        let is_kept = |month: &Month| *month == Month::UNDATED || Some(*month) >= first;
        peer.wanted.retain(is_kept);
        peer.requested_at = self.now;

        let Some(&month) = peer.wanted.last() else {
            peer.copied_at = Some(self.now);
            let needs_digest = std::mem::take(&mut peer.needs_digest);
            for mark in std::mem::take(&mut peer.marks) {
                self.note_mark(mark);
            }
            if needs_digest {
                self.send_digest(name, false);
            }
            return;
        };

        self.send(name, REQUEST, |this, w| {
            w.number(month.0.into());
            let inventory = this.archive.index(month).map(|it| it.inventory());
            for (log, ranges) in inventory.unwrap_or_default() {
                w.field(1, |w| {
                    w.raw(&log.to_le_bytes());
                    let numbers = ranges.into_iter().flat_map(<[u32; 2]>::from);
                    numbers.for_each(|it| w.number(it.into()));
                });
            }
        });
    }

    fn serve(&mut self, peer: &Arc<str>, r: &mut Reader<'_>) -> Result<(), DecodeError> {
        let month = Month(r.small("month")?);
        let mut inventory = Inventory::new();
        while let Some((1, mut field)) = r.field()? {
            let ranges = inventory.entry(fixed(&mut field)?).or_default();
            while !field.is_empty() {
                ranges.push((field.small("first")?, field.small("end")?));
            }
        }
        let (chunks, has_more) = self.archive.lacking(month, &inventory, MESSAGE_BYTES);
        self.send(peer, CHUNKS, |_, w| {
            w.number(month.0.into());
            w.number(has_more.into());
            w.bytes(&chunks);
        });
        Ok(())
    }

    fn store(&mut self, name: &Arc<str>, r: &mut Reader<'_>) -> Result<(), DecodeError> {
        let month = Month(r.small("month")?);
        let has_more = r.number()? != 0;
        let has_added = self.merge(r.bytes()?);
        let peer = self.gossip.peers.get_mut(name);
        // In a busy cluster, news from a peer that has been copied would keep a node waiting for a silent one.
        if has_added && peer.as_ref().is_some_and(|it| it.copied_at.is_none()) {
            self.gossip.progress_at = self.now;
        }
        let Some(peer) = peer.filter(|it| it.wanted.contains(&month)) else {
            return Ok(());
        };
        if !has_more {
            peer.wanted.remove(&month);
        }
        // If nothing was added, another peer is ahead or the disk is full. A later digest continues the copy.
        if has_added || !has_more {
            self.request(name);
        }
        Ok(())
    }
}
