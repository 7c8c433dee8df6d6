//! The invariants of the store.

/// A property of the store that holds after every step, or at the end of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Invariant {
    /// A dot (origin and sequence number) identifies one write, with one key and one value.
    NoDotUsedTwice,
    /// A write that a node claims to have seen is held, is superseded, or is a collected delete.
    ClaimsAreHeld,
    /// A write that a node knows to be overwritten or deleted never reappears on that node.
    NoResurrection,
    /// A confirmed write is on two disks. A disk keeps it until it is superseded, and while such a
    /// disk exists, every node eventually receives it.
    NoLostWrite,
    /// Every entry was written by some node, with this key and this value.
    NothingInvented,
    /// A write that a node sends to peers, or claims to have seen, is on a disk.
    ClaimsAreOnDisk,
    /// After the faults have ended, all nodes become equal.
    Convergence,
    /// Siblings are concurrent writes of different origins; one collapse write ends them.
    SiblingsBounded,
    /// After the faults have ended, all causal contexts and tombstones are collected.
    ContextsClear,
    /// A node whose disk was rolled back or copied never writes under the disk's origin again.
    FreshOriginAfterRollback,
    /// A retired origin eventually appears in no entry and no digest.
    RetiredGoesAway,
    /// Datagram sizes and the number of messages per input stay within their limits.
    Bounded,
}

pub type Violation = world::Violation<Invariant>;
