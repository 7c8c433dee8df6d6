//! How many resources move, and how many stop, when a member comes or goes: ours and kazoo's `SetPartitioner` on one ZooKeeper,
//! beside the fewest possible and the dealing of Rebalanser for .NET.
//!
//! Rebalanser's column is computed, as it deals resources one by one in the order of their names, and stops them all. kazoo is a
//! library for Python; without it the other columns are printed alone.
#![expect(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "a tool for people"
)]

use std::collections::BTreeMap;
use std::process::{Command, ExitCode};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use clap::Parser;
use rebalanser::{Group, Member};
use roundsman_bench::ensemble::{Ensemble, LOOPBACK};
use tokio::runtime::Runtime;
use tokio::time::sleep;

/// Moves when a member joins and when one leaves, on one ZooKeeper of three servers.
#[derive(Debug, Parser)]
struct Arguments {
    /// How many resources are shared by how many members
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "6x3,60x10,200x30,1000x100,10000x100"
    )]
    groups: Vec<Size>,
    /// A Python that has kazoo: `python3 -m venv V && V/bin/pip install kazoo` makes V/bin/python
    #[arg(long, default_value = "python3")]
    python: String,
    /// For how many seconds a group may share things out at each step; large ones need a machine of their own
    #[arg(long, default_value_t = 300)]
    patience: u64,
}

#[derive(Clone, Copy, Debug)]
struct Size {
    resources: usize,
    members: usize,
}

impl std::str::FromStr for Size {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let sizes = text.split_once('x').and_then(|(resources, members)| {
            Some(Self {
                resources: resources.parse().ok()?,
                members: members.parse().ok().filter(|members| *members > 1)?,
            })
        });
        sizes.ok_or_else(|| {
            format!("{text:?} is no RESOURCESxMEMBERS with two members or more, such as 60x10")
        })
    }
}

/// What one change came to.
#[derive(Clone, Copy, Debug)]
struct Moves {
    moved: usize,
    stopped: usize,
}

impl std::fmt::Display for Moves {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.pad(&format!("{} / {}", self.moved, self.stopped))
    }
}

