//! The `roundsman` binary: parses arguments, calls the library crates and prints the results.
//!
//! Each subcommand is one match arm in [`dispatch::execute`]. All output goes through `out.rs`.
//! Subcommands that contact a node use only its HTTP API.
//!
//! A module imports only from those below it, which `cargo xtask layers` checks.
//!
//! ```text
//! cli/src
//! |  dispatch   Calls the function of the parsed subcommand
//! |  help       The subcommands in `--help`, grouped by task
//! |  logs       Logging to standard error
//! |  arguments  The global options and the list of subcommands
//! |  commands   The subcommands, with their own options
//! |  node       The startup, signals and shutdown of a node
//! |  client     A blocking client for a node's HTTP API
//! |  options    The options and value parsers that subcommands share
//! |  memory     The allocator, and the return of free memory
//! |  table      Tables, durations and sanitized text
//! |  out        All output
//! v  failure    Errors and their exit statuses
//! ```

mod arguments;
mod client;
mod commands;
mod dispatch;
mod failure;
mod help;
mod logs;
mod memory;
mod node;
mod options;
mod out;
mod table;

use std::process::ExitCode;

use clap::Parser;

use arguments::{Arguments, Command};

fn main() -> ExitCode {
    // This must come first: a reload or stop signal can arrive while the node is still starting.
    let signals = node::EarlySignals::keep();
    let arguments = match Arguments::try_parse() {
        Ok(arguments) => arguments,
        Err(error) => {
            // The grouped help is built only when it may be printed.
            let error = help::command().try_get_matches().err().unwrap_or(error);
            let _ = error.print();
            return ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(2));
        }
    };
    if !matches!(arguments.command, Command::Run(_)) {
        signals.let_go();
    }
    let log = logs::start(&arguments);
    let result = dispatch::execute(&arguments, signals, log);
    let code = result.unwrap_or_else(|failure| {
        failure.lines().for_each(out::eprint_line);
        failure.code()
    });
    out::flush();
    code
}
