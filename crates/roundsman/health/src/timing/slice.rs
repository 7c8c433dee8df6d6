//! Bounds the bulk work in one turn of the event loop.

/// Reading this many targets uses as much of a turn's budget as changing one target.
const READS_PER_TARGET: usize = 10;

/// How many more targets the current turn may handle. A revision or a change of members can concern a million
/// targets. A turn handles one *slice* of them, so that checks and packets are served before the next.
#[derive(Debug, Default)]
pub(crate) struct Slice {
    left: usize,
    reads: usize,
}

impl Slice {
    /// Starts a turn that may handle `size` targets.
    pub(crate) const fn renew(&mut self, size: usize) {
        self.left = size;
    }

    /// Counts one target against the turn's budget, and returns whether it may be handled.
    pub(crate) const fn take(&mut self) -> bool {
        self.take_many(1)
    }

    /// Like [`Self::take`], for a step that costs as much as `count` targets.
    pub(crate) const fn take_many(&mut self, count: usize) -> bool {
        let has_capacity = self.left > 0;
        self.left = self.left.saturating_sub(count);
        has_capacity
    }

    /// Like [`Self::take`], for a target that is only read.
    pub(crate) const fn take_read(&mut self) -> bool {
        self.reads = (self.reads + 1) % READS_PER_TARGET;
        match self.reads {
            0 => self.take(),
            _ => self.left > 0,
        }
    }
}
