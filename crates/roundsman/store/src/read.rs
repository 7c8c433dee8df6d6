//! Reads a replica: its entries, and which writes it has seen.

use std::borrow::Cow;
use std::sync::Arc;

use base::{Origin, Version};

use crate::table::EntryId;
use crate::{OriginState, Seen, Slot, Store, Vector};

/// An entry under a key. Concurrent writes leave several, called siblings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Held<'a> {
    /// The dot of the write.
    pub version: Version,
    /// `None` for a delete.
    pub value: Option<&'a [u8]>,
    /// The number of other origins in the entry's causal context, or 0 once the context is
    /// garbage-collected.
    pub context: usize,
    /// If the entry was rewritten under a new origin, holds (the original write, the number of
    /// rewrites).
    pub copy_of: Option<(Version, u64)>,
}

impl Store {
    /// The value under a key. If there are concurrent writes, a value wins over a tombstone. Among
    /// values, the greatest version wins.
    #[must_use]
    pub fn get(&self, key: &[u8]) -> Option<&[u8]> {
        self.table.value(self.winner(key)?)
    }

    /// Like [`Self::get`], but returns a shared buffer and the value's offset in it. Later writes
    /// do not change the buffer.
    pub fn share(&self, key: &[u8]) -> Option<(Arc<[u8]>, usize)> {
        let winner = self.winner(key)?;
        self.table.value(winner)?;
        Some(self.table.share(winner))
    }

    /// Like [`Self::share`], but for the entry with this version, even if a concurrent write wins
    /// over it.
    pub fn share_write(&self, key: &[u8], version: Version) -> Option<(Arc<[u8]>, usize)> {
        let has_version = |entry_id: &EntryId| self.version_of(*entry_id) == version;
        let entry_id = self.table.under(key).find(has_version)?;
        Some(self.table.share(entry_id))
    }

