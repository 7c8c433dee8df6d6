//! `incidents`: prints stored incidents, as a table or in full.

use std::collections::BTreeSet;

use api::{Incident, IncidentObservation, IncidentVote};
use base::Wall;
use clap::Args;
use net::text::{parse_rfc3339, rfc3339};
use serde_json::Value;

use crate::client::{Client, RequestError, query, segment};
use crate::failure::Failure;
use crate::out;
use crate::table::{from_zone, length, now, plain, prefixed, rows};

/// Arguments of `incidents`.
#[derive(Debug, Args)]
pub(crate) struct Incidents {
    /// Show the outages and gaps of this target in full [default: a table of all incidents]
    target: Option<String>,

    /// Show only incidents of this kind
    #[arg(long, value_parser = ["outage", "gap", "node", "zone", "uplink"])]
    kind: Option<String>,

    /// Show each incident in full instead of a table
    #[arg(long)]
    full: bool,

    /// Show only incidents that lasted beyond this time: a duration ago, such as 12h, or a time
    /// such as 2026-01-31T22:00:00+01:00
    #[arg(long, value_name = "TIME", value_parser = time)]
    since: Option<String>,

    /// Show only incidents that began before this time, in the same format
    #[arg(long, value_name = "TIME", value_parser = time)]
    until: Option<String>,

    /// Maximum number of incidents (1 to 1000)
    #[arg(long, value_name = "COUNT", default_value_t = 20, value_parser = clap::value_parser!(u16).range(1..=1_000))]
    limit: u16,

    /// Print a JSON object with the field `items`
    #[arg(long)]
    json: bool,
}

/// Converts a duration ago or a time to RFC 3339.
fn time(text: &str) -> Result<String, String> {
    let ago = config_reader::parse_duration(text).ok();
    let at = ago.map(|ago| Wall(now().0 - ago.as_millis() as i64));
    let expected = "expected a duration such as 12h, or a time such as 2026-01-31T22:00:00+01:00";
    let at = at.or_else(|| parse_rfc3339(text));
    at.map(rfc3339).ok_or_else(|| expected.to_owned())
}

fn fetch(node: &Client, arguments: &Incidents) -> Result<Value, RequestError> {
    let limit = Some(arguments.limit.to_string());
    let parameters = [
        ("target", &arguments.target),
        ("kind", &arguments.kind),
        ("since", &arguments.since),
        ("until", &arguments.until),
        ("limit", &limit),
    ];
    let given = parameters.map(|(key, value)| Some((key, value.as_deref()?)));
    let given = Vec::from_iter(given.into_iter().flatten());
    node.get(&format!("/v1/incidents{}", query(&given)))
}

pub(crate) fn incidents(node: &Client, arguments: &Incidents) -> Result<(), Failure> {
    let document = fetch(node, arguments)?;
    let found: api::Incidents = node.decode(&document)?;
    if let (Some(name), []) = (&arguments.target, &found.items[..]) {
        // A misspelled name must not look like a target without outages.
        node.get::<Value>(&format!("/v1/targets/{}", segment(name)))?;
    }

    if arguments.json {
        out::json(&document);
        return Ok(());
    }

    let lines = if found.items.is_empty() {
        vec!["no incidents".to_owned()]
    } else if arguments.full || arguments.target.is_some() {
        Vec::from_iter(found.items.iter().map(details)).join(&String::new())
    } else {
        let cells = Vec::from_iter(found.items.iter().map(row));
        let headings = [
            "BEGAN", "TARGET", "KIND", "LASTED", "ENDING", "NOTIFIED", "ERROR",
        ];
        rows(headings, &cells, out::columns())
    };
    lines.iter().map(|it| plain(it)).for_each(out::print_line);
    if found.next.is_some() {
        out::eprint_line("there are older incidents; raise --limit, or use --until");
    }
    Ok(())
}

fn name(it: &Incident) -> String {
    let zone = it.zone.as_deref().map(from_zone).unwrap_or_default();
    it.title.as_ref().unwrap_or(&it.target).clone() + &prefixed(" ", &zone)
}

fn lasted(it: &Incident) -> String {
    length(it.duration_ms)
}

