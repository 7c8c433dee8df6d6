//! Injects faults into five real nodes, and verifies the effects at the targets.
//!
//! These tests are short. `cargo xtask bench fleet` runs their long form and prints each
//! requirement with its measurement. The bounds are product guarantees rather than speed
//! measurements, and are extended by the machine's own stalls (`machine.rs`). Start reading at
//! `course.rs`; the faults are in `loopback.rs`, `cuts.rs` and `versions.rs`. `sites.rs` spreads
//! the nodes over three sites, and `upgrade.rs` starts from the programs of earlier releases.

mod course;
mod cuts;
mod fleet;
mod ground;
mod internet;
mod loopback;
mod machine;
mod node;
mod report;
mod sites;
mod storm;
mod targets;
mod upgrade;
mod uplink;
mod versions;
mod watch;
mod webhook;
mod writer;
