//! Compares how fast two builds serve the pages that show uptime.
//!
//! Both run at once on copies of the same data, and requests alternate between them.
#![expect(clippy::print_stdout, reason = "the figures are the result")]

mod node;
mod past;

use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use base::Wall;
use clap::{Parser, value_parser};
use history::ledger::Month;
use roundsman_bench::remote::sibling;
use serde_json::{Value, json};

use node::Node;
use past::{DAY_MS, Recorder, STEP_MS};

/// Compares two builds on the overview, and on a status page with 90 full days.
#[derive(Debug, Parser)]
struct Arguments {
    /// The roundsman binary [default: the one that `cargo xtask dist` builds]
    #[arg(long, value_name = "PATH")]
    binary: Option<PathBuf>,
    /// The binary to compare it with
    #[arg(long, value_name = "PATH")]
    baseline: PathBuf,
    /// Targets in the overview
    #[arg(long, default_value_t = 100_000, value_parser = value_parser!(u32).range(2_000..))]
    targets: u32,
    /// Requests for each median
    #[arg(long, default_value_t = 21, value_parser = value_parser!(u16).range(1..))]
    requests: u16,
}

const SERVICES: usize = 200;
const DAYS: usize = 90;
const OVERVIEW_ROWS: usize = 100;
const INTERVAL: Duration = Duration::from_mins(1);

/// How a page is measured.
#[derive(Clone, Copy, Debug)]
struct Page {
    /// The time before each pair of requests.
    pause: Duration,
    verify: fn(&str) -> Result<()>,
}

const OVERVIEW: Page = Page {
    pause: Duration::from_millis(300),
    verify: verify_overview,
};
const STATUS_PAGE: Page = Page {
    // A node caches the days for 5 ms per target, and the HTML for 250 ms.
    pause: Duration::from_millis(5 * SERVICES as u64 + 400),
    verify: verify_status_page,
};

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    let binary = match &arguments.binary {
        Some(path) => path.canonicalize().context("--binary")?,
        None => sibling("roundsman")?,
    };
    let baseline = arguments.baseline.canonicalize().context("--baseline")?;
    let programs = [baseline, binary];
    let requests = usize::from(arguments.requests);

    println!("| Request | Baseline | Binary | Ratio |\n|---|---|---|---|");
    measure_status_page(&programs, requests)?;
    measure_overview(&programs, arguments.targets as usize, requests)
}

fn measure_status_page(programs: &[PathBuf; 2], requests: usize) -> Result<()> {
    let names = names(SERVICES);
    let directory = tempfile::tempdir()?;
    let start = Wall(past::now().0 - DAYS as i64 * DAY_MS);
    Recorder::start(directory.path(), &names, start)?.run_until(past::now)?;
    let mut config = config(&names)?;
    config["status_page"] = json!({ "days": DAYS, "targets": names });

    let mut pair = Pair::start(programs, &config, directory.path(), STATUS_PAGE)?;
    pair.compare("Status page, first request", &["/status"])?;
    pair.compare("Status page", &vec!["/status"; requests])
}

fn measure_overview(programs: &[PathBuf; 2], targets: usize, requests: usize) -> Result<()> {
    let names = names(targets);
    let directory = tempfile::tempdir()?;
    // A read includes the previous month, in which a healthy target has as many records after minutes as after weeks.
    let start = Wall(Month::of(past::now()).start().0 - 2 * DAY_MS);
    Recorder::start(directory.path(), &names, start)?.run_until(|| Wall(start.0 + STEP_MS))?;

    let mut pair = Pair::start(programs, &config(&names)?, directory.path(), OVERVIEW)?;
    pair.compare("Overview, first request", &["/"])?;
    pair.compare("Overview", &vec!["/"; requests])?;
    let path = |page| format!("/?page={page}");
    for page in 2..=5 {
        pair.compare(&format!("First visit to page {page}"), &[path(page)])?;
    }
    let later = Vec::from_iter((6..=20).map(path));
    pair.compare("First visits to pages 6 to 20", &later)
}

fn names(count: usize) -> Vec<String> {
    (0..count).map(|number| format!("host-{number}")).collect()
}

/// Starts servers that accept connections, and returns a config that checks them.
fn config(names: &[String]) -> Result<Value> {
    let mut addresses = Vec::new();
    // With one address, the nodes would run out of source ports.
    for _ in 0..16 {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        socket2::SockRef::from(&listener).listen(4_096)?;
        addresses.push(listener.local_addr()?);
        thread::spawn(move || listener.incoming().for_each(drop));
    }
    let targets = names
        .iter()
        .zip(addresses.iter().cycle())
        .map(|(name, address)| json!({ "name": name, "tcp": address }));
    Ok(json!({
        "defaults": { "interval": format!("{}s", INTERVAL.as_secs()) },
        "targets": Vec::from_iter(targets),
    }))
}

fn verify_overview(html: &str) -> Result<()> {
    let rows = html.matches(" in 24 h<").count();
    ensure!(rows == OVERVIEW_ROWS, "{rows} rows show their uptime");
    ensure!(!html.contains("<span>–"), "a row has no percentage");
    Ok(())
}

fn verify_status_page(html: &str) -> Result<()> {
    let rows = Vec::from_iter(html.split("class=\"days quarter\"").skip(1));
    ensure!(rows.len() == SERVICES, "{} services are shown", rows.len());
    for row in rows {
        let (bars, _) = row.split_once("</div>").context("a row has no end")?;
        let days = bars.matches("<i ").count() - bars.matches("class=\"none\"").count();
        ensure!(days == DAYS, "a service has {days} days with data");
        ensure!(bars.contains("class=\"long\""), "a service has no outage");
        ensure!(!row.contains("incomplete"), "a service has gaps");
    }
    Ok(())
}

/// The nodes of the baseline and of the binary, in that order.
#[derive(Debug)]
struct Pair {
    nodes: [Node; 2],
    /// The order of the next two requests.
    order: [usize; 2],
    page: Page,
}

impl Pair {
    fn start(programs: &[PathBuf; 2], config: &Value, recorded: &Path, page: Page) -> Result<Self> {
        let [baseline, binary] = programs;
        let mut nodes = [
            Node::start(baseline, config, recorded)?,
            Node::start(binary, config, recorded)?,
        ];
        nodes.iter_mut().try_for_each(Node::wait_until_all_up)?;
        // The ledger lists 100,000 targets as checked up to 4 s later.
        thread::sleep(Duration::from_secs(6));
        Ok(Self {
            nodes,
            order: [0, 1],
            page,
        })
    }

    /// Requests each path from both nodes, and prints the median times.
    fn compare(&mut self, label: &str, paths: &[impl AsRef<str>]) -> Result<()> {
        let mut times = [Vec::new(), Vec::new()];
        for path in paths {
            thread::sleep(self.page.pause);
            for side in self.order {
                times[side].push(self.nodes[side].time(path.as_ref(), self.page.verify)?);
            }
            self.order.reverse();
        }
        let [baseline, binary] = times.map(median_ms);
        let ratio = binary / baseline;
        let label = match paths.len() {
            1 => label.to_owned(),
            count => format!("{label}, median of {count}"),
        };
        println!("| {label} | {baseline:.1} ms | {binary:.1} ms | {ratio:.2} |");
        Ok(())
    }
}

fn median_ms(mut times: Vec<Duration>) -> f64 {
    times.sort_unstable();
    times[times.len() / 2].as_secs_f64() * 1e3
}
