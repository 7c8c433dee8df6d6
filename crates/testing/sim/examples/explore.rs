//! Runs, searches and minimizes scenarios.
//!
//! ```text
//! cargo run --release -p roundsman-sim --example explore -- COMMAND [DEFECT]
//!
//! run SCENARIO               print the scenario, the log and the violations
//! trace SCENARIO             the same with every probe
//! search GENERATOR:FROM..TO  print the violations, and the rates of serious and minor ones
//! collect GENERATOR:FROM..TO print entries to append to the known failures
//! digest GENERATOR:FROM..TO  print a hash of each trace and its rings, to compare two commits
//! minimize SCENARIO          reduce it while its most harmful violation remains
//! logs SCENARIO              write JSON logs to standard output, for `cargo xtask timeline`
//! ```
//!
//! `SCENARIO` is `GENERATOR:SEED`, `FILE` or `FILE:NAME`. With `INVARIANT=NAME` in the environment,
//! only that invariant counts.
#![expect(
    clippy::print_stdout,
    clippy::disallowed_methods,
    reason = "a command-line tool"
)]

#[path = "../tests/scenarios/defect_list.rs"]
mod defect_list;

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::thread;
use std::time::UNIX_EPOCH;

use anyhow::{Context, Result, bail};
use base::{Duration, Time};
use serde_json::json;
use sim::known::{self, KnownFailure};
use sim::{Cluster, Defect, Harm, LogLine, Run, Scenario, Violation, generators, scenario};

type Scenarios = Box<dyn Iterator<Item = Scenario> + Send>;

fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [command, subject, rest @ ..] = &arguments[..] else {
        bail!(
            "expected run|trace|search|collect|digest|minimize|logs, a scenario and maybe a defect"
        );
    };
    let defect = rest.first().map(|name| defect(name)).transpose()?;

    let list = concat!(env!("CARGO_MANIFEST_DIR"), "/known_failures.txt");
    let list = std::env::var("KNOWN").unwrap_or_else(|_| list.to_owned());
    let known = known::parse(&std::fs::read_to_string(list)?);
    let scenarios = load(subject)?;
    let run = |scenario: &Scenario| sim::run(scenario, defect);

    match command.as_str() {
        "run" | "trace" => {
            scenarios.for_each(|it| print_run(&it, defect, &run(&it), command == "trace"));
        }
        "logs" => scenarios.for_each(|it| print_logs(&it, defect, &run(&it))),
        "minimize" => scenarios.for_each(|it| print!("{}", minimized(&it, defect))),
        "search" => print_rates(&in_parallel(scenarios, |it| search(&known, &run(it)))),
        "digest" => print_digests(&in_parallel(scenarios, |it| Digest::of(it, defect))),
        "collect" => {
            let entries = in_parallel(scenarios, |scenario| {
                let run = run(scenario);
                let new = Vec::from_iter(known::unexplained(&known, &run).filter(is_selected));
                (!new.is_empty()).then(|| known::entry(scenario, new))
            });
            entries.iter().flatten().for_each(|entry| print!("{entry}"));
        }
        _ => bail!("unknown command '{command}'"),
    }
    Ok(())
}

/// Calls `work` for each scenario, on all cores. Returns the results in the order of the scenarios.
fn in_parallel<T: Send>(scenarios: Scenarios, work: impl Fn(&Scenario) -> T + Sync) -> Vec<T> {
    let (queue, results) = (Mutex::new(scenarios.enumerate()), Mutex::new(Vec::new()));
    let next = || queue.lock().expect("no generator panics").next();
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| {
                while let Some((nth, scenario)) = next() {
                    let result = (nth, work(&scenario));
                    results.lock().expect("a push does not panic").push(result);
                }
            });
        }
    });
    let mut results = results.into_inner().expect("a push does not panic");
    results.sort_by_key(|it| it.0);
    results.into_iter().map(|it| it.1).collect()
}

/// Prints the first violation of each invariant, and returns their classes.
fn search(known: &[KnownFailure], run: &Run) -> BTreeSet<Harm> {
    let new = BTreeSet::from_iter(known::unexplained(known, run).map(|it| it.invariant));
    let mut seen = BTreeSet::new();
    for violation in run.violations.iter().filter(is_selected) {
        if seen.insert(violation.invariant) {
            let is_new = new.contains(&violation.invariant);
            let note = if is_new { "" } else { " (known)" };
            println!("{}: {violation}{note}", run.env.scenario.name);
        }
    }
    seen.into_iter().map(sim::Invariant::harm).collect()
}

fn print_rates(runs: &[BTreeSet<Harm>]) {
    let [serious, minor] = [Harm::Serious, Harm::Minor].map(|harm| {
        let count = runs.iter().filter(|it| it.contains(&harm)).count();
        let percent = count as f64 * 100.0 / runs.len().max(1) as f64;
        format!("{count} ({percent:.2}%)")
    });
    let count = runs.len();
    println!("{count} scenarios: {serious} with serious and {minor} with minor violations");
}

/// A summary of one run. A change that only moves code must not affect it.
struct Digest {
    scenario: String,
    trace_hash: u64,
    rings: usize,
}

impl Digest {
    fn of(scenario: &Scenario, defect: Option<Defect>) -> Self {
        let record = Cluster::new(scenario).with_defect(defect).with_log().run();
        let trace = format!("{:?}{:?}", record.log, record.notifications);
        let keys = BTreeSet::from_iter(record.notifications.iter().map(|it| (it.sink, it.group)));
        Self {
            scenario: scenario.name.clone(),
            trace_hash: base::hash64(trace.as_bytes()),
            rings: keys.len(),
        }
    }
}

