//! How the cost of a real node grows with its targets, and how much a small node writes.
//!
//! CPU time and written bytes come from the kernel; missed checks from the node's metrics.
#![expect(clippy::print_stdout, reason = "a tool for people")]

mod process;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, AtomicU32, Ordering::Relaxed};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::{Parser, ValueEnum};
use roundsman_bench::http::serve;
use serde_json::json;

use process::{Node, children_cpu_seconds, free_address, wait};

/// Measures the CPU time of a real node at several sizes, and its disk writes.
#[derive(Debug, Parser)]
struct Arguments {
    /// The roundsman binary
    #[arg(long, default_value = "target/release/roundsman")]
    binary: PathBuf,
    /// Numbers of targets; ratios are relative to the first
    #[arg(long, value_delimiter = ',', default_values_t = [10_000, 100_000])]
    sizes: Vec<u32>,
    /// What to measure
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "status,reload,outage,writes"
    )]
    parts: Vec<Part>,
    /// Regex silences during the outage
    #[arg(long, default_value_t = 1_000)]
    silences: u32,
    /// Check interval during the outage, in seconds
    #[arg(long, default_value_t = 25)]
    interval: u32,
    /// Minimum time to count writes, in seconds; 3600 gives a stable figure
    #[arg(long, default_value_t = 200)]
    writes_for: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Part {
    /// One `roundsman status`, in the client and the node
    Status,
    /// One reload that changes 1 % of the targets
    Reload,
    /// All targets fail at once, with regex silences and a webhook
    Outage,
    /// 50 targets at 10 s with 2 % failing checks, alone and on three nodes
    Writes,
}

/// CPU seconds, and details for the table.
type Cost = (f64, String);

fn main() -> Result<()> {
    let mut arguments = Arguments::parse();
    arguments.binary = arguments.binary.canonicalize().context("--binary")?;
    // These nodes are nearly idle, so they run during the other parts.
    let writes = arguments.parts.contains(&Part::Writes);
    let writes = writes
        .then(|| Writes::start(&arguments.binary))
        .transpose()?;
    println!("| part | targets | CPU-s | ratio | details |\n|---|---|---|---|---|");
    for part in &arguments.parts {
        let measure = match part {
            Part::Status => status,
            Part::Reload => reload,
            Part::Outage => outage,
            Part::Writes => continue,
        };
        let mut first = None;
        for &size in &arguments.sizes {
            let (cpu, details) = measure(&arguments, size)?;
            let ratio = cpu / *first.get_or_insert(cpu);
            println!("| {part:?} | {size} | {cpu:.3} | {ratio:.1} | {details} |");
        }
    }
    writes.map_or(Ok(()), |writes| writes.report(arguments.writes_for))
}

/// A config in which every hundredth target depends on `revision`.
fn config(defaults: &str, size: u32, server: SocketAddr, revision: u32) -> String {
    let target = |n: u32| {
        let (group, path) = (n / 10, if n.is_multiple_of(100) { revision } else { 0 });
        format!(
            "- {{ name: t{n}, http: \"http://{server}/{path}\", group: g{group}, labels: {{ host: web{n} }} }}\n"
        )
    };
    let targets: String = (0..size).map(target).collect();
    format!("defaults: {{ {defaults} }}\ntargets:\n{targets}")
}

/// Repeats `action` for 5 s. Returns the node's CPU time per run, less its background load, and
/// the number of runs.
fn repeat(node: &Node, mut action: impl FnMut(u32) -> Result<()>) -> Result<(f64, u32)> {
    sleep(Duration::from_secs(2));
    let before = node.cpu_seconds();
    sleep(Duration::from_secs(2));
    let background = (node.cpu_seconds() - before) / 2.0;
    let (before, began, mut runs) = (node.cpu_seconds(), Instant::now(), 0);
    while began.elapsed().as_secs() < 5 {
        runs += 1;
        action(runs)?;
    }
    let cpu = node.cpu_seconds() - before - background * began.elapsed().as_secs_f64();
    Ok((cpu / f64::from(runs), runs))
}

fn status(arguments: &Arguments, size: u32) -> Result<Cost> {
    let node = Node::start(
        &arguments.binary,
        &config("interval: 24h", size, serve(|_| 200)?, 0),
    )?;
    let before = children_cpu_seconds()?;
    let (server, runs) = repeat(&node, |_| {
        let mut command = Command::new(&arguments.binary);
        command
            .args(["status", "--api", &node.url])
            .stdout(Stdio::null());
        ensure!(command.status()?.success(), "roundsman status failed");
        Ok(())
    })?;
    let client = (children_cpu_seconds()? - before) / f64::from(runs);
    Ok((
        server + client,
        format!("node {server:.3}, client {client:.3}; mean of {runs} runs"),
    ))
}

