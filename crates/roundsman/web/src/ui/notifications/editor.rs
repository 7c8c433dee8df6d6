//! The pages that add, test, edit and delete a sink. They write through the API's own functions.

use axum::http::StatusCode;
use axum::response::Response;
use config::items::sink::{kind_of, long_form, shorten};
use config::status_page::DEFAULT;
use config_reader::Node;
use config_reader::yaml;
use config_reader::{Diagnostic, message};
use health::redact::HIDDEN;
use maud::{Html, html};
use net::text::encode_segment;
use serde_json::Value;
use service::edits::Editor;
use service::edits::filters::Ticks;
use service::edits::sinks;
use service::items::SINKS;
use service::state::overview::Freshness;

use super::services::{self, SWITCH, Service};
use super::{PATH, export, failure, filter, message, path, required, warnings};
use crate::extract::{Name, Query};
use crate::problem::Problem;
use crate::state::submissions::Effect;
use crate::ui::common::coverage::IfEmpty;
use crate::ui::common::document::{Control, Document, Setting, line, take, text};
use crate::ui::common::form::Field;
use crate::ui::common::labels::Labels;
use crate::ui::common::{assets, coverage, parts, picker, review, units, untouched};
use crate::ui::{Form, Viewer};

const NAME: Field = Field::new("name", "Name", "", "");
const STATES: Field = Field::new(
    "states",
    "Only these states",
    "",
    "With none selected, all are sent. 'unknown' is an unconfirmed outage or a lost node, and 'up' is a recovery. \
     Both 'down' and 'unknown' include targets that cannot be checked.",
);
/// The prefix of each state's checkbox.
const STATE: &str = "state:";
const ALL_STATES: [&str; 4] = ["down", "unknown", "warning", "up"];
const UNCHECKED: Setting = Setting {
    field: Field::new(
        "skip_gaps",
        "Skip targets that cannot be checked",
        "",
        "An outage may then go unnoticed.",
    ),
    keys: &["unchecked"],
    control: Control::Flag(false),
};
const NO_ALERTS: Setting = Setting {
    field: Field::new(
        "no_alerts",
        "Send no alerts",
        "",
        "For customers: it receives only the notices and maintenance of the status pages that notify it.",
    ),
    keys: &["alerts"],
    control: Control::Flag(false),
};
const IS_DEFAULT: Setting = Setting {
    field: Field::new(
        "default",
        "Tick it for new targets",
        "",
        "Any target can tick this notification under Notify in its form.",
    ),
    keys: &["default"],
    control: Control::Flag(true),
};
const TIMING: [Setting; 2] = [
    Setting {
        field: Field::new(
            "after",
            "Notify after",
            "0",
            "Shorter problems are not sent.",
        ),
        keys: &["after"],
        control: Control::Units,
    },
    Setting {
        field: Field::new("remind", "Remind every", "never", ""),
        keys: &["remind"],
        control: Control::Units,
    },
];
const HOURS: Field = Field::new(
    "hours",
    "Only during these hours",
    "always",
    "One range per line, such as mon-fri 09:00-17:00 or 22:00-06:00, in the time zone under Message. \
     Problems that are still open are sent when the hours begin. Recoveries are always sent.",
);
/// A hidden field with the status page for whose customers a new sink is meant.
const PAGE: &str = "page";
const REST: Field = Field::new(
    "settings",
    "Other settings",
    "timeout: 30s",
    "YAML with the other keys of a notification, such as timeout, proxy and tls.",
);

/// `GET /notifications/new`.
pub(in crate::ui) async fn new(viewer: Viewer, query: Query) -> Response {
    let Some(service) = query.get("kind").and_then(services::find) else {
        return viewer.redirect(PATH);
    };
    let taken = SINKS.list(&viewer.app.handle);
    let for_page = query
        .get(PAGE)
        .filter(|_| notify::carries_bulletins(service.kind));
    let stem = for_page.map_or(service.kind, |_| "customers");
    let mut names = (1..=taken.len() + 1).map(|n| match n {
        1 => stem.to_owned(),
        _ => format!("{stem}-{n}"),
    });
    let name = names.find(|name| taken.iter().all(|it| it.name != *name));
    let mut form = Form::default();
    form.set(NAME.name, name.unwrap_or_default());
    coverage::prefill(&mut form, std::iter::empty());
    if let Some(name) = for_page {
        form.set(PAGE, name);
        form.set(NO_ALERTS.field.name, "on");
    }
    page(&viewer, (service, None), &form, &html! {})
}

