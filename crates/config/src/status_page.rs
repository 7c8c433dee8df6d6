//! The settings of a status page. `status_page` is the default page, and `named.rs` reads the others.
//!
//! The default page is public, so it is replicated with its variables expanded and its logo read. Other
//! nodes need neither.

mod address;
mod labels;
mod logo;
pub(crate) mod named;
mod selection;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::wire::{DecodeError, Reader, Writer};
use config_reader::{Decoder, Fields, Kind, Node, Secret, quote};
use model::section::Item;
use serde_json::{Value, json};

pub use address::check_name;
pub use labels::{GROUP_LABEL, LABEL, labelled_name, public_group};
pub use logo::Logo;
pub use named::PAGES_MAX;
pub use selection::Selection;

/// What notices call the page without a name.
pub const DEFAULT: &str = "default";

const NAME_MAX: usize = 200;
const GROUPS_MAX: usize = 200;
const SERVICES_MAX: usize = 1_000;
const TARGETS_MAX: usize = 1_000;
const ORIGINS_MAX: usize = 20;
const DAYS: [(&str, u16); 2] = [("30", 30), ("90", 90)];

/// Who may see a page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Access {
    /// Everyone.
    Open,
    /// Those who know this password.
    Password(Secret),
    /// No one, because this node lacks the password or cannot read the settings.
    Unavailable,
}

/// The content, address and appearance of a page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StatusPage {
    /// `None` for the default page.
    pub name: Option<Arc<str>>,
    /// The path of the page, without a final slash.
    pub path: Arc<str>,
    /// A host name, in lower case, at which only this page is served.
    pub host: Option<Arc<str>>,
    /// Who may see the page.
    pub access: Access,
    /// The labels that publish further targets under their own names.
    pub selection: Option<Selection>,
    /// The heading of the page and the feed. Default "Status".
    pub title: Arc<str>,
    /// The address at which visitors reach the page, for the links in the feed.
    pub url: Option<Arc<str>>,
    /// The targets that are public without a label, each with its public name if that differs.
    pub targets: BTreeMap<Arc<str>, Option<Arc<str>>>,
    /// The image beside the title.
    pub logo: Option<Logo>,
    /// The groups in display order, each with the public names of the services that it lists.
    pub groups: Vec<(Arc<str>, Vec<Arc<str>>)>,
    /// The days of uptime that each row shows: 30 (the default) or 90.
    pub days: u16,
    /// The origins that may show the page in a frame. They are safe to put in a header.
    pub embed: Vec<Arc<str>>,
}

impl Default for StatusPage {
    fn default() -> Self {
        Self {
            name: None,
            path: "/status".into(),
            host: None,
            access: Access::Open,
            selection: None,
            title: "Status".into(),
            url: None,
            targets: BTreeMap::new(),
            logo: None,
            groups: Vec::new(),
            days: 30,
            embed: Vec::new(),
        }
    }
}

impl StatusPage {
    /// The name of the page, or [`DEFAULT`].
    #[must_use]
    pub fn id(&self) -> &str {
        self.name.as_deref().unwrap_or(DEFAULT)
    }

