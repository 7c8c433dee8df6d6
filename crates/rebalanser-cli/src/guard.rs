//! The process between `run` and a command: whatever happens to `run`, the command ends in time.
//!
//! `run` writes to its standard input until when the command may work, again and again, and when it must stop. A closed
//! input means that `run` is gone. The guard adopts whatever the command leaves behind, and ends only when all of it has
//! ended, so its own end says that nothing touches the resource any more.

use std::ffi::OsString;
use std::io::{BufRead, BufReader, Write, stdin};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode, Stdio};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;
use std::time::Duration;

use rustix::io::Errno;
use rustix::process::{
    Pid, Resource, Rlimit, Signal, WaitOptions, getrlimit, kill_process_group, setrlimit, wait,
};
use tokio::signal::unix::{SignalKind, signal};

use crate::child::own_program;
use crate::deadline::Deadline;
use crate::run::ignores_hangup;
use crate::{Failure, out};

/// A machine that was suspended is noticed within this time.
const LOOK: Duration = Duration::from_millis(250);
const AGAIN: Duration = Duration::from_millis(10);

/// The exit code of what SIGKILL has ended.
const KILLED: u8 = 137;

/// What a guard hears.
enum Word {
    /// The command may work until then.
    Until(Deadline),
    /// It must end, as soon as it can.
    Stop,
    /// One of the guard's children has ended, with what a shell would call its exit code.
    Ended(Pid, u8),
    /// The last of them has.
    Alone,
}

pub(crate) fn guard(files: Option<u64>, command: &[OsString]) -> Result<ExitCode, Failure> {
    if let Some(files) = files {
        let maximum = getrlimit(Resource::Nofile).maximum;
        let current = Some(files);
        let _ = setrlimit(Resource::Nofile, Rlimit { current, maximum });
    }
    ignore_signals()?;
    adopt_orphans();
    let own = stdin().as_fd().try_clone_to_owned();
    let mut line = UnixStream::from(own.map_err(Failure::other)?);
    let (to_self, words) = channel();
    listen(&line, to_self.clone())?;
    let Ok(Word::Until(until)) = words.recv() else {
        return Err(Failure::input("guards are started by `rebalanser run`"));
    };
    let child = Command::new(own_program().map_err(Failure::other)?)
        .args(["become", "--"])
        .args(command)
        .stdin(Stdio::null())
        .process_group(0)
        .spawn();
    let child = Pid::from_child(&child.map_err(Failure::other)?);
    // Who started the guard may have gone already.
    let _ = writeln!(line, "{}", child.as_raw_nonzero());
    thread::spawn(move || reap(&to_self));
    Ok(ExitCode::from(watch(child, until, &words)))
}

/// Becomes the command, which from then on is killed if its guard is.
pub(crate) fn exec(command: &[OsString]) -> Result<ExitCode, Failure> {
    let Some((program, arguments)) = command.split_first() else {
        return Err(Failure::input("no command was given"));
    };
    #[cfg(target_os = "linux")]
    let _ = rustix::process::set_parent_process_death_signal(Some(Signal::KILL));
    let error = Command::new(program).args(arguments).exec();
    let program = program.to_string_lossy();
    out::complain(format!("rebalanser: can't start {program}: {error}"));
    Ok(ExitCode::from(127))
}

