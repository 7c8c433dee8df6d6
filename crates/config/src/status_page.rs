//! The `status_page` section: the title, logo and groups of the public page.
//!
//! The section is public, so it is replicated with its variables expanded and its logo read. Other
//! nodes need neither.

mod labels;

use std::collections::BTreeSet;
use std::sync::Arc;

use base::wire::{DecodeError, Reader, Writer};
use config_reader::secret::{SecretError, read_bounded};
use config_reader::{Decoder, Node, quote};
use model::section::Item;

pub use labels::{GROUP_LABEL, LABEL, public_group, public_name};

const NAME_MAX: usize = 200;
const GROUPS_MAX: usize = 200;
const SERVICES_MAX: usize = 1_000;
const LOGO_MAX: u64 = 256 << 10;

/// The appearance of the public page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StatusPage {
    /// The heading of the page and the feed. Default "Status".
    pub title: Arc<str>,
    /// The address at which visitors reach the page, for the links in the feed.
    pub url: Option<Arc<str>>,
    /// The image beside the title.
    pub logo: Option<Logo>,
    /// The groups in display order, each with the public names of the services that it lists.
    pub groups: Vec<(Arc<str>, Vec<Arc<str>>)>,
}

/// An image in a format that browsers display.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Logo {
    /// The media type, which is detected from the content.
    pub media_type: &'static str,
    /// The content of the file.
    pub bytes: Arc<[u8]>,
    /// The hash of the content.
    pub hash: u64,
}

impl Logo {
    /// Returns `None` unless `bytes` are a PNG, JPEG, GIF, WebP or SVG image.
    #[must_use]
    pub fn new(bytes: &[u8]) -> Option<Self> {
        // Browsers do not display an SVG file that lacks the namespace.
        let is_svg = |text: &str| {
            text.trim_start_matches('\u{feff}').trim().starts_with('<')
                && text.contains("<svg")
                && text.contains("http://www.w3.org/2000/svg")
        };
        let media_type = match bytes {
            [0x89, b'P', b'N', b'G', ..] => "image/png",
            [0xff, 0xd8, 0xff, ..] => "image/jpeg",
            [b'G', b'I', b'F', b'8', ..] => "image/gif",
            [b'R', b'I', b'F', b'F', _, _, _, _, rest @ ..] if rest.starts_with(b"WEBP") => {
                "image/webp"
            }
            _ if is_svg(&String::from_utf8_lossy(bytes)) => "image/svg+xml",
            _ => return None,
        };
        Some(Self {
            media_type,
            bytes: bytes.into(),
            hash: base::hash64(bytes),
        })
    }
}

impl Default for StatusPage {
    fn default() -> Self {
        Self {
            title: "Status".into(),
            url: None,
            logo: None,
            groups: Vec::new(),
        }
    }
}

impl StatusPage {
    /// The only item of the replicated section. An older release reports it as too new.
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
        Item {
            name: "page".into(),
            content: w.finish().into(),
        }
    }

    /// The section as a config file would state it, without the logo.
    pub(crate) fn to_json(&self) -> serde_json::Value {
        let text = |text: &Arc<str>| config_reader::escape(text).into_owned();
        let mut json = serde_json::json!({ "title": text(&self.title) });
        if let Some(url) = &self.url {
            json["url"] = text(url).into();
        }
        let groups = self.groups.iter().map(|(name, services)| {
            serde_json::json!({ "name": text(name), "services": Vec::from_iter(services.iter().map(text)) })
        });
        if !self.groups.is_empty() {
            json["groups"] = groups.collect();
        }
        json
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
                _ => {}
            }
        }
        Ok(page)
    }
}

pub(crate) fn read(decoder: &mut Decoder<'_>, node: Node<'_>) -> Option<StatusPage> {
    let mut fields = decoder.fields("'status_page'", node)?;
    let mut page = StatusPage::default();
    if let Some(title) = fields.read(decoder, "title", name) {
        page.title = title;
    }
    page.url = fields.read(decoder, "url", crate::sections::external_url);
    page.logo = fields.read(decoder, "logo_file", logo);
    if let Some(node) = fields.take("groups") {
        page.groups = groups(decoder, node);
    }
    fields.finish(decoder, &[]);
    Some(page)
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

fn logo(decoder: &mut Decoder<'_>, key: &str, node: &Node<'_>) -> Option<Logo> {
    let written = decoder.written(key, node)?;
    if decoder.skips_file(node.at, written) {
        return None;
    }
    let path = decoder.expanded(key, node)?;
    let bytes = read_bounded(&path, LOGO_MAX).map_err(|error| match error {
        SecretError::TooLong(_) => format!(
            "the logo {} is too large (limit: {} KiB); use a smaller image",
            quote(&path),
            LOGO_MAX >> 10
        ),
        other => other.to_string(),
    });
    let bytes = decoder.value(node.at, bytes)?;
    let unknown = || {
        let path = quote(&path);
        format!("the logo {path} must be a PNG, JPEG, GIF or WebP image, or SVG with 'xmlns'")
    };
    decoder.value(node.at, Logo::new(&bytes).ok_or_else(unknown))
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
        let section = "{ title: A, logo_file: '${LOGO}', groups: [{ name: B, services: [C, D] }] }";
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
        ] {
            let error = parse(section, file).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
