//! `/v1/settings`: who may read, and the public address. The Access page uses the same functions.
//!
//! They are one replicated item with the keys `read` and `url`. `agent::handle::access` combines it with
//! the config file.

use agent::handle::NodeHandle;
use agent::handle::access::NAME;
use api::{AccessSettings, ItemSettings};
use axum::Json;
use axum::body::Body;
use axum::extract::State;
use axum::http::StatusCode;
use config::public_paths::base_url;
use serde_json::{Map, Value};
use url::{Host, Url};

use super::access::credentials::ignoring_settings;
use super::extract::read_json;
use super::items::SETTINGS;
use super::{App, Authorized, JsonResult, NoQuery, Problem};

pub(crate) const READ: &str = "read";
pub(crate) const URL: &str = "url";
const URL_MAX: usize = 1_000;

/// The keys that were set through the API.
pub(crate) fn stored(handle: &NodeHandle) -> Map<String, Value> {
    let items = handle.items.load();
    let item = items.get(SETTINGS.key, NAME);
    (item.and_then(|it| it.settings.as_object().cloned())).unwrap_or_default()
}

/// Whether this node's config file sets `key`.
pub(crate) fn is_in_file(handle: &NodeHandle, key: &str) -> bool {
    let file = handle.settings.load();
    key == READ && file.sets_read() || key == URL && file.url.is_some()
}

/// Validates new settings. Returns them without the keys that have their default.
pub(super) fn validate(handle: &NodeHandle, settings: &Value) -> Result<Value, Problem> {
    let (before, mut after) = (stored(handle), Map::new());
    let invalid = |message| Problem::refused(vec![message]);
    for (key, value) in settings.as_object().into_iter().flatten() {
        let value = match (key.as_str(), value.as_str()) {
            (READ | URL, _) if value.is_null() => continue,
            (READ, Some("open")) => continue,
            (READ, Some("tokens")) => value.clone(),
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
            return Err(Problem::conflict(format!(
                "'api.{key}' is set in the config file, which overrides the API; change it there and reload"
            )));
        }
    }
    let is_new = |(key, value): (&String, &Value)| before.get(key) != Some(value);
    let view = handle.view.load();
    match ignoring_settings(handle, &view).next() {
        Some(member) if after.iter().any(is_new) => Err(Problem::conflict(format!(
            "node '{}' is still starting, or runs a release that would ignore this setting; upgrade \
             all nodes, or forget that one if it is gone, and try again",
            member.name
        ))),
        _ => Ok(after.into()),
    }
}

/// The normalized form of a public address. It is stricter than `api.url`, because a mistake reaches every node.
pub(crate) fn address(handle: &NodeHandle, text: &str) -> Result<String, String> {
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
    match super::pages::displaced_by(handle, url) {
        Some(page) => Err(format!(
            "the status page '{page}' has that host or path; change one"
        )),
        None => Ok(url.to_owned()),
    }
}

fn in_effect(handle: &NodeHandle) -> api::Settings {
    let read = match handle.are_reads_closed() {
        true => "tokens",
        false => "open",
    };
    let from_file = [READ, URL].into_iter().filter(|it| is_in_file(handle, it));
    api::Settings {
        settings: AccessSettings {
            read: read.to_owned(),
            url: handle.url().as_deref().map(without_credentials),
        },
        from_file: from_file.map(String::from).collect(),
    }
}

/// A file's address may have the password of a proxy.
fn without_credentials(url: &str) -> String {
    let Ok(mut url) = Url::parse(url) else {
        return String::new();
    };
    let _ = (url.set_username(""), url.set_password(None));
    url.as_str().trim_end_matches('/').to_owned()
}

/// `GET /v1/settings`.
pub(super) async fn get(State(app): App, _: NoQuery) -> Json<api::Settings> {
    Json(in_effect(&app.handle))
}

/// `PUT /v1/settings`.
pub(super) async fn put(
    State(app): App,
    caller: Authorized,
    _: NoQuery,
    body: Body,
) -> JsonResult<api::Settings> {
    let ItemSettings(settings) = read_json(body, "settings").await?;
    let (handle, _lock) = (&*app.handle, app.editing.lock().await);
    let by = caller.author(handle, "");
    SETTINGS.put(handle, NAME, settings.into(), &by).await?;
    Ok(Json(in_effect(handle)))
}

/// `DELETE /v1/settings`.
pub(super) async fn delete(
    State(app): App,
    caller: Authorized,
    _: NoQuery,
) -> Result<StatusCode, Problem> {
    let (handle, _lock) = (&*app.handle, app.editing.lock().await);
    let by = caller.author(handle, "");
    SETTINGS.delete(handle, NAME, &by).await?;
    Ok(StatusCode::NO_CONTENT)
}
