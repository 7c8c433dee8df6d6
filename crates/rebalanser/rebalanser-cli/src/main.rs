//! The `rebalanser` program, which runs one process per resource on a group of machines.
//!
//! Start reading at [`perform`], which has one arm for each subcommand. `run/child.rs` runs one process
//! for each resource, and `run/multiplex.rs` one for all. A [`guard`] process enforces each command's
//! deadline, even if this program is killed or paused. The library assigns resources to members.

mod arguments;
mod commands;
mod duration;
mod monitor;
mod names;
mod out;
mod run;
mod spool;

use std::process::ExitCode;
use std::sync::Arc;

use clap::Parser;
use rebalanser::Group;
use registry::Registry;
use tokio::runtime::{Builder, Runtime};

use arguments::{Arguments, Command, Connection, Location};
use commands::{backup, catalog, drain, operate, serve, servers, status};
use run::{guard, reaper};

/// An error message and the exit code for it.
#[derive(Debug)]
pub(crate) struct Failure {
    text: String,
    code: u8,
}

impl Failure {
    /// The arguments or the input are invalid.
    pub(crate) fn input(text: impl ToString) -> Self {
        Self {
            text: text.to_string(),
            code: 2,
        }
    }

    /// Any other error.
    pub(crate) fn other(text: impl ToString) -> Self {
        Self {
            text: text.to_string(),
            code: 1,
        }
    }
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    out::log(&arguments);
    match perform(&arguments) {
        Ok(code) => {
            out::finish();
            code
        }
        Err(failure) => {
            out::print_error(format!("rebalanser: {}", failure.text));
            ExitCode::from(failure.code)
        }
    }
}

fn perform(arguments: &Arguments) -> Result<ExitCode, Failure> {
    let json = arguments.json;
    match &arguments.command {
        Command::Run(run) => runtime()?.block_on(run::run(run)),
        Command::Serve(serve) => runtime()?.block_on(serve::serve(serve)),
        Command::Servers(servers) => runtime()?.block_on(servers::servers(servers, json)),
        Command::Status(location) => runtime()?.block_on(status::status(&group(location)?, json)),
        Command::Plan(location) => runtime()?.block_on(status::plan(&group(location)?, json)),
        Command::Operate(command) => runtime()?.block_on(operate::operate(command, json)),
        Command::Drain(drain) => runtime()?.block_on(drain::drain(drain, json)),
        Command::Groups(connection) => runtime()?.block_on(catalog::groups(connection, json)),
        Command::DeleteGroup { connection, name } => {
            runtime()?.block_on(catalog::delete(connection, name, json))
        }
        Command::Backup(file) => runtime()?.block_on(backup::backup(file, json)),
        Command::Restore { file, min_token } => {
            runtime()?.block_on(backup::restore(file, *min_token, json))
        }
        Command::Guard {
            files,
            piped,
            command,
        } => guard::guard(*files, *piped, command),
        Command::Become { command } => guard::exec(command),
    }
}

fn runtime() -> Result<Runtime, Failure> {
    let failure = |error| Failure::other(format!("cannot start the runtime: {error}"));
    let mut runtime = Builder::new_multi_thread();
    let runtime = runtime.worker_threads(2).enable_all().build();
    let runtime = runtime.map_err(failure)?;
    // Any subcommand may be a container's PID 1.
    runtime
        .block_on(async { reaper::start() })
        .map_err(failure)?;
    Ok(runtime)
}

/// The group that the arguments name. Nothing is connected yet.
pub(crate) fn group(location: &Location) -> Result<Group, Failure> {
    if location.group.is_empty() {
        return Err(Failure::input(
            "the group name is empty; pass --group NAME or set REBALANSER_GROUP",
        ));
    }
    Ok(Group::new(open(location)?, &location.group))
}

/// The registry that the arguments name. Nothing is connected yet.
pub(crate) fn open(connection: &Connection) -> Result<Arc<dyn Registry>, Failure> {
    registry::open_with(&connection.registry, &connection.tls()).map_err(Failure::input)
}
