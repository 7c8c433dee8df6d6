//! The field **Notify**, with one checkbox per sink.

use agent::handle::NodeHandle;
use config_reader::escape;
use health::Definition;
use health::alerting::Sink;
use maud::{Html, html};
use serde_json::Value;
use service::targets::routing::{Routing, is_matched};

use crate::ui::common::coverage;
use crate::ui::common::document::{Document, take};
use crate::ui::common::form::{Field, Form};

const NOTIFY: Field = Field::new("notify", "Notify", "", "");
/// Precedes a sink's name, as a config file writes it, in the name of its checkbox.
const PREFIX: &str = "notify:";

/// Moves `notify` from `rest` to the form.
pub(super) fn fill(form: &mut Form, rest: &mut Value) {
    take(rest, &[NOTIFY.name], |names| {
        for name in names.as_array()?.iter().filter_map(Value::as_str) {
            form.set(&format!("{PREFIX}{name}"), "on");
        }
        Some(String::new())
    });
}

/// The inverse of [`fill`].
pub(super) fn read(form: &mut Form, document: &mut Document) {
    let names = Vec::from_iter(form.checked(PREFIX).map(Value::from));
    if !names.is_empty() {
        document.set(form, NOTIFY, &[NOTIFY.name], &names.into());
    }
}

/// `target` has the name, group and labels to which the filters of the sinks are applied.
pub(super) fn show(handle: &NodeHandle, form: &Form, target: &Definition) -> Html {
    let routing = Routing::of(handle);
    let sinks = routing.sinks();
    let is_gone = |name: &&str| sinks.iter().all(|sink| escape(&sink.name) != *name);
    html! {
        fieldset.field.ticks #notify aria-describedby="notify-notes" {
            legend { (NOTIFY.label) }
            div.choices {
                @for sink in sinks { (checkbox(handle, form, sink, target)) }
                @for name in form.checked(PREFIX).filter(is_gone) {
                    label {
                        input type="checkbox" name={ (PREFIX) (name) } checked;
                        span { (name) " " span.badge.failing { "receives nothing" } }
                    }
                }
            }
            @if sinks.is_empty() {
                p.hint { "There are no " a href="/notifications" { "notifications" } " yet." }
            }
            (form.notes(NOTIFY))
        }
    }
}

fn checkbox(handle: &NodeHandle, form: &Form, sink: &Sink, target: &Definition) -> Html {
    let name = format!("{PREFIX}{}", escape(&sink.name));
    let is_ticked = form.has(&name);
    let is_matched = is_matched(sink, target);
    html! {
        // A browser does not submit a disabled box, and the target's own choice must outlast the rule.
        @if is_matched && is_ticked { input type="hidden" name=(name) value="on"; }
        label {
            input type="checkbox" name=(name) checked[is_ticked || is_matched] disabled[is_matched]
                data-own=[(is_matched && !sink.of.is_empty()).then_some(is_ticked)];
            span {
                (sink.name)
                @if !sink.matches_none {
                    " " small.quiet { "always for " (coverage::describe(handle, &sink.of)) }
                }
            }
        }
    }
}
