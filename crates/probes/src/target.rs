//! One target: an item of `targets`, or the body of a PUT.
//!
//! Both have the same shape. A definition comes out only if nothing in it is wrong.
//! Does not know how other targets are named.

mod alerting;
pub mod defaults;

use std::sync::Arc;

use base::Duration;
use config_reader::decode::{Decoder, Fields, one_of};
use config_reader::error::{ConfigError, Position, shown};
use config_reader::expand::escape;
use config_reader::export::{Object, pair, put, put_if};
use config_reader::quantity::duration_text;
use config_reader::yaml::{Node, Reader, SyntaxError};
use health::{Definition, check_name};
use serde_json::{Value, json};

use crate::{KINDS, Probe};
use defaults::{Defaults, Timing, over_interval};

/// `definition` in the shape that a PUT takes; secrets are `***`.
#[must_use]
pub fn target_to_json(definition: &Definition) -> Value {
    let mut out = Object::new();
    let rule = definition.rule;
    put(&mut out, "name", escape(&definition.name).as_ref());
    let probe = Probe::of(definition);
    put(&mut out, probe.kind(), probe.to_json());
    put(&mut out, "interval", duration_text(definition.interval));
    put(&mut out, "timeout", duration_text(definition.timeout));
    let fall = match rule.of == rule.fall {
        true => json!(rule.fall),
        false => json!(format!("{} of {}", rule.fall, rule.of)),
    };
    put(&mut out, "fall", fall);
    put(&mut out, "rise", rule.rise);
    let votes = if probe.is_local() { 0 } else { 2 };
    put_if(&mut out, "confirm", definition.confirm, votes);
    put_if(&mut out, "paused", definition.paused, false);
    if !definition.labels.is_empty() {
        let label = |(key, value): &(Arc<str>, Arc<str>)| pair(key, &escape(value));
        let labels: Object = definition.labels.iter().map(label).collect();
        put(&mut out, "labels", labels);
    }
    if let Some(group) = &definition.group {
        put(&mut out, "group", escape(group).as_ref());
    }
    if let Some(alerting) = &definition.alerting {
        alerting::put(&mut out, alerting);
    }
    out.into()
}

/// What a target will know in a later version.
const LATER: [&str; 1] = ["exclusive"];

/// The definition in the body of `PUT /v1/targets/{name}`.
///
/// Shaped like one item of `targets`, as JSON or YAML; `name` may be left out and must equal
/// `name` otherwise. A file that it names is refused unread. Defaults are the built-in ones. The faults' file is called `body`; in JSON
/// a column after an escaped surrogate pair counts the pair as one character.
pub fn parse_target(
    name: &str,
    json_or_yaml: &str,
    env: &dyn Fn(&str) -> Option<String>,
) -> Result<Definition, Vec<ConfigError>> {
    let mut decoder = Decoder::without_files(env);
    let text = config_reader::json::to_yaml(json_or_yaml);
    let definition = match only_node(&text, &mut decoder) {
        Ok(node) => from_request(&mut decoder, node, name),
        Err(SyntaxError { at, message }) => {
            decoder.error(at, message);
            None
        }
    };
    match definition {
        Some(definition) if decoder.errors.count() == 0 => Ok(definition),
        _ => Err(decoder.errors.into_sorted("body")),
    }
}

fn only_node<'a>(text: &'a str, decoder: &mut Decoder<'_>) -> Result<Node<'a>, SyntaxError> {
    let Some(mut reader) = Reader::open(text)? else {
        return Err(SyntaxError {
            at: Position::START,
            message: format!("the body is empty; a target needs {}", kinds()),
        });
    };
    let node = reader.node(&mut decoder.errors)?;
    reader.close()?;
    Ok(node)
}

fn from_request(decoder: &mut Decoder<'_>, node: Node<'_>, name: &str) -> Option<Definition> {
    let at = node.at;
    let before = decoder.errors.count();
    let mut fields = decoder.fields("a target", node)?;
    let checked = check_name(name).map_err(|error| error.to_string());
    decoder.value(at, checked);
    if let Some((inner, at)) = fields.read_at(decoder, "name", Decoder::expanded)
        && inner != name
    {
        let (inner, name) = (shown(&inner), shown(name));
        let message = format!("'name' is {inner}, but the request is for {name}; leave it out");
        decoder.error(at, message);
    }
    rest(decoder, fields, name.into(), &Defaults::built_in(), before)
}

/// An item's name and where it stands, if it has a usable one; its definition if all is right.
pub fn item(
    decoder: &mut Decoder<'_>,
    node: Node<'_>,
    defaults: &Defaults,
) -> (Option<(Arc<str>, Position)>, Option<Definition>) {
    let before = decoder.errors.count();
    let Some(mut fields) = decoder.fields("a target", node) else {
        return (None, None);
    };
    if !fields.has("name") {
        let message = "a target needs a 'name'";
        decoder.error(fields.at, message);
    }
    let name = fields.read_at(decoder, "name", name);
    let placeholder = || Arc::from("unnamed");
    let known = name
        .as_ref()
        .map_or_else(placeholder, |(name, _)| Arc::clone(name));
    (name, rest(decoder, fields, known, defaults, before))
}

