//! `uptime`: prints uptime and latency statistics, lowest uptime first.

use std::time::Duration;

use api::UptimeList;
use clap::Args;
use serde_json::{Value, json};
use service::format::format_percent;
use service::reports::coverage::Coverage;

use crate::client::{Client, query, segment};
use crate::failure::Failure;
use crate::options::label;
use crate::out;
use crate::table::{from_zone, length, millis, plain, rows, span};

/// Number of targets per request.
const PAGE: &str = "400";

/// Arguments of `uptime`.
#[derive(Debug, Args)]
pub(crate) struct Uptime {
    /// Target names [default: all targets]
    targets: Vec<String>,

    /// Length of the reporting period, which ends now (5m to 365d)
    #[arg(long, value_name = "DURATION", default_value = "30d")]
    over: String,

    /// Show only targets in this group
    #[arg(long, conflicts_with = "targets")]
    group: Option<String>,

    /// Show only targets with this label (can be repeated)
    #[arg(long, value_name = "KEY=VALUE", value_parser = label, conflicts_with = "targets")]
    label: Vec<String>,

    /// Print a JSON object with the field `items`
    #[arg(long)]
    json: bool,
}

pub(crate) fn uptime(node: &Client, arguments: &Uptime) -> Result<(), Failure> {
    let items = if arguments.targets.is_empty() {
        all(node, arguments)?
    } else {
        named(node, arguments)?
    };
    if arguments.json {
        out::json(&json!({ "items": items }));
        return Ok(());
    }
    let mut items: Vec<api::Uptime> = node.decode(&items.into())?;
    let percent = |item: &api::Uptime| item.figures.uptime_percent.unwrap_or(f64::INFINITY);
    items.sort_by(|a, b| percent(a).total_cmp(&percent(b)));
    let cells: Vec<[String; 8]> = items.iter().flat_map(with_zones).map(line).collect();
    let headings = [
        "TARGET", "UPTIME", "DOWN", "SEEN", "MEDIAN", "P95", "P99", "APDEX",
    ];
    for line in rows(headings, &cells, out::columns()) {
        out::print_line(line);
    }
    Ok(())
}

fn with_zones(item: &api::Uptime) -> impl Iterator<Item = &api::Uptime> {
    std::iter::once(item).chain(item.zones.iter().flatten())
}

fn named(node: &Client, arguments: &Uptime) -> Result<Vec<Value>, Failure> {
    let over = query(&[("over", &arguments.over)]);
    let targets = arguments.targets.iter();
    let one = |name: &String| node.get(&format!("/v1/targets/{}/uptime{over}", segment(name)));
    let found: Result<Vec<Value>, _> = targets.map(one).collect();
    Ok(found?)
}

fn all(node: &Client, arguments: &Uptime) -> Result<Vec<Value>, Failure> {
    let mut pairs = vec![("limit", PAGE), ("over", &arguments.over)];
    pairs.extend(arguments.group.as_deref().map(|group| ("group", group)));
    pairs.extend(
        arguments
            .label
            .iter()
            .map(|label| ("label", label.as_str())),
    );

    let mut items = Vec::new();
    let mut cursor = None::<String>;
    let mut is_partial = false;
    loop {
        let mut parameters = pairs.clone();
        parameters.extend(cursor.as_deref().map(|cursor| ("cursor", cursor)));
        let page: UptimeList<Value> = node.get(&format!("/v1/uptime{}", query(&parameters)))?;

        if !page.silent.is_empty() && !is_partial {
            is_partial = true;
            let silent = plain(&page.silent.join(", "));
            out::eprint_line(format!(
                "{silent} did not respond in time; rows marked partial may lack data"
            ));
        }

        items.extend(page.items);
        if page.next.is_none() || page.next == cursor {
            return Ok(items);
        }
        cursor = page.next;
    }
}

fn line(item: &api::Uptime) -> [String; 8] {
    let figures = &item.figures;
    let nothing = || "-".to_owned();
    let time = |ms: Option<f64>| ms.map_or_else(nothing, millis);
    let coverage = Coverage {
        is_partial: item.partial,
        percent: item.observed_percent,
    };
    [
        match &item.zone {
            Some(zone) => format!("  {}", from_zone(zone)),
            None => plain(item.title.as_ref().unwrap_or(&item.target)),
        },
        coverage.marked(figures.uptime_percent.map_or_else(nothing, format_percent)),
        length(figures.down_ms),
        span(Duration::from_millis(
            figures.up_ms.saturating_add(figures.down_ms),
        )),
        time(figures.latency_ms.p50),
        time(figures.latency_ms.p95),
        time(figures.latency_ms.p99),
        item.apdex
            .map_or_else(nothing, |apdex| format!("{apdex:.2}")),
    ]
}
