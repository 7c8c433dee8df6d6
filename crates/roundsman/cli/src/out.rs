//! All output of the CLI.
//!
//! Results go to standard output and everything else to standard error. A broken pipe (`roundsman
//! status | head`) ends the program without an error.

use std::io::{self, ErrorKind, IsTerminal, Write};
use std::process;
use std::sync::OnceLock;
use std::time::Duration;

use agent::telemetry::log::Log;

pub(crate) fn print_line(line: impl AsRef<str>) {
    let mut text = line.as_ref().to_owned();
    text.push('\n');
    bytes(text.as_bytes());
}

pub(crate) fn bytes(bytes: &[u8]) {
    let mut stdout = io::stdout().lock();
    match stdout.write_all(bytes).and_then(|()| stdout.flush()) {
        Ok(()) => {}
        Err(error) if error.kind() == ErrorKind::BrokenPipe => process::exit(0),
        Err(error) => {
            eprint_line(format!(
                "roundsman: cannot write to standard output: {error}"
            ));
            process::exit(1);
        }
    }
}

pub(crate) fn json(document: &impl serde::Serialize) {
    print_line(serde_json::to_string(document).expect("output has string keys and finite numbers"));
}

/// How long the process waits for queued log lines to be written before it exits.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(500);

/// The queue for standard error. Set only by `run`.
static LOG: OnceLock<Log> = OnceLock::new();

/// Routes [`eprint_line`] through the log queue, so that it never blocks.
pub(crate) fn route_stderr_to(log: Log) {
    let _ = LOG.set(log);
}

pub(crate) fn eprint_line(line: impl AsRef<str>) {
    let line = format!("{}\n", line.as_ref());
    match LOG.get() {
        Some(log) => log.put(line.as_bytes()),
        None => drop(io::stderr().lock().write_all(line.as_bytes())),
    }
}

/// Waits briefly for queued lines to be written.
pub(crate) fn flush() {
    if let Some(log) = LOG.get() {
        log.flush(FLUSH_TIMEOUT);
    }
}

/// Whether to colour states: only on a terminal, and only without `NO_COLOR`.
pub(crate) fn is_coloured() -> bool {
    io::stdout().is_terminal() && wants_colour()
}

/// A non-empty `NO_COLOR` disables colour (no-color.org).
pub(crate) fn wants_colour() -> bool {
    std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty())
}

/// The maximum width of a table. Unlimited if unknown, so that piped output is not truncated.
pub(crate) fn columns() -> usize {
    known_columns().unwrap_or(usize::MAX)
}

pub(crate) fn prose_columns() -> usize {
    known_columns().unwrap_or(80)
}

/// The terminal width, or else `COLUMNS`.
fn known_columns() -> Option<usize> {
    let terminal = rustix::termios::tcgetwinsize(io::stdout())
        .ok()
        .map(|size| usize::from(size.ws_col));
    let stated = || std::env::var("COLUMNS").ok()?.parse().ok();
    terminal
        .filter(|&columns| columns > 0)
        .or_else(stated)
        .filter(|&columns| columns > 0)
}
