//! The only module that prints: results on standard output, everything else on standard error.

use std::io::{self, ErrorKind, IsTerminal, Write};
use std::process;
use std::sync::OnceLock;

use tracing::level_filters::LevelFilter;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::{Layer, SubscriberExt};
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{fmt, registry};

use crate::arguments::{Arguments, Command, LogFormat};
use crate::spool::Spool;

/// Started by the first log line, so that guards, which log nothing, have no thread for it.
static SPOOL: OnceLock<Spool> = OnceLock::new();

/// Starts logging as `arguments` specify.
pub(crate) fn log(arguments: &Arguments) {
    let quiet = match arguments.command {
        // These two crates log every failed attempt, dozens a second; our own lines report the cause.
        Command::Run(_) | Command::Serve(_) => Targets::new()
            .with_default(LevelFilter::INFO)
            .with_target("openraft", LevelFilter::OFF)
            .with_target("zookeeper_client", LevelFilter::ERROR),
        _ => Targets::new()
            .with_default(LevelFilter::ERROR)
            .with_target("registry::settings", LevelFilter::WARN),
    };
    let filter = arguments.log.clone().unwrap_or(quiet);
    let lines = fmt::layer().with_writer(|| SPOOL.get_or_init(Spool::start).clone());
    let layer = match arguments.log_format {
        LogFormat::Json => lines.json().with_filter(filter).boxed(),
        LogFormat::Text => {
            let plain = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
            let coloured = io::stderr().is_terminal() && !plain;
            lines.with_ansi(coloured).with_filter(filter).boxed()
        }
    };
    registry().with(layer).init();
}

/// One line of a result. If the reader has gone, the program exits quietly.
pub(crate) fn print(line: impl AsRef<str>) {
    let mut stdout = io::stdout().lock();
    match writeln!(stdout, "{}", line.as_ref()).and_then(|()| stdout.flush()) {
        Ok(()) => {}
        Err(error) if error.kind() == ErrorKind::BrokenPipe => process::exit(0),
        Err(error) => {
            print_error(format!(
                "rebalanser: cannot write to standard output: {error}"
            ));
            process::exit(1);
        }
    }
}

/// One JSON document, on a line of its own.
pub(crate) fn json(document: &impl serde::Serialize) {
    print(serde_json::to_string(document).expect("answers have text keys and finite numbers"));
}

/// A result in the format that `--json` selects.
pub(crate) fn result(is_json: bool, text: &str, document: &impl serde::Serialize) {
    if is_json {
        json(document);
    } else {
        print(plain(text));
    }
}

/// The first few names, for a message.
pub(crate) fn list(names: impl IntoIterator<Item: AsRef<str>>) -> String {
    const SHOWN: usize = 10;
    let mut names = names.into_iter();
    let shown = names.by_ref().take(SHOWN);
    let shown: Vec<String> = shown.map(|name| name.as_ref().to_owned()).collect();
    match names.count() {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}

/// One line on standard error.
pub(crate) fn print_error(line: impl AsRef<str>) {
    let line = format!("{}\n", line.as_ref());
    let _ = match SPOOL.get() {
        Some(spool) => spool.clone().write_all(line.as_bytes()),
        None => io::stderr().write_all(line.as_bytes()),
    };
    finish();
}

/// Flushes the log before the program exits.
pub(crate) fn finish() {
    if let Some(spool) = SPOOL.get() {
        spool.drain();
    }
}

/// Rows under their headings, in columns as wide as their widest cell.
pub(crate) fn table<const N: usize>(headings: [&str; N], rows: &[[String; N]]) {
    let rows: Vec<[String; N]> = std::iter::once(headings.map(str::to_owned))
        .chain(rows.iter().map(|row| row.clone().map(|cell| plain(&cell))))
        .collect();
    let width = |at: usize| rows.iter().map(|row| row[at].chars().count()).max();
    let widths: [usize; N] = std::array::from_fn(|at| width(at).unwrap_or(0));
    for row in rows {
        let cells = row.iter().zip(widths);
        let line: Vec<String> = cells
            .map(|(cell, width)| format!("{cell:<width$}"))
            .collect();
        print(line.join("  ").trim_end());
    }
}

/// Replaces the characters in a name that would control a terminal.
pub(crate) fn plain(text: &str) -> String {
    let is_control = |c: char| {
        c.is_control()
            || matches!(c, '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
    };
    text.chars()
        .map(|c| if is_control(c) { '\u{fffd}' } else { c })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_cannot_control_the_terminal() {
        assert_eq!(
            plain("a\u{1b}[31mb\n\u{202e}é"),
            "a\u{fffd}[31mb\u{fffd}\u{fffd}é"
        );
    }
}
