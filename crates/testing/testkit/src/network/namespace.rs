//! Network namespaces, and the programs that run in them.

use std::ffi::OsStr;
use std::fs::File;
use std::io::Read;
use std::net::Ipv4Addr;
use std::os::fd::AsFd;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};

use super::Host;
use crate::Process;

/// A network namespace that exists until it is dropped or this process exits.
#[derive(Debug)]
pub struct Namespace(Process);

impl Namespace {
    /// An empty namespace. Fails if namespaces are not permitted, or `unshare` is missing.
    pub fn new() -> Result<Self> {
        // `cat` exits when this process does, even after SIGKILL.
        let mut holder = Command::new("unshare");
        holder.args(["--net", "sh", "-c", "echo; exec cat"]);
        let holder = holder.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut holder = Process(holder.spawn().context("cannot start unshare")?);
        let created = holder
            .0
            .stdout
            .take()
            .context("a pipe")?
            .read_exact(&mut [0]);
        created.context("cannot create a network namespace")?;
        Ok(Self(holder))
    }

    /// The process id that names it in `ip link … netns PID`.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.0.0.id()
    }

    /// Runs `work` in this namespace. Its sockets, threads and processes stay there.
    pub fn enter<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        let net = File::open(format!("/proc/{}/ns/net", self.pid())).expect("the namespace exists");
        let inside = || {
            rustix::thread::move_into_link_name_space(net.as_fd(), None)
                .expect("the namespace can be entered");
            work()
        };
        let result = std::thread::scope(|scope| scope.spawn(inside).join());
        result.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }

    pub fn command(&self, program: impl AsRef<OsStr>) -> Command {
        self.host(Ipv4Addr::LOCALHOST).command(program)
    }

    pub fn shell(&self, script: &str) -> Result<String> {
        shell(self.host(Ipv4Addr::LOCALHOST), script)
    }

    pub(super) fn host(&self, ip: Ipv4Addr) -> Host {
        let namespace = Some(self.pid());
        Host { ip, namespace }
    }
}

pub(super) fn shell(host: Host, script: &str) -> Result<String> {
    // Only root has these directories in `PATH` on Debian.
    let script = format!("PATH=$PATH:/usr/sbin:/sbin; {script}");
    let output = host.command("sh").args(["-ec", &script]).output()?;
    let error = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "`{script}` failed: {error}");
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
