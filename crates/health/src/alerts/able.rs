//! The store entry in which each node lists the sinks that it can send to.
//!
//! During an upgrade or a config rollout, some nodes may not know a sink yet. They are not chosen to send to
//! it. An entry is valid only while the process that wrote it runs, because the node may restart with an
//! older release that would never remove the entry.

use std::collections::BTreeSet;

use base::hash64;
use base::wire::{DecodeError, Reader, Writer};

/// Two incarnation numbers of a node count as the same process if they differ by less than this. A running
/// node adds only 1 each time it denies being dead, but a restart adds the elapsed milliseconds.
const INCARNATIONS_PER_BOOT: u64 = 1_000;

/// A node's store entry that lists the sinks that it can send to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Able {
    /// The node's membership incarnation number when it wrote this entry.
    incarnation: u64,
    /// The hashes of the sinks' names.
    sinks: BTreeSet<u64>,
    /// The node's release can alert on gaps (times in which no node can check a target). An older release
    /// would see the delivery record of a gap, find no outage, and send a false recovery.
    pub(crate) supports_gaps: bool,
}

impl Able {
    pub(crate) fn new<'a>(incarnation: u64, sinks: impl Iterator<Item = &'a str>) -> Self {
        let sinks = sinks.map(|name| hash64(name.as_bytes())).collect();
        Self {
            incarnation,
            sinks,
            supports_gaps: true,
        }
    }

    /// Whether the node's running process, whose incarnation number is `incarnation`, wrote this entry.
    pub(crate) const fn is_from_process(&self, incarnation: u64) -> bool {
        self.incarnation <= incarnation && incarnation - self.incarnation < INCARNATIONS_PER_BOOT
    }

    /// Whether this stored entry needs no rewrite: it lists the same sinks as `wanted`, and its incarnation
    /// number is close enough to that of `wanted` to count as the same process.
    pub(crate) fn is_current(&self, wanted: &Self) -> bool {
        let is_fresh = self.incarnation <= wanted.incarnation
            && wanted.incarnation - self.incarnation < INCARNATIONS_PER_BOOT / 2;
        is_fresh && self.sinks == wanted.sinks && self.supports_gaps
    }

    pub(crate) fn has_sink(&self, sink: &str) -> bool {
        self.sinks.contains(&hash64(sink.as_bytes()))
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut w = Writer::new();
        w.field_number(1, self.incarnation);
        for sink in &self.sinks {
            w.field_number(2, *sink);
        }
        w.field_number(3, self.supports_gaps.into());
        w.finish()
    }

    /// The inverse of [`Self::encode`]. Skips the fields that only a newer release knows.
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let mut r = Reader::new(bytes);
        let mut able = Self::default();
        while let Some((tag, mut field)) = r.field()? {
            match tag {
                1 => able.incarnation = field.number()?,
                2 => {
                    able.sinks.insert(field.number()?);
                }
                3 => able.supports_gaps = field.number()? > 0,
                _ => {}
            }
        }
        Ok(able)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_is_valid_only_for_the_process_that_wrote_it() {
        let able = Able::new(5_000, ["chat", "pager"].into_iter());
        assert_eq!(Able::decode(&able.encode()), Ok(able.clone()));
        assert!(able.has_sink("chat") && !able.has_sink("mail"));
        let matches =
            [4_999, 5_000, 5_999, 6_000].map(|incarnation| able.is_from_process(incarnation));
        assert_eq!(matches, [false, true, true, false]);
        let later = |incarnation| Able {
            incarnation,
            ..able.clone()
        };
        assert!(able.is_current(&later(5_100)) && !able.is_current(&later(5_900)));
        assert!(!able.is_current(&Able::new(5_000, std::iter::empty())));
    }
}
