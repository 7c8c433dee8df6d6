//! The values of a form and their errors, and the fields that show both.
//!
//! A handler extracts a [`Form`], records errors with [`Form::fail`], and renders the same fields
//! again. [`Viewer::form`](crate::ui::Viewer::form) supplies the surrounding element.

mod conflict;

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::{FromRequest, Request};
use axum::http::StatusCode;
use config_reader::{Diagnostic, Message, Term};
use maud::{Html, html};
use url::form_urlencoded;

use super::config_advice::ConfigAdvice;
use super::format::sentence;
use crate::caller::Caller;
use crate::extract::read_limited;
use crate::problem::Problem;
use crate::state::AppState;

/// Percent-encoding can triple the 64 KiB that the API accepts.
const BODY_MAX: usize = 256 << 10;

#[derive(Debug, Default)]
pub(crate) struct Form {
    values: BTreeMap<String, String>,
    /// Field names and messages. An empty name stands for the form as a whole.
    errors: Vec<(&'static str, Diagnostic)>,
    /// Present in a submitted form, the only kind that has errors with a remedy.
    advice: Option<ConfigAdvice>,
    status: Option<StatusCode>,
    /// The field that has the focus unless there are errors.
    focused: &'static str,
    conflict: Option<conflict::Conflict>,
}

/// The description of a field. `hint` and `example` may be empty.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Field {
    pub(crate) name: &'static str,
    pub(crate) label: &'static str,
    pub(crate) hint: &'static str,
    pub(crate) example: &'static str,
}

impl Field {
    pub(crate) const fn new(
        name: &'static str,
        label: &'static str,
        example: &'static str,
        hint: &'static str,
    ) -> Self {
        Self {
            name,
            label,
            hint,
            example,
        }
    }
}

impl FromRequest<Arc<AppState>> for Form {
    type Rejection = Problem;

    async fn from_request(request: Request, app: &Arc<AppState>) -> Result<Self, Problem> {
        let caller = request.extensions().get::<Caller>();
        let advice = caller.map(|caller| ConfigAdvice::new(&app.handle, caller));
        let body = Self::read_body(request.into_body()).await?;
        Ok(Self {
            advice,
            ..Self::parse(&body)
        })
    }
}

impl Form {
    /// The name of the field that protects against cross-site requests.
    pub(crate) const TOKEN: &'static str = "form_token";
    /// The name of the field that tells a duplicate from another submission with the same input.
    pub(crate) const ID: &'static str = "form_id";

    pub(crate) async fn read_body(body: Body) -> Result<String, Problem> {
        read_limited(body, BODY_MAX).await
    }

    pub(crate) fn parse(body: &str) -> Self {
        let pairs = form_urlencoded::parse(body.as_bytes());
        // Browsers send every line break as CRLF.
        let values = pairs.map(|(name, value)| (name.into_owned(), value.replace("\r\n", "\n")));
        Self {
            values: values.collect(),
            ..Self::default()
        }
    }

    /// The value without surrounding whitespace; empty if the field is absent.
    pub(crate) fn get(&self, name: &str) -> &str {
        self.raw(name).trim()
    }

    pub(crate) fn raw(&self, name: &str) -> &str {
        self.values.get(name).map_or("", String::as_str)
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.values.contains_key(name)
    }

    pub(crate) fn set(&mut self, name: &str, value: impl Into<String>) {
        self.values.insert(name.to_owned(), value.into());
    }

    pub(crate) fn focus(&mut self, name: &'static str) {
        self.focused = name;
    }

    /// Records an error at the field `name`, or above the form if `name` is empty.
    pub(crate) fn fail(&mut self, name: &'static str, error: impl Into<Diagnostic>) {
        self.errors.push((name, error.into()));
    }

    /// Like [`Self::fail`], but the page takes the problem's status.
    pub(crate) fn reject(&mut self, name: &'static str, problem: impl Into<Problem>) {
        let problem = problem.into();
        self.status = Some(problem.status());
        self.fail(name, problem.diagnostic());
    }

