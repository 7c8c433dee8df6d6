//! Compares the CPU time of a verified HTTPS check with HAProxy's and blackbox_exporter's, for the
//! certificate chains that public sites have.
//!
//! The server resumes no session, so that every checker does the same work. The three checkers
//! run at the same time on core 0, and nginx on core 1. Its access log counts their checks.
#![expect(clippy::print_stdout, reason = "the figures are the result")]

use std::fmt::Write as _;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use anyhow::{Context, Result, ensure};
use clap::Parser;
use roundsman_bench::checkers::start_roundsman;
use roundsman_bench::remote::{Running, sibling};
use roundsman_bench::wire::{TARGET_PORT, address};
use testkit::account::cpu_seconds;

/// Measures the CPU time of an HTTPS check with a full handshake.
#[derive(Debug, Parser)]
struct Arguments {
    /// Number of targets of each checker, which are checked every two seconds
    #[arg(long, default_value_t = 80)]
    targets: u32,
    /// Length of the measurement of one chain
    #[arg(long, default_value_t = 60)]
    secs: u64,
}

const INTERVAL: Duration = Duration::from_secs(2);
/// The time in which every target has its first checks.
const WARM_UP: Duration = Duration::from_secs(6);
const EXPORTER: &str = "127.0.0.1:18795";
/// Each checker requests the path of its name.
const CHECKERS: [&str; 3] = ["roundsman", "haproxy", "exporter"];

/// A kind of key, as the arguments of `openssl req -newkey`.
type Key = &'static str;

const P256: Key = "ec -pkeyopt ec_paramgen_curve:P-256";
const P384: Key = "ec -pkeyopt ec_paramgen_curve:P-384";
const RSA_2048: Key = "rsa:2048";
const RSA_4096: Key = "rsa:4096";

/// The keys of the root, the intermediate and the leaf.
const CHAINS: [(&str, [Key; 3]); 3] = [
    ("RSA", [RSA_4096, RSA_2048, RSA_2048]),
    ("ECDSA below an RSA root", [RSA_4096, P384, P256]),
    ("ECDSA", [P384, P384, P256]),
];

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    println!("| Chain | roundsman | HAProxy | blackbox_exporter |");
    println!("|---|---|---|---|");
    for (name, keys) in CHAINS {
        let folder = tempfile::tempdir()?;
        create_chain(keys, folder.path())?;
        let [ours, haproxy, exporter] = measure(&arguments, folder.path())?;
        println!("| {name} | {ours:.2} ms | {haproxy:.2} ms | {exporter:.2} ms |");
    }
    Ok(())
}

/// Writes `root.pem`, and the server's `chain.pem` and `leaf.key`.
fn create_chain(keys: [Key; 3], folder: &Path) -> Result<()> {
    let roles = [
        ("root", ""),
        ("intermediate", "-CA root.pem -CAkey root.key"),
        (
            "leaf",
            "-CA intermediate.pem -CAkey intermediate.key -addext subjectAltName=DNS:bench.test \
             -addext basicConstraints=critical,CA:FALSE",
        ),
    ];
    for ((name, options), key) in roles.into_iter().zip(keys) {
        let line = format!(
            "req -x509 -sha384 -newkey {key} -nodes -keyout {name}.key -out {name}.pem -days 60 \
             -subj /CN={name} {options}"
        );
        let mut openssl = Command::new("openssl");
        openssl.args(line.split_whitespace()).current_dir(folder);
        let output = openssl.output().context("cannot run openssl")?;
        let errors = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "openssl {line} failed: {errors}");
    }
    let leaf = fs::read_to_string(folder.join("leaf.pem"))?;
    let intermediate = fs::read_to_string(folder.join("intermediate.pem"))?;
    Ok(fs::write(folder.join("chain.pem"), leaf + &intermediate)?)
}

/// The milliseconds of CPU time per check, in the order of [`CHECKERS`].
fn measure(arguments: &Arguments, folder: &Path) -> Result<[f64; 3]> {
    let hosts = (0..arguments.targets).map(|index| format!("{}:{TARGET_PORT}", address(index)));
    let hosts = Vec::from_iter(hosts);
    let _server = nginx(folder)?;
    let checkers = [
        roundsman(&hosts, folder)?,
        haproxy(&hosts, folder)?,
        exporter(folder)?,
    ];
    scrape(&hosts, WARM_UP)?;
    let before = sample(&checkers, folder)?;
    let length = Duration::from_secs(arguments.secs);
    scrape(&hosts, length)?;
    let after = sample(&checkers, folder)?;

    let due = f64::from(arguments.targets) * length.div_duration_f64(INTERVAL);
    let mut costs = [0.0; 3];
    for (index, name) in CHECKERS.into_iter().enumerate() {
        let checks = after[index].checks - before[index].checks;
        ensure!(checks > 0.8 * due, "{name} made {checks} of {due} checks");
        costs[index] = (after[index].seconds - before[index].seconds) * 1e3 / checks;
    }
    Ok(costs)
}

