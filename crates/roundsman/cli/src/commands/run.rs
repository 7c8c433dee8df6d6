//! Subcommands that read a config file: `run` and `validate`.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use agent::storage::disk::AdmissionError;
use agent::telemetry::log::Log;
use clap::Args;
use clap::builder::{BoolishValueParser, TypedValueParser};
use config::PartialConfig;
use transport::Address;

use crate::failure::Failure;
use crate::node::{self, EarlySignals, RunError, RunOptions};
use crate::options::{DockerFlag, ReadFlag};
use crate::out;

#[derive(Debug, Args)]
pub(crate) struct Run {
    /// Path of the config file. Without one, the node checks only itself
    config: Option<PathBuf>,

    /// Reload the config when it or a secret, certificate or key file that it refers to changes
    #[arg(long, requires = "config")]
    auto_reload: bool,

    /// Directory that stores target states and the targets created through the API
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,

    /// Listen address of the HTTP API and web UI; overrides the config file
    #[arg(long, value_name = "ADDR")]
    listen: Option<SocketAddr>,

    /// Listen address for cluster traffic; overrides the config file
    #[arg(long, value_name = "ADDR", value_parser = Address::parse_listen)]
    cluster_listen: Option<Address>,

    /// Address at which other nodes reach this node; overrides the config file
    #[arg(long, value_name = "HOST[:PORT]", value_parser = Address::parse_advertised)]
    cluster_advertise: Option<Address>,

    /// Comma-separated addresses of nodes to join; overrides the config file
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    join: Vec<Address>,

    /// Name of this node; overrides the config file
    #[arg(long, value_name = "NAME")]
    node: Option<String>,

    #[command(flatten)]
    read: ReadFlag,

    #[command(flatten)]
    docker: DockerFlag,

    /// Monitor all containers of this node's Docker daemons, without a source in the config file
    #[arg(long, env = "ROUNDSMAN_DOCKER_SD", hide_env_values = true, value_parser = BoolishValueParser::new())]
    docker_sd: bool,

    /// Announce the wire version of another release, for tests
    #[arg(long, value_name = "N", hide = true)]
    announced_wire: Option<u8>,

    /// Lower the store's limit on origins, for tests
    #[arg(long, value_name = "N", hide = true, value_parser = origin_limit())]
    origin_limit: Option<u16>,
}

fn origin_limit() -> impl TypedValueParser<Value = u16> {
    let most = i64::try_from(health::ClusterConfig::ORIGINS_MAX).expect("the limit is small");
    clap::value_parser!(u16).range(1..=most)
}

pub(crate) fn run(run: &Run, signals: EarlySignals, log: Option<Log>) -> Result<(), Failure> {
    let options = RunOptions {
        config: run.config.clone(),
        auto_reload: run.auto_reload,
        data_dir: run.data_dir.clone(),
        listen: run.listen,
        cluster_listen: run.cluster_listen.clone(),
        cluster_advertise: run.cluster_advertise.clone(),
        join: run.join.clone(),
        node: run.node.clone(),
        opens_reads_by_default: run.read.is_open(),
        docker: run.docker.daemons(),
        docker_sd: run.docker_sd,
        wire: run.announced_wire,
        origin_limit: run.origin_limit.map(usize::from),
        signals,
        log,
    };
    crate::memory::release_periodically();
    node::run(options).map_err(failure)?;
    Ok(())
}

fn failure(error: RunError) -> Failure {
    match error {
        RunError::Config(faults) => Failure::Config(faults),
        RunError::Name(_)
        | RunError::Open(_)
        | RunError::Target(_)
        | RunError::Reset(AdmissionError::OldStore { .. } | AdmissionError::OldLabel { .. })
        | RunError::MissingDaemon
        | RunError::SourceNameTaken(_)
        | RunError::MissingJoinName
        | RunError::MissingListen => Failure::Input(error.to_string()),
        other => Failure::Other(other.to_string()),
    }
}

/// Validates a config file and prints its errors and warnings.
pub(crate) fn validate(
    path: &Path,
    no_secrets: bool,
    is_strict: bool,
    read: &ReadFlag,
) -> Result<(), Failure> {
    let loaded = if no_secrets {
        config::load_without_secrets(path)
    } else {
        config::load(path).map(|config| PartialConfig {
            config,
            unchecked: Vec::new(),
        })
    };
    let loaded = loaded.map_err(Failure::Config)?;
    let config = &loaded.config;
    node::check(config).map_err(failure)?;

    let targets = match config.targets.len() {
        1 => "1 target".to_owned(),
        many => format!("{many} targets"),
    };
    let mut count = 0;
    if let Some(modules) = &config.probe_modules {
        count += modules.warnings.len();
        for warning in &modules.warnings {
            out::print_line(warning.to_string());
        }
    }
    out::print_line(format!("{}: valid, {targets}", path.display()));

    if let Err(error) = node::check_complete(config) {
        out::print_line(format!(
            "`run` needs command-line options for this file: {error}"
        ));
    }

    let now = net::clock::Clock::start().wall();
    match loaded.warnings(now) {
        Some(warnings) => {
            count += warnings.len();
            let lines = warnings.into_iter().chain(config.next_windows(now));
            lines.for_each(out::print_line);
        }
        None => out::print_line(
            "not checked: routing, dependencies and maintenance times, which depend on variables",
        ),
    }

    // `--strict` does not count this, because a node may be read-only on purpose.
    if let Some(note) = config.write_access_note() {
        out::print_line(note);
    }
    // Nor does it count this, because the jobs may send a reader's credentials, and the Access page may open reads.
    if let Some(note) = config.missing_tokens_note(read.is_open()) {
        out::print_line(note);
    }

    for unchecked in &loaded.unchecked {
        out::print_line(unchecked.to_string());
    }

    if is_strict && count > 0 {
        Err(Failure::Input(
            "the config has warnings, which --strict rejects".to_owned(),
        ))
    } else {
        Ok(())
    }
}
