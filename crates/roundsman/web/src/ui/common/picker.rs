//! A field for choosing several names: a bounded list of checkboxes, and a search for the names beyond it.
//!
//! A search submits the whole form, which comes back unsaved with its input and the new list. The script sends
//! the same request.

use std::collections::BTreeSet;
use std::sync::Arc;

use config_reader::escape;
use health::{Row, View};
use maud::{Html, html};
use serde_json::Value;
use service::targets::search::contains;

use super::form::Field;
use crate::ui::Form;

/// The most unticked checkboxes.
pub(crate) const LISTED_MAX: usize = 200;
/// A shorter list needs no filter.
const FILTERED_MIN: usize = 9;
/// Precedes a picker's name in the name of its search field.
const FIND: &str = "find:";
/// The same for its search button.
const SEARCH: &str = "search:";
/// Further words of a search are one phrase.
const WORDS_MAX: usize = 8;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Picker {
    /// Describes the whole list.
    pub(crate) field: Field,
    /// The name of a checkbox is this prefix followed by the option.
    pub(crate) prefix: &'static str,
}

#[derive(Default)]
pub(crate) struct Options {
    pub(crate) listed: Vec<String>,
    /// Whether there may be more than those in `listed`.
    pub(crate) has_more: bool,
    /// Options that are always chosen, each with the reason.
    pub(crate) fixed: Vec<(String, String)>,
    /// Has the titles to show, if the options are names of targets.
    targets: Option<Arc<View>>,
}

pub(crate) struct Search {
    text: String,
    words: Vec<String>,
}

impl Search {
    pub(crate) const fn is_empty(&self) -> bool {
        self.text.is_empty()
    }

    /// Whether `text` is the whole search. It must be listed, although it may be part of too many others.
    pub(crate) fn is(&self, text: &str) -> bool {
        self.text == text
    }

    /// Whether each word occurs in one of `texts`.
    pub(crate) fn finds(&self, texts: &[&str]) -> bool {
        let mut words = self.words.iter();
        words.all(|word| texts.iter().any(|text| contains(text, word)))
    }
}

/// Whether the form was submitted with the search button of a picker, and must not be saved.
pub(crate) fn is_search(form: &Form) -> bool {
    let mut names = form.checked(SEARCH);
    names.any(|name| !form.get(&format!("{SEARCH}{name}")).is_empty())
}

impl Options {
    pub(crate) fn of(mut all: impl Iterator<Item = impl ToString>) -> Self {
        Self {
            listed: all
                .by_ref()
                .take(LISTED_MAX)
                .map(|it| it.to_string())
                .collect(),
            has_more: all.next().is_some(),
            ..Self::default()
        }
    }

    /// The targets that are offered and match `search`. This may visit every target.
    pub(crate) fn of_targets(
        view: &Arc<View>,
        search: &Search,
        is_offered: impl Fn(&Row) -> bool,
    ) -> Self {
        // A short name may be part of too many others.
        let exact = view.resolve(&search.text);
        let others = view.rows(None).filter(|row| {
            search.finds(&[row.name(), row.title()]) && exact.is_none_or(|it| it.slot != row.slot)
        });
        let rows = exact
            .into_iter()
            .chain(others)
            .filter(|row| is_offered(row));
        Self {
            targets: Some(Arc::clone(view)),
            ..Self::of(rows.map(Row::name))
        }
    }

    fn label<'a>(&'a self, option: &'a str) -> &'a str {
        self.targets
            .as_ref()
            .map_or(option, |view| view.title_of(option))
    }
}

impl Picker {
    pub(crate) fn tick(&self, form: &mut Form, option: &str) {
        form.set(&format!("{}{option}", self.prefix), "on");
    }

    pub(crate) fn search(&self, form: &Form) -> Search {
        let text = form.get(&format!("{FIND}{}", self.field.name)).to_owned();
        let words = text.splitn(WORDS_MAX, ' ').filter(|it| !it.is_empty());
        let words = words.map(str::to_lowercase).collect();
        Search { text, words }
    }

    pub(crate) fn chosen(&self, form: &Form) -> BTreeSet<String> {
        let all = form.checked(self.prefix);
        all.filter(|it| !it.is_empty()).map(str::to_owned).collect()
    }

    /// Whether there is anything to show: an option, the user's input or an error.
    pub(crate) fn has_content(&self, form: &Form, options: &Options) -> bool {
        !options.listed.is_empty()
            || options.has_more
            || !self.search(form).is_empty()
            || !self.chosen(form).is_empty()
            || form.invalid(self.field.name).is_some()
    }

    /// Lists the fixed and the ticked options first. `beside` renders the rest of an option's row.
    pub(crate) fn show(
        &self,
        form: &Form,
        options: &Options,
        beside: impl Fn(&str) -> Html,
    ) -> Html {
        let fixed = BTreeSet::from_iter(options.fixed.iter().map(|it| &*it.0));
        let ticked =
            BTreeSet::from_iter(form.checked(self.prefix).filter(|it| !fixed.contains(it)));
        let others = options.listed.iter().map(String::as_str);
        let others = others.filter(|it| !ticked.contains(it));
        let mut all = Vec::from_iter(ticked.iter().copied().chain(others));
        all.sort_by_cached_key(|it| (!ticked.contains(it), options.label(it).to_lowercase()));

        let Field { name, label, .. } = self.field;
        let search = self.search(form);
        let noun = label.to_lowercase();
        let button = format!("{SEARCH}{name}");
        let is_partial = options.has_more || !search.is_empty();
        html! {
            fieldset.picker id={ (name) "-picker" } {
                legend { (label) }
                @if is_partial || all.len() + fixed.len() >= FILTERED_MIN {
                    div.field.filter.partial[is_partial] {
                        input type="search" name=[is_partial.then(|| format!("{FIND}{name}"))] value=(search.text)
                            data-filter=(button) aria-label={ "Search the " (noun) } placeholder="Search"
                            maxlength="200" autocomplete="off" autofocus[!form.get(&button).is_empty()];
                        @if is_partial {
                            // For clients that send every button. In a browser, the pressed button's value wins.
                            input type="hidden" name=(button) value="";
                            noscript { button name=(button) value="true" formnovalidate { "Search" } }
                        } @else {
                            button type="button" data-tick { "Select all" }
                        }
                    }
                }
                // If all checkboxes are disabled, the keyboard needs another way to scroll.
                ul tabindex=[(all.is_empty() && !fixed.is_empty()).then_some("0")] {
                    @for (option, why) in &options.fixed {
                        li data-name=(option) {
                            label { input type="checkbox" checked disabled; (options.label(option)) }
                            span.quiet { (why) }
                            (beside(option))
                        }
                    }
                    @for option in &all {
                        li data-name=(option) {
                            label {
                                input type="checkbox" name={ (self.prefix) (option) } checked[ticked.contains(option)];
                                (options.label(option))
                            }
                            (beside(option))
                        }
                    }
                }
                p.hint role="status" {
                    @if options.has_more { "The list is incomplete. Search to find the others." }
                    @else if options.listed.is_empty() && fixed.is_empty() {
                        @if is_partial { "Nothing matches." } @else { "There are no " (noun) " yet." }
                    }
                }
                div.field { (form.notes(self.field)) }
            }
        }
    }
}

/// A chosen name as the value of a key. Unlike typed text, it keeps surrounding spaces.
pub(crate) fn value(name: &str) -> Value {
    escape(name).into()
}
