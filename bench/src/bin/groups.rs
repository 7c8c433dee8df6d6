//! Measures handovers on each registry after a join, a leave and a crash.
//!
//! The members and the checker run in this process. Each member has its own connection to a
//! registry of three servers, or to a PostgreSQL primary and its replica. Start reading at [`measure`].
#![expect(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "a command-line tool has to print"
)]

use std::collections::BTreeMap;
use std::process::{Command, ExitCode};
use std::str::FromStr;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use clap::{Parser, ValueEnum};
use rebalanser::{Group, Member, Work};
use registry::{Answer, Change, Key, Memory, Op, Registry, Reply, Revision, Watch};
use roundsman_bench::remote::sibling;
use roundsman_bench::timeliness::quantile;
use testkit::Wait;
use testkit::ensemble::{Ensemble, LOOPBACK};
use testkit::network::Network;
use tokio::runtime::{Builder, Runtime};

/// Measures handovers in a group, on each registry.
#[derive(Debug, Parser)]
struct Arguments {
    /// The rows to measure: memory, log, etcd, zookeeper, postgres or pgbouncer. NAME@MS adds a
    /// round-trip time in milliseconds between the servers, and between members and servers
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "memory,log,etcd,zookeeper,postgres,pgbouncer,log@50,etcd@50,postgres@50"
    )]
    rows: Vec<Row>,
    /// Measures only the row at this index, in a network namespace that the parent has created
    #[arg(long, hide = true)]
    inside: Option<usize>,
    /// Number of resources
    #[arg(long, default_value_t = 1_000)]
    resources: usize,
    /// Number of members
    #[arg(long, default_value_t = 100)]
    members: usize,
    /// Number of rounds, each with one join and one leave; times are medians, and gaps cover all rounds
    #[arg(long, default_value_t = 11, value_parser = clap::value_parser!(u16).range(1..))]
    rounds: u16,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Kind {
    Memory,
    Log,
    Etcd,
    Zookeeper,
    Postgres,
    Pgbouncer,
}

#[derive(Clone, Debug)]
struct Row {
    label: String,
    kind: Kind,
    round_trip: Duration,
}

impl FromStr for Row {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (name, millis) = text.split_once('@').unwrap_or((text, "0"));
        let kind = <Kind as ValueEnum>::from_str(name, false)?;
        let millis = millis.parse();
        let millis = millis.map_err(|_| "expected milliseconds after @, as in log@50")?;
        if kind == Kind::Memory && millis > 0 {
            return Err("memory has no network, so it cannot have a round-trip time".to_owned());
        }
        Ok(Self {
            label: text.to_owned(),
            kind,
            round_trip: Duration::from_millis(millis),
        })
    }
}

impl Kind {
    /// The members' TTL, which is longer than the registry's own failover.
    const fn ttl(self) -> Duration {
        match self {
            Self::Memory | Self::Log | Self::Etcd | Self::Postgres | Self::Pgbouncer => {
                Duration::from_secs(10)
            }
            Self::Zookeeper => Duration::from_secs(20),
        }
    }
}

const HEADER: &str = "\
| Registry | Balanced after a join | Moved (minimum) | Writes per move | Gap p50 / p99 \
| Balanced after a leave | Gap p50 / p99 | All served after a crash (TTL) | Overlaps | One write |
|---|---|---|---|---|---|---|---|---|---|";

fn main() -> Result<ExitCode> {
    let arguments = Arguments::parse();
    if let Some(index) = arguments.inside {
        measure(&arguments.rows[index], &arguments)?;
        return Ok(ExitCode::SUCCESS);
    }
    println!(
        "{} resources, {} members; the times of a join exclude a wait of {DEBOUNCE:?}\n\n{HEADER}",
        arguments.resources, arguments.members
    );
    let mut code = ExitCode::SUCCESS;
    for (index, row) in arguments.rows.iter().enumerate() {
        let measured = if row.round_trip.is_zero() {
            measure(row, &arguments)
        } else {
            measure_in_namespace(index)
        };
        if let Err(error) = measured {
            eprintln!("{}: {error:#}", row.label);
            code = ExitCode::FAILURE;
        }
    }
    Ok(code)
}

