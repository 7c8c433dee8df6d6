//! Calls the function in `commands/` that implements the parsed subcommand.

use std::process::ExitCode;

use clap::CommandFactory;

use crate::arguments::{Arguments, Command};
use crate::client::{self, Client};
use crate::commands::{
    self, ack, backup, changes, check, completion, diff, events, explain, export, import,
    incidents, leave, liveness, manual, members, notice, owners, pause, reload, report, run,
    sign_in, silence, simulate, status, targets, uptime,
};
use crate::failure::Failure;
use crate::node;

/// Runs the subcommand, and returns its exit status.
pub(crate) fn execute(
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
            read,
        } => run::validate(config, *no_secrets, *strict, read),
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
        Command::Schema => commands::schema(),
        Command::Keygen => commands::keygen(),
        Command::Completions { shell, names } => match &names[..] {
            [line, word] => {
                completion::print_names(Arguments::command(), line, word);
                Ok(())
            }
            _ => manual::completions(Arguments::command(), *shell),
        },
        Command::Man => manual::man(Arguments::command()),
    };
    done.map(|()| ExitCode::SUCCESS)
}
