//! One `roundsman run` process.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::BufReader;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::mpsc::Sender;
use std::thread::{self, JoinHandle};
use std::time::Instant;

use anyhow::{Context, Result, bail};
use roundsman_bench::remote::tail;
use testkit::Process;
use testkit::account::Thread;

use crate::api::Api;
use crate::log::{self, Event};
use crate::scenario::Scenario;

/// Prefixes of the names of threads that work whether or not a request is being served.
const BACKGROUND: [&str; 7] = [
    "driver", "probe-", "history", "disk", "cluster", "log", "alerts",
];

/// A running node. It is killed when dropped.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) name: String,
    pub(crate) api: Api,
    process: Process,
    log: PathBuf,
    log_reader: Option<JoinHandle<()>>,
}

/// What the nodes of a run have in common.
#[derive(Debug)]
pub(crate) struct Launcher<'a> {
    pub(crate) binary: &'a Path,
    pub(crate) scenario: &'a Scenario,
    /// Contains the config and the data directories.
    pub(crate) directory: PathBuf,
    pub(crate) logs: PathBuf,
    pub(crate) events: Sender<(Instant, Event)>,
}

impl Launcher<'_> {
    /// Starts the node `number`, counted from 1. Ports are fixed, because the network is private.
    pub(crate) fn start(&self, number: u16) -> Result<Node> {
        let (name, api) = (
            format!("n{number}"),
            format!("127.0.0.1:{}", 7_000 + number),
        );
        let peer = |number: u16| format!("127.0.0.1:{}", 8_000 + number);
        let mut command = Command::new(self.binary);
        command
            .args(["run", "config.yaml", "--log-format", "json"])
            .args(["--node", &name, "--data-dir", &name, "--listen", &api])
            .env_clear()
            .env("ROUNDSMAN_READ", "open")
            .env(
                "ZONE",
                format!("z{}", (number - 1) % self.scenario.zones.max(1)),
            );
        if self.scenario.is_clustered() {
            let seeds: Vec<String> = (1..=self.scenario.nodes.min(3)).map(peer).collect();
            command.args([
                "--cluster-listen",
                &peer(number),
                "--join",
                &seeds.join(","),
            ]);
        }
        let log = self.logs.join(format!("{name}.log"));
        let copy = File::create(&log).with_context(|| log.display().to_string())?;
        // With a pipe, the log does not count as the node's disk writes.
        command.stdin(Stdio::null()).stderr(Stdio::piped());
        let child = command.current_dir(&self.directory).spawn();
        let mut child = child.with_context(|| format!("cannot start {}", self.binary.display()))?;
        let stderr = BufReader::new(child.stderr.take().expect("stderr is piped"));
        let events = self.events.clone();
        Ok(Node {
            name,
            api: Api::new(&api),
            process: Process(child),
            log,
            log_reader: Some(thread::spawn(move || log::follow(stderr, copy, &events))),
        })
    }
}

impl Node {
    pub(crate) fn pid(&self) -> u32 {
        self.process.0.id()
    }

    /// Fails with the end of the log if the process has exited.
    pub(crate) fn check(&mut self) -> Result<()> {
        let Some(status) = self.process.0.try_wait()? else {
            return Ok(());
        };
        let _ = self.log_reader.take().map(JoinHandle::join);
        bail!("{} ended with {status}:\n{}", self.name, tail(&self.log))
    }

    /// Downloads `path`. Returns the CPU seconds that the node's request threads used for it.
    pub(crate) fn cost_of(&self, path: &str, deadline: Instant) -> Result<f64> {
        let before = self.request_threads_ns();
        self.api.download(path, deadline)?;
        let after = self.request_threads_ns().into_iter();
        let used = after.map(|(id, ns)| ns.saturating_sub(before.get(&id).copied().unwrap_or(0)));
        Ok(used.sum::<u64>() as f64 / 1e9)
    }

    /// The CPU time of each thread that may serve requests, by thread id.
    fn request_threads_ns(&self) -> BTreeMap<u32, u64> {
        Thread::all_of(self.pid())
            .iter()
            .filter(|thread| !BACKGROUND.iter().any(|name| thread.name.starts_with(name)))
            .filter_map(|thread| Some((thread.id, thread.cpu_ns()?)))
            .collect()
    }
}