    /// The public name of a target with this name, title and value of [`LABEL`]; `None` unless the label or
    /// `targets` publishes it. [`Self::selection`] may publish it too.
    #[must_use]
    pub fn public_name<'a>(
        &'a self,
        (name, title): (&str, &'a str),
        label: Option<&'a str>,
    ) -> Option<&'a str> {
        let label = label.filter(|_| self.name.is_none());
        let labelled = label.and_then(|value| labelled_name(title, value));
        labelled.or_else(|| Some(self.entry(name, title)?.unwrap_or(title)))
    }

    /// The public name, if any, in the entry of `targets` for a target's name or title.
    #[must_use]
    pub fn entry(&self, name: &str, title: &str) -> Option<Option<&str>> {
        let entry = self.targets.get(name).or_else(|| self.targets.get(title));
        entry.map(Option::as_deref)
    }

    /// The only item of the replicated section. An older release skips the tags that it does not know.
    pub(crate) fn item(&self) -> Item {
        let mut w = Writer::new();
        w.field_bytes(1, self.title.as_bytes());
        if let Some(logo) = &self.logo {
            w.field_bytes(2, &logo.bytes);
        }
        for (name, services) in &self.groups {
            let texts = [name].into_iter().chain(services);
            w.field(3, |w| texts.for_each(|text| w.bytes(text.as_bytes())));
        }
        if let Some(url) = &self.url {
            w.field_bytes(4, url.as_bytes());
        }
        for (target, name) in &self.targets {
            let texts = [target].into_iter().chain(name);
            w.field(5, |w| texts.for_each(|text| w.bytes(text.as_bytes())));
        }
        if self.days != Self::default().days {
            w.field_number(6, self.days.into());
        }
        for origin in &self.embed {
            w.field_bytes(7, origin.as_bytes());
        }
        Item {
            name: "page".into(),
            content: w.finish().into(),
        }
    }

    /// The settings as a config file would state them, without the name and the password. A logo that
    /// only `logo_file` can hold is left out.
    #[must_use]
    pub fn to_json(&self) -> Value {
        let text = |text: &Arc<str>| Value::from(config_reader::escape(text));
        let mut json = json!({ "title": text(&self.title) });
        if let Some(url) = &self.url {
            json["url"] = text(url);
        }
        if let Some(url) = self.logo.as_ref().and_then(Logo::to_url) {
            json["logo"] = url.into();
        }
        let targets = self.targets.iter().map(|(target, name)| match name {
            Some(name) => json!({ "target": text(target), "name": text(name) }),
            None => text(target),
        });
        if !self.targets.is_empty() {
            json["targets"] = targets.collect();
        }
        let groups = self.groups.iter().map(|(name, services)| match &services[..] {
            [] => json!({ "name": text(name) }),
            _ => json!({ "name": text(name), "services": Vec::from_iter(services.iter().map(text)) }),
        });
        if !self.groups.is_empty() {
            json["groups"] = groups.collect();
        }
        self.add_options(&mut json);
        json
    }

    fn add_options(&self, json: &mut Value) {
        if self.days != Self::default().days {
            json["days"] = self.days.into();
        }
        if !self.embed.is_empty() {
            json["embed"] = self.embed.iter().map(|it| &**it).collect();
        }
        if let Some(selection) = &self.selection {
            json["match"] = selection.to_json();
        }
        if (self.name.as_ref()).is_some_and(|name| address::default_path(name) != self.path) {
            json["path"] = (*self.path).into();
        }
        if let Some(host) = &self.host {
            json["host"] = (**host).into();
        }
    }

    pub(crate) fn decode(content: &[u8]) -> Result<Self, DecodeError> {
        let (mut r, mut page) = (Reader::new(content), Self::default());
        while !r.is_empty() {
            let (tag, bytes) = (r.number()?, r.bytes()?);
            let mut field = Reader::new(bytes);
            match tag {
                1 => page.title = field.rest_text()?.into(),
                2 => page.logo = Logo::new(bytes),
                3 => {
                    let (name, mut services) = (field.text()?.into(), Vec::new());
                    while !field.is_empty() {
                        services.push(field.text()?.into());
                    }
                    page.groups.push((name, services));
                }
                4 => page.url = Some(field.rest_text()?.into()),
                5 => {
                    let target = field.text()?.into();
                    let name = (!field.is_empty()).then(|| field.text()).transpose()?;
                    page.targets.insert(target, name.map(Arc::from));
                }
                6 => page.days = field.small("days")?,
                7 => page.embed.extend(address::origin(field.rest_text()?)),
                _ => {}
            }
        }
        Ok(page)
    }
}

