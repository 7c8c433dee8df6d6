//! Converts DNS monitors and their conditions.

use std::net::IpAddr;

use hickory_proto::rr::Name;

use super::monitor::Monitor;
use super::{address, ignore, intent};
use crate::builder::{Keys, Node};
use crate::input::Input;

pub(super) fn dns(monitor: &mut Monitor<'_>) -> Option<f64> {
    let mut probe = Keys::default();
    let kind = monitor.get("dns_resolve_type").text();
    let kind = kind.unwrap_or_else(|| "A".to_owned());
    let name = monitor.get("hostname").text().unwrap_or_default();
    let name = match (&*kind, name.trim().parse::<IpAddr>()) {
        ("PTR", Ok(ip)) => Name::from(ip).to_ascii().trim_end_matches('.').to_owned(),
        _ => name.trim().to_owned(),
    };
    probe.put("name", Node::text(name));
    probe.put_text("type", Some(kind.clone()).filter(|kind| kind != "A"));
    let port = monitor.get("port").integer().filter(|&port| port != 0);
    let servers = monitor.get("dns_resolve_server").text().unwrap_or_default();
    let mut servers = servers.split(',').filter(|it| !it.trim().is_empty());
    let server = servers.next().map(|it| address(it, port.unwrap_or(53)));
    probe.put_text("server", server);
    if servers.next().is_some() {
        monitor.entry.warn("only the first name server is queried");
    }
    intent::conditions(monitor, "record", &kind);
    probe.put("expect", conditions(monitor, &kind).map());
    monitor.entry.keys.put("dns", probe.short("name"));
    None
}

/// Kuma passes if one record satisfies all conditions, which it evaluates from left to right.
fn conditions(monitor: &mut Monitor<'_>, kind: &str) -> Keys {
    let column = monitor.get("conditions");
    // Every entry of `required` must match, and each has alternatives.
    let mut required = Vec::<String>::new();
    let mut forbidden = Vec::new();
    for (index, item) in column.items().into_iter().enumerate() {
        let is_or = item.get("andOr").text().as_deref() == Some("or") && index > 0;
        match (condition(item, kind), &mut required[..]) {
            (Some((pattern, true)), _) if !is_or => required.push(pattern),
            (Some((pattern, false)), _) if !is_or => forbidden.push(pattern),
            (Some((pattern, true)), [only]) if forbidden.is_empty() => {
                *only = format!("{only}|{pattern}");
            }
            _ => {
                column.skip_all();
                let warning = "the conditions are not supported; any record is accepted";
                monitor.entry.warn_weaker(warning);
                return Keys::default();
            }
        }
    }

    let has_one_record = matches!(kind, "CNAME" | "SOA");
    if required.len() > 1 && !has_one_record {
        let warning = "each condition may be satisfied by a different record";
        monitor.entry.warn_weaker(warning);
    }
    if !required.is_empty() && kind == "TXT" {
        let warning = "a condition may now match across the strings of a long TXT record";
        monitor.entry.warn(warning);
    }
    if !forbidden.is_empty() && !has_one_record {
        monitor
            .entry
            .warn("a negative condition must hold for all records, not only for one");
    }

    let mut expect = Keys::default();
    expect.put("matches", Node::texts(required));
    expect.put("not_matches", Node::texts(forbidden));
    expect
}

/// A regex for the text of a record, and whether it must match.
fn condition(item: Input<'_>, kind: &str) -> Option<(String, bool)> {
    ignore(item, "type");
    item.get("variable")
        .text()
        .filter(|name| name == "record")?;
    let value = regex::escape(&item.get("value").string()?);
    let operator = item.get("operator").text()?;

    // The text around the one field that Kuma compares, and a pattern for any part of that field.
    let (start, any, end) = match kind {
        "A" | "AAAA" => ("^", r"\S*", "$"),
        "CNAME" | "NS" | "PTR" => ("^", r"\S*", r"\.?$"),
        "MX" | "SRV" => (" ", r"\S*", r"\.?$"),
        "SOA" => ("^", r"\S*", r"\.? "),
        "TXT" => ("(^|\")", ".*", "(\"|$)"),
        "CAA" => (" issue \"", ".*", "\"$"),
        _ => return None,
    };

    let positive = operator.strip_prefix("not_");
    let (before, after) = match positive.unwrap_or(&operator) {
        "equals" => ("", ""),
        "contains" => (any, any),
        "starts_with" => ("", any),
        "ends_with" => (any, ""),
        _ => return None,
    };
    Some((
        format!("{start}{before}{value}{after}{end}"),
        positive.is_none(),
    ))
}
