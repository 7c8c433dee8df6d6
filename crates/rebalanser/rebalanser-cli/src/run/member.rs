//! The member behind `run`: it joins the group, supervises commands until a signal arrives, and
//! leaves.

use std::ffi::OsString;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use rebalanser::protocol::SessionId;
use rebalanser::{Config, ConfigError, Ending, Events, Group, Member};
use tokio::task::JoinHandle;
use tracing::{info, warn};

use super::declared::ResourceFile;
use super::guarded::Template;
use super::multiplex::Timeouts;
use super::observe::Observer;
use super::predecessor::{self, Predecessor};
use super::progress::{ProgressDeadline, ProgressFiles};
use super::worker::{STOP_BUDGET_VARIABLE, STOP_TIMEOUT_VARIABLE};
use super::{Signals, child, environment, multiplex, raise_files};
use crate::Failure;
use crate::arguments::Run;

/// The group with this member's settings, and the files that they need.
pub(crate) struct Setup {
    group: Group,
    resource_file: Option<ResourceFile>,
    progress_deadline: Option<ProgressDeadline>,
    progress_files: Option<ProgressFiles>,
}

impl Setup {
    pub(crate) fn new(run: &Run, group: Group) -> Result<Self, Failure> {
        let mut group = group.with_rebalance_delay(run.rebalance_delay);
        let mut resource_file = None;
        if let Some(path) = &run.resources {
            let (list, file) = ResourceFile::open(path)?;
            (group, resource_file) = (group.with_resources(list), file);
        }
        let progress_deadline = run
            .progress_deadline
            .map(ProgressDeadline::new)
            .transpose()?;
        if let Some(deadline) = progress_deadline {
            group = group.with_progress_deadline(deadline.for_member());
        }
        if run.multiplex {
            group = group.with_deferred_join();
        }
        let per_resource = progress_deadline.filter(|_| !run.multiplex);
        Ok(Self {
            group,
            resource_file,
            progress_deadline,
            progress_files: per_resource.map(ProgressFiles::new).transpose()?,
        })
    }

    /// Waits for `operation`, and meanwhile declares the changes of the resource file.
    async fn declaring<T>(
        &mut self,
        member: &Member,
        observer: &Observer,
        operation: impl Future<Output = T>,
    ) -> T {
        let Some(file) = &mut self.resource_file else {
            return operation.await;
        };
        tokio::select! {
            result = operation => result,
            never = file.follow(member, observer) => match never {},
        }
    }
}

/// Stays in the group until a signal arrives or the group rejects this member.
pub(crate) async fn run(
    run: &Run,
    mut setup: Setup,
    observer: &Observer,
) -> Result<ExitCode, Failure> {
    let mut config = config(run, &setup.group);
    let timeouts = Timeouts {
        ttl: config.ttl,
        stop: config.stop_timeout.unwrap_or(config.ttl),
        progress: setup.progress_deadline.map(ProgressDeadline::for_command),
    };
    let stop_budget = config.stop_budget;

    let files = raise_files();
    let mut signals = Signals::new()?;

    let predecessor = run.name.clone().map(|name| Predecessor {
        group: setup.group.clone(),
        name,
    });
    if let Some(predecessor) = &predecessor {
        tokio::select! {
            gone = predecessor.gone_now() => config.replaces = gone,
            () = signals.next() => return Ok(ExitCode::SUCCESS),
        }
    }
    let replaced = config.replaces;
    let (member, mut events) = start(run, &setup.group, config)?;
    observer.watch(&member);

    events.defer_acknowledgements();
    let template = Template {
        command: run.command.clone(),
        environment: variables(run, member.name(), timeouts.stop, stop_budget),
        files,
    };
    let counters = Arc::clone(&observer.counters);
    let monitor = member.monitor();
    let supervisor = if run.multiplex {
        tokio::spawn(multiplex::supervise(
            template, events, monitor, counters, timeouts,
        ))
    } else {
        let progress = setup.progress_files.take();
        tokio::spawn(child::supervise(
            template, events, monitor, counters, progress,
        ))
    };

    let ended = async {
        replace_until_joined(&member, predecessor, replaced).await;
        member.ended().await
    };
    // After a signal, a member that is still joining leaves like any other.
    let is_signaled = tokio::select! {
        _ = setup.declaring(&member, observer, ended) => false,
        () = signals.next() => true,
    };
    if is_signaled {
        info!(
            event = "member_leaving",
            "leaving the group; send a second signal to exit immediately"
        );
    }
    leave(member, supervisor, &mut signals).await
}

