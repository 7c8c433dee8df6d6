//! Converts between the form of a status page and its keys.

use std::collections::BTreeSet;
use std::sync::Arc;

use agent::handle::NodeHandle;
use config::items::without_secrets;
use config::replicated::Resolved;
use config::status_page::StatusPage;
use config_reader::expand::expand;
use config_reader::yaml;
use maud::{Html, html};
use serde_json::{Value, json};
use service::edits::pages::restore_password;
use service::edits::{Author, pages};
use service::published::{former_name, public_name};

use super::groups::Groups;
use super::order::Order;
use super::{Subject, branding, sinks};
use crate::ui::Form;
use crate::ui::common::document::{self, Control, Document, Setting};
use crate::ui::common::form::Field;
use crate::ui::common::picker::{self, LISTED_MAX, Options, Picker};
use crate::ui::common::untouched;

const TITLE: Setting = Setting {
    field: Field::new("title", "Title", "Status", ""),
    keys: &["title"],
    control: Control::Text,
};
const URL: Setting = Setting {
    field: Field::new(
        "url",
        "Public URL",
        "https://status.example.org",
        "Only if a proxy publishes the page at another address than this web UI.",
    ),
    keys: &["url"],
    control: Control::Text,
};
const DAYS: Setting = Setting {
    field: Field::new("days", "History", "", ""),
    keys: &["days"],
    control: Control::Choice(&[("", "30 days"), ("90", "90 days")]),
};
const EMBED: Setting = Setting {
    field: Field::new(
        "embed",
        "Sites that may embed the page",
        "https://www.example.org",
        "Origins, separated by commas, that may show the page in a frame.",
    ),
    keys: &["embed"],
    control: Control::List,
};
const NEW_NAME: Field = Field::new(
    "name",
    "Name",
    "acme",
    "Lower-case letters, digits, - and _. The page is at /status/NAME.",
);
const MATCH: Setting = Setting {
    field: Field::new(
        "match",
        "Also show targets with these labels",
        "customer: acme",
        "One label per line, or group: NAME. These targets appear under their own names.",
    ),
    keys: &["match"],
    control: Control::Pairs,
};
const PASSWORD: Setting = Setting {
    field: Field::new(
        "password",
        "Password",
        "",
        "If this is empty, everyone can open the page.",
    ),
    keys: &["password"],
    control: Control::Text,
};
const HOST: Setting = Setting {
    field: Field::new(
        "host",
        "Custom domain",
        "status.example.org",
        "At this domain, the node serves the page and nothing else.",
    ),
    keys: &["host"],
    control: Control::Text,
};
const PATH: Setting = Setting {
    field: Field::new(
        "path",
        "Path",
        "/customers/acme",
        "Instead of /status/NAME.",
    ),
    keys: &["path"],
    control: Control::Text,
};
const TARGETS: Picker = Picker {
    field: Field::new(
        "targets",
        "Targets to show",
        "",
        "Targets with the same public name share one row. A group is a heading on the page.",
    ),
    prefix: "target:",
};
/// The prefix of the field with each target's public name.
const NAME: &str = "name:";
const YAML: Field = Field::new(
    "settings",
    "Other settings",
    "",
    "The keys that the fields above cannot hold, in YAML.",
);

fn settings(subject: &Subject) -> Vec<Setting> {
    let path = (!matches!(subject, Subject::Default)).then_some(PATH);
    let all = [TITLE, URL, DAYS, EMBED, MATCH, PASSWORD, HOST].into_iter();
    all.chain(path).chain(branding::SETTINGS).collect()
}

/// The fields that a list of changes names. The rows of the picker go by their prefixes.
pub(super) fn all(subject: &Subject) -> Vec<Field> {
    let rows = [("target", "Show"), ("name", "Public name")];
    let rows = rows.map(|(prefix, label)| Field::new(prefix, label, "", ""));
    let fields = settings(subject).into_iter().map(|it| it.field);
    fields.chain(rows).chain([sinks::FIELD, YAML]).collect()
}

/// The settings that were saved through the API, and their meaning.
pub(super) fn saved(handle: &NodeHandle, subject: &Subject) -> (Value, Option<Arc<StatusPage>>) {
    let items = handle.items();
    let (section, name) = subject.item();
    let item = items.get(section.key, name);
    match item.map(|it| (it.settings.clone(), &it.resolved)) {
        Some((settings, Some(Ok(Resolved::Page(page))))) => (settings, Some(Arc::clone(page))),
        Some((settings, _)) => (settings, None),
        None => (json!({ "title": &*StatusPage::default().title }), None),
    }
}

