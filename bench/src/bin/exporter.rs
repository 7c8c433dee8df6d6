//! Compares the CPU time of one probe with blackbox_exporter's, both when it is requested through
//! `/probe`, as Prometheus does, and when roundsman schedules it.
//!
//! The checker runs on core 0 and the targets on core 1. CPU times come from the kernel, and counts
//! from the responses or from `/metrics`.
#![expect(clippy::print_stdout, reason = "the figures are the result")]

use std::fmt::Write as _;
use std::path::Path;
use std::time::Duration;
use std::{env, fs, thread};

use anyhow::{Result, ensure};
use clap::Parser;
use roundsman_bench::checkers::{API, start_roundsman};
use roundsman_bench::remote::{Running, Targets, sibling};
use roundsman_bench::wire::{TARGET_PORT, address};
use testkit::account::cpu_seconds;
use testkit::fixtures::serve_udp;

/// Measures the CPU time of one probe, compared with blackbox_exporter.
#[derive(Debug, Parser)]
struct Arguments {
    /// Number of requests to `/probe`, for each kind of probe and each checker
    #[arg(long, default_value_t = 20_000)]
    probes: u32,
    /// Number of targets that roundsman schedules once a second
    #[arg(long, default_value_t = 4_000)]
    targets: u32,
    /// Length of the measurement of scheduled checks
    #[arg(long, default_value_t = 8)]
    secs: u64,
    /// Number of repetitions; the best result is printed
    #[arg(long, default_value_t = 2)]
    rounds: u32,
}

/// The number of concurrent clients, each with its own connection.
const CLIENTS: u32 = 8;
const EXPORTER: &str = "127.0.0.1:18795";
const NAME_SERVER: &str = "127.0.0.1:18082";
const MODULES: &str = "modules:
  http: { prober: http, timeout: 2s, http: { preferred_ip_protocol: ip4 } }
  tcp: { prober: tcp, timeout: 2s, tcp: { preferred_ip_protocol: ip4 } }
  icmp: { prober: icmp, timeout: 2s, icmp: { preferred_ip_protocol: ip4 } }
  dns: { prober: dns, timeout: 2s, dns: { query_name: bench.test, query_type: A, preferred_ip_protocol: ip4 } }
";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Http,
    /// HTTP with `keep_alive`, which is compared with the exporter's plain HTTP.
    KeepAlive,
    Tcp,
    Icmp,
    Dns,
}

impl Kind {
    const ALL: [Self; 5] = [
        Self::Http,
        Self::KeepAlive,
        Self::Tcp,
        Self::Icmp,
        Self::Dns,
    ];

    /// The name of its module, and its key in roundsman's config.
    const fn name(self) -> &'static str {
        match self {
            Self::Http | Self::KeepAlive => "http",
            Self::Tcp => "tcp",
            Self::Icmp => "icmp",
            Self::Dns => "dns",
        }
    }

    /// The `index`-th target as a parameter of `/probe`.
    fn target(self, index: u32) -> String {
        match self {
            Self::Http | Self::KeepAlive => {
                format!("http://{}:{TARGET_PORT}/health", address(index))
            }
            Self::Tcp => format!("{}:{TARGET_PORT}", address(index)),
            Self::Icmp => address(index).to_string(),
            Self::Dns => NAME_SERVER.to_owned(),
        }
    }

    /// The probe of the `index`-th target in roundsman's config.
    fn probe(self, index: u32) -> String {
        let target = self.target(index);
        match self {
            Self::Http | Self::Tcp | Self::Icmp => format!("{}: \"{target}\"", self.name()),
            Self::KeepAlive => format!("http: {{ url: \"{target}\", keep_alive: true }}"),
            Self::Dns => format!("dns: {{ name: bench.test, server: \"{target}\" }}"),
        }
    }
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    let folder = tempfile::tempdir()?;
    let folder = folder.path();
    let _targets = Targets::start(folder, &[])?;
    serve_udp(NAME_SERVER, resolve);
    let modules = folder.join("modules.yml");
    fs::write(&modules, MODULES)?;
    let prober = format!("probe_modules: {}\ntargets: []\n", modules.display());

    println!("| Probe | blackbox_exporter | Requested through `/probe` | Scheduled by the node |");
    println!("|---|---|---|---|");
    for kind in Kind::ALL {
        let [mut theirs, mut requested, mut scheduled] = [f64::INFINITY; 3];
        for _ in 0..arguments.rounds {
            let exporter = exporter(&modules, folder)?;
            theirs = theirs.min(requested_us(exporter, EXPORTER, kind, arguments.probes)?);
            // `/probe` always opens a new connection.
            if kind != Kind::KeepAlive {
                let node = roundsman(&prober, folder)?;
                requested = requested.min(requested_us(node, API, kind, arguments.probes)?);
            }
            scheduled = scheduled.min(scheduled_us(&arguments, kind, folder)?);
        }
        let cell = |us: f64| {
            if us.is_finite() {
                format!("{us:.1} µs, {:.2}×", us / theirs)
            } else {
                String::new()
            }
        };
        let (requested, scheduled) = (cell(requested), cell(scheduled));
        println!("| {kind:?} | {theirs:.1} µs | {requested} | {scheduled} |");
    }
    Ok(())
}

