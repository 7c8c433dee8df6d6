//! Network traffic rates of simulated nodes.

use sim::forecast::Share;
use transport::{DATAGRAM_EXTRA, MESSAGE_EXTRA};
use world::Bytes;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Traffic {
    /// Includes encryption overhead and UDP and IPv4 headers, but not TCP overhead.
    pub(super) bytes_per_second: u64,
    pub(super) tenths_of_datagrams_per_second: u64,
}

impl Traffic {
    pub(super) fn sent(share: &Share) -> Self {
        Self::of(share, share.sent)
    }

    pub(super) fn received(share: &Share) -> Self {
        Self::of(share, share.received)
    }

    fn of(share: &Share, bytes: Bytes) -> Self {
        let each = |count: u64, extra: usize| count * extra as u64;
        let all = bytes.total()
            + each(bytes.datagrams, DATAGRAM_EXTRA)
            + each(bytes.streams, MESSAGE_EXTRA);
        let millis = u64::try_from(share.ran.as_millis()).expect("a run of a day at most");
        let per_second = |count: u64| count.saturating_mul(1_000) / millis.max(1);
        Self {
            bytes_per_second: per_second(all),
            tenths_of_datagrams_per_second: per_second(bytes.datagrams * 10),
        }
    }
}

/// Returns the median, the maximum and the node with the maximum, or `None` if `all` is empty.
pub(super) fn median_and_max(mut all: Vec<(u64, u32)>) -> Option<(u64, u64, u32)> {
    all.sort_by_key(|&(value, node)| (value, std::cmp::Reverse(node)));
    let (middle, _) = *all.get(all.len().div_ceil(2).checked_sub(1)?)?;
    let (most, node) = *all.last()?;
    Some((middle, most, node))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_node_with_the_most_is_named() {
        let all = vec![(5, 1), (9, 2), (9, 3), (1, 4)];
        assert_eq!(median_and_max(all), Some((5, 9, 2)));
        assert_eq!(median_and_max(vec![(7, 1)]), Some((7, 7, 1)));
        assert_eq!(median_and_max(Vec::new()), None);
    }
}
