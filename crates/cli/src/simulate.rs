//! `simulate`: runs a cluster in the simulator.
//!
//! `scenario.rs` converts the arguments to a [`sim::fleet::rehearsal::Rehearsal`]. `report.rs`
//! formats the results as text and `document.rs` as JSON. `zones.rs` does all three for `--zone`.

mod document;
mod report;
mod scenario;
mod spans;
mod traffic;
mod zones;

use std::process::ExitCode;

use sim::fleet::rehearsal::rehearse;

use crate::arguments::Simulate;
use crate::failure::Failure;
use crate::out;

/// Runs the simulation and prints the report. The exit status is 1 if an invariant was violated.
pub(crate) fn simulate(simulate: &Simulate) -> Result<ExitCode, Failure> {
    let rehearsal = scenario::rehearsal(simulate).map_err(Failure::Input)?;
    if !simulate.zone.is_empty() {
        let scenario = zones::scenario(simulate, &rehearsal).map_err(Failure::Input)?;
        let report = sim::fleet::sites::run(&scenario, false);
        if simulate.json {
            out::json(&zones::document(&scenario, &report));
        } else {
            let lines = zones::lines(&scenario, &report, out::prose_columns());
            lines.iter().for_each(out::print_line);
        }
        return Ok(ExitCode::from(u8::from(!report.violations.is_empty())));
    }
    let forecast = rehearse(&rehearsal);
    if simulate.json {
        out::json(&document::document(&rehearsal, &forecast));
    } else {
        let lines = report::lines(&rehearsal, &forecast, out::prose_columns());
        lines.iter().for_each(out::print_line);
    }
    Ok(ExitCode::from(u8::from(!forecast.broken.is_empty())))
}
