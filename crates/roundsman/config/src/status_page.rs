//! The settings of a status page. `status_page` is the default page, and `status_pages` lists the named ones.

mod address;
mod branding;
mod labels;
mod logo;
pub(crate) mod replication;
mod selection;
mod sinks;
pub mod strings;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use config_reader::stand_in::PREFIX;
use config_reader::values::secret;
use config_reader::{Decoder, Fields, Kind, Node, Secret, message, quote, term};
use jiff::tz::TimeZone;
use serde_json::{Value, json};

use crate::section_names::STATUS_PAGES;

pub use address::check_name;
pub use labels::{GROUP_LABEL, LABEL, labelled_name, public_group};
pub use logo::Logo;
pub use selection::Selection;

/// What notices call the page without a name.
pub const DEFAULT: &str = "default";
/// The most named pages in a config file, and the most from the API.
pub const PAGES_MAX: usize = 100;

const NAME_MAX: usize = 200;
const GROUPS_MAX: usize = 200;
const SERVICES_MAX: usize = 1_000;
const TARGETS_MAX: usize = 1_000;
const ORIGINS_MAX: usize = 20;
const DAYS: [(&str, u16); 2] = [("30", 30), ("90", 90)];

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Access {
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
    pub access: Access,
    /// The labels that publish further targets under their own names.
    pub selection: Option<Selection>,
    /// The heading of the page and the feed. Default "Status".
    pub title: Arc<str>,
    /// The address at which visitors reach the page, for the links in the feed.
    pub url: Option<Arc<str>>,
    /// That address as it was written, if it has a login. Nodes compare their files in this form.
    pub url_with_login: Option<Secret>,
    /// The targets that are public without a label, each with its public name if that differs.
    pub targets: BTreeMap<Arc<str>, Option<Arc<str>>>,
    pub logo: Option<Logo>,
    /// The groups in display order, each with the public names of the services that it lists.
    /// The entry with an empty name orders the services that have no group.
    pub groups: Vec<(Arc<str>, Vec<Arc<str>>)>,
    /// The days of uptime that each row shows: 30 (the default) or 90.
    pub days: u16,
    /// The origins that may show the page in a frame. They are safe to put in a header.
    pub embed: Vec<Arc<str>>,
    /// The Markdown below the title.
    pub description: Option<Arc<str>>,
    /// The Markdown at the end of the page.
    pub footer: Option<Arc<str>>,
    /// An `http`, `https` or `mailto` URL at which visitors get help.
    pub support_url: Option<Arc<str>>,
    /// The same kind of URL, at which visitors join a mailing list.
    pub subscribe_url: Option<Arc<str>>,
    /// Whether the logo, if there is one, takes the place of the visible title.
    pub hides_title: bool,
    /// The red, green and blue of the accent colour.
    pub accent: Option<[u8; 3]>,
    /// The image in the browser's tab, if that is not the logo.
    pub icon: Option<Logo>,
    /// The CSS that applies after the page's own.
    pub stylesheet: Option<Arc<str>>,
    /// A BCP 47 tag, of ASCII letters, digits and `-`. Default "en".
    pub language: Arc<str>,
    /// The time zone of the days, and of dates without JavaScript. Default UTC.
    pub timezone: TimeZone,
    pub strings: strings::Strings,
    /// The names of the sinks that receive the page's notices and announced maintenance.
    pub notify: Vec<Arc<str>>,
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
            url_with_login: None,
            targets: BTreeMap::new(),
            logo: None,
            groups: Vec::new(),
            days: 30,
            embed: Vec::new(),
            description: None,
            footer: None,
            support_url: None,
            subscribe_url: None,
            hides_title: false,
            accent: None,
            icon: None,
            stylesheet: None,
            language: branding::LANGUAGE.into(),
            timezone: TimeZone::UTC,
            strings: strings::Strings::default(),
            notify: Vec::new(),
        }
    }
}

impl StatusPage {
    /// The name of the page, or [`DEFAULT`].
    #[must_use]
    pub fn id(&self) -> &str {
        self.name.as_deref().unwrap_or(DEFAULT)
    }

    fn set_url(&mut self, written: &str) {
        let url = crate::sections::public_paths::without_login(written);
        self.url_with_login = (*url != *written).then(|| Secret::new(written));
        self.url = Some(url);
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

    /// Whether the default page has a setting that its binary form lacks.
    pub(crate) fn needs_json(&self) -> bool {
        let is_restricted =
            self.selection.is_some() || self.host.is_some() || self.access != Access::Open;
        self.is_branded()
            || !self.notify.is_empty()
            || is_restricted
            || self.groups.iter().any(|(name, _)| name.is_empty())
    }

    /// Stands in for the page with this [`Self::id`] if this node cannot use it. It keeps the page's
    /// addresses, so that its host does not lead to the web UI.
    #[must_use]
    pub fn unavailable(id: &str, settings: &Value) -> Self {
        let text = |key: &str| settings[key].as_str().unwrap_or_default();
        let mut page = Self {
            host: address::host(text("host")).ok(),
            access: Access::Unavailable,
            ..Self::default()
        };
        if id != DEFAULT {
            page.name = Some(id.into());
            page.path = address::path(text("path")).unwrap_or_else(|_| address::default_path(id));
        }
        page
    }

    /// The settings as a config file would state them, without the name and the password. An image that
    /// only a file can hold is left out.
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
            _ if name.is_empty() => json!({ "services": Vec::from_iter(services.iter().map(text)) }),
            _ => json!({ "name": text(name), "services": Vec::from_iter(services.iter().map(text)) }),
        });
        if !self.groups.is_empty() {
            json["groups"] = groups.collect();
        }

        self.add_options(&mut json);
        self.add_branding(&mut json);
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
        if !self.notify.is_empty() {
            let names = self.notify.iter().map(|it| config_reader::escape(it));
            json["notify"] = names.collect();
        }
    }
}

