//! What can be said on the command line. The comments are the help that people read.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, Parser, Subcommand, ValueEnum};
use health::State;
use tracing_subscriber::filter::Targets;
use transport::Address;

/// Checks the health of servers and says what it found.
///
/// `roundsman run CONFIG` starts a node; its page and API answer on http://127.0.0.1:7717.
/// The other verbs ask a node, or check something once.
#[derive(Debug, Parser)]
#[command(name = "roundsman", version, long_version = env!("ROUNDSMAN_VERSION"), max_term_width = 100)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    pub(crate) verb: Verb,

    #[command(flatten)]
    pub(crate) node: NodeAddress,

    /// What to log on standard error: a level, or `target=level,…` [default: info for run,
    /// otherwise warn]
    #[arg(long, global = true, value_name = "FILTER")]
    pub(crate) log: Option<Targets>,

    /// How log lines look
    #[arg(long, global = true, value_enum, default_value_t = LogFormat::Text)]
    pub(crate) log_format: LogFormat,
}

/// Which node is asked, and with what token.
#[derive(Debug, Args)]
pub(crate) struct NodeAddress {
    /// The node to ask; of several, separated by commas, the first that answers.
    /// $ROUNDSMAN_API is used where this is not given
    #[arg(
        long,
        global = true,
        value_name = "URL",
        value_delimiter = ',',
        env = "ROUNDSMAN_API",
        hide_env_values = true,
        default_value = "http://127.0.0.1:7717"
    )]
    pub(crate) api: Vec<String>,

    /// A file that holds the token for writes; goes before $ROUNDSMAN_TOKEN
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) token_file: Option<PathBuf>,
}

/// How log lines look.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum LogFormat {
    /// For people
    Text,
    /// One JSON document per line
    Json,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// Run one node in the foreground; SIGHUP reloads, SIGTERM stops
    Run(Run),
    /// Read a config and name every mistake in it, each with line and column
    Validate {
        /// The config file
        config: PathBuf,
    },
    /// Write the config of another checker as one of ours
    ///
    /// The config goes to standard output, what it leaves out to standard error.
    Import {
        /// Whose it is
        #[arg(value_enum)]
        from: Origin,
        /// Its files; for prometheus also the module files of blackbox_exporter
        #[arg(required = true, value_name = "FILE")]
        files: Vec<PathBuf>,
    },
    /// Make one check now and print its phases
    ///
    /// Exits 0 when every check passed, 1 when one did not, 2 on bad input.
    Check(Check),
    /// List the targets as a node sees them, worst first
    ///
    /// Exits 1 when the node can't be reached, 2 when --fail-on is given and nothing has the group or the
    /// labels, 3 when --fail-on matches.
    Status(Status),
    /// Say how much of the time targets were up, and how fast they answered
    ///
    /// Any node knows it of all. Time that nobody saw, pauses and maintenance count neither as up nor
    /// as down.
    Uptime(Uptime),
    /// List the nodes
    Members {
        /// Print one JSON document
        #[arg(long)]
        json: bool,
    },
    /// Say which node would check which target, computed from names alone
    ///
    /// The first is the owner, the next two its standbys. Exits 2 on bad input.
    Owners(Owners),
    /// Print changes of state, oldest first
    Events(Events),
    /// Say why a target is in its state
    Explain {
        /// The target's name
        target: String,
        /// Print one JSON document
        #[arg(long)]
        json: bool,
    },
    /// Have the node read its config again; needs the token
    ///
    /// Among several nodes, what has changed since the node read its file last takes effect on all.
    Reload {
        /// Put this node's file in effect on all nodes, changed or not
        #[arg(long)]
        force: bool,
        /// Print one JSON document
        #[arg(long)]
        json: bool,
    },
    /// Have the node give all its targets to the others, and go on; needs the token
    Drain,
    /// Have the node hand everything over, say farewell and end; needs the token
    Leave,
    /// Have a dead member taken out for good; needs the token
    Forget {
        /// The member's name
        member: String,
    },
    /// Tell nobody of some targets for a time; needs the token
    ///
    /// `roundsman silence shop --for 2h --why "new disk"`. The end of what was told before is told all
    /// the same, and what is still down when the silence ends is told then.
    #[command(args_conflicts_with_subcommands = true)]
    Silence(Silence),
    /// Say that you have an outage in hand: nobody is told of it again; needs the token
    Ack(Ack),
    /// Try out where alerts go; needs the token
    Alert {
        #[command(subcommand)]
        verb: AlertVerb,
    },
    /// Try out a fleet: the same nodes in a virtual world, measured
    ///
    /// Nodes are n1, n2 and so on, targets t1, t2 and so on; times count from the begin. Nothing is
    /// sent anywhere. The same arguments give the same bytes. Exits 0 when every promise was kept,
    /// 1 when one was broken, 2 on bad input.
    Simulate(Simulate),
    /// Copy a node's store into a file, while it runs; needs the token
    ///
    /// A file of this name is replaced once the new one is whole. It may hold passwords of targets.
    Backup(Backup),
    /// Put a backup into the data directory of a node that does not run
    ///
    /// All of it or nothing. A node that comes back beside others takes from them what has changed
    /// since. Exits 2 when the file is no whole backup.
    Restore(Restore),
    /// Print a fresh key for a cluster, as one line of its key file
    Keygen,
    /// Print completions for a shell
    Completions {
        /// Which shell
        #[arg(value_enum)]
        shell: clap_complete::Shell,
    },
    /// Print the manual, for `man -l`
    Man,
}

