//! The `alerts` section: the keys that all sinks share. Each kind of sink reads its own keys.
//!
//! Each node resolves secrets when it reads the config.

pub(crate) mod alerting;
mod hours;
pub(crate) mod maintenance;
pub(crate) mod preview;
mod style;

use std::collections::BTreeSet;
use std::sync::Arc;

use base::Duration;
use config_reader::decode::{Decoder, Fields, one_of};
use config_reader::error::quote;
use config_reader::yaml::{Kind, Node};
use config_reader::{message, term};
use model::alerting::{Hours, Matcher, Sink, Subscriptions};

use crate::SinkConfig;
use crate::sinks::parser::{NO_STATES, Parser};
use crate::sinks::{KINDS, lint};
use style::StyleKeys;

pub use crate::sinks::parser::Source;
pub use maintenance::windows;

const SINKS_MAX: usize = 100;
/// The value of `match` for a sink that receives only the alerts of the targets that name it.
pub const MATCH_NONE: &str = "none";

/// The keys that select a kind of sink.
pub fn kinds() -> impl Iterator<Item = &'static str> {
    KINDS.iter().map(|kind| kind.name)
}

/// Reads the `alerts` section. Errors go to `decoder`.
pub fn sinks(decoder: &mut Decoder<'_>, node: Node<'_>) -> Vec<SinkConfig> {
    let at = node.at;
    let items = decoder.list("alerts", node).unwrap_or_default();
    if items.len() > SINKS_MAX {
        let message = format!("too many sinks: {} (limit: {SINKS_MAX})", items.len());
        decoder.error(at, message);
    }
    let mut sinks: Vec<SinkConfig> = Vec::new();
    for item in items {
        let at = item.at;
        if let Some(new) = sink(decoder, item, Source::File) {
            if sinks.iter().any(|other| other.sink.name == new.sink.name) {
                let name = quote(&new.sink.name);
                decoder.error(at, format!("two sinks are named {name}; rename one"));
            }
            sinks.push(new);
        }
    }
    sinks
}

