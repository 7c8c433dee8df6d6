//! Injects faults into five real nodes, and verifies the effects at the targets.
//!
//! These tests are short. `cargo xtask bench fleet` runs their long form and prints each
//! requirement with its measurement. The bounds are product guarantees rather than speed
//! measurements, and are extended by the machine's own stalls (`stalls.rs`). Start reading at
//! `scenario.rs`; the faults are in `loopback.rs` and `partitions.rs`. `sites.rs`
//! spreads the nodes over three sites, and `upgrade.rs` starts from the program of the last release.
//! `soak.rs` and `wear.rs` measure what nodes use in the long run.

mod chaos;
mod fleet;
mod gaps;
mod internet;
mod loopback;
mod monitor;
mod network;
mod partitions;
mod report;
mod responses;
mod scenario;
mod sites;
mod soak;
mod stalls;
#[path = "../support/mod.rs"]
mod support;
mod upgrade;
mod uplink;
mod wear;
mod writer;
