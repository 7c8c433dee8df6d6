//! Subcommand errors and their exit statuses.

use std::process::ExitCode;

use config_reader::error::ConfigError;

#[derive(Debug)]
pub(crate) enum Failure {
    /// Invalid input: exit status 2.
    Input(String),
    /// Invalid config: exit status 2, one line per error.
    Config(Vec<ConfigError>),
    /// Any other error: exit status 1.
    Other(String),
}

impl Failure {
    pub(crate) fn lines(&self) -> impl Iterator<Item = String> {
        match self {
            Self::Input(text) | Self::Other(text) => vec![format!("roundsman: {text}")],
            Self::Config(errors) => errors.iter().map(ToString::to_string).collect(),
        }
        .into_iter()
    }

    /// The exit status, which is part of the public interface.
    pub(crate) fn code(&self) -> ExitCode {
        match self {
            Self::Input(_) | Self::Config(_) => ExitCode::from(2),
            Self::Other(_) => ExitCode::from(1),
        }
    }
}
