//! A member of a group that runs a command for each of its resources.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::ExitCode;
use std::sync::{Arc, OnceLock};

use rebalanser::{ConfigError, Ending, Group};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tracing::{info, warn};

use crate::arguments::{Run, Serve};
use crate::child::{Recipe, attend};
use crate::monitor::Monitor;
use crate::{Failure, group, predecessor, serve};

pub(crate) async fn run(run: &Run) -> Result<ExitCode, Failure> {
    let group = group(&run.place)?;
    find(&run.command[0])?;
    let _monitor = Monitor::start(run.http.address.as_deref())?;
    let Some(served) = served(run)? else {
        return take_part(run, &group).await;
    };
    let keeper = serve::start(&served).await.map_err(Failure::other)?;
    // The registry is kept until the member has left, because leaving takes writes.
    let (left, has_left) = tokio::sync::oneshot::channel();
    let member = async {
        let ended = take_part(run, &group).await;
        let _ = left.send(());
        ended
    };
    let kept = serve::keep(&served, keeper, async { has_left.await.unwrap_or(()) });
    tokio::join!(member, kept).0
}

/// Is a member until a signal, or until the group refuses it.
async fn take_part(run: &Run, group: &Group) -> Result<ExitCode, Failure> {
    let ttl = run.ttl.unwrap_or(group.config().ttl);
    let mut config = group.config().with_ttl(ttl);
    config.name = run.name.as_deref().map(Into::into);
    config.stop_budget = run.stop_budget.unwrap_or(config.stop_budget);
    config.stop_timeout = run.stop_timeout;
    config.silence = run.silence.into();
    config.strategy = run.strategy.into();
    config.share = run.share;
    config.most = run.most;
    config.grace = run.grace;
    let recipe = Arc::new(Recipe {
        command: run.command.clone(),
        group: run.place.group.clone(),
        member: OnceLock::new(),
        files: raise_files(),
    });
    let mut signals = Signals::new()?;
    config.process = predecessor::own().map(Into::into);
    if let Some(name) = &run.name {
        config.replaces = tokio::select! {
            life = predecessor::find(group, name, &run.place.group, ttl) => life,
            () = signals.next() => return Ok(ExitCode::SUCCESS),
        };
    }
    let recipes = recipe.clone();
    let member = group
        .join_with(config, move |work| attend(recipes.clone(), work))
        .map_err(|error| explain(error, group))?;
    // Nothing is started before the registry has answered, and that takes longer than this.
    let _ = recipe.member.set(member.name().to_owned());
    info!(
        member = member.name(),
        group = run.place.group,
        registry = registry::without_login(&run.place.registry),
        "joins"
    );
    let ended = tokio::select! {
        ended = member.ended() => ended,
        () = signals.next() => {
            info!("hands everything over; a second signal ends this at once");
            tokio::select! {
                ended = member.leave() => ended,
                () = signals.next() => {
                    warn!("ends now; others take over after {ttl:?}");
                    return Ok(ExitCode::from(1));
                }
            }
        }
    };
    match ended {
        Ending::Left => Ok(ExitCode::SUCCESS),
        other => Err(Failure::other(other)),
    }
}

/// The part of the registry that this member keeps, if it is to.
fn served(run: &Run) -> Result<Option<Serve>, Failure> {
    let Some(listen) = &run.serve else {
        return Ok(None);
    };
    let Some(all) = run.place.registry.strip_prefix("log://") else {
        return Err(Failure::input(
            "--serve keeps a log; name all who keep it with --registry log://HOST:PORT,…",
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
        http: run.http.clone(),
    }))
}

/// What is wrong with the settings, in the words of the command line.
fn explain(error: ConfigError, group: &Group) -> Failure {
    Failure::input(match error {
        ConfigError::GraceWithoutName | ConfigError::WaitWithoutName => {
            "--grace and --silence wait need a --name that is the same after a restart".to_owned()
        }
        ConfigError::WithinFailover { ttl, failover } => format!(
            "--ttl {ttl:?} is too short: this registry may take {failover:?} to replace a failed server, and every member would stop its work; take {:?}",
            group.config().ttl
        ),
        other => other.to_string(),
    })
}

/// A command that isn't there is said before anything depends on it.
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
        "{named} is no program that can be run here"
    )))
}

/// Each command, and each member that a registry serves, takes descriptors, so all that are allowed are used. Commands get the limit of before, which is
/// returned: some count on it.
pub(crate) fn raise_files() -> Option<u64> {
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit {
        current: limit.maximum,
        maximum: limit.maximum,
    };
    let _ = setrlimit(Resource::Nofile, raised);
    limit.current
}

/// Requests to end.
pub(crate) struct Signals {
    ends: [Signal; 3],
    /// None if whoever started this wants it to outlive the terminal, as `nohup` does.
    hangup: Option<Signal>,
}

impl Signals {
    pub(crate) fn new() -> Result<Self, Failure> {
        let on = |kind| signal(kind).map_err(Failure::other);
        for kind in [SignalKind::user_defined1(), SignalKind::user_defined2()] {
            // Meant for a command whose name stands among our arguments, too: it must not end this.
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

/// Whether SIGHUP was ignored when this program began.
pub(crate) fn ignores_hangup() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mut lines = status.lines();
    let ignored = lines.find_map(|line| line.strip_prefix("SigIgn:"));
    let ignored = ignored.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    ignored.is_some_and(|mask| mask & 1 != 0)
}
