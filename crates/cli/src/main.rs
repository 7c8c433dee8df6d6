//! The `roundsman` binary: parses arguments, calls the library crates and prints the results.
//!
//! Each subcommand is one match arm in [`execute`]. All output goes through `out.rs`. Subcommands
//! that contact a node use only its HTTP API.

mod ack;
mod arguments;
mod backup;
mod changes;
mod check;
mod client;
mod diff;
mod events;
mod explain;
mod export;
mod failure;
mod help;
mod import;
mod incidents;
mod leave;
mod liveness;
mod logs;
mod manual;
mod members;
mod memory;
mod node;
mod notice;
mod out;
mod owners;
mod pause;
mod reload;
mod report;
mod run;
mod sign_in;
mod silence;
mod simulate;
mod status;
mod table;
mod targets;
mod uptime;

use std::process::ExitCode;

use clap::Parser;

use arguments::{Arguments, Command};
use client::Client;
use failure::Failure;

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
    let result = execute(&arguments, signals, log);
    let code = result.unwrap_or_else(|failure| {
        failure.lines().for_each(out::eprint_line);
        failure.code()
    });
    out::flush();
    code
}

fn execute(
    arguments: &Arguments,
    signals: node::EarlySignals,
    log: Option<agent::telemetry::log::Log>,
) -> Result<ExitCode, Failure> {
    let node = || Client::new(&arguments.node, arguments.command.is_for_one_node());
    let done = match &arguments.command {
        Command::Run(run) => run::run(run, signals, log),
        Command::Validate {
            config,
            no_secrets,
            strict,
        } => run::validate(config, *no_secrets, *strict),
        Command::Diff(diff) => return diff::diff(&node()?, diff),
        Command::Import(options) => import::import(node, options),
        Command::Export { secrets } => export::export(&node()?, *secrets),
        Command::Add(options) => targets::add(&node()?, options),
        Command::Delete { names } => targets::delete(&node()?, names),
        Command::Check(check) => return check::check(check),
        Command::Status(status) => return status::status(&node()?, status),
        Command::Uptime(uptime) => uptime::uptime(&node()?, uptime),
        Command::Report(report) => report::report(&node()?, report),
        Command::Incidents(options) => incidents::incidents(&node()?, options),
        Command::Changes(options) => changes::changes(&node()?, options),
        Command::Owners(owners) => owners::owners(owners),
        Command::Health => {
            (arguments.node.api.iter()).try_for_each(|api| liveness::check(&client::base(api)?))
        }
        Command::SignIn { name } => sign_in::sign_in(&node()?, name.clone()),
        Command::Members { json } => members::members(&node()?, *json),
        Command::Events(events) => events::events(node()?, events),
        Command::Explain { target, json } => explain::explain(&node()?, target, *json),
        Command::Reload { force, json } => reload::reload(&node()?, *force, *json),
        Command::Pause(options) => pause::pause(&node()?, options),
        Command::Resume(selection) => pause::resume(&node()?, selection),
        Command::Pauses { json } => pause::list(&node()?, *json),
        Command::Drain => leave::drain(&node()?),
        Command::Leave => leave::leave(&node()?),
        Command::Forget { member } => leave::forget(&node()?, member),
        Command::Silence(silence) => silence::silence(&node()?, silence),
        Command::Silences { json } => silence::list(&node()?, *json),
        Command::Ack(ack) => ack::run(&node()?, ack),
        Command::Alert { command } => silence::alert(&node()?, command),
        Command::Notice { command } => notice::notice(&node()?, command),
        Command::Notices { json } => notice::list(&node()?, *json),
        Command::Simulate(simulate) => return simulate::simulate(simulate),
        Command::Backup(options) => match &options.data_dir {
            Some(directory) => backup::offline(directory, &options.file),
            None => backup::online(&node()?, &options.file),
        },
        Command::Restore(options) => backup::restore(options),
        Command::Schema => schema(),
        Command::Keygen => keygen(),
        Command::Completions { shell } => manual::completions(*shell),
        Command::Man => manual::man(),
    };
    done.map(|()| ExitCode::SUCCESS)
}

fn schema() -> Result<(), Failure> {
    out::print_line(format!("{:#}", config::schema()));
    Ok(())
}

fn keygen() -> Result<(), Failure> {
    out::print_line(transport::fresh_key().expose());
    Ok(())
}
