//! The `exec` probe: a program whose exit status follows the Nagios plugin convention.

mod codec;
mod config;
pub(crate) mod run;
#[cfg(test)]
mod tests;

use base::wire::{DecodeError, Reader, Writer};
use config_reader::decode::Decoder;
use config_reader::export::Object;
use config_reader::yaml::Node;
use health::redact;
use net::connect::ConnectOptions;
use net::trace::ProbeError;

use crate::prepare::{NO_CONNECTION, Preparer};
use crate::{ProbeKind, Run};

/// A program whose exit status follows the Nagios convention: 0 is OK, 1 is a warning, 3 is
/// unknown, and any other status is a failure.
#[derive(Clone, PartialEq, Eq)]
pub struct Exec {
    /// The program and its arguments, which may contain `${…}`. A single string is run by the
    /// shell.
    pub command: Box<[Box<str>]>,
    /// Whether a warning fails the check.
    pub fail_on_warning: bool,
}

impl std::fmt::Debug for Exec {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Exec")
            .field(
                "program",
                &self.command.first().map(|first| redact::program(first)),
            )
            .finish_non_exhaustive()
    }
}

impl ProbeKind for Exec {
    const NAME: &'static str = "exec";
    const TAGS: &'static [u64] = &[16];
    const IS_LOCAL: bool = true;

    type Prepared = Box<run::PreparedExec>;

    fn parse(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Self> {
        config::parse(decoder, node)
    }

    fn to_json(&self) -> Object {
        config::to_json(self)
    }

    fn encode(&self, w: &mut Writer) {
        codec::encode(w, self);
    }

    fn decode(r: Reader<'_>) -> Result<Self, DecodeError> {
        codec::decode(r)
    }

    fn address(&self) -> &str {
        self.command.first().map_or("", |it| redact::program(it))
    }

    fn reads_files(&self) -> bool {
        false
    }

    fn prepare(&self, preparer: &mut Preparer<'_>) -> Option<(ConnectOptions, Self::Prepared)> {
        if !preparer.is_trusted {
            preparer.error("'exec' is allowed only for targets of the config file".to_owned());
            return None;
        }
        let command = self.command.iter().map(|part| preparer.expanded(part));
        let command: Box<[String]> = command.collect::<Option<_>>()?;
        for (at, (written, part)) in self.command.iter().zip(&command).enumerate() {
            preparer.hide_variables(written);
            preparer.secrets.text(part);
            preparer
                .secrets
                .option(part, command.get(at + 1).map_or("", |next| next));
        }
        let prepared = run::PreparedExec {
            target: preparer.target.into(),
            command,
            fail_on_warning: self.fail_on_warning,
        };
        Some((NO_CONNECTION, Box::new(prepared)))
    }

    async fn run(run: &Run<'_>, prepared: &Self::Prepared) -> Result<(), ProbeError> {
        run::run(run, prepared).await
    }
}
