//! Runs a plugin and interprets its exit status.
//!
//! Each plugin runs in its own process group, which is killed when the check ends.

use std::process::Stdio;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use model::{InconclusiveReason, Phase, Reason};
use net::{ProbeError, lock};
use rustix::process::{
    Pid, Resource, Signal, WaitOptions, getrlimit, kill_process_group, waitpgid,
};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::process::{Child, Command};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::Run;

/// The most plugins that run concurrently.
const CONCURRENT_MAX: usize = 64;
/// The most bytes of output that are stored.
const OUTPUT_MAX: usize = 4 << 10;
/// The most characters of output that are reported.
const DETAIL_MAX: usize = 200;
/// How long to wait for the output pipes to close after the plugin has exited.
const PIPE_TIMEOUT: Duration = Duration::from_millis(100);

/// The permission to run plugins, and the limits on them.
pub(crate) struct Programs {
    pub(crate) are_allowed: AtomicBool,
    slots: Arc<Semaphore>,
    /// Limits the checks that are running or waiting for a slot.
    queue: Semaphore,
    /// Killed process groups. As PID 1, this process must reap their orphans.
    killed: Mutex<Vec<Pid>>,
}

impl Default for Programs {
    fn default() -> Self {
        // A waiting check counts against the node's limit on concurrent checks, about a third of its
        // descriptors. Half of that limit must remain for other targets.
        let descriptors = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        let capacity = u16::try_from(descriptors / 6).unwrap_or(u16::MAX);
        Self {
            are_allowed: AtomicBool::new(false),
            slots: Arc::new(Semaphore::new(CONCURRENT_MAX)),
            queue: Semaphore::new(capacity.into()),
            killed: Mutex::default(),
        }
    }
}

impl Programs {
    fn reap(&self) {
        let mut killed = lock(&self.killed);
        killed.retain(|group| {
            while let Ok(found) = waitpgid(*group, WaitOptions::NOHANG) {
                if found.is_none() {
                    return true;
                }
            }
            false
        });
    }
}

pub(crate) struct PreparedExec {
    pub(crate) target: Box<str>,
    pub(crate) command: Box<[String]>,
    pub(crate) fail_on_warning: bool,
}

/// Runs the plugin and evaluates its exit status.
pub(crate) async fn run(run: &Run<'_>, exec: &PreparedExec) -> Result<(), ProbeError> {
    let programs = &run.shared.programs;
    if !programs.are_allowed.load(Relaxed) {
        return Err(unable(
            "exec probes are disabled on this node; enable them with 'node: { exec: true }'",
        ));
    }

    let full = |_| {
        ProbeError::local(
            InconclusiveReason::Late,
            "too many plugins are waiting on this node",
        )
    };
    let _queued = programs.queue.try_acquire().map_err(full)?;
    let _slot = run.acquire(&programs.slots, 1, "plugin slot").await?;

    run.enter(Phase::Processing);
    programs.reap();
    let mut child = run
        .trace
        .untimed(async { exec.spawn() })
        .await
        .map_err(|error| {
            let program = exec
                .command
                .first()
                .map_or("", |first| model::redact::program(first));
            unable(&format!("cannot run '{program}': {error}"))
        })?;

    let group = Group(child.id(), programs);
    let out = child.stdout.take();
    let err = child.stderr.take();
    let mut stdout = Vec::new();
    let mut stderr = Vec::new();
    let status = {
        let output = async { tokio::join!(capture(out, &mut stdout), capture(err, &mut stderr)) };
        tokio::pin!(output);
        tokio::select! {
            status = child.wait() => {
                // A background process may keep the pipes open.
                let _ = run.trace.untimed(timeout(PIPE_TIMEOUT, output)).await;
                status
            }
            _ = &mut output => child.wait().await,
        }
    };
    let status = status.map_err(|error| unable(&error.to_string()))?;
    drop(group);

    if !status.success() && could_not_fork(&stderr) {
        return Err(unable(
            "the shell could not fork: this machine is out of processes or memory",
        ));
    }

    let crash = python_exception(&stderr).filter(|_| !status.success());
    let message = crash
        .or_else(|| first_line(&stdout))
        .or_else(|| first_line(&stderr));
    exec.evaluate(run, status.code(), message)
}