/// `POST /notifications/new`.
pub(in crate::ui) async fn create(viewer: Viewer, query: Query, form: Form) -> Response {
    submit(&viewer, query.get("kind").unwrap_or_default(), None, form).await
}

/// `GET /notifications/{name}/edit`.
pub(in crate::ui) async fn edit(viewer: Viewer, Name(name): Name) -> Response {
    match filled(&viewer, &name) {
        Ok((service, form)) => page(&viewer, (service, Some(&name)), &form, &html! {}),
        Err(problem) => viewer.error(&problem),
    }
}

fn filled(viewer: &Viewer, name: &str) -> Result<(&'static Service, Form), Problem> {
    let item = editable(viewer, name)?;
    let mut form = Form::default();
    let revision = revision(&item);
    let settings = Value::from(item.settings);
    let service = services::find(kind_of(&settings)).ok_or_else(|| {
        Problem::conflict(
            message!("this release does not know the notification's service")
                .with_advice("upgrade this node"),
        )
    })?;
    fill(&mut form, service, long_form(&settings));
    form.set_revision(revision);
    Ok((service, form))
}

/// `POST /notifications/{name}/edit`.
pub(in crate::ui) async fn update(viewer: Viewer, Name(name): Name, form: Form) -> Response {
    let kind = form.get("kind").to_owned();
    submit(&viewer, &kind, Some(&name), form).await
}

fn editable(viewer: &Viewer, name: &str) -> Result<api::Item, Problem> {
    SINKS.reject_from_file(&viewer.app.handle, name)?;
    Ok(SINKS.get(&viewer.app.handle, name)?)
}

fn revision(item: &api::Item) -> String {
    serde_json::to_string(&item.updated_at).unwrap_or_default()
}

fn settings(service: &Service) -> impl Iterator<Item = &'static Setting> {
    let shared = TIMING.iter().chain(message::settings(service.kind));
    let audience = notify::carries_bulletins(service.kind).then_some(&NO_ALERTS);
    service
        .settings()
        .chain(shared)
        .chain(audience)
        .chain([&IS_DEFAULT])
}

fn fill(form: &mut Form, service: &Service, mut rest: Value) {
    let values = |value: &Value| {
        let all = value
            .as_array()
            .map_or(std::slice::from_ref(value), Vec::as_slice);
        let plain = all.iter().map(|it| line(it).filter(|it| !it.contains(',')));
        Some(plain.collect::<Option<Vec<_>>>()?.join(", "))
    };

    for setting in settings(service) {
        setting.fill(form, &mut rest);
    }
    UNCHECKED.fill(form, &mut rest);
    coverage::prefill(form, std::iter::empty());
    coverage::fill(form, &mut rest);

    let states = take(&mut rest, &["states"], values);
    for state in states.iter().flat_map(|it| it.split(", ")) {
        form.set(&format!("{STATE}{}", state.to_lowercase()), "on");
    }
    let hours = take(&mut rest, &["hours"], |value| match value {
        Value::Array(all) => Some(all.iter().map(line).collect::<Option<Vec<_>>>()?.join("\n")),
        one => line(one),
    });
    form.set(HOURS.name, hours.unwrap_or_default());
    form.set(REST.name, yaml::write::block(&rest));
}

/// The inverse of [`fill`]. Errors are recorded in the form.
fn read(form: &mut Form, service: &Service) -> Option<Document> {
    let mut document = Document::of(form, REST)?;
    required::check(form, service, &document);

    for setting in settings(service) {
        document.add(form, setting);
    }
    document.add(form, &UNCHECKED);

    document.labels.name(coverage::SCOPE, &["match"]);
    document.labels.name(STATES, &["states"]);
    if !form.get(coverage::SCOPE.name).is_empty() {
        coverage::read(form, &mut document, IfEmpty::MatchNone);
    }

    let states = Vec::from_iter(form.checked(STATE).map(text));
    if !states.is_empty() {
        document.set(form, STATES, &["states"], &states.into());
    }

    document.labels.name(HOURS, &["hours"]);
    let ranges = form
        .get(HOURS.name)
        .lines()
        .filter(|it| !it.trim().is_empty());
    let ranges = Vec::from_iter(ranges.map(text));
    if !ranges.is_empty() {
        document.set(form, HOURS, &["hours"], &ranges.into());
    }

    shorten(&mut document.root);
    form.is_valid().then_some(document)
}

