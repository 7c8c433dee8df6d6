//! `simulate --zone`: builds a scenario with several sites, and reports its notifications.

use std::sync::Arc;
use std::time::Duration;

use base::Time;
use health::Locations;
use serde_json::{Value, json};
use sim::forecast::{Forecast, Share, Simulation, Zones};
use sim::scenario::DownIf;
use sim::{Alert, Notification, State};
use world::Host;

use super::Simulate;
use super::invariants::title;
use super::report::{counted, wrap};
use super::scenario::{ends_after, hosts, time, within};
use super::spans::{given, moment};
use crate::table::plain;

const RTT: Duration = Duration::from_millis(100);
/// The limits of what the invariants allow for.
const RTT_MAX: Duration = Duration::from_millis(500);
const LOSS_MAX: u64 = 50;

/// Validates the zone arguments; `None` without `--zone`. An error is a single line.
pub(super) fn zones(
    arguments: &Simulate,
    simulation: &Simulation,
) -> Result<Option<Zones>, String> {
    if arguments.zone.is_empty() {
        return Ok(None);
    }

    let of_node = zones_of_nodes(&arguments.zone, simulation)?;
    let known = |zone: &str| {
        let found = of_node.iter().find(|it| ***it == *zone).cloned();
        found.ok_or_else(|| format!("unknown zone '{}'; define it with --zone", plain(zone)))
    };
    let list = |flag: &str, list: &str| {
        let zones: Result<Vec<_>, _> = list.split(',').map(known).collect();
        zones.map_err(|why| format!("{flag} {}: {why}", plain(list)))
    };

    let down_if = match arguments.down_if.as_deref() {
        Some("any") => DownIf::Any,
        Some("all") => DownIf::All,
        _ => DownIf::Majority,
    };
    let (from, each) = match (arguments.from.as_deref(), arguments.each.as_deref()) {
        (Some(zones), _) => (list("--from", zones)?, None),
        (None, Some("all")) => (Vec::new(), Some(down_if)),
        (None, Some(zones)) => (list("--each", zones)?, Some(down_if)),
        (None, None) => (Vec::new(), None),
    };

    let disconnect = |text: &str| {
        let form = "expected ZONE@TIME-TIME, such as ap@2m-5m";
        let (zone, times) = text.rsplit_once('@').ok_or(form)?;
        let (from, until) = times.split_once('-').ok_or(form)?;
        let from = time(from)?;
        let until = time(until)?;
        ends_after(from, until)?;
        within(simulation, until)?;
        Ok::<_, String>((known(zone)?, from, until))
    };
    let disconnects = arguments
        .disconnect
        .iter()
        .map(|it| disconnect(it).map_err(|why| format!("--disconnect {}: {why}", plain(it))));
    let disconnects = disconnects.collect::<Result<_, _>>()?;

    let rtt = arguments.zone_rtt.unwrap_or(RTT);
    if rtt > RTT_MAX {
        return Err(format!(
            "--zone-rtt {}: the limit is {}",
            given(rtt),
            given(RTT_MAX)
        ));
    }
    if simulation.loss > LOSS_MAX {
        return Err(format!(
            "--loss {}: the limit with --zone is {}",
            arguments.loss,
            LOSS_MAX / 10
        ));
    }

    let zones = Zones {
        of_node,
        rtt,
        from,
        each,
        disconnects,
    };

    let count = zones.checking().len();
    let rows = u64::from(simulation.nodes) * u64::from(simulation.targets) * (count as u64 + 1);
    if rows > Simulation::ROWS_MAX {
        return Err(format!(
            "--targets {}: too many for --each with {count} zones; reduce --targets or --nodes",
            simulation.targets
        ));
    }
    Ok(Some(zones))
}

fn zones_of_nodes(zones: &[String], simulation: &Simulation) -> Result<Vec<Arc<str>>, String> {
    if zones.len() > Locations::ZONES_MAX {
        return Err(format!(
            "--zone: too many zones (limit: {})",
            Locations::ZONES_MAX
        ));
    }

    let mut of_host: Vec<Option<Arc<str>>> = vec![None; simulation.nodes as usize];
    for text in zones {
        let invalid = |why: &str| format!("--zone {}: {why}", plain(text));
        let is_name = |name: &str| {
            let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
            (1..=health::ClusterConfig::ZONE_MAX).contains(&name.len())
                && name.bytes().all(is_plain)
        };
        let parts = text.split_once('=').filter(|(name, _)| is_name(name));
        let (name, nodes) = parts.ok_or_else(|| invalid("expected NAME=NODES, such as eu=1-3"))?;
        for host in hosts(simulation, nodes).map_err(|why| invalid(&why))? {
            if of_host[host.index()].replace(name.into()).is_some() {
                return Err(invalid(&format!("n{} is listed twice", host.0 + 1)));
            }
        }
    }

    let zone = |(number, zone): (u32, Option<Arc<str>>)| {
        zone.ok_or_else(|| {
            format!("--zone: n{number} is in no zone; add it to one, or reduce --nodes")
        })
    };
    (1..).zip(of_host).map(zone).collect()
}

