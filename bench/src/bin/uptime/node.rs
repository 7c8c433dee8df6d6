//! A single node on its own copy of the recorded files.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tempfile::TempDir;
use testkit::{Graceful, Process, Signal, Wait};
use ureq::Agent;

pub(crate) const NAME: &str = "n1";

/// A running node. It is stopped when dropped.
#[derive(Debug)]
pub(crate) struct Node {
    program: PathBuf,
    address: SocketAddr,
    agent: Agent,
    process: Graceful,
    directory: TempDir,
}

impl Node {
    pub(crate) fn start(program: &Path, config: &Value, recorded: &Path) -> Result<Self> {
        let directory = tempfile::tempdir()?;
        let copy = directory.path().join("data");
        testkit::run(Command::new("cp").arg("-R").arg(recorded).arg(copy));
        fs::write(directory.path().join("config.yaml"), config.to_string())?;

        let address = testkit::free_address();
        let mut command = testkit::command(program);
        command
            .args(["run", "config.yaml", "--node", NAME, "--data-dir", "data"])
            .args(["--listen", &address.to_string()])
            .env_clear()
            .env("ROUNDSMAN_READ", "open")
            .current_dir(&directory)
            .stderr(testkit::log(directory.path(), "node"));
        let agent = Agent::config_builder()
            .proxy(None)
            .timeout_global(Some(Duration::from_mins(1)));
        Ok(Self {
            program: program.to_owned(),
            address,
            agent: agent.build().into(),
            process: Process::spawn(&mut command).ending_with(Signal::TERM),
            directory,
        })
    }

    pub(crate) fn wait_until_all_up(&mut self) -> Result<()> {
        let _ = Wait::secs(300).every_ms(500).holds(|| {
            let has_exited = !matches!(self.process.0.try_wait(), Ok(None));
            has_exited || self.ensure_all_up().is_ok()
        });
        self.ensure_all_up().with_context(|| {
            let log = fs::read_to_string(self.directory.path().join("node.log"));
            let log = log.unwrap_or_default();
            let start = Vec::from_iter(log.lines().take(20)).join("\n");
            format!("{} is not ready:\n{start}", self.program.display())
        })
    }

    /// The time until the whole response has arrived. It must pass `verify`.
    pub(crate) fn time(&self, path: &str, verify: fn(&str) -> Result<()>) -> Result<Duration> {
        let what = || format!("{path} of {}", self.program.display());
        let start = Instant::now();
        let html = self.get(path).with_context(what)?;
        let elapsed = start.elapsed();
        verify(&html).with_context(what)?;
        Ok(elapsed)
    }

    fn ensure_all_up(&self) -> Result<()> {
        let summary: Value = serde_json::from_str(&self.get("/v1/summary")?)?;
        let counts = &summary["counts"];
        let are_all_up = counts["up"] == counts["total"] && counts["total"] != 0;
        ensure!(are_all_up, "not all targets are up: {counts}");
        Ok(())
    }

    fn get(&self, path: &str) -> Result<String> {
        let request = self.agent.get(format!("http://{}{path}", self.address));
        let response = request.header("Accept-Encoding", "identity").call()?;
        Ok(String::from_utf8(response.into_body().read_to_vec()?)?)
    }
}
