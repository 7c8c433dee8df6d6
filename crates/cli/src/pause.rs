//! `pause` and `resume`: stop and restart the checks of targets on all nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use serde_json::{Value, json};

use crate::arguments::pair;
use crate::client::Client;
use crate::failure::Failure;
use crate::out;
use crate::table::{items, plain, prefixed, scalar, text};

/// The targets to pause or resume.
#[derive(Debug, Args)]
#[group(required = true, multiple = false, id = "selection")]
pub(crate) struct Selection {
    /// Names of targets
    target: Vec<String>,

    /// Select all targets with this label, or group=NAME (can be repeated)
    #[arg(long, value_name = "KEY=VALUE", value_parser = pair)]
    label: Vec<(String, String)>,
}

/// Arguments of `pause`.
#[derive(Debug, Args)]
pub(crate) struct Pause {
    #[command(flatten)]
    selection: Selection,

    /// Resume automatically after this time, such as 30m or 2h [default: never]
    #[arg(long = "for", value_name = "DURATION", value_parser = crate::silence::span)]
    span: Option<Duration>,

    /// Reason for the pause
    #[arg(long, value_name = "TEXT")]
    why: Option<String>,

    /// Author of the pause [default: $USER]
    #[arg(long, value_name = "NAME")]
    by: Option<String>,
}

impl Selection {
    fn to_json(&self) -> Result<Value, Failure> {
        let labels = BTreeMap::from_iter(self.label.iter().cloned());
        if labels.len() < self.label.len() {
            let message = "a target must match every --label, so each key may appear only once";
            return Err(Failure::Input(message.to_owned()));
        }
        Ok(json!({ "targets": self.target, "labels": labels }))
    }
}

pub(crate) fn pause(node: &Client, pause: &Pause) -> Result<(), Failure> {
    let mut body = pause.selection.to_json()?;
    body["duration"] = json!(pause.span.map(|span| format!("{}s", span.as_secs())));
    body["by"] = json!(pause.by.clone().or_else(|| std::env::var("USER").ok()));
    body["comment"] = json!(pause.why);
    let response = node.post_json("/v1/pauses", &body)?;
    let until = response["until"].as_str();
    out::print_line(format!(
        "paused {} until {}",
        count(&response),
        plain(until.unwrap_or("`roundsman resume`"))
    ));
    Ok(())
}

pub(crate) fn resume(node: &Client, selection: &Selection) -> Result<(), Failure> {
    let response = node.post_json("/v1/resume", &selection.to_json()?)?;
    let remaining = Vec::from_iter(items(&response["still_paused"]).iter().map(scalar));
    if !remaining.is_empty() {
        let message = format!("not all targets were resumed: {}", remaining.join("; "));
        return Err(Failure::Other(plain(&message)));
    }
    out::print_line(format!("resumed {}", count(&response)));
    Ok(())
}

pub(crate) fn list(node: &Client, json: bool) -> Result<(), Failure> {
    let pauses = node.get("/v1/pauses")?;
    if json {
        out::json(&pauses);
        return Ok(());
    }
    for pause in items(&pauses["items"]) {
        let labels = pause["labels"].as_object().into_iter().flatten();
        let labels = labels.map(|(key, value)| format!("{key}={}", scalar(value)));
        let except = Vec::from_iter(items(&pause["except"]).iter().map(scalar));
        out::print_line(format!(
            "{}{}{}  since {}{}{}{}",
            text(pause, "target"),
            plain(&Vec::from_iter(labels).join(" ")),
            prefixed(" except ", &plain(&except.join(", "))),
            text(pause, "since"),
            prefixed("  until ", &text(pause, "until")),
            prefixed("  by ", &text(pause, "by")),
            prefixed(": ", &text(pause, "comment")),
        ));
    }
    Ok(())
}

fn count(response: &Value) -> String {
    match response["targets"].as_u64().unwrap_or_default() {
        1 => "1 target".to_owned(),
        many => format!("{many} targets"),
    }
}
