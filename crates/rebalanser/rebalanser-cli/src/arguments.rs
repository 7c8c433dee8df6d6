//! The command line and its help texts.

use std::ffi::OsString;
use std::ops::Deref;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, Subcommand, ValueEnum};
use rebalanser::{Silence, Strategy};
use registry::Tls;
use tracing_subscriber::filter::Targets;

use crate::duration;

/// Distributes queues, shards or jobs among a group of machines, and runs your command for each of
/// them on one machine at a time.
#[derive(Debug, Parser)]
#[command(name = "rebalanser", version, max_term_width = 100)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    pub(crate) command: Command,

    /// Filter for the logs on standard error: a level such as `debug`, or TARGET=LEVEL,…
    #[arg(long, global = true, value_name = "FILTER", env = "REBALANSER_LOG")]
    pub(crate) log: Option<Targets>,

    /// Print the result as one JSON document.
    #[arg(long, global = true)]
    pub(crate) json: bool,

    /// Log format
    #[arg(long, global = true, value_enum, default_value_t)]
    pub(crate) log_format: LogFormat,
}

#[derive(Clone, Copy, Debug, Default, ValueEnum)]
pub(crate) enum LogFormat {
    #[default]
    Text,
    Json,
}

/// A group and its registry.
#[derive(Clone, Debug, Args)]
pub(crate) struct Location {
    /// The group's name.
    #[arg(long, short, value_name = "NAME", env = "REBALANSER_GROUP")]
    pub(crate) group: String,

    #[command(flatten)]
    connection: Connection,
}

impl Deref for Location {
    type Target = Connection;

    fn deref(&self) -> &Connection {
        &self.connection
    }
}

/// A registry and the TLS files for it.
#[derive(Clone, Debug, Args)]
pub(crate) struct Connection {
    /// The registry's URL: postgres://USER@HOST/DATABASE, log://HOST:PORT,… (see `rebalanser serve`),
    /// etcd://… or zookeeper://…; use logs://… or etcds://… for TLS
    #[arg(
        long,
        value_name = "URL",
        env = "REBALANSER_REGISTRY",
        hide_env_values = true,
        default_value = "log://127.0.0.1:7440"
    )]
    pub(crate) registry: String,

    /// CA certificate (PEM) that verifies the servers, for TLS [env: ETCDCTL_CACERT] [default: the
    /// system's trust store]
    #[arg(long, value_name = "FILE")]
    pub(crate) cacert: Option<PathBuf>,

    /// Client certificate (PEM), for TLS servers that require one [env: ETCDCTL_CERT]
    #[arg(long, value_name = "FILE")]
    pub(crate) cert: Option<PathBuf>,

    /// Private key (PEM) of the client certificate [env: ETCDCTL_KEY]
    #[arg(long, value_name = "FILE")]
    pub(crate) key: Option<PathBuf>,
}

impl Connection {
    /// The TLS files. The variables of `etcdctl` apply only to URLs with TLS.
    pub(crate) fn tls(&self) -> Tls {
        let is_tls = ["etcds://", "https://"]
            .iter()
            .any(|scheme| self.registry.starts_with(scheme));
        let file = |given: &Option<PathBuf>, variable: &str| {
            let set = || std::env::var_os(variable).filter(|file| is_tls && !file.is_empty());
            given.clone().or_else(|| set().map(PathBuf::from))
        };
        Tls {
            cacert: file(&self.cacert, "ETCDCTL_CACERT"),
            cert: file(&self.cert, "ETCDCTL_CERT"),
            key: file(&self.key, "ETCDCTL_KEY"),
        }
    }
}

