//! One target: an item of `targets`, or the body of a PUT.
//!
//! Both have the same shape. A definition comes out only if nothing in it is wrong.
//! Does not know how other targets are named.

use std::sync::Arc;

use base::Duration;
use health::{Definition, Probe, check_name};

use super::fault::{Fault, Position, shown};
use super::sections::{Beats, Defaults, over_interval};
use super::take::{Fields, Reading};
use super::yaml::{Broken, Node, Reader};
use super::{alerting, dns, exec, grpc, http, icmp, push, tcp, udp};

/// Probes of a later version.
const LATER_PROBES: [&str; 1] = ["websocket"];
/// What a target will know in a later version.
const LATER: [&str; 2] = ["websocket", "exclusive"];

/// The definition in the body of `PUT /v1/targets/{name}`.
///
/// Shaped like one item of `targets`, as JSON or YAML; `name` may be left out and must equal
/// `name` otherwise. A file that it names is refused unread. Defaults are the built-in ones. The faults' file is called `body`; in JSON
/// a column after an escaped surrogate pair counts the pair as one character.
pub fn parse_target(
    name: &str,
    json_or_yaml: &str,
    env: &dyn Fn(&str) -> Option<String>,
) -> Result<Definition, Vec<Fault>> {
    let mut reading = Reading::without_files(env);
    let text = super::json::to_yaml(json_or_yaml);
    let definition = match only_node(&text, &mut reading) {
        Ok(node) => put(&mut reading, node, name),
        Err(Broken { at, message }) => {
            reading.fault(at, message);
            None
        }
    };
    match definition {
        Some(definition) if reading.faults.count() == 0 => Ok(definition),
        _ => Err(reading.faults.into_sorted("body")),
    }
}

fn only_node<'a>(text: &'a str, reading: &mut Reading<'_>) -> Result<Node<'a>, Broken> {
    let Some(mut reader) = Reader::open(text)? else {
        return Err(Broken {
            at: Position::START,
            message: format!("the body is empty; a target needs {}", kinds()),
        });
    };
    let node = reader.node(&mut reading.faults)?;
    reader.close()?;
    Ok(node)
}

fn put(reading: &mut Reading<'_>, node: Node<'_>, name: &str) -> Option<Definition> {
    let at = node.at;
    let before = reading.faults.count();
    let mut fields = reading.fields("a target", node)?;
    let checked = check_name(name).map_err(|error| error.to_string());
    reading.value(at, checked);
    if let Some((inner, at)) = fields.read_at(reading, "name", Reading::expanded)
        && inner != name
    {
        let (inner, name) = (shown(&inner), shown(name));
        let message = format!("'name' is {inner}, but the request is for {name}; leave it out");
        reading.fault(at, message);
    }
    rest(reading, fields, name.into(), &Defaults::built_in(), before)
}

/// An item's name and where it stands, if it has a usable one; its definition if all is right.
pub(super) fn item(
    reading: &mut Reading<'_>,
    node: Node<'_>,
    defaults: &Defaults,
) -> (Option<(Arc<str>, Position)>, Option<Definition>) {
    let before = reading.faults.count();
    let Some(mut fields) = reading.fields("a target", node) else {
        return (None, None);
    };
    if !fields.has("name") {
        let message = "a target needs a 'name'";
        reading.fault(fields.at, message);
    }
    let name = fields.read_at(reading, "name", name);
    let placeholder = || Arc::from("unnamed");
    let known = name
        .as_ref()
        .map_or_else(placeholder, |(name, _)| Arc::clone(name));
    (name, rest(reading, fields, known, defaults, before))
}

fn name(reading: &mut Reading<'_>, key: &str, node: &Node<'_>) -> Option<Arc<str>> {
    let name = reading.expanded(key, node)?;
    let checked = check_name(&name).map_err(|error| error.to_string());
    reading.value(node.at, checked)?;
    Some(name.into())
}

