//! The process between `run` and a command. It enforces the command's deadline, even if `run` is
//! killed or paused.
//!
//! `run` writes deadlines and the stop request to the guard's standard input; the end of that input
//! means that `run` is gone. The guard responds with the command's process id, and then with the
//! number of bytes that a piped command has read. It adopts the command's orphans and exits only
//! after all of them, so its exit proves that nothing uses the resource any more. The other side is
//! in [`super::guarded`].

use std::ffi::OsString;
use std::io::{BufRead, BufReader, ErrorKind, Read, Write, stdin, stdout};
use std::net::Shutdown;
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::panic::AssertUnwindSafe;
use std::process::{Child, ChildStdin, Command, ExitCode, Stdio};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;
use std::time::Duration;

use rustix::io::{Errno, ioctl_fionread};
use rustix::process::{
    Pid, Resource, Rlimit, Signal, WaitOptions, getrlimit, kill_process_group, setrlimit, wait,
};
use tokio::signal::unix::{SignalKind, signal};

use super::deadline::Deadline;
use super::guarded::{KILLED, PLANNED_STOP, own_program};
use super::ignores_hangup;
use super::processes::{MARK_VARIABLE, Mark, children_of};
use super::worker::Worker;
use crate::{Failure, out};

/// A suspension of the machine is noticed within this time.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How often the command's remaining processes are signaled.
const SWEEP_INTERVAL: Duration = Duration::from_millis(10);
/// How often a pipe with unread input is checked.
const UNREAD_INTERVAL: Duration = Duration::from_millis(20);

/// A message from the guard's threads to its main loop.
enum Message {
    /// The command may run until then.
    Until(Deadline),
    /// The command must stop. A planned stop leaves time for the tools of a worker.
    Stop { is_planned: bool },
    /// A child has exited, with the exit code that a shell would report.
    Exited(Pid, u8),
    /// No child is left.
    NoChildren,
}

/// With `piped`, the guard's standard output is a socket that carries the command's input and output.
pub(crate) fn guard(
    files: Option<u64>,
    piped: bool,
    command: &[OsString],
) -> Result<ExitCode, Failure> {
    if let Some(files) = files {
        let maximum = getrlimit(Resource::Nofile).maximum;
        let current = Some(files);
        let _ = setrlimit(Resource::Nofile, Rlimit { current, maximum });
    }
    if let Ok(Ok(mark)) = std::env::var(MARK_VARIABLE).map(|mark| mark.parse()) {
        Mark(mark).apply();
    }

    ignore_signals()?;
    adopt_orphans();

    let mut control = socket(stdin())?;
    let streams = piped.then(|| Ok([socket(stdout())?, socket(stdout())?]));
    let streams = streams.transpose()?;
    let (sender, messages) = channel();
    listen(socket(stdin())?, sender.clone());

    // `run` has died or was paused since it started this guard.
    let until = match messages.recv() {
        Ok(Message::Until(until)) if !until.has_come() => until,
        _ => return Ok(ExitCode::from(KILLED)),
    };

    let mut child = Command::new(own_program().map_err(Failure::other)?);
    child.args(["become", "--"]).args(command);
    child.stdin(Stdio::null()).process_group(0);
    if piped {
        child.stdin(Stdio::piped()).stdout(Stdio::piped());
    }
    let mut child = child.spawn().map_err(Failure::other)?;
    let pid = Pid::from_child(&child);
    // `run` may be gone already.
    let _ = writeln!(control, "{}", pid.as_raw_nonzero());

    let code = std::panic::catch_unwind(AssertUnwindSafe(|| {
        let relayed = streams.map(|streams| relay(&mut child, streams, control));
        thread::spawn(move || reap(&sender));
        let code = watch(pid, until, &messages);
        // The command's last line may say why it has exited.
        let _ = relayed.map(|ended| ended.recv_timeout(POLL_INTERVAL));
        code
    }));

    // Starting a thread panics at the limit of processes. An exit code would report that the command is gone.
    Ok(ExitCode::from(
        code.unwrap_or_else(|_| std::process::abort()),
    ))
}

/// Replaces this process with the command, which the kernel kills if its guard dies.
pub(crate) fn exec(command: &[OsString]) -> Result<ExitCode, Failure> {
    let Some((program, arguments)) = command.split_first() else {
        return Err(Failure::input("no command was specified"));
    };
    #[cfg(target_os = "linux")]
    let _ = rustix::process::set_parent_process_death_signal(Some(Signal::KILL));
    let error = Command::new(program).args(arguments).exec();
    let program = program.to_string_lossy();
    out::print_error(format!("rebalanser: cannot start {program}: {error}"));
    Ok(ExitCode::from(127))
}

fn socket(stream: impl AsFd) -> Result<UnixStream, Failure> {
    let copy = stream.as_fd().try_clone_to_owned();
    copy.map(UnixStream::from).map_err(Failure::other)
}

/// Connects the command's pipes to `run`, so that each side notices when the other closes one direction.
/// The returned channel reports the end of the output.
fn relay(
    child: &mut Child,
    [mut from_run, mut to_run]: [UnixStream; 2],
    control: UnixStream,
) -> Receiver<()> {
    let (has_ended, ended) = channel();
    if let Some(input) = child.stdin.take() {
        thread::spawn(move || {
            feed(&mut from_run, input, control);
            from_run.shutdown(Shutdown::Read)
        });
    }
    if let Some(output) = child.stdout.take() {
        thread::spawn(move || {
            copy(output, &mut to_run);
            let _ = to_run.shutdown(Shutdown::Write);
            has_ended.send(())
        });
    }
    ended
}

