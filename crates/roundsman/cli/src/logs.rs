//! Logging to standard error.
//!
//! A node logs through a queue, because the reader of standard error may stall. Other subcommands
//! log little and write directly.

use std::io::{self, IsTerminal, Write};

use agent::telemetry::log::Log;
use tracing_subscriber::fmt::writer::BoxMakeWriter;

use tracing::level_filters::LevelFilter;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::{Layer, SubscriberExt};
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{fmt, registry};

use crate::arguments::{Arguments, Command, LogFormat};
use crate::out;

/// Initializes logging. Returns the log queue if the subcommand is `run`.
pub(crate) fn start(arguments: &Arguments) -> Option<Log> {
    let is_node = matches!(arguments.command, Command::Run(_));
    let log = is_node.then(|| Log::start(io::stderr()).ok()).flatten();

    let default_level = if is_node {
        LevelFilter::INFO
    } else {
        LevelFilter::WARN
    };
    let filter = arguments
        .log
        .clone()
        .unwrap_or_else(|| Targets::new().with_default(default_level));

    let writer = match log.clone() {
        Some(log) => BoxMakeWriter::new(move || -> Box<dyn Write> { Box::new(log.clone()) }),
        None => BoxMakeWriter::new(io::stderr),
    };
    let lines = fmt::layer().with_writer(writer);
    let layer = match arguments.log_format {
        LogFormat::Json => lines.json().with_filter(filter).boxed(),
        LogFormat::Text => {
            let coloured = io::stderr().is_terminal() && out::wants_colour();
            lines.with_ansi(coloured).with_filter(filter).boxed()
        }
    };
    registry().with(layer).init();

    if let Some(log) = &log {
        out::route_stderr_to(log.clone());
        // Panic messages go through the queue too.
        std::panic::set_hook(Box::new(|panic| {
            tracing::error!(event = "panic", "{panic}")
        }));
    }
    log
}
