//! `simulate --zone`: builds a scenario with several sites, and reports its notifications.

use std::sync::Arc;
use std::time::Duration;

use base::Time;
use health::alerting::{Act, Item, Kind};
use health::{DownIf, Locations};
use serde_json::{Value, json};
use sim::fleet::rehearsal::Rehearsal;
use sim::fleet::sites::{Cut, Delivery, Invariant, Machine, Report, Scenario};
use world::Host;

use super::report::{counted, wrap};
use super::scenario::{ends_after, hosts, time, within};
use super::spans::{given, moment};
use crate::arguments::Simulate;
use crate::table::plain;

const RTT: Duration = Duration::from_millis(100);
/// The limits of what the invariants allow for.
const RTT_MAX: Duration = Duration::from_millis(500);
const LOSS_MAX: u64 = 50;

/// Validates the zone arguments and adds them to the others. An error is a single line.
pub(super) fn scenario(arguments: &Simulate, rehearsal: &Rehearsal) -> Result<Scenario, String> {
    let machines = machines(&arguments.zone, rehearsal)?;
    let site = |zone: &str| {
        let all = (0..).map(Host).zip(&machines);
        let site: Vec<Host> = all
            .filter(|(_, it)| *it.zone == *zone)
            .map(|it| it.0)
            .collect();
        let unknown = || format!("unknown zone '{}'; define it with --zone", plain(zone));
        (!site.is_empty()).then_some(site).ok_or_else(unknown)
    };
    let zones = |flag: &str, list: &str| {
        let known = list.split(',').try_for_each(|zone| site(zone).map(drop));
        known.map_err(|why| format!("{flag} {}: {why}", plain(list)))?;
        Ok::<_, String>(Locations::zones(list.split(',')))
    };
    let down_if = DownIf::ALL
        .into_iter()
        .find(|it| Some(it.name()) == arguments.down_if.as_deref());
    let down_if = down_if.unwrap_or_default();
    let from = match (arguments.from.as_deref(), arguments.each.as_deref()) {
        (Some(list), _) => Some(Locations::Only(zones("--from", list)?)),
        (None, Some("all")) => Some(Locations::Each(None, down_if)),
        (None, Some(list)) => Some(Locations::Each(Some(zones("--each", list)?), down_if)),
        (None, None) => None,
    };
    let cut = |text: &str| {
        let form = "expected ZONE@TIME-TIME, such as ap@2m-5m";
        let (zone, times) = text.rsplit_once('@').ok_or(form)?;
        let (from, until) = times.split_once('-').ok_or(form)?;
        let span = (time(from)?, time(until)?);
        ends_after(span.0, span.1)?;
        within(rehearsal, span.1)?;
        let (hosts, has_uplink) = (site(zone)?, false);
        Ok::<_, String>(Cut {
            hosts,
            span,
            has_uplink,
        })
    };
    let cuts = arguments.disconnect.iter();
    let cuts = cuts.map(|it| cut(it).map_err(|why| format!("--disconnect {}: {why}", plain(it))));
    let cuts: Vec<Cut> = cuts.collect::<Result<_, _>>()?;
    let rtt = arguments.zone_rtt.unwrap_or(RTT);
    if rtt > RTT_MAX {
        return Err(format!(
            "--zone-rtt {}: the limit is {}",
            given(rtt),
            given(RTT_MAX)
        ));
    }
    if rehearsal.loss > LOSS_MAX {
        return Err(format!(
            "--loss {}: the limit with --zone is {}",
            arguments.loss,
            LOSS_MAX / 10
        ));
    }
    let mut scenario = rehearsal.in_zones(machines, from.as_ref());
    scenario.rtt = rtt;
    scenario.cuts.extend(cuts);
    let zones = scenario
        .targets
        .first()
        .map_or(0, |it| scenario.each(it, Time::ZERO).len());
    let rows = u64::from(rehearsal.nodes) * u64::from(rehearsal.targets) * (zones as u64 + 1);
    if rows > Rehearsal::ROWS_MAX {
        return Err(format!(
            "--targets {}: too many for --each with {zones} zones; reduce --targets or --nodes",
            rehearsal.targets
        ));
    }
    Ok(scenario)
}

fn machines(zones: &[String], rehearsal: &Rehearsal) -> Result<Vec<Machine>, String> {
    if zones.len() > Locations::ZONES_MAX {
        return Err(format!(
            "--zone: too many zones (limit: {})",
            Locations::ZONES_MAX
        ));
    }
    let mut of_host: Vec<Option<Arc<str>>> = vec![None; rehearsal.nodes as usize];
    for text in zones {
        let invalid = |why: &str| format!("--zone {}: {why}", plain(text));
        let is_name = |name: &str| {
            let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
            (1..=health::ClusterConfig::ZONE_MAX).contains(&name.len())
                && name.bytes().all(is_plain)
        };
        let parts = text.split_once('=').filter(|(name, _)| is_name(name));
        let (name, nodes) = parts.ok_or_else(|| invalid("expected NAME=NODES, such as eu=1-3"))?;
        for host in hosts(rehearsal, nodes).map_err(|why| invalid(&why))? {
            if of_host[host.index()].replace(name.into()).is_some() {
                return Err(invalid(&format!("n{} is listed twice", host.0 + 1)));
            }
        }
    }
    let machine = |(number, zone): (u32, Option<Arc<str>>)| {
        let zone = zone.ok_or_else(|| {
            format!("--zone: n{number} is in no zone; add it to one, or reduce --nodes")
        })?;
        Ok(Machine {
            zone,
            is_older: false,
        })
    };
    (1..).zip(of_host).map(machine).collect()
}

