//! Runs, searches and minimizes scenarios.
//!
//! ```text
//! cargo run --release -p roundsman-sim --example explore -- COMMAND [DEFECT]
//!
//! run SCENARIO               print the scenario, the log and the violations
//! trace SCENARIO             the same with every probe
//! search GENERATOR:FROM..TO  print the violations that no known failure explains
//! survey GENERATOR:FROM..TO  print the first seed in which each known failure occurs
//! minimize SCENARIO          reduce it while its first unexplained violation remains
//! collect GENERATOR:FROM..TO minimize each unexplained violation, as entries for the known failures
//! logs SCENARIO              write JSON logs to standard output, for `cargo xtask timeline`
//! ```
//!
//! `SCENARIO` is `GENERATOR:SEED`, `FILE` or `FILE:NAME`. With `INVARIANT=NAME` in the environment,
//! only that invariant counts, whether or not a known failure explains it.
#![expect(
    clippy::print_stdout,
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "a command-line tool"
)]

#[path = "../tests/scenarios/defect_list.rs"]
mod defect_list;

use std::collections::BTreeSet;
use std::time::{Instant, UNIX_EPOCH};

use anyhow::{Context, Result, bail};
use base::{Duration, Time};
use serde_json::json;
use sim::known::{self, KnownFailure};
use sim::{Cluster, Defect, LogLine, Run, Scenario, Violation, generators, scenario};

fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [command, subject, rest @ ..] = &arguments[..] else {
        bail!("expected run|trace|search|survey|minimize|logs, a scenario and an optional defect");
    };
    let defect = rest.first().map(|name| defect(name)).transpose()?;
    let list = concat!(env!("CARGO_MANIFEST_DIR"), "/known_failures.txt");
    let list = std::env::var("KNOWN").unwrap_or_else(|_| list.to_owned());
    let mut known = known::parse(&std::fs::read_to_string(list)?);
    let scenarios = load(subject)?;
    let mut surveyed = BTreeSet::new();
    let started = Instant::now();
    for scenario in scenarios {
        let run = sim::run(&scenario, defect);
        match command.as_str() {
            "run" | "trace" => print_run(&scenario, defect, &run, command == "trace"),
            "logs" => print_logs(&scenario, defect, &run),
            "minimize" => println!("{}", minimized(&scenario, defect, &known, &run)),
            "collect" => {
                while let before @ 1.. = known::unexplained(&known, &run).count() {
                    let entry = minimized(&scenario, defect, &known, &run);
                    println!("{entry}");
                    known.extend(known::parse(&entry));
                    // A minimized scenario can fail for a different reason than the original. Its `entry`
                    // then explains no violation of this run, so stop to avoid an endless loop.
                    if known::unexplained(&known, &run).count() >= before {
                        break;
                    }
                }
            }
            "search" => {
                let mut seen = BTreeSet::new();
                let new = relevant(&known, &run)
                    .into_iter()
                    .filter(|it| seen.insert(it.invariant));
                new.for_each(|violation| println!("{}: {violation}", scenario.name));
            }
            "survey" => {
                let occurs = |it: &&KnownFailure| {
                    run.violations
                        .iter()
                        .any(|found| it.explains(&run.env, found))
                };
                for failure in known
                    .iter()
                    .filter(occurs)
                    .filter(|it| surveyed.insert(it.scenario.name.clone()))
                {
                    println!(
                        "{} after {:.1?}: {}",
                        scenario.name,
                        started.elapsed(),
                        failure.scenario.name
                    );
                }
            }
            _ => bail!("unknown command '{command}'"),
        }
    }
    Ok(())
}

fn defect(name: &str) -> Result<Defect> {
    let found = defect_list::all().find(|it| it.0 == name);
    Ok(found.with_context(|| format!("unknown defect '{name}'"))?.1)
}

fn load(text: &str) -> Result<Box<dyn Iterator<Item = Scenario>>> {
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

fn relevant<'a>(known: &'a [KnownFailure], run: &'a Run) -> Vec<&'a Violation> {
    match std::env::var("INVARIANT") {
        Ok(name) => run
            .violations
            .iter()
            .filter(|it| format!("{:?}", it.invariant) == name)
            .collect(),
        Err(_) => known::unexplained(known, run).collect(),
    }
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
        let timestamp = humantime::format_rfc3339_micros(time).to_string();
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
fn minimized(
    scenario: &Scenario,
    defect: Option<Defect>,
    known: &[KnownFailure],
    run: &Run,
) -> String {
    let Some(invariant) = relevant(known, run).first().map(|it| it.invariant) else {
        return format!("# {} has no such violation", scenario.name);
    };
    let find = |scenario: &Scenario| {
        let run = sim::run(scenario, defect);
        relevant(known, &run)
            .into_iter()
            .find(|it| it.invariant == invariant)
            .cloned()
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
    let name = format!(
        "{}/{}",
        json!(invariant).as_str().unwrap_or_default(),
        scenario.name
    );
    format!(
        "# {}\n{}",
        find(&least).expect("it still fails"),
        Scenario { name, ..least }
    )
}
