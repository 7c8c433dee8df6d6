//! The reasons for dropping cluster traffic.

/// Why a datagram, a stream or a message on a stream was dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Reason {
    /// Shorter than any valid message.
    Truncated,
    /// Longer than the size limit.
    Oversized,
    /// An unknown wire version, or another protocol.
    Version,
    /// From a cluster with a different label.
    Label,
    /// Encrypted with an unknown key, or unencrypted although this node has a key.
    Key,
    /// Failed authentication: modified, truncated or encrypted with a different key.
    Seal,
    /// Authenticated, but cannot be decoded.
    Malformed,
    /// Addressed to a previous or unknown session. The sender is asked to resend.
    Session,
    /// A duplicate, or too old to check for duplicates.
    Replay,
    Queue,
    /// A connection limit was reached.
    Crowded,
    /// The peer timed out.
    Slow,
    /// The peer could not be reached.
    Unreachable,
}

impl Reason {
    pub const ALL: [Self; 13] = [
        Self::Truncated,
        Self::Oversized,
        Self::Version,
        Self::Label,
        Self::Key,
        Self::Seal,
        Self::Malformed,
        Self::Session,
        Self::Replay,
        Self::Queue,
        Self::Crowded,
        Self::Slow,
        Self::Unreachable,
    ];
    pub const OF_DATAGRAMS: [Self; 11] = Self::except(Self::Crowded, Self::Slow);
    /// The reasons that apply to streams and their messages.
    pub const OF_STREAMS: [Self; 11] = Self::except(Self::Session, Self::Replay);

    const fn except(a: Self, b: Self) -> [Self; 11] {
        let mut rest = [a; 11];
        let mut from = 0;
        let mut to = 0;
        while from < Self::ALL.len() {
            if from != a.index() && from != b.index() {
                rest[to] = Self::ALL[from];
                to += 1;
            }
            from += 1;
        }
        rest
    }

    /// The name in metrics and logs.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Truncated => "truncated",
            Self::Oversized => "oversized",
            Self::Version => "version",
            Self::Label => "label",
            Self::Key => "key",
            Self::Seal => "seal",
            Self::Malformed => "malformed",
            Self::Session => "session",
            Self::Replay => "replay",
            Self::Queue => "queue",
            Self::Crowded => "crowded",
            Self::Slow => "slow",
            Self::Unreachable => "unreachable",
        }
    }

    /// The likely cause, for logs.
    pub(crate) const fn description(self) -> &'static str {
        match self {
            Self::Truncated => "it is truncated",
            Self::Oversized => "the message exceeds the size limit",
            Self::Version => {
                "the message's wire version is unknown; if a newer node sent it, upgrade this node"
            }
            Self::Label => "the message is from a cluster with a different cluster.label",
            Self::Key => {
                "the message is not encrypted with any of this node's keys; compare \
                     cluster.key_file on both nodes"
            }
            Self::Seal => {
                "the message failed authentication because it was modified, truncated or encrypted \
                     with a different key"
            }
            Self::Malformed => "the message is authenticated but malformed",
            Self::Session => {
                "the message is addressed to a previous session, which is normal after a restart"
            }
            Self::Replay => "the message is a duplicate or arrived too late",
            Self::Queue => "the queue is full",
            Self::Crowded => "there are too many connections",
            Self::Slow => "the peer timed out",
            Self::Unreachable => "the peer is unreachable",
        }
    }

    /// The index in [`Self::ALL`].
    pub(crate) const fn index(self) -> usize {
        self as usize
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_reason_is_at_its_index_and_applies_to_datagrams_or_streams() {
        for (nth, reason) in Reason::ALL.into_iter().enumerate() {
            assert_eq!(reason.index(), nth);
            assert!(
                Reason::OF_DATAGRAMS.contains(&reason) || Reason::OF_STREAMS.contains(&reason),
                "{reason:?}"
            );
        }
    }
}
