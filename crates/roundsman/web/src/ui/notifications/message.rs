//! The time zone and the templates in a sink's form, and their preview.

use maud::{Html, html};
use notify::Preview;
use tokio::task::spawn_blocking;

use super::services::SWITCH;
use crate::ui::common::document::{Control, Document, Setting};
use crate::ui::common::form::Field;
use crate::ui::{Form, Viewer};

static SETTINGS: [Setting; 3] = [
    Setting {
        field: Field::new(
            "zone",
            "Time zone",
            "UTC",
            "For the times in messages and the notification hours, such as Europe/Berlin.",
        ),
        keys: &["zone"],
        control: Control::Text,
    },
    Setting {
        field: Field::new(
            "message_title",
            "Title",
            "{{ title }}",
            "A template with fields such as title, state, event, count and local_time.",
        ),
        keys: &["message", "title"],
        control: Control::Template,
    },
    Setting {
        field: Field::new(
            "message_body",
            "Body",
            "{% for item in items %}{{ item.name }}: {{ item.reason }}\n{% endfor %}{{ url }}",
            "It also has text, url and items, each with name, reason, duration, local_since and labels. \
             Your own text may use the service's markup, and fields are escaped.",
        ),
        keys: &["message", "body"],
        control: Control::Template,
    },
];

pub(super) fn settings(kind: &str) -> &'static [Setting] {
    match kind {
        SWITCH => &[],
        _ if notify::has_message(kind) => &SETTINGS,
        _ => &SETTINGS[..1],
    }
}

pub(super) fn fields(kind: &str, form: &Form) -> Html {
    let settings = settings(kind);
    let is_open = form.get("action") == "preview"
        || (settings.iter()).any(|it| !form.get(it.field.name).is_empty());
    html! {
        @if !settings.is_empty() {
            details.filters #message open[is_open] {
                summary { "Message" @if !is_open { span.quiet { " · default text, times in " span #zone-shown { "UTC" } } } }
                div { @for setting in settings { (setting.show(form)) } }
            }
        }
    }
}

/// Sample messages for the sink `name`, whose other keys are in the field `yaml`. Errors are recorded
/// in the form.
pub(super) async fn preview(
    viewer: &Viewer,
    (kind, name): (&'static str, String),
    form: &mut Form,
    yaml: Field,
) -> Html {
    let Some(mut document) = Document::of(form, yaml) else {
        return html! {};
    };
    for setting in settings(kind) {
        document.add(form, setting);
    }

    let root = document.root.clone();
    let origin = viewer.app.handle.origin();
    // As when saving, one template is rendered at a time.
    let _editor = viewer.edit().await;
    let previews = spawn_blocking(move || notify::preview(kind, &name, root, &origin)).await;
    match previews.expect("the parser does not panic") {
        Ok(previews) if form.is_valid() => show(&previews),
        other => {
            document.fail_all(form, &other.err().unwrap_or_default());
            html! {}
        }
    }
}

fn show(previews: &[Preview; 2]) -> Html {
    html! {
        section.card.preview #result role="status" aria-labelledby="preview-heading" {
            h2 #preview-heading { "Preview" }
            p.quiet { "The text that the service would receive, with its markup. Nothing has been sent or saved." }
            @for (heading, preview) in ["Outage", "Recovery"].iter().zip(previews) {
                h3 { (heading) }
                @if let Some(why) = &preview.fallback {
                    p.why.unknown { "This is the default message, because of " (why) "." }
                }
                pre { b { (preview.title) } "\n" (preview.body) }
            }
        }
    }
}
