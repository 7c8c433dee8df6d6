//! The one binary, `roundsman`: reads arguments, calls the rooms below, prints.
//!
//! Start reading at [`main`]: each verb is one arm and one file. The only crate that writes to
//! standard output and error, and that in one place, `out.rs`. Does not know how a check is made
//! or when; verbs that ask a node know nothing but its HTTP API.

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

/// The root `Cargo.toml` says why.
#[global_allocator]
static MEMORY: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    // Before anything else: a reload or a stop may be asked for at any moment of a node's life.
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
    let ended = perform(&arguments, signals, log);
    let code = ended.unwrap_or_else(|failure| {
        failure.lines().for_each(out::complain);
        failure.code()
    });
    out::flush();
    code
}

fn perform(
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
