//! One command for one resource, as `run` sees it: through the guard that keeps it in time.

use std::ffi::{OsStr, OsString};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream as Pair;
use std::process::Stdio;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use rebalanser::Work;
use rustix::process::{
    Pid, Signal, WaitOptions, kill_process, kill_process_group, test_kill_process_group, waitpgid,
};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;
use tokio::process::{Child, Command};
use tokio::time::{Instant, sleep};
use tracing::{error, info, warn};

use crate::deadline::Deadline;

/// Kept for a killed process to be gone before others take over.
const MARGIN: Duration = Duration::from_millis(100);
/// How often is looked whether the lease was renewed.
const LOOK: Duration = Duration::from_millis(200);

/// What is run for each resource.
#[derive(Debug)]
pub(crate) struct Recipe {
    pub(crate) command: Vec<OsString>,
    pub(crate) group: String,
    /// Known once the member has joined.
    pub(crate) member: OnceLock<String>,
    /// How many files a command may open.
    pub(crate) files: Option<u64>,
}

/// Runs the command until it ends, or until it has to.
pub(crate) async fn attend(recipe: Arc<Recipe>, work: Work) {
    // In a task of its own: a command that can't be killed holds the resource for as long as it lives.
    let attended = tokio::spawn(async move {
        let resource = work.resource().to_owned();
        match start(&recipe, &work) {
            Ok((guard, line)) => follow(guard, line, &work).await,
            Err(error) => error!(resource, %error, "can't start a process"),
        }
    });
    let _ = attended.await;
}

fn start(recipe: &Recipe, work: &Work) -> std::io::Result<(Child, UnixStream)> {
    let (ours, theirs) = Pair::pair()?;
    ours.set_nonblocking(true)?;
    let mut guard = Command::new(own_program()?);
    guard
        .arg0("rebalanser")
        .arg("guard")
        .args(recipe.files.map(|files| format!("--files={files}")))
        .arg("--")
        .args(
            recipe
                .command
                .iter()
                .map(|part| fill(part, work.resource())),
        )
        .env("REBALANSER_RESOURCE", work.resource())
        .env("REBALANSER_TOKEN", work.token().to_string())
        .env("REBALANSER_GROUP", &recipe.group)
        .env(
            "REBALANSER_MEMBER",
            recipe.member.get().map_or("", String::as_str),
        )
        .stdin(Stdio::from(OwnedFd::from(theirs)))
        // Ctrl-C is for `run` alone.
        .process_group(0);
    Ok((guard.spawn()?, UnixStream::from_std(ours)?))
}

/// Also after an upgrade has replaced the file.
pub(crate) fn own_program() -> std::io::Result<std::path::PathBuf> {
    if cfg!(target_os = "linux") {
        return Ok("/proc/self/exe".into());
    }
    std::env::current_exe()
}

/// A part of the command with the resource's name in it.
fn fill(part: &OsStr, resource: &str) -> OsString {
    match part.to_str() {
        Some(text) => text.replace("{resource}", resource).into(),
        None => part.to_owned(),
    }
}

async fn follow(mut guard: Child, line: UnixStream, work: &Work) {
    let (resource, token) = (work.resource(), work.token());
    let (from, mut to) = line.into_split();
    let mut said = BufReader::new(from).lines();
    let (mut child, mut told, mut stopping) = (None, None, false);
    let ended = loop {
        let by = work.ends_by();
        if told != Some(by) {
            told = Some(by);
            let left = by.saturating_duration_since(Instant::now() + MARGIN);
            // A guard that doesn't listen has ended, which is heard below.
            let _ = to
                .write_all(format!("{}\n", Deadline::after(left)).as_bytes())
                .await;
        }
        tokio::select! {
            ended = guard.wait() => break ended,
            Ok(Some(pid)) = said.next_line(), if child.is_none() => {
                child = pid.parse().ok().and_then(Pid::from_raw);
                info!(resource, token, pid, "started");
            }
            () = work.stopped(), if !stopping => {
                stopping = true;
                let _ = to.write_all(b"stop\n").await;
            }
            () = sleep(LOOK) => {}
        }
    };
    if let Some(code) = ended.ok().and_then(|status| status.code()) {
        return tell(resource, token, stopping, code);
    }
    warn!(
        resource,
        token, "the guard of a command was killed; so is the command"
    );
    end(child, work).await;
}

