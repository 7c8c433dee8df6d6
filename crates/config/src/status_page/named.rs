//! The `status_pages` section: pages with a name, and perhaps a host and a password.
//!
//! An item is replicated like a sink, so a literal password is withheld. As on the default page, all
//! other variables are expanded and the logo is read first.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use config_reader::stand_in::PREFIX;
use config_reader::values::secret;
use config_reader::{Decoder, Fields, Kind, Node};
use serde_json::Value;

use super::{Access, Logo, Selection, StatusPage, address, appearance};
use crate::Config;
use crate::items::node_of;
use crate::shared::STATUS_PAGES;

/// The most pages in a config file, and the most from the API.
pub const PAGES_MAX: usize = 100;
/// The key of a replicated item that holds the content of `logo_file`.
pub(crate) const IMAGE: &str = "image";
/// The keys that the default page lacks, because an older release would serve it without them.
pub(super) const OWN_KEYS: [&str; 5] = ["match", "path", "host", "password", "password_file"];
/// The keys that are replicated as they are written.
const WRITTEN_KEYS: [&str; 3] = ["password", "password_file", "logo_file"];

/// Reads one page. Only one that `is_in_file` may refer to this node's files.
pub(crate) fn read(
    decoder: &mut Decoder<'_>,
    node: Node<'_>,
    is_in_file: bool,
) -> Option<StatusPage> {
    let mut fields = decoder.fields("an entry of 'status_pages'", node)?;
    fields.require(decoder, "name");
    // The stand-in for an unknown variable is a word that may have capitals.
    let is_partial = decoder.stand_ins().is_some();
    let known = |start: &str, text: &str| match is_partial && text.contains(PREFIX) {
        true => format!(
            "{start}{}",
            text.trim_start_matches('/').to_ascii_lowercase()
        ),
        false => text.to_owned(),
    };
    let name = |text: &str| address::check_name(&known("", text));
    let name = fields.read(decoder, "name", |r, k, n| r.parsed(k, n, name));
    let page = appearance(decoder, &mut fields, is_in_file);
    let selection = fields.take("match");
    let selection = selection.and_then(|node| Selection::read(decoder, node));
    let path = |text: &str| address::path(&known("/", text));
    let path = fields.read(decoder, "path", |r, k, n| r.parsed(k, n, path));
    let host = fields.read(decoder, "host", |r, k, n| r.parsed(k, n, address::host));
    let access = access(decoder, &mut fields, is_in_file);
    fields.finish(decoder, &[]);
    let name = name?;
    Some(StatusPage {
        path: path.unwrap_or_else(|| address::default_path(&name)),
        name: Some(name),
        selection,
        host,
        access: access?,
        ..page
    })
}

fn access(decoder: &mut Decoder<'_>, fields: &mut Fields<'_>, is_in_file: bool) -> Option<Access> {
    if !is_in_file && let Some(node) = fields.take("password_file") {
        let message =
            "the API cannot read this node's files; use 'password' instead of 'password_file'";
        return decoder.fail(node.at, message);
    }
    let is_protected = fields.has("password") || fields.has("password_file");
    match secret(decoder, fields, ("password", "password_file")) {
        Some(password) if password.expose().is_empty() => {
            decoder.fail(fields.at, "'password' is empty; set one or remove the key")
        }
        Some(password) if password.expose() == crate::export::UNSET => Some(Access::Unavailable),
        Some(password) => Some(Access::Password(password)),
        None => (!is_protected).then_some(Access::Open),
    }
}

/// Adds the section of one file to `config`.
pub(crate) fn read_section(decoder: &mut Decoder<'_>, node: Node<'_>, config: &mut Config) {
    let (at, mut items) = (node.at, Vec::new());
    let nodes = decoder.list(STATUS_PAGES, node).unwrap_or_default();
    let count = config.status_pages.len() + nodes.len();
    decoder.at_most(at, STATUS_PAGES, count, "entries", PAGES_MAX);
    for node in nodes.into_iter().take(PAGES_MAX) {
        let (at, written) = (node.at, written(&node));
        let Some(page) = read(decoder, node, true) else {
            continue;
        };
        let (name, mut known) = (page.id(), config.status_pages.iter());
        let error = known.find_map(|other| match other.id() == name {
            true => Some(format!("duplicate status page '{name}'; rename one")),
            false => page.collision(other),
        });
        if let Some(error) = error {
            decoder.error(at, error);
        }
        items.push(replicated(&page, written));
        config.status_pages.push(Arc::new(page));
    }
    let kind = node_of(&items.into()).kind;
    (config.shared).add(decoder, STATUS_PAGES, &Node { at, kind }, None);
}

