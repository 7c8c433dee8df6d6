//! The TCP check, and the dialogue loop that it shares with `/probe`.

use std::borrow::Cow;
use std::fmt::Display;

use model::{Phase, Reason};
use net::connect::connect;
use net::{ProbeError, Socket, io_error};

use super::{StartTls, starttls};
use crate::dialogue::PreparedStep;
use crate::{Pattern, Run};

/// The most bytes that are buffered while waiting for one match.
const BUFFER_MAX: usize = 64 << 10;

/// The STARTTLS protocol and the dialogue of a TCP probe.
#[derive(Default)]
pub(crate) struct PreparedTcp {
    pub(crate) starttls: Option<StartTls>,
    pub(crate) lines: Box<[PreparedStep]>,
}

/// Connects, and runs the dialogue if there is one.
pub(crate) async fn run(run: &Run<'_>, tcp: &PreparedTcp) -> Result<(), ProbeError> {
    let secure = run.options.secure.as_deref();
    let has_dialogue = !tcp.lines.is_empty();
    let mut socket = match (tcp.starttls, secure) {
        (Some(protocol), Some(secure)) => starttls::secured(run, protocol, secure).await?,
        _ => connect(run, &run.options.endpoint, secure, has_dialogue).await?,
    };
    if has_dialogue {
        run_dialogue(run, &mut socket, &tcp.lines, StreamMatcher::default()).await?;
    } else if let Some(protocol) = tcp.starttls {
        starttls::take_leave(&mut socket, protocol).await;
    }
    socket.close(run.options.close);
    Ok(())
}

/// The matching rules of a dialogue, in which native checks and `/probe` differ.
pub(crate) trait Matcher {
    type Pattern: Display;

    /// Searches `buffer` and removes the bytes that later steps must not see.
    async fn consume(
        &mut self,
        run: &Run<'_>,
        pattern: &Self::Pattern,
        buffer: &mut Vec<u8>,
        is_closed: bool,
    ) -> Result<bool, ProbeError>;

    /// The bytes to write for a send step.
    fn outgoing<'b>(&mut self, step: &'b [u8]) -> Cow<'b, [u8]>;
}

pub(crate) async fn run_dialogue<M: Matcher>(
    run: &Run<'_>,
    socket: &mut Socket,
    steps: &[PreparedStep<M::Pattern>],
    mut matcher: M,
) -> Result<(), ProbeError> {
    run.enter(Phase::Processing);
    let mut buffer = Vec::new();
    for step in steps {
        match step {
            PreparedStep::Send(bytes) => {
                let sent = socket.send(&matcher.outgoing(bytes)).await;
                sent.map_err(|error| io_error(&error, Phase::Processing))?;
            }
            PreparedStep::Expect(pattern) => {
                expect(run, socket, &mut matcher, pattern, &mut buffer).await?;
            }
        }
    }
    Ok(())
}

/// Reads until `pattern` matches.
async fn expect<M: Matcher>(
    run: &Run<'_>,
    socket: &mut Socket,
    matcher: &mut M,
    pattern: &M::Pattern,
    buffer: &mut Vec<u8>,
) -> Result<(), ProbeError> {
    let mut is_closed = false;
    while !matcher.consume(run, pattern, buffer, is_closed).await? {
        if is_closed {
            let received = received(buffer);
            let detail = format!("connection closed before a match of {pattern}{received}");
            return Err(ProbeError::new(Reason::Unexpected, detail));
        }
        if buffer.len() > BUFFER_MAX {
            let detail = format!("received 64 KiB without a match of {pattern}");
            return Err(ProbeError::new(Reason::TooLarge, detail));
        }

        let count = socket.receive_into(buffer).await;
        is_closed = count.map_err(|error| io_error(&error, Phase::Processing))? == 0;
        if !is_closed {
            socket.acknowledge();
            run.trace
                .record_unexpected(|| format!("no match of {pattern}{}", received(buffer)));
            run.enter(Phase::Transfer);
        }
    }
    Ok(())
}

/// Quotes the start of unmatched data for an error message.
pub(crate) fn received(bytes: &[u8]) -> String {
    if bytes.is_empty() {
        return "; no further data received".to_owned();
    }
    let start = &bytes[..bytes.len().min(80)];
    let text = match std::str::from_utf8(bytes) {
        Err(error) if error.valid_up_to() < start.len() => start.escape_ascii().to_string(),
        _ => escaped(&String::from_utf8_lossy(bytes), 80),
    };
    format!("; received \"{text}\"")
}

/// The first `limit` characters of a peer's text, escaped for an error message. A cut is marked,
/// so that the start of a secret before it is still recognized and redacted.
pub(crate) fn escaped(text: &str, limit: usize) -> String {
    let start = text.chars().take(limit);
    let mark = text.chars().nth(limit).map(|_| '…');
    start.flat_map(char::escape_debug).chain(mark).collect()
}

/// Native matching: a pattern may span lines, or match a prompt that has no line ending.
#[derive(Default)]
struct StreamMatcher {
    /// The last match was in an unfinished line. The rest of that line is discarded, unless
    /// something is sent first, as after a prompt.
    is_within_line: bool,
}

impl Matcher for StreamMatcher {
    type Pattern = Pattern;

    async fn consume(
        &mut self,
        run: &Run<'_>,
        pattern: &Pattern,
        buffer: &mut Vec<u8>,
        is_closed: bool,
    ) -> Result<bool, ProbeError> {
        if self.is_within_line {
            let Some(end) = line_end(buffer, 0) else {
                buffer.clear();
                return Ok(false);
            };
            buffer.drain(..end);
            self.is_within_line = false;
        }

        let Some(found) = pattern.find(run, buffer).await? else {
            return Ok(false);
        };

        // Binary protocols have no lines, so the next step continues right after the match.
        if pattern.is_binary() && !found.is_empty() {
            buffer.drain(..found.end);
            return Ok(true);
        }

        let end = line_end(buffer, found.end);
        // A pattern that matches empty input waits for a whole line.
        let is_complete = end.is_some() || is_closed && !buffer.is_empty();
        if !is_complete && pattern.is_match(b"") {
            return Ok(false);
        }

        self.is_within_line = end.is_none();
        buffer.drain(..end.unwrap_or(found.end));
        Ok(true)
    }

    fn outgoing<'b>(&mut self, step: &'b [u8]) -> Cow<'b, [u8]> {
        self.is_within_line = false;
        Cow::Borrowed(step)
    }
}

/// The offset after the first LF at or after `from`.
pub(crate) fn line_end(bytes: &[u8], from: usize) -> Option<usize> {
    let at = bytes[from..].iter().position(|&b| b == b'\n')?;
    Some(from + at + 1)
}
