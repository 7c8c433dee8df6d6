//! Bounds the bulk work in one turn of the event loop.
//!
//! A revision or a change of members can concern a million targets. A turn handles one slice of
//! them, and the rest waits for later ticks, so that checks and packets are served in between.

/// How many more targets the current turn may handle.
#[derive(Debug, Default)]
pub(crate) struct Slice {
    left: usize,
}

impl Slice {
    /// Starts a turn that may handle `size` targets.
    pub(crate) const fn renew(&mut self, size: usize) {
        self.left = size;
    }

    /// Whether one more target may be handled, which is then counted.
    pub(crate) const fn take(&mut self) -> bool {
        let has_room = self.left > 0;
        self.left = self.left.saturating_sub(1);
        has_room
    }
}