fn reload(arguments: &Arguments, size: u32) -> Result<Cost> {
    let server = serve(|_| 200)?;
    let config = |revision| config("interval: 24h", size, server, revision);
    let node = Node::start(&arguments.binary, &config(0))?;
    let (cpu, runs) = repeat(&node, |run| node.reload(&config(run)))?;
    Ok((cpu, format!("mean of {runs} runs")))
}

fn outage(arguments: &Arguments, size: u32) -> Result<Cost> {
    let (status, requests) = (Arc::new(AtomicU16::new(200)), Arc::new(AtomicU32::new(0)));
    let (served, counter) = (Arc::clone(&status), Arc::clone(&requests));
    let server = serve(move |_| served.load(Relaxed))?;
    let sink = serve(move |_| {
        counter.fetch_add(1, Relaxed);
        200
    })?;
    let defaults = format!("interval: {}s, fall: 1", arguments.interval);
    let alerts = format!("alerts: [{{ name: hook, webhook: \"http://{sink}/\" }}]\n");
    // The targets come last, because creating a silence counts the targets that it matches.
    let config = |size| alerts.clone() + &config(&defaults, size, server, 0);
    let node = Node::start(&arguments.binary, &config(1))?;
    // No silence matches, so each has to be ruled out for every target.
    for n in 0..arguments.silences {
        let silence = json!({
            "matchers": [{ "name": "host", "value": format!("db{n}-.*"), "isRegex": true }],
            "startsAt": "2000-01-01T00:00:00Z", "endsAt": "2100-01-01T00:00:00Z",
            "createdBy": "bench", "comment": "bench",
        });
        node.post("/api/v2/silences", Some(&silence))?;
    }
    node.reload(&config(size))?;
    sleep(Duration::from_secs(arguments.interval.into()));
    wait("all targets to be up", || node.has_none_in("unknown,down"))?;
    let (skipped, before, began) = (node.checks("skipped")?, node.cpu_seconds(), Instant::now());
    status.store(503, Relaxed);
    // Polling would add to the cost, so it starts when every target has been due.
    sleep(Duration::from_secs(u64::from(arguments.interval) + 5));
    wait("all targets to be down", || node.has_none_in("unknown,up"))?;
    let (cpu, seconds) = (node.cpu_seconds() - before, began.elapsed().as_secs());
    let (missed, requests) = (node.checks("skipped")? - skipped, requests.load(Relaxed));
    Ok((
        cpu,
        format!("{missed} missed checks and {requests} webhook requests in {seconds} s"),
    ))
}

/// Small nodes, with the bytes that each had written at `began`.
struct Writes {
    nodes: Vec<(&'static str, Node, f64)>,
    began: Instant,
}

impl Writes {
    fn start(binary: &Path) -> Result<Self> {
        let mut rng = base::Rng::new(1);
        let server = serve(move |_| if rng.chance(2) { 503 } else { 200 })?;
        let config = config("interval: 10s", 50, server, 0);
        let mut nodes = vec![("alone", Node::start(binary, &config)?, 0.0)];
        let mut join = Vec::new();
        for name in ["cluster-1", "cluster-2", "cluster-3"] {
            let listen = free_address()?.to_string();
            let cluster = json!({ "listen": listen, "join": join });
            let config = format!("node: {{ name: {name} }}\ncluster: {cluster}\n{config}");
            nodes.push((name, Node::start(binary, &config)?, 0.0));
            join.push(listen);
        }
        // The first statuses are written once, not daily.
        sleep(Duration::from_secs(25));
        for (_, node, before) in &mut nodes {
            *before = node.bytes_written()?;
            ensure!(
                *before > 0.0,
                "the kernel counts no writes; set TMPDIR to a directory on a disk"
            );
        }
        Ok(Self {
            nodes,
            began: Instant::now(),
        })
    }

    fn report(self, seconds: u64) -> Result<()> {
        sleep(Duration::from_secs(seconds).saturating_sub(self.began.elapsed()));
        let seconds = self.began.elapsed().as_secs_f64();
        println!("\n| node | kB written in {seconds:.0} s | MB per day |\n|---|---|---|");
        for (name, node, before) in &self.nodes {
            let kb = (node.bytes_written()? - before) / 1_000.0;
            println!("| {name} | {kb:.0} | {:.1} |", kb / seconds * 86.4);
        }
        if seconds < 900.0 {
            println!("\nThese are rough: history is written every five minutes. See --writes-for.");
        }
        Ok(())
    }
}
