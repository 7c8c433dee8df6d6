//! Compares the real checks of roundsman and HAProxy, which run alternately.
//!
//! The checker runs on core 0 and the targets on core 1. Figures come from the target server's log
//! and from the kernel.
#![expect(clippy::print_stdout, reason = "the figures are the result")]

use std::collections::BTreeSet;
use std::path::Path;
use std::thread;
use std::time::Duration;

use anyhow::Result;
use clap::{Parser, value_parser};
use roundsman_bench::checkers::{Checker, Job};
use roundsman_bench::remote::{Running, Targets};
use roundsman_bench::timeliness::{median, quantile, start_delays_ms};
use testkit::account::{core_busy_seconds, cpu_seconds, rss_kib};

/// Measures the CPU time, start delay and memory of real checks, compared with HAProxy.
#[derive(Debug, Parser)]
struct Arguments {
    /// Number of targets, each checked once a second [default: 10000, or 1000 with --tls]
    #[arg(long, value_parser = value_parser!(u32).range(1..))]
    targets: Option<u32>,
    /// Length of each measurement
    #[arg(long, default_value_t = 8)]
    secs: u64,
    /// Number of measurements of each checker; the result is their median
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u32).range(1..))]
    rounds: u32,
    /// The checkers to measure; ratios are relative to the first
    #[arg(long, value_enum, value_delimiter = ',', default_values_t = [Checker::Haproxy, Checker::Roundsman])]
    checkers: Vec<Checker>,
    /// Let roundsman reuse its connections
    #[arg(long)]
    keep_alive: bool,
    /// Measure roundsman's memory with 10,000 and 100,000 targets, checked every 10 s
    #[arg(long, conflicts_with_all = ["tls", "targets"])]
    memory: bool,
    /// Compare plain connections with TLS 1.3 handshakes
    #[arg(long)]
    tls: bool,
}

const HEADER: &str = "\
| Run | CPU ms per 1,000 checks | Share of due checks | Start delay p50, ms | p99, ms \
| KiB per target | Core 0 busy |
|---|---|---|---|---|---|---|";

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    let folder = tempfile::tempdir()?;
    let bench = Bench {
        arguments: &arguments,
        folder: folder.path(),
    };
    if arguments.memory {
        bench.memory()
    } else if arguments.tls {
        bench.tls()
    } else {
        bench.side_by_side()
    }
}

#[derive(Clone, Copy, Debug)]
struct Window {
    cpu_ms_per_1000: f64,
    share_of_due: f64,
    delay_p50_ms: f64,
    delay_p99_ms: f64,
    kib_per_target: f64,
    /// The load of core 0 by all processes. If it exceeds the checker's own share, the machine was
    /// not quiet. Near 1, the delays and the share of due checks mean little.
    core_busy: f64,
}

struct Bench<'a> {
    arguments: &'a Arguments,
    folder: &'a Path,
}