    pub(crate) fn is_valid(&self) -> bool {
        self.errors.is_empty() && self.conflict.is_none()
    }

    pub(crate) fn status(&self) -> StatusCode {
        self.status.unwrap_or(if self.is_valid() {
            StatusCode::OK
        } else {
            StatusCode::UNPROCESSABLE_ENTITY
        })
    }

    /// The errors that belong to no field.
    pub(crate) fn alert(&self) -> Html {
        html! {
            @if let Some(conflict) = &self.conflict { (conflict.show()) }
            @for error in self.errors_of("") { p.why.down role="alert" { (sentence(&error.message)) (self.steps(error)) } }
        }
    }

    pub(crate) fn input(&self, field: Field) -> Html {
        self.line(field, "text", self.raw(field.name))
    }

    /// An input of another type than text, or one with the suggestions of the `datalist` `list`.
    pub(crate) fn typed(&self, field: Field, kind: &str, list: Option<&str>) -> Html {
        let name = field.name;
        let control = html! {
            input id=(name) name=(name) type=(kind) value=(self.raw(name)) list=[list]
                placeholder=(field.example) autocapitalize="none"
                step=[(kind == "datetime-local").then_some("any")] autocomplete="off"
                aria-describedby={ (name) "-notes" } aria-invalid=[self.invalid(name)]
                autofocus[self.has_first_error(name)];
        };
        self.labelled(field, &control)
    }

    /// Radio buttons in one row. `options` are values with their labels.
    pub(crate) fn segments(&self, field: Field, options: &[(&str, &str)]) -> Html {
        self.segments_with(field, options, self.get(field.name))
    }

    /// Like [`Self::segments`], with the option `chosen` in place of the field's value.
    pub(crate) fn segments_with(
        &self,
        field: Field,
        options: &[(&str, &str)],
        chosen: &str,
    ) -> Html {
        let name = field.name;
        html! {
            fieldset.field id=(name) aria-describedby={ (name) "-notes" } {
                legend { (field.label) }
                div.segments {
                    @for (value, label) in options {
                        label {
                            input type="radio" id={ (name) "-" (value) } name=(name) value=(value) checked[chosen == *value];
                            (label)
                        }
                    }
                }
                (self.notes(field))
            }
        }
    }

    /// A field whose value is never sent back.
    pub(crate) fn password(&self, field: Field) -> Html {
        self.line(field, "password", "")
    }

    fn line(&self, field: Field, kind: &str, value: &str) -> Html {
        self.labelled(field, &self.control(field, kind, value))
    }

    /// An input without its label and notes.
    pub(super) fn control(&self, field: Field, kind: &str, value: &str) -> Html {
        let name = field.name;
        let completion = if kind == "password" {
            "current-password"
        } else {
            "off"
        };
        html! {
            input id=(name) name=(name) type=(kind) value=(value) placeholder=(field.example)
                autocomplete=(completion) autocapitalize="none" spellcheck="false"
                aria-describedby={ (name) "-notes" } aria-invalid=[self.invalid(name)]
                autofocus[self.has_first_error(name)];
        }
    }

    pub(crate) fn textarea(&self, field: Field, rows: usize) -> Html {
        let name = field.name;
        let control = html! {
            textarea id=(name) name=(name) rows=(rows) placeholder=(field.example)
                aria-describedby={ (name) "-notes" } aria-invalid=[self.invalid(name)]
                autofocus[self.has_first_error(name)] {
                // HTML drops a line break at the start of this element.
                "\n" (self.raw(name))
            }
        };
        self.labelled(field, &control)
    }

    /// A masked field for another service's password. It keeps what was just typed.
    pub(crate) fn masked(&self, field: Field) -> Html {
        let name = field.name;
        let control = html! {
            input id=(name) name=(name) type="password" value=(self.raw(name)) autocomplete="new-password"
                aria-describedby={ (name) "-notes" } aria-invalid=[self.invalid(name)];
        };
        self.labelled(field, &control)
    }

