//! Decides whether a failed lookup is caused by the name or by the name servers.
//!
//! A resolver without an uplink returns the same errors as a healthy resolver does for a broken
//! domain. Recent results for other names distinguish the two. Such a resolver still knows the
//! names of its own network, so those do not excuse it if several public domains fail.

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
    names: Failures,
    public_domains: Failures,
}

/// The last failures of two different names.
#[derive(Default)]
struct Failures([Option<(Instant, Box<str>)>; 2]);

impl Failures {
    /// Records a failure, and returns whether another name has failed recently.
    fn has_other(&mut self, name: &str, now: Instant) -> bool {
        let [first, second] = &mut self.0;
        if !matches!(first, Some((_, last)) if **last == *name) {
            *second = first.take();
        }
        *first = Some((now, name.into()));
        matches!(second, Some((at, _)) if now.duration_since(*at) < WINDOW)
    }
}

/// Approximates the registered domain: the last two labels, or three as in `shop.co.uk`.
fn domain_of(name: &str) -> &str {
    let name = name.trim_end_matches('.');
    let mut lengths = name.rsplit('.').map(str::len);
    let is_nested = matches!((lengths.next(), lengths.next()), (Some(2), Some(..=3)));
    let dot = name.rmatch_indices('.').nth(1 + usize::from(is_nested));
    dot.map_or(name, |(at, _)| &name[at + 1..])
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
        let needs_public = is_public && state.public_domains.has_other(domain_of(name), now);
        !state.names.has_other(name, now) || state.resolved[usize::from(needs_public)] > Some(since)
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
    fn a_local_name_is_enough_to_blame_a_single_domain() {
        for (names, is_domain_blamed) in [
            (["www.shop.test.", "api.eu.shop.test."], true),
            (["shop.co.uk.", "api.shop.co.uk."], true),
            (["shop.co.uk.", "blog.co.uk."], false),
        ] {
            let (history, start) = (LookupHistory::default(), Instant::now());
            let later = start + Duration::from_secs(1);
            history.resolved(false, later);
            let blamed = names.map(|name| history.is_name_specific((name, true), start, later));
            assert_eq!(blamed[1], is_domain_blamed, "{names:?}");
        }
    }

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