/// A checker's totals so far.
struct Sample {
    seconds: f64,
    checks: f64,
}

fn sample(checkers: &[Running; 3], folder: &Path) -> Result<[Sample; 3]> {
    let log = fs::read_to_string(folder.join("access.log"))?;
    Ok(std::array::from_fn(|index| Sample {
        seconds: cpu_seconds(checkers[index].pid()),
        checks: log.matches(CHECKERS[index]).count() as f64,
    }))
}

/// Requests the exporter's probes for `length`, evenly spaced, as Prometheus does.
fn scrape(hosts: &[String], length: Duration) -> Result<()> {
    let agent = ureq::Agent::new_with_defaults();
    let spacing = INTERVAL / u32::try_from(hosts.len())?;
    let started = Instant::now();
    let mut due = started;
    for host in hosts.iter().cycle() {
        if started.elapsed() >= length {
            break;
        }
        let request = agent.get(format!("http://{EXPORTER}/probe?module=https"));
        let request = request.query("target", format!("https://{host}/exporter"));
        request.call()?.body_mut().read_to_string()?;
        due += spacing;
        thread::sleep(due.saturating_duration_since(Instant::now()));
    }
    Ok(())
}

fn nginx(folder: &Path) -> Result<Running> {
    let here = folder.display();
    let config = format!(
        "daemon off;
pid {here}/nginx.pid;
events {{ worker_connections 4096; }}
http {{
  log_format path $uri;
  access_log {here}/access.log path;
  server {{
    listen {TARGET_PORT} ssl;
    ssl_certificate {here}/chain.pem;
    ssl_certificate_key {here}/leaf.key;
    ssl_protocols TLSv1.3;
    ssl_session_tickets off;
    return 200 ok;
  }}
}}"
    );
    let file = save(folder, "nginx.conf", &config)?;
    let program = program("ROUNDSMAN_TEST_NGINX", "nginx");
    let arguments = ["-e", "stderr", "-c", &file];
    let running = Running::pinned(1, &program, &arguments, folder.join("nginx.log"))?;
    listening(running, &format!("127.0.0.1:{TARGET_PORT}"))
}

fn roundsman(hosts: &[String], folder: &Path) -> Result<Running> {
    let mut config = format!("defaults: {{ interval: {INTERVAL:?} }}\ntargets:\n");
    let here = folder.display();
    let tls = format!("{{ ca_file: '{here}/root.pem', server_name: bench.test }}");
    for (index, host) in hosts.iter().enumerate() {
        let probe = format!("{{ url: 'https://{host}/roundsman', tls: {tls} }}");
        writeln!(config, "  - {{ name: t{index}, http: {probe} }}")?;
    }
    start_roundsman(&sibling("roundsman")?, &config, folder)
}

fn haproxy(hosts: &[String], folder: &Path) -> Result<Running> {
    let here = folder.display();
    let mut config = format!(
        "global
  nbthread 1
  maxconn 1000
defaults
  mode http
  timeout connect 2s
  timeout client 5s
  timeout server 5s
listen checks
  bind 127.0.0.1:18791
  option httpchk GET /haproxy
  default-server inter {INTERVAL:?} check-ssl verify required verifyhost bench.test ca-file {here}/root.pem
"
    );
    for (index, host) in hosts.iter().enumerate() {
        writeln!(config, "  server s{index} {host} check")?;
    }
    let file = save(folder, "haproxy.cfg", &config)?;
    let program = program("ROUNDSMAN_TEST_HAPROXY", "haproxy");
    let arguments = ["-db", "-f", &file];
    Running::pinned(0, &program, &arguments, folder.join("haproxy.log"))
}

fn exporter(folder: &Path) -> Result<Running> {
    let here = folder.display();
    let config = format!(
        "modules:
  https:
    prober: http
    http:
      preferred_ip_protocol: ip4
      tls_config: {{ ca_file: {here}/root.pem, server_name: bench.test }}
"
    );
    let file = format!("--config.file={}", save(folder, "modules.yml", &config)?);
    let listen = format!("--web.listen-address={EXPORTER}");
    let program = program("ROUNDSMAN_TEST_BLACKBOX", "prometheus-blackbox-exporter");
    let arguments = ["--log.level=error", &file, &listen];
    let running = Running::pinned(0, &program, &arguments, folder.join("exporter.log"))?;
    listening(running, EXPORTER)
}

/// The path in this environment variable, or else the program's name.
fn program(variable: &str, name: &str) -> PathBuf {
    env::var_os(variable).unwrap_or_else(|| name.into()).into()
}

/// Writes a file, and returns its path.
fn save(folder: &Path, name: &str, text: &str) -> Result<String> {
    let path = folder.join(name);
    fs::write(&path, text)?;
    Ok(path.display().to_string())
}

fn listening(mut running: Running, address: &str) -> Result<Running> {
    running.wait_until("listen", Duration::from_secs(20), || {
        Ok(TcpStream::connect(address).is_ok())
    })?;
    Ok(running)
}
