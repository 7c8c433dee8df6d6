//! Whose fault it is that a name can't be found out: its own, or the name servers'.
//!
//! A resolver that lost its uplink answers every question with an error, and so does a sound one
//! whose question is about a broken domain. What happened to other names tells one from the other.
//! Start reading at [`Standing::is_own`].
//! Does not know what was asked or answered.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// Another name's failure says nothing after this long.
const LATELY: Duration = Duration::from_mins(1);

/// What happened lately, whichever name was asked for.
#[derive(Default)]
pub(crate) struct Standing(Mutex<Lately>);

#[derive(Default)]
struct Lately {
    told: Option<Instant>,
    /// The last failures of two different names.
    failed: [Option<(Instant, Box<str>)>; 2],
}

impl Standing {
    /// The servers told of a name: that it has addresses, or none.
    pub(crate) fn told(&self, now: Instant) {
        self.lock().told = Some(now);
    }

    /// Whether errors about `name` since `since` are the trouble of that name alone: others were
    /// told of since, or none has failed.
    pub(crate) fn is_own(&self, name: &str, since: Instant, now: Instant) -> bool {
        let mut lately = self.lock();
        let [first, second] = &mut lately.failed;
        if !matches!(first, Some((_, last)) if **last == *name) {
            *second = first.take();
        }
        *first = Some((now, name.into()));
        let is_alone = !matches!(second, Some((at, _)) if now.duration_since(*at) < LATELY);
        is_alone || lately.told.is_some_and(|told| told > since)
    }

    /// Whether any lookup succeeded in the `period` before `now`.
    pub(crate) fn has_resolved_within(&self, period: Duration, now: Instant) -> bool {
        self.lock()
            .told
            .is_some_and(|at| now.duration_since(at) < period)
    }

    fn lock(&self) -> MutexGuard<'_, Lately> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_are_the_servers_fault_when_several_names_fail_and_none_is_found() {
        let standing = Standing::default();
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        assert!(standing.is_own("a", at(1), at(1)), "nothing else failed");
        assert!(!standing.is_own("b", at(2), at(2)));
        assert!(!standing.is_own("a", at(1), at(3)));
        standing.told(at(4));
        assert!(
            standing.is_own("a", at(1), at(5)),
            "another was found since"
        );
        assert!(standing.is_own("b", at(2), at(6)));
        assert!(!standing.is_own("c", at(7), at(7)), "none was found since");
        assert!(
            standing.is_own("c", at(7), at(100)),
            "the others are long ago"
        );
    }
}
