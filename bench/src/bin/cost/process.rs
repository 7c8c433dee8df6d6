//! A real node on loopback.

use std::fs::{self, File};
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::process::{Child, Command};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tempfile::TempDir;

const TOKEN: &str = "token-of-the-cost-benchmark";

/// A running node; killed when dropped.
pub(crate) struct Node {
    child: Child,
    directory: TempDir,
    http: ureq::Agent,
    pub(crate) url: String,
}

impl Node {
    pub(crate) fn start(binary: &Path, config: &str) -> Result<Self> {
        let (directory, address) = (tempfile::tempdir()?, free_address()?);
        write_config(directory.path(), config)?;
        let child = Command::new(binary)
            .args([
                "run",
                "config.yaml",
                "--data-dir",
                "data",
                "--listen",
                &address.to_string(),
            ])
            .current_dir(directory.path())
            .stderr(File::create(directory.path().join("log"))?)
            .spawn()?;
        let http = ureq::Agent::config_builder()
            .proxy(None)
            .timeout_global(Some(Duration::from_secs(60)));
        let node = Self {
            child,
            directory,
            http: http.build().into(),
            url: format!("http://{address}"),
        };
        wait("the node to start", || Ok(node.get("/readyz").is_ok())).with_context(|| {
            fs::read_to_string(node.directory.path().join("log")).unwrap_or_default()
        })?;
        Ok(node)
    }

    pub(crate) fn reload(&self, config: &str) -> Result<()> {
        write_config(self.directory.path(), config)?;
        self.post("/-/reload", None)
    }

    pub(crate) fn post(&self, path: &str, body: Option<&Value>) -> Result<()> {
        let request = self.http.post(format!("{}{path}", self.url));
        let request = request.header("Authorization", format!("Bearer {TOKEN}"));
        let response = match body {
            Some(body) => request.send_json(body),
            None => request.send_empty(),
        };
        response
            .with_context(|| format!("POST {path}"))?
            .body_mut()
            .read_to_vec()?;
        Ok(())
    }

    fn get(&self, path: &str) -> Result<String> {
        let mut response = self.http.get(format!("{}{path}", self.url)).call()?;
        Ok(response.body_mut().read_to_string()?)
    }

    /// Whether no target is in any of these comma-separated states.
    pub(crate) fn has_none_in(&self, states: &str) -> Result<bool> {
        let page = self.get(&format!("/v1/targets?limit=1&state={states}"))?;
        Ok(serde_json::from_str::<Value>(&page)?["items"][0].is_null())
    }

    pub(crate) fn checks(&self, result: &str) -> Result<f64> {
        number_after(
            &self.get("/metrics")?,
            &format!("roundsman_checks_total{{result=\"{result}\"}}"),
        )
    }

    pub(crate) fn cpu_seconds(&self) -> f64 {
        roundsman_bench::account::cpu_seconds(self.child.id())
    }

    /// The bytes that the process has sent to the block layer, including its log.
    pub(crate) fn bytes_written(&self) -> Result<f64> {
        Ok(roundsman_bench::account::bytes_written(self.child.id())? as f64)
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn write_config(directory: &Path, config: &str) -> io::Result<()> {
    let config = format!("api: {{ token: {TOKEN} }}\nmetrics: {{ per_target: false }}\n{config}");
    fs::write(directory.join("config.yaml"), config)
}

fn number_after(text: &str, key: &str) -> Result<f64> {
    let value = text.lines().find_map(|line| line.strip_prefix(key));
    Ok(value
        .with_context(|| format!("{key} is missing"))?
        .trim()
        .parse()?)
}

/// The CPU time of all child processes that have been waited for.
pub(crate) fn children_cpu_seconds() -> Result<f64> {
    let stat = fs::read_to_string("/proc/self/stat")?;
    let (_, fields) = stat.rsplit_once(')').context("invalid /proc/self/stat")?;
    let ticks = fields
        .split_whitespace()
        .skip(13)
        .take(2)
        .map(str::parse::<f64>);
    Ok(ticks.sum::<Result<f64, _>>()? / rustix::param::clock_ticks_per_second() as f64)
}

pub(crate) fn wait(what: &str, mut is_done: impl FnMut() -> Result<bool>) -> Result<()> {
    let began = Instant::now();
    while !is_done()? {
        ensure!(
            began.elapsed().as_secs() < 120,
            "timed out waiting for {what}"
        );
        thread::sleep(Duration::from_secs(1));
    }
    Ok(())
}

pub(crate) fn free_address() -> io::Result<SocketAddr> {
    TcpListener::bind("127.0.0.1:0")?.local_addr()
}