/// Copies the command's input, and reports to `run` how much of it has left the pipe.
fn feed(from_run: &mut UnixStream, mut input: ChildStdin, mut control: UnixStream) {
    let mut buffer = [0; 8192];
    let mut written = 0;
    let mut reported = 0;
    loop {
        // The kernel does not notify a writer when its pipe becomes empty.
        let _ = from_run.set_read_timeout((reported < written).then_some(UNREAD_INTERVAL));
        match from_run.read(&mut buffer).map_err(|error| error.kind()) {
            Ok(count @ 1..) if input.write_all(&buffer[..count]).is_ok() => written += count as u64,
            Err(ErrorKind::Interrupted | ErrorKind::WouldBlock) => {}
            _ => return,
        }
        let read = written.saturating_sub(ioctl_fionread(&input).unwrap_or(0));
        if read > reported {
            reported = read;
            let _ = writeln!(control, "{read}");
        }
    }
}

/// Not `io::copy`, whose `splice` locks the pipe against the command while it waits for the socket.
fn copy(mut from: impl Read, mut to: impl Write) {
    let mut buffer = [0; 8192];
    loop {
        match from.read(&mut buffer) {
            Ok(count @ 1..) if to.write_all(&buffer[..count]).is_ok() => {}
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            _ => return,
        }
    }
}

/// Returns the command's exit code once none of its processes is left.
fn watch(child: Pid, mut until: Deadline, messages: &Receiver<Message>) -> u8 {
    let mut code = None;
    let mut killed = false;
    let mut stopping = false;
    let mut terminated = vec![child];
    let mut worker: Option<Worker> = None;
    loop {
        let timeout = if killed || code.is_some() || worker.is_some() {
            SWEEP_INTERVAL
        } else {
            until.left().min(POLL_INTERVAL)
        };
        let message = messages.recv_timeout(timeout);
        let is_idle = message.is_err();
        match message {
            // A deadline that has passed is final: a `run` that was paused may renew it too late.
            Ok(Message::Until(next)) if !until.has_come() => until = next,
            Ok(Message::Stop { is_planned }) if !stopping && code.is_none() => {
                stopping = true;
                worker = is_planned.then(|| Worker::stop(child, until)).flatten();
                match &worker {
                    Some(worker) => terminated.extend(worker.groups()),
                    None => _ = kill_process_group(child, Signal::TERM),
                }
            }
            Ok(Message::Exited(pid, status)) if pid == child => code = Some(status),
            Ok(Message::NoChildren) if killed && stopping => return KILLED,
            Ok(Message::NoChildren) => return code.unwrap_or(1),
            _ => {}
        }

        if let Some(worker) = &mut worker {
            worker.stop_tools_if_due(until);
        }
        if until.has_come() || (is_idle && code.is_some() && !stopping) {
            killed = true;
            kill_all(child, code.is_none());
        } else if stopping && code.is_some() {
            // A wrapper script dies of SIGTERM at once, while its children may still be saving their work.
            terminate_orphans(&mut terminated);
        }
    }
}

/// Kills the command's process group and the guard's other children. The guard then adopts their children, so call
/// this until none is left.
fn kill_all(child: Pid, is_alive: bool) {
    if is_alive {
        let _ = kill_process_group(child, Signal::KILL);
    }
    for child in children() {
        let _ = rustix::process::kill_process(child, Signal::KILL);
    }
}

/// Sends SIGTERM once to each process group that has split off the command's, as under `timeout` or `setsid`.
fn terminate_orphans(terminated: &mut Vec<Pid>) {
    for child in children() {
        if let Ok(group) = rustix::process::getpgid(Some(child))
            && !terminated.contains(&group)
        {
            terminated.push(group);
            let _ = kill_process_group(group, Signal::TERM);
        }
    }
}

/// The command and the orphans that the guard has adopted.
fn children() -> Vec<Pid> {
    children_of(rustix::process::getpid())
}

/// Service managers signal every process of a service. A guard exits only after its command.
fn ignore_signals() -> Result<(), Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_io()
        .build()
        .map_err(Failure::other)?;
    let _entered = runtime.enter();
    // An ignored SIGHUP stays ignored, for the command as well.
    let hangup = (!ignores_hangup()).then(SignalKind::hangup);
    let others = [
        SignalKind::terminate(),
        SignalKind::interrupt(),
        SignalKind::quit(),
        SignalKind::user_defined1(),
        SignalKind::user_defined2(),
    ];
    for kind in others.into_iter().chain(hangup) {
        // Tokio never restores the default action of a signal.
        drop(signal(kind).map_err(Failure::other)?);
    }
    Ok(())
}

fn adopt_orphans() {
    #[cfg(target_os = "linux")]
    let _ = rustix::process::set_child_subreaper(Some(rustix::process::getpid()));
}

fn listen(control: UnixStream, messages: Sender<Message>) {
    thread::spawn(move || {
        for line in BufReader::new(control).lines().map_while(Result::ok) {
            let is_planned = line == PLANNED_STOP;
            let message = line
                .parse()
                .map_or(Message::Stop { is_planned }, Message::Until);
            if messages.send(message).is_err() {
                return;
            }
        }
        let _ = messages.send(Message::Stop { is_planned: false });
    });
}

fn reap(messages: &Sender<Message>) {
    loop {
        let message = match wait(WaitOptions::empty()) {
            Ok(Some((pid, status))) => {
                let signal = status.terminating_signal().map(|signal| 128 + signal);
                let code = status.exit_status().or(signal).unwrap_or(1);
                Message::Exited(pid, u8::try_from(code).unwrap_or(1))
            }
            Ok(None) | Err(Errno::INTR) => continue,
            Err(_) => Message::NoChildren,
        };
        let is_last = matches!(message, Message::NoChildren);
        if messages.send(message).is_err() || is_last {
            return;
        }
    }
}