/// Hands all resources over and waits for the commands to exit.
async fn leave(
    member: Member,
    supervisor: JoinHandle<()>,
    signals: &mut Signals,
) -> Result<ExitCode, Failure> {
    tokio::select! {
        result = async { (member.leave().await, supervisor.await) } => match result {
            (_, Err(panic)) => Err(Failure::other(panic)),
            (Ending::Left, Ok(())) => Ok(ExitCode::SUCCESS),
            (other, Ok(())) => Err(Failure::other(other)),
        },
        () = signals.next() => {
            warn!(event = "forced_exit", "exiting immediately; other members will treat this as a crash");
            Ok(ExitCode::from(1))
        }
    }
}

/// Creates the member, which joins in the background.
fn start(run: &Run, group: &Group, config: Config) -> Result<(Member, Events), Failure> {
    let (member, events) = group
        .events(config)
        .map_err(|error| explain(error, group))?;
    let registry = registry::without_login(&run.location.registry);
    // `cargo xtask timeline` matches this message.
    info!(
        event = "member_joining",
        member = member.name(),
        group = run.location.group,
        registry,
        "joins"
    );
    Ok((member, events))
}

/// Replaces a predecessor as soon as that is provably gone. `known` is the session that the member already replaces.
async fn replace_until_joined(
    member: &Member,
    predecessor: Option<Predecessor>,
    mut known: Option<SessionId>,
) {
    while let Some(predecessor) = &predecessor {
        let session = tokio::select! {
            biased;
            _ = member.joined() => break,
            session = predecessor.gone(known) => session,
        };
        info!(
            event = "predecessor_replaced",
            "the previous process with this name is gone; replacing it"
        );
        member.replace(session);
        known = Some(session);
    }
}

fn config(run: &Run, group: &Group) -> Config {
    let mut config = group.config();
    if let Some(ttl) = run.ttl {
        config = config.with_ttl(ttl);
    }
    config.name = run.name.as_deref().map(Into::into);
    config.stop_budget = run.stop_budget.unwrap_or(config.stop_budget);
    config.stop_timeout = run.stop_timeout;
    config.silence = run.silence.into();
    config.strategy = run.strategy.into();
    config.share = run.share;
    config.most = run.max_resources;
    config.grace = run.grace;
    config.process = predecessor::own().map(Into::into);
    config
}

fn variables(
    run: &Run,
    member: &str,
    stop_timeout: Duration,
    stop_budget: Duration,
) -> Vec<(OsString, OsString)> {
    let url = &run.location.registry;
    let pass_login = run.pass_registry_login;
    let mut variables = environment::overrides(std::env::vars_os(), url, pass_login);
    variables.push(("REBALANSER_GROUP".into(), (&run.location.group).into()));
    variables.push(("REBALANSER_MEMBER".into(), member.into()));
    // SIGTERM carries no deadline, and that of a `stop` line ends with the current lease.
    let millis = |time: Duration| OsString::from(time.as_millis().to_string());
    variables.push((STOP_TIMEOUT_VARIABLE.into(), millis(stop_timeout)));
    variables.push((STOP_BUDGET_VARIABLE.into(), millis(stop_budget)));
    variables
}

/// Describes an invalid setting in terms of flags.
fn explain(error: ConfigError, group: &Group) -> Failure {
    Failure::input(match error {
        ConfigError::GraceWithoutName | ConfigError::WaitWithoutName => {
            "--grace and --silence wait require a --name that stays the same across restarts"
                .to_owned()
        }
        ConfigError::WithinFailover { ttl, failover } => format!(
            "--ttl {ttl:?} is too short: a failover of this registry may take \
                 {failover:?}, which would stop all work; use {:?}",
            group.config().ttl
        ),
        other => other.to_string(),
    })
}
