//! The bootstrap file, which lists the RDAP server of each registry (RFC 9224).

use std::collections::HashMap;
use std::sync::Arc;

use base::{Duration, Wall};
use serde_json::Value;
use url::Url;

use super::client::Document;
use super::name::Name;

/// The most bytes in a URL from a document, which is kept in the cache.
const URL_MAX: usize = 1_024;

/// The base URL of the RDAP server for each zone.
pub(super) struct Bootstrap(HashMap<String, Arc<Url>>);

impl Bootstrap {
    /// The longest zone above `name` that has a server, and that server.
    pub(super) fn find<'n>(&self, name: &'n Name) -> Option<(&'n str, &Url)> {
        let mut zones = name.zones();
        zones.find_map(|zone| Some((zone, &**self.0.get(zone)?)))
    }

    /// Skips the services that have no usable URL.
    pub(super) fn parse(status: u16, body: &[u8]) -> Result<Self, String> {
        if status != 200 {
            return Err(format!("status {status}"));
        }
        let file: Value = serde_json::from_slice(body).unwrap_or_default();
        let mut servers = HashMap::new();
        for service in file["services"].as_array().into_iter().flatten() {
            if let Some(url) = preferred_url(strings(&service[1])) {
                let url = Arc::new(url);
                let zones = strings(&service[0]).map(str::to_ascii_lowercase);
                servers.extend(zones.map(|zone| (zone, Arc::clone(&url))));
            }
        }
        if servers.is_empty() {
            Err("the response is not an RDAP bootstrap file".to_owned())
        } else {
            Ok(Self(servers))
        }
    }
}

impl Document for Bootstrap {
    fn fresh_for(&self, _: Wall) -> Duration {
        Duration::from_hours(24)
    }
}

/// The first HTTPS URL, or else the first HTTP URL.
pub(super) fn preferred_url<'a>(urls: impl Iterator<Item = &'a str>) -> Option<Url> {
    let urls = urls.filter(|url| url.len() <= URL_MAX);
    let urls = urls.filter_map(|url| Url::parse(url).ok());
    let urls = urls.filter(|url| matches!(url.scheme(), "http" | "https"));
    urls.min_by_key(|url| url.scheme() != "https")
}

pub(super) fn strings(array: &Value) -> impl Iterator<Item = &str> {
    let items = array.as_array().into_iter().flatten();
    items.filter_map(Value::as_str)
}