impl PreparedExec {
    fn spawn(&self) -> std::io::Result<Child> {
        let mut command = match &self.command[..] {
            [line] => {
                let mut shell = Command::new("/bin/sh");
                shell.arg("-c").arg(line);
                shell
            }
            [program, arguments @ ..] => {
                let mut command = Command::new(program);
                command.args(arguments);
                command
            }
            [] => return Err(std::io::ErrorKind::NotFound.into()),
        };
        command
            .env("ROUNDSMAN_TARGET", &*self.target)
            .env_remove("ROUNDSMAN_TOKEN")
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .process_group(0)
            .kill_on_drop(true);
        command.spawn()
    }

    fn evaluate(
        &self,
        run: &Run<'_>,
        code: Option<i32>,
        message: Option<String>,
    ) -> Result<(), ProbeError> {
        let detail = || message.clone().unwrap_or_else(|| "no output".to_owned());
        match code {
            Some(0) => {}
            Some(1) if !self.fail_on_warning => run.trace.note("warning"),
            // 3 is UNKNOWN. The shell uses 126 and 127 for a program that it cannot run.
            Some(3 | 126 | 127) => return Err(unable(&detail())),
            Some(code) => {
                let code = u8::try_from(code).unwrap_or(u8::MAX);
                return Err(ProbeError::new(Reason::Exit(code), detail()));
            }
            None => {
                let detail = format!("killed by a signal: {}", detail());
                return Err(ProbeError::new(Reason::Exit(u8::MAX), detail));
            }
        }

        if let Some(message) = &message {
            run.trace.note(message);
        }
        Ok(())
    }
}

fn unable(message: &str) -> ProbeError {
    ProbeError::local(InconclusiveReason::Unable, message)
}

/// dash and BusyBox exit with status 2 when `fork` fails, which otherwise means CRITICAL.
fn could_not_fork(stderr: &[u8]) -> bool {
    let text = String::from_utf8_lossy(stderr);
    let last = text.lines().last().unwrap_or_default();
    // A local shell or script reports its path. A remote login shell, as behind ssh, does not.
    last.starts_with(['/', '.'])
        && [": Cannot fork", ": can't fork", ": fork: "]
            .iter()
            .any(|error| last.contains(error))
}

/// Reads to the end, and stores the first and the last bytes.
async fn capture(pipe: Option<impl AsyncRead + Unpin>, kept: &mut Vec<u8>) {
    let Some(mut pipe) = pipe else {
        return;
    };
    let mut buffer = [0; 4_096];
    while let Ok(count @ 1..) = pipe.read(&mut buffer).await {
        kept.extend_from_slice(&buffer[..count]);
        if kept.len() > OUTPUT_MAX {
            kept.drain(OUTPUT_MAX / 2..kept.len() - OUTPUT_MAX / 2);
        }
    }
}

/// The first line of a plugin's output, without the performance data after `|`.
fn first_line(output: &[u8]) -> Option<String> {
    let text = String::from_utf8_lossy(output);
    let line = text.lines().map(str::trim).find(|line| !line.is_empty())?;
    Some(detail_of(line.split('|').next().unwrap_or(line)))
}

/// The exception that follows the last frame of a Python traceback, whose first line names no cause.
fn python_exception(stderr: &[u8]) -> Option<String> {
    let text = String::from_utf8_lossy(stderr);
    let (_, last_frame) = text.rsplit_once("  File \"")?;
    let mut lines = last_frame.lines().skip(1);
    let exception = lines.find(|line| line.starts_with(|c: char| !c.is_whitespace()))?;
    Some(detail_of(exception))
}

fn detail_of(line: &str) -> String {
    let plain = line.trim().chars().filter(|c| !c.is_control());
    plain.take(DETAIL_MAX).collect()
}

/// Kills the plugin's process group when dropped.
struct Group<'p>(Option<u32>, &'p Programs);

impl Drop for Group<'_> {
    fn drop(&mut self) {
        let pid = self.0.and_then(|id| i32::try_from(id).ok());
        if let Some(pid) = pid.and_then(Pid::from_raw) {
            // The group may already be empty.
            let _ = kill_process_group(pid, Signal::KILL);
            if std::process::id() == 1 {
                lock(&self.1.killed).push(pid);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_detail_is_the_first_line_without_performance_data() {
        let output = |text: &str| first_line(text.as_bytes());
        let disk = "\n DISK OK - free: 3 GB | /=3GB;9;8\nmore";
        assert_eq!(output(disk).as_deref(), Some("DISK OK - free: 3 GB"));
        assert_eq!(output("\u{1b}[31mred").as_deref(), Some("[31mred"));
        assert_eq!(output(" \n"), None);
    }
}