fn alerts(forecast: &Forecast) -> impl Iterator<Item = (&Notification, &Alert)> {
    let requests = forecast.notifications.iter();
    requests.flat_map(|it| it.alerts.iter().map(move |alert| (it, alert)))
}

fn summary(alert: &Alert) -> String {
    let name = &alert.name;
    let reason = &alert.reason;
    let reachable = if alert.end.is_some() {
        "back"
    } else {
        "unreachable"
    };
    match (alert.alertname, alert.end, alert.zones.as_deref()) {
        ("NodeDown", ..) => format!("node {name} is {reachable}"),
        ("ZoneUnreachable", ..) => format!("zone {name} is {reachable}"),
        ("TargetDown", Some(_), _) => format!("{name} has recovered"),
        ("TargetDown", None, Some(zones)) => format!("{name} is {zones}"),
        ("TargetDown", ..) if alert.state == State::Down => format!("{name} is down ({reason})"),
        ("TargetDown", ..) => format!("{name} is unknown ({reason})"),
        (_, Some(_), _) => format!("the warning about {name} has ended"),
        // Simulated targets have no other warnings.
        (_, None, zones) => format!("warning: {name} is {}", zones.unwrap_or("flapping")),
    }
}

fn probes(share: &Share) -> u64 {
    share.checks + share.votes
}

pub(super) fn lines(
    simulation: &Simulation,
    zones: &Zones,
    forecast: &Forecast,
    columns: usize,
) -> Vec<String> {
    let mut texts = vec![
        format!(
            "{} in zones {} apart, {} with {} for {}, seed {}.",
            counted(simulation.nodes.into(), "node"),
            given(zones.rtt),
            counted(simulation.targets.into(), "target"),
            counted(simulation.outages().into(), "outage"),
            given(simulation.span),
            simulation.seed
        ),
        String::new(),
    ];

    let notification = |(it, alert): (&Notification, &Alert)| {
        format!("{}  {}", moment(it.at.since(Time::ZERO)), summary(alert))
    };
    texts.extend(alerts(forecast).map(notification));
    if forecast.notifications.is_empty() {
        texts.push("No notification was sent.".to_owned());
    }

    texts.push(String::new());
    for ((number, zone), share) in (1..).zip(&zones.of_node).zip(&forecast.shares) {
        texts.push(format!(
            "n{number} in {zone} ran {}.",
            counted(probes(share), "probe")
        ));
    }

    texts.push(String::new());
    for it in &forecast.violations {
        let at = moment(it.at.since(Time::ZERO));
        let title = title(it.invariant);
        texts.push(format!(
            "INVARIANT VIOLATED at {at}: {title}: {}.",
            it.message
        ));
    }
    if forecast.violations.is_empty() {
        texts.push("All invariants held.".to_owned());
    }

    let wrapped = |text: String| {
        if text.is_empty() {
            vec![text]
        } else {
            wrap(&text, columns)
        }
    };
    texts.into_iter().flat_map(wrapped).collect()
}

pub(super) fn document(simulation: &Simulation, zones: &Zones, forecast: &Forecast) -> Value {
    let name = |node: usize| format!("n{}", node + 1);
    let broken = forecast.violations.iter().map(|it| {
        let node = it.host.map(Host::index).map(name);
        json!({ "invariant": title(it.invariant), "at_ms": it.at.0 / 1_000, "node": node, "how": it.message })
    });
    let notifications = alerts(forecast).map(|(it, alert)| {
        json!({ "at_ms": it.at.0 / 1_000, "node": name(it.node), "summary": summary(alert) })
    });
    let nodes = zones.of_node.iter().zip(&forecast.shares).map(|(zone, it)| {
        json!({ "name": name(it.host.index()), "zone": &**zone, "probes": probes(it) })
    });
    json!({
        "kept": forecast.violations.is_empty(),
        "broken": Value::from_iter(broken),
        "seed": simulation.seed,
        "notifications": Value::from_iter(notifications),
        "nodes": Value::from_iter(nodes),
    })
}
