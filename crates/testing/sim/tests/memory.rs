//! Measures the memory that a target takes on a node that is not the target's owner.
//!
//! Whole nodes run in the simulator under a counting allocator. The test measures a cluster, doubles its
//! number of targets, and divides the extra memory by the extra targets. The counts are exact, and equal on
//! all machines with the same word size. To print them, run
//! `ROUNDSMAN_SEEDS=3 cargo test -p roundsman-sim --test memory -- --nocapture`.

use std::alloc::System;
use std::time::Duration;

use base::Time;
use sim::{Cluster, Scenario};
use stats_alloc::{INSTRUMENTED_SYSTEM, StatsAlloc};

#[global_allocator]
static COUNTED: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

/// The most bytes that a target may take on a node other than its owner, not counting its definition.
const GOAL: f64 = 400.0;
/// The allocator's average overhead for each allocated piece of memory, in bytes. The allocator adds a header
/// of eight bytes, and rounds the size up to a multiple of sixteen.
const PIECE: f64 = 8.0 + 7.5;

/// Returns the heap memory that the process currently holds, as (bytes, number of allocations).
fn held() -> (usize, usize) {
    let stats = COUNTED.stats();
    (
        stats.bytes_allocated - stats.bytes_deallocated,
        stats.allocations - stats.deallocations,
    )
}

/// A cluster with `targets` targets. If `is_rich`, each has a 40-character name, a label and a longer URL.
fn scenario(nodes: u32, targets: u32, is_rich: bool) -> Scenario {
    let target = if is_rich {
        "frontend.shop.eu-central.cloud1.host team=payments path=60"
    } else {
        "host"
    };
    // Add the targets after the cluster has formed. Otherwise a node that starts early would briefly own
    // extra targets and keep the memory allocated for them, so the result would depend on the start order.
    let name = target.split(' ').next().expect("a name");
    let text = format!(
        "seed 1\ndetail minimal\nnode n count={nodes} join=n1,n2,n3,n4,n5 file=first\n\
         target {target} count={targets} interval=10s\ntarget first\n\
         10s reload n1 targets={name}*\n30s reload * targets={name}*"
    );
    text.parse().expect("a valid scenario")
}

/// The heap size of a settled cluster in bytes, including allocator overhead.
fn cluster(nodes: u32, targets: u32, is_rich: bool) -> f64 {
    let before = held();
    let mut cluster = Cluster::new(&scenario(nodes, targets, is_rich)).without_shared_files();
    cluster.run_until(Time::ZERO + Duration::from_secs(60));
    assert!(
        cluster
            .views()
            .all(|(_, view, _)| view.counts().up == targets as usize)
    );
    let after = held();
    (after.0 - before.0) as f64 + (after.1 - before.1) as f64 * PIECE
}

/// The bytes that one more target costs on each node, averaged over its owner and the other nodes.
fn more(targets: u32, nodes: u32, is_rich: bool) -> f64 {
    let few = cluster(nodes, targets, is_rich);
    let many = cluster(nodes, 2 * targets, is_rich);
    (many - few) / f64::from(targets * nodes)
}

fn definition_bytes(is_rich: bool) -> f64 {
    let target = &scenario(1, 1, is_rich).targets[0];
    let definition = sim::definition(&format!("{}1000", target.name).into(), target, 0);
    health::encode_definition(&definition).len() as f64
}

/// Returns the bytes that a target takes, beside its definition, on a node other than its owner. Every node
/// owns some targets, so this extrapolates from clusters of 12 and 24 nodes to a node that owns none.
#[expect(clippy::print_stdout, reason = "the figures are the result")]
fn beside(targets: u32, is_rich: bool) -> f64 {
    let (half, whole) = (more(targets, 12, is_rich), more(targets, 24, is_rich));
    let (each, own) = (2.0 * whole - half, 24.0 * (half - whole));
    let definition = definition_bytes(is_rich);
    let beside = each - definition;
    println!(
        "{targets} targets of {definition:.0} bytes, and as many more: each of these takes \
         {each:.0} bytes, {beside:.0} beside its definition; {own:.0} more where it is owned"
    );
    beside
}

#[test]
fn a_target_takes_at_most_400_bytes_plus_its_definition_on_a_non_owner() {
    // All sizes are in one test, because parallel tests would add to each other's allocation counts. The
    // sizes differ because a node's tables double their capacity at some target counts. The number of seeds
    // sets how many sizes run.
    let sizes = [(1_000, true), (1_000, false), (1_600, false)];
    for ((targets, is_rich), _) in sizes.into_iter().zip(world::seeds(2)) {
        let beside = beside(targets, is_rich);
        assert!(beside <= GOAL, "{targets} targets: {beside:.0} bytes");
    }
}
