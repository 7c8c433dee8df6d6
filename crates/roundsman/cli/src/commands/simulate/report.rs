//! The human-readable simulation report: each measurement next to its bound.

use std::time::Duration;

use base::Time;
use sim::forecast::{Fate, Forecast, Healed, Share, Simulation, Spread, Summary};

use super::invariants;
use super::scenario::{command, percent, sides};
use super::spans::{given, measured, moment, rate};
use super::traffic::{Traffic, median_and_max};
use crate::table::{rows, thousands};

const HEADINGS: [&str; 6] = ["DURATION", "COUNT", "MEDIAN", "P99", "MAX", "BOUND"];

/// Formats the report. Lines fit in `columns`, except for the command that reproduces a violation.
pub(super) fn lines(simulation: &Simulation, forecast: &Forecast, columns: usize) -> Vec<String> {
    let mut lines = wrap(&scenario(simulation), columns);
    lines.push(String::new());
    lines.extend(rows(HEADINGS, &spans(forecast), columns));
    lines.push(String::new());
    for text in counts(simulation, forecast) {
        lines.extend(wrap(&text, columns));
    }

    let mut happened: Vec<(Time, String)> = Vec::new();
    let kills = forecast.kills.iter();
    happened.extend(kills.map(|fate| (fate.kill.at, killed(fate, simulation))));
    let partitions = forecast.partitions.iter();
    let equal = forecast.bounds.equal;
    happened.extend(partitions.map(|healed| (healed.partition.from, partitioned(healed, equal))));
    happened.sort();
    if !happened.is_empty() {
        lines.push(String::new());
    }
    for (_, text) in happened {
        lines.extend(wrap(&text, columns));
    }

    lines.push(String::new());
    if simulation.nodes > 1 {
        lines.extend(wrap(&traffic(forecast), columns));
        lines.push(String::new());
    }
    lines.extend(verdict(simulation, forecast, columns));
    lines
}

fn scenario(simulation: &Simulation) -> String {
    let lost = match simulation.loss {
        0 => String::new(),
        loss => format!(", {} % packet loss", percent(loss)),
    };
    let retried = match simulation.retry_interval {
        None => String::new(),
        Some(retry_interval) => format!(", retry interval {}", given(retry_interval)),
    };
    format!(
        "{}, {} for {}, seed {}{lost}. Each target is checked every {}{retried}, timeout {}, \
         fall {}, rise {}, confirm {}. {}",
        counted(u64::from(simulation.nodes), "node"),
        counted(u64::from(simulation.targets), "target"),
        given(simulation.span),
        simulation.seed,
        given(simulation.interval),
        given(simulation.timeout),
        simulation.rule.fall,
        simulation.rule.rise,
        simulation.confirm,
        failing(simulation),
    )
}

fn failing(simulation: &Simulation) -> String {
    match simulation.outages() {
        0 if simulation.targets == 0 || simulation.outages == Some(0) => {
            "No target fails.".to_owned()
        }
        0 => {
            let least = given(simulation.least_span_of_outages());
            format!("No target fails: with this interval, outages require --for {least} or more.")
        }
        1 => "1 target fails once.".to_owned(),
        count => format!("{} targets fail once each.", thousands(count)),
    }
}

fn spans(forecast: &Forecast) -> Vec<[String; 6]> {
    let bounds = forecast.bounds;
    let mut spans = Vec::new();
    let mut add = |what, spread, bound| spans.push(row(what, spread, bound));
    let outage = bounds.outage;
    let recovery = bounds.recovery;
    add("outage visible on all nodes", forecast.shown[0], outage);
    add(
        "recovery visible on all nodes",
        forecast.recovered[0],
        recovery,
    );
    for (what, spread, bound) in [
        ("outage near an injected fault", forecast.shown[1], outage),
        (
            "recovery near an injected fault",
            forecast.recovered[1],
            recovery,
        ),
    ] {
        if spread.count > 0 {
            add(what, spread, bound + bounds.detection);
        }
    }

    let longest = forecast.gap.map(|gap| measured(gap.span));
    let none = || "-".to_owned();
    spans.push([
        "gap between two checks".to_owned(),
        thousands(forecast.checks),
        none(),
        none(),
        longest.unwrap_or_else(none),
        measured(bounds.gap),
    ]);
    spans
}

fn row(what: &str, spread: Spread, bound: Duration) -> [String; 6] {
    let span = |span| match spread.count {
        0 => "-".to_owned(),
        _ => measured(span),
    };
    [
        what.to_owned(),
        thousands(spread.count),
        span(spread.median),
        span(spread.p99),
        span(spread.max),
        measured(bound),
    ]
}

fn counts(simulation: &Simulation, forecast: &Forecast) -> Vec<String> {
    let mut texts = vec![format!(
        "False alarms: {}. Outages missed: {}. Transitions to down: {}. Transitions to \
             unknown for lack of votes: {}.",
        thousands(forecast.false_alarms),
        thousands(forecast.missed),
        thousands(forecast.downs),
        thousands(forecast.unconfirmed),
    )];
    if forecast.unseen > 0 {
        texts.push(format!(
            "{} near an injected fault ended before all nodes showed the target as down.",
            counted(forecast.unseen as u64, "outage")
        ));
    }

    let most = forecast.most.map(|(target, count)| {
        let due = forecast.due.1;
        let percent = forecast.bounds.checks_percent;
        let allowed = due * percent / 100 + forecast.bounds.retries;
        format!(" The most frequently checked target (t{target}) had {count} checks of {due} scheduled; the limit without faults is {allowed}.")
    });
    texts.push(format!(
        "Checks: {} run, {} scheduled.{}",
        thousands(forecast.checks),
        thousands(forecast.due.0),
        most.unwrap_or_default()
    ));

    if let Some(gap) = forecast.gap {
        let until = moment(gap.until.since(Time::ZERO));
        texts.push(format!(
            "The longest gap between checks was for t{} and ended at {until}. Initial \
                 checks run early and are not counted.",
            gap.target
        ));
    }

    if simulation.nodes > 1 {
        let opinions: u64 = forecast.shares.iter().map(|share| share.votes).sum();
        texts.push(format!(
            "Nodes ran {} to confirm failures seen by other nodes.",
            counted(opinions, "probe")
        ));
    }
    texts
}

