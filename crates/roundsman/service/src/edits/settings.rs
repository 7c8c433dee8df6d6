//! The settings of the Access page: who may read, and the public address.
//!
//! They are one replicated item with the keys `read` and `url`. `agent::handle::access` combines it with
//! the config file.

use agent::handle::NodeHandle;
use agent::handle::access::NAME;
use config::public_paths::base_url;
use config_reader::message;
use serde_json::{Map, Value};
use url::{Host, Url};

use super::pages;
use crate::error::Error;
use crate::items::SETTINGS;

pub use agent::handle::access::READ;

pub const URL: &str = "url";
const URL_MAX: usize = 1_000;

/// The keys that were set through the API.
pub fn stored(handle: &NodeHandle) -> Map<String, Value> {
    let items = handle.items();
    let item = items.get(SETTINGS.key, NAME);
    (item.and_then(|it| it.settings.as_object().cloned())).unwrap_or_default()
}

pub fn is_in_file(handle: &NodeHandle, key: &str) -> bool {
    let file = handle.settings();
    key == READ && file.sets_read() || key == URL && file.url.is_some()
}

/// Validates new settings. Returns them as they are stored.
pub(super) fn admit(handle: &NodeHandle, settings: &Value) -> Result<Value, Error> {
    let before = stored(handle);
    let mut after = Map::new();
    let is_opened_locally =
        !handle.are_reads_closed() && before.get(READ).is_none_or(|it| it != "open");
    let invalid = |message| Error::refused(vec![message]);
    for (key, value) in settings.as_object().into_iter().flatten() {
        let value = match (key.as_str(), value.as_str()) {
            (READ | URL, _) if value.is_null() => continue,
            // A client may send back the settings in effect, and that must not open the reads of other nodes.
            (READ, Some("open")) if is_opened_locally => continue,
            (READ, Some("open" | "tokens")) => value.clone(),
            (READ, _) => return Err(invalid("'read' must be 'open' or 'tokens'".to_owned())),
            (URL, text) => (address(handle, text.unwrap_or_default()).map_err(invalid)?).into(),
            _ => {
                return Err(invalid(format!(
                    "unknown key '{key}'; valid keys: read, url"
                )));
            }
        };
        after.insert(key.clone(), value);
    }

    for key in [READ, URL] {
        // Other nodes may still use a stored value, so it can be kept.
        let is_changed = after.get(key) != before.get(key) && after.contains_key(key);
        let is_opened = key == READ && settings[READ] == "open" && handle.are_reads_closed();
        if (is_changed || is_opened) && is_in_file(handle, key) {
            return Err(Error::defined_in_file(
                message!("'api.{key}' is set in the config file, which overrides the API")
                    .with_advice("change it there and reload"),
            ));
        }
    }

    Ok(after.into())
}

/// The normalized form of a public address. It is stricter than `api.url`, because a mistake reaches every node.
pub fn address(handle: &NodeHandle, text: &str) -> Result<String, String> {
    let is_plain = |url: &Url| {
        let is_safe = |b: u8| b.is_ascii_alphanumeric() || b"/-._~%".contains(&b);
        matches!(url.scheme(), "http" | "https")
            && (url.query(), url.fragment(), url.password()) == (None, None, None)
            && url.username().is_empty()
            && url.path().bytes().all(is_safe)
            && !url.path().contains("//")
    };
    let url = Url::parse(text).ok().filter(is_plain);
    let url = url.filter(|it| it.as_str().len() <= URL_MAX && !text.contains("${"));
    let url = url.ok_or(
        "the public address must be an http:// or https:// URL with only a host and a simple path, \
         such as https://checks.example.org",
    )?;

    let is_wildcard = match url.host() {
        Some(Host::Ipv4(ip)) => ip.is_unspecified(),
        Some(Host::Ipv6(ip)) => ip.is_unspecified(),
        Some(Host::Domain(_)) | None => false,
    };
    if is_wildcard {
        return Err("a wildcard address leads nowhere; use a host name".to_owned());
    }

    let url = url.as_str().trim_end_matches('/');
    if base_url(url) != url {
        return Err(format!(
            "that path belongs to the status page; enter the address of the web UI, such as {}",
            base_url(url)
        ));
    }
    match pages::displaced_by(handle, url) {
        Some(page) => Err(format!(
            "the status page '{page}' has that host or path; change one"
        )),
        None => Ok(url.to_owned()),
    }
}
