//! A field for choosing several names: a bounded list of checkboxes, and a text field for the names beyond it.

use std::collections::BTreeSet;
use std::sync::Arc;

use config_reader::escape;
use health::View;
use maud::{Markup, html};
use serde_json::Value;

use super::form::Field;
use crate::ui::Form;

/// The most unticked checkboxes.
pub(crate) const LISTED_MAX: usize = 200;
/// A shorter list needs no filter.
const FILTERED_MIN: usize = 9;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Picker {
    /// Describes the whole list. Its name is that of the text field.
    pub(crate) field: Field,
    /// The name of a checkbox is this prefix followed by the option.
    pub(crate) prefix: &'static str,
}

/// What a [`Picker`] offers.
#[derive(Default)]
pub(crate) struct Options {
    pub(crate) listed: Vec<String>,
    /// Whether there may be more than those in `listed`.
    pub(crate) has_more: bool,
    /// Options that are always chosen, each with the reason.
    pub(crate) fixed: Vec<(String, String)>,
    /// What to do if the list is incomplete, besides typing names.
    pub(crate) advice: &'static str,
    /// Has the titles to show, if the options are names of targets.
    pub(crate) targets: Option<Arc<View>>,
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

    /// The ticked and the typed names.
    pub(crate) fn chosen(&self, form: &Form) -> BTreeSet<String> {
        let all = form.checked(self.prefix).chain(self.typed(form));
        all.filter(|it| !it.is_empty()).map(str::to_owned).collect()
    }

    /// The lines of the text field.
    pub(crate) fn typed<'a>(&self, form: &'a Form) -> impl Iterator<Item = &'a str> + use<'a> {
        let lines = form.get(self.field.name).lines().map(str::trim);
        lines.filter(|it| !it.is_empty())
    }

    /// Lists the fixed and the ticked options first. `beside` renders the rest of an option's row.
    pub(crate) fn show(
        &self,
        form: &Form,
        options: &Options,
        beside: impl Fn(&str) -> Markup,
    ) -> Markup {
        let fixed = BTreeSet::from_iter(options.fixed.iter().map(|it| &*it.0));
        let ticked =
            BTreeSet::from_iter(form.checked(self.prefix).filter(|it| !fixed.contains(it)));
        let others = options.listed.iter().map(String::as_str);
        let all = Vec::from_iter(
            ticked
                .iter()
                .copied()
                .chain(others.filter(|it| !ticked.contains(it))),
        );
        let Field {
            name,
            label,
            example,
            ..
        } = self.field;
        let noun = label.to_lowercase();
        let has_text_field = options.has_more || !form.get(name).is_empty();
        html! {
            fieldset.picker id={ (name) "-picker" } {
                legend { (label) }
                @if all.len() + fixed.len() >= FILTERED_MIN {
                    div.field.filter {
                        input type="search" data-filter aria-label={ "Filter the " (noun) } placeholder="Filter";
                        @if !options.has_more { button type="button" data-tick { "Select all" } }
                    }
                }
                @if all.is_empty() && fixed.is_empty() {
                    p.quiet { "There are no " (noun) " yet." }
                } @else {
                    // If all checkboxes are disabled, the keyboard needs another way to scroll.
                    ul tabindex=[all.is_empty().then_some("0")] {
                        @for (option, why) in &options.fixed {
                            li { label { input type="checkbox" checked disabled; (options.label(option)) } span.quiet { (why) } }
                        }
                        @for option in &all {
                            li {
                                label {
                                    input type="checkbox" name={ (self.prefix) (option) } checked[ticked.contains(option)];
                                    (options.label(option))
                                }
                                (beside(option))
                            }
                        }
                    }
                }
                @if has_text_field {
                    (form.textarea(Field::new(name, "Others", example, "The list is too long to show in full. Enter one per line."), 2))
                    @if !options.advice.is_empty() { p.hint { (options.advice) } }
                } @else {
                    div.field { (form.notes(self.field)) }
                }
            }
        }
    }
}

/// A chosen name as the value of a key. Unlike typed text, it keeps surrounding spaces.
pub(crate) fn value(name: &str) -> Value {
    escape(name).into()
}
