//! Measures large clusters against their goals: memory per target, idle traffic, and whole runs.
//!
//! The nodes run in [`sim::Cluster`], in one thread. Traffic and simulated times are the same on
//! every machine; memory and wall time depend on this one.
#![expect(clippy::print_stdout, reason = "the figures are the result")]

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use base::Time;
use clap::{Parser, ValueEnum};
use rustix::time::{ClockId, clock_gettime};
use sim::scenario::{Action, FOREVER, Names, Step};
use sim::{Cluster, Record, Scenario, State};

/// Measures memory, idle traffic and whole runs of large clusters.
#[derive(Debug, Parser)]
struct Arguments {
    /// Run only these parts
    #[arg(long, value_delimiter = ',')]
    only: Vec<Part>,
    /// Clusters whose idle traffic is measured, as NODESxTARGETS
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "10x1000,10x100000,100x1000,100x10000,1000x1000,1000x10000"
    )]
    idle: Vec<String>,
    /// Clusters that run through outages and a node failure, as NODESxTARGETS
    #[arg(long, value_delimiter = ',', default_value = "100x100000,1000x10000")]
    runs: Vec<String>,
    /// Measure the memory of 50 nodes with this many targets, and with twice as many
    #[arg(long, default_value_t = 20_000)]
    memory: u32,
    /// Seconds between two checks of a target
    #[arg(long, default_value_t = 10)]
    interval: u64,
    /// Seconds within which a whole run must converge; its outages start then
    #[arg(long, default_value_t = 120)]
    warmup: u64,
    /// Use names of about 40 characters, a label and a long URL
    #[arg(long)]
    rich: bool,
    /// The source of all randomness
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Print progress after each simulated second
    #[arg(long)]
    verbose: bool,
}

/// What is measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Part {
    /// Bytes per target on a node
    Memory,
    /// Bytes per second that an idle node sends
    Idle,
    /// Startup, outages, a node failure and recovery
    Runs,
}

/// What encryption and the agent's, UDP and IP headers add to a packet (docs/internals/wire.md).
const OVERHEAD: u64 = 71 + 8 + 20;
const SECOND: Duration = Duration::from_secs(1);
const GIB: f64 = (1 << 30) as f64;
/// The variable from which glibc's allocator reads its settings at startup.
const TUNABLES: &str = "GLIBC_TUNABLES";
/// Caches more small blocks and keeps large ones, which makes a run of 1,000 nodes a fifth faster.
const FOR_MANY_NODES: &str = "glibc.malloc.tcache_count=2000:glibc.malloc.mmap_threshold=1073741824:glibc.malloc.trim_threshold=4294967296";

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    let wants = |part| arguments.only.is_empty() || arguments.only.contains(&part);
    let is_child = std::env::var_os(TUNABLES).is_some();
    if !is_child {
        println!("| what | goal | figure |\n|---|---|---|");
    }
    if wants(Part::Memory) {
        memory(&arguments)?;
    }
    for size in arguments.idle.iter().filter(|_| wants(Part::Idle)) {
        idle(Setup::parse(size, &arguments)?)?;
    }
    for size in arguments.runs.iter().filter(|_| wants(Part::Runs)) {
        if is_child {
            run(Setup::parse(size, &arguments)?)?;
        } else {
            run_in_child(size, &arguments)?;
        }
    }
    Ok(())
}

/// Gives a run its own peak memory and allocator settings.
fn run_in_child(size: &str, arguments: &Arguments) -> Result<()> {
    let mut command = std::process::Command::new(std::env::current_exe()?);
    command.args(["--only", "runs", "--runs", size]);
    command.arg(format!("--interval={}", arguments.interval));
    command.arg(format!("--warmup={}", arguments.warmup));
    command.arg(format!("--seed={}", arguments.seed));
    command.args(arguments.rich.then_some("--rich"));
    command.args(arguments.verbose.then_some("--verbose"));
    let status = command.env(TUNABLES, FOR_MANY_NODES).status()?;
    ensure!(status.success(), "{size}: {status}");
    Ok(())
}

/// The size and settings of one cluster.
#[derive(Clone, Copy, Debug)]
struct Setup<'a> {
    nodes: u32,
    targets: u32,
    arguments: &'a Arguments,
}

