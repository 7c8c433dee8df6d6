//! The subcommands. `arguments.rs` lists them, and `dispatch.rs` calls them.

pub(crate) mod ack;
pub(crate) mod backup;
pub(crate) mod changes;
pub(crate) mod check;
pub(crate) mod completion;
pub(crate) mod diff;
pub(crate) mod events;
pub(crate) mod explain;
pub(crate) mod export;
pub(crate) mod import;
pub(crate) mod incidents;
pub(crate) mod leave;
pub(crate) mod liveness;
pub(crate) mod manual;
pub(crate) mod members;
pub(crate) mod notice;
pub(crate) mod owners;
pub(crate) mod pause;
pub(crate) mod reload;
pub(crate) mod report;
pub(crate) mod run;
pub(crate) mod sign_in;
pub(crate) mod silence;
pub(crate) mod simulate;
pub(crate) mod status;
pub(crate) mod targets;
pub(crate) mod uptime;

use crate::failure::Failure;
use crate::out;

/// Prints the JSON Schema of the config file.
pub(crate) fn schema() -> Result<(), Failure> {
    out::print_line(format!("{:#}", config::schema()));
    Ok(())
}

pub(crate) fn keygen() -> Result<(), Failure> {
    out::print_line(transport::fresh_key().expose());
    Ok(())
}
