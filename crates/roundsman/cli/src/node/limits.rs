//! Divides the process's file descriptors among its components.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The most descriptors that the cluster port uses, for inbound and outbound connections.
const CLUSTER: u64 = 580;

/// The descriptor budget of each component.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Limits {
    pub(super) descriptors: usize,
    pub(super) connections: usize,
    /// Concurrent checks.
    pub(super) in_flight: u32,
    /// Idle connections of targets with `keep_alive`.
    pub(super) idle: usize,
}

impl Limits {
    /// Raises the soft descriptor limit to the hard limit and divides it.
    pub(super) fn take(is_clustered: bool) -> Self {
        let limit = getrlimit(Resource::Nofile);
        let raised = Rlimit {
            current: limit.maximum,
            maximum: limit.maximum,
        };
        let descriptors = match setrlimit(Resource::Nofile, raised) {
            Ok(()) => limit.maximum,
            Err(_) => limit.current,
        };
        let descriptors = descriptors.unwrap_or(1 << 20);
        if is_clustered {
            // On a small machine the cluster gets an eighth: its connections are few and short.
            Self::of(descriptors - CLUSTER.min(descriptors / 8))
        } else {
            Self::of(descriptors)
        }
    }

    /// An eighth for the API, 48 for files and the runtime's own, two fifths of the rest for
    /// checks under way and the remainder for idle connections.
    fn of(descriptors: u64) -> Self {
        let descriptors = usize::try_from(descriptors)
            .unwrap_or(usize::MAX)
            .min(1 << 20);
        let connections = (descriptors / 8).clamp(8, 1_024);
        let probes = descriptors.saturating_sub(connections + 48).max(10);
        let in_flight = u32::try_from(probes / 5 * 2).expect("at most a million");
        Self {
            descriptors,
            connections,
            in_flight,
            idle: probes / 5 * 3,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_budgets_fit_the_limit() {
        for descriptors in [128, 256, 1_024, 20_000, 1 << 20] {
            let Limits {
                connections,
                in_flight,
                idle,
                ..
            } = Limits::of(descriptors);
            assert!(
                connections as u64 + u64::from(in_flight) + idle as u64 + 48 <= descriptors,
                "{descriptors}"
            );
            assert!(in_flight >= 10, "{descriptors}");
        }
    }

    #[test]
    fn ten_thousand_idle_connections_fit_twenty_thousand_descriptors() {
        assert!(Limits::of(20_000).idle >= 10_000);
    }
}