/// Without its guard, nobody else would.
async fn end(child: Option<Pid>, work: &Work) {
    let mark = [
        format!("REBALANSER_RESOURCE={}", work.resource()),
        format!("REBALANSER_TOKEN={}", work.token()),
    ];
    loop {
        let mut is_over = true;
        if let Some(child) = child
            && lives(child)
        {
            is_over = false;
            let _ = kill_process_group(child, Signal::KILL);
        }
        for pid in marked(&mark) {
            is_over = false;
            let _ = kill_process(pid, Signal::KILL);
        }
        if is_over {
            return;
        }
        sleep(Duration::from_millis(20)).await;
    }
}

/// Whether a process group has more than zombies, which stay for ever where a container's first process reaps none.
fn lives(group: Pid) -> bool {
    // This program may be that first process.
    while let Ok(Some(_)) = waitpgid(group, WaitOptions::NOHANG) {}
    if test_kill_process_group(group).is_err() {
        return false;
    }
    let is_zombie = |pid: Pid| {
        let status = std::fs::read_to_string(format!("/proc/{}/status", pid.as_raw_nonzero()));
        status.is_ok_and(|status| {
            status.contains("\nState:\tZ") && status.contains("\nThreads:\t1\n")
        })
    };
    let is_in_group = |pid: &Pid| {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", pid.as_raw_nonzero()));
        let stat = stat.unwrap_or_default();
        let of = stat
            .rsplit_once(") ")
            .and_then(|(_, rest)| rest.split(' ').nth(2));
        of.and_then(|of| of.parse().ok()) == Some(group.as_raw_nonzero())
    };
    let mut seen = processes().filter(is_in_group).peekable();
    seen.peek().is_none() || !seen.all(is_zombie)
}

/// Processes that began with these variables: the command, and what it has started, in whatever group or session.
pub(crate) fn marked(mark: &[String; 2]) -> Vec<Pid> {
    let is_marked = |pid: &Pid| {
        let all = std::fs::read(format!("/proc/{}/environ", pid.as_raw_nonzero()));
        let all = all.unwrap_or_default();
        let has = |one: &String| {
            all.split(|&byte| byte == 0)
                .any(|found| found == one.as_bytes())
        };
        mark.iter().all(has)
    };
    processes().filter(is_marked).collect()
}

fn processes() -> impl Iterator<Item = Pid> {
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| Pid::from_raw(entry.file_name().to_str()?.parse().ok()?))
}

fn tell(resource: &str, token: u64, stopping: bool, code: i32) {
    match (stopping, code) {
        (true, 137) => warn!(resource, token, "did not end in time and was killed"),
        (true, _) => info!(resource, token, code, "stopped"),
        (false, 0) => info!(resource, token, "ended by itself; it is started again"),
        (false, _) => warn!(resource, token, code, "failed; it is started again"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_killed_command_that_nobody_has_reaped_is_over() {
        use std::os::unix::process::CommandExt;
        let command = std::process::Command::new("sleep")
            .arg("60")
            .process_group(0)
            .spawn();
        let group = command.as_ref().map(Pid::from_child).unwrap();
        assert!(lives(group));
        kill_process_group(group, Signal::KILL).unwrap();
        assert!((0..1_000).any(|_| {
            std::thread::sleep(Duration::from_millis(5));
            !lives(group)
        }));
    }

    #[test]
    fn a_resource_stands_where_the_command_names_it_and_is_never_split() {
        let filled = ["--from={resource}.log", "{resource}", "{other}"]
            .map(|part| fill(part.as_ref(), "a b;$(c)"));
        assert_eq!(filled, ["--from=a b;$(c).log", "a b;$(c)", "{other}"]);
    }
}