fn killed(fate: &Fate, simulation: &Simulation) -> String {
    let at = given(fate.kill.at.since(Time::ZERO));
    let back = fate
        .kill
        .returns
        .map_or("not restarted".to_owned(), |back| {
            format!("restarted at {}", given(back.since(Time::ZERO)))
        });

    let dead = match fate.dead {
        _ if simulation.nodes == 1 => String::new(),
        Some(dead) => format!(
            " All other nodes declared it dead within {}.",
            measured(dead)
        ),
        None => " Some nodes did not declare it dead while it was down.".to_owned(),
    };

    let taken = fate.taken_over;
    let targets = match (fate.targets, taken.count) {
        (0, _) => " It had no targets.".to_owned(),
        (targets, 0) => format!(
            " No node took over its {}.",
            counted(targets as u64, "target")
        ),
        (targets, again) => {
            let left = match targets - again {
                0 => String::new(),
                left => format!("; {left} had no further check before the simulation ended"),
            };
            format!(
                " The next check of its {} came after {} (median), {} (max){left}.",
                counted(targets as u64, "target"),
                measured(taken.median),
                measured(taken.max)
            )
        }
    };

    format!(
        "{at}  n{} was killed and {back}.{dead}{targets}",
        fate.kill.host.0 + 1
    )
}

fn partitioned(healed: &Healed, bound: Duration) -> String {
    let at = |time: Time| given(time.since(Time::ZERO));
    let after = |span: Option<Duration>| {
        span.map_or("not within the simulation".to_owned(), |span| {
            format!("after {}", measured(span))
        })
    };
    format!(
        "{}  {} were partitioned until {}. Membership converged: {}. Target states converged: {} (bound {}).",
        at(healed.partition.from),
        sides(&healed.partition.sides, " / "),
        at(healed.partition.until),
        after(healed.together),
        after(healed.equal),
        measured(bound),
    )
}

fn traffic(forecast: &Forecast) -> String {
    let of = |traffic: fn(&Share) -> u64| {
        let shares = forecast.shares.iter();
        let ran = shares.filter(|share| !share.ran.is_zero());
        median_and_max(
            ran.map(|share| (traffic(share), share.host.0 + 1))
                .collect(),
        )
    };

    let sent = of(|share| Traffic::sent(share).bytes_per_second);
    let received = of(|share| Traffic::received(share).bytes_per_second);
    let datagrams = of(|share| Traffic::sent(share).tenths_of_datagrams_per_second);
    let (Some(sent), Some(received), Some(datagrams)) = (sent, received, datagrams) else {
        return "No traffic was sent.".to_owned();
    };

    format!(
        "Traffic per node: sent {} (median), {} (max, n{}); received {} (median), {} (max, n{}); {}.{} datagrams \
         per second. This includes encryption overhead and UDP and IPv4 headers, but not probes.",
        rate(sent.0),
        rate(sent.1),
        sent.2,
        rate(received.0),
        rate(received.1),
        received.2,
        datagrams.0 / 10,
        datagrams.0 % 10,
    )
}

fn verdict(simulation: &Simulation, forecast: &Forecast, columns: usize) -> Vec<String> {
    if forecast.violations.is_empty() {
        return vec!["All invariants held.".to_owned()];
    }
    let mut lines = Vec::new();
    for violation in &forecast.violations {
        lines.extend(wrap(&broken(violation), columns));
    }
    lines.push(format!("Seed {}. To reproduce:", simulation.seed));
    lines.push(command(simulation));
    lines
}

fn broken(violation: &Summary) -> String {
    let at = moment(violation.at.since(Time::ZERO));
    let on = violation
        .host
        .map_or(String::new(), |host| format!(" on n{}", host.0 + 1));
    let count = match violation.count {
        1 => String::new(),
        count => format!(" ({} times in total)", thousands(count)),
    };
    let name = invariants::title(violation.invariant);
    format!(
        "INVARIANT VIOLATED at {at}{on}: {name}: {}{count}.",
        violation.message
    )
}

pub(super) fn counted(count: u64, what: &str) -> String {
    let plural = if count == 1 { "" } else { "s" };
    format!("{} {what}{plural}", thousands(count))
}

/// Wraps `text` at `columns`. If it contains a double space, continuation lines are indented to the
/// position after it.
pub(super) fn wrap(text: &str, columns: usize) -> Vec<String> {
    let indent = text.find("  ").map_or(0, |at| at + 2);
    let mut lines = Vec::new();
    let mut line = String::new();
    for word in text[indent..].split(' ') {
        let start = if lines.is_empty() {
            &text[..indent]
        } else {
            ""
        };
        if line.is_empty() {
            line = format!("{start:<indent$}{word}");
        } else if line.chars().count() + 1 + word.chars().count() <= columns {
            line.push(' ');
            line.push_str(word);
        } else {
            lines.push(std::mem::replace(
                &mut line,
                format!("{:indent$}{word}", ""),
            ));
        }
    }
    lines.push(line);
    lines
}