impl Bench<'_> {
    fn job(&self, default_targets: u32, interval_ms: u64) -> Job {
        Job {
            targets: self.arguments.targets.unwrap_or(default_targets),
            interval_ms,
            keep_alive: self.arguments.keep_alive,
            authority: None,
        }
    }

    /// Measures the checkers in alternation, so that a change in the machine's load affects all.
    fn side_by_side(&self) -> Result<()> {
        let (checkers, job) = (&self.arguments.checkers, self.job(10_000, 1_000));
        let mut targets = Targets::start(self.folder, &[])?;
        println!("{} targets, once a second\n\n{HEADER}", job.targets);
        let mut windows = vec![Vec::new(); checkers.len()];
        for _ in 0..self.arguments.rounds {
            for (&checker, windows) in checkers.iter().zip(&mut windows) {
                let window = self.measure(checker, &job, &mut targets)?;
                window.print(checker.name());
                windows.push(window);
            }
        }
        let medians: Vec<Window> = windows.iter().map(|all| Window::median(all)).collect();
        for (checker, median) in checkers.iter().zip(&medians) {
            median.print(&format!("{}, median", checker.name()));
        }
        for (checker, median) in checkers.iter().zip(&medians).skip(1) {
            let ratio = median.cpu_ms_per_1000 / medians[0].cpu_ms_per_1000;
            let (name, first) = (checker.name(), checkers[0].name());
            println!("\nCPU per check of {name}, relative to {first}: {ratio:.2}");
        }
        Ok(())
    }

    fn memory(&self) -> Result<()> {
        let mut targets = Targets::start(self.folder, &[])?;
        println!("| Targets | Resident memory |\n|---|---|");
        for count in [10_000, 100_000] {
            let running = self.start(Checker::Roundsman, &self.job(count, 10_000), &targets)?;
            targets.watch(Duration::from_secs(20))?;
            let mib = rss_kib(running.pid()) as f64 / 1_024.0;
            println!("| {count} | {mib:.1} MiB |");
        }
        Ok(())
    }

    fn tls(&self) -> Result<()> {
        let authority = self.folder.join("authority.pem");
        let tls = format!("--tls={}", authority.display());
        let modes: [(&str, &[&str]); 2] = [("plain", &[]), ("TLS", &[&tls])];
        let mut job = self.job(1_000, 1_000);
        println!("{} targets, once a second\n\n{HEADER}", job.targets);
        for (name, flags) in modes {
            let mut targets = Targets::start(self.folder, flags)?;
            job.authority = (!flags.is_empty()).then(|| authority.clone());
            let mut windows = Vec::new();
            for _ in 0..self.arguments.rounds {
                windows.push(self.measure(Checker::Roundsman, &job, &mut targets)?);
            }
            Window::median(&windows).print(name);
        }
        Ok(())
    }

    /// Starts a checker, and waits until it has checked every target.
    fn start(&self, checker: Checker, job: &Job, targets: &Targets) -> Result<Running> {
        let mut running = checker.start(job, self.folder)?;
        targets.records()?;
        let mut checked = BTreeSet::new();
        let timeout = Duration::from_millis(60_000 + 3 * job.interval_ms);
        running.wait_until("check every target", timeout, || {
            checked.extend(targets.records()?.iter().map(|record| record.address));
            Ok(checked.len() >= job.targets as usize)
        })?;
        Ok(running)
    }

    fn measure(&self, checker: Checker, job: &Job, targets: &mut Targets) -> Result<Window> {
        let mut running = self.start(checker, job, targets)?;
        thread::sleep(Duration::from_secs(2));
        running.check()?;
        targets.records()?;

        let pid = running.pid();
        let (cpu, core) = (cpu_seconds(pid), core_busy_seconds(0));
        let (records, seconds) = targets.watch(Duration::from_secs(self.arguments.secs))?;
        let (cpu, core) = (cpu_seconds(pid) - cpu, core_busy_seconds(0) - core);

        let checks = records.len() as f64;
        let due = f64::from(job.targets) * seconds * 1_000.0 / job.interval_ms as f64;
        let delays = start_delays_ms(&records, job.interval_ms as f64);
        Ok(Window {
            cpu_ms_per_1000: cpu * 1e6 / checks,
            share_of_due: checks / due,
            delay_p50_ms: quantile(&delays, 0.5),
            delay_p99_ms: quantile(&delays, 0.99),
            kib_per_target: rss_kib(pid) as f64 / f64::from(job.targets),
            core_busy: core / seconds,
        })
    }
}

impl Window {
    /// The median of each figure.
    fn median(windows: &[Self]) -> Self {
        let of = |figure: fn(&Self) -> f64| median(windows.iter().map(figure));
        Self {
            cpu_ms_per_1000: of(|it| it.cpu_ms_per_1000),
            share_of_due: of(|it| it.share_of_due),
            delay_p50_ms: of(|it| it.delay_p50_ms),
            delay_p99_ms: of(|it| it.delay_p99_ms),
            kib_per_target: of(|it| it.kib_per_target),
            core_busy: of(|it| it.core_busy),
        }
    }

    fn print(&self, name: &str) {
        println!(
            "| {name} | {:.1} | {:.3} | {:.1} | {:.1} | {:.2} | {:.2} |",
            self.cpu_ms_per_1000,
            self.share_of_due,
            self.delay_p50_ms,
            self.delay_p99_ms,
            self.kib_per_target,
            self.core_busy,
        );
    }
}