/// The CPU time of one of `probes` requests to `/probe`. Stops the checker afterwards.
fn requested_us(checker: Running, listen: &str, kind: Kind, probes: u32) -> Result<f64> {
    let run_clients = |count: u32| -> Result<()> {
        thread::scope(|scope| {
            let clients: Vec<_> = (0..CLIENTS)
                .map(|client| scope.spawn(move || request(listen, kind, client, count)))
                .collect();
            let mut clients = clients.into_iter();
            clients.try_for_each(|client| client.join().expect("it does not panic"))
        })
    };
    // The first requests fill pools and caches.
    run_clients(20)?;
    let before = cpu_seconds(checker.pid());
    run_clients(probes / CLIENTS)?;
    let seconds = cpu_seconds(checker.pid()) - before;
    Ok(seconds * 1e6 / f64::from(probes / CLIENTS * CLIENTS))
}

/// Requests `count` probes in sequence over one connection. All of them must pass.
fn request(listen: &str, kind: Kind, client: u32, count: u32) -> Result<()> {
    let agent = ureq::Agent::new_with_defaults();
    for nth in 0..count {
        let target = kind.target(nth * CLIENTS + client);
        let mut response = agent
            .get(format!("http://{listen}/probe"))
            .query("module", kind.name())
            .query("target", &target)
            .call()?;
        let text = response.body_mut().read_to_string()?;
        let has_passed = text.contains("\nprobe_success 1\n");
        ensure!(has_passed, "{listen}: {kind:?} {target} failed:\n{text}");
    }
    Ok(())
}

/// The CPU time of one check that roundsman schedules.
fn scheduled_us(arguments: &Arguments, kind: Kind, folder: &Path) -> Result<f64> {
    let mut text = "defaults: { interval: 1s, timeout: 1s }\ntargets:\n".to_owned();
    for index in 0..arguments.targets {
        let probe = kind.probe(index);
        let _ = writeln!(text, "  - {{ name: t{index}, {probe} }}");
    }
    let running = roundsman(&text, folder)?;
    thread::sleep(Duration::from_secs(4));
    let (before, cpu) = (passed()?, cpu_seconds(running.pid()));
    thread::sleep(Duration::from_secs(arguments.secs));
    let (checks, cpu) = (passed()? - before, cpu_seconds(running.pid()) - cpu);
    let due = f64::from(arguments.targets) * arguments.secs as f64;
    ensure!(checks > 0.9 * due, "only {checks} of {due} checks passed");
    Ok(cpu * 1e6 / checks)
}

/// The number of roundsman's checks that have passed so far.
fn passed() -> Result<f64> {
    let url = format!("http://{API}/metrics");
    let text = ureq::get(url).call()?.body_mut().read_to_string()?;
    let lines = text.lines().filter(|line| {
        line.starts_with("roundsman_checks_total{") && line.contains("result=\"pass")
    });
    let counts = lines.filter_map(|line| line.rsplit_once(' ')?.1.parse::<f64>().ok());
    Ok(counts.sum())
}

fn roundsman(config: &str, folder: &Path) -> Result<Running> {
    let running = start_roundsman(&sibling("roundsman")?, config, folder)?;
    wait_for_metrics(running, API)
}

fn exporter(modules: &Path, folder: &Path) -> Result<Running> {
    let program = env::var_os("ROUNDSMAN_TEST_BLACKBOX");
    let program = program.unwrap_or_else(|| "prometheus-blackbox-exporter".into());
    let config = format!("--config.file={}", modules.display());
    let listen = format!("--web.listen-address={EXPORTER}");
    let arguments = ["--log.level=error", &config, &listen];
    let running = Running::pinned(0, program.as_ref(), &arguments, folder.join("exporter.log"))?;
    wait_for_metrics(running, EXPORTER)
}

fn wait_for_metrics(mut running: Running, listen: &str) -> Result<Running> {
    running.wait_until("serve /metrics", Duration::from_secs(20), || {
        Ok(ureq::get(format!("http://{listen}/metrics")).call().is_ok())
    })?;
    Ok(running)
}

/// The response to a query: `127.0.0.1`, with a TTL of a minute.
fn resolve(query: &[u8]) -> Option<Vec<u8>> {
    let name = query.get(12..)?.iter().position(|&byte| byte == 0)?;
    let mut response = query.get(..12 + name + 5)?.to_vec();
    // Flags: response, recursion available. Counts: one question and one answer.
    response[2] = 0x81;
    response[3] = 0x80;
    response[4..12].copy_from_slice(&[0, 1, 0, 1, 0, 0, 0, 0]);
    // A pointer to the name at byte 12, type A, class IN, TTL 60 s and four bytes of address.
    response.extend([0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 60, 0, 4, 127, 0, 0, 1]);
    Some(response)
}