fn written(node: &Node<'_>) -> Vec<(&'static str, String)> {
    let Kind::Map(pairs) = &node.kind else {
        return Vec::new();
    };
    let text_of = |key: &'static str| match &pairs.iter().find(|it| it.0.text == key)?.1.kind {
        Kind::Scalar { text, .. } => Some((key, text.to_string())),
        _ => None,
    };
    WRITTEN_KEYS.into_iter().filter_map(text_of).collect()
}

fn replicated(page: &StatusPage, written: Vec<(&str, String)>) -> Value {
    let mut json = page.to_json();
    json["name"] = page.id().into();
    for (key, text) in written {
        json[key] = text.into();
    }
    if let Some(logo) = page.logo.as_ref().filter(|_| json["logo_file"].is_string()) {
        json.as_object_mut().and_then(|it| it.remove("logo"));
        json[IMAGE] = STANDARD.encode(&logo.bytes).into();
    }
    json
}

/// Reads the list with one replicated item, whose withheld values have been restored.
pub(crate) fn resolve(decoder: &mut Decoder<'_>, list: Node<'_>) -> Option<StatusPage> {
    let mut node = decoder.list(STATUS_PAGES, list)?.pop()?;
    let Kind::Map(pairs) = &mut node.kind else {
        return None;
    };
    pairs.retain(|(key, _)| key.text != "logo_file");
    let image = pairs.extract_if(.., |(key, _)| key.text == IMAGE).next();
    let mut page = read(decoder, node, true)?;
    if let Some((_, image)) = image {
        page.logo = Logo::new(&STANDARD.decode(decoder.written(IMAGE, &image)?).ok()?);
    }
    Some(page)
}

impl StatusPage {
    /// Stands in for a named page that this node cannot use. It keeps the page's addresses, so that its
    /// host does not lead to the web UI.
    #[must_use]
    pub fn unavailable(name: &str, settings: &Value) -> Self {
        let text = |key: &str| settings[key].as_str().unwrap_or_default();
        Self {
            name: Some(name.into()),
            path: address::path(text("path")).unwrap_or_else(|_| address::default_path(name)),
            host: address::host(text("host")).ok(),
            access: Access::Unavailable,
            ..Self::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SharedSections;
    use crate::shared::Resolved;

    #[test]
    fn another_node_needs_only_the_password() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, [b"GIF89a".to_vec(), vec![0; 40_000]].concat()).unwrap();
        let text = "status_pages: [{ name: a, title: '${LOGO}', logo_file: '${LOGO}', days: 90, \
            match: { team: [a.b, c], group: d }, host: A.example.org., path: /a/b/, \
            embed: 'https://*.example.org:8443', password: 007 }]";
        let env = |_: &str| file.path().to_str().map(str::to_owned);
        let config = crate::parse("f", text, &env).unwrap();
        drop(file);
        let item = &config.shared.items(STATUS_PAGES)[0];
        let resolve = |own: &SharedSections| own.resolve(STATUS_PAGES, item, false, &|_| None);
        let page = Arc::clone(&config.status_pages[0]);
        assert_eq!(resolve(&config.shared), Ok(Resolved::Page(page)));
        assert!(resolve(&SharedSections::default()).is_err());
        assert!(!String::from_utf8_lossy(&item.content).contains("\"007\""));
    }

    #[test]
    fn invalid_and_colliding_pages_are_errors() {
        let page = |keys: &str| format!("status_pages: [{{ name: a, {keys} }}]");
        let beside = |keys: &str, other: &str| format!("{}\n{other}", page(keys));
        for (text, expected) in [
            ("status_page: { password: a }".into(), "status_pages: [{"),
            ("status_pages: [{ name: logo }]".into(), "reserved"),
            ("status_pages: [{ name: A b }]".into(), "lower-case"),
            (page("}, { name: a"), "duplicate status page"),
            (page("}, { name: b, path: /status/a/b"), "collides"),
            (page("host: h }, { name: b, host: H."), "the same host"),
            (page("path: /v1/a"), "belongs to"),
            (page("path: /status"), "belongs to"),
            (page("path: /a/../b"), "must be a path"),
            (page("host: 'h:80'"), "without a scheme or port"),
            (page("host: 127.0.0.1"), "unreachable"),
            (page("password: ''"), "is empty"),
            (page("password: '***'"), "***"),
            (page("match: {}"), "is empty"),
            (page("days: 60"), "30 or 90"),
            (page("embed: '*'"), "must list origins"),
            (page("embed: 'https://a; script-src *'"), "must list"),
            (page("embed: \"https://a\\r\\nX: y\""), "must list"),
            (beside("host: h", "api: { url: 'http://H:1' }"), "api.url"),
            (beside("path: /a", "api: { url: 'http://h/a' }"), "api.url"),
        ] {
            let errors = crate::parse("f", &text, &|_| None).unwrap_err();
            assert!(errors[0].message.contains(expected), "{text}: {errors:?}");
        }
    }
}
