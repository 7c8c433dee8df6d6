//! PagerDuty's Events API v2. Alerts that were first sent together are one incident.

use std::collections::BTreeSet;

use config_reader::secret::Secret;
use config_reader::{Message, message, term};
use net::http_client::HttpRequest;
use net::text::rfc3339;
use serde_json::{Value, json};

use crate::message::content::{Content, Format, Urgency};
use crate::message::description::Scope;
use crate::message::layout::links;
use crate::message::text::shortened;
use crate::message::wording::since;
use crate::sinks::endpoint::{BAD_MESSAGE, BAD_SINK, Endpoint, Keys, Response, THROTTLED};
use crate::sinks::service::Service;

const SUMMARY_MAX: usize = 1_024;
const SOURCE_MAX: usize = 255;
/// With the bounded text, these keep an event below the limit of 512 KB.
const LINKS_MAX: usize = 10;
const LINK_BYTES_MAX: usize = 2_000;

/// Holds the routing key.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct PagerDuty(Secret);

impl Service for PagerDuty {
    const NAME: &'static str = "pagerduty";
    const DEFAULT_URL: Option<&'static str> = Some("https://events.pagerduty.com/v2/enqueue");
    const FROM_KEY: Option<fn(Secret) -> Self> = Some(Self);
    /// Each event replaces the summary, the details and the links of the alert.
    const FORMAT: Format = Format {
        scope: Scope::Incident,
        ..Format::PLAIN
    };
    const KEEPS_OPEN: bool = true;
    const TAKES_ACKNOWLEDGEMENTS: bool = true;

    fn parse(keys: &mut Keys<'_, '_, '_>) -> Result<Self, Message> {
        let key = keys.required_secret("key", "key_file").map(Self);
        key.ok_or_else(|| {
            message!(
                "a routing key, or a mapping with {} or {}",
                term::key("key"),
                term::key("key_file")
            )
        })
    }

    /// A recovery that leaves part of its incident open is not sent. The sink is keyed, so
    /// all items belong to one incident.
    fn request(&self, endpoint: &Endpoint, content: &Content<'_>) -> Option<HttpRequest> {
        let items = content.items;
        let first = content.items.first()?;
        let (action, severity) = match content.urgency {
            Urgency::Outage => ("trigger", "critical"),
            Urgency::Warning => ("trigger", "warning"),
            Urgency::Recovery if items.iter().any(|item| item.closes_group) => ("resolve", "info"),
            Urgency::Recovery => return None,
        };

        let labels = items.iter().flat_map(|item| links(&item.subject));
        let labels = labels.filter(|(name, url)| name.len() + url.len() <= LINK_BYTES_MAX);
        // The links keep the order of the alerts, so that later targets cannot displace the cause's runbook.
        let mut seen = BTreeSet::new();
        let labels = labels.map(|(name, url)| (url, name));
        let labels = labels.filter(|(url, _)| seen.insert(*url));
        let links = [(&*content.url, "roundsman")].into_iter().chain(labels);
        let links = links.map(|(url, name)| json!({ "href": url, "text": name }));

        // PagerDuty rejects a blank source.
        let source = Some(first.subject.title()).filter(|name| !name.trim().is_empty());

        Some(endpoint.json(&json!({
            "routing_key": self.0.expose(),
            "event_action": action,
            "dedup_key": dedup_key(first.group),
            "links": links.take(LINKS_MAX).collect::<Value>(),
            "payload": {
                "summary": shortened(&content.title, SUMMARY_MAX),
                "source": shortened(source.unwrap_or("roundsman"), SOURCE_MAX),
                "severity": severity,
                "timestamp": rfc3339(since(first, content.now)),
                "custom_details": { "text": content.body },
            },
        })))
    }

    fn acknowledgement(&self, endpoint: &Endpoint, group: u64) -> Option<HttpRequest> {
        Some(endpoint.json(&json!({
            "routing_key": self.0.expose(),
            "event_action": "acknowledge",
            "dedup_key": dedup_key(group),
            // PagerDuty needs this only in a trigger, but a relay may read it from every event.
            "payload": {
                "summary": "Acknowledged in roundsman",
                "source": "roundsman",
                "severity": "info",
            },
        })))
    }

    /// A wrong routing key has the same status as a wrong event.
    fn error(response: &Response) -> Option<u16> {
        let text = response.text.replace('_', " ");
        match response.json["status"].as_str() {
            _ if response.status == 400 && text.contains("routing key") => Some(BAD_SINK),
            Some("throttle exceeded") => Some(THROTTLED),
            Some("invalid event") => Some(BAD_MESSAGE),
            _ => None,
        }
    }
}

fn dedup_key(group: u64) -> String {
    format!("roundsman-{group:016x}")
}
