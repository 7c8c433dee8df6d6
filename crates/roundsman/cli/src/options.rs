//! The options and value parsers that several subcommands share. The doc comments of fields are the
//! `--help` text.

use std::path::PathBuf;

use clap::Args;
use probes::docker::Daemons;

/// The Docker daemons that a command may query.
#[derive(Debug, Args)]
pub(crate) struct DockerFlag {
    /// Socket of a Docker or Podman daemon, or tcp://HOST:PORT of a socket proxy; overrides the config
    /// file. Separate several with commas, and name them
    #[arg(
        long,
        value_name = "[NAME=]ADDRESS",
        env = "ROUNDSMAN_DOCKER",
        hide_env_values = true
    )]
    docker: Option<Daemons>,
}

impl DockerFlag {
    pub(crate) fn daemons(&self) -> Daemons {
        self.docker.clone().unwrap_or_default()
    }
}

/// Who may read if neither the config file nor the Access page decides.
#[derive(Debug, Args)]
pub(crate) struct ReadFlag {
    /// Who may read if neither api.read nor the Access page decides
    #[arg(
        long,
        value_name = "WHO",
        value_enum,
        default_value_t,
        env = "ROUNDSMAN_READ",
        hide_env_values = true
    )]
    default_read: Readers,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
enum Readers {
    // Compose passes on a variable that is not set as empty text.
    #[default]
    #[value(alias = "")]
    Tokens,
    Open,
}

impl ReadFlag {
    pub(crate) fn is_open(&self) -> bool {
        self.default_read == Readers::Open
    }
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

    /// File that contains the API token; overrides $ROUNDSMAN_TOKEN [default: the token file of a
    /// node on this machine]
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) token_file: Option<PathBuf>,
}

/// Parses a `KEY=VALUE` label.
pub(crate) fn pair(text: &str) -> Result<(String, String), String> {
    let pair = text.split_once('=').filter(|(key, _)| !key.is_empty());
    let pair = pair.map(|(key, value)| (key.to_owned(), value.to_owned()));
    pair.ok_or_else(|| "expected KEY=VALUE".to_owned())
}

/// Validates a `KEY=VALUE` label, and keeps it in that form.
pub(crate) fn label(text: &str) -> Result<String, String> {
    pair(text).map(|_| text.to_owned())
}
