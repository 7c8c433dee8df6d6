//! Reads a registry's or a registrar's response to a domain query (RFC 9083, section 5.3).

use std::ops::RangeInclusive;

use base::{Duration, Wall};
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::Offset;
use serde_json::Value;
use url::Url;

use super::bootstrap::{preferred_url, strings};
use super::client::Document;
use super::name::to_ascii;
use crate::http::response::Response;

/// The statuses with which a registry removes a domain from the DNS (RFC 8056).
const SUSPENDING: [&str; 4] = [
    "client hold",
    "server hold",
    "redemption period",
    "pending delete",
];

/// The names of the expiry event, in order of preference: that of RFC 9083, of `.kg` and of `.is`.
const EXPIRY_EVENTS: [&str; 3] = ["expiration", "record expires", "soft expiration"];

const FRESH_FOR: Duration = Duration::from_hours(6);
/// Within this time of the expiry, a warning may be waiting for the renewal.
const NEAR: Duration = Duration::from_hours(60 * 24);
const FRESH_IF_NEAR: Duration = Duration::from_hours(1);
const FRESH_IF_DOWN: Duration = Duration::from_mins(15);

/// The time that is left on a registration which the registry may have renewed by itself. It adds
/// a year at the expiry, and the registrar has 45 days to undo that (RFC 3915, section 3.1).
const LEFT_AFTER_AUTO_RENEWAL: RangeInclusive<Duration> =
    Duration::from_hours(319 * 24)..=Duration::from_hours(366 * 24);

const OTHER_DOMAIN: &str = "the response describes another domain";
const MEDIA_TYPE: &[u8] = b"application/rdap+json";

/// A server's response about a domain.
pub(super) enum Registration {
    /// The server does not know the domain.
    Missing,
    Present(Record),
}

/// A registry's or a registrar's record of a domain.
pub(super) struct Record {
    pub(super) expiry: Option<Wall>,
    /// The end of the term that the registrant has paid for, if the record states it separately.
    pub(super) registrar_expiry: Option<Wall>,
    /// One of [`SUSPENDING`].
    pub(super) suspended: Option<&'static str>,
    /// The registry has extended an expired registration, which the registrar may still undo.
    pub(super) is_provisional: bool,
    pub(super) registrar: Option<Box<Url>>,
}

impl Record {
    /// Whether the expiry date may come from an automatic renewal. Some registries do not publish
    /// the status for it, so the date decides too.
    pub(super) fn may_be_unpaid(&self, received: Wall) -> bool {
        self.is_provisional || LEFT_AFTER_AUTO_RENEWAL.contains(&self.left(received))
    }

    fn left(&self, at: Wall) -> Duration {
        let left = self.expiry.map_or(i64::MAX, |it| it.0.saturating_sub(at.0));
        Duration::from_millis(left.try_into().unwrap_or(0))
    }
}

impl Registration {
    /// Like [`Self::parse`], for a name that the registry may reject or replace with its parent.
    pub(super) fn parse_private(
        domain: &str,
        response: &Response,
        body: &[u8],
    ) -> Result<Self, String> {
        match Self::parse(domain, response, body) {
            Err(why) if why == OTHER_DOMAIN || matches!(response.status(), 400 | 422) => {
                Ok(Self::Missing)
            }
            result => result,
        }
    }

