//! The human-readable simulation report: each measurement next to its bound.

use std::time::Duration;

use base::Time;
use sim::fleet::Promise;
use sim::fleet::rehearsal::{Breach, Fate, Forecast, Healed, Rehearsal, Share, Spread};

use super::scenario::{command, percent, sides};
use super::spans::{given, measured, moment, rate};
use super::traffic::{Traffic, median_and_max};
use crate::table::{rows, thousands};

const HEADINGS: [&str; 6] = ["DURATION", "COUNT", "MEDIAN", "P99", "MAX", "BOUND"];

/// Formats the report. Lines fit in `columns`, except for the command that reproduces a violation.
pub(super) fn lines(rehearsal: &Rehearsal, forecast: &Forecast, columns: usize) -> Vec<String> {
    let mut lines = wrap(&scenario(rehearsal), columns);
    lines.push(String::new());
    lines.extend(rows(HEADINGS, &spans(forecast), columns));
    lines.push(String::new());
    for text in counts(rehearsal, forecast) {
        lines.extend(wrap(&text, columns));
    }
    let mut happened: Vec<(Time, String)> = Vec::new();
    let kills = forecast.kills.iter();
    happened.extend(kills.map(|fate| (fate.at, killed(fate, rehearsal))));
    let partitions = forecast.partitions.iter();
    let equal = forecast.bounds.equal;
    happened.extend(partitions.map(|healed| (healed.from, partitioned(healed, equal))));
    happened.sort();
    if !happened.is_empty() {
        lines.push(String::new());
    }
    for (_, text) in happened {
        lines.extend(wrap(&text, columns));
    }
    lines.push(String::new());
    if rehearsal.nodes > 1 {
        lines.extend(wrap(&traffic(forecast), columns));
        lines.push(String::new());
    }
    lines.extend(verdict(rehearsal, forecast, columns));
    lines
}

fn scenario(rehearsal: &Rehearsal) -> String {
    let lost = match rehearsal.loss {
        0 => String::new(),
        loss => format!(", {} % packet loss", percent(loss)),
    };
    format!(
        "{}, {} for {}, seed {}{lost}. Each target is checked every {}, timeout {}, fall {}, rise {}, \
         confirm {}. {}",
        counted(u64::from(rehearsal.nodes), "node"),
        counted(u64::from(rehearsal.targets), "target"),
        given(rehearsal.span),
        rehearsal.seed,
        given(rehearsal.interval),
        given(rehearsal.timeout),
        rehearsal.rule.fall,
        rehearsal.rule.rise,
        rehearsal.confirm,
        failing(rehearsal),
    )
}

fn failing(rehearsal: &Rehearsal) -> String {
    match rehearsal.outages() {
        0 if rehearsal.targets == 0 || rehearsal.outages == Some(0) => {
            "No target fails.".to_owned()
        }
        0 => {
            let least = given(rehearsal.least_span_of_outages());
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
    let (outage, recovery) = (bounds.outage, bounds.recovery);
    add("outage visible on all nodes", forecast.shown, outage);
    add(
        "recovery visible on all nodes",
        forecast.recovered,
        recovery,
    );
    for (what, spread, bound) in [
        ("outage near an injected fault", forecast.shown_late, outage),
        (
            "recovery near an injected fault",
            forecast.recovered_late,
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

fn counts(rehearsal: &Rehearsal, forecast: &Forecast) -> Vec<String> {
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
        let (due, percent) = (forecast.due_each, forecast.bounds.checks_percent);
        let allowed = due * percent / 100;
        format!(" The most frequently checked target (t{target}) had {count} checks of {due} scheduled; the limit without faults is {allowed}.")
    });
    texts.push(format!(
        "Checks: {} run, {} scheduled.{}",
        thousands(forecast.checks),
        thousands(forecast.due),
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
    if rehearsal.nodes > 1 {
        let opinions: u64 = forecast.shares.iter().map(|share| share.opinions).sum();
        texts.push(format!(
            "Nodes ran {} to confirm failures seen by other nodes.",
            counted(opinions, "probe")
        ));
    }
    texts
}

fn killed(fate: &Fate, rehearsal: &Rehearsal) -> String {
    let at = given(fate.at.since(Time::ZERO));
    let back = fate.returns.map_or("not restarted".to_owned(), |back| {
        format!("restarted at {}", given(back.since(Time::ZERO)))
    });
    let dead = match fate.dead {
        _ if rehearsal.nodes == 1 => String::new(),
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
        fate.host.0 + 1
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
        at(healed.from),
        sides(&healed.sides, " / "),
        at(healed.until),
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

fn verdict(rehearsal: &Rehearsal, forecast: &Forecast, columns: usize) -> Vec<String> {
    if forecast.broken.is_empty() {
        return vec!["All invariants held.".to_owned()];
    }
    let mut lines = Vec::new();
    for breach in &forecast.broken {
        lines.extend(wrap(&broken(breach), columns));
    }
    lines.push(format!("Seed {}. To reproduce:", rehearsal.seed));
    lines.push(command(rehearsal));
    lines
}

fn broken(breach: &Breach) -> String {
    let at = moment(breach.at.since(Time::ZERO));
    let on = breach
        .host
        .map_or(String::new(), |host| format!(" on n{}", host.0 + 1));
    let count = match breach.count {
        1 => String::new(),
        count => format!(" ({} times in total)", thousands(count)),
    };
    let name = invariant(breach.promise);
    format!(
        "INVARIANT VIOLATED at {at}{on}: {name}: {}{count}.",
        breach.how
    )
}

const fn invariant(promise: Promise) -> &'static str {
    match promise {
        Promise::NoFalseAlarm => "no false alarm",
        Promise::NoMissedOutage => "every outage and recovery is detected in time",
        Promise::NoneUnchecked => "no target goes unchecked",
        Promise::Equal => "all nodes report the same state",
        Promise::PlainOrder => "state transitions are in order",
        Promise::HonestAge => "reported ages are accurate",
        Promise::NoBurst => "no burst of checks",
        Promise::ReadYourWrites => "a read is never older than the requested version",
    }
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
