//! `pause` and `resume`: stop and restart the checks of targets on all nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use api::{PauseRequest, PauseResult, Pauses};
use clap::Args;

use crate::client::Client;
use crate::failure::Failure;
use crate::options::pair;
use crate::out;
use crate::table::{plain, prefixed, text};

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
    #[arg(long = "for", value_name = "DURATION", value_parser = config_reader::parse_duration)]
    span: Option<Duration>,

    /// Reason for the pause
    #[arg(long, value_name = "TEXT")]
    why: Option<String>,

    /// Author of the pause [default: $USER]
    #[arg(long, value_name = "NAME")]
    by: Option<String>,
}

impl Selection {
    fn request(&self) -> Result<api::Selection, Failure> {
        let labels = BTreeMap::from_iter(self.label.iter().cloned());
        if labels.len() < self.label.len() {
            let message = "a target must match every --label, so each key may appear only once";
            return Err(Failure::Input(message.to_owned()));
        }
        let targets = self.target.iter().cloned().collect();
        Ok(api::Selection { targets, labels })
    }
}

pub(crate) fn pause(node: &Client, pause: &Pause) -> Result<(), Failure> {
    let api::Selection { targets, labels } = pause.selection.request()?;
    let body = PauseRequest {
        targets,
        labels,
        duration: pause.span.map(|span| format!("{}s", span.as_secs())),
        by: pause.by.clone().or_else(|| std::env::var("USER").ok()),
        comment: pause.why.clone(),
    };
    let response: PauseResult = node.post_json("/v1/pauses", &body)?;
    let until = response.until.iter().flatten().next().map(|it| &**it);
    out::print_line(format!(
        "paused {} until {}",
        count(&response),
        plain(until.unwrap_or("`roundsman resume`"))
    ));
    Ok(())
}

pub(crate) fn resume(node: &Client, selection: &Selection) -> Result<(), Failure> {
    let response: PauseResult = node.post_json("/v1/resume", &selection.request()?)?;
    let remaining = response.still_paused.as_deref().unwrap_or_default();
    if !remaining.is_empty() {
        let message = format!("not all targets were resumed: {}", remaining.join("; "));
        return Err(Failure::Other(plain(&message)));
    }
    out::print_line(format!("resumed {}", count(&response)));
    Ok(())
}

pub(crate) fn list(node: &Client, json: bool) -> Result<(), Failure> {
    if json {
        return node.print("/v1/pauses");
    }
    for pause in node.get::<Pauses>("/v1/pauses")?.items {
        let labels = pause.labels.iter().flatten();
        let labels = labels.map(|(key, value)| format!("{key}={value}"));
        out::print_line(plain(&format!(
            "{}{}{}  since {}{}{}{}",
            text(pause.title.as_deref().or(pause.target.as_deref())),
            Vec::from_iter(labels).join(" "),
            prefixed(" except ", &pause.except.join(", ")),
            pause.since,
            prefixed("  until ", &text(pause.until.as_deref())),
            prefixed("  by ", &pause.by),
            prefixed(": ", &pause.comment),
        )));
    }
    Ok(())
}

fn count(response: &PauseResult) -> String {
    match response.targets {
        1 => "1 target".to_owned(),
        many => format!("{many} targets"),
    }
}
