//! Reads and exports one target: an item of `targets`, or the body of a PUT request.

mod alerting;
pub mod defaults;
mod lint;

pub use lint::may_use_tls;
mod locations;

use std::sync::Arc;

use base::Duration;
use config_reader::export::pair;
use config_reader::yaml::{self, SyntaxError};
use config_reader::{
    ConfigError, Decoder, Fields, Node, Object, Position, duration_text, escape, message, one_of,
    put, put_if, quote, term,
};
use model::{Definition, DefinitionError, Locations, check_name};
use serde_json::{Value, json};

use crate::{KINDS, Probe};
use defaults::{Defaults, Timing, over_interval};

/// The definition as JSON that a PUT request accepts, with secrets replaced by `***`.
#[must_use]
pub fn target_to_json(definition: &Definition) -> Value {
    let mut out = Object::new();
    let rule = definition.rule;
    put(&mut out, "name", escape(&definition.name).as_ref());
    if let Some(title) = &definition.title {
        put(&mut out, "title", escape(title).as_ref());
    }

    let probe = Probe::of(definition);
    put(&mut out, probe.kind(), probe.to_json());

    put(&mut out, "interval", duration_text(definition.interval));
    if let Some(retry_interval) = definition.retry_interval {
        put(&mut out, "retry_interval", duration_text(retry_interval));
    }
    put(&mut out, "timeout", duration_text(definition.timeout));
    let fall = if rule.of == rule.fall {
        json!(rule.fall)
    } else {
        json!(format!("{} of {}", rule.fall, rule.of))
    };
    put(&mut out, "fall", fall);
    put(&mut out, "rise", rule.rise);
    let votes = if probe.is_local() { 0 } else { 2 };
    put_if(&mut out, "confirm", definition.confirm, votes);

    if let Some(from) = &definition.from {
        put(&mut out, "from", locations::export(from));
    }
    put_if(&mut out, "paused", definition.paused, false);
    put_if(&mut out, "ignore_uplink", definition.ignore_uplink, false);

    if !definition.labels.is_empty() {
        let label = |(key, value): &(Arc<str>, Arc<str>)| pair(key, &escape(value));
        let labels: Object = definition.labels.iter().map(label).collect();
        put(&mut out, "labels", labels);
    }
    if let Some(group) = &definition.group {
        put(&mut out, "group", escape(group).as_ref());
    }
    if let Some(alerting) = &definition.alerting {
        alerting::export(&mut out, alerting);
    }
    out.into()
}

/// Like [`target_to_json`], but with the secrets. The result must not be displayed or logged.
#[must_use]
pub fn target_with_secrets(definition: &Definition) -> Value {
    let mut json = target_to_json(definition);
    let probe = Probe::of(definition);
    probe.reveal(&mut json[probe.kind()]);
    json
}

/// The error for a target that [needs a node](crate::needs_node) and names none.
pub const NEEDS_NODE: &str =
    "a container exists on one machine; name its node with `from: { node: NAME }`";

/// Keys reserved for future versions.
const LATER: [&str; 1] = ["exclusive"];

/// Parses the JSON or YAML body of `PUT /v1/targets/{name}`.
///
/// The body has the form of an item of `targets` and uses the built-in defaults. Its `name` is
/// optional but must equal `name`. File names are rejected without opening the files. Errors use
/// `body` as the file name.
pub fn parse_target(
    name: &str,
    json_or_yaml: &str,
    env: &dyn Fn(&str) -> Option<String>,
) -> Result<Definition, Vec<ConfigError>> {
    let mut decoder = Decoder::without_files(env);
    let definition = match yaml::document(json_or_yaml, &mut decoder.errors) {
        Ok(Some(node)) => from_request(&mut decoder, node, name),
        Ok(None) => {
            let message = format!("the body is empty; a target requires a probe: {}", kinds());
            decoder.fail(Position::START, message)
        }
        Err(SyntaxError { at, message }) => decoder.fail(at, message),
    };
    finish(decoder, definition)
}

