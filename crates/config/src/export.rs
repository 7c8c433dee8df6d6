//! What an export needs from a loaded config, and the placeholders that it writes for secrets.

use std::collections::BTreeMap;

use config_reader::Decoder;
use config_reader::placeholder::is_unset;
use config_reader::secret::is_public_header;
use model::redact::{self, HIDDEN};
use model::section::Item;
use serde_json::Value;

use crate::items::settings_of;
use crate::replicated::{DISCOVER, STATUS_PAGE, Tree};
use crate::secrets::{Mark, Place, walk};
use crate::status_page::replication;
use crate::{Outline, SharedSections};

/// The default of a variable that stands for a secret. It is public, so no node accepts it as a token or a password.
pub const UNSET: &str = "secret-not-set.invalid";

/// Warns about the variables of an export whose placeholders are in effect in the file `text`.
pub(crate) fn warn_about_placeholders(decoder: &mut Decoder<'_>, text: &str) {
    // Without the environment, every variable would seem to be unset.
    if decoder.stand_ins().is_some() {
        return;
    }
    let lines = text.lines().filter(|it| !it.trim_start().starts_with('#'));
    let references = lines.flat_map(|line| line.split("${").skip(1));
    for (name, _) in references.filter_map(|it| it.split('}').next()?.split_once(":-")) {
        if is_unset(name, decoder.env()) {
            let message = "exported secrets are missing, so their items do not work, unless items with \
                the same names were saved through the web UI or the API; set these variables";
            decoder.warnings.add(message, name);
        }
    }
}

/// Hides the secrets in the probes of a discovery source. Unlike its other secrets, they are replicated.
pub fn hide_in_probes(source: &mut Value) {
    walk(Place::section(DISCOVER), source, &mut |place, value| {
        if place.is_in_target {
            hide_in_probe(place, value);
        }
    });
}

fn hide_in_probe(place: Place<'_>, value: &mut Value) {
    let text = match value {
        Value::String(text) => text.clone(),
        Value::Number(number) => number.to_string(),
        _ => return,
    };
    match place.mark {
        Mark::Public | Mark::File | Mark::Private | Mark::Replicated => {}
        Mark::Headers if is_public_header(place.key) => {}
        Mark::Url | Mark::Proxy | Mark::Path => *value = redact::url(&text).into(),
        _ => {
            let credential = text.strip_prefix("Bearer ").unwrap_or(&text);
            if redact::hide(credential) != credential {
                *value = HIDDEN.into();
            }
        }
    }
}

/// Whether `***` is a user's own text at this place of an item, because no secret is hidden there.
/// `path` has the keys and list indexes that lead to it.
#[must_use]
pub fn is_free_text(section: &str, path: &[String]) -> bool {
    let place = path
        .iter()
        .filter(|key| key.parse::<usize>().is_err())
        .fold(Place::section(section), |place, key| place.child(key));
    matches!(place.mark, Mark::Public | Mark::Private)
}

impl Outline {
    /// A section as it is written, with its secrets; null if the file lacks it.
    #[must_use]
    pub fn section(&self, name: &str) -> Value {
        let tree = self.sections.get(name);
        tree.map_or(Value::Null, |tree| to_json(tree, &|_| None))
    }
}

impl SharedSections {
    /// The keys of a replicated item, except for its name. A literal secret is `***` unless it is `revealed`
    /// and this file has it. The result must not be displayed or logged.
    #[must_use]
    pub fn written(&self, section: &str, item: &Item, revealed: bool) -> Value {
        if replication::is_binary(section, item) {
            return settings_of(STATUS_PAGE, item);
        }
        let mut fields: BTreeMap<String, Tree> =
            serde_json::from_slice(&item.content).unwrap_or_default();
        fields.remove("name");
        replication::remove_contents(&mut fields);
        // A discovery source carries the `defaults` of its file.
        if let Some(Tree::Map(defaults)) = fields.remove("defaults") {
            for (key, value) in defaults {
                fields.entry(key).or_insert(value);
            }
        }
        let secret = |fingerprint| self.secret(&item.name, fingerprint).filter(|_| revealed);
        to_json(&Tree::Map(fields), &secret)
    }
}

fn to_json<'a>(tree: &Tree, secret: &dyn Fn(u32) -> Option<&'a Tree>) -> Value {
    match tree {
        Tree::Text(text) => text.as_str().into(),
        Tree::Plain(text) => match tree.clone().into_json() {
            // A password or a header such as `1.10` must keep its digits.
            Value::Number(number) if number.to_string() != *text => text.as_str().into(),
            value => value,
        },
        Tree::List(items) => items.iter().map(|it| to_json(it, secret)).collect(),
        Tree::Map(fields) => (fields.iter().map(|(key, it)| (key, to_json(it, secret)))).collect(),
        Tree::Withheld(fingerprint) => {
            secret(*fingerprint).map_or(HIDDEN.into(), |it| to_json(it, secret))
        }
    }
}