pub fn sink(decoder: &mut Decoder<'_>, node: Node<'_>, source: Source) -> Option<SinkConfig> {
    let at = node.at;
    let before = decoder.errors.count();
    let mut fields = decoder.fields(message!("an entry of {}", term::key("alerts")), node)?;
    let name = fields.read(decoder, "name", name);
    if name.is_none() && decoder.errors.count() == before {
        let message = message!("a {} needs a {}", term::sink(), term::key("name"));
        decoder.error(at, message);
    }

    let is_switch_filtered = fields.has("alive")
        && ["states", "unchecked", "match", "after", "remind"]
            .iter()
            .any(|key| fields.has(key));
    let is_filtered = [
        "states",
        "unchecked",
        "match",
        "after",
        "remind",
        "message",
        "zone",
    ]
    .iter()
    .any(|key| fields.has(key));

    let timeout = fields.read(decoder, "timeout", Decoder::duration);
    let mut sink = filter(decoder, &mut fields, name.as_deref().unwrap_or("unnamed"));
    let route = net::http_client::route::route(decoder, &mut fields);
    let hours = fields.take("hours");
    let style = StyleKeys::take(&mut fields);
    // An invalid 'states' selects nothing too.
    let has_no_alerts = sink.subscriptions == NO_STATES && decoder.errors.count() == before;

    let mut given = KINDS.iter().filter(|kind| fields.has(kind.name));
    let (Some(kind), None) = (given.next(), given.next()) else {
        // A misspelled kind is reported as an unknown key, which gives a suggestion.
        let before = decoder.errors.count();
        let names = Vec::from_iter(kinds());
        kinds().for_each(|kind| drop(fields.take(kind)));
        fields.finish(decoder, &[]);
        if decoder.errors.count() == before {
            let message = message!("a {} needs exactly one of {}", term::sink(), one_of(&names));
            decoder.error(at, message);
        }
        return None;
    };

    sink.deadline = timeout.unwrap_or(kind.timeout);
    let style = style.read(decoder, kind, source);
    sink.hours = hours.and_then(|node| match kind.name {
        "alive" => decoder.fail(
            node.at,
            message!(
                "{} is called at all times; remove {}",
                term::key("alive"),
                term::key("hours")
            ),
        ),
        _ if has_no_alerts => decoder.fail(
            node.at,
            message!(
                "{} has no effect with {}; remove one of them",
                term::key("hours"),
                term::setting("alerts", "false")
            ),
        ),
        _ => hours::read(decoder, node, style.zone.clone()),
    });

    let mut parser = Parser {
        style,
        decoder,
        kind: kind.name,
        at,
        sink,
        route,
        every: None,
        hosts: Vec::new(),
        source,
        template_warnings: BTreeSet::new(),
        quoted_syntax: None,
    };
    let settings = fields.take(kind.name)?;
    lint::placeholders(&mut parser, &settings, false);
    lint::message(&mut parser);
    let channel = (kind.parse)(&mut parser, settings);

    let wants = parser.sink.subscriptions;
    if has_no_alerts && !crate::carries_bulletins(kind.name) {
        parser.warn(message!(
            "only mail, chat, push services and webhooks can serve a status page; remove {} from",
            term::setting("alerts", "false")
        ));
    } else if has_no_alerts && is_filtered {
        parser.warn(message!(
            "filters, timing, {} and {} have no effect with {}; remove them from",
            term::key("message"),
            term::key("zone"),
            term::setting("alerts", "false")
        ));
    } else if channel.as_ref().is_some_and(crate::Channel::keeps_open) && !wants.up {
        parser.warn(message!(
            "incidents stay open without the recovery; add 'up' to {} of",
            term::key("states")
        ));
    }
    let matches_all = !parser.sink.matches_none && parser.sink.of.is_empty();
    if parser.sink.is_default && matches_all {
        parser.warn(message!(
            "{} has no effect without a filter; add {} to",
            term::key("default"),
            term::setting("match", "none")
        ));
    }
    if is_switch_filtered {
        parser.warn(message!(
            "{}, {}, {}, {} and {} have no effect on {}; remove them from",
            term::key("states"),
            term::key("unchecked"),
            term::key("match"),
            term::key("after"),
            term::key("remind"),
            term::key("alive")
        ));
    } else if parser.sink.remind.is_some() && parser.sink.repeat.is_some() {
        parser.warn(message!(
            "Alertmanager decides about reminders; remove {} from",
            term::key("remind")
        ));
    }

    let Parser {
        sink,
        every,
        hosts,
        template_warnings,
        quoted_syntax,
        ..
    } = parser;
    fields.finish(decoder, &[]);
    (decoder.errors.count() == before).then_some(SinkConfig {
        sink,
        channel: channel?,
        every,
        hosts,
        is_restricted: source != Source::File,
        template_warnings,
        quoted_syntax,
    })
}

/// Reads the keys that decide which alerts a sink receives, and when.
pub fn filter(decoder: &mut Decoder<'_>, fields: &mut Fields<'_>, name: &str) -> Sink {
    let mut sink = Sink::new(name);
    let listed = fields.take("states").map(|node| states(decoder, node));
    sink.subscriptions = listed.unwrap_or_default();

    let read = |decoder: &mut Decoder<'_>, key: &str, node: &Node<'_>| {
        unchecked(decoder, key, node, listed)
    };
    if let Some(unchecked) = fields.read(decoder, "unchecked", read) {
        sink.subscriptions.unchecked = unchecked;
    }

    if let Some(after) = fields.read(decoder, "after", duration_or_zero) {
        sink.after = after;
    }
    sink.remind = fields.read(decoder, "remind", Decoder::duration);

    if let Some(node) = fields.take("match") {
        match &node.kind {
            Kind::Scalar { text, .. } if text == MATCH_NONE => sink.matches_none = true,
            _ => sink.of = matchers(decoder, node),
        }
    }
    sink.is_default = fields.read(decoder, "default", Decoder::boolean) == Some(true);
    if fields.read(decoder, "alerts", Decoder::boolean) == Some(false) {
        sink.subscriptions = NO_STATES;
    }
    sink
}

