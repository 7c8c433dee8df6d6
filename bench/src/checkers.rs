//! The checkers that are measured, and equivalent configs for them.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::{env, fs};

use anyhow::{Context, Result};
use clap::ValueEnum;

use crate::remote::{Running, sibling};
use crate::wire::{TARGET_PORT, address};

/// A program that checks targets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Checker {
    /// Debian's HAProxy, with one thread
    Haproxy,
    /// This build of roundsman
    Roundsman,
    /// Another build of roundsman, whose path is in `ROUNDSMAN_BEFORE`
    Before,
}

/// The checks that a checker runs.
#[derive(Clone, Debug)]
pub struct Job {
    pub targets: u32,
    pub interval_ms: u64,
    /// Whether roundsman reuses connections.
    pub keep_alive: bool,
    /// If set, roundsman uses TLS and trusts this authority.
    pub authority: Option<PathBuf>,
}

pub const API: &str = "127.0.0.1:18790";

impl Checker {
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Haproxy => "haproxy",
            Self::Roundsman => "roundsman",
            Self::Before => "before",
        }
    }

    /// Starts it on core 0.
    pub fn start(self, job: &Job, folder: &Path) -> Result<Running> {
        let program = match self {
            Self::Haproxy => return start_haproxy(job, folder),
            Self::Roundsman => sibling("roundsman")?,
            Self::Before => env::var_os("ROUNDSMAN_BEFORE")
                .context("set ROUNDSMAN_BEFORE to the path of the build to compare with")?
                .into(),
        };
        start_roundsman(&program, &roundsman_config(job), folder)
    }
}

/// Starts a node on core 0, with an empty data directory.
pub fn start_roundsman(program: &Path, config: &str, folder: &Path) -> Result<Running> {
    let (file, data) = (folder.join("roundsman.yaml"), folder.join("data"));
    fs::write(&file, config)?;
    let _ = fs::remove_dir_all(&data);
    let (file, data) = (file.to_string_lossy(), data.to_string_lossy());
    let open = "--default-read=open";
    let arguments = ["run", &file, "--data-dir", &data, "--listen", API, open];
    Running::pinned(0, program, &arguments, folder.join("roundsman.log"))
}

fn start_haproxy(job: &Job, folder: &Path) -> Result<Running> {
    let file = folder.join("haproxy.cfg");
    fs::write(&file, haproxy_config(job))?;
    let program = env::var_os("ROUNDSMAN_TEST_HAPROXY").unwrap_or_else(|| "haproxy".into());
    let arguments = ["-db", "-f", &file.to_string_lossy()];
    Running::pinned(0, program.as_ref(), &arguments, folder.join("haproxy.log"))
}

fn haproxy_config(job: &Job) -> String {
    let mut text = format!(
        "global
  nbthread 1
  maxconn 1000
defaults
  mode http
  timeout connect 1s
  timeout client 5s
  timeout server 5s
  timeout check 1s
frontend f
  bind 127.0.0.1:18791
  default_backend b
backend b
  option httpchk GET /health
  http-check expect status 200
  default-server inter {interval}ms fall 3 rise 1
",
        interval = job.interval_ms,
    );
    for index in 0..job.targets {
        let _ = writeln!(
            text,
            "  server s{index} {}:{TARGET_PORT} check",
            address(index)
        );
    }
    text
}

fn roundsman_config(job: &Job) -> String {
    let mut text = format!(
        "defaults: {{ interval: {interval}ms, timeout: 1s, fall: 3, rise: 1 }}
targets:
",
        interval = job.interval_ms,
    );
    let scheme = if job.authority.is_some() {
        "https"
    } else {
        "http"
    };
    let mut extra = String::new();
    if job.keep_alive {
        extra += ", keep_alive: true";
    }
    if let Some(authority) = &job.authority {
        let _ = write!(
            extra,
            ", tls: {{ ca_file: \"{}\", server_name: bench.test }}",
            authority.display()
        );
    }
    for index in 0..job.targets {
        let _ = writeln!(
            text,
            "  - {{ name: t{index}, http: {{ url: \"{scheme}://{}:{TARGET_PORT}/health\"{extra} }} }}",
            address(index)
        );
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_configs_name_every_target() {
        let job = Job {
            targets: 3,
            interval_ms: 1_000,
            keep_alive: true,
            authority: None,
        };
        for config in [haproxy_config(&job), roundsman_config(&job)] {
            for index in 0..3 {
                assert!(config.contains(&address(index).to_string()), "{config}");
            }
        }
        assert!(roundsman_config(&job).contains("keep_alive: true"));
    }
}