/// Like [`parse_target`], for a document that is already parsed.
pub fn parse_target_node(
    name: &str,
    node: Node<'_>,
    env: &dyn Fn(&str) -> Option<String>,
) -> Result<Definition, Vec<ConfigError>> {
    let mut decoder = Decoder::without_files(env);
    let definition = from_request(&mut decoder, node, name);
    finish(decoder, definition)
}

fn finish(
    decoder: Decoder<'_>,
    definition: Option<Definition>,
) -> Result<Definition, Vec<ConfigError>> {
    match definition {
        Some(definition) if decoder.errors.count() == 0 => Ok(definition),
        _ => Err(decoder.errors.into_sorted("body")),
    }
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
        let inner = quote(&inner);
        let name = quote(name);
        let message = message!(
            "{} is {inner} but the request path specifies {name}; remove {}",
            term::key("name"),
            term::key("name")
        );
        decoder.error(at, message);
    }
    let title = fields.read(decoder, "title", self::name);
    let names = (name.into(), title, None);
    definition_from(decoder, fields, names, &Defaults::built_in(), before)
}

/// Reads an item of `targets`. Returns its permanent name and position if that is valid, and its
/// definition if the whole item is valid.
pub fn item(
    decoder: &mut Decoder<'_>,
    node: Node<'_>,
    defaults: &Defaults,
) -> (Option<(Arc<str>, Position)>, Option<Definition>) {
    item_of(decoder, node, defaults, None)
}

/// Validates the settings of the discovery source `source` with a sample target. Returns that
/// target if it is valid.
pub fn check_sample(
    decoder: &mut Decoder<'_>,
    node: Node<'_>,
    defaults: &Defaults,
    source: &str,
) -> Option<Definition> {
    let (_name, definition) = item_of(decoder, node, defaults, Some(source));
    definition
}

fn item_of(
    decoder: &mut Decoder<'_>,
    node: Node<'_>,
    defaults: &Defaults,
    source: Option<&str>,
) -> (Option<(Arc<str>, Position)>, Option<Definition>) {
    let before = decoder.errors.count();
    let Some(mut fields) = decoder.fields("a target", node) else {
        return (None, None);
    };
    let (name, title) = names(decoder, &mut fields);
    let placeholder = || Arc::from("unnamed");
    let known = name
        .as_ref()
        .map_or_else(placeholder, |(name, _)| Arc::clone(name));
    (
        name,
        definition_from(decoder, fields, (known, title, source), defaults, before),
    )
}

type Located = (Arc<str>, Position);

/// The permanent name with its position, and the title. `previous_name` makes `name` the title.
fn names(
    decoder: &mut Decoder<'_>,
    fields: &mut Fields<'_>,
) -> (Option<Located>, Option<Arc<str>>) {
    let current = fields
        .require(decoder, "name")
        .read_at(decoder, "name", name);
    let title = fields.read_at(decoder, "title", name);
    let Some(previous) = fields.read_at(decoder, "previous_name", name) else {
        return (current, title.map(|it| it.0));
    };
    if let Some((_, at)) = title {
        let message = message!(
            "{} conflicts with {}; remove one",
            term::key("title"),
            term::key("previous_name")
        );
        decoder.error(at, message);
    }
    (Some(previous), current.map(|it| it.0))
}

fn name(decoder: &mut Decoder<'_>, key: &str, node: &Node<'_>) -> Option<Arc<str>> {
    let name = decoder.expanded(key, node)?;
    let checked = check_name(&name).map_err(|error| error.to_string());
    decoder.value(node.at, checked)?;
    Some(name.into())
}