/// Reads `hours` and `zone` without the rest of a sink.
pub fn hours(decoder: &mut Decoder<'_>, fields: &mut Fields<'_>) -> Option<Hours> {
    let node = fields.take("hours")?;
    let zone = fields.read(decoder, "zone", config_reader::values::zone);
    hours::read(decoder, node, zone.unwrap_or(jiff::tz::TimeZone::UTC))
}

/// Reads the name of a sink or maintenance window.
pub(crate) fn name(decoder: &mut Decoder<'_>, key: &str, node: &Node<'_>) -> Option<Arc<str>> {
    let name = decoder.expanded(key, node)?;
    let limit = Sink::NAME_MAX;
    let is_valid = Sink::is_valid_name(&name);
    let message = || {
        message!(
            "{} must have 1 to {limit} bytes and no control characters",
            term::key("name")
        )
    };
    decoder.value(node.at, is_valid.then(|| name.into()).ok_or_else(message))
}

fn duration_or_zero(decoder: &mut Decoder<'_>, key: &str, node: &Node<'_>) -> Option<Duration> {
    let text = decoder.expanded(key, node)?;
    match text.trim_end_matches(char::is_alphabetic) {
        "0" => Some(Duration::ZERO),
        _ => decoder.duration(key, node),
    }
}

fn states(decoder: &mut Decoder<'_>, node: Node<'_>) -> Subscriptions {
    let mut states = NO_STATES;
    let choices = ["down", "unknown", "up", "warning"].map(|state| (state, state));
    for item in decoder.one_or_more("states", node).unwrap_or_default() {
        match decoder.choice("states", &item, &choices) {
            Some("down") => states.down = true,
            Some("unknown") => states.unknown = true,
            Some("up") => states.up = true,
            Some(_) => states.warning = true,
            None => {}
        }
    }
    states.unchecked = states.down || states.unknown;
    states
}

/// Reads `unchecked`, which must not contradict the `states` that are `listed`.
fn unchecked(
    decoder: &mut Decoder<'_>,
    key: &str,
    node: &Node<'_>,
    listed: Option<Subscriptions>,
) -> Option<bool> {
    let checked = match (decoder.boolean(key, node)?, listed) {
        (false, Some(states)) if states.unknown => Err(message!(
            "{} contradicts 'unknown' in {}, which includes targets that cannot be checked; \
             remove one of them",
            term::setting("unchecked", "false"),
            term::key("states")
        )),
        (true, Some(states)) if !states.unchecked => Err(message!(
            "{} needs 'down' or 'unknown' in {}; add one of them, or remove {}",
            term::setting("unchecked", "true"),
            term::key("states"),
            term::key("unchecked")
        )),
        (value, _) => Ok(value),
    };
    decoder.value(node.at, checked)
}

pub fn listed_values(matcher: &Matcher) -> Vec<String> {
    if !matcher.is_regex {
        return vec![matcher.value.clone().into()];
    }
    let mut values = Vec::new();
    let mut value = String::new();
    let mut chars = matcher.value.chars();
    while let Some(c) = chars.next() {
        match c {
            '|' => values.push(std::mem::take(&mut value)),
            '\\' => value.extend(chars.next()),
            c => value.push(c),
        }
    }
    values.push(value);
    values
}

pub fn any_of(label: &str, values: &[impl AsRef<str>]) -> Matcher {
    if let [only] = values {
        return Matcher::equal(label, only.as_ref());
    }
    let escaped = Vec::from_iter(values.iter().map(|value| regex::escape(value.as_ref())));
    Matcher {
        is_regex: true,
        ..Matcher::equal(label, &escaped.join("|"))
    }
}

/// Reads `match: { group: db, team: [pay, shop] }`. Each label must have one of its values.
pub fn matchers(decoder: &mut Decoder<'_>, node: Node<'_>) -> Box<[Matcher]> {
    let mut matchers = Vec::new();
    for (key, value) in decoder.pairs(term::key("match"), node).unwrap_or_default() {
        let items = decoder.one_or_more(&key.text, value).unwrap_or_default();
        let values = Vec::from_iter(items.iter().filter_map(|n| decoder.expanded(&key.text, n)));
        matchers.push(any_of(&key.text, &values));
    }
    matchers.into()
}
