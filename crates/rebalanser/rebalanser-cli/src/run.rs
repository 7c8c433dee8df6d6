//! `rebalanser run`: checks the arguments and sets up the process. The member itself is in [`member`].

mod child;
mod deadline;
mod declared;
mod environment;
pub(crate) mod guard;
mod guarded;
mod member;
mod multiplex;
mod observe;
mod predecessor;
mod processes;
mod progress;
pub(crate) mod reaper;
mod worker;

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::ExitCode;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tracing::warn;

use crate::arguments::{LogTls, Run, Serve};
use crate::commands::serve;
use crate::monitor::Monitor;
use crate::{Failure, group};
use member::Setup;
use observe::Observer;

pub(crate) async fn run(run: &Run) -> Result<ExitCode, Failure> {
    let group = group(&run.location)?;
    prepare(run)?;
    let setup = Setup::new(run, group)?;
    let monitor = Monitor::start(run.http.address.as_deref())?;
    let observer = Observer::new(&run.location.group);
    monitor.add(observer.clone());
    let Some(served) = served(run)? else {
        return member::run(run, setup, &observer).await;
    };
    let keeper = serve::start(&served, &monitor).await?;
    // The server runs until the member has left, because leaving needs writes.
    let (left, has_left) = tokio::sync::oneshot::channel();
    let member = async {
        let ended = member::run(run, setup, &observer).await;
        let _ = left.send(());
        ended
    };
    let kept = serve::keep(&served, keeper, async { has_left.await.unwrap_or(()) });
    tokio::join!(member, kept).0
}

/// Rejects a command that cannot work before any resource depends on it, and protects the registry's login.
fn prepare(run: &Run) -> Result<(), Failure> {
    let mut arguments = run.command.iter().map(|part| part.to_string_lossy());
    if run.multiplex && arguments.any(|part| part.contains("{resource}")) {
        return Err(Failure::input(
            "with --multiplex, one process handles all resources and reads their names from standard input; remove {resource} from the command",
        ));
    }
    find(&run.command[0])?;
    if cfg!(target_os = "linux") && !processes::are_visible() {
        warn!(
            event = "proc_unavailable",
            "/proc is not mounted for this PID namespace, so processes that a command leaves behind cannot be found and killed"
        );
    }
    if environment::has_login(&run.location.registry) && !run.pass_registry_login {
        environment::hide_own();
    }
    Ok(())
}

/// The log server that `--serve` adds to this process.
fn served(run: &Run) -> Result<Option<Serve>, Failure> {
    let Some(listen) = &run.serve else {
        return Ok(None);
    };
    let Some(("log" | "logs", all)) = run.location.registry.split_once("://") else {
        return Err(Failure::input(
            "--serve runs a log server; list all log servers with --registry log://HOST:PORT,…",
        ));
    };

    let all = all.split(',').map(|one| one.trim().trim_end_matches('/'));
    Ok(Some(Serve {
        listen: listen.clone(),
        join: all
            .filter(|one| !one.is_empty())
            .map(str::to_owned)
            .collect(),
        data: run.data.clone(),
        exposure: run.exposure,
        http: run.http.clone(),
        tls: LogTls {
            cacert: run.location.cacert.clone(),
            cert: run.location.cert.clone(),
            key: run.location.key.clone(),
        },
    }))
}

fn find(program: &std::ffi::OsStr) -> Result<(), Failure> {
    let named = program.to_string_lossy();
    if named.contains("{resource}") {
        return Ok(());
    }
    let runs = |path: &Path| {
        std::fs::metadata(path)
            .is_ok_and(|about| about.is_file() && about.permissions().mode() & 0o111 != 0)
    };
    let paths = std::env::var_os("PATH").unwrap_or_default();
    let found = if named.contains('/') {
        runs(Path::new(program))
    } else {
        std::env::split_paths(&paths).any(|folder| runs(&folder.join(program)))
    };
    if found {
        return Ok(());
    }
    Err(Failure::input(format!(
        "cannot run {named}: no such executable file"
    )))
}

/// Raises the limit of open files, because each command and each client of a log server takes a descriptor. Returns the
/// previous limit, which commands keep because some programs depend on it.
pub(crate) fn raise_files() -> Option<u64> {
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit {
        current: limit.maximum,
        maximum: limit.maximum,
    };
    let _ = setrlimit(Resource::Nofile, raised);
    limit.current
}

/// The signals that request a shutdown.
pub(crate) struct Signals {
    ends: [Signal; 3],
    /// `None` if SIGHUP was ignored at the start, as under `nohup`.
    hangup: Option<Signal>,
}

impl Signals {
    pub(crate) fn new() -> Result<Self, Failure> {
        let on = |kind| signal(kind).map_err(Failure::other);
        for kind in [SignalKind::user_defined1(), SignalKind::user_defined2()] {
            // `pkill -USR1 -f COMMAND` also matches this process, which must survive it.
            drop(on(kind)?);
        }
        Ok(Self {
            ends: [
                on(SignalKind::terminate())?,
                on(SignalKind::interrupt())?,
                on(SignalKind::quit())?,
            ],
            hangup: (!ignores_hangup())
                .then(|| on(SignalKind::hangup()))
                .transpose()?,
        })
    }

    pub(crate) async fn next(&mut self) {
        let [terminate, interrupt, quit] = &mut self.ends;
        let hangup = async {
            match &mut self.hangup {
                Some(hangup) => hangup.recv().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
            _ = quit.recv() => {}
            _ = hangup => {}
        }
    }
}

/// Whether SIGHUP was ignored when this program started.
pub(crate) fn ignores_hangup() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mut lines = status.lines();
    let ignored = lines.find_map(|line| line.strip_prefix("SigIgn:"));
    let ignored = ignored.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    ignored.is_some_and(|mask| mask & 1 != 0)
}
