//! Monotonic event counters.

/// Event counts since startup, for metrics and diagnostics. The protocol never reads them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Packets with a wrong checksum.
    pub corrupt: u64,
    /// Packets of a newer wire version.
    pub too_new: u64,
    /// Packets with a valid checksum but invalid content.
    pub malformed: u64,
    /// Packets whose sender id is this node's own.
    pub from_myself: u64,
    /// The number of probes that this node has started, for any purpose.
    pub probes: u64,
    /// Probes that got no ack in time, directly or indirectly.
    pub probes_failed: u64,
    /// Probes that succeeded only after the direct UDP ping timed out, through another member or over TCP.
    pub probes_rescued: u64,
    /// Probes skipped because too many were in flight.
    pub probes_skipped: u64,
    /// Indirect probes refused because too many were running.
    pub indirect_probes_refused: u64,
    /// Suspicions raised by this node or by others.
    pub suspicions: u64,
    /// Suspicions that this node's own probes raised or confirmed.
    pub accusations: u64,
    /// Times that this node refuted a report that it was suspect, dead or gone.
    pub refutations: u64,
    /// Members declared dead by this node's own timer.
    pub deaths: u64,
    /// Times that this process was paused or starved of CPU for 250 ms or more.
    pub stalls: u64,
    /// Acks whose digest showed that the peer's member table differs from this node's.
    pub differences: u64,
    /// Members rejected because a live member has their name.
    pub names_refused: u64,
    /// Members or tombstones rejected or evicted because a limit was reached.
    pub over_bounds: u64,
    /// Rejected inputs: a `Forget` of a live or unknown member, or a `Describe` whose zone is too long.
    pub wishes_refused: u64,
    /// Times that more than a third of the members died at once.
    pub mass_losses: u64,
}
