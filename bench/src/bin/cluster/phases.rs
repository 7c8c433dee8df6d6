//! What each phase does to a cluster, when it has finished, and what it has cost.
//!
//! A phase first waits for the target server or the webhook, which costs the nodes nothing, and
//! only then polls the nodes.

use std::collections::BTreeMap;
use std::mem;
use std::time::{Duration, Instant};

use anyhow::Result;
use roundsman_bench::wire::now_ns;
use testkit::account;

use crate::cluster::Cluster;
use crate::monitor::loop_seconds;
use crate::report::{Measurement, Usage};
use crate::scenario::{FAILING_TENTHS, Phase, revision_label, target_name};

/// Runs one phase. An error means that the run cannot continue.
pub(crate) fn measure(cluster: &mut Cluster, phase: Phase) -> Result<Measurement> {
    let sent_before = bytes_sent(cluster, phase);
    let mut before = BTreeMap::new();
    cluster.update()?;
    for node in &cluster.nodes {
        account::reset_peak(node.pid())?;
        before.insert(node.pid(), usage(node.pid())?);
    }
    let (began, checks_before) = (Instant::now(), cluster.gaps.checks());
    let default_timeout_s = 4 * cluster.scenario.interval_s + 120;
    let timeout_s = cluster.setup.timeout_s.unwrap_or(default_timeout_s);
    cluster.deadline = began + Duration::from_secs(timeout_s.into());

    let mut found = Measurement::default();
    found.is_finished = run(cluster, phase, &mut found)?;

    cluster.update()?;
    for node in &cluster.nodes {
        let before = before.remove(&node.pid()).unwrap_or_default();
        found.nodes.push(usage(node.pid())?.since(&before));
    }
    let alerts = mem::take(&mut *cluster.setup.webhook.alerts());
    Ok(Measurement {
        phase,
        seconds: began.elapsed().as_secs_f64(),
        checks: cluster.gaps.checks() - checks_before,
        longest_gap_s: cluster.gaps.take_longest_s(now_ns()),
        stalls: cluster.monitor.take_stalls(),
        false_deaths: mem::take(&mut cluster.logged.false_deaths),
        warnings: mem::take(&mut cluster.logged.warnings),
        alerts_of_failing: alerts.of_failing,
        alerts_of_others: alerts.of_others,
        sent_bytes: sent_before.and_then(|before| {
            let after = bytes_sent(cluster, phase)?.into_iter();
            let sent = after.map(|(pid, bytes)| bytes - before.get(&pid).unwrap_or(&0));
            Some(sent.sum())
        }),
        ..found
    })
}

fn usage(pid: u32) -> Result<Usage> {
    Ok(Usage {
        cpu_s: account::cpu_seconds(pid),
        loop_s: loop_seconds(pid),
        written_bytes: account::bytes_written(pid)?,
        rss_kib: account::rss_kib(pid),
        peak_kib: account::peak_kib(pid),
    })
}

/// The traffic counter of each node by process id, if it can be read.
fn bytes_sent(cluster: &Cluster, phase: Phase) -> Option<BTreeMap<u32, u64>> {
    // With several zones, a scrape fills a cache that would count as steady memory.
    let would_distort = cluster.scenario.zones > 1 && matches!(phase, Phase::Cold | Phase::Steady);
    if cluster.scenario.nodes == 1 || would_distort {
        return None;
    }
    let (nodes, deadline) = (
        cluster.nodes.iter(),
        Instant::now() + Duration::from_secs(60),
    );
    nodes
        .map(|node| Some((node.pid(), node.api.bytes_sent(deadline).ok()?)))
        .collect()
}

/// Returns whether the phase finished before its deadline.
fn run(cluster: &mut Cluster, phase: Phase, found: &mut Measurement) -> Result<bool> {
    match phase {
        Phase::Cold => cold(cluster),
        Phase::Steady => {
            cluster.sleep(Duration::from_secs(cluster.setup.steady_s.into()))?;
            Ok(true)
        }
        Phase::Reads => reads(cluster, found),
        Phase::Reload => reload(cluster, found),
        Phase::Outage => outage(cluster),
        Phase::Recovery => recovery(cluster),
        Phase::Join => join(cluster, found),
        Phase::Kill => kill(cluster, found),
    }
}

fn cold(cluster: &mut Cluster) -> Result<bool> {
    for _ in 0..cluster.scenario.nodes {
        cluster.start_node()?;
    }
    Ok(all_are_checked_again(cluster)? && all_are_ready(cluster)? && all_show(cluster, 0)?)
}

