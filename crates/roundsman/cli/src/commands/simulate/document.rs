//! The JSON simulation report. All durations are in milliseconds.

use std::time::Duration;

use base::Time;
use serde_json::{Value, json};
use sim::forecast::{Fate, Forecast, Healed, Share, Simulation, Spread, Summary};
use world::Host;

use super::invariants;
use super::scenario::command;
use super::traffic::Traffic;

pub(super) fn document(simulation: &Simulation, forecast: &Forecast) -> Value {
    let bounds = forecast.bounds;
    json!({
        "kept": forecast.violations.is_empty(),
        "broken": each(&forecast.violations, violation),
        "seed": simulation.seed,
        "command": command(simulation),
        "fleet": fleet(simulation),
        "bounds": {
            "outage_ms": ms(bounds.outage),
            "recovery_ms": ms(bounds.recovery),
            "more_near_faults_ms": ms(bounds.detection),
            "gap_ms": ms(bounds.gap),
            "equal_ms": ms(bounds.equal),
            "checks_percent_of_due": bounds.checks_percent,
            "retries_per_outage": bounds.retries,
        },
        "outages": {
            "planned": simulation.outages(),
            "shown": spread(forecast.shown[0]),
            "shown_near_faults": spread(forecast.shown[1]),
            "ended_before_shown": forecast.unseen,
            "missed": forecast.missed,
        },
        "recoveries": {
            "shown": spread(forecast.recovered[0]),
            "shown_near_faults": spread(forecast.recovered[1]),
        },
        "false_alarms": forecast.false_alarms,
        "down_written": forecast.downs,
        "unconfirmed_written": forecast.unconfirmed,
        "checks": checks(forecast),
        "kills": each(&forecast.kills, kill),
        "partitions": each(&forecast.partitions, partition),
        "nodes": each(&forecast.shares, node),
    })
}

fn each<T>(all: &[T], one: fn(&T) -> Value) -> Value {
    all.iter().map(one).collect()
}

fn fleet(simulation: &Simulation) -> Value {
    json!({
        "nodes": simulation.nodes,
        "targets": simulation.targets,
        "span_ms": ms(simulation.span),
        "loss_permille": simulation.loss,
        "outages": simulation.outages(),
        "interval_ms": ms(simulation.interval),
        "retry_interval_ms": simulation.retry_interval.map(ms),
        "timeout_ms": ms(simulation.timeout),
        "fall": simulation.rule.fall,
        "rise": simulation.rule.rise,
        "confirm": simulation.confirm,
    })
}

fn spread(spread: Spread) -> Value {
    let span = |span| (spread.count > 0).then(|| ms(span));
    json!({
        "count": spread.count,
        "median_ms": span(spread.median),
        "p99_ms": span(spread.p99),
        "max_ms": span(spread.max),
    })
}

fn checks(forecast: &Forecast) -> Value {
    let gap = forecast.gap.map(|gap| {
        json!({ "ms": ms(gap.span), "target": target(gap.target), "until_ms": at(gap.until) })
    });
    let most = forecast
        .most
        .map(|(most, count)| json!({ "target": target(most), "started": count }));
    json!({
        "started": forecast.checks,
        "due": forecast.due.0,
        "due_each": forecast.due.1,
        "most": most,
        "longest_gap": gap,
    })
}

fn kill(fate: &Fate) -> Value {
    json!({
        "node": name(fate.kill.host),
        "at_ms": at(fate.kill.at),
        "returned_ms": fate.kill.returns.map(at),
        "held_for_dead_after_ms": fate.dead.map(ms),
        "targets": fate.targets,
        "taken_over": spread(fate.taken_over),
    })
}

fn partition(healed: &Healed) -> Value {
    let side = |side: &Vec<Host>| side.iter().map(|host| name(*host)).collect::<Vec<_>>();
    json!({
        "sides": healed.partition.sides.iter().map(side).collect::<Vec<_>>(),
        "from_ms": at(healed.partition.from),
        "until_ms": at(healed.partition.until),
        "together_after_ms": healed.together.map(ms),
        "equal_after_ms": healed.equal.map(ms),
    })
}

fn node(share: &Share) -> Value {
    let sent = Traffic::sent(share);
    let received = Traffic::received(share);
    json!({
        "name": name(share.host),
        "ran_ms": ms(share.ran),
        "checks": share.checks,
        "opinions": share.votes,
        "sent_bytes_per_second": sent.bytes_per_second,
        "received_bytes_per_second": received.bytes_per_second,
        "datagrams_sent": share.sent.datagrams,
        "datagrams_received": share.received.datagrams,
        "stream_messages_sent": share.sent.streams,
    })
}

fn violation(violation: &Summary) -> Value {
    json!({
        "promise": invariants::code(violation.invariant),
        "at_ms": at(violation.at),
        "node": violation.host.map(name),
        "target": violation.target,
        "how": violation.message,
        "count": violation.count,
    })
}

fn name(host: Host) -> String {
    format!("n{}", host.0 + 1)
}

fn target(number: usize) -> String {
    format!("t{number}")
}

fn at(time: Time) -> u64 {
    time.0 / 1_000
}

fn ms(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).expect("a run of a day at most")
}