/// Reads every key except the names. `before` is the error count before this target. Warnings name
/// `source` if the target is its sample.
fn definition_from(
    decoder: &mut Decoder<'_>,
    mut fields: Fields<'_>,
    (name, title, source): (Arc<str>, Option<Arc<str>>, Option<&str>),
    defaults: &Defaults,
    before: usize,
) -> Option<Definition> {
    let at = fields.at;
    decoder.compiled = Some(0);
    let probe = probe(decoder, &mut fields);
    decoder.compiled = None;
    let timing = Timing::read(decoder, &mut fields);

    let from = locations::read(decoder, &mut fields);
    let is_push = matches!(probe, Some(Probe::Push(_)));
    if let Some((Some(_), at)) = from
        && is_push
    {
        decoder.error(at, DefinitionError::PushFrom.to_string());
    }
    let needs_node = probe.as_ref().is_some_and(Probe::needs_node);
    if let Some((Some(from), at)) = &from
        && needs_node
        && from.node().is_none()
    {
        decoder.error(*at, NEEDS_NODE);
    }

    let paused = paused(decoder, &mut fields);
    let ignore_uplink = fields.read_at(decoder, "ignore_uplink", Decoder::boolean);
    if let Some((true, at)) = ignore_uplink
        && is_push
    {
        let message = message!(
            "{} does not apply to a 'push' target; remove it",
            term::key("ignore_uplink")
        );
        decoder.error(at, message);
    }

    let labels = fields.take("labels").and_then(|n| labels(decoder, n));
    let group = fields.read(decoder, "group", |r, k, n| {
        let group = r.expanded(k, n)?;
        Some(r.intern(&group))
    });
    let alerting = alerting::read(decoder, &mut fields, &defaults.notify);
    fields.finish(decoder, &LATER);

    if decoder.errors.count() > before {
        // Report this error too, unless it could result from a value that failed to parse.
        if timing.interval.is_some() && timing.timeout.is_some() {
            schedule(decoder, &timing, defaults, Defaults::TIMEOUT, at);
        }
        return None;
    }

    let probe = probe?;
    let (interval, timeout) = schedule(decoder, &timing, defaults, probe.default_timeout(), at)?;
    // Other nodes cannot confirm a probe of this node's own machine.
    let votes = if probe.is_local() {
        0
    } else {
        defaults.confirm
    };
    let mut rule = defaults.rule;
    let mut confirm = votes;
    timing.apply(&mut rule, &mut confirm);
    let retry_interval = match timing.retry_interval {
        Some((own, at)) => own_retry_interval(decoder, own, at, &probe, interval),
        None => defaults.retry_interval_for(&probe, interval, rule),
    };
    let is_inherited = |from: &Locations| !is_push && (!needs_node || from.node().is_some());

    let definition = Definition {
        title: title.filter(|title| *title != name),
        name,
        probe: probe.spec(),
        interval,
        retry_interval,
        timeout,
        rule,
        confirm,
        paused: paused.unwrap_or(false),
        ignore_uplink: ignore_uplink.is_some_and(|it| it.0),
        labels: labels.unwrap_or_default(),
        group,
        alerting,
        networks: None,
        from: from.map_or_else(
            || defaults.from.clone().filter(is_inherited),
            |(from, _)| from,
        ),
    };

    if decoder.errors.count() > before {
        return None;
    }
    // The checks above have better positions; this one catches any that they miss.
    let checked = definition.check().map_err(|error| error.to_string());
    decoder.value(at, checked)?;

    let subject = source.unwrap_or_else(|| definition.title());
    let mut warn = |message| decoder.warnings.add(message, subject);
    lint::check((&definition, &probe), source.is_none(), &mut warn);
    // An exported definition lists the default timeout.
    let sets_timeout = timing.timeout.is_some() && timeout > Defaults::TIMEOUT;
    if is_push && sets_timeout {
        warn("'timeout' does not delay the deadline of a heartbeat; use 'push.grace' instead in");
    }
    Some(definition)
}

