//! The config keys of the `exec` probe.

use config_reader::check::Check;
use config_reader::decode::Decoder;
use config_reader::export::{Object, put, put_if};
use config_reader::yaml::{Kind, Node};
use health::redact::{self, HIDDEN, hide};
use serde_json::json;

use super::Exec;

/// The maximum length of a command, counting the program and each argument.
const PARTS_MAX: usize = 100;

/// A command, or a mapping with one.
pub(super) fn parse(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Exec> {
    if !matches!(node.kind, Kind::Map(_)) {
        let command = command(decoder, node)?;
        return Some(Exec {
            command,
            fail_on_warning: false,
        });
    }
    let mut fields = decoder.fields("'exec'", node)?;
    let command = fields
        .require(decoder, "command")
        .take("command")
        .and_then(|node| command(decoder, node));
    let fail_on_warning = fields.read(decoder, "fail_on_warning", Decoder::boolean);
    fields.finish(decoder, &[]);
    Some(Exec {
        command: command?,
        fail_on_warning: fail_on_warning.unwrap_or(false),
    })
}

/// A string for the shell, or a list of a program and its arguments.
fn command(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Box<[Box<str>]>> {
    let at = node.at;
    let parts = decoder.one_or_more("command", node)?;
    if parts.len() > PARTS_MAX {
        let message = format!("'command' has {} items (limit: {PARTS_MAX})", parts.len());
        decoder.error(at, message);
        return None;
    }
    let texts = parts
        .iter()
        .map(|part| decoder.text("command", part, Check::ANY));
    let texts: Option<Box<[Box<str>]>> = texts.collect();
    let texts = texts?;
    if texts
        .first()
        .is_none_or(|program| program.trim().is_empty())
    {
        decoder.error(at, "'command' must start with a program");
        return None;
    }
    let arguments = texts[0].split_once(' ').map(|(_, arguments)| arguments);
    if arguments == Some(HIDDEN) || texts.iter().any(|part| **part == *HIDDEN) {
        decoder.error(
            at,
            "'***' is the placeholder for hidden arguments; use the real values or ${NAME}",
        );
        return None;
    }
    Some(texts)
}

pub(super) fn to_json(exec: &Exec) -> Object {
    let mut out = Object::new();
    let part = |(at, part): (usize, &str)| match (at, redact::program(part)) {
        (0, program) if program == part => program.to_owned(),
        (0, program) => format!("{program} {HIDDEN}"),
        _ if is_option(part) => part.to_owned(),
        _ => hide(part).to_owned(),
    };
    let parts: Vec<String> = exec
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
    put_if(&mut out, "fail_on_warning", exec.fail_on_warning, false);
    out
}

/// Whether an argument is the name of an option without a value, such as `-w` or `--host`.
fn is_option(argument: &str) -> bool {
    match argument.strip_prefix("--") {
        Some(name) => name.bytes().all(|b| b.is_ascii_lowercase() || b == b'-'),
        None => argument.len() == 2 && argument.starts_with('-'),
    }
}
