//! Builds and runs the benchmarks. Those that start a program use the binaries of a release.

use anyhow::Result;
use clap::ValueEnum;

use crate::process::{self, cargo, root};
use crate::{dist, tools};

/// The available benchmarks.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum Name {
    /// Real clusters with up to 1,000,000 targets through a start, a reload, a mass outage, a join
    /// and a crash (about an hour)
    Cluster,
    /// CPU time of a node with the 500 containers of a mock Docker daemon
    Containers,
    /// Check results processed per second by the pure core, with 1,000 to 1,000,000 targets
    Core,
    /// Time from a failure to its notification, and the requests made, compared with HAProxy (about
    /// seven minutes)
    Detect,
    /// Time to assign and reassign a million targets
    Ownership,
    /// Traffic, memory and time of the replicated store with a million keys
    Store,
    /// CPU time, scheduling delay and memory of real checks, compared with HAProxy
    Probes,
    /// CPU time of HTTP, TCP, ICMP and DNS probes, compared with blackbox_exporter
    Exporter,
    /// CPU time of HTTPS checks with RSA and ECDSA chains, compared with HAProxy and blackbox_exporter
    Https,
    /// Rebalanser handovers with 100 members on each registry
    Groups,
    /// Failure detection in simulated time, with up to 1,000 members
    MembershipSim,
    /// Latency and cost of replication between stores, in simulated time
    Spread,
    /// Traffic of an idle node in large simulated clusters
    Scale,
    /// Response times of the overview and of a status page, compared with another build
    Uptime,
    /// Five real nodes under fault injection, with each requirement verified at the targets (takes
    /// minutes)
    Fleet,
}

/// Builds and runs the benchmark `name`, passing `rest` to it unchanged.
pub(crate) fn run(name: Name, rest: &[String]) -> Result<()> {
    let binary = match name {
        Name::Fleet => return fleet(rest),
        Name::Cluster => "cluster",
        Name::Containers => "containers",
        Name::Core => "core",
        Name::Detect => "detect",
        Name::Ownership => "ownership",
        Name::Store => "store",
        Name::Probes => "probes",
        Name::Exporter => "exporter",
        Name::Https => "https",
        Name::Groups => "groups",
        Name::MembershipSim => "membership_sim",
        Name::Spread => "spread",
        Name::Scale => "scale",
        Name::Uptime => "uptime",
    };

    let mut build = cargo(&["build", "--release", "--package", "roundsman-bench"]);
    build.args(["--bin", binary]);
    let runs_programs = matches!(
        name,
        Name::Cluster
            | Name::Containers
            | Name::Detect
            | Name::Probes
            | Name::Exporter
            | Name::Https
            | Name::Groups
            | Name::Uptime
    );
    let mut command = std::process::Command::new(root().join("target/release").join(binary));
    if runs_programs {
        tools::install(&tools::TOOLS);
        build.args(["--bin", "target", "--features", "etcd,zookeeper"]);
        if !rest.iter().any(|it| it.starts_with("--binary")) {
            command.env("ROUNDSMAN_BENCH_RELEASE", dist::build()?);
        }
    }

    process::run(&mut build)?;
    process::run(command.args(rest).current_dir(root()))
}

/// Runs the long form of the fault tests one at a time; `rest` selects some of them. They use the
/// development build with all its assertions, because they do not measure speed.
fn fleet(rest: &[String]) -> Result<()> {
    tools::install(&tools::TOOLS);
    let mut command = cargo(&["test", "--package", "roundsman"]);
    command
        .args(["--test", "faults", "--", "--ignored", "--nocapture"])
        .args(["--test-threads=1", "--skip", "sites::"])
        .args(["--skip", "soak::", "--skip", "wear::"])
        .args(rest);
    process::run(&mut command)
}
