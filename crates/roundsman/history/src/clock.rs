//! The clock that history uses: the local wall clock, corrected if most nodes disagree with it.
//!
//! Each node's wall clock is stored as an offset from this node's monotonic time, so a jump of the local wall
//! clock can be corrected at once.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{Time, Wall};

/// Clocks that differ by at most this many milliseconds are considered equal.
pub(crate) const TOLERANCE: u64 = 60_000;

#[derive(Debug, Default)]
pub(crate) struct Clock {
    local: Option<i64>,
    peers: BTreeMap<Arc<str>, i64>,
    /// Milliseconds to add to the local clock.
    pub(crate) offset: i64,
}

fn distance(now: Time, wall: Wall) -> i64 {
    wall.0.saturating_sub((now.0 / 1_000).cast_signed())
}

impl Clock {
    pub(crate) const fn is_set(&self) -> bool {
        self.local.is_some()
    }

    /// Takes a reading of the local clock and returns whether it has jumped.
    pub(crate) fn read(&mut self, now: Time, wall: Wall) -> bool {
        let local = distance(now, wall);
        let before = self.local.replace(local);
        let has_jumped = before.is_some_and(|before| before.abs_diff(local) > TOLERANCE);
        if has_jumped {
            self.offset = 0;
            self.vote();
        }
        has_jumped
    }

    pub(crate) fn sample(&mut self, peer: &Arc<str>, now: Time, wall: Wall) {
        self.peers.insert(Arc::clone(peer), distance(now, wall));
        self.vote();
    }

    pub(crate) fn retain(&mut self, is_live: impl Fn(&Arc<str>) -> bool) {
        self.peers.retain(|peer, _| is_live(peer));
    }

    fn vote(&mut self) {
        let Some(local) = self.local else { return };
        let mut all: Vec<i64> = self.peers.values().copied().chain([local]).collect();
        let middle = all.len() / 2;
        let median = *all.select_nth_unstable(middle).1;
        let agrees = |clock: i64| clock.abs_diff(median) <= TOLERANCE;
        if all.iter().filter(|clock| agrees(**clock)).count() <= middle {
            return;
        }
        if agrees(local) {
            self.offset = 0;
        } else if !agrees(local.saturating_add(self.offset)) {
            self.offset = median.saturating_sub(local);
        }
    }

    pub(crate) const fn correct(&self, local: Wall) -> Wall {
        Wall(local.0.saturating_add(self.offset))
    }
}