/// Reads `paused` or its opposite, which exists because a variable cannot be negated.
fn paused(decoder: &mut Decoder<'_>, fields: &mut Fields<'_>) -> Option<bool> {
    let paused = fields.read(decoder, "paused", Decoder::boolean);
    match (paused, fields.read_at(decoder, "enabled", Decoder::boolean)) {
        (Some(_), Some((_, at))) => decoder.fail(
            at,
            message!(
                "{} conflicts with {}; remove one",
                term::key("enabled"),
                term::key("paused")
            ),
        ),
        (_, enabled) => paused.or(enabled.map(|(is_enabled, _)| !is_enabled)),
    }
}

/// Checks the retry interval that a target with this `probe` and `interval` sets itself.
fn own_retry_interval(
    decoder: &mut Decoder<'_>,
    retry_interval: Duration,
    at: Position,
    probe: &Probe,
    interval: Duration,
) -> Option<Duration> {
    let key = term::key("retry_interval");
    if matches!(probe, Probe::Push(_)) {
        let message = message!("{} does not apply to a 'push' target; remove it", key);
        return decoder.fail(at, message);
    }
    if retry_interval > interval {
        let retry_interval = duration_text(retry_interval);
        let interval = duration_text(interval);
        let message = message!(
            "{} is {retry_interval}, which is longer than the interval of {interval}; shorten or remove it",
            key
        );
        return decoder.fail(at, message);
    }
    Some(retry_interval)
}

/// The interval and timeout of the target, or their defaults.
fn schedule(
    decoder: &mut Decoder<'_>,
    timing: &Timing,
    defaults: &Defaults,
    kinds_timeout: Duration,
    at: Position,
) -> Option<(Duration, Duration)> {
    let interval = timing
        .interval
        .map_or(defaults.interval, |(value, _)| value);
    let own = timing.timeout.map(|(value, _)| value);
    let Some(timeout) = own.or(defaults.timeout) else {
        return Some((interval, kinds_timeout.min(interval)));
    };
    if timeout <= interval {
        return Some((interval, timeout));
    }
    let place = timing.timeout.or(timing.interval).map_or(at, |(_, at)| at);
    let mut message = over_interval(timeout, interval);
    if own.is_none() {
        message.push_str(" (the timeout comes from 'defaults')");
    }
    decoder.fail(place, message)
}

/// The names of all probe kinds, as a list in English.
fn kinds() -> String {
    let quoted: Vec<String> = Probe::kinds().map(|it| format!("'{it}'")).collect();
    one_of(&quoted.iter().map(String::as_str).collect::<Vec<_>>())
}

fn probe(decoder: &mut Decoder<'_>, fields: &mut Fields<'_>) -> Option<Probe> {
    let given = KINDS
        .iter()
        .filter_map(|kind| Some((kind.name, kind.parse, fields.take(kind.name)?)));
    let mut given: Vec<_> = given.collect();
    if let [(one, ..), .., (other, _, _)] = &given[..] {
        let message = message!(
            "a target allows only one probe, but has both {} and {}; split it into two targets",
            term::key(one),
            term::key(other)
        );
        let last = given.iter().map(|(_, _, node)| node.at).max();
        return decoder.fail(last.unwrap_or(fields.at), message);
    }
    let Some((_, read, node)) = given.pop() else {
        return decoder.fail(fields.at, format!("a target requires a probe: {}", kinds()));
    };
    read(decoder, node)
}

type Labels = Box<[(Arc<str>, Arc<str>)]>;

fn labels(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Labels> {
    let at = node.at;
    let pairs = decoder.pairs(term::key("labels"), node)?;
    decoder.at_most(at, "labels", pairs.len(), "entries", Definition::LABELS_MAX)?;
    let mut labels = Vec::with_capacity(pairs.len());
    for (key, value) in pairs {
        if key.text.is_empty() || key.text.contains(char::is_control) {
            decoder.error(
                key.at,
                "a label name must not be empty or contain control characters",
            );
        }
        if let Some(value) = decoder.expanded(&key.text, &value) {
            labels.push((decoder.intern(&key.text), decoder.intern(&value)));
        }
    }
    labels.sort();
    Some(labels.into())
}
