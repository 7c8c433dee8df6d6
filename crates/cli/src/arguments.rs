//! Command-line arguments. The doc comments are the `--help` text.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, Parser, Subcommand, ValueEnum};
use health::State;
use tracing_subscriber::filter::Targets;
use transport::Address;

/// A distributed health checker for servers and services
///
/// `roundsman run CONFIG` starts a node, which serves its web UI and HTTP API at
/// http://127.0.0.1:7717 by default. Most other subcommands send requests to a running node.
#[derive(Debug, Parser)]
#[command(name = "roundsman", version, long_version = env!("ROUNDSMAN_VERSION"), max_term_width = 100)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    pub(crate) command: Command,

    #[command(flatten)]
    pub(crate) node: NodeAddress,

    /// Log filter: a level, or `MODULE=LEVEL,…`. Logs go to standard error [default: info for
    /// `run`, otherwise warn]
    #[arg(long, global = true, value_name = "FILTER")]
    pub(crate) log: Option<Targets>,

    /// Log format
    #[arg(long, global = true, value_enum, default_value_t = LogFormat::Text)]
    pub(crate) log_format: LogFormat,
}

/// The node to connect to, and the API token.
#[derive(Debug, Args)]
pub(crate) struct NodeAddress {
    /// URL of the node's API; overrides $ROUNDSMAN_API. If you specify several URLs, separated by
    /// commas, the first reachable node is used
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

    /// File that contains the API token; overrides $ROUNDSMAN_TOKEN
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) token_file: Option<PathBuf>,
}

