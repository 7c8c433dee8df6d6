//! The `roundsman` binary: parses arguments, calls the library crates and prints the results.
//!
//! Each subcommand is one match arm in [`execute`]. All output goes through `out.rs`. Subcommands
//! that contact a node use only its HTTP API.

mod arguments;
mod backup;
mod check;
mod client;
mod events;
mod explain;
mod failure;
mod keygen;
mod leave;
mod logs;
mod manual;
mod members;
mod out;
mod owners;
mod reload;
mod run;
mod silence;
mod simulate;
mod status;
mod table;
mod uptime;

use std::process::ExitCode;

use clap::Parser;

use arguments::{Arguments, Verb};
use client::Client;
use failure::Failure;

/// See the root `Cargo.toml` for the reason.
#[global_allocator]
static MEMORY: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    // This must come first: a reload or stop signal can arrive while the node is still starting.
    let signals = agent::EarlySignals::keep();
    let arguments = match Arguments::try_parse() {
        Ok(arguments) => arguments,
        Err(error) => {
            let _ = error.print();
            return ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(2));
        }
    };
    if !matches!(arguments.verb, Verb::Run(_)) {
        signals.let_go();
    }
    let log = logs::start(&arguments);
    let result = execute(&arguments, signals, log);
    let code = result.unwrap_or_else(|failure| {
        failure.lines().for_each(out::complain);
        failure.code()
    });
    out::flush();
    code
}

fn execute(
    arguments: &Arguments,
    signals: agent::EarlySignals,
    log: Option<agent::telemetry::log::Log>,
) -> Result<ExitCode, Failure> {
    let node = || Client::new(&arguments.node, arguments.verb.is_for_one_node());
    match &arguments.verb {
        Verb::Run(run) => run::run(run, signals, log),
        Verb::Validate { config } => run::validate(config),
        Verb::Import { from, files } => run::import(*from, files),
        Verb::Check(check) => check::check(check),
        Verb::Status(status) => status::status(&node()?, status),
        Verb::Uptime(uptime) => uptime::uptime(&node()?, uptime),
        Verb::Owners(owners) => owners::owners(owners),
        Verb::Members { json } => members::members(&node()?, *json),
        Verb::Events(events) => events::events(node()?, events),
        Verb::Explain { target, json } => explain::explain(&node()?, target, *json),
        Verb::Reload { force, json } => reload::reload(&node()?, *force, *json),
        Verb::Drain => leave::drain(&node()?),
        Verb::Leave => leave::leave(&node()?),
        Verb::Forget { member } => leave::forget(&node()?, member),
        Verb::Silence(silence) => silence::silence(&node()?, silence),
        Verb::Ack(ack) => silence::ack(&node()?, ack),
        Verb::Alert { verb } => silence::alert(&node()?, verb),
        Verb::Simulate(simulate) => simulate::simulate(simulate),
        Verb::Backup(what) => match &what.data_dir {
            Some(directory) => backup::at_rest(directory, &what.file),
            None => backup::of_a_node(&node()?, &what.file),
        },
        Verb::Restore(what) => backup::restore(what),
        Verb::Keygen => Ok(keygen::keygen()),
        Verb::Completions { shell } => Ok(manual::completions(*shell)),
        Verb::Man => manual::man(),
    }
}