pub(super) fn filled(handle: &NodeHandle, subject: &Subject) -> Form {
    let mut form = Form::default();
    let (rest, page) = saved(handle, subject);
    let mut rest = without_secrets(subject.item().0.key, &rest);

    // An empty field stands for these values.
    document::take(&mut rest, DAYS.keys, |it| {
        document::line(it).filter(|it| it == "30")
    });
    document::take(&mut rest, EMBED.keys, |it| {
        (*it == json!([])).then(String::new)
    });

    for setting in settings(subject) {
        setting.fill(&mut form, &mut rest);
        if matches!(setting.control, Control::Template)
            && let Ok(text) = expand(form.raw(setting.field.name), &|_| None)
        {
            form.set(setting.field.name, text);
        }
    }

    if let Some(page) = page {
        document::take(&mut rest, &[sinks::FIELD.name], |_| Some(String::new()));
        sinks::fill(&mut form, &page);
        document::take(&mut rest, &["targets"], |_| Some(String::new()));
        for (target, name) in &page.targets {
            TARGETS.tick(&mut form, target);
            form.set(
                &format!("{NAME}{target}"),
                name.as_deref().unwrap_or_default(),
            );
        }
        document::take(&mut rest, &["groups"], |_| Some(String::new()));
        Groups::of(&handle.view(), &page, &form).fill(&mut form);
    }

    form.set(YAML.name, yaml::write::block(&rest));
    form
}

fn targets_field(handle: &NodeHandle, subject: &Subject, form: &Form) -> Html {
    let is_default = matches!(subject, Subject::Default);
    // The label publishes only on the page without a name.
    let name = (!is_default).then(|| subject.item().1.into());
    let view = handle.view();
    let by_label = StatusPage {
        name,
        ..StatusPage::default()
    };
    let stored = saved(handle, subject).1.unwrap_or_default();
    let groups = Groups::of(&view, &stored, form);
    let search = TARGETS.search(form);

    let labelled = view.rows(None).filter_map(|row| {
        let name = public_name(&by_label, row)?;
        let is_listed = search.finds(&[row.name(), row.title()]) || groups.is_edited(row.name());
        is_listed.then(|| {
            (
                row.name().to_owned(),
                format!("Published by its label as {name}"),
            )
        })
    });

    let mut options =
        Options::of_targets(&view, &search, |row| public_name(&by_label, row).is_none());
    options.fixed = labelled.take(LISTED_MAX).collect();
    options.has_more |= options.fixed.len() == LISTED_MAX;

    // Their rows have no such fields, but their entries must survive a save.
    let overridden = options
        .fixed
        .iter()
        .flat_map(|(target, _)| [TARGETS.prefix, NAME].map(|prefix| format!("{prefix}{target}")));

    let public_name = |target: &str| {
        let name = format!("{NAME}{target}");
        html! {
            @if view.resolve(target).is_none() { span.badge.failing { "no such target" } }
            @if options.fixed.iter().all(|it| it.0 != target) {
                input type="text" name=(name) value=(form.raw(&name)) placeholder="Public name"
                    aria-label={ "Public name of " (view.title_of(target)) } autocomplete="off";
            }
            (groups.field(target))
        }
    };

    html! {
        @for name in overridden.filter(|it| !form.raw(it).is_empty()) {
            input type="hidden" name=(name) value=(form.raw(&name));
        }
        (TARGETS.show(form, &options, public_name))
        (groups.show(form, &Order::of(handle, &view, &stored)))
    }
}

pub(super) fn show(handle: &NodeHandle, subject: &Subject, form: &Form) -> Html {
    let is_named = !matches!(subject, Subject::Default);
    let has_more = [URL.field, EMBED.field, HOST.field, PATH.field, YAML]
        .iter()
        .any(|it| !form.get(it.name).is_empty());
    html! {
        (form.alert())
        (form.revision_fields())
        @match subject {
            Subject::Default => {},
            Subject::Named(name) => { input type="hidden" name="name" value=(name); },
            Subject::New(_) => { input type="hidden" name="new" value="1"; (form.input(NEW_NAME)) },
        }
        (TITLE.show(form))
        (targets_field(handle, subject, form))
        (DAYS.show(form))
        (sinks::show(handle, subject, form))
        (branding::SUBSCRIBE.show(form))
        (branding::logo(form))
        (MATCH.show(form))
        (form.masked(PASSWORD.field))
        (branding::show(form))
        details.optional open[has_more] {
            summary { "Custom domain, embedding and other settings" }
            (HOST.show(form))
            (domain_steps())
            @if is_named { (PATH.show(form)) }
            (URL.show(form))
            (EMBED.show(form))
            (form.textarea(YAML, 3))
        }
        p.buttons {
            button.primary #save { "Save" }
            button #preview name="preview" value="true" formtarget="_blank" title="Open the page in a new tab without saving" { "Preview" }
        }
    }
}