fn main() -> ExitCode {
    match compare(&Arguments::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("moves: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn compare(arguments: &Arguments) -> Result<()> {
    let ensemble = Ensemble::zookeeper(Duration::from_secs(2), LOOPBACK)?;
    let has_kazoo = Command::new(&arguments.python)
        .args(["-c", "import kazoo"])
        .output()
        .is_ok_and(|output| output.status.success());
    if !has_kazoo {
        println!(
            "{} has no kazoo, so its column stays empty; see --help for how to get it",
            arguments.python
        );
    }
    println!(
        "moved / stopped          | one joins                                       | the first leaves"
    );
    println!(
        "resources x members      | fewest         ours   Rebalanser        kazoo   | fewest         ours   Rebalanser        kazoo"
    );
    let mut missing = 0;
    for &size in &arguments.groups {
        let Size { resources, members } = size;
        let row = row(arguments, &ensemble.url, size, has_kazoo).unwrap_or_else(|error| {
            missing += 1;
            format!("{error:#}")
        });
        println!("{resources:>9} x {members:<12} | {row}");
    }
    ensure!(missing == 0, "{missing} groups were not measured");
    Ok(())
}

/// What one group came to, beside the others.
fn row(arguments: &Arguments, url: &str, size: Size, has_kazoo: bool) -> Result<String> {
    let Size { resources, members } = size;
    let runtime = Runtime::new()?;
    let patience = Duration::from_secs(arguments.patience);
    let ours = runtime.block_on(ours(url, size, patience));
    // Leaving one after the other, members would hand everything on again and again.
    runtime.shutdown_timeout(Duration::from_secs(2));
    let ours = ours?;
    let theirs = match has_kazoo {
        true => kazoo(arguments, url, size)?,
        false => Vec::new(),
    };
    let fewest = [resources / (members + 1), ours.held];
    let ours = [ours.joined, ours.left];
    let dealt = [
        dealt(size, |at| at % (members + 1)),
        dealt(size, |at| 1 + at % (members - 1)),
    ];
    let part = |at: usize| {
        let theirs = theirs
            .get(at)
            .map_or_else(|| "-".to_owned(), Moves::to_string);
        format!(
            "{:>6} {:>12} {:>12} {theirs:>12}",
            fewest[at], ours[at], dealt[at]
        )
    };
    Ok(format!("{}   | {}", part(0), part(1)))
}

/// Resource after resource goes to the next member, before to all and then as `after` says.
fn dealt(size: Size, after: impl Fn(usize) -> usize) -> Moves {
    let moves = |at: &usize| at % size.members != after(*at);
    Moves {
        moved: (0..size.resources).filter(moves).count(),
        stopped: size.resources,
    }
}

/// What kazoo does; as many steps as it ended in time.
fn kazoo(arguments: &Arguments, url: &str, size: Size) -> Result<Vec<Moves>> {
    let output = Command::new(&arguments.python)
        .args(["-c", include_str!("moves.py")])
        .arg(url.trim_start_matches("zookeeper://"))
        .args([size.members, size.resources].map(|number| number.to_string()))
        .arg(arguments.patience.to_string())
        .output()?;
    let said = String::from_utf8_lossy(&output.stdout);
    if !output.status.success() {
        bail!("kazoo: {}", String::from_utf8_lossy(&output.stderr));
    }
    let moves = |line: &str| {
        let (moved, stopped) = line.split_once(' ')?;
        Some(Moves {
            moved: moved.parse().ok()?,
            stopped: stopped.parse().ok()?,
        })
    };
    Ok(said.lines().filter_map(moves).collect())
}

/// A group of ours, each member with a session of its own.
struct Ground<'a> {
    url: &'a str,
    name: String,
    uses: Arc<Mutex<Uses>>,
    patience: Duration,
}

/// Who works on what, by place.
type Owners = BTreeMap<String, usize>;

#[derive(Debug, Default)]
struct Uses {
    owners: Owners,
    stops: usize,
}

/// What both changes came to, and what the member had that left.
struct Changes {
    joined: Moves,
    left: Moves,
    held: usize,
}

async fn ours(url: &str, size: Size, patience: Duration) -> Result<Changes> {
    let ground = Ground {
        url,
        name: format!("moves-{}-{}", size.resources, size.members),
        uses: Arc::default(),
        patience,
    };
    let group = Group::new(registry::open(url)?, &ground.name);
    let names: Vec<String> = (0..size.resources).map(|at| format!("r{at:05}")).collect();
    let end = Instant::now() + patience;
    while let Err(error) = group.add(&names).await {
        if Instant::now() > end {
            return Err(error).context("ZooKeeper does not answer");
        }
        sleep(Duration::from_millis(200)).await;
    }
    let mut members = Vec::new();
    for at in 0..size.members {
        members.push(ground.join(at)?);
    }
    let before = ground.settle(size, size.members).await?;
    ground.uses().stops = 0;
    let newcomer = ground.join(size.members)?;
    let after = ground.settle(size, size.members + 1).await?;
    let joined = ground.moves(&before, &after);
    newcomer.leave().await;
    let before = ground.settle(size, size.members).await?;
    ground.uses().stops = 0;

    let held = before.values().filter(|owner| **owner == 0).count();
    members.remove(0).leave().await;
    let after = ground.settle(size, size.members - 1).await?;
    let left = ground.moves(&before, &after);
    Ok(Changes { joined, left, held })
}

impl Ground<'_> {
    fn uses(&self) -> MutexGuard<'_, Uses> {
        lock(&self.uses)
    }

    fn join(&self, at: usize) -> Result<Member> {
        let group = Group::new(registry::open(self.url)?, &self.name);
        let mut config = group.config().with_ttl(Duration::from_secs(20));
        config.wary = false;
        let uses = Arc::clone(&self.uses);
        let member = group.join_with(config, move |work| {
            let (uses, resource) = (Arc::clone(&uses), work.resource().to_owned());
            lock(&uses).owners.insert(resource.clone(), at);
            async move {
                work.stopped().await;
                let mut uses = lock(&uses);
                uses.owners.remove(&resource);
                uses.stops += 1;
            }
        });
        Ok(member?)
    }

    /// Waits until so many members work on everything, evenly.
    async fn settle(&self, size: Size, members: usize) -> Result<Owners> {
        let end = Instant::now() + self.patience;
        while Instant::now() < end {
            sleep(Duration::from_millis(20)).await;
            let uses = self.uses();
            let mut counts: BTreeMap<usize, usize> = BTreeMap::new();
            for owner in uses.owners.values() {
                *counts.entry(*owner).or_default() += 1;
            }
            let few = size.resources / members;
            let is_even = counts
                .values()
                .all(|&count| count == few || count == few + 1);
            let all = uses.owners.len() == size.resources;
            if all && is_even && counts.len() == members.min(size.resources) {
                return Ok(uses.owners.clone());
            }
        }
        let (served, patience) = (self.uses().owners.len(), self.patience);
        bail!(
            "not even after {patience:?}, with {served} resources shared out; raise --patience, or leave this group out of --groups"
        )
    }

    /// What has changed hands, and what was stopped since that was last set to nothing.
    fn moves(&self, before: &Owners, after: &Owners) -> Moves {
        let moves = |(name, to): &(&String, &usize)| before.get(*name) != Some(*to);
        Moves {
            moved: after.iter().filter(moves).count(),
            stopped: self.uses().stops,
        }
    }
}

fn lock(uses: &Mutex<Uses>) -> MutexGuard<'_, Uses> {
    uses.lock().unwrap_or_else(PoisonError::into_inner)
}