/// Previews, tests or saves a form. `edited` is the name of the sink that it replaces.
async fn submit(viewer: &Viewer, kind: &str, mut edited: Option<&str>, mut form: Form) -> Response {
    let Some(mut service) = services::find(kind) else {
        return viewer.error(Problem::bad_request("no service was chosen"));
    };
    for setting in &TIMING {
        units::join(&mut form, setting.field);
    }

    if picker::is_search(&form) {
        return page(viewer, (service, edited), &form, &html! {});
    }

    if form.get("action") == "preview" {
        let name = edited.unwrap_or(form.get(NAME.name)).to_owned();
        let result = message::preview(viewer, (service.kind, name), &mut form, REST).await;
        let mut response = page(viewer, (service, edited), &form, &result);
        *response.status_mut() = form.status();
        return response;
    }

    let (result, status) = match apply(viewer, (service, edited), &mut form).await {
        Ok(Applied::Saved(sink)) => return warnings::saved(viewer, &sink, &back(&form)),
        Ok(Applied::Invalid) => (html! {}, form.status()),
        Ok(Applied::Unconfirmed(review)) => (review, form.status()),
        Ok(Applied::Changed(current)) => {
            service = current;
            (html! {}, form.status())
        }
        Ok(Applied::Deleted) => {
            edited = None;
            (html! {}, form.status())
        }
        Ok(Applied::Tested(caveats)) => {
            let text = html! { b { "The test notification was delivered." } " Nothing has been saved yet." };
            let result =
                html! { p.why.up #result role="status" { (text) } (warnings::list(&caveats)) };
            let mut response = page(viewer, (service, edited), &form, &result);
            *response.status_mut() = StatusCode::OK;
            return Effect::Tested.of(response);
        }
        Err(problem) => {
            let detail = reworded(service.kind, problem.diagnostic());
            let result = html! { div #result role="alert" { (failure(viewer, &detail)) } };
            (result, page_status(&problem))
        }
    };

    let mut response = page(viewer, (service, edited), &form, &result);
    *response.status_mut() = status;
    response
}

/// The error of a delivery, with the advice of the form for `kind`.
pub(super) fn reworded(kind: &str, error: Diagnostic) -> Diagnostic {
    let Some(service) = services::find(kind) else {
        return error;
    };
    let labels = Labels::from_iter(service.settings().copied());
    error.reworded(labels.advise(&error.message))
}

/// A reverse proxy may replace a page with the status 502 by its own.
pub(super) fn page_status(problem: &Problem) -> StatusCode {
    match problem.status() {
        StatusCode::BAD_GATEWAY => StatusCode::UNPROCESSABLE_ENTITY,
        other => other,
    }
}

enum Applied {
    /// The form has the errors.
    Invalid,
    /// The user has yet to see this effect.
    Unconfirmed(Html),
    /// The form has the changes that were saved meanwhile. The sink now has this service.
    Changed(&'static Service),
    Deleted,
    /// With the warnings about the sink.
    Tested(Vec<String>),
    Saved(Box<notify::SinkConfig>),
}

async fn apply(
    viewer: &Viewer,
    (service, edited): (&Service, Option<&str>),
    form: &mut Form,
) -> Result<Applied, Problem> {
    let handle = &*viewer.app.handle;
    let name = edited.unwrap_or(form.get(NAME.name)).to_owned();
    let editor = viewer.edit().await;
    if edited.is_some() {
        match filled(viewer, &name) {
            Ok((_, saved)) if saved.revision() == form.revision() => {}
            Ok((service, saved)) => {
                let fields = settings(service).chain([&UNCHECKED]).map(|it| it.field);
                form.merge(
                    &saved,
                    &Vec::from_iter(fields.chain([coverage::SCOPE, HOURS, REST])),
                );
                return Ok(Applied::Changed(service));
            }
            Err(gone) if gone.status() == StatusCode::NOT_FOUND => {
                form.reject_deleted(gone.status(), &name);
                form.set(NAME.name, name);
                return Ok(Applied::Deleted);
            }
            Err(problem) => return Err(problem),
        }
    } else if name.is_empty() {
        form.fail(NAME.name, "this field is required");
    } else if SINKS.get(handle, &name).is_ok() {
        let taken = format!("a notification named '{name}' already exists; choose another name");
        form.reject(NAME.name, Problem::conflict(taken));
    }

    let Some(document) = read(form, service) else {
        return Ok(Applied::Invalid);
    };
    let sink = match sinks::parse(handle, &name, Node::clone(&document.root)).await {
        Ok((sink, _)) => sink,
        Err(errors) => {
            document.fail_all(form, &errors);
            return Ok(Applied::Invalid);
        }
    };

    if form.get("action") != "test" {
        if edited.is_some() && sink.sink.matches_none {
            let ticks = Ticks::of(handle, &name).await;
            let mut review = ticks.review(&name);
            if coverage::is_limited(form) {
                review
                    .warnings
                    .extend(filter::lost_last_tick(handle, &name));
            }
            if let Err(question) = review::confirm(form, review) {
                return Ok(Applied::Unconfirmed(question));
            }

            // A sink that is refused must leave no ticks behind.
            sinks::check_addresses(handle, &sink).await?;
            editor.tick(ticks).await?;
        }

        let settings = document.root.into_value();
        if coverage::is_limited(form)
            && let Err(question) = review::confirm(form, filter::review(handle, &sink).await)
        {
            return Ok(Applied::Unconfirmed(question));
        }

        match form.get(PAGE) {
            "" => save(viewer, &editor, &name, settings).await?,
            page => editor.add_channel(page, &name, settings).await?,
        }
        return Ok(Applied::Saved(Box::new(sink)));
    }

    drop(editor);
    sinks::check_addresses(handle, &sink).await?;
    let caveats = sink.warnings();
    sinks::trial(&viewer.app, sink).await?;
    Ok(Applied::Tested(caveats))
}

/// The page that the form has come from.
fn back(form: &Form) -> String {
    match form.get(PAGE) {
        "" => PATH.to_owned(),
        DEFAULT => "/page".to_owned(),
        name => format!("/page?name={}", encode_segment(name)),
    }
}

/// Stores valid settings, unless the sink has them already.
async fn save(
    viewer: &Viewer,
    editor: &Editor,
    name: &str,
    mut settings: Value,
) -> Result<(), Problem> {
    let handle = &*viewer.app.handle;
    let stored = handle.items().get(SINKS.key, name).cloned();
    if let Some(stored) = stored
        && let Ok((service, mut form)) = filled(viewer, name)
        && let Some(opened) = read(&mut form, service)
    {
        untouched::restore(
            &mut settings,
            &opened.root.into_value(),
            &stored.settings,
            &[],
        );
        if settings == stored.settings {
            return Ok(());
        }
    }

    editor.put_item(SINKS, name, settings).await?;
    Ok(())
}

fn page(
    viewer: &Viewer,
    (service, edited): (&Service, Option<&str>),
    form: &Form,
    result: &Html,
) -> Response {
    let is_channel = !form.get(PAGE).is_empty();
    let (title, action) = match edited {
        Some(name) => (format!("Edit {name}"), path(name, "edit")),
        None => (
            format!(
                "Add a {}: {}",
                if is_channel {
                    "channel for customers"
                } else {
                    "notification"
                },
                service.label
            ),
            format!("{PATH}/new?kind={}", service.kind),
        ),
    };

    let is_set = |field: &Field| !form.get(field.name).is_empty();
    let is_open = [
        UNCHECKED.field,
        TIMING[0].field,
        TIMING[1].field,
        HOURS,
        REST,
    ]
    .iter()
    .any(is_set)
        || form.checked(STATE).next().is_some()
        || coverage::is_limited(form);
    let has_hidden = service
        .settings()
        .any(|it| form.get(it.field.name).contains(HIDDEN));

    let fields = html! {
        (form.alert())
        (result)
        @if let Some(name) = edited { (crate::ui::common::undo::changed_by(viewer, SINKS.key, name)) }
        @if edited.is_some() {
            input type="hidden" name="kind" value=(service.kind);
            (form.revision_fields())
            @if has_hidden { p.quiet { "Stored secrets are shown as ***. Leave them as they are to keep them." } }
        }
        @for setting in service.settings() {
            @if setting.field.name == "password" { (form.masked(setting.field)) } @else { (setting.show(form)) }
        }
        @if edited.is_none() { (form.input(NAME)) }
        @if is_channel {
            input type="hidden" name=(PAGE) value=(form.get(PAGE));
            input type="hidden" name=(NO_ALERTS.field.name) value="on";
            p.quiet { "It receives the notices and announced maintenance of the status page, and no alerts." }
        } @else {
            @if notify::carries_bulletins(service.kind) { (NO_ALERTS.show(form)) }
            (message::fields(service.kind, form))
            @if edited.is_none() && !form.has("zone") { (parts::time_zones(Some("zone"))) }
        }
        details.filters open[is_open] {
            @if service.kind == SWITCH || is_channel {
                summary { "Other settings" }
                div { (form.textarea(REST, 3)) }
            } @else {
                summary { "Filters and timing" @if !is_open { span.quiet { " · all targets, without delay" } } }
                div {
                    (coverage::show(form, &viewer.app.overview(Freshness::ThisView), &filter::hint(edited)))
                    div data-scope="filtered" { (IS_DEFAULT.show(form)) }
                    @if form.get(REST.name).lines().any(|it| it.starts_with("match:")) {
                        p.hint { "The filter " code { "match" } " in " (REST.label) " applies too." }
                    }
                    script defer src=(assets::MAINTENANCE.path()) {}
                    (form.checkboxes(STATES, STATE, &ALL_STATES))
                    (UNCHECKED.show(form))
                    div.fields.wide { @for setting in &TIMING { (setting.show(form)) } }
                    (form.textarea(HOURS, 2))
                    (form.textarea(REST, form.raw(REST.name).lines().count().clamp(2, 16) + 1))
                }
            }
        }
        p.buttons {
            button.primary #save name="action" value="save" { "Save" }
            button #test name="action" value="test" title="Send a test notification without saving" { "Test" }
            @if notify::has_message(service.kind) && !is_channel {
                button #preview name="action" value="preview" title="Show sample messages without sending or saving" { "Preview" }
            }
            a.button href=(back(form)) { "Cancel" }
        }
    };

    let saved = edited.and_then(|name| editable(viewer, name).ok());
    let content = html! {
        (viewer.form(&action, &fields))
        @if let Some(item) = saved { (export::show(&item.name, &item.settings.into())) }
    };
    viewer.page(form.status(), &title, &content)
}

/// `GET /notifications/{name}/delete`.
pub(in crate::ui) async fn confirm(viewer: Viewer, Name(name): Name) -> Response {
    if let Err(problem) = editable(&viewer, &name) {
        return viewer.error(&problem);
    }
    let fields = html! {
        p { "It receives no more notifications, not even the recoveries of current outages. You can restore it under Changes, so its secrets stay stored." }
        p { "Targets keep their ticks, which then apply to any later notification with this name." }
        p.buttons {
            button.danger { "Delete" }
            a.button href=(PATH) { "Cancel" }
        }
    };
    let form = viewer.form(&path(&name, "delete"), &fields);
    viewer.page(StatusCode::OK, &format!("Delete {name}?"), &form)
}

/// `POST /notifications/{name}/delete`.
pub(in crate::ui) async fn delete(viewer: Viewer, Name(name): Name) -> Response {
    let result = viewer.edit().await.delete_item(SINKS, &name).await;
    viewer.finish(result, PATH)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ui::common::labels::BAD_VALUES;

    /// The form of `service` with the examples in its required fields.
    fn with_examples(service: &Service) -> Form {
        let mut form = Form::default();
        for Setting { field, .. } in service.required {
            let example = match field.example {
                "" => "secret",
                example => example,
            };
            form.set(field.name, example);
        }
        form
    }

    /// Validates `form`, and returns whether one of its errors has a label.
    fn assert_labelled(service: &Service, mut form: Form) -> bool {
        let Some(document) = read(&mut form, service) else {
            return false;
        };
        let result = config::items::sink::validate("ops", document.root.clone(), None);
        document.fail_all(&mut form, &result.err().unwrap_or_default());

        let mut has_seen_label = false;
        for message in form.messages() {
            has_seen_label |= document.labels.assert_applied(message);
        }
        has_seen_label
    }

    #[test]
    fn errors_name_the_fields_of_every_service_by_their_labels() {
        let mut has_seen_label = false;
        for service in &services::SERVICES {
            let fields = settings(service).map(|setting| setting.field);
            for field in fields.chain([UNCHECKED.field, HOURS]) {
                for value in BAD_VALUES {
                    let mut form = with_examples(service);
                    form.set(field.name, value);
                    has_seen_label |= assert_labelled(service, form);
                }
            }
        }
        assert!(has_seen_label);
    }
}
