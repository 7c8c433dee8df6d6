//! `events`: prints state changes from the server-sent event stream, one per line.

use std::io::BufRead;
use std::thread;
use std::time::Duration;

use api::{EventTransition, Transition};
use clap::Args;
use serde_json::{Value, json};

use crate::client::{Client, Lines, RequestError};
use crate::failure::Failure;
use crate::out;
use crate::table::{plain, prefixed, text};

const RECONNECT_DELAY: Duration = Duration::from_secs(1);
/// Maximum line length in bytes.
const LINE_MAX: u64 = 1 << 20;

#[derive(Debug, Args)]
pub(crate) struct Events {
    /// Keep running and print new events as they occur
    #[arg(long)]
    follow: bool,

    /// Print one JSON object per line
    #[arg(long)]
    json: bool,
}

/// Prints past events and, with `--follow`, new ones.
pub(crate) fn events(mut node: Client, events: &Events) -> Result<(), Failure> {
    let mut stream = Stream::default();
    let print = |event: &Received| {
        if events.json {
            out::json(&event.document());
        } else {
            out::print_line(event.line());
        }
    };
    if !events.follow {
        stream.read(node.stream("/v1/events?follow=false", None)?, print);
        return Ok(());
    }
    let mut lines = node.stream("/v1/events", None)?;
    loop {
        stream.read(lines, print);
        lines = reconnect(&mut node, stream.last.as_deref())?;
    }
}

/// Reconnects until a node responds. An error response is not retried.
fn reconnect(node: &mut Client, last: Option<&str>) -> Result<Lines, RequestError> {
    let mut is_reported = false;
    loop {
        thread::sleep(RECONNECT_DELAY);
        node.choose();
        match node.stream("/v1/events", last) {
            Err(error @ RequestError::Unreachable { .. }) => {
                if !is_reported {
                    out::eprint_line(format!("roundsman: {error}; retrying"));
                    is_reported = true;
                }
            }
            other => return other,
        }
    }
}

/// The read position in the event stream.
#[derive(Debug, Default)]
struct Stream {
    last: Option<String>,
}

impl Stream {
    /// Calls `print` for each event until the stream ends.
    fn read(&mut self, mut lines: impl BufRead, mut print: impl FnMut(&Received)) {
        let mut event = Received::default();
        let mut bytes = Vec::new();
        loop {
            bytes.clear();
            let mut bounded = std::io::Read::take(&mut lines, LINE_MAX);
            match bounded.read_until(b'\n', &mut bytes) {
                Ok(0) | Err(_) => return,
                Ok(_) => {}
            }

            let line = String::from_utf8_lossy(&bytes);
            let line = line.trim_end_matches(['\n', '\r']);
            if !line.is_empty() {
                event.take(line);
                continue;
            }

            let done = std::mem::take(&mut event);
            if let Some(id) = &done.id {
                self.last = Some(id.clone());
            }
            if !done.content.is_empty() {
                print(&done);
            }
        }
    }
}

/// One server-sent event.
#[derive(Debug, Default)]
struct Received {
    id: Option<String>,
    kind: String,
    content: String,
}

impl Received {
    /// Parses one line of the event. Comments and unknown fields are skipped.
    fn take(&mut self, line: &str) {
        let (field, value) = line.split_once(':').unwrap_or((line, ""));
        let value = value.strip_prefix(' ').unwrap_or(value);
        match field {
            "id" => self.id = Some(value.to_owned()),
            "event" => value.clone_into(&mut self.kind),
            "data" => {
                if !self.content.is_empty() {
                    self.content.push('\n');
                }
                self.content.push_str(value);
            }
            _ => {}
        }
    }

    /// The event's JSON data, with `event` and `id` added if missing.
    fn document(&self) -> Value {
        let mut document: Value =
            serde_json::from_str(&self.content).unwrap_or_else(|_| json!({ "text": self.content }));
        if let Value::Object(fields) = &mut document {
            if !self.kind.is_empty() {
                fields
                    .entry("event")
                    .or_insert_with(|| self.kind.as_str().into());
            }
            if let Some(id) = &self.id {
                fields.entry("id").or_insert_with(|| id.as_str().into());
            }
        }
        document
    }

    fn line(&self) -> String {
        let event: EventTransition = serde_json::from_str(&self.content).unwrap_or_default();
        let Transition {
            at,
            from,
            to,
            reason,
            error,
            ..
        } = event.transition;
        let why = error.unwrap_or_else(|| text(reason.as_deref()).replace('_', " "));
        let target = event.title.unwrap_or(event.target);
        plain(&match (target.as_str(), self.kind.as_str()) {
            ("", "gap") => "-- some changes were missed".to_owned(),
            ("", kind) => format!("-- {kind}"),
            (target, _) => format!("{at}  {target}  {from} -> {to}{}", prefixed(": ", &why)),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn received(stream: &str) -> (Vec<String>, Option<String>) {
        let mut lines = Vec::new();
        let mut reader = Stream::default();
        reader.read(stream.as_bytes(), |event| lines.push(event.line()));
        (lines, reader.last)
    }

    #[test]
    fn each_event_is_one_line_and_comments_are_none() {
        let stream = ": hello\n\nid: o-7\nevent: transition\ndata: {\"target\":\"web\",\"at\":\"T\",\ndata: \"from\":\"up\",\"to\":\"down\",\"reason\":\"timeout_connect\"}\n\n";
        let (lines, last) = received(stream);
        assert_eq!(lines, ["T  web  up -> down: timeout connect"]);
        assert_eq!(last.as_deref(), Some("o-7"));
    }

    #[test]
    fn an_error_is_preferred_to_its_reason() {
        let stream = "data: {\"target\":\"web\",\"at\":\"T\",\"from\":\"up\",\"to\":\"down\",\"reason\":\"refused\",\"error\":\"refused: 10.0.0.1:80\"}\n\n";
        let (lines, _) = received(stream);
        assert_eq!(lines, ["T  web  up -> down: refused: 10.0.0.1:80"]);
    }

    #[test]
    fn a_gap_is_reported() {
        let (lines, _) = received("event: gap\r\ndata: {}\r\n\r\n");
        assert_eq!(lines, ["-- some changes were missed"]);
    }

    #[test]
    fn an_event_that_was_cut_off_is_not_shown() {
        let (lines, last) = received("id: 1\ndata: {\"target\":\"web\"}\n");
        assert_eq!((lines.len(), last), (0, None));
    }
}
