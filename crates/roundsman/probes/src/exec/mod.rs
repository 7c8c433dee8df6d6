//! The `exec` probe: a program that passes if it exits with status 0.

pub(crate) mod run;
#[cfg(test)]
mod tests;

use base::wire::{DecodeError, Reader, Writer};
use config_reader::{Check, Decoder, Kind, Node, Object, message, put, term};
use model::codec::put_flag;
use model::redact::{self, HIDDEN, hide};
use net::{ConnectOptions, ProbeError};
use serde_json::json;

use crate::prepare::NO_CONNECTION;
use crate::profile::Address;
use crate::{Preparer, ProbeKind, Run};

/// The maximum length of a command, counting the program and each argument.
const PARTS_MAX: usize = 100;

/// A program whose exit status is the result: 0 passes, 3 is unknown as for a Nagios plugin, and any
/// other status is a failure.
#[derive(Clone, PartialEq, Eq)]
pub struct Exec {
    /// The program and its arguments, which may contain `${…}`. A single string is run by the
    /// shell.
    pub command: Box<[Box<str>]>,
    /// Whether exit status 1, a Nagios plugin's warning, fails the check.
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
    const SCHEMA: &'static str = include_str!("schema.yaml");
    const LABEL: Option<&'static str> = None;
    const ADDRESS: Option<Address> = None;
    const IS_LOCAL: bool = true;

    type Prepared = Box<run::PreparedExec>;

    /// A command, or a mapping with one.
    fn parse(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Self> {
        if !matches!(node.kind, Kind::Map(_)) {
            let command = command(decoder, node)?;
            return Some(Self {
                command,
                fail_on_warning: true,
            });
        }
        let mut fields = decoder.fields(term::key("exec"), node)?;
        let command = fields
            .require(decoder, "command")
            .take("command")
            .and_then(|node| command(decoder, node));
        let fail_on_warning = fields.read(decoder, "fail_on_warning", Decoder::boolean);
        fields.finish(decoder, &[]);
        Some(Self {
            command: command?,
            fail_on_warning: fail_on_warning.unwrap_or(true),
        })
    }

    fn to_json(&self) -> Object {
        let mut out = Object::new();
        let part = |(at, part): (usize, &str)| match (at, redact::program(part)) {
            (0, program) if program == part => program.to_owned(),
            (0, program) => format!("{program} {HIDDEN}"),
            _ if is_option(part) => part.to_owned(),
            _ => hide(part).to_owned(),
        };
        let parts: Vec<String> = self
            .command
            .iter()
            .map(|part| &**part)
            .enumerate()
            .map(part)
            .collect();
        match &parts[..] {
            [only] => put(&mut out, "command", only.as_str()),
            _ => put(&mut out, "command", json!(parts)),
        }
        if !self.fail_on_warning {
            put(&mut out, "fail_on_warning", false);
        }
        out
    }

    fn reveal(&self, json: &mut serde_json::Value) {
        json["command"] = match &self.command[..] {
            [only] => json!(only),
            all => json!(all),
        };
    }

    fn encode(&self, w: &mut Writer) {
        for part in &self.command {
            w.field_bytes(1, part.as_bytes());
        }
        put_flag(w, 2, self.fail_on_warning);
    }

    fn decode(mut r: Reader<'_>) -> Result<Self, DecodeError> {
        let mut command = Vec::new();
        let mut fail_on_warning = false;
        while let Some((tag, field)) = r.field()? {
            match tag {
                1 => command.push(field.rest_text()?.into()),
                2 => fail_on_warning = true,
                _ => {}
            }
        }
        Ok(Self {
            command: command.into(),
            fail_on_warning,
        })
    }

    fn address(&self) -> &str {
        self.command.first().map_or("", |it| redact::program(it))
    }

    fn reads_files(&self) -> bool {
        false
    }

    fn prepare(&self, preparer: &mut Preparer<'_>) -> Option<(ConnectOptions, Self::Prepared)> {
        if !preparer.is_trusted {
            return preparer.fail("'exec' is allowed only for targets of the config file");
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

/// A string for the shell, or a list of a program and its arguments.
fn command(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Box<[Box<str>]>> {
    let at = node.at;
    let parts = decoder.one_or_more("command", node)?;
    decoder.at_most(at, "command", parts.len(), "items", PARTS_MAX)?;
    let texts = parts
        .iter()
        .map(|part| decoder.text("command", part, Check::ANY));
    let texts: Option<Box<[Box<str>]>> = texts.collect();
    let texts = texts?;
    if texts
        .first()
        .is_none_or(|program| program.trim().is_empty())
    {
        let message = message!("{} must start with a program", term::key("command"));
        return decoder.fail(at, message);
    }
    let arguments = texts[0].split_once(' ').map(|(_, arguments)| arguments);
    if arguments == Some(HIDDEN) || texts.iter().any(|part| **part == *HIDDEN) {
        return decoder.fail(
            at,
            "'***' is the placeholder for hidden arguments; use the real values",
        );
    }
    Some(texts)
}

/// Whether an argument is the name of an option without a value, such as `-w` or `--host`.
fn is_option(argument: &str) -> bool {
    match argument.strip_prefix("--") {
        Some(name) => name.bytes().all(|b| b.is_ascii_lowercase() || b == b'-'),
        None => argument.len() == 2 && argument.starts_with('-'),
    }
}