    /// `options` are values with their labels.
    pub(crate) fn select(&self, field: Field, options: &[(&str, &str)]) -> Html {
        let options = html! {
            @for (value, label) in options {
                option value=(value) selected[self.get(field.name) == *value] { (label) }
            }
        };
        self.select_of(field, &options)
    }

    pub(crate) fn select_of(&self, field: Field, options: &Html) -> Html {
        let name = field.name;
        let control = html! {
            select id=(name) name=(name) aria-describedby={ (name) "-notes" }
                aria-invalid=[self.invalid(name)] autofocus[self.has_first_error(name)] {
                (options)
            }
        };
        self.labelled(field, &control)
    }

    /// A checkbox, which is checked if the field has any value.
    pub(crate) fn checkbox(&self, field: Field) -> Html {
        let name = field.name;
        html! {
            div.field.check {
                label {
                    input id=(name) name=(name) type="checkbox" checked[!self.get(name).is_empty()]
                        aria-describedby={ (name) "-notes" };
                    (field.label)
                }
                (self.notes(field))
            }
        }
    }

    /// One checkbox per option, whose name is `prefix` followed by the option.
    pub(crate) fn checkboxes(&self, field: Field, prefix: &str, options: &[&str]) -> Html {
        let control = html! {
            div.choices id=(field.name) role="group" aria-label=(field.label) {
                @for option in options {
                    @let name = format!("{prefix}{option}");
                    label { input type="checkbox" name=(name) checked[self.values.contains_key(&name)]; (option) }
                }
            }
        };
        self.labelled(field, &control)
    }

    /// The selected options of [`Self::checkboxes`].
    pub(crate) fn checked(&self, prefix: &str) -> impl Iterator<Item = &str> {
        let names = self.values.keys();
        names.filter_map(move |name| name.strip_prefix(prefix))
    }

    pub(super) fn labelled(&self, field: Field, control: &Html) -> Html {
        html! {
            div.field {
                label for=(field.name) { (field.label) }
                (control)
                (self.notes(field))
            }
        }
    }

    pub(crate) fn notes(&self, field: Field) -> Html {
        html! {
            div id={ (field.name) "-notes" } {
                @for error in self.errors_of(field.name) { p.invalid { (sentence(&with_label(&error.message, field))) (self.steps(error)) } }
                @if !field.hint.is_empty() { p.hint { (field.hint) } }
            }
        }
    }

    /// The steps of the error's remedy. They are long, so only the first error with a remedy has them.
    fn steps(&self, error: &Diagnostic) -> Html {
        let mut errors = self.errors.iter().map(|(_, error)| error);
        let first = errors.find(|it| it.remedy.is_some());
        let is_first = first.is_some_and(|first| std::ptr::eq(first, error));
        html! { @if let Some(advice) = self.advice.as_ref().filter(|_| is_first) { (advice.show(error.remedy)) } }
    }

    fn errors_of(&self, name: &str) -> impl Iterator<Item = &Diagnostic> {
        let errors = self.errors.iter().filter(move |error| error.0 == name);
        errors.map(|error| &error.1)
    }

    pub(crate) fn invalid(&self, name: &str) -> Option<&'static str> {
        self.errors_of(name).next().map(|_| "true")
    }

    fn has_first_error(&self, name: &str) -> bool {
        self.errors.first().map_or(self.focused, |error| error.0) == name
    }
}

/// The text of a message at `field`. If it begins with the key that has the field's name, the label
/// takes the place of that key.
fn with_label(message: &Message, field: Field) -> String {
    if let Some(subject) = message.segments().first()
        && let Some(Term::Key { path, value: None }) = subject.term
        && path == field.name
    {
        let rest = &message[subject.text.len()..];
        return format!("'{}'{rest}", field.label);
    }
    message.to_string()
}

#[cfg(test)]
impl Form {
    pub(crate) fn messages(&self) -> impl Iterator<Item = &str> {
        self.errors.iter().map(|(_, error)| &*error.message)
    }
}
