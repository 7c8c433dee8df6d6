//! The restrictions of a sink that is created through the API: no programs, files or variables.
//!
//! The address rules depend on the node's config and on name resolution, so the agent applies them.

pub mod secrets;

use config_reader::Diagnostic;
use config_reader::expand::{Piece, Pieces};
use config_reader::warning::BARE_VARIABLE;
use config_reader::{ConfigError, Decoder, Key, Kind, Node, message, process_env, quote_key, term};
use model::alerting::Sink;
use notify::SinkConfig;
use notify::config::{Source, kinds};
use serde_json::Value;

use super::set_name;
use crate::tree::node_of;

/// The most servers and proxies of one sink.
const HOSTS_MAX: usize = 20;

/// Validates new settings, in which `***` stands for a value of the `stored` ones. Returns the sink,
/// and the settings to store. This may take long, because it renders templates.
pub fn validate(
    name: &str,
    mut node: Node<'_>,
    stored: Option<&Value>,
) -> Result<(SinkConfig, Value), Vec<ConfigError>> {
    let mut decoder = Decoder::without_files(&|_| None);
    let at = node.at;
    secrets::restore(&mut decoder, &mut node, stored);
    let settings = node.clone().into_value();

    if matches!(name, "." | "..") {
        decoder.error(at, "this name cannot be part of a URL; choose another");
    }
    set_name(&mut decoder, &mut node, name);
    let sink = read(&mut decoder, node, Source::Request);

    // A password may look like a shell variable. The other warnings are about settings without effect,
    // because the sink itself carries those about its templates.
    let warnings = std::mem::take(&mut decoder.warnings);
    for warning in warnings.iter() {
        if warning.message == BARE_VARIABLE {
            continue;
        }

        let mut message = warning.message.clone();
        // The parser uses another name if this one is invalid.
        let names = warning.names();
        if names != name {
            message.push(format!(": {names}"));
        }
        decoder.error(at, message!("{} this {}", message, term::sink()));
    }

    match sink {
        Some(sink) if decoder.errors.count() == 0 => Ok((sink, settings)),
        _ => Err(decoder.errors.into_sorted("body")),
    }
}

pub(super) fn read(
    decoder: &mut Decoder<'_>,
    node: Node<'_>,
    source: Source,
) -> Option<SinkConfig> {
    restrict(decoder, "", &node);
    if decoder.errors.count() > 0 {
        return None;
    }
    let at = node.at;
    let sink = notify::config::sink(decoder, node, source)?;

    let count = sink.hosts.len();
    if count > HOSTS_MAX {
        let name = &sink.sink.name;
        return decoder.fail(
            at,
            format!("'{name}' has {count} servers (limit: {HOSTS_MAX})"),
        );
    }
    Some(sink)
}

/// Reports programs, files and variables in the value of the key `parent`.
fn restrict(decoder: &mut Decoder<'_>, parent: &str, node: &Node<'_>) {
    let forbid = |decoder: &mut Decoder<'_>, at, key: &str, what: &str| {
        let message = message!(
            "{}: a {} from the API or the web UI cannot {what}, or define the {} in the config file",
            quote_key(key),
            term::sink(),
            term::sink()
        );
        decoder.error(at, Diagnostic::needs_file(message));
    };

    match &node.kind {
        Kind::Scalar { text, .. } => {
            if Pieces(text).any(|piece| matches!(piece, Ok(Piece::Variable { .. }))) {
                let what = "read environment variables; enter the value itself";
                forbid(decoder, node.at, parent, what);
            }
        }
        Kind::List(items) => items.iter().for_each(|it| restrict(decoder, parent, it)),
        Kind::Map(pairs) => {
            for (Key { at, text: key }, value) in pairs {
                match (parent, &**key) {
                    ("", "exec") => forbid(decoder, *at, key, "run a program; use a webhook"),
                    // A template is not expanded, and reaches only the message.
                    ("webhook", "body") | ("", "message") => {}
                    // The keys of these are the user's own.
                    ("headers" | "match", _) => restrict(decoder, key, value),
                    _ if key.ends_with("_file") => {
                        forbid(decoder, *at, key, "read files; remove the key");
                    }
                    _ => restrict(decoder, key, value),
                }
            }
        }
        Kind::Refused => {}
    }
}

/// The key that selects the kind of a sink; empty if this release does not know it.
#[must_use]
pub fn kind_of(settings: &Value) -> &'static str {
    let mut given = kinds().filter(|kind| settings.get(kind).is_some());
    given.next().unwrap_or_default()
}

/// Which alerts a sink receives, and when. This needs none of its secrets, so it also works for the
/// sinks that only other nodes can use.
#[must_use]
pub fn filter_of(name: &str, settings: &Value) -> Sink {
    let mut decoder = Decoder::without_files(&process_env);
    match decoder.fields("a sink", node_of(settings)) {
        Some(mut fields) => Sink {
            hours: notify::config::hours(&mut decoder, &mut fields),
            ..notify::config::filter(&mut decoder, &mut fields, name)
        },
        None => Sink::new(name),
    }
}

/// Checks a sink in a status page's `notify`, given its settings if it exists. Returns a warning if
/// customers would receive its alerts too, and an error if it cannot receive the page's messages.
pub fn check_for_page(name: &str, settings: Option<&Value>) -> Result<Option<String>, String> {
    let settings = settings
        .ok_or_else(|| format!("there is no sink '{name}'; add it, or remove it from 'notify'"))?;
    if !notify::carries_bulletins(kind_of(settings)) {
        return Err(format!(
            "the sink '{name}' cannot receive notices; use mail, chat, a push service or a webhook in 'notify'"
        ));
    }
    let has_alerts = filter_of(name, settings).subscriptions.has_alerts();
    Ok(has_alerts.then(|| {
        format!(
            "the sink '{name}' also receives alerts, which show internal names and errors; \
             if customers read it, set 'alerts: false' on the sink"
        )
    }))
}

/// Writes `slack: URL` and a list of one URL as `slack: { url: URL }`, so that each value has only one place.
#[must_use]
pub fn long_form(settings: &Value) -> Value {
    let (mut settings, kind) = (settings.clone(), kind_of(settings));
    if let Some(value) = settings.get_mut(kind).filter(|it| !it.is_object()) {
        if let Some([only]) = value.as_array_mut().map(Vec::as_mut_slice) {
            *value = only.take();
        }
        let key = main_key(kind, value.as_str().unwrap_or_default());
        *value = Value::from_iter([(key, value.take())]);
    }
    settings
}

/// The inverse of [`long_form`], where the kind has no other keys.
pub fn shorten(root: &mut Node<'_>) {
    let Kind::Map(pairs) = &mut root.kind else {
        return;
    };
    for (kind, value) in pairs {
        let Kind::Map(inner) = &mut value.kind else {
            continue;
        };

        // A form's list of URLs may have only one.
        for (_, url) in inner.iter_mut().filter(|it| it.0.text == "url") {
            if let Kind::List(items) = &mut url.kind
                && items.len() == 1
            {
                *url = items.remove(0);
            }
        }

        if let [(key, only)] = &inner[..]
            && kinds().any(|it| it == kind.text)
        {
            let text = only.clone().into_value();
            if key.text == main_key(&kind.text, text.as_str().unwrap_or_default()) {
                *value = only.clone();
            }
        }
    }
}

/// The key that `text` belongs to if it is the whole value of `kind`.
fn main_key(kind: &str, text: &str) -> &'static str {
    match kind {
        "pagerduty" if !text.contains("://") => "key",
        _ => "url",
    }
}
