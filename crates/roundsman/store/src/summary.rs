//! Cached summaries of a replica, by which two nodes can compare their states cheaply.

use std::sync::Arc;

use base::wire::Writer;
use base::{Origin, hash64};

use crate::claims::Claims;
use crate::message::put_seen;
use crate::{Defect, OriginState, Slot, Store};

/// The progress of this node's garbage collection. Each push includes it, so that the receiver can
/// tell whether it must sync before it can merge the pushed entries.
#[derive(Debug)]
pub(crate) struct GcState {
    /// A hash of the [closed](Store::is_closed) origins (those with no writer and no entries), or 0
    /// if none.
    pub(crate) closings: u64,
    /// For each origin that is not closed, the highest garbage-collected sequence number
    /// ([`Store::floor`]).
    pub(crate) floors: Vec<(Origin, u64)>,
}

/// The dots on this node's disk, and the values from which to tell whether they are still current.
#[derive(Clone, Debug)]
pub(crate) struct CachedClaims {
    claims: Claims,
    hash: u64,
    /// The number of origins. It is needed because an origin without dots does not change `hash`.
    origin_count: usize,
}

impl Store {
    /// Returns a hash of all dots on this node's disk, which peers compare to detect differences.
    /// Only the origins that have changed since the last call are hashed again.
    pub(crate) fn hash_of_claims(&mut self) -> u64 {
        if Defect::ClaimsBeforeDisk.is_in(self.config.defect) {
            // With this injected bug, an origin's claims can change while its hash stays current.
            self.invalidate_all_hashes();
        }

        // The result is the sum of one hash per origin, so an outdated term can be replaced alone.
        while let Some(slot) = self.stale_hashes.pop() {
            let new_hash = self.hash_of_origin(&self.origins[usize::from(slot)]);
            let state = &mut self.origins[usize::from(slot)];
            let old_hash = std::mem::replace(&mut state.hash, new_hash);
            state.is_hash_stale = false;
            self.hash_sum = self.hash_sum.wrapping_sub(old_hash).wrapping_add(new_hash);
        }
        self.hash_sum
    }

    /// Marks an origin's hash as outdated, so that [`Self::hash_of_claims`] recomputes it. Call
    /// this when an origin is added, or when more of its dots reach the disk.
    pub(crate) fn invalidate_hash(&mut self, slot: Slot) {
        let state = &mut self.origins[usize::from(slot)];
        if !state.is_hash_stale {
            state.is_hash_stale = true;
            self.stale_hashes.push(slot);
        }
    }

    /// Marks the hashes of all origins as outdated.
    fn invalidate_all_hashes(&mut self) {
        for index in 0..self.origins.len() {
            self.invalidate_hash(Slot::try_from(index).expect("a slot is an index"));
        }
    }

    /// Hashes one origin as it is on disk: its final dots if it is closed, and otherwise its seen
    /// dots. An open origin without dots hashes to 0, so that it makes no difference whether a node
    /// has heard of it.
    pub(crate) fn hash_of_origin(&self, state: &OriginState) -> u64 {
        let dots = self.claimed_dots(state);

        // A late write outside the final dots reopens an origin, so they must cover all its dots.
        let final_dots = state.durable_final_dots.as_ref();
        let closed_with = final_dots.filter(|final_dots| final_dots.covers(dots));
        if closed_with.is_none() && dots.is_empty() {
            return 0;
        }

        let mut writer = Writer::new();
        writer.raw(&state.origin.0.to_le_bytes());
        if let Some(final_dots) = closed_with {
            // An extra byte distinguishes a closed origin from an open one with the same dots.
            writer.raw(&[u8::MAX]);
            put_seen(&mut writer, final_dots);
        } else {
            put_seen(&mut writer, dots);
        }
        hash64(&writer.finish())
    }

    /// Returns the dots on this node's disk, whose hash is `hash`, as [`Claims`]. The result is
    /// cached, so that all peers that have the same dots share one copy.
    pub(crate) fn own_claims(&mut self, hash: u64) -> Claims {
        let origin_count = self.slots.len();
        if let Some(cached) = &self.cached_claims
            && cached.hash == hash
            && cached.origin_count == origin_count
        {
            return cached.claims.clone();
        }

        let dots_of = |slot: Slot| self.claimed_dots(&self.origins[usize::from(slot)]).clone();
        let on_disk = self
            .slots
            .values()
            .map(|&slot| (slot, dots_of(slot)))
            .collect();

        // Claims are stored as distances from a shared baseline. This replaces the baseline if it
        // no longer fits, which does not affect existing claims.
        let claims = Claims::of(&on_disk, &mut self.baseline);

        self.cached_claims = Some(CachedClaims {
            claims: claims.clone(),
            hash,
            origin_count,
        });
        claims
    }

    /// The progress of garbage collection, cached until it changes.
    pub(crate) fn gc_state(&mut self) -> Arc<GcState> {
        if let Some(gc_state) = &self.gc_state {
            return Arc::clone(gc_state);
        }
        let gc_state = Arc::new(GcState {
            closings: self.closings(),
            floors: self.floors_of(|state| !state.is_closed()),
        });
        self.gc_state = Some(Arc::clone(&gc_state));
        gc_state
    }

    /// A hash of the closed origins and their dots, or 0 if there are none.
    pub(crate) fn closings(&self) -> u64 {
        let mut sum = 0_u64;
        for state in &self.origins {
            if let Some(final_dots) = &state.final_dots
                && state.is_closed()
            {
                let mut writer = Writer::new();
                writer.raw(&state.origin.0.to_le_bytes());
                put_seen(&mut writer, final_dots);
                sum = sum.wrapping_add(hash64(&writer.finish()));
            }
        }
        sum
    }

    /// How far garbage has been collected in each origin that `is_included` selects. Origins in
    /// which nothing has been collected are left out.
    pub(crate) fn floors_of(
        &self,
        is_included: impl Fn(&OriginState) -> bool,
    ) -> Vec<(Origin, u64)> {
        self.origins
            .iter()
            .filter(|state| state.gc_floor > 0 && is_included(state))
            .map(|state| (state.origin, state.gc_floor))
            .collect()
    }
}
