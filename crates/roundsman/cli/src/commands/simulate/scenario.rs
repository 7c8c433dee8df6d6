//! Converts command-line arguments to a simulation scenario, and a scenario back to a command.

use std::time::Duration;

use base::Time;
use health::{Defect, DefinitionError, Rule};
use sim::forecast::{Kill, Partition, Simulation};
use world::Host;

use super::Simulate;
use super::spans::given;
use crate::table::{plain, thousands};

const SPAN_MAX: Duration = Duration::from_hours(24);

const DEFECTS: [(&str, Defect); 8] = [
    ("no-collapse", Defect::NoCollapse),
    ("votes-ignored", Defect::VotesIgnored),
    ("silence-agrees", Defect::SilenceAgrees),
    ("streak-invents-down", Defect::StreakInventsDown),
    ("burst-after-pause", Defect::BurstAfterPause),
    ("mark-ignores-pending", Defect::WatermarkIgnoresPending),
    ("takeover-without-phase", Defect::TakeoverWithoutPhase),
    ("boot-overrules", Defect::BootOverrules),
];

/// Validates the arguments and builds the scenario. An error is a single line.
pub(super) fn simulation(arguments: &Simulate) -> Result<Simulation, String> {
    let mut simulation = Simulation {
        nodes: arguments.nodes,
        targets: arguments.targets,
        span: arguments.span,
        seed: arguments.seed,
        loss: loss(&arguments.loss)?,
        outages: arguments.outages,
        interval: arguments.interval,
        retry_interval: arguments.retry_interval,
        timeout: arguments
            .timeout
            .unwrap_or_else(|| Duration::from_secs(2).min(arguments.interval)),
        rule: Rule {
            fall: arguments.fall,
            of: arguments.fall,
            rise: arguments.rise,
        },
        confirm: arguments.confirm,
        defect: arguments.mutation.as_deref().map(mutation).transpose()?,
        ..Simulation::default()
    };
    sizes(&simulation)?;

    for text in &arguments.kill {
        let kill =
            kill(&simulation, text).map_err(|why| format!("--kill {}: {why}", plain(text)))?;
        simulation.kills.push(kill);
    }
    for text in &arguments.partition {
        let partition = partition(&simulation, text);
        let partition = partition.map_err(|why| format!("--partition {}: {why}", plain(text)))?;
        simulation.partitions.push(partition);
    }

    in_order(&mut simulation)?;
    outages(&simulation)?;
    Ok(simulation)
}

fn sizes(simulation: &Simulation) -> Result<(), String> {
    let Simulation { nodes, targets, .. } = simulation;
    if !(1..=Simulation::NODES_MAX).contains(nodes) {
        let most = Simulation::NODES_MAX;
        return Err(format!("--nodes {nodes}: must be between 1 and {most}"));
    }

    let rows = u64::from(*nodes) * u64::from(*targets);
    if rows > Simulation::ROWS_MAX {
        let most = Simulation::ROWS_MAX / u64::from(*nodes);
        return Err(format!(
            "--targets {targets}: the limit for {nodes} nodes is {}; reduce --targets or \
                 --nodes",
            thousands(most)
        ));
    }

    let span = simulation.span;
    if span < Duration::from_secs(1) || span > SPAN_MAX {
        return Err(format!("--for {}: must be between 1s and 24h", given(span)));
    }

    let is_fine = |span: Duration| span.subsec_nanos().is_multiple_of(1_000_000);
    for (name, span) in [
        ("--for", span),
        ("--interval", simulation.interval),
        (
            "--retry-interval",
            simulation.retry_interval.unwrap_or_default(),
        ),
        ("--timeout", simulation.timeout),
    ] {
        if !is_fine(span) {
            return Err(format!(
                "{name} {span:?}: must be a whole number of milliseconds"
            ));
        }
    }

    simulation.check().map_err(|fault| match fault {
        DefinitionError::RetryInterval { .. } => format!("--retry-interval: {fault}"),
        _ => format!("--interval, --timeout, --fall, --rise: {fault}"),
    })
}

fn outages(simulation: &Simulation) -> Result<(), String> {
    let Some(outages) = simulation.outages.filter(|outages| *outages > 0) else {
        return Ok(());
    };
    let targets = simulation.targets;
    if outages > targets {
        return Err(format!(
            "--outages {outages}: must not exceed --targets ({targets}), because each \
                 target fails at most once"
        ));
    }
    let least = simulation.least_span_of_outages();
    if simulation.span < least {
        return Err(format!(
            "--outages {outages}: with this interval, --for must be at least {} (got {}); \
             increase --for or reduce --interval",
            given(least),
            given(simulation.span)
        ));
    }
    Ok(())
}

