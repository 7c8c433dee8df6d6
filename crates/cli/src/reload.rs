//! `reload`: makes a node reload its config file and prints the changes.

use std::process::ExitCode;

use serde_json::Value;

use crate::client::Client;
use crate::failure::Failure;
use crate::out;
use crate::table::{plain, thousands};

/// Reloads the node's config file.
pub(crate) fn reload(node: &Client, force: bool, json: bool) -> Result<ExitCode, Failure> {
    // Older releases reject the parameter, so send it only when needed.
    let diff = node.post(if force {
        "/-/reload?force=true"
    } else {
        "/-/reload"
    })?;
    if json {
        out::json(&diff);
        return Ok(ExitCode::SUCCESS);
    }
    let mut counts = Vec::new();
    for (key, sign) in [("added", "+"), ("changed", "~"), ("removed", "-")] {
        let names = diff[key].as_array().map_or(&[][..], Vec::as_slice);
        for name in names {
            let name = name
                .as_str()
                .map_or_else(|| name.to_string(), str::to_owned);
            out::print_line(format!("{sign} {}", plain(&name)));
        }
        counts.push(format!("{} {key}", count(&diff[key])));
    }
    diff["sections"]
        .as_array()
        .into_iter()
        .flatten()
        .for_each(print_section);
    counts.push(format!("{} unchanged", count(&diff["unchanged"])));
    out::print_line(format!("reloaded: {}", counts.join(", ")));
    Ok(ExitCode::SUCCESS)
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
        let names = changes[key].as_array().into_iter().flatten();
        for name in names.filter_map(Value::as_str) {
            out::print_line(format!("{sign} {section}: {}{note}", plain(name)));
        }
    }
}

/// Formats a number, or the length of a list.
fn count(value: &Value) -> String {
    let number = value.as_array().map(Vec::len);
    let number = number.or_else(|| usize::try_from(value.as_u64()?).ok());
    thousands(number.unwrap_or(0))
}
