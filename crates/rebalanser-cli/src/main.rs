//! The program `rebalanser`: a group of machines runs one process per resource, each resource in one place.
//!
//! Start reading at [`perform`]: each verb is one arm. [`child`] runs a command for a resource, and [`guard`] is
//! the small process that stands between, so that the command ends in time whatever happens to this program.
//! Who gets what is decided in the library.

mod arguments;
mod child;
mod deadline;
mod guard;
#[allow(
    dead_code,
    clippy::allow_attributes,
    reason = "`run` and `serve` add their sources next"
)]
mod monitor;
mod names;
mod operate;
mod out;
mod predecessor;
mod run;
mod serve;
mod spool;
mod status;

use std::process::ExitCode;

use clap::Parser;
use rebalanser::Group;
use tokio::runtime::{Builder, Runtime};

use arguments::{Arguments, Place, Verb};

/// What went wrong, for people, and the exit code that says whose fault it was.
#[derive(Debug)]
pub(crate) struct Failure {
    text: String,
    code: u8,
}

impl Failure {
    /// What the user gave is wrong.
    pub(crate) fn input(text: impl ToString) -> Self {
        Self {
            text: text.to_string(),
            code: 2,
        }
    }

    /// Something else.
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
            out::complain(format!("rebalanser: {}", failure.text));
            ExitCode::from(failure.code)
        }
    }
}

fn perform(arguments: &Arguments) -> Result<ExitCode, Failure> {
    match &arguments.verb {
        Verb::Run(run) => runtime()?.block_on(run::run(run)),
        Verb::Serve(serve) => runtime()?.block_on(serve::serve(serve)),
        Verb::Status { place } => {
            runtime()?.block_on(status::status(&group(place)?, arguments.json))
        }
        Verb::Plan { place } => runtime()?.block_on(status::plan(&group(place)?, arguments.json)),
        Verb::Operate(verb) => runtime()?.block_on(operate::operate(verb, arguments.json)),
        Verb::Guard { files, command } => guard::guard(*files, command),
        Verb::Become { command } => guard::exec(command),
    }
}

fn runtime() -> Result<Runtime, Failure> {
    Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .map_err(|error| Failure::other(format!("can't start: {error}")))
}

/// The group that the arguments name. Nothing is connected yet.
pub(crate) fn group(place: &Place) -> Result<Group, Failure> {
    if place.group.is_empty() {
        return Err(Failure::input(
            "the group's name is empty; give --group NAME, or set REBALANSER_GROUP",
        ));
    }
    let registry = registry::open_with(&place.registry, &place.tls()).map_err(Failure::input)?;
    Ok(Group::new(registry, &place.group))
}
