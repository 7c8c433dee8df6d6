//! What a target takes on a node that only shows it, counted to the byte.
//!
//! A counting allocator under whole nodes in the simulator: the same fleet with twice as many
//! targets, and the difference is theirs. The counts are exact, and the same on every machine of
//! one word size. `ROUNDSMAN_SEEDS=3 cargo test -p roundsman-sim --test memory -- --nocapture` prints them.

use std::alloc::System;
use std::time::Duration;

use base::Time;
use sim::{Cluster, Scenario};
use stats_alloc::{INSTRUMENTED_SYSTEM, StatsAlloc};

#[global_allocator]
static COUNTED: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

/// The goal: so many bytes beside the definition's own.
const GOAL: f64 = 400.0;
/// What an allocator adds to each piece, on average: a header of eight bytes, and rounding up to
/// the next multiple of sixteen.
const PIECE: f64 = 8.0 + 7.5;

/// Bytes and pieces that are held now.
fn held() -> (usize, usize) {
    let stats = COUNTED.stats();
    (
        stats.bytes_allocated - stats.bytes_deallocated,
        stats.allocations - stats.deallocations,
    )
}

/// Plain targets, or ones with names of 40 characters, a label and a longer URL.
fn scenario(nodes: u32, targets: u32, is_rich: bool) -> Scenario {
    let target = match is_rich {
        true => "frontend.shop.eu-central.cloud1.host team=payments path=60",
        false => "host",
    };
    // The targets come after the nodes have met. Otherwise the order of their starts would decide
    // how many each owns for a moment, and keeps the capacity for.
    let name = target.split(' ').next().expect("a name");
    let text = format!(
        "seed 1\ndetail minimal\nnode n count={nodes} join=n1,n2,n3,n4,n5 file=first\n\
         target {target} count={targets} interval=10s\ntarget first\n\
         10s reload n1 targets={name}*\n30s reload * targets={name}*"
    );
    text.parse().expect("a valid scenario")
}

/// What a cluster holds once it has settled, in bytes with what the allocator adds.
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

/// Bytes for each of as many targets more, on each node: one target in `nodes` is its own.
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

/// Bytes per target that a node does not own, beside its definition's. Of 12 and of 24 nodes one
/// owns it; so the second takes less by a 24th of what owning takes, and the rest by another.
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
fn a_target_that_a_node_only_shows_takes_at_most_400_bytes_beside_its_definition() {
    // One test, because the allocator counts for all threads. Tables double at some of these sizes.
    // CI runs the first size, and the campaign all of them.
    let sizes = [(1_000, true), (1_000, false), (1_600, false)];
    for ((targets, is_rich), _) in sizes.into_iter().zip(world::seeds(1)) {
        let beside = beside(targets, is_rich);
        assert!(beside <= GOAL, "{targets} targets: {beside:.0} bytes");
    }
}