/// The monitoring endpoints.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct Http {
    /// Serve /healthz, /readyz and Prometheus /metrics on this address [default: off]
    #[arg(
        id = "http",
        long = "http",
        visible_alias = "metrics-listen",
        value_name = "HOST:PORT",
        env = "REBALANSER_HTTP"
    )]
    pub(crate) address: Option<String>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Join a group and run a command for each resource that is assigned to this member
    Run(Box<Run>),
    /// Run a server of the embedded log, the built-in registry (use one, three or five servers)
    Serve(Serve),
    /// List or remove the servers of an embedded log
    Servers(Servers),
    /// Show the members, the resources and their owners
    Status(Location),
    /// Show what a rebalance would move, without changing anything
    Plan(Location),
    /// Move all resources off a member, and assign it none until `drain --undo`
    ///
    /// Exits with status 1 if the drain cannot finish, for example because no other member has
    /// capacity. The member then stays marked as drained and keeps working on the resources that
    /// cannot move.
    Drain(Drain),
    #[command(flatten)]
    Operate(Operate),
    /// List the groups in the registry
    Groups(Connection),
    /// Delete a group that has no live members, with its resources and settings
    DeleteGroup {
        #[command(flatten)]
        connection: Connection,
        /// The group's name; REBALANSER_GROUP is not used
        name: String,
    },
    /// Save the resources, settings and largest fencing token of all groups in a file
    Backup(BackupFile),
    /// Add the groups in a backup to the registry, and raise their fencing tokens
    ///
    /// Resources and settings that exist are kept. Work that is running in these groups restarts
    /// with larger tokens. An interrupted restore can be repeated.
    Restore {
        #[command(flatten)]
        file: BackupFile,
        /// Make all new tokens larger than this, in case a clock was wrong or an earlier restore used this flag
        #[arg(long, value_name = "TOKEN")]
        min_token: Option<u64>,
    },
    /// Runs a command for `run` and enforces its deadline.
    #[command(hide = true)]
    Guard {
        /// The command's limit of open files
        #[arg(long)]
        files: Option<u64>,
        /// Connect the command's standard input and output to the socket on standard output
        #[arg(long)]
        piped: bool,
        #[arg(trailing_var_arg = true, required = true)]
        command: Vec<OsString>,
    },
    /// Executes a command that is killed if its guard dies.
    #[command(hide = true)]
    Become {
        #[arg(trailing_var_arg = true, required = true)]
        command: Vec<OsString>,
    },
}

/// Subcommands that change a group.
#[derive(Debug, Subcommand)]
pub(crate) enum Operate {
    /// Add resources to the group
    Add {
        #[command(flatten)]
        location: Location,
        /// Resource names, or `-` to read one name per line from standard input
        #[arg(required_unless_present = "lost")]
        resources: Vec<String>,
        /// Add the resources that the registry has lost, with their weights; `status` lists them
        #[arg(long, conflicts_with_all = ["resources", "weight"])]
        lost: bool,
        /// The relative load of each resource; also applies to resources that already exist. A line
        /// that ends in ` weight=N` overrides it
        #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
        weight: Option<u32>,
    },
    /// Remove resources from the group and stop their commands
    Remove {
        #[command(flatten)]
        location: Location,
        /// Resource names, or `-` to read one name per line from standard input
        #[arg(required_unless_present = "lost")]
        resources: Vec<String>,
        /// Dismiss the resources that the registry has lost, which ends the warning about them
        #[arg(long, conflicts_with = "resources")]
        lost: bool,
    },
    /// Stop rebalancing; resources still move when their member fails, leaves or is drained
    Pause(Location),
    /// Resume rebalancing
    Resume(Location),
    /// Rebalance now
    Rebalance(Location),
    /// Remove an unresponsive member, so that other members take over its resources
    ///
    /// First make sure that none of its commands is running. This is needed only for members that
    /// run with `--silence wait`.
    Forget {
        #[command(flatten)]
        location: Location,
        /// The member's name
        member: String,
        /// Do not wait for the member's lease to expire. If the member is still working, its
        /// resources get a second owner
        #[arg(long)]
        force: bool,
    },
    /// Change the strategy of a group that has no members
    Strategy {
        #[command(flatten)]
        location: Location,
        /// The strategy that members must use from now on
        #[arg(value_enum)]
        strategy: StrategyName,
    },
}

/// The arguments that `backup` and `restore` share.
#[derive(Debug, Args)]
pub(crate) struct BackupFile {
    #[command(flatten)]
    pub(crate) connection: Connection,

    /// Only this group; REBALANSER_GROUP is not used [default: all groups]
    #[arg(long, short, value_name = "NAME")]
    pub(crate) group: Option<String>,

    /// The backup file, or `-` for standard output or input
    pub(crate) file: PathBuf,
}

/// The arguments of `drain`.
#[derive(Debug, Args)]
pub(crate) struct Drain {
    #[command(flatten)]
    pub(crate) location: Location,

    /// The member's name
    pub(crate) member: String,

    /// Undo the drain, so that the member is assigned resources again
    #[arg(long)]
    pub(crate) undo: bool,

    /// Wait until the member holds no resources, and exit with status 1 if that takes longer than
    /// TIME [default TIME: 5m]
    #[arg(long, value_name = "TIME", num_args = 0..=1, require_equals = true, default_missing_value = "5m")]
    #[arg(value_parser = duration::parse, conflicts_with = "undo")]
    pub(crate) wait: Option<Duration>,
}