impl<'a> Setup<'a> {
    fn parse(size: &str, arguments: &'a Arguments) -> Result<Self> {
        let parts = size.split_once('x');
        let (nodes, targets) = parts.context("expected NODESxTARGETS, such as 10x1000")?;
        let (nodes, targets) = (nodes.parse()?, targets.parse()?);
        ensure!(nodes > 0 && targets > 0, "{size}: a count is zero");
        Ok(Self {
            nodes,
            targets,
            arguments,
        })
    }

    /// All nodes start at once, with every target in their config files.
    fn scenario(self) -> Result<Scenario> {
        let (nodes, targets) = (self.nodes, self.targets);
        let (seed, interval) = (self.arguments.seed, self.arguments.interval);
        let target = if self.arguments.rich {
            "frontend.shop.eu-central.cloud1.host team=payments path=60"
        } else {
            "host"
        };
        let text = format!(
            "seed {seed}
             detail minimal
             node n count={nodes} join=n1,n2,n3,n4,n5
             target {target} count={targets} interval={interval}s timeout={}s",
            interval.min(2)
        );
        Ok(text.parse()?)
    }

    /// Runs until every node shows every target in the same state, and returns the time. A
    /// hundredth of the rows may be stale: in a large cluster, some node always misses an update.
    fn converge(self, cluster: &mut Cluster, limit: Duration) -> Result<Duration> {
        let tolerated = u64::from(self.nodes) * u64::from(self.targets) / 100;
        loop {
            let elapsed = cluster.now().since(Time::ZERO);
            ensure!(elapsed < limit, "not converged after {limit:?}");
            self.run_until(cluster, limit.min(elapsed + SECOND * 10));
            let views = Views::of(cluster, self.targets);
            self.print_progress(cluster, &format!("{views:?}"));
            if views.complete == self.nodes && views.stale <= tolerated && views.differing == 0 {
                return Ok(cluster.now().since(Time::ZERO));
            }
        }
    }

    fn run_until(self, cluster: &mut Cluster, end: Duration) {
        while cluster.now() < Time::ZERO + end {
            cluster.run_until(cluster.now() + SECOND);
            if self.arguments.verbose {
                self.print_progress(cluster, "");
            }
        }
    }

    #[expect(clippy::print_stderr, reason = "large clusters take minutes")]
    fn print_progress(self, cluster: &Cluster, details: &str) {
        eprintln!(
            "{}x{}: {} s, {} s of CPU, {:.1} GiB {details}",
            self.nodes,
            self.targets,
            cluster.now().since(Time::ZERO).as_secs(),
            clock_gettime(ClockId::ProcessCPUTime).tv_sec,
            process_memory("VmRSS:").unwrap_or(0.0) / GIB
        );
    }
}

/// A summary of what the running nodes show.
#[derive(Debug, Default)]
struct Views {
    /// Nodes that show a status for every target.
    complete: u32,
    /// Stale rows on all nodes.
    stale: u64,
    /// Nodes that disagree with the first node about some target.
    differing: u32,
}

impl Views {
    fn of(cluster: &Cluster, targets: u32) -> Self {
        let (mut views, mut first) = (Self::default(), None);
        for (_, view, now) in cluster.views() {
            let rows = || view.rows(None);
            let is_stale = |row: &_| view.freshness(row, now).is_none_or(|it| it.is_stale);
            views.stale += rows().filter(|row| is_stale(row)).count() as u64;
            let known = rows().filter(|row| row.transition() > 0).count();
            views.complete += u32::from(known == targets as usize);
            let states: Vec<_> = rows().map(|row| (row.transition(), row.state())).collect();
            views.differing += u32::from(*first.get_or_insert_with(|| states.clone()) != states);
        }
        views
    }
}

