//! A TCP connection and what is said over it.
//!
//! Start reading at [`run`].
//! Does not know HTTP.

use health::{Phase, Reason};
use net::connect::{Socket, connect, io_error};
use net::trace::ProbeError;

use super::{StartTls, starttls};
use crate::Run;
use crate::dialogue::PreparedStep;
use crate::pattern::Pattern;

/// What is said over a TCP connection, and how TLS is asked for.
#[derive(Default)]
pub(crate) struct PreparedTcp {
    pub(crate) starttls: Option<StartTls>,
    pub(crate) lines: Box<[PreparedStep]>,
}

/// The most that is read while waiting for one match.
const HEARD_MAX: usize = 64 << 10;

/// Connects, and goes through the dialogue if there is one.
pub(crate) async fn run(run: &Run<'_>, ask: &PreparedTcp) -> Result<(), ProbeError> {
    let (secure, lines) = (run.options.secure.as_deref(), &ask.lines);
    let talk = !lines.is_empty();
    let mut socket = match (ask.starttls, secure) {
        (Some(protocol), Some(secure)) => starttls::secured(run, protocol, secure).await?,
        _ => connect(run, &run.options.endpoint, secure, talk).await?,
    };
    let mut heard = Heard::default();
    if talk {
        run.enter(Phase::Processing);
    }
    if let (Some(protocol), false) = (ask.starttls, talk) {
        starttls::take_leave(&mut socket, protocol).await;
    }
    for line in lines {
        match line {
            PreparedStep::Send(bytes) => {
                heard.is_within_line = false;
                let sent = socket.send(bytes).await;
                sent.map_err(|error| io_error(&error, Phase::Processing))?;
            }
            PreparedStep::Expect(pattern) => expect(run, &mut socket, pattern, &mut heard).await?,
        }
    }
    socket.close(run.options.close);
    Ok(())
}

/// What came and was not yet expected.
#[derive(Default)]
struct Heard {
    bytes: Vec<u8>,
    /// The last match lies in a line whose end has not come: it belongs to that match, unless we
    /// speak first, as after a prompt.
    is_within_line: bool,
}

impl Heard {
    /// Takes what matches, up to the end of its line. A pattern that nothing matches, too, waits
    /// for a whole line.
    async fn take(
        &mut self,
        run: &Run<'_>,
        pattern: &Pattern,
        is_closed: bool,
    ) -> Result<bool, ProbeError> {
        if self.is_within_line {
            let Some(end) = self.line_end(0) else {
                self.bytes.clear();
                return Ok(false);
            };
            self.bytes.drain(..end);
            self.is_within_line = false;
        }
        let Some(found) = pattern.find(run, &self.bytes).await? else {
            return Ok(false);
        };
        let end = self.line_end(found.end);
        let says_something = !pattern.is_match(b"") || is_closed && !self.bytes.is_empty();
        if end.is_none() && !says_something {
            return Ok(false);
        }
        self.is_within_line = end.is_none();
        self.bytes.drain(..end.unwrap_or(found.end));
        Ok(true)
    }

    /// One past the end of the line in which the byte at `from` lies, if that has come.
    fn line_end(&self, from: usize) -> Option<usize> {
        let mut rest = self.bytes[from..].iter();
        rest.position(|&b| b == b'\n').map(|at| from + at + 1)
    }
}

/// Reads until `pattern` is found.
async fn expect(
    run: &Run<'_>,
    socket: &mut Socket,
    pattern: &Pattern,
    heard: &mut Heard,
) -> Result<(), ProbeError> {
    while !heard.take(run, pattern, false).await? {
        if heard.bytes.len() > HEARD_MAX {
            let detail = format!("64 KiB without a match of {pattern}");
            return Err(ProbeError::new(Reason::TooLarge, detail));
        }
        let received = socket.receive(|bytes| {
            heard.bytes.extend_from_slice(bytes);
            bytes.len()
        });
        let count = received
            .await
            .map_err(|error| io_error(&error, Phase::Processing))?;
        if count == 0 {
            let is_heard = heard.take(run, pattern, true).await?;
            return is_heard
                .then_some(())
                .ok_or_else(|| unexpected(pattern, &heard.bytes));
        }
        socket.acknowledge();
        run.trace
            .hears(|| format!("no match of {pattern}, but \"{}\"", excerpt(&heard.bytes)));
        run.enter(Phase::Transfer);
    }
    Ok(())
}

fn excerpt(heard: &[u8]) -> String {
    let text = String::from_utf8_lossy(heard);
    text.chars().take(80).flat_map(char::escape_debug).collect()
}

fn unexpected(pattern: &Pattern, heard: &[u8]) -> ProbeError {
    let excerpt = excerpt(heard);
    let detail = if heard.is_empty() {
        format!("closed before a match of {pattern}, without a word")
    } else {
        format!("closed before a match of {pattern}, after \"{excerpt}\"")
    };
    ProbeError::new(Reason::Unexpected, detail)
}
