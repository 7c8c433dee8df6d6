//! Decides whether a failed lookup is caused by the name or by the name servers.
//!
//! A resolver without an uplink returns the same errors as a healthy resolver does for a broken
//! domain. Recent results for other names distinguish the two. Such a resolver still knows the
//! names of its own network, so those prove nothing about other names.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use crate::lock;

/// Older failures of other names are ignored.
const WINDOW: Duration = Duration::from_mins(1);

/// The results of recent lookups for all names.
#[derive(Default)]
pub(crate) struct LookupHistory(Mutex<State>);

#[derive(Default)]
struct State {
    /// The last conclusive response, and the last with an address outside the private ranges.
    resolved: [Option<Instant>; 2],
    /// The last failures of two different names.
    failed: [Option<(Instant, Box<str>)>; 2],
}

impl LookupHistory {
    /// Records a conclusive response, positive or negative.
    pub(crate) fn resolved(&self, is_public: bool, now: Instant) {
        lock(&self.0).resolved[..=usize::from(is_public)].fill(Some(now));
    }

    /// Records a failure of `name`, which has been failing since `since`. Returns true if no other
    /// name failed recently, or if another name has resolved since then.
    pub(crate) fn is_name_specific(
        &self,
        (name, is_public): (&str, bool),
        since: Instant,
        now: Instant,
    ) -> bool {
        let mut state = lock(&self.0);
        let [first, second] = &mut state.failed;
        if !matches!(first, Some((_, last)) if **last == *name) {
            *second = first.take();
        }
        *first = Some((now, name.into()));
        let is_alone = !matches!(second, Some((at, _)) if now.duration_since(*at) < WINDOW);
        is_alone || state.resolved[usize::from(is_public)] > Some(since)
    }

    /// Whether any lookup succeeded in the `period` before `now`.
    pub(crate) fn has_resolved_within(
        &self,
        is_public: bool,
        period: Duration,
        now: Instant,
    ) -> bool {
        lock(&self.0).resolved[usize::from(is_public)]
            .is_some_and(|at| now.duration_since(at) < period)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn servers_are_blamed_if_several_names_fail_and_none_resolves() {
        let history = LookupHistory::default();
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        assert!(
            history.is_name_specific(("a", true), at(1), at(1)),
            "nothing else failed"
        );
        assert!(!history.is_name_specific(("b", true), at(2), at(2)));
        assert!(!history.is_name_specific(("a", true), at(1), at(3)));
        history.resolved(true, at(4));
        assert!(
            history.is_name_specific(("a", true), at(1), at(5)),
            "another name resolved since"
        );
        assert!(history.is_name_specific(("b", true), at(2), at(6)));
        assert!(
            !history.is_name_specific(("c", true), at(7), at(7)),
            "no name resolved since"
        );
        assert!(
            history.is_name_specific(("c", true), at(7), at(100)),
            "the other failures are old"
        );
    }
}
