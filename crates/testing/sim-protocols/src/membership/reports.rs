//! Measurements of the membership protocol, each a pure function of its seeds.
//!
//! They use LAN delays (0.2 to 2 ms) and simulated time, and observe nodes only through their
//! reports. The tests compare the results with the goals, and `membership_sim` in `bench` prints some.

mod cluster;
mod measures;

pub use cluster::{Cluster, Spans};
pub use measures::{Stalls, crash_known_to_all, heals_after, joined_by_all, stalls};