impl Verb {
    /// Whether it is about the very node that is asked: any other would be a wrong one.
    pub(crate) const fn is_for_one_node(&self) -> bool {
        matches!(
            self,
            Self::Reload { .. } | Self::Drain | Self::Leave | Self::Backup(_)
        )
    }
}

/// What is silenced, and for how long.
#[derive(Debug, Args)]
pub(crate) struct Silence {
    #[command(subcommand)]
    pub(crate) verb: Option<SilenceVerb>,

    /// The targets; without any, all that have the labels
    pub(crate) target: Vec<String>,

    /// Only with this label; may be given more than once
    #[arg(long, value_name = "KEY=VALUE", value_parser = pair)]
    pub(crate) label: Vec<(String, String)>,

    /// For how long, such as 30m or 2h
    #[arg(long = "for", value_name = "SPAN", value_parser = crate::silence::span)]
    pub(crate) span: Option<Duration>,

    /// From when, such as 2026-12-24T22:00:00Z [default: now]
    #[arg(long, value_name = "TIME", value_parser = humantime::parse_rfc3339_weak)]
    pub(crate) from: Option<SystemTime>,

    /// Why, for those who wonder
    #[arg(long, value_name = "TEXT")]
    pub(crate) why: Option<String>,

    /// Who wants it [default: $USER]
    #[arg(long, value_name = "NAME")]
    pub(crate) by: Option<String>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum SilenceVerb {
    /// List what holds alerts back, now and next
    List {
        /// Print one JSON document
        #[arg(long)]
        json: bool,
    },
    /// End a silence
    End {
        /// As `silence list` shows it
        id: String,
    },
}

/// Which outage is in hand.
#[derive(Debug, Args)]
pub(crate) struct Ack {
    /// The target
    pub(crate) target: String,

    /// What you know of it
    #[arg(long, value_name = "TEXT")]
    pub(crate) why: Option<String>,

    /// Who has it in hand [default: $USER]
    #[arg(long, value_name = "NAME")]
    pub(crate) by: Option<String>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum AlertVerb {
    /// Send a test to a sink
    Test {
        /// The sink's name in the config
        sink: String,
    },
}

/// Where a backup goes.
#[derive(Debug, Args)]
pub(crate) struct Backup {
    /// The file to write; `-` is standard output
    pub(crate) file: PathBuf,

    /// Read this data directory, whose node does not run, instead of asking a node
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
}

/// What is restored, and where.
#[derive(Debug, Args)]
pub(crate) struct Restore {
    /// What `roundsman backup` wrote
    pub(crate) file: PathBuf,

