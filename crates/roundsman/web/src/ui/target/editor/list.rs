//! The page that adds many targets from a pasted list or spreadsheet.

use std::collections::BTreeMap;

use ::import::Cause;
use axum::response::Response;
use config::list::{Effect, HEARTBEAT_NOTE, List};
use config_reader::Diagnostic;
use health::{Definition, Row, redact};
use maud::{Html, html};
use net::Guard;
use service::Error;
use service::edits::{hosts, targets};
use tokio::task::JoinSet;

use super::prefill;
use crate::state::submissions;
use crate::ui::common::form::Field;
use crate::ui::common::format;
use crate::ui::{Form, Viewer, import};

const LIMIT: usize = 1_000;
/// The most errors that are shown.
const SHOWN: usize = 20;
const LIST: Field = Field::new(
    "list",
    "Addresses",
    "https://example.org\ndb.example.org:5432",
    "One URL, host:port or name=URL per line. Or paste a spreadsheet or CSV with a header: address, and optionally \
     name, group, keyword, interval or label:NAME. The preview shows what each column becomes.",
);

/// `GET /new-targets`.
pub(in crate::ui) async fn show(viewer: Viewer) -> Response {
    let mut form = Form::default();
    form.focus(LIST.name);
    page(&viewer, &form, &html! {})
}

/// `POST /new-targets`: shows a preview, or adds the targets.
pub(in crate::ui) async fn submit(viewer: Viewer, mut form: Form) -> Response {
    let (list, definitions) = match read(&viewer, form.raw(LIST.name)).await {
        Ok(read) => read,
        Err(errors) => {
            for (line, why) in errors.iter().take(SHOWN) {
                form.fail(LIST.name, why.reworded(format!("line {line}: {why}")));
            }
            form.fail(
                "",
                format!(
                    "nothing was added; correct {}",
                    format::count(errors.len(), "line")
                ),
            );
            return page(&viewer, &form, &html! {});
        }
    };

    if form.get("action") != "add" {
        return page(&viewer, &form, &preview(&list, "will be added"));
    }

    let failures = add(&viewer, definitions).await;
    for problem in failures.iter().take(SHOWN) {
        form.reject("", problem);
    }
    if !failures.is_empty() {
        let count = format::count(failures.len(), "target");
        form.fail("", format!("{count} could not be added; the others are saved, and are skipped if you submit the list again"));
        return page(&viewer, &form, &html! {});
    }

    let content = html! {
        (preview(&list, "added"))
        p.buttons { a.button.primary #done href="/" { "All targets" } }
    };
    submissions::Effect::Done.of(viewer.page(form.status(), "Targets from a list", &content))
}

/// The list, and the definition of each new target.
async fn read(
    viewer: &Viewer,
    text: &str,
) -> Result<(List, Vec<Definition>), Vec<(usize, Diagnostic)>> {
    let handle = &*viewer.app.handle;
    let view = handle.view_owned();
    let defaults = prefill::inherited(handle);
    let list = config::list::read(text, LIMIT, &|name| view.resolve(name).map(Row::definition));
    let list = list.map_err(|errors| {
        Vec::from_iter(errors.into_iter().map(|(line, why)| (line, why.into())))
    })?;

    let mut definitions = Vec::new();
    for target in &list.targets {
        let failed = |why: &str| vec![(target.line, why.into())];
        let definition = target.definition(&defaults).map_err(|why| failed(&why))?;
        targets::reject_reserved_label(&definition).map_err(|it| failed(it.detail()))?;
        definitions.push(definition);
    }

    let guard = Guard::opening(handle.settings().allow_targets.clone());
    let denied = hosts::restricted(&guard, &definitions).await.into_iter();
    let denied = Vec::from_iter(denied.map(|(at, why)| (list.targets[at].line, why)));
    if denied.is_empty() {
        Ok((list, definitions))
    } else {
        Err(denied)
    }
}

/// Writes concurrently, so that the targets share disk commits. Returns the failures.
async fn add(viewer: &Viewer, definitions: Vec<Definition>) -> Vec<Error> {
    let editor = viewer.edit().await;
    let mut tasks = JoinSet::new();
    for definition in definitions {
        let editor = editor.clone();
        tasks.spawn(async move {
            // Another form may have been saved during the lookups.
            if editor.handle().view().resolve(&definition.name).is_some() {
                let taken = format!("a target named '{}' already exists", definition.name);
                return Some(Error::conflict(taken));
            }
            editor.define_target(definition).await.err()
        });
    }
    tasks.join_all().await.into_iter().flatten().collect()
}

/// The warnings about columns and lines, then the skipped rows, the weaker checks and the others.
fn causes(list: &List) -> Vec<Cause> {
    let mut affected = BTreeMap::<_, Vec<String>>::new();
    for target in &list.targets {
        for it in &target.warnings {
            affected
                .entry((it.effect != Effect::WeakerCheck, &it.text))
                .or_default()
                .push(target.name.clone());
        }
    }
    let notes = list.notes.iter().map(|it| format::sentence(&it.text));
    let skipped = list
        .heartbeats
        .iter()
        .map(|it| format!("{it} {HEARTBEAT_NOTE}."));
    let own = affected
        .into_iter()
        .map(|((_, text), names)| (format::sentence(text), names));
    let all = notes.chain(skipped).map(|it| (it, Vec::new())).chain(own);
    all.map(|(text, items)| Cause { text, items }).collect()
}

fn preview(list: &List, outcome: &str) -> Html {
    html! {
        div #preview {
            p role="status" {
                b { (format::count(list.targets.len(), "target")) " " (outcome) "." }
                @if !list.existing.is_empty() { " Skipped " (list.existing.len()) " that already existed." }
            }
            (import::warnings(&causes(list)))
            (import::column_report(&list.columns))
            @if !list.targets.is_empty() {
                div.listed tabindex="0" role="region" aria-label="The new targets" {
                    table {
                        thead { tr { @for title in ["Name", "Kind", "Address", "Group", "Labels"] { th scope="col" { (title) } } } }
                        tbody {
                            @for it in &list.targets {
                                tr {
                                    td { (it.name) } td { (it.kind) } td { (redact::url(&it.address)) }
                                    td { (it.group.as_deref().unwrap_or_default()) }
                                    td { @for (name, value) in &it.labels { (name) "=" (value) " " } }
                                }
                            }
                        }
                    }
                }
            }
        }
    }
}

fn page(viewer: &Viewer, form: &Form, preview: &Html) -> Response {
    let fields = html! {
        (form.alert())
        (form.textarea(LIST, 10))
        (preview)
        p.buttons {
            button.primary #save name="action" value="add" { "Add targets" }
            button #test name="action" value="preview" { "Preview" }
            a.button href="/" { "Cancel" }
        }
    };
    let content = html! {
        (viewer.form("/new-targets", &fields))
        h2.import { (import::TITLE) }
        (import::file_form(viewer, &Form::default()))
    };
    viewer.page(form.status(), "Add targets from a list", &content)
}