/// Reads the page of `status_page`, or one of `status_pages`. Only one that `is_in_file` may refer to this
/// node's files.
pub(crate) fn read(
    decoder: &mut Decoder<'_>,
    section: &str,
    node: Node<'_>,
    is_in_file: bool,
) -> Option<StatusPage> {
    let is_named = section == STATUS_PAGES;
    let place = if is_named {
        message!("an entry of {}", term::key("status_pages"))
    } else {
        term::key("status_page")
    };
    let mut fields = decoder.fields(place, node)?;

    let mut page = StatusPage::default();
    if is_named {
        name_and_path(decoder, &mut fields, &mut page);
    } else if fields.has("path")
        && let Some(node) = fields.take("path")
    {
        let message = message!(
            "the default page is at /status; for another {}, use a named page, as in {}",
            term::key("path"),
            term::example("status_pages", "[{ name: customers, path: … }]")
        );
        decoder.error(node.at, message);
    }

    content(decoder, &mut fields, &mut page);
    branding::read(decoder, &mut fields, &mut page, is_in_file);
    page.host = fields.read(decoder, "host", |r, k, n| r.parsed(k, n, address::host));
    let access = access(decoder, &mut fields, is_in_file);
    fields.finish(decoder, &[]);

    page.access = access?;
    (page.name.is_some() == is_named).then_some(page)
}

fn name_and_path(decoder: &mut Decoder<'_>, fields: &mut Fields<'_>, page: &mut StatusPage) {
    fields.require(decoder, "name");
    // The stand-in for an unknown variable is a word that may have capitals.
    let is_partial = decoder.stand_ins().is_some();
    let known = |start: &str, text: &str| {
        if is_partial && text.contains(PREFIX) {
            format!(
                "{start}{}",
                text.trim_start_matches('/').to_ascii_lowercase()
            )
        } else {
            text.to_owned()
        }
    };
    let name = |text: &str| check_name(&known("", text));
    page.name = fields.read(decoder, "name", |r, k, n| r.parsed(k, n, name));
    let path = |text: &str| address::path(&known("/", text));
    let path = fields.read(decoder, "path", |r, k, n| r.parsed(k, n, path));
    page.path = path.unwrap_or_else(|| address::default_path(page.id()));
}

fn access(decoder: &mut Decoder<'_>, fields: &mut Fields<'_>, is_in_file: bool) -> Option<Access> {
    if !is_in_file && let Some(node) = fields.take("password_file") {
        let message = message!(
            "the API cannot read this node's files; use {} instead of {}",
            term::key("password"),
            term::key("password_file")
        );
        return decoder.fail(node.at, message);
    }
    let is_protected = fields.has("password") || fields.has("password_file");
    match secret(decoder, fields, ("password", "password_file")) {
        Some(password) if password.expose().is_empty() => decoder.fail(
            fields.at,
            message!(
                "{} is empty; set one or remove the key",
                term::key("password")
            ),
        ),
        Some(password) if password.expose() == config_reader::placeholder::UNSET => {
            Some(Access::Unavailable)
        }
        Some(password) => Some(Access::Password(password)),
        None => (!is_protected).then_some(Access::Open),
    }
}

/// Reads what a page shows, and where it sends that.
fn content(decoder: &mut Decoder<'_>, fields: &mut Fields<'_>, page: &mut StatusPage) {
    if let Some(title) = fields.read(decoder, "title", name) {
        page.title = title;
    }
    if let Some(url) = fields.read(decoder, "url", crate::sections::written_url) {
        page.set_url(&url);
    }
    if let Some(node) = fields.take("targets") {
        page.targets = targets(decoder, node);
    }
    if let Some(node) = fields.take("match") {
        page.selection = Selection::read(decoder, node);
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
    if let Some(node) = fields.take("notify") {
        page.notify = sinks::read(decoder, node);
    }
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
        let message = message!(
            "{} must have 1 to {NAME_MAX} characters and no control characters",
            term::key(key)
        );
        return decoder.fail(node.at, message);
    }
    Some(text.into())
}

fn targets(decoder: &mut Decoder<'_>, node: Node<'_>) -> BTreeMap<Arc<str>, Option<Arc<str>>> {
    let at = node.at;
    let mut targets = BTreeMap::new();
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
    let mut fields = decoder.fields(message!("an entry of {}", term::key("targets")), node)?;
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

    let mut groups = Vec::new();
    let mut names = BTreeSet::new();
    let mut listed = BTreeSet::new();
    for item in items {
        let Some(mut fields) =
            decoder.fields(message!("an entry of {}", term::key("groups")), item)
        else {
            continue;
        };
        let group = if fields.has("services") && !fields.has("name") {
            Some((Arc::default(), fields.at))
        } else {
            fields
                .require(decoder, "name")
                .read_at(decoder, "name", name)
        };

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
