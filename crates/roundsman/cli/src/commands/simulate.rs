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
use std::time::Duration;

use clap::Args;

use crate::failure::Failure;
use crate::out;

/// Arguments of `simulate`.
#[derive(Debug, Args)]
pub(crate) struct Simulate {
    /// Number of nodes
    #[arg(long, value_name = "N", default_value_t = 5)]
    nodes: u32,

    /// Number of targets
    #[arg(long, value_name = "N", default_value_t = 100)]
    targets: u32,

    /// Simulated duration
    #[arg(long = "for", value_name = "DURATION", default_value = "10m", value_parser = config_reader::parse_duration)]
    span: Duration,

    /// Random seed
    #[arg(long, value_name = "N", default_value_t = 1)]
    seed: u64,

    /// Packet loss between nodes, in percent with at most one decimal place
    #[arg(long, value_name = "PERCENT", default_value = "0")]
    loss: String,

    /// Kill a node, as `kill -9` does. `2@60s` kills node 2 at 60s; `2@60s-90s` also restarts it at
    /// 90s (can be repeated)
    #[arg(long, value_name = "NODE@TIME[-TIME]")]
    kill: Vec<String>,

    /// Partition the network between nodes, as in `1,2/3-5@60s-120s`. If you specify only one side,
    /// it is separated from all other nodes. All nodes can still reach all targets (can be
    /// repeated)
    #[arg(long, value_name = "NODES[/NODES…]@TIME-TIME")]
    partition: Vec<String>,

    /// Put nodes into a zone, as in `eu=1-3`; every node then needs one. The report lists the
    /// notifications, and --loss applies only between zones (can be repeated)
    #[arg(long, value_name = "NAME=NODES")]
    zone: Vec<String>,

    /// Round-trip time between zones [default: 100ms]
    #[arg(long, value_name = "DURATION", requires = "zone", value_parser = config_reader::parse_duration)]
    zone_rtt: Option<Duration>,

    /// Check all targets only from these zones, as `from: [eu, us]` does
    #[arg(long, value_name = "ZONES", requires = "zone", conflicts_with_all = ["each", "down_if"])]
    from: Option<String>,

    /// Check all targets from each of these zones, or from `all`. Every second outage then affects
    /// only one zone
    #[arg(long, value_name = "ZONES", requires = "zone")]
    each: Option<String>,

    /// The zones that must see a failure for a target to be down [default: majority]
    #[arg(long, value_name = "RULE", requires = "each", value_parser = health::DownIf::ALL.map(health::DownIf::name))]
    down_if: Option<String>,

    /// Disconnect a zone from the other zones, the targets and the sink, as in `ap@2m-5m` (can be
    /// repeated)
    #[arg(long, value_name = "ZONE@TIME-TIME", requires = "zone")]
    disconnect: Vec<String>,

    /// Number of targets that have one outage. An outage lasts about a minute at the default
    /// interval [default: 20% of the targets, if the simulation is long enough]
    #[arg(long, value_name = "N")]
    outages: Option<u32>,

    /// Check interval
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = config_reader::parse_duration)]
    interval: Duration,

    /// Time from a result that contradicts a target's state to its next check [default: no
    /// retries]
    #[arg(long, value_name = "DURATION", value_parser = config_reader::parse_duration)]
    retry_interval: Option<Duration>,

    /// Check timeout [default: 2s or the interval, whichever is shorter]
    #[arg(long, value_name = "DURATION", value_parser = config_reader::parse_duration)]
    timeout: Option<Duration>,

    /// Number of consecutive failures that mark a target as down
    #[arg(long, value_name = "N", default_value_t = 3)]
    fall: u16,

    /// Number of consecutive successes that mark a target as up
    #[arg(long, value_name = "N", default_value_t = 2)]
    rise: u16,

    /// Number of other nodes that probe a failing target before it is marked as down
    #[arg(long, value_name = "N", default_value_t = 2)]
    confirm: u8,

    /// Print JSON
    #[arg(long)]
    json: bool,

    /// Inject a bug into every node to demonstrate an invariant violation
    #[arg(long, value_name = "NAME", hide = true)]
    mutation: Option<String>,
}

/// Runs the simulation and prints the report. The exit status is 1 if an invariant was violated.
pub(crate) fn simulate(simulate: &Simulate) -> Result<ExitCode, Failure> {
    let mut simulation = scenario::simulation(simulate).map_err(Failure::Input)?;
    simulation.zones = zones::zones(simulate, &simulation).map_err(Failure::Input)?;
    let forecast = simulation.run();
    let columns = out::prose_columns();
    let print = |lines: Vec<String>| lines.iter().for_each(out::print_line);
    match (&simulation.zones, simulate.json) {
        (None, true) => out::json(&document::document(&simulation, &forecast)),
        (None, false) => print(report::lines(&simulation, &forecast, columns)),
        (Some(zones), true) => out::json(&zones::document(&simulation, zones, &forecast)),
        (Some(zones), false) => print(zones::lines(&simulation, zones, &forecast, columns)),
    }
    Ok(ExitCode::from(u8::from(!forecast.violations.is_empty())))
}