    pub(super) fn parse(domain: &str, response: &Response, body: &[u8]) -> Result<Self, String> {
        let object: Value = serde_json::from_slice(body).unwrap_or_default();
        match response.status() {
            200 => {}
            404 if is_from_rdap_server(response, &object) => return Ok(Self::Missing),
            404 => return Err("status 404 without an RDAP error".to_owned()),
            status => return Err(format!("status {status}")),
        }

        let class = object["objectClassName"].as_str().unwrap_or_default();
        if !class.eq_ignore_ascii_case("domain") {
            return Err("the response is not an RDAP domain object".to_owned());
        }
        let mut names = ["ldhName", "unicodeName"].into_iter();
        let name = names.find_map(|key| object[key].as_str());
        if name.is_some_and(|name| to_ascii(name).as_deref() != Some(domain)) {
            return Err(OTHER_DOMAIN.to_owned());
        }

        let has_status = |it: &&str| strings(&object["status"]).any(|own| is_same(own, it));
        let mut events = EXPIRY_EVENTS.into_iter();
        let date = events.find_map(|it| expiry(&object, it).transpose());
        Ok(Self::Present(Record {
            expiry: date.transpose()?,
            registrar_expiry: expiry(&object, "registrar expiration").unwrap_or_default(),
            suspended: SUSPENDING.into_iter().find(has_status),
            is_provisional: has_status(&"auto renew period"),
            registrar: registrar(&object).map(Box::new),
        }))
    }
}

impl Document for Registration {
    fn fresh_for(&self, received: Wall) -> Duration {
        let record = match self {
            Self::Present(record) if record.suspended.is_none() => record,
            Self::Present(_) | Self::Missing => return FRESH_IF_DOWN,
        };
        let is_unpaid = record.registrar_expiry.is_some_and(|at| at <= received);
        match record.left(received) {
            left if left.is_zero() => FRESH_IF_DOWN,
            left if left <= NEAR || record.is_provisional || is_unpaid => FRESH_IF_NEAR.min(left),
            _ => FRESH_FOR,
        }
    }
}

/// Registries send an RDAP error, or only the media type. Any other 404 comes from a web server or
/// a gateway that did not reach the registry.
fn is_from_rdap_server(response: &Response, object: &Value) -> bool {
    let code = &object["errorCode"];
    response
        .header("content-type")
        .into_iter()
        .any(is_rdap_type)
        || *code == 404
        || *code == "404"
        || !object["rdapConformance"].is_null()
}

fn is_rdap_type(value: &[u8]) -> bool {
    let essence = value.split(|byte| *byte == b';').next().unwrap_or_default();
    essence.trim_ascii().eq_ignore_ascii_case(MEDIA_TYPE)
}

/// ICANN's RDAP profile requires a registry to link to the registrar's record in this way.
fn registrar(object: &Value) -> Option<Url> {
    let links = object["links"].as_array().into_iter().flatten();
    let related = links.filter(|link| {
        let text = |key: &str| link[key].as_str().unwrap_or_default();
        text("rel").eq_ignore_ascii_case("related") && is_rdap_type(text("type").as_bytes())
    });
    preferred_url(related.filter_map(|link| link["href"].as_str()))
}

/// Some servers use the spelling of EPP, such as `clientHold`.
fn is_same(status: &str, other: &str) -> bool {
    let letters = |text: &str| text.replace([' ', '_'], "").to_ascii_lowercase();
    letters(status) == letters(other)
}

fn expiry(object: &Value, event_action: &str) -> Result<Option<Wall>, String> {
    let mut events = object["events"].as_array().into_iter().flatten();
    let is_expiry = |event: &&Value| {
        let action = event["eventAction"].as_str();
        action.is_some_and(|it| it.eq_ignore_ascii_case(event_action))
    };
    let Some(event) = events.find(is_expiry) else {
        return Ok(None);
    };
    let at = event["eventDate"].as_str().and_then(timestamp);
    let at = at.ok_or("the response has an invalid expiry date")?;
    // A date such as 0001-01-01 is a placeholder.
    Ok(Some(Wall(at.as_millisecond())).filter(|it| it.0 > 0))
}

/// RFC 9083 requires an offset, but some servers omit it or the whole time. A date without a time
/// is the last day of the registration.
fn timestamp(text: &str) -> Option<Timestamp> {
    let in_utc = || {
        let mut at = text.parse::<DateTime>().ok()?;
        if !text.contains(['T', 't', ' ']) {
            at = at.date().at(23, 59, 59, 0);
        }
        Offset::UTC.to_timestamp(at).ok()
    };
    text.parse().ok().or_else(in_utc)
}
