//! The `from` key of a target, a discovery source or `defaults`.

use std::sync::Arc;

use config_reader::values::check_node_name;
use config_reader::{Decoder, Fields, Kind, Node, Position, escape, message, quote, term};
use model::{DownIf, Locations, Zones};
use serde_json::{Value, json};

/// The value of `from` that cancels a default.
const ANY: &str = "any";
/// The value of `each` that stands for every zone.
const ALL: &str = "all";

/// Returns `None` if the key is absent or invalid. The inner `None` is `from: any`.
pub(crate) fn read(
    decoder: &mut Decoder<'_>,
    fields: &mut Fields<'_>,
) -> Option<(Option<Locations>, Position)> {
    let from = fields
        .take("from")
        .map(|node| (node.at, locations(decoder, node)));
    // Taking an absent key would add it to the suggestions for unknown keys.
    if fields.has("down_if")
        && let Some(node) = fields.take("down_if")
    {
        let message = message!(
            "{} belongs inside {}, as in {}",
            term::key("down_if"),
            term::key("from"),
            term::example("from", "{ each: all, down_if: any }")
        );
        decoder.error(node.at, message);
    }
    from.and_then(|(at, from)| Some((from?, at)))
}

fn locations(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<Option<Locations>> {
    if matches!(node.kind, Kind::Map(_)) {
        let fields = decoder.fields(term::key("from"), node)?;
        let from = if fields.has("node") {
            on_node(decoder, fields)
        } else {
            each(decoder, fields)
        };
        return from.map(Some);
    }
    match keyword(decoder, "from", &node)?.as_str() {
        ANY => Some(None),
        ALL => decoder.fail(
            node.at,
            message!(
                "{} is ambiguous; use {} to check from every zone, or {} to check from any one \
                 node",
                term::setting("from", "all"),
                term::example("from", "{ each: all }"),
                term::example("from", "any")
            ),
        ),
        _ => zones(decoder, "from", node).map(|zones| Some(Locations::Only(zones))),
    }
}

fn on_node(decoder: &mut Decoder<'_>, mut fields: Fields<'_>) -> Option<Locations> {
    let node = |name: &str| check_node_name(name).map(|()| Locations::on_node(name));
    let from = fields.read(decoder, "node", |r, k, n| r.parsed(k, n, node));
    for key in ["each", "down_if"] {
        if let Some(other) = fields.take(key) {
            let message = message!(
                "{} conflicts with {}; remove one",
                term::key(key),
                term::key("node")
            );
            decoder.error(other.at, message);
        }
    }
    fields.finish(decoder, &[]);
    from
}

fn each(decoder: &mut Decoder<'_>, mut fields: Fields<'_>) -> Option<Locations> {
    let at = fields.at;
    // The key is absent, but an error about a misspelled key should suggest it.
    fields.take("node");
    let each = fields.take("each");
    let rules = DownIf::ALL.map(|rule| (rule.name(), rule));
    let down_if = fields.read_at(decoder, "down_if", |r, k, n| r.choice(k, n, &rules));
    fields.finish(decoder, &[]);

    let Some(node) = each else {
        return match down_if {
            Some((_, at)) => decoder.fail(
                at,
                message!(
                    "{} requires {}, such as {}",
                    term::key("down_if"),
                    term::key("each"),
                    term::example("each", "[eu, us]")
                ),
            ),
            None => decoder.fail(
                at,
                message!(
                    "{} must be a zone, a list of zones, or a mapping with {} or {}",
                    term::key("from"),
                    term::key("each"),
                    term::key("node")
                ),
            ),
        };
    };

    let zones = match keyword(decoder, "each", &node)?.as_str() {
        ALL => None,
        ANY => {
            let message = message!(
                "{} must be 'all' or a list of zones, not 'any'",
                term::key("each")
            );
            return decoder.fail(node.at, message);
        }
        _ => Some(zones(decoder, "each", node)?),
    };
    Some(Locations::Each(
        zones,
        down_if.map(|(rule, _)| rule).unwrap_or_default(),
    ))
}

/// The text of a single value. A list has no keywords, so that it can name any zone.
fn keyword(decoder: &mut Decoder<'_>, key: &str, node: &Node<'_>) -> Option<String> {
    match node.kind {
        Kind::Scalar { .. } => decoder.expanded(key, node),
        _ => Some(String::new()),
    }
}

fn zones(decoder: &mut Decoder<'_>, key: &str, node: Node<'_>) -> Option<Zones> {
    let at = node.at;
    let before = decoder.errors.count();
    let items = decoder.one_or_more(key, node)?;
    decoder.at_most(at, key, items.len(), "zones", Locations::ZONES_MAX)?;
    let mut names: Vec<Arc<str>> = Vec::new();
    for item in items {
        if let Some(name) = decoder.expanded(key, &item) {
            decoder.value(item.at, check_zone(&name, &names));
            names.push(decoder.intern(&name));
        }
    }
    (decoder.errors.count() == before).then(|| Locations::zones(names))
}

fn check_zone(name: &str, earlier: &[Arc<str>]) -> Result<(), String> {
    check_node_name(name)?;
    let bytes = name.len();
    let limit = model::ZONE_MAX;
    if bytes > limit {
        return Err(format!(
            "the zone has {bytes} bytes (limit: {limit}); shorten it"
        ));
    }
    if earlier.iter().any(|zone| **zone == *name) {
        Err(format!("zone {} is listed twice; remove one", quote(name)))
    } else {
        Ok(())
    }
}

pub(crate) fn export(from: &Locations) -> Value {
    if let Some(node) = from.node() {
        return json!({ "node": escape(node) });
    }
    let list = |zones: &Zones| Value::from_iter(zones.iter().map(|zone| escape(zone)));
    match from {
        Locations::Only(zones) => list(zones),
        Locations::Each(zones, down_if) => {
            let each = zones.as_ref().map_or_else(|| ALL.into(), list);
            json!({ "each": each, "down_if": down_if.name() })
        }
    }
}