fn reads(cluster: &mut Cluster, found: &mut Measurement) -> Result<bool> {
    // A node may cache the counts of an earlier poll for 50 µs per target.
    cluster.sleep(Duration::from_micros(50) * cluster.scenario.targets)?;
    let cost = |path| cluster.nodes[0].cost_of(path, cluster.deadline);
    match cost("/").and_then(|page| Ok((page, cost("/metrics")?))) {
        Ok(costs) => found.reads_cpu_s = Some(costs),
        Err(error) => found.note = format!("{error:#}"),
    }
    Ok(found.reads_cpu_s.is_some())
}

fn reload(cluster: &mut Cluster, found: &mut Measurement) -> Result<bool> {
    let label = revision_label(cluster.write_config()?);
    let (began, path) = (Instant::now(), format!("/v1/targets/{}", target_name(0)));
    if let Err(error) = cluster.nodes[0].api.reload(cluster.deadline) {
        // The node may still complete a reload whose request has timed out.
        found.note = format!("POST /-/reload: {error:#}; ");
    }
    // The peers are a moment behind the first node, so a long pause would be most of the result.
    let is_applied = cluster.poll_every(Duration::from_millis(50), |node, deadline| {
        let target = node.api.json(&path, deadline);
        target.is_ok_and(|target| target["labels"]["team"] == *label)
    })?;
    if is_applied {
        found.note += &format!("on all nodes in {:.1} s", began.elapsed().as_secs_f64());
        // A stall may follow the first visible change, and it takes seconds to cause a death.
        cluster.sleep(Duration::from_secs(10))?;
    }
    Ok(is_applied)
}

fn outage(cluster: &mut Cluster) -> Result<bool> {
    let (failing, webhook) = (cluster.scenario.failing(), &cluster.setup.webhook);
    cluster
        .targets
        .fail(FAILING_TENTHS, cluster.scenario.targets)?;
    let is_notified = cluster.wait(|_| webhook.alerts().down.len() >= failing as usize)?;
    Ok(is_notified && all_show(cluster, failing)?)
}

fn recovery(cluster: &mut Cluster) -> Result<bool> {
    let (failing, webhook) = (cluster.scenario.failing(), &cluster.setup.webhook);
    cluster.targets.fail(0, cluster.scenario.targets)?;
    let is_notified = cluster.wait(|_| webhook.alerts().recovered.len() >= failing as usize)?;
    Ok(is_notified && all_show(cluster, 0)?)
}

fn join(cluster: &mut Cluster, found: &mut Measurement) -> Result<bool> {
    let began = Instant::now();
    cluster.start_node()?;
    if !all_are_ready(cluster)? {
        return Ok(false);
    }
    found.note = format!("ready in {:.1} s", began.elapsed().as_secs_f64());
    Ok(all_are_checked_again(cluster)? && all_show(cluster, 0)?)
}

fn kill(cluster: &mut Cluster, found: &mut Measurement) -> Result<bool> {
    let name = cluster.kill_node()?;
    if !cluster.wait(|cluster| cluster.logged.detected.contains_key(&name))? {
        return Ok(false);
    }
    let delay = cluster.logged.detected[&name] - cluster.logged.killed[&name];
    found.note = format!("detected in {:.1} s", delay.as_secs_f64());
    // Without its only node, a zone no longer checks, and the targets need not be shown as up.
    let may_lose_a_zone = cluster.scenario.zones > 1;
    Ok(all_are_checked_again(cluster)? && (may_lose_a_zone || all_show(cluster, 0)?))
}

/// Waits until every target has received another check.
fn all_are_checked_again(cluster: &mut Cluster) -> Result<bool> {
    let since_ns = now_ns();
    cluster.wait(|cluster| cluster.gaps.unchecked(since_ns) == 0)
}

fn all_are_ready(cluster: &mut Cluster) -> Result<bool> {
    cluster.poll(|node, deadline| node.api.download("/readyz", deadline).is_ok())
}

/// Waits until every node has shown `down` targets as down and all others as up.
fn all_show(cluster: &mut Cluster, down: u32) -> Result<bool> {
    let up = cluster.scenario.targets - down;
    cluster.poll(|node, deadline| {
        let summary = node.api.json("/v1/summary", deadline).unwrap_or_default();
        summary["counts"]["up"] == up && summary["counts"]["down"] == down
    })
}
