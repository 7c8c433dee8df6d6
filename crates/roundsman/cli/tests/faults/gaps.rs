//! Finds the times in which a target received no request.

use std::time::{Duration, Instant};

use crate::support::targets::Targets;

/// The time between two requests to a target.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Gap {
    pub(crate) target: usize,
    pub(crate) from: Instant,
    pub(crate) until: Instant,
}

impl Gap {
    /// A target's longest gap in this span. Both ends count as requests, so a gap at an edge is
    /// measured as far as it lies within the span.
    pub(crate) fn longest(targets: &Targets, target: usize, from: Instant, until: Instant) -> Self {
        let requests = targets.requests(target).into_iter().map(|(at, _)| at);
        let within = requests.filter(|at| (from..until).contains(at));
        let times: Vec<Instant> = [from].into_iter().chain(within).chain([until]).collect();
        let gaps = times.windows(2).map(|pair| Self {
            target,
            from: pair[0],
            until: pair[1],
        });
        gaps.max_by_key(Self::length).expect("a span has two ends")
    }

    pub(crate) fn length(&self) -> Duration {
        self.until - self.from
    }

    /// The requests around the gap: their times relative to `zero`, and their nodes.
    pub(crate) fn surroundings(&self, targets: &Targets, zero: Instant) -> String {
        let margin = Duration::from_secs(3);
        let requests = targets.requests(self.target).into_iter();
        let near = requests.filter(|(at, _)| *at + margin > self.from && *at < self.until + margin);
        let texts = near.map(|(at, by)| format!("{:.2} n{by}", (at - zero).as_secs_f64()));
        texts.collect::<Vec<_>>().join(", ")
    }
}
