//! The processes and files of one run, and waiting for them with a deadline.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc::{self, Receiver};
use std::time::{Duration, Instant};
use std::{mem, thread};

use anyhow::{Context, Result, ensure};
use roundsman_bench::remote::Targets;
use roundsman_bench::wire::now_ns;
use tempfile::TempDir;

use crate::gaps::Gaps;
use crate::log::{Event, LogSummary};
use crate::monitor::Monitor;
use crate::node::{Launcher, Node};
use crate::scenario::Scenario;
use crate::webhook::Webhook;

/// How often a wait looks at what the benchmark knows without sending requests to the nodes.
const TICK: Duration = Duration::from_millis(500);

/// What all runs have in common.
#[derive(Debug)]
pub(crate) struct Setup {
    pub(crate) binary: PathBuf,
    pub(crate) baseline: Option<PathBuf>,
    pub(crate) steady_s: u32,
    pub(crate) timeout_s: Option<u32>,
    pub(crate) memory_limit_kib: u64,
    pub(crate) logs: Option<PathBuf>,
    pub(crate) webhook: Webhook,
}

impl Setup {
    fn binary_for(&self, scenario: &Scenario) -> &Path {
        let baseline = self.baseline.as_ref().filter(|_| scenario.is_baseline);
        baseline.unwrap_or(&self.binary)
    }
}

/// Dropping it ends all processes and then removes their files.
#[derive(Debug)]
pub(crate) struct Cluster<'a> {
    pub(crate) setup: &'a Setup,
    pub(crate) scenario: &'a Scenario,
    pub(crate) monitor: Monitor,
    /// The running nodes, oldest first.
    pub(crate) nodes: Vec<Node>,
    pub(crate) targets: Targets,
    pub(crate) gaps: Gaps,
    pub(crate) logged: LogSummary,
    /// When the current phase times out.
    pub(crate) deadline: Instant,
    launcher: Launcher<'a>,
    events: Receiver<(Instant, Event)>,
    started: u16,
    revision: u32,
    _directories: [TempDir; 2],
}

impl<'a> Cluster<'a> {
    /// Writes the config and starts the target server, but no node.
    pub(crate) fn new(setup: &'a Setup, scenario: &'a Scenario) -> Result<Self> {
        let directory = tempfile::tempdir()?;
        // The target server writes its log from its only thread, which must not wait for the disk.
        let in_memory = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir())?;
        let logs = match &setup.logs {
            Some(logs) => logs.join(scenario.to_string().replace(',', "").replace(' ', "-")),
            None => directory.path().to_owned(),
        };
        fs::create_dir_all(&logs).with_context(|| logs.display().to_string())?;
        let binary = setup.binary_for(scenario);
        write_key(binary, &directory.path().join("cluster.key"))?;
        let (sender, events) = mpsc::channel();
        let mut cluster = Self {
            setup,
            scenario,
            monitor: Monitor::start(setup.memory_limit_kib, scenario.is_busy)?,
            nodes: Vec::new(),
            targets: Targets::start(in_memory.path(), &[])?,
            gaps: Gaps::new(scenario.targets, now_ns()),
            logged: LogSummary::default(),
            deadline: Instant::now(),
            launcher: Launcher {
                binary,
                scenario,
                directory: directory.path().to_owned(),
                logs,
                events: sender,
            },
            events,
            started: 0,
            revision: 0,
            _directories: [directory, in_memory],
        };
        cluster.write_config()?;
        drop(mem::take(&mut *setup.webhook.alerts()));
        Ok(cluster)
    }

    /// Writes the next revision of the config file and returns its number.
    pub(crate) fn write_config(&mut self) -> Result<u32> {
        self.revision += 1;
        let webhook = self.setup.webhook.address;
        let config = self.scenario.config(webhook, self.revision);
        fs::write(self.launcher.directory.join("config.yaml"), config)?;
        Ok(self.revision)
    }

    pub(crate) fn start_node(&mut self) -> Result<()> {
        self.started += 1;
        let node = self.launcher.start(self.started)?;
        self.monitor.watch(node.pid());
        self.nodes.push(node);
        Ok(())
    }

    /// Kills the newest node and returns its name.
    pub(crate) fn kill_node(&mut self) -> Result<String> {
        let node = self.nodes.pop().context("no node is running")?;
        self.monitor.unwatch(node.pid());
        let killed = &mut self.logged.killed;
        killed.insert(node.name.clone(), Instant::now());
        Ok(node.name.clone())
    }

    /// Reads the logs of the targets and the nodes. Fails if the run cannot continue.
    pub(crate) fn update(&mut self) -> Result<()> {
        self.monitor.check()?;
        self.nodes.iter_mut().try_for_each(Node::check)?;
        self.gaps.add(&self.targets.records()?);
        for (at, event) in self.events.try_iter() {
            self.logged.add(at, event);
        }
        Ok(())
    }

    pub(crate) fn sleep(&mut self, duration: Duration) -> Result<()> {
        let end = Instant::now() + duration;
        while let Some(left) = end.checked_duration_since(Instant::now()) {
            thread::sleep(left.min(TICK));
            self.update()?;
        }
        Ok(())
    }

    /// Waits until `is_done` holds, and returns false at the deadline. `is_done` must not send
    /// requests to the nodes.
    pub(crate) fn wait(&mut self, is_done: impl Fn(&Self) -> bool) -> Result<bool> {
        self.repeat(TICK, is_done)
    }

    /// Polls each node until `is_done` has held for it, and returns false at the deadline. A request
    /// may cost a pass over all targets, so the pause between requests grows with their number.
    pub(crate) fn poll(&mut self, is_done: impl Fn(&Node, Instant) -> bool) -> Result<bool> {
        let pause = Duration::from_secs((self.scenario.targets / 30_000).clamp(1, 10).into());
        self.poll_every(pause, is_done)
    }

    /// Like [`Self::poll`], for a request that is cheap.
    pub(crate) fn poll_every(
        &mut self,
        pause: Duration,
        is_done: impl Fn(&Node, Instant) -> bool,
    ) -> Result<bool> {
        let mut done = 0;
        self.repeat(pause, |cluster| {
            let waiting = cluster.nodes[done..].iter();
            done += waiting
                .take_while(|node| is_done(node, cluster.deadline))
                .count();
            done == cluster.nodes.len()
        })
    }

    fn repeat(&mut self, pause: Duration, mut is_done: impl FnMut(&Self) -> bool) -> Result<bool> {
        while !is_done(self) {
            let Some(left) = self.deadline.checked_duration_since(Instant::now()) else {
                return Ok(false);
            };
            self.sleep(pause.min(left))?;
        }
        Ok(true)
    }
}

fn write_key(binary: &Path, path: &Path) -> Result<()> {
    let output = Command::new(binary).arg("keygen").output();
    let output = output.with_context(|| format!("cannot start {}", binary.display()))?;
    ensure!(
        output.status.success(),
        "`{} keygen` failed",
        binary.display()
    );
    fs::write(path, output.stdout)?;
    Ok(fs::set_permissions(path, Permissions::from_mode(0o600))?)
}