/// The arguments of `run`.
#[derive(Debug, Args)]
pub(crate) struct Run {
    #[command(flatten)]
    pub(crate) location: Location,

    /// This member's name, unique in the group [default: random]
    #[arg(long)]
    pub(crate) name: Option<String>,

    /// Keep the group's resources as this file lists them, one on each line, and follow its changes
    ///
    /// A resource is added as soon as one member lists it. Resources are removed, and weights change, only while all
    /// members have the same list.
    #[arg(long, value_name = "FILE", env = "REBALANSER_RESOURCES")]
    pub(crate) resources: Option<PathBuf>,

    /// How long a member may go without a heartbeat before its resources move. Must be longer than
    /// a failover of the registry [default: 10s, or 20s with ZooKeeper]
    #[arg(long, value_name = "TIME", value_parser = duration::parse)]
    pub(crate) ttl: Option<Duration>,

    /// The part of the TTL that is reserved for stopping commands when the registry is unreachable
    /// [default: a fifth of the TTL]
    #[arg(long, value_name = "TIME", value_parser = duration::parse)]
    pub(crate) stop_budget: Option<Duration>,

    /// How long a command may take to stop when its resource moves, before it is killed [default: the TTL]
    #[arg(long, value_name = "TIME", value_parser = duration::parse)]
    pub(crate) stop_timeout: Option<Duration>,

    /// Restart work that reports no progress for this long, and move it after three failures in a row [default: off]
    ///
    /// A command reports progress by touching or writing the file in REBALANSER_PROGRESS_FILE. With --multiplex, it
    /// writes {"type":"progress","resource":"q1","token":7}.
    #[arg(long, value_name = "TIME", value_parser = duration::parse)]
    pub(crate) progress_deadline: Option<Duration>,

    /// What happens to this member's resources if its heartbeats stop
    #[arg(long, value_enum, default_value_t)]
    pub(crate) silence: OnSilence,

    /// How resources are handed over; must be the same for all members
    #[arg(long, value_enum, default_value_t)]
    pub(crate) strategy: StrategyName,

    /// This member's share of the load, relative to other members
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) share: u32,

    /// The maximum number of resources for this member
    #[arg(long, visible_alias = "most", value_name = "COUNT")]
    pub(crate) max_resources: Option<u32>,

    /// Run one process for all resources, which reads `start` and `stop` as JSON lines and responds with `stopped`
    ///
    /// Standard input: {"type":"start","resource":"q1","token":7} and
    /// {"type":"stop","resource":"q1","token":7,"timeout_ms":8000}. Standard output:
    /// {"type":"stopped","resource":"q1","token":7}. The process is killed if it misses a deadline.
    #[arg(long)]
    pub(crate) multiplex: bool,

    /// Pass the registry's URL to the command in REBALANSER_REGISTRY, including the user and
    /// password
    #[arg(long)]
    pub(crate) pass_registry_login: bool,

    /// How long this member's resources stay reserved after it exits, so that restarting the
    /// member does not move them; requires --name
    #[arg(long, value_name = "TIME", default_value = "0s", value_parser = duration::parse)]
    pub(crate) grace: Duration,

    /// After a member joins or leaves, move only resources without an owner until the members have stayed the same
    /// for this long; for rolling deploys that replace members under new names
    #[arg(long, value_name = "TIME", default_value = "0s", value_parser = duration::parse)]
    pub(crate) rebalance_delay: Duration,

    /// Also run a log server on this address, which must be one of those in --registry log://…
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) serve: Option<String>,

    /// The data directory of the log server started by --serve; keep it across restarts
    #[arg(
        long,
        value_name = "FOLDER",
        default_value = "rebalanser-data",
        requires = "serve"
    )]
    pub(crate) data: PathBuf,

    #[command(flatten)]
    pub(crate) exposure: Exposure,

    #[command(flatten)]
    pub(crate) http: Http,

    /// The command to run for each resource, and its arguments. {resource} is replaced by the resource's name
    ///
    /// In a shell script, use "$REBALANSER_RESOURCE" instead, because the shell would interpret a substituted name.
    /// The environment contains REBALANSER_RESOURCE, REBALANSER_TOKEN, REBALANSER_GROUP and REBALANSER_MEMBER.
    /// The command gets SIGTERM when it must stop, and SIGKILL if it misses its deadline. If it exits, it is restarted;
    /// if it keeps exiting with a status other than 0, the resource moves to another member.
    #[arg(trailing_var_arg = true, required = true, value_name = "COMMAND")]
    pub(crate) command: Vec<OsString>,
}

