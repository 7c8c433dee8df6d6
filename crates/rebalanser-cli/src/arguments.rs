//! What can be asked for, and its help.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, Subcommand, ValueEnum};
use rebalanser::{Silence, Strategy};
use registry::Tls;
use tracing_subscriber::filter::Targets;

/// Runs one process per resource, each resource in one place: queues, shards or jobs that a group of machines shares.
#[derive(Debug, Parser)]
#[command(name = "rebalanser", version, max_term_width = 100)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    pub(crate) verb: Verb,

    /// What is logged on standard error: a level, or TARGET=LEVEL,…
    #[arg(long, global = true, value_name = "FILTER", env = "REBALANSER_LOG")]
    pub(crate) log: Option<Targets>,

    /// Answer with one JSON document.
    #[arg(long, global = true)]
    pub(crate) json: bool,

    /// How log lines look.
    #[arg(long, global = true, value_enum, default_value_t)]
    pub(crate) log_format: LogFormat,
}

#[derive(Clone, Copy, Debug, Default, ValueEnum)]
pub(crate) enum LogFormat {
    #[default]
    Text,
    Json,
}

/// Which group, and where.
#[derive(Clone, Debug, Args)]
pub(crate) struct Place {
    /// Where the group meets: log://HOST:PORT,… (`rebalanser serve`), etcd://…, etcds://… (with TLS) or zookeeper://…
    #[arg(
        long,
        value_name = "URL",
        env = "REBALANSER_REGISTRY",
        hide_env_values = true,
        default_value = "log://127.0.0.1:7440"
    )]
    pub(crate) registry: String,

    /// The group's name.
    #[arg(long, short, value_name = "NAME", env = "REBALANSER_GROUP")]
    pub(crate) group: String,

    /// With etcds://: the authority that the servers' certificates come from, as PEM [env: ETCDCTL_CACERT]
    /// [default: those that this machine trusts]
    #[arg(long, value_name = "FILE")]
    pub(crate) cacert: Option<PathBuf>,

    /// With etcds://: this client's certificate, if the servers want one [env: ETCDCTL_CERT]
    #[arg(long, value_name = "FILE")]
    pub(crate) cert: Option<PathBuf>,

    /// With etcds://: the key of that certificate [env: ETCDCTL_KEY]
    #[arg(long, value_name = "FILE")]
    pub(crate) key: Option<PathBuf>,
}

impl Place {
    /// The files for encryption. What is set for `etcdctl` counts only where there is encryption.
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
pub(crate) enum Verb {
    /// Join a group, and run a command for each resource that comes here
    Run(Box<Run>),
    /// Keep the group's registry: one of one, three or five such processes
    Serve(Serve),
    /// Show members and resources: who has what
    Status {
        #[command(flatten)]
        place: Place,
    },
    /// Show what would move if the group were balanced now; nothing is changed
    Plan {
        #[command(flatten)]
        place: Place,
    },
    #[command(flatten)]
    Operate(Operate),
    /// Runs a command for `run`, and ends it in time.
    #[command(hide = true)]
    Guard {
        /// How many files the command may open
        #[arg(long)]
        files: Option<u64>,
        #[arg(trailing_var_arg = true, required = true)]
        command: Vec<OsString>,
    },
    /// Becomes a command that ends with its guard.
    #[command(hide = true)]
    Become {
        #[arg(trailing_var_arg = true, required = true)]
        command: Vec<OsString>,
    },
}

/// Verbs that change a group.
#[derive(Debug, Subcommand)]
pub(crate) enum Operate {
    /// Share more resources
    Add {
        #[command(flatten)]
        place: Place,
        /// Their names; - reads them from standard input, one a line
        #[arg(required = true)]
        resources: Vec<String>,
        /// How much load each is, beside others; also changes that of resources that are there
        #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
        weight: Option<u32>,
    },
    /// Share resources no longer; their processes end
    Remove {
        #[command(flatten)]
        place: Place,
        /// Their names; - reads them from standard input, one a line
        #[arg(required = true)]
        resources: Vec<String>,
    },
    /// Move everything away from a member, until `drain --undo`
    Drain {
        #[command(flatten)]
        place: Place,
        /// Its name
        member: String,
        /// Let it have resources again
        #[arg(long)]
        undo: bool,
    },
    /// Move nothing but resources that have lost their member
    Pause {
        #[command(flatten)]
        place: Place,
    },
    /// End a pause
    Resume {
        #[command(flatten)]
        place: Place,
    },
    /// Balance now
    Rebalance {
        #[command(flatten)]
        place: Place,
    },
    /// Declare a silent member gone, so that others take its resources over
    ///
    /// You vouch that nothing of it runs any more. Only members of `--silence wait` need it.
    Forget {
        #[command(flatten)]
        place: Place,
        /// Its name
        member: String,
        /// Do not listen for a sign of life first
        #[arg(long)]
        force: bool,
    },
    /// Change how resources change hands, while the group has no members
    Strategy {
        #[command(flatten)]
        place: Place,
        /// What members are started with from now on
        #[arg(value_enum)]
        strategy: Way,
    },
}

/// How one member behaves.
#[derive(Debug, Args)]
pub(crate) struct Run {
    #[command(flatten)]
    pub(crate) place: Place,

