//! Says which values of a config may be secret, from the marks of their keys in `schema.yaml`.
//!
//! A key without a mark is secret, and so is a key that the schema lacks. Four readers use [`walk`],
//! and each decides what it reveals of a [`Mark`]:
//!
//! | Reader | File |
//! |---|---|
//! | Replication of a file's items | `replicated/literals.rs` |
//! | The API's view of its own sinks | `items/sink/secrets.rs` |
//! | `diff` and the change log | `diff.rs` |
//! | The export of a discovery source's probes | `export.rs` |
//!
//! The probe of a target is stored in binary form, and its kind hides the secrets in `to_json`.

use config_reader::secret::is_public_header;
use model::redact::HIDDEN;
use serde_json::Value;

use crate::schema::{self, Mark};
use crate::section_names::{STATUS_PAGE, STATUS_PAGES};
use crate::tree::Tree;

/// A position in a config. The items of a list have the place of the list.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Place<'k> {
    /// The innermost key.
    pub(crate) key: &'k str,
    pub(crate) mark: Mark,
    /// Whether it is below a key with [`Mark::Replicated`].
    pub(crate) is_in_target: bool,
    /// The type in the schema's notation; empty if the schema lacks the key.
    kind: &'static str,
}

impl Place<'_> {
    pub(crate) const FILE: Self = Self {
        key: "",
        mark: Mark::Secret,
        is_in_target: false,
        kind: "config",
    };

    /// The place of a section, or of each of its items.
    pub(crate) fn section(name: &str) -> Place<'_> {
        let mut place = Self::FILE.child(name);
        if matches!(name, STATUS_PAGE | STATUS_PAGES) {
            place.kind = "replicated_status_page";
        }
        place
    }

    pub(crate) fn child(self, key: &str) -> Place<'_> {
        let (kind, own) = schema::child(self.kind, key).unwrap_or(("", Some(Mark::Secret)));
        let mark = match own {
            Some(Mark::Public) if self.mark == Mark::Private => Mark::Private,
            Some(mark) => mark,
            None => self.mark,
        };
        Place {
            key,
            mark,
            is_in_target: self.is_in_target || self.mark == Mark::Replicated,
            kind,
        }
    }

    /// Whether `key` is the user of a login, or a secret that a file may hold instead.
    fn has_credential(self, key: &str) -> bool {
        let own = self.child(key);
        let has_file = self.child(&format!("{key}_file")).mark == Mark::File;
        own.mark == Mark::User || own.mark == Mark::Secret && !own.kind.is_empty() && has_file
    }

    /// Whether a sink, source or page has no secret here, whatever the value is.
    pub(crate) fn is_public(self) -> bool {
        const HEADERS: [&str; 3] = ["accept", "content-type", "user-agent"];
        match self.mark {
            Mark::Public | Mark::File | Mark::User => true,
            Mark::Headers => HEADERS.iter().any(|it| it.eq_ignore_ascii_case(self.key)),
            _ => false,
        }
    }
}

/// A config, or a part of one, in a form that [`walk`] can descend.
pub(crate) trait Nested: Sized {
    /// The values directly in this one.
    fn content(&mut self) -> Content<'_, Self>;
}

pub(crate) enum Content<'a, T> {
    Scalar,
    List(&'a mut [T]),
    Map(Vec<(&'a String, &'a mut T)>),
}

impl Nested for Tree {
    fn content(&mut self) -> Content<'_, Self> {
        match self {
            Self::List(items) => Content::List(items),
            Self::Map(fields) => Content::Map(fields.iter_mut().collect()),
            Self::Text(_) | Self::Plain(_) | Self::Withheld(_) => Content::Scalar,
        }
    }
}

impl Nested for Value {
    fn content(&mut self) -> Content<'_, Self> {
        match self {
            Self::Array(items) => Content::List(items),
            Self::Object(fields) => Content::Map(fields.iter_mut().collect()),
            Self::Null | Self::Bool(_) | Self::Number(_) | Self::String(_) => Content::Scalar,
        }
    }
}

/// Calls `visit` for each scalar and each whole template in `value`, which is at `place`.
pub(crate) fn walk<T: Nested>(
    place: Place<'_>,
    value: &mut T,
    visit: &mut dyn FnMut(Place<'_>, &mut T),
) {
    // The keys of a template may be secret too.
    if place.mark == Mark::Template {
        return visit(place, value);
    }
    match value.content() {
        Content::Scalar => visit(place, value),
        Content::List(items) => {
            for item in items {
                walk(place, item, visit);
            }
        }
        Content::Map(fields) => {
            for (key, inner) in fields {
                walk(place.child(key), inner, visit);
            }
        }
    }
}

/// Replaces each credential of a probe with the placeholder, also one that a variable or a file holds, so that
/// a copy of a file's target asks for it.
pub fn hide_credentials(kind: &str, probe: &mut Value) {
    hide_credentials_at(Place::section("targets").child(kind), probe);
}

fn hide_credentials_at(place: Place<'_>, value: &mut Value) {
    if let Value::Array(items) = value {
        items
            .iter_mut()
            .for_each(|item| hide_credentials_at(place, item));
    }
    let Value::Object(fields) = value else { return };
    for (key, mut inner) in std::mem::take(fields) {
        let name = key.strip_suffix("_file").unwrap_or(&key);
        let is_header = place.mark == Mark::Headers;
        if is_header && !is_public_header(&key) {
            fields.insert(key, HIDDEN.into());
        } else if !is_header && place.has_credential(name) {
            fields.insert(name.to_owned(), HIDDEN.into());
        } else {
            hide_credentials_at(place.child(&key), &mut inner);
            fields.insert(key, inner);
        }
    }
}
