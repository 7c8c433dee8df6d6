//! A program that says how a target is, by Nagios' rules.
//!
//! Each runs in a process group of its own, which ends with the check whatever becomes of the
//! program. Start reading at [`run`].
//! Does not know what the program looks at.

use std::process::Stdio;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use health::{Doubt, Phase, Reason};
use net::trace::ProbeError;
use rustix::process::{
    Pid, Resource, Signal, WaitOptions, getrlimit, kill_process_group, waitpgid,
};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::process::{Child, Command};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::Run;

/// So many programs run at once; the others wait.
const AT_ONCE: usize = 64;
/// So much of what a program says is kept.
const KEPT: usize = 4 << 10;
/// So much of it is shown.
const TOLD: usize = 200;
/// What holds a program's output open after it ended is waited for this long.
const PATIENCE: Duration = Duration::from_millis(100);

/// Whether this process runs programs for targets, and room for them.
pub(crate) struct Programs {
    pub(crate) are_allowed: AtomicBool,
    slots: Arc<Semaphore>,
    /// Places for checks that run or wait for a slot.
    queue: Semaphore,
    /// Groups that were ended, where this process is the first of its machine or container: what
    /// they leave is its own to bury.
    ended: Mutex<Vec<Pid>>,
}

impl Default for Programs {
    fn default() -> Self {
        // A waiting check counts against the node's limit on concurrent checks, about a third of its
        // descriptors. Half of that limit must remain for other targets.
        let descriptors = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        let places = u16::try_from(descriptors / 6).unwrap_or(u16::MAX);
        Self {
            are_allowed: AtomicBool::new(false),
            slots: Arc::new(Semaphore::new(AT_ONCE)),
            queue: Semaphore::new(places.into()),
            ended: Mutex::default(),
        }
    }
}

impl Programs {
    fn bury(&self) {
        let mut ended = self.ended.lock().unwrap_or_else(PoisonError::into_inner);
        ended.retain(|group| {
            while let Ok(found) = waitpgid(*group, WaitOptions::NOHANG) {
                if found.is_none() {
                    return true;
                }
            }
            false
        });
    }
}

/// A program with its arguments.
pub(crate) struct PreparedExec {
    pub(crate) target: Box<str>,
    pub(crate) command: Box<[String]>,
    pub(crate) fail_on_warning: bool,
}

/// Runs the program, and takes its exit status for an answer.
pub(crate) async fn run(run: &Run<'_>, ask: &PreparedExec) -> Result<(), ProbeError> {
    let programs = &run.shared.programs;
    if !programs.are_allowed.load(Relaxed) {
        return Err(unable(
            "this node runs no programs; 'node: { exec: true }' in its config lets it",
        ));
    }
    let full = |_| ProbeError::local(Doubt::Late, "too many plugins are waiting on this node");
    let _place = programs.queue.try_acquire().map_err(full)?;
    let _slot = run.acquire(&programs.slots, 1, "plugin slot").await?;
    run.enter(Phase::Processing);
    programs.bury();
    let mut child = run
        .trace
        .untimed(async { ask.spawn() })
        .await
        .map_err(|error| {
            let program = ask
                .command
                .first()
                .map_or("", |first| health::redact::program(first));
            unable(&format!("'{program}' can't be run: {error}"))
        })?;
    let group = Group(child.id(), programs);
    let (out, err) = (child.stdout.take(), child.stderr.take());
    let (mut heard, mut complaints) = (Vec::new(), Vec::new());
    let status = {
        let said = async { tokio::join!(hear(out, &mut heard), hear(err, &mut complaints)) };
        tokio::pin!(said);
        tokio::select! {
            status = child.wait() => {
                // A process that it left behind may hold its output open.
                let _ = run.trace.untimed(timeout(PATIENCE, said)).await;
                status
            }
            _ = &mut said => child.wait().await,
        }
    };
    let status = status.map_err(|error| unable(&error.to_string()))?;
    drop(group);
    if !status.success() && could_not_fork(&complaints) {
        return Err(unable(
            "the shell could not fork: this machine is out of processes or memory",
        ));
    }
    let words = first_line(&heard).or_else(|| first_line(&complaints));
    ask.judge(run, status.code(), words)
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

    fn judge(
        &self,
        run: &Run<'_>,
        code: Option<i32>,
        words: Option<String>,
    ) -> Result<(), ProbeError> {
        let detail = || {
            words
                .clone()
                .unwrap_or_else(|| "it said nothing".to_owned())
        };
        match code {
            Some(0) => {}
            Some(1) if !self.fail_on_warning => run.trace.note("warning"),
            // The shell's words for a program that is not there or can't be run.
            Some(3 | 126 | 127) => return Err(unable(&detail())),
            Some(code) => {
                let code = u8::try_from(code).unwrap_or(u8::MAX);
                return Err(ProbeError::new(Reason::Exit(code), detail()));
            }
            None => {
                let detail = format!("ended by a signal: {}", detail());
                return Err(ProbeError::new(Reason::Exit(u8::MAX), detail));
            }
        }
        if let Some(words) = &words {
            run.trace.note(words);
        }
        Ok(())
    }
}

fn unable(words: &str) -> ProbeError {
    ProbeError::local(Doubt::Unable, words)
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

/// Reads to the end, and keeps the beginning.
async fn hear(pipe: Option<impl AsyncRead + Unpin>, kept: &mut Vec<u8>) {
    let Some(mut pipe) = pipe else {
        return;
    };
    let mut room = [0; 4_096];
    while let Ok(count @ 1..) = pipe.read(&mut room).await {
        let more = KEPT.saturating_sub(kept.len()).min(count);
        kept.extend_from_slice(&room[..more]);
    }
}

/// What a plugin says for people: its first line, up to the figures behind a `|`.
fn first_line(said: &[u8]) -> Option<String> {
    let text = String::from_utf8_lossy(said);
    let line = text.lines().map(str::trim).find(|line| !line.is_empty())?;
    let words = line.split('|').next().unwrap_or(line).trim();
    let plain = words.chars().filter(|c| !c.is_control());
    Some(plain.take(TOLD).collect())
}

/// Ends all that a program has started, if the check ends before it.
struct Group<'p>(Option<u32>, &'p Programs);

impl Drop for Group<'_> {
    fn drop(&mut self) {
        let pid = self.0.and_then(|id| i32::try_from(id).ok());
        if let Some(pid) = pid.and_then(Pid::from_raw) {
            // Nobody may be left in it.
            let _ = kill_process_group(pid, Signal::KILL);
            if std::process::id() == 1 {
                let ended = &self.1.ended;
                ended
                    .lock()
                    .unwrap_or_else(PoisonError::into_inner)
                    .push(pid);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plugin_says_its_first_line_without_figures() {
        let said = |text: &str| first_line(text.as_bytes());
        let disk = "\n DISK OK - free: 3 GB | /=3GB;9;8\nmore";
        assert_eq!(said(disk).as_deref(), Some("DISK OK - free: 3 GB"));
        assert_eq!(said("\u{1b}[31mred").as_deref(), Some("[31mred"));
        assert_eq!(said(" \n"), None);
    }
}