fn name(decoder: &mut Decoder<'_>, key: &str, node: &Node<'_>) -> Option<Arc<str>> {
    let name = decoder.expanded(key, node)?;
    let checked = check_name(&name).map_err(|error| error.to_string());
    decoder.value(node.at, checked)?;
    Some(name.into())
}

/// Everything but the name; `before` is how many faults there were before this target.
fn rest(
    decoder: &mut Decoder<'_>,
    mut fields: Fields<'_>,
    name: Arc<str>,
    defaults: &Defaults,
    before: usize,
) -> Option<Definition> {
    let at = fields.at;
    decoder.compiled = Some(0);
    let probe = probe(decoder, &mut fields);
    decoder.compiled = None;
    let timing = Timing::read(decoder, &mut fields);
    let paused = fields.read(decoder, "paused", Decoder::boolean);
    let labels = fields.take("labels").and_then(|n| labels(decoder, n));
    let group = fields.read(decoder, "group", |r, k, n| {
        let group = r.expanded(k, n)?;
        Some(r.word(&group))
    });
    let alerting = alerting::read(decoder, &mut fields);
    fields.finish(decoder, &LATER);
    if decoder.errors.count() > before {
        // What is wrong elsewhere does not hide this; what is inherited may be wrong itself.
        if timing.interval.is_some() && timing.timeout.is_some() {
            schedule(decoder, &timing, defaults, at);
        }
        return None;
    }
    let (interval, timeout) = schedule(decoder, &timing, defaults, at)?;
    // Programs look at the machine that they run on: others would see another one's.
    let is_local = probe.as_ref().is_some_and(Probe::is_local);
    let votes = if is_local { 0 } else { defaults.confirm };
    let (mut rule, mut confirm) = (defaults.rule, votes);
    timing.apply(&mut rule, &mut confirm);
    let definition = Definition {
        name,
        probe: probe?.spec(),
        interval,
        timeout,
        rule,
        confirm,
        paused: paused.unwrap_or(false),
        labels: labels.unwrap_or_default(),
        group,
        alerting,
        networks: None,
    };
    // Everything it checks has been checked with a better position; this keeps it so.
    let checked = definition.check().map_err(|error| error.to_string());
    decoder.value(at, checked)?;
    Some(definition)
}

/// The interval and the timeout, from the target or from what it inherits.
fn schedule(
    decoder: &mut Decoder<'_>,
    timing: &Timing,
    defaults: &Defaults,
    at: Position,
) -> Option<(Duration, Duration)> {
    let interval = timing
        .interval
        .map_or(defaults.interval, |(value, _)| value);
    let own = timing.timeout.map(|(value, _)| value);
    let Some(timeout) = own.or(defaults.timeout) else {
        return Some((interval, Defaults::TIMEOUT.min(interval)));
    };
    if timeout <= interval {
        return Some((interval, timeout));
    }
    let place = timing.timeout.or(timing.interval).map_or(at, |(_, at)| at);
    let mut message = over_interval(timeout, interval);
    if own.is_none() {
        message.push_str(" (the timeout comes from 'defaults')");
    }
    decoder.error(place, message);
    None
}

/// The names of all probe kinds, as a list in English.
fn kinds() -> String {
    let quoted: Vec<String> = KINDS.iter().map(|it| format!("'{}'", it.name)).collect();
    one_of(&quoted.iter().map(String::as_str).collect::<Vec<_>>())
}

/// The one probe of a target.
fn probe(decoder: &mut Decoder<'_>, fields: &mut Fields<'_>) -> Option<Probe> {
    let given = KINDS
        .iter()
        .filter_map(|kind| Some((kind.name, kind.parse, fields.take(kind.name)?)));
    let mut given: Vec<_> = given.collect();
    if let [(one, ..), .., (other, _, _)] = &given[..] {
        let message =
            format!("a target has one probe, this one has '{one}' and '{other}'; make two targets");
        let last = given.iter().map(|(_, _, node)| node.at).max();
        decoder.error(last.unwrap_or(fields.at), message);
        return None;
    }
    let Some((_, read, node)) = given.pop() else {
        decoder.error(fields.at, format!("a target needs {}", kinds()));
        return None;
    };
    read(decoder, node)
}

type Labels = Box<[(Arc<str>, Arc<str>)]>;

fn labels(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Labels> {
    let at = node.at;
    let pairs = decoder.pairs("'labels'", node)?;
    if pairs.len() > Definition::LABELS_MAX {
        let message = format!("{} labels, at most {}", pairs.len(), Definition::LABELS_MAX);
        decoder.error(at, message);
        return None;
    }
    let mut labels = Vec::with_capacity(pairs.len());
    for (key, value) in pairs {
        if key.text.is_empty() || key.text.contains(char::is_control) {
            decoder.error(key.at, "a label's key is text without control characters");
        }
        if let Some(value) = decoder.expanded(&key.text, &value) {
            labels.push((decoder.word(&key.text), decoder.word(&value)));
        }
    }
    labels.sort();
    Some(labels.into())
}