    /// The entries under a key, sorted by version. Concurrent writes leave more than one.
    #[must_use]
    pub fn entries(&self, key: &[u8]) -> Vec<Held<'_>> {
        let mut held: Vec<Held<'_>> = self
            .table
            .under(key)
            .map(|entry_id| self.held(entry_id))
            .collect();
        held.sort_by_key(|held| held.version);
        held
    }

    /// Every entry with its key, in arbitrary order.
    pub fn iter(&self) -> impl Iterator<Item = (Cow<'_, [u8]>, Held<'_>)> {
        let all = self.table.iter();
        all.map(|entry_id| (self.table.key(entry_id).whole(), self.held(entry_id)))
    }

    /// The number of entries, including tombstones.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.table.len()
    }

    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns a clone that is ahead of the disk: local writes that are not on disk yet are visible
    /// in it.
    #[must_use]
    pub fn ahead(&self) -> Self {
        let mut ahead = self.clone();
        while let Some(staged) = ahead.staged.pop_if(|_| true) {
            ahead.apply_staged(staged);
        }
        ahead.outputs.clear();
        ahead
    }

    /// Whether there is no live peer, in which case the local disk alone confirms writes.
    #[must_use]
    pub const fn is_alone(&self) -> bool {
        self.live.is_empty()
    }

    /// Whether this node has met a peer, that is, has caught up with at least one peer that is now
    /// live.
    #[must_use]
    pub fn has_met(&self) -> bool {
        let is_synced = |id| self.peers.get(id).is_some_and(|peer| peer.is_synced);
        self.live.iter().any(is_synced)
    }

    /// Whether the disk is behind, that is, whether some local writes have not reached it yet.
    #[must_use]
    pub fn is_behind(&self) -> bool {
        !self.staged.is_empty()
    }

    /// The version vector: the dots that this node has seen.
    #[must_use]
    pub fn vector(&self) -> Vector {
        self.vector_of(|state| &state.seen, |state| state.final_dots.as_ref())
    }

    /// The part of [`Self::vector`] that is on disk, which is what this node reports to its peers.
    #[must_use]
    pub fn claimed(&self) -> Vector {
        self.vector_of(
            |state| self.claimed_dots(state),
            |state| state.durable_final_dots.as_ref(),
        )
    }

    /// Counts the times that [`Self::claimed`] has grown. If the count is unchanged, so is that
    /// vector.
    #[must_use]
    pub const fn growths(&self) -> u64 {
        self.growths
    }

    /// An origin's floor: the highest sequence number whose tombstone or causal context was
    /// garbage-collected.
    #[must_use]
    pub fn floor(&self, origin: Origin) -> u64 {
        self.slots
            .get(&origin)
            .map_or(0, |&slot| self.origins[usize::from(slot)].gc_floor)
    }

    /// This process's last write, which may not be on disk yet.
    #[must_use]
    pub fn version(&self) -> Option<Version> {
        let origin = self.origins[usize::from(self.own_slot?)].origin;
        let seq = self.last_seq;
        (seq > 0).then_some(Version { origin, seq })
    }

    /// This process's origin; `None` before its first write.
    #[must_use]
    pub fn origin(&self) -> Option<Origin> {
        Some(self.origins[usize::from(self.own_slot?)].origin)
    }

    /// The origins that this node has written under and that are not closed, with their entry
    /// counts.
    #[must_use]
    pub fn own_origins(&self) -> Vec<(Origin, usize)> {
        let is_own = |slot: Slot| {
            let state = &self.origins[usize::from(slot)];
            self.is_own(slot) || (state.was_mine && !state.is_closed())
        };
        self.slots
            .iter()
            .filter(|&(_, &slot)| is_own(slot))
            .map(|(&origin, &slot)| (origin, self.table.count_of(slot)))
            .collect()
    }

    /// Whether this node has closed an origin. An origin is closed once it has no writer and no
    /// entries left.
    #[must_use]
    pub fn is_closed(&self, origin: Origin) -> bool {
        let slot = self.slots.get(&origin);
        slot.is_some_and(|&slot| self.origins[usize::from(slot)].is_closed())
    }

    /// Whether this node has seen the write `version`, and so holds that write or one that
    /// superseded it.
    #[must_use]
    pub fn is_satisfied(&self, version: Version) -> bool {
        self.slots.get(&version.origin).is_some_and(|&slot| {
            let state = &self.origins[usize::from(slot)];
            state.is_closed() || state.seen.has(version.seq)
        })
    }

    /// Whether this node has seen a write and all earlier writes of its origin.
    #[must_use]
    pub fn has_all_up_to(&self, version: Version) -> bool {
        self.slots.get(&version.origin).is_some_and(|&slot| {
            let state = &self.origins[usize::from(slot)];
            state.is_closed() || state.seen.prefix() >= version.seq
        })
    }

    /// Whether this node has seen a write, like [`Self::is_satisfied`], and has recorded that on
    /// disk.
    #[must_use]
    pub fn claims(&self, version: Version) -> bool {
        let slot = self.slots.get(&version.origin);
        slot.is_some_and(|&slot| {
            self.claimed_dots(&self.origins[usize::from(slot)])
                .has(version.seq)
        }) || self.claims_all_up_to(version)
    }

    /// Like [`Self::has_all_up_to`], but counts only the writes that this node has recorded on
    /// disk.
    #[must_use]
    pub fn claims_all_up_to(&self, version: Version) -> bool {
        self.slots.get(&version.origin).is_some_and(|&slot| {
            let state = &self.origins[usize::from(slot)];
            let claim = self.claimed_dots(state);
            let final_dots = state.durable_final_dots.as_ref();
            let is_closed = final_dots.is_some_and(|final_dots| final_dots.covers(claim));
            is_closed || claim.prefix() >= version.seq
        })
    }

    /// The entry that [`Self::get`] reads: a value before a tombstone, and then the greatest
    /// version.
    fn winner(&self, key: &[u8]) -> Option<EntryId> {
        let under = self.table.under(key);
        under.max_by_key(|&entry_id| {
            (
                self.table.value(entry_id).is_some(),
                self.version_of(entry_id),
            )
        })
    }

    fn held(&self, entry_id: EntryId) -> Held<'_> {
        let context = self.contexts.get(&entry_id);
        let copy_of = context.and_then(|context| context.copy_of).map(|copy| {
            let (origin, seq) = self.global_dot(copy.original);
            (Version { origin, seq }, copy.times)
        });

        Held {
            version: self.version_of(entry_id),
            value: self.table.value(entry_id),
            context: context.map_or(0, |context| context.replaced.len()),
            copy_of,
        }
    }

    fn version_of(&self, entry_id: EntryId) -> Version {
        let (origin, seq) = self.global_dot(self.table.dot(entry_id));
        Version { origin, seq }
    }

    /// Builds a version vector. It lists the closed origins in [`Vector::retired`], and the open
    /// ones in [`Vector::seen`].
    ///
    /// The closures select either the state in memory, for [`Self::vector`], or that on disk, for
    /// [`Self::claimed`]. `dots_of` returns an origin's dots, and `final_dots_of` those with which
    /// it was closed, if it was.
    fn vector_of(
        &self,
        dots_of: impl for<'a> Fn(&'a OriginState) -> &'a Seen,
        final_dots_of: impl for<'a> Fn(&'a OriginState) -> Option<&'a Seen>,
    ) -> Vector {
        let mut vector = Vector::default();
        for (&origin, &slot) in &self.slots {
            let state = &self.origins[usize::from(slot)];
            let dots = dots_of(state);

            // An origin stays closed only while all its dots are among the final ones.
            if let Some(final_dots) = final_dots_of(state)
                && final_dots.covers(dots)
            {
                vector.retired.push((origin, final_dots.clone()));
            } else if !dots.is_empty() {
                vector.seen.push((origin, dots.clone()));
            }
        }
        vector
    }
}