/// Measures 50 nodes at two sizes. The difference is what the additional targets take.
fn memory(arguments: &Arguments) -> Result<()> {
    let setup = |targets| Setup::parse(&format!("50x{targets}"), arguments);
    let measure = |setup: Setup<'_>| {
        let before = process_memory("VmRSS:")?;
        let mut cluster = Cluster::new(&setup.scenario()?).without_shared_files();
        setup.converge(&mut cluster, Duration::from_mins(10))?;
        // The next cluster must not reuse this one's memory.
        std::mem::forget(cluster);
        anyhow::Ok(process_memory("VmRSS:")? - before)
    };
    let small = setup(arguments.memory)?;
    let (few, many) = (measure(small)?, measure(setup(2 * small.targets)?)?);
    let each = (many - few) / f64::from(small.targets) / f64::from(small.nodes);

    let target = &small.scenario()?.targets[0];
    let name = format!("{}{}", target.name, small.targets);
    let definition = sim::definition(&name.as_str().into(), target, 0);
    let encoded = health::encode_definition(&definition).len() as f64;
    // The definition and its name each have two reference counts.
    let inline = 4 * size_of::<usize>() + size_of_val(&definition);
    let parsed = (inline + name.len() + definition.probe.bytes().len()) as f64;
    row(
        "memory per target on one of 50 nodes, which owns a fiftieth of them",
        "≤ 400 bytes beside the definition",
        &format!(
            "{each:.0} bytes in all; {:.0} beside the encoded definition ({encoded:.0}), {:.0} beside that and the parsed one ({parsed:.0})",
            each - encoded,
            each - encoded - parsed
        ),
    );
    Ok(())
}

/// What all nodes have sent: datagrams, stream messages and bytes, and the bytes by protocol.
fn traffic(record: &Record) -> ([u64; 3], BTreeMap<&'static str, u64>) {
    let (mut totals, mut kinds) = ([0; 3], BTreeMap::new());
    for node in &record.nodes {
        totals[0] += node.sent.datagrams;
        totals[1] += node.sent.streams;
        totals[2] += node.sent.total();
        for (kind, bytes) in &node.sent_by_kind {
            *kinds.entry(*kind).or_default() += bytes;
        }
    }
    (totals, kinds)
}

fn idle(setup: Setup<'_>) -> Result<()> {
    const WINDOW: Duration = Duration::from_secs(30);
    let (nodes, targets) = (setup.nodes, setup.targets);
    let mut cluster = Cluster::new(&setup.scenario()?);
    // The last changes are still gossiped for some seconds.
    let start = setup.converge(&mut cluster, Duration::from_mins(10))? + SECOND * 30;
    setup.run_until(&mut cluster, start);
    let before = traffic(cluster.record());
    setup.run_until(&mut cluster, start + WINDOW);
    let after = traffic(cluster.record());

    let rate = |count: u64| count as f64 / f64::from(nodes) / WINDOW.as_secs_f64();
    let [datagrams, streams, bytes] = [0, 1, 2].map(|it| after.0[it] - before.0[it]);
    let kinds = after.1.iter().map(|(kind, bytes)| {
        let earlier = before.1.get(kind).unwrap_or(&0);
        format!("{kind} {:.0}", rate(bytes - earlier))
    });
    let goal = match nodes {
        0..=10 => 2,
        11..=100 => 10,
        _ => 40,
    };
    row(
        &format!("idle, {nodes} nodes, {targets} targets: sent per node"),
        &format!("≤ {goal} kB/s"),
        &format!(
            "{:.0} bytes/s with encryption, UDP and IP; {:.0} without ({}); {:.1} datagrams/s, {:.2} stream messages/s",
            rate(bytes + (datagrams + streams) * OVERHEAD),
            rate(bytes),
            kinds.collect::<Vec<_>>().join(", "),
            rate(datagrams),
            rate(streams)
        ),
    );
    Ok(())
}

