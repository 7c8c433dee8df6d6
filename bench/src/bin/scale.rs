//! Measures the traffic of an idle node in large clusters.
//!
//! The nodes run in [`sim::Cluster`], so the results do not depend on the machine.
#![expect(clippy::print_stdout, reason = "the figures are the result")]

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use base::Time;
use clap::Parser;
use sim::{Cluster, Record, Scenario};

/// Measures the traffic of an idle node in simulated clusters.
#[derive(Debug, Parser)]
struct Arguments {
    /// Cluster sizes, as NODESxTARGETS
    #[arg(long, value_delimiter = ',', value_parser = parse_size, default_value = "10x10000,100x10000")]
    sizes: Vec<(u32, u32)>,
    /// Check interval
    #[arg(long, value_name = "SECONDS", default_value_t = 60)]
    interval: u64,
}

/// What encryption and the agent's, UDP and IP headers add to a packet (docs/internals/wire.md).
const OVERHEAD: u64 = 71 + 8 + 20;
/// How long the traffic is counted.
const WINDOW: Duration = Duration::from_secs(30);

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    println!(
        "| Nodes | Targets | Sent per node | Datagrams per second | Stream messages per second \
         | Payload bytes per second |\n|---|---|---|---|---|---|"
    );
    for (nodes, targets) in arguments.sizes {
        measure(nodes, targets, arguments.interval)?;
    }
    Ok(())
}

fn parse_size(text: &str) -> Result<(u32, u32)> {
    let parts = text.split_once('x');
    let (nodes, targets) = parts.context("expected NODESxTARGETS, such as 10x1000")?;
    let (nodes, targets) = (nodes.parse()?, targets.parse()?);
    ensure!(nodes > 0 && targets > 0, "a count is zero");
    Ok((nodes, targets))
}

/// Starts all nodes at once, with every target in their config files, and prints one row.
fn measure(nodes: u32, targets: u32, interval_s: u64) -> Result<()> {
    let scenario = format!(
        "seed 1
         detail minimal
         node n count={nodes} join=n1,n2,n3,n4,n5
         target host count={targets} interval={interval_s}s timeout={}s",
        interval_s.min(2)
    );
    let mut cluster = Cluster::new(&scenario.parse::<Scenario>()?);
    while !has_converged(&cluster, nodes, targets) {
        let elapsed = cluster.now().since(Time::ZERO);
        ensure!(elapsed.as_secs() < 600, "not converged after {elapsed:?}");
        cluster.run_until(cluster.now() + Duration::from_secs(10));
    }
    // The last changes are still gossiped for some seconds.
    cluster.run_until(cluster.now() + Duration::from_secs(30));
    let before = Traffic::of(cluster.record());
    cluster.run_until(cluster.now() + WINDOW);
    let after = Traffic::of(cluster.record());

    let rate = |count: u64| count as f64 / f64::from(nodes) / WINDOW.as_secs_f64();
    let datagrams = after.datagrams - before.datagrams;
    let streams = after.streams - before.streams;
    let bytes = after.bytes - before.bytes + (datagrams + streams) * OVERHEAD;
    let kinds = after.bytes_by_kind.iter().map(|(kind, bytes)| {
        let earlier = before.bytes_by_kind.get(kind).unwrap_or(&0);
        format!("{kind} {:.0}", rate(bytes - earlier))
    });
    println!(
        "| {nodes} | {targets} | {:.1} kB/s | {:.1} | {:.2} | {} |",
        rate(bytes) / 1e3,
        rate(datagrams),
        rate(streams),
        kinds.collect::<Vec<_>>().join(", ")
    );
    Ok(())
}

/// Whether every node shows every target in the same state. A hundredth of the rows may be stale:
/// in a large cluster, some node always misses an update.
fn has_converged(cluster: &Cluster, nodes: u32, targets: u32) -> bool {
    let (mut agreeing, mut stale, mut first) = (0, 0, None);
    for (_, view, now) in cluster.views() {
        let rows = || view.rows(None);
        let is_stale = |row: &_| view.freshness(row, now).is_none_or(|it| it.is_stale);
        stale += rows().filter(|row| is_stale(row)).count() as u64;
        let known = rows().filter(|row| row.transition() > 0).count();
        let states: Vec<_> = rows().map(|row| (row.transition(), row.state())).collect();
        let agrees = *first.get_or_insert_with(|| states.clone()) == states;
        agreeing += u32::from(agrees && known == targets as usize);
    }
    agreeing == nodes && stale <= u64::from(nodes) * u64::from(targets) / 100
}

/// What all nodes have sent so far.
#[derive(Debug, Default)]
struct Traffic {
    datagrams: u64,
    streams: u64,
    bytes: u64,
    bytes_by_kind: BTreeMap<&'static str, u64>,
}

impl Traffic {
    fn of(record: &Record) -> Self {
        let mut traffic = Self::default();
        for node in &record.nodes {
            traffic.datagrams += node.sent.datagrams;
            traffic.streams += node.sent.streams;
            traffic.bytes += node.sent.total();
            for (kind, bytes) in &node.sent_by_kind {
                *traffic.bytes_by_kind.entry(*kind).or_default() += bytes;
            }
        }
        traffic
    }
}