    /// This member's name, unique in the group; a random one if you give none
    #[arg(long)]
    pub(crate) name: Option<String>,

    /// How long a member may be silent before its resources go to others; longer than the registry takes to replace
    /// a failed server [default: 10s, with ZooKeeper 20s]
    #[arg(long, value_name = "TIME", value_parser = humantime::parse_duration)]
    pub(crate) ttl: Option<Duration>,

    /// What of that is kept for commands to end in when the registry is silent [default: a fifth]
    #[arg(long, value_name = "TIME", value_parser = humantime::parse_duration)]
    pub(crate) stop_budget: Option<Duration>,

    /// How long a command may take to end when its resource moves; SIGKILL comes then [default: the ttl]
    #[arg(long, value_name = "TIME", value_parser = humantime::parse_duration)]
    pub(crate) stop_timeout: Option<Duration>,

    /// What happens to the resources of a member that falls silent
    #[arg(long, value_enum, default_value_t)]
    pub(crate) silence: OnSilence,

    /// How resources change hands; the same for all members
    #[arg(long, value_enum, default_value_t)]
    pub(crate) strategy: Way,

    /// Its share of the load, beside other members'
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) share: u32,

    /// It never has more resources than this
    #[arg(long, value_name = "COUNT")]
    pub(crate) most: Option<u32>,

    /// How long its resources wait for it when it goes, so that a restart moves nothing; needs --name
    #[arg(long, value_name = "TIME", default_value = "0s", value_parser = humantime::parse_duration)]
    pub(crate) grace: Duration,

    /// Also keep the registry, listening here, together with the others that --registry log://… names
    #[arg(long, value_name = "HOST:PORT")]
    pub(crate) serve: Option<String>,

    /// With --serve: the registry's folder; give the same one when you start it again
    #[arg(
        long,
        alias = "data-dir",
        value_name = "FOLDER",
        default_value = "rebalanser-data",
        requires = "serve"
    )]
    pub(crate) data: PathBuf,

    #[command(flatten)]
    pub(crate) http: Http,

    /// The command for one resource, and its arguments. {resource} stands for the resource's name
    ///
    /// In a text for a shell write "$REBALANSER_RESOURCE" instead: there a name could be taken for commands.
    /// It also finds REBALANSER_RESOURCE, REBALANSER_TOKEN, REBALANSER_GROUP and REBALANSER_MEMBER in its environment.
    /// It gets SIGTERM when it must end, and SIGKILL if it does not in time; when it ends by itself, it is started again.
    #[arg(trailing_var_arg = true, required = true, value_name = "COMMAND")]
    pub(crate) command: Vec<OsString>,
}

/// One member of the registry that needs nothing else.
#[derive(Debug, Args)]
pub(crate) struct Serve {
    /// Where it listens; others must reach it there
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:7440")]
    pub(crate) listen: String,

    /// All first members, this one among them, the same for each; or any member of a registry that runs
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    pub(crate) join: Vec<String>,

    /// Its folder; give the same one when you start it again
    #[arg(
        long,
        alias = "data-dir",
        value_name = "FOLDER",
        default_value = "rebalanser-data"
    )]
    pub(crate) data: PathBuf,

    #[command(flatten)]
    pub(crate) http: Http,
}

#[derive(Clone, Copy, Debug, Default, ValueEnum)]
pub(crate) enum OnSilence {
    /// Others take over after the ttl; tokens protect the resource from a process that wakes up later
    #[default]
    Fence,
    /// They wait until it is back, or until `rebalanser forget`
    Wait,
    /// As fence, and this program ends rather than work past its time
    Exit,
}

#[derive(Clone, Copy, Debug, Default, ValueEnum)]
pub(crate) enum Way {
    /// Only what moves stops
    #[default]
    Handover,
    /// Every change stops all; each member starts again once all that it shall have is free
    #[value(alias = "resource_barrier")]
    ResourceBarrier,
    /// Every change stops all; nobody starts again before everybody has stopped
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

impl From<Way> for Strategy {
    fn from(way: Way) -> Self {
        match way {
            Way::Handover => Self::Handover,
            Way::ResourceBarrier => Self::ResourceBarrier,
            Way::GlobalBarrier => Self::GlobalBarrier,
        }
    }
}
