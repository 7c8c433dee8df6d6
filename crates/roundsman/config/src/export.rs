//! What an export needs from a loaded config, and the placeholders that it writes for secrets.

use config_reader::Decoder;
use config_reader::placeholder::is_unset;
use config_reader::secret::is_public_header;
use model::redact::{self, HIDDEN};
use serde_json::Value;

use crate::schema::Mark;
use crate::secrets::{Place, walk};
use crate::section_names::DISCOVER;

pub use config_reader::placeholder::UNSET;

/// Warns about the variables of an export whose placeholders are in effect in the file `text`.
pub(crate) fn warn_about_placeholders(decoder: &mut Decoder<'_>, text: &str) {
    // Without the environment, every variable would seem to be unset.
    if decoder.stand_ins().is_some() {
        return;
    }
    let lines = text.lines().filter(|it| !it.trim_start().starts_with('#'));
    let references = lines.flat_map(|line| line.split("${").skip(1));
    for (name, default) in references.filter_map(|it| it.split('}').next()?.split_once(":-")) {
        if is_unset(name, Some(default), decoder.env()) {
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