fn row(it: &Incident) -> [String; 7] {
    let sinks = BTreeSet::from_iter(it.notifications.iter().map(|sent| &*sent.sink));
    [
        it.began_at.to_string(),
        name(it),
        it.kind.clone(),
        lasted(it),
        it.ending.as_deref().unwrap_or("ongoing").to_owned(),
        if sinks.is_empty() {
            "-".to_owned()
        } else {
            Vec::from_iter(sinks).join(",")
        },
        it.error.lines().next().unwrap_or_default().to_owned(),
    ]
}

fn headline(it: &Incident) -> String {
    let name = name(it);
    let lasted = lasted(it);
    let (noun, past, ongoing) = match &*it.kind {
        "outage" => ("", "was down", "has been down"),
        "gap" => ("", "could not be checked", "has not been checked"),
        "node" => ("node ", "was lost", "has been lost"),
        "zone" => ("zone ", "was lost", "has been lost"),
        "uplink" => (
            "node ",
            "lacked a network path",
            "has lacked a network path",
        ),
        _ => ("", "had an incident", "has had an incident"),
    };
    let predicate = if it.ended_at.is_some() { past } else { ongoing };
    format!("{noun}{name} {predicate} for {lasted}")
}

/// A headline, the facts in the order of their times, and the excerpt.
fn details(it: &Incident) -> Vec<String> {
    let mut lines = vec![headline(it)];

    let mut facts: Vec<(&str, Vec<String>)> = Vec::new();
    for part in it.zones.iter().chain([it]) {
        let zone = part.zone.as_deref().map(|zone| from_zone(zone) + ": ");
        let zone = zone.unwrap_or_default();
        let observed = part.observations.iter();
        facts.extend(observed.map(|seen| (&*seen.at, observation(&zone, seen))));
        if let (Some(at), Some(ending)) = (&part.ended_at, &part.ending) {
            let ending = match (&*part.kind, &**ending) {
                ("gap", "recovered") => "can be checked again",
                (_, ending) => ending,
            };
            facts.push((at, vec![format!("{zone}{ending}")]));
        }
    }

    for sent in &it.notifications {
        let what = if sent.recovery { " (resolved)" } else { "" };
        facts.push((&sent.at, vec![format!("notified {}{what}", sent.sink)]));
    }
    for ack in &it.acknowledgements {
        let by = prefixed(" by ", &ack.by);
        let comment = prefixed(": ", &ack.comment);
        facts.push((&ack.at, vec![format!("acknowledged{by}{comment}")]));
    }

    facts.sort_by_key(|fact| fact.0);
    for (at, texts) in facts {
        let times = std::iter::once(at).chain(std::iter::repeat(""));
        lines.extend((times.zip(texts)).map(|(at, text)| format!("  {at:24}  {text}")));
    }

    // The notifications of one zone, or of an incident that is known only from a status, are not recorded.
    let is_recorded = it.zone.is_none() && it.observations.iter().any(|seen| seen.node.is_some());
    if it.notifications.is_empty() && is_recorded {
        lines.push("  nobody was notified".to_owned());
    }

    if let Some(note) = &it.note {
        lines.push(format!("  note{}:", prefixed(" by ", &note.by)));
        lines.extend(note.text.lines().map(|line| format!("    {line}")));
    }
    if let Some(excerpt) = &it.excerpt {
        lines.push("  first failing response:".to_owned());
        lines.extend(excerpt.lines().map(|line| format!("    {line}")));
    }
    lines
}

fn observation(zone: &str, seen: &IncidentObservation) -> Vec<String> {
    let error = format!("{zone}{}", seen.error);
    let mut lines = Vec::from_iter(error.lines().map(str::to_owned));
    if seen.votes.is_empty() {
        lines.extend(seen.node.iter().map(|node| format!("seen by {node}")));
    } else {
        lines.extend(seen.votes.iter().map(vote));
    }
    lines
}

/// "vote of n1 (eu): refused".
fn vote(vote: &IncidentVote) -> String {
    let result = match vote.passed {
        Some(true) => "passed",
        Some(false) => vote.error.as_deref().unwrap_or("failed"),
        None => "none",
    };
    let zone = vote.zone.as_ref().map(|zone| format!(" ({zone})"));
    format!(
        "vote of {}{}: {result}",
        vote.node,
        zone.unwrap_or_default()
    )
}