/// The format of log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum LogFormat {
    /// Human-readable text
    Text,
    /// One JSON object per line
    Json,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a node in the foreground
    ///
    /// SIGHUP reloads the config file. SIGTERM stops the node.
    Run(Run),
    /// Validate a config file and report every error with its line and column
    Validate {
        /// Path of the config file
        config: PathBuf,
        /// Do not read environment variables or secret, key and certificate files, and list them
        /// as not checked. Use this where they are unavailable, such as in CI
        #[arg(long)]
        no_secrets: bool,
        /// Fail if there are warnings, such as settings without effect
        #[arg(long)]
        strict: bool,
    },
    /// Print a JSON Schema of the config file, for completion and validation in editors
    Schema,
    /// Show what a config file would change in the running cluster (requires the API token)
    ///
    /// Nothing is changed. The exit status is 0 if there are no differences, 1 if the request
    /// failed, 2 if the node would refuse the file, 3 if there are differences, and 4 if --probe
    /// found a failing check whose target is not already down.
    Diff(Diff),
    /// Convert the configuration of another monitoring tool
    ///
    /// The converted config is written to standard output. Settings that cannot be converted
    /// exactly are listed on standard error. The exit status is 2 if the result is not a valid
    /// config.
    Import {
        /// Tool to import from
        #[arg(value_enum, value_name = "TOOL")]
        from: Origin,
        /// Files to convert. For prometheus, also specify the blackbox_exporter module files
        #[arg(required = true, value_name = "FILE")]
        files: Vec<PathBuf>,
    },
    /// Check a URL or configured targets once and print the duration of each phase
    ///
    /// No running node is needed. The exit status is 0 if all checks passed, 1 if any check did not
    /// pass, and 2 if the input is invalid.
    ///
    /// Example URLs: `https://example.com/health`, `tcp://HOST:PORT`, `tls://HOST`,
    /// `dns://SERVER/NAME`, `icmp://HOST`, `grpc://HOST:PORT/SERVICE`
    Check(Check),
    /// List targets and their states, failing targets first
    ///
    /// The exit status is 1 if the node is unreachable. With --fail-on, it is 2 if no target
    /// matches --group and --label, and 3 if a listed target is in one of the specified states.
    Status(Status),
    /// Show uptime and latency statistics
    ///
    /// Any node can report on all targets. Pauses, maintenance windows and periods without check
    /// results count as neither uptime nor downtime.
    Uptime(Uptime),
    /// Exit with status 0 if the node is running and has not stalled
    ///
    /// This is the health check of the container image. It needs no token, switches to HTTPS if the
    /// node requires it, and does not verify the certificate.
    Health,
    /// List the nodes of the cluster
    Members {
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Compute which nodes would check each target
    ///
    /// The assignment is computed from the arguments; no running node is needed. The first node
    /// listed for a target is its owner, and the next two are its standbys. The exit status is 2 if
    /// the input is invalid.
    Owners(Owners),
    /// Print state changes, oldest first
    Events(Events),
    /// Show why a target is in its current state
    Explain {
        /// Name of the target
        target: String,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Reload a node's config file (requires the API token)
    ///
    /// In a cluster, the changes made to the file since this node last read it are applied to all
    /// nodes.
    Reload {
        /// Apply this node's config file to all nodes, even if the file has not changed
        #[arg(long)]
        force: bool,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Hand over a node's targets to other nodes and keep it running (requires the API token)
    Drain,
    /// Hand over a node's targets, leave the cluster and stop the node (requires the API token)
    Leave,
    /// Permanently remove a dead node from the cluster (requires the API token)
    Forget {
        /// Name of the node
        member: String,
    },
    /// Suppress notifications for a period of time (requires the API token)
    ///
    /// If an alert was sent before the silence began, its recovery is still sent. Targets that are
    /// still down when the silence ends trigger an alert at that time.
    ///
    /// Example: roundsman silence shop --for 2h --why "disk replacement"
    #[command(args_conflicts_with_subcommands = true)]
    Silence(Silence),
    /// Stop checking targets on all nodes (requires the API token)
    ///
    /// Works for targets from the config file, discovery and the API. A pause by label also applies
    /// to targets that appear later.
    ///
    /// Example: roundsman pause --label team=db --for 2h --why "database upgrade"
    Pause(crate::pause::Pause),
    /// Check paused targets again (requires the API token)
    Resume(crate::pause::Selection),
    /// List the pauses that were set with `pause`
    Pauses {
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Acknowledge an outage to stop repeat notifications (requires the API token)
    Ack(Ack),
    /// Test notification sinks (requires the API token)
    Alert {
        #[command(subcommand)]
        command: AlertCommand,
    },
    /// Publish incident notices on the status page (changes require a token)
    ///
    /// Example: roundsman notice post "Checkout fails" --text "We are investigating."
    Notice {
        #[command(subcommand)]
        command: crate::notice::NoticeCommand,
    },
    /// Simulate a cluster and report detection times, false alarms and traffic
    ///
    /// The simulation runs the real node logic with a virtual clock and network, and sends no
    /// network traffic. Nodes are named n1, n2, and so on; targets are named t1, t2, and so on.
    /// Times are measured from the start of the simulation.
    ///
    /// The output is deterministic. The exit status is 0 if all invariants held, 1 if an invariant
    /// was violated, and 2 if the input is invalid.
    Simulate(Simulate),
    /// Back up a node's data to a file (requires the API token)
    ///
    /// The node keeps running during the backup. An existing file is replaced only after the new
    /// backup is complete. The backup may contain target credentials.
    Backup(Backup),
    /// Restore a backup into the data directory of a stopped node
    ///
    /// The restore is atomic. When the node rejoins its cluster, it receives newer changes from the
    /// other nodes. The exit status is 2 if the file is not a complete backup.
    Restore(Restore),
    /// Generate a cluster key and print it as one line for the key file
    Keygen,
    /// Print a shell completion script
    Completions {
        /// Shell to generate the script for
        #[arg(value_enum)]
        shell: clap_complete::Shell,
    },
    /// Print the man page (view it with `roundsman man | man -l -`)
    Man,
}

impl Command {
    /// Whether the subcommand acts on one specific node, so that failing over would be wrong.
    pub(crate) const fn is_for_one_node(&self) -> bool {
        matches!(
            self,
            Self::Reload { .. } | Self::Drain | Self::Leave | Self::Backup(_)
        )
    }
}

/// Arguments of `diff`.
#[derive(Debug, Args)]
pub(crate) struct Diff {
    /// Path of the new config file or directory
    pub(crate) config: PathBuf,

    /// Run the new and changed checks once from this machine, without alerts, and compare the
    /// results with the current states
    #[arg(long)]
    pub(crate) probe: bool,

    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
}

/// Arguments of `silence`.
#[derive(Debug, Args)]
pub(crate) struct Silence {
    #[command(subcommand)]
    pub(crate) command: Option<SilenceCommand>,

    /// Targets to silence [default: all targets that match --label]
    pub(crate) target: Vec<String>,

    /// Silence only targets with this label (can be repeated)
    #[arg(long, value_name = "KEY=VALUE", value_parser = pair)]
    pub(crate) label: Vec<(String, String)>,

    /// Duration of the silence, such as 30m or 2h
    #[arg(long = "for", value_name = "DURATION", value_parser = crate::silence::span)]
    pub(crate) span: Option<Duration>,

    /// Start time, such as 2026-12-24T22:00:00Z [default: now]
    #[arg(long, value_name = "TIME", value_parser = humantime::parse_rfc3339_weak)]
    pub(crate) from: Option<SystemTime>,

    /// Reason for the silence
    #[arg(long, value_name = "TEXT")]
    pub(crate) why: Option<String>,

    /// Author of the silence, shown after the name of a named token [default: $USER]
    #[arg(long, value_name = "NAME")]
    pub(crate) by: Option<String>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum SilenceCommand {
    /// List active and upcoming silences and maintenance windows
    List {
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// End a silence
    End {
        /// ID of the silence, as shown by `silence list`
        id: String,
    },
}

/// Arguments of `ack`.
#[derive(Debug, Args)]
pub(crate) struct Ack {
    /// Name of the target
    pub(crate) target: String,

    /// Comment to attach to the acknowledgement
    #[arg(long, value_name = "TEXT")]
    pub(crate) why: Option<String>,

    /// Author of the acknowledgement, shown after the name of a named token [default: $USER]
    #[arg(long, value_name = "NAME")]
    pub(crate) by: Option<String>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum AlertCommand {
    /// Send a test notification to a sink
    Test {
        /// Name of the sink in the config file
        sink: String,
    },
}

/// Arguments of `backup`.
#[derive(Debug, Args)]
pub(crate) struct Backup {
    /// Output file, or `-` for standard output
    pub(crate) file: PathBuf,

    /// Back up the data directory of a stopped node instead of using the API
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
}

/// Arguments of `restore`.
#[derive(Debug, Args)]
pub(crate) struct Restore {
    /// Backup file created by `roundsman backup`
    pub(crate) file: PathBuf,

    /// Data directory of the node
    #[arg(long, value_name = "DIR", default_value = agent::DATA_DIR)]
    pub(crate) data_dir: PathBuf,

    /// Restore even if a store file exists. The existing file is renamed and kept
    #[arg(long)]
    pub(crate) force: bool,
}

/// Parses a `KEY=VALUE` label.
pub(crate) fn pair(text: &str) -> Result<(String, String), String> {
    let pair = text.split_once('=').filter(|(key, _)| !key.is_empty());
    let pair = pair.map(|(key, value)| (key.to_owned(), value.to_owned()));
    pair.ok_or_else(|| "expected KEY=VALUE".to_owned())
}

/// Arguments of `owners`.
#[derive(Debug, Args)]
pub(crate) struct Owners {
    /// Comma-separated list of nodes, each as `NAME[=WEIGHT][@ZONE]`
    #[arg(long, value_name = "MEMBERS")]
    pub(crate) members: String,
    /// For targets with `from: [ZONES]`: consider only the nodes of these comma-separated zones
    #[arg(long, value_name = "ZONES", value_delimiter = ',')]
    pub(crate) from: Vec<String>,
    /// For targets with `from: { each: ... }`: print the owners of the check from this zone
    #[arg(long, value_name = "ZONE", conflicts_with = "from")]
    pub(crate) each: Option<String>,
    /// Target names [default: read from standard input, one per line]
    pub(crate) targets: Vec<String>,
    /// Print a JSON array of objects with the fields `target` and `owners`
    #[arg(long)]
    pub(crate) json: bool,
    /// Print only the number of targets that each node would own
    #[arg(long, conflicts_with = "json")]
    pub(crate) summary: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Run {
    /// Path of the config file. Without one, the node checks only itself
    pub(crate) config: Option<PathBuf>,

    /// Reload the config when it or a secret, certificate or key file that it refers to changes
    #[arg(long, requires = "config")]
    pub(crate) auto_reload: bool,

    /// Directory that stores target states and the targets created through the API
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,

    /// Listen address of the HTTP API and web UI; overrides the config file
    #[arg(long, value_name = "ADDR")]
    pub(crate) listen: Option<SocketAddr>,

    /// Listen address for cluster traffic; overrides the config file
    #[arg(long, value_name = "ADDR", value_parser = Address::parse_listen)]
    pub(crate) cluster_listen: Option<Address>,

    /// Address at which other nodes reach this node; overrides the config file
    #[arg(long, value_name = "HOST[:PORT]", value_parser = Address::parse_advertised)]
    pub(crate) cluster_advertise: Option<Address>,

    /// Comma-separated addresses of nodes to join; overrides the config file
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    pub(crate) join: Vec<Address>,

    /// Name of this node; overrides the config file
    #[arg(long, value_name = "NAME")]
    pub(crate) node: Option<String>,

    /// Highest wire protocol version to use, to allow a rollback to an older release
    #[arg(long, value_name = "N", hide = true, value_parser = wire_version())]
    pub(crate) wire_version: Option<u8>,
}

#[derive(Debug, Args)]
pub(crate) struct Check {
    #[arg(value_name = "URL | CONFIG NAME", required = true, num_args = 1.., help = check_input_help())]
    pub(crate) what: Vec<String>,

    /// Timeout for a URL check. Targets from a config file use their configured timeout
    #[arg(long, value_name = "DURATION", default_value = "2s", value_parser = humantime::parse_duration)]
    pub(crate) timeout: Duration,

    /// Print JSON: one result for a URL, or {"items": […]} for targets from a config file
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Status {
    /// List only targets in these states (comma-separated)
    #[arg(long, value_delimiter = ',', value_parser = states())]
    pub(crate) state: Vec<State>,

    /// List only targets with this label (can be repeated)
    #[arg(long, value_name = "KEY=VALUE", value_parser = label)]
    pub(crate) label: Vec<String>,

    /// List only targets in this group
    #[arg(long)]
    pub(crate) group: Option<String>,

    /// Print a JSON object with the fields `version`, `coverage` and `items`
    #[arg(long)]
    pub(crate) json: bool,

    /// Exit with status 3 if a listed target is in one of these states (comma-separated)
    #[arg(long, value_name = "STATE", value_delimiter = ',', value_parser = states())]
    pub(crate) fail_on: Vec<State>,
}

/// Arguments of `uptime`.
#[derive(Debug, Args)]
pub(crate) struct Uptime {
    /// Target names [default: all targets]
    pub(crate) targets: Vec<String>,

    /// Length of the reporting period, which ends now (5m to 365d)
    #[arg(long, value_name = "DURATION", default_value = "30d")]
    pub(crate) over: String,

    /// Show only targets in this group
    #[arg(long, conflicts_with = "targets")]
    pub(crate) group: Option<String>,

    /// Show only targets with this label (can be repeated)
    #[arg(long, value_name = "KEY=VALUE", value_parser = label, conflicts_with = "targets")]
    pub(crate) label: Vec<String>,

    /// Print a JSON object with the field `items`
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Debug, Args)]
pub(crate) struct Events {
    /// Keep running and print new events as they occur
    #[arg(long)]
    pub(crate) follow: bool,

    /// Print one JSON object per line
    #[arg(long)]
    pub(crate) json: bool,
}

/// Arguments of `simulate`.
#[derive(Debug, Args)]
pub(crate) struct Simulate {
    /// Number of nodes
    #[arg(long, value_name = "N", default_value_t = 5)]
    pub(crate) nodes: u32,

    /// Number of targets
    #[arg(long, value_name = "N", default_value_t = 100)]
    pub(crate) targets: u32,

    /// Simulated duration
    #[arg(long = "for", value_name = "DURATION", default_value = "10m", value_parser = humantime::parse_duration)]
    pub(crate) span: Duration,

    /// Random seed
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub(crate) seed: u64,

    /// Packet loss between nodes, in percent with at most one decimal place
    #[arg(long, value_name = "PERCENT", default_value = "0")]
    pub(crate) loss: String,

    /// Kill a node, as `kill -9` does. `2@60s` kills node 2 at 60s; `2@60s-90s` also restarts it at
    /// 90s (can be repeated)
    #[arg(long, value_name = "NODE@TIME[-TIME]")]
    pub(crate) kill: Vec<String>,

    /// Partition the network between nodes, as in `1,2/3-5@60s-120s`. If you specify only one side,
    /// it is separated from all other nodes. All nodes can still reach all targets (can be
    /// repeated)
    #[arg(long, value_name = "NODES[/NODES…]@TIME-TIME")]
    pub(crate) partition: Vec<String>,

    /// Put nodes into a zone, as in `eu=1-3`; every node then needs one. The report lists the
    /// notifications, and --loss applies only between zones (can be repeated)
    #[arg(long, value_name = "NAME=NODES")]
    pub(crate) zone: Vec<String>,

    /// Round-trip time between zones [default: 100ms]
    #[arg(long, value_name = "DURATION", requires = "zone", value_parser = humantime::parse_duration)]
    pub(crate) zone_rtt: Option<Duration>,

    /// Check all targets only from these zones, as `from: [eu, us]` does
    #[arg(long, value_name = "ZONES", requires = "zone", conflicts_with_all = ["each", "down_if"])]
    pub(crate) from: Option<String>,

    /// Check all targets from each of these zones, or from `all`. Every second outage then affects
    /// only one zone
    #[arg(long, value_name = "ZONES", requires = "zone")]
    pub(crate) each: Option<String>,

    /// The zones that must see a failure for a target to be down [default: majority]
    #[arg(long, value_name = "RULE", requires = "each", value_parser = health::DownIf::ALL.map(health::DownIf::name))]
    pub(crate) down_if: Option<String>,

    /// Disconnect a zone from the other zones, the targets and the sink, as in `ap@2m-5m` (can be
    /// repeated)
    #[arg(long, value_name = "ZONE@TIME-TIME", requires = "zone")]
    pub(crate) disconnect: Vec<String>,

    /// Number of targets that have one outage. An outage lasts about a minute at the default
    /// interval [default: 20% of the targets, if the simulation is long enough]
    #[arg(long, value_name = "N")]
    pub(crate) outages: Option<u32>,

    /// Check interval
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = humantime::parse_duration)]
    pub(crate) interval: Duration,

    /// Check timeout [default: 2s or the interval, whichever is shorter]
    #[arg(long, value_name = "DURATION", value_parser = humantime::parse_duration)]
    pub(crate) timeout: Option<Duration>,

    /// Number of consecutive failures that mark a target as down
    #[arg(long, value_name = "N", default_value_t = 3)]
    pub(crate) fall: u16,

    /// Number of consecutive successes that mark a target as up
    #[arg(long, value_name = "N", default_value_t = 2)]
    pub(crate) rise: u16,

    /// Number of other nodes that probe a failing target before it is marked as down
    #[arg(long, value_name = "N", default_value_t = 2)]
    pub(crate) confirm: u8,

    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,

    /// Inject a bug into every node to demonstrate an invariant violation
    #[arg(long, value_name = "NAME", hide = true)]
    pub(crate) mutation: Option<String>,
}

/// Built at run time so that it lists the schemes of every registered probe kind.
fn check_input_help() -> String {
    format!(
        "A URL, or a config file followed by the names of the targets to check. The URL must start with {}",
        probes::Probe::schemes()
    )
}

fn states() -> impl TypedValueParser<Value = State> {
    PossibleValuesParser::new(State::ALL.map(State::name))
        .map(|name| State::from_name(&name).expect("the parser accepts only state names"))
}

fn wire_version() -> impl TypedValueParser<Value = u8> {
    clap::value_parser!(u8).range(i64::from(health::WIRE_OLDEST)..=i64::from(health::WIRE))
}

fn label(text: &str) -> Result<String, String> {
    pair(text).map(|_| text.to_owned())
}

/// The tool whose configuration is imported.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum Origin {
    /// Gatus YAML config
    Gatus,
    /// Uptime Kuma database (kuma.db), data directory or JSON backup
    Kuma,
    /// blackbox_exporter module file
    Blackbox,
    /// Prometheus scrape configs
    Prometheus,
}