/// After the warmup, 20 targets fail for 90 s. The last node is killed 30 s into their outage.
fn run(setup: Setup<'_>) -> Result<()> {
    let (nodes, targets) = (setup.nodes, setup.targets);
    let start = Duration::from_secs(setup.arguments.warmup);
    let [kill, recovery, end] = [30, 90, 180].map(|seconds| start + SECOND * seconds);
    let outages = 20.min(targets);
    let failing: Vec<u32> = (0..outages).map(|it| it * (targets / outages)).collect();
    let mut scenario = setup.scenario()?;
    let target = scenario.targets[0].clone();
    let names = failing
        .iter()
        .map(|it| format!("{}{}", target.name, it + 1));
    scenario.steps = vec![
        Step::new(
            (start, recovery),
            Action::Refuse,
            &names.collect::<Names>().0,
        ),
        Step::new((kill, FOREVER), Action::Kill, &format!("n{nodes}")),
    ];

    let begin = Instant::now();
    let mut cluster = Cluster::new(&scenario);
    let converged = setup.converge(&mut cluster, start);
    let converged = converged.context("the outages would start too early; raise --warmup")?;
    let startup = begin.elapsed();
    setup.run_until(&mut cluster, end);
    let (wall, name) = (
        begin.elapsed(),
        format!("{nodes} nodes × {targets} targets"),
    );
    row(
        &format!("{name}: {} simulated seconds", end.as_secs()),
        "runs to the end",
        &format!(
            "{:.0} s in all, {} s of CPU; converged at {} s after {:.0} s; then {:.0} s per simulated minute; peak memory {:.1} GiB",
            wall.as_secs_f64(),
            clock_gettime(ClockId::ProcessCPUTime).tv_sec,
            converged.as_secs(),
            startup.as_secs_f64(),
            (wall - startup).div_duration_f64(end - converged) * 60.0,
            process_memory("VmHWM:")? / GIB
        ),
    );

    let record = cluster.record();
    let [start, kill, recovery] = [start, kill, recovery].map(|it| Time::ZERO + it);
    let events = record.nodes.iter().flat_map(|node| &node.events);
    let (downs, false_alarms): (Vec<&sim::Event>, Vec<_>) = events
        .filter(|it| it.to == Some(State::Down))
        .partition(|it| {
            (start..recovery).contains(&it.at) && failing.contains(&(it.target as u32))
        });
    let slowest = downs.iter().map(|it| it.at.since(start)).max();
    let bound = target.interval * 3 + target.timeout * 2 + SECOND * 2;
    row(
        &format!("{name}: {outages} outages, `down` on every node"),
        &format!("≤ {} s", bound.as_secs()),
        &format!(
            "{:.1} s; {} events (the surviving nodes must have {})",
            slowest.unwrap_or_default().as_secs_f64(),
            downs.len(),
            outages * (nodes - 1)
        ),
    );

    let (mut owned, mut unchecked, mut gap) = (0, 0, Duration::ZERO);
    for probes in &record.probes {
        let checks = probes.iter().filter(|it| !it.is_vote);
        let last = checks.clone().rfind(|it| it.at <= kill);
        owned += u32::from(last.is_some_and(|it| u32::from(it.node) == nodes - 1));
        unchecked += u32::from(checks.clone().next().is_none());
        // A target that is never checked again has a gap until the end.
        let times = checks.map(|it| it.at).chain([cluster.now()]);
        let pairs = times.clone().zip(times.skip(1)).filter(|it| it.1 > start);
        gap = pairs.map(|(a, b)| b.since(a)).fold(gap, Duration::max);
    }
    row(
        &format!("{name}: a node with {owned} targets is killed"),
        "detection + grace + one interval",
        &format!("longest gap between two checks {:.1} s", gap.as_secs_f64()),
    );

    let Views {
        differing, stale, ..
    } = Views::of(&cluster, targets);
    let probes = record.probes.iter().flatten();
    let votes = probes.clone().filter(|it| it.is_vote).count();
    row(
        &format!("{name}: at the end"),
        "0, 0, 0, 0",
        &format!(
            "{} false alarms, {unchecked} never checked, {differing} nodes differ, {stale} stale; {} checks, {votes} votes",
            false_alarms.len(),
            probes.count() - votes
        ),
    );
    ensure!(false_alarms.is_empty(), "there were false alarms");
    ensure!(differing == 0, "the nodes disagree at the end");
    ensure!(unchecked == 0, "some targets were never checked");
    Ok(())
}

fn row(what: &str, goal: &str, figure: &str) {
    println!("| {what} | {goal} | {figure} |");
}

/// A field of `/proc/self/status`, in bytes.
fn process_memory(field: &str) -> Result<f64> {
    let status = std::fs::read_to_string("/proc/self/status")?;
    let line = status.lines().find_map(|line| line.strip_prefix(field));
    let kib = line.with_context(|| format!("no {field}"))?;
    Ok(kib.trim().trim_end_matches(" kB").parse::<f64>()? * 1_024.0)
}