fn items(report: &Report) -> impl Iterator<Item = (&Delivery, &Item)> {
    let deliveries = report.deliveries.iter();
    deliveries.flat_map(|it| it.message.items.iter().map(move |item| (it, item)))
}

fn summary(delivery: &Delivery, item: &Item) -> String {
    let (subject, ends) = (&item.subject, delivery.message.act == Act::Ends);
    let name = &subject.name;
    match (
        item.kind,
        subject.detail.as_deref().filter(|_| subject.is_overall),
    ) {
        _ if subject.is_node => {
            let what = if subject.is_zone { "zone" } else { "node" };
            format!(
                "{what} {name} is {}",
                if ends { "back" } else { "unreachable" }
            )
        }
        (Kind::Outage, _) if ends => format!("{name} has recovered"),
        (Kind::Outage, Some(zones)) => format!("{name} is {zones}"),
        (Kind::Outage, None) => format!("{name} is {} ({})", subject.state.name(), subject.reason),
        _ if ends => format!("the warning about {name} has ended"),
        (kind, zones) => format!("warning: {name} is {}", zones.unwrap_or(kind.name())),
    }
}

const fn title(invariant: Invariant) -> &'static str {
    match invariant {
        Invariant::CheckedInside => "checks stay inside a target's zones",
        Invariant::VotedInside => "votes stay inside a target's zones",
        Invariant::OlderNodeAbstains => "older nodes probe no restricted target",
        Invariant::FailoverInside => "no target goes unchecked",
        Invariant::QuorumInside => "a target's zones decide its state",
        Invariant::SoleNodeDecides => "a one-node site decides alone",
        Invariant::UnknownWithReason => "a target without a live node is unknown",
        Invariant::OverallFollowsRule => "the overall state follows down_if",
        Invariant::OutageNotified => "every outage and recovery is notified",
        Invariant::NotifiedOnce => "each alert is sent once",
        Invariant::ZonesNamed => "notifications name the zones",
        Invariant::PartialIsWarning => "a failure below down_if is a warning",
        Invariant::ZoneNotified => "a lost zone raises one alert",
        Invariant::NoFalseNotification => "no false alarm",
        Invariant::HistoryMerges => "history merges when a site returns",
        Invariant::NoBusyLoop => "no busy loop",
    }
}

pub(super) fn lines(scenario: &Scenario, report: &Report, columns: usize) -> Vec<String> {
    let outages = scenario.targets.iter().filter(|it| it.outage.is_some());
    let mut texts = vec![
        format!(
            "{} in zones {} apart, {} with {} for {}, seed {}.",
            counted(scenario.machines.len() as u64, "node"),
            given(scenario.rtt),
            counted(scenario.targets.len() as u64, "target"),
            counted(outages.count() as u64, "outage"),
            given(scenario.end.since(Time::ZERO)),
            scenario.seed
        ),
        String::new(),
    ];
    let notification = |(it, item): (&Delivery, &Item)| {
        format!("{}  {}", moment(it.at.since(Time::ZERO)), summary(it, item))
    };
    texts.extend(items(report).map(notification));
    if report.deliveries.is_empty() {
        texts.push("No notification was sent.".to_owned());
    }
    texts.push(String::new());
    for ((number, machine), probes) in (1..).zip(&scenario.machines).zip(&report.probes) {
        texts.push(format!(
            "n{number} in {} ran {}.",
            machine.zone,
            counted(*probes, "probe")
        ));
    }
    texts.push(String::new());
    for it in &report.violations {
        let (at, title) = (moment(it.at.since(Time::ZERO)), title(it.promise));
        texts.push(format!("INVARIANT VIOLATED at {at}: {title}: {}.", it.how));
    }
    if report.violations.is_empty() {
        texts.push("All invariants held.".to_owned());
    }
    let wrapped = |text: String| match text.is_empty() {
        true => vec![text],
        false => wrap(&text, columns),
    };
    texts.into_iter().flat_map(wrapped).collect()
}

pub(super) fn document(scenario: &Scenario, report: &Report) -> Value {
    let name = |host: Host| format!("n{}", host.0 + 1);
    let broken = report.violations.iter().map(|it| {
        json!({ "invariant": title(it.promise), "at_ms": it.at.0 / 1_000, "node": it.host.map(name), "how": it.how })
    });
    let notifications = items(report).map(|(it, item)| json!({ "at_ms": it.at.0 / 1_000, "node": name(it.host), "summary": summary(it, item) }));
    let nodes = (0..).map(Host).zip(&scenario.machines).zip(&report.probes);
    let nodes = nodes.map(
        |((host, it), probes)| json!({ "name": name(host), "zone": &*it.zone, "probes": probes }),
    );
    json!({
        "kept": report.violations.is_empty(),
        "broken": Value::from_iter(broken),
        "seed": scenario.seed,
        "notifications": Value::from_iter(notifications),
        "nodes": Value::from_iter(nodes),
    })
}