/// Parses a percentage with at most one decimal place into thousandths.
fn loss(text: &str) -> Result<u64, String> {
    let invalid = || {
        format!(
            "--loss {}: expected a percentage from 0 to 100 with at most one decimal place",
            plain(text)
        )
    };
    let digits = text.strip_suffix('%').unwrap_or(text);
    let (whole, tenth) = digits.split_once('.').unwrap_or((digits, "0"));
    let is_number = |part: &str| !part.is_empty() && part.bytes().all(|b| b.is_ascii_digit());
    if !is_number(whole) || !is_number(tenth) || tenth.len() > 1 {
        return Err(invalid());
    }
    let whole: u64 = whole.parse().map_err(|_| invalid())?;
    let tenth: u64 = tenth.parse().map_err(|_| invalid())?;
    let thousandths = whole.saturating_mul(10).saturating_add(tenth);
    (thousandths <= 1_000)
        .then_some(thousandths)
        .ok_or_else(invalid)
}

fn mutation(name: &str) -> Result<Defect, String> {
    if !health::HAS_DEFECTS {
        return Err(
            "--mutation is not available in this build; use `cargo run -p roundsman \
             --features defects -- simulate`"
                .to_owned(),
        );
    }
    let known = DEFECTS.iter().find(|(known, _)| *known == name);
    let names = || DEFECTS.map(|(name, _)| name).join(", ");
    known
        .map(|(_, mutation)| *mutation)
        .ok_or_else(|| format!("--mutation {}: expected one of {}", plain(name), names()))
}

fn kill(simulation: &Simulation, text: &str) -> Result<Kill, String> {
    let form = "expected NODE@TIME or NODE@TIME-TIME, such as 2@60s or 2@60s-90s";
    let (node, times) = text.split_once('@').ok_or(form)?;
    let host = host(simulation, node)?;
    let (from, back) = match times.split_once('-') {
        Some((from, back)) => (time(from)?, Some(time(back)?)),
        None => (time(times)?, None),
    };
    within(simulation, from)?;
    if from < Time(1_000_000) {
        return Err("the time must be at least 1s, because the nodes start at 0s".to_owned());
    }
    if let Some(back) = back {
        ends_after(from, back)?;
        within(simulation, back)?;
    }
    Ok(Kill {
        host,
        at: from,
        returns: back,
    })
}

fn partition(simulation: &Simulation, text: &str) -> Result<Partition, String> {
    let form = "expected NODES/NODES@TIME-TIME, such as 1,2/3-5@60s-120s";
    let (nodes, times) = text.split_once('@').ok_or(form)?;
    let (from, until) = times.split_once('-').ok_or(form)?;
    let from = time(from)?;
    let until = time(until)?;
    ends_after(from, until)?;
    within(simulation, from)?;
    within(simulation, until)?;

    let sides = nodes.split('/').map(|side| hosts(simulation, side));
    let mut sides: Vec<Vec<Host>> = sides.collect::<Result<_, _>>()?;

    let mut seen = Vec::new();
    for host in sides.iter().flatten() {
        if seen.contains(host) {
            return Err(format!("n{} is listed twice", host.0 + 1));
        }
        seen.push(*host);
    }

    let others = (0..simulation.nodes)
        .map(Host)
        .filter(|h| !seen.contains(h));
    let others: Vec<Host> = others.collect();
    match (sides.len(), others.first()) {
        (1, Some(_)) => sides.push(others),
        (1, None) => {
            return Err(
                "all nodes are on one side; at least one node must be on another side".to_owned(),
            );
        }
        (_, Some(other)) => {
            return Err(format!(
                "n{} is not on any side; add it to a side, or specify a single side to \
                     separate from all other nodes",
                other.0 + 1
            ));
        }
        (_, None) => {}
    }

    Ok(Partition { sides, from, until })
}

/// `1,n2,4-6`.
pub(super) fn hosts(simulation: &Simulation, side: &str) -> Result<Vec<Host>, String> {
    let mut hosts = Vec::new();
    for part in side.split(',') {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        let first = host(simulation, first)?;
        let last = host(simulation, last)?;
        if last < first {
            return Err(format!(
                "invalid range {part}; the lower number must come first"
            ));
        }
        hosts.extend((first.0..=last.0).map(Host));
    }
    Ok(hosts)
}

/// Parses a node number or name.
fn host(simulation: &Simulation, text: &str) -> Result<Host, String> {
    let number = text.strip_prefix('n').unwrap_or(text).parse::<u32>();
    let number = number.ok().filter(|n| (1..=simulation.nodes).contains(n));
    number.map(|number| Host(number - 1)).ok_or_else(|| {
        let text = plain(text);
        let last = simulation.nodes;
        format!("unknown node '{text}'; the nodes are n1 to n{last} (see --nodes)")
    })
}

pub(super) fn time(text: &str) -> Result<Time, String> {
    let span = config_reader::parse_duration(text);
    let span = span.map_err(|_| {
        format!(
            "invalid time '{}'; expected a value such as 90s or 1m30s",
            plain(text)
        )
    })?;
    let is_fine = span.subsec_nanos().is_multiple_of(1_000_000);
    let micros = u64::try_from(span.as_micros()).ok().filter(|_| is_fine);
    let micros =
        micros.ok_or_else(|| format!("'{}' is not a whole number of milliseconds", plain(text)))?;
    Ok(Time(micros))
}

