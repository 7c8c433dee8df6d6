//! Builds and runs the benchmarks, most of them in release mode.

use anyhow::Result;
use clap::ValueEnum;

use crate::process::{self, cargo, root};
use crate::tools;

/// The available benchmarks.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum Name {
    /// Real clusters with up to 1,000,000 targets through a start, a reload, a mass outage, a join
    /// and a crash (about an hour)
    Cluster,
    /// Check results processed per second by the pure core, with 1,000 to 1,000,000 targets
    Core,
    /// Cost of keeping months of history: time per check, writes and disk usage
    History,
    /// Target assignment: moves, balance and computation time
    Ownership,
    /// Traffic, memory and time of the replicated store with a million keys
    Store,
    /// CPU time, scheduling delay and memory of real checks, compared with HAProxy and a minimal
    /// loop
    Probes,
    /// CPU time of HTTP, TCP, ICMP and DNS probes, compared with blackbox_exporter
    Exporter,
    /// Rebalanser handovers with 100 members on the in-memory, log, etcd and ZooKeeper backends
    Groups,
    /// Replication of state changes by gossip, a log and etcd: latency, cost and behaviour in a
    /// minority partition
    Convergence,
    /// Resources moved when a member joins or leaves, compared with kazoo's `SetPartitioner` on the
    /// same ZooKeeper
    Moves,
    /// Crash detection, join time and idle traffic of 30 agents on real sockets, compared with
    /// HashiCorp Serf
    Membership,
    /// The membership benchmark in simulated time, also with 1,000 members, for a full day and
    /// across partitions
    MembershipSim,
    /// Latency and cost of replication between stores, in simulated time
    Spread,
    /// Scalability in the simulator: memory per target, idle traffic and 1,000 nodes
    Scale,
    /// Five real nodes under fault injection, with each requirement verified at the targets (takes
    /// minutes)
    Fleet,
}

/// Builds and runs the benchmark `name`, passing `rest` to it unchanged.
pub(crate) fn run(name: Name, rest: &[String]) -> Result<()> {
    let (binary, needs): (&str, &[&str]) = match name {
        Name::Fleet => return fleet(rest),
        Name::Cluster => return cluster(rest),
        Name::Core => ("core", &["--package", "roundsman-bench", "--bin", "core"]),
        Name::History => (
            "history",
            &["--package", "roundsman-bench", "--bin", "history"],
        ),
        Name::Ownership => (
            "ownership",
            &["--package", "roundsman-bench", "--bin", "ownership"],
        ),
        Name::Groups => (
            "groups",
            &[
                "--package",
                "roundsman-bench",
                "--package",
                "rebalanser-cli",
                "--features",
                "etcd,zookeeper",
                "--bin",
                "groups",
                "--bin",
                "rebalanser",
            ],
        ),
        Name::Moves => (
            "moves",
            &[
                "--package",
                "roundsman-bench",
                "--features",
                "zookeeper",
                "--bin",
                "moves",
            ],
        ),
        Name::Convergence => (
            "convergence",
            &[
                "--package",
                "roundsman-bench",
                "--features",
                "etcd",
                "--bin",
                "convergence",
            ],
        ),
        Name::Store => ("store", &["--package", "roundsman-bench", "--bin", "store"]),
        Name::Spread => (
            "spread",
            &["--package", "roundsman-bench", "--bin", "spread"],
        ),
        Name::Scale => ("scale", &["--package", "roundsman-bench", "--bin", "scale"]),
        Name::Probes | Name::Exporter => (
            match name {
                Name::Probes => "probes",
                _ => "exporter",
            },
            &[
                "--package",
                "roundsman-bench",
                "--package",
                "roundsman",
                "--bins",
            ],
        ),
        Name::Membership => (
            "membership",
            &["--package", "roundsman-bench", "--bin", "membership"],
        ),
        Name::MembershipSim => (
            "membership_sim",
            &["--package", "roundsman-bench", "--bin", "membership_sim"],
        ),
    };
    match name {
        Name::Probes | Name::Exporter | Name::Groups | Name::Convergence | Name::Moves => {
            tools::install(&tools::TOOLS);
        }
        Name::Membership => tools::install(&tools::BENCH_TOOLS),
        _ => {}
    }
    process::run(cargo(&["build", "--release"]).args(needs))?;
    let program = root().join("target/release").join(binary);
    let mut command = std::process::Command::new(program);
    for tool in &tools::BENCH_TOOLS {
        if let Some(path) = tool.path() {
            command.env(tool.variable, path);
        }
    }
    process::run(command.args(rest).current_dir(root()))
}

/// Runs the cluster benchmark. With `--binary`, the program under test exists already, so only the
/// benchmark is built, in the development profile.
fn cluster(rest: &[String]) -> Result<()> {
    let mut build = cargo(&["build", "--package", "roundsman-bench"]);
    build.args(["--bin", "cluster", "--bin", "target"]);
    let is_binary = |argument: &String| argument.split('=').next() == Some("--binary");
    let program = if rest.iter().any(is_binary) {
        "target/debug/cluster"
    } else {
        build.args(["--release", "--package", "roundsman", "--bin", "roundsman"]);
        "target/release/cluster"
    };
    process::run(&mut build)?;
    let mut command = std::process::Command::new(root().join(program));
    process::run(command.args(rest).current_dir(root()))
}

/// Runs the long form of the fleet tests one at a time; `rest` selects some of them. They use the
/// development build with all its assertions, because they do not measure speed.
fn fleet(rest: &[String]) -> Result<()> {
    tools::install(&tools::TOOLS);
    let mut command = cargo(&["test", "--package", "roundsman"]);
    command
        .args(["--test", "fleet", "--", "--ignored", "--nocapture"])
        .args(["--test-threads=1", "--skip", "sites::"])
        .args(rest);
    process::run(&mut command)
}
