//! The config keys and the JSON form of the `http_steps` probe.

use config_reader::expand::expand;
use config_reader::{
    Check, Decoder, Kind, Node, Object, escape, is_token, message, put, put_if, put_object,
    put_some, quote, term,
};
use serde_json::Value;

use super::{Capture, HttpSteps, Step, placeholder};
use crate::ProbeKind;
use crate::http::config::expect::JSON_PATH;
use crate::http::config::{one_traceparent, request};

const STEPS_MAX: usize = 20;
/// Per step.
const CAPTURES_MAX: usize = 20;
/// The longest name of a step or a capture, in characters.
const NAME_MAX: usize = 64;

/// A list of steps, or a mapping.
pub(super) fn parse(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<HttpSteps> {
    let (list, traceparent) = match node.kind {
        Kind::Map(_) => {
            let mut fields = decoder.fields(term::key("http_steps"), node)?;
            let list = fields.require(decoder, "steps").take("steps");
            let traceparent = fields.read(decoder, "traceparent", Decoder::boolean);
            fields.finish(decoder, &[]);
            (list?, traceparent.unwrap_or(false))
        }
        Kind::Scalar { .. } => {
            let message = message!(
                "{} must be a list of steps, or a mapping with {}",
                term::key("http_steps"),
                term::key("steps")
            );
            return decoder.fail(node.at, message);
        }
        Kind::List(_) | Kind::Refused => (node, false),
    };

    let at = list.at;
    let items = decoder.list("steps", list)?;
    if items.is_empty() {
        let message = message!("{} requires at least one step", term::key("http_steps"));
        return decoder.fail(at, message);
    }
    decoder.at_most(at, "http_steps", items.len(), "steps", STEPS_MAX)?;

    let mut steps = Vec::<Step>::new();
    let mut captured = Vec::new();
    for node in items {
        let at = node.at;
        check_placeholders(decoder, &node, &mut Vec::new(), &captured);
        let Some(step) = step(decoder, node, &mut captured) else {
            continue;
        };
        if steps.iter().any(|earlier| earlier.name == step.name) {
            let name = quote(&step.name);
            decoder.error(at, format!("duplicate step name {name}; rename one"));
        }
        if traceparent {
            one_traceparent(decoder, at, &step.http);
        }
        steps.push(step);
    }

    let steps = steps.into();
    Some(HttpSteps { steps, traceparent })
}

/// Reads a step, and adds the names of its captures to `captured`.
fn step(decoder: &mut Decoder<'_>, node: Node<'_>, captured: &mut Vec<String>) -> Option<Step> {
    let at = node.at;
    let mut fields = decoder.fields("a step", node)?;
    let name = fields.require(decoder, "name").read(decoder, "name", name);
    let captures = fields.take("capture");
    let captures = captures.and_then(|node| self::captures(decoder, node, captured));
    let http = request(decoder, fields, true)?;

    let env = decoder.env();
    if let Err(error) = placeholder::check_host(&http, |text| expand(text, env).ok()) {
        decoder.error(at, error);
    }
    // The certificate of an earlier step would satisfy the condition.
    if http.expect.cert_valid_for.is_some()
        && http.redirects > 0
        && !decoder.may_start_with(&http.url, "https://")
    {
        let message = message!(
            "{} in a step requires an https:// URL",
            term::key("cert_valid_for")
        );
        decoder.error(at, message);
    }
    let mut sources = captures.iter().flatten();
    if &*http.method == "HEAD" && sources.any(|it| it.header.is_none()) {
        decoder.error(at, "a HEAD response has no body to capture from; use GET");
    }

    Some(Step {
        name: name?,
        http,
        captures: captures.unwrap_or_default(),
    })
}

fn name(decoder: &mut Decoder<'_>, key: &str, node: &Node<'_>) -> Option<Box<str>> {
    let name = decoder.expanded(key, node)?;
    if !(1..=NAME_MAX).contains(&name.chars().count()) || name.contains(char::is_control) {
        let message =
            format!("a step name must have 1 to {NAME_MAX} characters and no control characters");
        return decoder.fail(node.at, message);
    }
    Some(name.into())
}

fn captures(
    decoder: &mut Decoder<'_>,
    node: Node<'_>,
    captured: &mut Vec<String>,
) -> Option<Box<[Capture]>> {
    let at = node.at;
    let mut pairs = decoder.pairs(term::key("capture"), node)?;
    decoder.at_most(at, "capture", pairs.len(), "entries", CAPTURES_MAX)?;
    pairs.sort_by(|(a, _), (b, _)| a.text.cmp(&b.text));
    let mut captures = Vec::new();
    for (key, node) in pairs {
        if key.text.len() > NAME_MAX || !placeholder::is_name(&key.text) {
            let message = format!(
                "invalid capture name {}; use up to {NAME_MAX} letters, digits and '_', starting \
                 with a letter",
                quote(&key.text)
            );
            decoder.error(key.at, message);
        }
        captures.extend(capture(decoder, &key.text, node));
        captured.push(key.text.into_owned());
    }
    Some(captures.into())
}

fn capture(decoder: &mut Decoder<'_>, name: &str, node: Node<'_>) -> Option<Capture> {
    let mut fields = decoder.fields("a capture", node)?;
    let at = fields.at;
    match ["json", "header", "regex"].map(|key| fields.has(key)) {
        [false, false, false] => decoder.error(
            at,
            message!(
                "a capture requires {}, {} or {}",
                term::key("json"),
                term::key("header"),
                term::key("regex")
            ),
        ),
        [true, true, _] => {
            let message = message!(
                "{} and {} are mutually exclusive; remove one",
                term::key("json"),
                term::key("header")
            );
            decoder.error(at, message);
        }
        _ => {}
    }

    let header = Check::Text(|name| {
        if is_token(name) {
            Ok(())
        } else {
            Err("invalid header name; use letters, digits and '-'".into())
        }
    });
    let capture = Capture {
        name: name.into(),
        json: fields.text(decoder, "json", JSON_PATH),
        header: fields.text(decoder, "header", header),
        regex: fields.text(decoder, "regex", Check::PATTERN),
    };
    fields.finish(decoder, &[]);
    Some(capture)
}

/// Rejects placeholders that would not be replaced. `path` leads from the step to `node`.
fn check_placeholders<'n>(
    decoder: &mut Decoder<'_>,
    node: &'n Node<'_>,
    path: &mut Vec<&'n str>,
    captured: &[String],
) {
    match &node.kind {
        Kind::Scalar { text, .. } => {
            let is_supported = matches!(
                path[..],
                ["url" | "body"] | ["headers", _] | ["auth", "bearer", "token"]
            );
            if let Err(error) = placeholder::check_names(text, is_supported, captured) {
                decoder.error(node.at, error);
            }
        }
        Kind::List(items) => {
            for item in items {
                check_placeholders(decoder, item, path, captured);
            }
        }
        Kind::Map(pairs) => {
            for (key, value) in pairs {
                path.push(&key.text);
                check_placeholders(decoder, value, path, captured);
                path.pop();
            }
        }
        Kind::Refused => {}
    }
}

pub(super) fn to_json(probe: &HttpSteps) -> Object {
    let mut out = Object::new();
    let steps: Vec<Value> = probe.steps.iter().map(step_json).collect();
    put(&mut out, "steps", steps);
    put_if(&mut out, "traceparent", probe.traceparent, false);
    out
}

fn step_json(step: &Step) -> Value {
    let mut out = placeholder::shown(&step.http, ProbeKind::to_json);
    put(&mut out, "name", &*escape(&step.name));
    let mut captures = Object::new();
    for capture in &step.captures {
        let mut source = Object::new();
        put_some(&mut source, "json", capture.json.as_deref());
        put_some(&mut source, "header", capture.header.as_deref());
        put_some(&mut source, "regex", capture.regex.as_deref());
        put(&mut captures, &capture.name, source);
    }
    put_object(&mut out, "capture", captures);
    out.into()
}