pub(super) fn within(simulation: &Simulation, at: Time) -> Result<(), String> {
    let end = Time::ZERO + simulation.span;
    if at >= end {
        return Err(format!(
            "the simulation ends at {}, so {} is too late; specify an earlier time or \
                 increase --for",
            given(simulation.span),
            given(at.since(Time::ZERO))
        ));
    }
    Ok(())
}

pub(super) fn ends_after(from: Time, until: Time) -> Result<(), String> {
    if until <= from {
        return Err(format!(
            "the end time ({}) must be after the start time ({})",
            given(until.since(Time::ZERO)),
            given(from.since(Time::ZERO))
        ));
    }
    Ok(())
}

/// Sorts kills and partitions by time, and rejects overlapping ones.
fn in_order(simulation: &mut Simulation) -> Result<(), String> {
    simulation.kills.sort_by_key(|kill| (kill.at, kill.host));
    simulation
        .partitions
        .sort_by_key(|partition| partition.from);

    let format_time = |at: Time| given(at.since(Time::ZERO));
    for (index, kill) in simulation.kills.iter().enumerate() {
        let later = simulation.kills[index + 1..].iter();
        let mut again = later.filter(|other| other.host == kill.host);
        let is_dead = |again: &&Kill| kill.returns.is_none_or(|back| again.at <= back);
        if let Some(again) = again.find(is_dead) {
            let node = kill.host.0 + 1;
            let at = format_time(kill.at);
            let again = format_time(again.at);
            return Err(format!(
                "--kill {node}@{again}: n{node} was already killed at {at}; \
                 specify an earlier restart with {node}@{at}-TIME"
            ));
        }
    }

    for pair in simulation.partitions.windows(2) {
        if pair[1].from < pair[0].until {
            return Err(format!(
                "--partition: partitions must not overlap (one ends at {}, the next starts at {}); \
                 start the second one later, or use one partition with more sides",
                format_time(pair[0].until),
                format_time(pair[1].from)
            ));
        }
    }
    Ok(())
}

/// Formats the sides of a partition: "n1,n2 / n3-n5".
pub(super) fn sides(sides: &[Vec<Host>], between: &str) -> String {
    let sides: Vec<String> = sides.iter().map(|one| side(one)).collect();
    sides.join(between)
}

/// Three or more consecutive nodes are written as a range.
fn side(hosts: &[Host]) -> String {
    let mut numbers: Vec<u32> = hosts.iter().map(|host| host.0 + 1).collect();
    numbers.sort_unstable();
    let runs = numbers.chunk_by(|a, b| a + 1 == *b).map(|run| match run {
        [first, _, .., last] => format!("n{first}-n{last}"),
        few => {
            let few: Vec<String> = few.iter().map(|number| format!("n{number}")).collect();
            few.join(",")
        }
    });
    let runs: Vec<String> = runs.collect();
    runs.join(",")
}

/// Thousandths as a percentage: "5", "2.5".
pub(super) fn percent(thousandths: u64) -> String {
    match thousandths % 10 {
        0 => (thousandths / 10).to_string(),
        tenth => format!("{}.{tenth}", thousandths / 10),
    }
}

/// The command that reproduces the simulation.
pub(super) fn command(simulation: &Simulation) -> String {
    let at = |time: Time| given(time.since(Time::ZERO));
    let mut arguments = vec![
        "roundsman simulate".to_owned(),
        format!("--nodes {}", simulation.nodes),
        format!("--targets {}", simulation.targets),
        format!("--for {}", given(simulation.span)),
        format!("--seed {}", simulation.seed),
    ];

    if simulation.loss > 0 {
        arguments.push(format!("--loss {}", percent(simulation.loss)));
    }
    for kill in &simulation.kills {
        let back = kill
            .returns
            .map_or(String::new(), |back| format!("-{}", at(back)));
        arguments.push(format!("--kill {}@{}{back}", kill.host.0 + 1, at(kill.at)));
    }
    for partition in &simulation.partitions {
        let from = at(partition.from);
        let until = at(partition.until);
        let sides = sides(&partition.sides, "/");
        arguments.push(format!("--partition {sides}@{from}-{until}"));
    }

    arguments.extend([
        format!("--outages {}", simulation.outages()),
        format!("--interval {}", given(simulation.interval)),
        format!("--timeout {}", given(simulation.timeout)),
        format!("--fall {}", simulation.rule.fall),
        format!("--rise {}", simulation.rule.rise),
        format!("--confirm {}", simulation.confirm),
    ]);
    if let Some(retry_interval) = simulation.retry_interval {
        arguments.push(format!("--retry-interval {}", given(retry_interval)));
    }
    let mutation = DEFECTS.iter().find(|(_, m)| Some(*m) == simulation.defect);
    arguments.extend(mutation.map(|(name, _)| format!("--mutation {name}")));
    arguments.join(" ")
}

#[cfg(test)]
mod tests;
