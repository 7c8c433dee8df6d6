//! `reload`: makes a node reload its config file and prints the changes.

use serde_json::Value;

use crate::client::Client;
use crate::failure::Failure;
use crate::out;
use crate::table::{items, plain, scalar, thousands};

pub(crate) fn reload(node: &Client, force: bool, json: bool) -> Result<(), Failure> {
    // Older releases reject the parameter, so send it only when needed.
    let diff = node.post_with_long_timeout(if force {
        "/-/reload?force=true"
    } else {
        "/-/reload"
    })?;
    if json {
        out::json(&diff);
        return Ok(());
    }
    let mut counts = Vec::new();
    for (key, sign) in [("added", "+"), ("changed", "~"), ("removed", "-")] {
        for name in items(&diff[key]) {
            out::print_line(format!("{sign} {}", plain(&scalar(name))));
        }
        counts.push(format!("{} {key}", count(&diff[key])));
    }
    items(&diff["sections"]).iter().for_each(print_section);
    counts.push(format!("{} unchanged", count(&diff["unchanged"])));
    out::print_line(format!("reloaded: {}", counts.join(", ")));
    for warning in items(&diff["warnings"]).iter().filter_map(Value::as_str) {
        out::eprint_line(format!("warning: {}", plain(warning)));
    }
    Ok(())
}

/// Prints the changes of `alerts`, `maintenance` or `discover`.
fn print_section(changes: &Value) {
    let section = plain(changes["section"].as_str().unwrap_or_default());
    let differs = " differs between this file and the cluster";
    for (key, sign, note) in [
        ("added", "+", ""),
        ("changed", "~", ""),
        ("removed", "-", ""),
        ("differing", "!", differs),
    ] {
        for name in items(&changes[key]).iter().filter_map(Value::as_str) {
            out::print_line(format!("{sign} {section}: {}{note}", plain(name)));
        }
    }
}

/// Formats a number, or the length of a list.
fn count(value: &Value) -> String {
    thousands(value.as_u64().unwrap_or(items(value).len() as u64))
}