/// Everything but the name; `before` is how many faults there were before this target.
fn rest(
    reading: &mut Reading<'_>,
    mut fields: Fields<'_>,
    name: Arc<str>,
    defaults: &Defaults,
    before: usize,
) -> Option<Definition> {
    let at = fields.at;
    reading.compiled = Some(0);
    let probe = probe(reading, &mut fields);
    reading.compiled = None;
    let beats = Beats::read(reading, &mut fields);
    let paused = fields.read(reading, "paused", Reading::boolean);
    let labels = fields.take("labels").and_then(|n| labels(reading, n));
    let group = fields.read(reading, "group", |r, k, n| {
        let group = r.expanded(k, n)?;
        Some(r.word(&group))
    });
    let alerting = alerting::read(reading, &mut fields);
    fields.finish(reading, &LATER);
    if reading.faults.count() > before {
        // What is wrong elsewhere does not hide this; what is inherited may be wrong itself.
        if beats.interval.is_some() && beats.timeout.is_some() {
            schedule(reading, &beats, defaults, at);
        }
        return None;
    }
    let (interval, timeout) = schedule(reading, &beats, defaults, at)?;
    // Programs look at the machine that they run on: others would see another one's.
    let is_local = matches!(probe, Some(Probe::Exec(_)));
    let votes = if is_local { 0 } else { defaults.confirm };
    let (mut rule, mut confirm) = (defaults.rule, votes);
    beats.apply(&mut rule, &mut confirm);
    let definition = Definition {
        name,
        probe: probe?,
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
    reading.value(at, checked)?;
    Some(definition)
}

/// The interval and the timeout, from the target or from what it inherits.
fn schedule(
    reading: &mut Reading<'_>,
    beats: &Beats,
    defaults: &Defaults,
    at: Position,
) -> Option<(Duration, Duration)> {
    let interval = beats.interval.map_or(defaults.interval, |(value, _)| value);
    let own = beats.timeout.map(|(value, _)| value);
    let Some(timeout) = own.or(defaults.timeout) else {
        return Some((interval, Defaults::TIMEOUT.min(interval)));
    };
    if timeout <= interval {
        return Some((interval, timeout));
    }
    let place = beats.timeout.or(beats.interval).map_or(at, |(_, at)| at);
    let mut message = over_interval(timeout, interval);
    if own.is_none() {
        message.push_str(" (the timeout comes from 'defaults')");
    }
    reading.fault(place, message);
    None
}

type Read = fn(&mut Reading<'_>, Node<'_>) -> Option<Probe>;

/// How each kind of probe is read.
const PROBES: [(&str, Read); 9] = [
    ("http", http::http),
    ("tcp", tcp::tcp),
    ("tls", tcp::tls),
    ("udp", udp::udp),
    ("dns", dns::dns),
    ("icmp", icmp::icmp),
    ("grpc", grpc::grpc),
    ("exec", exec::exec),
    ("push", push::push),
];

/// "'http', 'tcp' or 'push'", with all of them.
fn kinds() -> String {
    let quoted = PROBES.map(|(kind, _)| format!("'{kind}'"));
    let (last, others) = quoted.split_last().expect("there are some");
    format!("{} or {last}", others.join(", "))
}

/// The one probe of a target.
fn probe(reading: &mut Reading<'_>, fields: &mut Fields<'_>) -> Option<Probe> {
    let later = LATER_PROBES.iter().any(|key| fields.has(key));
    let given = PROBES
        .iter()
        .filter_map(|&(key, read)| Some((key, read, fields.take(key)?)));
    let mut given: Vec<_> = given.collect();
    if let [(one, ..), .., (other, _, _)] = &given[..] {
        let message =
            format!("a target has one probe, this one has '{one}' and '{other}'; make two targets");
        let last = given.iter().map(|(_, _, node)| node.at).max();
        reading.fault(last.unwrap_or(fields.at), message);
        return None;
    }
    let Some((_, read, node)) = given.pop() else {
        if !later {
            reading.fault(fields.at, format!("a target needs {}", kinds()));
        }
        return None;
    };
    read(reading, node)
}

type Labels = Box<[(Arc<str>, Arc<str>)]>;

fn labels(reading: &mut Reading<'_>, node: Node<'_>) -> Option<Labels> {
    let at = node.at;
    let pairs = reading.pairs("'labels'", node)?;
    if pairs.len() > Definition::LABELS_MAX {
        let message = format!("{} labels, at most {}", pairs.len(), Definition::LABELS_MAX);
        reading.fault(at, message);
        return None;
    }
    let mut labels = Vec::with_capacity(pairs.len());
    for (key, value) in pairs {
        if key.text.is_empty() || key.text.contains(char::is_control) {
            reading.fault(key.at, "a label's key is text without control characters");
        }
        if let Some(value) = reading.expanded(&key.text, &value) {
            labels.push((reading.word(&key.text), reading.word(&value)));
        }
    }
    labels.sort();
    Some(labels.into())
}