/// Runs this program again for one row, because latency needs a network of its own.
fn measure_in_namespace(index: usize) -> Result<()> {
    let status = Command::new("unshare")
        .args(["--map-root-user", "--net"])
        .arg(std::env::current_exe()?)
        .args(std::env::args_os().skip(1))
        .arg(format!("--inside={index}"))
        .status()
        .context("cannot start unshare; install the package util-linux")?;
    ensure!(status.success(), "the measurement ended with {status}");
    Ok(())
}

/// Starts the servers of a row, on hosts of their own if the row has latency.
fn start_servers(row: &Row) -> Result<(Option<Ensemble>, Option<Network>)> {
    let (mut hosts, mut network) = (LOOPBACK, None);
    if !row.round_trip.is_zero() {
        let network = network.insert(Network::new(3)?);
        network.set_latency(row.round_trip)?;
        hosts.copy_from_slice(&network.hosts);
    }
    let ensemble = match row.kind {
        Kind::Memory => None,
        Kind::Log => Some(Ensemble::log(&sibling("rebalanser")?, hosts)?),
        Kind::Etcd => Some(Ensemble::etcd(hosts)?),
        Kind::Zookeeper => Some(Ensemble::zookeeper(Duration::from_secs(2), hosts)?),
        Kind::Postgres => Some(Ensemble::postgres(hosts, false)?),
        Kind::Pgbouncer => Some(Ensemble::postgres(hosts, true)?),
    };
    Ok((ensemble, network))
}

/// How long a coordinator waits for further new members.
const DEBOUNCE: Duration = Duration::from_millis(200);

fn measure(row: &Row, arguments: &Arguments) -> Result<()> {
    let runtime = Builder::new_multi_thread().enable_all().build()?;
    let (kind, label) = (row.kind, &row.label);
    let (ensemble, _network) = start_servers(row)?;
    let harness = Harness {
        kind,
        url: ensemble.as_ref().map(|ensemble| ensemble.url.clone()),
        memory: Memory::new(),
        writes: Arc::default(),
        checker: Arc::new(Checker::new(arguments.resources)),
    };
    let group = harness.group()?;
    let names: Vec<String> = (0..arguments.resources)
        .map(|at| format!("r{at:05}"))
        .collect();
    let wait = Wait::secs(60).every_ms(200);
    let added = wait.poll(|| runtime.block_on(group.add(&names)));
    added.context("the registry does not respond")?;

    let mut members = Vec::new();
    for member in 0..arguments.members {
        members.push(harness.join(&runtime, member)?);
    }
    harness.checker.settle(arguments.members)?;
    // Wait until heartbeats and assignments are stable.
    thread::sleep(Duration::from_secs(2));

    let (mut joins, mut leaves) = (Vec::new(), Vec::new());
    for round in 0..usize::from(arguments.rounds) {
        let joining = harness.step();
        members.push(harness.join(&runtime, arguments.members + round)?);
        joins.push(joining.ends(arguments.members + 1)?);
        thread::sleep(Duration::from_secs(1));

        let leaving = harness.step();
        runtime.block_on(members.remove(0).leave());
        leaves.push(leaving.ends(arguments.members)?);
        thread::sleep(Duration::from_secs(1));
    }
    let one_write = runtime.block_on(harness.unwatched_write())?;

    // Stopping its own runtime crashes this member without a leave message.
    let own_runtime = Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()?;
    let last = harness.join(&own_runtime, usize::MAX)?;
    harness.checker.settle(arguments.members + 1)?;
    thread::sleep(Duration::from_secs(2));

    let crashing = harness.step();
    own_runtime.shutdown_timeout(Duration::from_secs(1));
    drop(last);
    let crashed = crashing.ends(arguments.members)?;

    let moved: usize = joins.iter().map(|join| join.gaps.len()).sum();
    let writes: u64 = joins.iter().map(|join| join.writes).sum();
    println!(
        "| {label} | {} | {} ({}) | {:.1} | {} | {} | {} | {:.1?} ({} s) | {} | {one_write:.1?} |",
        times(&joins, DEBOUNCE),
        moved.div_ceil(joins.len()),
        arguments.resources / (arguments.members + 1),
        writes as f64 / moved.max(1) as f64,
        gaps(&joins),
        times(&leaves, Duration::ZERO),
        gaps(&leaves),
        crashed.took,
        kind.ttl().as_secs(),
        harness.checker.ledger().overlaps,
    );
    runtime.shutdown_timeout(Duration::from_secs(2));
    Ok(())
}

