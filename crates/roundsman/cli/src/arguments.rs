//! The global options and the list of subcommands. The doc comments are the `--help` text.
//!
//! A subcommand with several options declares them in its own module.

use std::path::PathBuf;

use clap::{Parser, Subcommand, ValueEnum};
use tracing_subscriber::filter::Targets;

use crate::commands;
use crate::options::{NodeAddress, ReadFlag};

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
    #[command(alias = "start")]
    Run(commands::run::Run),
    /// Print a link that signs a browser in to the web UI (requires a token)
    ///
    /// The link works once, within an hour. The session has the role of the token, and ends after
    /// 30 days without use.
    SignIn {
        /// Print an invitation for the person with this name instead, valid for 7 days. It replaces
        /// the person's earlier one (requires the role admin)
        name: Option<String>,
    },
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
        #[command(flatten)]
        read: ReadFlag,
    },
    /// Print a JSON Schema of the config file, for completion and validation in editors
    Schema,
    /// Show what a config file would change in the running cluster (requires the API token)
    ///
    /// Nothing is changed. The exit status is 0 if there are no differences, 1 if the request
    /// failed, 2 if the node would refuse the file, 3 if there are differences, and 4 if --probe
    /// found a failing check whose target is not already down.
    Diff(commands::diff::Diff),
    /// Convert the configuration of another monitoring tool, or a list of addresses
    ///
    /// The converted config is written to standard output. Settings that cannot be converted
    /// exactly are listed on standard error. The exit status is 2 if the result is not a valid
    /// config.
    ///
    /// With --apply, the items are saved on a running node instead, where they can be edited. Items
    /// that already exist are left as they are. The exit status is 1 if an item cannot be saved.
    Import(commands::import::Import),
    /// Print the targets, sinks, windows and pages of a node as one config file (requires the API token)
    ///
    /// What the file lacks is listed on standard error and in its first comment. To save all data of a
    /// node, use `roundsman backup`.
    Export {
        /// Include passwords and tokens. Otherwise each becomes an environment variable
        #[arg(long)]
        secrets: bool,
    },
    /// Add a target to a running node (requires the API token)
    #[command(after_help = "Example: roundsman add https://shop.example/health --name shop")]
    Add(commands::targets::Add),
    /// Delete targets that are not from a config file (requires the API token)
    Delete {
        /// Names of targets
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
    },
    /// Check an address or configured targets once and print the duration of each phase
    ///
    /// No running node is needed. The exit status is 0 if all checks passed, 1 if any check did not
    /// pass, and 2 if the input is invalid.
    ///
    /// Example addresses: `example.org`, `HOST:PORT`, `https://example.com/health`, `tcp://HOST:PORT`, `tls://HOST`,
    /// `dns://SERVER/NAME`, `icmp://HOST`, `domain://NAME`, `grpc://HOST:PORT/SERVICE`
    Check(commands::check::Check),
    /// List targets and their states, failing targets first
    ///
    /// The exit status is 1 if the node is unreachable or a named target does not exist. With
    /// --fail-on, it is 2 if no target matches --group and --label, and 3 if a listed target is in
    /// one of the specified states.
    #[command(alias = "list")]
    Status(commands::status::Status),
    /// Show uptime and latency statistics
    ///
    /// Any node can report on all targets. Pauses, maintenance windows and periods without check
    /// results count as neither uptime nor downtime.
    Uptime(commands::uptime::Uptime),
    /// Report uptime, downtime and incidents for a month or a range of dates
    ///
    /// The figures are shown without and with maintenance, and are marked if they are incomplete.
    /// Deleted targets are included. The exit status is 2 if the input is invalid.
    ///
    /// Example: roundsman report --month 2026-11 --by group --objective 99.9 --format csv
    Report(commands::report::Report),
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
    Owners(commands::owners::Owners),
    /// Print state changes, oldest first
    Events(commands::events::Events),
    /// Show outages, gaps, and lost nodes, zones and uplinks, newest first
    ///
    /// For one target or with --full, this also prints what each node saw, who was notified and who acknowledged.
    /// With an API token, it prints the start of the first failing response.
    ///
    /// Example: roundsman incidents shop --since 12h
    Incidents(commands::incidents::Incidents),
    /// Show who changed what, or restore an earlier version
    ///
    /// Requires an API token with the role `operate` or `admin`.
    ///
    /// Example: roundsman changes shop
    Changes(commands::changes::Changes),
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
    /// If an alert was sent before the silence began, its recovery is still sent. A target that fails
    /// again after the silence has ended triggers an alert.
    ///
    /// Example: roundsman silence shop --for 2h --why "disk replacement"
    #[command(args_conflicts_with_subcommands = true)]
    Silence(commands::silence::Silence),
    /// List active and upcoming silences and maintenance windows
    Silences {
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Stop checking targets on all nodes (requires the API token)
    ///
    /// Works for targets from the config file, discovery and the API. A pause by label also applies
    /// to targets that appear later.
    ///
    /// Example: roundsman pause --label team=db --for 2h --why "database upgrade"
    Pause(commands::pause::Pause),
    /// Check paused targets again (requires the API token)
    Resume(commands::pause::Selection),
    /// List the pauses that were set with `pause`
    Pauses {
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Acknowledge alerts to stop repeat notifications (requires the API token)
    Ack(commands::ack::Ack),
    /// Test notification sinks (requires the API token)
    Alert {
        #[command(subcommand)]
        command: commands::silence::AlertCommand,
    },
    /// Publish incident notices on the status page (changes require a token)
    ///
    /// Example: roundsman notice post "Checkout fails" --text "We are investigating."
    Notice {
        #[command(subcommand)]
        command: commands::notice::NoticeCommand,
    },
    /// List the notices of the status page, open ones first
    Notices {
        /// Print JSON, including all updates
        #[arg(long)]
        json: bool,
    },
    /// Simulate a cluster and report detection times, false alarms and traffic
    ///
    /// The simulation runs the real node logic with a virtual clock and network, and sends no
    /// network traffic. Nodes are named n1, n2, and so on; targets are named t1, t2, and so on.
    /// Times are measured from the start of the simulation.
    ///
    /// The output is deterministic. The exit status is 0 if all invariants held, 1 if an invariant
    /// was violated, and 2 if the input is invalid.
    Simulate(commands::simulate::Simulate),
    /// Back up a node's data to a file (requires the API token)
    ///
    /// The node keeps running during the backup. An existing file is replaced only after the new
    /// backup is complete. The backup may contain target credentials.
    Backup(commands::backup::Backup),
    /// Restore a backup into the data directory of a stopped node
    ///
    /// The restore is atomic. When the node rejoins its cluster, it receives newer changes from the
    /// other nodes. The exit status is 2 if the file is not a complete backup.
    Restore(commands::backup::Restore),
    /// Print a random value to use as a cluster key or an API token
    Keygen,
    /// Print a shell completion script
    ///
    /// The script for Bash also completes the names of targets, which it requests from the node.
    Completions {
        /// Shell to generate the script for
        #[arg(value_enum)]
        shell: clap_complete::Shell,
        /// Print the names of targets that complete WORD at the end of LINE. The script calls this
        #[arg(long, hide = true, num_args = 2, allow_hyphen_values = true, value_names = ["LINE", "WORD"])]
        names: Vec<String>,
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

#[cfg(test)]
mod tests {
    use std::path::Path;

    use clap::CommandFactory;

    use super::Arguments;

    #[test]
    fn the_command_reference_is_current() {
        let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs/reference/cli.md");
        testkit::command_reference::assert_current(Arguments::command(), &page);
    }
}