/// Reads the default page. Only one that `is_in_file` may refer to this node's files.
pub(crate) fn read(
    decoder: &mut Decoder<'_>,
    node: Node<'_>,
    is_in_file: bool,
) -> Option<StatusPage> {
    let mut fields = decoder.fields("'status_page'", node)?;
    for key in named::OWN_KEYS {
        if fields.has(key)
            && let Some(node) = fields.take(key)
        {
            let message = format!(
                "the default page cannot have '{key}'; use a named page, as in \
                 `status_pages: [{{ name: customers, {key}: … }}]`"
            );
            decoder.error(node.at, message);
        }
    }
    let page = appearance(decoder, &mut fields, is_in_file);
    fields.finish(decoder, &[]);
    Some(page)
}

/// Reads the keys that all pages have.
fn appearance(decoder: &mut Decoder<'_>, fields: &mut Fields<'_>, is_in_file: bool) -> StatusPage {
    let mut page = StatusPage::default();
    if let Some(title) = fields.read(decoder, "title", name) {
        page.title = title;
    }
    page.url = fields.read(decoder, "url", crate::sections::external_url);
    if let Some(node) = fields.take("targets") {
        page.targets = targets(decoder, node);
    }
    page.logo = fields.read(decoder, "logo", |r, k, n| r.parsed(k, n, logo::from_url));
    if let Some(node) = fields.take("logo_file") {
        page.logo = match (is_in_file, &page.logo) {
            (true, None) => logo::from_file(decoder, "logo_file", &node),
            (true, Some(_)) => {
                decoder.fail(node.at, "'logo_file' conflicts with 'logo'; remove one")
            }
            (false, _) => decoder.fail(
                node.at,
                "the API cannot read this node's files; use 'logo' instead of 'logo_file'",
            ),
        };
    }
    if let Some(node) = fields.take("groups") {
        page.groups = groups(decoder, node);
    }
    if let Some(days) = fields.read(decoder, "days", |r, k, n| r.choice(k, n, &DAYS)) {
        page.days = days;
    }
    if let Some(node) = fields.take("embed") {
        page.embed = origins(decoder, node);
    }
    page
}

fn origins(decoder: &mut Decoder<'_>, node: Node<'_>) -> Vec<Arc<str>> {
    let at = node.at;
    let nodes = match node.kind {
        Kind::List(nodes) => nodes,
        _ => vec![node],
    };
    decoder.at_most(at, "embed", nodes.len(), "entries", ORIGINS_MAX);
    let origin = |node| decoder.parsed("embed", node, address::origin);
    nodes.iter().filter_map(origin).collect()
}

fn name(decoder: &mut Decoder<'_>, key: &str, node: &Node<'_>) -> Option<Arc<str>> {
    let text = decoder.expanded(key, node)?;
    let text = text.trim();
    if !(1..=NAME_MAX).contains(&text.chars().count()) || text.contains(char::is_control) {
        let message =
            format!("'{key}' must have 1 to {NAME_MAX} characters and no control characters");
        return decoder.fail(node.at, message);
    }
    Some(text.into())
}

fn targets(decoder: &mut Decoder<'_>, node: Node<'_>) -> BTreeMap<Arc<str>, Option<Arc<str>>> {
    let (at, mut targets) = (node.at, BTreeMap::new());
    let items = decoder.list("targets", node).unwrap_or_default();
    decoder.at_most(at, "targets", items.len(), "entries", TARGETS_MAX);
    for item in items {
        let at = item.at;
        let Some((target, name)) = entry(decoder, item) else {
            continue;
        };
        if targets.insert(Arc::clone(&target), name).is_some() {
            let target = quote(&target);
            decoder.error(at, format!("duplicate target {target}; remove one"));
        }
    }
    targets
}