/// The arguments of `serve`.
#[derive(Debug, Args)]
pub(crate) struct Serve {
    /// The address to listen on. Other servers must be able to reach this server at this address or
    /// at one in --join
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:7440")]
    pub(crate) listen: String,

    /// To create a log, list all its initial servers, including this one. To join a running log,
    /// list any of its servers
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    pub(crate) join: Vec<String>,

    /// The data directory; keep it across restarts
    #[arg(long, value_name = "FOLDER", default_value = "rebalanser-data")]
    pub(crate) data: PathBuf,

    #[command(flatten)]
    pub(crate) exposure: Exposure,

    #[command(flatten)]
    pub(crate) http: Http,

    #[command(flatten)]
    pub(crate) tls: LogTls,
}

/// Who may reach a log server that has no TLS.
#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct Exposure {
    /// Let a log server without TLS listen on an address other than loopback. Everyone who reaches it can then read
    /// and change all groups
    #[arg(long, env = "REBALANSER_INSECURE", value_parser = switch)]
    pub(crate) insecure: bool,
}

/// Parses a switch from a variable. One that is empty counts as unset.
fn switch(text: &str) -> Result<bool, &'static str> {
    match &*text.to_ascii_lowercase() {
        "true" | "1" => Ok(true),
        "false" | "0" | "" => Ok(false),
        _ => Err("use true or false"),
    }
}

/// Mutual TLS for the embedded log.
#[derive(Clone, Debug, Args)]
pub(crate) struct LogTls {
    /// Enable mutual TLS, and accept only certificates issued by this CA (PEM)
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) cacert: Option<PathBuf>,

    /// The certificate (PEM) of this process; a server also uses it as its client certificate for
    /// peers
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) cert: Option<PathBuf>,

    /// The private key of --cert (PEM, without a password)
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) key: Option<PathBuf>,
}

impl LogTls {
    pub(crate) fn files(&self) -> Tls {
        let Self { cacert, cert, key } = self.clone();
        Tls { cacert, cert, key }
    }
}

/// The arguments of `servers`.
#[derive(Debug, Args)]
pub(crate) struct Servers {
    /// The log's servers: log://HOST:PORT,… or logs://… (with TLS)
    #[arg(
        long,
        global = true,
        value_name = "URL",
        env = "REBALANSER_REGISTRY",
        hide_env_values = true,
        default_value = "log://127.0.0.1:7440"
    )]
    pub(crate) registry: String,

    #[command(flatten)]
    pub(crate) tls: LogTls,

    #[command(subcommand)]
    pub(crate) command: Option<ServersCommand>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ServersCommand {
    /// List the servers with their address, role, leadership and reachability (the default)
    List,
    /// Permanently remove a server, unless the log would lose its quorum
    Remove {
        /// The server's address, as listed by `rebalanser servers`
        address: String,
    },
}

#[derive(Clone, Copy, Debug, Default, ValueEnum)]
pub(crate) enum OnSilence {
    /// Other members take over after the TTL; fencing tokens protect a resource from a process that
    /// resumes later
    #[default]
    Fence,
    /// No member takes over until this one returns or is removed with `rebalanser forget`
    Wait,
    /// Like `fence`, but this process also exits if work continues past its deadline
    Exit,
}

#[derive(Clone, Copy, Debug, Default, ValueEnum)]
pub(crate) enum StrategyName {
    /// Only the resources that move are stopped
    #[default]
    Handover,
    /// Every change stops all work; a member resumes once all its new resources are free
    #[value(alias = "resource_barrier")]
    ResourceBarrier,
    /// Every change stops all work; no member resumes until all have stopped
    #[value(alias = "global_barrier")]
    GlobalBarrier,
}

impl From<OnSilence> for Silence {
    fn from(silence: OnSilence) -> Self {
        match silence {
            OnSilence::Fence => Self::Fence,
            OnSilence::Wait => Self::Wait,
            OnSilence::Exit => Self::Exit,
        }
    }
}

impl From<StrategyName> for Strategy {
    fn from(name: StrategyName) -> Self {
        match name {
            StrategyName::Handover => Self::Handover,
            StrategyName::ResourceBarrier => Self::ResourceBarrier,
            StrategyName::GlobalBarrier => Self::GlobalBarrier,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use clap::CommandFactory;

    use super::Arguments;

    #[test]
    fn the_command_reference_is_current() {
        let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs/rebalanser/cli.md");
        testkit::command_reference::assert_current(Arguments::command(), &page);
    }
}
