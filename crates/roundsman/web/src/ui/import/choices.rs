//! The questions of a preview: the values that the file lacks, and whether to check the ports of other servers.

use std::collections::BTreeMap;

use import::{APPRISE_URL, Items, Options, Refusal, Report, Upload, Variable};
use maud::{Html, html};

use crate::ui::Form;
use crate::ui::common::format;

pub(super) const VARIABLES_MAX: usize = 1_000;
/// Precedes the name of a variable in the name of its field.
const VALUE: &str = "value-";
const PORT_CHECKS: &str = "port_checks";
/// The field with the choices that the preview shows.
const PREVIEWED: &str = "previewed";

#[derive(Clone)]
pub(super) struct Choices {
    values: BTreeMap<String, String>,
    port_checks: bool,
}

impl Choices {
    pub(super) fn of(form: &Form) -> Self {
        let values = form
            .checked(VALUE)
            .map(|name| {
                (
                    name.to_owned(),
                    form.get(&format!("{VALUE}{name}")).to_owned(),
                )
            })
            .filter(|(_, value)| !value.is_empty())
            .collect();
        Self {
            values,
            port_checks: form.has(PORT_CHECKS),
        }
    }

    /// Whether the user has seen the effect of these choices.
    pub(super) fn are_previewed(&self, form: &Form) -> bool {
        form.get(PREVIEWED) == self.encoded()
    }

    fn encoded(&self) -> String {
        url::form_urlencoded::Serializer::new(String::new())
            .extend_pairs(&self.values)
            .extend_pairs(self.port_checks.then_some((PORT_CHECKS, "")))
            .finish()
    }

    pub(super) fn convert(&self, file: &Upload) -> Result<Items, Refusal> {
        file.items(Options {
            values: &|name| self.values.get(name).cloned(),
            port_checks: self.port_checks,
        })
    }

    pub(super) fn fields(&self, report: &Report) -> Html {
        html! {
            @if has_questions(report) {
                h2.import { "Complete the import" }
                input type="hidden" name=(PREVIEWED) value=(self.encoded());
            }
            @for variable in report.variables.iter().take(VARIABLES_MAX) { (self.value_field(variable)) }
            @if !report.servers.is_empty() {
                div.field.check {
                    label {
                        input id=(PORT_CHECKS) name=(PORT_CHECKS) type="checkbox" checked[self.port_checks] aria-describedby="servers";
                        "Import unsupported servers as port checks"
                    }
                    p.hint #servers {
                        "A port check only shows that the server accepts connections. Affects "
                        (format::list(report.servers.iter().map(String::as_str), 20)) "."
                    }
                }
            }
        }
    }

    fn value_field(&self, variable: &Variable) -> Html {
        let name = format!("{VALUE}{}", variable.name);
        let is_apprise = variable.name == APPRISE_URL;
        html! {
            div.field {
                label for=(name) { @if is_apprise { "Address of your Apprise API server" } @else { (variable.name) } }
                input id=(name) name=(name) type="text" value=[self.values.get(&variable.name)]
                    placeholder=[is_apprise.then_some("http://apprise:8000")]
                    autocomplete="off" autocapitalize="none" spellcheck="false" aria-describedby={ (name) "-notes" };
                p.hint id={ (name) "-notes" } {
                    @if is_apprise { "Some notifications can only be sent through Apprise." }
                    @else if variable.has_default { "Leave it empty for the default in the file." }
                    @else { "The value of this variable in the environment of Gatus." }
                }
            }
        }
    }
}

pub(super) fn has_questions(report: &Report) -> bool {
    !report.variables.is_empty() || !report.servers.is_empty()
}