/// What a custom domain needs outside roundsman.
fn domain_steps() -> Html {
    html! {
        ol.hint #domain-steps aria-label="Steps for a custom domain" {
            li {
                b { "DNS:" } " add an A, AAAA or CNAME record that points the domain to this node, or to its reverse proxy."
            }
            li {
                b { "HTTPS:" } " give the proxy a certificate for the domain, and have it forward the " code { "Host" }
                " header. Without a proxy, add the domain to the certificate in " code { "api.tls" } "."
            }
        }
    }
}

/// Returns the settings, or records the errors in `form`.
pub(super) fn read(
    handle: &NodeHandle,
    subject: &Subject,
    form: &mut Form,
    author: &Author,
) -> Option<Value> {
    let mut document = Document::of(form, YAML)?;
    let (section, name) = subject.item();
    if let Subject::New(name) = subject
        && let Err(error) = config::status_page::check_name(name)
    {
        form.fail(NEW_NAME.name, error);
        return None;
    }

    for setting in settings(subject) {
        match form.raw(setting.field.name) {
            // Spaces may be part of a password.
            text if setting.keys == PASSWORD.keys && !text.is_empty() => {
                let mut given = json!({ "password": picker::value(text) });
                restore_password(handle, (section.key, name), &mut given);
                document.set(form, setting.field, setting.keys, &given["password"]);
            }
            // Unlike a sink's template, these texts would have their variables expanded.
            text if matches!(setting.control, Control::Template) && !text.trim().is_empty() => {
                let value = document::text(text);
                document.set(form, setting.field, setting.keys, &value);
            }
            _ => document.add(form, &setting),
        }
    }

    for (field, values) in [
        (TARGETS.field, targets(form)),
        (sinks::FIELD, sinks::read(form)),
    ] {
        if !values.is_empty() {
            document.set(form, field, &[field.name], &values.into());
        }
    }

    let parse =
        |document: &Document| config::items::parse(section.key, name, document.root.clone());
    if !document.has("groups")
        && let Ok(Resolved::Page(new)) = parse(&document)
    {
        let view = handle.view();
        let stored = saved(handle, subject).1.unwrap_or_default();
        let values =
            Groups::of(&view, &stored, form).read(&new, &Order::of(handle, &view, &stored), form);
        if !values.is_empty() {
            document.set(form, TARGETS.field, &["groups"], &values.into());
        }
    }

    match parse(&document) {
        Ok(Resolved::Page(page)) => {
            reject_unknown_names(handle, subject, form, &page);
            if let Err(error) = pages::reject_own_host(author, &page) {
                form.fail(HOST.field.name, error.detail());
            }
        }
        other => document.fail_all(form, &other.err().unwrap_or_default()),
    }
    form.is_valid().then(|| document.root.into_value())
}

/// Keeps what the user has not edited as it is stored. Returns whether `settings` has any change.
pub(super) fn restore_untouched(
    handle: &NodeHandle,
    subject: &Subject,
    settings: &mut Value,
) -> bool {
    let stored = saved(handle, subject).0;
    let mut form = filled(handle, subject);
    if let Some(opened) = read(handle, subject, &mut form, &Author::default()) {
        untouched::restore(settings, &opened, &stored, &["targets", "groups"]);
    }
    *settings != stored
}

/// The entries for the ticked targets.
fn targets(form: &Form) -> Vec<Value> {
    let ticked = form.checked(TARGETS.prefix);
    let entries = ticked.map(|target| match form.get(&format!("{NAME}{target}")) {
        "" => picker::value(target),
        name => json!({ "target": picker::value(target), "name": document::text(name) }),
    });
    entries.collect()
}

/// Names that were saved earlier are accepted, because a discovered target may be absent for a while.
fn reject_unknown_names(
    handle: &NodeHandle,
    subject: &Subject,
    form: &mut Form,
    page: &StatusPage,
) {
    let view = handle.view();
    let before = saved(handle, subject).1.unwrap_or_default();
    let is_unknown =
        |name: &&Arc<str>| !before.targets.contains_key(*name) && view.resolve(name).is_none();
    if let Some(name) = page.targets.keys().find(is_unknown) {
        form.fail(
            TARGETS.field.name,
            format!("there is no target '{name}'; correct or remove it"),
        );
    }

    let mut unknown = BTreeSet::from_iter(page.groups.iter().flat_map(|it| &it.1).map(|it| &**it));
    let known = before.groups.iter().flat_map(|it| &it.1).map(|it| &**it);
    // An absent target has an entry, but no row.
    let known = known.chain(
        page.targets
            .iter()
            .filter(|it| view.resolve(it.0).is_none())
            .map(|it| &**it.1.as_ref().unwrap_or(it.0)),
    );
    let shown = view
        .rows(None)
        .flat_map(|row| [public_name(page, row), former_name(page, row)]);
    for name in known.chain(shown.flatten()) {
        unknown.remove(name);
    }

    if let Some(name) = unknown.first() {
        form.fail(
            TARGETS.field.name,
            format!("no target is shown as '{name}'; tick the target, and use its public name"),
        );
    }
}