/// One registry and the checker of its group.
struct Harness {
    kind: Kind,
    url: Option<String>,
    memory: Memory,
    writes: Arc<AtomicU64>,
    checker: Arc<Checker>,
}

impl Harness {
    fn registry(&self) -> Result<Arc<dyn Registry>> {
        Ok(match &self.url {
            Some(url) => registry::open(url)?,
            None => Arc::new(self.memory.clone()),
        })
    }

    fn group(&self) -> Result<Group> {
        let registry = self.registry()?;
        let writes = Arc::clone(&self.writes);
        Ok(Group::new(Counted { registry, writes }, "bench"))
    }

    fn join(&self, runtime: &Runtime, member: usize) -> Result<Member> {
        let _context = runtime.enter();
        let group = self.group()?;
        let mut config = group.config();
        config.wary = false;
        config.ttl = self.kind.ttl();
        config.stop_budget = config.ttl / 5;
        config.debounce = DEBOUNCE;
        let checker = Arc::clone(&self.checker);
        Ok(group.join_with(config, move |work| {
            let using = Ownership::begin(&checker, &work, member);
            async move {
                work.stopped().await;
                drop(using);
                drop(work);
            }
        })?)
    }

    /// The median time of a write without watchers. A gap contains one write, so it cannot be shorter.
    async fn unwatched_write(&self) -> Result<Duration> {
        let registry = self.registry()?;
        let mut times = Vec::new();
        for _ in 0..21 {
            let changes = vec![Change::Put("lone/write".into(), b"x"[..].into())];
            let (begin, compares) = (Instant::now(), Vec::new());
            registry.submit(Op::Write { compares, changes }).await?;
            times.push(begin.elapsed());
        }
        times.sort_unstable();
        Ok(times[times.len() / 2])
    }

    /// Starts timing a join, a leave or a crash.
    fn step(&self) -> Step<'_> {
        self.checker.ledger().turns.clear();
        Step {
            harness: self,
            begin: Instant::now(),
            writes: self.writes.load(Relaxed),
        }
    }
}

/// Counts writes on their way to a registry.
struct Counted {
    registry: Arc<dyn Registry>,
    writes: Arc<AtomicU64>,
}

impl Registry for Counted {
    fn submit(&self, op: Op) -> Answer<'_, Reply> {
        // A write to a single key is a heartbeat, which is not a cost of the handover.
        if matches!(&op, Op::Write { changes, .. } if changes.len() > 1) {
            self.writes.fetch_add(1, Relaxed);
        }
        self.registry.submit(op)
    }

    fn watch(&self, prefix: Key, after: Revision) -> Watch {
        self.registry.watch(prefix, after)
    }

    fn register_lease(&self, ttl: Duration) {
        self.registry.register_lease(ttl);
    }
}

/// Records which member works on each resource.
struct Checker {
    resources: usize,
    ledger: Mutex<Ledger>,
}

#[derive(Default)]
struct Ledger {
    users: BTreeMap<String, usize>,
    /// How many resources each member uses.
    counts: BTreeMap<usize, usize>,
    /// Since the last step: when its use ended, and when the next one began.
    turns: BTreeMap<String, [Option<Instant>; 2]>,
    /// How often a resource had two users.
    overlaps: u32,
}