/// Until nothing of the command is left; says what the command itself ended with.
fn watch(child: Pid, until: Deadline, words: &Receiver<Word>) -> u8 {
    let mut until = until;
    let (mut ended, mut killed, mut stopped) = (None, false, false);
    let mut asked = vec![child];
    loop {
        let patience = if killed || ended.is_some() {
            AGAIN
        } else {
            until.left().min(LOOK)
        };
        let word = words.recv_timeout(patience);
        let quiet = word.is_err();
        match word {
            // What is over stays over: a process that was asleep may say so too late.
            Ok(Word::Until(later)) if !until.has_come() => until = later,
            Ok(Word::Stop) if !stopped && ended.is_none() => {
                stopped = true;
                let _ = kill_process_group(child, Signal::TERM);
            }
            Ok(Word::Ended(who, code)) if who == child => ended = Some(code),
            Ok(Word::Alone) if killed && stopped => return KILLED,
            Ok(Word::Alone) => return ended.unwrap_or(1),
            _ => {}
        }
        if until.has_come() || (quiet && ended.is_some() && !stopped) {
            killed = true;
            kill_all(child, ended.is_none());
        } else if stopped && ended.is_some() {
            // A wrapper script dies of SIGTERM at once, while what it started may still be saving its work.
            ask_orphans(&mut asked);
        }
    }
}

/// Ends the command's group, and whatever has left that group. Their own children then become the guard's: call it
/// again until nobody is left.
fn kill_all(child: Pid, lives: bool) {
    if lives {
        let _ = kill_process_group(child, Signal::KILL);
    }
    for child in children() {
        let _ = rustix::process::kill_process(child, Signal::KILL);
    }
}

/// Sends SIGTERM once to each process group that has split off the command's, as under `timeout` or `setsid`.
fn ask_orphans(asked: &mut Vec<Pid>) {
    for child in children() {
        if let Ok(group) = rustix::process::getpgid(Some(child))
            && !asked.contains(&group)
        {
            asked.push(group);
            let _ = kill_process_group(group, Signal::TERM);
        }
    }
}

/// The command, and the orphans that the guard has adopted.
fn children() -> Vec<Pid> {
    let tasks = std::fs::read_dir("/proc/self/task")
        .into_iter()
        .flatten()
        .flatten();
    let lists = tasks.filter_map(|task| std::fs::read_to_string(task.path().join("children")).ok());
    let all = lists.collect::<Vec<_>>().join(" ");
    all.split_whitespace()
        .filter_map(|pid| Pid::from_raw(pid.parse().ok()?))
        .collect()
}

/// Service managers tell every process to stop. A guard does so when its command has.
fn ignore_signals() -> Result<(), Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_io()
        .build()
        .map_err(Failure::other)?;
    let _entered = runtime.enter();
    // What is ignored already stays so, for the command as well.
    let hangup = (!ignores_hangup()).then(SignalKind::hangup);
    let others = [
        SignalKind::terminate(),
        SignalKind::interrupt(),
        SignalKind::quit(),
        SignalKind::user_defined1(),
        SignalKind::user_defined2(),
    ];
    for kind in others.into_iter().chain(hangup) {
        // What was once listened to has lost its default effect for good.
        drop(signal(kind).map_err(Failure::other)?);
    }
    Ok(())
}

fn adopt_orphans() {
    #[cfg(target_os = "linux")]
    let _ = rustix::process::set_child_subreaper(Some(rustix::process::getpid()));
}

fn listen(line: &UnixStream, words: Sender<Word>) -> Result<(), Failure> {
    let line = BufReader::new(line.try_clone().map_err(Failure::other)?);
    thread::spawn(move || {
        for said in line.lines().map_while(Result::ok) {
            let word = match said.parse() {
                Ok(until) => Word::Until(until),
                Err(_) => Word::Stop,
            };
            if words.send(word).is_err() {
                return;
            }
        }
        let _ = words.send(Word::Stop);
    });
    Ok(())
}

fn reap(words: &Sender<Word>) {
    loop {
        let word = match wait(WaitOptions::empty()) {
            Ok(Some((who, status))) => {
                let signal = status.terminating_signal().map(|signal| 128 + signal);
                let code = status.exit_status().or(signal).unwrap_or(1);
                Word::Ended(who, u8::try_from(code).unwrap_or(1))
            }
            Ok(None) | Err(Errno::INTR) => continue,
            Err(_) => Word::Alone,
        };
        let last = matches!(word, Word::Alone);
        if words.send(word).is_err() || last {
            return;
        }
    }
}
