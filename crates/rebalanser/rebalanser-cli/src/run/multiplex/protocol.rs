//! The JSON lines between `run --multiplex` and its child.

use std::fmt::Write as _;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncRead, BufReader};

/// Longer lines from the child are discarded. A name of 1,024 bytes takes at most 6 KiB in JSON.
const MAX_LINE_BYTES: usize = 64 * 1024;
/// How much of an invalid line is logged.
const EXCERPT_CHARS: usize = 200;

/// A line to the child.
#[derive(Debug, Serialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub(super) enum Request<'a> {
    /// The first line. A child that reads it is ready for work.
    Hello,
    Start {
        resource: &'a str,
        token: u64,
        /// The progress deadline.
        #[serde(skip_serializing_if = "Option::is_none")]
        progress_ms: Option<u128>,
    },
    Stop {
        resource: &'a str,
        token: u64,
        #[serde(rename = "timeout_ms", serialize_with = "milliseconds")]
        timeout: Duration,
    },
}

/// A line from the child. Unknown fields are allowed, so that it can echo the request with another type.
#[derive(Debug, Deserialize, PartialEq, Eq)]
#[serde(tag = "type", rename_all = "snake_case")]
pub(super) enum Response {
    /// An echo of the first request.
    Hello,
    Progress {
        resource: String,
        token: u64,
        /// Only `true` has an effect.
        #[serde(default)]
        failed: Value,
    },
    Stopped {
        resource: String,
        token: u64,
        /// Only logged, so any JSON value will do.
        error: Option<Value>,
        /// Only `true` has an effect. Other values are valid, so that they cannot delay a release.
        #[serde(default)]
        completed: Value,
    },
    /// The work has ended by itself, but what it has left behind may still use the resource.
    Ended {
        resource: String,
        token: u64,
        error: Option<Value>,
        #[serde(default)]
        completed: Value,
    },
    /// The child stops all work and exits, and its resources have not failed.
    Restart,
    /// The process that read the requests is dead, although others may keep its pipes open.
    Died,
}

fn milliseconds<S: serde::Serializer>(time: &Duration, to: S) -> Result<S::Ok, S::Error> {
    to.serialize_u128(time.as_millis())
}

impl Request<'_> {
    /// The line in ASCII, so that neither the child's locale nor its idea of a line break, such as U+2028, matters.
    pub(super) fn line(&self) -> String {
        let json = serde_json::to_string(self).expect("a request has only text and integers");
        let mut line = String::with_capacity(json.len() + 1);
        for unit in json.encode_utf16() {
            match u8::try_from(unit) {
                Ok(byte) if byte.is_ascii() => line.push(byte.into()),
                _ => write!(line, "\\u{unit:04x}").expect("a string takes any write"),
            }
        }
        line + "\n"
    }
}

/// Reads the child's output with bounded memory.
pub(super) struct Responses<R> {
    output: BufReader<R>,
    line: Vec<u8>,
}

impl<R: AsyncRead + Unpin> Responses<R> {
    pub(super) fn new(output: R) -> Self {
        Self {
            output: BufReader::new(output),
            line: Vec::new(),
        }
    }

    /// The next line, or why it is invalid. `None` at the end of the output. Cancel safe.
    pub(super) async fn next(&mut self) -> Option<Result<Response, String>> {
        loop {
            // A child that prints without pause must not occupy a runtime thread.
            tokio::task::consume_budget().await;
            let bytes = self.output.fill_buf().await.ok()?;
            if bytes.is_empty() {
                return None;
            }
            let end = bytes.iter().position(|byte| *byte == b'\n');
            let length = end.map_or(bytes.len(), |end| end + 1);
            if self.line.len() <= MAX_LINE_BYTES {
                self.line.extend(&bytes[..length]);
            }
            self.output.consume(length);
            if end.is_some() {
                let line = std::mem::take(&mut self.line);
                if !line.trim_ascii().is_empty() {
                    return Some(parse(&line));
                }
            }
        }
    }
}

fn parse(line: &[u8]) -> Result<Response, String> {
    if line.len() > MAX_LINE_BYTES {
        return Err(format!("the line is longer than {MAX_LINE_BYTES} bytes"));
    }
    // .NET writes a byte order mark before the first line.
    let line = line.strip_prefix(b"\xef\xbb\xbf").unwrap_or(line);
    serde_json::from_slice(line).map_err(|error| {
        let text = String::from_utf8_lossy(line.trim_ascii_end());
        let excerpt = |text: &str| text.chars().take(EXCERPT_CHARS).collect::<String>();
        format!("{}: {}", excerpt(&error.to_string()), excerpt(&text))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_one_ascii_line() {
        let stop = Request::Stop {
            resource: "a\"\n\u{2028}ü😀",
            token: 7,
            timeout: Duration::from_micros(1_500_999),
        };
        let json = r#"{"type":"stop","resource":"a\"\n\u2028\u00fc\ud83d\ude00","token":7,"timeout_ms":1500}"#;
        assert_eq!(stop.line(), format!("{json}\n"));
    }

    #[tokio::test]
    async fn invalid_lines_do_not_affect_the_lines_after_them() {
        let valid = r#"{"token":7,"resource":"q","type":"stopped","timeout_ms":1}"#;
        let padding = " ".repeat(3 * MAX_LINE_BYTES);
        let invalid = [
            b"hello\xff".to_vec(),
            format!("{padding}{valid}").replacen(' ', "x", 1).into(),
            format!("{valid}{padding}").into(),
            valid.replace("stopped", "stop").into(),
            valid.replace("7", "\"7\"").into(),
        ];
        let mut output = Vec::new();
        for line in &invalid {
            output.extend(line);
            output.extend(format!("\n\r\n\u{feff}{valid}\r\n").bytes());
        }
        // Without its line break, a message is incomplete.
        output.extend(valid.bytes());
        let mut responses = Responses::new(&output[..]);
        for _ in invalid {
            assert!(responses.next().await.unwrap().unwrap_err().len() < 1_000);
            let response = responses.next().await.unwrap().unwrap();
            assert!(
                matches!(response, Response::Stopped { resource, token: 7, .. } if resource == "q")
            );
        }
        assert_eq!(responses.next().await, None);
    }
}