impl Checker {
    fn new(resources: usize) -> Self {
        Self {
            resources,
            ledger: Mutex::default(),
        }
    }

    fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock().expect("the lock is not poisoned")
    }

    /// Waits until `members` use all resources, evenly.
    fn settle(&self, members: usize) -> Result<()> {
        let (all, few) = (self.resources, self.resources / members);
        let result = Wait::secs(90).every_ms(1).poll(|| {
            let ledger = self.ledger();
            let is_even = ledger.counts.len() == members
                && ledger
                    .counts
                    .values()
                    .all(|&count| count == few || count == few + 1);
            let (used, users) = (ledger.users.len(), ledger.counts.len());
            (is_even && used == all).then_some(()).ok_or((used, users))
        });
        result.map_err(|(used, users)| {
            anyhow!(
                "after 90 s {used} of {all} resources are used, by {users} of {members} members"
            )
        })
    }
}

/// A use of a resource, until it is dropped.
struct Ownership {
    checker: Arc<Checker>,
    resource: String,
    member: usize,
}

impl Ownership {
    fn begin(checker: &Arc<Checker>, work: &Work, member: usize) -> Self {
        let resource = work.resource().to_owned();
        let mut ledger = checker.ledger();
        if ledger.users.insert(resource.clone(), member).is_some() {
            ledger.overlaps += 1;
        }
        *ledger.counts.entry(member).or_default() += 1;
        ledger.turns.entry(resource.clone()).or_default()[1] = Some(Instant::now());
        drop(ledger);
        Self {
            checker: Arc::clone(checker),
            resource,
            member,
        }
    }
}

impl Drop for Ownership {
    fn drop(&mut self) {
        let mut ledger = self.checker.ledger();
        if ledger.users.get(&self.resource) == Some(&self.member) {
            ledger.users.remove(&self.resource);
        }
        if let Some(count) = ledger.counts.get_mut(&self.member) {
            *count -= 1;
            if *count == 0 {
                ledger.counts.remove(&self.member);
            }
        }
        let turn = ledger.turns.entry(self.resource.clone()).or_default();
        turn[0] = Some(Instant::now());
    }
}

/// The period from a membership change until the group is balanced.
struct Step<'g> {
    harness: &'g Harness,
    begin: Instant,
    writes: u64,
}

struct Outcome {
    took: Duration,
    writes: u64,
    /// How long each resource that was moved had no member.
    gaps: Vec<Duration>,
}

impl Step<'_> {
    fn ends(self, members: usize) -> Result<Outcome> {
        self.harness.checker.settle(members)?;
        let took = self.begin.elapsed();
        let writes = self.harness.writes.load(Relaxed) - self.writes;
        let ledger = self.harness.checker.ledger();
        let gap = |turn: &[Option<Instant>; 2]| Some(turn[1]?.saturating_duration_since(turn[0]?));
        let gaps = ledger.turns.values().filter_map(gap).collect();
        Ok(Outcome { took, writes, gaps })
    }
}

/// The median and the longest time of these rounds, excluding the deliberate wait.
fn times(rounds: &[Outcome], waited: Duration) -> String {
    let times = rounds.iter().map(|round| round.took.saturating_sub(waited));
    let (median, longest) = median_and(1.0, times);
    format!("{median:.0} ({longest:.0}) ms")
}

/// The median and the 99th percentile of the gaps in all these rounds.
fn gaps(rounds: &[Outcome]) -> String {
    let gaps = rounds.iter().flat_map(|round| &round.gaps);
    let (median, p99) = median_and(0.99, gaps.copied());
    format!("{median:.0} / {p99:.0} ms")
}

/// The median and the quantile `q`, in milliseconds.
fn median_and(q: f64, spans: impl Iterator<Item = Duration>) -> (f64, f64) {
    let mut millis: Vec<f64> = spans.map(|span| span.as_secs_f64() * 1e3).collect();
    millis.sort_by(f64::total_cmp);
    (quantile(&millis, 0.5), quantile(&millis, q))
}
