//! The variables of templates.

use std::borrow::Cow;
use std::collections::BTreeMap;

use jiff::tz::TimeZone;
use model::alerting::{Act, IncidentKind, Item, Message};
use net::text::rfc3339;
use serde::ser::{Serialize, SerializeMap, Serializer};
use serde_json::{Value, json};

use crate::Origin;
use crate::message::cause::cause;
use crate::message::description::{Description, Scope};
use crate::message::wording::{
    LACKS_TOKEN, first_failure, format_time, has_repeated_outages, is_flapping, lasted,
    lasted_text, line, link, noun, since, state, subject_link,
};

/// More than the JSON of a usual item. Growing the body of a large message would copy megabytes.
const BYTES_PER_ITEM: usize = 1 << 10;

/// The variables of a template, which are also the default body of a webhook.
pub(crate) fn context(message: &Message, origin: &Origin, zone: &TimeZone) -> Value {
    scoped_context(message, Scope::Change, origin, zone)
}

/// The same for a sink whose `title` and `text` have this scope.
pub(crate) fn scoped_context(
    message: &Message,
    scope: Scope,
    origin: &Origin,
    zone: &TimeZone,
) -> Value {
    let mut context = context_without_items(message, scope, origin, zone);
    context["items"] = Items {
        message,
        origin,
        zone,
    }
    .contexts()
    .collect();
    context
}

/// [`context`] as JSON. The variables of all items take tens of megabytes in a mass outage, so this
/// builds those of one item at a time.
pub(crate) fn context_as_json(message: &Message, origin: &Origin, zone: &TimeZone) -> Vec<u8> {
    let context = LazyContext {
        without_items: context_without_items(message, Scope::Change, origin, zone),
        items: Items {
            message,
            origin,
            zone,
        },
    };

    let mut json = Vec::with_capacity(message.items.len() * BYTES_PER_ITEM);
    serde_json::to_writer(&mut json, &context).expect("all keys are strings");
    json
}

/// The variables of a message, of which `items` is built while it is serialized.
struct LazyContext<'a> {
    without_items: Value,
    items: Items<'a>,
}

impl Serialize for LazyContext<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut fields = serializer.serialize_map(None)?;
        for (name, value) in self.without_items.as_object().into_iter().flatten() {
            if name == "items" {
                fields.serialize_entry(name, &self.items)?;
            } else {
                fields.serialize_entry(name, value)?;
            }
        }
        fields.end()
    }
}

/// The variable `items`.
struct Items<'a> {
    message: &'a Message,
    origin: &'a Origin,
    zone: &'a TimeZone,
}

impl Items<'_> {
    fn contexts(&self) -> impl Iterator<Item = Value> {
        let items = self.message.items.iter();
        items.map(|item| context_of(item, self.origin, self.zone))
    }
}

impl Serialize for Items<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.contexts())
    }
}

/// The variables of a message, with null in the place of `items`.
fn context_without_items(
    message: &Message,
    scope: Scope,
    origin: &Origin,
    zone: &TimeZone,
) -> Value {
    let description = Description::new(message, scope, origin.now);
    let first = &message.items[0];
    let event = match message.act {
        Act::Begins | Act::Repeats | Act::Acknowledges => "problem",
        Act::Ends => "recovery",
    };
    let is_uniform = (message.items.iter()).all(|item| incident(item) == incident(first));

    json!({
        "event": event,
        "incident": if is_uniform { incident(first) } else { "mixed" },
        "state": state(first),
        "title": description.title(),
        "text": description.text(zone),
        "count": message.items.len(),
        "cause": cause(&message.items),
        "key": format!("{:016x}", first.group),
        "closes_key": message.items.iter().any(|item| item.closes_group),
        "url": link(&message.items, origin),
        "node": &*origin.node,
        "sink": &*message.sink,
        "time": rfc3339(origin.now),
        "local_time": format_time(origin.now, zone),
        "items": null,
    })
}

fn context_of(item: &Item, origin: &Origin, zone: &TimeZone) -> Value {
    let subject = &item.subject;
    let labels: BTreeMap<&str, &str> = subject.labels.iter().map(|(k, v)| (&**k, &**v)).collect();
    json!({
        "key": item.key(),
        "name": &*subject.name,
        "title": subject.title(),
        "address": &*subject.address,
        "kind": if subject.is_node && !item.kind.is_fault() { noun(subject) } else { item.kind.name() },
        "incident": incident(item),
        "state": state(item),
        "since": rfc3339(since(item, origin.now)),
        "until": item.ended.map(|(at, _)| rfc3339(at)),
        "local_since": format_time(since(item, origin.now), zone),
        "local_until": item.ended.map(|(at, _)| format_time(at, zone)),
        "first_failure": first_failure(item).map(rfc3339),
        "local_first_failure": first_failure(item).map(|at| format_time(at, zone)),
        "joins_key": item.joins_group,
        "flapping": is_flapping(item) || has_repeated_outages(item),
        "seconds": lasted(item, origin.now).as_secs(),
        "duration": lasted_text(item, origin.now),
        "reason": &*subject.reason,
        "detail": detail(item),
        "group": subject.group.as_deref(),
        "labels": labels,
        "reminder": item.times,
        "held_by": item.held_by.as_deref(),
        "url": subject_link(item, origin),
        "text": line(item, origin.now, zone, usize::MAX),
    })
}

/// A template gets none of the notes of the default text, so the one about a missing token is added here.
fn detail(item: &Item) -> Option<Cow<'_, str>> {
    let detail = item.subject.detail.as_deref()?;
    Some(if item.subject.lacks_token {
        format!("{detail}. {LACKS_TOKEN}").into()
    } else {
        detail.into()
    })
}

/// The kind of incident as the API lists it, or `warning`.
fn incident(item: &Item) -> &'static str {
    item.incident_kind().map_or("warning", IncidentKind::name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::samples::{of_every_state, origin};

    #[test]
    fn the_json_that_is_built_item_by_item_equals_that_of_all_variables() {
        let origin = origin();
        for mut message in of_every_state("oncall") {
            message.items.extend_from_within(..);
            let json = context_as_json(&message, &origin, &TimeZone::UTC);
            let expected = context(&message, &origin, &TimeZone::UTC).to_string();
            assert_eq!(String::from_utf8(json).unwrap(), expected);
        }
    }
}
