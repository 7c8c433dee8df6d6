//! PagerDuty's Events API v2. Alerts that were first sent together are one incident.

use std::collections::BTreeMap;

use config_reader::secret::Secret;
use config_reader::text::rfc3339;
use serde_json::{Value, json};

use super::{BAD_MESSAGE, BAD_SINK, Content, THROTTLED, Urgency};
use crate::hook::Response;
use crate::layout::{links, shortened, text};
use crate::words::since;

const SUMMARY_MAX: usize = 1_024;
const SOURCE_MAX: usize = 255;
/// With the bounded text, these keep an event below the limit of 512 KB.
const LINKS_MAX: usize = 10;
const LINK_BYTES_MAX: usize = 2_000;

/// The event, or `None` for a recovery that leaves part of its incident open. The sink is keyed,
/// so all items belong to one incident.
pub(crate) fn payload(key: &Secret, content: &Content<'_>) -> Option<Value> {
    let (items, first) = (content.items, content.items.first()?);
    let (action, severity) = match content.urgency {
        Urgency::Outage => ("trigger", "critical"),
        Urgency::Warning => ("trigger", "warning"),
        Urgency::Recovery if items.iter().any(|item| item.closes_group) => ("resolve", "info"),
        Urgency::Recovery => return None,
    };
    let labels = items.iter().flat_map(|item| links(&item.subject));
    let labels = labels.filter(|(name, url)| name.len() + url.len() <= LINK_BYTES_MAX);
    let labels: BTreeMap<&str, &str> = labels.map(|(name, url)| (url, name)).collect();
    let links = [(&*content.url, "roundsman")].into_iter().chain(labels);
    let links = links.map(|(url, name)| json!({ "href": url, "text": name }));
    Some(json!({
        "routing_key": key.expose(),
        "event_action": action,
        "dedup_key": format!("roundsman-{:016x}", first.group),
        "links": links.take(LINKS_MAX).collect::<Value>(),
        "payload": {
            "summary": shortened(&content.title, SUMMARY_MAX),
            "source": shortened(&first.subject.name, SOURCE_MAX),
            "severity": severity,
            "timestamp": rfc3339(since(first, content.now)),
            "custom_details": { "text": text(items, content.now) },
        },
    }))
}

/// A wrong routing key has the same status as a wrong event.
pub(crate) fn error(response: &Response) -> Option<u16> {
    let text = response.text.replace('_', " ");
    match response.json["status"].as_str() {
        _ if response.status == 400 && text.contains("routing key") => Some(BAD_SINK),
        Some("throttle exceeded") => Some(THROTTLED),
        Some("invalid event") => Some(BAD_MESSAGE),
        _ => None,
    }
}
