//! `silence` and `alert`: control notifications.

use std::collections::BTreeSet;
use std::time::Duration;

use api::{Alerts, Matcher, PostedSilence, SilenceId};
use base::Wall;
use clap::{Args, Subcommand};
use net::text::{parse_rfc3339, rfc3339_seconds};

use crate::client::{Client, segment};
use crate::failure::Failure;
use crate::options::pair;
use crate::out;
use crate::table::{now, plain, prefixed};

/// Arguments of `silence`.
#[derive(Debug, Args)]
pub(crate) struct Silence {
    #[command(subcommand)]
    command: Option<SilenceCommand>,

    /// Targets to silence [default: all targets that match --label]
    target: Vec<String>,

    /// Silence only targets with this label (can be repeated)
    #[arg(long, value_name = "KEY=VALUE", value_parser = pair)]
    label: Vec<(String, String)>,

    /// Duration of the silence, such as 30m or 2h
    #[arg(long = "for", value_name = "DURATION", value_parser = config_reader::parse_duration)]
    span: Option<Duration>,

    /// Start time, such as 2026-12-24T22:00:00Z [default: now]
    #[arg(long, value_name = "TIME", value_parser = moment)]
    from: Option<Wall>,

    /// Reason for the silence
    #[arg(long, value_name = "TEXT")]
    why: Option<String>,

    /// Your name. With a named token, the author is recorded as "TOKEN (NAME)" [default: $USER]
    #[arg(long, value_name = "NAME")]
    by: Option<String>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum SilenceCommand {
    /// The same as `roundsman silences`
    #[command(hide = true)]
    List {
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// End a silence
    End {
        /// ID of the silence, as shown by `roundsman silences`
        id: String,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum AlertCommand {
    /// Send a test notification to a sink
    Test {
        /// Name of the sink
        sink: String,
    },
}

/// A time without an offset is in UTC.
fn moment(text: &str) -> Result<Wall, &'static str> {
    let at = parse_rfc3339(text).or_else(|| parse_rfc3339(&format!("{text}Z")));
    at.ok_or("expected a date and time in UTC, such as 2026-12-24T22:00:00Z")
}

/// Creates, lists or ends silences.
pub(crate) fn silence(node: &Client, silence: &Silence) -> Result<(), Failure> {
    match &silence.command {
        Some(SilenceCommand::List { json }) => return list(node, *json),
        Some(SilenceCommand::End { id }) => {
            node.delete(&format!("/api/v2/silence/{}", segment(id)))?;
            out::print_line(format!("ended silence {}", plain(id)));
            return Ok(());
        }
        None => {}
    }

    let labels = silence
        .label
        .iter()
        .map(|(key, value)| Matcher::equal(key, value));
    let target = match &silence.target[..] {
        [] => None,
        [only] => Some(Matcher::equal("target", only)),
        several => {
            let any = several.iter().map(|name| escaped(name)).collect::<Vec<_>>();
            Some(Matcher {
                is_regex: true,
                ..Matcher::equal("target", &any.join("|"))
            })
        }
    };
    let matchers: Vec<Matcher> = target.into_iter().chain(labels).collect();
    let (Some(span), false) = (silence.span, matchers.is_empty()) else {
        let message = "a silence requires a target or --label, and a duration; for example: \
                 roundsman silence TARGET --for 2h --why TEXT";
        return Err(Failure::Input(message.to_owned()));
    };

    let from = silence.from.unwrap_or_else(now);
    let until = rfc3339_seconds(Wall(from.0 + span.as_millis() as i64));
    let body = PostedSilence {
        id: None,
        matchers,
        starts_at: rfc3339_seconds(from).into(),
        ends_at: until.as_str().into(),
        created_by: silence.by.clone().unwrap_or_else(current_user),
        comment: silence.why.clone().unwrap_or_default(),
    };
    let response: SilenceId = node.post_json("/api/v2/silences", &body)?;

    let id = plain(&response.id);
    let since = silence
        .from
        .map(|from| format!(" from {}", rfc3339_seconds(from)));
    let since = since.unwrap_or_default();
    let of = match response.targets {
        Some(0) => format!(
            " (no target currently matches; {})",
            hint(node, &silence.target)
        ),
        Some(many) if many > 1 => format!(" for {many} targets"),
        _ => String::new(),
    };
    out::print_line(format!(
        "silenced{since} until {until}{of}; to end the silence early, run `roundsman \
             silence end {id}`"
    ));
    Ok(())
}

/// The node's suggestion for the first of `targets`, which it gives only with an error.
fn hint(node: &Client, targets: &[String]) -> String {
    let get = |name: &String| node.get::<api::Target>(&format!("/v1/targets/{}", segment(name)));
    let error = targets.first().and_then(|name| get(name).err());
    let error = error.map(|it| it.to_string()).unwrap_or_default();
    api::phrases::suggestion_in(&error)
        .unwrap_or("check the spelling")
        .to_owned()
}

/// Escapes `text` for use in a regular expression.
fn escaped(text: &str) -> String {
    let mut pattern = String::new();
    for c in text.chars() {
        if c.is_ascii_punctuation() {
            pattern.push('\\');
        }
        pattern.push(c);
    }
    pattern
}

/// The default author of silences and acknowledgements. If it is empty, as in most containers, the
/// node records the token's name.
pub(crate) fn current_user() -> String {
    std::env::var("USER").unwrap_or_default()
}

pub(crate) fn list(node: &Client, json: bool) -> Result<(), Failure> {
    if json {
        return node.print("/v1/alerts");
    }

    let alerts: Alerts = node.get("/v1/alerts")?;
    for silence in alerts
        .silences
        .0
        .iter()
        .filter(|it| it.status.state != "expired")
    {
        let of = silence.matchers.iter().map(|m| {
            let sign = match (m.is_equal, m.is_regex) {
                (true, false) => "=",
                (true, true) => "=~",
                (false, false) => "!=",
                (false, true) => "!~",
            };
            format!("{}{sign}{}", m.name, m.value)
        });
        out::print_line(plain(&format!(
            "{}  {}  {}  until {}  by {}{}",
            silence.id,
            silence.status.state,
            of.collect::<Vec<_>>().join(" "),
            silence.ends_at,
            silence.created_by,
            prefixed(": ", &silence.comment),
        )));
    }

    let mut named = BTreeSet::new();
    // Show only the current or next occurrence of each window; `validate` shows more.
    for window in alerts.windows.iter().filter(|it| named.insert(&it.id)) {
        let until = window.until.as_deref().unwrap_or_default();
        let line = format!("{}  window  {} to {until}", window.id, window.from);
        out::print_line(plain(&line));
    }
    Ok(())
}

pub(crate) fn alert(node: &Client, command: &AlertCommand) -> Result<(), Failure> {
    let AlertCommand::Test { sink } = command;
    node.post_with_long_timeout(&format!("/v1/alerts/{}/test", segment(sink)))?;
    out::print_line(format!("test notification delivered to {}", plain(sink)));
    Ok(())
}