    /// The data directory, as `run` is given it
    #[arg(long, value_name = "DIR", default_value = agent::DATA_DIR)]
    pub(crate) data_dir: PathBuf,

    /// Restore although there is a store file already; it is kept under another name
    #[arg(long)]
    pub(crate) force: bool,
}

/// A label with its value.
fn pair(text: &str) -> Result<(String, String), String> {
    let pair = text.split_once('=').filter(|(key, _)| !key.is_empty());
    let pair = pair.map(|(key, value)| (key.to_owned(), value.to_owned()));
    pair.ok_or_else(|| "write a label as KEY=VALUE".to_owned())
}

/// Who owns what, offline.
#[derive(Debug, Args)]
pub(crate) struct Owners {
    /// The nodes: `NAME[=WEIGHT][@ZONE]`, separated by commas
    #[arg(long, value_name = "MEMBERS")]
    pub(crate) members: String,
    /// Targets; without any, one a line is read from standard input
    pub(crate) targets: Vec<String>,
    /// Print `[{"target","owners"}]`
    #[arg(long)]
    pub(crate) json: bool,
    /// Print how many targets each node would own instead
    #[arg(long, conflicts_with = "json")]
    pub(crate) summary: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Run {
    /// The config file; without one the node checks itself and shows the page
    pub(crate) config: Option<PathBuf>,

    /// Where statuses and API-made targets are kept
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,

    /// Where API and page answer; goes before the config
    #[arg(long, value_name = "ADDR")]
    pub(crate) listen: Option<SocketAddr>,

    /// The cluster port, by the address that other nodes know this one by; goes before the config
    #[arg(long, value_name = "ADDR")]
    pub(crate) cluster_listen: Option<SocketAddr>,

    /// Where other nodes may be found; goes before the config
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    pub(crate) join: Vec<Address>,

    /// The node's name; goes before the config
    #[arg(long, value_name = "NAME")]
    pub(crate) node: Option<String>,

    /// Speak no newer wire version than this: for the way back to an older release
    #[arg(long, value_name = "N", hide = true, value_parser = wire_version())]
    pub(crate) wire_version: Option<u8>,
}

#[derive(Debug, Args)]
pub(crate) struct Check {
    /// `http(s)://…` `tcp://HOST:PORT`, `dns://[SERVER/]NAME` or `icmp://HOST`; or a config file, and which of its targets
    #[arg(value_name = "URL | CONFIG NAME", required = true, num_args = 1..)]
    pub(crate) what: Vec<String>,

    /// Time for a check of a URL; targets of a config have their own
    #[arg(long, default_value = "2s", value_parser = humantime::parse_duration)]
    pub(crate) timeout: Duration,

    /// Print one JSON document: the check of a URL, or {"items": […]} for targets of a config
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Status {
    /// Only targets in one of these states
    #[arg(long, value_delimiter = ',', value_parser = states())]
    pub(crate) state: Vec<State>,

    /// Only targets with this label; may be given more than once
    #[arg(long, value_name = "KEY=VALUE", value_parser = label)]
    pub(crate) label: Vec<String>,

    /// Only targets of this group
    #[arg(long)]
    pub(crate) group: Option<String>,

    /// Print one JSON document: {"version", "coverage", "items"}
    #[arg(long)]
    pub(crate) json: bool,

    /// Exit 3 when a listed target is in one of these states
    #[arg(long, value_name = "STATE", value_delimiter = ',', value_parser = states())]
    pub(crate) fail_on: Vec<State>,
}

/// Whose uptime, and since when.
#[derive(Debug, Args)]
pub(crate) struct Uptime {
    /// The targets; without any, all
    pub(crate) targets: Vec<String>,

    /// The window that ends now, from 5m to 365d
    #[arg(long, value_name = "SPAN", default_value = "30d")]
    pub(crate) over: String,

    /// Only targets of this group
    #[arg(long, conflicts_with = "targets")]
    pub(crate) group: Option<String>,

