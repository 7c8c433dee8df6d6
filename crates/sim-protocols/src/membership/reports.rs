//! Measurements of the membership protocol, each a pure function of its seeds.
//!
//! They use LAN delays (0.2 to 2 ms) and simulated time, and observe nodes only through their
//! reports. `membership_sim` in `bench` compares the results with the goals.

mod cluster;
mod measures;

pub use cluster::{Cluster, Spans};
pub use measures::{
    Idle, Stalls, crash_known_to_all, description_spread, heals_after, idle, joined_by_all, stalls,
};