/// Reads `NAME` or `{ target: NAME, name: PUBLIC }`.
fn entry(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<(Arc<str>, Option<Arc<str>>)> {
    let target = |decoder: &mut Decoder<'_>, key: &str, node: &Node<'_>| {
        decoder.parsed(key, node, |text| match model::check_name(text) {
            Ok(()) => Ok(Arc::<str>::from(text)),
            Err(error) => Err(error.to_string()),
        })
    };
    if !matches!(node.kind, Kind::Map(_)) {
        return Some((target(decoder, "targets", &node)?, None));
    }
    let mut fields = decoder.fields("an entry of 'targets'", node)?;
    let target = fields
        .require(decoder, "target")
        .read(decoder, "target", target);
    let name = fields.read(decoder, "name", name);
    fields.finish(decoder, &[]);
    Some((target?, name))
}

fn groups(decoder: &mut Decoder<'_>, node: Node<'_>) -> Vec<(Arc<str>, Vec<Arc<str>>)> {
    let at = node.at;
    let items = decoder.list("groups", node).unwrap_or_default();
    decoder.at_most(at, "groups", items.len(), "entries", GROUPS_MAX);
    let (mut groups, mut names, mut listed) = (Vec::new(), BTreeSet::new(), BTreeSet::new());
    for item in items {
        let Some(mut fields) = decoder.fields("an entry of 'groups'", item) else {
            continue;
        };
        let group = fields
            .require(decoder, "name")
            .read_at(decoder, "name", name);
        let nodes = fields.take("services");
        let nodes = nodes.and_then(|node| decoder.one_or_more("services", node));
        let mut services = Vec::new();
        for node in nodes.unwrap_or_default() {
            let Some(service) = name(decoder, "services", &node) else {
                continue;
            };
            if !listed.insert(Arc::clone(&service)) {
                let service = quote(&service);
                decoder.error(node.at, format!("duplicate service {service}; remove one"));
            }
            services.push(service);
        }
        if let Some((group, at)) = group {
            if !names.insert(Arc::clone(&group)) {
                let group = quote(&group);
                decoder.error(at, format!("duplicate group {group}; rename one"));
            }
            groups.push((group, services));
        }
        fields.finish(decoder, &[]);
    }
    decoder.at_most(at, "groups", listed.len(), "services", SERVICES_MAX);
    groups
}

#[cfg(test)]
mod tests {
    use crate::SharedSections;
    use crate::shared::{Resolved, STATUS_PAGE};

    fn parse(section: &str, logo: &[u8]) -> Result<crate::Config, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, logo).unwrap();
        let env = |_: &str| file.path().to_str().map(str::to_owned);
        let config = crate::parse("f", &format!("status_page: {section}"), &env);
        config.map_err(|errors| errors[0].message.clone())
    }

    #[test]
    fn another_node_needs_neither_the_logo_file_nor_the_variables() {
        let section = "{ title: A, logo_file: '${LOGO}', groups: [{ name: B, services: [C, D] }], \
            targets: [C, { target: d, name: D }], days: 90, embed: ['https://example.org'] }";
        let config = parse(section, b"\x89PNG\r\n").unwrap();
        let page = config.status_page.unwrap();
        assert_eq!(page.logo.as_ref().unwrap().media_type, "image/png");
        assert_eq!(page.groups, [("B".into(), vec!["C".into(), "D".into()])]);
        let item = &config.shared.items(STATUS_PAGE)[0];
        let resolved = SharedSections::default().resolve(STATUS_PAGE, item, false, &|_| None);
        assert_eq!(resolved, Ok(Resolved::Page(page)));
    }

    #[test]
    fn invalid_settings_are_errors() {
        let logo = "{ logo_file: '${LOGO}' }";
        let twice = "{ groups: [{ name: A, services: S }, { name: B, services: S }] }";
        for (section, file, expected) in [
            (logo, &b"<html></html>"[..], "must be a PNG"),
            (logo, &b"<svg></svg>"[..], "xmlns"),
            (logo, &vec![0; (256 << 10) + 1][..], "limit: 256 KiB"),
            ("{ title: '' }", &[][..], "1 to 200"),
            (twice, &[][..], "duplicate service"),
            (
                "{ targets: [a, { target: a }] }",
                &[][..],
                "duplicate target",
            ),
            (
                "{ logo: 'data:;base64,R0lGODlh', logo_file: a }",
                &[][..],
                "remove one",
            ),
        ] {
            let error = parse(section, file).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
