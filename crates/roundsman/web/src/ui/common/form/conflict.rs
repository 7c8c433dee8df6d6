//! Merges the input of an edit form with a change that someone else has saved since it was opened.
//!
//! The form carries a hash of each initial value, which tells who has changed a field. Secrets are
//! placeholders in these values, so neither the hashes nor the list of changes reveal one.

use std::collections::{BTreeSet, HashMap};

use axum::http::StatusCode;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use maud::{Html, html};
use service::items::submission::digest;

use super::{Field, Form};
use crate::problem::Problem;

const REVISION: &str = "revision";
const INITIAL: &str = "initial";
const HASH_BYTES: usize = 6;
const CHANGES_SHOWN: usize = 30;
/// In characters.
const VALUE_SHOWN: usize = 300;

/// The other change, as far as the fields show it.
#[derive(Debug)]
pub(super) struct Conflict(Vec<Change>);

#[derive(Debug)]
struct Change {
    label: String,
    /// `None` if the user has changed this field too, so that it no longer has the initial value.
    old: Option<String>,
    new: String,
}

fn hash(text: &str) -> Vec<u8> {
    digest(&[text.as_bytes()])[..HASH_BYTES].to_vec()
}

impl Form {
    /// Marks the present values as those of the saved item, which `revision` identifies.
    pub(crate) fn set_revision(&mut self, revision: String) {
        let names = self.values.keys().filter(|it| !self.get(it).is_empty());
        let hashes = Vec::from_iter(names.flat_map(|it| [hash(it), hash(self.get(it))]));
        self.set(INITIAL, URL_SAFE_NO_PAD.encode(hashes.concat()));
        self.set(REVISION, revision);
    }

    pub(crate) fn revision(&self) -> &str {
        self.get(REVISION)
    }

    /// The hidden fields that carry the result of [`Self::set_revision`].
    pub(crate) fn revision_fields(&self) -> Html {
        html! { @for name in [REVISION, INITIAL] { input type="hidden" name=(name) value=(self.get(name)); } }
    }

    /// Takes from `saved` the fields that the user has not changed, and its revision, so that the form can be
    /// saved again. `fields` supply the labels.
    pub(crate) fn merge(&mut self, saved: &Self, fields: &[Field]) {
        let bytes = URL_SAFE_NO_PAD.decode(self.get(INITIAL));
        let bytes = bytes.unwrap_or_default();
        let (pairs, _) = bytes.as_chunks::<{ 2 * HASH_BYTES }>();
        let initial: HashMap<_, _> = pairs.iter().map(|it| it.split_at(HASH_BYTES)).collect();

        let names = BTreeSet::from_iter(self.values.keys().chain(saved.values.keys()).cloned());
        let mut changes = Vec::new();
        for name in names
            .iter()
            .filter(|it| ![REVISION, INITIAL].contains(&it.as_str()))
        {
            let is_initial = |value: &str| match initial.get(&*hash(name)) {
                Some(known) => **known == *hash(value),
                None => value.is_empty(),
            };
            let own = self.get(name).to_owned();
            let new = saved.get(name);
            if own == new || is_initial(new) {
                continue;
            }
            // A script sends no hashes, so all of its values count as the user's.
            let is_untouched = !initial.is_empty() && is_initial(&own);
            match (is_untouched, new) {
                (false, _) => {}
                (true, "") => drop(self.values.remove(name)),
                (true, _) => self.set(name, saved.raw(name)),
            }
            changes.push(Change {
                label: label(name, fields),
                old: is_untouched.then_some(own),
                new: new.to_owned(),
            });
        }

        for name in [REVISION, INITIAL] {
            self.set(name, saved.get(name));
        }

        // The user must see the fields that need a decision.
        changes.sort_by_key(|it| it.old.is_some());
        self.conflict = Some(Conflict(changes));
        self.status = Some(StatusCode::CONFLICT);
    }

    /// Reports that the edited item is gone. The caller shows the input in the form for a new one.
    pub(crate) fn reject_deleted(&mut self, status: StatusCode, name: &str) {
        let detail = format!(
            "'{name}' was deleted after you opened this page, so nothing was saved. Your input is kept; \
             save it to create '{name}' again"
        );
        self.reject("", Problem::new(status, detail));
        for name in [REVISION, INITIAL] {
            self.values.remove(name);
        }
    }
}

/// The name of a field in a list is `PREFIX:OPTION`.
fn label(name: &str, fields: &[Field]) -> String {
    let (name, option) = name.split_once(':').unwrap_or((name, ""));
    let field = fields.iter().find(|it| it.name == name);
    let label = field.map_or_else(|| name.replace('_', " "), |it| it.label.to_owned());
    let mut letters = label.chars();
    let first = letters.next().map(|it| it.to_ascii_uppercase());
    let label = String::from_iter(first.into_iter().chain(letters));
    match option {
        "" => label,
        option => format!("{label}: {option}"),
    }
}

impl Conflict {
    pub(super) fn show(&self) -> Html {
        let Self(changes) = self;
        html! {
            div.why.unknown.conflict #conflict role="alert" {
                p { b { "This was changed after you opened the page, so nothing was saved." } }
                @if changes.is_empty() {
                    p { "The other change is to a secret, or agrees with your input." }
                } @else {
                    ul {
                        @for Change { label, old, new } in changes.iter().take(CHANGES_SHOWN) {
                            li {
                                b { (label) }
                                @match old {
                                    Some(old) => { " was changed from " (value(old, new)) " to " (value(new, old)) "." },
                                    None => { " was changed to " (value(new, "")) ". You changed it too, and saving replaces that value with yours." },
                                }
                            }
                        }
                        @if changes.len() > CHANGES_SHOWN { li { "And " (changes.len() - CHANGES_SHOWN) " more." } }
                    }
                }
                p { "The form below has your input, and the other change in the fields that you did not touch. Check it and save again." }
            }
        }
    }
}

/// A ticked checkbox has the value `on`, so `other` tells an unticked one from an empty field.
fn value(text: &str, other: &str) -> Html {
    let short = String::from_iter(text.chars().take(VALUE_SHOWN));
    html! {
        @match (text, other) {
            ("on", "") => i { "selected" },
            ("", "on") => i { "not selected" },
            ("", _) => i { "empty" },
            _ => code { (short) @if short.len() < text.len() { "…" } },
        }
    }
}
