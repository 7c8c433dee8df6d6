//! `simulate`: runs a cluster in the simulator.
//!
//! `scenario.rs` converts the arguments to a [`sim::fleet::rehearsal::Rehearsal`]. `report.rs`
//! formats the results as text and `document.rs` as JSON.

mod document;
mod report;
mod scenario;
mod spans;
mod traffic;

use std::process::ExitCode;

use sim::fleet::rehearsal::rehearse;

use crate::arguments::Simulate;
use crate::failure::Failure;
use crate::out;

/// Runs the simulation and prints the report. The exit status is 1 if an invariant was violated.
pub(crate) fn simulate(simulate: &Simulate) -> Result<ExitCode, Failure> {
    let rehearsal = scenario::rehearsal(simulate).map_err(Failure::Input)?;
    let forecast = rehearse(&rehearsal);
    if simulate.json {
        out::json(&document::document(&rehearsal, &forecast));
    } else {
        let lines = report::lines(&rehearsal, &forecast, out::prose_columns());
        lines.iter().for_each(out::print_line);
    }
    Ok(ExitCode::from(u8::from(!forecast.broken.is_empty())))
}
