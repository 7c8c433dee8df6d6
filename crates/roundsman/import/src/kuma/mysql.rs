//! Converts MySQL monitors and their conditions.

use serde_json::Value;
use url::{Position, Url};

use super::monitor::Monitor;
use super::probes::database_query;
use super::{ignore, skip};
use crate::builder::{Keys, Node};
use crate::input::Input;

pub(super) fn mysql(monitor: &mut Monitor<'_>) -> Option<f64> {
    let text = monitor.get("database_connection_string").text();
    let url = text.and_then(|text| Url::parse(text.trim()).ok());
    let Some(mut url) = url.filter(Url::has_host) else {
        skip(&mut monitor.entry, monitor.row, "it has no mysql:// URL");
        return None;
    };
    // Kuma's password field overrides the URL, and is stored in a column of another type.
    let password = monitor.get("radius_password").text();
    if password.is_some() {
        url.set_password(None).expect("the URL has a host");
    }
    // Kuma's client ignores the scheme.
    let server = &url[Position::BeforeUsername..Position::AfterPath];
    let mut probe = Keys::default();
    probe.put("url", Node::text(format!("mysql://{server}")));
    probe.put_text("password", password);
    probe.put("sslmode", Node::plain(sslmode(monitor, &url)));
    probe.put_text("query", database_query(monitor));
    super::intent::conditions(monitor, "result", "");
    probe.put("expect", conditions(monitor).map());
    monitor.entry.keys.put("mysql", probe.map());
    None
}

/// Kuma's client uses TLS only with the parameter `ssl`, which is JSON or the name of a set of CAs.
fn sslmode(monitor: &mut Monitor<'_>, url: &Url) -> &'static str {
    if url.query_pairs().any(|(name, _)| name != "ssl") {
        monitor
            .entry
            .warn("the URL's parameters other than 'ssl' are not imported");
    }
    let Some((_, text)) = url.query_pairs().find(|(name, _)| name == "ssl") else {
        return "disable";
    };
    let ssl = serde_json::from_str(&text).unwrap_or_else(|_| Value::from(text));
    if ssl == false || ssl == 0 || ssl == "" {
        return "disable";
    }
    let verifies = ssl["rejectUnauthorized"] != false;
    if !ssl["cert"].is_null() || verifies && (ssl.is_string() || !ssl["ca"].is_null()) {
        monitor.pause("its certificates are not imported; set 'tls.ca_file' or 'tls.cert_file'");
    } else if verifies && ssl["verifyIdentity"] != true {
        monitor
            .entry
            .warn("the name in the server's certificate is now verified too");
    }
    if verifies { "verify-full" } else { "require" }
}

/// With conditions, Kuma requires exactly one row. One regex can express only alternatives.
fn conditions(monitor: &mut Monitor<'_>) -> Keys {
    let column = monitor.get("conditions");
    let items = column.items();
    let mut expect = Keys::default();
    if items.is_empty() {
        return expect;
    }

    let patterns = items.iter().enumerate().map(|(index, item)| {
        let is_or = item.get("andOr").text().as_deref() == Some("or");
        pattern(*item).filter(|_| is_or || index == 0)
    });
    match (patterns.collect::<Option<Vec<_>>>(), &items[..]) {
        (Some(_), [only]) if only.get("operator").text().as_deref() == Some("equals") => {
            expect.put_text("value", only.get("value").string());
        }
        (Some(patterns), _) => expect.put("matches", Node::text(patterns.join("|"))),
        (None, _) => {
            column.skip_all();
            let warning = "the conditions are not supported; any value is accepted";
            monitor.entry.warn_weaker(warning);
        }
    }

    expect.put("rows", Node::plain(1));
    expect
}

fn pattern(item: Input<'_>) -> Option<String> {
    ignore(item, "type");
    item.get("variable")
        .text()
        .filter(|name| name == "result")?;
    let value = regex::escape(&item.get("value").string()?);
    match &*item.get("operator").text()? {
        "equals" => Some(format!(r"^{value}\z")),
        "contains" => Some(value),
        "starts_with" => Some(format!("^{value}")),
        "ends_with" => Some(format!(r"{value}\z")),
        _ => None,
    }
}
