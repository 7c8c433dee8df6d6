//! The form in which the pages of a config file reach other nodes.
//!
//! A page is replicated like a sink, so a literal password is withheld. Its other variables are expanded and
//! its files are read first, so other nodes need neither. The default page has a binary form
//! unless it needs more settings than that holds.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::wire::{DecodeError, Reader, Writer};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use config_reader::{Decoder, Kind, Node, Secret};
use model::section::Item;
use serde_json::Value;

use super::{Logo, StatusPage, address};
use crate::section_names::STATUS_PAGE;
use crate::tree::Tree;

/// The name of the only item of `status_page`.
const DEFAULT_ITEM: &str = "page";
/// For each file: the key of its inline form, that of its path, and that of its replicated content.
const FILES: [[&str; 3]; 3] = [
    ["logo", "logo_file", "image"],
    ["icon", "icon_file", "icon_content"],
    ["stylesheet", "stylesheet_file", "stylesheet_content"],
];

/// The keys that are replicated as they are written, with their values.
pub(crate) type Written = Vec<(&'static str, String)>;

pub(crate) fn written(node: &Node<'_>) -> Written {
    let Kind::Map(pairs) = &node.kind else {
        return Vec::new();
    };
    let text_of = |key: &'static str| match &pairs.iter().find(|it| it.0.text == key)?.1.kind {
        Kind::Scalar { text, .. } => Some((key, text.to_string())),
        _ => None,
    };
    let keys = ["password", "password_file"].into_iter();
    let keys = keys.chain(FILES.map(|[_, path, _]| path));
    keys.filter_map(text_of).collect()
}

/// The keys of the item for `page`.
pub(crate) fn settings(page: &StatusPage, written: Written) -> Value {
    let mut json = page.to_json();
    json["name"] = page.name.as_deref().unwrap_or(DEFAULT_ITEM).into();
    if let Some(url) = &page.url_with_login {
        json["url"] = config_reader::escape(url.expose()).into();
    }
    for (key, text) in written {
        json[key] = text.into();
    }
    for ([inline, path, content], (_, bytes)) in FILES.into_iter().zip(page.files()) {
        if let Some(bytes) = bytes.filter(|_| json[path].is_string()) {
            json.as_object_mut().and_then(|it| it.remove(inline));
            json[content] = STANDARD.encode(bytes).into();
        }
    }
    json
}

/// Whether an item has the binary form of the default page.
pub(crate) fn is_binary(section: &str, item: &Item) -> bool {
    section == STATUS_PAGE && !item.content.starts_with(b"{")
}

/// Removes the content of the page's files from the keys of an item. Returns whether there was any.
pub(crate) fn remove_contents(fields: &mut BTreeMap<String, Tree>) -> bool {
    let removed = FILES.map(|[.., content]| fields.remove(content).is_some());
    removed.contains(&true)
}

/// Reads the list with one replicated item, whose withheld values have been restored.
pub(crate) fn resolve(
    decoder: &mut Decoder<'_>,
    section: &str,
    list: Node<'_>,
) -> Option<StatusPage> {
    let mut node = decoder.list(section, list)?.pop()?;
    let Kind::Map(pairs) = &mut node.kind else {
        return None;
    };

    pairs.retain(|(key, _)| section != STATUS_PAGE || key.text != "name");
    let [logo, icon, stylesheet] = FILES.map(|[_, path, content]| {
        pairs.retain(|(key, _)| key.text != path);
        let (_, node) = pairs
            .extract_if(.., |(key, _)| key.text == content)
            .next()?;
        STANDARD.decode(decoder.written(content, &node)?).ok()
    });

    let mut page = super::read(decoder, section, node, true)?;
    page.logo = logo.and_then(|it| Logo::new(&it)).or(page.logo);
    page.icon = icon.and_then(|it| Logo::new(&it)).or(page.icon);
    if let Some(bytes) = stylesheet {
        page.stylesheet = Some(String::from_utf8(bytes).ok()?.into());
    }
    Some(page)
}

impl StatusPage {
    /// Each key that can name a file, with the content that the page has for it.
    #[must_use]
    pub fn files(&self) -> [(&'static str, Option<&[u8]>); 3] {
        let [logo, icon, stylesheet] = FILES.map(|[_, path, _]| path);
        [
            (logo, self.logo.as_ref().map(|it| &*it.bytes)),
            (icon, self.icon.as_ref().map(|it| &*it.bytes)),
            (stylesheet, self.stylesheet.as_deref().map(str::as_bytes)),
        ]
    }

    /// The binary form, which has only the basic settings.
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
        let with_login = self.url_with_login.as_ref().map(Secret::expose);
        if let Some(url) = with_login.or(self.url.as_deref()) {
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
            name: DEFAULT_ITEM.into(),
            content: w.finish().into(),
        }
    }

    pub(crate) fn decode(content: &[u8]) -> Result<Self, DecodeError> {
        let mut r = Reader::new(content);
        let mut page = Self::default();
        while !r.is_empty() {
            let tag = r.number()?;
            let bytes = r.bytes()?;
            let mut field = Reader::new(bytes);
            match tag {
                1 => page.title = field.rest_text()?.into(),
                2 => page.logo = Logo::new(bytes),
                3 => {
                    let name = field.text()?.into();
                    let mut services = Vec::new();
                    while !field.is_empty() {
                        services.push(field.text()?.into());
                    }
                    page.groups.push((name, services));
                }
                4 => page.set_url(field.rest_text()?),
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
