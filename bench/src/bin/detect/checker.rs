//! Starts the nodes or the HAProxy of one trial, and receives their notification.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::process::Command;
use std::sync::{Arc, OnceLock};
use std::time::Instant;
use std::{env, fs};

use anyhow::{Context, Result, bail};
use roundsman_bench::remote::tail;
use serde_json::Value;
use testkit::fixtures::serve_udp;
use testkit::{Process, free_address, http};

use crate::case::Program;
use crate::trial::Trial;

/// The processes that check one target. They are killed when it is dropped.
#[derive(Debug, Default)]
pub(crate) struct Checker {
    processes: Vec<Process>,
    /// The file that all processes write their output to.
    log: PathBuf,
    apis: Vec<SocketAddr>,
    notified_at: Arc<OnceLock<Instant>>,
}

impl Checker {
    pub(crate) fn start(trial: &Trial, target: SocketAddr) -> Result<Self> {
        fs::create_dir(&trial.directory)?;
        let mut checker = Self {
            log: trial.directory.join("checker.log"),
            ..Self::default()
        };
        match trial.case.program {
            Program::OneNode => checker.start_nodes(trial, target, 1)?,
            Program::ThreeNodes => checker.start_nodes(trial, target, 3)?,
            Program::Haproxy => checker.start_haproxy(trial, target)?,
        }
        Ok(checker)
    }

    /// When the first notification of the target's outage arrived.
    pub(crate) fn notified_at(&self) -> Option<Instant> {
        self.notified_at.get().copied()
    }

    pub(crate) fn is_ready(&self) -> bool {
        self.apis.iter().all(|&api| {
            let response = http::get(api, "/readyz").unwrap_or_default();
            response.split(' ').nth(1) == Some("200")
        })
    }

    /// Fails with the end of the log if a process has exited.
    pub(crate) fn check(&mut self) -> Result<()> {
        for process in &mut self.processes {
            if let Some(status) = process.0.try_wait()? {
                bail!("a process ended with {status}:\n{}", tail(&self.log));
            }
        }
        Ok(())
    }

    fn start_nodes(&mut self, trial: &Trial, target: SocketAddr, count: usize) -> Result<()> {
        let webhook = self.start_webhook(trial.name.clone());
        let config = roundsman_config(trial, target, webhook);
        fs::write(trial.directory.join("config.yaml"), config)?;

        let peers: Vec<String> = (0..count).map(|_| free_address().to_string()).collect();
        for (index, peer) in peers.iter().enumerate() {
            let name = format!("n{index}");
            let api = free_address();
            let mut command = testkit::command(trial.binary);
            command.env_clear().env("ROUNDSMAN_READ", "open");
            command.args(["run", "config.yaml", "--node", &name, "--data-dir", &name]);
            command.args(["--listen", &api.to_string()]);
            if count > 1 {
                command.args(["--cluster-listen", peer, "--join", &peers.join(",")]);
            }

            self.spawn(trial, command)?;
            self.apis.push(api);
        }
        Ok(())
    }

    fn start_webhook(&self, target_name: String) -> SocketAddr {
        let notified_at = Arc::clone(&self.notified_at);
        http::serve(Ipv4Addr::LOCALHOST, move |request| {
            let message: Value = serde_json::from_str(&request.body).unwrap_or_default();
            let item = &message["items"][0];
            if item["name"] == *target_name && item["state"] == "down" {
                notified_at.get_or_init(Instant::now);
            }
            http::empty(200)
        })
    }

    fn start_haproxy(&mut self, trial: &Trial, target: SocketAddr) -> Result<()> {
        let config = haproxy_config(trial, target, self.start_syslog());
        fs::write(trial.directory.join("haproxy.cfg"), config)?;

        let program = env::var_os("ROUNDSMAN_TEST_HAPROXY").unwrap_or_else(|| "haproxy".into());
        let mut command = testkit::command(program);
        command.args(["-db", "-f", "haproxy.cfg"]);
        self.spawn(trial, command)
    }

    /// HAProxy has no webhook, so its log line counts as the notification.
    fn start_syslog(&self) -> SocketAddr {
        let notified_at = Arc::clone(&self.notified_at);
        serve_udp("127.0.0.1:0", move |line| {
            if String::from_utf8_lossy(line).contains(" is DOWN") {
                notified_at.get_or_init(Instant::now);
            }
            None
        })
    }

    fn spawn(&mut self, trial: &Trial, mut command: Command) -> Result<()> {
        let log = fs::File::options()
            .create(true)
            .append(true)
            .open(&self.log)?;
        command.stdout(log.try_clone()?).stderr(log);

        let child = command.current_dir(&trial.directory).spawn();
        let child = child.with_context(|| format!("cannot start {:?}", command.get_program()))?;
        self.processes.push(Process(child));
        Ok(())
    }
}

fn roundsman_config(trial: &Trial, target: SocketAddr, webhook: SocketAddr) -> String {
    let name = &trial.name;
    let interval = trial.settings.interval().as_secs();
    let timeout = trial.settings.timeout().as_secs();
    let fall = trial.settings.fall;
    let retries = match trial.settings.retry_interval(trial.case) {
        Some(retry_interval) => format!(", retry_interval: {}s", retry_interval.as_secs()),
        None => String::new(),
    };
    format!(
        "defaults: {{ interval: {interval}s, timeout: {timeout}s, fall: {fall}, rise: 2{retries} }}
alerts: [{{ name: hook, webhook: 'http://{webhook}/' }}]
targets: [{{ name: {name}, http: 'http://{target}/health' }}]
"
    )
}

fn haproxy_config(trial: &Trial, target: SocketAddr, syslog: SocketAddr) -> String {
    let interval = trial.settings.interval().as_secs();
    let timeout = trial.settings.timeout().as_secs();
    let fall = trial.settings.fall;
    let retries = match trial.settings.retry_interval(trial.case) {
        Some(retry_interval) => format!(" fastinter {}s", retry_interval.as_secs()),
        None => String::new(),
    };
    // HAProxy does not start without a listener.
    let unused = free_address();
    format!(
        "global
  nbthread 1
  maxconn 100
listen shop
  bind {unused}
  mode http
  log {syslog} daemon
  timeout connect {timeout}s
  timeout client {timeout}s
  timeout server {timeout}s
  timeout check {timeout}s
  option httpchk GET /health
  server target {target} check inter {interval}s fall {fall} rise 2{retries}
"
    )
}
