//! `silence`, `ack` and `alert`: control notifications.

use std::time::{Duration, SystemTime};

use serde_json::{Value, json};

use crate::arguments::{Ack, AlertCommand, Silence, SilenceCommand};
use crate::client::{Client, segment};
use crate::failure::Failure;
use crate::out;
use crate::table::{items, plain, prefixed, text};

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
    let labels = silence.label.iter().map(|(key, value)| matcher(key, value));
    let target = match &silence.target[..] {
        [] => None,
        [only] => Some(matcher("target", only)),
        several => {
            let any = several.iter().map(|name| escaped(name)).collect::<Vec<_>>();
            let mut matcher = matcher("target", &any.join("|"));
            matcher["isRegex"] = true.into();
            Some(matcher)
        }
    };
    let matchers: Vec<Value> = target.into_iter().chain(labels).collect();
    let (Some(span), false) = (silence.span, matchers.is_empty()) else {
        let message = "a silence requires a target or --label, and a duration; for example: \
                 roundsman silence TARGET --for 2h --why TEXT";
        return Err(Failure::Input(message.to_owned()));
    };
    let from = silence.from.unwrap_or_else(SystemTime::now);
    let body = json!({
        "matchers": matchers,
        "startsAt": time(from),
        "endsAt": time(from + span),
        "createdBy": silence.by.clone().unwrap_or_else(current_user),
        "comment": silence.why.clone().unwrap_or_default(),
    });
    let response = node.post_json("/api/v2/silences", &body)?;
    let id = text(&response, "silenceID");
    let until = time(from + span);
    let since = silence.from.map(|from| format!(" from {}", time(from)));
    let since = since.unwrap_or_default();
    let of = match response["targets"].as_u64() {
        Some(0) => " (no target currently matches; check the spelling)".to_owned(),
        Some(many) if many > 1 => format!(" for {many} targets"),
        _ => String::new(),
    };
    out::print_line(format!(
        "silenced{since} until {until}{of}; to end the silence early, run `roundsman \
             silence end {id}`"
    ));
    Ok(())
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

fn matcher(name: &str, value: &str) -> Value {
    json!({ "name": name, "value": value, "isRegex": false, "isEqual": true })
}

fn time(at: SystemTime) -> String {
    humantime::format_rfc3339_seconds(at).to_string()
}

/// The default author of silences and acknowledgements.
fn current_user() -> String {
    std::env::var("USER").unwrap_or_else(|_| "unknown".to_owned())
}

fn list(node: &Client, json: bool) -> Result<(), Failure> {
    let board = node.get("/v1/alerts")?;
    if json {
        out::json(&board);
        return Ok(());
    }
    for silence in items(&board["silences"]) {
        let state = text(&silence["status"], "state");
        if state == "expired" {
            continue;
        }
        let of = items(&silence["matchers"]).iter().map(|m| {
            let sign = match (m["isEqual"] == true, m["isRegex"] == true) {
                (true, false) => "=",
                (true, true) => "=~",
                (false, false) => "!=",
                (false, true) => "!~",
            };
            format!("{}{sign}{}", text(m, "name"), text(m, "value"))
        });
        let why = prefixed(": ", &text(silence, "comment"));
        out::print_line(format!(
            "{}  {state}  {}  until {}  by {}{why}",
            text(silence, "id"),
            of.collect::<Vec<_>>().join(" "),
            text(silence, "endsAt"),
            text(silence, "createdBy"),
        ));
    }
    let mut named = Vec::new();
    for window in items(&board["windows"]) {
        let part = |key| text(window, key);
        // Show only the current or next occurrence of each window; `validate` shows more.
        if named.contains(&part("id")) {
            continue;
        }
        named.push(part("id"));
        out::print_line(format!(
            "{}  window  {} to {}",
            part("id"),
            part("from"),
            part("until")
        ));
    }
    Ok(())
}

pub(crate) fn ack(node: &Client, ack: &Ack) -> Result<(), Failure> {
    let by = ack.by.clone().unwrap_or_else(current_user);
    let body = json!({ "by": by, "why": ack.why.clone().unwrap_or_default() });
    node.post_json(&format!("/v1/targets/{}/ack", segment(&ack.target)), &body)?;
    let name = plain(&ack.target);
    out::print_line(format!(
        "acknowledged {name}: no further notifications will be sent until it recovers"
    ));
    Ok(())
}

pub(crate) fn alert(node: &Client, command: &AlertCommand) -> Result<(), Failure> {
    let AlertCommand::Test { sink } = command;
    node.post_with_long_timeout(&format!("/v1/alerts/{}/test", segment(sink)))?;
    out::print_line(format!("test notification delivered to {}", plain(sink)));
    Ok(())
}

/// Parses a duration such as `2h`.
pub(crate) fn span(text: &str) -> Result<Duration, String> {
    humantime::parse_duration(text)
        .map_err(|error| format!("{error}; expected a duration such as 30m or 2h"))
}