    /// Only targets with this label; may be given more than once
    #[arg(long, value_name = "KEY=VALUE", value_parser = label, conflicts_with = "targets")]
    pub(crate) label: Vec<String>,

    /// Print one JSON document: {"items"}
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Events {
    /// Stay and print what happens next
    #[arg(long)]
    pub(crate) follow: bool,

    /// Print one JSON document per line
    #[arg(long)]
    pub(crate) json: bool,
}

/// A fleet, and what happens to it.
#[derive(Debug, Args)]
pub(crate) struct Simulate {
    /// How many nodes
    #[arg(long, value_name = "N", default_value_t = 5)]
    pub(crate) nodes: u32,

    /// How many targets
    #[arg(long, value_name = "N", default_value_t = 100)]
    pub(crate) targets: u32,

    /// How long, in simulated time
    #[arg(long = "for", value_name = "TIME", default_value = "10m", value_parser = humantime::parse_duration)]
    pub(crate) span: Duration,

    /// What chance is drawn from
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub(crate) seed: u64,

    /// How many of a hundred datagrams between nodes are lost; tenths are possible
    #[arg(long, value_name = "PERCENT", default_value = "0")]
    pub(crate) loss: String,

    /// Kill a node as `kill -9` does: `2@60s`. It stays dead, unless told when it is started
    /// again: `2@60s-90s`. May be given more than once
    #[arg(long, value_name = "NODE@TIME[-TIME]")]
    pub(crate) kill: Vec<String>,

    /// Let nothing pass between the sides: `1,2/3-5@60s-120s`; one side alone stands against all
    /// others. All nodes still reach all targets. May be given more than once
    #[arg(long, value_name = "NODES[/NODES…]@TIME-TIME")]
    pub(crate) partition: Vec<String>,

    /// How many targets fail once, each for about a minute with the default interval
    /// [default: a fifth of them, if the time suffices]
    #[arg(long, value_name = "N")]
    pub(crate) outages: Option<u32>,

    /// How often each target is checked
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = humantime::parse_duration)]
    pub(crate) interval: Duration,

    /// How long a check may take [default: 2s, or the interval where that is shorter]
    #[arg(long, value_name = "TIME", value_parser = humantime::parse_duration)]
    pub(crate) timeout: Option<Duration>,

    /// How many failures in a row make a target down
    #[arg(long, value_name = "N", default_value_t = 3)]
    pub(crate) fall: u16,

    /// How many successes in a row bring it back
    #[arg(long, value_name = "N", default_value_t = 2)]
    pub(crate) rise: u16,

    /// How many other nodes are asked before a target is down
    #[arg(long, value_name = "N", default_value_t = 2)]
    pub(crate) confirm: u8,

    /// Print one JSON document
    #[arg(long)]
    pub(crate) json: bool,

    /// A rule that every node breaks on purpose: shows what a broken promise looks like
    #[arg(long, value_name = "NAME", hide = true)]
    pub(crate) mutation: Option<String>,
}

fn states() -> impl TypedValueParser<Value = State> {
    PossibleValuesParser::new(State::ALL.map(State::name))
        .map(|name| State::from_name(&name).expect("the parser lets only names of states through"))
}

fn wire_version() -> impl TypedValueParser<Value = u8> {
    clap::value_parser!(u8).range(i64::from(health::WIRE_OLDEST)..=i64::from(health::WIRE))
}

fn label(text: &str) -> Result<String, String> {
    match text.split_once('=') {
        Some((key, _)) if !key.is_empty() => Ok(text.to_owned()),
        _ => Err("write a label as KEY=VALUE".to_owned()),
    }
}

/// Whose config is brought along.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum Origin {
    /// Gatus' YAML
    Gatus,
    /// Uptime Kuma's backup, or `sqlite3 -json kuma.db 'select * from monitor'`
    Kuma,
    /// A module file of blackbox_exporter
    Blackbox,
    /// Prometheus' scrape configs
    Prometheus,
}