fn print_digests(digests: &[Digest]) {
    for it in digests {
        println!("{} {:016x} {} rings", it.scenario, it.trace_hash, it.rings);
    }
    let rings: usize = digests.iter().map(|it| it.rings).sum();
    println!("{} scenarios: {rings} rings", digests.len());
}

fn defect(name: &str) -> Result<Defect> {
    let found = defect_list::all().find(|it| it.0 == name);
    Ok(found.with_context(|| format!("unknown defect '{name}'"))?.1)
}

fn load(text: &str) -> Result<Scenarios> {
    let (source, which) = text.split_once(':').unwrap_or((text, ""));
    if let Some((_, generator)) = generators::ALL.into_iter().find(|it| it.0 == source) {
        let (from, to) = match which.split_once("..") {
            Some((from, to)) => (from.parse()?, to.parse()?),
            None => which.parse().map(|seed: u64| (seed, seed + 1))?,
        };
        return Ok(Box::new((from..to).map(generator)));
    }
    let text = std::fs::read_to_string(source).with_context(|| format!("cannot read {source}"))?;
    let mut all = scenario::parse_all(&text)?;
    all.retain(|it| it.name.ends_with(which));
    if all.is_empty() {
        bail!("{source} has no scenario whose name ends with '{which}'");
    }
    Ok(Box::new(all.into_iter()))
}

fn is_selected(violation: &&Violation) -> bool {
    let name = std::env::var("INVARIANT").ok();
    name.is_none_or(|name| format!("{:?}", violation.invariant) == name)
}

fn log(scenario: &Scenario, defect: Option<Defect>) -> Vec<LogLine> {
    Cluster::new(scenario)
        .with_defect(defect)
        .with_log()
        .run()
        .log
}

fn node_name<'a>(run: &'a Run, line: &LogLine) -> &'a str {
    line.node
        .map_or("world", |node| &run.env.nodes[node].0.name)
}

fn print_run(scenario: &Scenario, defect: Option<Defect>, run: &Run, is_verbose: bool) {
    println!("{scenario}");
    for line in log(scenario, defect)
        .iter()
        .filter(|it| is_verbose || !it.is_verbose)
    {
        println!(
            "{:8.3} {:5} {}",
            line.at.0 as f64 / 1e6,
            node_name(run, line),
            line.message
        );
    }

    for (node, it) in run.env.nodes.iter().zip(&run.record.nodes) {
        println!(
            "{} sent {} bytes; its longest turn took {:?}",
            node.0.name,
            it.sent.total(),
            it.longest_turn
        );
    }

    run.violations
        .iter()
        .for_each(|violation| println!("{violation}"));
}

fn print_logs(scenario: &Scenario, defect: Option<Defect>, run: &Run) {
    let print = |at: Time, node: &str, level: &str, fields: serde_json::Value| {
        let time = UNIX_EPOCH + Duration::from_millis(world::EPOCH_MS) + at.since(Time::ZERO);
        let time = jiff::Timestamp::try_from(time).expect("a time before the year 9999");
        let timestamp = format!("{time:.6}");
        println!(
            "{node} {}",
            json!({ "timestamp": timestamp, "level": level, "fields": fields, "world_us": at.0 })
        );
    };

    for line in log(scenario, defect) {
        let fields = match line.node {
            Some(_) => {
                json!({ "event": "simulated", "what": line.message, "name": line.target.as_deref() })
            }
            None => json!({ "event": "fault_injected", "what": line.message }),
        };
        print(
            line.at,
            node_name(run, &line),
            if line.is_verbose { "TRACE" } else { "INFO" },
            fields,
        );
    }

    for it in &run.violations {
        print(
            it.at,
            "world",
            "ERROR",
            json!({ "event": "invariant_violated", "invariant": it.invariant, "how": it.message }),
        );
    }
}

/// Minimizes a failing scenario, and formats it as an entry for the known failures or planted defects.
fn minimized(scenario: &Scenario, defect: Option<Defect>) -> String {
    let violations = sim::run(scenario, defect).violations;
    let invariants = violations.iter().filter(is_selected).map(|it| it.invariant);
    let Some(invariant) = invariants.min_by_key(|it| it.harm()) else {
        return format!("# {} has no such violation\n", scenario.name);
    };

    let find = |scenario: &Scenario| {
        let mut violations = sim::run(scenario, defect).violations.into_iter();
        violations.find(|it| it.invariant == invariant)
    };
    // If a bug was injected (`defect`), the minimized scenario must fail only because of that bug.
    let is_sound = |it: &Scenario| {
        defect.is_none()
            || sim::run(it, None)
                .violations
                .iter()
                .all(|it| it.invariant != invariant)
    };

    // Nodes test their uplink against a witness: a public sink that never fails. If the scenario has a
    // witness, keep one, because even a correct node may violate an invariant without a witness.
    let has_witness = |it: &Scenario| {
        let mut public = it.sinks.iter().filter(|sink| !sink.private).peekable();
        public.peek().is_some() && public.all(|sink| sink.site.is_empty())
    };

    let least = sim::minimize(scenario, |it| {
        has_witness(it) == has_witness(scenario) && find(it).is_some() && is_sound(it)
    });
    let name = scenario.name.clone();
    known::entry(
        &Scenario {
            name,
            ..least.clone()
        },
        &find(&least),
    )
}
