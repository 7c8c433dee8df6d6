//! Starts the benchmarks' child processes, and controls the target server.

use std::fs;
use std::net::{TcpStream, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use testkit::{Graceful, Process, Signal, Wait};

use crate::wire::{CONTROL_PORT, Record, TARGET_PORT, now_ns};

/// A child process. Dropping it sends SIGTERM, and SIGKILL after ten seconds.
#[derive(Debug)]
pub struct Running {
    process: Graceful,
    name: String,
    log: PathBuf,
}

impl Running {
    /// Starts `program` pinned to `core`, and writes its output to `log`.
    pub fn pinned(core: u32, program: &Path, arguments: &[&str], log: PathBuf) -> Result<Self> {
        let output = fs::File::create(&log).with_context(|| log.display().to_string())?;
        let child = Command::new("taskset")
            .args(["-c", &core.to_string()])
            .arg(program)
            .args(arguments)
            .stdin(Stdio::null())
            .stdout(output.try_clone()?)
            .stderr(output)
            .spawn()
            .context("cannot start taskset")?;
        let name = program.display().to_string();
        let process = Process(child).ending_with(Signal::TERM);
        Ok(Self { process, name, log })
    }

    /// The process id of the program, which replaces `taskset`.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.process.0.id()
    }

    /// Fails with the end of the log if the process has exited.
    pub fn check(&mut self) -> Result<()> {
        match self.process.0.try_wait()? {
            Some(status) => bail!("{} ended with {status}:\n{}", self.name, tail(&self.log)),
            None => Ok(()),
        }
    }

    /// Polls `is_done`, and fails if the process exits first. `goal` is for the timeout's message.
    pub fn wait_until(
        &mut self,
        goal: &str,
        timeout: Duration,
        mut is_done: impl FnMut() -> Result<bool>,
    ) -> Result<()> {
        // By then, a program that cannot start has exited.
        thread::sleep(Duration::from_millis(200));
        let result =
            Wait::new(timeout)
                .every_ms(200)
                .poll(|| match self.check().and_then(|()| is_done()) {
                    Ok(false) => Err(()),
                    result => Ok(result.map(drop)),
                });
        result.unwrap_or_else(|()| bail!("{} did not {goal} within {timeout:?}", self.name))
    }
}

/// The end of a log file, for an error message.
#[must_use]
pub fn tail(log: &Path) -> String {
    let text = fs::read_to_string(log).unwrap_or_default();
    text[text.floor_char_boundary(text.len().saturating_sub(2_000))..].to_owned()
}

#[derive(Debug)]
pub struct Targets {
    running: Running,
    control: UdpSocket,
    dump: PathBuf,
}

impl Targets {
    /// Starts the server on core 1.
    pub fn start(folder: &Path, arguments: &[&str]) -> Result<Self> {
        let control = UdpSocket::bind("127.0.0.1:0")?;
        control.connect(("127.0.0.1", CONTROL_PORT))?;
        control.set_read_timeout(Some(Duration::from_secs(10)))?;
        let log = folder.join("target.log");
        let mut running = Running::pinned(1, &sibling("target")?, arguments, log)?;
        // It represents other machines, whose responses do not depend on the load of this one.
        // Without the privilege, it only times out sooner.
        let _ = rustix::process::setpriority_process(Some(running.process.pid()), -15);
        running.wait_until("listen", Duration::from_secs(10), || {
            Ok(TcpStream::connect(("127.0.0.1", TARGET_PORT)).is_ok())
        })?;
        Ok(Self {
            running,
            control,
            dump: folder.join("target.records"),
        })
    }

    /// Makes `tenths` of the first `count` targets respond with 503, and the others with 200.
    pub fn fail(&self, tenths: u32, count: u32) -> Result<()> {
        self.command(&format!("fail {tenths} {count}"))
    }

    /// The requests since the previous call, oldest first.
    pub fn records(&self) -> Result<Vec<Record>> {
        self.command(&format!("dump {}", self.dump.display()))?;
        let bytes = fs::read(&self.dump)?;
        let (records, _) = bytes.as_chunks::<{ Record::SIZE }>();
        Ok(records.iter().map(|&b| Record::from_bytes(b)).collect())
    }

    /// Sleeps for `span`. Returns the requests in that time, and its exact length in seconds.
    pub fn watch(&mut self, span: Duration) -> Result<(Vec<Record>, f64)> {
        self.records()?;
        let from = now_ns();
        thread::sleep(span);
        let to = now_ns();
        let mut records = self.records()?;
        records.retain(|record| (from..to).contains(&record.ns));
        self.running.check()?;
        Ok((records, (to - from) as f64 / 1e9))
    }

    fn command(&self, command: &str) -> Result<()> {
        self.control.send(command.as_bytes())?;
        let mut buffer = [0; 256];
        let read = self.control.recv(&mut buffer);
        let read = read.context("the target server does not respond")?;
        let response = String::from_utf8_lossy(&buffer[..read]);
        ensure!(response == "ok", "target server: {command}: {response}");
        Ok(())
    }
}

/// The program `name` in the directory `ROUNDSMAN_BENCH_RELEASE`, or else beside this one.
pub fn sibling(name: &str) -> Result<PathBuf> {
    let release = std::env::var_os("ROUNDSMAN_BENCH_RELEASE").map(PathBuf::from);
    let released = release.map(|it| it.join(name)).filter(|it| it.is_file());
    let program = released.unwrap_or(std::env::current_exe()?.with_file_name(name));
    if !program.is_file() {
        bail!("{} is missing; use `cargo xtask bench`", program.display());
    }
    Ok(program)
}
