//! Decides whether a view includes a given write, for reads with `min_version`.
//!
//! It does once this node's disk records the write as seen: when it or a write that superseded it arrives, or
//! when its origin is retired. The rows are then at least as new as the write (docs/internals/freshness.md).

use base::Version;

use super::View;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reach {
    /// The view includes the write, or one that superseded it.
    Shown,
    /// The view includes other writes of the same origin, but not this one.
    Behind {
        /// The view includes all of the origin's writes up to this sequence number.
        upto: u64,
        /// The highest sequence number of the origin that the view includes.
        last: u64,
    },
    /// This node knows no write of this origin.
    Unknown,
}

impl View {
    #[must_use]
    pub fn reach(&self, write: Version) -> Reach {
        if write.seq == 0 {
            // Sequence number 0 is the version of a node that has not written anything yet.
            return Reach::Shown;
        }

        let Some(cluster_view) = self.cluster() else {
            // A view that was built directly from rows has no cluster state, so compare with `self.version`.
            let own = self.version;
            return if own.origin != write.origin {
                Reach::Unknown
            } else if write.seq <= own.seq {
                Reach::Shown
            } else {
                Reach::Behind {
                    upto: own.seq,
                    last: own.seq,
                }
            };
        };

        // A client may hold a version that was taken from the event counter of a standalone node (`own`).
        if cluster_view.own.origin == write.origin && write.seq <= cluster_view.own.seq {
            return Reach::Shown;
        }

        let origins = cluster_view
            .seen
            .seen
            .iter()
            .chain(&cluster_view.seen.retired);
        let mut of_origin = origins.filter(|(origin, _)| *origin == write.origin);
        match of_origin.next() {
            Some((_, seen)) if seen.has(write.seq) => Reach::Shown,
            Some((_, seen)) => Reach::Behind {
                upto: seen.prefix(),
                last: seen.last(),
            },
            None => Reach::Unknown,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use base::Origin;

    use super::*;
    use crate::cluster::ClusterView;

    const ANN: Origin = Origin(1);
    const BOB: Origin = Origin(2);
    const EVE: Origin = Origin(3);

    fn write(origin: Origin, seq: u64) -> Version {
        Version { origin, seq }
    }

    /// A view that has Ann's writes 1 to 4 and 7, and Bob's writes 1 to 5. Bob's origin is no longer in use.
    fn view() -> View {
        let mut anns = store::Seen::up_to(4);
        anns.add(7, 7);
        let seen = store::Vector {
            seen: vec![(ANN, anns)],
            retired: vec![(BOB, store::Seen::up_to(5))],
        };
        View::empty().with_cluster(Arc::new(ClusterView {
            seen: seen.into(),
            ..ClusterView::default()
        }))
    }

    #[test]
    fn a_view_includes_every_received_write() {
        for (origin, seq) in [(ANN, 0), (ANN, 1), (ANN, 4), (ANN, 7), (BOB, 5), (EVE, 0)] {
            assert_eq!(view().reach(write(origin, seq)), Reach::Shown, "{seq}");
        }
    }

    #[test]
    fn a_view_lacks_a_missing_write_even_if_a_later_write_of_that_origin_has_arrived() {
        let behind = Reach::Behind { upto: 4, last: 7 };
        for seq in [5, 6, 8, u64::MAX] {
            assert_eq!(view().reach(write(ANN, seq)), behind, "{seq}");
        }
    }

    #[test]
    fn a_view_includes_no_unseen_write_of_a_retired_or_unknown_origin() {
        let behind = Reach::Behind { upto: 5, last: 5 };
        assert_eq!(view().reach(write(BOB, 6)), behind);
        assert_eq!(view().reach(write(EVE, 1)), Reach::Unknown);
    }

    #[test]
    fn a_view_includes_a_write_by_a_standalone_node_of_an_older_release() {
        let cluster_view = ClusterView {
            own: write(BOB, 3),
            ..ClusterView::default()
        };
        let view = View::empty().with_cluster(Arc::new(cluster_view));
        assert_eq!(view.reach(write(BOB, 3)), Reach::Shown);
        assert_eq!(view.reach(write(BOB, 4)), Reach::Unknown);
    }
}
