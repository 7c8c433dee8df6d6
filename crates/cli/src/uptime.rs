//! `uptime`: prints uptime and latency statistics, lowest uptime first.

use std::time::Duration;

use agent::storage::history::format_percent;
use serde_json::{Value, json};

use crate::arguments::Uptime;
use crate::client::{Client, query, segment};
use crate::failure::Failure;
use crate::out;
use crate::table::{from_zone, items, millis, rows, span, text};

/// Number of targets per request.
const PAGE: &str = "400";

pub(crate) fn uptime(node: &Client, arguments: &Uptime) -> Result<(), Failure> {
    let mut items = match arguments.targets.is_empty() {
        true => all(node, arguments)?,
        false => named(node, arguments)?,
    };
    if arguments.json {
        out::json(&json!({ "items": items }));
        return Ok(());
    }
    let percent = |item: &Value| item["uptime_percent"].as_f64().unwrap_or(f64::INFINITY);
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

fn with_zones(item: &Value) -> impl Iterator<Item = &Value> {
    std::iter::once(item).chain(items(&item["zones"]))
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
    let (mut items, mut cursor, mut is_partial) = (Vec::new(), None::<String>, false);
    loop {
        let mut parameters = pairs.clone();
        parameters.extend(cursor.as_deref().map(|cursor| ("cursor", cursor)));
        let mut page = node.get(&format!("/v1/uptime{}", query(&parameters)))?;
        if page["silent"][0].is_string() && !is_partial {
            is_partial = true;
            let silent = page["silent"].as_array().into_iter().flatten();
            let silent: Vec<&str> = silent.filter_map(Value::as_str).collect();
            let silent = silent.join(", ");
            out::eprint_line(format!(
                "{silent} did not respond in time; rows marked partial may lack data"
            ));
        }
        if let Value::Array(more) = page["items"].take() {
            items.extend(more);
        }
        let next = page["next"].as_str().map(str::to_owned);
        if next.is_none() || next == cursor {
            return Ok(items);
        }
        cursor = next;
    }
}

fn line(item: &Value) -> [String; 8] {
    let nothing = || "-".to_owned();
    let long = |ms: &Value| Duration::from_millis(ms.as_u64().unwrap_or(0));
    let latency = &item["latency_ms"];
    let time = |key: &str| latency[key].as_f64().map_or_else(nothing, millis);
    let percent = item["uptime_percent"].as_f64();
    let mark = if item["partial"] == true {
        " (partial)"
    } else {
        ""
    };
    let apdex = item["apdex"].as_f64();
    [
        match item["zone"].as_str() {
            Some(zone) => format!("  {}", from_zone(zone)),
            None => text(item, "target"),
        },
        percent.map_or_else(nothing, format_percent) + mark,
        span(long(&item["down_ms"])),
        span(long(&item["up_ms"]) + long(&item["down_ms"])),
        time("p50"),
        time("p95"),
        time("p99"),
        apdex.map_or_else(nothing, |apdex| format!("{apdex:.2}")),
    ]
}
