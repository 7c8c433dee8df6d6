//! Measures the CPU time of a node that discovers and checks the containers of one daemon.
//!
//! The daemon is a mock that replays the responses of Docker Engine, so that the machine need not run
//! the containers. The node has the default interval and the default refresh.
#![expect(clippy::print_stdout, reason = "the figures are the result")]

use std::process::{Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use clap::Parser;
use roundsman_bench::remote::sibling;
use testkit::account::{cpu_seconds, rss_kib};
use testkit::docker::{Container, Daemon};
use testkit::{Process, Wait, free_address};

/// Measures the share of a core that a node needs for the containers of a host.
#[derive(Debug, Parser)]
struct Arguments {
    /// Number of containers
    #[arg(long, default_value_t = 500)]
    containers: usize,
    /// Length of the measurement
    #[arg(long, default_value_t = 120)]
    secs: u64,
}

fn main() -> Result<()> {
    let Arguments { containers, secs } = Arguments::parse();
    let daemon = Daemon::start("docker");
    let recorded = Container::recorded("docker", "shop-web-1");
    for number in 0..containers {
        let container = recorded.clone().with_id(&format!("{number:012x}"));
        daemon.set(&format!("shop-web-{number}"), container);
    }

    let data = tempfile::tempdir()?;
    let api = free_address();
    let mut command = Command::new(sibling("roundsman")?);
    command.env("ROUNDSMAN_READ", "open");
    command.args(["run", "--docker-sd", "--docker", &daemon.socket()]);
    command.args(["--listen", &api.to_string(), "--data-dir"]);
    let node = Process::spawn(command.arg(data.path()).stderr(Stdio::null()));
    let all_up = format!("roundsman_targets{{state=\"up\"}} {containers}\n");
    let are_all_up = || testkit::http::get(api, "/metrics").is_ok_and(|it| it.contains(&all_up));
    ensure!(
        Wait::secs(120).every_ms(1_000).holds(are_all_up),
        "not all containers are up"
    );

    let pid = node.0.id();
    let started = Instant::now();
    let cpu_before = cpu_seconds(pid);
    let requests_before = daemon.requests().len();
    thread::sleep(Duration::from_secs(secs));
    let cpu = cpu_seconds(pid) - cpu_before;
    let requests = daemon.requests().len() - requests_before;
    let elapsed = started.elapsed().as_secs_f64();
    ensure!(are_all_up(), "not all containers have stayed up");
    println!(
        "{containers} containers: {:.2}% of a core, {:.1} requests a second, {} MiB resident",
        cpu / elapsed * 100.0,
        requests as f64 / elapsed,
        rss_kib(pid) / 1024
    );
    Ok(())
}
