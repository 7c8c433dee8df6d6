//! `simulate`: runs a cluster in the simulator.
//!
//! `scenario.rs` converts the arguments to a [`sim::forecast::Simulation`]. `report.rs`
//! formats the results as text and `document.rs` as JSON. `zones.rs` does all three for `--zone`.

mod document;
mod invariants;
mod report;
mod scenario;
mod spans;
mod traffic;
mod zones;

use std::process::ExitCode;

use crate::arguments::Simulate;
use crate::failure::Failure;
use crate::out;

/// Runs the simulation and prints the report. The exit status is 1 if an invariant was violated.
pub(crate) fn simulate(simulate: &Simulate) -> Result<ExitCode, Failure> {
    let mut simulation = scenario::simulation(simulate).map_err(Failure::Input)?;
    simulation.zones = zones::zones(simulate, &simulation).map_err(Failure::Input)?;
    let (forecast, columns) = (simulation.run(), out::prose_columns());
    let print = |lines: Vec<String>| lines.iter().for_each(out::print_line);
    match (&simulation.zones, simulate.json) {
        (None, true) => out::json(&document::document(&simulation, &forecast)),
        (None, false) => print(report::lines(&simulation, &forecast, columns)),
        (Some(zones), true) => out::json(&zones::document(&simulation, zones, &forecast)),
        (Some(zones), false) => print(zones::lines(&simulation, zones, &forecast, columns)),
    }
    Ok(ExitCode::from(u8::from(!forecast.violations.is_empty())))
}
